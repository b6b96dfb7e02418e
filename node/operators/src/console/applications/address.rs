//! An address as people type it, and the pattern for all its pages.

use castor_services::address::{REST, SPECIAL};
use castor_services::service_url::ServiceUrl;
use castor_url::Url;

/// The pattern for what somebody typed: an address, or a pattern already. `None` if it is neither.
pub(super) fn pattern_of(typed: &str) -> Option<String> {
    if typed.contains(['^', '$', '\\', '*', '(', '[', '{', '|']) {
        return Some(typed.to_owned());
    }
    let address = match typed.contains("://") {
        true => typed.to_owned(),
        false => format!("https://{typed}"),
    };
    if address.contains(char::is_whitespace) {
        return None;
    }
    let url = ServiceUrl::parse(&address).ok()?;
    let plain = url.plain().unwrap_or(address);
    // Other schemes need a pattern.
    let url = Url::parse_web(&plain)?;
    let address = url.root() + url.path().trim_end_matches('/');
    let mut pattern = "^".to_owned();
    for c in address.chars() {
        if SPECIAL.contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    Some(pattern + REST)
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_services::address::address_of;
    use castor_services::pattern::{Extent, Pattern};

    #[test]
    fn an_address_becomes_a_pattern_for_its_pages_and_nothing_else() {
        for (typed, inside, outside) in [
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
            let pattern = pattern_of(typed).unwrap();
            let compiled = Pattern::compile(&pattern, Extent::Full, true).unwrap();
            assert_eq!(compiled.matches(inside), Ok(true), "{pattern}");
            assert_eq!(compiled.matches(outside), Ok(false), "{pattern}");
            assert!(compiled.has_one_host() && compiled.names_host(inside));
            let address = address_of(&pattern).unwrap();
            assert_eq!(pattern_of(&address), Some(pattern));
        }
    }

    #[test]
    fn a_pattern_stays_as_it_is() {
        for pattern in ["^https://.*\\.example\\.org/.*", "https://a.example/(x|y)"] {
            assert_eq!(pattern_of(pattern).as_deref(), Some(pattern));
            assert_eq!(address_of(pattern), None);
        }
        let known = address_of("^https://wiki\\.example\\.org/.*");
        assert_eq!(known.as_deref(), Some("https://wiki.example.org"));
    }

    #[test]
    fn what_is_no_address_is_refused() {
        for typed in [
            "",
            "the wiki",
            "javascript://x",
            "ftp://x",
            "https://",
            "https:///x",
        ] {
            assert_eq!(pattern_of(typed), None, "{typed}");
        }
    }
}
