//! Imports each provider in `cas.authn.pac4j.*` as an `[[authn.upstream]]` table.
//!
//! Everything that the IdP or the services depend on is preserved: name, callback URL, entity id,
//! key and user names. An incomplete table is written as a comment, most often because the operator
//! must choose how its users map to accounts. Secrets are never copied.

mod kinds;
mod oidc;
mod saml;
mod user_mapping;

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::convert::{ImportStatus, PropertyOutcome};
use super::group::PropertyGroup;
use super::properties::{Placeholders, Property};
use super::rule::{Rule, Rules, TRUE_VALUES};
use super::values;
use castor_config::upstream::{UpstreamConfigs, is_secure_url};
use castor_config::value::SettingValue as _;
use castor_url::Url;
use kinds::Pac4jClientKind;
use user_mapping::UserMapping;

pub(super) const SETTING: &str = "authn.upstream";
const PREFIX: &str = "cas.authn.pac4j.";

const MAX_CLOCK_SKEW_MS: u64 = 300_000;

const NO_EQUIVALENT_NOTE: &str = "has no equivalent: see docs/operating/upstream.md";
const ATTRIBUTES_NOTE: &str = "Apereo CAS accepts all attributes from an IdP, but Castor only those listed in `attributes`. \
     Run `castor accounts test --upstream NAME`, and add those that services need and local \
     accounts lack";

const COMMON_RULES: Rules = &[
    (
        &["enabled"],
        Rule::ManualUnless(
            TRUE_VALUES,
            "users can now log in at this IdP: remove its table if it is disabled",
        ),
    ),
    (
        &["cssclass"],
        Rule::Dropped("set logo to show an image beside the title"),
    ),
    (
        &["autoredirect"],
        Rule::DroppedUnless(
            &["none", "false"],
            "set automatic to redirect users to the IdP",
        ),
    ),
    (
        &["principalattributeid", "principalidattribute"],
        Rule::Internal("another property determines the user name"),
    ),
];

#[derive(Debug, Default)]
pub(super) struct ImportedIdps {
    /// The tables that are complete.
    pub(super) tables: Vec<Value>,
    /// The incomplete tables, as TOML text preceded by the reason.
    pub(super) incomplete: Vec<String>,
    /// Decisions about a whole IdP rather than one property.
    pub(super) decisions: Vec<PropertyOutcome>,
    /// Commands that the operator has to run.
    pub(super) commands: Vec<String>,
}

/// An IdP whose properties are being converted.
struct IdpDraft {
    kind: Pac4jClientKind,
    name: String,
    group: PropertyGroup,
    table: Table,
    /// Alternatives for the operator, appended to a table that is commented out.
    choices: Vec<String>,
    /// The same alternatives as sentences for the report.
    choices_summary: String,
    decisions: Vec<String>,
    commands: Vec<String>,
}

/// Converts all IdPs, and records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    public_url: Option<&str>,
    has_accounts: bool,
    outcomes: &mut [PropertyOutcome],
) -> ImportedIdps {
    let mut groups: BTreeMap<(Pac4jClientKind, usize), PropertyGroup> = BTreeMap::new();
    for property in properties {
        let canonical = property.canonical();
        if let Some((kind, index, field)) = canonical
            .strip_prefix(PREFIX)
            .and_then(Pac4jClientKind::split_property)
        {
            let group = groups.entry((kind, index)).or_default();
            group.add(field, property, placeholders);
        }
    }
    let mut active = kinds::select_active(groups, outcomes);
    active.sort_by_key(|(.., group)| group.first_line());
    let kinds = active.iter().map(|(kind, ..)| *kind).collect();
    let mut user_mapping = UserMapping::new(properties, placeholders, kinds);
    user_mapping.has_accounts |= has_accounts;
    let mut imported = ImportedIdps::default();
    for (kind, index, mut group) in active {
        if let Some(reason) = kind.unsupported_reason() {
            group.apply_rules(kinds::UNSUPPORTED_IDP_RULES);
            group.write_outcomes(
                &ImportStatus::NotSupported { security: true },
                reason,
                outcomes,
            );
            continue;
        }
        let mut provider = IdpDraft::new(kind, index, group);
        provider.read(public_url);
        user_mapping.apply(&mut provider);
        provider.finish(&mut imported, outcomes);
    }
    user_mapping.write_outcomes(outcomes);
    imported
}

