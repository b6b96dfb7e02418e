//! The trait for parsing the value of a setting, and its implementations for basic types.
//!
//! A value is either TOML or the text of an override. Text is first converted to the equivalent
//! TOML, so that both go through the same parser and `config show` prints them alike. Types with
//! their own syntax are in [`super::types`].

use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

/// An invalid value. The optional detail is appended to "expected …, found …".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueError(pub Option<String>);

impl ValueError {
    /// Creates an error with an explanation.
    pub fn with_detail(detail: impl Into<String>) -> Self {
        Self(Some(detail.into()))
    }
}

/// A type that a setting can have.
pub trait SettingValue: Sized {
    /// Describes valid values. It follows "expected" in error messages.
    const EXPECTED: &'static str;
    /// Whether the value must never be shown. Such a setting can also be given as `<key>_file`.
    const SECRET: bool = false;
    /// Whether an empty default is a value (an empty list) rather than "no default".
    const EMPTY_IS_A_VALUE: bool = false;

    /// Parses a TOML value. Relative paths are resolved against `base`.
    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError>;

    /// Turns the text of an environment variable or of `--set` into TOML.
    fn text_to_toml(text: &str) -> toml::Value {
        toml::Value::String(text.to_owned())
    }

    /// Returns the number to compare with the setting's range.
    fn magnitude(&self) -> Option<u128> {
        None
    }

    /// Returns the value of an unset setting that has no default, or `None` if it is required.
    fn absent() -> Option<Self> {
        None
    }
}

/// Applies `parse` to a TOML string, and rejects all other TOML types.
pub(crate) fn from_string<T>(
    value: &toml::Value,
    parse: impl FnOnce(&str) -> Result<T, ValueError>,
) -> Result<T, ValueError> {
    match value {
        toml::Value::String(text) => parse(text),
        _ => Err(ValueError::default()),
    }
}

impl<T: SettingValue> SettingValue for Option<T> {
    const EXPECTED: &'static str = T::EXPECTED;
    const SECRET: bool = T::SECRET;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        T::from_toml(value, base).map(Some)
    }

    fn text_to_toml(text: &str) -> toml::Value {
        T::text_to_toml(text)
    }

    fn magnitude(&self) -> Option<u128> {
        self.as_ref().and_then(T::magnitude)
    }

    fn absent() -> Option<Self> {
        Some(None)
    }
}

impl<T: ListItem> SettingValue for Vec<T> {
    const EXPECTED: &'static str = T::EXPECTED_LIST;
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        let toml::Value::Array(items) = value else {
            let has_commas = value.as_str().is_some_and(|text| text.contains(','));
            let remedy = "write brackets, and quotes around each item; in a shell, put single quotes around it all";
            return Err(ValueError(has_commas.then(|| remedy.to_owned())));
        };
        items
            .iter()
            .map(|item| {
                T::from_toml(item, base).map_err(|error| {
                    let detail = error.0.map(|d| format!(": {d}")).unwrap_or_default();
                    ValueError::with_detail(format!("{item} is not {}{detail}", T::EXPECTED))
                })
            })
            .collect()
    }

    /// Accepts comma-separated items or a TOML array, even if a shell has removed the quotes.
    /// Ambiguous input is left as a string, which `from_toml` rejects.
    fn text_to_toml(text: &str) -> toml::Value {
        let text = text.trim();
        if let Some(toml::Value::Array(items)) = super::source::parse_toml_value(text)
            && items
                .iter()
                .all(|item| item.as_str().is_some_and(|item| !item.is_empty()))
        {
            return toml::Value::Array(items);
        }
        let bracketed = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
        match split_list(bracketed.unwrap_or(text)).as_deref() {
            None => toml::Value::String(text.to_owned()),
            // Environment files keep the quotes around the whole value.
            Some([only_item])
                if bracketed.is_none()
                    && *only_item != text
                    && (only_item.starts_with('[') || split_list(only_item).is_some()) =>
            {
                Self::text_to_toml(only_item)
            }
            Some(items) => toml::Value::Array(items.iter().copied().map(T::text_to_toml).collect()),
        }
    }
}

