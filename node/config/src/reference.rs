//! Prints the configuration: every key, and every value in force.
//!
//! Made from the same table as the parser. It never prints a secret.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::redaction::{HIDDEN, redact_value};
use super::schema::{Change, KeySpec, Resolved};
use super::sections;
use super::source::Origin;
use castor_util::clock::stamp;

/// Sections whose URLs Castor gives to browsers or services, so that they have no secrets.
const PUBLISHED: [&str; 4] = ["federation.", "logout.", "saml.", "web."];

/// The reference as an annotated TOML file: every key with its default, commented out.
pub fn as_toml() -> String {
    let mut out = String::from(
        "# All settings with their defaults. Overrides: CASTOR_SECTION__KEY=value in the environment,\n\
         # then --set section.key=value.\n",
    );
    for section in sections() {
        let _ = write!(out, "\n# {}\n[{}]\n", plain(&section.doc), section.name);
        for key in &section.keys {
            for line in wrap(&plain(&key.doc), 96) {
                let _ = writeln!(out, "# {line}");
            }
            let _ = writeln!(out, "# {}", facts(key));
            let name = key.key.rsplit('.').next().unwrap_or_default();
            let value = key
                .default_toml
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default();
            let _ = writeln!(out, "#{}", format!("{name} = {value}").trim_end());
        }
    }
    out
}

/// The text with its links replaced by the words and the page, because a configuration file cannot
/// have links.
pub fn plain(text: &str) -> String {
    linked(text, |words, page| format!("{words} ({page})"))
}

/// The text with its links replaced by their words, for readers who do not have the pages.
pub fn words(text: &str) -> String {
    linked(text, |words, _| words.to_owned())
}

fn linked(text: &str, show: impl Fn(&str, &str) -> String) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, link)) = rest.split_once("](") {
        let (target, after) = link.split_once(')').unwrap_or((link, ""));
        let (words_before, words) = before.rsplit_once('[').unwrap_or(("", before));
        let page = target.split('#').next().unwrap_or_default();
        let page = match page.strip_prefix("../") {
            Some(beside) => format!("docs/{beside}"),
            None => format!("docs/reference/{page}"),
        };
        out.push_str(words_before);
        out.push_str(&show(words, &page));
        rest = after;
    }
    out + rest
}

/// The reference as a page.
pub fn as_markdown() -> String {
    let mut out = String::from(
        "# Configuration\n\nCastor reads one TOML file, `/etc/castor/castor.toml` unless `--config` names another \
         one.\n\n- An environment variable overrides the file: `CASTOR_HTTP__TLS__KEY` sets `http.tls.key`.\n  \
         Castor ignores variables without `__`.\n- `--set http.tls.key=value` overrides both.\n- In a variable and \
         in `--set`, commas separate the items of a list. An item with a comma needs quotes:\n  `--set 'console.admins=[\"memberOf=cn=staff,dc=example\"]'`.\n- Relative paths in the file start at the folder of the \
         file.\n- Castor refuses unknown settings.\n- A secret can be in a separate file: add `_file` to the name of the setting \
         and name the file (`ops.token_file`).\n\n`castor config check` finds mistakes without starting a node. \
         `castor config show` lists the effective\nvalues and their sources. A setting marked *reload* \
         takes effect when you save the file, or on\nSIGHUP; one marked *restart* needs a restart of the node. One marked *shared* can also be\n\
         [set once for the whole cluster](../operating/cluster.md#cluster-wide-settings).\n\n\
         `castor config reference --markdown` prints this page.\n",
    );
    for section in sections() {
        let _ = write!(out, "\n## [{}]\n\n{}\n\n", section.name, section.doc);
        out.push_str("| setting | meaning | default | range | change |\n|---|---|---|---|---|\n");
        for key in &section.keys {
            let default = match &key.default_toml {
                Some(value) => format!("`{value}`"),
                None => "unset".to_owned(),
            };
            let range = key
                .range
                .map(|(low, high)| format!("{low} to {high}"))
                .unwrap_or_default();
            let _ = writeln!(
                out,
                "| `{}` | {}<br>{} | {default} | {range} | {}{} |",
                key.key,
                escape(&key.doc),
                escape(key.expected),
                change(key.change),
                if key.shared { ", shared" } else { "" },
            );
        }
    }
    out
}

/// The values in force with their origins; secrets are shown as `***`.
pub fn show(resolved: &[Resolved]) -> String {
    let mut out = String::new();
    for item in resolved {
        let value = shown(item);
        let _ = writeln!(out, "{} = {value}  # {}", item.key, item.origin);
    }
    out
}

/// A key with its value in force, for programs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Shown {
    key: String,
    value: Value,
    origin: String,
    change: String,
    shared: bool,
    /// Who set it for the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    who: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    when: Option<String>,
}

impl Shown {
    /// Every key; secrets are hidden.
    pub fn all(resolved: &[Resolved]) -> Vec<Self> {
        resolved.iter().map(Self::of).collect()
    }

    fn of(item: &Resolved) -> Self {
        let value = serde_json::to_value(redact(item)).unwrap_or_default();
        let (who, when) = match &item.origin {
            Origin::Cluster { who, when } => (Some(who.clone()), Some(stamp(*when))),
            _ => (None, None),
        };
        Self {
            key: item.key.clone(),
            value,
            origin: item.origin.to_string(),
            change: change(item.change).to_owned(),
            shared: item.shared,
            who,
            when,
        }
    }

    /// One line of [`show`].
    pub fn line(&self) -> String {
        let value = match &self.value {
            Value::Null => "unset".to_owned(),
            Value::String(hidden) if hidden == HIDDEN => hidden.clone(),
            value => {
                toml::Value::try_from(value).map_or_else(|_| value.to_string(), |v| v.to_string())
            }
        };
        format!("{} = {value}  # {}\n", self.key, self.origin)
    }
}

fn shown(item: &Resolved) -> String {
    match redact(item) {
        Some(_) if item.secret => HIDDEN.to_owned(),
        Some(value) => value.to_string(),
        None => "unset".to_owned(),
    }
}

/// The value of a setting without its secrets.
fn redact(item: &Resolved) -> Option<toml::Value> {
    let value = item.value.as_ref()?;
    Some(if item.secret {
        HIDDEN.into()
    } else if PUBLISHED
        .iter()
        .any(|section| item.key.starts_with(section))
    {
        value.clone()
    } else {
        redact_value(value)
    })
}

fn facts(key: &KeySpec) -> String {
    let range = key
        .range
        .map(|(low, high)| format!("; {low} to {high}"))
        .unwrap_or_default();
    let shared = match key.shared {
        true => "; can be shared",
        false => "",
    };
    let change = change(key.change);
    format!("{}{range}; {change}{shared}.", capital(key.expected))
}

fn change(change: Change) -> &'static str {
    match change {
        Change::Reload => "reload",
        Change::Restart => "restart",
    }
}

fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars
        .next()
        .map(|first| first.to_uppercase().chain(chars).collect())
        .unwrap_or_default()
}

fn escape(text: &str) -> String {
    text.replace('|', "\\|")
}

fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
