//! Tests of registry lookups.

use super::*;
use crate::definition::DefinitionReport;
use proptest::prelude::*;

fn service(id: i64, name: &str, order: i32, pattern: &str) -> RegisteredService {
    let text = serde_json::json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "id": id, "name": name, "evaluationOrder": order, "serviceId": pattern,
    });
    RegisteredService::parse(&text.to_string(), &mut DefinitionReport::default()).unwrap()
}

#[test]
fn first_match_wins_in_evaluation_order_then_name() {
    let registry = ServiceRegistry::new(RegistrySnapshot::new(vec![
        service(1, "all", 100, ".*"),
        service(2, "b", 5, "https://a.edu/.*"),
        service(3, "a", 5, "https://a.edu/.*"),
    ]));
    assert_eq!(registry.find("https://a.edu/x").unwrap().id, 3);
    assert_eq!(registry.find("https://b.edu/x").unwrap().id, 1);
    registry.replace(RegistrySnapshot::new(vec![service(9, "z", 0, "x")]));
    assert!(registry.find("https://a.edu/x").is_none());
    assert_eq!(registry.by_id(9).unwrap().name, "z");
}

#[test]
fn undecidable_pattern_does_not_fall_through() {
    let pathological = r"(a|a)*(a|a)*(a|aa)*\1b";
    let text = format!("{}xb", "a".repeat(4000));
    let registry = ServiceRegistry::new(RegistrySnapshot::new(vec![
        service(1, "hard", 0, pathological),
        service(2, "all", 9, ".*"),
    ]));
    assert!(registry.find(&text).is_none());
    assert_eq!(registry.find("short").unwrap().id, 2);
}

#[test]
fn sorts_by_lowercase_name_then_pattern() {
    let snapshot = RegistrySnapshot::new(vec![
        service(1, "beta", 5, "https://b.edu/.*"),
        service(2, "Alpha", 5, "https://b.edu/.*"),
        service(3, "alpha", 5, "https://a.edu/.*"),
        service(4, "z", -1, ".*"),
    ]);
    let ids: Vec<i64> = snapshot.iter().map(|s| s.id).collect();
    assert_eq!(ids, [4, 3, 2, 1]);
}

/// The sender must not be able to pick a definition by respelling a URL, but a spelling that
/// appears in a definition is intentional.
#[test]
fn unnormalized_url_needs_literal_match() {
    let url_for = |path: &str| format!("https://a.edu{path}");
    let wide = "^https://.*";
    for (first, second, url, normalized, expected) in [
        // Otherwise the strict definition could be bypassed.
        (
            r"^https://a\.edu/.*",
            wide,
            url_for(":443/x"),
            url_for("/x"),
            None,
        ),
        (
            r"^https://a\.edu/admin/.*",
            wide,
            url_for("/%61dmin/"),
            url_for("/admin/"),
            None,
        ),
        (
            r"^https://a\.edu/admin/.*",
            r"^https://a\.edu/(?!admin).*",
            url_for("/%61dmin/"),
            url_for("/admin/"),
            None,
        ),
        (
            r"^https://a\.edu/admin/.*",
            r"^https://a\.edu/[^a].*",
            url_for("/%61dmin/"),
            url_for("/admin/"),
            None,
        ),
        (
            r"^https://a\.edu/admin/.*",
            wide,
            url_for("//admin/"),
            url_for("/admin/"),
            None,
        ),
        (
            r"^https://a\.edu:443/admin/.*",
            r"^https://a\.edu:443/.*",
            url_for(":443//admin/"),
            url_for("/admin/"),
            None,
        ),
        (
            r"^https://a\.edu/.*",
            r"^https://a\.edu:\d+/.*",
            url_for(":443/x"),
            url_for("/x"),
            None,
        ),
        // The definition contains this spelling.
        (
            r"^https://a\.edu:443/.*",
            wide,
            url_for(":443/x"),
            url_for("/x"),
            Some(1),
        ),
        (
            r"^https?://a\.edu(:443)?/app/.*",
            wide,
            url_for(":443/app/x"),
            url_for("/app/x"),
            Some(1),
        ),
        (
            r"^https://a\.edu:443/app/.*",
            r"^https://a\.edu/.*",
            url_for(":443/app/x"),
            url_for("/app/x"),
            Some(1),
        ),
        (
            r"^https://a\.edu/caf%C3%A9/.*",
            wide,
            url_for("/caf%C3%A9/x%20y"),
            url_for("/caf\u{e9}/x y"),
            Some(1),
        ),
        (
            r"^https://a\.edu//app/.*",
            wide,
            url_for("//app/x"),
            url_for("/app/x"),
            Some(1),
        ),
        // Both definitions have the same rules.
        (
            r"^https://a\.edu:443/.*",
            r"^https://a\.edu/.*",
            url_for(":443/x"),
            url_for("/x"),
            Some(1),
        ),
    ] {
        let snapshot =
            RegistrySnapshot::new(vec![service(1, "a", 1, first), service(2, "b", 2, second)]);
        let found = snapshot.definition_for(&url, Some(&normalized));
        assert_eq!(found.ok().map(|s| s.id), expected, "{first} {second} {url}");
    }
}

