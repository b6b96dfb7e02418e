//! Reads everything that a node needs before it binds anything: certificates, keys, users, service definitions and
//! templates.
//!
//! `castor serve` and `castor config check` use the same checks. They report all problems at once, each in one line
//! that names the key, the file and the remedy, and says whether it may pass by itself.

pub mod problem;
mod sockets;
mod warnings;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use castor_ops::capacity::MemoryBudget;
use castor_proto::ids::NodeName;
use castor_proto::seal::Lineage;
use castor_proto::seal::keyring::KeyRing;
use castor_replication::driver::tls::{IdentityError, IdentityPem, NodeIdentity};
use rustix::fs::Access;

use castor_authn::attributes::Source;
use castor_authn::costs::NameKey;
use castor_authn::file::FileAuthenticator;
use castor_authn::ldap::LdapAuthenticator;
use castor_authn::password::HashPool;
use castor_authn::sql::SqlAuthenticator;
use castor_cluster::keys::Stored;
use castor_config::pem;
use castor_config::source::read_bounded;
use castor_config::types::AuditOutput;
use castor_config::{Cluster, Config, Loaded};
use castor_ops::audit::AuditError;
use castor_ops::outbound::Trust;
use castor_ops::server::tls;
use castor_services::file::ServiceFolder;
use castor_upstream::Provider;
use castor_util::clock::{Clock, Rng};
use castor_web::Web;
use problem::{Problem, may_pass};
pub use warnings::warnings;

/// Everything that a node is made from, read and checked.
#[derive(Debug)]
pub struct Checked {
    /// The configuration.
    pub loaded: Loaded,
    /// Name of this node.
    pub node: NodeName,
    /// Certificate and key of the listener; absent if it serves plain HTTP.
    pub tls: Option<tls::Identity>,
    /// Certificate and key by which the node identifies itself to its peers.
    pub identity: Arc<NodeIdentity>,
    /// The key ring of the cluster, and the banned nodes.
    pub keys: Stored,
    /// Group of the administration socket.
    pub admin_group: Option<u32>,
    /// The users file.
    pub users: Arc<FileAuthenticator>,
    /// The databases with users.
    pub databases: Vec<Arc<SqlAuthenticator>>,
    /// The directories.
    pub directories: Vec<Arc<LdapAuthenticator>>,
    /// The sources of attributes.
    pub sources: Vec<Arc<Source>>,
    /// The other providers at which people sign in.
    pub upstreams: Vec<Arc<Provider>>,
    /// The service definitions.
    pub services: Arc<ServiceFolder>,
    /// Templates and assets.
    pub web: Arc<Web>,
    /// The certificate authorities that are trusted for calls to applications.
    pub trust: Trust,
}

impl Checked {
    /// Mistakes in files whose other entries are in force: the subject, and one line for each mistake.
    pub fn left_out(&self) -> Vec<(&'static str, String)> {
        let services: Vec<String> = self
            .services
            .problems()
            .iter()
            .map(ToString::to_string)
            .collect();
        let services = (!services.is_empty()).then(|| services.join("\n"));
        let found = [
            ("users", self.users.problems()),
            ("services", services),
            ("attributes", Source::problems(&self.sources)),
        ];
        let found = found.into_iter();
        found
            .filter_map(|(name, says)| Some((name, says?)))
            .collect()
    }
}

