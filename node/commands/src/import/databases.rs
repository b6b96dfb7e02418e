//! Imports `cas.authn.jdbc.query[n].*` and `search[n].*` as `[[authn.sql]]` tables.
//!
//! The database password is never copied.

use std::collections::BTreeMap;

use regex::Regex;
use toml::{Table, Value};

use super::convert::PropertyOutcome;
use super::directories::{self, FieldMapping, password_file};
use super::jdbc::{JdbcError, JdbcUrl, is_utf8};
use super::properties::{Placeholders, Property};
use castor_config::value::SettingValue as _;
use castor_config::{HashFormat, UserDatabaseConfigs};

pub(super) const SETTING: &str = "authn.sql";
const PREFIX: &str = "cas.authn.jdbc.";
const ENCODE_UNSUPPORTED_NOTE: &str = "cas.authn.jdbc.encode is not imported: Castor has no iterated digests and no static salt. For one iteration \
     without a static salt, write [[authn.sql]] with hash_format, salt_column and salt_first = true";
const PRINCIPAL_ATTRIBUTE_NOTE: &str = "services know users by this attribute, but the imported database gives them another column: name it in \
     user_column, and let the query match it too";
pub(super) const CASE_SENSITIVE_NOTE: &str = "names are compared exactly, so write lower(column) = lower({user}) if users type other capitals";
const ENCODING_NOTE: &str = "Castor hashes passwords as UTF-8: a user whose password has other bytes in this encoding cannot log in";
const HASH_COST_NOTE: &str = "Castor refuses costly hashes, such as bcrypt above 15: see docs/operating/passwords.md#password-hashes";
/// Fields that do not affect who may log in.
const DRIVER_FIELDS: [&str; 14] = [
    "driverclass",
    "dialect",
    "ddlauto",
    "batchsize",
    "autocommit",
    "idletimeout",
    "leakthreshold",
    "healthquery",
    "failfasttimeout",
    "isolationlevelname",
    "propagationbehaviorname",
    "isolateinternalqueries",
    "connectiontimeout",
    "order",
];

#[derive(Debug, thiserror::Error)]
enum DatabaseImportError {
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("the value of {0} cannot be read")]
    Unreadable(String),
    #[error("its state is not ACTIVE")]
    Inactive,
    #[error("sql compares no column with the user name")]
    NoUserColumn,
    #[error(
        "sql compares the password itself: return the hash instead, and name its column in field-password"
    )]
    ComparesPassword,
    #[error("Castor cannot check the hashes of the password encoder {0}")]
    UnsupportedEncoder(String),
    #[error(transparent)]
    Url(#[from] JdbcError),
    #[error("{0}")]
    RefusedByLoader(String),
}

/// The supported JDBC handlers of Apereo CAS, in query order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum JdbcHandlerKind {
    Query,
    Search,
}

/// A query and the columns that it must return.
struct UserQuery {
    sql: String,
    user_column: String,
    password_column: String,
}

/// The properties of one JDBC handler.
#[derive(Default)]
struct JdbcProperties {
    fields: BTreeMap<String, String>,
    lines: Vec<usize>,
    /// A field that affects who may log in, but is encrypted or has an unresolved placeholder.
    unreadable: Option<String>,
}

/// Returns the tables, and records the result for each property in `outcomes`. `directory_names`
/// cannot be given to a database.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    directory_names: Vec<String>,
    outcomes: &mut [PropertyOutcome],
) -> Option<Value> {
    let mut tables = Vec::new();
    for ((kind, index), group) in read_groups(properties, placeholders, directory_names, outcomes) {
        match group.to_table(kind, index) {
            Ok(table) => tables.push(table),
            Err(reason) => directories::mark_unsupported(
                outcomes,
                &group.lines,
                &format!("this database authentication cannot be imported: {reason}"),
            ),
        }
    }

    let is_principal_attribute =
        |property: &&Property| property.canonical() == "cas.persondirectory.principalattribute";
    if let Some(property) = properties
        .iter()
        .find(is_principal_attribute)
        .filter(|_| !tables.is_empty())
    {
        directories::mark_unsupported(outcomes, &[property.line], PRINCIPAL_ATTRIBUTE_NOTE);
    }
    (!tables.is_empty()).then_some(Value::Array(tables))
}

