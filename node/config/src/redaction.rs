//! Hides secrets inside settings that are not secret as a whole, such as a password or an API key in a URL.
//!
//! It also handles malformed URLs, which a parser would refuse. It cannot recognize a secret in the path of a URL or in an SQL query.

use castor_util::placeholder::{PlaceholderError, check_fixed_secret, check_secret};
use regex::{Captures, Regex};
use toml::Value;

pub(crate) const REDACTED: &str = "***";

/// Sections whose URLs are sent to browsers or services, and therefore need no redaction.
const PUBLIC_SECTIONS: [&str; 4] = ["federation.", "logout.", "saml.", "web."];
/// JDBC URLs use the semicolon.
const PARAMETER_SEPARATORS: [char; 3] = ['?', '&', ';'];
/// URL parameters of databases and IdPs that are safe to show. Any other might be an API key.
const PUBLIC_PARAMETERS: [&str; 9] = [
    "appid", "charset", "host", "idpid", "options", "socket", "ssl-mode", "sslmode", "timezone",
];
/// An entry of a free-form `parameters` table is redacted if its name contains one of these.
const SECRET_NAME_PARTS: [&str; 6] = [
    "assertion",
    "authorization",
    "key",
    "pass",
    "secret",
    "token",
];

/// Returns whether a setting never contains a secret.
pub(crate) fn is_public(key: &str) -> bool {
    let mut sections = PUBLIC_SECTIONS.iter();
    sections.any(|section| key.starts_with(section))
}

/// Checks that a setting has no mask or placeholder in the places where this module hides secrets.
/// `is_secret` tells whether the whole value is a secret.
pub(crate) fn check_secrets(
    key: &str,
    value: &Value,
    is_secret: bool,
) -> Result<(), PlaceholderError> {
    match value {
        // Castor accepts this token from others. It presents all other secrets itself.
        Value::String(text) if key == "ops.token" => check_secret(text),
        Value::String(text) if is_secret => check_fixed_secret(text),
        _ if is_public(key) => Ok(()),
        _ => check_embedded_secrets(value),
    }
}

/// Hides the secrets in a value, at any depth of lists and tables.
pub(crate) fn redact_value(value: &Value) -> Value {
    match value {
        Value::String(text) => redact_url(text).into(),
        Value::Array(items) => Value::Array(items.iter().map(redact_value).collect()),
        Value::Table(table) => {
            let entries = table
                .iter()
                .map(|(key, value)| (key.clone(), redact_entry(key, value)));
            Value::Table(entries.collect())
        }
        other => other.clone(),
    }
}

/// Hides the secrets in the URLs that a message quotes.
pub(crate) fn redact_message(message: &str) -> String {
    let Ok(urls) =
        Regex::new(r#""(?<quoted>[[:word:]:]+://(?:\\.|[^"\\])*)"|(?<bare>[[:word:]]+://\S+)"#)
    else {
        return REDACTED.to_owned();
    };
    let redact = |captures: &Captures<'_>| match captures.name("quoted") {
        Some(url) => format!("\"{}\"", redact_url(url.as_str())),
        None => redact_url(captures.name("bare").map_or("", |url| url.as_str())),
    };
    urls.replace_all(message, redact).into_owned()
}

/// Hides the password and the parameter values of a URL. Other text is unchanged.
pub fn redact_url(url: &str) -> String {
    let Some((scheme, rest)) = url
        .split_once("://")
        .filter(|(scheme, _)| !scheme.trim().contains(' '))
    else {
        return url.to_owned();
    };
    // Split at the last `@`, because a password may contain any character.
    let rest = match rest.rsplit_once('@') {
        Some((userinfo, location)) => match userinfo.split_once(':') {
            // The `@` may also be inside a secret parameter.
            Some((user, _)) if userinfo.contains(PARAMETER_SEPARATORS) => {
                format!("{user}:{REDACTED}")
            }
            Some((user, _)) => format!("{user}:{REDACTED}@{location}"),
            // In HTTP, a user name without a password is usually a token.
            None if scheme.starts_with("http") && !userinfo.contains(['/', '?']) => {
                format!("{REDACTED}@{location}")
            }
            None => rest.to_owned(),
        },
        None => rest.to_owned(),
    };
    let mut parts = rest.split(PARAMETER_SEPARATORS);
    let mut redacted = format!("{scheme}://{}", parts.next().unwrap_or_default());
    for (separator, parameter) in rest.matches(PARAMETER_SEPARATORS).zip(parts) {
        redacted.push_str(separator);
        match parameter.split_once('=') {
            Some((name, _)) if PUBLIC_PARAMETERS.contains(&name) => redacted.push_str(parameter),
            // A bare base64 key ends with `=`, and would otherwise pass for a parameter name.
            None | Some((_, "" | "=")) => redacted.push_str(REDACTED),
            Some((name, _)) => redacted.extend([name, "=", REDACTED]),
        }
    }
    redacted
}

