//! `cas.authn.pm.*`: turns on password change and reset for the imported directories and databases.
//!
//! Apereo CAS has separate connections for this, whereas Castor writes a password where it checks it. A connection is therefore
//! imported only if an account source has the same address.

use regex::Regex;
use toml::{Table, Value};

use super::convert::{ImportStatus, PropertyOutcome, render_settings, validate_toml};
use super::group::PropertyGroup;
use super::jdbc::JdbcUrl;
use super::old_names::current_name;
use super::properties::{Placeholders, Property};
use super::rule::{FALSE_VALUES, Rule, Rules, TRUE_VALUES, same_behavior};
use super::values::{ImportedSettings, format_duration, parse_bool, parse_duration_ms};
use super::{databases, directories};

const QUESTIONS_NOTE: &str = "Castor has no security questions, so reset stays off. If a link and the user's second factor are enough, set recovery_address";
const NO_SOURCE_NOTE: &str = "no imported account source matches: set change_password in authn.ldap or update_password in authn.sql, or link to your own page with web.help.password";
const CONNECTION_NOTE: &str = "Castor writes with the connection of the account source";
const ATTRIBUTE_FIELDS: &[&str] = &[
    "reset.mail.attributename",
    "reset.mail.attributename[0]",
    "reset.emailattribute",
];

const RULES: Rules = &[
    (
        &["reset.crypto"],
        Rule::Internal("reset links need no keys of their own"),
    ),
    (
        &["reset.mail.attributename"],
        Rule::Dropped("links go to the one attribute in recovery_address"),
    ),
    (
        &[
            "reset.mail",
            "reset.confirmationmail",
            "reset.text",
            "reset.subject",
        ],
        Rule::Dropped("the mails are built in: see docs/operating/pages.md#messages"),
    ),
    (
        &["reset.sms", "jdbc.sqlfindphone"],
        Rule::Dropped("links are sent only by email"),
    ),
    (
        &["forgotusername", "jdbc.sqlfinduser"],
        Rule::Dropped("Castor does not send forgotten user names"),
    ),
    (
        &["core.autologin", "autologin"],
        Rule::Dropped("a reset never logs the user in"),
    ),
    (
        &["reset.numberofuses"],
        Rule::DroppedUnless(&["1"], "a link changes the password once"),
    ),
    (
        &["reset.multifactorauthenticationenabled"],
        Rule::ManualUnless(
            TRUE_VALUES,
            "a user who has a second factor must present it",
        ),
    ),
    (
        &[
            "reset.includeserveripaddress",
            "reset.includeclientipaddress",
        ],
        Rule::ManualUnless(
            FALSE_VALUES,
            "anyone who has a link can now use it, at any node and from any IP address: keep authn.reset.link_lifetime short",
        ),
    ),
    (
        &["reset.securityquestionsenabled"],
        Rule::ManualUnless(FALSE_VALUES, QUESTIONS_NOTE),
    ),
    (
        &[
            "core.passwordpolicy",
            "core.policypattern",
            "policypattern",
            "history",
        ],
        Rule::ManualUnless(
            FALSE_VALUES,
            "users can now choose passwords that this rule forbids: use the directory's own policy, or min_password_length for SQL",
        ),
    ),
    (
        &["googlerecaptcha"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "there is no CAPTCHA; authn.reset has the rate limits",
        ),
    ),
    (
        &[
            "jdbc.driverclass",
            "jdbc.dialect",
            "jdbc.autocommit",
            "jdbc.pool",
            "jdbc.ddlauto",
        ],
        Rule::Internal(CONNECTION_NOTE),
    ),
    (
        &[
            "ldap",
            "jdbc.url",
            "jdbc.sqlchangepassword",
            "json",
            "groovy",
            "rest",
            "core.enabled",
        ],
        Rule::Manual(NO_SOURCE_NOTE),
    ),
];

