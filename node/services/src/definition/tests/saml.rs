//! Tests with SAML 2 SP definitions from Apereo CAS.

use castor_saml::encryption::AssertionCipher;
use castor_user::UserName;

use super::*;
use crate::factors::Factor;
use crate::saml::{
    AttributeValueType, LogoutBinding, MetadataSource, NameIdQualifier, OmittedFields, SignedParts,
    SigningAlgorithm, SigningMode,
};
use crate::testing::{request_at, test_user};

const CLASS: &str = "org.apereo.cas.support.saml.services.SamlRegisteredService";

/// Parses an SP definition with extra fields. Adds a `metadataLocation` unless they have one.
fn read_saml(extra: &str) -> (Option<RegisteredService>, DefinitionReport) {
    let location = r#""metadataLocation": "https://sp.edu/metadata""#;
    let location = if extra.contains("\"metadataLocation\"") {
        ""
    } else {
        location
    };
    let comma = if location.is_empty() || extra.is_empty() {
        ""
    } else {
        ", "
    };
    let text = definition_text(&format!("{location}{comma}{extra}"));
    parse_text(&text.replace("org.apereo.cas.services.CasRegisteredService", CLASS))
}

fn sp_settings(extra: &str) -> SpSettings {
    let (service, report) = read_saml(extra);
    let service = service.unwrap_or_else(|| panic!("{extra}: {report:?}"));
    service.saml.unwrap().as_ref().clone()
}

fn keys(diagnostics: &[DefinitionDiagnostic]) -> Vec<&str> {
    diagnostics
        .iter()
        .map(|diagnostic| diagnostic.key.as_str())
        .collect()
}

#[test]
fn loads_shibboleth_sp_with_mapped_attributes() {
    let (service, report) = parse_text(testdata!("WikiSaml-1125.json"));
    let service = service.unwrap_or_else(|| panic!("{report:?}"));
    assert_eq!(report, DefinitionReport::default());
    let entity = "https://wiki.example.edu/shibboleth";
    assert_eq!(service.matches(entity), Ok(true));
    let headers = http::HeaderMap::new();
    let access = service.check_access(&test_user(), "file", &request_at(0, &headers));
    assert_eq!(access, AccessDecision::Granted);
    let released = service.release(&test_user(), entity).unwrap();
    let mail = "urn:oid:0.9.2342.19200300.100.1.3".to_owned();
    let expected = vec![
        (mail, vec!["M.Lee@example.edu".to_owned()]),
        // This name is reserved only in the CAS protocol.
        (
            "user".to_owned(),
            vec!["staff".to_owned(), "R&D".to_owned()],
        ),
    ];
    assert_eq!(released.attributes, expected);
    assert_eq!(released.user, "mLee7");
}

#[test]
fn full_export_loads_without_warnings() {
    let (service, report) = parse_text(testdata!("EveryField-1126.json"));
    assert_eq!(report, DefinitionReport::default());
    let settings = service.unwrap().saml.unwrap();
    assert_eq!(settings.omitted, OmittedFields::default());
    assert_eq!(settings.metadata.refresh_secs, 3600);
    assert_eq!(settings.signing.assertions, SigningMode::Never);
}

