//! Tests of release policies and user name providers.

use super::*;
use crate::RegisteredService;
use crate::testing::{parse_with, test_user, valid_service};
use castor_user::{SourceAttributes, User, UserName};

const URL: &str = "https://app.edu/x";

fn policy(body: &str) -> String {
    let (class, rest) = body.split_once('"').unwrap();
    format!("{{\"@class\": \"P{class}AttributeReleasePolicy\"{rest}}}")
}

fn released(service: &RegisteredService) -> Vec<(String, String)> {
    let released = service.release(&test_user(), URL).unwrap();
    let joined = |(name, values): (String, Vec<String>)| (name, values.join("|"));
    released.attributes.into_iter().map(joined).collect()
}

fn assert_releases(policy: &str, expected: &[(&str, &str)]) {
    let service = valid_service(&format!("\"attributeReleasePolicy\": {policy}"));
    let actual = released(&service);
    let actual: Vec<(&str, &str)> = actual
        .iter()
        .map(|(n, v)| (n.as_str(), v.as_str()))
        .collect();
    assert_eq!(actual, expected, "{policy}");
}

const MAIL: (&str, &str) = ("mail", "M.Lee@example.edu");
const ROLE: (&str, &str) = ("role", "staff|R&D");
const GROUPS: (&str, &str) = ("memberOf", "cn=lab,ou=physics,o=x|plain");

#[test]
fn each_policy_selects_its_attributes() {
    for (body, expected) in [
        ("DenyAll\"", &[][..]),
        ("ReturnAll\"", &[MAIL, ROLE, GROUPS]),
        (
            "ReturnAll\", \"excludedAttributes\": [\"MAIL\", \"memberOf\"]",
            &[ROLE],
        ),
        (
            "ReturnAllowed\", \"allowedAttributes\": [\"java.util.ArrayList\", [\"Role\", \
             \"user\", \"none\", \"empty\"]]",
            &[("Role", "staff|R&D")],
        ),
        (
            "ReturnMapped\", \"allowedAttributes\": {\"@class\": \"java.util.TreeMap\", \
             \"mail\": \"email\", \"role\": [\"java.util.ArrayList\", [\"a\", \"b\"]], \
             \"none\": \"n\", \"missing\": \"memberOf\", \"mail2\": \"user\"}",
            &[
                ("email", "M.Lee@example.edu"),
                ("a", "staff|R&D"),
                ("b", "staff|R&D"),
                GROUPS,
            ],
        ),
        (
            "ReturnMultiMapped\", \"allowedAttributes\": {\"role\": [\"a\", \"b\"]}",
            &[("a", "staff|R&D"), ("b", "staff|R&D")],
        ),
        (
            "ReturnLinked\", \"allowedAttributes\": {\"n\": [\"none\", \"empty\", \"mail\", \
             \"role\"], \"m\": [\"none\"]}",
            &[("n", "M.Lee@example.edu")],
        ),
        (
            "ReturnStatic\", \"allowedAttributes\": {\"e\": [\"java.util.ArrayList\", [\"x\", 1]]}",
            &[("e", "x|1")],
        ),
        (
            "PatternMatching\", \"allowedAttributes\": {\"@class\": \"java.util.TreeMap\", \
             \"memberOf\": {\"@class\": \"PPatternMatchingAttributeReleasePolicy$Rule\", \
             \"pattern\": \"^cn=(\\\\w+),ou=(\\\\w+)\", \"transform\": \"${2}/${1}\"}}",
            &[("memberOf", "physics/lab")],
        ),
        (
            "ReturnAllowed\", \"principalIdAttribute\": \"uid\", \"allowedAttributes\": [\"mail\"]",
            &[MAIL, ("uid", "mLee7")],
        ),
        (
            "ReturnAllowed\", \"principalIdAttribute\": \"mail\", \"allowedAttributes\": [\"mail\"]",
            &[MAIL],
        ),
    ] {
        assert_releases(&policy(body), expected);
    }
    assert!(released(&valid_service("\"tags\": []")).is_empty());
}

#[test]
fn chains_merge_in_order() {
    let first = policy(
        "ReturnStatic\", \"order\": 1, \"allowedAttributes\": {\"role\": [\"STAFF\", \"x\"], \"n\": [\"1\"]}",
    );
    let second =
        policy("ReturnMapped\", \"order\": 0, \"allowedAttributes\": {\"role\": \"role\"}");
    // This one sees what the static policy before it released.
    let third = policy("ReturnMapped\", \"order\": 2, \"allowedAttributes\": {\"n\": \"m\"}");
    for (merging, role) in [
        ("REPLACE", "STAFF|x"),
        ("add", "staff|R&D"),
        ("MULTIVALUED", "staff|R&D|x"),
    ] {
        let chain = policy(&format!(
            "Chaining\", \"mergingPolicy\": \"{merging}\", \
             \"policies\": [\"java.util.ArrayList\", [{first}, {second}, {third}]]"
        ));
        assert_releases(&chain, &[("role", role), ("n", "1"), ("m", "1")]);
    }
    let source = policy(&format!(
        "Chaining\", \"mergingPolicy\": \"SOURCE\", \"policies\": [{first}]"
    ));
    let (service, report) = parse_with(&format!("\"attributeReleasePolicy\": {source}"));
    assert!(service.is_none(), "{report:?}");
}

