//! Imports `cas.authn.attribute-repository.*` as `[[authn.attributes]]` tables.
//!
//! Passwords are never copied.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail};
use toml::{Table, Value};

use super::convert::PropertyOutcome;
use super::databases::CASE_SENSITIVE_NOTE;
use super::directories::{self, DirectoryDraft, FieldMapping, password_file};
use super::jdbc::JdbcUrl;
use super::properties::{Placeholders, Property};
use super::values::parse_bool;
use castor_config::AttributeSources;
use castor_config::value::SettingValue as _;

pub(super) const SETTING: &str = "authn.attributes";
const PREFIX: &str = "cas.authn.attributerepository.";
const NO_EQUIVALENT_NOTE: &str = "has no equivalent: see docs/operating/users.md#attribute-sources";

/// The supported types of repository, in query order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RepositoryKind {
    Ldap,
    Jdbc,
    Json,
}

impl RepositoryKind {
    fn name(self) -> &'static str {
        match self {
            Self::Ldap => "ldap",
            Self::Jdbc => "jdbc",
            Self::Json => "json",
        }
    }
}

/// Splits a canonical name into repository type, index and field.
fn split_property(canonical: &str) -> Option<(RepositoryKind, usize, &str)> {
    let rest = canonical.strip_prefix(PREFIX)?;
    let kinds = [
        RepositoryKind::Ldap,
        RepositoryKind::Jdbc,
        RepositoryKind::Json,
    ];
    let (kind, rest) = kinds.into_iter().find_map(|kind| {
        let rest = rest.strip_prefix(kind.name())?;
        rest.starts_with(['[', '.']).then_some((kind, rest))
    })?;
    let (index, field) = directories::split_index(rest)?;
    Some((kind, index, field))
}

/// The fields of one repository collected so far. `directory` is used only for LDAP.
#[derive(Default)]
struct RepositoryDraft {
    fields: BTreeMap<String, String>,
    /// Attribute mappings, as `source:target`.
    attributes: Vec<Value>,
    directory: DirectoryDraft,
    lines: Vec<usize>,
    is_inactive: bool,
    /// Whether its database usually compares text without regard to case.
    ignores_case: bool,
}

/// Returns the last segment of a property name in its original case. It names an attribute or a
/// column.
fn last_segment(name: &str) -> &str {
    let end = name.trim_end_matches([']', '"']);
    end.rsplit(['.', '[', '"']).next().unwrap_or(end)
}

impl RepositoryDraft {
    fn set_field(
        &mut self,
        kind: RepositoryKind,
        index: usize,
        field: &str,
        property: &Property,
        value: &str,
    ) -> FieldMapping {
        if field.starts_with("attributes") {
            let names = value
                .split(',')
                .map(str::trim)
                .filter(|name| !name.is_empty());
            let from = last_segment(&property.name);
            let pairs = names.map(|to| Value::String(format!("{from}:{to}")));
            self.attributes.extend(pairs);
            return FieldMapping::Set("attributes", Value::String(format!("{from}:{value}")));
        }
        match (kind, field) {
            (_, "state") => {
                self.is_inactive = !value.eq_ignore_ascii_case("active");
                FieldMapping::manual_unless(
                    !self.is_inactive,
                    "only active repositories are imported",
                )
            }
            (_, "order" | "id" | "useallqueryattributes") => {
                FieldMapping::Internal("attribute sources are queried in the order of the file")
            }
            (RepositoryKind::Ldap, _) => {
                directories::map_field(field, value, &password_file(&source_name(kind, index)))
            }
            (RepositoryKind::Jdbc, "password") => FieldMapping::Manual(format!(
                "write this password into {}",
                password_file(&source_name(kind, index))
            )),
            (RepositoryKind::Jdbc, _) => self.set_jdbc_field(field, property, value),
            (RepositoryKind::Json, "location") if value.starts_with("classpath:") => {
                FieldMapping::Manual(
                    "copy this file out of the Apereo CAS archive, and set `file` to its path"
                        .to_owned(),
                )
            }
            (RepositoryKind::Json, "location")
                if value.contains("://") && !value.starts_with("file:") =>
            {
                FieldMapping::Manual(
                    "Castor reads local files only: download this one, and set `file` to its path"
                        .to_owned(),
                )
            }
            (RepositoryKind::Json, "location") => self.store(field, value, "file"),
            (RepositoryKind::Json, _) => FieldMapping::Manual(NO_EQUIVALENT_NOTE.to_owned()),
        }
    }

