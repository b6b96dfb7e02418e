//! XML that applications and identity providers send: requests to sign in and out, and their answers.

use std::sync::LazyLock;

use castor_saml::keys::Credential;
use castor_saml::message::{AuthnRequest, Expected, LogoutRequest, LogoutResponse, SignedIn};
use castor_saml::signature::{Sha1, verify};
use castor_saml::xml::{Limits, canonical, read};
use jiff::{SignedDuration, Timestamp};

static KEYS: LazyLock<[Credential; 1]> = LazyLock::new(|| {
    let key = include_str!("../../../saml/testdata/sp.key");
    let certificate = include_str!("../../../saml/testdata/sp.crt");
    [Credential::read(key, certificate).expect("the samples belong together")]
});

/// The bytes of a message.
pub fn saml_message(bytes: &[u8]) {
    let most = 64 * bytes.len() + 65_536;
    let Ok(root) = super::within(most, || read(bytes, &Limits::MESSAGE)) else {
        return;
    };
    let text = canonical(&root, &[], None);
    let open = Limits {
        bytes: usize::MAX,
        ..Limits::MESSAGE
    };
    let again = read(text.as_bytes(), &open).expect("canonical text is XML");
    assert_eq!(canonical(&again, &[], None), text);
    assert!(
        verify(&root, &[], Sha1::Refused).is_err(),
        "nobody signed it"
    );
    let _ = AuthnRequest::read(&root);
    let _ = LogoutRequest::read_with(&root, &*KEYS);
    let _ = LogoutResponse::read(&root);
    let expected = Expected {
        issuer: "https://sso.example.org/idp",
        certificates: &[],
        destination: "https://app.example.org/acs",
        audience: "https://app.example.org/sp",
        now: Timestamp::UNIX_EPOCH,
        skew: SignedDuration::from_mins(1),
        keys: &*KEYS,
    };
    let signed_in = SignedIn::accept(&root, &expected, |_| true);
    assert!(signed_in.is_err(), "nobody signed it");
}
