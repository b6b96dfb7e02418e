//! Converts the properties to settings, and renders a castor.toml that the loader accepts.

mod limits;

use std::collections::BTreeMap;

use anyhow::{anyhow, bail};
use toml::Value;

use super::attribute_sources;
use super::claims;
use super::databases;
use super::defaults::{self, ApereoDefault};
use super::directories;
use super::duo;
use super::hook;
use super::mfa;
use super::old_names::current_name;
use super::order;
use super::password_management;
use super::properties::{self, Placeholders, Property};
use super::rest;
use super::rule::{same_behavior, unset};
use super::rules::{self, ImportRule};
use super::transformation;
use super::upstream;
use super::values::{self, ImportedSettings, MappingResult, SettingList, ValueError};
use crate::CommandError;
use crate::table::sanitize;
use castor_config::{self as config, ConfigSources};

const OUTPUT_FILE_NAME: &str = "castor.toml";

/// Settings whose value is an array of tables.
const TABLE_SETTINGS: [&str; 4] = [
    databases::SETTING,
    directories::SETTING,
    attribute_sources::SETTING,
    upstream::SETTING,
];

/// The old server's values for these must not be merged into a node's configuration.
const PER_NODE_SETTINGS: [&str; 2] = ["http.listen", "services.folder"];

/// The note for a property without a rule.
const UNKNOWN_NOTE: &str = "not known";

/// How a property was imported.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ImportStatus {
    /// Converted to these settings.
    Mapped(SettingList),
    /// Converted to these settings, which the operator should review.
    NeedsReview(SettingList),
    /// The value describes what Castor does without a setting.
    Default,
    /// The property has no effect, or configures internals that Castor does not have.
    NotNeeded,
    /// A later line of the file replaces it.
    Overridden,
    /// Castor has no counterpart.
    NotSupported {
        /// Whether the property might restrict access.
        security: bool,
    },
}

/// A property and its result.
#[derive(Clone, Debug)]
pub(super) struct PropertyOutcome {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) status: ImportStatus,
    pub(super) note: String,
}

impl PropertyOutcome {
    /// Returns whether the operator must review the property before users log in.
    pub(super) fn needs_attention(&self) -> bool {
        matches!(
            self.status,
            ImportStatus::NeedsReview(_) | ImportStatus::NotSupported { security: true }
        )
    }

    /// Returns whether a rule matches the property.
    pub(super) fn is_known(&self) -> bool {
        self.note != UNKNOWN_NOTE
    }
}

/// The results for a whole file.
#[derive(Debug)]
pub(super) struct ConfigImport {
    /// In the order of the file.
    pub(super) outcomes: Vec<PropertyOutcome>,
    /// The differing defaults that the file relies on.
    pub(super) defaults: Vec<&'static ApereoDefault>,
    settings: ImportedSettings,
    /// Incomplete directories and IdPs, as TOML text preceded by the reason.
    incomplete: Vec<String>,
    /// Decisions about a whole group of properties. Each is reported at the group's first property.
    group_decisions: Vec<PropertyOutcome>,
    /// Commands that the operator has to run.
    pub(super) commands: Vec<String>,
}

/// Converts all properties of a file.
///
/// # Errors
///
/// Fails if the loader rejects the result. The tests rule this out for the properties that they
/// cover.
pub(super) fn import(properties: Vec<Property>) -> Result<ConfigImport, CommandError> {
    import_with_accounts(properties, false)
}

