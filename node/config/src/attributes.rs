//! `[[authn.attributes]]`: sources of people's attributes besides their accounts, with one table
//! for each.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use super::ldap::{Directory, name_is_good, within};
use super::value::{Mismatch, Value};

/// Most sources.
const SOURCES_MAX: usize = 16;
/// Shortest and longest time for an answer.
pub(super) const ANSWER_TIMES: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(60));
/// For how long answers can be kept.
const CACHE_TIMES: (Duration, Duration) = (Duration::ZERO, Duration::from_secs(24 * 60 * 60));

/// The sources, in the order in which they are asked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AttributeSources(pub Vec<AttributeSource>);

/// One source: a database, a file or a directory.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeSource {
    /// Its name in the log and in metrics.
    pub name: String,
    /// `postgresql://USER@HOST/DATABASE` or `mysql://…`, also for MariaDB.
    pub url: Option<String>,
    /// The file with the password of that user.
    pub password_file: Option<PathBuf>,
    /// Whether the connection is encrypted, and the server's certificate names its host.
    #[serde(default = "yes")]
    pub tls: bool,
    /// PEM file of certificate authorities to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The query for a person's attributes.
    pub query: Option<String>,
    /// The column with the name of an attribute, for a table with one row per attribute.
    pub name_column: Option<String>,
    /// The column with its value.
    pub value_column: Option<String>,
    /// Most connections.
    #[serde(default = "connections")]
    pub connections: u32,
    /// Longest time for an answer.
    #[serde(default = "answer_time")]
    pub answer_time: String,
    /// JSON or TOML file with people and their attributes.
    pub file: Option<PathBuf>,
    /// An LDAP directory that is used for attributes only, not for sign-ins.
    pub ldap: Option<Box<Directory>>,
    /// Authentication handlers for whose people this source is asked; all when empty.
    #[serde(default)]
    pub handlers: Vec<String>,
    /// The attributes to take, all when empty; `empno:employeeNumber` renames one.
    #[serde(default)]
    pub attributes: Vec<String>,
    /// What happens to an attribute that a person has already.
    #[serde(default)]
    pub merge: Merge,
    /// How long the answer for a person is kept.
    #[serde(default = "cache")]
    pub cache: String,
    /// Whether people can sign in without these attributes while the source does not answer.
    #[serde(default)]
    pub optional: bool,
}

/// How to connect to a database, and what to ask it.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseSettings<'a> {
    /// `postgresql://USER@HOST/DATABASE` or `mysql://…`.
    pub url: &'a str,
    /// The file with the password of that user.
    pub password_file: Option<&'a Path>,
    /// Whether the connection is encrypted.
    pub tls: bool,
    /// Further CAs to trust.
    pub ca_file: Option<&'a Path>,
    /// The query, with placeholders.
    pub query: &'a str,
    /// Most connections.
    pub connections: u32,
    /// Longest time for an answer.
    pub answer_time: Duration,
}

/// Most bytes of attributes in one session, because every node keeps all sessions in memory.
pub const SESSION_ATTRIBUTES_MAX: usize = 32 * 1024;

/// What happens to an attribute that a person has already.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Merge {
    /// The new values replace the old ones.
    #[default]
    Replace,
    /// The new values are added to the old ones.
    Append,
    /// The old values stay.
    First,
}

pub(super) fn yes() -> bool {
    true
}

pub(super) fn connections() -> u32 {
    5
}

pub(super) fn answer_time() -> String {
    "2s".to_owned()
}

fn cache() -> String {
    "10m".to_owned()
}

impl AttributeSource {
    /// Longest time for an answer.
    ///
    /// # Errors
    /// The text is not such a time.
    pub fn answer_time(&self) -> Result<Duration, String> {
        within(&self.answer_time, ANSWER_TIMES)
    }

