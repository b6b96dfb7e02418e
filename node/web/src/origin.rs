//! Checks that a login form comes from Castor's own page.
//!
//! This prevents login CSRF, in which a page of another site logs the browser in as another user.
//! Browsers name the origin of a form in `Sec-Fetch-Site`, `Origin` or `Referer`; the first of
//! these headers that is present decides. A request without any of them is accepted, because it
//! comes from a script: browsers always send one with a form from another site. With `Origin:
//! null`, `Referer` decides, and without it the form is refused.
//!
//! A proxy may replace the host that the browser requested. If it sends the original in
//! `X-Forwarded-Host`, that host is accepted as well, even from an untrusted proxy, because no page
//! can add this header to a form. If it does not, [`super::proof`] is the fallback.
//!
//! If users connect over HTTPS, a page of the same host over HTTP is treated as another site,
//! because an attacker in the network can change it.

use http::{HeaderMap, header};

use super::client_ip;
use castor_url::Url;

/// The header in which browsers report whether a request is cross-site.
pub const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// The origin of a form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FormOrigin {
    /// From Castor's own page, initiated by the user, or not from a browser.
    Own,
    /// From another site.
    Foreign,
}

/// Checks the origin of a form. `public_host` is the configured host that users reach over HTTPS.
/// `https` is true if this request is known to have used HTTPS. Not every proxy reports this, so a
/// form from a host other than the public one may have come over HTTP.
pub fn check_form(headers: &HeaderMap, public_host: Option<&str>, https: bool) -> FormOrigin {
    if let Some(site) = header_text(headers, SEC_FETCH_SITE) {
        return match site {
            "same-origin" | "none" => FormOrigin::Own,
            _ => FormOrigin::Foreign,
        };
    }
    let Some(claimed) = claimed_origin(headers) else {
        return FormOrigin::Own;
    };
    let requested = client_ip::host(headers);
    let forwarded = header_text(headers, "x-forwarded-host").unwrap_or_default();
    let mut forwarded = forwarded.split(',').map(str::trim);
    let is_same_origin = scheme_and_host(claimed).is_some_and(|(scheme, host)| {
        let is_own_host = [public_host, requested.as_deref()].contains(&Some(&host))
            || forwarded.any(|other| strip_default_port(scheme, other).eq_ignore_ascii_case(&host));
        is_own_host && (scheme == "https" || !(https || Some(&*host) == public_host))
    });
    if is_same_origin {
        FormOrigin::Own
    } else {
        FormOrigin::Foreign
    }
}

/// Returns the host that the browser reports as the origin of the form.
pub fn claimed_host(headers: &HeaderMap) -> Option<String> {
    Some(scheme_and_host(claimed_origin(headers)?)?.1)
}

/// Returns whether the form comes from a page over HTTP, which an attacker in the network can
/// change.
pub fn is_insecure(headers: &HeaderMap) -> bool {
    claimed_origin(headers).is_some_and(|claimed| claimed.starts_with("http:"))
}

fn claimed_origin(headers: &HeaderMap) -> Option<&str> {
    let origin = header_text(headers, header::ORIGIN.as_str());
    let referer = header_text(headers, header::REFERER.as_str());
    origin
        .filter(|origin| *origin != "null")
        .or(referer)
        .or(origin)
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|v| v.to_str().unwrap_or("?"))
}

/// Returns the scheme of a URL, and its host in lower case with any non-default port.
fn scheme_and_host(url: &str) -> Option<(&str, String)> {
    let url = Url::parse_web(url)?;
    let host = strip_default_port(url.scheme(), url.authority()).to_ascii_lowercase();
    (!host.is_empty()).then_some((url.scheme(), host))
}

