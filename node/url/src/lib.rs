//! Splits an absolute URL without normalizing it.
//!
//! CAS, SAML and OAuth clients compare URLs byte by byte, so [`Url`] borrows its parts from the
//! text unchanged. Where the browser's view matters, [`Url::origin`] uses the `url` crate, which
//! implements the WHATWG standard.

use std::fmt;

/// A URL of the form `scheme://authority…`. As in browsers, a backslash also ends the authority.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Url<'a> {
    text: &'a str,
    scheme: &'a str,
    authority: &'a str,
    rest: &'a str,
}

/// Omits user info, path and query, which may hold secrets.
impl fmt::Debug for Url<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Url({})", self.raw_origin())
    }
}

impl<'a> Url<'a> {
    /// Splits a URL; `None` unless it begins with a valid scheme and `://`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (scheme, after) = text.split_once("://")?;
        let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
        let end = after.find(['/', '\\', '?', '#']).unwrap_or(after.len());
        let (authority, rest) = after.split_at(end);
        is_scheme.then_some(Self {
            text,
            scheme,
            authority,
            rest,
        })
    }

    /// Like `parse`, but accepts only `http` and `https` URLs with an authority.
    pub fn parse_web(text: &'a str) -> Option<Self> {
        let url = Self::parse(text)?;
        ((url.has_scheme("https") || url.has_scheme("http")) && !url.authority.is_empty())
            .then_some(url)
    }

    /// Returns the scheme as written.
    pub fn scheme(&self) -> &'a str {
        self.scheme
    }

    /// Compares the scheme, ignoring case.
    pub fn has_scheme(&self, scheme: &str) -> bool {
        self.scheme.eq_ignore_ascii_case(scheme)
    }

    /// Returns the user info, host and port.
    pub fn authority(&self) -> &'a str {
        self.authority
    }

    /// Returns the part of the authority before the last `@`.
    pub fn user_info(&self) -> Option<&'a str> {
        Some(self.authority.rsplit_once('@')?.0)
    }

    /// Returns the authority without user info.
    pub fn host_and_port(&self) -> &'a str {
        self.authority.rsplit('@').next().unwrap_or_default()
    }

    /// Returns the host as written. An IPv6 address keeps its brackets.
    pub fn host(&self) -> &'a str {
        self.split_port().0
    }

    /// Returns the port as written. It may be empty, or not a number.
    pub fn port(&self) -> Option<&'a str> {
        self.split_port().1
    }

    fn split_port(&self) -> (&'a str, Option<&'a str>) {
        match self.host_and_port().rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, Some(port)),
            _ => (self.host_and_port(), None),
        }
    }

    /// Returns the path, which may be empty.
    pub fn path(&self) -> &'a str {
        self.rest.split(['?', '#']).next().unwrap_or_default()
    }

    /// Returns the path, query and fragment.
    pub fn rest(&self) -> &'a str {
        self.rest
    }

    /// Returns everything after `://`.
    pub fn without_scheme(&self) -> &'a str {
        self.text.get(self.scheme.len() + 3..).unwrap_or_default()
    }

    /// Returns the scheme, host and port as written. The result is safe to log.
    pub fn raw_origin(&self) -> String {
        format!("{}://{}", self.scheme, self.host_and_port())
    }

    /// Returns the origin as a browser serializes it: lowercase ASCII, without the default port.
    /// Returns `None` if the host or port is invalid, or the origin is opaque.
    pub fn origin(&self) -> Option<String> {
        let origin = url::Url::parse(&self.raw_origin()).ok()?.origin();
        origin.is_tuple().then(|| origin.ascii_serialization())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_not_normalized() {
        let url = Url::parse("HTTPS://jane:p@ss@[::1]:8443/a/../B;x?q=/#f").unwrap();
        assert_eq!(
            (url.scheme(), url.user_info()),
            ("HTTPS", Some("jane:p@ss"))
        );
        assert_eq!((url.host(), url.port()), ("[::1]", Some("8443")));
        assert_eq!((url.path(), url.rest()), ("/a/../B;x", "/a/../B;x?q=/#f"));
        assert_eq!(format!("{url:?}"), "Url(HTTPS://[::1]:8443)");
        let bare = Url::parse("ldaps://[::1]").unwrap();
        assert_eq!((bare.host(), bare.port(), bare.path()), ("[::1]", None, ""));
    }

    #[test]
    fn host_matches_whatwg_parser() {
        for text in [
            "https://evil.org\\@app.edu/",
            "https://evil.org?@app.edu/",
            "https://evil.org#@app.edu/",
            "https://app.edu@evil.org/",
            "https://app.edu:443@evil.org:444",
        ] {
            let browser = url::Url::parse(text).unwrap();
            assert_eq!(
                Some(Url::parse(text).unwrap().host()),
                browser.host_str(),
                "{text}"
            );
        }
    }

    #[test]
    fn rejects_non_absolute_urls() {
        for text in [
            "",
            "app.edu/x",
            "/login?service=https://a",
            "://a",
            "a b://c",
            "mailto:a@b",
        ] {
            assert_eq!(Url::parse(text), None, "{text}");
        }
        for text in ["javascript://a/%0Aalert(1)", "https:///a", "https://\\a"] {
            assert_eq!(Url::parse_web(text), None, "{text}");
        }
    }

    #[test]
    fn origin_is_normalized() {
        let origin = |text| Url::parse(text).unwrap().origin();
        assert_eq!(
            origin("HTTPS://u@App.EDU:443/x").unwrap(),
            "https://app.edu"
        );
        assert_eq!(
            origin("http://bücher.edu:81").unwrap(),
            "http://xn--bcher-kva.edu:81"
        );
        assert_eq!((origin("https://a:port"), origin("app://a")), (None, None));
    }
}
