//! Recovery codes: ten printed codes, each of which replaces the second factor for one login.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{SecretText, base64url, encoding};

/// The number of codes that a user gets.
pub const CODES_PER_SET: usize = 10;

/// The alphabet omits 0, O, 1 and I, which look alike on paper.
const ALPHABET: &[u8; 32] = b"23456789ABCDEFGHJKLMNPQRSTUVWXYZ";

/// 80 bits, which is enough entropy for a fast hash to be safe.
pub const CODE_BYTES: usize = 10;
const CODE_CHARS: usize = 16;

/// A recovery code, which is shown once.
#[derive(Clone)]
pub struct RecoveryCode(Zeroizing<[u8; CODE_BYTES]>);

impl RecoveryCode {
    /// Creates a code from random bytes.
    pub fn new(random: &[u8; CODE_BYTES]) -> Self {
        Self(Zeroizing::new(*random))
    }

    /// Creates a set of codes from random bytes.
    pub fn new_set(random: &[u8; CODES_PER_SET * CODE_BYTES]) -> Vec<Self> {
        let (codes, _) = random.as_chunks();
        codes.iter().map(Self::new).collect()
    }

    /// Parses user input, ignoring case, hyphens, white space and invisible characters.
    pub fn parse(input: &str) -> Option<Self> {
        let chars = input.chars().filter(|c| !encoding::is_separator(*c));
        if chars.take(CODE_CHARS + 1).count() != CODE_CHARS {
            return None;
        }
        let bytes = encoding::decode(input, ALPHABET, CODE_BYTES)?;
        Some(Self(Zeroizing::new(bytes.as_slice().try_into().ok()?)))
    }

    /// Formats the code for display: `ABCD-EFGH-JKLM-NPQR`.
    pub fn text(&self) -> SecretText {
        encoding::group(&encoding::encode(&*self.0, ALPHABET), '-')
    }

    /// Returns the hash to store and compare. The key must not be used for anything else.
    pub fn hash(&self, key: &[u8; 32]) -> CodeHash {
        let tag = hmac::sign(&hmac::Key::new(HMAC_SHA256, key), &*self.0);
        CodeHash(tag.as_ref().to_vec())
    }
}

impl fmt::Debug for RecoveryCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RecoveryCode")
    }
}

/// The keyed hash of a recovery code. Comparison takes constant time.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CodeHash(#[serde(with = "base64url")] Vec<u8>);

impl PartialEq for CodeHash {
    fn eq(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl Eq for CodeHash {}

impl fmt::Debug for CodeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CodeHash")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8; 32] = &[7; 32];

    fn codes() -> Vec<RecoveryCode> {
        let random: Vec<u8> = (0..100).map(|i: u8| i.wrapping_mul(151)).collect();
        RecoveryCode::new_set(random.as_slice().try_into().unwrap())
    }

    #[test]
    fn parsing_tolerates_case_and_separators() {
        let hashes: Vec<CodeHash> = codes().iter().map(|code| code.hash(KEY)).collect();
        assert_eq!(hashes.len(), CODES_PER_SET);
        for (index, code) in codes().iter().enumerate() {
            let text = code.text();
            assert_eq!((text.len(), text.matches('-').count()), (19, 3));
            assert!(!text.contains(['0', 'O', '1', 'I']));
            let other_forms = [
                text.to_lowercase(),
                text.replace('-', ""),
                format!(" {}\n", text.replace('-', " ")),
                format!("\u{2066}{}\u{2069}", text.replace('-', "\u{ad}\u{200b}")),
            ];
            for input in other_forms {
                let hash = RecoveryCode::parse(&input).unwrap().hash(KEY);
                let found = hashes.iter().position(|stored| *stored == hash);
                assert_eq!(found, Some(index), "{input:?}");
            }
        }
    }

    #[test]
    fn malformed_codes_are_rejected() {
        for input in [
            "",
            "ABCD-EFGH-JKLM-NPQ",
            "ABCD-EFGH-JKLM-NPQRS",
            "ABCD-EFGH-JKLM-NPQ0",
            "ABCD-EFGH-JKLM-NPQ=",
        ] {
            assert!(RecoveryCode::parse(input).is_none(), "{input}");
        }
    }

    #[test]
    fn hash_is_stable_and_depends_on_code_and_key() {
        let code = RecoveryCode::parse("ABCD-EFGH-JKLM-NPQR").unwrap();
        let stored = serde_json::to_string(&code.hash(KEY)).unwrap();
        assert_eq!(stored, "\"cZXOzMBZC6QzTf6PXV7TjELX6r1_9MXD-RhGmrHCaJ4\"");
        let parsed: CodeHash = serde_json::from_str(&stored).unwrap();
        assert!(parsed == code.hash(KEY) && parsed != code.hash(&[8; 32]));
        assert!(
            parsed
                != RecoveryCode::parse("ABCD-EFGH-JKLM-NPQS")
                    .unwrap()
                    .hash(KEY)
        );
    }

    #[test]
    fn codes_are_never_printed() {
        let code = &codes()[0];
        let printed = format!("{code:?} {:?} {:?}", code.text(), code.hash(KEY));
        assert_eq!(printed, "RecoveryCode SecretText CodeHash");
    }

    proptest::proptest! {
        #[test]
        fn parsing_never_panics(text: String) {
            let _ = RecoveryCode::parse(&text);
        }
    }
}
