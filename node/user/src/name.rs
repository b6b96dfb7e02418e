//! User names, and every comparison of them.
//!
//! | comparison | ignores | use |
//! |---|---|---|
//! | `==` on [`UserName`] | nothing | ownership of sessions, tokens, consents and factors |
//! | [`is_equivalent`] | the Unicode normalization form | names that a user or an operator has typed |
//! | [`UserKey`] | also case | keys of stored documents, searches, and rules that only restrict |
//! | [`to_skeleton`] | also accents and invisible characters | failure counters |
//!
//! Different users can have the same key and the same skeleton, so neither may grant anything.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

/// The maximum length of a user name, in bytes.
pub const MAX_USERNAME_BYTES: usize = 256;

/// The name of an account, as its source has confirmed it. The default is empty, which no account has.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserName(String);

/// A name from a form, a request or a command line. It may be an alias, a typo or a password, and identifies no user.
#[derive(Clone)]
pub struct TypedName(String);

/// A case-folded name. It is the key of stored documents, which contain the exact name of their
/// owner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UserKey(String);

/// Why a text cannot be a user name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserNameError {
    /// It is empty, or only white space.
    #[error("the user name is empty")]
    Empty,
    /// It exceeds [`MAX_USERNAME_BYTES`].
    #[error("the user name is longer than {MAX_USERNAME_BYTES} bytes")]
    TooLong,
    /// It contains a control character.
    #[error("the user name contains a control character")]
    ControlCharacter,
}

impl UserName {
    /// Accepts the name of an account, unchanged. Only account sources may call this, which a test
    /// enforces.
    ///
    /// # Errors
    /// Fails if the name is empty, too long or contains a control character. The caller must refuse
    /// the login.
    pub fn from_source(name: &str) -> Result<Self, UserNameError> {
        validate(name).map(|()| Self(name.to_owned()))
    }

    /// Restores a name that Castor has stored. A test restricts which modules may call this.
    pub fn from_stored(name: impl Into<String>) -> Self {
        Self(name.into())
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key of the user's stored documents.
    pub fn key(&self) -> UserKey {
        UserKey::new(&self.0)
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<UserName> for String {
    fn from(name: UserName) -> Self {
        name.0
    }
}

impl TypedName {
    /// Drops surrounding white space, which phone keyboards add.
    pub fn new(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    /// Checks whether an account could have this name.
    ///
    /// # Errors
    /// Fails if the name is empty, too long or contains a control character. Do not pass such a
    /// name to a source.
    pub fn validate(&self) -> Result<(), UserNameError> {
        validate(&self.0)
    }

    /// Returns whether the name is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key under which to search stored documents.
    pub fn key(&self) -> UserKey {
        UserKey::new(&self.0)
    }
}

impl fmt::Display for TypedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for TypedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypedName(..)")
    }
}

impl UserKey {
    /// Folds a name. The result is part of the stored formats, and must never change.
    pub fn new(name: &str) -> Self {
        // Greek has a second lower-case sigma for the end of a word.
        let lower = to_nfc(name).to_lowercase().replace('ς', "σ");
        Self(to_nfc(&lower).into_owned())
    }

    /// Returns the key as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key as bytes, for hashing.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl From<UserKey> for String {
    fn from(key: UserKey) -> Self {
        key.0
    }
}

/// Converts to Unicode normalization form C. Keyboards send `é` as one character or as two.
pub fn to_nfc(name: &str) -> Cow<'_, str> {
    if name.is_ascii() {
        Cow::Borrowed(name)
    } else {
        Cow::Owned(name.nfc().collect())
    }
}

/// Trims a stored name and converts it to NFC, as services and role checks may do. If the result
/// differs from the stored name, it may belong to another user.
pub fn normalize_name(name: &str) -> Cow<'_, str> {
    to_nfc(name.trim())
}

/// Returns whether a name begins or ends with white space. Such a name cannot be entered at login.
pub fn has_padding(name: &str) -> bool {
    name.trim() != name
}

/// Lowercases a name from an IdP. Only ASCII changes, because Unicode would turn the Kelvin sign
/// into `k`.
pub fn fold_ascii_case(name: &str) -> String {
    name.to_ascii_lowercase()
}

/// Returns whether two names differ at most in their Unicode normalization form.
pub fn is_equivalent(a: &str, b: &str) -> bool {
    a == b || to_nfc(a) == to_nfc(b)
}

/// Returns the name as given, in NFC and in NFD, for searching an exact index.
pub fn unicode_forms(name: &str) -> BTreeSet<String> {
    BTreeSet::from([name.to_owned(), name.nfc().collect(), name.nfd().collect()])
}

/// Reduces a name to the form that the most lenient directory compares, so that varying the
/// spelling gives an attacker no further guesses.
pub fn to_skeleton(name: &str) -> String {
    let is_ignored = |c: &char| {
        is_combining_mark(*c)
            || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}' | '\u{feff}')
    };
    let stripped: String = name.nfkd().filter(|c| !is_ignored(c)).collect();
    let words: Vec<&str> = stripped.split_whitespace().collect();
    UserKey::new(&words.join(" ")).0
}

fn validate(name: &str) -> Result<(), UserNameError> {
    if name.trim().is_empty() {
        Err(UserNameError::Empty)
    } else if name.len() > MAX_USERNAME_BYTES {
        Err(UserNameError::TooLong)
    } else if name.contains(char::is_control) {
        Err(UserNameError::ControlCharacter)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_comparison_ignores_only_what_it_documents() {
        for (other, expected) in [
            ("jos\u{e9}", [true, true, true, true]),
            ("jose\u{301}", [false, true, true, true]),
            ("JOS\u{c9}", [false, false, true, true]),
            ("jos\u{e9} ", [false, false, false, true]),
            ("\u{ff4a}o\u{200b}se", [false, false, false, true]),
            ("j\u{43e}s\u{e9}", [false, false, false, false]),
        ] {
            let name = "jos\u{e9}";
            let results = [
                UserName::from_source(name) == UserName::from_source(other),
                is_equivalent(name, other),
                UserKey::new(name) == UserKey::new(other),
                to_skeleton(name) == to_skeleton(other),
            ];
            assert_eq!(results, expected, "{other:?}");
        }
    }

    #[test]
    fn rejects_invalid_names() {
        for (name, error) in [
            (" ", UserNameError::Empty),
            ("admin\nx", UserNameError::ControlCharacter),
            (&"x".repeat(MAX_USERNAME_BYTES + 1), UserNameError::TooLong),
        ] {
            assert_eq!(UserName::from_source(name), Err(error));
        }
    }
}