#[test]
fn filters_select_values() {
    let filter = |body: &str| {
        let (class, rest) = body.split_once('"').unwrap();
        format!("{{\"@class\": \"Psupport.RegisteredService{class}AttributeFilter\"{rest}}}")
    };
    let regex = filter("Regex\", \"pattern\": \"[a-z.@]+\"");
    let mapped = filter("MappedRegex\", \"patterns\": {\"role\": \"^r\"}");
    for (filter, expected) in [
        (
            regex.clone(),
            &[MAIL, ("role", "staff"), ("memberOf", "plain")][..],
        ),
        (mapped.clone(), &[MAIL, ("role", "R&D"), GROUPS]),
        (
            filter(
                "MappedRegex\", \"patterns\": {\"role\": \"^r\"}, \"caseInsensitive\": false, \
                 \"excludeUnmappedAttributes\": true",
            ),
            &[],
        ),
        (
            filter(
                "MappedRegex\", \"patterns\": {\"role\": \"sta\"}, \"completeMatch\": true, \
                 \"excludeUnmappedAttributes\": true",
            ),
            &[],
        ),
        (
            filter(
                "ReverseMappedRegex\", \"patterns\": {\"role\": \"^r\"}, \
                 \"excludeUnmappedAttributes\": true",
            ),
            &[("role", "staff")],
        ),
        (
            filter(
                "MutantRegex\", \"excludeUnmappedAttributes\": true, \"patterns\": {\"memberOf\": \
                 [\"java.util.ArrayList\", [\"^cn=(.),ou -> $1\", \"^cn=(\\\\w+) -> $1/$1\", \"plain\"]]}",
            ),
            &[("memberOf", "lab/lab|plain")],
        ),
        (
            filter(&format!(
                "Chaining\", \"filters\": [\"java.util.ArrayList\", [{regex}, {mapped}]]"
            )),
            &[MAIL, ("role", "R&D"), GROUPS],
        ),
    ] {
        assert_releases(
            &policy(&format!("ReturnAll\", \"attributeFilter\": {filter}")),
            expected,
        );
    }
}

#[test]
fn policies_can_withhold_authentication_attributes() {
    let is_released = |body: &str| {
        let service = valid_service(&format!("\"attributeReleasePolicy\": {}", policy(body)));
        service.release(&test_user(), URL).unwrap().authentication
    };
    assert!(is_released("ReturnAll\""));
    assert!(!is_released(
        "ReturnAll\", \"authorizedToReleaseAuthenticationAttributes\": false"
    ));
    assert!(!is_released("DenyAll\""));
    let withholding = policy("ReturnAll\", \"authorizedToReleaseAuthenticationAttributes\": false");
    assert!(!is_released(&format!(
        "Chaining\", \"policies\": [{withholding}, {}]",
        policy("ReturnAll\"")
    )));
}

fn released_name(provider: &str) -> Option<String> {
    let (class, rest) = provider.split_once('"').unwrap();
    let service = valid_service(&format!(
        "\"attributeReleasePolicy\": {}, \"usernameAttributeProvider\": \
         {{\"@class\": \"P{class}\"{rest}}}",
        policy("ReturnMapped\", \"allowedAttributes\": {\"role\": \"position\"}")
    ));
    Some(service.release(&test_user(), URL)?.user)
}

#[test]
fn providers_produce_user_names() {
    for (provider, expected) in [
        ("Default\"", Some("mLee7")),
        (
            "Default\", \"canonicalizationMode\": \"UPPER\"",
            Some("MLEE7"),
        ),
        (
            "Default\", \"canonicalizationMode\": \"LOWER\", \"scope\": \"Example.EDU\"",
            Some("mlee7@example.edu"),
        ),
        ("Default\", \"removePattern\": \"[0-9]\"", Some("mLee")),
        ("Default\", \"removePattern\": \".*\"", None),
        (
            "PrincipalAttribute\", \"usernameAttribute\": \"MAIL\"",
            Some("M.Lee@example.edu"),
        ),
        (
            "PrincipalAttribute\", \"usernameAttribute\": \"position\"",
            Some("staff"),
        ),
        (
            "PrincipalAttribute\", \"usernameAttribute\": \"none\"",
            Some("mLee7"),
        ),
        ("Static\", \"value\": \"guest\"", Some("guest")),
    ] {
        let (kind, rest) = provider.split_once('"').unwrap();
        let class = format!("{kind}RegisteredServiceUsernameProvider\"{rest}");
        assert_eq!(released_name(&class).as_deref(), expected, "{provider}");
    }
}

