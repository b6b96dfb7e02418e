//! Converts a document from its declared encoding to UTF-8.

use std::borrow::Cow;
use std::ops::Range;

use encoding_rs::mem::decode_latin1;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::XmlError;
use super::characters::WHITESPACE;

const MAX_DECLARATION_BYTES: usize = 256;
const LATIN_1_LABELS: [&[u8]; 2] = [b"iso-8859-1", b"latin1"];

/// Converts a document to UTF-8, and updates its XML declaration to match.
///
/// # Errors
///
/// [`XmlError::Encoding`] if the declared encoding is unknown, or the bytes are invalid in it.
pub fn decode(document: &[u8]) -> Result<Cow<'_, str>, XmlError> {
    let name = find_encoding_name(document).and_then(|name| document.get(name));
    let text = match (document, name) {
        ([0xFF, 0xFE, ..] | [b'<', 0, ..], _) => decode_strict(UTF_16LE, document),
        ([0xFE, 0xFF, ..] | [0, b'<', ..], _) => decode_strict(UTF_16BE, document),
        (_, None) => decode_strict(UTF_8, document),
        // `encoding_rs` treats these labels as windows-1252, as browsers do. The signer does not.
        (_, Some(name))
            if LATIN_1_LABELS
                .iter()
                .any(|label| name.eq_ignore_ascii_case(label)) =>
        {
            Some(decode_latin1(document))
        }
        // Some programs declare UTF-16, which they use in memory, but write UTF-8.
        (_, Some(name)) => Encoding::for_label(name)
            .and_then(|encoding| decode_strict(encoding.output_encoding(), document)),
    };
    match text.ok_or(XmlError::Encoding)? {
        Cow::Borrowed(text) => Ok(normalize_declaration(text)),
        Cow::Owned(text) => Ok(Cow::Owned(normalize_declaration(&text).into_owned())),
    }
}

fn decode_strict<'a>(encoding: &'static Encoding, document: &'a [u8]) -> Option<Cow<'a, str>> {
    encoding.decode_without_bom_handling_and_without_replacement(document)
}

/// Makes an already decoded document declare UTF-8, and strips a byte order mark.
pub fn normalize_declaration(text: &str) -> Cow<'_, str> {
    let text = text.strip_prefix('\u{FEFF}').unwrap_or(text);
    // Templates and editors leave blank lines before the declaration. No signature covers them.
    let trimmed = text.trim_start_matches(|c| WHITESPACE.contains(&c) || c == '\u{FEFF}');
    let text = if trimmed.starts_with("<?xml") {
        trimmed
    } else {
        text
    };
    let name = find_encoding_name(text.as_bytes());
    let name = name.filter(|name| {
        let name = text.get(name.clone());
        !name.is_some_and(|name| name.eq_ignore_ascii_case("utf-8"))
    });
    match name {
        None => Cow::Borrowed(text),
        Some(name) => {
            let mut text = text.to_owned();
            text.replace_range(name, "UTF-8");
            Cow::Owned(text)
        }
    }
}

/// Locates the encoding name in the declaration of an ASCII-compatible document.
fn find_encoding_name(document: &[u8]) -> Option<Range<usize>> {
    // A byte order mark and blank lines may precede the declaration.
    let rest = document
        .strip_prefix(b"\xEF\xBB\xBF")
        .unwrap_or(document)
        .trim_ascii_start();
    let start = document.len() - rest.len();
    let rest = rest.strip_prefix(b"<?xml")?;
    let mut pairs = rest.windows(2).take(MAX_DECLARATION_BYTES);
    let end = pairs.position(|pair| pair == b"?>")?;
    let declaration = std::str::from_utf8(rest.get(..end)?).ok()?;
    let after = declaration.split_once("encoding")?.1;
    let value = after.trim_start().strip_prefix('=')?.trim_start();
    let quote = value.chars().next().filter(|c| ['"', '\''].contains(c))?;
    let name = value.get(1..)?.split_once(quote)?.0;
    let start = start + b"<?xml".len() + declaration.len() - value.len() + 1;
    Some(start..start + name.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_declared_encoding() {
        let text = "<?xml version=\"1.0\" encoding=\"NAME\"?><a>Universität</a>";
        let declaring = |name: &str| text.replace("NAME", name);
        let latin1: Vec<u8> = declaring("ISO-8859-1").chars().map(|c| c as u8).collect();
        let utf16 = |name: &str| declaring(name).encode_utf16().collect::<Vec<_>>();
        let utf16le: Vec<u8> = utf16("UTF-16")
            .into_iter()
            .flat_map(u16::to_le_bytes)
            .collect();
        let utf16be: Vec<u8> = utf16("utf-16")
            .into_iter()
            .flat_map(u16::to_be_bytes)
            .collect();
        let with_bom = [b"\xff\xfe".to_vec(), utf16le.clone()].concat();
        let cp1250 = declaring("windows-1250");
        let cp1250: Vec<u8> = cp1250.chars().map(|c| c as u8).collect();
        let mislabeled = declaring("utf-16").into_bytes();
        let indented = [b"\r\n\n  ".as_slice(), &latin1].concat();
        for document in [
            indented, latin1, utf16le, utf16be, with_bom, cp1250, mislabeled,
        ] {
            assert_eq!(decode(&document).as_deref(), Ok(&*declaring("UTF-8")));
        }
        let japanese = "<?xml version='1.0' encoding='Shift_JIS'?><a>大学</a>";
        let (encoded, _, _) = encoding_rs::SHIFT_JIS.encode(japanese);
        assert!(decode(&encoded).unwrap().contains("大学"));
        let utf8 = declaring("utf-8");
        assert!(matches!(decode(utf8.as_bytes()), Ok(Cow::Borrowed(same)) if same == utf8));
        // Browsers decode this byte as a quotation mark, but the signer saw a control character.
        let signed = b"<?xml version='1.0' encoding='latin1'?><a>\x93</a>";
        assert!(decode(signed).unwrap().contains('\u{93}'));
    }

    #[test]
    fn normalizing_changes_only_the_declaration() {
        let text = "\u{FEFF}<?xml version='1.0' encoding='latin1'?><a>ä</a>";
        assert_eq!(
            normalize_declaration(text),
            "<?xml version='1.0' encoding='UTF-8'?><a>ä</a>"
        );
    }

    #[test]
    fn rejects_invalid_bytes_and_unknown_encodings() {
        let documents: [&[u8]; 4] = [
            b"<a>\xe4</a>",
            b"<?xml version='1.0' encoding='UTF-8'?><a>\xe4</a>",
            b"<?xml version='1.0' encoding='strange'?><a/>",
            b"\xff\xfe<",
        ];
        for document in documents {
            assert_eq!(decode(document), Err(XmlError::Encoding), "{document:?}");
        }
    }
}
