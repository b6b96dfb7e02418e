//! Reads each entry of a users file separately.
//!
//! A mistake affects only its own entry, so a user who is disabled or removed in the same edit still loses access. If
//! an entry cannot be parsed, its text is searched for the user name and for `disabled`.

use serde::Deserialize;
use toml::Spanned;

use castor_config::SESSION_ATTRIBUTES_MAX;
use castor_user::attributes::Attributes;
use castor_util::text::look_alike;

/// Most mistakes that are reported.
const MISTAKES_MAX: usize = 100;

/// The beginning of every password hash in a users file.
const HASH_BEGINS: &str = "$argon2";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    user: Vec<Written>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    name: Spanned<String>,
    password: Spanned<String>,
    #[serde(default)]
    attributes: toml::map::Map<String, toml::Value>,
    id: Option<String>,
    #[serde(default)]
    disabled: bool,
}

/// One user, as in the file.
pub(super) struct Entry {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) password_line: usize,
    pub(super) password: String,
    /// Or what is wrong with them.
    pub(super) attributes: Result<Attributes, String>,
    /// `disabled = true` is among the attributes.
    pub(super) has_misplaced_disabled: bool,
    pub(super) id: Option<String>,
    pub(super) disabled: bool,
}

/// A mistake and its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mistake {
    pub(super) line: usize,
    pub(super) says: String,
}

impl std::fmt::Display for Mistake {
    /// Leaves out values, because the text appears where personal data must not.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let says = match self.says.split_once("string \"") {
            // The hash may be the value of the wrong key.
            _ if self.says.contains(HASH_BEGINS) => {
                "a password hash is in the wrong place".to_owned()
            }
            Some((before, rest)) => {
                let after = rest.rsplit_once('"').map_or("", |(_, after)| after);
                format!("{before}a string{after}")
            }
            None => self.says.clone(),
        };
        write!(f, "line {}: {says}", self.line)
    }
}

/// The user of an entry that cannot be read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Spoilt {
    pub(super) name: String,
    /// The entry may disable the user.
    pub(super) disables: bool,
}

/// The content of a users file.
#[derive(Default)]
pub(super) struct Entries {
    pub(super) good: Vec<Entry>,
    pub(super) spoilt: Vec<Spoilt>,
    pub(super) mistakes: Vec<Mistake>,
    /// At least one entry cannot be read and does not show its user, or the file ends in the middle of its last line: it may be cut
    /// off there.
    pub(super) has_nameless: bool,
    /// The first line of the last entry, if the file ends before this entry is complete.
    pub(super) truncated_at: Option<usize>,
}

/// Reads every entry that can be read.
pub(super) fn read(text: &str) -> Entries {
    let mut entries = Entries::default();
    let mut may_be_missplit = false;
    // One entry at a time: the syntax tree of a whole file takes many times its size.
    let blocks = blocks(text);
    let last = blocks.len().saturating_sub(1);
    for (index, (line, block)) in blocks.into_iter().enumerate() {
        let Err(mistake) = entries.add(block, line) else {
            continue;
        };
        let is_incomplete = ["missing field", "unclosed"]
            .iter()
            .any(|says| mistake.says.starts_with(says));
        if index == last && (is_incomplete || !text.ends_with('\n')) {
            entries.truncated_at = Some(line);
        }
        if entries.mistakes.len() < MISTAKES_MAX {
            entries.mistakes.push(mistake);
        }
        let spoilt = spoilt(block);
        let is_named = |one: &Spoilt| !one.name.contains(char::REPLACEMENT_CHARACTER);
        entries.has_nameless |=
            entries.truncated_at.is_some() || !spoilt.as_ref().is_some_and(is_named);
        entries.spoilt.extend(spoilt);
        may_be_missplit |=
            block.contains("\"\"\"") || block.contains("'''") || !block.starts_with("[[user]]");
    }
    // A line of a multi-line string can look like a table, and a table of attributes can be written in unusual ways.
    let mut whole = Entries::default();
    if may_be_missplit && whole.add(text, 1).is_ok() {
        return whole;
    }
    entries
}

impl Entries {
    /// Adds all users of a part that starts at line `first`, or none of them.
    fn add(&mut self, text: &str, first: usize) -> Result<(), Mistake> {
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_of = |offset: usize| first + line_ends.partition_point(|end| *end < offset);
        if let Some(at) = text.find(char::REPLACEMENT_CHARACTER) {
            return Err(Mistake {
                line: line_of(at),
                says: "is not UTF-8: save the file as UTF-8".to_owned(),
            });
        }
        let document: Document = toml::from_str(text).map_err(|error| {
            let line = line_of(error.span().map_or(0, |span| span.start));
            let hint = look_alike(text.lines().nth(line - first).unwrap_or_default());
            let says = format!("{}{hint}", error.message().trim());
            Mistake { line, says }
        })?;
        self.good
            .extend(document.user.into_iter().map(|user| Entry {
                line: line_of(user.name.span().start),
                name: user.name.into_inner(),
                password_line: line_of(user.password.span().start),
                password: user.password.into_inner(),
                has_misplaced_disabled: user.attributes.get("disabled")
                    == Some(&toml::Value::Boolean(true)),
                attributes: attributes(user.attributes),
                id: user.id,
                disabled: user.disabled,
            }));
        Ok(())
    }
}