/// Reads and checks the files that `loaded` names.
///
/// # Errors
///
/// Every problem, one line each.
pub fn check(loaded: Loaded, clock: &Clock, rng: &Rng) -> Result<Checked, Vec<Problem>> {
    let config = &loaded.config;
    let mut problems = Vec::new();
    let mut note = |problem: Problem| problems.push(problem);
    let node = node_name(config).map_err(&mut note).ok();
    let tls = listener(config, clock).map_err(&mut note).ok();
    let identity = node.as_ref().and_then(|node| {
        let identity = identity(&config.cluster, node, clock);
        let is_nameless = is_nameless(config, Some(node));
        identity.map_err(|error| note(error.or(is_nameless))).ok()
    });
    let keys = keyring(config).map_err(&mut note).ok();
    let admin_group = admin_group(config).map_err(|says| note(Problem::about(says, [])));
    let users = users(config, keys.as_ref(), rng);
    let file = config.authn.file.path.as_path();
    let users = users
        .map_err(|says| note(Problem::about(says, [file])))
        .ok();
    let users =
        users.and_then(|users| Some((databases(config, &users).map_err(&mut note).ok()?, users)));
    let directories = directories(config);
    let directories =
        directories.map_err(|says| note(Problem::about(says, files_of_accounts(config))));
    let upstreams = upstreams(config).map_err(&mut note).ok();
    let services = definitions(config).map_err(&mut note).ok();
    let web = pages(config).map_err(&mut note).ok();
    let audit = audit_file(config).map_err(&mut note).ok();
    let sockets = sockets::check(config).map_err(&mut note).ok();
    let trust = trust(config).map_err(&mut note).ok();
    match (
        node,
        tls,
        identity,
        keys,
        admin_group.ok(),
        users.zip(directories.ok()).zip(upstreams),
        services,
        web,
        audit.and(sockets),
        trust,
    ) {
        (
            Some(node),
            Some(tls),
            Some(identity),
            Some(keys),
            Some(admin_group),
            Some((((databases, users), (directories, sources)), upstreams)),
            Some(services),
            Some(web),
            Some(()),
            Some(trust),
        ) => Ok(Checked {
            node,
            tls,
            identity: Arc::new(identity),
            keys,
            admin_group,
            users,
            databases,
            directories,
            sources,
            upstreams,
            services: Arc::new(services),
            web: Arc::new(web),
            trust,
            loaded,
        }),
        _ => Err(problems),
    }
}

fn node_name(config: &Config) -> Result<NodeName, Problem> {
    let name = config.node.resolved_name();
    name.map_err(|says| {
        Problem::about(format!("node.name: {says}"), []).or(is_nameless(config, None))
    })
}

/// Whether this host may still get the name that its node takes.
fn is_nameless(config: &Config, node: Option<&NodeName>) -> bool {
    config.node.name.is_none() && node.is_none_or(|node| node.as_str() == "localhost")
}

fn listener(config: &Config, clock: &Clock) -> Result<Option<tls::Identity>, Problem> {
    http_identity(config, clock).map_err(|error| {
        let files = (&config.http.tls.certificate, &config.http.tls.key);
        let (Some(certificate), Some(key)) = files else {
            return Problem::about(error, []);
        };
        let is_date = tls::are_good_at_another_time(certificate, key);
        Problem::about(error, [certificate.as_path(), key]).or(is_date)
    })
}

fn definitions(config: &Config) -> Result<ServiceFolder, Problem> {
    let folder = &config.services.folder;
    ServiceFolder::open(folder.clone()).map_err(|error| {
        let says = format!("services.folder: {}", one_line(&error.to_string()));
        Problem::about(says, [folder.as_path()])
    })
}

fn upstreams(config: &Config) -> Result<Vec<Arc<Provider>>, Problem> {
    castor_upstream::open(&config.authn).map_err(|says| {
        let files = castor_upstream::files(&config.authn);
        Problem::about(says, files.iter().map(PathBuf::as_path))
    })
}

fn trust(config: &Config) -> Result<Trust, Problem> {
    let settings = &config.outbound;
    let files = settings
        .ca_file
        .iter()
        .chain(&settings.proxy_credentials_file);
    Trust::from_settings(settings)
        .map_err(|error| Problem::about(error, files.map(PathBuf::as_path)))
}

fn pages(config: &Config) -> Result<Web, Problem> {
    Web::open(&config.web, &config.http.prefix.0).map_err(|error| {
        let folders = [&config.web.template_folder, &config.web.asset_folder];
        let folders = folders.into_iter().flatten();
        Problem::about(error, folders.map(PathBuf::as_path))
    })
}

