//! Time-based one-time passwords (RFC 6238) for authenticator apps.
//!
//! - [`TotpSecret`]: the shared secret, and the formats in which it is displayed
//! - [`verify`]: checks a code and returns its time step
//!
//! Only the parameters that all apps support are used: SHA-1, six digits and 30-second steps.
//! Several apps accept a URI with other values and then generate wrong codes. The weaknesses of
//! SHA-1 do not affect HMAC.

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

const DIGITS: usize = 6;

/// Codes of this many steps before and after the current one are valid, to allow for slow typing
/// and clock skew.
const WINDOW_STEPS: i64 = 1;

/// Codes within this many steps are recognized only to report clock skew.
const SKEW_DETECTION_STEPS: i64 = 10;

/// Less than RFC 4226 requires, because other servers have issued such secrets.
const MIN_SECRET_BYTES: usize = 10;

const MAX_SECRET_BYTES: usize = 128;

/// An invalid TOTP secret.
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
    /// Creates a secret from random bytes.
    pub fn new(random: &[u8; 20]) -> Self {
        Self(Zeroizing::new(random.to_vec()))
    }

    /// Parses Base32, tolerating the variations that users and other servers produce.
    ///
    /// # Errors
    /// Fails if the text is not Base32, or if the secret is too short or too long.
    pub fn from_base32(text: &str) -> Result<Self, TotpSecretError> {
        let bytes =
            encoding::decode(text, BASE32, MAX_SECRET_BYTES).ok_or(TotpSecretError::NotBase32)?;
        Self::from_bytes(&bytes)
    }

    /// Creates a secret from raw bytes.
    ///
    /// # Errors
    /// Fails if there are fewer than 10 or more than 128 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TotpSecretError> {
        match bytes.len() {
            ..MIN_SECRET_BYTES => Err(TotpSecretError::TooShort),
            MIN_SECRET_BYTES..=MAX_SECRET_BYTES => Ok(Self(Zeroizing::new(bytes.to_vec()))),
            _ => Err(TotpSecretError::TooLong),
        }
    }

    /// Returns the secret in Base32. Store it only in encrypted form.
    pub fn base32(&self) -> SecretText {
        encoding::encode(&self.0, BASE32)
    }

    /// Returns the secret in groups of four characters, for manual entry.
    pub fn grouped_base32(&self) -> SecretText {
        encoding::group(&self.base32(), ' ')
    }

    /// Returns the `otpauth` URI for a QR code or a link. The app displays `issuer` and `name`
    /// above the code.
    pub fn otpauth_uri(&self, issuer: &str, name: &str) -> SecretText {
        uri::build(&self.base32(), issuer, name)
    }

    /// Returns the code of a step. Steps are counted from the Unix epoch.
    pub fn code(&self, step: u64) -> SecretText {
        let digits = self.digits(step);
        SecretText::build(DIGITS, |text| {
            text.extend(digits.iter().copied().map(char::from))
        })
    }

    /// Returns the code as ASCII digits.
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

/// The result of verifying a TOTP code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TotpVerification {
    /// The code matches this step. The caller must accept a step only once, and no earlier step
    /// afterward.
    Valid { step: u64 },
    /// The code matches a step outside the window, because the authenticator's clock is off or the
    /// code is old.
    ///
    /// *Security*: an attacker who knows that a guess matches a future step could wait for that
    /// step. Either conceal such a result, or never accept the step later.
    ClockSkew {
        step: u64,
        /// How far the authenticator is ahead, or behind if negative: 1 to 5 minutes.
        minutes: i64,
    },
    /// The code matches no nearby step.
    Invalid,
}

/// Verifies user input against the codes around `now`.
pub fn verify(secret: &TotpSecret, input: &str, now: Timestamp) -> TotpVerification {
    let mut code = Zeroizing::new([0; DIGITS]);
    if !encoding::parse_digits(input, &mut *code) {
        return TotpVerification::Invalid;
    }
    let current = now.as_second().max(0).unsigned_abs() / STEP_SECONDS;
    let mut result = TotpVerification::Invalid;
    // The nearest step is checked last and takes precedence. All steps are compared, so that timing
    // does not reveal the match.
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
