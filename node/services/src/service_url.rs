//! Validates and compares service URLs, and adds tickets to them.
//!
//! URLs are compared as in Apereo CAS: percent-decoded, ignoring case, `;jsessionid` and the
//! fragment. Redirects go to the URL as received, with the ticket before the fragment.
//!
//! Definitions match the URL as received, but browsers and servers may interpret it differently.
//! That must not bypass a strict definition or send a ticket elsewhere. So an ambiguous URL is
//! either rejected, or looked up in its [normalized form](ServiceUrl::normalized) as well.

use std::borrow::Cow;

use castor_proto::limits::MAX_SERVICE_URL_BYTES;
use castor_proto::text::all_bytes;
use hex::FromHex as _;

use super::dot_segments::has_dot_segment;
use super::url::{authority_end, path_end, split_scheme, strip_jsessionid};
use castor_util::percent;

/// A service URL to which a browser can be redirected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceUrl(String);

/// Why a service URL is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ServiceUrlError {
    /// The URL is too long, as received or once it is encoded for a header.
    #[error("the URL is longer than {MAX_SERVICE_URL_BYTES} bytes")]
    TooLong,
    /// Control characters could inject a header.
    #[error("the URL has control characters")]
    ControlCharacter,
    /// The text is not a URL, or its scheme runs code in the browser.
    #[error("it is not a URL that can be redirected to")]
    Scheme,
    /// A browser could parse a different host than Castor does.
    #[error(
        "the URL has a user name, a backslash, or a character in its host that browsers read differently"
    )]
    Authority,
    /// Browsers or servers would resolve the path to one that was not matched.
    #[error("the URL has a `.` or `..` segment in its path; send the resolved path")]
    DotSegment,
}

/// Schemes that run code in the browser instead of opening a page.
const FORBIDDEN_SCHEMES: [&str; 7] = [
    "javascript",
    "data",
    "vbscript",
    "file",
    "blob",
    "about",
    "view-source",
];

impl ServiceUrl {
    /// Validates a service URL.
    ///
    /// # Errors
    /// See [`ServiceUrlError`].
    pub fn parse(text: &str) -> Result<Self, ServiceUrlError> {
        if text.len() > MAX_SERVICE_URL_BYTES {
            return Err(ServiceUrlError::TooLong);
        }
        // Most URLs are printable ASCII and need no encoding, which is quick to check.
        let is_safe = is_header_safe(text);
        if !is_safe && text.chars().any(char::is_control) {
            return Err(ServiceUrlError::ControlCharacter);
        }
        let (scheme, rest) = split_scheme(text).ok_or(ServiceUrlError::Scheme)?;
        let mut chars = scheme.chars();
        let is_scheme = chars.next().is_some_and(|c| c.is_ascii_alphabetic())
            && chars.all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'));
        let is_forbidden = FORBIDDEN_SCHEMES
            .iter()
            .any(|s| scheme.eq_ignore_ascii_case(s));
        if !is_scheme || is_forbidden || rest.is_empty() {
            return Err(ServiceUrlError::Scheme);
        }
        check_authority(scheme, rest)?;
        // Checks the length that the URL will have in `Location`, where one character can take nine bytes. The buffers
        // of proxies are sized for this limit.
        if !is_safe && to_ascii(text).len() > MAX_SERVICE_URL_BYTES {
            return Err(ServiceUrlError::TooLong);
        }
        Ok(Self(text.to_owned()))
    }

