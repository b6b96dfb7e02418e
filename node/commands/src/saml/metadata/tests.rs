//! Plants one defect at a time in complete metadata, and asserts that only the responsible check
//! reports it.

use castor_saml::binding::{POST, REDIRECT};
use castor_saml::metadata::{
    ContactKind, ContactPerson, LocalIdpMetadata, LocalizedStrings, Logo, Organization, SIRTFI,
    SamlEndpoint,
};

use super::*;
use crate::doctor::probe::{ObservedCertificate, PageProbe};

const CATEGORY: &str = "https://refeds.org/category/personalized";

fn certificate(pem: &str) -> Certificate {
    Certificate::parse(pem).unwrap()
}

fn signing_certificate() -> Certificate {
    certificate(include_str!("../../../../saml/testdata/ec.crt"))
}

fn other_certificate() -> Certificate {
    certificate(include_str!("../../../../saml/testdata/idp.crt"))
}

fn complete_metadata() -> LocalIdpMetadata {
    let bilingual = |text: &str| {
        LocalizedStrings::from(["de", "en"].map(|tag| (tag.to_owned(), text.to_owned())))
    };
    let contact = |(kind, name): (ContactKind, &str)| ContactPerson {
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
    let endpoint = |(binding, path): (&str, &str)| SamlEndpoint {
        binding: binding.to_owned(),
        location: format!("https://sso.example.org/cas/idp/profile/SAML2/{path}/SSO"),
        response_location: None,
    };
    let logo = Logo {
        url: "https://example.org/logo.png".into(),
        width: 80,
        height: 60,
    };
    LocalIdpMetadata {
        entity_id: "https://sso.example.org/idp".into(),
        scopes: vec!["example.org".into()],
        error_url: Some("https://sso.example.org/cas/idp/error".into()),
        signing: vec![signing_certificate()],
        sso_services: [(REDIRECT, "Redirect"), (POST, "POST")]
            .map(endpoint)
            .into(),
        display_names: bilingual("Example"),
        descriptions: bilingual("For all"),
        information_urls: bilingual("https://example.org/about"),
        privacy_urls: bilingual("https://example.org/privacy"),
        logos: vec![(None, logo)],
        categories: vec![CATEGORY.into()],
        certifications: SIRTFI.map(String::from).into(),
        organization: Some(Organization {
            names: bilingual("Example Ltd"),
            display_names: bilingual("Example"),
            urls: bilingual("https://example.org/"),
        }),
        contacts: kinds.map(contact).into(),
        ..LocalIdpMetadata::default()
    }
}

fn page_probe(status: u16, problem: Option<&str>) -> PageProbe {
    let trust_error = problem.map(str::to_owned);
    PageProbe {
        status: Ok(status),
        certificate: Some(ObservedCertificate {
            expires: i64::MAX,
            trust_error,
        }),
    }
}

/// Lists the number and result of each check that has a finding.
fn summarize(results: &[MetadataCheck]) -> String {
    let json = report::render_json("", results);
    let results = json["points"].as_array().unwrap().iter();
    let flagged = results.filter(|check| check["findings"][0]["remedy"].is_string());
    let flagged =
        flagged.map(|check| format!("{} {}", check["number"], check["result"].as_str().unwrap()));
    flagged.collect::<Vec<_>>().join(", ")
}

fn run_checks(text: &str, probe: &PageProbe) -> String {
    let entity = IdpEntity::parse(text).unwrap();
    summarize(&checks::run_all(
        &entity,
        &[CATEGORY.to_owned()],
        probe,
        Timestamp::UNIX_EPOCH,
    ))
}

fn metadata_with(from: &str, to: &str) -> String {
    let text = complete_metadata().write();
    assert!(text.contains(from), "{from}");
    text.replace(from, to)
}

#[test]
fn each_check_detects_only_its_own_defects() {
    let (text, healthy) = (complete_metadata().write(), page_probe(200, None));
    assert_eq!(run_checks(&text, &healthy), "");
    assert_eq!(
        run_checks(&text, &page_probe(404, Some("unknown issuer"))),
        "10 wrong, 14 wrong"
    );
    let long = format!("example.org/{}idp\"", "x".repeat(256));
    let duplicate = "<mdui:DisplayName xml:lang=\"en\">B</mdui:DisplayName><mdui:Logo ";
    let chain = format!(
        "{}</ds:X509Certificate><ds:X509Certificate>{0}",
        signing_certificate().to_base64()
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
        ("<mdui:Logo ", duplicate, "5 wrong"),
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
        (&signing_certificate().to_base64(), &chain, "12 wrong"),
        (
            &signing_certificate().to_base64(),
            &other_certificate().to_base64(),
            "12 advice",
        ),
        ("Location=\"https", "Location=\"http", "13 wrong"),
        ("HTTP-Redirect", "HTTP-Artifact", "13 wrong"),
        (
            " entityID=",
            " validUntil=\"2040-01-01T00:00:00Z\" entityID=",
            "15 wrong",
        ),
    ] {
        assert_eq!(
            run_checks(&metadata_with(from, to), &healthy),
            expected,
            "{from} -> {to}"
        );
    }
    let entity = IdpEntity::parse(&text).unwrap();
    let soon = signing_certificate().not_after() - jiff::SignedDuration::from_hours(59 * 24);
    let message = castor_api::doctor::expect_single_finding(
        checks::check_keys(&entity, soon).into_outcome("key"),
        "key",
    );
    assert!(message.contains(" ends on 2"), "{message}");
}

fn compare_with_copy(
    own: &LocalIdpMetadata,
    text: Option<String>,
    if_missing: MissingCopySeverity,
) -> MetadataCheck {
    let copy = FederationCopy {
        source: "mdq".into(),
        text,
        ..FederationCopy::default()
    };
    copy::check_copies(
        &IdpEntity::parse(&own.write()).unwrap(),
        &[copy],
        if_missing,
    )
}

#[test]
fn copy_that_breaks_logins_is_an_error() {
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
        (
            &signing_certificate().to_base64(),
            &other_certificate().to_base64(),
            "16 wrong",
        ),
        (" use=\"signing\"", "", "16 advice"),
        (">example.org<", ">example.com<", "16 wrong"),
        ("/sirtfi2", "/x", "16 advice"),
        ("idp/error", "help", "16 advice"),
        ("IDPSSODescriptor", "SPSSODescriptor", "16 wrong"),
    ] {
        let check = compare_with_copy(
            &complete_metadata(),
            Some(metadata_with(from, to)),
            MissingCopySeverity::Error,
        );
        assert_eq!(summarize(&[check]), expected, "{from} -> {to}");
    }
    assert_eq!(
        summarize(&[compare_with_copy(
            &complete_metadata(),
            None,
            MissingCopySeverity::Advice
        )]),
        "16 advice"
    );
    assert_eq!(
        summarize(&[compare_with_copy(
            &complete_metadata(),
            None,
            MissingCopySeverity::Error
        )]),
        "16 wrong"
    );
}

#[test]
fn key_rotation_steps_are_checked_against_copy() {
    let with_keys = |signing: &[Certificate]| LocalIdpMetadata {
        signing: signing.to_vec(),
        ..complete_metadata()
    };
    let (old, new) = (signing_certificate(), other_certificate());
    let compare = |own: &[Certificate], copied: &[Certificate]| {
        let check = compare_with_copy(
            &with_keys(own),
            Some(with_keys(copied).write()),
            MissingCopySeverity::Error,
        );
        (check.has_errors(), report::render_text("", &[check]))
    };
    let both = [old.clone(), new.clone()];
    let (has_errors, text) = compare(&both, &both[..1]);
    assert!(!has_errors && text.contains("Do not activate"), "{text}");
    let (has_errors, text) = compare(&[new, old.clone()], &both[..1]);
    let rollback = format!("castor saml keys activate {}", checks::key_id(&old));
    assert!(has_errors && text.contains(&rollback), "{text}");
    let (has_errors, text) = compare(&both[1..], &both);
    assert!(
        has_errors && text.contains("which Castor does not have"),
        "{text}"
    );
}
