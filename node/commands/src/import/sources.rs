//! `cas.authn.attribute-repository.*`: makes a source of attributes from each repository.
//!
//! As for directories, a password is never copied.

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::databases::EXACT_NAMES;
use super::directories::{self, Found, Part, password_file};
use super::jdbc::JdbcUrl;
use super::judge::Outcome;
use super::properties::{Placeholders, Property};
use super::values::flag;
use castor_config::AttributeSources;
use castor_config::value::Value as _;

/// The key that these tables belong to.
pub(super) const KEY: &str = "authn.attributes";
const BEGINS: &str = "cas.authn.attributerepository.";

/// Kinds of repositories that Castor supports, in the order in which they are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Ldap,
    Jdbc,
    Json,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Ldap => "ldap",
            Self::Jdbc => "jdbc",
            Self::Json => "json",
        }
    }
}

/// Kind, number and the rest of a canonical name.
fn part_of(canonical: &str) -> Option<(Kind, usize, &str)> {
    let rest = canonical.strip_prefix(BEGINS)?;
    let kinds = [Kind::Ldap, Kind::Jdbc, Kind::Json];
    let (kind, rest) = kinds.into_iter().find_map(|kind| {
        let rest = rest.strip_prefix(kind.name())?;
        rest.starts_with(['[', '.']).then_some((kind, rest))
    })?;
    let (number, field) = directories::numbered(rest)?;
    Some((kind, number, field))
}

/// One repository: its fields as they are written, and the directory of an LDAP repository.
#[derive(Default)]
struct Repository {
    fields: BTreeMap<String, String>,
    /// The names in the repository and for applications.
    attributes: Vec<Value>,
    directory: Found,
    lines: Vec<usize>,
    is_inactive: bool,
    /// Whether its database usually compares text without regard to case.
    ignores_case: bool,
}

/// The last part of a name as it is written: the name of an attribute or a column.
fn last(name: &str) -> &str {
    let end = name.trim_end_matches([']', '"']);
    end.rsplit(['.', '[', '"']).next().unwrap_or(end)
}

impl Repository {
    fn set_field(
        &mut self,
        (kind, number): (Kind, usize),
        field: &str,
        property: &Property,
        value: &str,
    ) -> Part {
        let keep = |fields: &mut BTreeMap<String, String>, key| {
            fields.insert(field.to_owned(), value.to_owned());
            Part::Set(key, Value::String(value.to_owned()))
        };
        if field.starts_with("attributes") {
            let names = value
                .split(',')
                .map(str::trim)
                .filter(|name| !name.is_empty());
            let here = last(&property.name);
            let pairs = names.map(|there| Value::String(format!("{here}:{there}")));
            self.attributes.extend(pairs);
            return Part::Set("attributes", Value::String(format!("{here}:{value}")));
        }
        match (kind, field) {
            (_, "state") => {
                self.is_inactive = !value.eq_ignore_ascii_case("active");
                Part::same_if(!self.is_inactive, "only active repositories are imported")
            }
            (_, "order" | "id" | "useallqueryattributes") => {
                Part::Anyway("attribute sources are queried in the order of the file")
            }
            (Kind::Ldap, _) => directories::part(field, value, &password_file(&name(kind, number))),
            (Kind::Jdbc, "url") => {
                keep(&mut self.fields, "url");
                JdbcUrl::judge(value)
            }
            (Kind::Jdbc, "sql" | "username") => {
                let part = keep(&mut self.fields, "query");
                self.describe_difference(field, value)
                    .map_or(part, |why| Part::Check(value.into(), why.to_owned()))
            }
            (Kind::Jdbc, "user") => keep(&mut self.fields, "url"),
            (Kind::Jdbc, "password") => Part::Yours(format!(
                "write this password into {}",
                password_file(&name(kind, number))
            )),
            (Kind::Jdbc, "singlerow") => keep(&mut self.fields, "name_column"),
            (Kind::Jdbc, _) if field.starts_with("columnmappings") => {
                self.map_columns(property, value)
            }
            (Kind::Jdbc, "driverclass" | "dialect" | "ddlauto" | "batchsize" | "autocommit")
            | (Kind::Jdbc, "idletimeout" | "leakthreshold" | "healthquery" | "failfasttimeout")
            | (
                Kind::Jdbc,
                "isolationlevelname" | "propagationbehaviorname" | "isolateinternalqueries",
            )
            | (Kind::Jdbc, "connectiontimeout" | "requireallattributes" | "querytype") => {
                Part::Anyway("Castor uses its own limits for databases")
            }
            (Kind::Jdbc, _) if field.starts_with("pool.") => {
                Part::Anyway("Castor uses its own limits for databases")
            }
            (Kind::Json, "location") if value.starts_with("classpath:") => Part::Yours(
                "copy this file out of the Apereo CAS archive, and set `file` to its path"
                    .to_owned(),
            ),
            (Kind::Json, "location") if value.contains("://") && !value.starts_with("file:") => {
                Part::Yours(
                    "Castor reads local files only: download this one, and set `file` to its path"
                        .to_owned(),
                )
            }
            (Kind::Json, "location") => keep(&mut self.fields, "file"),
            (Kind::Jdbc | Kind::Json, _) => Part::Yours(
                "has no equivalent: see docs/operating/users.md#attribute-sources".to_owned(),
            ),
        }
    }

