//! Checks that a login form comes from Castor's own page.
//!
//! This prevents login CSRF, in which a page of another site signs the browser in as another user. Browsers name the
//! origin of a form in `Sec-Fetch-Site`, `Origin` or `Referer`; the first of these headers that is present decides. A
//! request without any of them is accepted, because it comes from a script: browsers always send one with a form from
//! another site. `Origin: null` says nothing. Then `Referer` decides, and without it the form is refused.
//!
//! A proxy may replace the host that the browser requested. If it sends the original in `X-Forwarded-Host`, that host
//! is accepted as well, even from an untrusted proxy, because no page can add this header to a form. If it does not,
//! [`super::proof`] helps.
//!
//! If people come over HTTPS, a page of the same host over HTTP counts as another site, because an attacker in the
//! network can change it.

use http::{HeaderMap, header};

use super::client_ip;
use castor_url::Url;

/// Header in which browsers say whether a form comes from the same site.
pub const SITE: &str = "sec-fetch-site";

/// The origin of a form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// From Castor's own page, entered by the person, or not from a browser.
    Own,
    /// From another site.
    Foreign,
}

/// Checks the origin of a form. `public_host` is the configured host that people see over HTTPS. `https` tells whether
/// this request came over HTTPS, as far as is known. Not every proxy reports this, so a form from another host than the
/// public one may have come over HTTP.
pub fn of_form(headers: &HeaderMap, public_host: Option<&str>, https: bool) -> Origin {
    if let Some(site) = text(headers, SITE) {
        return match site {
            "same-origin" | "none" => Origin::Own,
            _ => Origin::Foreign,
        };
    }
    let Some(claimed) = claimed(headers) else {
        return Origin::Own;
    };
    let requested = client_ip::host(headers);
    let forwarded = text(headers, "x-forwarded-host").unwrap_or_default();
    let mut forwarded = forwarded.split(',').map(str::trim);
    let same = place_of(claimed).is_some_and(|(scheme, host)| {
        let is_ours = [public_host, requested.as_deref()].contains(&Some(&host))
            || forwarded.any(|other| without_port(scheme, other).eq_ignore_ascii_case(&host));
        is_ours && (scheme == "https" || !(https || Some(&*host) == public_host))
    });
    if same { Origin::Own } else { Origin::Foreign }
}

/// The host that the browser names as the origin of the form.
pub fn from(headers: &HeaderMap) -> Option<String> {
    Some(place_of(claimed(headers)?)?.1)
}

/// Whether the form comes from a page over HTTP, which an attacker in the network can change.
pub fn is_open(headers: &HeaderMap) -> bool {
    claimed(headers).is_some_and(|claimed| claimed.starts_with("http:"))
}

/// The origin that the browser names.
fn claimed(headers: &HeaderMap) -> Option<&str> {
    let origin = text(headers, header::ORIGIN.as_str());
    let referer = text(headers, header::REFERER.as_str());
    origin
        .filter(|origin| *origin != "null")
        .or(referer)
        .or(origin)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|v| v.to_str().unwrap_or("?"))
}

/// The scheme of a URL, and its host and port in lower case; without the port if it is the default one.
fn place_of(url: &str) -> Option<(&str, String)> {
    let url = Url::parse_web(url)?;
    let host = without_port(url.scheme(), url.authority()).to_ascii_lowercase();
    (!host.is_empty()).then_some((url.scheme(), host))
}

fn without_port<'a>(scheme: &str, host: &'a str) -> &'a str {
    let own_port = if scheme == "https" { ":443" } else { ":80" };
    host.strip_suffix(own_port).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(https: bool, pairs: &[(&'static str, &str)]) -> Origin {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(*name, value.parse().unwrap());
        }
        of_form(&headers, Some("sso.example.edu"), https)
    }

    #[test]
    fn where_forms_come_from() {
        let host = ("host", "127.0.0.1:8443");
        for (headers, expected) in [
            (vec![host], Origin::Own),
            (vec![host, ("sec-fetch-site", "same-origin")], Origin::Own),
            (vec![host, ("sec-fetch-site", "none")], Origin::Own),
            (vec![host, ("sec-fetch-site", "same-site")], Origin::Foreign),
            (
                vec![host, ("sec-fetch-site", "cross-site")],
                Origin::Foreign,
            ),
            (
                vec![host, ("origin", "https://127.0.0.1:8443")],
                Origin::Own,
            ),
            (
                vec![host, ("origin", "https://SSO.example.edu:443")],
                Origin::Own,
            ),
            (
                vec![host, ("origin", "https://evil.example")],
                Origin::Foreign,
            ),
            (
                vec![host, ("origin", "https://sso.example.edu.evil")],
                Origin::Foreign,
            ),
            (vec![host, ("origin", "null")], Origin::Foreign),
            (
                vec![
                    host,
                    ("origin", "null"),
                    ("referer", "https://sso.example.edu/cas/login"),
                ],
                Origin::Own,
            ),
            (
                vec![
                    host,
                    ("origin", "null"),
                    ("referer", "https://evil.example/"),
                ],
                Origin::Foreign,
            ),
            (
                vec![
                    host,
                    ("x-forwarded-host", "Login.example.edu:443, 10.0.0.1"),
                    ("origin", "https://login.example.edu"),
                ],
                Origin::Own,
            ),
            (
                vec![
                    host,
                    ("x-forwarded-host", "login.example.edu"),
                    ("origin", "https://evil.example"),
                ],
                Origin::Foreign,
            ),
            (
                vec![host, ("referer", "https://sso.example.edu/cas/login?x")],
                Origin::Own,
            ),
            (
                vec![host, ("referer", "https://evil.example/")],
                Origin::Foreign,
            ),
            (
                vec![
                    host,
                    ("sec-fetch-site", "cross-site"),
                    ("origin", "https://sso.example.edu"),
                ],
                Origin::Foreign,
            ),
        ] {
            for https in [true, false] {
                assert_eq!(judge(https, &headers), expected, "{headers:?}");
            }
        }
    }

    #[test]
    fn the_same_host_over_http_is_another_site() {
        let (node, public) = (("host", "127.0.0.1:8501"), ("host", "sso.example.edu"));
        let straight = "http://127.0.0.1:8501";
        for (https, headers, expected) in [
            (
                false,
                [public, ("origin", "http://sso.example.edu")],
                Origin::Foreign,
            ),
            (
                true,
                [public, ("origin", "http://sso.example.edu")],
                Origin::Foreign,
            ),
            (
                false,
                [public, ("referer", "http://sso.example.edu:80/x")],
                Origin::Foreign,
            ),
            (
                false,
                [node, ("origin", "http://sso.example.edu")],
                Origin::Foreign,
            ),
            (true, [node, ("origin", straight)], Origin::Foreign),
            (false, [node, ("origin", straight)], Origin::Own),
            (
                false,
                [node, ("origin", "https://127.0.0.1:8501")],
                Origin::Own,
            ),
            (
                false,
                [public, ("origin", "https://sso.example.edu")],
                Origin::Own,
            ),
            (
                true,
                [public, ("sec-fetch-site", "same-origin")],
                Origin::Own,
            ),
        ] {
            assert_eq!(judge(https, &headers), expected, "{https} {headers:?}");
        }
    }
}
