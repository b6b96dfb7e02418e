//! Tests of `accessStrategy`.

use http::HeaderValue;

use super::*;
use crate::RegisteredService;
use crate::testing::{request_at, test_user, valid_service};
use castor_user::SourceAttributes;

const DEFAULT: &str = "PDefaultRegisteredServiceAccessStrategy";

fn service_with_strategy(class: &str, body: &str) -> RegisteredService {
    valid_service(&format!(
        "\"accessStrategy\": {{\"@class\": \"{class}\", {body}}}"
    ))
}

fn check_access(body: &str) -> AccessDecision {
    service_with_strategy(DEFAULT, body).check_access(
        &test_user(),
        "file",
        &request_at(0, &HeaderMap::new()),
    )
}

#[test]
fn required_and_rejected_attributes_decide_access() {
    use AccessDecision::{Closed, Denied, Granted};
    let required = |map: &str| format!("\"requiredAttributes\": {map}");
    let rejected = |map: &str| format!("\"rejectedAttributes\": {map}");
    let typed = r#"{"@class": "java.util.HashMap",
        "role": ["java.util.HashSet", ["faculty", "staff"]], "mail": ["nobody"]}"#;
    let require_any = "\"requireAllAttributes\": false";
    let ignore_case = "\"caseInsensitive\": true";
    for (body, expected) in [
        (required(r#"{"role": ["^sta"]}"#), Granted),
        (required(r#"{"ROLE": ["^staff$"]}"#), Granted),
        (required(typed), Denied),
        (format!("{}, {require_any}", required(typed)), Granted),
        (required(r#"{"none": ["x"]}"#), Denied),
        (required(r#"{"empty": [".*"]}"#), Denied),
        (required(r#"{"role": ["STAFF"]}"#), Denied),
        (
            format!("{}, {ignore_case}", required(r#"{"role": ["STAFF"]}"#)),
            Granted,
        ),
        (rejected(r#"{"role": ["^staff$"]}"#), Denied),
        (rejected(r#"{"role": ["^student$"]}"#), Granted),
        (rejected(r#"{"role": ["staff"], "none": ["x"]}"#), Granted),
        (
            format!(
                "{}, {require_any}",
                rejected(r#"{"role": ["staff"], "none": ["x"]}"#)
            ),
            Denied,
        ),
        (
            format!(
                "{}, {}",
                required(r#"{"mail": ["@example"]}"#),
                rejected(r#"{"role": ["R&D"]}"#)
            ),
            Denied,
        ),
        ("\"enabled\": false".to_owned(), Closed),
        ("\"enabled\": \"true\"".to_owned(), Granted),
    ] {
        assert_eq!(check_access(&body), expected, "{body}");
    }
}

#[test]
fn undecidable_pattern_denies_access() {
    let mut principal = test_user();
    let pathological = format!("{}xb", "a".repeat(4000));
    principal.attributes =
        SourceAttributes::from(vec![("role".to_owned(), vec![pathological])]).into();
    let pattern = r"(a|a)*(a|a)*(a|aa)*\\1b";
    for list in ["requiredAttributes", "rejectedAttributes"] {
        let service = service_with_strategy(
            DEFAULT,
            &format!("\"{list}\": {{\"role\": [\"{pattern}\"]}}"),
        );
        let access = service.check_access(&principal, "file", &request_at(0, &HeaderMap::new()));
        assert_eq!(access, AccessDecision::Denied, "{list}");
    }
}

#[test]
fn unicode_case_folding_never_grants_access() {
    let mut principal = test_user();
    for (value, pattern) in [
        ("\u{17f}taff", "^staff$"),
        ("\u{212a}", "(?i)^[^k]$"),
        ("\u{17f}", "(?i:^[^s]$)"),
    ] {
        principal.attributes =
            SourceAttributes::from(vec![("role".to_owned(), vec![value.to_owned()])]).into();
        for list in ["requiredAttributes", "rejectedAttributes"] {
            for ignore_case in [true, false] {
                if !ignore_case && !pattern.starts_with("(?") {
                    continue;
                }
                let body = format!(
                    "\"{list}\": {{\"role\": [\"{pattern}\"]}}, \"caseInsensitive\": {ignore_case}"
                );
                let service = service_with_strategy(DEFAULT, &body);
                let access =
                    service.check_access(&principal, "file", &request_at(0, &HeaderMap::new()));
                assert_eq!(access, AccessDecision::Denied, "{list} {pattern}");
            }
        }
    }
}

#[test]
fn time_based_strategy_limits_access_period() {
    let noon = 1_788_264_000_000;
    let class = "PTimeBasedRegisteredServiceAccessStrategy";
    for (body, now, is_allowed) in [
        (
            "\"startingDateTime\": \"2026-09-01T12:00:00Z\"",
            noon - 1,
            false,
        ),
        ("\"startingDateTime\": \"2026-09-01T12:00:00Z\"", noon, true),
        ("\"endingDateTime\": \"2026-09-01T12:00:00Z\"", noon, true),
        (
            "\"endingDateTime\": \"2026-09-01T12:00:00Z\"",
            noon + 1,
            false,
        ),
        ("\"endingDateTime\": \"2026-09-01\"", noon, true),
        (
            "\"endingDateTime\": \"2026-09-01T14:00:00\", \"zoneId\": \"Europe/Berlin\"",
            noon + 1,
            false,
        ),
    ] {
        let service = service_with_strategy(class, body);
        let headers = HeaderMap::new();
        assert_eq!(
            service.allows_request(&request_at(now, &headers)),
            is_allowed,
            "{body}"
        );
        let expected = if is_allowed {
            AccessDecision::Granted
        } else {
            AccessDecision::Closed
        };
        assert_eq!(
            service.check_access(&test_user(), "file", &request_at(now, &headers)),
            expected
        );
    }
}

#[test]
fn definitions_expire() {
    let service = valid_service(
        r#""expirationPolicy": {"@class": "PDefaultRegisteredServiceExpirationPolicy",
        "expirationDate": "2026-09-01T12:00:00Z", "deleteWhenExpired": false}"#,
    );
    let (noon, headers) = (1_788_264_000_000, HeaderMap::new());
    assert!(service.allows_request(&request_at(noon - 1, &headers)));
    assert!(!service.allows_request(&request_at(noon, &headers)));
    assert_eq!(
        service.check_access(&test_user(), "file", &request_at(noon, &headers)),
        AccessDecision::Closed
    );
}

#[test]
fn request_strategy_matches_address_and_headers() {
    let class = "PHttpRequestRegisteredServiceAccessStrategy";
    let mut headers = HeaderMap::new();
    headers.insert("user-agent", HeaderValue::from_static("Firefox/140"));
    headers.insert("x-zone", HeaderValue::from_static("inside"));
    let request = AccessRequest {
        now: WallMs::ZERO,
        address: Some([10, 20, 3, 4].into()),
        headers: &headers,
    };
    for (body, is_allowed) in [
        (r#""ipAddress": "^10\\.20\\.""#, true),
        (r#""ipAddress": "^10\\.21\\.""#, false),
        (r#""userAgent": "firefox""#, true),
        (r#""userAgent": "chrome""#, false),
        (r#""ipAddress": "^10", "userAgent": "chrome""#, false),
        (
            r#""headers": {"@class": "java.util.TreeMap", "X-Zone": "^in"}"#,
            true,
        ),
        (r#""headers": {"X-Zone": "^out"}"#, false),
        (r#""headers": {"X-Other": ".*"}"#, false),
    ] {
        let service = service_with_strategy(class, body);
        assert_eq!(service.allows_request(&request), is_allowed, "{body}");
    }
    let service = service_with_strategy(class, r#""ipAddress": ".*""#);
    let without_address = AccessRequest {
        address: None,
        ..request
    };
    assert!(
        !service.allows_request(&without_address),
        "an unknown address matches nothing"
    );
}

#[test]
fn chains_combine_strategies() {
    let member = |body: &str| format!("{{\"@class\": \"{DEFAULT}\", {body}}}");
    let staff = member(r#""requiredAttributes": {"role": ["staff"]}"#);
    let deny_all = member(r#""requiredAttributes": {"role": ["nobody"]}, "ssoEnabled": false"#);
    let disabled = member("\"enabled\": false");
    let chain = |operator: &str, members: &[&String]| {
        let members: Vec<&str> = members.iter().map(|m| m.as_str()).collect();
        service_with_strategy(
            "PChainingRegisteredServiceAccessStrategy",
            &format!(
                "\"operator\": \"{operator}\", \"unauthorizedRedirectUrl\": \"https://no.edu\", \
                 \"strategies\": [\"java.util.ArrayList\", [{}]]",
                members.join(",")
            ),
        )
    };
    let headers = HeaderMap::new();
    for (operator, members, expected, sso) in [
        ("AND", vec![&staff, &staff], AccessDecision::Granted, true),
        (
            "AND",
            vec![&staff, &deny_all],
            AccessDecision::Denied,
            false,
        ),
        ("OR", vec![&staff, &deny_all], AccessDecision::Granted, true),
        ("OR", vec![&deny_all], AccessDecision::Denied, false),
        ("AND", vec![&staff, &disabled], AccessDecision::Closed, true),
        // The same member must allow both the request and the user.
        (
            "OR",
            vec![&disabled, &deny_all],
            AccessDecision::Denied,
            true,
        ),
    ] {
        let service = chain(operator, &members);
        let access = service.check_access(&test_user(), "file", &request_at(0, &headers));
        assert_eq!(access, expected, "{operator} {members:?}");
        assert_eq!(service.access.sso_enabled(), sso, "{operator} {members:?}");
        let redirect_url = service.access.unauthorized_redirect_url();
        assert_eq!(redirect_url, Some("https://no.edu"));
    }
}