fn strip_default_port<'a>(scheme: &str, host: &'a str) -> &'a str {
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    host.strip_suffix(default_port).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(https: bool, pairs: &[(&'static str, &str)]) -> FormOrigin {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(*name, value.parse().unwrap());
        }
        check_form(&headers, Some("sso.example.edu"), https)
    }

    #[test]
    fn origin_is_derived_from_headers() {
        let host = ("host", "127.0.0.1:8443");
        for (headers, expected) in [
            (vec![host], FormOrigin::Own),
            (
                vec![host, ("sec-fetch-site", "same-origin")],
                FormOrigin::Own,
            ),
            (vec![host, ("sec-fetch-site", "none")], FormOrigin::Own),
            (
                vec![host, ("sec-fetch-site", "same-site")],
                FormOrigin::Foreign,
            ),
            (
                vec![host, ("sec-fetch-site", "cross-site")],
                FormOrigin::Foreign,
            ),
            (
                vec![host, ("origin", "https://127.0.0.1:8443")],
                FormOrigin::Own,
            ),
            (
                vec![host, ("origin", "https://SSO.example.edu:443")],
                FormOrigin::Own,
            ),
            (
                vec![host, ("origin", "https://evil.example")],
                FormOrigin::Foreign,
            ),
            (
                vec![host, ("origin", "https://sso.example.edu.evil")],
                FormOrigin::Foreign,
            ),
            (vec![host, ("origin", "null")], FormOrigin::Foreign),
            (
                vec![
                    host,
                    ("origin", "null"),
                    ("referer", "https://sso.example.edu/cas/login"),
                ],
                FormOrigin::Own,
            ),
            (
                vec![
                    host,
                    ("origin", "null"),
                    ("referer", "https://evil.example/"),
                ],
                FormOrigin::Foreign,
            ),
            (
                vec![
                    host,
                    ("x-forwarded-host", "Login.example.edu:443, 10.0.0.1"),
                    ("origin", "https://login.example.edu"),
                ],
                FormOrigin::Own,
            ),
            (
                vec![
                    host,
                    ("x-forwarded-host", "login.example.edu"),
                    ("origin", "https://evil.example"),
                ],
                FormOrigin::Foreign,
            ),
            (
                vec![host, ("referer", "https://sso.example.edu/cas/login?x")],
                FormOrigin::Own,
            ),
            (
                vec![host, ("referer", "https://evil.example/")],
                FormOrigin::Foreign,
            ),
            (
                vec![
                    host,
                    ("sec-fetch-site", "cross-site"),
                    ("origin", "https://sso.example.edu"),
                ],
                FormOrigin::Foreign,
            ),
        ] {
            for https in [true, false] {
                assert_eq!(check(https, &headers), expected, "{headers:?}");
            }
        }
    }

    #[test]
    fn same_host_over_http_is_foreign() {
        let (node, public) = (("host", "127.0.0.1:8501"), ("host", "sso.example.edu"));
        let direct = "http://127.0.0.1:8501";
        for (https, headers, expected) in [
            (
                false,
                [public, ("origin", "http://sso.example.edu")],
                FormOrigin::Foreign,
            ),
            (
                true,
                [public, ("origin", "http://sso.example.edu")],
                FormOrigin::Foreign,
            ),
            (
                false,
                [public, ("referer", "http://sso.example.edu:80/x")],
                FormOrigin::Foreign,
            ),
            (
                false,
                [node, ("origin", "http://sso.example.edu")],
                FormOrigin::Foreign,
            ),
            (true, [node, ("origin", direct)], FormOrigin::Foreign),
            (false, [node, ("origin", direct)], FormOrigin::Own),
            (
                false,
                [node, ("origin", "https://127.0.0.1:8501")],
                FormOrigin::Own,
            ),
            (
                false,
                [public, ("origin", "https://sso.example.edu")],
                FormOrigin::Own,
            ),
            (
                true,
                [public, ("sec-fetch-site", "same-origin")],
                FormOrigin::Own,
            ),
        ] {
            assert_eq!(check(https, &headers), expected, "{https} {headers:?}");
        }
    }
}
