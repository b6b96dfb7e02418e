//! An authenticator app, after RFC 6238.

use aws_lc_rs::hmac;

use crate::machine::clock;

const STEP_SECONDS: u64 = 30;
const BASE32: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// A one-time code.
#[derive(Clone, Debug)]
pub struct TotpCode {
    pub digits: String,
    /// Tells this code from others with the same digits.
    pub name: String,
}

/// An app with one secret, on a phone whose clock is right.
pub struct TotpApp {
    key: hmac::Key,
    label: String,
    last_step: u64,
}

impl TotpApp {
    /// Takes the secret as the enrollment page shows it.
    pub fn new(base32: &str) -> Self {
        let values = base32
            .chars()
            .filter_map(|letter| BASE32.find(letter.to_ascii_uppercase()));
        let bits: Vec<usize> = values
            .flat_map(|value| (0..5).rev().map(move |bit| value >> bit & 1))
            .collect();
        let to_byte = |bits: &[usize]| bits.iter().fold(0, |byte, bit| byte << 1 | *bit as u8);
        let secret: Vec<u8> = bits.chunks_exact(8).map(to_byte).collect();

        Self {
            key: hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &secret),
            label: base32
                .chars()
                .filter(char::is_ascii_alphanumeric)
                .take(8)
                .collect(),
            last_step: 0,
        }
    }

    /// Returns a code that has not been sent yet: the current one or the next. Returns `None` if
    /// both have been.
    pub fn take_code(&mut self) -> Option<TotpCode> {
        let current = clock::true_wall_time().as_secs() / STEP_SECONDS;
        if self.last_step > current {
            return None;
        }

        self.last_step = current.max(self.last_step + 1);
        Some(TotpCode {
            digits: self.compute(self.last_step),
            name: format!("code {} of app {}", self.last_step, self.label),
        })
    }

    fn compute(&self, step: u64) -> String {
        let tag = hmac::sign(&self.key, &step.to_be_bytes());
        let tag = tag.as_ref();

        let offset = usize::from(tag[19] & 0x0f);
        let word = u32::from_be_bytes([
            tag[offset],
            tag[offset + 1],
            tag[offset + 2],
            tag[offset + 3],
        ]);
        format!("{:06}", (word & 0x7fff_ffff) % 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_rfc_4226() {
        let app = TotpApp::new("GEZD GNBV GY3T QOJQ GEZD GNBV GY3T QOJQ");
        assert_eq!([app.compute(0), app.compute(9)], ["755224", "520489"]);
    }
}
