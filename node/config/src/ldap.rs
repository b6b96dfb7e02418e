//! `[[authn.ldap]]`: LDAP directories with people's accounts, one table for each.

use std::path::{Path, PathBuf};
use std::time::Duration;

use castor_ldap_syntax::{LdapServer, dn, filter};
use serde::Deserialize;

use super::types::Period;
use super::value::{Mismatch, Value};

/// Most directories.
const DIRECTORIES_MAX: usize = 16;

/// Shortest and longest time for an answer.
const ANSWER_TIMES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));

/// Shortest and longest time until the sessions of a disabled person end.
const ABSENT_TIMES: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(86_400));
/// Shortest and longest time before its end at which people can be told that their password
/// expires.
const WARN_TIMES: (Duration, Duration) = (Duration::ZERO, Duration::from_secs(365 * 86_400));

/// Directories in the order in which they are asked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Directories(pub Vec<Directory>);

/// One directory.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Directory {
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
    pub base: Bases,
    /// How far below `base` people's entries are.
    #[serde(default)]
    pub scope: Scope,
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
    pub groups: Option<Groups>,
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
pub enum Bases {
    /// One.
    One(String),
    /// Several.
    All(Vec<String>),
}

impl Bases {
    /// The entries.
    pub fn all(&self) -> &[String] {
        match self {
            Self::One(base) => std::slice::from_ref(base),
            Self::All(bases) => bases,
        }
    }
}

/// How far below an entry a search goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// All levels.
    #[default]
    Subtree,
    /// The next level only.
    One,
}

/// Where to find the groups of people.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Groups {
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

impl Directory {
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
        let is_open = |server: &&LdapServer| {
            server.tls_mode == castor_ldap_syntax::TlsMode::Plain && !server.is_local()
        };
        match servers.iter().find(is_open) {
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
    pub fn answer_time(&self) -> Result<Duration, String> {
        within(&self.answer_time, ANSWER_TIMES)
    }

    /// How soon the sessions of a person end whom the directory disables or removes.
    ///
    /// # Errors
    /// The text is not such a time.
    pub fn absent_after(&self) -> Result<Duration, String> {
        within(&self.absent_after, ABSENT_TIMES)
    }

    /// How long before its end people are told that their password expires.
    ///
    /// # Errors
    /// The text is not such a time.
    pub fn warn_before(&self) -> Result<Duration, String> {
        within(&self.warn_before, WARN_TIMES)
    }

    /// The files that the table names.
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let files = [&mut self.ca_file, &mut self.bind_password_file];
        files.into_iter().flatten()
    }

    /// Returns the first mistake: the key and the reason.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        self.servers().map_err(|says| ("urls", says))?;
        self.answer_time().map_err(|says| ("answer_time", says))?;
        self.absent_after().map_err(|says| ("absent_after", says))?;
        self.warn_before().map_err(|says| ("warn_before", says))?;
        if self.base.all().is_empty() {
            return Err(("base", "is empty: set the base DN of the users".to_owned()));
        }
        let filter =
            filter::FilterTemplate::parse(&self.filter).map_err(|says| ("filter", says))?;
        if !filter.has_user() {
            return Err((
                "filter",
                "has no {user}: it would match every user".to_owned(),
            ));
        }
        if let Some(bind_as) = &self.bind_as {
            dn::BindNameTemplate::parse(bind_as).map_err(|says| ("bind_as", says))?;
        }
        if let Some(groups) = &self.groups {
            let filter = filter::FilterTemplate::parse(&groups.filter);
            let filter = filter.map_err(|says| ("groups.filter", says))?;
            let told = |attribute: &String| {
                let name = attribute
                    .split_once(':')
                    .map_or(&**attribute, |(_, name)| name);
                name.trim() == groups.name
            };
            if self.attributes.iter().any(told) {
                let says = format!(
                    "{:?} is also listed in attributes; remove it from one of them",
                    groups.name
                );
                return Err(("groups.name", says));
            }
            if !filter.has_user() && !filter.has_dn() {
                let says = "has neither {dn} nor {user}: every user would be in every group";
                return Err(("groups.filter", says.to_owned()));
            }
        }
        if self.bind_dn.is_some() != self.bind_password_file.is_some() {
            let says = "set both bind_dn and bind_password_file, or neither";
            return Err(("bind_dn", says.to_owned()));
        }
        if !(1..=200).contains(&self.connections) {
            return Err(("connections", "must be 1 to 200".to_owned()));
        }
        name_is_good(&self.name).map_err(|says| ("name", says))
    }
}