    /// The settings of a source that is a database.
    ///
    /// # Errors
    /// As [`Self::answer_time`].
    pub fn database(&self) -> Result<DatabaseSettings<'_>, String> {
        Ok(DatabaseSettings {
            url: self.url.as_deref().unwrap_or_default(),
            password_file: self.password_file.as_deref(),
            tls: self.tls,
            ca_file: self.ca_file.as_deref(),
            query: self.query.as_deref().unwrap_or_default(),
            connections: self.connections,
            answer_time: self.answer_time()?,
        })
    }

    /// How long an answer is kept.
    ///
    /// # Errors
    /// The text is not such a time.
    pub fn cache(&self) -> Result<Duration, String> {
        within(&self.cache, CACHE_TIMES)
    }

    /// Returns the first mistake: the key and the reason.
    fn check(&self) -> Result<(), (&'static str, String)> {
        let wrong = |key, says: &str| Err((key, says.to_owned()));
        name_is_good(&self.name).map_err(|says| ("name", says))?;
        self.answer_time().map_err(|says| ("answer_time", says))?;
        self.cache().map_err(|says| ("cache", says))?;
        let kinds = [self.url.is_some(), self.file.is_some(), self.ldap.is_some()];
        if kinds.into_iter().filter(|is_there| *is_there).count() != 1 {
            return wrong("url", "set exactly one of url, file and ldap");
        }
        if self.url.is_some() != self.query.is_some() {
            return wrong(
                "query",
                "needs url, and url needs query: set both or neither",
            );
        }
        if self.name_column.is_some() != self.value_column.is_some() {
            return wrong(
                "name_column",
                "needs value_column, and value_column needs name_column: set both or neither",
            );
        }
        if !(1..=200).contains(&self.connections) {
            return wrong("connections", "must be 1 to 200");
        }
        if let Some(directory) = &self.ldap {
            let names = [&self.attributes, &directory.attributes];
            if directory.groups.is_none() && names.into_iter().all(Vec::is_empty) {
                return wrong(
                    "attributes",
                    "is empty: name the attributes to read from the directory",
                );
            }
            let inner = directory.check();
            inner.map_err(|(key, says)| ("ldap", format!("{key}: {says}")))?;
            if directory.bind_as.is_some() {
                return wrong(
                    "ldap",
                    "bind_as: works only for logins, not for an attribute source; set bind_dn",
                );
            }
        }
        Ok(())
    }

    fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let own = [&mut self.password_file, &mut self.ca_file, &mut self.file];
        let directory = self.ldap.iter_mut().flat_map(|directory| directory.files());
        own.into_iter().flatten().chain(directory)
    }
}

impl Value for AttributeSources {
    const EXPECTED: &'static str = "one table [[authn.attributes]] for each source";
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, Mismatch> {
        let toml::Value::Array(tables) = value else {
            return Err(Mismatch::default());
        };
        let mut all: Vec<AttributeSource> = Vec::new();
        for (number, table) in (1..).zip(tables) {
            let wrong = |says: String| Mismatch::because(format!("source {number}: {says}"));
            let read = AttributeSource::deserialize(table.clone());
            let mut source = read.map_err(|error| wrong(error.message().replace('\n', ", ")))?;
            source
                .check()
                .map_err(|(key, says)| wrong(format!("{key}: {says}")))?;
            if all.iter().any(|other| other.name == source.name) {
                let says = format!(
                    "name: {:?} is used twice; give each source its own name",
                    source.name
                );
                return Err(wrong(says));
            }
            for path in source.files() {
                *path = base.join(&*path);
            }
            all.push(source);
        }
        if all.len() > SOURCES_MAX {
            let says = format!("there are more than {SOURCES_MAX} sources");
            return Err(Mismatch::because(says));
        }
        Ok(Self(all))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        super::ldap::Directories::text_to_toml(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<AttributeSources, String> {
        let text = format!("[[sources]]\nname = \"hr\"\n{text}");
        let tables: toml::Table = text.parse().unwrap();
        let read = AttributeSources::from_toml(&tables["sources"], Path::new("/etc/castor"));
        read.map_err(|mismatch| mismatch.0.unwrap_or_default())
    }

    #[test]
    fn a_source_is_one_thing_and_whole() {
        let database = "url = \"postgresql://a@b/c\"\nquery = \"SELECT 1\"\n";
        assert!(read(database).is_ok());
        let file = read("file = \"people.json\"").unwrap();
        assert_eq!(
            file.0[0].file.as_deref(),
            Some(Path::new("/etc/castor/people.json"))
        );
        for (text, says) in [
            ("", "exactly one of"),
            ("url = \"x\"", "query: needs url"),
            ("file = \"x\"\nquery = \"x\"", "query: needs url"),
            ("file = \"x\"\ncache = \"2d\"", "cache: \"2d\""),
            ("file = \"x\"\nname_column = \"x\"", "value_column"),
            ("file = \"x\"\nmerge = \"both\"", "replace"),
            (
                "[sources.ldap]\nurls = [\"ldaps://a\"]\nbase = \"\"",
                "is empty",
            ),
            (
                "attributes = [\"a\"]\n[sources.ldap]\nurls = [\"ldap://far.example\"]\nbase = \"\"",
                "ldap: urls",
            ),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
    }
}
