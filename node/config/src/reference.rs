//! Renders the configuration reference and the effective settings.
//!
//! The output is generated from the same schema as the parser. Secrets are never printed.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::redaction::{REDACTED, is_public, redact_value};
use super::renames::display_name;
use super::schema::{ReloadBehavior, ResolvedSetting, SettingSpec};
use super::sections;
use super::source::SettingOrigin;
use castor_util::clock::format_timestamp;

/// Renders the reference as an annotated TOML file, with every default commented out.
pub fn render_toml() -> String {
    let mut out = String::from(
        "# All settings with their defaults. Overrides: CASTOR_SECTION__KEY=value in the environment,\n\
         # then --set section.key=value.\n",
    );
    for section in sections() {
        let _ = write!(
            out,
            "\n# {}\n[{}]\n",
            expand_links(&section.doc),
            section.name
        );
        for key in &section.keys {
            for line in wrap(&expand_links(&key.doc), 96) {
                let _ = writeln!(out, "# {line}");
            }
            let _ = writeln!(out, "# {}", format_constraints(key));
            let name = display_name(&key.key)
                .rsplit('.')
                .next()
                .unwrap_or_default();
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

/// Replaces each Markdown link with its label and the path of the page, for use in plain text.
pub fn expand_links(text: &str) -> String {
    replace_links(text, |label, page| format!("{label} ({page})"))
}

/// Replaces each Markdown link with its label, for readers who do not have the manual.
pub fn strip_links(text: &str) -> String {
    replace_links(text, |label, _| label.to_owned())
}

fn replace_links(text: &str, render: impl Fn(&str, &str) -> String) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, link)) = rest.split_once("](") {
        let (target, after) = link.split_once(')').unwrap_or((link, ""));
        let (prefix, label) = before.rsplit_once('[').unwrap_or(("", before));
        let page = target.split('#').next().unwrap_or_default();
        let page = match page.strip_prefix("../") {
            Some(path) => format!("docs/{path}"),
            None => format!("docs/reference/{page}"),
        };
        out.push_str(prefix);
        out.push_str(&render(label, &page));
        rest = after;
    }
    out + rest
}

/// Renders the reference as a page of the manual.
pub fn render_markdown() -> String {
    let mut out = String::from(
        "# Configuration\n\nCastor reads one TOML file, `/etc/castor/castor.toml` unless `--config` names another \
         one.\n\n- An environment variable overrides the file: `CASTOR_HTTP__TLS__KEY` sets `http.tls.key`.\n  \
         Castor ignores variables without `__`.\n- `--set http.tls.key=value` overrides both.\n- In a variable and \
         in `--set`, commas separate the items of a list. An item with a comma needs quotes:\n  `--set 'console.admins=[\"memberOf=cn=staff,dc=example\"]'`.\n- Relative paths in the file start at the folder of the \
         file.\n- Castor refuses unknown settings.\n- The former name of a setting still works, and JSON output uses it. Older releases know only that name, so keep it in \
         files\n  while you may need a rollback.\n- A secret can be in a separate file: add `_file` to the name of the setting \
         and name the file (`ops.token_file`).\n\n`castor config check` finds errors without starting a node. \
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
            let former_name = if display_name(&key.key) == key.key {
                String::new()
            } else {
                format!(" Former name: `{}`.", key.key)
            };
            let range = key
                .range
                .map(|(low, high)| format!("{low} to {high}"))
                .unwrap_or_default();
            let _ = writeln!(
                out,
                "| `{}` | {}{former_name}<br>{} | {default} | {range} | {}{} |",
                display_name(&key.key),
                escape_table_cell(&key.doc),
                escape_table_cell(key.expected),
                reload_label(key.reload_behavior),
                if key.shareable { ", shared" } else { "" },
            );
        }
    }
    out
}

/// Renders the effective values with their origins. Secrets appear as `***`.
pub fn render_effective(resolved: &[ResolvedSetting]) -> String {
    let mut out = String::new();
    for setting in resolved {
        let value = format_value(setting);
        let _ = writeln!(
            out,
            "{} = {value}  # {}",
            display_name(&setting.key),
            setting.origin
        );
    }
    out
}

/// A setting and its effective value, as the API returns it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EffectiveSetting {
    key: String,
    value: Value,
    origin: String,
    change: String,
    shared: bool,
    /// The operator or API client that set it cluster-wide.
    #[serde(rename = "who", skip_serializing_if = "Option::is_none")]
    changed_by: Option<String>,
    #[serde(rename = "when", skip_serializing_if = "Option::is_none")]
    changed_at: Option<String>,
}

impl EffectiveSetting {
    /// Converts all settings, redacting secrets.
    pub fn list(resolved: &[ResolvedSetting]) -> Vec<Self> {
        resolved.iter().map(Self::from_resolved).collect()
    }

    fn from_resolved(setting: &ResolvedSetting) -> Self {
        let value = serde_json::to_value(redact(setting)).unwrap_or_default();
        let (changed_by, changed_at) = match &setting.origin {
            SettingOrigin::Cluster {
                changed_by,
                changed_at,
            } => (
                Some(changed_by.clone()),
                Some(format_timestamp(*changed_at)),
            ),
            _ => (None, None),
        };
        Self {
            key: setting.key.clone(),
            value,
            origin: setting.origin.to_string(),
            change: reload_label(setting.reload_behavior).to_owned(),
            shared: setting.shareable,
            changed_by,
            changed_at,
        }
    }

    /// Formats the setting as one line of [`render_effective`].
    pub fn format_line(&self) -> String {
        let value = match &self.value {
            Value::Null => "unset".to_owned(),
            Value::String(text) if text == REDACTED => text.clone(),
            value => {
                toml::Value::try_from(value).map_or_else(|_| value.to_string(), |v| v.to_string())
            }
        };
        format!("{} = {value}  # {}\n", display_name(&self.key), self.origin)
    }
}

fn format_value(setting: &ResolvedSetting) -> String {
    match redact(setting) {
        Some(_) if setting.secret => REDACTED.to_owned(),
        Some(value) => value.to_string(),
        None => "unset".to_owned(),
    }
}

fn redact(setting: &ResolvedSetting) -> Option<toml::Value> {
    let value = setting.value.as_ref()?;
    Some(if setting.secret {
        REDACTED.into()
    } else if is_public(&setting.key) {
        value.clone()
    } else {
        redact_value(value)
    })
}

fn format_constraints(key: &SettingSpec) -> String {
    let range = key
        .range
        .map(|(low, high)| format!("; {low} to {high}"))
        .unwrap_or_default();
    let shared = if key.shareable { "; can be shared" } else { "" };
    let change = reload_label(key.reload_behavior);
    format!("{}{range}; {change}{shared}.", capitalize(key.expected))
}

fn reload_label(change: ReloadBehavior) -> &'static str {
    match change {
        ReloadBehavior::Reload => "reload",
        ReloadBehavior::Restart => "restart",
    }
}

fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    chars
        .next()
        .map(|first| first.to_uppercase().chain(chars).collect())
        .unwrap_or_default()
}

fn escape_table_cell(text: &str) -> String {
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
