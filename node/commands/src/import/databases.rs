//! `cas.authn.jdbc.query[n].*`: makes a database with users from each group of properties.
//!
//! As for directories, the password of the database is never copied.

use std::collections::BTreeMap;

use regex::Regex;
use toml::{Table, Value};

use super::directories::{self, Part, password_file};
use super::judge::Outcome;
use super::properties::{Placeholders, Property};
use super::sources;
use castor_config::value::Value as _;
use castor_config::{HashFormat, UserDatabases};

/// The key that these tables belong to.
pub(super) const KEY: &str = "authn.sql";
const BEGINS: &str = "cas.authn.jdbc.query";
/// Fields that say nothing about who may log in.
const OF_DRIVER: [&str; 17] = [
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
    "name",
    "passwordencoder.characterencoding",
    "passwordencoder.strength",
];

/// The values of one group by their fields, and their lines.
#[derive(Default)]
struct Group {
    fields: BTreeMap<String, String>,
    lines: Vec<usize>,
}

/// The databases of a file. The result for each property goes into `outcomes`, by its line.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [Outcome],
) -> Option<Value> {
    let mut groups: BTreeMap<usize, Group> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        let Some((number, field)) = canonical
            .strip_prefix(BEGINS)
            .and_then(directories::numbered)
        else {
            continue;
        };
        let (group, file) = (
            groups.entry(number).or_default(),
            password_file(&name(number)),
        );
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
        if let Part::Set(..) | Part::Check(..) = part {
            group.lines.push(property.line);
        }
        directories::note(outcomes, property.line, KEY, part);
    }
    let mut tables = Vec::new();
    for (number, group) in groups {
        match group.to_table(number) {
            Ok(table) => tables.push(table),
            Err(why) => directories::refuse(
                outcomes,
                &group.lines,
                &format!("this database authentication cannot be imported: {why}"),
            ),
        }
    }
    (!tables.is_empty()).then_some(Value::Array(tables))
}

fn name(number: usize) -> String {
    format!("sql{number}")
}

fn judge(field: &str, value: &str, password_file: &str) -> Part {
    let set = |key| Part::Set(key, value.into());
    match field {
        // Without the parameters after the address, which may contain a password.
        "url" => sources::url(value, "USER").map_or_else(Part::Yours, |shown| Part::Set("url", shown.into())),
        "user" => set("url"),
        "password" => Part::Yours(format!("write this password into {password_file}")),
        "sql" => Part::Check(value.into(), "the query must also return user_column, and compares names exactly. Set id_column to the primary key".to_owned()),
        "fieldpassword" => set("password_column"),
        "fielddisabled" => set("disabled_column"),
        "fieldexpired" => set("expired_column"),
        "passwordencoder.type" | "passwordencoder.encodingalgorithm" => set("hash_format"),
        _ if field.starts_with("principalattributelist") => set("attributes"),
        _ if OF_DRIVER.contains(&field) || field.starts_with("pool.") => Part::Anyway("Castor uses its own limits and names for databases"),
        _ => Part::Yours("has no equivalent: see docs/operating/passwords.md".to_owned()),
    }
}

impl Group {
    fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    fn to_table(&self, number: usize) -> Result<Value, String> {
        let sql = self.field("sql").ok_or("sql is missing")?;
        let compared = Regex::new(r#"(\w+)[`"]?\)?\s*=\s*(?:\w+\()?(?:\?|:username)"#)
            .ok()
            .and_then(|it| it.captures(sql));
        let user_column = compared
            .and_then(|found| found.get(1))
            .ok_or("sql compares no column with the user name")?;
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
            ("name", Some(name(number))),
            (
                "url",
                Some(sources::url(
                    self.field("url").unwrap_or_default(),
                    self.field("user").unwrap_or("sa"),
                )?),
            ),
            ("password_file", Some(password_file(&name(number)))),
            (
                "query",
                Some(sql.replace('?', "{user}").replace(":username", "{user}")),
            ),
            ("user_column", Some(user_column.as_str().to_owned())),
            // Without it, Apereo CAS compares the password in the query.
            (
                "password_column",
                Some(
                    self.field("fieldpassword")
                        .ok_or("field-password is missing")?
                        .to_owned(),
                ),
            ),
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
        let table = Value::Table(table);
        let read = UserDatabases::from_toml(&vec![table.clone()].into(), "".as_ref());
        read.map(|_| table)
            .map_err(|mismatch| mismatch.0.unwrap_or_default())
    }

    fn encoder(&self) -> String {
        self.field("passwordencoder.type")
            .unwrap_or("NONE")
            .to_ascii_uppercase()
    }

    /// `None` for hashes that name their format.
    fn hash_format(&self) -> Result<Option<String>, String> {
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
            other => Err(format!(
                "Castor cannot check the hashes of the password encoder {other} {algorithm}"
            )),
        }
    }
}
