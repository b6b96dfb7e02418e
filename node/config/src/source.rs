//! Reads a node's own configuration sources: the TOML file, then environment variables, then
//! `--set`.
//!
//! Later sources take precedence, and all of them override [`super::cluster_settings`]. Every value
//! keeps its origin, so that an error can name the file and line, the variable or the option.
//! Unknown settings are detected here, and the error suggests the most similar known one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use castor_proto::time::WallMs;
use toml::de::{DeTable, DeValue};

use super::renames::{display_name, stored_key};
use super::schema::ConfigProblem;
use castor_util::files;
use castor_util::text::{decode, edit_distance, look_alike_hint};

/// The size limit for configuration and secret files.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Names a second file, whose settings override those of the first. Unlike the environment, it can change while the node runs.
const OVERRIDE_VARIABLE: &str = "CASTOR_CONFIG_OVERRIDE";

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingOrigin {
    /// Built in.
    Default,
    /// Set for the whole cluster.
    Cluster {
        /// The operator or API client that set it.
        changed_by: String,
        changed_at: WallMs,
    },
    /// A line of the configuration file.
    File {
        /// The file.
        path: PathBuf,
        /// Line, counted from 1.
        line: usize,
    },
    /// An environment variable, by name.
    Env(String),
    /// A `--set` argument.
    CommandLine,
}

impl SettingOrigin {
    /// Returns the prefix that identifies this origin in an error message.
    pub fn message_prefix(&self) -> String {
        match self {
            Self::Default | Self::Cluster { .. } => String::new(),
            Self::File { path, line } => format!("{}:{line}: ", path.display()),
            Self::Env(name) => format!("{name}: "),
            Self::CommandLine => "--set ".to_owned(),
        }
    }
}

impl std::fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Cluster {
                changed_by,
                changed_at,
            } => {
                write!(
                    f,
                    "cluster, set by {changed_by} at {}",
                    castor_util::clock::format_timestamp(*changed_at)
                )
            }
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Env(name) => write!(f, "environment {name}"),
            Self::CommandLine => f.write_str("--set"),
        }
    }
}

/// A value before its type is known.
#[derive(Clone, Debug)]
pub enum RawSettingValue {
    /// From the file.
    Toml(toml::Value),
    /// From an override.
    Text(String),
}

/// A value and its origin.
#[derive(Clone, Debug)]
pub struct RawSetting {
    /// The value.
    pub raw: RawSettingValue,
    /// Where it came from.
    pub origin: SettingOrigin,
}

/// The sources of a configuration.
#[derive(Clone, Debug, Default)]
pub struct ConfigSources {
    /// The configuration file; `None` reads none.
    pub file: Option<PathBuf>,
    /// Environment variables; those without the prefix `CASTOR_` or without `__` are ignored.
    pub env: Vec<(String, String)>,
    /// Arguments of `--set`, each `section.key=value`.
    pub set: Vec<String>,
}

impl ConfigSources {
    /// Combines the given file and `--set` arguments with the process environment.
    pub fn with_environment(file: Option<PathBuf>, set: Vec<String>) -> Self {
        // A variable that is not UTF-8 cannot be meant for Castor.
        let env = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .filter(|(name, _)| env_key(name).is_some() || name == OVERRIDE_VARIABLE)
            .map(|(name, value)| (name, value.to_string_lossy().into_owned()))
            .collect();
        Self { file, env, set }
    }

    /// Returns the path in `CASTOR_CONFIG_OVERRIDE`, if set.
    pub fn override_file(&self) -> Option<PathBuf> {
        let (_, path) = self
            .env
            .iter()
            .find(|(name, path)| name == OVERRIDE_VARIABLE && !path.is_empty())?;
        Some(path.into())
    }

    /// Reads the configuration file, or returns an empty string if there is none.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable.
    pub fn read(&self) -> Result<String, ConfigProblem> {
        let Some(path) = &self.file else {
            return Ok(String::new());
        };
        read_bounded(path).map_err(|error| {
            ConfigProblem::new(format!(
                "{}: cannot read the configuration: {error}; name another file with --config, such as ./castor.toml",
                path.display()
            ))
        })
    }