/// Like `import`. `has_accounts` is true if the target configuration already has an account source.
pub(super) fn import_with_accounts(
    properties: Vec<Property>,
    has_accounts: bool,
) -> Result<ConfigImport, CommandError> {
    let (properties, overridden) = properties::deduplicate(properties);
    let placeholders = Placeholders::new(&properties);
    let rank = |property: &Property| {
        rules::find_rule(&property.canonical()).map_or(usize::MAX, |found| found.rank)
    };
    // The newer name of a property is earlier in the table and has priority.
    let mut order: Vec<&Property> = properties.iter().collect();
    order.sort_by_cached_key(|property| rank(property));
    let mut import = ConfigImport {
        outcomes: Vec::new(),
        defaults: Vec::new(),
        settings: BTreeMap::new(),
        incomplete: Vec::new(),
        group_decisions: Vec::new(),
        commands: Vec::new(),
    };
    for property in order {
        let outcome = apply_rule(property, &placeholders, &mut import.settings);
        import.outcomes.push(outcome);
    }

    import.import_account_sources(&properties, &placeholders);
    password_management::import(
        &properties,
        &placeholders,
        &mut import.settings,
        &mut import.outcomes,
    );
    for (key, value) in claims::import(&properties, &placeholders, &mut import.outcomes) {
        let origin = "cas.authn.oidc.core".to_owned();
        import.settings.insert(key, (value, origin));
    }
    import.derive_public_url(&properties, &placeholders);
    import.import_providers(&properties, &placeholders, has_accounts);
    mfa::import(
        &properties,
        &placeholders,
        &mut import.settings,
        &mut import.outcomes,
    );

    import.fit_limits(&properties, &placeholders);
    import.defaults = defaults::import(&properties, &mut import.settings);
    import.import_rest_service(&properties, &placeholders);
    import.report_order();

    import
        .outcomes
        .extend(overridden.into_iter().map(|replaced| PropertyOutcome {
            line: replaced.property.line,
            name: replaced.property.name,
            status: ImportStatus::Overridden,
            note: format!("line {} overrides it", replaced.by_line),
        }));
    import.outcomes.sort_by_key(|outcome| outcome.line);
    match validate_toml(&import.to_toml("")) {
        Ok(()) => Ok(import),
        Err(message) => Err(anyhow!("the resulting setting is invalid: {message}").into()),
    }
}

fn apply_rule(
    property: &Property,
    placeholders: &Placeholders<'_>,
    settings: &mut ImportedSettings,
) -> PropertyOutcome {
    let canonical = property.canonical();
    let value = placeholders.resolve(&property.value);
    let value = value.and_then(|value| {
        if value.starts_with("{c") {
            Err(ValueError::Encrypted)
        } else {
            Ok(value)
        }
    });
    let unsupported =
        |security: bool, note: String| (ImportStatus::NotSupported { security }, note);
    let (status, note) = match rules::find_rule(&canonical).map(|found| found.rule) {
        None => unsupported(
            rules::looks_security_relevant(&canonical),
            UNKNOWN_NOTE.to_owned(),
        ),
        Some(ImportRule::Classify(rule)) => rule.classify(value.as_deref().ok()),
        Some(ImportRule::Map(..)) if value.as_deref() == Ok("") => unset(),
        Some(ImportRule::Map(map, security)) => {
            match value
                .map_err(anyhow::Error::from)
                .and_then(|value| map(value.trim()))
                .and_then(|mapped| check_settings(mapped, settings))
            {
                Ok(mapped) => {
                    for (key, value) in &mapped {
                        settings.insert(key, (value.clone(), property.name.clone()));
                    }
                    mapped_status(mapped)
                }
                Err(reason) => unsupported(security, reason.to_string()),
            }
        }
    };
    PropertyOutcome {
        line: property.line,
        name: property.name.clone(),
        status,
        note,
    }
}

fn mapped_status(settings: SettingList) -> (ImportStatus, String) {
    if settings.is_empty() {
        return same_behavior();
    }
    let note = format_settings(&settings);
    (ImportStatus::Mapped(settings), note)
}

pub(super) fn format_settings(settings: &SettingList) -> String {
    let settings = settings
        .iter()
        .map(|(key, value)| format!("{key} = {value}"));
    settings.collect::<Vec<_>>().join(", ")
}

