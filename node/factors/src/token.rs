//! Hardware tokens: small devices that show codes, for people without a phone (RFC 6238).
//!
//! Their makers choose the algorithm, the digits and the length of a step, and nobody can set their clocks. So the caller
//! keeps a [`Clock`] for each token: how wrong it was when its last code was accepted, and which code that was.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize as _, Zeroizing};

use crate::SecretText;
use crate::letters;
use crate::totp::{Secret, SecretError};

/// Most digits of a code.
const DIGITS_MAX: usize = 8;

/// Steps by which a token may differ from what its [`Clock`] says.
const STEPS_ACCEPTED: i64 = 1;

/// How far a token may be off, in seconds, if two of its codes prove it. Quartz clocks lose or win two minutes a year, and
/// tokens wait for years in a drawer.
const SEARCHED_SECONDS: u64 = 20 * 60;

/// What a token computes its codes with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// What nearly all tokens have.
    #[serde(rename = "SHA-1")]
    Sha1,
    #[serde(rename = "SHA-256")]
    Sha256,
    #[serde(rename = "SHA-512")]
    Sha512,
}

impl Algorithm {
    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

/// Why there is no such token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the secret {0}")]
    Secret(#[from] SecretError),
    #[error("codes must have 6, 7 or 8 digits")]
    Digits,
    #[error("the TOTP period must be 10 to 300 seconds")]
    Step,
}

/// How a token makes its codes.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "Written")]
pub struct Token {
    secret: Secret,
    algorithm: Algorithm,
    digits: u8,
    step_seconds: u32,
}

/// The same as it is stored.
#[derive(Clone, Serialize, Deserialize)]
struct Written {
    /// Base32.
    secret: String,
    algorithm: Algorithm,
    digits: u8,
    step_seconds: u32,
}

impl Drop for Written {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl From<Token> for Written {
    fn from(token: Token) -> Self {
        Self {
            secret: token.secret.base32().to_string(),
            algorithm: token.algorithm,
            digits: token.digits,
            step_seconds: token.step_seconds,
        }
    }
}

impl TryFrom<Written> for Token {
    type Error = TokenError;

    fn try_from(written: Written) -> Result<Self, TokenError> {
        let secret = Secret::read(&written.secret)?;
        Self::new(
            secret,
            written.algorithm,
            written.digits,
            written.step_seconds,
        )
    }
}

/// What the server remembers of a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// The step of the last code that was accepted. No code up to it counts again.
    #[serde(default)]
    pub last: Option<u64>,
    /// By how many steps the token is ahead, or behind if negative.
    #[serde(default)]
    pub ahead: i64,
    /// The last code that was right for another time: its step, and how far ahead the token would be.
    #[serde(default)]
    far: Option<(u64, i64)>,
}

impl Clock {
    /// That of a token whose maker says by how many steps it is ahead.
    pub fn ahead_by(ahead: i64) -> Self {
        Self {
            ahead,
            ..Self::default()
        }
    }
}

/// What a typed code is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    /// Right. Keep this clock before anybody learns of it.
    Right(Clock),
    /// The one that was accepted last.
    Last,
    /// Right for another time. With this clock, another code that is as far off will be right.
    ///
    /// *Security*: for people this is a wrong code.
    Far(Clock),
    /// Wrong, or older than the last one.
    Wrong,
}

impl Token {
    /// A token with these properties.
    ///
    /// # Errors
    /// What no maker sells.
    pub fn new(
        secret: Secret,
        algorithm: Algorithm,
        digits: u8,
        step_seconds: u32,
    ) -> Result<Self, TokenError> {
        if !(6..=DIGITS_MAX).contains(&usize::from(digits)) {
            return Err(TokenError::Digits);
        }
        if !(10..=300).contains(&step_seconds) {
            return Err(TokenError::Step);
        }
        Ok(Self {
            secret,
            algorithm,
            digits,
            step_seconds,
        })
    }

    /// Whether both show the same codes.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.algorithm, self.digits, self.step_seconds)
            == (other.algorithm, other.digits, other.step_seconds)
            && *self.secret.base32() == *other.secret.base32()
    }

    /// Digits of a code, and for how many seconds it is shown.
    pub fn shape(&self) -> (u8, u32) {
        (self.digits, self.step_seconds)
    }

    /// The algorithm.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// The code that the token shows at this moment if its clock is right.
    pub fn shown_at(&self, now: Timestamp) -> SecretText {
        let step = now.as_second().max(0).unsigned_abs() / u64::from(self.step_seconds);
        let code = self.code(step);
        SecretText::build(DIGITS_MAX, |text| {
            let digits = code.iter().take(self.digits.into());
            text.extend(digits.copied().map(char::from));
        })
    }

    /// The code of a step, in the first bytes. Steps are counted from 1970.
    fn code(&self, step: u64) -> Zeroizing<[u8; DIGITS_MAX]> {
        let mut code = Zeroizing::new([0; DIGITS_MAX]);
        let digits = code.get_mut(..self.digits.into());
        self.secret
            .write_digits(self.algorithm.hmac(), step, digits.unwrap_or_default());
        code
    }

    /// Compares a code, as somebody typed it, with those that the token may show at this moment.
    pub fn check(&self, clock: &Clock, typed: &str, now: Timestamp) -> Checked {
        let mut code = Zeroizing::new([0; DIGITS_MAX]);
        let digits = code.get_mut(..self.digits.into()).unwrap_or_default();
        if !letters::read_digits(typed, digits) {
            return Checked::Wrong;
        }
        let present = now.as_second().max(0).unsigned_abs() / u64::from(self.step_seconds);
        let searched = SEARCHED_SECONDS / u64::from(self.step_seconds);
        let mut found = None;
        // The nearest step is the last, and wins. All are compared, so that the time does not tell which one was right.
        for distance in (0..=searched as i64).rev() {
            for off in [distance, -distance] {
                let ahead = clock.ahead.saturating_add(off);
                let Some(step) = present.checked_add_signed(ahead) else {
                    continue;
                };
                if verify_slices_are_equal(&*self.code(step), &*code).is_ok() {
                    found = Some((step, ahead));
                }
            }
        }
        let Some((step, ahead)) = found else {
            return Checked::Wrong;
        };
        match clock.last {
            Some(last) if step == last => return Checked::Last,
            Some(last) if step < last => return Checked::Wrong,
            _ => {}
        }
        let is_near = |known: i64| ahead.abs_diff(known) <= STEPS_ACCEPTED.unsigned_abs();
        let is_proved = clock
            .far
            .is_some_and(|(before, known)| step > before && is_near(known));
        if is_near(clock.ahead) || is_proved {
            return Checked::Right(Clock {
                last: Some(step),
                ahead,
                far: None,
            });
        }
        Checked::Far(Clock {
            far: Some((step, ahead)),
            ..*clock
        })
    }
}

