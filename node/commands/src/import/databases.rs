//! `cas.authn.jdbc.query[n].*` and `search[n].*`: makes a database with users from each group of properties.
//!
//! As for directories, the password of the database is never copied.

use std::collections::BTreeMap;

use regex::Regex;
use toml::{Table, Value};

use super::directories::{self, Part, password_file};
use super::jdbc::{JdbcError, JdbcUrl, is_utf8};
use super::judge::Outcome;
use super::properties::{Placeholders, Property};
use castor_config::value::Value as _;
use castor_config::{HashFormat, UserDatabases};

/// The key that these tables belong to.
pub(super) const KEY: &str = "authn.sql";
const BEGINS: &str = "cas.authn.jdbc.";
const NO_ENCODE: &str = "cas.authn.jdbc.encode is not imported: Castor has no iterated digests and no static salt. For one iteration \
     without a static salt, write [[authn.sql]] with hash_format, salt_column and salt_first = true";
const OTHER_USER_NAME: &str = "services know users by this attribute, but the imported database gives them another column: name it in \
     user_column, and let the query match it too";
pub(super) const EXACT_NAMES: &str = "names are compared exactly, so write lower(column) = lower({user}) if users type other capitals";
const OTHER_ENCODING: &str = "Castor hashes passwords as UTF-8: a user whose password has other bytes in this encoding cannot log in";
const TOO_COSTLY: &str = "Castor refuses costly hashes, such as bcrypt above 15: see docs/operating/passwords.md#password-hashes";
/// Fields that say nothing about who may log in.
const OF_DRIVER: [&str; 14] = [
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

/// Why a group cannot be imported.
#[derive(Debug, thiserror::Error)]
enum GroupError {
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("the value of {0} cannot be read")]
    Unreadable(String),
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

/// The handlers of Apereo CAS that are imported, in the order in which they are asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Query,
    Search,
}

/// A query and the columns that it must return.
struct Query {
    sql: String,
    user_column: String,
    password_column: String,
}

/// The values of one group by their fields, and their lines.
#[derive(Default)]
struct Group {
    fields: BTreeMap<String, String>,
    lines: Vec<usize>,
    /// A field that decides who may log in, and whose value is encrypted or a placeholder.
    unreadable: Option<String>,
}

/// The databases of a file. The result for each property goes into `outcomes`, by its line.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [Outcome],
) -> Option<Value> {
    let mut groups: BTreeMap<(Kind, usize), Group> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        let rest = canonical.strip_prefix(BEGINS).unwrap_or_default();
        if rest.starts_with("encode") {
            directories::refuse(outcomes, &[property.line], NO_ENCODE);
        }
        let kinds = [(Kind::Query, "query"), (Kind::Search, "search")];
        let Some((kind, (number, field))) = kinds.into_iter().find_map(|(kind, word)| {
            Some((kind, directories::numbered(rest.strip_prefix(word)?)?))
        }) else {
            continue;
        };
        let group = groups.entry((kind, number)).or_default();
        let file = password_file(&name(kind, number));
        let part = match placeholders.resolve(&property.value) {
            Ok(value) if value.starts_with("{c") => directories::encrypted(field, &file),
            Ok(value) if value.is_empty() => Part::Anyway("not set"),
            Ok(value) => {
                group
                    .fields
                    .insert(field.to_owned(), value.trim().to_owned());
                judge(field, value.trim(), &file)
            }
            Err(why) => Part::Yours(why),
        };
        let decides = ["passwordencoder", "fielddisabled", "fieldexpired"];
        if matches!(part, Part::Yours(_))
            && !group.fields.contains_key(field)
            && decides.iter().any(|begins| field.starts_with(begins))
        {
            group.unreadable = Some(property.name.clone());
        }
        if let Part::Set(..) | Part::Check(..) = part {
            group.lines.push(property.line);
        }
        directories::note(outcomes, property.line, KEY, part);
    }
    let mut tables = Vec::new();
    for ((kind, number), group) in groups {
        match group.to_table(kind, number) {
            Ok(table) => tables.push(table),
            Err(why) => directories::refuse(
                outcomes,
                &group.lines,
                &format!("this database authentication cannot be imported: {why}"),
            ),
        }
    }
    let renames = |one: &&Property| one.canonical() == "cas.persondirectory.principalattribute";
    if let Some(property) = all.iter().find(renames).filter(|_| !tables.is_empty()) {
        directories::refuse(outcomes, &[property.line], OTHER_USER_NAME);
    }
    (!tables.is_empty()).then_some(Value::Array(tables))
}

fn name(kind: Kind, number: usize) -> String {
    match kind {
        Kind::Query => format!("sql{number}"),
        Kind::Search => format!("sql-search{number}"),
    }
}