/// Checks that the loader accepts the settings, and that no other property has set a different
/// value.
fn check_settings(mapped: SettingList, settings: &ImportedSettings) -> MappingResult {
    for (key, value) in &mapped {
        if let Some((other, origin)) = settings.get(key)
            && other != value
        {
            bail!("{origin} overrides it with another value");
        }
    }
    let mut to_validate: Vec<(&'static str, &Value)> =
        mapped.iter().map(|(key, value)| (*key, value)).collect();
    // Set both, because either one alone would be validated against the default of the other.
    let pairs = [
        ["tickets.tgt.max_life", "tickets.tgt.idle"],
        ["authn.throttle.window", "authn.throttle.max_delay"],
    ];
    if let [(key, value)] = *to_validate.as_slice()
        && let Some(pair) = pairs.into_iter().find(|pair| pair.contains(&key))
    {
        to_validate = pair.map(|key| (key, value)).to_vec();
    }
    validate_toml(&render_settings(to_validate.into_iter(), |_| String::new()))?;
    Ok(mapped)
}

/// Runs the configuration loader on `toml`. The error has the loader's messages without their
/// locations.
pub(super) fn validate_toml(toml: &str) -> anyhow::Result<()> {
    let sources = ConfigSources {
        // Only a name for messages: the text does not come from this file.
        file: Some(OUTPUT_FILE_NAME.into()),
        // The name of this machine may not be valid for a node.
        set: vec!["node.name=import".to_owned()],
        ..Default::default()
    };
    match config::load_text(
        &sources,
        &hook::with_dummy_secret(&duo::with_dummy_secret(toml)),
    ) {
        Ok(_) => Ok(()),
        Err(error) => {
            let lines = error
                .problems
                .iter()
                .map(|problem| strip_location(&problem.0));
            bail!(lines.collect::<Vec<_>>().join("; "))
        }
    }
}

/// Removes the `castor.toml:3: ` prefix, which is meaningless before the file is written.
fn strip_location(problem: &str) -> &str {
    let after = problem
        .strip_prefix(OUTPUT_FILE_NAME)
        .and_then(|rest| rest.strip_prefix(':'));
    let after = after.and_then(|rest| rest.split_once(": "));
    after.map_or(problem, |(_, message)| message)
}

/// Renders settings as TOML, grouped by section. `comment_for` supplies a trailing comment for
/// each.
pub(super) fn render_settings<'a>(
    settings: impl Iterator<Item = (&'static str, &'a Value)>,
    comment_for: impl Fn(&str) -> String,
) -> String {
    let mut sections: BTreeMap<&str, String> = BTreeMap::new();
    for (key, value) in settings {
        let (section, name) = key.rsplit_once('.').unwrap_or(("", key));
        let line = format!("{name} = {value}{}\n", comment_for(key));
        sections.entry(section).or_default().push_str(&line);
    }
    let texts = sections
        .iter()
        .map(|(name, lines)| format!("\n[{name}]\n{lines}"));
    texts.collect()
}

/// Renders an incomplete table, whose first line is the reason, as a TOML comment.
fn comment_out(incomplete: &str) -> String {
    let text = format!("\nNot complete: {incomplete}");
    let lines = text.lines().map(|line| match line {
        "" => "\n".to_owned(),
        line => format!("# {line}\n"),
    });
    lines.collect()
}

impl ConfigImport {
    /// Returns whether the file has any recognized Apereo CAS property.
    pub(super) fn has_known_properties(&self) -> bool {
        let mut effective = self
            .outcomes
            .iter()
            .filter(|o| o.status != ImportStatus::Overridden);
        effective.any(PropertyOutcome::is_known)
    }

    /// Returns everything that the operator must review, in file order.
    pub(super) fn attention_items(&self) -> Vec<&PropertyOutcome> {
        let mut items: Vec<&PropertyOutcome> = self
            .outcomes
            .iter()
            .filter(|o| o.needs_attention())
            .collect();
        let is_new = |decision: &&PropertyOutcome| {
            let mut outcomes = self.outcomes.iter();
            !outcomes.any(|other| other.line == decision.line && other.note == decision.note)
        };
        items.extend(self.group_decisions.iter().filter(is_new));
        items.sort_by_key(|outcome| outcome.line);
        items
    }

    pub(super) fn attention_count(&self) -> usize {
        self.attention_items().len()
    }

    /// Renders castor.toml. `name` is the name of the source file.
    pub(super) fn to_toml(&self, name: &str) -> String {
        let settings = self.settings.iter().map(|(key, (value, _))| (*key, value));
        let settings = settings.filter(|(key, _)| !TABLE_SETTINGS.contains(key));
        let comment_for = |key: &str| match self.settings.get(key) {
            Some((_, origin)) => format!("  # {}", sanitize(origin)),
            None => String::new(),
        };
        let review_notes = self
            .outcomes
            .iter()
            .filter(|item| matches!(item.status, ImportStatus::NeedsReview(_)));
        let review_notes =
            review_notes.map(|item| format!("# To check: {}\n", sanitize(&item.note)));
        let incomplete = self.incomplete.iter().map(|item| comment_out(item));
        format!(
            "# From {name}. Each node also needs: node.name, [cluster], [http.tls] or a local\n\
             # http.listen, http.trusted_proxies, authn.file.path.\n{}{}{}{}",
            review_notes.collect::<String>(),
            render_settings(settings, comment_for),
            self.render_tables(),
            incomplete.collect::<String>()
        )
    }

    /// Renders the settings in `TABLE_SETTINGS` in `[[table]]` syntax.
    fn render_tables(&self) -> String {
        let texts = TABLE_SETTINGS
            .iter()
            .filter_map(|key| self.render_table(key));
        texts.collect()
    }