#[test]
fn default_port_cannot_select_laxer_definition() {
    let lax = service(1, "lax", 2, r"^https://a\.edu:443/.*");
    let text = serde_json::json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "id": 2, "name": "strict", "evaluationOrder": 1, "serviceId": r"^https://a\.edu/.*",
        "accessStrategy": {
            "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
            "requiredAttributes": {"role": ["staff"]},
        },
    });
    let strict =
        RegisteredService::parse(&text.to_string(), &mut DefinitionReport::default()).unwrap();
    let snapshot = RegistrySnapshot::new(vec![lax, strict]);
    let found = snapshot.definition_for("https://a.edu:443/x", Some("https://a.edu/x"));
    assert_eq!(
        found.unwrap_err(),
        ServiceLookupError::AmbiguousUrl { found: 1, other: 2 }
    );
}

fn saml_service(
    id: i64,
    order: i32,
    pattern: &str,
    extra: &serde_json::Value,
) -> RegisteredService {
    let mut document = serde_json::json!({
        "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "metadataLocation": "/sp.xml",
        "id": id, "name": "n", "evaluationOrder": order, "serviceId": pattern,
    });
    let members = extra.as_object().unwrap().clone();
    document.as_object_mut().unwrap().extend(members);
    RegisteredService::parse_lenient(&document.to_string(), &mut DefinitionReport::default())
        .unwrap()
}

#[test]
fn lookup_is_restricted_to_protocol() {
    let no_extra = serde_json::json!({});
    let registry = ServiceRegistry::new(RegistrySnapshot::new(vec![
        service(1, "campus", 1, r"^https://.*"),
        service(2, "app", 2, r"^https://app\.edu/.*"),
        saml_service(3, 3, "https://wiki.edu/sp", &no_extra),
        saml_service(4, 4, r"^https://.*", &no_extra),
    ]));
    let find_sp = |entity: &str| registry.service_provider(entity, &[]).map(|s| s.id);
    assert_eq!(find_sp("https://wiki.edu/sp"), Ok(3));
    assert_eq!(find_sp("HTTPS://wiki.edu/SP"), Ok(3));
    assert_eq!(
        find_sp("https://app.edu/sp"),
        Ok(4),
        "CAS definitions do not match entity ids"
    );
    assert_eq!(find_sp("urn:sp"), Err(ServiceLookupError::NotRegistered));
    assert_eq!(registry.find("https://wiki.edu/x").unwrap().id, 1);

    let saml_first = ServiceRegistry::new(RegistrySnapshot::new(vec![
        saml_service(3, 3, r"^https://wiki\.edu/.*", &no_extra),
        service(5, "campus", 5, r"^https://.*"),
    ]));
    let result = saml_first.definition_for("https://wiki.edu/x", None);
    assert_eq!(
        result.unwrap_err(),
        ServiceLookupError::BlockedBySkipped {
            skipped: 3,
            wider: 5
        },
        "an SP's URLs must not fall through to a broader CAS definition"
    );
}

#[test]
fn sp_does_not_fall_through_to_broader_definition() {
    let no_extra = serde_json::json!({});
    let wide = || saml_service(9, 9, "^https://.*", &no_extra);
    let narrow = |extra| saml_service(1, 1, "https://wiki.edu/sp", &extra);
    let lookup = |first: RegisteredService| {
        let registry = ServiceRegistry::new(RegistrySnapshot::new(vec![first, wide()]));
        let lookup = registry.service_provider("https://wiki.edu/sp", &[]);
        lookup.map(|service| (service.id, service.status == DefinitionStatus::Valid))
    };
    assert_eq!(lookup(narrow(no_extra.clone())), Ok((1, true)));
    let invalid = narrow(serde_json::json!({"skipValidatingAuthnRequest": true}));
    assert_eq!(
        lookup(invalid),
        Ok((1, false)),
        "the invalid definition still matches"
    );
    let unordered = narrow(serde_json::json!({"evaluationOrder": "soon"}));
    assert_eq!(
        lookup(unordered),
        Err(ServiceLookupError::BlockedBySkipped {
            skipped: 1,
            wider: 9
        })
    );
    for (class, expected) in [
        (
            r#""@class": "org.apereo.cas.support.saml.services.SamlRegisteredService","#,
            (1, false),
        ),
        ("", (1, false)),
        (
            r#""@class": "org.apereo.cas.services.RegexRegisteredService","#,
            (9, true),
        ),
    ] {
        let text = format!(
            r#"{{ {class} "id": 1, "serviceId": "https://wiki.edu/sp", "evaluationOrder": 1, "policy": {{ "@class": "x" ]"#
        );
        let broken =
            RegisteredService::parse_lenient(&text, &mut DefinitionReport::default()).unwrap();
        assert_eq!(lookup(broken), Ok(expected), "{class}");
    }
}