/// Collects the properties of each handler, and records a first result for each.
fn read_groups(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    mut taken_names: Vec<String>,
    outcomes: &mut [PropertyOutcome],
) -> BTreeMap<(JdbcHandlerKind, usize), JdbcProperties> {
    let mut groups: BTreeMap<(JdbcHandlerKind, usize), JdbcProperties> = BTreeMap::new();
    for property in properties {
        let canonical = property.canonical();
        let rest = canonical.strip_prefix(PREFIX).unwrap_or_default();
        if rest.starts_with("encode") {
            directories::mark_unsupported(outcomes, &[property.line], ENCODE_UNSUPPORTED_NOTE);
        }
        let kinds = [
            (JdbcHandlerKind::Query, "query"),
            (JdbcHandlerKind::Search, "search"),
        ];
        let Some((kind, (index, field))) = kinds.into_iter().find_map(|(kind, prefix)| {
            Some((kind, directories::split_index(rest.strip_prefix(prefix)?)?))
        }) else {
            continue;
        };
        let group = groups.entry((kind, index)).or_default();
        let file = password_file(&handler_name(kind, index));
        let mapping = match placeholders.resolve(&property.value) {
            Ok(value) if value.starts_with("{c") => directories::map_encrypted(field, &file),
            Ok(value) if value.is_empty() => FieldMapping::Unset,
            Ok(value) if field == "name" && !claim_name(value.trim(), &mut taken_names) => {
                FieldMapping::Manual(directories::RENAMED_NOTE.to_owned())
            }
            Ok(value) => {
                group
                    .fields
                    .insert(field.to_owned(), value.trim().to_owned());
                map_field(field, value.trim(), &file)
            }
            Err(error) => FieldMapping::Manual(error.to_string()),
        };
        let critical_fields = ["passwordencoder", "fielddisabled", "fieldexpired", "state"];
        if matches!(mapping, FieldMapping::Manual(_))
            && !group.fields.contains_key(field)
            && critical_fields
                .iter()
                .any(|prefix| field.starts_with(prefix))
        {
            group.unreadable = Some(property.name.clone());
        }
        if let FieldMapping::Set(..) | FieldMapping::NeedsReview(..) = mapping {
            group.lines.push(property.line);
        }
        directories::record_mapping(outcomes, property.line, SETTING, mapping);
    }
    groups
}

/// Adds a handler's name to `taken`, unless a database cannot have it.
fn claim_name(name: &str, taken: &mut Vec<String>) -> bool {
    // An unnamed handler gets a name of this form.
    let is_reserved = name
        .strip_prefix("sql")
        .map(|rest| rest.trim_start_matches("-search"))
        .is_some_and(|index| index.parse::<usize>().is_ok());
    let is_free = !is_reserved && !taken.iter().any(|other| other.eq_ignore_ascii_case(name));

    taken.push(name.to_owned());
    is_free && directories::is_source_name(name)
}

fn handler_name(kind: JdbcHandlerKind, index: usize) -> String {
    match kind {
        JdbcHandlerKind::Query => format!("sql{index}"),
        JdbcHandlerKind::Search => format!("sql-search{index}"),
    }
}

fn map_field(field: &str, value: &str, password_file: &str) -> FieldMapping {
    const NO_ENCODER_NOTE: &str =
        "Without a password encoder, passwords are plain text, and allow_weak_hashes is set";
    let set = |key| FieldMapping::Set(key, value.into());
    let review = |note: &str| FieldMapping::NeedsReview(value.into(), note.to_owned());
    match field {
        "url" => JdbcUrl::map_property(value),
        "user" => set("the user in url"),
        "name" => set("name"),
        "state" => FieldMapping::manual_unless(value.eq_ignore_ascii_case("active"), directories::INACTIVE_NOTE),
        "credentialcriteria" => FieldMapping::Manual(directories::CRITERIA_NOTE.to_owned()),
        "password" => FieldMapping::Manual(format!("write this password into {password_file}")),
        "sql" => review(&format!("the query must return user_column and password_column; {CASE_SENSITIVE_NOTE}. Set id_column to the primary key. {NO_ENCODER_NOTE}")),
        "tableusers" => review(&format!("the search has become a query; {CASE_SENSITIVE_NOTE}. Add the primary key to it, and set id_column. {NO_ENCODER_NOTE}")),
        "fielduser" => set("user_column"),
        "fieldpassword" => set("password_column"),
        "fielddisabled" | "fieldexpired" => review("the column must hold a boolean: any other value fails the login, where Apereo CAS reads it as false"),
        "passwordencoder.type" | "passwordencoder.encodingalgorithm" => review("see hash_format; plain text and digests also get allow_weak_hashes"),
        "passwordencoder.characterencoding" => FieldMapping::manual_unless(is_utf8(value), ENCODING_NOTE),
        "passwordencoder.strength" => FieldMapping::manual_unless(value.parse().is_ok_and(|cost: u32| cost <= 15), HASH_COST_NOTE),
        _ if field.starts_with("principalattributelist") => FieldMapping::NeedsReview(value.into(), "the query must return every column in attributes, or logins fail; Apereo CAS skips a missing one".to_owned()),
        _ if DRIVER_FIELDS.contains(&field) || field.starts_with("pool.") => FieldMapping::Internal("Castor uses its own limits and order for databases"),
        _ => FieldMapping::Manual("has no equivalent: see docs/operating/passwords.md".to_owned()),
    }
}

impl JdbcProperties {
    fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    fn require(&self, name: &'static str) -> Result<&str, DatabaseImportError> {
        self.field(&name.replace('-', ""))
            .ok_or(DatabaseImportError::Missing(name))
    }