    fn render_table(&self, key: &str) -> Option<String> {
        let (value, _) = self.settings.get(key)?;
        if key == upstream::SETTING {
            let tables = value.as_array()?.iter().filter_map(Value::as_table);
            let texts = tables.map(|table| format!("\n{}", upstream::render_table(table)));
            return Some(texts.collect());
        }
        let name = key.strip_prefix("authn.")?.to_owned();
        let authn = toml::Table::from_iter([(name, value.clone())]);
        let root = toml::Table::from_iter([("authn".to_owned(), Value::Table(authn))]);
        Some(format!("\n{root}"))
    }

    /// Adds the missing settings to the text of a node's configuration. Returns the new text, and
    /// the settings that were not changed.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid before or after the merge.
    pub(super) fn merge_into(&self, existing: &str) -> anyhow::Result<(String, Vec<&'static str>)> {
        validate_toml(existing)?;
        let table: toml::Table = existing
            .parse()
            .map_err(|error: toml::de::Error| anyhow!("{}", error.message()))?;
        let is_set = |key: &str| {
            let mut names = key.split('.');
            let first = names.next().and_then(|name| table.get(name));
            names
                .try_fold(first, |value, name| Some(value?.get(name)))
                .flatten()
                .is_some()
        };
        let mut lines: Vec<String> = existing.lines().map(str::to_owned).collect();
        let mut kept = Vec::new();
        for (key, (value, origin)) in &self.settings {
            // Never mix the settings of two Duo providers or of two hooks.
            let has_section = [duo::SECTION, hook::SECTION]
                .iter()
                .any(|section| key.starts_with(section) && is_set(section));
            if PER_NODE_SETTINGS.contains(key)
                || is_set(key)
                || is_set(castor_config::stored_key(key))
                || has_section
            {
                kept.push(*key);
            } else if let Some(text) = self
                .render_table(key)
                .filter(|_| TABLE_SETTINGS.contains(key))
            {
                lines.push(text.trim_end().to_owned());
            } else if let Some((section, name)) = key.rsplit_once('.') {
                let header = format!("[{section}]");
                let is_header = |line: &String| {
                    line.split('#')
                        .next()
                        .is_some_and(|line| line.replace([' ', '\t'], "") == header)
                };
                let line = format!("{name} = {value}  # {}", sanitize(origin));
                match lines.iter().position(is_header) {
                    Some(index) => lines.insert(index + 1, line),
                    None => lines.extend([String::new(), header, line]),
                }
            }
        }
        let mut text = lines.join("\n") + "\n";
        // Skip tables that the file already has, even if only as comments from an earlier import.
        for header in TABLE_SETTINGS.map(|key| format!("[[{key}]]")) {
            let incomplete = self.incomplete.iter();
            let added =
                incomplete.filter(|item| item.contains(&header) && !existing.contains(&header));
            text.extend(added.map(|item| comment_out(item)));
        }
        validate_toml(&text).map_err(|message| {
            anyhow!(
                "the settings cannot be merged into it ({message}); write them to another file with \
                 --out, and copy them by hand"
            )
        })?;
        Ok((text, kept))
    }

    /// Imports directories, databases, attribute sources and the transformation of user names.
    fn import_account_sources(&mut self, properties: &[Property], placeholders: &Placeholders<'_>) {
        let (imported, incomplete) =
            directories::import(properties, placeholders, &mut self.outcomes);
        self.incomplete = incomplete;
        if let Some(imported) = imported {
            let origin = "cas.authn.ldap".to_owned();
            self.settings
                .insert(directories::SETTING, (imported, origin));
        }
        if let Some(imported) = transformation::import(properties, placeholders, &mut self.outcomes)
        {
            let origin = "principal-transformation.pattern".to_owned();
            self.settings
                .insert(transformation::SETTING, (imported, origin));
        }
        let taken = self.source_names(directories::SETTING);
        if let Some(imported) =
            databases::import(properties, placeholders, taken, &mut self.outcomes)
        {
            self.settings
                .insert(databases::SETTING, (imported, "cas.authn.jdbc".to_owned()));
        }
        if let Some(imported) =
            attribute_sources::import(properties, placeholders, &mut self.outcomes)
        {
            let origin = "cas.authn.attribute-repository".to_owned();
            self.settings
                .insert(attribute_sources::SETTING, (imported, origin));
        }
    }

