//! Security headers for browsers.
//!
//! The policy allows only what a page needs. Chromium applies `form-action` to every redirect after a form, also to those of
//! the service, which may lead to any host, to loopback or to an app. So a page that leads to a service has no `form-action`.

use std::collections::BTreeSet;

use castor_url::Url;
use http::{HeaderMap, HeaderName, HeaderValue, header};

/// What a page needs in addition to the strict minimum.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// The form leads to a service or an IdP.
    pub leads_anywhere: bool,
    /// URL of a picture on another host, or one that has the picture in it.
    pub picture: Option<String>,
    /// URLs on other hosts that the page loads as pictures: the front-channel logout requests.
    pub fetched: Vec<String>,
    /// Those that it loads in frames.
    pub framed: Vec<String>,
    /// Whether the page has a script of Castor's.
    pub script: bool,
}

/// Most origins in the policy. With more, the header could be too long for proxies.
const ORIGINS_MAX: usize = 24;

const HSTS: HeaderValue = HeaderValue::from_static("max-age=31536000");

/// The headers of every answer with private content.
const PRIVATE: [(HeaderName, HeaderValue); 5] = [
    (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
    (header::PRAGMA, HeaderValue::from_static("no-cache")),
    (
        header::EXPIRES,
        HeaderValue::from_static("Thu, 01 Jan 1970 00:00:00 GMT"),
    ),
    (
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    ),
    // With `no-referrer`, browsers would send `Origin: null` with Castor's own form.
    (
        header::REFERRER_POLICY,
        HeaderValue::from_static("same-origin"),
    ),
];

/// Adds the headers for an HTML page.
pub fn of_page(headers: &mut HeaderMap, needs: &Needs, https: bool) {
    if let Ok(policy) = HeaderValue::try_from(policy(needs)) {
        headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/html;charset=UTF-8"),
    );
    for (name, value) in [
        (header::X_FRAME_OPTIONS, "DENY"),
        (
            HeaderName::from_static("permissions-policy"),
            "camera=(), geolocation=(), microphone=(), payment=(), usb=()",
        ),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    of_any(headers, https);
}

/// Adds the headers for every answer with private content: pages, redirects with a ticket, and answers to validations.
pub fn of_any(headers: &mut HeaderMap, https: bool) {
    // Reserves space for the other headers as well, so that the map grows only once.
    headers.reserve(12);
    for (name, value) in PRIVATE {
        headers.insert(name, value);
    }
    if https {
        headers.insert(header::STRICT_TRANSPORT_SECURITY, HSTS);
    }
}

/// Adds the headers for an asset.
pub fn of_asset(headers: &mut HeaderMap, https: bool) {
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    // A picture that is opened as a page must not be able to run anything.
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("default-src 'none'; style-src 'unsafe-inline'; sandbox"),
    );
    if https {
        headers.insert(header::STRICT_TRANSPORT_SECURITY, HSTS);
    }
}

fn policy(needs: &Needs) -> String {
    let mut policy = String::from(
        "default-src 'none'; base-uri 'none'; frame-ancestors 'none'; style-src 'self'; \
         font-src 'self'; img-src 'self'",
    );
    let inline = |url: &str| url.starts_with("data:image/").then(|| "data:".to_owned());
    let picture = needs.picture.iter();
    let picture = picture.filter_map(|url| origin(url).or_else(|| inline(url)));
    let fetched = needs.fetched.iter().filter_map(|url| source(url));
    add_sources(&mut policy, picture.chain(fetched).collect());
    if !needs.framed.is_empty() {
        policy.push_str("; frame-src");
        let framed = needs.framed.iter().filter_map(|url| source(url));
        add_sources(&mut policy, framed.collect());
    }
    if needs.script {
        policy.push_str("; script-src 'self'");
    }
    if !needs.leads_anywhere {
        policy.push_str("; form-action 'self'");
    }
    policy
}

fn add_sources(policy: &mut String, sources: BTreeSet<String>) {
    if sources.len() > ORIGINS_MAX {
        policy.push_str(" https: http:");
        return;
    }
    for source in sources {
        policy.push(' ');
        policy.push_str(&source);
    }
}

/// Whether a browser can load a URL as a picture in a page.
pub fn is_fetchable(url: &str) -> bool {
    source(url).is_some()
}

/// The entry that allows a browser to load an http(s) URL: its origin, or only its scheme if a policy cannot contain
/// the origin, such as an address in brackets or a name outside ASCII.
fn source(url: &str) -> Option<String> {
    let scheme = Url::parse_web(url)?.scheme().to_ascii_lowercase();
    Some(origin(url).unwrap_or_else(|| format!("{scheme}:")))
}

/// Scheme, host and port of an http(s) URL, if a policy can contain them.
fn origin(url: &str) -> Option<String> {
    let url = Url::parse_web(url)?;
    let (scheme, host) = (url.scheme().to_ascii_lowercase(), url.authority());
    let valid = host
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':'));
    valid.then(|| format!("{scheme}://{host}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy_of(picture: Option<&str>) -> String {
        policy(&Needs {
            picture: picture.map(Into::into),
            ..Needs::default()
        })
    }

    #[test]
    fn only_a_page_that_leads_nowhere_restricts_forms() {
        assert!(policy_of(None).ends_with("form-action 'self'"));
        let leading = policy(&Needs {
            leads_anywhere: true,
            ..Needs::default()
        });
        assert!(!leading.contains("form-action"), "{leading}");
    }

    #[test]
    fn nothing_can_be_injected_into_the_policy() {
        for bad in ["x; script-src *://a", "a b://c", "\u{e9}://x", "://"] {
            let with = policy_of(Some(bad));
            assert!(!with.contains('*') && !with.contains("a b"), "{with}");
        }
        let picture = policy_of(Some("https://img.edu:8443/a.png; x"));
        assert!(
            picture.contains("img-src 'self' https://img.edu:8443;"),
            "{picture}"
        );
        let bad = policy_of(Some("https://img.edu;script-src/"));
        assert!(bad.contains("img-src 'self';"), "{bad}");
    }

    #[test]
    fn what_a_page_fetches_is_named_by_origin_and_many_by_scheme() {
        let fetching = |count: usize| {
            let urls = (0..count).map(|n| format!("https://app{}.edu/out?x={n}", n % 30));
            policy(&Needs {
                fetched: urls.chain(["x; y".to_owned()]).collect(),
                ..Needs::default()
            })
        };
        let two = fetching(2);
        assert!(
            two.contains("img-src 'self' https://app0.edu https://app1.edu; form-action"),
            "{two}"
        );
        for (url, source) in [
            ("https://my_app.edu:8443/out", "https://my_app.edu:8443"),
            ("https://[::1]:8443/out", "https:"),
            ("http://b\u{fc}cher.example/out", "http:"),
            ("https://a.edu;script-src */", "https:"),
        ] {
            assert!(is_fetchable(url), "{url}");
            let policy = policy(&Needs {
                fetched: vec![url.to_owned()],
                ..Needs::default()
            });
            let expected = format!("img-src 'self' {source}; form-action");
            assert!(policy.contains(&expected), "{url}: {policy}");
        }
        for url in ["app://phone/out", "https:///out", "x"] {
            assert!(!is_fetchable(url), "{url}");
        }
        let many = fetching(200);
        assert!(
            many.contains("img-src 'self' https: http:;") && many.len() < 300,
            "{many}"
        );
    }

    #[test]
    fn pages_are_strict_and_never_kept() {
        let mut headers = HeaderMap::new();
        of_page(&mut headers, &Needs::default(), true);
        let get = |name: &str| headers[name].to_str().unwrap().to_owned();
        assert!(get("content-security-policy").starts_with("default-src 'none'"));
        assert!(get("content-security-policy").contains("frame-ancestors 'none'"));
        assert_eq!(get("cache-control"), "no-store");
        assert_eq!(get("x-content-type-options"), "nosniff");
        assert!(headers.contains_key("strict-transport-security"));
        let mut plain = HeaderMap::new();
        of_page(&mut plain, &Needs::default(), false);
        assert!(!plain.contains_key("strict-transport-security"));
    }
}
