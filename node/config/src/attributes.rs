//! `[[authn.attributes]]`: additional sources of user attributes, one table each.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use super::errors::{DurationError, SourceConfigError};
use super::ldap::{DirectoryConfig, parse_duration_in_range, validate_source_name};
use super::value::{SettingValue, ValueError};

const MAX_SOURCES: usize = 16;
pub(super) const RESPONSE_TIMEOUT_RANGE: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(60);
const CACHE_TTL_RANGE: RangeInclusive<Duration> =
    Duration::ZERO..=Duration::from_secs(24 * 60 * 60);

/// The attribute sources, in query order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AttributeSources(pub Vec<AttributeSource>);

/// One source: a database, a file or a directory.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeSource {
    /// The name used in logs and metrics.
    pub name: String,
    /// `postgresql://USER@HOST/DATABASE` or `mysql://…`, also for MariaDB.
    pub url: Option<String>,
    /// The file with the database password.
    pub password_file: Option<PathBuf>,
    /// Whether to use TLS and verify the server's host name.
    #[serde(default = "default_true")]
    pub tls: bool,
    /// PEM file of certificate authorities to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The query for a user's attributes.
    pub query: Option<String>,
    /// The column with the name of an attribute, for a table with one row per attribute.
    pub name_column: Option<String>,
    /// The column with its value.
    pub value_column: Option<String>,
    /// The size limit of the connection pool.
    #[serde(default = "default_connections")]
    pub connections: u32,
    /// The response timeout.
    #[serde(default = "default_answer_time")]
    pub answer_time: String,
    /// JSON or TOML file with users and their attributes.
    pub file: Option<PathBuf>,
    /// An LDAP directory that is used for attributes only, not for logins.
    pub ldap: Option<Box<DirectoryConfig>>,
    /// Restricts the source to users of these authentication handlers. Empty means all.
    #[serde(default)]
    pub handlers: Vec<String>,
    /// The attributes to read; empty means all. `empno:employeeNumber` renames an attribute.
    #[serde(default)]
    pub attributes: Vec<String>,
    /// How to merge an attribute that the user already has.
    #[serde(default)]
    pub merge: AttributeMergeStrategy,
    /// How long a user's attributes are cached.
    #[serde(default = "default_cache")]
    pub cache: String,
    /// Whether users can log in without these attributes while the source is unavailable.
    #[serde(default)]
    pub optional: bool,
}

/// The connection settings and query of a database.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseSettings<'a> {
    /// `postgresql://USER@HOST/DATABASE` or `mysql://…`.
    pub url: &'a str,
    /// The file with the database password.
    pub password_file: Option<&'a Path>,
    /// Whether the connection is encrypted.
    pub tls: bool,
    /// Additional CAs to trust.
    pub ca_file: Option<&'a Path>,
    /// The query, with placeholders.
    pub query: &'a str,
    /// The size limit of the connection pool.
    pub max_connections: u32,
    /// How long to wait for a response.
    pub response_timeout: Duration,
}

/// The size limit for the attributes of one session. It exists because every node keeps all
/// sessions in memory.
pub const MAX_SESSION_ATTRIBUTE_BYTES: usize = 32 * 1024;

/// How to merge an attribute that the user already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AttributeMergeStrategy {
    /// The new values replace the old ones.
    #[default]
    Replace,
    /// The new values are added to the old ones.
    Append,
    /// The old values stay.
    First,
}

pub(super) fn default_true() -> bool {
    true
}

pub(super) fn default_connections() -> u32 {
    5
}

pub(super) fn default_answer_time() -> String {
    "2s".to_owned()
}

fn default_cache() -> String {
    "10m".to_owned()
}

impl AttributeSource {
    /// Parses `answer_time`.
    ///
    /// # Errors
    ///
    /// Fails if the duration is malformed or out of range.
    pub fn response_timeout(&self) -> Result<Duration, DurationError> {
        parse_duration_in_range(&self.answer_time, RESPONSE_TIMEOUT_RANGE)
    }

