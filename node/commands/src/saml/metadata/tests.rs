//! Each point finds what is spoiled in metadata that is otherwise complete, and no other point does.

use castor_saml::binding::{POST, REDIRECT};
use castor_saml::metadata::{
    Contact, ContactKind, Endpoint, IdentityProvider, Logo, Organization, SIRTFI, Texts,
};

use super::*;
use crate::doctor::ask::{Opened, Shown};

const CATEGORY: &str = "https://refeds.org/category/personalized";

fn certificate(pem: &str) -> Certificate {
    Certificate::read(pem).unwrap()
}

fn signing() -> Certificate {
    certificate(include_str!("../../../../saml/testdata/ec.crt"))
}

fn other() -> Certificate {
    certificate(include_str!("../../../../saml/testdata/idp.crt"))
}

fn complete() -> IdentityProvider {
    let both = |text: &str| Texts::from(["de", "en"].map(|tag| (tag.to_owned(), text.to_owned())));
    let contact = |(kind, name): (ContactKind, &str)| Contact {
        kind,
        name: Some(name.to_owned()),
        email: format!("{name}@example.org"),
    };
    let kinds = [
        (ContactKind::Technical, "it"),
        (ContactKind::Support, "help"),
        (ContactKind::Administrative, "office"),
        (ContactKind::Security, "cert"),
    ];
    let endpoint = |(binding, path): (&str, &str)| Endpoint {
        binding: binding.to_owned(),
        location: format!("https://sso.example.org/cas/idp/profile/SAML2/{path}/SSO"),
        response_location: None,
    };
    let logo = Logo {
        url: "https://example.org/logo.png".into(),
        width: 80,
        height: 60,
    };
    IdentityProvider {
        entity_id: "https://sso.example.org/idp".into(),
        scopes: vec!["example.org".into()],
        error_url: Some("https://sso.example.org/cas/idp/error".into()),
        signing: vec![signing()],
        sign_on_services: [(REDIRECT, "Redirect"), (POST, "POST")]
            .map(endpoint)
            .into(),
        display_names: both("Example"),
        descriptions: both("For all"),
        information_urls: both("https://example.org/about"),
        privacy_urls: both("https://example.org/privacy"),
        logos: vec![(None, logo)],
        categories: vec![CATEGORY.into()],
        certifications: SIRTFI.map(String::from).into(),
        organization: Some(Organization {
            names: both("Example Ltd"),
            display_names: both("Example"),
            urls: both("https://example.org/"),
        }),
        contacts: kinds.map(contact).into(),
        ..IdentityProvider::default()
    }
}

fn opened(status: u16, problem: Option<&str>) -> Opened {
    let problem = problem.map(str::to_owned);
    Opened {
        status: Ok(status),
        certificate: Some(Shown {
            expires: i64::MAX,
            problem,
        }),
    }
}

/// Number and result of each point with a finding.
fn found(points: &[Point]) -> String {
    let json = report::as_json("", points);
    let points = json["points"].as_array().unwrap().iter();
    let found = points.filter(|point| point["findings"][0]["remedy"].is_string());
    let found =
        found.map(|point| format!("{} {}", point["number"], point["result"].as_str().unwrap()));
    found.collect::<Vec<_>>().join(", ")
}

fn judged(text: &str, opened: &Opened) -> String {
    let entity = Entity::read(text).unwrap();
    found(&points::judge(
        &entity,
        &[CATEGORY.to_owned()],
        opened,
        Timestamp::UNIX_EPOCH,
    ))
}

fn spoiled(from: &str, to: &str) -> String {
    let text = complete().write();
    assert!(text.contains(from), "{from}");
    text.replace(from, to)
}

