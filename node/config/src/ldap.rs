//! `[[authn.ldap]]`: LDAP directories with people's accounts, one table for each.

use std::path::{Path, PathBuf};
use std::time::Duration;

use castor_ldap_syntax::{LdapServer, dn, filter};
use serde::Deserialize;

use super::types::ConfigDuration;
use super::value::{SettingValue, ValueError};

/// Most directories.
const MAX_DIRECTORIES: usize = 16;

/// Shortest and longest time for an answer.
const RESPONSE_TIMEOUT_RANGE: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(60));

/// Shortest and longest time until the sessions of a disabled person end.
const DEPROVISIONING_DELAY_RANGE: (Duration, Duration) =
    (Duration::from_secs(60), Duration::from_secs(86_400));
/// Shortest and longest time before its end at which people can be told that their password
/// expires.
const EXPIRY_WARNING_RANGE: (Duration, Duration) =
    (Duration::ZERO, Duration::from_secs(365 * 86_400));

/// Directories in the order in which they are asked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DirectoryConfigs(pub Vec<DirectoryConfig>);

/// One directory.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryConfig {
    /// Its name in the audit log, in metrics and for applications.
    #[serde(default = "name")]
    pub name: String,
    /// `ldaps://HOST`, the preferred server first; the next ones are used when it does not answer.
    pub urls: Vec<String>,
    /// Whether an `ldap://` connection changes to TLS before anything else is sent.
    #[serde(default)]
    pub start_tls: bool,
    /// PEM file of the certificate authorities to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The entry that Castor searches as; when absent, it searches anonymously.
    pub bind_dn: Option<String>,
    /// The file with the password of `bind_dn`.
    pub bind_password_file: Option<PathBuf>,
    /// The entry above all people, or several such entries.
    pub base: BaseDns,
    /// How far below `base` people's entries are.
    #[serde(default)]
    pub scope: DirectoryScope,
    /// The search filter for a user name.
    #[serde(default = "filter")]
    pub filter: String,
    /// The name that people bind with, instead of the DN of their entry: `{user}@example.edu`.
    pub bind_as: Option<String>,
    /// The attribute with the user name.
    #[serde(default = "user_name")]
    pub user_name: String,
    /// The attribute with an id that a person keeps for life, also under another name. When absent, that of each kind of
    /// server; empty if there is none.
    pub person_id: Option<String>,
    /// Attributes for applications; `cn:commonName` renames one.
    #[serde(default)]
    pub attributes: Vec<String>,
    /// The groups of people.
    pub groups: Option<GroupSearchConfig>,
    /// Most connections for searches, and as many for passwords.
    #[serde(default = "connections")]
    pub connections: usize,
    /// Longest time for an answer.
    #[serde(default = "answer_time")]
    pub answer_time: String,
    /// Whether the next directory is asked when this one does not answer.
    #[serde(default)]
    pub optional: bool,
    /// Whether people are told that an account is locked. The directory tells this to anybody who
    /// tries the name.
    #[serde(default)]
    pub tell_locked: bool,
    /// How soon the sessions of a person end whom the directory disables or removes.
    #[serde(default = "absent_after")]
    pub absent_after: String,
    /// How long before its end people are told that their password expires.
    #[serde(default = "warn_before")]
    pub warn_before: String,
    /// Whether people can change a password that has expired.
    #[serde(default)]
    pub change_password: bool,
}

/// One entry or several.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(untagged)]
pub enum BaseDns {
    /// One.
    One(String),
    /// Several.
    All(Vec<String>),
}

impl BaseDns {
    /// The entries.
    pub fn as_slice(&self) -> &[String] {
        match self {
            Self::One(base) => std::slice::from_ref(base),
            Self::All(bases) => bases,
        }
    }
}

/// How far below an entry a search goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DirectoryScope {
    /// All levels.
    #[default]
    Subtree,
    /// The next level only.
    One,
}

/// Where to find the groups of people.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupSearchConfig {
    /// Entry above all groups.
    pub base: String,
    /// The search filter for the groups of a person.
    #[serde(default = "group_filter")]
    pub filter: String,
    /// The attribute of a group that applications get.
    #[serde(default = "group_name")]
    pub attribute: String,
    /// The name under which applications get the groups.
    #[serde(default = "member_of")]
    pub name: String,
    /// How many levels of groups within groups are searched.
    #[serde(default)]
    pub nested: u8,
}

