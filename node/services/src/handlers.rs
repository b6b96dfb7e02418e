//! Restricts a service to the users of certain authentication handlers.
//!
//! Each user name belongs to one handler, so other users are denied access rather than asked to log
//! in again. A definition can name a handler as Castor does, or by its class in Apereo CAS.

use std::sync::Arc;

use castor_config::{AuthnConfig, REST_HANDLER};

use crate::upstream::UPSTREAM_HANDLER;

const FILE_HANDLER: &str = "file";

/// The names of handlers in Apereo CAS, each with its kind and the name that Castor gives such a
/// source by default.
const APEREO_NAMES: [(&str, SourceKind, &str); 11] = [
    (
        "AcceptUsersAuthenticationHandler",
        SourceKind::File,
        FILE_HANDLER,
    ),
    ("FileAuthenticationHandler", SourceKind::File, FILE_HANDLER),
    (
        "JsonResourceAuthenticationHandler",
        SourceKind::File,
        FILE_HANDLER,
    ),
    ("Static Credentials", SourceKind::File, FILE_HANDLER),
    (
        "QueryDatabaseAuthenticationHandler",
        SourceKind::Database,
        "sql",
    ),
    (
        "QueryAndEncodeDatabaseAuthenticationHandler",
        SourceKind::Database,
        "sql-encode",
    ),
    (
        "SearchModeSearchDatabaseAuthenticationHandler",
        SourceKind::Database,
        "sql-search",
    ),
    ("LdapAuthenticationHandler", SourceKind::Directory, "ldap"),
    ("RestAuthenticationHandler", SourceKind::Rest, REST_HANDLER),
    (
        "ClientAuthenticationHandler",
        SourceKind::Upstream,
        UPSTREAM_HANDLER,
    ),
    (
        "DelegatedClientAuthenticationHandler",
        SourceKind::Upstream,
        UPSTREAM_HANDLER,
    ),
];

/// The authentication handlers that a service accepts. Names are case-insensitive.
#[derive(Debug, Clone, Default)]
pub struct HandlerPolicy {
    /// The user's handler must be one of these, unless the list is empty.
    pub required: Vec<String>,
    /// The user's handler must not be one of these.
    pub excluded: Vec<String>,
    /// Whether a user who logged in with a passkey must log in again with a password.
    pub requires_password: bool,
    /// The sources that the names refer to. Without them, names are compared as they are written.
    pub(crate) sources: Option<Arc<AccountSources>>,
}

/// The configured sources of users.
#[derive(Debug)]
pub(crate) struct AccountSources(Vec<AccountSource>);

#[derive(Debug)]
struct AccountSource {
    /// The name that sessions store.
    handler: String,
    /// A further name from the configuration.
    alias: Option<String>,
    kind: SourceKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SourceKind {
    File,
    Database,
    Directory,
    Rest,
    Upstream,
}

/// The list of a definition that a name is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandlerList {
    Required,
    Excluded,
}

impl HandlerPolicy {
    /// Returns whether users of this handler may use the service.
    pub fn allows(&self, handler: &str) -> bool {
        let is_listed = |names: &[String], list| {
            names.iter().any(|name| {
                let mut sources = self.sources.iter();
                name.eq_ignore_ascii_case(handler)
                    || sources
                        .any(|sources| sources.resolve(name, list).any(|other| other == handler))
            })
        };
        // A session can outlive its source, which may be an excluded one under its former name.
        let may_be_excluded = !self.excluded.is_empty()
            && self
                .sources
                .as_ref()
                .is_some_and(|sources| !sources.has_handler(handler));

        (self.required.is_empty() || is_listed(&self.required, HandlerList::Required))
            && !is_listed(&self.excluded, HandlerList::Excluded)
            && !may_be_excluded
    }

    /// Returns the names of both lists.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.required
            .iter()
            .chain(&self.excluded)
            .map(String::as_str)
    }
}

/// Returns whether an excluded name matches a source in every configuration.
pub(crate) fn is_always_excludable(name: &str) -> bool {
    let mut built_in = APEREO_NAMES
        .iter()
        .filter(|(_, kind, _)| matches!(kind, SourceKind::File | SourceKind::Upstream));
    built_in.any(|(class, _, handler)| {
        class.eq_ignore_ascii_case(name) || handler.eq_ignore_ascii_case(name)
    })
}

impl AccountSources {
    pub(crate) fn new(authn: &AuthnConfig) -> Self {
        let source = |handler: &str, alias: Option<&String>, kind| AccountSource {
            handler: handler.to_owned(),
            alias: alias.cloned(),
            kind,
        };

        let mut sources = vec![source(
            FILE_HANDLER,
            authn.file.name.as_ref(),
            SourceKind::File,
        )];
        for database in &authn.sql.0 {
            sources.push(source(&database.name, None, SourceKind::Database));
        }
        for directory in &authn.ldap.0 {
            sources.push(source(&directory.name, None, SourceKind::Directory));
        }
        if authn.rest.url.is_some() {
            sources.push(source(
                REST_HANDLER,
                authn.rest.name.as_ref(),
                SourceKind::Rest,
            ));
        }
        sources.push(source(UPSTREAM_HANDLER, None, SourceKind::Upstream));

        Self(sources)
    }

    /// Returns the handlers that a name in a definition stands for.
    ///
    /// In Apereo CAS, only a handler without a name of its own has the name of its class. Castor
    /// errs on the side of denial: an excluded class stands for all sources of its kind, and a
    /// required class only for those that have no name of their own.
    pub(crate) fn resolve<'a>(
        &'a self,
        name: &'a str,
        list: HandlerList,
    ) -> impl Iterator<Item = &'a str> {
        let class = APEREO_NAMES
            .iter()
            .find(|(class, ..)| class.eq_ignore_ascii_case(name));
        let has_class = move |source: &AccountSource| {
            class.is_some_and(|(_, kind, default_name)| {
                let is_sole = || self.0.iter().filter(|other| other.kind == *kind).count() == 1;
                source.kind == *kind
                    && (list == HandlerList::Excluded
                        || source
                            .default_name()
                            .is_some_and(|own| own == *default_name || is_sole()))
            })
        };

        let sources = self.0.iter();
        sources
            .filter(move |source| source.has_name(name) || has_class(source))
            .map(|source| source.handler.as_str())
    }

    /// Lists the sources of passwords, for messages.
    pub(crate) fn describe(&self) -> String {
        let local = self
            .0
            .iter()
            .filter(|source| source.kind != SourceKind::Upstream);
        let names: Vec<&str> = local.map(|source| source.handler.as_str()).collect();
        names.join(", ")
    }

    fn has_handler(&self, handler: &str) -> bool {
        self.0.iter().any(|source| source.handler == handler)
    }
}

impl AccountSource {
    /// Returns the default name without its number, or `None` if the source has a name of its own.
    fn default_name(&self) -> Option<&str> {
        let name = self.handler.trim_end_matches(|c: char| c.is_ascii_digit());
        let mut defaults = APEREO_NAMES.iter();
        let is_default = defaults.any(|(_, kind, default)| *kind == self.kind && *default == name);
        (is_default && self.alias.is_none()).then_some(name)
    }

    fn has_name(&self, name: &str) -> bool {
        let mut names = self.alias.iter().chain([&self.handler]);
        names.any(|own| own.eq_ignore_ascii_case(name))
    }
}