#[test]
fn each_point_finds_its_own_mistakes() {
    let (text, fine) = (complete().write(), opened(200, None));
    assert_eq!(judged(&text, &fine), "");
    assert_eq!(
        judged(&text, &opened(404, Some("unknown issuer"))),
        "10 wrong, 14 wrong"
    );
    let long = format!("example.org/{}idp\"", "x".repeat(256));
    let twice = "<mdui:DisplayName xml:lang=\"en\">B</mdui:DisplayName><mdui:Logo ";
    let chain = format!(
        "{}</ds:X509Certificate><ds:X509Certificate>{0}",
        signing().base64()
    );
    for (from, to, expected) in [
        ("example.org/idp\"", "example.org/i p\"", "1 wrong"),
        ("example.org/idp\"", &long, "1 wrong"),
        ("entityID=\"https://", "entityID=\"", "1 wrong"),
        ("entityID=\"https://", "entityID=\"urn:mace:", "1 advice"),
        ("shibmd:Scope", "shibmd:Other", "2 wrong"),
        (">example.org<", ">*.example.org<", "2 wrong"),
        ("regexp=\"false\"", "regexp=\"true\"", "2 wrong"),
        ("mdui:PrivacyStatementURL", "mdui:Other", "3 wrong"),
        ("mdui:Logo", "mdui:Other", "3 wrong"),
        (">Example<", ">Castor<", "3 wrong"),
        (
            "https://example.org/logo",
            "http://example.org/logo",
            "4 wrong",
        ),
        ("width=\"80\"", "", "4 wrong"),
        ("\"de\">For all", "\"fr\">For all", "5 wrong"),
        ("lang=\"en\"", "lang=\"fr\"", "5 wrong"),
        ("<mdui:Logo ", twice, "5 wrong"),
        ("lang=\"de\"", "lang=\"de-CH\"", "5 advice"),
        (
            "Example</md:OrganizationDisplayName",
            "Other</md:OrganizationDisplayName",
            "6 advice",
        ),
        ("md:OrganizationURL", "md:Other", "6 wrong"),
        ("\"administrative\"", "\"technical\"", "7 wrong"),
        ("mailto:it@", "it@", "7 wrong"),
        ("\"support\"", "\"billing\"", "7 wrong, 10 advice"),
        (">cert<", "><", "8 wrong"),
        ("cert@", "HELP@", "8 advice"),
        ("contactType/security", "contactType/x", "8 wrong, 9 wrong"),
        ("/sirtfi<", "/x<", "9 wrong"),
        ("/sirtfi", "/x", "9 advice"),
        ("errorURL=\"https", "errorURL=\"http", "10 wrong"),
        ("category/personalized", "category/anonymous", "11 wrong"),
        ("entity-category-support", "other", "11 advice"),
        ("use=\"signing\"", "use=\"encryption\"", "12 wrong"),
        (&signing().base64(), &chain, "12 wrong"),
        (&signing().base64(), &other().base64(), "12 advice"),
        ("Location=\"https", "Location=\"http", "13 wrong"),
        ("HTTP-Redirect", "HTTP-Artifact", "13 wrong"),
        (
            " entityID=",
            " validUntil=\"2040-01-01T00:00:00Z\" entityID=",
            "15 wrong",
        ),
    ] {
        assert_eq!(
            judged(&spoiled(from, to), &fine),
            expected,
            "{from} -> {to}"
        );
    }
    let entity = Entity::read(&text).unwrap();
    let soon = signing().not_after() - jiff::SignedDuration::from_hours(59 * 24);
    let says = castor_api::doctor::only(points::keys(&entity, soon).outcome("key"), "key");
    assert!(says.contains(" ends on 2"), "{says}");
}

fn compared(own: &IdentityProvider, text: Option<String>, absent: Absent) -> Point {
    let copy = FederationCopy {
        source: "mdq".into(),
        text,
        ..FederationCopy::default()
    };
    copy::judge(&Entity::read(&own.write()).unwrap(), &[copy], absent)
}

#[test]
fn a_copy_is_wrong_if_sign_ins_fail_with_it() {
    for (from, to, expected) in [
        ("Example Ltd", "Example Limited", ""),
        ("org/cas/idp/profile", "org:443/idp/profile", ""),
        (
            "sso.example.org/cas/idp/profile",
            "old.example.org/idp/profile",
            "16 wrong",
        ),
        ("HTTP-Redirect", "HTTP-Artifact", "16 wrong"),
        ("HTTP-POST", "HTTP-Artifact", "16 advice"),
        (&signing().base64(), &other().base64(), "16 wrong"),
        (" use=\"signing\"", "", "16 advice"),
        (">example.org<", ">example.com<", "16 wrong"),
        ("/sirtfi2", "/x", "16 advice"),
        ("idp/error", "help", "16 advice"),
        ("IDPSSODescriptor", "SPSSODescriptor", "16 wrong"),
    ] {
        let point = compared(&complete(), Some(spoiled(from, to)), Absent::Wrong);
        assert_eq!(found(&[point]), expected, "{from} -> {to}");
    }
    assert_eq!(
        found(&[compared(&complete(), None, Absent::NotYet)]),
        "16 advice"
    );
    assert_eq!(
        found(&[compared(&complete(), None, Absent::Wrong)]),
        "16 wrong"
    );
}

#[test]
fn each_step_of_a_change_of_the_key_is_judged_by_the_copy() {
    let with = |signing: &[Certificate]| IdentityProvider {
        signing: signing.to_vec(),
        ..complete()
    };
    let (old, new) = (signing(), other());
    let told = |own: &[Certificate], copied: &[Certificate]| {
        let point = compared(&with(own), Some(with(copied).write()), Absent::Wrong);
        (point.is_wrong(), report::as_text("", &[point]))
    };
    let both = [old.clone(), new.clone()];
    let (is_wrong, text) = told(&both, &both[..1]);
    assert!(!is_wrong && text.contains("Do not activate"), "{text}");
    let (is_wrong, text) = told(&[new, old.clone()], &both[..1]);
    let back = format!("castor saml keys activate {}", points::key_id(&old));
    assert!(is_wrong && text.contains(&back), "{text}");
    let (is_wrong, text) = told(&both[1..], &both);
    assert!(
        is_wrong && text.contains("which Castor does not have"),
        "{text}"
    );
}
