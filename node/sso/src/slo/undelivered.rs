//! Describes undelivered logout requests for the log and the audit log.

use super::recipients::{DeferredRecipient, LogoutRecipient};
use castor_services::url::{path_end, strip_jsessionid};
use castor_url::Url;

const MAX_FIELD_CHARS: usize = 160;

/// The maximum length of the list, excluding the count of omitted services. The audit log truncates
/// longer texts.
const MAX_LIST_BYTES: usize = 1_500;

/// A service that could not be notified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UndeliveredLogout {
    /// Name of its service definition.
    pub(super) name: String,
    /// The URL of the request, without query, fragment, session id and user name.
    pub(super) url: String,
    /// The result of the last attempt.
    pub(super) reason: String,
}

impl UndeliveredLogout {
    pub(super) fn from_recipient(recipient: &LogoutRecipient, reason: &str) -> Self {
        Self::new(&recipient.name, &recipient.url, reason)
    }

    pub(super) fn from_deferred(deferred: &DeferredRecipient) -> Self {
        Self::new(&deferred.name, &deferred.visit.1.url, &deferred.reason)
    }

    fn new(name: &str, url: &str, reason: &str) -> Self {
        Self {
            name: truncate(name),
            url: truncate(&redact_url(url)),
            reason: truncate(reason),
        }
    }

    pub(super) fn without_browser(recipient: &LogoutRecipient) -> Self {
        Self::from_recipient(recipient, "no browser fetches it")
    }
}

/// Formats the failures as one line.
pub(super) fn format_list(failures: &[UndeliveredLogout]) -> String {
    let mut text = String::new();
    for (index, failure) in failures.iter().enumerate() {
        let next = format!("{} at {} ({})", failure.name, failure.url, failure.reason);
        let separator = if text.is_empty() { "" } else { ", " };
        if text.len() + next.len() > MAX_LIST_BYTES {
            text.push_str(&format!("{separator}{} more", failures.len() - index));
            break;
        }
        text.push_str(separator);
        text.push_str(&next);
    }
    text
}

fn redact_url(url: &str) -> String {
    let url = strip_jsessionid(url);
    match Url::parse(&url) {
        Some(url) => url.raw_origin() + url.path(),
        None => url.get(..path_end(&url)).unwrap_or_default().to_owned(),
    }
}

fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_FIELD_CHARS) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_from_urls() {
        for (url, expected) in [
            ("https://a.edu/x?ticket=1#y", "https://a.edu/x"),
            ("https://a.edu/x;jsessionid=AB/y#z", "https://a.edu/x/y"),
            ("https://u:p@a.edu:8443/", "https://a.edu:8443/"),
            ("app://phone/@x", "app://phone/@x"),
            ("https://a.edu", "https://a.edu"),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }

    #[test]
    fn long_list_is_truncated_with_a_count() {
        let failure = UndeliveredLogout {
            name: truncate(&"é".repeat(500)),
            url: "https://a.edu/".to_owned(),
            reason: "timeout".to_owned(),
        };
        assert_eq!(failure.name.chars().count(), MAX_FIELD_CHARS + 1);
        let text = format_list(&vec![failure.clone(); 200]);
        assert!(text.len() < MAX_LIST_BYTES + 20, "{}", text.len());
        assert!(text.ends_with("(timeout), 196 more"), "{text}");
        assert!(format_list(&[failure]).ends_with("at https://a.edu/ (timeout)"));
        assert_eq!(format_list(&[]), "");
    }
}
