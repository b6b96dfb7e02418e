//! Parses queries and form bodies (`application/x-www-form-urlencoded`) strictly.
//!
//! Parameter names are case-sensitive. A parameter that occurs twice is an error when it is read, because a proxy and
//! the server could use different values. The same is true for a value that is not UTF-8 after decoding. Parameters
//! that are never read may have any value.
//!
//! Parsed values are wiped from memory when they are dropped, because one may be a password. The buffer of the
//! connection belongs to the HTTP library, which overwrites it with the next request.

use axum::body::{Body, HttpBody as _};
pub use castor_config::percent::encode;
use http_body_util::BodyExt as _;
use zeroize::{Zeroize as _, Zeroizing};

/// Most parameters in one form.
pub const FIELDS_MAX: usize = 128;

/// Why a form or a parameter cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormError {
    /// The value is not UTF-8 after decoding.
    #[error("the parameter {0} is not UTF-8 text")]
    NotUtf8(&'static str),
    /// The form has more parameters than allowed.
    #[error("more than {FIELDS_MAX} parameters")]
    TooMany,
    /// The parameter occurs more than once.
    #[error("the parameter {0} is given more than once")]
    Repeated(&'static str),
}

/// The parameters of a request, in order. A value is missing if it is not UTF-8.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Form(Vec<(String, Option<Zeroizing<String>>)>);

impl std::fmt::Debug for Form {
    /// Prints only the names, because values may be passwords or tickets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set()
            .entries(self.0.iter().map(|(n, _)| n))
            .finish()
    }
}

impl Form {
    /// Parses a query or a body.
    ///
    /// # Errors
    /// The form has too many parameters.
    pub fn parse(bytes: &[u8]) -> Result<Self, FormError> {
        let mut fields = Vec::new();
        for (name, value) in pairs(bytes) {
            if fields.len() >= FIELDS_MAX {
                return Err(FormError::TooMany);
            }
            // A name that is not UTF-8 is never read, but it counts towards the limit.
            let name = decode(name).map(|mut name| std::mem::take(&mut *name));
            fields.push((name.unwrap_or_default(), decode(value)));
        }
        Ok(Self(fields))
    }

    /// The value of a parameter. An empty value counts as absent, because browsers send empty fields.
    ///
    /// # Errors
    /// [`FormError::Repeated`], [`FormError::NotUtf8`].
    pub fn one(&self, name: &'static str) -> Result<Option<&str>, FormError> {
        let mut values = self.0.iter().filter(|(n, _)| n == name);
        let first = values.next();
        if values.next().is_some() {
            return Err(FormError::Repeated(name));
        }
        let value = first.map(|(_, value)| value.as_ref().ok_or(FormError::NotUtf8(name)));
        let value = value.transpose()?.map(|value| value.as_str());
        Ok(value.filter(|value| !value.is_empty()))
    }

    /// All parameters whose values can be read, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let fields = self.0.iter();
        fields.filter_map(|(name, value)| Some((name.as_str(), value.as_ref()?.as_str())))
    }

    /// Whether a parameter is present, with any value.
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(n, _)| n == name)
    }

    /// Whether a parameter is switched on: present, with a value that does not mean no. Apereo CAS reads the parameters
    /// of a validation in this way.
    pub fn says_yes(&self, name: &str) -> bool {
        let says_no = |value: &str| {
            let mut words = ["", "false", "0", "no", "off"].iter();
            words.any(|word| value.trim().eq_ignore_ascii_case(word))
        };
        let mut values = self.0.iter().filter(|(n, _)| n == name);
        values.any(|(_, value)| !value.as_ref().is_some_and(|value| says_no(value)))
    }
}

/// The value of one parameter of a form that cannot be parsed as a whole; `None` if the parameter occurs twice or
/// cannot be read.
pub fn only(bytes: &[u8], name: &str) -> Option<String> {
    let mut values = pairs(bytes)
        .take(FIELDS_MAX)
        .filter(|(field, _)| decode(field).is_some_and(|field| *field == name));
    let (_, value) = values.next()?;
    if values.next().is_some() {
        return None;
    }
    let value = decode(value).filter(|value| !value.is_empty())?;
    Some(value.to_string())
}