/// The attributes of a user, as written in a file.
fn attributes(table: toml::map::Map<String, toml::Value>) -> Result<Attributes, String> {
    let mut out = Vec::with_capacity(table.len());
    let mut bytes = 0;
    for (name, value) in table {
        if name.is_empty() {
            return Err("a name is empty".into());
        }
        let values = match value {
            toml::Value::Array(items) => items.iter().map(scalar).collect::<Option<Vec<_>>>(),
            one => scalar(&one).map(|text| vec![text]),
        };
        let values =
            values.ok_or_else(|| format!("{name} must be a string or a list of strings"))?;
        bytes += name.len() + values.iter().map(String::len).sum::<usize>();
        if bytes > SESSION_ATTRIBUTES_MAX {
            return Err(format!("more than {SESSION_ATTRIBUTES_MAX} bytes"));
        }
        out.push((name, values));
    }
    Ok(out)
}

fn scalar(value: &toml::Value) -> Option<String> {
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

/// Splits a text at each table that is not part of a user; each part comes with the number of its first line.
fn blocks(text: &str) -> Vec<(usize, &str)> {
    let mut blocks = Vec::new();
    let (mut begin, mut first, mut at) = (0, 1, 0);
    for (line, written) in (1..).zip(text.split_inclusive('\n')) {
        let header = written.trim_start();
        let is_part = header.trim_start_matches(['[', ' ']).starts_with("user.");
        if header.starts_with('[') && !is_part && at > begin {
            blocks.push((first, text.get(begin..at).unwrap_or_default()));
            (begin, first) = (at, line);
        }
        at += written.len();
    }
    blocks.push((first, text.get(begin..).unwrap_or_default()));
    blocks
}

/// Whether a value is another way to write `false`, by an author who does not know TOML.
fn says_no(value: &str) -> bool {
    let value = value.to_lowercase();
    // A truncated file can end within the word.
    ["no", "off", "0", "nein"].contains(&value.as_str())
        || !value.is_empty() && "false".starts_with(&value)
}

/// The user of an entry that cannot be read, if the text shows the name.
fn spoilt(block: &str) -> Option<Spoilt> {
    let value = |key: &str| {
        let mut lines = block.lines();
        lines.find_map(|line| {
            line.trim_start()
                .strip_prefix(key)?
                .trim_start()
                .strip_prefix('=')
        })
    };
    let bare = |text: &str| {
        let text = text.split('#').next().unwrap_or_default().trim();
        text.trim_matches(['"', '\'']).trim().to_owned()
    };
    Some(Spoilt {
        name: value("name").map(bare)?,
        disables: value("disabled").is_some_and(|value| !says_no(&bare(value))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str =
        "[[user]]\nname = \"a\"\npassword = \"x\"\n[user.attributes]\nmail = \"a@b\"\n";

    fn parsed(text: &str) -> (Vec<String>, Vec<(String, bool)>, Vec<String>) {
        let entries = read(text);
        let spoilt = entries.spoilt.into_iter().map(|s| (s.name, s.disables));
        (
            entries.good.into_iter().map(|entry| entry.name).collect(),
            spoilt.collect(),
            entries.mistakes.iter().map(ToString::to_string).collect(),
        )
    }

    #[test]
    fn a_mistake_costs_the_entry_in_which_it_is() {
        for (wrong, name, disables, says) in [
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
            let text = format!("{GOOD}[[user]]\n{wrong}{}", GOOD.replace("\"a\"", "\"c\""));
            let (good, spoilt, mistakes) = parsed(&text);
            assert_eq!(good, ["a", "c"], "{wrong}");
            let expected = name.map(|name| (name.to_owned(), disables));
            assert_eq!(spoilt, Vec::from_iter(expected), "{wrong}");
            assert!(
                mistakes.len() == 1 && mistakes[0].starts_with(says),
                "{wrong}: {mistakes:?}"
            );
        }
    }

    #[test]
    fn tables_of_others_cost_no_user() {
        let (good, spoilt, mistakes) = parsed(&format!("{GOOD}[users]\nb = 1\n"));
        assert_eq!(
            (good.len(), spoilt.len(), mistakes.len()),
            (1, 0, 1),
            "{mistakes:?}"
        );
        let (good, _, mistakes) = parsed(&format!("x = 1\n{GOOD}"));
        assert_eq!((good.len(), mistakes.len()), (1, 1), "{mistakes:?}");
    }

    #[test]
    fn values_are_not_repeated() {
        let text = "[[user]]\nname = \"a\"\npassword = \"x\"\ndisabled = \"Zoe\"\n";
        let says = parsed(text).2.join("");
        assert!(says.contains("a string") && !says.contains("Zoe"), "{says}");
    }

    #[test]
    fn a_multi_line_string_is_not_split() {
        let (good, _, mistakes) = parsed(&format!("{GOOD}note = \"\"\"\n[x]\n\"\"\"\n{GOOD}"));
        assert_eq!((good.len(), mistakes.len()), (2, 0), "{mistakes:?}");
    }

    #[test]
    fn lines_are_right_in_a_long_file() {
        let entries = read(&GOOD.repeat(20_000));
        assert_eq!(entries.good.last().unwrap().password_line, 99_998);
    }
}
