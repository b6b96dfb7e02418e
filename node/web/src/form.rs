//! Parses queries and form bodies (`application/x-www-form-urlencoded`) strictly.
//!
//! Parameter names are case-sensitive. A parameter that occurs twice is an error when it is read, because a proxy and
//! the server could use different values. The same is true for a value that is not UTF-8 after decoding. Parameters
//! that are never read may have any value.
//!
//! Parsed values are wiped from memory when they are dropped, because one may be a password. The buffer of the
//! connection belongs to the HTTP library, which overwrites it with the next request.

use std::ops::Range;

use axum::body::{Body, HttpBody as _};
use castor_proto::text::split_bytes;
pub use castor_util::percent::encode;
use http_body_util::BodyExt as _;
use smallvec::SmallVec;
use zeroize::Zeroizing;

/// The maximum number of parameters in one form.
pub const MAX_FIELDS: usize = 128;

/// Why a form or a parameter cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormError {
    /// The value is not UTF-8 after decoding.
    #[error("the parameter {0} is not UTF-8 text")]
    NotUtf8(&'static str),
    /// The form has more parameters than allowed.
    #[error("more than {MAX_FIELDS} parameters")]
    TooMany,
    /// The parameter occurs more than once.
    #[error("the parameter {0} is given more than once")]
    Repeated(&'static str),
}

/// The parameters of a request, in order.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Form {
    /// All names and values, decoded.
    decoded: Zeroizing<Vec<u8>>,
    /// Where each name and its value are in `decoded`. Most queries have one or two parameters.
    fields: SmallVec<[(Range<usize>, Range<usize>); 2]>,
}

impl std::fmt::Debug for Form {
    /// Prints only the names, because values may be passwords or tickets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.fields.iter().filter_map(|(name, _)| self.text(name));
        f.debug_set().entries(names).finish()
    }
}

impl Form {
    /// Parses a query or a body.
    ///
    /// # Errors
    /// Fails if the form has too many parameters.
    pub fn parse(bytes: &[u8]) -> Result<Self, FormError> {
        let form = Self::parse_first(bytes, MAX_FIELDS + 1);
        if form.fields.len() > MAX_FIELDS {
            Err(FormError::TooMany)
        } else {
            Ok(form)
        }
    }

    /// Builds a form from decoded names and values.
    pub fn from_pairs(pairs: &[(&str, &str)]) -> Self {
        // A vector that grows would leave copies of the values behind.
        let size = pairs.iter().map(|(name, value)| name.len() + value.len());
        let mut decoded = Zeroizing::new(Vec::with_capacity(size.sum()));

        let mut push = |text: &str| {
            let start = decoded.len();
            decoded.extend_from_slice(text.as_bytes());
            start..decoded.len()
        };
        let fields = pairs.iter().map(|(name, value)| (push(name), push(value)));
        let fields = fields.collect();
        Self { decoded, fields }
    }

    fn parse_first(bytes: &[u8], count: usize) -> Self {
        // Decoding never makes a text longer, so the vector does not grow and leaves no copy behind.
        let mut decoded = Zeroizing::new(Vec::with_capacity(bytes.len()));
        let pairs = split_bytes(bytes, b'&').filter(|pair| !pair.is_empty());
        let fields = pairs.take(count).map(|pair| {
            let mut halves = pair.splitn(2, |byte| *byte == b'=');
            let mut next = || decode(halves.next().unwrap_or_default(), &mut decoded);
            (next(), next())
        });
        let fields = fields.collect();
        Self { decoded, fields }
    }

    /// Returns the value of a parameter. An empty value is treated as absent, because browsers send
    /// empty fields.
    ///
    /// # Errors
    /// Fails if the parameter is repeated or is not UTF-8.
    pub fn single(&self, name: &'static str) -> Result<Option<&str>, FormError> {
        let mut values = self.values(name);
        let first = values.next();
        if values.next().is_some() {
            return Err(FormError::Repeated(name));
        }
        let value = first.map(|value| value.ok_or(FormError::NotUtf8(name)));
        Ok(value.transpose()?.filter(|value| !value.is_empty()))
    }

    /// Returns all parameters with UTF-8 values, in order. A name that is not UTF-8 becomes empty.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().filter_map(|(name, value)| {
            Some((self.text(name).unwrap_or_default(), self.text(value)?))
        })
    }

    /// Returns whether a parameter is present, with any value.
    pub fn has(&self, name: &str) -> bool {
        self.values(name).next().is_some()
    }

    /// Returns whether a parameter has a value other than empty, `false`, `0`, `no` or `off`.
    /// Apereo CAS reads the parameters of a validation like this.
    pub fn is_truthy(&self, name: &str) -> bool {
        let is_false = |value: &str| {
            let mut words = ["", "false", "0", "no", "off"].iter();
            words.any(|word| value.trim().eq_ignore_ascii_case(word))
        };
        self.values(name).any(|value| !value.is_some_and(is_false))
    }

    /// Returns the values of a parameter, with `None` for each that is not UTF-8.
    fn values(&self, name: &str) -> impl Iterator<Item = Option<&str>> {
        let fields = self.fields.iter();
        let matching = fields.filter(move |(key, _)| self.decoded[key.clone()] == *name.as_bytes());
        matching.map(|(_, value)| self.text(value))
    }

    fn text(&self, range: &Range<usize>) -> Option<&str> {
        std::str::from_utf8(&self.decoded[range.clone()]).ok()
    }
}

