//! Compares URLs as browsers do.

use castor_url::Url;

/// Returns whether two URLs are equivalent, ignoring the case of the host and a default port.
///
/// Paths must be equal. A URL with a user name equals only itself.
#[must_use]
pub fn is_same_url(a: &str, b: &str) -> bool {
    a == b || normalize(a).is_some_and(|a| normalize(b) == Some(a))
}

/// Returns the origin of a web URL, and the part after the first slash.
fn normalize(url: &str) -> Option<(String, &str)> {
    let url = Url::parse_web(url.trim()).filter(|url| url.user_info().is_none())?;
    Some((
        url.origin()?,
        url.rest().strip_prefix('/').unwrap_or(url.rest()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_case_and_default_port_are_ignored() {
        let url = "https://wiki.example.edu/saml/acs";
        for same in [
            "https://WIKI.example.edu/saml/acs",
            "HTTPS://wiki.example.edu:443/saml/acs",
        ] {
            assert!(is_same_url(same, url) && is_same_url(url, same), "{same}");
        }
        assert!(is_same_url("http://a.edu:80", "http://A.edu/"));
        for other in [
            "http://wiki.example.edu/saml/acs",
            "https://wiki.example.edu:80/saml/acs",
            "https://wiki.example.edu:8443/saml/acs",
            "https://wiki.example.edu/SAML/acs",
            "https://wiki.example.edu/saml/acs/",
            "https://wiki.example.edu/saml/acs?x",
            "https://wiki.example.edu.evil.example/saml/acs",
            "https://wiki.example.edu@evil.example/saml/acs",
            "https://x@wiki.example.edu/saml/acs",
            "https://wiki.example.edu\\/saml/acs",
            "/saml/acs",
            "",
        ] {
            assert!(!is_same_url(other, url), "{other}");
        }
        assert!(!is_same_url("urn:a", "urn:A") && is_same_url("urn:a", "urn:a"));
    }
}
