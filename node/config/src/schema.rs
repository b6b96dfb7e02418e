//! The schema from which the parser, the reference and `config show` are generated.
//!
//! Each section is declared once with [`section!`], which keeps a setting's documentation, type,
//! default, range and reload behavior together. [`super::source`] supplies the values, and the
//! `validate` method of each section checks that they are consistent.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::redaction::{check_secrets, redact_message, redact_value};
use super::renames::display_name;
use super::source::{RawSetting, RawSettingValue, SettingOrigin};
use super::value::SettingValue;

/// What a running node needs in order to apply a new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadBehavior {
    /// SIGHUP or a changed file is enough.
    Reload,
    /// The node must be restarted.
    Restart,
}

/// The declaration of a setting.
#[derive(Clone, Debug)]
pub struct SettingSpec {
    /// Full dotted name, such as `http.tls.certificate`.
    pub key: String,
    /// The doc comment, one paragraph.
    pub doc: String,
    /// What a value looks like, such as `a duration such as "10s"`.
    pub expected: &'static str,
    /// The default as on the command line; empty when there is none.
    pub default: &'static str,
    /// The default as TOML; absent when the key is unset by default.
    pub default_toml: Option<toml::Value>,
    /// Smallest and largest allowed value.
    pub range: Option<(&'static str, &'static str)>,
    /// Whether a change needs a restart.
    pub reload_behavior: ReloadBehavior,
    /// Whether it can be set cluster-wide. Such settings are always reloadable.
    pub shareable: bool,
    /// Whether the value is a secret, which is never shown and may be in a file of its own.
    pub secret: bool,
    /// Converts operator input, in file or command-line syntax, to TOML.
    pub parse_input: fn(&str) -> toml::Value,
}

/// A one-line error message that includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigProblem(pub String);

impl ConfigProblem {
    /// Escapes control characters, so that the message stays on one line.
    pub fn new(message: impl AsRef<str>) -> Self {
        let message = message.as_ref();
        let mut line = String::with_capacity(message.len());
        for character in message.chars() {
            if character.is_control() {
                line.extend(character.escape_default());
            } else {
                line.push(character);
            }
        }
        Self(line)
    }
}

/// A group of settings with a common prefix.
pub trait Section: Sized {
    /// Dotted name of the section, empty for the root.
    const NAME: &'static str;
    /// Appends the specs of this section and its subsections, in order.
    fn describe(out: &mut Vec<SectionSpec>);
    /// Parses the section. Returns `None` after reporting a problem to `reader`.
    fn read(reader: &mut SettingReader<'_>) -> Option<Self>;
    /// Copies the reloadable settings from `newer`.
    fn adopt(&mut self, newer: &Self);
}

/// The declaration of a section.
#[derive(Clone, Debug)]
pub struct SectionSpec {
    /// Dotted name.
    pub name: &'static str,
    /// The doc comment of the section.
    pub doc: String,
    /// The settings of this section, excluding subsections.
    pub keys: Vec<SettingSpec>,
}

/// The effective value of a setting, and its origin.
#[derive(Clone, Debug)]
pub struct ResolvedSetting {
    /// Full dotted name.
    pub key: String,
    /// The value as TOML; absent when unset.
    pub value: Option<toml::Value>,
    /// Where it came from.
    pub origin: SettingOrigin,
    /// Whether it must not be shown.
    pub secret: bool,
    /// Whether a change needs a restart.
    pub reload_behavior: ReloadBehavior,
    /// Whether it can be set cluster-wide.
    pub shareable: bool,
}

/// Parses merged values into typed settings, and collects errors.
pub struct SettingReader<'a> {
    entries: &'a BTreeMap<String, RawSetting>,
    reported_file: Option<&'a Path>,
    base_dir: &'a Path,
    /// The settings parsed so far.
    pub resolved: Vec<ResolvedSetting>,
    /// The errors reported so far.
    pub problems: Vec<ConfigProblem>,
    /// The secret settings parsed so far, each with the file that contains it.
    pub secret_files: Vec<(String, PathBuf)>,
}

impl<'a> SettingReader<'a> {
    /// Creates a reader for `entries`. Relative paths in `file` are resolved against its directory.
    /// Errors about missing settings are attributed to `reported_file`.
    pub fn new(
        entries: &'a BTreeMap<String, RawSetting>,
        file: Option<&'a Path>,
        reported_file: Option<&'a Path>,
    ) -> Self {
        Self {
            entries,
            reported_file,
            base_dir: file.and_then(Path::parent).unwrap_or(Path::new("")),
            resolved: Vec::new(),
            problems: Vec::new(),
            secret_files: Vec::new(),
        }
    }

