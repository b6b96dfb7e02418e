//! Fuzzes the SAML authentication and logout messages that SPs and IdPs send.

use std::sync::LazyLock;

use castor_saml::keys::SamlCredential;
use castor_saml::message::{
    AuthnRequest, LogoutRequest, LogoutResponse, ResponseExpectations, ValidatedAssertion,
};
use castor_saml::signature::{Sha1Policy, verify};
use castor_saml::xml::{XmlLimits, canonicalize, parse};
use jiff::{SignedDuration, Timestamp};

static KEYS: LazyLock<[SamlCredential; 1]> = LazyLock::new(|| {
    let key = include_str!("../../../saml/testdata/sp.key");
    let certificate = include_str!("../../../saml/testdata/sp.crt");
    [SamlCredential::from_pem(key, certificate).expect("the test key matches its certificate")]
});

/// The input is the XML of one message.
pub fn saml_message(bytes: &[u8]) {
    let max_bytes = 64 * bytes.len() + 65_536;
    let Ok(root) = super::with_memory_limit(max_bytes, || parse(bytes, &XmlLimits::MESSAGE)) else {
        return;
    };
    let text = canonicalize(&root, &[], None);
    let unlimited = XmlLimits {
        max_bytes: usize::MAX,
        ..XmlLimits::MESSAGE
    };
    let reparsed = parse(text.as_bytes(), &unlimited).expect("canonical text is XML");
    assert_eq!(canonicalize(&reparsed, &[], None), text);
    assert!(
        verify(&root, &[], Sha1Policy::Deny).is_err(),
        "verified without a trusted key"
    );
    let _ = AuthnRequest::parse(&root);
    let _ = LogoutRequest::parse_with_keys(&root, &*KEYS);
    let _ = LogoutResponse::parse(&root);
    let expected = ResponseExpectations {
        issuer: "https://sso.example.org/idp",
        certificates: &[],
        destination: "https://app.example.org/acs",
        audience: "https://app.example.org/sp",
        now: Timestamp::UNIX_EPOCH,
        skew: SignedDuration::from_mins(1),
        keys: &*KEYS,
    };
    let result = ValidatedAssertion::from_response(&root, &expected, |_| true);
    assert!(result.is_err(), "verified without a trusted key");
}
