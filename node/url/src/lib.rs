//! The parts of an absolute URL.
//!
//! CAS, SAML and OAuth clients compare URLs byte by byte, so [`Url`] borrows its parts from the text and changes none.
//! Where the browser's view matters, [`Url::origin`] asks the `url` crate, which implements the WHATWG standard.

use std::fmt;

/// A URL of the form `scheme://authority…`. The authority ends where a browser ends it, also at a backslash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Url<'a> {
    text: &'a str,
    scheme: &'a str,
    authority: &'a str,
    rest: &'a str,
}

/// Without user information, path and query, which may hold secrets.
impl fmt::Debug for Url<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Url({})", self.root())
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

    /// The same for an `http` or `https` URL with a host.
    pub fn parse_web(text: &'a str) -> Option<Self> {
        let url = Self::parse(text)?;
        ((url.has_scheme("https") || url.has_scheme("http")) && !url.authority.is_empty())
            .then_some(url)
    }

    /// The scheme as written.
    pub fn scheme(&self) -> &'a str {
        self.scheme
    }

    /// Whether it has this scheme, in any case.
    pub fn has_scheme(&self, scheme: &str) -> bool {
        self.scheme.eq_ignore_ascii_case(scheme)
    }

    /// User information, host and port.
    pub fn authority(&self) -> &'a str {
        self.authority
    }

    /// What precedes the last `@` of the authority.
    pub fn user_info(&self) -> Option<&'a str> {
        Some(self.authority.rsplit_once('@')?.0)
    }

    /// The authority without user information.
    pub fn host_and_port(&self) -> &'a str {
        self.authority.rsplit('@').next().unwrap_or_default()
    }

    /// The host as written. An IPv6 address keeps its brackets.
    pub fn host(&self) -> &'a str {
        self.split_port().0
    }

    /// The port as written. It may be empty, or not a number.
    pub fn port(&self) -> Option<&'a str> {
        self.split_port().1
    }

    fn split_port(&self) -> (&'a str, Option<&'a str>) {
        match self.host_and_port().rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, Some(port)),
            _ => (self.host_and_port(), None),
        }
    }

    /// The path; it may be empty.
    pub fn path(&self) -> &'a str {
        self.rest.split(['?', '#']).next().unwrap_or_default()
    }

    /// Path, query and fragment.
    pub fn rest(&self) -> &'a str {
        self.rest
    }

    /// Everything after `://`.
    pub fn without_scheme(&self) -> &'a str {
        self.text.get(self.scheme.len() + 3..).unwrap_or_default()
    }

    /// Scheme, host and port as written. It is safe to log.
    pub fn root(&self) -> String {
        format!("{}://{}", self.scheme, self.host_and_port())
    }

    /// The origin as a browser serializes it: in lower case and ASCII, without the default port. `None` if a browser
    /// refuses the host or port, or the scheme has no origin.
    pub fn origin(&self) -> Option<String> {
        let origin = url::Url::parse(&self.root()).ok()?.origin();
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