fn judge(field: &str, value: &str, password_file: &str) -> Part {
    const NO_ENCODER: &str =
        "Without a password encoder, passwords are plain text, and allow_weak_hashes is set";
    let set = |key| Part::Set(key, value.into());
    let check = |note: &str| Part::Check(value.into(), note.to_owned());
    match field {
        "url" => JdbcUrl::judge(value),
        "user" => set("the user in url"),
        "name" => check("the database gets a new name. If service definitions require this handler, set name before the first login"),
        "password" => Part::Yours(format!("write this password into {password_file}")),
        "sql" => check(&format!("the query must return user_column and password_column; {EXACT_NAMES}. Set id_column to the primary key. {NO_ENCODER}")),
        "tableusers" => check(&format!("the search has become a query; {EXACT_NAMES}. Add the primary key to it, and set id_column. {NO_ENCODER}")),
        "fielduser" => set("user_column"),
        "fieldpassword" => set("password_column"),
        "fielddisabled" | "fieldexpired" => check("the column must hold a boolean: any other value fails the login, where Apereo CAS reads it as false"),
        "passwordencoder.type" | "passwordencoder.encodingalgorithm" => check("see hash_format; plain text and digests also get allow_weak_hashes"),
        "passwordencoder.characterencoding" => Part::same_if(is_utf8(value), OTHER_ENCODING),
        "passwordencoder.strength" => Part::same_if(value.parse().is_ok_and(|cost: u32| cost <= 15), TOO_COSTLY),
        _ if field.starts_with("principalattributelist") => Part::Check(value.into(), "the query must return every column in attributes, or logins fail; Apereo CAS skips a missing one".to_owned()),
        _ if OF_DRIVER.contains(&field) || field.starts_with("pool.") => Part::Anyway("Castor uses its own limits and names for databases"),
        _ => Part::Yours("has no equivalent: see docs/operating/passwords.md".to_owned()),
    }
}

impl Group {
    fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    fn require(&self, written: &'static str) -> Result<&str, GroupError> {
        self.field(&written.replace('-', ""))
            .ok_or(GroupError::Missing(written))
    }

    fn to_table(&self, kind: Kind, number: usize) -> Result<Value, GroupError> {
        // *Security*: without its encoder, a stored digest would work as the password.
        if let Some(name) = &self.unreadable {
            return Err(GroupError::Unreadable(name.clone()));
        }
        let query = match kind {
            Kind::Query => self.read_query()?,
            Kind::Search => self.read_search()?,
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
            ("name", Some(name(kind, number))),
            ("url", Some(jdbc.url.clone())),
            ("password_file", Some(password_file(&name(kind, number)))),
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
        if jdbc.is_plain() {
            table.insert("tls".to_owned(), false.into());
        }
        let table = Value::Table(table);
        let read = UserDatabases::from_toml(&vec![table.clone()].into(), "".as_ref());
        read.map(|_| table)
            .map_err(|mismatch| GroupError::RefusedByLoader(mismatch.0.unwrap_or_default()))
    }

    fn read_query(&self) -> Result<Query, GroupError> {
        let sql = self.require("sql")?;
        let named = self.field("fieldpassword");
        if sql.contains(":password") || named.is_none() && sql.matches('?').count() > 1 {
            return Err(GroupError::ComparesPassword);
        }
        let capture = |pattern| Regex::new(pattern).ok()?.captures(sql)?.get(1);
        let user_column = capture(r#"(\w+)[`"]?\)?\s*=\s*(?:\w+\()?(?:\?|:username)"#)
            .ok_or(GroupError::NoUserColumn)?
            .as_str();
        // Only by its name: with plain text, any other column would become the password.
        let only_column = capture(r"(?i)^select\s+(\w*(?:pass|pw|hash)\w*)\s+from\s");
        let mut sql = sql.to_owned();
        if let Some(column) = only_column {
            sql.insert_str(column.end(), &format!(", {user_column}"));
        }
        let password_column = named.or(only_column.map(|column| column.as_str()));
        Ok(Query {
            sql: sql.replace('?', "{user}").replace(":username", "{user}"),
            user_column: user_column.to_owned(),
            password_column: password_column.unwrap_or("password").to_owned(),
        })
    }

    fn read_search(&self) -> Result<Query, GroupError> {
        let (user, password) = (self.require("field-user")?, self.require("field-password")?);
        let table = self.require("table-users")?;
        Ok(Query {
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

    /// `None` for hashes that name their format.
    fn hash_format(&self) -> Result<Option<String>, GroupError> {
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
            other => Err(GroupError::UnsupportedEncoder(format!(
                "{other} {algorithm}"
            ))),
        }
    }
}
