//! Base32 and digit codes that users read out and type.

use zeroize::Zeroizing;

use crate::SecretText;

/// Base32 (RFC 4648, table 3).
pub(crate) const BASE32: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

const GROUP_SIZE: usize = 4;

/// Encodes bytes without padding.
pub(crate) fn encode(bytes: &[u8], alphabet: &[u8; 32]) -> SecretText {
    let length = (bytes.len() * 8).div_ceil(5);
    SecretText::build(length, |text| {
        let (mut buffer, mut bits) = (0u32, 0);
        let mut push = |value: u32| text.push(char::from(alphabet[(value & 31) as usize]));
        for byte in bytes {
            buffer = buffer << 8 | u32::from(*byte);
            bits += 8;
            while bits >= 5 {
                bits -= 5;
                push(buffer >> bits);
            }
        }
        if bits > 0 {
            push(buffer << (5 - bits));
        }
    })
}

/// Decodes user input, ignoring case, separators, padding and invisible characters. Trailing bits
/// are dropped, as in authenticator apps. Returns `None` for any other character, or if the result
/// exceeds `max_bytes`.
pub(crate) fn decode(
    text: &str,
    alphabet: &[u8; 32],
    max_bytes: usize,
) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(max_bytes));
    let (mut buffer, mut bits) = (0u32, 0);
    let chars = text.trim_end().trim_end_matches('=').chars();
    for c in chars.filter(|c| !is_separator(*c)) {
        let c = u8::try_from(to_half_width(c).to_ascii_uppercase()).ok()?;
        let value = alphabet.iter().position(|symbol| *symbol == c)?;
        buffer = buffer << 5 | value as u32;
        bits += 5;
        if bits >= 8 {
            bits -= 8;
            if bytes.len() == max_bytes {
                return None;
            }
            bytes.push((buffer >> bits) as u8);
        }
    }
    Some(bytes)
}

/// Returns whether a character is a visual separator or invisible. Phones replace hyphens with
/// dashes, and text that is copied from a chat or an email may contain directional marks and
/// joiners.
pub(crate) fn is_separator(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(
            c,
            '-' | '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe58}' | '\u{fe63}' | '\u{ff0d}'
        )
        || is_invisible(c)
}

/// Matches the Unicode property `Default_Ignorable_Code_Point` and the blank Braille pattern.
fn is_invisible(c: char) -> bool {
    matches!(c,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}' | '\u{180b}'..='\u{180f}'
        | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}'
        | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}'
        | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}')
}

/// Converts a full-width character from a Chinese or Japanese keyboard to ASCII.
fn to_half_width(c: char) -> char {
    match c {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
        _ => c,
    }
}

/// The digit zero of each supported script. The digits 1 to 9 are the next nine code points.
const DIGIT_ZEROS: [char; 19] = [
    '0', '\u{660}', '\u{6f0}', '\u{7c0}', '\u{966}', '\u{9e6}', '\u{a66}', '\u{ae6}', '\u{b66}',
    '\u{be6}', '\u{c66}', '\u{ce6}', '\u{d66}', '\u{e50}', '\u{ed0}', '\u{f20}', '\u{1040}',
    '\u{17e0}', '\u{1810}',
];

/// Fills `code` with the digits of `input` in ASCII. Returns false if there are other characters or
/// the length differs.
pub(crate) fn parse_digits(input: &str, code: &mut [u8]) -> bool {
    let mut slots = code.iter_mut();
    for c in input.chars().filter(|c| !is_separator(*c)) {
        let c = u32::from(to_half_width(c));
        let digit = |zero: char| c.checked_sub(zero.into()).filter(|digit| *digit < 10);
        match (slots.next(), DIGIT_ZEROS.into_iter().find_map(digit)) {
            (Some(slot), Some(digit)) => *slot = b'0' + digit as u8,
            _ => return false,
        }
    }
    slots.next().is_none()
}

/// Inserts a separator after every four characters.
pub(crate) fn group(chars: &str, separator: char) -> SecretText {
    let length = chars.len() + chars.len() / GROUP_SIZE * separator.len_utf8();
    SecretText::build(length, |text| {
        for (index, c) in chars.chars().enumerate() {
            if index > 0 && index % GROUP_SIZE == 0 {
                text.push(separator);
            }
            text.push(c);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base32_matches_rfc_4648() {
        // RFC 4648, section 10, without padding.
        let vectors = [
            ("", ""),
            ("f", "MY"),
            ("fo", "MZXQ"),
            ("foo", "MZXW6"),
            ("foob", "MZXW6YQ"),
            ("fooba", "MZXW6YTB"),
            ("foobar", "MZXW6YTBOI"),
        ];
        for (bytes, text) in vectors {
            assert_eq!(&*encode(bytes.as_bytes(), BASE32), text);
            let padded = format!("{text}{}\n", "=".repeat((8 - text.len() % 8) % 8));
            let decoded = decode(&padded, BASE32, 6).unwrap();
            assert_eq!(*decoded, bytes.as_bytes());
        }
    }

    #[test]
    fn decoding_tolerates_case_and_separators() {
        let parse = |text| decode(text, BASE32, 6).map(|bytes| bytes.to_vec());
        assert_eq!(parse(" mzxw-6ytb\u{a0}oi==== "), Some(b"foobar".to_vec()));
        assert_eq!(parse("MZXW\u{2013}6YTB OI"), Some(b"foobar".to_vec()));
        assert_eq!(
            parse("\u{200e}ＭＺｘｗ６\u{ad}ＹＴＢ\u{202c}OI"),
            Some(b"foobar".to_vec())
        );
        for invalid in ["MZXW1", "MZXW0", "MZ=XW6", "\u{130}", "MZXW6YTBOJRA"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    proptest::proptest! {
        #[test]
        fn bytes_round_trip(bytes in proptest::collection::vec(0u8.., 0..100)) {
            let text = encode(&bytes, BASE32);
            let grouped = group(&text, ' ');
            proptest::prop_assert_eq!(decode(&grouped, BASE32, 100).unwrap().to_vec(), bytes);
        }

        #[test]
        fn decoding_never_panics(text: String) {
            let _ = decode(&text, BASE32, 10);
        }
    }
}