/// The files that directories and sources of attributes need.
fn files_of_accounts(config: &Config) -> impl Iterator<Item = &Path> {
    let sources = config.authn.attributes.0.iter();
    let of_sources = sources.clone().flat_map(|source| {
        [&source.file, &source.password_file, &source.ca_file]
            .into_iter()
            .flatten()
    });
    let directories = config.authn.ldap.0.iter();
    let directories = directories.chain(sources.filter_map(|source| source.ldap.as_deref()));
    let of_directories = directories.flat_map(|directory| {
        [&directory.bind_password_file, &directory.ca_file]
            .into_iter()
            .flatten()
    });
    of_sources.chain(of_directories).map(PathBuf::as_path)
}

fn audit_path(config: &Config) -> Option<&Path> {
    (config.audit.output == AuditOutput::File)
        .then_some(config.audit.file.as_deref())
        .flatten()
}

/// Whether the audit file can be written. The check does not create it: it may run as another user than the service,
/// which could then not write the file.
fn audit_file(config: &Config) -> Result<(), Problem> {
    let Some(path) = audit_path(config) else {
        return Ok(());
    };
    if warnings::missing_audit_folder(config).is_some() {
        return Ok(());
    }
    let opened = match File::options().append(true).open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let folder = path
                .parent()
                .filter(|folder| !folder.as_os_str().is_empty())
                .unwrap_or(Path::new("."));
            let needed = Access::WRITE_OK | Access::EXEC_OK;
            rustix::fs::access(folder, needed).map_err(Into::into)
        }
        other => other.map(drop),
    };
    opened.map_err(|error| {
        let may_pass = may_pass(&error);
        let error = AuditError::Open {
            key: "audit.file",
            place: path.display().to_string(),
            error,
        };
        Problem::about(error, []).or(may_pass)
    })
}

/// The listener's certificate and key, when it has them.
pub fn http_identity(
    config: &Config,
    clock: &Clock,
) -> Result<Option<tls::Identity>, tls::TlsError> {
    match (&config.http.tls.certificate, &config.http.tls.key) {
        (Some(certificate), Some(key)) => tls::load(certificate, key, clock.wall_ms()).map(Some),
        // The checks of the configuration refuse one without the other.
        (None, _) | (_, None) => Ok(None),
    }
}

/// This node's certificate and key in its cluster.
pub fn cluster_identity(
    config: &Cluster,
    node: &NodeName,
    clock: &Clock,
) -> Result<NodeIdentity, String> {
    identity(config, node, clock).map_err(|error| error.says)
}

/// The same; an error also says whether it may pass by itself.
fn identity(config: &Cluster, node: &NodeName, clock: &Clock) -> Result<NodeIdentity, Problem> {
    let read = |key, path: &Path| read_pem(key, path).map_err(|says| Problem::about(says, [path]));
    let certificate = read("cluster.certificate", &config.certificate)?;
    let key = read("cluster.key", &config.key)?;
    let mut authority = read("cluster.ca_file", &config.ca_file)?;
    // If it is unknown whether the file exists, reading it says why.
    if config.join_ca_file().try_exists().unwrap_or(true) {
        authority.push('\n');
        authority.push_str(&read("cluster.ca_file", &config.join_ca_file())?);
    }
    let pem = IdentityPem {
        certificate: certificate.as_bytes(),
        key: key.as_bytes(),
        authority: authority.as_bytes(),
    };
    NodeIdentity::from_pem(&pem, &config.name, node, clock.wall_ms()).map_err(|error| {
        let (name, path) = match &error {
            IdentityError::NoKey | IdentityError::KeyMismatch => ("cluster.key", &config.key),
            IdentityError::NoAuthority => ("cluster.ca_file", &config.ca_file),
            _ => ("cluster.certificate", &config.certificate),
        };
        // The clock may be wrong.
        let is_date = matches!(
            error,
            IdentityError::Expired { .. } | IdentityError::NotYetValid { .. }
        );
        let says = format!("{name}: {}: {error}", path.display());
        Problem::about(says, [path.as_path()]).or(is_date)
    })
}