/// Adds to `settings`, and records the result for each property in `outcomes`.
pub(super) fn import(
    properties: &[Property],
    placeholders: &Placeholders<'_>,
    settings: &mut ImportedSettings,
    outcomes: &mut [PropertyOutcome],
) {
    let mut group = PropertyGroup::default();
    for property in properties {
        if let Some(field) = current_name(&property.canonical()).strip_prefix("cas.authn.pm.") {
            group.add(field, property, placeholders);
        }
    }
    if group.is_false("core.enabled") {
        let (status, note) = same_behavior();
        group.record("core.enabled", status, note);
        return group.write_outcomes(
            &ImportStatus::NotNeeded,
            "there is no password reset or change by default",
            outcomes,
        );
    }
    let unsupported = ImportStatus::NotSupported { security: true };
    if group
        .value("core.enabled")
        .is_none_or(|value| parse_bool(&value) != Ok(true))
    {
        let note = "not imported without cas.authn.pm.core.enabled=true; web.help.password can link to your own page";
        return group.write_outcomes(&unsupported, note, outcomes);
    }
    let mut questions = group.names_with_prefix("");
    questions.retain(|name| name.contains("securityquestions") && group.has(name));
    // Apereo CAS asks security questions unless they are turned off.
    let asks_questions = !group.is_false("reset.securityquestionsenabled");
    if !asks_questions {
        for name in questions.drain(..) {
            group.record(&name, ImportStatus::NotNeeded, "security questions are off");
        }
    }
    // *Security*: a link alone must not replace a link and a question.
    let allows_reset = !asks_questions
        && group
            .first_value(&["reset.mail.from", "reset.from"])
            .is_some();
    for (key, (value, _)) in settings.iter_mut() {
        for table in value
            .as_array_mut()
            .into_iter()
            .flatten()
            .filter_map(Value::as_table_mut)
        {
            match *key {
                directories::SETTING => import_directory(&mut group, table, allows_reset),
                databases::SETTING => import_database(&mut group, table, allows_reset),
                _ => {}
            }
        }
    }
    import_link_settings(&mut group, settings);
    for name in questions {
        group.mark_manual(&name, QUESTIONS_NOTE);
    }
    group.apply_rules(RULES);
    group.write_outcomes(
        &unsupported,
        "has no equivalent: see docs/reference/authentication.md",
        outcomes,
    );
}

fn import_link_settings(group: &mut PropertyGroup, settings: &mut ImportedSettings) {
    const LIFETIME: &str = "authn.reset.link_lifetime";
    for (field, key, unit_ms) in [
        ("reset.from", "mail.from", None),
        ("reset.mail.from", "mail.from", None),
        ("reset.expirationminutes", LIFETIME, Some(60_000)),
        ("reset.expiration", LIFETIME, Some(1_000)),
    ] {
        let Some(text) = group.value(field) else {
            continue;
        };
        let duration = unit_ms.and_then(|unit_ms| parse_duration_ms(&text, unit_ms).ok());
        let value = Value::from(duration.map_or(text, format_duration));
        let section = render_settings([(key, &value)].into_iter(), |_| String::new());
        match validate_toml(&section) {
            Ok(()) => {
                group.mark_mapped(field, key, key, &value);
                settings.insert(key, (value, "cas.authn.pm.reset".to_owned()));
            }
            Err(error) => group.mark_manual(field, error.to_string()),
        }
    }
}

