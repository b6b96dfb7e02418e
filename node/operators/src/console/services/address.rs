//! Converts a URL that an operator enters to a pattern that matches all pages below it.

use castor_services::base_url::{METACHARACTERS, SUBPATH_SUFFIX};
use castor_services::service_url::ServiceUrl;
use castor_url::Url;

/// Converts a URL to a pattern, and returns a pattern unchanged. Returns `None` for any other
/// input.
pub(super) fn to_service_pattern(input: &str) -> Option<String> {
    if input.contains(['^', '$', '\\', '*', '(', '[', '{', '|']) {
        return Some(input.to_owned());
    }
    let address = if input.contains("://") {
        input.to_owned()
    } else {
        format!("https://{input}")
    };
    if address.contains(char::is_whitespace) {
        return None;
    }
    let url = ServiceUrl::parse(&address).ok()?;
    let normalized = url.normalized().unwrap_or(address);
    // Other schemes need a pattern.
    let url = Url::parse_web(&normalized)?;
    let address = url.raw_origin() + url.path().trim_end_matches('/');
    let mut pattern = "^".to_owned();
    for c in address.chars() {
        if METACHARACTERS.contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    Some(pattern + SUBPATH_SUFFIX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_services::base_url::extract_base_url;
    use castor_services::pattern::{MatchMode, Pattern};

    #[test]
    fn url_becomes_pattern_for_its_pages_only() {
        for (input, inside, outside) in [
            (
                "wiki.example.org",
                "https://wiki.example.org",
                "https://wiki.example.org.evil.example/",
            ),
            (
                "https://Wiki.example.org:443/",
                "https://wiki.example.org/a?b=c",
                "https://wikixexample.org/",
            ),
            (
                "http://a.example:8080/app/?x=1#y",
                "http://a.example:8080/app?z",
                "http://a.example:8080/apple",
            ),
            (
                "https://a.example/login.php",
                "https://a.example/login.php?x",
                "https://a.example/loginxphp",
            ),
        ] {
            let pattern = to_service_pattern(input).unwrap();
            let compiled = Pattern::compile(&pattern, MatchMode::Full, true).unwrap();
            assert_eq!(compiled.matches(inside), Ok(true), "{pattern}");
            assert_eq!(compiled.matches(outside), Ok(false), "{pattern}");
            assert!(compiled.is_single_host() && compiled.pins_host(inside));
            let address = extract_base_url(&pattern).unwrap();
            assert_eq!(to_service_pattern(&address), Some(pattern));
        }
    }

    #[test]
    fn pattern_is_kept_unchanged() {
        for pattern in ["^https://.*\\.example\\.org/.*", "https://a.example/(x|y)"] {
            assert_eq!(to_service_pattern(pattern).as_deref(), Some(pattern));
            assert_eq!(extract_base_url(pattern), None);
        }
        let address = extract_base_url("^https://wiki\\.example\\.org/.*");
        assert_eq!(address.as_deref(), Some("https://wiki.example.org"));
    }

    #[test]
    fn invalid_url_is_rejected() {
        for input in [
            "",
            "the wiki",
            "javascript://x",
            "ftp://x",
            "https://",
            "https:///x",
        ] {
            assert_eq!(to_service_pattern(input), None, "{input}");
        }
    }
}