/// Renders a table in the style of the manual. It uses dotted keys rather than subtables, so that a
/// line appended by the operator still belongs to the table.
pub(super) fn render_table(table: &Table) -> String {
    let mut entries: Vec<(&String, &Value)> = table.iter().collect();
    let is_protocol = |key: &str| ["oidc", "github", "saml", "cas"].contains(&key);
    entries.sort_by_key(|(key, _)| (*key != "name", *key != "title", !is_protocol(key)));
    let mut text = format!("[[{SETTING}]]\n");
    for (key, value) in entries {
        match value.as_table().filter(|_| is_protocol(key)) {
            Some(subtable) => text.extend(
                subtable
                    .iter()
                    .map(|(subkey, subvalue)| format!("{key}.{subkey} = {subvalue}\n")),
            ),
            None => text.push_str(&format!("{key} = {value}\n")),
        }
    }
    text
}

/// Returns the loader's error for these tables, if any.
fn validation_error(tables: Vec<Value>) -> Option<String> {
    let parsed = UpstreamConfigs::from_toml(&Value::Array(tables), "".as_ref());
    let message = parsed.err()?.0.unwrap_or_default();
    // Strip the provider's name, which the report already shows.
    let rest = message.strip_prefix("provider \"");
    let rest = rest.and_then(|rest| rest.split_once("\": "));
    Some(
        rest.map_or(message.as_str(), |(_, reason)| reason)
            .to_owned(),
    )
}

impl IdpDraft {
    fn new(kind: Pac4jClientKind, index: usize, mut group: PropertyGroup) -> Self {
        let name = group.value("clientname");
        let mut provider = Self {
            kind,
            name: name.unwrap_or_else(|| kind.default_name(index)),
            group,
            table: Table::new(),
            choices: Vec::new(),
            choices_summary: String::new(),
            decisions: Vec::new(),
            commands: Vec::new(),
        };
        provider.set("name", provider.name.clone(), &["clientname"]);
        provider
    }

    /// Sets a key such as `oidc.issuer`, and marks the non-empty `fields` as mapped to it.
    fn set(&mut self, key: &str, value: impl Into<Value>, fields: &[&str]) {
        let value = value.into();
        for field in fields {
            if self.group.peek(field).is_some_and(|text| !text.is_empty()) {
                self.group.mark_mapped(field, SETTING, key, &value);
            }
        }
        match key.split_once('.') {
            Some((protocol, key)) => {
                let subtable = self.table.entry(protocol).or_insert(Table::new().into());
                if let Some(subtable) = subtable.as_table_mut() {
                    subtable.insert(key.to_owned(), value);
                }
            }
            None => drop(self.table.insert(key.to_owned(), value)),
        }
    }

    /// Sets a key to the value of a field, if that has one.
    fn copy_field(&mut self, field: &str, key: &str) {
        if let Some(value) = self.group.value(field) {
            self.set(key, value, &[field]);
        }
    }

    fn flag_for_review(&mut self, field: &str, reason: impl Into<String>) {
        let status = ImportStatus::NeedsReview(vec![(SETTING, self.name.clone().into())]);
        self.group.record(field, status, reason);
    }

    fn add_blocker(&mut self, reason: impl Into<String>) {
        self.group.blockers.push(reason.into());
    }

    /// Returns a path under `/etc/castor` that is named after this IdP.
    fn file_path(&self, suffix: &str) -> String {
        let sanitize = |c: char| {
            if c.is_alphanumeric() || "-_.".contains(c) {
                c
            } else {
                '+'
            }
        };
        let name: String = self.name.chars().map(sanitize).collect();
        format!("/etc/castor/{name}{suffix}")
    }

