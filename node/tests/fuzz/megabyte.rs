//! A megabyte of hostile XML, and as much of it as is read at all, is refused with little memory and time.

use std::time::Duration;

use castor_saml::metadata::{self, Trust};
use castor_saml::xml::{Limits, read};
use castor_services::json::TEXT_MAX;
use castor_services::uploaded;
use castor_util::clock::thread_cpu;
use jiff::Timestamp;

use super::targets::within;

const MEMORY_MAX: usize = 10 << 20;
/// Without optimisation everything takes ten times as long, on a slow machine twenty times.
const TIME_MAX: Duration = Duration::from_millis(if cfg!(debug_assertions) { 1000 } else { 50 });

/// Texts of this length.
fn hostile(length: usize) -> Vec<(&'static str, String)> {
    let filled = |begin: &str, one: &dyn Fn(usize) -> String| {
        let mut text = begin.to_owned();
        let mut parts = (0..).map(one);
        while text.len() < length {
            text.extend(parts.next());
        }
        // All of it is ASCII.
        text.truncate(length);
        text
    };
    vec![
        ("depth", filled("", &|_| "<a>".to_owned())),
        ("elements", filled("<a>", &|_| "<b/>".to_owned())),
        ("texts", filled("<a>", &|_| "<b/>x".to_owned())),
        ("attributes", filled("<a", &|n| format!(" a{n}=''"))),
        ("namespaces", filled("<a", &|n| format!(" xmlns:a{n}='u'"))),
        ("references", filled("<a>", &|_| "&amp;".to_owned())),
        ("comments", filled("<a>", &|_| "<!---->".to_owned())),
        (
            "entities",
            filled("<!DOCTYPE a [", &|n| format!("<!ENTITY a{n} '&a;&a;'>")),
        ),
        ("an open tag", filled("<a b='", &|_| "x".to_owned())),
    ]
}

pub(super) fn is_refused_at_once() {
    let in_time = |what: &str, refuses: &dyn Fn() -> bool| {
        let began = thread_cpu();
        assert!(within(MEMORY_MAX, refuses), "{what} is accepted");
        let took = thread_cpu().saturating_sub(began);
        assert!(took < TIME_MAX, "{what} takes {took:?}");
    };
    for length in [1 << 20, Limits::MESSAGE.bytes] {
        for (what, text) in hostile(length) {
            in_time(what, &|| read(text.as_bytes(), &Limits::MESSAGE).is_err());
        }
    }
    let trust = Trust {
        now: Timestamp::UNIX_EPOCH,
        certificates: None,
        max_validity: None,
        last: None,
        by_hand: false,
    };
    for (what, text) in hostile(1 << 20) {
        in_time(what, &|| {
            metadata::read(text.as_bytes(), &trust, |_| true).is_err()
        });
    }
    for length in [1 << 20, TEXT_MAX] {
        for (what, text) in hostile(length) {
            in_time(what, &|| {
                uploaded::read(&text, Timestamp::UNIX_EPOCH).is_err()
            });
        }
    }
}
