//! The configuration: what the cluster shares, one TOML file, environment variables, `--set`.
//!
//! [`load`] reads, merges and checks everything, and reports every mistake in a line of its own,
//! before any port is bound. The sections (one file each) are the only list of keys: the parser,
//! the reference and `config show` are made from them. The contents of files that the configuration
//! names (certificates, users, definitions) are checked by the modules that use them.

mod attributes;
mod audit;
mod authn;
mod cluster;
pub mod cluster_settings;
mod console;
mod duo;
mod factors;
pub mod federation;
mod hook;
mod http;
mod ldap;
mod live;
mod log;
mod logout;
mod mail;
mod node;
mod notice;
mod oidc;
mod ops;
mod outbound;
mod passkeys;
pub mod pem;
pub mod redaction;
pub mod reference;
mod saml;
pub mod schema;
mod services;
pub mod source;
mod sql;
mod themes;
mod tickets;
pub mod types;
pub mod upstream;
mod validation;
pub mod value;
mod web;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use castor_proto::voters::VoterSet;

pub use attributes::{
    AttributeSource, AttributeSources, DatabaseSettings, Merge, SESSION_ATTRIBUTES_MAX,
};
pub use audit::Audit;
pub use authn::{Authn, AuthnFile, AuthnPassword, AuthnRest, AuthnThrottle, REST_HANDLER};
pub use cluster::{Cluster, JOIN_CA, JOIN_KEYRING};
pub use cluster_settings::{Settings, Shared, Unfit};
pub use console::{Console, Operator};
pub use duo::{DuoHost, FactorsDuo};
pub use factors::Factors;
pub use federation::Federation;
pub use hook::Hook;
pub use http::{Http, HttpTls};
pub use ldap::{Directories, Directory, Groups, Scope};
pub use live::Live;
pub use log::Log;
pub use logout::Logout;
pub use mail::{HostName, Mail, MailSecurity, MailServer, Sender as MailSender};
pub use node::{Node, host_node_name};
pub use notice::{Moment, Note, WebNotice, WebNoticeText};
pub use oidc::{Assigned, IgnoredClaim, Oidc};
pub use ops::Ops;
pub use outbound::{HostSuffix, Outbound, ProxyUrl};
pub use passkeys::Passkeys;
pub use saml::{AttributeValue, AttributeValues, Saml, SubjectId};
pub use services::Services;
pub use source::Sources;
pub use sql::{HashFormat, UserDatabase, UserDatabases};
pub use themes::{Themes, WebTheme};
pub use tickets::{Tickets, TicketsRememberMe, TicketsSt, TicketsTgt};
pub use types::{ByteSize, Cidr, Listen, Period};
pub use validation::Validation;
pub use web::{Web, WebCookie, WebHelp};

#[cfg(test)]
mod tests;

use schema::{Problem, Reader, Resolved, Section, SectionSpec, section};
use source::{Entry, Raw};

/// The configuration file when `--config` is missing.
pub const DEFAULT_FILE: &str = "/etc/castor/castor.toml";

/// The variable that replaces [`DEFAULT_FILE`], so that commands in a container read what its server reads.
pub const FILE_VARIABLE: &str = "CASTOR_CONFIG";

/// The environment variable that names the file of a join token.
pub const TOKEN_FILE_VARIABLE: &str = "CASTOR_TOKEN_FILE";
/// The administration socket when the configuration does not name one.
pub const DEFAULT_ADMIN_SOCKET: &str = "/run/castor/admin.sock";

section! {
    /// All settings.
    pub struct Config("") {
    }
    sections {
        /// The identity of this node.
        node: Node,
        /// The HTTP listener for browsers and services.
        http: Http,
        /// The listeners for operators.
        ops: Ops,
        /// Cluster membership and replication.
        cluster: Cluster,
        /// Lifetimes and limits.
        tickets: Tickets,
        /// User authentication.
        authn: Authn,
        /// Multi-factor authentication.
        factors: Factors,
        /// Passwordless login.
        passkeys: Passkeys,
        /// The login hook.
        hook: Hook,
        /// The service registry.
        services: Services,
        /// Logout and single logout.
        logout: Logout,
        /// Outbound HTTP requests.
        outbound: Outbound,
        /// Ticket validation responses.
        validation: Validation,
        /// OpenID Connect and OAuth 2.
        oidc: Oidc,
        /// The SAML IdP.
        saml: Saml,
        /// Information about the institution in the SAML metadata.
        federation: Federation,
        /// Email notifications.
        mail: Mail,
        /// The pages that users see.
        web: Web,
        /// The administration console.
        console: Console,
        /// The audit log.
        audit: Audit,
        /// The node's log.
        log: Log,
    }
}

/// A configuration that passed every check, and where each value came from.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The values.
    pub config: Config,
    /// Every key with its value and origin, in the order of the reference.
    pub resolved: Vec<Resolved>,
    /// The keys of secrets, each with the file that holds it: its own file, or the configuration.
    pub secret_files: Vec<(String, PathBuf)>,
    /// The sources of the values; loading them again reads the file again.
    pub sources: Sources,
    /// What the sources of this node say, with the text of each secret.
    entries: BTreeMap<String, Entry>,
}

impl From<Config> for Loaded {
    /// A configuration without sources.
    fn from(config: Config) -> Self {
        Self {
            config,
            resolved: Vec::new(),
            secret_files: Vec::new(),
            sources: Sources::default(),
            entries: BTreeMap::new(),
        }
    }
}

