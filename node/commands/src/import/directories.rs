//! Imports `cas.authn.ldap[n].*` as `[[authn.ldap]]` tables.
//!
//! Passwords are never copied. The output names a file for the operator to put the password in.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use castor_ldap::filter::FilterTemplate;
use castor_ldap::{LdapServer, TlsMode};
use toml::{Table, Value};

use super::convert::{ImportStatus, PropertyOutcome};
use super::properties::{Placeholders, Property};
use super::rule::{same_behavior, unset};
use super::transformation;
use super::values::{ValueError, parse_bool};
use castor_config::DirectoryConfigs;
use castor_config::value::SettingValue as _;

/// Returns the path for the password of a directory or database.
pub(super) fn password_file(name: &str) -> String {
    format!("/etc/castor/{name}-password")
}

/// Maps an encrypted value of a directory or database. For a password, the note points to
/// `password_file`.
pub(super) fn map_encrypted(field: &str, password_file: &str) -> FieldMapping {
    FieldMapping::Manual(match field {
        "bindcredential" | "password" => {
            format!("is encrypted for Apereo CAS: write the plain password into {password_file}")
        }
        _ => ValueError::Encrypted.to_string(),
    })
}

pub(super) const SETTING: &str = "authn.ldap";
const PREFIX: &str = "cas.authn.ldap";
/// The default of `password-policy.warning-days`.
const DEFAULT_WARNING_PERIOD: &str = "30d";

/// Attribute aliases, each with the name that servers return.
const ATTRIBUTE_ALIASES: [(&str, &str); 4] = [
    ("userid", "uid"),
    ("rfc822Mailbox", "mail"),
    ("commonName", "cn"),
    ("surname", "sn"),
];

/// Users log in with these attributes, but services rarely identify users by them.
const EMAIL_ATTRIBUTES: [&str; 4] = [
    "mail",
    "userPrincipalName",
    "mailLocalAddress",
    "proxyAddresses",
];

/// Keys that define the directory, and so cannot be dropped.
const ESSENTIAL_KEYS: [&str; 5] = ["name", "urls", "start_tls", "base", "filter"];

const START_TLS_NOTE: &str = "start_tls = true, so that passwords are not sent unencrypted: check that the server supports \
     StartTLS, or use an ldaps:// URL";

pub(super) const RENAMED_NOTE: &str = "the source cannot have this name, which is taken or has other characters than letters, digits \
     and -_. Change the service definitions that require or exclude it";
pub(super) const INACTIVE_NOTE: &str = "Apereo CAS uses this handler only for services that require it, so it is not enabled. If you \
     enable it, its users can log in to every service that does not exclude it";
pub(super) const CRITERIA_NOTE: &str = "users whose names do not match can now log in at this source too: exclude them in its filter \
     or query";

/// Fields for which Castor needs no setting.
const TUNING_FIELDS: [&str; 14] = [
    "order",
    "connectionstrategy",
    "minpoolsize",
    "blockwaittime",
    "idletime",
    "pruneperiod",
    "validateoncheckout",
    "validateperiodically",
    "validateperiod",
    "validatetimeout",
    "connecttimeout",
    "responsetimeout",
    "failfast",
    "poolpassivator",
];

