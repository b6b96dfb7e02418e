//! Computes the last field of a SHA-crypt hash.
//!
//! The library's own verifier takes only salts from the base64 alphabet. PHP and glibc take every character except `$`.

use sha_crypt::{Params, sha256_crypt, sha512_crypt};

const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The variants `$5$` and `$6$`.
#[derive(Clone, Copy)]
pub(super) enum ShaCrypt {
    Sha256,
    Sha512,
}

impl ShaCrypt {
    /// Returns whether a text has the length and the alphabet of an encoded digest.
    pub(super) fn is_digest(self, text: &str) -> bool {
        let length = match self {
            Self::Sha256 => 43,
            Self::Sha512 => 86,
        };
        text.len() == length && text.bytes().all(|byte| ALPHABET.contains(&byte))
    }

    /// Computes the encoded digest.
    pub(super) fn compute(self, password: &[u8], salt: &[u8], params: Params) -> Vec<u8> {
        match self {
            Self::Sha256 => encode(&sha256_crypt(password, salt, params), <[u8]>::rotate_left),
            Self::Sha512 => encode(&sha512_crypt(password, salt, params), <[u8]>::rotate_right),
        }
    }
}

/// Each group has one byte from each third of the digest, in rotating order, and is encoded from its lowest bits up.
fn encode(digest: &[u8], rotate: fn(&mut [u8], usize)) -> Vec<u8> {
    let mut text = Vec::new();
    let mut push = |group: &[u8]| {
        let bits = group
            .iter()
            .rfold(0, |bits, byte| (bits << 8) | usize::from(*byte));
        text.extend((0..=group.len()).map(|digit| ALPHABET[(bits >> (6 * digit)) & 63]));
    };
    let third = digest.len() / 3;
    for index in 0..third {
        let mut group = [2, 1, 0].map(|part| digest[part * third + index]);
        rotate(&mut group, index % 3);
        push(&group);
    }
    push(&digest[3 * third..]);
    text
}