/// Extracts one parameter, even if the form as a whole is invalid. Returns `None` if it is missing,
/// empty, repeated or not UTF-8.
pub fn find_single(bytes: &[u8], name: &str) -> Option<String> {
    let form = Form::parse_first(bytes, MAX_FIELDS);
    let mut values = form.values(name);
    let value = values.next()?.filter(|value| !value.is_empty())?;
    values.next().is_none().then(|| value.to_owned())
}

/// Reads the whole body of a request. Returns `None` if it is too large or incomplete.
pub async fn read_body(mut body: Body, max_bytes: usize) -> Option<Zeroizing<Vec<u8>>> {
    // Reserves the memory in advance, because a vector that grows leaves copies behind.
    let expected = body.size_hint().exact();
    let expected = expected.and_then(|bytes| usize::try_from(bytes).ok());
    let capacity = expected.unwrap_or(max_bytes);
    if capacity > max_bytes {
        return None;
    }
    let mut buffer = Zeroizing::new(Vec::with_capacity(capacity));
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.ok()?.into_data() {
            if buffer.len() + data.len() > capacity {
                return None;
            }
            buffer.extend_from_slice(&data);
        }
    }
    Some(buffer)
}

/// Appends a decoded name or value to `out`, and returns where it is.
fn decode(encoded: &[u8], out: &mut Vec<u8>) -> Range<usize> {
    let start = out.len();
    let mut rest = encoded;
    while let Some(index) = memchr::memchr2(b'%', b'+', rest) {
        out.extend_from_slice(&rest[..index]);
        let (byte, length) = match rest[index..] {
            [b'+', ..] => (b' ', 1),
            [b'%', high, low, ..] => hex_byte(high, low).map_or((b'%', 1), |byte| (byte, 3)),
            // Browsers also leave a malformed escape as it is.
            _ => (b'%', 1),
        };
        out.push(byte);
        rest = &rest[index + length..];
    }
    out.extend_from_slice(rest);
    start..out.len()
}

fn hex_byte(high: u8, low: u8) -> Option<u8> {
    let digit = |byte| char::from(byte).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn browser_forms_are_parsed() {
        let form = Form::parse(b"service=https%3A%2F%2Fa%2Fb%3Fc%3D1+2&renew&x=&y=a=b&&").unwrap();
        assert_eq!(form.single("service"), Ok(Some("https://a/b?c=1 2")));
        assert_eq!(form.single("renew"), Ok(None));
        assert!(form.has("renew") && form.has("x") && !form.has("Service"));
        assert_eq!(form.single("x"), Ok(None));
        assert_eq!(form.single("y"), Ok(Some("a=b")));
    }

    #[test]
    fn ambiguous_parameters_are_rejected() {
        let form = Form::parse(b"a=1&a=1").unwrap();
        assert_eq!(form.single("a"), Err(FormError::Repeated("a")));
        let form = Form::parse(b"a=%ff&b=1&%e9=2&\xc3").unwrap();
        assert_eq!(form.single("a"), Err(FormError::NotUtf8("a")));
        assert_eq!(
            form.single("b"),
            Ok(Some("1")),
            "other parameters remain readable"
        );
        assert_eq!(
            Form::parse("&a=1".repeat(129).as_bytes()),
            Err(FormError::TooMany)
        );
        assert!(!format!("{form:?}").contains('1'));
    }

    #[test]
    fn falsy_values_are_recognized() {
        let is_true = |form: &str| Form::parse(form.as_bytes()).unwrap().is_truthy("renew");
        for query in [
            "",
            "renew",
            "renew=",
            "renew=false",
            "renew=FALSE",
            "renew=0",
            "renew=no",
            "renew=off",
        ] {
            assert!(!is_true(query), "{query}");
        }
        for query in [
            "renew=true",
            "renew=1",
            "renew=x",
            "renew=%ff",
            "renew=false&renew=true",
        ] {
            assert!(is_true(query), "{query}");
        }
    }

    #[test]
    fn find_single_ignores_other_parameters() {
        for (form, value) in [
            ("a=%ff&b=1+2", Some("1 2")),
            ("%62=1&%ff=x", Some("1")),
            ("b=%ff&a=1", None),
            ("b=1&b=1&a=%ff", None),
            ("b&a=%ff", None),
            ("a=%ff", None),
        ] {
            assert_eq!(
                find_single(form.as_bytes(), "b").as_deref(),
                value,
                "{form}"
            );
        }
    }

    proptest! {
        #[test]
        fn encoding_round_trips(value in ".*") {
            prop_assume!(!value.is_empty());
            let text = format!("a={}", encode(&value));
            let form = Form::parse(text.as_bytes()).unwrap();
            prop_assert_eq!(form.single("a"), Ok(Some(&*value)));
        }

        #[test]
        fn decoding_agrees_with_the_library(value in "[%+0-9a-gA-Gé=]{0,12}") {
            let spaced = value.replace('+', " ");
            let expected: Vec<u8> = percent_encoding::percent_decode_str(&spaced).collect();
            let mut decoded = Vec::new();
            decode(value.as_bytes(), &mut decoded);
            prop_assert_eq!(decoded, expected);
        }

        #[test]
        fn parsing_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = Form::parse(&bytes);
        }
    }
}