/// How one field of a property group is imported.
pub(super) enum FieldMapping {
    /// The field sets this key to this value.
    Set(&'static str, Value),
    /// The value is imported, but the operator should review it.
    NeedsReview(Value, String),
    /// The value is empty.
    Unset,
    /// The value was found to describe Castor's behavior.
    Same,
    /// See [`Rule::Internal`](super::rule::Rule::Internal).
    Internal(&'static str),
    /// Castor behaves differently, but grants no more.
    Dropped(&'static str),
    /// The operator has to decide.
    Manual(String),
}

impl FieldMapping {
    /// Maps a field that has no setting. It needs a manual decision unless Castor already behaves
    /// the same way.
    pub(super) fn manual_unless(is_same: bool, difference: &str) -> Self {
        if is_same {
            Self::Same
        } else {
            Self::Manual(difference.to_owned())
        }
    }
}

/// Splits a canonical property name into the index of the directory and the field.
pub(super) fn split_ldap_property(canonical: &str) -> Option<(usize, &str)> {
    split_index(canonical.strip_prefix(PREFIX)?)
}

/// Splits `[1].field` into index and field. A missing index means 0.
pub(super) fn split_index(rest: &str) -> Option<(usize, &str)> {
    match rest.strip_prefix('[') {
        Some(rest) => {
            let (index, field) = rest.split_once("].")?;
            Some((index.parse().ok()?, field))
        }
        None => Some((0, rest.strip_prefix('.')?)),
    }
}

pub(super) fn map_field(field: &str, value: &str, password_file: &str) -> FieldMapping {
    let text = |key, value: &str| FieldMapping::Set(key, Value::String(value.to_owned()));
    let list = |key, value: &str| {
        let items = value.split([',', ' ']).filter(|item| !item.is_empty());
        let items = items.map(|item| Value::String(item.to_owned()));
        FieldMapping::Set(key, Value::Array(items.collect()))
    };
    match field {
        "name" if is_source_name(value) => text("name", value),
        "type" => FieldMapping::Internal("the other properties determine how users are looked up"),
        "ldapurl" | "ldapurls" => list("urls", value),
        "basedn" if value.contains('|') => {
            let bases = value
                .split('|')
                .map(|base| Value::String(base.trim().to_owned()));
            FieldMapping::Set("base", Value::Array(bases.collect()))
        }
        "basedn" => text("base", value),
        "searchfilter" | "userfilter" => text("filter", value),
        "subtreesearch" if parse_bool(value) == Ok(true) => FieldMapping::Same,
        "subtreesearch" => text("scope", "one"),
        "passwordpolicy.warningdays" if value.parse::<u16>().is_ok() => {
            text("warn_before", &format!("{value}d"))
        }
        "binddn" => text("bind_dn", value),
        "bindcredential" => {
            FieldMapping::Manual(format!("write this password into {password_file}"))
        }
        "dnformat" => text("bind_as", value),
        "usestarttls" => {
            FieldMapping::Set("start_tls", Value::Boolean(parse_bool(value) == Ok(true)))
        }
        "usessl" => FieldMapping::Internal("ldaps:// in the URL has the same effect"),
        "principalattributeid" => text("user_name", primary_attribute_name(value)),
        "principalattributelist" | "additionalattributes" => list("attributes", value),
        "trustcertificates" if value.starts_with("classpath:") => FieldMapping::Manual(
            "copy this file out of the Apereo CAS archive, and name it in ca_file".to_owned(),
        ),
        "trustcertificates" => text("ca_file", value.trim_start_matches("file:")),
        "maxpoolsize" => match value.parse::<i64>() {
            Ok(size) => FieldMapping::Set("connections", Value::Integer(size)),
            Err(_) => FieldMapping::Manual("is not a number".to_owned()),
        },
        "hostnameverifier" => FieldMapping::manual_unless(
            value.eq_ignore_ascii_case("default"),
            "the host name in the certificate is always verified",
        ),
        _ => compare_behavior(field, value),
    }
}

/// Returns whether a directory or a database can have the name of this handler.
pub(super) fn is_source_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !["file", "rest"].contains(&name) && name.chars().all(is_allowed)
}

/// Maps a field for which Castor has no setting.
fn compare_behavior(field: &str, value: &str) -> FieldMapping {
    let is_off = parse_bool(value) == Ok(false);
    let equals = |expected: &str| value.eq_ignore_ascii_case(expected);
    match field {
        "followreferrals" => FieldMapping::manual_unless(
            is_off,
            "Castor follows no referrals: add a directory for the users behind them",
        ),
        "allowmultipledns" | "allowmultipleentries" => FieldMapping::manual_unless(
            is_off,
            "Castor refuses a name that matches several entries",
        ),
        "allowmissingprincipalattributevalue" => FieldMapping::manual_unless(
            is_off,
            "a user without the attribute in user_name cannot log in",
        ),
        "allowmultipleprincipalattributevalues" => FieldMapping::Manual(
            "of several user names, Castor takes the one in the DN, or else the typed one"
                .to_owned(),
        ),
        "derefaliases" => {
            FieldMapping::manual_unless(equals("always"), "Castor always dereferences aliases")
        }
        "enhancewithentryresolver" => {
            FieldMapping::manual_unless(!is_off, "Castor always reads the entry and its attributes")
        }
        "connectionstrategy" if equals("dns_srv") => {
            FieldMapping::Manual("Castor reads no SRV records: list the servers in urls".to_owned())
        }
        "name" => FieldMapping::Manual(RENAMED_NOTE.to_owned()),
        "state" => FieldMapping::manual_unless(equals("active"), INACTIVE_NOTE),
        "credentialcriteria" => FieldMapping::Manual(CRITERIA_NOTE.to_owned()),
        "passwordpolicy.enabled" | "passwordpolicy.accountstatehandlingenabled" => {
            FieldMapping::manual_unless(
                !is_off,
                "Castor always refuses expired, locked and disabled accounts",
            )
        }
        "passwordpolicy.strategy" => FieldMapping::manual_unless(
            equals("default"),
            "Castor detects only the usual account states, so other users whom this strategy refuses can \
             now log in: exclude them in filter",
        ),
        "passwordpolicy.type" => FieldMapping::manual_unless(
            ["generic", "ad", "freeipa"].into_iter().any(equals),
            "Castor does not know the account states of this server, so every user whose bind \
             succeeds can now log in: exclude the others in filter",
        ),
        "passwordpolicy.loginfailures" => {
            FieldMapping::Dropped("the directory's own policy decides when an account is locked")
        }
        _ if field.starts_with("passwordpolicy.policyattributes") => FieldMapping::Manual(
            "users whom this attribute blocks can now log in: exclude them in filter".to_owned(),
        ),
        _ if field.starts_with("passwordpolicy.warn")
            || field == "passwordpolicy.displaywarningonmatch" =>
        {
            FieldMapping::Dropped("Castor warns all users, for the period in warn_before")
        }
        _ if TUNING_FIELDS.contains(&field) || field.starts_with("validator.") => {
            FieldMapping::Internal("Castor uses its own limits and order for LDAP directories")
        }
        _ => FieldMapping::Manual("has no equivalent: see docs/operating/directory.md".to_owned()),
    }
}

fn primary_attribute_name(attribute: &str) -> &str {
    let mut names = ATTRIBUTE_ALIASES.iter();
    let entry = names.find(|(alias, _)| alias.eq_ignore_ascii_case(attribute));
    entry.map_or(attribute, |(_, primary)| primary)
}

/// The table of one directory under construction, with the source line of each key.
#[derive(Default)]
pub(super) struct DirectoryDraft {
    pub(super) table: Table,
    lines: Vec<(String, usize)>,
}

impl DirectoryDraft {
    pub(super) fn set(&mut self, key: &str, value: Value, line: usize) {
        self.lines.push((key.to_owned(), line));
        match (self.table.get_mut(key), value) {
            // Two different properties contribute to `attributes`.
            (Some(Value::Array(existing)), Value::Array(added)) => existing.extend(added),
            (_, value) => drop(self.table.insert(key.to_owned(), value)),
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.table.get(key)?.as_str()
    }

    fn set_default(&mut self, key: &str, value: impl Into<Value>) {
        let entry = self.table.entry(key.to_owned());
        entry.or_insert(value.into());
    }

    /// Adds the settings that correspond to the implicit behavior of Apereo CAS.
    pub(super) fn fill_defaults(
        &mut self,
        name: Option<&str>,
        password_file: &str,
        outcomes: &mut [PropertyOutcome],
    ) {
        if let Some(name) = name {
            self.set_default("name", name);
        }
        if self.table.contains_key("bind_dn") {
            let file = Value::String(password_file.to_owned());
            self.table.insert("bind_password_file".to_owned(), file);
        }
        self.derive_search_from_bind_dn();
        self.choose_user_name_attribute(outcomes);
        self.require_tls(outcomes);
    }

    /// With a direct bind, Apereo CAS identifies users by the DN template, which implies a base and
    /// a filter.
    fn derive_search_from_bind_dn(&mut self) {
        let Some((rdn, base)) = self.text("bind_as").and_then(|dn| dn.split_once(',')) else {
            return;
        };
        let (attribute, base) = (rdn.strip_suffix("=%s"), base.trim().to_owned());
        let filter = attribute.map(|attribute| format!("({}={{user}})", attribute.trim()));
        self.set_default("base", base);
        if let Some(filter) = filter {
            self.set_default("filter", filter);
        }
    }

    /// Without `principalAttributeId`, Apereo CAS releases the name as typed, which is the value of
    /// an attribute in the filter.
    fn choose_user_name_attribute(&mut self, outcomes: &mut [PropertyOutcome]) {
        if self.table.contains_key("user_name") {
            return;
        }
        let Some(filter) = self.text("filter").map(str::to_owned) else {
            return;
        };
        let template = FilterTemplate::parse(&filter).ok();
        let login_attributes = template
            .as_ref()
            .and_then(FilterTemplate::username_attributes);
        let mut login_attributes: Vec<&str> = login_attributes
            .unwrap_or_default()
            .into_iter()
            .map(primary_attribute_name)
            .collect();
        login_attributes.sort_by_key(|name| {
            EMAIL_ATTRIBUTES
                .iter()
                .any(|attribute| attribute.eq_ignore_ascii_case(name))
        });
        login_attributes.dedup_by(|attribute, other| attribute.eq_ignore_ascii_case(other));
        let Some(first) = login_attributes.first() else {
            return;
        };
        self.set_default("user_name", *first);
        if login_attributes.len() > 1 {
            let reason = format!(
                "user_name = {first:?}: Apereo CAS sends services the user name as typed ({}), \
                 but Castor sends one fixed name per user. Set the attribute by which your \
                 services identify users",
                login_attributes.join(" or ")
            );
            self.flag_for_review("filter", &reason, outcomes);
        }
    }

    /// Enables StartTLS where needed, because Castor never sends passwords unencrypted over a
    /// network.
    fn require_tls(&mut self, outcomes: &mut [PropertyOutcome]) {
        let start_tls = self.table.get("start_tls").and_then(Value::as_bool);
        let urls = self.table.get("urls").and_then(Value::as_array);
        let urls = urls.into_iter().flatten().filter_map(Value::as_str);
        let mut servers = urls.filter_map(|url| LdapServer::parse(url, false).ok());
        let is_unencrypted =
            servers.any(|server| server.tls_mode == TlsMode::Plain && !server.is_local());
        if is_unencrypted && start_tls != Some(true) {
            self.table.insert("start_tls".to_owned(), true.into());
            let key = if start_tls.is_some() {
                "start_tls"
            } else {
                "urls"
            };
            self.flag_for_review(key, START_TLS_NOTE, outcomes);
        }
    }

    fn flag_for_review(&self, key: &str, reason: &str, outcomes: &mut [PropertyOutcome]) {
        for (_, line) in self.lines.iter().filter(|(setting, _)| setting == key) {
            let value = self.table.get(key).cloned();
            let mapping =
                FieldMapping::NeedsReview(value.unwrap_or_else(|| true.into()), reason.to_owned());
            record_mapping(outcomes, *line, SETTING, mapping);
        }
    }

    /// Renames the directory to `name` if an earlier one has the same name.
    fn deduplicate_name(
        &mut self,
        previous_tables: &[Value],
        name: &str,
        outcomes: &mut [PropertyOutcome],
    ) {
        let own_name = self.table.get("name");
        if own_name.is_some()
            && previous_tables
                .iter()
                .any(|other| other.get("name") == own_name)
        {
            self.table.insert("name".to_owned(), name.into());
            let reason = format!("name = {name:?}, because an earlier directory has this name");
            self.flag_for_review("name", &reason, outcomes);
        }
    }

    /// Removes the optional keys that the loader rejects.
    ///
    /// # Errors
    ///
    /// Fails, without removing anything, if the essential keys alone are invalid.
    pub(super) fn drop_invalid_keys(
        &mut self,
        previous_tables: &[Value],
        outcomes: &mut [PropertyOutcome],
    ) -> anyhow::Result<()> {
        let find_error = |table: &Table| {
            let tables: Vec<Value> = previous_tables
                .iter()
                .cloned()
                .chain([table.clone().into()])
                .collect();
            let parsed = DirectoryConfigs::from_toml(&Value::Array(tables), "".as_ref());
            parsed.err().map(|error| error.0.unwrap_or_default())
        };
        if find_error(&self.table).is_none() {
            return Ok(());
        }
        let is_essential = |key: &String| ESSENTIAL_KEYS.contains(&key.as_str());
        let (essential, optional): (Vec<_>, Vec<_>) = self
            .table
            .clone()
            .into_iter()
            .partition(|(key, _)| is_essential(key));
        let mut kept = Table::from_iter(essential);
        if let Some(reason) = find_error(&kept) {
            bail!(reason);
        }
        for (key, value) in optional {
            let mut next = kept.clone();
            next.insert(key.clone(), value);
            if let ("bind_dn", Some(file)) = (&*key, self.table.get("bind_password_file")) {
                next.insert("bind_password_file".to_owned(), file.clone());
            }
            match find_error(&next) {
                None => kept = next,
                Some(reason) => {
                    let lines = self.lines.iter().filter(|(setting, _)| *setting == key);
                    let lines: Vec<usize> = lines.map(|(_, line)| *line).collect();
                    mark_unsupported(outcomes, &lines, &format!("skipped: {reason}"));
                }
            }
        }
        self.table = kept;
        Ok(())
    }

    pub(super) fn all_lines(&self) -> Vec<usize> {
        self.lines.iter().map(|(_, line)| *line).collect()
    }
}

/// Records the result for the property on a line.
pub(super) fn record_mapping(
    outcomes: &mut [PropertyOutcome],
    line: usize,
    setting: &'static str,
    mapping: FieldMapping,
) {
    let (status, note) = match mapping {
        FieldMapping::Set(key, value) => {
            let note = format!("{key} = {value}");
            (ImportStatus::Mapped(vec![(setting, value)]), note)
        }
        FieldMapping::NeedsReview(value, reason) => {
            (ImportStatus::NeedsReview(vec![(setting, value)]), reason)
        }
        FieldMapping::Unset => unset(),
        FieldMapping::Same => same_behavior(),
        FieldMapping::Internal(reason) => (ImportStatus::NotNeeded, reason.to_owned()),
        FieldMapping::Dropped(reason) => (
            ImportStatus::NotSupported { security: false },
            reason.to_owned(),
        ),
        FieldMapping::Manual(reason) => (ImportStatus::NotSupported { security: true }, reason),
    };
    if let Some(row) = outcomes.iter_mut().find(|row| row.line == line) {
        (row.status, row.note) = (status, note);
    }
}

/// Records that the properties on these lines are not imported.
pub(super) fn mark_unsupported(outcomes: &mut [PropertyOutcome], lines: &[usize], reason: &str) {
    for row in outcomes.iter_mut().filter(|row| lines.contains(&row.line)) {
        row.status = ImportStatus::NotSupported { security: true };
        reason.clone_into(&mut row.note);
    }
}

/// Returns the complete directories as tables, and the incomplete ones as text with the reason.
/// Records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [PropertyOutcome],
) -> (Option<Value>, Vec<String>) {
    let canonical = properties.iter().map(Property::canonical);
    let indexes: BTreeSet<usize> = canonical
        .filter_map(|name| split_ldap_property(&name).map(|(index, _)| index))
        .collect();
    let has_several = indexes.len() > 1;
    let name_of = |index: usize| {
        if has_several {
            format!("ldap{index}")
        } else {
            "ldap".to_owned()
        }
    };
    let mut directories: BTreeMap<usize, DirectoryDraft> = BTreeMap::new();
    for property in properties {
        let canonical = property.canonical();
        let Some((index, field)) = split_ldap_property(&canonical) else {
            continue;
        };
        if field.starts_with(transformation::FIELD_PREFIX) {
            continue;
        }
        let mapping = match placeholders.resolve(&property.value) {
            Ok(value) if value.starts_with("{c") => {
                map_encrypted(field, &password_file(&name_of(index)))
            }
            Ok(value) if value.is_empty() => FieldMapping::Unset,
            Ok(_) if field == "dnformat" && uses_search(properties, placeholders, index) => {
                FieldMapping::Internal(
                    "Apereo CAS ignores it, because this type searches for users",
                )
            }
            Ok(value) => map_field(field, value.trim(), &password_file(&name_of(index))),
            Err(error) => FieldMapping::Manual(error.to_string()),
        };
        if let FieldMapping::Set(key, value) = &mapping {
            let directory = directories.entry(index).or_default();
            directory.set(key, value.clone(), property.line);
        }
        record_mapping(outcomes, property.line, SETTING, mapping);
    }
    let (mut complete, mut incomplete) = (Vec::new(), Vec::new());
    // A directory that cannot look up users without their password must come last.
    let mut ordered: Vec<(usize, DirectoryDraft)> = directories.into_iter().collect();
    ordered.sort_by_key(|(_, draft)| {
        draft.text("bind_as").is_some() && draft.text("bind_dn").is_none()
    });
    for (index, mut directory) in ordered {
        let name = name_of(index);
        let own_name = has_several.then_some(name.as_str());
        directory.fill_defaults(own_name, &password_file(&name), outcomes);
        directory.set_default("warn_before", DEFAULT_WARNING_PERIOD);
        directory.deduplicate_name(&complete, &name, outcomes);
        let checked = directory
            .drop_invalid_keys(&complete, outcomes)
            .and_then(|()| require_active(properties, placeholders, index));
        match checked {
            Ok(()) => complete.push(Value::Table(directory.table)),
            Err(reason) => {
                let message = format!(
                    "commented out in castor.toml, because this directory is incomplete: {reason}"
                );
                mark_unsupported(outcomes, &directory.all_lines(), &message);
                incomplete.push(format!("{reason}\n[[{SETTING}]]\n{}", directory.table));
            }
        }
    }
    (
        (!complete.is_empty()).then_some(Value::Array(complete)),
        incomplete,
    )
}

/// Fails for a directory on standby, or one whose state cannot be read.
fn require_active(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    index: usize,
) -> anyhow::Result<()> {
    let is_state =
        |property: &&Property| split_ldap_property(&property.canonical()) == Some((index, "state"));
    let Some(state) = properties.iter().find(is_state) else {
        return Ok(());
    };

    match placeholders.resolve(&state.value) {
        Ok(state) if state.is_empty() || state.trim().eq_ignore_ascii_case("active") => Ok(()),
        _ => bail!("its state is not ACTIVE"),
    }
}

/// Returns whether Apereo CAS searches for users in this directory, rather than building their DN
/// from the name.
fn uses_search(properties: &[Property], placeholders: &Placeholders<'_>, index: usize) -> bool {
    let value = |field: &str| {
        let is_field = |property: &&Property| {
            split_ldap_property(&property.canonical()) == Some((index, field))
        };
        let value = placeholders
            .resolve(&properties.iter().find(is_field)?.value)
            .ok()?;
        (!value.is_empty()).then(|| value.to_ascii_uppercase())
    };
    match value("type").as_deref() {
        Some("DIRECT" | "AD") => false,
        Some(_) => true,
        None => value("binddn").is_some(),
    }
}
