//! The accounts with which virtual users log in.
//!
//! They must already exist on the server. Passwords never appear in errors or `Debug` output.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use serde::Deserialize;

use super::scenario::read_limited;
use crate::cas::validation::Attributes;

const MAX_FILE_BYTES: u64 = 16 << 20;
const MAX_ACCOUNTS: usize = 100_000;

/// Credentials, and what validations must return for them.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestAccount {
    /// The login name.
    pub user: String,
    password: String,
    /// The user name that validations must return. Defaults to `user`.
    #[serde(default)]
    pub principal: Option<String>,
    /// Attributes that must be released with exactly these values; all others are ignored.
    #[serde(default)]
    pub attributes: BTreeMap<String, Vec<String>>,
}

impl std::fmt::Debug for TestAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestAccount")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountsFile {
    account: Vec<TestAccount>,
}

impl TestAccount {
    /// An account with only a name and a password.
    pub fn new(user: &str, password: &str) -> Self {
        Self {
            user: user.to_owned(),
            password: password.to_owned(),
            principal: None,
            attributes: BTreeMap::new(),
        }
    }

    /// Returns the password, or a deliberately wrong one.
    pub fn password(&self, wrong: bool) -> String {
        if wrong {
            format!("{}-but-wrong", self.password)
        } else {
            self.password.clone()
        }
    }

    /// Returns the user name that validations must return.
    pub fn principal(&self) -> &str {
        self.principal.as_deref().unwrap_or(&self.user)
    }

    /// The first attribute that was not released with its expected values.
    pub fn find_mismatched_attribute<'a>(&'a self, released: &Attributes) -> Option<&'a str> {
        let differs = |(name, values): &(&'a String, &'a Vec<String>)| {
            let actual = released.iter().filter(|(key, _)| key == *name);
            let mut actual: Vec<&String> = actual.map(|(_, value)| value).collect();
            let mut expected: Vec<&String> = values.iter().collect();
            actual.sort();
            expected.sort();
            actual != expected
        };
        self.attributes
            .iter()
            .find(differs)
            .map(|(name, _)| name.as_str())
    }
}

/// Reads the accounts of `file`.
///
/// # Errors
/// Fails if the file cannot be read, has another format, or contains no account; the message
/// contains no password.
pub fn read(file: &Path) -> anyhow::Result<Vec<TestAccount>> {
    let text = read_limited(file, MAX_FILE_BYTES)?;
    parse(&text).with_context(|| format!("in {}", file.display()))
}

fn parse(text: &str) -> anyhow::Result<Vec<TestAccount>> {
    // The error of the TOML parser shows the line, which may contain a password.
    let document: AccountsFile = toml::from_str(text).map_err(|error| {
        let before = error
            .span()
            .map_or("", |span| text.get(..span.start).unwrap_or(""));
        anyhow::anyhow!(
            "line {}: {}",
            before.matches('\n').count() + 1,
            error.message()
        )
    })?;
    if document.account.is_empty() || document.account.len() > MAX_ACCOUNTS {
        bail!("there must be 1 to {MAX_ACCOUNTS} [[account]] tables");
    }
    Ok(document.account)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_attributes_must_match() {
        let accounts = parse(
            "[[account]]\nuser = 'ada'\npassword = 'secret-word'\n\
             attributes = { mail = ['a@x'], group = ['b', 'c'] }\n",
        )
        .unwrap();
        let account = &accounts[0];
        assert!(!format!("{account:?}").contains("secret-word"));
        let pairs = |list: &[(&str, &str)]| -> Attributes {
            list.iter()
                .map(|(n, v)| ((*n).into(), (*v).into()))
                .collect()
        };
        let released = [("group", "c"), ("mail", "a@x"), ("group", "b"), ("x", "y")];
        assert_eq!(account.find_mismatched_attribute(&pairs(&released)), None);
        assert_eq!(
            account.find_mismatched_attribute(&pairs(&released[..3][1..])),
            Some("group")
        );
        assert_eq!(
            account.find_mismatched_attribute(&pairs(&[("mail", "b@x")])),
            Some("group")
        );
    }

    #[test]
    fn parse_error_has_the_line_but_no_password() {
        let text = "[[account]]\nuser = 'ada'\npassword = secret-word\n";
        let error = format!("{:#}", parse(text).unwrap_err());
        assert!(
            error.contains("line 3") && !error.contains("secret-word"),
            "{error}"
        );
        assert!(parse("account = []").is_err());
    }
}
