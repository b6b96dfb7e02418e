//! The address to which a browser takes an answer, and whether it is one of the application's.
//!
//! [`check`] comes first. It refuses what browsers, servers and patterns understand in different ways, so that a pattern
//! sees only plain addresses.

use castor_url::Url;
use percent_encoding::percent_decode_str;

/// Longest address, in bytes.
pub const URI_MAX: usize = 2048;

/// Why no answer may go to an address, whoever has registered it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// See [`URI_MAX`].
    #[error("the redirect URI is longer than {URI_MAX} bytes")]
    TooLong,
    /// Browsers read a backslash as a slash, and leave out line breaks.
    #[error("the redirect URI contains a backslash, a space or a non-ASCII character")]
    Character,
    /// The answer would be lost in it.
    #[error("the redirect URI has a fragment")]
    Fragment,
    /// The browser would run or read such an address itself.
    #[error("the redirect URI must use https, http or an app's scheme such as org.example.app")]
    Scheme,
    /// A user name in front of the host hides the host.
    #[error("the redirect URI has a user name, or no valid host")]
    Host,
    /// They lead out of the folder that a pattern allows.
    #[error("the redirect URI has dot segments")]
    Dots,
}

/// Checks an address that came with a request.
///
/// # Errors
///
/// It is not plain; see the variants.
pub fn check(uri: &str) -> Result<(), Error> {
    if uri.len() > URI_MAX {
        return Err(Error::TooLong);
    }
    if !uri.bytes().all(|b| b.is_ascii_graphic() && b != b'\\') {
        return Err(Error::Character);
    }
    if uri.contains('#') {
        return Err(Error::Fragment);
    }
    let (scheme, rest) = uri.split_once(':').ok_or(Error::Scheme)?;
    let is_web = ["http", "https"].contains(&&*scheme.to_ascii_lowercase());
    // Such as `wiki.example.org:8443/cb`, where somebody has forgotten the scheme.
    let is_port = rest.starts_with(|c: char| c.is_ascii_digit());
    if !is_web && (is_port || !is_app_scheme(scheme)) {
        return Err(Error::Scheme);
    }
    let path = if is_web {
        let url = Url::parse(uri).filter(|url| is_host(url.authority()));
        url.ok_or(Error::Host)?.rest()
    } else {
        rest
    };
    let path = path.split('?').next().unwrap_or_default();
    let path = percent_decode_str(path).decode_utf8_lossy();
    // Some servers cut a segment at a semicolon.
    let mut segments = path.split(['/', '\\']).map(|one| one.split(';').next());
    if segments.any(|segment| matches!(segment, Some("." | ".."))) {
        return Err(Error::Dots);
    }
    Ok(())
}

/// Whether a native app may have this scheme.
#[must_use]
pub fn is_app_scheme(scheme: &str) -> bool {
    // Browsers or Castor handle these themselves.
    const TAKEN: [&str; 20] = [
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
        && !TAKEN.iter().any(|taken| taken.eq_ignore_ascii_case(scheme))
}

/// Whether this is a name or an address, perhaps with a port.
fn is_host(host: &str) -> bool {
    let (name, port) = match host.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((address, port)) if address.parse::<std::net::Ipv6Addr>().is_ok() => ("v6", port),
            _ => return false,
        },
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };
    let is_letter = |b: u8| b.is_ascii_alphanumeric() || b"-._".contains(&b);
    let is_port = |port: &str| {
        port.strip_prefix(':')
            .is_some_and(|n| n.parse::<u16>().is_ok())
    };
    !name.is_empty() && name.bytes().all(is_letter) && (port.is_empty() || is_port(port))
}

/// Whether an address is the registered one: the same text. Only the port of a program on the person's own machine is
/// free, because the system chooses it (RFC 8252, 7.3).
#[must_use]
pub fn is_registered(registered: &str, received: &str) -> bool {
    let plain = check(received).is_ok();
    let is_same = || registered == received;
    let is_same_program =
        || on_loopback(received).is_some_and(|r| on_loopback(registered) == Some(r));
    plain && (is_same() || is_same_program())
}