#[test]
fn sp_missing_from_metadata_uses_next_definition() {
    let no_extra = serde_json::json!({});
    let federation = |id| saml_service(id, 1, "^https://.*", &no_extra);
    let snapshot = RegistrySnapshot::new(vec![federation(1), federation(2)]);
    let find = |snapshot: &RegistrySnapshot, excluded: &[i64]| {
        let found = snapshot.service_provider("https://a.edu/sp", excluded);
        found.map(|service| service.id)
    };
    assert_eq!(find(&snapshot, &[]), Ok(1));
    assert_eq!(find(&snapshot, &[1]), Ok(2));
    assert_eq!(
        find(&snapshot, &[1, 2]),
        Err(ServiceLookupError::NotRegistered)
    );
    assert_eq!(
        find(&snapshot.with_unknown_urls(), &[]),
        Err(ServiceLookupError::MultiHostDisabled(1))
    );
    let literal = saml_service(3, 1, "urn:sp", &no_extra);
    let restricted = RegistrySnapshot::new(vec![literal]).with_unknown_urls();
    assert_eq!(restricted.service_provider("urn:sp", &[]).unwrap().id, 3);
}

/// Builds `count` typical definitions and a catch-all.
fn campus_snapshot(count: i64) -> RegistrySnapshot {
    let pattern = |n: i64| match n % 6 {
        0 => format!(r"^https://app{n}\.example\.edu/.*"),
        1 => format!(r"^https?://(www\.)?app{n}\.example\.edu(:\d+)?(/.*)?$"),
        2 => format!(r"^https://portal\.example\.edu/app{n}(/.*)?$"),
        3 => format!(r"^https://([a-z0-9-]+\.)*app{n}\.example\.edu/.*"),
        4 => format!(r"^https://app{n}\.example\.edu/(?!public/).*"),
        _ => format!(r"\Qhttps://vendor.example/tenant/{n}/\E.*"),
    };
    let mut services: Vec<RegisteredService> = (0..count)
        .map(|n| service(n, &format!("App {n}"), 10, &pattern(n)))
        .collect();
    services.push(service(
        count,
        "Campus",
        9000,
        r"^https://([^/]+\.)?example\.edu/.*",
    ));
    RegistrySnapshot::new(services)
}

fn urls(count: i64) -> Vec<String> {
    let urls_for = |n: i64| {
        [
            format!("https://app{n}.example.edu/x?y=1"),
            format!("https://www.APP{n}.example.edu:8443/"),
            format!("https://portal.example.edu/app{n}/start"),
            format!("https://vendor.example/tenant/{n}/home"),
        ]
    };
    let mut urls: Vec<String> = (0..12).flat_map(|n| urls_for(n * count / 12)).collect();
    urls.push("https://unknown.example.edu/".to_owned());
    urls.push("https://elsewhere.org/".to_owned());
    urls
}

#[test]
fn index_limits_definitions_tried() {
    for count in [10, 100, 1000] {
        let snapshot = campus_snapshot(count);
        for url in urls(count) {
            let search = snapshot.search(&url);
            assert!(
                search.tried <= 3,
                "{url}: {} of {count} tried",
                search.tried
            );
            let first = snapshot.iter().find(|s| s.matches(&url) == Ok(true));
            assert_eq!(search.found.map(|s| s.id), first.map(|s| s.id), "{url}");
        }
    }
}

#[test]
fn backtracking_patterns_per_lookup_are_limited() {
    let pathological = |id: i64| service(id, "n", 0, &format!(r"https://(?!x{id}).*x{{0,{id}}}y$"));
    let snapshot = RegistrySnapshot::new((1..=400).map(pathological).collect());
    let search = snapshot.search("https://a.edu/");
    assert!(search.found.is_none());
    assert!(
        search.tried <= MAX_BACKTRACKING_PATTERNS + 1,
        "{}",
        search.tried
    );
}

proptest! {
    /// The index leaves out only definitions that do not match.
    #[test]
    fn index_agrees_with_linear_scan(
        patterns in prop::collection::vec(
            "(\\^?https?://)?(\\(\\?![ab]\\))?[ab.]{0,3}(\\(a\\|bé\\))?[a-bé]{0,3}(\\[a-c\\]\\+|\\.\\*|\\?)?(\\$|/.*)?",
            1..12,
        ),
        urls in prop::collection::vec("(https?://)?[a-cA-Cé]{0,6}/?[a-c]{0,3}", 1..12),
    ) {
        let mut services = Vec::new();
        for (id, pattern) in (0..).zip(&patterns) {
            let text = serde_json::json!({
                "@class": "org.apereo.cas.services.CasRegisteredService", "id": id, "name": "n",
                "serviceId": pattern, "matchingStrategy": {"@class": if id % 2 == 0 {
                    "org.apereo.cas.services.FullRegexRegisteredServiceMatchingStrategy"
                } else {
                    "org.apereo.cas.services.PartialRegexRegisteredServiceMatchingStrategy"
                }},
            });
            let report = &mut DefinitionReport::default();
            services.extend(RegisteredService::parse(&text.to_string(), report));
        }
        let snapshot = RegistrySnapshot::new(services);
        for url in &urls {
            let first = snapshot.iter().find(|s| s.matches(url) == Ok(true));
            let found = snapshot.search(url).found;
            prop_assert_eq!(found.map(|s| s.id), first.map(|s| s.id), "{}", url);
        }
    }
}