/// The mistakes in a configuration, one line for each.
#[derive(Clone, Debug, thiserror::Error)]
pub struct ConfigError {
    /// The mistakes, in the order of the file and then of the reference.
    pub problems: Vec<Problem>,
}

impl std::fmt::Display for ConfigError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (index, Problem(line)) in self.problems.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            f.write_str(line)?;
        }
        Ok(())
    }
}

impl Config {
    /// The default of every key, as from an empty file.
    ///
    /// # Errors
    ///
    /// When a built-in default fails its own check, which the tests rule out.
    pub fn defaults() -> Result<Self, ConfigError> {
        load(&Sources::default()).map(|loaded| loaded.config)
    }

    /// The nodes that should decide about one-time codes. A node without others decides alone.
    pub fn target_voters(&self) -> VoterSet {
        let voters: VoterSet = self.factors.voters.iter().cloned().collect();
        let cluster = &self.cluster;
        let finds_address = cluster.listen.ip().is_unspecified() && !cluster.seeds.is_empty();
        if voters.is_empty() && cluster.advertise.is_none() && !finds_address {
            return self.node.resolved_name().into_iter().collect();
        }
        voters
    }

    fn check(&self, reader: &mut Reader<'_>) {
        if let Err(says) = self.node.resolved_name() {
            reader.note_key("node.name", &says);
        }
        self.http.check(reader);
        self.ops.check(reader);
        self.cluster.check(reader);
        self.authn.check(reader);
        self.tickets.check(reader);
        self.logout.check(reader);
        self.outbound.check(reader);
        self.audit.check(reader);
        self.mail.check(reader);
        self.oidc.check(reader);
        self.passkeys.check(reader, self);
        self.hook.check(reader, self);
        self.web.notice.check(reader);
        let public_url = self.http.public_url.as_ref();
        let is_without_account = |idp: &upstream::Upstream| idp.account == upstream::Account::None;
        if self.authn.rest.url.is_some() && self.authn.upstream.0.iter().any(is_without_account) {
            let says = "cannot be used with an IdP that has account = \"none\", because Castor cannot ask whether a name is taken";
            reader.note_key("authn.rest.url", says);
        }
        if public_url.is_none() && !self.authn.upstream.0.is_empty() {
            let says = "must be set, because the IdPs in authn.upstream redirect users back to it";
            reader.note_key("http.public_url", says);
        }
        self.factors
            .check(reader, self.target_voters().is_empty(), public_url);
    }
}

/// Every section with its keys, in the order of the reference.
pub fn sections() -> Vec<SectionSpec> {
    let mut out = Vec::new();
    Config::describe(&mut out);
    out.retain(|section| !section.keys.is_empty());
    out
}

fn known_keys() -> Vec<String> {
    let mut known = Vec::new();
    for spec in sections().into_iter().flat_map(|section| section.keys) {
        if spec.secret {
            known.push(format!("{}_file", spec.key));
        }
        known.push(spec.key);
    }
    known
}

/// Reads, merges and checks a configuration.
///
/// # Errors
///
/// Every problem found, each one line that names the place, the key and the remedy.
pub fn load(sources: &Sources) -> Result<Loaded, ConfigError> {
    match sources.read() {
        Ok(text) => load_text(sources, &text),
        Err(unreadable) => {
            // Report all other mistakes at the same time.
            let others = load_text(sources, "").err().map(|error| error.problems);
            let problems = [vec![unreadable], others.unwrap_or_default()].concat();
            Err(ConfigError { problems })
        }
    }
}

/// Merges and checks a configuration with `text` as the contents of its file. Other files that it
/// names, such as the file of a secret, are read.
///
/// # Errors
///
/// As [`load`].
pub fn load_text(sources: &Sources, text: &str) -> Result<Loaded, ConfigError> {
    let (entries, mut problems) = sources.merge(text, &known_keys());
    let read = read_entries(sources, &entries, sources.file.as_deref());
    let mut loaded = match read {
        Ok(loaded) if problems.is_empty() => loaded,
        Ok(_) => return Err(ConfigError { problems }),
        Err(more) => {
            problems.extend(more.problems);
            return Err(ConfigError { problems });
        }
    };
    loaded.entries = entries;
    // The file of a secret may be gone when the settings of the cluster change.
    for secret in loaded.resolved.iter().filter(|item| item.secret) {
        if let Some(value) = &secret.value {
            loaded.entries.remove(&format!("{}_file", secret.key));
            let raw = Raw::Toml(value.clone());
            let origin = secret.origin.clone();
            loaded
                .entries
                .insert(secret.key.clone(), Entry { raw, origin });
        }
    }
    Ok(loaded)
}

/// Reads and checks merged values. Messages name `place` for keys that are missing.
fn read_entries(
    sources: &Sources,
    entries: &BTreeMap<String, Entry>,
    place: Option<&Path>,
) -> Result<Loaded, ConfigError> {
    let mut reader = Reader::new(entries, sources.file.as_deref(), place);
    let config = Config::read(&mut reader);
    if let Some(config) = &config {
        config.check(&mut reader);
    }
    let Reader {
        problems,
        resolved,
        secret_files,
        ..
    } = reader;
    match config {
        Some(config) if problems.is_empty() => Ok(Loaded {
            resolved,
            secret_files,
            sources: sources.clone(),
            ..Loaded::from(config)
        }),
        _ => Err(ConfigError { problems }),
    }
}