/// The host and what follows the port.
fn on_loopback(uri: &str) -> Option<(&str, &str)> {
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
    fn plain_addresses_are_accepted() {
        for uri in [
            URI,
            "https://app.example.org",
            "https://app.example.org:8443/a.b/..c/cb?x=../y&z=%2e",
            "http://localhost:3000/",
            "http://[::1]:4711/cb",
            "org.example.app:/cb",
            "org.example.app://cb",
        ] {
            assert_eq!(check(uri), Ok(()), "{uri}");
            assert!(is_registered(uri, uri));
        }
    }

    #[test]
    fn tricks_are_refused_whatever_is_registered() {
        for (uri, error) in [
            ("https://app.example.org@evil.example/cb", Error::Host),
            ("https://app.example.org:x@evil.example/cb", Error::Host),
            ("https://app.example.org%2eevil.example/cb", Error::Host),
            ("https://app.example.org:99999/cb", Error::Host),
            ("https:/app.example.org/cb", Error::Host),
            ("https:app.example.org", Error::Host),
            ("https:///app.example.org", Error::Host),
            ("http://[::1", Error::Host),
            ("http://[x]/", Error::Host),
            (
                "https://evil.example\\@app.example.org/cb",
                Error::Character,
            ),
            ("https://app.example.org\\cb", Error::Character),
            ("https://app.example.org/cb\n", Error::Character),
            (" https://app.example.org/cb", Error::Character),
            ("https://äpp.example.org/cb", Error::Character),
            ("https://app.example.org/cb/../x", Error::Dots),
            ("https://app.example.org/cb/./x", Error::Dots),
            ("https://app.example.org/cb/..", Error::Dots),
            ("https://app.example.org/cb/%2e%2E/x", Error::Dots),
            ("https://app.example.org/cb/.%2e/x", Error::Dots),
            ("https://app.example.org/cb/..%2fx", Error::Dots),
            ("https://app.example.org/cb/..%5cx", Error::Dots),
            ("https://app.example.org/cb/..;a/x", Error::Dots),
            ("https://app.example.org/cb#x", Error::Fragment),
            ("https://app.example.org/cb#", Error::Fragment),
            ("javascript:alert(1)", Error::Scheme),
            ("JavaScript://app.example.org/%0aalert(1)", Error::Scheme),
            ("data:text/html,x", Error::Scheme),
            ("file:///etc/passwd", Error::Scheme),
            ("javascript%2e:x", Error::Scheme),
            ("//app.example.org/cb", Error::Scheme),
            ("/cb", Error::Scheme),
            ("", Error::Scheme),
        ] {
            assert_eq!(check(uri), Err(error), "{uri}");
            assert!(!is_registered(uri, uri), "{uri}");
        }
        assert_eq!(check(&"a".repeat(URI_MAX + 1)), Err(Error::TooLong));
    }

    #[test]
    fn only_the_exact_text_is_registered() {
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
            assert!(!is_registered(URI, other), "{other}");
        }
    }

    #[test]
    fn the_port_is_free_on_the_own_machine_only() {
        for host in ["http://127.0.0.1", "http://[::1]"] {
            for registered in ["/cb", ":1/cb"] {
                let registered = format!("{host}{registered}");
                assert!(is_registered(&registered, &format!("{host}:51004/cb")));
                assert!(is_registered(&registered, &format!("{host}/cb")));
                assert!(!is_registered(&registered, &format!("{host}:51004/x")));
                assert!(!is_registered(&registered, &format!("{host}:x/cb")));
                assert!(!is_registered(
                    &registered,
                    &format!("{host}.evil.example/cb")
                ));
            }
        }
        assert!(!is_registered("http://127.0.0.1/cb", "http://[::1]/cb"));
        assert!(is_registered(
            "http://localhost/cb",
            "http://localhost:1/cb"
        ));
        assert!(!is_registered(
            "https://127.0.0.1/cb",
            "https://127.0.0.1:1/cb"
        ));
    }

    proptest! {
        #[test]
        fn whatever_comes_in_is_judged(uri in "(https?:|[a-z.]{1,4}:)?/{0,3}[\\[\\]a-z.:/?#%@\\\\é]{0,20}") {
            let judged = check(&uri);
            prop_assert_eq!(is_registered(&uri, &uri), judged.is_ok());
        }
    }
}