/// The pseudonym comes from the tests of Apereo CAS.
#[test]
fn supports_saml_release_policies() {
    let package = "org.apereo.cas.support.saml.services";
    let extra = format!(
        r#""attributeReleasePolicy": {{"@class": "PChainingAttributeReleasePolicy", "policies": [
        {{"@class": "{package}.EduPersonTargetedIdAttributeReleasePolicy", "salt": "OqmG80fEKBQt",
            "useUniformResourceName": true}},
        {{"@class": "{package}.PatternMatchingEntityIdAttributeReleasePolicy", "allowedAttributes": ["mail"],
            "fullMatch": "false", "reverseMatch": "true", "entityIds": "testshib"}}]}}"#
    );
    let service = read_saml(&extra);
    let service = service.0.unwrap_or_else(|| panic!("{:?}", service.1));
    let mut principal = test_user();
    principal.name = UserName::from_stored("casuser");
    let released_to = |entity: &str| {
        let released = service.release(&principal, entity).unwrap().attributes;
        let first_value = |(name, mut values): (String, Vec<String>)| (name, values.remove(0));
        released.into_iter().map(first_value).collect::<Vec<_>>()
    };
    let id = "urn:oid:1.3.6.1.4.1.5923.1.1.1.10".to_owned();
    let expected = [(id.clone(), "bhb1if0QzFdkKSS5xkcNCALXtGE=".to_owned())];
    assert_eq!(
        released_to("https://sp.testshib.org/shibboleth-sp"),
        expected
    );
    assert_eq!(released_to("https://other.edu/sp").len(), 2);
    let attribute_format = service.saml.as_ref().unwrap().attributes.for_attribute(&id);
    assert_eq!(
        attribute_format.value_type,
        Some(AttributeValueType::PersistentName)
    );
    assert!(!service.document.to_string().contains("OqmG80fEKBQt"));

    let (service, report) = read_saml(&format!(
        r#""attributeReleasePolicy": {{"@class": "{package}.MetadataEntityGroupAttributeReleasePolicy"}}"#
    ));
    assert!(service.is_none());
    assert!(report.errors[0].message.contains("supported are"));
    let (service, _) = parse_with(&extra);
    assert!(
        service.is_none(),
        "SAML release policies are rejected for CAS services"
    );
}

#[test]
fn metadata_comes_from_files_folders_urls_and_queries() {
    let path = |path: &str| MetadataSource::Path(path.into());
    let url = |url: &str| MetadataSource::Url(url.to_owned());
    for (locations, expected) in [
        ("/etc/saml/a.xml", vec![path("/etc/saml/a.xml")]),
        ("file:/etc/saml", vec![path("/etc/saml")]),
        (
            "file:///a.xml , https://f.edu/all.xml",
            vec![path("/a.xml"), url("https://f.edu/all.xml")],
        ),
        (
            "https://mdq.edu/entities/{0}",
            vec![MetadataSource::Query("https://mdq.edu/entities/{0}".into())],
        ),
    ] {
        let settings = sp_settings(&format!("\"metadataLocation\": \"{locations}\""));
        assert_eq!(settings.metadata.sources, expected, "{locations}");
    }
    let signed = sp_settings(
        r#""metadataLocation": "http://f.edu/all.xml", "metadataSignatureLocation": "file:/etc/f.crt",
        "metadataMaxValidity": 1209600, "metadataExpirationDuration": "P1D",
        "metadataCriteriaPattern": "https://(a|b)\\.edu/.*", "metadataCriteriaDirection": "exclude""#,
    );
    let metadata = signed.metadata;
    let signature = metadata.signature.as_ref().unwrap();
    assert_eq!(signature.certificate.to_str(), Some("/etc/f.crt"));
    assert_eq!(metadata.max_validity_secs, Some(1_209_600));
    assert_eq!(metadata.refresh_secs, 86_400);
    assert!(metadata.accepts("https://c.edu/sp") && !metadata.accepts("https://a.edu/sp"));
}