/// The keys that the node was set up with, and what has become of them since.
fn keyring(config: &Config) -> Result<Stored, Problem> {
    let path = &config.cluster.keyring_file;
    let wrong = |says: String| Problem::about(says, [path.as_path()]);
    let text = read("cluster.keyring_file", path).map_err(wrong)?;
    let text = zeroize::Zeroizing::new(text);
    let ring = KeyRing::parse(&text)
        .map_err(|error| wrong(format!("cluster.keyring_file: {}: {error}", path.display())))?;
    Stored::open(config, &ring, &Lineage::parse(&text)).map_err(|error| {
        let folder = std::fs::read_dir(&config.node.state_folder);
        let says = format!("node.state_folder: {error:#}");
        Problem::about(says, []).or(folder.is_err_and(|error| may_pass(&error)))
    })
}

fn read(key: &str, path: &Path) -> Result<String, String> {
    read_bounded(path).map_err(|error| describe_unreadable(key, path, &error))
}

fn read_pem(key: &str, path: &Path) -> Result<zeroize::Zeroizing<String>, String> {
    pem::read_text(path).map_err(|error| match error {
        pem::Error::Unreadable(error) => describe_unreadable(key, path, &error),
        error => format!("{key}: {}: {error}", path.display()),
    })
}

fn describe_unreadable(key: &str, path: &Path, error: &std::io::Error) -> String {
    let remedy = match error.kind() {
        std::io::ErrorKind::NotFound => "create it with `castor pki`, or name another file",
        std::io::ErrorKind::PermissionDenied => "make it readable for the service",
        _ => "name another file",
    };
    format!(
        "{key}: {}: cannot be read: {error}; {remedy}",
        path.display()
    )
}

/// The group of the administration socket. That of the help desk must be there, too.
fn admin_group(config: &Config) -> Result<Option<u32>, String> {
    group("ops.help_desk_group", config.ops.help_desk_group.as_deref())?;
    group("ops.admin_group", config.ops.admin_group.as_deref())
}

/// The number of a group of this machine that a setting names.
pub fn group(key: &str, name: Option<&str>) -> Result<Option<u32>, String> {
    let Some(name) = name else {
        return Ok(None);
    };
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let gid = groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok())?
    });
    gid.map(Some)
        .ok_or_else(|| format!("{key}: /etc/group has no group {name:?}; add it or name another"))
}

fn users(
    config: &Config,
    keys: Option<&Stored>,
    rng: &Rng,
) -> Result<Arc<FileAuthenticator>, String> {
    let budget = MemoryBudget::of_process(config);
    let pool = HashPool::start_within(
        budget.password_threads,
        config.authn.password.queue,
        budget.password_bytes,
    )
    .map_err(|error| format!("authn.password.threads: {error}; use fewer"))?;
    // No node starts without a key ring, but the users file is still checked, to report all problems at once.
    let key = keys.map_or_else(|| NameKey::drawn(rng), |keys| NameKey::of(keys.ring()));
    let path = config.authn.file.path.clone();
    FileAuthenticator::open(path, Arc::new(pool), key, rng.clone())
        .map(|users| users.ignoring_case(config.authn.file.ignore_case))
        .map(|users| Arc::new(users.before_others(!config.authn.later_handlers().is_empty())))
        .map_err(|error| format!("authn.file.path: {}", one_line(&error.to_string())))
}

fn databases(
    config: &Config,
    users: &FileAuthenticator,
) -> Result<Vec<Arc<SqlAuthenticator>>, Problem> {
    let opened = config.authn.sql.0.iter().map(|settings| {
        let files = [&settings.password_file, &settings.ca_file]
            .into_iter()
            .flatten();
        let opened = SqlAuthenticator::open(settings, Arc::clone(users.pool()));
        opened
            .map(Arc::new)
            .map_err(|says| Problem::about(says, files.map(PathBuf::as_path)))
    });
    opened.collect()
}

type Directories = Vec<Arc<LdapAuthenticator>>;

/// The directories and the sources of attributes.
fn directories(config: &Config) -> Result<(Directories, Vec<Arc<Source>>), String> {
    let directories = config.authn.ldap.0.iter();
    let directories = directories.map(|directory| LdapAuthenticator::open(directory).map(Arc::new));
    let sources = config.authn.attributes.0.iter();
    let sources = sources.map(|source| Source::open(source).map(Arc::new));
    Ok((
        directories.collect::<Result<_, _>>()?,
        sources.collect::<Result<_, _>>()?,
    ))
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join("; ")
}
