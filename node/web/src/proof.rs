//! Proves that a form is Castor's own, for older browsers that only name the host of the form, behind a proxy that does
//! not pass on the requested host.
//!
//! Such a browser gets a cookie together with the page, which contains a digest of the form. Another site can send a
//! form to Castor, but it cannot read Castor's form or set a cookie for this host. If two pages are open, the newer one
//! works. The other is shown again, with a cookie of its own.

use http::{HeaderMap, HeaderValue, header};

use super::{cookies, origin};

/// Browsers accept this prefix only over HTTPS, and only from this very host.
const COOKIE_NAME: &str = "__Host-CASFORM";
/// Length of the digest in the cookie, in characters.
const DIGEST_CHARS: usize = 32;

/// Whether a browser may need the cookie, because it does not say whether a form comes from the same site. Programs do
/// not need it, unless their form was `refused`.
pub fn may_need_cookie(headers: &HeaderMap, was_refused: bool) -> bool {
    let agent = headers.get(header::USER_AGENT).map(HeaderValue::as_bytes);
    let is_browser = agent.is_some_and(|agent| agent.starts_with(b"Mozilla/"));
    !headers.contains_key(origin::SEC_FETCH_SITE) && (was_refused || is_browser)
}

/// The cookie for a page with this value in its hidden field `execution`.
pub fn cookie(execution: &str) -> Option<HeaderValue> {
    let text = format!(
        "{COOKIE_NAME}={}; Path=/; Secure; HttpOnly; SameSite=Lax",
        digest(execution)
    );
    HeaderValue::try_from(text).ok()
}

/// Whether the cookies in a request confirm its form.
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