    fn set_jdbc_field(&mut self, field: &str, property: &Property, value: &str) -> FieldMapping {
        match field {
            "url" => {
                self.store(field, value, "url");
                JdbcUrl::map_property(value)
            }
            "sql" | "username" => {
                let mapping = self.store(field, value, "query");
                self.describe_difference(field, value)
                    .map_or(mapping, |reason| {
                        FieldMapping::NeedsReview(value.into(), reason.to_owned())
                    })
            }
            "user" => self.store(field, value, "url"),
            "singlerow" => self.store(field, value, "name_column"),
            _ if field.starts_with("columnmappings") => self.map_columns(property, value),
            "driverclass"
            | "dialect"
            | "ddlauto"
            | "batchsize"
            | "autocommit"
            | "idletimeout"
            | "leakthreshold"
            | "healthquery"
            | "failfasttimeout"
            | "isolationlevelname"
            | "propagationbehaviorname"
            | "isolateinternalqueries"
            | "connectiontimeout"
            | "requireallattributes"
            | "querytype" => FieldMapping::Internal("Castor uses its own limits for databases"),
            _ if field.starts_with("pool.") => {
                FieldMapping::Internal("Castor uses its own limits for databases")
            }
            _ => FieldMapping::Manual(NO_EQUIVALENT_NOTE.to_owned()),
        }
    }

    /// Keeps a field for [`Self::into_table`], and reports it as mapped to `key`.
    fn store(&mut self, field: &str, value: &str, key: &'static str) -> FieldMapping {
        self.fields.insert(field.to_owned(), value.to_owned());
        FieldMapping::Set(key, value.into())
    }

    /// Describes how this field makes the imported query behave differently.
    fn describe_difference(&self, field: &str, value: &str) -> Option<&'static str> {
        match field {
            "username" if value.contains(',') => {
                Some("the query compares only the first column: add the others to it")
            }
            "sql" if !value.contains("{0}") => {
                Some("write {user} where the query takes the user name")
            }
            "sql" if self.ignores_case => Some(CASE_SENSITIVE_NOTE),
            _ => None,
        }
    }

    fn map_columns(&mut self, property: &Property, value_column: &str) -> FieldMapping {
        if self.fields.contains_key("name_column") || value_column.contains(',') {
            return FieldMapping::Manual(
                "a source has one name_column and one value_column: add a source for each pair"
                    .to_owned(),
            );
        }
        let name_column = last_segment(&property.name);
        for (key, column) in [("name_column", name_column), ("value_column", value_column)] {
            self.fields.insert(key.to_owned(), column.to_owned());
        }
        FieldMapping::Set("name_column", name_column.into())
    }

    /// Builds the table, including the settings that correspond to implicit behavior of Apereo CAS.
    fn into_table(
        self,
        kind: RepositoryKind,
        index: usize,
        options: &RepositoryOptions,
    ) -> anyhow::Result<Table> {
        if self.is_inactive {
            bail!("it is not active");
        }
        let text = |value: &str| Value::String(value.to_owned());
        let mut table = Table::new();
        let mut set = |key: &str, value: Value| drop(table.insert(key.to_owned(), value));
        let name = source_name(kind, index);
        set("name", text(&name));
        match kind {
            RepositoryKind::Ldap => set("ldap", Value::Table(self.directory.table)),
            RepositoryKind::Json => {
                let location = self.fields.get("location").map_or("", String::as_str);
                set("file", text(location.trim_start_matches("file:")));
            }
            RepositoryKind::Jdbc => {
                let field = |name: &str| self.fields.get(name).map(String::as_str);
                let jdbc = JdbcUrl::parse(field("url").unwrap_or_default(), field("user"))?;
                if jdbc.is_unencrypted() {
                    set("tls", false.into());
                }
                set("url", Value::String(jdbc.url));
                set("password_file", Value::String(password_file(&name)));
                let column = field("username").unwrap_or("username");
                let column = column.split(',').next().unwrap_or_default().trim();
                let sql = field("sql").unwrap_or_default();
                let sql = sql.replace("{0}", &format!("{column} = {{user}}"));
                set("query", Value::String(sql));
                if field("singlerow").map(parse_bool) == Some(Ok(false)) {
                    for key in ["name_column", "value_column"] {
                        if let Some(column) = field(key) {
                            set(key, text(column));
                        }
                    }
                }
            }
        }
        if !self.attributes.is_empty() {
            set("attributes", Value::Array(self.attributes));
        }
        if let Some(merge) = options.merge {
            set("merge", text(merge));
        }
        // By default, Apereo CAS leaves out a repository that fails.
        set("optional", Value::Boolean(!options.require_all));
        Ok(table)
    }
}

/// The prefix keeps the name distinct from those of imported directories.
fn source_name(kind: RepositoryKind, index: usize) -> String {
    format!("attributes-{}{index}", kind.name())
}

/// Options that apply to all repositories.
#[derive(Default)]
struct RepositoryOptions {
    merge: Option<&'static str>,
    require_all: bool,
    /// The merger is `NONE`, so Apereo CAS ignores all repositories.
    disabled: bool,
}

