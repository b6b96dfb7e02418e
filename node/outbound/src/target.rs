//! The URL of a call. It is parsed once, so that the checked URL is also the one that is called.

use std::net::IpAddr;

use http::Uri;

use super::CallError;

/// Includes any parameters that the caller has added.
const MAX_URL_BYTES: usize = 8192;

/// The destination of a call.
#[derive(Clone, PartialEq, Eq)]
pub struct CallTarget {
    pub(super) tls: bool,
    /// In lower case, without brackets and without a final dot.
    pub(super) host: String,
    pub(super) port: u16,
    /// Path and query.
    pub(super) path: String,
}

/// Omits the path, because it may contain a ticket.
impl std::fmt::Debug for CallTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CallTarget({}:{})", self.host, self.port)
    }
}

impl CallTarget {
    /// Returns whether both URLs have the same host, ignoring the port.
    pub fn has_same_host(&self, other: &Self) -> bool {
        self.host == other.host
    }

    /// Parses a URL and drops its fragment, which is never sent.
    ///
    /// # Errors
    /// Returns [`CallError::Url`] if the URL is too long, malformed, contains credentials, or is
    /// not HTTP or HTTPS.
    pub fn parse(url: &str) -> Result<Self, CallError> {
        if url.len() > MAX_URL_BYTES {
            return Err(CallError::Url("it is too long"));
        }
        let url = url.split('#').next().unwrap_or(url);
        let uri: Uri = encode_for_request_line(url)
            .parse()
            .map_err(|_| CallError::Url("it is malformed"))?;
        let tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(CallError::Url("it is not http or https")),
        };
        let authority = uri.authority().ok_or(CallError::Url("it has no host"))?;
        if authority.as_str().contains('@') {
            return Err(CallError::Url("it has a user name"));
        }
        let host = authority
            .host()
            .trim_start_matches('[')
            .trim_end_matches(']');
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        let is_valid_host = !host.is_empty()
            && host.len() <= 253
            && host
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':'));
        if !is_valid_host {
            return Err(CallError::Url("its host is not a name or an address"));
        }
        // An invalid port must not be replaced by the default port.
        let port = match authority.as_str().rsplit_once(':') {
            Some((_, port)) if !port.ends_with(']') => {
                port.parse()
                    .ok()
                    .filter(|port| *port > 0)
                    .ok_or(CallError::Url("its port is invalid"))?
            }
            _ if tls => 443,
            _ => 80,
        };
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(Self {
            tls,
            host,
            port,
            path: if path.starts_with('/') {
                path.to_owned()
            } else {
                format!("/{path}")
            },
        })
    }

    /// Returns whether the scheme is https.
    pub fn is_tls(&self) -> bool {
        self.tls
    }

    /// Returns the host, in lower case.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns whether the host is `localhost` or a loopback address.
    pub(super) fn is_loopback(&self) -> bool {
        let address = self.host.parse::<IpAddr>();
        address.map_or(self.host == "localhost", |ip| {
            ip.to_canonical().is_loopback()
        })
    }

    /// Returns the host and port as in a `CONNECT` line.
    pub(super) fn authority(&self) -> String {
        format!("{}:{}", self.bracketed_host(), self.port)
    }

    /// Returns the value of the `Host` header, which omits a default port.
    pub(super) fn host_header(&self) -> String {
        match (self.tls, self.port) {
            (true, 443) | (false, 80) => self.bracketed_host(),
            _ => self.authority(),
        }
    }

    fn bracketed_host(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]", self.host)
        } else {
            self.host.clone()
        }
    }
}

/// Percent-encodes characters that a request line cannot contain.
fn encode_for_request_line(url: &str) -> String {
    const ENCODE: percent_encoding::AsciiSet = percent_encoding::CONTROLS
        .add(b' ')
        .add(b'"')
        .add(b'<')
        .add(b'>')
        .add(b'\\')
        .add(b'^')
        .add(b'`')
        .add(b'{')
        .add(b'|')
        .add(b'}');
    percent_encoding::utf8_percent_encode(url, &ENCODE).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(url: &str) -> (bool, String, u16, String) {
        let target = CallTarget::parse(url).unwrap();
        (target.tls, target.host, target.port, target.path)
    }

    #[test]
    fn parses_urls() {
        let expect =
            |tls, host: &str, port, path: &str| (tls, host.to_owned(), port, path.to_owned());
        for (url, expected) in [
            (
                "https://App.example.edu",
                expect(true, "app.example.edu", 443, "/"),
            ),
            (
                "http://a.edu:8080/x?y=1#z",
                expect(false, "a.edu", 8080, "/x?y=1"),
            ),
            (
                "https://[2001:db8::1]/",
                expect(true, "2001:db8::1", 443, "/"),
            ),
            ("https://[::1]:8443/", expect(true, "::1", 8443, "/")),
            (
                "https://a.edu.?q=a b",
                expect(true, "a.edu", 443, "/?q=a%20b"),
            ),
            (
                "https://a.edu/é;jsessionid=1",
                expect(true, "a.edu", 443, "/%C3%A9;jsessionid=1"),
            ),
        ] {
            assert_eq!(parts(url), expected, "{url}");
        }
    }

    #[test]
    fn ambiguous_urls_are_refused() {
        for bad in [
            "",
            "/x",
            "ftp://a.edu/",
            "https://",
            "https:///x",
            "https://u@a.edu/",
            "https://u:p@a.edu/",
            "https://a.edu:0/",
            "https://a.edu:99999/",
            "https://a.edu:x/",
            "https://a.edu:/",
            "https://a%2eedu/",
            "https://é.edu/",
            "https://a.edu\r\nX: y/",
            "https://a b/",
        ] {
            assert!(CallTarget::parse(bad).is_err(), "{bad:?}");
        }
        let long = format!("https://a.edu/{}", "x".repeat(MAX_URL_BYTES));
        assert!(CallTarget::parse(&long).is_err());
        let debug = format!(
            "{:?}",
            CallTarget::parse("https://a.edu/?pgtId=PGT-1").unwrap()
        );
        assert!(!debug.contains("PGT"), "{debug}");
    }

    proptest::proptest! {
        #[test]
        fn parsed_target_is_always_well_formed(url in "(https?://)?\\PC{0,60}") {
            if let Ok(target) = CallTarget::parse(&url) {
                assert!(target.port > 0 && target.path.starts_with('/'));
                assert!(!target.host.contains(['/', '@', '?', '#', '\\', ' ']));
                assert!(!target.path.contains([' ', '\r', '\n']));
            }
        }
    }

    #[test]
    fn host_header_omits_default_port() {
        let host = |url| CallTarget::parse(url).unwrap().host_header();
        assert_eq!(host("https://a.edu/"), "a.edu");
        assert_eq!(host("https://a.edu:80/"), "a.edu:80");
        assert_eq!(host("http://[::1]:8080/"), "[::1]:8080");
    }
}
