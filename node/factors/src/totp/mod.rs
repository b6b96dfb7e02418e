//! Time-based one-time codes (RFC 6238): the six digits of authenticator apps.
//!
//! - [`TotpSecret`]: what Castor and the app share, in all forms in which a page shows it
//! - [`verify`]: whether a typed code is right, and for which step
//!
//! There are only the values that all apps know: SHA-1, six digits and steps of 30 seconds. Several apps accept an address
//! with other values and then show wrong codes. The weakness of SHA-1 does not matter inside HMAC.

mod qr;
mod uri;

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY};
use jiff::Timestamp;
use zeroize::Zeroizing;

pub use qr::qr_code_svg;
pub use uri::issuer;

use crate::SecretText;
use crate::encoding::{self, BASE32};

/// Length of a step in seconds.
pub const STEP_SECONDS: u64 = 30;

/// Digits of a code.
const DIGITS: usize = 6;

/// Steps before and after the present one whose codes are right: people type slowly, and clocks differ.
const WINDOW_STEPS: i64 = 1;

/// Steps before and after the present one whose codes are recognised, only to say how wrong a clock is.
const SKEW_DETECTION_STEPS: i64 = 10;

/// Shortest secret that is accepted. Other servers made such secrets; RFC 4226 asks for more.
const MIN_SECRET_BYTES: usize = 10;

/// Longest secret that is accepted.
const MAX_SECRET_BYTES: usize = 128;

/// Why a text is no secret for codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TotpSecretError {
    #[error(
        "is not Base32, which has the letters A to Z and the digits 2 to 7, or is longer than {MAX_SECRET_BYTES} bytes"
    )]
    NotBase32,
    #[error("is shorter than 80 bits (16 Base32 characters); generate a new one")]
    TooShort,
    #[error("is longer than {MAX_SECRET_BYTES} bytes")]
    TooLong,
}

/// The secret that Castor and an authenticator app share.
#[derive(Clone)]
pub struct TotpSecret(Zeroizing<Vec<u8>>);

impl TotpSecret {
    /// Makes a secret from random bytes.
    pub fn new(random: &[u8; 20]) -> Self {
        Self(Zeroizing::new(random.to_vec()))
    }

    /// Reads Base32, as [`Self::base32`] writes it, and as other servers and people do.
    ///
    /// # Errors
    ///
    /// Other text, and secrets with less than 80 bits.
    pub fn from_base32(text: &str) -> Result<Self, TotpSecretError> {
        let bytes =
            encoding::decode(text, BASE32, MAX_SECRET_BYTES).ok_or(TotpSecretError::NotBase32)?;
        Self::from_bytes(&bytes)
    }

    /// The secret with these bytes.
    ///
    /// # Errors
    ///
    /// Less than 80 bits, and more than anybody needs.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TotpSecretError> {
        match bytes.len() {
            ..MIN_SECRET_BYTES => Err(TotpSecretError::TooShort),
            MIN_SECRET_BYTES..=MAX_SECRET_BYTES => Ok(Self(Zeroizing::new(bytes.to_vec()))),
            _ => Err(TotpSecretError::TooLong),
        }
    }

    /// The secret in Base32, to be stored encrypted.
    pub fn base32(&self) -> SecretText {
        encoding::encode(&self.0, BASE32)
    }

    /// The secret in groups of four letters, for people who type it into their app.
    pub fn grouped_base32(&self) -> SecretText {
        encoding::group(&self.base32(), ' ')
    }

    /// The `otpauth` address that an app reads from a QR code, or that a phone opens. The app shows `issuer` and `name`
    /// above the code.
    pub fn otpauth_uri(&self, issuer: &str, name: &str) -> SecretText {
        uri::build(&self.base32(), issuer, name)
    }

    /// The code of a step. Steps are counted from 1970.
    pub fn code(&self, step: u64) -> SecretText {
        let digits = self.digits(step);
        SecretText::build(DIGITS, |text| {
            text.extend(digits.iter().copied().map(char::from))
        })
    }

    /// The code as ASCII.
    fn digits(&self, step: u64) -> Zeroizing<[u8; DIGITS]> {
        let mut digits = Zeroizing::new([0; DIGITS]);
        self.write_digits(HMAC_SHA1_FOR_LEGACY_USE_ONLY, step, &mut *digits);
        digits
    }

    /// Fills `digits` with the code as ASCII (RFC 4226, section 5.3).
    pub(crate) fn write_digits(&self, algorithm: hmac::Algorithm, step: u64, digits: &mut [u8]) {
        let key = hmac::Key::new(algorithm, &self.0);
        let tag = hmac::sign(&key, &step.to_be_bytes());
        let tag = tag.as_ref();
        let offset = usize::from(tag.last().map_or(0, |last| last & 0xf));
        let truncated = tag.iter().skip(offset).take(4);
        let number = truncated.fold(0u32, |number, byte| number << 8 | u32::from(*byte));
        let mut number = number & 0x7fff_ffff;
        for digit in digits.iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
    }
}

impl fmt::Debug for TotpSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TotpSecret")
    }
}

/// What a typed code is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TotpVerification {
    /// The code of this step. A step must be accepted once only, and none before it afterwards.
    Valid { step: u64 },
    /// The code of a step that is too far away: the clock of the phone is wrong, or the code is old.
    ///
    /// *Security*: never accept this step later. Whoever guessed a code of the near future could otherwise wait for its time.
    ClockSkew {
        step: u64,
        /// How far the clock of the phone is ahead of ours, or behind if negative: 1 to 5 minutes.
        minutes: i64,
    },
    /// No code of these minutes.
    Invalid,
}

/// Compares a code, as somebody typed it, with those around this moment.
pub fn verify(secret: &TotpSecret, input: &str, now: Timestamp) -> TotpVerification {
    let mut code = Zeroizing::new([0; DIGITS]);
    if !encoding::parse_digits(input, &mut *code) {
        return TotpVerification::Invalid;
    }
    let current = now.as_second().max(0).unsigned_abs() / STEP_SECONDS;
    let mut result = TotpVerification::Invalid;
    // The nearest step is the last, and wins. All are compared, so that the time does not tell which one was right.
    for distance in (0..=SKEW_DETECTION_STEPS).rev() {
        for offset in [distance, -distance] {
            let Some(step) = current.checked_add_signed(offset) else {
                continue;
            };
            let is_equal = verify_slices_are_equal(&*secret.digits(step), &*code).is_ok();
            if is_equal && distance <= WINDOW_STEPS {
                result = TotpVerification::Valid { step };
            } else if is_equal {
                let minutes = (offset + offset.signum()) / 2;
                result = TotpVerification::ClockSkew { step, minutes };
            }
        }
    }
    result
}

#[cfg(test)]
mod tests;