    /// How the imported query may differ because of this field.
    fn describe_difference(&self, field: &str, value: &str) -> Option<&'static str> {
        match field {
            "username" if value.contains(',') => {
                Some("the query compares only the first column: add the others to it")
            }
            "sql" if !value.contains("{0}") => {
                Some("write {user} where the query takes the user name")
            }
            "sql" if self.ignores_case => Some(EXACT_NAMES),
            _ => None,
        }
    }

    fn map_columns(&mut self, property: &Property, value_column: &str) -> Part {
        if self.fields.contains_key("name_column") || value_column.contains(',') {
            return Part::Yours(
                "a source has one name_column and one value_column: add a source for each pair"
                    .to_owned(),
            );
        }
        let name_column = last(&property.name);
        for (key, column) in [("name_column", name_column), ("value_column", value_column)] {
            self.fields.insert(key.to_owned(), column.to_owned());
        }
        Part::Set("name_column", name_column.into())
    }

    /// The source, with what Apereo CAS does without a property.
    fn table(self, kind: Kind, number: usize, rules: &Rules) -> Result<Table, String> {
        if self.is_inactive {
            return Err("it is not active".to_owned());
        }
        let text = |value: &str| Value::String(value.to_owned());
        let mut table = Table::new();
        let mut set = |key: &str, value: Value| drop(table.insert(key.to_owned(), value));
        let name = name(kind, number);
        set("name", text(&name));
        match kind {
            Kind::Ldap => set("ldap", Value::Table(self.directory.table)),
            Kind::Json => {
                let location = self.fields.get("location").map_or("", String::as_str);
                set("file", text(location.trim_start_matches("file:")));
            }
            Kind::Jdbc => {
                let field = |name: &str| self.fields.get(name).map(String::as_str);
                let jdbc = JdbcUrl::parse(field("url").unwrap_or_default(), field("user"));
                let jdbc = jdbc.map_err(|error| error.to_string())?;
                if jdbc.is_plain() {
                    set("tls", false.into());
                }
                set("url", Value::String(jdbc.url));
                set("password_file", Value::String(password_file(&name)));
                let column = field("username").unwrap_or("username");
                let column = column.split(',').next().unwrap_or_default().trim();
                let sql = field("sql").unwrap_or_default();
                let sql = sql.replace("{0}", &format!("{column} = {{user}}"));
                set("query", Value::String(sql));
                if field("singlerow").map(flag) == Some(Ok(false)) {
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
        if let Some(merge) = rules.merge {
            set("merge", text(merge));
        }
        // By default, Apereo CAS leaves out a repository that fails.
        set("optional", Value::Boolean(!rules.needs_all));
        Ok(table)
    }
}

/// Its name, which no directory has.
fn name(kind: Kind, number: usize) -> String {
    format!("attributes-{}{number}", kind.name())
}

/// The settings for all repositories together.
#[derive(Default)]
struct Rules {
    merge: Option<&'static str>,
    needs_all: bool,
    /// The repositories are configured, but no attribute of theirs is used.
    are_unused: bool,
}

impl Rules {
    /// Reads `core.*`, which has no `core` before version 6.4. The result for each property goes into `outcomes`.
    fn read(all: &[Property], placeholders: &Placeholders<'_>, outcomes: &mut [Outcome]) -> Self {
        let mut rules = Self::default();
        for property in all {
            let canonical = property.canonical();
            let field = canonical.strip_prefix(BEGINS).unwrap_or_default();
            let Ok(value) = placeholders.resolve(&property.value) else {
                continue;
            };
            let value = value.trim().to_ascii_lowercase();
            let part = match field.trim_start_matches("core.") {
                "merger" => {
                    rules.merge = match value.as_str() {
                        "multivalued" | "merge" => Some("append"),
                        "add" | "source" => Some("first"),
                        _ => None,
                    };
                    rules.are_unused = value == "none";
                    let same = ["", "multivalued", "merge", "add", "replace", "none"];
                    Part::same_if(
                        same.contains(&value.as_str()),
                        "has no equivalent: check merge in each [[authn.attributes]]",
                    )
                }
                "requireallrepositorysources" => {
                    rules.needs_all = flag(&value) == Ok(true);
                    Part::same_if(
                        !rules.needs_all,
                        "logins fail while a source is down, but a user whom one source lacks keeps the attributes of the others",
                    )
                }
                "aggregation" => Part::same_if(
                    value == "merge",
                    "the imported sources search by user name, not by the results of earlier sources",
                ),
                "recoverexceptions" => Part::same_if(
                    flag(&value) == Ok(true),
                    "set optional = false in each [[authn.attributes]] that a login needs",
                ),
                "expirationtimeunit" | "maximumcachesize" => {
                    Part::Anyway("each source has its own cache")
                }
                _ => continue,
            };
            directories::note(outcomes, property.line, KEY, part);
        }
        rules
    }
}

/// Whether the JDBC repository with this number is in MySQL or MariaDB.
fn is_mysql(all: &[Property], placeholders: &Placeholders<'_>, number: usize) -> bool {
    let url = all
        .iter()
        .find(|one| part_of(&one.canonical()) == Some((Kind::Jdbc, number, "url")));
    let url = url.and_then(|url| placeholders.resolve(&url.value).ok());
    url.is_some_and(|url| url.starts_with("jdbc:mysql:") || url.starts_with("jdbc:mariadb:"))
}

/// The sources of a file. The result for each property goes into `outcomes`, by its line.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [Outcome],
) -> Option<Value> {
    let rules = Rules::read(all, placeholders, outcomes);
    let mut repositories: BTreeMap<(Kind, usize), Repository> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        let Some((kind, number, field)) = part_of(&canonical) else {
            continue;
        };
        let repository = repositories
            .entry((kind, number))
            .or_insert_with(|| Repository {
                ignores_case: kind == Kind::Jdbc && is_mysql(all, placeholders, number),
                ..Repository::default()
            });
        let part = match placeholders.resolve(&property.value) {
            Ok(value) if value.starts_with("{c") => {
                directories::encrypted(field, &password_file(&name(kind, number)))
            }
            Ok(value) if value.is_empty() => Part::Anyway("not set"),
            Ok(_) if rules.are_unused => {
                Part::Anyway("merger is NONE, so the attributes of this repository are not used")
            }
            Ok(value) => repository.set_field((kind, number), field, property, value.trim()),
            Err(why) => Part::Yours(why),
        };
        if let Part::Set(..) | Part::Check(..) = part {
            repository.lines.push(property.line);
        }
        let is_of_directory = kind == Kind::Ldap && !field.starts_with("attributes");
        if let (Part::Set(key, value), true) = (&part, is_of_directory) {
            repository.directory.set(key, value.clone(), property.line);
        }
        directories::note(outcomes, property.line, KEY, part);
    }
    let mut whole = Vec::new();
    if rules.are_unused {
        return None;
    }
    for ((kind, number), mut repository) in repositories {
        let lines = repository.lines.clone();
        if kind == Kind::Ldap {
            let directory = &mut repository.directory;
            directory.complete(None, &password_file(&name(kind, number)), outcomes);
            // What is missing is told below, with the rest of the source.
            let _ = directory.fit(&[], outcomes);
        }
        let read = repository.table(kind, number, &rules).and_then(|table| {
            whole.push(Value::Table(table));
            let read = AttributeSources::from_toml(&Value::Array(whole.clone()), "".as_ref());
            read.map_err(|mismatch| {
                whole.pop();
                mismatch.0.unwrap_or_default()
            })
        });
        if let Err(why) = read {
            let why = format!("this source cannot be imported: {why}");
            directories::refuse(outcomes, &lines, &why);
        }
    }
    (!whole.is_empty()).then_some(Value::Array(whole))
}
