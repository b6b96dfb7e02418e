//! Decides whether a service may obtain proxy tickets, and at which callback URLs it may receive a
//! PGT.

use super::pattern::Pattern;

/// The `proxyPolicy` of a definition.
#[derive(Debug, Clone, Default)]
pub enum ProxyPolicy {
    /// The service may not proxy.
    #[default]
    Refuse,
    /// Allows callback URLs in which the pattern is found, ignoring case.
    Pattern(Pattern),
    /// Allows exactly this callback URL.
    Exact(String),
}

impl ProxyPolicy {
    /// Returns whether the service may proxy at all.
    pub fn may_proxy(&self) -> bool {
        !matches!(self, Self::Refuse)
    }

    /// Returns whether a PGT may be sent to a callback URL. An undecidable match is a refusal.
    ///
    /// # Security
    /// Only the text of the URL is checked. The caller must check TLS, redirects and private
    /// addresses.
    pub fn allows(&self, callback_url: &str) -> bool {
        match self {
            Self::Refuse => false,
            Self::Pattern(pattern) => pattern.matches(callback_url) == Ok(true),
            Self::Exact(url) => url == callback_url,
        }
    }

    /// Returns whether the policy allows a callback URL and spells out its host.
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
        let callback_url = "https://app.edu/pgt";
        for (policy, url, allowed) in [
            ("RefuseRegisteredServiceProxyPolicy\"", callback_url, false),
            (
                "Regex\", \"pattern\": \"^https://APP\\\\.edu/pgt$\"",
                callback_url,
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
            ("Regex\", \"useServiceId\": true", callback_url, true),
            ("Regex\", \"useServiceId\": true", "https://b.edu/", false),
            (
                "Regex\", \"pattern\": \"https://app.edu/pgt\", \"exactMatch\": true",
                callback_url,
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
        let restful_policy =
            "\"proxyPolicy\": {\"@class\": \"PRestfulRegisteredServiceProxyPolicy\"}";
        assert!(parse_with(restful_policy).0.is_none());
    }
}
