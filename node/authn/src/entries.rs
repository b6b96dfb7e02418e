//! Parses each entry of a users file separately.
//!
//! An error affects only its own entry, so a user who is disabled or removed in the same edit still
//! loses access. If an entry cannot be parsed, its text is searched for the user name and for
//! `disabled`.

use serde::Deserialize;
use toml::Spanned;

use castor_config::MAX_SESSION_ATTRIBUTE_BYTES;
use castor_user::attributes::Attributes;
use castor_util::text::look_alike_hint;

const MAX_REPORTED_ERRORS: usize = 100;

const HASH_PREFIX: &str = "$argon2";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawUsersFile {
    #[serde(default)]
    user: Vec<RawUser>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawUser {
    name: Spanned<String>,
    password: Spanned<String>,
    #[serde(default)]
    attributes: toml::map::Map<String, toml::Value>,
    id: Option<String>,
    #[serde(default)]
    disabled: bool,
}

/// A syntactically valid `[[user]]` table.
pub(super) struct UserEntry {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) password_line: usize,
    pub(super) password: String,
    pub(super) attributes: Result<Attributes, UserAttributeError>,
    /// `disabled = true` is among the attributes.
    pub(super) has_misplaced_disabled: bool,
    pub(super) id: Option<String>,
    pub(super) disabled: bool,
}

/// Why the attributes of an entry are invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum UserAttributeError {
    #[error("a name is empty")]
    EmptyName,
    #[error("{0} must be a string or a list of strings")]
    InvalidValue(String),
    #[error("more than {MAX_SESSION_ATTRIBUTE_BYTES} bytes")]
    TooLarge,
}

/// An error in a users file, with its line number.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub struct UserEntryError {
    pub(super) line: usize,
    pub(super) message: String,
}

/// Omits values, like `Display`.
impl std::fmt::Debug for UserEntryError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UserEntryError({self})")
    }
}

impl std::fmt::Display for UserEntryError {
    /// Omits values, because the message appears in places that must not contain personal data.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let message = match self.message.split_once("string \"") {
            // The hash may be the value of the wrong key.
            _ if self.message.contains(HASH_PREFIX) => {
                "a password hash is in the wrong place".to_owned()
            }
            Some((before, rest)) => {
                let after = rest.rsplit_once('"').map_or("", |(_, after)| after);
                format!("{before}a string{after}")
            }
            None => self.message.clone(),
        };
        write!(f, "line {}: {message}", self.line)
    }
}

/// What can be recovered from an entry that does not parse.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidEntry {
    pub(super) name: String,
    /// Whether the entry appears to set `disabled`.
    pub(super) may_disable: bool,
}

/// The content of a users file.
#[derive(Default)]
pub(super) struct ParsedEntries {
    pub(super) valid: Vec<UserEntry>,
    pub(super) invalid: Vec<InvalidEntry>,
    pub(super) errors: Vec<UserEntryError>,
    /// Whether an invalid entry has no recognizable user name, or the file may be truncated.
    pub(super) has_unidentified: bool,
    /// The first line of the last entry, if the file ends before this entry is complete.
    pub(super) truncated_at: Option<usize>,
}

pub(super) fn parse_entries(text: &str) -> ParsedEntries {
    let mut entries = ParsedEntries::default();
    let mut may_be_split_wrongly = false;
    // Parse one entry at a time, because the syntax tree of a whole file takes many times its size.
    let blocks = split_blocks(text);
    let last = blocks.len().saturating_sub(1);
    for (index, (line, block)) in blocks.into_iter().enumerate() {
        let Err(error) = entries.parse_block(block, line) else {
            continue;
        };
        let is_incomplete = ["missing field", "unclosed"]
            .iter()
            .any(|prefix| error.message.starts_with(prefix));
        if index == last && (is_incomplete || !text.ends_with('\n')) {
            entries.truncated_at = Some(line);
        }
        if entries.errors.len() < MAX_REPORTED_ERRORS {
            entries.errors.push(error);
        }
        let invalid = identify_invalid_entry(block);
        let is_named = |entry: &InvalidEntry| !entry.name.contains(char::REPLACEMENT_CHARACTER);
        entries.has_unidentified |=
            entries.truncated_at.is_some() || !invalid.as_ref().is_some_and(is_named);
        entries.invalid.extend(invalid);
        may_be_split_wrongly |=
            block.contains("\"\"\"") || block.contains("'''") || !block.starts_with("[[user]]");
    }
    // The split can be wrong: a line in a multi-line string can look like a table header, and an
    // attributes table can have unusual syntax.
    let mut whole = ParsedEntries::default();
    if may_be_split_wrongly && whole.parse_block(text, 1).is_ok() {
        return whole;
    }
    entries
}

