//! Hardware TOTP tokens (RFC 6238), for users without a phone.
//!
//! The vendor chooses the algorithm, the number of digits and the time step, and the clock cannot
//! be set. The caller therefore stores a [`TokenClock`] for each token, with its drift and its last
//! accepted step.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize as _, Zeroizing};

use crate::SecretText;
use crate::encoding;
use crate::totp::{TotpSecret, TotpSecretError};

const MAX_DIGITS: usize = 8;

/// How many steps a token may deviate from the drift in its [`TokenClock`].
const WINDOW_STEPS: i64 = 1;

/// How far a token may be off if two codes confirm the drift. Quartz clocks drift by two minutes a
/// year, and tokens may sit unused for years.
const RESYNC_WINDOW_SECONDS: u64 = 20 * 60;

/// The HMAC algorithm of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TotpAlgorithm {
    /// Used by nearly all tokens.
    #[serde(rename = "SHA-1")]
    Sha1,
    #[serde(rename = "SHA-256")]
    Sha256,
    #[serde(rename = "SHA-512")]
    Sha512,
}

impl TotpAlgorithm {
    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

/// An invalid parameter of a hardware token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HardwareTokenError {
    #[error("the secret {0}")]
    Secret(#[from] TotpSecretError),
    #[error("codes must have 6, 7 or 8 digits")]
    Digits,
    #[error("the TOTP period must be 10 to 300 seconds")]
    Step,
}

/// The secret and the TOTP parameters of a hardware token.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "SerializedToken", into = "SerializedToken")]
pub struct HardwareToken {
    secret: TotpSecret,
    algorithm: TotpAlgorithm,
    digits: u8,
    step_seconds: u32,
}

#[derive(Clone, Serialize, Deserialize)]
struct SerializedToken {
    /// Base32.
    secret: String,
    algorithm: TotpAlgorithm,
    digits: u8,
    step_seconds: u32,
}

impl Drop for SerializedToken {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl From<HardwareToken> for SerializedToken {
    fn from(token: HardwareToken) -> Self {
        Self {
            secret: token.secret.base32().to_string(),
            algorithm: token.algorithm,
            digits: token.digits,
            step_seconds: token.step_seconds,
        }
    }
}

impl TryFrom<SerializedToken> for HardwareToken {
    type Error = HardwareTokenError;

    fn try_from(stored: SerializedToken) -> Result<Self, HardwareTokenError> {
        let secret = TotpSecret::from_base32(&stored.secret)?;
        Self::new(secret, stored.algorithm, stored.digits, stored.step_seconds)
    }
}

/// The state that the server keeps for a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenClock {
    /// The step of the last accepted code. Codes up to this step are rejected.
    #[serde(rename = "last", default)]
    pub last_step: Option<u64>,
    /// By how many steps the token is ahead, or behind if negative.
    #[serde(rename = "ahead", default)]
    pub drift: i64,
    /// The step and the implied drift of the last code that matched outside the normal window.
    #[serde(rename = "far", default)]
    resync_candidate: Option<(u64, i64)>,
}

impl TokenClock {
    /// Creates the state of a token whose drift in steps is given by the vendor.
    pub fn with_drift(drift: i64) -> Self {
        Self {
            drift,
            ..Self::default()
        }
    }
}

/// The result of verifying a token's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenVerification {
    /// The code is valid. Store the new state before reporting success.
    Valid(TokenClock),
    /// The code is the one that was accepted last.
    Repeated,
    /// The code matches outside the normal window. With this state, a later code with the same
    /// drift is valid.
    ///
    /// *Security*: report this to the user as an invalid code.
    NeedsResync(TokenClock),
    /// The code is incorrect, or older than the last accepted one.
    Invalid,
}

impl HardwareToken {
    /// Creates a token.
    ///
    /// # Errors
    /// Fails if the number of digits or the time step is out of range.
    pub fn new(
        secret: TotpSecret,
        algorithm: TotpAlgorithm,
        digits: u8,
        step_seconds: u32,
    ) -> Result<Self, HardwareTokenError> {
        if !(6..=MAX_DIGITS).contains(&usize::from(digits)) {
            return Err(HardwareTokenError::Digits);
        }
        if !(10..=300).contains(&step_seconds) {
            return Err(HardwareTokenError::Step);
        }
        Ok(Self {
            secret,
            algorithm,
            digits,
            step_seconds,
        })
    }

