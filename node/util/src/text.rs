//! Decodes text files that editors have saved as UTF-8 or UTF-16, and finds typing mistakes.
//!
//! The encoding is detected from a byte-order mark, or from the zero bytes of UTF-16. Anything else
//! must be valid UTF-8. Code pages are never guessed.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};

/// Why a file cannot be decoded as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextDecodeError {
    /// The file has an invalid UTF-8 sequence, probably from a legacy code page.
    #[error("line {line} is not UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// The line, counted from 1.
        line: usize,
    },
    /// The file is UTF-32.
    #[error("it is UTF-32: save the file as UTF-8")]
    Utf32,
    /// The file starts as UTF-16, but is malformed.
    #[error("it is truncated or damaged UTF-16: save the file as UTF-8")]
    InvalidUtf16,
    /// The file contains NUL bytes.
    #[error("it contains NUL bytes, so it is not a text file")]
    Binary,
}

/// Decodes a file, strips its byte-order mark, and converts CR-only line ends.
///
/// # Errors
///
/// See [`TextDecodeError`].
pub fn decode(bytes: &[u8]) -> Result<String, TextDecodeError> {
    let text = detect_and_decode(bytes)?;
    // Files from old Macintoshes end each line with a carriage return alone.
    let is_cr_only = text.contains('\r') && !text.contains('\n');
    Ok(if is_cr_only {
        text.replace('\r', "\n")
    } else {
        text
    })
}

fn detect_and_decode(bytes: &[u8]) -> Result<String, TextDecodeError> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextDecodeError::Utf32),
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, UTF_16LE),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, UTF_16BE),
        // UTF-16 without a byte-order mark, recognized by an ASCII first character.
        [1..0x80, 0, next, ..] if *next != 0 => decode_utf16(bytes, UTF_16LE),
        [0, 1..0x80, 0, ..] => decode_utf16(bytes, UTF_16BE),
        [0xef, 0xbb, 0xbf, rest @ ..] => decode_utf8(rest),
        _ => decode_utf8(bytes),
    }
}

/// Returns a suffix for an error message if a line has invisible or look-alike characters, or else
/// an empty string.
pub fn look_alike_hint(line: &str) -> &'static str {
    let hint = |c: char| match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("; it has a no-break space: type a plain one"),
        '\u{200b}'..='\u{200f}' | '\u{feff}' => {
            Some("; it has an invisible character: retype the line")
        }
        '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' => {
            Some("; it has typographic quotes: type plain ones")
        }
        _ => None,
    };
    line.chars().find_map(hint).unwrap_or_default()
}

/// Finds a character that an editor does not show: a leading or trailing space, other whitespace,
/// or a control or format character.
pub fn find_invisible(value: &str) -> Option<char> {
    if value.starts_with(' ') || value.ends_with(' ') {
        return Some(' ');
    }
    value.chars().find(|c| {
        c.is_control()
            || c.is_whitespace() && *c != ' '
            || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
    })
}

fn decode_utf8(bytes: &[u8]) -> Result<String, TextDecodeError> {
    if bytes.contains(&0) {
        return Err(TextDecodeError::Binary);
    }
    std::str::from_utf8(bytes)
        .map(str::to_owned)
        .map_err(|error| {
            let valid = bytes.get(..error.valid_up_to()).unwrap_or_default();
            let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
            TextDecodeError::NotUtf8 { line }
        })
}

fn decode_utf16(bytes: &[u8], encoding: &'static Encoding) -> Result<String, TextDecodeError> {
    let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);
    let text = text.filter(|text| !text.contains('\0'));
    text.map(Cow::into_owned)
        .ok_or(TextDecodeError::InvalidUtf16)
}

/// Returns the number of insertions, deletions, substitutions and transpositions that turn `a` into
/// `b`.
pub fn edit_distance(a: &str, b: &str) -> usize {
    let a: Vec<char> = a.chars().collect();
    let b: Vec<char> = b.chars().collect();

    let mut previous_row: Vec<usize> = Vec::new();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut next = vec![i + 1];
        for (j, y) in b.iter().enumerate() {
            let mut cost = (row[j] + usize::from(x != y)).min(row[j + 1] + 1);
            cost = cost.min(next[j] + 1);
            if i > 0 && j > 0 && *x == b[j - 1] && a[i - 1] == *y {
                cost = cost.min(previous_row[j - 1] + 1);
            }
            next.push(cost);
        }
        previous_row = std::mem::replace(&mut row, next);
    }

    row.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_utf8_and_utf16() {
        let text = "# Grüße 😀\r\na = 1\r\n";
        let wide =
            |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
            [vec![0xff, 0xfe], wide(u16::to_le_bytes)].concat(),
            [vec![0xfe, 0xff], wide(u16::to_be_bytes)].concat(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"a\rb").as_deref(), Ok("a\nb"));
    }

    #[test]
    fn look_alike_characters_get_a_hint() {
        assert!(look_alike_hint("name =\u{a0}1").contains("no-break space"));
        assert!(look_alike_hint("name = \u{201c}a\u{201d}").contains("quotes"));
        assert_eq!(look_alike_hint("name = \"\u{fc}\""), "");
    }

    #[test]
    fn other_encodings_are_rejected() {
        for (bytes, expected) in [
            (&b"a\nb = \xfc\n"[..], TextDecodeError::NotUtf8 { line: 2 }),
            (b"a = 1\0", TextDecodeError::Binary),
            (b"\0", TextDecodeError::Binary),
            (b"\xff\xfea", TextDecodeError::InvalidUtf16),
            (b"\xff\xfea\0\x00\xd8", TextDecodeError::InvalidUtf16),
            (b"\xff\xfe\0\0a\0\0\0", TextDecodeError::Utf32),
        ] {
            assert_eq!(decode(bytes), Err(expected), "{bytes:x?}");
        }
    }
}