    /// Returns the value of a URL field. A URL with credentials is rejected, so that it is never
    /// printed.
    fn url_field(&mut self, field: &str) -> Option<String> {
        let url = self.group.value(field)?;
        // Not `user_info`: the password may contain a character that ends the authority.
        let authority = Url::parse(&url).and_then(|url| url.without_scheme().split('/').next());
        if authority.is_some_and(|authority| authority.contains('@')) {
            let reason = "has a user name or password in the URL, which Castor does not send: remove them \
                 from the URL";
            self.group.mark_manual(field, reason);
            return None;
        }
        if url.starts_with("http://") && !is_secure_url(&url) {
            self.decisions.push(format!(
                "plain http is refused for {:?}, because an attacker on the network could log in \
                 as any user: use an https URL",
                self.name
            ));
        }
        Some(url)
    }

    fn read(&mut self, public_url: Option<&str>) {
        // Reading the flag blocks the import if it is unreadable, because the IdP might be
        // disabled.
        self.group.value("enabled");
        self.copy_field("displayname", "title");
        for field in ["autoredirecttype", "autoredirect"] {
            let value = self.group.value(field).unwrap_or_default();
            if ["server", "client", "true"].contains(&value.to_ascii_lowercase().as_str()) {
                self.set("automatic", true, &[field]);
            }
        }
        // Apereo CAS always sends the browser to the provider's logout.
        self.set("sign_out", "always", &[]);
        match self.kind {
            Pac4jClientKind::Saml => self.read_saml(),
            Pac4jClientKind::Cas => self.read_cas(),
            Pac4jClientKind::GitHub => self.read_github(),
            _ => self.read_oidc(),
        }
        match public_url {
            Some(url) => self.read_callback_url(&format!("{}/login", url.trim_end_matches('/'))),
            None => {
                self.read_callback_url("PUBLIC-URL/login");
                self.add_blocker("set http.public_url, to which the IdP redirects users");
            }
        }
    }

    /// Preserves the callback URL, if Castor can serve it.
    fn read_callback_url(&mut self, login_url: &str) {
        const FIELDS: [&str; 2] = ["callbackurl", "callbackurltype"];
        let name = self.name.replace(' ', "%20");
        let path = |base: &str| format!("{}/{name}", base.trim_end_matches('/'));
        let query = |base: &str| format!("{base}?client_name={name}");
        let [base, style] = FIELDS.map(|field| self.group.value(field));
        let base = base.unwrap_or_else(|| login_url.to_owned());
        let by_path = matches!(self.kind, Pac4jClientKind::Generic | Pac4jClientKind::Cas);
        let style = style.map(|style| super::properties::canonical(&style));
        let old_url = match style.as_deref() {
            Some("none") => base,
            Some("pathparameter") => path(&base),
            None if by_path => path(&base),
            _ if base.contains("client_name=") => base,
            _ => query(&base),
        };
        let (return_by, new_url) =
            if old_url == path(login_url) || (by_path && old_url != query(login_url)) {
                ("path", path(login_url))
            } else {
                ("query", query(login_url))
            };
        self.set("return_by", return_by, &FIELDS);
        let register = format!("register {new_url} as the callback URL at the IdP");
        if !self.group.has("clientname") {
            self.decisions.push(format!(
                "without client-name, Apereo CAS generates a name, since version 6 a new one at \
                 each start. Castor uses {:?}: {register}",
                self.name
            ));
        } else if old_url != new_url {
            for field in FIELDS {
                let reason = format!("Castor does not serve this callback URL: {register}");
                self.group.mark_manual(field, reason);
            }
        }
    }