    /// Returns whether both tokens generate the same codes.
    pub fn has_same_parameters(&self, other: &Self) -> bool {
        (self.algorithm, self.digits, self.step_seconds)
            == (other.algorithm, other.digits, other.step_seconds)
            && *self.secret.base32() == *other.secret.base32()
    }

    /// Returns the number of digits in a code, and the time step in seconds.
    pub fn digits_and_period(&self) -> (u8, u32) {
        (self.digits, self.step_seconds)
    }

    /// Returns the HMAC algorithm.
    pub fn algorithm(&self) -> TotpAlgorithm {
        self.algorithm
    }

    /// Returns the code that the token displays at `now` if it has no drift.
    pub fn code_at(&self, now: Timestamp) -> SecretText {
        let step = now.as_second().max(0).unsigned_abs() / u64::from(self.step_seconds);
        let code = self.code(step);
        SecretText::build(MAX_DIGITS, |text| {
            let digits = code.iter().take(self.digits.into());
            text.extend(digits.copied().map(char::from));
        })
    }

    /// Returns the code of a step, padded with zero bytes. Steps are counted from the Unix epoch.
    fn code(&self, step: u64) -> Zeroizing<[u8; MAX_DIGITS]> {
        let mut code = Zeroizing::new([0; MAX_DIGITS]);
        let digits = code.get_mut(..self.digits.into());
        self.secret
            .write_digits(self.algorithm.hmac(), step, digits.unwrap_or_default());
        code
    }

    /// Verifies user input against the codes that the token may display at `now`.
    pub fn verify(&self, clock: &TokenClock, input: &str, now: Timestamp) -> TokenVerification {
        let mut code = Zeroizing::new([0; MAX_DIGITS]);
        let digits = code.get_mut(..self.digits.into()).unwrap_or_default();
        if !encoding::parse_digits(input, digits) {
            return TokenVerification::Invalid;
        }
        let current = now.as_second().max(0).unsigned_abs() / u64::from(self.step_seconds);
        let window = RESYNC_WINDOW_SECONDS / u64::from(self.step_seconds);
        let mut matched = None;
        // The nearest step is checked last and takes precedence. All steps are compared, so that
        // timing does not reveal the match.
        for distance in (0..=window as i64).rev() {
            for offset in [distance, -distance] {
                let drift = clock.drift.saturating_add(offset);
                let Some(step) = current.checked_add_signed(drift) else {
                    continue;
                };
                if verify_slices_are_equal(&*self.code(step), &*code).is_ok() {
                    matched = Some((step, drift));
                }
            }
        }
        let Some((step, drift)) = matched else {
            return TokenVerification::Invalid;
        };
        match clock.last_step {
            Some(last) if step == last => return TokenVerification::Repeated,
            Some(last) if step < last => return TokenVerification::Invalid,
            _ => {}
        }
        let is_near = |expected: i64| drift.abs_diff(expected) <= WINDOW_STEPS.unsigned_abs();
        let is_resynced = clock
            .resync_candidate
            .is_some_and(|(previous, expected)| step > previous && is_near(expected));
        if is_near(clock.drift) || is_resynced {
            return TokenVerification::Valid(TokenClock {
                last_step: Some(step),
                drift,
                resync_candidate: None,
            });
        }
        TokenVerification::NeedsResync(TokenClock {
            resync_candidate: Some((step, drift)),
            ..*clock
        })
    }
}