fn name() -> String {
    "ldap".to_owned()
}

fn filter() -> String {
    "(uid={user})".to_owned()
}

fn user_name() -> String {
    "uid".to_owned()
}

fn connections() -> usize {
    10
}

fn answer_time() -> String {
    "5s".to_owned()
}

fn absent_after() -> String {
    "10m".to_owned()
}

fn warn_before() -> String {
    "14d".to_owned()
}

fn group_filter() -> String {
    "(member={dn})".to_owned()
}

fn group_name() -> String {
    "cn".to_owned()
}

fn member_of() -> String {
    "memberOf".to_owned()
}

impl DirectoryConfig {
    /// The servers in `urls`.
    ///
    /// # Errors
    /// What is wrong with a URL.
    pub fn servers(&self) -> Result<Vec<LdapServer>, String> {
        let servers = self
            .urls
            .iter()
            .map(|url| LdapServer::parse(url, self.start_tls));
        let servers: Vec<LdapServer> = servers.collect::<Result<_, _>>()?;
        let is_unencrypted = |server: &&LdapServer| {
            server.tls_mode == castor_ldap_syntax::TlsMode::Plain && !server.is_local()
        };
        match servers.iter().find(is_unencrypted) {
            Some(server) => Err(format!(
                "{server}: passwords would be sent unencrypted: use ldaps://, or start_tls = true"
            )),
            None if servers.is_empty() => Err("is empty: name at least one server".to_owned()),
            None => Ok(servers),
        }
    }

    /// Longest time for an answer.
    ///
    /// # Errors
    /// The text is not such a time.
    pub fn response_timeout(&self) -> Result<Duration, String> {
        parse_duration_in_range(&self.answer_time, RESPONSE_TIMEOUT_RANGE)
    }

    /// How soon the sessions of a person end whom the directory disables or removes.
    ///
    /// # Errors
    /// The text is not such a time.
    pub fn deprovisioning_delay(&self) -> Result<Duration, String> {
        parse_duration_in_range(&self.absent_after, DEPROVISIONING_DELAY_RANGE)
    }

    /// How long before its end people are told that their password expires.
    ///
    /// # Errors
    /// The text is not such a time.
    pub fn expiry_warning_period(&self) -> Result<Duration, String> {
        parse_duration_in_range(&self.warn_before, EXPIRY_WARNING_RANGE)
    }

    /// The files that the table names.
    pub(super) fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let paths = [&mut self.ca_file, &mut self.bind_password_file];
        paths.into_iter().flatten()
    }

    /// Returns the first mistake: the key and the reason.
    pub(super) fn validate(&self) -> Result<(), (&'static str, String)> {
        self.servers().map_err(|message| ("urls", message))?;
        self.response_timeout()
            .map_err(|message| ("answer_time", message))?;
        self.deprovisioning_delay()
            .map_err(|message| ("absent_after", message))?;
        self.expiry_warning_period()
            .map_err(|message| ("warn_before", message))?;
        if self.base.as_slice().is_empty() {
            return Err(("base", "is empty: set the base DN of the users".to_owned()));
        }
        let filter =
            filter::FilterTemplate::parse(&self.filter).map_err(|message| ("filter", message))?;
        if !filter.has_user() {
            return Err((
                "filter",
                "has no {user}: it would match every user".to_owned(),
            ));
        }
        if let Some(bind_as) = &self.bind_as {
            dn::BindNameTemplate::parse(bind_as).map_err(|message| ("bind_as", message))?;
        }
        if let Some(groups) = &self.groups {
            let filter = filter::FilterTemplate::parse(&groups.filter);
            let filter = filter.map_err(|message| ("groups.filter", message))?;
            let has_same_name = |attribute: &String| {
                let name = attribute
                    .split_once(':')
                    .map_or(&**attribute, |(_, name)| name);
                name.trim() == groups.name
            };
            if self.attributes.iter().any(has_same_name) {
                let message = format!(
                    "{:?} is also listed in attributes; remove it from one of them",
                    groups.name
                );
                return Err(("groups.name", message));
            }
            if !filter.has_user() && !filter.has_dn() {
                let message = "has neither {dn} nor {user}: every user would be in every group";
                return Err(("groups.filter", message.to_owned()));
            }
        }
        if self.bind_dn.is_some() != self.bind_password_file.is_some() {
            let message = "set both bind_dn and bind_password_file, or neither";
            return Err(("bind_dn", message.to_owned()));
        }
        if !(1..=200).contains(&self.connections) {
            return Err(("connections", "must be 1 to 200".to_owned()));
        }
        validate_source_name(&self.name).map_err(|message| ("name", message))
    }
}