#[test]
fn assertion_or_response_is_always_signed() {
    let parts = |extra: &str, requested| sp_settings(extra).signing.signed_parts(requested);
    let signed = |assertion, response| SignedParts {
        assertion,
        response,
    };
    for (extra, requested, expected) in [
        ("", None, signed(true, true)),
        ("", Some(false), signed(false, true)),
        (
            r#""signAssertions": "UNDEFINED""#,
            Some(true),
            signed(true, true),
        ),
        (
            r#""signAssertions": false"#,
            Some(true),
            signed(false, true),
        ),
        (
            r#""signAssertions": "TRUE", "signResponses": "false""#,
            None,
            signed(true, false),
        ),
        (
            r#""signResponses": false"#,
            Some(false),
            signed(true, false),
        ),
        (
            r#""signAssertions": "FALSE", "signResponses": "FALSE""#,
            None,
            signed(true, false),
        ),
    ] {
        assert_eq!(parts(extra, requested), expected, "{extra} {requested:?}");
    }
    let logout = sp_settings(r#""signLogoutRequest": "FALSE", "signLogoutResponse": true"#).signing;
    assert_eq!(logout.logout_requests, SigningMode::Never);
    assert_eq!(logout.logout_responses, SigningMode::Always);
}

#[test]
fn algorithms_and_keys_are_chosen_by_the_definition() {
    let rsa = SigningAlgorithm::RsaSha256;
    let ecdsa = SigningAlgorithm::EcdsaSha256;
    let list = |uris: &[&str]| {
        let uris = uris.join("\", \"");
        format!(r#""signingSignatureAlgorithms": ["java.util.ArrayList", ["{uris}"]]"#)
    };
    for (extra, expected) in [
        (String::new(), None),
        (r#""signingKeyAlgorithm": "EC""#.to_owned(), Some(ecdsa)),
        (list(&["urn:x", ecdsa.uri(), rsa.uri()]), Some(rsa)),
        (list(&[ecdsa.uri()]), Some(ecdsa)),
        (
            format!(
                r#"{}, "signingKeyAlgorithm": "EC""#,
                list(&[rsa.uri(), ecdsa.uri()])
            ),
            Some(ecdsa),
        ),
    ] {
        assert_eq!(sp_settings(&extra).signing.algorithm, expected, "{extra}");
    }
    let key = sp_settings(r#""signingCredentialFingerprint": "^AB12""#);
    let key = key.signing.key.unwrap();
    assert_eq!(key.matches("ab12cd"), Ok(true));
    assert_eq!(key.matches("cdab12"), Ok(false));

    assert!(
        !sp_settings(r#""encryptionOptional": true"#)
            .encryption
            .always
    );
    let aes256 = AssertionCipher::Aes256Cbc;
    let encrypted = sp_settings(&format!(
        r#""encryptAssertions": true, "encryptionDataAlgorithms": ["{}"]"#,
        aes256.uri()
    ));
    let encryption = encrypted.encryption;
    assert!(encryption.always && !encryption.optional);
    assert_eq!(encryption.algorithms, [aes256]);
}

#[test]
fn reads_name_id_format_and_qualifiers() {
    let standard = |version: &str, name: &str| {
        Some(format!(
            "urn:oasis:names:tc:SAML:{version}:nameid-format:{name}"
        ))
    };
    for (input, expected) in [
        ("email", standard("1.1", "emailAddress")),
        (
            "urn:oasis:names:tc:SAML:2.0:nameid-format:emailAddress",
            standard("1.1", "emailAddress"),
        ),
        ("PERSISTENT", standard("2.0", "persistent")),
        (
            "urn:oasis:names:tc:SAML:2.0:attrname-format:unspecified",
            standard("1.1", "unspecified"),
        ),
        (
            "urn:oasis:names:tc:SAML:2.0:nameid-format:basic",
            standard("1.1", "unspecified"),
        ),
        (
            "urn:mace:shibboleth:1.0:nameIdentifier",
            Some("urn:mace:shibboleth:1.0:nameIdentifier".to_owned()),
        ),
    ] {
        let settings = sp_settings(&format!("\"requiredNameIdFormat\": \"{input}\""));
        assert_eq!(settings.name_id.format, expected, "{input}");
    }
    let text = |text: &str| NameIdQualifier::Text(text.to_owned());
    for (extra, expected) in [
        ("", [NameIdQualifier::EntityId, NameIdQualifier::EntityId]),
        (
            r#""nameIdQualifier": "a", "serviceProviderNameIdQualifier": "None""#,
            [text("a"), NameIdQualifier::Omitted],
        ),
        (
            r#""skipGeneratingNameIdQualifier": true, "serviceProviderNameIdQualifier": "b""#,
            [NameIdQualifier::Omitted, text("b")],
        ),
        (
            r#""skipGeneratingNameIdQualifiers": true"#,
            [NameIdQualifier::Omitted, NameIdQualifier::Omitted],
        ),
    ] {
        let settings = sp_settings(extra).name_id;
        assert_eq!(
            [settings.qualifier, settings.sp_qualifier],
            expected,
            "{extra}"
        );
    }
}

#[test]
fn attributes_have_formats_names_and_types() {
    let formats = sp_settings(
        r#""attributeNameFormats": {"@class": "java.util.HashMap", "mail": "basic", "uid": "urn:x:y"},
        "attributeFriendlyNames": {"@class": "java.util.HashMap", "mail": "E-mail"},
        "attributeValueTypes": {"@class": "java.util.HashMap", "mail": "nameIDType", "sn": "XSString"}"#,
    )
    .attributes;
    let mail = formats.for_attribute("mail");
    let basic = "urn:oasis:names:tc:SAML:2.0:attrname-format:basic";
    assert_eq!(mail.name_format, Some(basic));
    assert_eq!(mail.friendly_name, Some("E-mail"));
    assert_eq!(mail.value_type, Some(AttributeValueType::SubjectName));
    assert_eq!(formats.for_attribute("uid").name_format, Some("urn:x:y"));
    assert_eq!(formats.for_attribute("sn").name_format, None);
    assert_eq!(
        formats.for_attribute("urn:oid:2.5.4.4").friendly_name,
        Some("sn")
    );
}

#[test]
fn reads_response_settings() {
    let settings = sp_settings(
        r#""requiredAuthenticationContextClass": "urn:oasis:names:tc:SAML:2.0:ac:classes:Password",
        "assertionAudiences": "https://a.edu/, urn:b", "issuerEntityId": "https://other.edu/idp", "skewAllowance": "PT2M",
        "logoutResponseBinding": "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST", "logoutResponseEnabled": false,
        "skipGeneratingTransientNameId": true, "skipGeneratingSessionNotOnOrAfter": true"#,
    );
    assert!(settings.context_class.unwrap().ends_with(":Password"));
    assert_eq!(settings.audiences, ["https://a.edu/", "urn:b"]);
    assert_eq!(settings.issuer.as_deref(), Some("https://other.edu/idp"));
    assert_eq!(settings.skew_secs, 120);
    assert_eq!(settings.logout.binding, Some(LogoutBinding::Post));
    assert!(!settings.logout.sends_response);
    assert!(settings.name_id.transient_is_user_name && settings.omitted.session_end);
}

#[test]
fn mfa_context_class_requires_second_factor() {
    for (class, expected) in [
        ("https://refeds.org/profile/mfa", &Factor::ALL[..]),
        (
            "urn:oasis:names:tc:SAML:2.0:ac:classes:TimeSyncToken",
            &[Factor::Totp],
        ),
        ("https://refeds.org/profile/sfa", &[]),
        ("urn:x:own", &[]),
    ] {
        let member = format!("\"requiredAuthenticationContextClass\": \"{class}\"");
        let (service, report) = read_saml(&member);
        let service = service.unwrap_or_else(|| panic!("{class}: {report:?}"));
        assert_eq!(
            service.factors.required_factors(&test_user()),
            expected,
            "{class}"
        );
    }
}

#[test]
fn unsafe_unsupported_settings_are_rejected() {
    for (extra, key) in [
        (r#""metadataLocation": """#, "metadataLocation"),
        (r#""metadataLocation": "sp.xml""#, "metadataLocation"),
        (
            r#""metadataLocation": "classpath:sp.xml""#,
            "metadataLocation",
        ),
        (r#""metadataLocation": "mongodb://""#, "metadataLocation"),
        (
            r#""metadataLocation": "file:/a.groovy""#,
            "metadataLocation",
        ),
        (r#""metadataLocation": "${x}/sp.xml""#, "metadataLocation"),
        (
            r#""metadataLocation": "http://sp.edu/m""#,
            "metadataLocation",
        ),
        (r#""metadataLocation": "https://{0}/m""#, "metadataLocation"),
        (
            r#""metadataLocation": "https://a@b.edu/m""#,
            "metadataLocation",
        ),
        (
            r#""metadataSignatureLocation": "classpath:f.crt""#,
            "metadataSignatureLocation",
        ),
        (
            r#""metadataExpirationDuration": "soon""#,
            "metadataExpirationDuration",
        ),
        (
            r#""metadataCriteriaPattern": "(""#,
            "metadataCriteriaPattern",
        ),
        (
            r#""metadataCriteriaDirection": "BOTH""#,
            "metadataCriteriaDirection",
        ),
        (
            r#""metadataCriteriaEntityAttributes": {"a": ["b"]}"#,
            "metadataCriteriaEntityAttributes",
        ),
        (r#""idpMetadataLocation": "/etc/x""#, "idpMetadataLocation"),
        (
            r#""validateMetadataCertificates": true"#,
            "validateMetadataCertificates",
        ),
        (r#""signAssertions": "perhaps""#, "signAssertions"),
        (r#""signingKeyAlgorithm": "DSA""#, "signingKeyAlgorithm"),
        (
            r#""signingCredentialFingerprint": "(""#,
            "signingCredentialFingerprint",
        ),
        (r#""encryptAttributes": true"#, "encryptAttributes"),
        (
            r#""requiredNameIdFormat": "encrypted""#,
            "requiredNameIdFormat",
        ),
        (
            r#""attributeNameFormats": {"a": "odd"}"#,
            "attributeNameFormats",
        ),
        (
            r#""attributeFriendlyNames": {"a": ["b", "c"]}"#,
            "attributeFriendlyNames",
        ),
        (
            r#""requiredAuthenticationContextClass": "https://refeds.org/profile/mfa",
            "multifactorPolicy": {"bypassEnabled": true}"#,
            "requiredAuthenticationContextClass",
        ),
        (
            r#""requiredAuthenticationContextClass": "urn:oasis:names:tc:SAML:2.0:ac:classes:TimeSyncToken",
            "multifactorPolicy": {"multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-webauthn"]]}"#,
            "requiredAuthenticationContextClass",
        ),
        (
            r#""requiredAuthenticationContextClass": "urn:oasis:names:tc:SAML:2.0:ac:classes:X509""#,
            "requiredAuthenticationContextClass",
        ),
        (
            r#""requiredAuthenticationContextClass": "file:/a.groovy""#,
            "requiredAuthenticationContextClass",
        ),
        (r#""skewAllowance": "long""#, "skewAllowance"),
        (
            r#""skipValidatingAuthnRequest": "true""#,
            "skipValidatingAuthnRequest",
        ),
        (
            r#""skipGeneratingAssertionNameId": true"#,
            "skipGeneratingAssertionNameId",
        ),
        (r#""someNewPolicy": {"a": 1}"#, "someNewPolicy"),
    ] {
        let (service, report) = read_saml(extra);
        assert!(service.is_none(), "{extra}");
        assert_eq!(keys(&report.errors), [key], "{extra}");
        assert_eq!(report.errors[0].line, 6, "{extra}");
    }
}

#[test]
fn harmless_unsupported_settings_cause_warnings() {
    for (extra, key) in [
        (r#""requireSignedRoot": true"#, "requireSignedRoot"),
        (
            r#""metadataSignatureLocation": "/f.crt", "requireSignedRoot": false"#,
            "requireSignedRoot",
        ),
        (
            r#""signingSignatureWhiteListedAlgorithms": ["http://www.w3.org/2000/09/xmldsig#rsa-sha1"]"#,
            "signingSignatureWhiteListedAlgorithms",
        ),
        (
            r#""signAssertions": false, "signResponses": false"#,
            "signAssertions",
        ),
        (
            r#""signingSignatureAlgorithms": ["http://www.w3.org/2000/09/xmldsig#rsa-sha1"]"#,
            "signingSignatureAlgorithms",
        ),
        (
            r#""encryptAssertions": true, "encryptionDataAlgorithms": ["http://www.w3.org/2001/04/xmlenc#tripledes-cbc"]"#,
            "encryptionDataAlgorithms",
        ),
        (
            r#""requiredNameIdFormat": "nonsense""#,
            "requiredNameIdFormat",
        ),
        (
            r#""metadataCriteriaRoles": "IDPSSODescriptor""#,
            "metadataCriteriaRoles",
        ),
        (
            r#""metadataProxyLocation": "https://proxy:80""#,
            "metadataProxyLocation",
        ),
        (r#""subjectLocality": "1.2.3.4""#, "subjectLocality"),
        (
            r#""signingCredentialType": "BASIC""#,
            "signingCredentialType",
        ),
        (
            r#""skipGeneratingSubjectConfirmationRecipient": true"#,
            "skipGeneratingSubjectConfirmationRecipient",
        ),
        (
            r#""attributeValueTypes": {"a": "XSInteger"}"#,
            "attributeValueTypes",
        ),
        (
            r#""logoutResponseBinding": "urn:oasis:names:tc:SAML:2.0:bindings:SOAP""#,
            "logoutResponseBinding",
        ),
        (
            r#""proxyPolicy": {"@class": "PRegexMatchingRegisteredServiceProxyPolicy", "pattern": "^https://a"}"#,
            "proxyPolicy",
        ),
        (r#""favouriteColour": "green""#, "favouriteColour"),
    ] {
        let (service, report) = read_saml(extra);
        let service = service.unwrap_or_else(|| panic!("{extra}: {report:?}"));
        assert_eq!(keys(&report.warnings), [key], "{extra}");
        assert!(!service.proxy.may_proxy(), "{extra}");
    }
}

#[test]
fn unescaped_entity_id_causes_warning() {
    for (pattern, warnings) in [
        ("https://sp.edu/index.php?sp=1", 1),
        (r"https://sp.edu/index.php\\?sp=1", 0),
        ("https://sp.edu/shibboleth", 0),
        ("https?://.+", 0),
        ("^https?://.+", 0),
        ("urn:mace:sp", 0),
    ] {
        let text = definition_text(r#""metadataLocation": "/sp.xml""#)
            .replace("org.apereo.cas.services.CasRegisteredService", CLASS)
            .replace(r"^https://app\\.edu/.*", pattern);
        let (service, report) = parse_text(&text);
        assert!(service.is_some(), "{report:?}");
        assert_eq!(report.warnings.len(), warnings, "{pattern}: {report:?}");
    }
}

#[test]
fn metadata_can_be_inline() {
    let entity = |id: &str| {
        let namespace = "urn:oasis:names:tc:SAML:2.0:metadata";
        let text = format!("<EntityDescriptor xmlns='{namespace}' entityID='{id}'/>");
        format!(r#""metadata": "{text}""#)
    };
    let read = |extra: &str| {
        let text =
            definition_text(extra).replace("org.apereo.cas.services.CasRegisteredService", CLASS);
        parse_text(&text)
    };
    let (service, report) = read(&entity("https://app.edu/sp"));
    let settings = service
        .unwrap_or_else(|| panic!("{report:?}"))
        .saml
        .unwrap();
    assert_eq!(report, DefinitionReport::default());
    let uploaded = settings.metadata.uploaded().unwrap();
    assert_eq!(uploaded.entity_id, "https://app.edu/sp");
    let both = format!(
        "{}, \"metadataLocation\": \"/sp.xml\"",
        entity("https://app.edu/sp")
    );
    for (extra, key) in [
        (entity("https://other.edu/sp"), "serviceId"),
        (r#""metadata": "<p>Sign in</p>""#.to_owned(), "metadata"),
        (both, "metadataLocation"),
    ] {
        let (service, report) = read(&extra);
        assert!(service.is_none(), "{extra}");
        assert_eq!(keys(&report.errors), [key], "{extra}");
    }
}