/// The whole body of a request; `None` if it is too large or incomplete.
pub async fn read_body(mut body: Body, bytes_max: usize) -> Option<Zeroizing<Vec<u8>>> {
    // Reserves the memory in advance, because a vector that grows leaves copies behind.
    let expected = body.size_hint().exact();
    let expected = expected.and_then(|bytes| usize::try_from(bytes).ok());
    let room = expected.unwrap_or(bytes_max);
    if room > bytes_max {
        return None;
    }
    let mut whole = Zeroizing::new(Vec::with_capacity(room));
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.ok()?.into_data() {
            if whole.len() + data.len() > room {
                return None;
            }
            whole.extend_from_slice(&data);
        }
    }
    Some(whole)
}

/// Names and values, still encoded.
fn pairs(bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let pairs = bytes.split(|b| *b == b'&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| {
        let mut halves = pair.splitn(2, |b| *b == b'=');
        let name = halves.next().unwrap_or_default();
        (name, halves.next().unwrap_or_default())
    })
}

/// `None` if the text is not UTF-8.
fn decode(bytes: &[u8]) -> Option<Zeroizing<String>> {
    // Decoding never makes a text longer, so the vector does not grow and leaves no copy behind.
    let mut decoded = Vec::with_capacity(bytes.len());
    for (place, part) in bytes.split(|b| *b == b'+').enumerate() {
        if place > 0 {
            decoded.push(b' ');
        }
        match part.contains(&b'%') {
            true => decoded.extend(percent_encoding::percent_decode(part)),
            false => decoded.extend_from_slice(part),
        }
    }
    match String::from_utf8(decoded) {
        Ok(text) => Some(Zeroizing::new(text)),
        Err(error) => {
            error.into_bytes().zeroize();
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_what_browsers_send() {
        let form = Form::parse(b"service=https%3A%2F%2Fa%2Fb%3Fc%3D1+2&renew&x=&y=a=b&&").unwrap();
        assert_eq!(form.one("service"), Ok(Some("https://a/b?c=1 2")));
        assert_eq!(form.one("renew"), Ok(None));
        assert!(form.has("renew") && form.has("x") && !form.has("Service"));
        assert_eq!(form.one("x"), Ok(None));
        assert_eq!(form.one("y"), Ok(Some("a=b")));
    }

    #[test]
    fn refuses_what_is_ambiguous() {
        let form = Form::parse(b"a=1&a=1").unwrap();
        assert_eq!(form.one("a"), Err(FormError::Repeated("a")));
        let form = Form::parse(b"a=%ff&b=1&%e9=2&\xc3").unwrap();
        assert_eq!(form.one("a"), Err(FormError::NotUtf8("a")));
        assert_eq!(form.one("b"), Ok(Some("1")), "what stands beside it counts");
        assert_eq!(
            Form::parse("&a=1".repeat(129).as_bytes()),
            Err(FormError::TooMany)
        );
        assert!(!format!("{form:?}").contains('1'));
    }

    #[test]
    fn no_is_said_in_several_words() {
        let says_yes = |form: &str| Form::parse(form.as_bytes()).unwrap().says_yes("renew");
        for no in [
            "",
            "renew",
            "renew=",
            "renew=false",
            "renew=FALSE",
            "renew=0",
            "renew=no",
            "renew=off",
        ] {
            assert!(!says_yes(no), "{no}");
        }
        for yes in [
            "renew=true",
            "renew=1",
            "renew=x",
            "renew=%ff",
            "renew=false&renew=true",
        ] {
            assert!(says_yes(yes), "{yes}");
        }
    }

    #[test]
    fn one_parameter_of_what_cannot_be_read() {
        for (form, value) in [
            ("a=%ff&b=1+2", Some("1 2")),
            ("%62=1&%ff=x", Some("1")),
            ("b=%ff&a=1", None),
            ("b=1&b=1&a=%ff", None),
            ("b&a=%ff", None),
            ("a=%ff", None),
        ] {
            assert_eq!(only(form.as_bytes(), "b").as_deref(), value, "{form}");
        }
    }

    proptest! {
        #[test]
        fn encoding_round_trips(value in ".*") {
            prop_assume!(!value.is_empty());
            let text = format!("a={}", encode(&value));
            let form = Form::parse(text.as_bytes()).unwrap();
            prop_assert_eq!(form.one("a"), Ok(Some(&*value)));
        }

        #[test]
        fn parsing_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = Form::parse(&bytes);
        }
    }
}
