//! Checks that hostile XML is rejected with little memory and time, both at one megabyte and at the
//! parser's size limit.

use std::time::Duration;

use castor_saml::metadata::{self, TrustPolicy};
use castor_saml::xml::{XmlLimits, parse};
use castor_services::json::MAX_DEFINITION_BYTES;
use castor_services::uploaded;
use castor_util::clock::thread_cpu_time;
use jiff::Timestamp;

use super::targets::with_memory_limit;

const MAX_MEMORY_BYTES: usize = 10 << 20;
/// An unoptimized build takes ten times as long, or twenty times on a slow machine.
const MAX_CPU_TIME: Duration =
    Duration::from_millis(if cfg!(debug_assertions) { 1000 } else { 50 });

/// Returns labeled documents of `length` bytes.
fn hostile_documents(length: usize) -> Vec<(&'static str, String)> {
    let repeat = |prefix: &str, fragment: &dyn Fn(usize) -> String| {
        let mut text = prefix.to_owned();
        let mut parts = (0..).map(fragment);
        while text.len() < length {
            text.extend(parts.next());
        }
        // The text is ASCII, so it can be cut anywhere.
        text.truncate(length);
        text
    };
    vec![
        ("depth", repeat("", &|_| "<a>".to_owned())),
        ("elements", repeat("<a>", &|_| "<b/>".to_owned())),
        ("texts", repeat("<a>", &|_| "<b/>x".to_owned())),
        ("attributes", repeat("<a", &|n| format!(" a{n}=''"))),
        ("namespaces", repeat("<a", &|n| format!(" xmlns:a{n}='u'"))),
        ("references", repeat("<a>", &|_| "&amp;".to_owned())),
        ("comments", repeat("<a>", &|_| "<!---->".to_owned())),
        (
            "entities",
            repeat("<!DOCTYPE a [", &|n| format!("<!ENTITY a{n} '&a;&a;'>")),
        ),
        ("an open tag", repeat("<a b='", &|_| "x".to_owned())),
    ]
}

pub(super) fn assert_rejected_cheaply() {
    let assert_rejected = |label: &str, is_rejected: &dyn Fn() -> bool| {
        let started_at = thread_cpu_time();
        assert!(
            with_memory_limit(MAX_MEMORY_BYTES, is_rejected),
            "{label} is accepted"
        );
        let elapsed = thread_cpu_time().saturating_sub(started_at);
        assert!(elapsed < MAX_CPU_TIME, "{label} takes {elapsed:?}");
    };
    for length in [1 << 20, XmlLimits::MESSAGE.max_bytes] {
        for (label, text) in hostile_documents(length) {
            assert_rejected(label, &|| {
                parse(text.as_bytes(), &XmlLimits::MESSAGE).is_err()
            });
        }
    }
    let trust = TrustPolicy {
        now: Timestamp::UNIX_EPOCH,
        certificates: None,
        max_validity: None,
        previous: None,
        ignore_expiry: false,
    };
    for (label, text) in hostile_documents(1 << 20) {
        assert_rejected(label, &|| {
            metadata::parse_metadata(text.as_bytes(), &trust, |_| true).is_err()
        });
    }
    for length in [1 << 20, MAX_DEFINITION_BYTES] {
        for (label, text) in hostile_documents(length) {
            assert_rejected(label, &|| {
                uploaded::parse(&text, Timestamp::UNIX_EPOCH).is_err()
            });
        }
    }
}
