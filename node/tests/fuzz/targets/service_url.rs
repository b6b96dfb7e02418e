//! Fuzzes the parsing and comparison of service URLs, and the redirects built from them.

use castor_proto::limits::MAX_SERVICE_URL_BYTES;
use castor_services::service_url::{ServiceUrl, is_same_service};

const TICKET: &str = "ST-1-abc";

/// The input is two URLs, one per line.
pub fn service_url(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let (first, second) = text.split_once('\n').unwrap_or((text, ""));
    let max_bytes = 64 * bytes.len() + 4_096;
    assert!(
        super::with_memory_limit(max_bytes, || is_same_service(first, first)),
        "{first:?}"
    );
    assert_eq!(
        is_same_service(first, second),
        is_same_service(second, first)
    );
    let Ok(url) = super::with_memory_limit(max_bytes, || ServiceUrl::parse(first)) else {
        return;
    };
    assert_eq!(url.as_str(), first);
    let plain = url.redirect();
    assert!(plain.len() <= MAX_SERVICE_URL_BYTES);
    let host = |url: &str| {
        let rest = url.split_once("://").expect("a scheme").1.to_owned();
        rest.split(['/', '?', '#', ';']).next().map(str::to_owned)
    };
    assert_eq!(
        host(&url.matchable()),
        host(first),
        "the matched URL must keep the host"
    );
    let matched = url.matchable();
    let (path, _) = matched.split_at(matched.find(['?', '#']).unwrap_or(matched.len()));
    let http = ["http://", "https://"].map(|scheme| path.get(..scheme.len()) == Some(scheme));
    let after = path.splitn(4, '/').nth(3).unwrap_or_default();
    let mut decoded = after.to_ascii_lowercase().replace('\\', "/");
    for (escape, character) in [("%2f", "/"), ("%5c", "/"), ("%3b", ";"), ("%2e", ".")] {
        decoded = decoded.replace(escape, character);
    }
    let is_dot_segment = |segment: &str| matches!(segment.split(';').next(), Some("." | ".."));
    assert!(
        !http.contains(&true) || !decoded.split('/').any(is_dot_segment),
        "the matched URL has a dot segment: {matched:?}"
    );
    let target = url.redirect_with_ticket(None, TICKET);
    for location in [&plain, &target] {
        assert!(
            http::HeaderValue::try_from(location.as_str()).is_ok(),
            "{location:?}"
        );
    }
    let (before, after) = target.split_once('#').unwrap_or((&target, ""));
    assert!(before.ends_with(&format!("ticket={TICKET}")), "{target}");
    assert!(plain.ends_with(after), "{target}");
}
