//! A cookie that proves the origin of a form. It is needed for older browsers without
//! `Sec-Fetch-Site`, behind a proxy that does not forward the requested host.
//!
//! Such a browser receives a cookie with a digest of the form. Another site can post a form to
//! Castor, but it can neither read Castor's form nor set a cookie for this host. If two pages are
//! open, the newer one works, and the other is displayed again with a new cookie.

use http::{HeaderMap, HeaderValue, header};

use super::{cookies, origin};

/// Browsers accept this prefix only over HTTPS, and only from exactly this host.
const COOKIE_NAME: &str = "__Host-CASFORM";
/// Length of the digest in the cookie, in characters.
const DIGEST_CHARS: usize = 32;

/// Returns whether the client may need the cookie, because it sends no `Sec-Fetch-Site`. A client
/// other than a browser gets it only after its form was refused.
pub fn may_need_cookie(headers: &HeaderMap, was_refused: bool) -> bool {
    let agent = headers.get(header::USER_AGENT).map(HeaderValue::as_bytes);
    let is_browser = agent.is_some_and(|agent| agent.starts_with(b"Mozilla/"));
    !headers.contains_key(origin::SEC_FETCH_SITE) && (was_refused || is_browser)
}

/// Builds the cookie for a form with this value of `execution`.
pub fn cookie(execution: &str) -> Option<HeaderValue> {
    let text = format!(
        "{COOKIE_NAME}={}; Path=/; Secure; HttpOnly; SameSite=Lax",
        digest(execution)
    );
    HeaderValue::try_from(text).ok()
}

/// Returns whether the request has the cookie that matches its form.
pub fn verify(headers: &HeaderMap, execution: &str) -> bool {
    let digest = digest(execution);
    !headers.contains_key(origin::SEC_FETCH_SITE)
        && cookies::values(headers, COOKIE_NAME).any(|value| value == digest)
}

fn digest(execution: &str) -> String {
    let mut digest = blake3::hash(execution.as_bytes()).to_hex().to_string();
    digest.truncate(DIGEST_CHARS);
    digest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookie_matches_only_its_form() {
        let set = cookie("form").unwrap();
        let (pair, attributes) = set.to_str().unwrap().split_once(';').unwrap();
        assert_eq!(attributes, " Path=/; Secure; HttpOnly; SameSite=Lax");
        let mut headers = HeaderMap::new();
        headers.insert(header::COOKIE, format!("a=b; {pair}").parse().unwrap());
        assert!(verify(&headers, "form") && !verify(&headers, "another") && !verify(&headers, ""));
        // `Sec-Fetch-Site` takes precedence.
        headers.insert(
            origin::SEC_FETCH_SITE,
            HeaderValue::from_static("cross-site"),
        );
        assert!(!verify(&headers, "form"));
    }
}