impl ParsedEntries {
    /// Adds either all users in a block or none.
    fn parse_block(&mut self, text: &str, first_line: usize) -> Result<(), UserEntryError> {
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_of = |offset: usize| first_line + line_ends.partition_point(|end| *end < offset);
        if let Some(at) = text.find(char::REPLACEMENT_CHARACTER) {
            return Err(UserEntryError {
                line: line_of(at),
                message: "is not UTF-8: save the file as UTF-8".to_owned(),
            });
        }
        let document: RawUsersFile = toml::from_str(text).map_err(|error| {
            let line = line_of(error.span().map_or(0, |span| span.start));
            let hint = look_alike_hint(text.lines().nth(line - first_line).unwrap_or_default());
            let message = format!("{}{hint}", error.message().trim());
            UserEntryError { line, message }
        })?;
        self.valid
            .extend(document.user.into_iter().map(|user| UserEntry {
                line: line_of(user.name.span().start),
                name: user.name.into_inner(),
                password_line: line_of(user.password.span().start),
                password: user.password.into_inner(),
                has_misplaced_disabled: user.attributes.get("disabled")
                    == Some(&toml::Value::Boolean(true)),
                attributes: parse_attributes(user.attributes),
                id: user.id,
                disabled: user.disabled,
            }));
        Ok(())
    }
}

fn parse_attributes(
    table: toml::map::Map<String, toml::Value>,
) -> Result<Attributes, UserAttributeError> {
    let mut attributes = Vec::with_capacity(table.len());
    let mut bytes = 0;
    for (name, value) in table {
        if name.is_empty() {
            return Err(UserAttributeError::EmptyName);
        }
        let values = match value {
            toml::Value::Array(items) => items
                .iter()
                .map(scalar_to_string)
                .collect::<Option<Vec<_>>>(),
            value => scalar_to_string(&value).map(|text| vec![text]),
        };
        let values = values.ok_or_else(|| UserAttributeError::InvalidValue(name.clone()))?;
        bytes += name.len() + values.iter().map(String::len).sum::<usize>();
        if bytes > MAX_SESSION_ATTRIBUTE_BYTES {
            return Err(UserAttributeError::TooLarge);
        }
        attributes.push((name, values));
    }
    Ok(attributes)
}

fn scalar_to_string(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(flag.to_string()),
        toml::Value::Float(_)
        | toml::Value::Datetime(_)
        | toml::Value::Array(_)
        | toml::Value::Table(_) => None,
    }
}

/// Splits the text before each table that is not a user's subtable. Returns each block with the
/// number of its first line.
fn split_blocks(text: &str) -> Vec<(usize, &str)> {
    let mut blocks = Vec::new();
    let (mut start, mut first_line, mut offset) = (0, 1, 0);
    for (line, content) in (1..).zip(text.split_inclusive('\n')) {
        let header = content.trim_start();
        let is_subtable = header.trim_start_matches(['[', ' ']).starts_with("user.");
        if header.starts_with('[') && !is_subtable && offset > start {
            blocks.push((first_line, text.get(start..offset).unwrap_or_default()));
            (start, first_line) = (offset, line);
        }
        offset += content.len();
    }
    blocks.push((first_line, text.get(start..).unwrap_or_default()));
    blocks
}

/// Returns whether a value is meant as `false`, even if it is not valid TOML.
fn is_falsy(value: &str) -> bool {
    let value = value.to_lowercase();
    // A truncated file can end within the word.
    ["no", "off", "0", "nein"].contains(&value.as_str())
        || !value.is_empty() && "false".starts_with(&value)
}