/// Without the secret.
impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALGORITHMS: [(Algorithm, &[u8]); 3] = [
        (Algorithm::Sha1, b"12345678901234567890"),
        (Algorithm::Sha256, b"12345678901234567890123456789012"),
        (
            Algorithm::Sha512,
            b"1234567890123456789012345678901234567890123456789012345678901234",
        ),
    ];

    fn token((algorithm, secret): (Algorithm, &[u8]), digits: u8, step_seconds: u32) -> Token {
        let secret = Secret::of_bytes(secret).unwrap();
        Token::new(secret, algorithm, digits, step_seconds).unwrap()
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn shown(token: &Token, second: i64) -> String {
        token.shown_at(at(second)).to_string()
    }

    #[test]
    fn codes_are_those_of_rfc_6238() {
        for (second, codes) in [
            (59, ["94287082", "46119246", "90693936"]),
            (1_111_111_109, ["07081804", "68084774", "25091201"]),
            (20_000_000_000, ["65353130", "77737706", "47863826"]),
        ] {
            for (algorithm, code) in std::iter::zip(ALGORITHMS, codes) {
                let token = token(algorithm, 8, 30);
                let checked = token.check(&Clock::default(), code, at(second));
                assert!(matches!(checked, Checked::Right(_)), "{second} {code}");
            }
        }
    }

    #[test]
    fn each_code_counts_once_and_ends_the_older_ones() {
        for (digits, step) in [(6, 30), (8, 60)] {
            let token = token(ALGORITHMS[1], digits, step);
            let (now, step) = (1_797_768_030, i64::from(step));
            let [old, code, next] = [-step, 0, step].map(|off| shown(&token, now + off));
            let Checked::Right(clock) = token.check(&Clock::default(), &code, at(now)) else {
                panic!("{code} is right");
            };
            assert_eq!(token.check(&clock, &code, at(now)), Checked::Last);
            assert_eq!(token.check(&clock, &old, at(now)), Checked::Wrong);
            let after = token.check(&clock, &next, at(now + step));
            assert!(matches!(after, Checked::Right(_)), "{after:?}");
        }
    }

    #[test]
    fn a_clock_that_goes_wrong_is_followed() {
        let token = token(ALGORITHMS[0], 6, 60);
        let (mut clock, mut now) = (Clock::default(), 1_797_768_000);
        // Two minutes a year, for ten years.
        for month in 0..120 {
            let ahead = month * 10;
            match token.check(&clock, &shown(&token, now + ahead), at(now)) {
                Checked::Right(learnt) => clock = learnt,
                other => panic!("month {month}: {other:?}"),
            }
            now += 30 * 86_400;
        }
        assert!(clock.ahead >= 18, "{clock:?}");
    }

    #[test]
    fn two_codes_prove_how_wrong_a_clock_is() {
        let token = token(ALGORITHMS[0], 6, 30);
        let now = 1_797_768_000;
        for ahead in [-900, 900] {
            let code = |second: i64| shown(&token, second + ahead);
            let Checked::Far(clock) = token.check(&Clock::default(), &code(now), at(now)) else {
                panic!("one code alone proves nothing");
            };
            // The same code again, and one that is off by another time.
            let again = token.check(&clock, &code(now), at(now));
            assert!(matches!(again, Checked::Far(_)), "{again:?}");
            let other = token.check(&clock, &shown(&token, now - ahead), at(now));
            assert!(matches!(other, Checked::Far(_)), "{other:?}");
            let next = token.check(&clock, &code(now + 30), at(now + 30));
            assert!(matches!(next, Checked::Right(_)), "{next:?}");
        }
        let far = shown(&token, now + 3_600);
        assert_eq!(
            token.check(&Clock::default(), &far, at(now)),
            Checked::Wrong
        );
    }

    #[test]
    fn stored_tokens_can_be_read_for_ever() {
        let text = r#"{"secret":"GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ","algorithm":"SHA-1","digits":6,"step_seconds":30}"#;
        let token: Token = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&token).unwrap(), text);
        assert_eq!(shown(&token, 59), "287082");
        assert_eq!(format!("{token:?}"), "Token");
        let clock: Clock = serde_json::from_str(r#"{"last":7,"ahead":-2,"far":[9,-5]}"#).unwrap();
        assert_eq!((clock.last, clock.ahead), (Some(7), -2));
        for wrong in [
            text.replace(":6", ":9"),
            text.replace(":30", ":0"),
            text.replace("GEZD", "1"),
        ] {
            assert!(serde_json::from_str::<Token>(&wrong).is_err(), "{wrong}");
        }
    }
}