    /// Builds the public URL from `cas.server.name` and the path prefix, unless another property
    /// has set it.
    fn derive_public_url(&mut self, properties: &[Property], placeholders: &Placeholders<'_>) {
        let mut properties = properties.iter();
        let Some(server_name) =
            properties.find(|property| current_name(&property.canonical()) == "cas.server.name")
        else {
            return;
        };
        if let Some((url, origin)) = self.settings.get("http.public_url") {
            let server_url = placeholders.resolve(&server_name.value).unwrap_or_default();
            if !url.as_str().is_some_and(|url| url.starts_with(&server_url)) {
                let reason = format!("{origin} overrides it with another URL");
                self.set_result(
                    server_name.line,
                    ImportStatus::NotSupported { security: false },
                    reason,
                );
            }
            return;
        }
        let prefix = match self.settings.get("http.prefix") {
            Some((Value::String(prefix), _)) => prefix.clone(),
            _ => "/cas".to_owned(),
        };
        let build_url = |value: String| {
            let url = format!("{}{prefix}", value.trim_end_matches('/'));
            values::server_prefix(&url).and_then(|mapped| check_settings(mapped, &self.settings))
        };
        let outcome = placeholders
            .resolve(&server_name.value)
            .map_err(anyhow::Error::from)
            .and_then(build_url);
        let (status, note) = match outcome {
            Ok(mapped) => {
                for (key, value) in &mapped {
                    let origin = || (value.clone(), server_name.name.clone());
                    self.settings.entry(key).or_insert_with(origin);
                }
                mapped_status(mapped)
            }
            Err(reason) => (
                ImportStatus::NotSupported { security: true },
                reason.to_string(),
            ),
        };
        self.set_result(server_name.line, status, note);
    }

    /// Imports external IdPs, Duo and the hook. They all need the public URL to redirect users
    /// back.
    fn import_providers(
        &mut self,
        properties: &[Property],
        placeholders: &Placeholders<'_>,
        has_accounts: bool,
    ) {
        let url = self.settings.get("http.public_url");
        let url = url.map(|(url, _)| url.clone());
        for (key, value) in duo::import(properties, placeholders, url.as_ref(), &mut self.outcomes)
        {
            let origin = "cas.authn.mfa.duo".to_owned();
            self.settings.insert(key, (value, origin));
        }
        for (key, value) in hook::import(properties, placeholders, url.as_ref(), &mut self.outcomes)
        {
            self.settings
                .insert(key, (value, "a REST endpoint".to_owned()));
        }
        let url = url.as_ref().and_then(Value::as_str);
        let imported = upstream::import(
            properties,
            placeholders,
            url,
            has_accounts,
            &mut self.outcomes,
        );
        if !imported.tables.is_empty() {
            let origin = "cas.authn.pac4j".to_owned();
            self.settings
                .insert(upstream::SETTING, (imported.tables.into(), origin));
        }
        self.incomplete.extend(imported.incomplete);
        self.group_decisions = imported.decisions;
        self.commands = imported.commands;
    }

    /// Runs after the other sources, because a REST service cannot follow every directory.
    fn import_rest_service(&mut self, properties: &[Property], placeholders: &Placeholders<'_>) {
        let others = self.to_toml("");
        for (key, value) in rest::import(properties, placeholders, &others, &mut self.outcomes) {
            self.settings
                .insert(key, (value, "cas.authn.rest".to_owned()));
        }
    }

    /// Returns the names of the sources in a setting. An unnamed source has the name of its kind.
    fn source_names(&self, key: &str) -> Vec<String> {
        let kind = key.split('.').nth(1).unwrap_or(key);
        let name = |table: &Value| {
            let name = table.get("name").and_then(Value::as_str);
            name.unwrap_or(kind).to_owned()
        };

        match self.settings.get(key) {
            Some((Value::Array(tables), _)) => tables.iter().map(name).collect(),
            Some(_) => vec![kind.to_owned()],
            None => Vec::new(),
        }
    }

    fn report_order(&mut self) {
        let handlers = [databases::SETTING, directories::SETTING, rest::SETTING]
            .map(|key| self.source_names(key))
            .concat();
        let repositories = self.source_names(attribute_sources::SETTING);
        self.group_decisions
            .extend(order::report_handlers(&handlers, &mut self.outcomes));
        order::report_repositories(&repositories, &mut self.outcomes);
    }

    /// Replaces the result for the property on a line.
    fn set_result(&mut self, line: usize, status: ImportStatus, note: String) {
        if let Some(row) = self.outcomes.iter_mut().find(|row| row.line == line) {
            row.status = status;
            row.note = note;
        }
    }
}