/// Scans an unparsable entry for its user name and `disabled`.
fn identify_invalid_entry(block: &str) -> Option<InvalidEntry> {
    let value = |key: &str| {
        let mut lines = block.lines();
        lines.find_map(|line| {
            line.trim_start()
                .strip_prefix(key)?
                .trim_start()
                .strip_prefix('=')
        })
    };
    let unquote = |text: &str| {
        let text = text.split('#').next().unwrap_or_default().trim();
        text.trim_matches(['"', '\'']).trim().to_owned()
    };
    Some(InvalidEntry {
        name: value("name").map(unquote)?,
        may_disable: value("disabled").is_some_and(|value| !is_falsy(&unquote(value))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID_ENTRY: &str =
        "[[user]]\nname = \"a\"\npassword = \"x\"\n[user.attributes]\nmail = \"a@b\"\n";

    fn summarize(text: &str) -> (Vec<String>, Vec<(String, bool)>, Vec<String>) {
        let entries = parse_entries(text);
        let invalid = entries.invalid.into_iter().map(|s| (s.name, s.may_disable));
        (
            entries.valid.into_iter().map(|entry| entry.name).collect(),
            invalid.collect(),
            entries.errors.iter().map(ToString::to_string).collect(),
        )
    }

    #[test]
    fn error_affects_only_its_entry() {
        for (broken, name, disables, prefix) in [
            (
                "name = \"b\npassword = \"x\"\n",
                Some("b"),
                false,
                "line 7: ",
            ),
            (
                "name = \"b\"\npassword = \"x\"\ndisabled = yes\n",
                Some("b"),
                true,
                "line 9: ",
            ),
            (
                "name = \"b\"\npassword = \"x\"\ndisabled = false\nx = 1\n",
                Some("b"),
                false,
                "line ",
            ),
            (
                "name = 'b' # x\npassword = \"\"\"\n",
                Some("b"),
                false,
                "line ",
            ),
            ("nome = \"b\"\n", None, false, "line "),
            (
                "name = \"b\"\npassword = \"x\"\nname = \"b\"\n",
                Some("b"),
                false,
                "line 9: ",
            ),
            (
                "name = \"b\u{fffd}\"\npassword = \"x\"\n",
                Some("b\u{fffd}"),
                false,
                "line 7: is not UTF-8",
            ),
        ] {
            let text = format!(
                "{VALID_ENTRY}[[user]]\n{broken}{}",
                VALID_ENTRY.replace("\"a\"", "\"c\"")
            );
            let (valid, invalid, errors) = summarize(&text);
            assert_eq!(valid, ["a", "c"], "{broken}");
            let expected = name.map(|name| (name.to_owned(), disables));
            assert_eq!(invalid, Vec::from_iter(expected), "{broken}");
            assert!(
                errors.len() == 1 && errors[0].starts_with(prefix),
                "{broken}: {errors:?}"
            );
        }
    }

    #[test]
    fn unknown_tables_do_not_affect_users() {
        let (valid, invalid, errors) = summarize(&format!("{VALID_ENTRY}[users]\nb = 1\n"));
        assert_eq!(
            (valid.len(), invalid.len(), errors.len()),
            (1, 0, 1),
            "{errors:?}"
        );
        let (valid, _, errors) = summarize(&format!("x = 1\n{VALID_ENTRY}"));
        assert_eq!((valid.len(), errors.len()), (1, 1), "{errors:?}");
    }

    #[test]
    fn errors_do_not_quote_values() {
        let text = "[[user]]\nname = \"a\"\npassword = \"x\"\ndisabled = \"Zoe\"\n";
        let message = summarize(text).2.join("");
        assert!(
            message.contains("a string") && !message.contains("Zoe"),
            "{message}"
        );
    }

    #[test]
    fn multi_line_string_is_not_split() {
        let (valid, _, errors) = summarize(&format!(
            "{VALID_ENTRY}note = \"\"\"\n[x]\n\"\"\"\n{VALID_ENTRY}"
        ));
        assert_eq!((valid.len(), errors.len()), (2, 0), "{errors:?}");
    }

    #[test]
    fn line_numbers_are_correct_in_large_file() {
        let entries = parse_entries(&VALID_ENTRY.repeat(20_000));
        assert_eq!(entries.valid.last().unwrap().password_line, 99_998);
    }
}