    /// Parses one setting. Reports a problem and returns `None` if it is missing or invalid.
    pub fn read_key<T: SettingValue>(&mut self, spec: &SettingSpec) -> Option<T> {
        let Some(entry) = self.find_entry(&spec.key, T::SECRET)? else {
            return self.read_default(spec);
        };
        let base = match entry.origin {
            SettingOrigin::File { .. } => self.base_dir,
            SettingOrigin::Default
            | SettingOrigin::Cluster { .. }
            | SettingOrigin::Env(_)
            | SettingOrigin::CommandLine => Path::new(""),
        };
        let mut value = match &entry.raw {
            RawSettingValue::Toml(value) => value.clone(),
            RawSettingValue::Text(text) => T::text_to_toml(text),
        };
        if let Err(error) = check_secrets(&spec.key, &value, T::SECRET) {
            self.report_at(&entry.origin, &spec.key, &error.to_string());
            return None;
        }

        let mut parsed = T::from_toml(&value, base);
        if let (Err(_), RawSettingValue::Text(text)) = (&parsed, &entry.raw)
            && let Some(text) = strip_quotes(text)
        {
            // Also accept a quoted value, as it appears in the file and in messages.
            value = T::text_to_toml(text);
            parsed = T::from_toml(&value, base);
        }
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(mismatch) => {
                let has_password = value
                    .as_str()
                    .is_some_and(|text| text.contains("://") && text.contains('@'));
                let found = if T::SECRET || has_password {
                    "something else".to_owned()
                } else {
                    describe_value(&value)
                };
                let message = match mismatch.0 {
                    // The reason names the invalid key. The table is not quoted because it may
                    // contain secrets.
                    Some(reason) if has_tables(&value) => reason,
                    Some(reason) => format!("expected {}, found {found} ({reason})", T::EXPECTED),
                    None => format!("expected {}, found {found}", T::EXPECTED),
                };
                self.report_at(&entry.origin, &spec.key, &message);
                return None;
            }
        };
        if let Some((low, high)) = spec.range
            && !is_in_range::<T>(&parsed, low, high)
        {
            self.report_at(
                &entry.origin,
                &spec.key,
                &format!(
                    "{} is out of range; use {low} to {high}",
                    describe_value(&value)
                ),
            );
            return None;
        }
        self.record::<T>(spec, Some(value), entry.origin);
        Some(parsed)
    }

    /// Returns the value of a setting as it was given. Returns `Some(None)` if it is unset, and
    /// `None` after reporting a problem.
    fn find_entry(&mut self, key: &str, is_secret: bool) -> Option<Option<RawSetting>> {
        match self.entries.get(key) {
            Some(entry) => {
                if let (true, SettingOrigin::File { path, .. }) = (is_secret, &entry.origin) {
                    self.secret_files.push((key.to_owned(), path.clone()));
                }
                Some(Some(entry.clone()))
            }
            None if is_secret => self.secret_from_file(key),
            None => Some(None),
        }
    }

    fn read_default<T: SettingValue>(&mut self, spec: &SettingSpec) -> Option<T> {
        let value = spec.default_toml.clone();
        let parsed = match &value {
            Some(value) => T::from_toml(value, Path::new("")).ok(),
            None => T::absent(),
        };
        if parsed.is_none() {
            let message = format!("must be set to {}", T::EXPECTED);
            self.report_at(&SettingOrigin::Default, &spec.key, &message);
        }
        self.record::<T>(spec, value, SettingOrigin::Default);
        parsed
    }

    fn record<T: SettingValue>(
        &mut self,
        spec: &SettingSpec,
        value: Option<toml::Value>,
        origin: SettingOrigin,
    ) {
        self.resolved.push(ResolvedSetting {
            key: spec.key.clone(),
            value,
            origin,
            secret: T::SECRET,
            reload_behavior: spec.reload_behavior,
            shareable: spec.shareable,
        });
    }

    /// Reads the secret from `<key>_file`. Returns `Some(None)` if that is unset, and `None` after
    /// reporting a problem.
    fn secret_from_file(&mut self, key: &str) -> Option<Option<RawSetting>> {
        let file_key = format!("{key}_file");
        let Some(entry) = self.entries.get(&file_key).cloned() else {
            return Some(None);
        };
        let text = match &entry.raw {
            RawSettingValue::Text(text) => text.clone(),
            RawSettingValue::Toml(toml::Value::String(text)) => text.clone(),
            RawSettingValue::Toml(other) => {
                let found = describe_value(other);
                let message = format!("expected the path of a file with the secret, found {found}");
                self.report_at(&entry.origin, &file_key, &message);
                return None;
            }
        };
        let path = match entry.origin {
            SettingOrigin::File { .. } => self.base_dir.join(text),
            SettingOrigin::Default
            | SettingOrigin::Cluster { .. }
            | SettingOrigin::Env(_)
            | SettingOrigin::CommandLine => text.into(),
        };
        match super::source::read_bounded(&path) {
            Ok(secret) => {
                self.secret_files.push((file_key, path));
                Some(Some(RawSetting {
                    raw: RawSettingValue::Text(secret.trim_end_matches(['\n', '\r']).to_owned()),
                    origin: entry.origin,
                }))
            }
            Err(error) => {
                let message = format!(
                    "cannot read {}: {error}; make it readable for the service",
                    path.display()
                );
                self.report_at(&entry.origin, &file_key, &message);
                None
            }
        }
    }

    /// Reports a problem with `key` at the given origin.
    pub fn report_at(&mut self, origin: &SettingOrigin, key: &str, message: &str) {
        let (key, message) = (display_name(key), redact_message(message));
        // Point to the file, where a missing setting has to be added.
        let location = match (origin, self.reported_file) {
            (SettingOrigin::Default, Some(file)) => format!("{}: ", file.display()),
            _ => origin.message_prefix(),
        };
        self.problems
            .push(ConfigProblem::new(format!("{location}{key}: {message}")));
    }

    /// Reports a problem with `key` at the origin of its value.
    pub fn report(&mut self, key: &str, message: &str) {
        let origin = self
            .entries
            .get(key)
            .map_or(SettingOrigin::Default, |entry| entry.origin.clone());
        self.report_at(&origin, key, message);
    }
}

