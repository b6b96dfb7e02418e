//! The user name and password that a user typed, within limits.

use std::fmt;

use zeroize::Zeroizing;

use castor_config::Authn;
use castor_user::{InvalidUserName, TypedName};

pub use castor_user::name::USERNAME_MAX;

/// Longest password, in bytes.
pub const PASSWORD_MAX: usize = 1024;

/// A user name and a password; the password is wiped from memory when dropped.
#[derive(Clone)]
pub struct Credential {
    username: TypedName,
    password: Zeroizing<String>,
}

/// Why a credential is refused before any handler sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The user name or the password is empty.
    #[error("user name and password are required")]
    Missing,
    /// The user name or the password is longer than allowed.
    #[error("user name or password is too long")]
    TooLong,
    /// The user name contains control characters.
    #[error("the user name contains invalid characters")]
    Malformed,
}

impl Credential {
    /// Checks what a person typed or a program sent. The user name is the one that [`Authn::parse_typed_name`] says.
    ///
    /// # Errors
    /// As [`Credential::new`].
    pub fn typed(
        username: &str,
        password: &str,
        settings: &Authn,
    ) -> Result<Self, CredentialError> {
        let mut credential = Self::new(username, password)?;
        credential.username = settings.parse_typed_name(credential.username.as_str());
        Ok(credential)
    }

    /// Checks a user name and a password as they are. Blanks around the user name are dropped, because the keyboards of telephones add them.
    ///
    /// # Errors
    /// The user name or password is empty or too long, or the user name has control characters.
    pub fn new(username: &str, password: &str) -> Result<Self, CredentialError> {
        let username = TypedName::new(username);
        if password.is_empty() {
            return Err(CredentialError::Missing);
        }
        username.validate().map_err(|error| match error {
            InvalidUserName::Empty => CredentialError::Missing,
            InvalidUserName::TooLong => CredentialError::TooLong,
            InvalidUserName::ControlCharacter => CredentialError::Malformed,
        })?;
        if password.len() > PASSWORD_MAX {
            return Err(CredentialError::TooLong);
        }
        Ok(Self {
            username,
            password: Zeroizing::new(password.to_owned()),
        })
    }

    /// The user name.
    pub fn username(&self) -> &str {
        self.username.as_str()
    }

    /// The password, for handlers only.
    pub fn password(&self) -> &Zeroizing<String> {
        &self.password
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_and_debug() {
        assert_eq!(Credential::new(" mlee7 ", "x").unwrap().username(), "mlee7");
        for (username, password, error) in [
            ("", "x", CredentialError::Missing),
            ("  ", "x", CredentialError::Missing),
            ("a", "", CredentialError::Missing),
            (&*"a".repeat(257), "x", CredentialError::TooLong),
            ("a", &*"x".repeat(1025), CredentialError::TooLong),
            ("a\0b", "x", CredentialError::Malformed),
        ] {
            assert_eq!(Credential::new(username, password).unwrap_err(), error);
        }
        let shown = format!("{:?}", Credential::new("mlee7", "secret").unwrap());
        assert!(
            !shown.contains("secret") && !shown.contains("mlee7"),
            "{shown}"
        );
    }
}