/// Omits the secret.
impl std::fmt::Debug for HardwareToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HardwareToken")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALGORITHMS: [(TotpAlgorithm, &[u8]); 3] = [
        (TotpAlgorithm::Sha1, b"12345678901234567890"),
        (TotpAlgorithm::Sha256, b"12345678901234567890123456789012"),
        (
            TotpAlgorithm::Sha512,
            b"1234567890123456789012345678901234567890123456789012345678901234",
        ),
    ];

    fn token(
        (algorithm, secret): (TotpAlgorithm, &[u8]),
        digits: u8,
        step_seconds: u32,
    ) -> HardwareToken {
        let secret = TotpSecret::from_bytes(secret).unwrap();
        HardwareToken::new(secret, algorithm, digits, step_seconds).unwrap()
    }

    fn timestamp(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn code_at(token: &HardwareToken, second: i64) -> String {
        token.code_at(timestamp(second)).to_string()
    }

    #[test]
    fn codes_match_rfc_6238() {
        for (second, codes) in [
            (59, ["94287082", "46119246", "90693936"]),
            (1_111_111_109, ["07081804", "68084774", "25091201"]),
            (20_000_000_000, ["65353130", "77737706", "47863826"]),
        ] {
            for (algorithm, code) in std::iter::zip(ALGORITHMS, codes) {
                let token = token(algorithm, 8, 30);
                let result = token.verify(&TokenClock::default(), code, timestamp(second));
                assert!(
                    matches!(result, TokenVerification::Valid(_)),
                    "{second} {code}"
                );
            }
        }
    }

    #[test]
    fn accepted_code_invalidates_itself_and_older_ones() {
        for (digits, step) in [(6, 30), (8, 60)] {
            let token = token(ALGORITHMS[1], digits, step);
            let (now, step) = (1_797_768_030, i64::from(step));
            let [old, code, next] = [-step, 0, step].map(|offset| code_at(&token, now + offset));
            let TokenVerification::Valid(clock) =
                token.verify(&TokenClock::default(), &code, timestamp(now))
            else {
                panic!("the current code {code} was rejected");
            };
            assert_eq!(
                token.verify(&clock, &code, timestamp(now)),
                TokenVerification::Repeated
            );
            assert_eq!(
                token.verify(&clock, &old, timestamp(now)),
                TokenVerification::Invalid
            );
            let after = token.verify(&clock, &next, timestamp(now + step));
            assert!(matches!(after, TokenVerification::Valid(_)), "{after:?}");
        }
    }

    #[test]
    fn gradual_drift_is_tracked() {
        let token = token(ALGORITHMS[0], 6, 60);
        let (mut clock, mut now) = (TokenClock::default(), 1_797_768_000);
        // Two minutes a year, for ten years.
        for month in 0..120 {
            let drift = month * 10;
            match token.verify(&clock, &code_at(&token, now + drift), timestamp(now)) {
                TokenVerification::Valid(updated) => clock = updated,
                other => panic!("month {month}: {other:?}"),
            }
            now += 30 * 86_400;
        }
        assert!(clock.drift >= 18, "{clock:?}");
    }

    #[test]
    fn two_codes_resynchronize_the_clock() {
        let token = token(ALGORITHMS[0], 6, 30);
        let now = 1_797_768_000;
        for drift in [-900, 900] {
            let code = |second: i64| code_at(&token, second + drift);
            let TokenVerification::NeedsResync(clock) =
                token.verify(&TokenClock::default(), &code(now), timestamp(now))
            else {
                panic!("a code outside the window must require resynchronization");
            };
            // Neither the same code nor one with a different drift confirms it.
            let again = token.verify(&clock, &code(now), timestamp(now));
            assert!(
                matches!(again, TokenVerification::NeedsResync(_)),
                "{again:?}"
            );
            let other = token.verify(&clock, &code_at(&token, now - drift), timestamp(now));
            assert!(
                matches!(other, TokenVerification::NeedsResync(_)),
                "{other:?}"
            );
            let next = token.verify(&clock, &code(now + 30), timestamp(now + 30));
            assert!(matches!(next, TokenVerification::Valid(_)), "{next:?}");
        }
        let far = code_at(&token, now + 3_600);
        assert_eq!(
            token.verify(&TokenClock::default(), &far, timestamp(now)),
            TokenVerification::Invalid
        );
    }

    #[test]
    fn stored_format_is_stable() {
        let text = r#"{"secret":"GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ","algorithm":"SHA-1","digits":6,"step_seconds":30}"#;
        let token: HardwareToken = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&token).unwrap(), text);
        assert_eq!(code_at(&token, 59), "287082");
        assert_eq!(format!("{token:?}"), "HardwareToken");
        let clock: TokenClock =
            serde_json::from_str(r#"{"last":7,"ahead":-2,"far":[9,-5]}"#).unwrap();
        assert_eq!((clock.last_step, clock.drift), (Some(7), -2));
        for invalid in [
            text.replace(":6", ":9"),
            text.replace(":30", ":0"),
            text.replace("GEZD", "1"),
        ] {
            assert!(
                serde_json::from_str::<HardwareToken>(&invalid).is_err(),
                "{invalid}"
            );
        }
    }
}