fn redact_entry(key: &str, value: &Value) -> Value {
    match (key, value) {
        // A connection string in another syntax, such as `host=db password=…`.
        ("url", Value::String(text)) if !text.contains("://") => REDACTED.into(),
        ("parameters", Value::Table(table)) => {
            let mut table = table.clone();
            for (name, value) in &mut table {
                if is_secret_name(name) {
                    *value = REDACTED.into();
                }
            }
            redact_value(&table.into())
        }
        _ => redact_value(value),
    }
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAME_PARTS.iter().any(|part| name.contains(part))
}

fn check_embedded_secrets(value: &Value) -> Result<(), PlaceholderError> {
    match value {
        Value::String(text) => check_url_secrets(text),
        Value::Array(items) => items.iter().try_for_each(check_embedded_secrets),
        Value::Table(table) => {
            table
                .iter()
                .try_for_each(|(key, value)| match (key.as_str(), value) {
                    ("url", Value::String(text)) if text == REDACTED => Err(PlaceholderError::Mask),
                    ("parameters", Value::Table(parameters)) => {
                        let mut parameters = parameters.iter();
                        parameters.try_for_each(|(name, value)| {
                            check_parameter(name, value.as_str().unwrap_or_default())
                        })
                    }
                    _ => check_embedded_secrets(value),
                })
        }
        _ => Ok(()),
    }
}

fn check_url_secrets(url: &str) -> Result<(), PlaceholderError> {
    let Some((_, rest)) = url.split_once("://") else {
        return Ok(());
    };
    if let Some((userinfo, _)) = rest.rsplit_once('@') {
        let (_, password) = userinfo.split_once(':').unwrap_or(("", userinfo));
        check_fixed_secret(password)?;
    }

    let mut parameters = rest.split(PARAMETER_SEPARATORS).skip(1);
    parameters.try_for_each(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or(("", parameter));
        check_parameter(name, value)
    })
}

/// Any parameter may have been redacted. Only a secret one is checked for placeholders, because
/// Castor fills in some of the others itself, such as `{0}`.
fn check_parameter(name: &str, value: &str) -> Result<(), PlaceholderError> {
    if value == REDACTED || is_secret_name(name) {
        check_fixed_secret(value)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_redacted_from_urls() {
        for (url, redacted) in [
            (
                "mysql://u@db:3306/a?sslmode=require",
                "mysql://u@db:3306/a?sslmode=require",
            ),
            ("mysql://u:p@s/s #@db/a", "mysql://u:***@db/a"),
            ("mysql://u:pa?ss@db/a", "mysql://u:***"),
            ("mysql://u@db:3306/a?password=p@ss", "mysql://u@db:***"),
            (
                "mysql://u@db/a?password=p:a@ss",
                "mysql://u@db/a?password=***",
            ),
            ("jdbc:mysql://db/a;PWD=pass", "jdbc:mysql://db/a;PWD=***"),
            ("https://token@a.example/", "https://***@a.example/"),
            (
                "https://a.example/?code=1&a2V5cw==",
                "https://a.example/?code=***&***",
            ),
            (
                "SELECT 'https://a.example/?u=' || uid",
                "SELECT 'https://a.example/?u=' || uid",
            ),
        ] {
            assert_eq!(redact_url(url), redacted);
        }
    }
}
