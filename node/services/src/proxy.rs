//! Decides whether an application may obtain proxy tickets, and to which URL its proxy-granting
//! ticket may go.

use super::pattern::Pattern;

/// An application's right to proxy.
#[derive(Debug, Clone, Default)]
pub enum ProxyPolicy {
    /// It has none.
    #[default]
    Refuse,
    /// For callback URLs that contain a match of the pattern, in upper or lower case.
    Pattern(Pattern),
    /// Only for this callback URL, byte by byte.
    Exact(String),
}

impl ProxyPolicy {
    /// Whether the application may proxy at all.
    pub fn may_proxy(&self) -> bool {
        !matches!(self, Self::Refuse)
    }

    /// Whether a proxy-granting ticket may be sent to a callback URL. A pattern that cannot be
    /// decided within its limits allows nothing.
    ///
    /// # Security
    /// Says what the definition's author allowed and nothing of where the URL leads: TLS, redirects
    /// and private addresses are the caller's to check.
    pub fn allows(&self, callback_url: &str) -> bool {
        match self {
            Self::Refuse => false,
            Self::Pattern(pattern) => pattern.matches(callback_url) == Ok(true),
            Self::Exact(url) => url == callback_url,
        }
    }

    /// Whether it allows a callback URL and names its host.
    pub fn pins_host(&self, callback_url: &str) -> bool {
        self.allows(callback_url)
            && match self {
                Self::Pattern(pattern) => pattern.pins_host(callback_url),
                Self::Exact(_) => true,
                Self::Refuse => false,
            }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{parse_with, valid_service};

    #[test]
    fn policy_restricts_callback_urls() {
        let pgt = "https://app.edu/pgt";
        for (policy, url, allowed) in [
            ("RefuseRegisteredServiceProxyPolicy\"", pgt, false),
            (
                "Regex\", \"pattern\": \"^https://APP\\\\.edu/pgt$\"",
                pgt,
                true,
            ),
            (
                "Regex\", \"pattern\": \"^https://app\\\\.edu/pgt$\"",
                "https://app.edu/pgt2",
                false,
            ),
            (
                "Regex\", \"pattern\": \"^https://app\"",
                "https://app.evil/pgt",
                true,
            ),
            ("Regex\", \"useServiceId\": true", pgt, true),
            ("Regex\", \"useServiceId\": true", "https://b.edu/", false),
            (
                "Regex\", \"pattern\": \"https://app.edu/pgt\", \"exactMatch\": true",
                pgt,
                true,
            ),
            (
                "Regex\", \"pattern\": \"https://app.edu/pgt\", \"exactMatch\": true",
                "https://APP.edu/pgt",
                false,
            ),
        ] {
            let policy = policy.replace("Regex", "RegexMatchingRegisteredServiceProxyPolicy");
            let service = valid_service(&format!("\"proxyPolicy\": {{\"@class\": \"P{policy}}}"));
            assert_eq!(service.proxy.allows(url), allowed, "{policy} {url}");
            let refuses = policy.starts_with("Refuse");
            assert_eq!(service.proxy.may_proxy(), !refuses, "{policy}");
        }
        assert!(!valid_service("\"tags\": []").proxy.may_proxy());
        let unanchored = "\"proxyPolicy\": {\"@class\": \
            \"PRegexMatchingRegisteredServiceProxyPolicy\", \"pattern\": \"app\"}";
        let warnings = parse_with(unanchored).1.warnings;
        assert!(
            warnings.iter().any(|w| w.key == "proxyPolicy.pattern"),
            "{warnings:?}"
        );
        let rest = "\"proxyPolicy\": {\"@class\": \"PRestfulRegisteredServiceProxyPolicy\"}";
        assert!(parse_with(rest).0.is_none());
    }
}
