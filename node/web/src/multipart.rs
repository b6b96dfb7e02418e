//! Converts forms with file uploads (`multipart/form-data`, RFC 7578) to URL encoding.
//!
//! A file becomes an ordinary field, so [`form`](super::form) can parse the result, and both kinds
//! of form can be held across a login. File names are discarded, and nested multipart bodies are
//! not supported.

use castor_saml::xml::decode;
use percent_encoding::percent_encode;
use zeroize::Zeroizing;

use castor_util::percent::ENCODE_SET;

/// Returns the boundary if this is a multipart content type.
fn boundary(content_type: &str) -> Option<&str> {
    let (media_type, parameters) = content_type.split_once(';')?;
    if !media_type
        .trim()
        .eq_ignore_ascii_case("multipart/form-data")
    {
        return None;
    }
    let mut parameters = parameters.split(';').map(str::trim);
    let boundary = parameters.find_map(|parameter| parameter.strip_prefix("boundary="))?;
    Some(boundary.trim_matches('"')).filter(|text| !text.is_empty())
}

fn find(text: &[u8], needle: &[u8]) -> Option<usize> {
    text.windows(needle.len()).position(|part| part == needle)
}

fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let index = find(text, separator)?;
    Some((text.get(..index)?, text.get(index + separator.len()..)?))
}

/// Returns the field name from the headers of a part. Browsers encode a quotation mark in it as
/// `%22`.
fn field_name(head: &[u8]) -> Option<&str> {
    let head = std::str::from_utf8(head).ok()?;
    let is_disposition = |line: &&str| {
        let name = line.split(':').next().unwrap_or_default();
        name.trim().eq_ignore_ascii_case("content-disposition")
    };
    let line = head.lines().find(is_disposition)?;
    let mut parts = line.split(';').map(str::trim);
    parts.find_map(|part| part.strip_prefix("name=\"")?.strip_suffix('"'))
}

/// Converts a multipart body to `application/x-www-form-urlencoded`, dropping malformed parts.
/// Other bodies are returned unchanged.
pub fn to_urlencoded(content_type: Option<&str>, body: Zeroizing<Vec<u8>>) -> Zeroizing<Vec<u8>> {
    let Some(boundary) = content_type.and_then(boundary) else {
        return body;
    };
    let separator = format!("\r\n--{boundary}");
    let first = separator.trim_start().as_bytes();
    // Encoding at most triples the size. Allocate once, because a growing vector leaves copies
    // behind.
    let mut encoded = Zeroizing::new(Vec::with_capacity(3 * body.len()));
    let mut rest = split_once(&body, first).map(|(_, rest)| rest);
    while let Some((field, next)) = rest.and_then(|rest| split_once(rest, separator.as_bytes())) {
        if let Some((head, value)) = split_once(field, b"\r\n\r\n")
            && let Some(name) = field_name(head)
        {
            // Browsers upload the raw bytes of a file. Only XML declares its encoding.
            let file = find(head, b"filename=").and_then(|_| decode(value).ok());
            let value = file.as_deref().map_or(value, str::as_bytes);
            for (delimiter, text) in [(&b"&"[..], name.as_bytes()), (&b"="[..], value)] {
                encoded.extend_from_slice(delimiter);
                for part in percent_encode(text, &ENCODE_SET) {
                    encoded.extend_from_slice(part.as_bytes());
                }
            }
        }
        rest = Some(next);
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::Form;

    const TYPE: &str = "multipart/form-data; boundary=\"--x\"";

    fn read(body: &str) -> Form {
        let body = Zeroizing::new(body.as_bytes().to_vec());
        Form::parse(&to_urlencoded(Some(TYPE), body)).unwrap()
    }

    #[test]
    fn file_becomes_an_ordinary_field() {
        let form = read(
            "----x\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n1 & 2=\u{e9}\r\n\r\n----x\r\n\
             content-disposition: form-data; name=\"file\"; filename=\"a; name=%22b%22.xml\"\r\nContent-Type: text/xml\r\n\r\n\
             <a>\r\n--x</a>\r\n----x\r\nContent-Disposition: form-data; name=\"b\"\r\n\r\n\r\n----x--\r\n",
        );
        assert_eq!(form.single("a"), Ok(Some("1 & 2=\u{e9}\r\n")));
        assert_eq!(form.single("file"), Ok(Some("<a>\r\n--x</a>")));
        assert!(form.has("b") && form.iter().count() == 3);
    }

    #[test]
    fn other_types_are_unchanged_and_malformed_parts_are_dropped() {
        let body = || Zeroizing::new(b"a=1".to_vec());
        for media_type in [
            None,
            Some("application/x-www-form-urlencoded"),
            Some("text/plain; a=b"),
        ] {
            assert_eq!(to_urlencoded(media_type, body()), body());
        }
        for malformed in [
            "",
            "----x",
            "----x\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n1",
            "----x\r\nContent-Disposition: form-data\r\n\r\n1\r\n----x--",
            "----x\r\n\r\n----x--",
        ] {
            assert_eq!(read(malformed), Form::default(), "{malformed}");
        }
    }
}