/// Checks the name of a source of people.
///
/// # Errors
/// Why it is not allowed.
pub(super) fn name_is_good(name: &str) -> Result<(), String> {
    let symbol = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name == "file" || !name.chars().all(symbol) {
        return Err("must be letters, digits, `-`, `_` and `.`, and not `file`".to_owned());
    }
    Ok(())
}

/// Reads a time that has to lie between two others.
///
/// # Errors
/// The text is not such a time.
pub(super) fn within(text: &str, (least, most): (Duration, Duration)) -> Result<Duration, String> {
    let value = toml::Value::String(text.to_owned());
    match Period::from_toml(&value, Path::new("")) {
        Ok(Period(time)) if (least..=most).contains(&time) => Ok(time),
        _ => Err(format!(
            "{text:?} is not a duration from {least:?} to {most:?}, such as \"5s\""
        )),
    }
}

impl Value for Directories {
    const EXPECTED: &'static str = "one table [[authn.ldap]] for each directory";
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, Mismatch> {
        let toml::Value::Array(tables) = value else {
            return Err(Mismatch::default());
        };
        let mut all: Vec<Directory> = Vec::new();
        for (number, table) in (1..).zip(tables) {
            let wrong = |says: String| Mismatch::because(format!("directory {number}: {says}"));
            let read = Directory::deserialize(table.clone());
            let mut directory = read.map_err(|error| wrong(error.message().replace('\n', ", ")))?;
            directory
                .check()
                .map_err(|(key, says)| wrong(format!("{key}: {says}")))?;
            if all.iter().any(|other| other.name == directory.name) {
                let says = format!(
                    "name: {:?} is used twice; give each directory its own name",
                    directory.name
                );
                return Err(wrong(says));
            }
            for path in directory.files() {
                *path = base.join(&*path);
            }
            all.push(directory);
        }
        let blind = |one: &&Directory| one.bind_as.is_some() && one.bind_dn.is_none();
        if let Some(one) = all.iter().rev().skip(1).find(blind) {
            let says = format!(
                "{}: bind_as: without bind_dn, Castor cannot look up whether a user exists, so \
                 this must be the last directory",
                one.name
            );
            return Err(Mismatch::because(says));
        }
        if all.len() > DIRECTORIES_MAX {
            let says = format!("there are more than {DIRECTORIES_MAX} directories");
            return Err(Mismatch::because(says));
        }
        Ok(Self(all))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        // Written in one line, the tables look like `[{ name = "a" }]`.
        let list = if text.trim().is_empty() { "[]" } else { text };
        let read: Result<toml::Table, _> = toml::from_str(&format!("list = {list}"));
        let list = read.ok().and_then(|mut read| read.remove("list"));
        list.unwrap_or_else(|| toml::Value::String(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Directories, String> {
        let tables: toml::Table = text.parse().unwrap();
        let read = Directories::from_toml(&tables["ldap"], Path::new(""));
        read.map_err(|mismatch| mismatch.0.unwrap_or_default())
    }

    #[test]
    fn what_would_let_in_the_wrong_person_or_nobody_is_refused() {
        let one = |name: &str, more: &str| {
            format!("[[ldap]]\nname = {name:?}\nurls = [\"ldaps://d\"]\nbase = \"dc=d\"\n{more}\n")
        };
        let direct = "bind_as = \"{user}@example.edu\"";
        assert!(read(&(one("a", "") + &one("b", direct))).is_ok());
        for (text, says) in [
            (one("a", direct) + &one("b", ""), "must be the last"),
            (one("a", "") + &one("a", ""), "used twice"),
            (one("a", "answer_time = \"0s\""), "100ms"),
            (one("a", "filter = \"(uid=ada)\""), "no {user}"),
            (
                one(
                    "a",
                    "attributes = [\"x:memberOf\"]\ngroups = { base = \"dc=d\" }",
                ),
                "listed in attributes",
            ),
            (one("a", "").replace("ldaps", "ldap"), "unencrypted"),
        ] {
            let error = read(&text).unwrap_err();
            assert!(error.contains(says), "{error}");
        }
    }
}
