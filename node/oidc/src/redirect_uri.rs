//! Validates redirect URIs and compares them with registered ones.
//!
//! [`validate`] runs before any comparison. It rejects URIs that browsers, servers and patterns
//! would interpret differently.

use castor_url::Url;
use percent_encoding::percent_decode_str;

/// The size limit of a redirect URI.
pub const MAX_URI_BYTES: usize = 2048;

/// Why a redirect URI is unacceptable, even if it is registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedirectUriError {
    /// See [`MAX_URI_BYTES`].
    #[error("the redirect URI is longer than {MAX_URI_BYTES} bytes")]
    TooLong,
    /// The URI has a forbidden character. Browsers read a backslash as a slash, and drop line
    /// breaks.
    #[error("the redirect URI contains a backslash, a space or a non-ASCII character")]
    Character,
    /// The URI has a fragment, which would swallow the response parameters.
    #[error("the redirect URI has a fragment")]
    Fragment,
    /// The scheme is missing, or is one that the browser would execute or load itself.
    #[error("the redirect URI must use https, http or an app's scheme such as org.example.app")]
    Scheme,
    /// The host is invalid, or is preceded by a user name that could disguise it.
    #[error("the redirect URI has a user name, or no valid host")]
    Host,
    /// The path has `.` or `..` segments, which could escape the directory that a pattern allows.
    #[error("the redirect URI has dot segments")]
    DotSegment,
}

/// Validates the redirect URI of a request.
///
/// # Errors
///
/// Fails if the URI is ambiguous or unsafe.
pub fn validate(uri: &str) -> Result<(), RedirectUriError> {
    if uri.len() > MAX_URI_BYTES {
        return Err(RedirectUriError::TooLong);
    }
    if !uri.bytes().all(|b| b.is_ascii_graphic() && b != b'\\') {
        return Err(RedirectUriError::Character);
    }
    if uri.contains('#') {
        return Err(RedirectUriError::Fragment);
    }
    let (scheme, rest) = uri.split_once(':').ok_or(RedirectUriError::Scheme)?;
    let is_web = ["http", "https"].contains(&&*scheme.to_ascii_lowercase());
    // Catches a missing scheme, as in `wiki.example.org:8443/cb`.
    let is_port = rest.starts_with(|c: char| c.is_ascii_digit());
    if !is_web && (is_port || !is_app_scheme(scheme)) {
        return Err(RedirectUriError::Scheme);
    }
    let path = if is_web {
        let url = Url::parse(uri).filter(|url| is_valid_host(url.authority()));
        url.ok_or(RedirectUriError::Host)?.rest()
    } else {
        rest
    };
    let path = path.split('?').next().unwrap_or_default();
    let path = percent_decode_str(path).decode_utf8_lossy();
    // Some servers cut a segment at a semicolon.
    let mut segments = path
        .split(['/', '\\'])
        .map(|segment| segment.split(';').next());
    if segments.any(|segment| matches!(segment, Some("." | ".."))) {
        return Err(RedirectUriError::DotSegment);
    }
    Ok(())
}

/// Returns whether a native app may use this scheme.
#[must_use]
pub fn is_app_scheme(scheme: &str) -> bool {
    // Browsers or Castor handle these themselves.
    const RESERVED_SCHEMES: [&str; 20] = [
        "about",
        "blob",
        "castor",
        "chrome",
        "data",
        "file",
        "filesystem",
        "ftp",
        "http",
        "https",
        "intent",
        "jar",
        "javascript",
        "mailto",
        "resource",
        "urn",
        "vbscript",
        "view-source",
        "ws",
        "wss",
    ];
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
        && !RESERVED_SCHEMES
            .iter()
            .any(|reserved| reserved.eq_ignore_ascii_case(scheme))
}

/// Accepts a host name or an IP address, with an optional port.
fn is_valid_host(host: &str) -> bool {
    let (name, port) = match host.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((address, port)) if address.parse::<std::net::Ipv6Addr>().is_ok() => ("v6", port),
            _ => return false,
        },
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };
    let is_host_char = |b: u8| b.is_ascii_alphanumeric() || b"-._".contains(&b);
    let is_port = |port: &str| {
        port.strip_prefix(':')
            .is_some_and(|n| n.parse::<u16>().is_ok())
    };
    !name.is_empty() && name.bytes().all(is_host_char) && (port.is_empty() || is_port(port))
}

/// Compares a URI with a registered one. The match is exact, except that a loopback URI may have
/// any port, because the operating system assigns it (RFC 8252, 7.3).
#[must_use]
pub fn matches_registered(registered: &str, received: &str) -> bool {
    let is_valid = validate(received).is_ok();
    let is_same = || registered == received;
    let is_same_loopback =
        || split_loopback(received).is_some_and(|r| split_loopback(registered) == Some(r));
    is_valid && (is_same() || is_same_loopback())
}

