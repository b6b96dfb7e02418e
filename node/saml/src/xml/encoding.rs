//! From the encoding that a document declares to UTF-8.

use std::borrow::Cow;
use std::ops::Range;

use encoding_rs::mem::decode_latin1;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::Error;
use super::characters::SPACE;

/// So much of a document may be its declaration, in bytes.
const DECLARATION_MAX: usize = 256;
/// Names of the encoding whose bytes are the first characters of Unicode.
const LATIN_1: [&[u8]; 2] = [b"iso-8859-1", b"latin1"];

/// A document as UTF-8 text that says of itself that it is UTF-8.
///
/// # Errors
///
/// [`Error::Encoding`]: the bytes are not what the document says, or it declares an encoding that is unknown here.
pub fn decode(document: &[u8]) -> Result<Cow<'_, str>, Error> {
    let name = declared(document).and_then(|name| document.get(name));
    let text = match (document, name) {
        ([0xFF, 0xFE, ..] | [b'<', 0, ..], _) => strictly(UTF_16LE, document),
        ([0xFE, 0xFF, ..] | [0, b'<', ..], _) => strictly(UTF_16BE, document),
        (_, None) => strictly(UTF_8, document),
        // Browsers take it for another encoding, and whoever has signed the text does not.
        (_, Some(name)) if LATIN_1.iter().any(|one| name.eq_ignore_ascii_case(one)) => {
            Some(decode_latin1(document))
        }
        // Programs that write UTF-16 in memory and UTF-8 to the disk declare the former.
        (_, Some(name)) => Encoding::for_label(name)
            .and_then(|encoding| strictly(encoding.output_encoding(), document)),
    };
    match text.ok_or(Error::Encoding)? {
        Cow::Borrowed(text) => Ok(decoded(text)),
        Cow::Owned(text) => Ok(Cow::Owned(decoded(&text).into_owned())),
    }
}

fn strictly<'a>(encoding: &'static Encoding, document: &'a [u8]) -> Option<Cow<'a, str>> {
    encoding.decode_without_bom_handling_and_without_replacement(document)
}

/// A document that was decoded before, whatever it declares.
pub fn decoded(text: &str) -> Cow<'_, str> {
    let text = text.strip_prefix('\u{FEFF}').unwrap_or(text);
    // Templates and editors leave blank lines before the declaration. No signature covers them.
    let trimmed = text.trim_start_matches(|c| SPACE.contains(&c) || c == '\u{FEFF}');
    let text = if trimmed.starts_with("<?xml") {
        trimmed
    } else {
        text
    };
    let name = declared(text.as_bytes());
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

/// Where the name of the encoding stands, in a text that agrees with ASCII.
fn declared(document: &[u8]) -> Option<Range<usize>> {
    // A mark of the encoding and blank lines may stand before it.
    let rest = document
        .strip_prefix(b"\xEF\xBB\xBF")
        .unwrap_or(document)
        .trim_ascii_start();
    let start = document.len() - rest.len();
    let rest = rest.strip_prefix(b"<?xml")?;
    let mut pairs = rest.windows(2).take(DECLARATION_MAX);
    let end = pairs.position(|two| two == b"?>")?;
    let inside = std::str::from_utf8(rest.get(..end)?).ok()?;
    let after = inside.split_once("encoding")?.1;
    let value = after.trim_start().strip_prefix('=')?.trim_start();
    let quote = value.chars().next().filter(|c| ['"', '\''].contains(c))?;
    let name = value.get(1..)?.split_once(quote)?.0;
    let start = start + b"<?xml".len() + inside.len() - value.len() + 1;
    Some(start..start + name.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_read_as_it_declares() {
        let text = "<?xml version=\"1.0\" encoding=\"NAME\"?><a>Universität</a>";
        let of = |name: &str| text.replace("NAME", name);
        let narrow: Vec<u8> = of("ISO-8859-1").chars().map(|c| c as u8).collect();
        let wide = |name: &str| of(name).encode_utf16().collect::<Vec<_>>();
        let little: Vec<u8> = wide("UTF-16")
            .into_iter()
            .flat_map(u16::to_le_bytes)
            .collect();
        let big: Vec<u8> = wide("utf-16")
            .into_iter()
            .flat_map(u16::to_be_bytes)
            .collect();
        let marked = [b"\xff\xfe".to_vec(), little.clone()].concat();
        let by_windows = of("windows-1250");
        let by_windows: Vec<u8> = by_windows.chars().map(|c| c as u8).collect();
        let wrongly_named = of("utf-16").into_bytes();
        let indented = [b"\r\n\n  ".as_slice(), &narrow].concat();
        for document in [
            indented,
            narrow,
            little,
            big,
            marked,
            by_windows,
            wrongly_named,
        ] {
            assert_eq!(decode(&document).as_deref(), Ok(&*of("UTF-8")));
        }
        let university = "<?xml version='1.0' encoding='Shift_JIS'?><a>大学</a>";
        let (written, _, _) = encoding_rs::SHIFT_JIS.encode(university);
        assert!(decode(&written).unwrap().contains("大学"));
        let plain = of("utf-8");
        assert!(matches!(decode(plain.as_bytes()), Ok(Cow::Borrowed(same)) if same == plain));
        // This byte is a quotation mark for browsers, and a control character for whoever has signed the text.
        let signed = b"<?xml version='1.0' encoding='latin1'?><a>\x93</a>";
        assert!(decode(signed).unwrap().contains('\u{93}'));
    }

    #[test]
    fn a_text_that_was_decoded_before_stays_the_same() {
        let text = "\u{FEFF}<?xml version='1.0' encoding='latin1'?><a>ä</a>";
        assert_eq!(
            decoded(text),
            "<?xml version='1.0' encoding='UTF-8'?><a>ä</a>"
        );
    }

    #[test]
    fn bytes_that_are_something_else_are_refused() {
        let documents: [&[u8]; 4] = [
            b"<a>\xe4</a>",
            b"<?xml version='1.0' encoding='UTF-8'?><a>\xe4</a>",
            b"<?xml version='1.0' encoding='strange'?><a/>",
            b"\xff\xfe<",
        ];
        for document in documents {
            assert_eq!(decode(document), Err(Error::Encoding), "{document:?}");
        }
    }
}