    /// Returns the URL as received.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the URL without `;jsessionid`, for matching against definitions.
    pub fn matchable(&self) -> Cow<'_, str> {
        strip_jsessionid(&self.0)
    }

    /// Returns the URL as most servers interpret it, if that differs: with a lowercase host and a
    /// decoded path, and without default port, backslashes or empty segments. Both forms must match
    /// the same definition.
    pub fn normalized(&self) -> Option<String> {
        let matchable = self.matchable();
        let (scheme, rest) = split_scheme(&matchable)?;
        let (authority, after) = rest.split_at(authority_end(rest));
        let (path, query) = after.split_at(path_end(after));
        let is_lowercase = |text: &str| all_bytes(text, |byte| !byte.is_ascii_uppercase());
        let port = default_port(scheme).unwrap_or("\0");
        if is_lowercase(scheme)
            && is_lowercase(authority)
            && !authority.ends_with(port)
            && !path.contains('%')
            && !path.contains("//")
        {
            return None;
        }
        let scheme = scheme.to_ascii_lowercase();
        let mut host = authority.to_ascii_lowercase();
        if let Some(port) = default_port(&scheme)
            && let Some(bare) = host.strip_suffix(port)
        {
            host.truncate(bare.len());
        }
        let mut path = decode(path, PlusSign::Literal).unwrap_or_else(|| path.to_owned());
        path = path.replace('\\', "/");
        while path.contains("//") {
            path = path.replace("//", "/");
        }
        let normalized = format!("{scheme}://{host}{path}{query}");
        (normalized != matchable).then_some(normalized)
    }

    /// Returns the redirect target without a ticket.
    pub fn redirect(&self) -> String {
        to_ascii(&self.0).into_owned()
    }

    /// Returns the redirect target with a `ticket` parameter.
    pub fn redirect_with_ticket(&self, override_url: Option<&str>, ticket: &str) -> String {
        self.redirect_with(override_url, &[("ticket", ticket)])
    }

    /// Returns the redirect target with `parameters` inserted before the fragment. `override_url`
    /// is the definition's `redirectUrl`.
    pub fn redirect_with(&self, override_url: Option<&str>, parameters: &[(&str, &str)]) -> String {
        let target = override_url.unwrap_or(&self.0);
        let (base, fragment) = match target.split_once('#') {
            Some((base, fragment)) => (base, Some(fragment)),
            None => (target, None),
        };
        let mut separator = if base.contains('?') { '&' } else { '?' };
        // Reserve space for a ticket.
        let mut url = String::with_capacity(target.len() + 80);
        url.push_str(&to_ascii(base));
        for (name, value) in parameters {
            url.push(separator);
            url.push_str(name);
            url.push('=');
            url.extend(percent_encoding::utf8_percent_encode(
                value,
                &percent::ENCODE_SET,
            ));
            separator = '&';
        }
        if let Some(fragment) = fragment {
            url.push('#');
            url.push_str(&to_ascii(fragment));
        }
        url
    }
}

/// Rejects user info, parameters and backslashes, which could make a browser see a different host
/// than the one matched. `rest` is the text after `://`.
fn check_authority(scheme: &str, rest: &str) -> Result<(), ServiceUrlError> {
    let (authority, after) = rest.split_at(authority_end(rest));
    let is_simple = all_bytes(authority, |byte| {
        byte.is_ascii_alphanumeric() | matches!(byte, b'.' | b'-' | b':')
    });
    let is_ambiguous_char = |c: char| {
        matches!(c, '@' | ';' | '\\' | '"' | '\'' | '`' | '<' | '>')
            || c.is_whitespace()
            || c.is_control()
    };
    let (path, _) = after.split_at(path_end(after));
    // For http and https, browsers skip additional slashes and read the next word as the host.
    let needs_host = ["http", "https"]
        .iter()
        .any(|s| scheme.eq_ignore_ascii_case(s));
    let is_ambiguous = !is_simple && authority.contains(is_ambiguous_char);
    if is_ambiguous || path.contains('\\') || (needs_host && authority.is_empty()) {
        return Err(ServiceUrlError::Authority);
    }
    // For http and https, every browser resolves dot segments.
    if needs_host && has_dot_segment(path) {
        return Err(ServiceUrlError::DotSegment);
    }
    Ok(())
}

/// Returns the default port of a scheme, including the colon.
fn default_port(scheme: &str) -> Option<&'static str> {
    match scheme {
        "http" => Some(":80"),
        "https" => Some(":443"),
        _ => None,
    }
}

/// Returns whether the service in a validation request is the one that the ticket was issued for.
pub fn is_same_service(issued: &str, presented: &str) -> bool {
    if issued == presented {
        return true;
    }
    let (issued, presented) = (comparison_key(issued), comparison_key(presented));
    let fold = |text: &str| {
        text.chars()
            .flat_map(char::to_lowercase)
            .collect::<String>()
    };
    fold(&issued) == fold(&presented)
}

