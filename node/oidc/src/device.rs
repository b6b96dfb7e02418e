//! Codes for devices on which nobody can sign in (RFC 8628).

use serde_json::{Value, json};

/// Consonants only, so that no code is a word, and without Y, which some languages take for a vowel.
const ALPHABET: &[u8; 20] = b"BCDFGHJKLMNPQRSTVWXZ";
const CODE_LEN: usize = 8;
/// People may write blanks and hyphens anywhere.
const MAX_INPUT_BYTES: usize = 64;

/// The code that a person types: 8 letters, which are 34 bits.
#[derive(Clone, PartialEq, Eq)]
pub struct UserCode(String);

impl std::fmt::Debug for UserCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UserCode(..)")
    }
}

impl UserCode {
    /// Makes a code from a random number.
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

    /// Reads what somebody has typed, in any case, with or without hyphen; `None` if it is no code.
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

    /// The letters.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The code as devices show it: `BCDF-GHJK`.
    #[must_use]
    pub fn to_hyphenated(&self) -> String {
        let (first, last) = self.0.split_at(CODE_LEN / 2);
        format!("{first}-{last}")
    }
}

/// What a device gets when it begins. The answer needs the header `Cache-Control: no-store`.
pub struct DeviceAuthorizationResponse<'a> {
    /// For the device alone.
    pub device_code: &'a str,
    /// For the person.
    pub user_code: &'a UserCode,
    /// Where the person types it.
    pub verification_uri: &'a str,
    /// Seconds until both codes expire.
    pub expires_in: u64,
    /// Seconds between two questions of the device.
    pub interval: u64,
}

impl DeviceAuthorizationResponse<'_> {
    /// The body of the answer.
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
