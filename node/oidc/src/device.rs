//! User codes and responses of the device authorization grant (RFC 8628).

use serde_json::{Value, json};

/// Consonants only, so that no code spells a word. Y is omitted because it is a vowel in some
/// languages.
const ALPHABET: &[u8; 20] = b"BCDFGHJKLMNPQRSTVWXZ";
const CODE_LEN: usize = 8;
/// Leaves room for spaces and hyphens, which users may enter anywhere.
const MAX_INPUT_BYTES: usize = 64;

/// The code that the user enters: 8 letters, or 34 bits.
#[derive(Clone, PartialEq, Eq)]
pub struct UserCode(String);

impl std::fmt::Debug for UserCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UserCode(..)")
    }
}

impl UserCode {
    /// Creates a code from a random number.
    #[must_use]
    pub fn new(random: u128) -> Self {
        let mut rest = random;
        let chars = (0..CODE_LEN).map(|_| {
            let index = usize::try_from(rest % 20).unwrap_or_default();
            rest /= 20;
            char::from(ALPHABET.get(index).copied().unwrap_or(b'B'))
        });
        Self(chars.collect())
    }

    /// Parses user input, ignoring case and separators.
    #[must_use]
    pub fn parse(input: &str) -> Option<Self> {
        if input.len() > MAX_INPUT_BYTES {
            return None;
        }
        let chars = input.chars().filter(char::is_ascii_alphanumeric);
        let code: String = chars.map(|c| c.to_ascii_uppercase()).collect();
        let is_valid = code.len() == CODE_LEN && code.bytes().all(|b| ALPHABET.contains(&b));
        is_valid.then_some(Self(code))
    }

    /// Returns the code without a hyphen.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Formats the code for display, as in `BCDF-GHJK`.
    #[must_use]
    pub fn to_hyphenated(&self) -> String {
        let (first, last) = self.0.split_at(CODE_LEN / 2);
        format!("{first}-{last}")
    }
}

/// The response to a device authorization request. It must be sent with `Cache-Control: no-store`.
pub struct DeviceAuthorizationResponse<'a> {
    /// The secret with which the device polls.
    pub device_code: &'a str,
    /// The code that the device displays.
    pub user_code: &'a UserCode,
    /// The page where the user enters the code.
    pub verification_uri: &'a str,
    /// Seconds until both codes expire.
    pub expires_in: u64,
    /// The polling interval, in seconds.
    pub interval: u64,
}

impl DeviceAuthorizationResponse<'_> {
    /// Returns the response body.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let user_code = self.user_code.to_hyphenated();
        json!({
            "device_code": self.device_code,
            "user_code": user_code,
            "verification_uri": self.verification_uri,
            "verification_uri_complete": format!("{}?user_code={user_code}", self.verification_uri),
            "expires_in": self.expires_in,
            "interval": self.interval,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parse_ignores_case_and_separators() {
        let code = UserCode::new(0);
        assert_eq!(code.to_hyphenated(), "BBBB-BBBB");
        for input in ["BCDF-GHJK", " bcdf ghjk ", "bcdfghjk", "B.C.D.F–GHJK"] {
            assert_eq!(
                UserCode::parse(input).unwrap().to_hyphenated(),
                "BCDF-GHJK",
                "{input}"
            );
        }
        for input in ["", "BCDF-GHJ", "BCDF-GHJKL", "ABCD-FGHJ", "BCDF-GHJ1"] {
            assert_eq!(UserCode::parse(input), None, "{input}");
        }
    }

    #[test]
    fn response_has_codes_and_verification_uri() {
        let response = DeviceAuthorizationResponse {
            device_code: "secret",
            user_code: &UserCode::parse("bcdfghjk").unwrap(),
            verification_uri: "https://sso.example.org/cas/oauth2.0/device",
            expires_in: 300,
            interval: 5,
        };
        let expected = json!({
            "device_code": "secret", "user_code": "BCDF-GHJK", "expires_in": 300, "interval": 5,
            "verification_uri": "https://sso.example.org/cas/oauth2.0/device",
            "verification_uri_complete": "https://sso.example.org/cas/oauth2.0/device?user_code=BCDF-GHJK",
        });
        assert_eq!(response.to_json(), expected);
    }

    proptest! {
        #[test]
        fn user_code_round_trips(random: u128, other in ".{0,80}") {
            let code = UserCode::new(random);
            prop_assert_eq!(UserCode::parse(&code.to_hyphenated()), Some(code));
            drop(UserCode::parse(&other));
        }
    }
}