fn comparison_key(url: &str) -> String {
    let stripped = strip_jsessionid(url);
    let url = stripped.split('#').next().unwrap_or_default();
    decode(url, PlusSign::Space).unwrap_or_else(|| url.to_owned())
}

/// How to decode a plus sign.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlusSign {
    /// As a space, as in forms. Apereo CAS does this when it compares service URLs.
    Space,
    /// Unchanged, as in paths.
    Literal,
}

/// Decodes percent escapes like Apereo CAS; `None` if one is malformed.
fn decode(url: &str, plus: PlusSign) -> Option<String> {
    let mut bytes = Vec::with_capacity(url.len());
    let mut rest = url.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        rest = tail;
        bytes.push(match first {
            b'+' if plus == PlusSign::Space => b' ',
            b'%' => {
                let (digits, tail) = rest.split_at_checked(2)?;
                rest = tail;
                let [byte] = <[u8; 1]>::from_hex(digits).ok()?;
                byte
            }
            other => *other,
        });
    }
    String::from_utf8(bytes).ok()
}

/// Percent-encodes only the characters that are unsafe in a header.
fn to_ascii(url: &str) -> Cow<'_, str> {
    const ENCODE: percent_encoding::AsciiSet = percent_encoding::CONTROLS
        .add(b' ')
        .add(b'"')
        .add(b'<')
        .add(b'>');
    if is_header_safe(url) {
        return Cow::Borrowed(url);
    }
    percent_encoding::utf8_percent_encode(url, &ENCODE).into()
}