/// Splits at commas outside quotes. Returns `None` if a quote is misplaced, or if a comma might be
/// part of a DN.
///
/// *Security*: split into two rules, `memberOf=cn=staff,ou=groups` would admit every user whose
/// `ou` is `groups`.
fn split_list(mut rest: &str) -> Option<Vec<&str>> {
    const DN_ATTRIBUTE_TYPES: [&str; 8] = ["cn", "ou", "o", "dc", "c", "l", "st", "uid"];
    let (mut items, mut follows_dn) = (Vec::new(), false);
    loop {
        rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
        let item = match rest.chars().next() {
            None => return Some(items),
            Some(quote @ ('"' | '\'')) => {
                let (item, after) = rest.strip_prefix(quote)?.split_once(quote)?;
                rest = after.trim_start();
                if !rest.is_empty() && !rest.starts_with(',') {
                    return None;
                }
                item
            }
            Some(_) => {
                let (item, after) = rest.split_once(',').unwrap_or((rest, ""));
                let (name, value) = item.split_once('=').unwrap_or_default();
                let is_dn_component = DN_ATTRIBUTE_TYPES
                    .iter()
                    .any(|part| name.trim().eq_ignore_ascii_case(part));
                if item.contains('"') || item.ends_with('\\') || follows_dn && is_dn_component {
                    return None;
                }
                follows_dn |= value.contains('=');
                rest = after;
                item.trim_end()
            }
        };
        items.extend(Some(item).filter(|item| !item.is_empty()));
    }
}

/// A type that can be in a list.
pub trait ListItem: SettingValue {
    /// Describes a valid list, for error messages.
    const EXPECTED_LIST: &'static str;
}

impl ListItem for String {
    const EXPECTED_LIST: &'static str = "a list such as [\"example.org\"]";
}

impl SettingValue for String {
    const EXPECTED: &'static str = "a string";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| Ok(text.to_owned()))
    }
}

impl SettingValue for bool {
    const EXPECTED: &'static str = "true or false";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        value.as_bool().ok_or_else(ValueError::default)
    }

    fn text_to_toml(text: &str) -> toml::Value {
        match text {
            "true" => toml::Value::Boolean(true),
            "false" => toml::Value::Boolean(false),
            other => toml::Value::String(other.to_owned()),
        }
    }
}

macro_rules! whole_numbers {
    ($($Type:ty),+) => {$(
        impl SettingValue for $Type {
            const EXPECTED: &'static str = "a whole number";

            fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
                let number = value.as_integer().ok_or_else(ValueError::default)?;
                Self::try_from(number).map_err(|_| {
                    ValueError::with_detail(format!("{} to {}", Self::MIN, Self::MAX))
                })
            }

            fn text_to_toml(text: &str) -> toml::Value {
                match text.parse::<i64>() {
                    Ok(number) => toml::Value::Integer(number),
                    Err(_) => toml::Value::String(text.to_owned()),
                }
            }

            fn magnitude(&self) -> Option<u128> {
                u128::try_from(*self).ok()
            }
        }
    )+};
}
whole_numbers!(u8, u16, u32, usize);

impl SettingValue for PathBuf {
    const EXPECTED: &'static str = "a path";

    /// A relative path is resolved against the directory of the configuration file.
    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            if text.is_empty() {
                return Err(ValueError::default());
            }
            Ok(base.join(text))
        })
    }
}

/// A secret string that is never displayed, and is zeroized on drop.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Returns the secret.
    ///
    /// *Security*: never log it, and compare it only in constant time.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(***)")
    }
}

impl SettingValue for Secret {
    const EXPECTED: &'static str = "a secret of 16 to 4096 characters";
    const SECRET: bool = true;

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            if (16..=4096).contains(&text.len()) {
                Ok(Self(Zeroizing::new(text.to_owned())))
            } else {
                Err(ValueError::default())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_list(text: &str) -> Result<Vec<String>, ValueError> {
        Vec::from_toml(&Vec::<String>::text_to_toml(text), Path::new(""))
    }

    #[test]
    fn quoted_comma_does_not_split_item() {
        let group = "memberOf=cn=staff,ou=groups,dc=example,dc=edu";
        for (text, items) in [
            (format!("[\"{group}\"]"), &[group][..]),
            (format!("'[\"{group}\"]'"), &[group]),
            (format!("\"{group}\""), &[group]),
            (format!("[jane, '{group}']"), &["jane", group]),
            ("\"jane,o'brien\"".to_owned(), &["jane", "o'brien"]),
            ("\"role=a,role=b\"".to_owned(), &["role=a", "role=b"]),
            ("jane, ou=it,".to_owned(), &["jane", "ou=it"]),
        ] {
            assert_eq!(parse_list(&text).unwrap(), items, "{text}");
        }
    }

    #[test]
    fn ambiguous_list_is_rejected() {
        for text in [
            "memberOf=cn=staff,ou=groups",
            "[memberOf=cn=staff, OU=groups]",
            "memberOf=\"cn=staff,x=y\"",
            "[\"jane\", \"joe]",
        ] {
            let remedy = parse_list(text).unwrap_err().0.unwrap();
            assert!(remedy.contains("quotes"), "{text}");
        }
    }
}