    /// Merges the sources, with `text` as the contents of the file. Settings outside `known_keys`
    /// are reported as problems.
    pub fn merge(
        &self,
        text: &str,
        known_keys: &[String],
    ) -> (BTreeMap<String, RawSetting>, Vec<ConfigProblem>) {
        let mut entries = BTreeMap::new();
        let mut problems = Vec::new();
        if let Some(path) = &self.file {
            merge_file(path, text, known_keys, &mut entries, &mut problems);
        }
        if let Some(path) = self.override_file() {
            match read_bounded(&path) {
                Ok(text) => merge_file(&path, &text, known_keys, &mut entries, &mut problems),
                Err(error) => problems.push(ConfigProblem::new(format!(
                    "{OVERRIDE_VARIABLE}: cannot read {}: {error}",
                    path.display()
                ))),
            }
        }
        for (name, value) in &self.env {
            let Some(key) = env_key(name) else { continue };
            let origin = SettingOrigin::Env(name.clone());
            insert_text(&key, value, origin, known_keys, &mut entries, &mut problems);
        }
        for argument in &self.set {
            let Some((key, value)) = argument.split_once('=') else {
                problems.push(ConfigProblem::new(format!(
                    "--set {argument}: write it as section.key=value"
                )));
                continue;
            };
            let key = key.trim().to_owned();
            let file_key = format!("{key}_file");
            if known_keys.contains(&file_key) {
                // Only secrets have a `_file` variant.
                problems.push(ConfigProblem::new(format!(
                    "--set {key}: a secret on the command line is visible to all users of this \
                     machine; write it to a file and use --set {file_key}=PATH"
                )));
                continue;
            }
            insert_text(
                &key,
                value,
                SettingOrigin::CommandLine,
                known_keys,
                &mut entries,
                &mut problems,
            );
        }
        problems.extend(find_conflicting_secrets(&entries));
        (entries, problems)
    }
}

/// Reads a text file of at most 1 MiB.
///
/// # Errors
///
/// Fails if the file is unreadable, too large or in an unknown encoding.
pub fn read_bounded(path: &Path) -> std::io::Result<String> {
    read_up_to(path, MAX_FILE_BYTES)
}

/// Reads a text file of at most `max_bytes`.
///
/// # Errors
///
/// Fails if the file is unreadable, too large or in an unknown encoding.
pub fn read_up_to(path: &Path, max_bytes: u64) -> std::io::Result<String> {
    let bytes = files::read_whole(path, max_bytes)?;
    decode(&bytes).map_err(std::io::Error::other)
}

/// `CASTOR_HTTP__TLS__KEY` → `http.tls.key`; `None` when the variable is not one of Castor's.
fn env_key(name: &str) -> Option<String> {
    let rest = name.strip_prefix("CASTOR_")?;
    rest.contains("__")
        .then(|| rest.to_ascii_lowercase().replace("__", "."))
}

fn insert_text(
    name: &str,
    value: &str,
    origin: SettingOrigin,
    known_keys: &[String],
    entries: &mut BTreeMap<String, RawSetting>,
    problems: &mut Vec<ConfigProblem>,
) {
    let key = stored_key(name).to_owned();
    if known_keys.contains(&key) {
        // An inline secret overrides a secret file from an earlier source, and vice versa.
        entries.remove(&format!("{key}_file"));
        if let Some(inline) = key.strip_suffix("_file") {
            entries.remove(inline);
        }
        let raw = RawSettingValue::Text(value.to_owned());
        entries.insert(key, RawSetting { raw, origin });
    } else {
        problems.push(unknown_setting_problem(&key, &origin, known_keys));
    }
}

fn merge_file(
    path: &Path,
    text: &str,
    known_keys: &[String],
    entries: &mut BTreeMap<String, RawSetting>,
    problems: &mut Vec<ConfigProblem>,
) {
    let table = match DeTable::parse(text) {
        Ok(table) => table,
        Err(error) => {
            let line = error
                .span()
                .map_or(1, |span| line_number_at(text, span.start));
            let message = error.message().replace('\n', ", ");
            let hint = if message.contains("duplicate") {
                duplicate_hint(text, line).unwrap_or_default()
            } else {
                look_alike_hint(text.lines().nth(line - 1).unwrap_or_default()).to_owned()
            };
            problems.push(ConfigProblem::new(format!(
                "{}:{line}: not valid TOML: {message}{hint}",
                path.display()
            )));
            return;
        }
    };
    let mut walker = TableWalker {
        path,
        text,
        known_keys,
        entries,
        problems,
        renamed_keys: BTreeSet::new(),
    };
    walker.visit_table("", table.get_ref());
}