fn is_header_safe(url: &str) -> bool {
    all_bytes(url, |byte| {
        byte.is_ascii_graphic() & !matches!(byte, b'"' | b'<' | b'>')
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn compares_urls_like_apereo() {
        for (issued, presented, same) in [
            ("https://a.edu/x", "https://a.edu/x", true),
            ("https://a.edu/x", "https://A.EDU/X", true),
            ("https://a.edu/x?u=a%2Fb", "https://a.edu/x?u=a%2fb", true),
            ("https://a.edu/x?u=a%2Fb", "https://a.edu/x?u=a/b", true),
            ("https://a.edu/x?u=a+b", "https://a.edu/x?u=a%20b", true),
            ("https://a.edu/x;jsessionid=1", "https://a.edu/x", true),
            (
                "https://a.edu/x;jsessionid=1?q=1",
                "https://a.edu/x;JSESSIONID=2?q=1",
                true,
            ),
            ("https://a.edu/x#top", "https://a.edu/x", true),
            ("https://a.edu/%C3%A9", "https://a.edu/é", true),
            ("https://a.edu/%zz", "https://a.edu/%ZZ", true),
            ("https://a.edu/x", "https://a.edu/x/", false),
            ("https://a.edu/?a=1&b=2", "https://a.edu/?b=2&a=1", false),
            ("https://a.edu/", "https://a.edu:443/", false),
            ("https://a.edu/", "http://a.edu/", false),
            ("https://a.edu/x", "https://a.edu/../x", false),
            ("https://a.edu/x;jsessionid=1/y", "https://a.edu/x", false),
            ("https://a.edu/x;jsessionid=1/y", "https://a.edu/x/y", true),
            (
                "https://a.edu/x?u=a;jsession&v=1",
                "https://a.edu/x?u=a",
                false,
            ),
            ("https://a.edu/x?a=%23b", "https://a.edu/x?a=%23c", false),
            ("https://a.edu/%", "https://a.edu/", false),
            ("https://a.edu;jsessionid=1", "https://a.edu", false),
            (
                "https://a.edu;jsession@evil.example/",
                "https://a.edu",
                false,
            ),
            (
                "https://a.edu;jsession@evil.example/",
                "https://a.edu/",
                false,
            ),
            ("https://a.edu/x;jsessionid=1?q=1", "https://a.edu/x", false),
        ] {
            assert_eq!(
                is_same_service(issued, presented),
                same,
                "{issued} / {presented}"
            );
            assert_eq!(
                is_same_service(presented, issued),
                same,
                "{presented} / {issued}"
            );
        }
    }

    #[test]
    fn tickets_go_before_the_fragment() {
        for (service, expected) in [
            ("https://a.edu", "https://a.edu?ticket=ST-1"),
            ("https://a.edu/x?y=1", "https://a.edu/x?y=1&ticket=ST-1"),
            (
                "https://a.edu/x#/route?z",
                "https://a.edu/x?ticket=ST-1#/route?z",
            ),
            (
                "https://a.edu/x;jsessionid=7?y",
                "https://a.edu/x;jsessionid=7?y&ticket=ST-1",
            ),
            (
                "https://a.edu/é \"<x>",
                "https://a.edu/%C3%A9%20%22%3Cx%3E?ticket=ST-1",
            ),
            ("https://a.edu/%C3%A9", "https://a.edu/%C3%A9?ticket=ST-1"),
        ] {
            let url = ServiceUrl::parse(service).unwrap();
            assert_eq!(url.redirect_with_ticket(None, "ST-1"), expected);
        }
        let url = ServiceUrl::parse("https://a.edu/x").unwrap();
        let override_url = url.redirect_with_ticket(Some("https://b.edu/?k"), "ST-1");
        assert_eq!(override_url, "https://b.edu/?k&ticket=ST-1");
    }

    #[test]
    fn unsafe_redirect_targets_are_rejected() {
        let long = format!("https://a.edu/{}", "x".repeat(MAX_SERVICE_URL_BYTES));
        for (text, error) in [
            (
                "https://a.edu/\r\nSet-Cookie: x",
                ServiceUrlError::ControlCharacter,
            ),
            ("https://a.edu/\u{7f}", ServiceUrlError::ControlCharacter),
            ("https://a.edu/\u{85}", ServiceUrlError::ControlCharacter),
            ("javascript://x/%0aalert(1)", ServiceUrlError::Scheme),
            ("JavaScript://x", ServiceUrlError::Scheme),
            ("/relative", ServiceUrlError::Scheme),
            ("https:/a", ServiceUrlError::Scheme),
            ("", ServiceUrlError::Scheme),
            ("https://", ServiceUrlError::Scheme),
            (&*long, ServiceUrlError::TooLong),
        ] {
            assert_eq!(ServiceUrl::parse(text), Err(error), "{text}");
        }
        assert!(ServiceUrl::parse("imaps://mail.edu").is_ok());
        assert!(ServiceUrl::parse("edu.campus.app://cas").is_ok());
    }

    #[test]
    fn ambiguous_hosts_are_rejected() {
        for text in [
            "http://127.0.0.1;jsession@evil.example/",
            "https://a.edu;JSESSIONID=1@evil.example/",
            "https://a.edu@evil.example/",
            "https://a.edu:443@evil.example/",
            "https://a.edu;jsessionid=1/",
            "https://a.edu;x",
            "https://evil.example\\@a.edu/",
            "https://evil.example\\.a.edu/",
            "https://a.edu/x\\y",
            "https:///evil.example/",
            "https://?evil.example",
            "https://a.edu evil/",
            "https://a.edu\u{a0}/",
            "https://a.edu\"/",
            "https://a.edu'/",
            "https://a.edu`/",
            "https://a.edu<x>/",
        ] {
            let error = Err(ServiceUrlError::Authority);
            assert_eq!(ServiceUrl::parse(text), error, "{text}");
        }
        for (text, matchable) in [
            ("https://a.edu:8443/~x@y;z", "https://a.edu:8443/~x@y;z"),
            ("https://a.edu?u=a@b;c\\d", "https://a.edu?u=a@b;c\\d"),
            ("https://a.edu#a\\b@c", "https://a.edu#a\\b@c"),
            ("https://a.edu/;jsessionid=1@x?q", "https://a.edu/?q"),
            ("https://a.edu/;jsessionid=1/x?q", "https://a.edu//x?q"),
            (
                "https://a.edu/?q;jsessionid=1",
                "https://a.edu/?q;jsessionid=1",
            ),
            ("https://[::1]:8443/;JSESSION", "https://[::1]:8443/"),
            ("edu.campus.app:///cas", "edu.campus.app:///cas"),
        ] {
            let url = ServiceUrl::parse(text).unwrap();
            assert_eq!(url.matchable(), matchable);
        }
    }

    #[test]
    fn dot_segments_are_rejected() {
        for text in [
            "https://a.edu/app1;jsessionid=x/../../~mallory/",
            "https://a.edu/app1;jsessionid=x/%2e%2E/~mallory/",
            "https://a.edu/app1/..",
            "https://a.edu/./app1",
            "HTTP://a.edu/x/.%2e;y/z?q",
            "https://a.edu/..#x",
            "https://a.edu/x%2F..%2Fsecret/",
            "https://a.edu/x%2f%2e%2E/secret/",
            "https://a.edu/.%2Fsecret/",
            "https://a.edu/..%2Fsecret/",
            "https://a.edu/x%5C..%5csecret/",
            "https://a.edu/..%5Csecret/",
            "https://a.edu/..;/secret/",
            "https://a.edu/..%3Bx/secret/",
            "https://a.edu/x/.;y%2Fz",
            "https://a.edu/%zz/..%2fsecret/",
            "https://a.edu/%ff%2F..%2Fsecret/",
        ] {
            let error = Err(ServiceUrlError::DotSegment);
            assert_eq!(ServiceUrl::parse(text), error, "{text}");
        }
        for text in [
            "https://a.edu/.well-known/x..y/...",
            "https://a.edu/x?next=/../y",
            "https://a.edu/x%2Fy/%5C/..%2",
            "https://a.edu/x;../y?u=%2F..%2F",
            "https://a.edu/x#/../y",
            "edu.campus.app://x/../y",
        ] {
            assert!(ServiceUrl::parse(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn normalizes_host_port_and_path() {
        for (text, normalized) in [
            (
                "https://a.edu/%61dmin/?q=%61",
                Some("https://a.edu/admin/?q=%61"),
            ),
            ("https://A.edu/x", Some("https://a.edu/x")),
            ("HTTPS://a.edu:443/x", Some("https://a.edu/x")),
            ("http://a.edu:80", Some("http://a.edu")),
            ("https://a.edu//x///y", Some("https://a.edu/x/y")),
            ("https://a.edu/x;jsession=1//y", Some("https://a.edu/x/y")),
            ("https://a.edu/x%2Fy%5Cz", Some("https://a.edu/x/y/z")),
            ("https://a.edu/x+y?a//b%20", None),
            ("http://a.edu:443/x", None),
            ("https://a.edu/%zz", None),
        ] {
            let url = ServiceUrl::parse(text).unwrap();
            assert_eq!(url.normalized().as_deref(), normalized, "{text}");
        }
    }

    #[test]
    fn length_limit_applies_to_encoded_url() {
        // The character takes three bytes as received, and nine in a header.
        let url_with = |count: usize| format!("https://a.edu/{}", "\u{20ac}".repeat(count));
        let fits = (MAX_SERVICE_URL_BYTES - "https://a.edu/".len()) / 9;
        assert_eq!(
            ServiceUrl::parse(&url_with(fits + 1)),
            Err(ServiceUrlError::TooLong)
        );
        let url = ServiceUrl::parse(&url_with(fits)).unwrap();
        assert!(url.redirect().len() <= MAX_SERVICE_URL_BYTES);
        let ticket = "x".repeat(castor_proto::ticket::TicketId::MAX);
        let sent = url.redirect_with_ticket(None, &ticket);
        assert!(sent.len() <= MAX_SERVICE_URL_BYTES + "?ticket=".len() + ticket.len());
    }

    proptest! {
        #[test]
        fn redirect_is_valid_header_with_one_ticket(text in "https://a[/?#][ -~é]{0,60}") {
            let parsed = ServiceUrl::parse(&text);
            let misread = [ServiceUrlError::Authority, ServiceUrlError::DotSegment];
            prop_assume!(!misread.map(Err).contains(&parsed));
            let url = parsed.unwrap();
            let target = url.redirect_with_ticket(None, "ST-1-abc");
            prop_assert!(http::HeaderValue::try_from(target.as_str()).is_ok());
            prop_assert_eq!(target.matches("ticket=ST-1-abc").count(), 1);
            let before = target.split('#').next().unwrap();
            prop_assert!(before.ends_with("ticket=ST-1-abc"));
        }

        #[test]
        fn comparing_never_panics_and_is_reflexive(a in ".{0,60}", b in ".{0,60}") {
            prop_assert!(is_same_service(&a, &a));
            prop_assert_eq!(is_same_service(&a, &b), is_same_service(&b, &a));
        }
    }
}