/// Checks the name of a source of people.
///
/// # Errors
/// Why it is not allowed.
pub(super) fn validate_source_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name == "file" || !name.chars().all(is_allowed) {
        return Err("must be letters, digits, `-`, `_` and `.`, and not `file`".to_owned());
    }
    Ok(())
}

/// Reads a time that has to lie between two others.
///
/// # Errors
/// The text is not such a time.
pub(super) fn parse_duration_in_range(
    text: &str,
    (min, max): (Duration, Duration),
) -> Result<Duration, String> {
    let value = toml::Value::String(text.to_owned());
    match ConfigDuration::from_toml(&value, Path::new("")) {
        Ok(ConfigDuration(duration)) if (min..=max).contains(&duration) => Ok(duration),
        _ => Err(format!(
            "{text:?} is not a duration from {min:?} to {max:?}, such as \"5s\""
        )),
    }
}

impl SettingValue for DirectoryConfigs {
    const EXPECTED: &'static str = "one table [[authn.ldap]] for each directory";
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        let toml::Value::Array(tables) = value else {
            return Err(ValueError::default());
        };
        let mut directories: Vec<DirectoryConfig> = Vec::new();
        for (number, table) in (1..).zip(tables) {
            let invalid =
                |message: String| ValueError::with_detail(format!("directory {number}: {message}"));
            let parsed = DirectoryConfig::deserialize(table.clone());
            let mut directory =
                parsed.map_err(|error| invalid(error.message().replace('\n', ", ")))?;
            directory
                .validate()
                .map_err(|(key, message)| invalid(format!("{key}: {message}")))?;
            if directories.iter().any(|other| other.name == directory.name) {
                let message = format!(
                    "name: {:?} is used twice; give each directory its own name",
                    directory.name
                );
                return Err(invalid(message));
            }
            for path in directory.paths_mut() {
                *path = base.join(&*path);
            }
            directories.push(directory);
        }
        let cannot_search = |directory: &&DirectoryConfig| {
            directory.bind_as.is_some() && directory.bind_dn.is_none()
        };
        if let Some(directory) = directories.iter().rev().skip(1).find(cannot_search) {
            let message = format!(
                "{}: bind_as: without bind_dn, Castor cannot look up whether a user exists, so \
                 this must be the last directory",
                directory.name
            );
            return Err(ValueError::with_detail(message));
        }
        if directories.len() > MAX_DIRECTORIES {
            let message = format!("there are more than {MAX_DIRECTORIES} directories");
            return Err(ValueError::with_detail(message));
        }
        Ok(Self(directories))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        // Written in one line, the tables look like `[{ name = "a" }]`.
        let list = if text.trim().is_empty() { "[]" } else { text };
        let parsed: Result<toml::Table, _> = toml::from_str(&format!("list = {list}"));
        let list = parsed.ok().and_then(|mut parsed| parsed.remove("list"));
        list.unwrap_or_else(|| toml::Value::String(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<DirectoryConfigs, String> {
        let tables: toml::Table = text.parse().unwrap();
        let parsed = DirectoryConfigs::from_toml(&tables["ldap"], Path::new(""));
        parsed.map_err(|mismatch| mismatch.0.unwrap_or_default())
    }

    #[test]
    fn unsafe_or_unusable_directories_are_rejected() {
        let table = |name: &str, extra: &str| {
            format!("[[ldap]]\nname = {name:?}\nurls = [\"ldaps://d\"]\nbase = \"dc=d\"\n{extra}\n")
        };
        let direct_bind = "bind_as = \"{user}@example.edu\"";
        assert!(parse(&(table("a", "") + &table("b", direct_bind))).is_ok());
        for (text, expected) in [
            (
                table("a", direct_bind) + &table("b", ""),
                "must be the last",
            ),
            (table("a", "") + &table("a", ""), "used twice"),
            (table("a", "answer_time = \"0s\""), "100ms"),
            (table("a", "filter = \"(uid=ada)\""), "no {user}"),
            (
                table(
                    "a",
                    "attributes = [\"x:memberOf\"]\ngroups = { base = \"dc=d\" }",
                ),
                "listed in attributes",
            ),
            (table("a", "").replace("ldaps", "ldap"), "unencrypted"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