/// The first pair of salt and pseudonym comes from the tests of Apereo CAS.
#[test]
fn pseudonyms_match_shibboleth() {
    let generator = |body: &str| {
        format!(
            "\"usernameAttributeProvider\": {{\"@class\": \
             \"PAnonymousRegisteredServiceUsernameAttributeProvider\", \"persistentIdGenerator\": \
             {{\"@class\": \"org.apereo.cas.authentication.principal.\
             ShibbolethCompatiblePersistentIdGenerator\", {body}}}}}"
        )
    };
    let service = valid_service(&generator("\"salt\": \"thisisasalt\""));
    let mut principal = test_user();
    principal.name = UserName::from_stored("grudkin");
    let url = "https://shibboleth.irbmanager.com/";
    let pseudonym = |service: &RegisteredService, principal: &User, url: &str| {
        service.release(principal, url).unwrap().user
    };
    assert_eq!(
        pseudonym(&service, &principal, url),
        "jvZO/wYedArYIEIORGdHoMO4qkw="
    );
    assert_ne!(
        pseudonym(&service, &principal, URL),
        "jvZO/wYedArYIEIORGdHoMO4qkw="
    );
    let by_attribute = valid_service(&generator(
        "\"salt\": \"thisisasalt\", \"attribute\": \"uid\"",
    ));
    assert_eq!(
        pseudonym(&by_attribute, &principal, url),
        "jvZO/wYedArYIEIORGdHoMO4qkw="
    );
    principal.name = UserName::from_stored("other");
    principal.attributes =
        SourceAttributes::from(vec![("UID".to_owned(), vec!["grudkin".to_owned()])]).into();
    assert_eq!(
        pseudonym(&by_attribute, &principal, url),
        "jvZO/wYedArYIEIORGdHoMO4qkw="
    );
    assert!(
        parse_with(&generator("\"attribute\": \"uid\"")).0.is_none(),
        "the salt is required"
    );
    assert!(!format!("{:?}", service.username).contains("thisisasalt"));
    assert!(!service.document.to_string().contains("thisisasalt"));
}

/// The values come from the classes of Apereo CAS 6.6 and from the encoder of Shibboleth.
#[test]
fn sp_pseudonyms_match_apereo_and_shibboleth() {
    for (salt, name, entity, encoding, expected) in [
        (
            "OqmG80fEKBQt",
            "casuser",
            "https://sp.testshib.org/shibboleth-sp",
            PseudonymEncoding::Base64,
            "bhb1if0QzFdkKSS5xkcNCALXtGE=",
        ),
        (
            "a salt of 16 bytes",
            "mLee7",
            "https://sp.example.edu/shibboleth",
            PseudonymEncoding::Base64,
            "zhvgJge0R3qRW2PXnC2PPH3rIEU=",
        ),
        (
            "a salt of 16 bytes",
            "mLee7",
            "https://sp.example.edu/shibboleth",
            PseudonymEncoding::Base32,
            "ZYN6AJQHWRDXVEK3MPLZYLMPHR66WICF",
        ),
        (
            "line\nend and more of it",
            "Zoë",
            "urn:mace:example.edu:sp",
            PseudonymEncoding::Base64,
            "hlfZQIwhJGjNt5k4iy/+xDJ4pS0=",
        ),
    ] {
        let principal = User {
            name: UserName::from_stored(name),
            ..User::default()
        };
        let generator = PersistentIdGenerator {
            salt: salt.to_owned().into(),
            attribute: None,
            encoding,
        };
        assert_eq!(generator.generate(&principal, entity), expected);
    }
}

#[test]
fn encryption_requires_public_key() {
    use aws_lc_rs::encoding::AsDer as _;
    use aws_lc_rs::rsa::{KeySize, Pkcs1PrivateDecryptingKey, PrivateDecryptingKey};
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    let body = format!(
        "\"attributeReleasePolicy\": {}, \"publicKey\": {{\"@class\": \
         \"PRegisteredServicePublicKeyImpl\", \"location\": \"file:/keys/app.pem\", \
         \"algorithm\": \"RSA\"}}, \"usernameAttributeProvider\": {{\"@class\": \
         \"PDefaultRegisteredServiceUsernameProvider\", \"encryptUsername\": true}}",
        policy("ReturnEncrypted\", \"allowedAttributes\": [\"mail\"]")
    );
    let mut service = valid_service(&body);
    assert_eq!(service.required_key().unwrap().path, "/keys/app.pem");
    assert_eq!(
        service.release(&test_user(), URL),
        None,
        "nothing is released without the key"
    );
    let private_key = PrivateDecryptingKey::generate(KeySize::Rsa2048).unwrap();
    let der = private_key.public_key().as_der().unwrap();
    service.set_key(ServicePublicKey::parse(der.as_ref()).unwrap());
    let result = service.release(&test_user(), URL).unwrap();
    let private_key = Pkcs1PrivateDecryptingKey::new(private_key).unwrap();
    let decrypt = |text: &str| {
        let mut out = vec![0; private_key.min_output_size()];
        let plain = private_key.decrypt(&STANDARD.decode(text).unwrap(), &mut out);
        String::from_utf8(plain.unwrap().to_vec()).unwrap()
    };
    assert_eq!(decrypt(&result.user), "mLee7");
    assert_eq!(decrypt(&result.attributes[0].1[0]), "M.Lee@example.edu");
    let without_key = body.replace("\"publicKey\"", "\"contacts\"");
    assert!(parse_with(&without_key).0.is_none());
}