    fn to_table(&self, kind: JdbcHandlerKind, index: usize) -> Result<Value, DatabaseImportError> {
        // *Security*: without its encoder, a stored digest would work as the password.
        if let Some(name) = &self.unreadable {
            return Err(DatabaseImportError::Unreadable(name.clone()));
        }
        if self
            .field("state")
            .is_some_and(|state| !state.eq_ignore_ascii_case("active"))
        {
            return Err(DatabaseImportError::Inactive);
        }

        let query = match kind {
            JdbcHandlerKind::Query => self.convert_query()?,
            JdbcHandlerKind::Search => self.convert_search()?,
        };
        let jdbc = JdbcUrl::parse(self.require("url")?, self.field("user"))?;
        let lists = self
            .fields
            .iter()
            .filter(|(field, _)| field.starts_with("principalattributelist"));
        let attributes: Vec<&str> = lists
            .flat_map(|(_, list)| list.split(','))
            .map(str::trim)
            .collect();
        let format = self.hash_format()?;
        let texts = [
            (
                "name",
                Some(
                    self.field("name")
                        .map_or_else(|| handler_name(kind, index), str::to_owned),
                ),
            ),
            ("url", Some(jdbc.url.clone())),
            (
                "password_file",
                Some(password_file(&handler_name(kind, index))),
            ),
            ("query", Some(query.sql)),
            ("user_column", Some(query.user_column)),
            ("password_column", Some(query.password_column)),
            (
                "disabled_column",
                self.field("fielddisabled").map(str::to_owned),
            ),
            (
                "expired_column",
                self.field("fieldexpired").map(str::to_owned),
            ),
            ("hash_format", format.clone()),
        ];
        let mut table: Table = texts
            .into_iter()
            .filter_map(|(key, text)| Some((key.to_owned(), text?.into())))
            .collect();
        table.insert("attributes".to_owned(), attributes.into());
        if format.is_some() || self.encoder() == "SSHA" {
            table.insert("allow_weak_hashes".to_owned(), true.into());
        }
        if jdbc.is_unencrypted() {
            table.insert("tls".to_owned(), false.into());
        }
        let table = Value::Table(table);
        let parsed = UserDatabaseConfigs::from_toml(&vec![table.clone()].into(), "".as_ref());
        parsed
            .map(|_| table)
            .map_err(|error| DatabaseImportError::RefusedByLoader(error.0.unwrap_or_default()))
    }

    fn convert_query(&self) -> Result<UserQuery, DatabaseImportError> {
        let sql = self.require("sql")?;
        let configured_column = self.field("fieldpassword");
        if sql.contains(":password") || configured_column.is_none() && sql.matches('?').count() > 1
        {
            return Err(DatabaseImportError::ComparesPassword);
        }
        let capture = |pattern| Regex::new(pattern).ok()?.captures(sql)?.get(1);
        let user_column = capture(r#"(\w+)[`"]?\)?\s*=\s*(?:\w+\()?(?:\?|:username)"#)
            .ok_or(DatabaseImportError::NoUserColumn)?
            .as_str();
        // Accept only a column that is named like a password. With plain-text passwords, any other
        // column would become the password.
        let only_column = capture(r"(?i)^select\s+(\w*(?:pass|pw|hash)\w*)\s+from\s");
        let mut sql = sql.to_owned();
        if let Some(column) = only_column {
            sql.insert_str(column.end(), &format!(", {user_column}"));
        }
        let password_column = configured_column.or(only_column.map(|column| column.as_str()));
        Ok(UserQuery {
            sql: sql.replace('?', "{user}").replace(":username", "{user}"),
            user_column: user_column.to_owned(),
            password_column: password_column.unwrap_or("password").to_owned(),
        })
    }

    fn convert_search(&self) -> Result<UserQuery, DatabaseImportError> {
        let (user, password) = (self.require("field-user")?, self.require("field-password")?);
        let table = self.require("table-users")?;
        Ok(UserQuery {
            sql: format!("SELECT {user}, {password} FROM {table} WHERE {user} = {{user}}"),
            user_column: user.to_owned(),
            password_column: password.to_owned(),
        })
    }

    fn encoder(&self) -> String {
        self.field("passwordencoder.type")
            .unwrap_or("NONE")
            .to_ascii_uppercase()
    }

    /// Returns `None` for self-describing hashes.
    fn hash_format(&self) -> Result<Option<String>, DatabaseImportError> {
        let algorithm = self
            .field("passwordencoder.encodingalgorithm")
            .unwrap_or_default()
            .to_ascii_uppercase();
        match self.encoder().as_str() {
            "NONE" => Ok(Some("noop".to_owned())),
            "BCRYPT" | "SCRYPT" | "ARGON2" | "SSHA" => Ok(None),
            "GLIBC_CRYPT" if ["5", "6", "SHA-256", "SHA-512"].contains(&algorithm.as_str()) => {
                Ok(None)
            }
            "DEFAULT" if algorithm == "SHA" || algorithm == "SHA1" => Ok(Some("SHA-1".to_owned())),
            "DEFAULT" if HashFormat::parse(&algorithm).is_some() => Ok(Some(algorithm)),
            other => Err(DatabaseImportError::UnsupportedEncoder(format!(
                "{other} {algorithm}"
            ))),
        }
    }
}