fn strip_quotes(text: &str) -> Option<&str> {
    text.trim().strip_prefix('"')?.strip_suffix('"')
}

fn is_in_range<T: SettingValue>(parsed: &T, low: &str, high: &str) -> bool {
    let bound = |text: &str| {
        T::from_toml(&T::text_to_toml(text), Path::new(""))
            .ok()
            .and_then(|v| v.magnitude())
    };
    match (parsed.magnitude(), bound(low), bound(high)) {
        (Some(value), Some(low), Some(high)) => (low..=high).contains(&value),
        // An unset optional value cannot be out of range.
        _ => true,
    }
}

/// Formats a value for an error message: its type, then its redacted and truncated text.
fn describe_value(value: &toml::Value) -> String {
    let text = redact_value(value).to_string();
    let kind = match value {
        toml::Value::String(_) => "",
        toml::Value::Integer(_) => "integer ",
        toml::Value::Float(_) => "float ",
        toml::Value::Boolean(_) => "boolean ",
        toml::Value::Datetime(_) => "date ",
        toml::Value::Array(_) => "list ",
        toml::Value::Table(_) => return "a table".to_owned(),
    };
    match text.char_indices().nth(60) {
        Some((cut, _)) => format!("{kind}{}…", text.get(..cut).unwrap_or_default()),
        None => format!("{kind}{text}"),
    }
}

/// Joins the lines of a doc comment into one paragraph.
pub fn paragraph(lines: &[&str]) -> String {
    lines
        .iter()
        .map(|line| line.trim())
        .collect::<Vec<_>>()
        .join(" ")
        .trim()
        .to_owned()
}

/// Builds the [`SettingSpec`] of a setting of type `T`.
pub fn spec<T: SettingValue>(
    section: &str,
    name: &str,
    doc: &[&str],
    default: &'static str,
    range: Option<(&'static str, &'static str)>,
    reload_behavior: ReloadBehavior,
    shareable: bool,
) -> SettingSpec {
    let default_toml =
        (!default.is_empty() || T::EMPTY_IS_A_VALUE).then(|| T::text_to_toml(default));
    SettingSpec {
        key: format!("{section}.{name}"),
        doc: paragraph(doc),
        expected: T::EXPECTED,
        default,
        default_toml,
        range,
        reload_behavior,
        shareable,
        secret: T::SECRET,
        parse_input: parse_input::<T>,
    }
}