/// Returns advice for a duplicate section or key, which typically results from concatenating two
/// files.
fn duplicate_hint(text: &str, line: usize) -> Option<String> {
    let name = |line: &str| {
        let name = line.split(['=', '#']).next().unwrap_or_default();
        name.split_whitespace().collect::<String>()
    };
    let lines: Vec<&str> = text.lines().collect();
    let duplicate = name(lines.get(line.checked_sub(1)?)?);
    let mut earlier_lines = lines.iter().take(line - 1);
    let first = 1 + earlier_lines
        .rposition(|earlier| !duplicate.is_empty() && name(earlier) == duplicate)?;
    Some(if duplicate.starts_with('[') {
        format!(
            "; line {first} has {duplicate} already: move these settings there, without duplicates, \
             and remove this line"
        )
    } else {
        format!("; line {first} has {duplicate} already: keep one of them")
    })
}

struct TableWalker<'a> {
    path: &'a Path,
    text: &'a str,
    known_keys: &'a [String],
    entries: &'a mut BTreeMap<String, RawSetting>,
    problems: &'a mut Vec<ConfigProblem>,
    renamed_keys: BTreeSet<String>,
}

impl TableWalker<'_> {
    fn visit_table(&mut self, prefix: &str, table: &DeTable<'_>) {
        for (name, value) in table {
            let key = match prefix {
                "" => name.get_ref().to_string(),
                _ => format!("{prefix}.{}", name.get_ref()),
            };
            let origin = SettingOrigin::File {
                path: self.path.to_owned(),
                line: line_number_at(self.text, name.span().start),
            };
            let is_section = || {
                let section_prefix = format!("{key}.");
                self.known_keys
                    .iter()
                    .any(|candidate| candidate.starts_with(&section_prefix))
            };
            let key = stored_key(&key).to_owned();
            self.check_not_repeated(&key, &origin);
            if self.known_keys.contains(&key) {
                match to_toml(value.get_ref()) {
                    Some(value) => {
                        let raw = RawSettingValue::Toml(value);
                        self.entries.insert(key, RawSetting { raw, origin });
                    }
                    None => self.problems.push(ConfigProblem::new(format!(
                        "{}{key}: the number is too large",
                        origin.message_prefix()
                    ))),
                }
            } else if !is_section() {
                self.problems
                    .push(unknown_setting_problem(&key, &origin, self.known_keys));
            } else if let DeValue::Table(inner) = value.get_ref() {
                self.visit_table(&key, inner);
            } else {
                self.problems.push(ConfigProblem::new(format!(
                    "{}{key}: this is a section; write [{key}] and its settings below it",
                    origin.message_prefix()
                )));
            }
        }
    }

    /// Reports a setting that one file has under both of its names.
    fn check_not_repeated(&mut self, key: &str, origin: &SettingOrigin) {
        let name = display_name(key);
        if name != key && !self.renamed_keys.insert(key.to_owned()) {
            self.problems.push(ConfigProblem::new(format!(
                "{}{name}: is also set under its former name {key}; keep one of them",
                origin.message_prefix()
            )));
        }
    }
}

fn line_number_at(text: &str, offset: usize) -> usize {
    let before = text.as_bytes().get(..offset).unwrap_or_default();
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}

/// Parses the right-hand side of a TOML assignment.
pub(super) fn parse_toml_value(text: &str) -> Option<toml::Value> {
    to_toml(DeValue::parse(text).ok()?.get_ref())
}

fn to_toml(value: &DeValue<'_>) -> Option<toml::Value> {
    Some(match value {
        DeValue::String(text) => toml::Value::String(text.to_string()),
        DeValue::Integer(number) => {
            let number = i64::from_str_radix(number.as_str(), number.radix()).ok()?;
            toml::Value::Integer(number)
        }
        DeValue::Float(number) => toml::Value::Float(number.as_str().parse().ok()?),
        DeValue::Boolean(flag) => toml::Value::Boolean(*flag),
        DeValue::Datetime(date) => toml::Value::Datetime(*date),
        DeValue::Array(items) => toml::Value::Array(
            items
                .iter()
                .map(|item| to_toml(item.get_ref()))
                .collect::<Option<_>>()?,
        ),
        DeValue::Table(table) => toml::Value::Table(
            table
                .iter()
                .map(|(name, value)| Some((name.get_ref().to_string(), to_toml(value.get_ref())?)))
                .collect::<Option<_>>()?,
        ),
    })
}