    fn read_clock_skew(&mut self, field: &str) {
        let Some(value) = self.group.value(field) else {
            return;
        };
        let Ok(ms) = values::parse_duration_ms(&value, 1_000) else {
            let reason = "is not a duration: set clock_skew, at most \"5m\"";
            return self.group.mark_manual(field, reason);
        };
        self.set(
            "clock_skew",
            values::format_duration(ms.min(MAX_CLOCK_SKEW_MS)),
            &[field],
        );
        if ms > MAX_CLOCK_SKEW_MS {
            let reason = "clock_skew = \"5m\", the maximum: check that both clocks are right";
            self.flag_for_review(field, reason);
        }
    }

    /// Converts a list of `remote->local` attribute mappings.
    fn read_attributes(&mut self, prefix: &str) {
        let mut mappings = Table::new();
        for field in self.group.names_with_prefix(prefix) {
            let Some(value) = self.group.value(&field) else {
                continue;
            };
            let pair = |item: &str| {
                let (remote, local) = item.split_once("->").unwrap_or((item, item));
                let (remote, local) = (remote.trim(), local.trim());
                let is_complete = !remote.is_empty() && !local.is_empty();
                is_complete.then(|| (remote.to_owned(), Value::from(local)))
            };
            let pairs: Option<Table> = value.split(',').map(pair).collect();
            match pairs.filter(|_| !field.contains('.')) {
                Some(pairs) => {
                    mappings.extend(pairs.clone());
                    self.group
                        .mark_mapped(&field, SETTING, "attributes", &pairs.into());
                }
                None => {
                    let reason =
                        "is not of the form theirs->ours: write both names into attributes";
                    self.group.mark_manual(&field, reason);
                }
            }
        }
        if !mappings.is_empty() {
            self.set("attributes", mappings, &[]);
        }
    }

    fn read_cas(&mut self) {
        if let Some(url) = self.url_field("loginurl") {
            let url = url.trim_end_matches('/');
            let url = url.strip_suffix("/login").unwrap_or(url);
            self.set("cas.url", url, &["loginurl"]);
        }
        let protocol = self.group.value("protocol");
        let protocol = protocol.as_deref().unwrap_or("CAS20");
        let version = if protocol.starts_with("CAS20") { 2 } else { 3 };
        self.set("cas.version", version, &["protocol"]);
        if version == 3 && !protocol.starts_with("CAS30") {
            let reason = "cas.version = 3, because Castor supports only CAS 2 and 3 with an external IdP: \
                 set 2 if it has no /p3/serviceValidate";
            self.flag_for_review("protocol", reason);
        }
    }

    /// Adds the table to `imported`, as text if it is incomplete, and records the results of its
    /// properties.
    fn finish(mut self, imported: &mut ImportedIdps, outcomes: &mut [PropertyOutcome]) {
        let mut tables = imported.tables.clone();
        tables.push(user_mapping::with_dummy_user_mapping(&self.table).into());
        if let Some(reason) = validation_error(tables) {
            self.group.blockers.insert(0, reason);
        }
        if self.group.blockers.is_empty() {
            imported.tables.push(self.table.into());
        } else {
            let (name, reason) = (&self.name, self.group.blockers.join("; "));
            let message = format!(
                "{name:?} is commented out in castor.toml: {reason}{}",
                self.choices_summary
            );
            self.group.revoke_mappings(&message);
            self.decisions.insert(0, message);
            let choices = self.choices.iter().map(|line| format!("# {line}\n"));
            let (table, choices) = (render_table(&self.table), choices.collect::<String>());
            imported
                .incomplete
                .push(format!("{reason}\n{table}{choices}"));
        }
        self.decisions.push(ATTRIBUTES_NOTE.to_owned());
        let (line, name) = (self.group.first_line(), self.group.name());
        imported
            .decisions
            .extend(self.decisions.into_iter().map(|note| PropertyOutcome {
                line,
                name: name.clone(),
                status: ImportStatus::NotSupported { security: true },
                note,
            }));
        imported.commands.extend(self.commands);
        self.group.apply_rules(COMMON_RULES);
        self.group.write_outcomes(
            &ImportStatus::NotSupported { security: true },
            NO_EQUIVALENT_NOTE,
            outcomes,
        );
    }
}