fn parse_input<T: SettingValue>(text: &str) -> toml::Value {
    let literal = super::source::parse_toml_value(text);
    let is_valid = |value: &toml::Value| T::from_toml(value, Path::new("")).is_ok();
    literal
        .filter(is_valid)
        .unwrap_or_else(|| T::text_to_toml(text))
}

/// Declares a section: a struct, its settings with default, range and reload behavior, and its
/// subsections.
///
/// Each setting ends in `Restart`, `Reload` or `Shared`. A `Shared` setting is reloadable and can
/// be set cluster-wide. Use `Shared` unless nodes may need different values, as with addresses,
/// paths and certificates.
macro_rules! section {
    (
        $(#[doc = $doc:literal])+
        pub struct $Name:ident($name:literal) {
            $(
                $(#[doc = $kdoc:literal])+
                $key:ident: $Type:ty = $default:literal $(in $low:literal..=$high:literal)?,
                    $change:ident;
            )*
        }
        $(sections { $( $(#[doc = $sdoc:literal])+ $sub:ident: $Sub:ty, )+ })?
    ) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug)]
        pub struct $Name {
            $( $(#[doc = $kdoc])+ pub $key: $Type, )*
            $($( $(#[doc = $sdoc])+ pub $sub: $Sub, )+)?
        }

        impl $crate::schema::Section for $Name {
            const NAME: &'static str = $name;

            fn describe(out: &mut Vec<$crate::schema::SectionSpec>) {
                out.push($crate::schema::SectionSpec {
                    name: $name,
                    doc: $crate::schema::paragraph(&[$($doc),+]),
                    keys: vec![$(
                        $crate::schema::section!(
                            @spec $name, $key, [$($kdoc),+], $Type, $default,
                            [$($low, $high)?], $change
                        ),
                    )*],
                });
                $($( <$Sub as $crate::schema::Section>::describe(out); )+)?
            }

            fn read(reader: &mut $crate::schema::SettingReader<'_>) -> Option<Self> {
                $(
                    let $key: Option<$Type> = reader.read_key(&$crate::schema::section!(
                        @spec $name, $key, [$($kdoc),+], $Type, $default,
                        [$($low, $high)?], $change
                    ));
                )*
                $($(
                    let $sub = <$Sub as $crate::schema::Section>::read(reader);
                )+)?
                Some(Self {
                    $( $key: $key?, )*
                    $($( $sub: $sub?, )+)?
                })
            }

            // `newer` is unused in a section without reloadable settings.
            #[allow(unused_variables, reason = "depends on the section")]
            fn adopt(&mut self, newer: &Self) {
                $( $crate::schema::section!(@adopt $change, self.$key, newer.$key); )*
                $($(
                    $crate::schema::Section::adopt(&mut self.$sub, &newer.$sub);
                )+)?
            }
        }
    };
    (@adopt Reload, $old:expr, $new:expr) => { $old = $new.clone() };
    (@adopt Shared, $old:expr, $new:expr) => { $old = $new.clone() };
    (@adopt Restart, $old:expr, $new:expr) => {};
    (@change Restart) => { $crate::schema::ReloadBehavior::Restart };
    (@change Reload) => { $crate::schema::ReloadBehavior::Reload };
    (@change Shared) => { $crate::schema::ReloadBehavior::Reload };
    (@shareable Shared) => { true };
    (@shareable $change:ident) => { false };
    (@spec $name:literal, $key:ident, [$($kdoc:literal),+], $Type:ty, $default:literal,
        [], $change:ident) => {
        $crate::schema::spec::<$Type>(
            $name, stringify!($key), &[$($kdoc),+], $default, None,
            $crate::schema::section!(@change $change),
            $crate::schema::section!(@shareable $change),
        )
    };
    (@spec $name:literal, $key:ident, [$($kdoc:literal),+], $Type:ty, $default:literal,
        [$low:literal, $high:literal], $change:ident) => {
        $crate::schema::spec::<$Type>(
            $name, stringify!($key), &[$($kdoc),+], $default, Some(($low, $high)),
            $crate::schema::section!(@change $change),
            $crate::schema::section!(@shareable $change),
        )
    };
}
pub(crate) use section;

fn has_tables(value: &toml::Value) -> bool {
    let mut items = value.as_array().into_iter().flatten();
    items.any(toml::Value::is_table)
}