/// Returns the host of a loopback URI and the part after its port.
fn split_loopback(uri: &str) -> Option<(&str, &str)> {
    let url = Url::parse(uri).filter(|url| url.scheme() == "http" && url.user_info().is_none())?;
    ["127.0.0.1", "[::1]", "localhost"]
        .contains(&url.host())
        .then(|| {
            (
                url.host(),
                url.rest().strip_prefix('/').unwrap_or(url.rest()),
            )
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const URI: &str = "https://app.example.org/cb";

    #[test]
    fn accepts_unambiguous_uris() {
        for uri in [
            URI,
            "https://app.example.org",
            "https://app.example.org:8443/a.b/..c/cb?x=../y&z=%2e",
            "http://localhost:3000/",
            "http://[::1]:4711/cb",
            "org.example.app:/cb",
            "org.example.app://cb",
        ] {
            assert_eq!(validate(uri), Ok(()), "{uri}");
            assert!(matches_registered(uri, uri));
        }
    }

    #[test]
    fn rejects_ambiguous_uris_even_if_registered() {
        for (uri, error) in [
            (
                "https://app.example.org@evil.example/cb",
                RedirectUriError::Host,
            ),
            (
                "https://app.example.org:x@evil.example/cb",
                RedirectUriError::Host,
            ),
            (
                "https://app.example.org%2eevil.example/cb",
                RedirectUriError::Host,
            ),
            ("https://app.example.org:99999/cb", RedirectUriError::Host),
            ("https:/app.example.org/cb", RedirectUriError::Host),
            ("https:app.example.org", RedirectUriError::Host),
            ("https:///app.example.org", RedirectUriError::Host),
            ("http://[::1", RedirectUriError::Host),
            ("http://[x]/", RedirectUriError::Host),
            (
                "https://evil.example\\@app.example.org/cb",
                RedirectUriError::Character,
            ),
            ("https://app.example.org\\cb", RedirectUriError::Character),
            ("https://app.example.org/cb\n", RedirectUriError::Character),
            (" https://app.example.org/cb", RedirectUriError::Character),
            ("https://äpp.example.org/cb", RedirectUriError::Character),
            (
                "https://app.example.org/cb/../x",
                RedirectUriError::DotSegment,
            ),
            (
                "https://app.example.org/cb/./x",
                RedirectUriError::DotSegment,
            ),
            (
                "https://app.example.org/cb/..",
                RedirectUriError::DotSegment,
            ),
            (
                "https://app.example.org/cb/%2e%2E/x",
                RedirectUriError::DotSegment,
            ),
            (
                "https://app.example.org/cb/.%2e/x",
                RedirectUriError::DotSegment,
            ),
            (
                "https://app.example.org/cb/..%2fx",
                RedirectUriError::DotSegment,
            ),
            (
                "https://app.example.org/cb/..%5cx",
                RedirectUriError::DotSegment,
            ),
            (
                "https://app.example.org/cb/..;a/x",
                RedirectUriError::DotSegment,
            ),
            ("https://app.example.org/cb#x", RedirectUriError::Fragment),
            ("https://app.example.org/cb#", RedirectUriError::Fragment),
            ("javascript:alert(1)", RedirectUriError::Scheme),
            (
                "JavaScript://app.example.org/%0aalert(1)",
                RedirectUriError::Scheme,
            ),
            ("data:text/html,x", RedirectUriError::Scheme),
            ("file:///etc/passwd", RedirectUriError::Scheme),
            ("javascript%2e:x", RedirectUriError::Scheme),
            ("//app.example.org/cb", RedirectUriError::Scheme),
            ("/cb", RedirectUriError::Scheme),
            ("", RedirectUriError::Scheme),
        ] {
            assert_eq!(validate(uri), Err(error), "{uri}");
            assert!(!matches_registered(uri, uri), "{uri}");
        }
        assert_eq!(
            validate(&"a".repeat(MAX_URI_BYTES + 1)),
            Err(RedirectUriError::TooLong)
        );
    }

    #[test]
    fn match_is_exact() {
        for other in [
            "https://app.example.org.evil.example/cb",
            "https://app.example.org/cb/",
            "https://app.example.org/cb/x",
            "https://app.example.org/CB",
            "https://APP.example.org/cb",
            "HTTPS://app.example.org/cb",
            "https://app.example.org:443/cb",
            "https://app.example.org:8443/cb",
            "https://app.example.org/cb?",
            "https://app.example.org/cb?x=y",
            "https://app.example.org/%63b",
            "http://app.example.org/cb",
        ] {
            assert!(!matches_registered(URI, other), "{other}");
        }
    }

    #[test]
    fn port_is_ignored_only_on_loopback() {
        for host in ["http://127.0.0.1", "http://[::1]"] {
            for registered in ["/cb", ":1/cb"] {
                let registered = format!("{host}{registered}");
                assert!(matches_registered(&registered, &format!("{host}:51004/cb")));
                assert!(matches_registered(&registered, &format!("{host}/cb")));
                assert!(!matches_registered(&registered, &format!("{host}:51004/x")));
                assert!(!matches_registered(&registered, &format!("{host}:x/cb")));
                assert!(!matches_registered(
                    &registered,
                    &format!("{host}.evil.example/cb")
                ));
            }
        }
        assert!(!matches_registered(
            "http://127.0.0.1/cb",
            "http://[::1]/cb"
        ));
        assert!(matches_registered(
            "http://localhost/cb",
            "http://localhost:1/cb"
        ));
        assert!(!matches_registered(
            "https://127.0.0.1/cb",
            "https://127.0.0.1:1/cb"
        ));
    }

    proptest! {
        #[test]
        fn uri_matches_itself_only_if_valid(uri in "(https?:|[a-z.]{1,4}:)?/{0,3}[\\[\\]a-z.:/?#%@\\\\é]{0,20}") {
            let result = validate(&uri);
            prop_assert_eq!(matches_registered(&uri, &uri), result.is_ok());
        }
    }
}