impl RepositoryOptions {
    /// Reads `core.*`, which had no `core` segment before version 6.4, and records the results in
    /// `outcomes`.
    fn read(
        properties: &[Property],
        placeholders: &Placeholders<'_>,
        outcomes: &mut [PropertyOutcome],
    ) -> Self {
        let mut options = Self::default();
        for property in properties {
            let canonical = property.canonical();
            let field = canonical.strip_prefix(PREFIX).unwrap_or_default();
            let Ok(value) = placeholders.resolve(&property.value) else {
                continue;
            };
            let value = value.trim().to_ascii_lowercase();
            let mapping = match field.trim_start_matches("core.") {
                "merger" => {
                    options.merge = match value.as_str() {
                        "multivalued" | "merge" => Some("append"),
                        "add" | "source" => Some("first"),
                        _ => None,
                    };
                    options.disabled = value == "none";
                    let supported = ["", "multivalued", "merge", "add", "replace", "none"];
                    FieldMapping::manual_unless(
                        supported.contains(&value.as_str()),
                        "has no equivalent: check merge in each [[authn.attributes]]",
                    )
                }
                "requireallrepositorysources" => {
                    options.require_all = parse_bool(&value) == Ok(true);
                    FieldMapping::manual_unless(
                        !options.require_all,
                        "logins fail while a source is down, but a user whom one source lacks keeps the attributes of the others",
                    )
                }
                "aggregation" => FieldMapping::manual_unless(
                    value == "merge",
                    "the imported sources search by user name, not by the results of earlier sources",
                ),
                "recoverexceptions" => FieldMapping::manual_unless(
                    parse_bool(&value) == Ok(true),
                    "set optional = false in each [[authn.attributes]] that a login needs",
                ),
                "expirationtimeunit" | "maximumcachesize" => {
                    FieldMapping::Dropped("set cache in each table [[authn.attributes]]")
                }
                _ => continue,
            };
            directories::record_mapping(outcomes, property.line, SETTING, mapping);
        }
        options
    }
}

/// Returns whether the JDBC repository with this index is MySQL or MariaDB.
fn is_mysql(properties: &[Property], placeholders: &Placeholders<'_>, index: usize) -> bool {
    let url = properties.iter().find(|property| {
        split_property(&property.canonical()) == Some((RepositoryKind::Jdbc, index, "url"))
    });
    let url = url.and_then(|url| placeholders.resolve(&url.value).ok());
    url.is_some_and(|url| url.starts_with("jdbc:mysql:") || url.starts_with("jdbc:mariadb:"))
}

/// Returns the tables, and records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [PropertyOutcome],
) -> Option<Value> {
    let options = RepositoryOptions::read(properties, placeholders, outcomes);
    let mut repositories: BTreeMap<(RepositoryKind, usize), RepositoryDraft> = BTreeMap::new();
    for property in properties {
        let canonical = property.canonical();
        let Some((kind, index, field)) = split_property(&canonical) else {
            continue;
        };
        let repository = repositories
            .entry((kind, index))
            .or_insert_with(|| RepositoryDraft {
                ignores_case: kind == RepositoryKind::Jdbc
                    && is_mysql(properties, placeholders, index),
                ..RepositoryDraft::default()
            });
        let mapping = match placeholders.resolve(&property.value) {
            Ok(value) if value.starts_with("{c") => {
                directories::map_encrypted(field, &password_file(&source_name(kind, index)))
            }
            Ok(value) if value.is_empty() => FieldMapping::Unset,
            Ok(_) if options.disabled => FieldMapping::Internal(
                "merger is NONE, so the attributes of this repository are not used",
            ),
            Ok(value) => repository.set_field(kind, index, field, property, value.trim()),
            Err(error) => FieldMapping::Manual(error.to_string()),
        };
        if let FieldMapping::Set(..) | FieldMapping::NeedsReview(..) = mapping {
            repository.lines.push(property.line);
        }
        let is_ldap_field = kind == RepositoryKind::Ldap && !field.starts_with("attributes");
        if let (FieldMapping::Set(key, value), true) = (&mapping, is_ldap_field) {
            repository.directory.set(key, value.clone(), property.line);
        }
        directories::record_mapping(outcomes, property.line, SETTING, mapping);
    }
    let mut tables = Vec::new();
    if options.disabled {
        return None;
    }
    for ((kind, index), mut repository) in repositories {
        let lines = repository.lines.clone();
        if kind == RepositoryKind::Ldap {
            let directory = &mut repository.directory;
            directory.fill_defaults(None, &password_file(&source_name(kind, index)), outcomes);
            // Errors are reported below, when the whole source is validated.
            let _ = directory.drop_invalid_keys(&[], outcomes);
        }
        let result = repository
            .into_table(kind, index, &options)
            .and_then(|table| {
                tables.push(Value::Table(table));
                let result =
                    AttributeSources::from_toml(&Value::Array(tables.clone()), "".as_ref());
                result.map_err(|error| {
                    tables.pop();
                    anyhow!(error.0.unwrap_or_default())
                })
            });
        if let Err(reason) = result {
            let reason = format!("this source cannot be imported: {reason}");
            directories::mark_unsupported(outcomes, &lines, &reason);
        }
    }
    (!tables.is_empty()).then_some(Value::Array(tables))
}