fn import_directory(group: &mut PropertyGroup, table: &mut Table, allows_reset: bool) {
    let Some(prefix) = find_connection(group, table) else {
        return;
    };
    for name in group.names_with_prefix(&prefix) {
        group.record(&name, ImportStatus::NotNeeded, CONNECTION_NOTE);
    }
    table.insert("change_password".to_owned(), true.into());
    let mut note = "change_password = true".to_owned();
    // Another filter may keep some users from resetting their passwords.
    let filter = group
        .value(&format!("{prefix}searchfilter"))
        .or_else(|| group.value(&format!("{prefix}userfilter")));
    let normalize = |filter: &str| filter.trim_matches(['(', ')']).replace("{0}", "{user}");
    let has_same_users =
        filter.is_some_and(|filter| normalize(&filter) == normalize(read_text(table, "filter")));
    let attribute = match ATTRIBUTE_FIELDS.iter().find(|field| group.has(field)) {
        Some(field) => group.value(field),
        None => Some("mail".to_owned()),
    };
    let attribute =
        attribute.filter(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'));
    match attribute.filter(|_| allows_reset && has_same_users && table.contains_key("bind_dn")) {
        Some(attribute) => {
            let value = Value::from(attribute);
            for field in ATTRIBUTE_FIELDS {
                group.mark_mapped(field, directories::SETTING, "recovery_address", &value);
            }
            note.push_str(&format!(
                ", recovery_address = {value}. Set mail.server, and let bind_dn reset passwords"
            ));
            table.insert("recovery_address".to_owned(), value);
        }
        None => note.push_str(". Reset stays off until you set recovery_address"),
    }
    note.push_str(": see docs/reference/authentication.md#ldap-password-reset");
    mark_enabled(
        group,
        &format!("{prefix}ldapurl"),
        directories::SETTING,
        note,
    );
}

/// Returns the prefix, such as `ldap[0].`, of the connection that has a server and the base of this directory.
fn find_connection(group: &PropertyGroup, table: &Table) -> Option<String> {
    let urls = table.get("urls")?.as_array()?;
    group.names_with_prefix("ldap").iter().find_map(|name| {
        let prefix = name.strip_suffix("ldapurl")?;
        let has_server = group
            .peek(name)?
            .split([',', ' '])
            .any(|url| urls.contains(&Value::from(url)));
        let base = group.peek(&format!("{prefix}basedn"))?;
        (has_server && base.eq_ignore_ascii_case(read_text(table, "base")))
            .then(|| prefix.to_owned())
    })
}

fn import_database(group: &mut PropertyGroup, table: &mut Table, allows_reset: bool) {
    let Some(statement) = convert_update(group, table) else {
        return;
    };
    table.insert("update_password".to_owned(), statement.into());
    for field in ["jdbc.url", "jdbc.user", "jdbc.password"] {
        group.record(field, ImportStatus::NotNeeded, CONNECTION_NOTE);
    }
    for name in group.names_with_prefix("jdbc.passwordencoder") {
        group.record(
            &name,
            ImportStatus::NotSupported { security: false },
            "see new_hash",
        );
    }
    let encoder = "jdbc.passwordencoder.type";
    match group.value(encoder).map(|name| name.to_ascii_lowercase()) {
        Some(name) if name == "bcrypt" || name == "argon2" => {
            let value = Value::from(name);
            group.mark_mapped(encoder, databases::SETTING, "new_hash", &value);
            table.insert("new_hash".to_owned(), value);
        }
        _ => group.mark_manual(
            encoder,
            "Castor writes only Argon2id or bcrypt: see new_hash",
        ),
    }
    match find_address_column(group, table).filter(|_| allows_reset) {
        Some(column) => {
            let value = Value::from(column);
            group.mark_mapped(
                "jdbc.sqlfindemail",
                databases::SETTING,
                "recovery_address",
                &value,
            );
            table.insert("recovery_address".to_owned(), value);
        }
        None => group.mark_manual(
            "jdbc.sqlfindemail",
            "to allow a reset, return this column from query, and name it in recovery_address",
        ),
    }
    let note = "update_password is set. Grant UPDATE, check that other programs can read new_hash, and set mail.server: see docs/reference/authentication.md#sql-password-changes";
    mark_enabled(
        group,
        "jdbc.sqlchangepassword",
        databases::SETTING,
        note.to_owned(),
    );
}

/// Returns `None` unless the statement updates a table that this source reads. Apereo CAS binds the hash, then the user name.
fn convert_update(group: &PropertyGroup, table: &Table) -> Option<String> {
    let url = JdbcUrl::parse(group.peek("jdbc.url")?, group.peek("jdbc.user"))
        .ok()?
        .url;
    let is_same_database = url.split_once('@')?.1 == read_text(table, "url").split_once('@')?.1;
    let sql = group
        .peek("jdbc.sqlchangepassword")?
        .trim()
        .trim_end_matches(';');
    let pattern =
        Regex::new(r"(?i)^update\s+(\S+)\s+set\s[^?]*\?[^?]*\swhere\s[^?;]*=\s*(?:\?|\w+\(\?\))$")
            .ok()?;
    let updated = pattern.captures(sql)?.get(1)?.as_str();
    let is_read = read_text(table, "query")
        .split_whitespace()
        .any(|word| word.eq_ignore_ascii_case(updated));
    let sql = sql.replacen('?', "{hash}", 1).replacen('?', "{user}", 1);
    let column = read_text(table, "password_column");
    (is_same_database && is_read).then(|| format!("{sql} AND {column} = {{old_hash}}"))
}

/// Returns the column with the address, if the login query evidently returns it for the same row.
fn find_address_column(group: &PropertyGroup, table: &Table) -> Option<String> {
    let pattern =
        Regex::new(r"^select\s+(.+?)\s+from\s+(\S+)\s+where\s+(\w+)\s*=\s*(?:\?|\{user\})$")
            .ok()?;
    let [address, login] = [group.peek("jdbc.sqlfindemail")?, read_text(table, "query")]
        .map(|sql| sql.trim().to_lowercase());
    let (_, [column, address_table, address_key]) = pattern.captures(&address)?.extract();
    let (_, [columns, login_table, login_key]) = pattern.captures(&login)?.extract();
    let is_name = column
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || c == '_');
    let is_returned = columns
        .split(',')
        .any(|name| ["*", column].contains(&name.trim()));
    (is_name && is_returned && address_table == login_table && address_key == login_key)
        .then(|| column.to_owned())
}

fn mark_enabled(group: &mut PropertyGroup, field: &str, setting: &'static str, note: String) {
    group.record(
        field,
        ImportStatus::NeedsReview(vec![(setting, true.into())]),
        note,
    );
    group.record(
        "core.enabled",
        ImportStatus::NotNeeded,
        "it is turned on for each source",
    );
}

fn read_text<'a>(table: &'a Table, key: &str) -> &'a str {
    table.get(key).and_then(Value::as_str).unwrap_or_default()
}