/// Reports secrets that are set both inline and as a file, which is ambiguous.
fn find_conflicting_secrets(entries: &BTreeMap<String, RawSetting>) -> Vec<ConfigProblem> {
    entries
        .iter()
        .filter_map(|(key, entry)| {
            let inline = key.strip_suffix("_file")?;
            entries.contains_key(inline).then(|| {
                ConfigProblem::new(format!(
                    "{}{key}: {inline} is also set; keep one of them",
                    entry.origin.message_prefix()
                ))
            })
        })
        .collect()
}

pub(super) fn unknown_setting_problem(
    key: &str,
    origin: &SettingOrigin,
    known_keys: &[String],
) -> ConfigProblem {
    let hint = match suggest_key(key, known_keys) {
        Some(suggestion) => format!("did you mean {}?", display_name(suggestion)),
        None => "`castor config reference` lists all settings".to_owned(),
    };
    ConfigProblem::new(format!(
        "{}{key}: unknown setting; {hint}",
        origin.message_prefix()
    ))
}

/// Returns the known key that `key` is most likely a typo of.
fn suggest_key<'a>(key: &str, known_keys: &'a [String]) -> Option<&'a str> {
    let sections = known_keys
        .iter()
        .filter_map(|key| Some(key.rsplit_once('.')?.0));
    // A very long key is not a typo, and would be slow to compare.
    if key.len() > 120 {
        return None;
    }
    known_keys
        .iter()
        .flat_map(|key| [key.as_str(), display_name(key)])
        .chain(sections)
        .map(|candidate| (edit_distance(key, candidate), candidate))
        .min_by_key(|(distance, _)| *distance)
        .filter(|(distance, candidate)| *distance <= 2 + candidate.len() / 4)
        .map(|(_, candidate)| candidate)
        .or_else(|| longest_prefix_key(key, known_keys))
}

/// Returns the longest known key that is a prefix of `key`, such as `http.listen` for
/// `http.listen_address`.
fn longest_prefix_key<'a>(key: &str, known_keys: &'a [String]) -> Option<&'a str> {
    let is_prefix = |candidate: &&str| {
        let rest = key.strip_prefix(candidate);
        rest.is_some_and(|rest| rest.starts_with(['_', '-']))
    };
    let candidates = known_keys.iter().map(String::as_str).filter(is_prefix);
    candidates.max_by_key(|candidate| candidate.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_typo_has_edit_distance_one() {
        for (a, b, distance) in [
            ("", "", 0),
            ("listen", "listen", 0),
            ("lisetn", "listen", 1),
            ("lsten", "listen", 1),
            ("listten", "listen", 1),
            ("lostem", "listen", 2),
            ("abc", "", 3),
        ] {
            assert_eq!(edit_distance(a, b), distance, "{a} {b}");
        }
    }

    #[test]
    fn duplicate_error_names_both_lines() {
        for (text, expected) in [
            (
                "[http]\na = 1\n\n[ http ] # x\nb = 1\n",
                "line 1 has [http] already",
            ),
            ("[http]\na = 1\nb = 1\na = 2\n", "line 2 has a already"),
        ] {
            let mut problems = Vec::new();
            merge_file(
                Path::new("x"),
                text,
                &[],
                &mut BTreeMap::new(),
                &mut problems,
            );
            assert!(problems[0].0.contains(expected), "{problems:?}");
            assert!(problems[0].0.starts_with("x:4: "), "{problems:?}");
        }
        let mut problems = Vec::new();
        merge_file(
            Path::new("x"),
            "a = [\n",
            &[],
            &mut BTreeMap::new(),
            &mut problems,
        );
        assert!(!problems[0].0.contains("already"), "{problems:?}");
    }

    #[test]
    fn only_variables_with_double_underscore_are_settings() {
        assert_eq!(
            env_key("CASTOR_HTTP__TLS__KEY").as_deref(),
            Some("http.tls.key")
        );
        assert_eq!(env_key("CASTOR_HOME"), None);
        assert_eq!(env_key("OTHER__KEY"), None);
    }
}