    /// Returns the settings of a database source.
    ///
    /// # Errors
    ///
    /// Fails if `answer_time` is invalid.
    pub fn database(&self) -> Result<DatabaseSettings<'_>, DurationError> {
        Ok(DatabaseSettings {
            url: self.url.as_deref().unwrap_or_default(),
            password_file: self.password_file.as_deref(),
            tls: self.tls,
            ca_file: self.ca_file.as_deref(),
            query: self.query.as_deref().unwrap_or_default(),
            max_connections: self.connections,
            response_timeout: self.response_timeout()?,
        })
    }

    /// Parses `cache`.
    ///
    /// # Errors
    ///
    /// Fails if the duration is malformed or out of range.
    pub fn cache_ttl(&self) -> Result<Duration, DurationError> {
        parse_duration_in_range(&self.cache, CACHE_TTL_RANGE)
    }

    fn validate(&self) -> Result<(), SourceConfigError> {
        validate_source_name(&self.name)?;
        self.response_timeout()
            .map_err(SourceConfigError::ResponseTimeout)?;
        self.cache_ttl().map_err(SourceConfigError::CacheTtl)?;
        let kinds = [self.url.is_some(), self.file.is_some(), self.ldap.is_some()];
        if kinds.into_iter().filter(|is_set| *is_set).count() != 1 {
            return Err(SourceConfigError::AmbiguousBackend);
        }
        if self.url.is_some() != self.query.is_some() {
            return Err(SourceConfigError::UnpairedQuery);
        }
        if self.name_column.is_some() != self.value_column.is_some() {
            return Err(SourceConfigError::UnpairedColumn);
        }
        if !(1..=200).contains(&self.connections) {
            return Err(SourceConfigError::ConnectionCount);
        }
        if let Some(directory) = &self.ldap {
            let names = [&self.attributes, &directory.attributes];
            if directory.groups.is_none() && names.into_iter().all(Vec::is_empty) {
                return Err(SourceConfigError::NoAttributes);
            }
            directory
                .validate()
                .map_err(|error| SourceConfigError::Directory(Box::new(error)))?;
            if directory.bind_as.is_some() {
                return Err(SourceConfigError::DirectBind);
            }
        }
        Ok(())
    }

    fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let paths = [&mut self.password_file, &mut self.ca_file, &mut self.file];
        let directory = self
            .ldap
            .iter_mut()
            .flat_map(|directory| directory.paths_mut());
        paths.into_iter().flatten().chain(directory)
    }
}

impl SettingValue for AttributeSources {
    const EXPECTED: &'static str = "one table [[authn.attributes]] for each source";
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        let toml::Value::Array(tables) = value else {
            return Err(ValueError::default());
        };
        let mut sources: Vec<AttributeSource> = Vec::new();
        for (number, table) in (1..).zip(tables) {
            let invalid =
                |message: String| ValueError::with_detail(format!("source {number}: {message}"));
            let result = AttributeSource::deserialize(table.clone());
            let mut source =
                result.map_err(|error| invalid(error.message().replace('\n', ", ")))?;
            source
                .validate()
                .map_err(|error| invalid(error.to_string()))?;
            if sources.iter().any(|other| other.name == source.name) {
                let message = format!(
                    "name: {:?} is used twice; give each source its own name",
                    source.name
                );
                return Err(invalid(message));
            }
            for path in source.paths_mut() {
                *path = base.join(&*path);
            }
            sources.push(source);
        }
        if sources.len() > MAX_SOURCES {
            let message = format!("there are more than {MAX_SOURCES} sources");
            return Err(ValueError::with_detail(message));
        }
        Ok(Self(sources))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        super::ldap::DirectoryConfigs::text_to_toml(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<AttributeSources, String> {
        let text = format!("[[sources]]\nname = \"hr\"\n{text}");
        let tables: toml::Table = text.parse().unwrap();
        let result = AttributeSources::from_toml(&tables["sources"], Path::new("/etc/castor"));
        result.map_err(|mismatch| mismatch.0.unwrap_or_default())
    }

    #[test]
    fn source_needs_exactly_one_complete_backend() {
        let database = "url = \"postgresql://a@b/c\"\nquery = \"SELECT 1\"\n";
        assert!(parse(database).is_ok());
        let file = parse("file = \"people.json\"").unwrap();
        assert_eq!(
            file.0[0].file.as_deref(),
            Some(Path::new("/etc/castor/people.json"))
        );
        for (text, expected) in [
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
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
