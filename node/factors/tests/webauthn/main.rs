//! Tests both ceremonies with a software authenticator: all algorithms, each error, and malformed
//! responses.

#![allow(clippy::unwrap_used, clippy::panic)]

mod key;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_factors::webauthn::{
    Challenge, CredentialUse, MAX_RESPONSE_BYTES, RelyingParty, VerifiedCredential,
    WebauthnAssertion, WebauthnCredential, WebauthnError, WebauthnUser,
};
use key::{ATTESTED, BACKUP_STATE, Signer, SoftAuthenticator, USER_PRESENT, USER_VERIFIED};
use proptest::prelude::*;
use serde_json::{Value, json};

const CHALLENGE: &Challenge = &[0xfe; 32];
const HANDLE: &[u8] = b"random";

fn party() -> RelyingParty {
    let origins = ["https://sso.example.edu", "https://login.example.edu:8443"];
    RelyingParty::new("example.edu", "Example </script>", &origins).unwrap()
}

fn user(credentials: &[WebauthnCredential]) -> WebauthnUser<'_> {
    WebauthnUser {
        handle: HANDLE,
        name: "ada",
        credentials,
    }
}

fn register(
    key: &SoftAuthenticator,
    purpose: CredentialUse,
) -> Result<WebauthnCredential, WebauthnError> {
    let options = party().creation_options(&user(&[]), purpose, CHALLENGE);
    party().register(&key.create(&options), purpose, CHALLENGE)
}

fn authenticate(
    key: &SoftAuthenticator,
    credential: &WebauthnCredential,
    purpose: CredentialUse,
) -> Result<VerifiedCredential, WebauthnError> {
    let credentials = std::slice::from_ref(credential);
    let options = party().request_options(credentials, purpose, CHALLENGE);
    let response = WebauthnAssertion::parse(&key.get(&options))?;
    party().verify(&response, &user(credentials), purpose, CHALLENGE)
}

/// Modifies the decoded bytes of one member of a response.
fn tamper(response: &str, member: &str, change: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut response: Value = serde_json::from_str(response).unwrap();
    let member = &mut response["response"][member];
    let mut bytes = URL_SAFE_NO_PAD.decode(member.as_str().unwrap()).unwrap();
    change(&mut bytes);
    *member = json!(URL_SAFE_NO_PAD.encode(bytes));
    response.to_string()
}

/// Applies `change` to an authenticator, and returns the errors from registration and
/// authentication.
fn ceremony_errors(
    change: impl Fn(&mut SoftAuthenticator),
    purpose: CredentialUse,
) -> (WebauthnError, WebauthnError) {
    let mut key = SoftAuthenticator::new(Signer::es256());
    key.flags |= USER_VERIFIED;
    let credential = register(&key, purpose).unwrap();
    authenticate(&key, &credential, purpose).unwrap();
    change(&mut key);
    (
        register(&key, purpose).unwrap_err(),
        authenticate(&key, &credential, purpose).unwrap_err(),
    )
}

#[test]
fn all_algorithms_register_and_authenticate() {
    for signer in [Signer::es256(), Signer::ed25519(), Signer::rs256()] {
        let mut key = SoftAuthenticator::new(signer);
        let credential = register(&key, CredentialUse::SecondFactor).unwrap();
        key.sign_count = 1;
        let verified = authenticate(&key, &credential, CredentialUse::SecondFactor).unwrap();
        assert_eq!(
            verified.credential,
            WebauthnCredential {
                sign_count: 1,
                ..credential
            }
        );
        assert!(!verified.user_verified && !verified.may_be_cloned);
    }
}

/// The responses were recorded from the virtual authenticators of Chromium 156 on `localhost`.
#[test]
fn recorded_chromium_responses_are_accepted() {
    let recorded: Value =
        serde_json::from_str(include_str!("../../testdata/chromium.json")).unwrap();
    let party = RelyingParty::new("localhost", "Castor", &["http://localhost:8017"]).unwrap();
    let challenge = &[7; 32];
    for recorded in recorded.as_array().unwrap() {
        let purpose = match recorded["name"].as_str().unwrap() {
            "passkey" => CredentialUse::Passkey,
            _ => CredentialUse::SecondFactor,
        };
        let registration = recorded["registration"].to_string();
        let credentials = [party.register(&registration, purpose, challenge).unwrap()];
        let user = WebauthnUser {
            handle: b"0123456789abcdef",
            name: "ada",
            credentials: &credentials,
        };
        let response = WebauthnAssertion::parse(&recorded["sign_in"].to_string()).unwrap();
        let verified = party.verify(&response, &user, purpose, challenge).unwrap();
        let is_passkey = purpose == CredentialUse::Passkey;
        assert_eq!(response.user_handle(), is_passkey.then_some(user.handle));
        assert_eq!(
            (verified.user_verified, verified.may_be_cloned),
            (is_passkey, false)
        );
        let [credential] = credentials;
        assert_eq!(
            (credential.backup_eligible, credential.backup_state),
            (is_passkey, is_passkey)
        );
    }
}

#[test]
fn invalid_client_data_is_rejected() {
    let error_for = |name: &str, value: Value| {
        let change = |key: &mut SoftAuthenticator| key.client_data = json!({name: value});
        let (registration, authentication) = ceremony_errors(change, CredentialUse::SecondFactor);
        assert_eq!(registration, authentication);
        authentication
    };
    assert_eq!(
        error_for("type", json!("payment.get")),
        WebauthnError::TypeMismatch
    );
    assert_eq!(
        error_for("challenge", json!("AAAA")),
        WebauthnError::ChallengeMismatch
    );
    for origin in [
        "https://example.edu",
        "https://sso.example.edu.",
        "http://sso.example.edu",
        "null",
    ] {
        assert_eq!(
            error_for("origin", json!(origin)),
            WebauthnError::ForeignOrigin(origin.to_owned())
        );
    }
    assert_eq!(
        error_for("crossOrigin", json!(true)),
        WebauthnError::CrossOrigin
    );
    assert_eq!(
        error_for("topOrigin", json!("https://sso.example.edu")),
        WebauthnError::CrossOrigin
    );
    assert_eq!(
        error_for("origin", json!(1)),
        WebauthnError::Malformed("client data")
    );
}

#[test]
fn invalid_authenticator_data_is_rejected() {
    let both = |error: WebauthnError| (error.clone(), error);
    let passkey = CredentialUse::Passkey;
    let other_id = |key: &mut SoftAuthenticator| key.rp_id = "sso.example.edu".to_owned();
    assert_eq!(
        ceremony_errors(other_id, passkey),
        both(WebauthnError::RpIdMismatch)
    );
    let untouched = |key: &mut SoftAuthenticator| key.flags &= !USER_PRESENT;
    assert_eq!(
        ceremony_errors(untouched, passkey),
        both(WebauthnError::UserNotPresent)
    );
    let unverified = |key: &mut SoftAuthenticator| key.flags &= !USER_VERIFIED;
    assert_eq!(
        ceremony_errors(unverified, passkey),
        both(WebauthnError::UserNotVerified)
    );
    let backed_up = |key: &mut SoftAuthenticator| key.flags |= BACKUP_STATE;
    assert_eq!(
        ceremony_errors(backed_up, passkey),
        both(WebauthnError::Malformed("authenticator data"))
    );
    let long_id = |key: &mut SoftAuthenticator| key.id = vec![1; 1024];
    let unknown = (
        WebauthnError::Malformed("authenticator data"),
        WebauthnError::UnknownKey,
    );
    assert_eq!(ceremony_errors(long_id, passkey), unknown);
}

#[test]
fn registration_without_credential_is_rejected() {
    let key = SoftAuthenticator::new(Signer::es256());
    let options = party().creation_options(&user(&[]), CredentialUse::SecondFactor, CHALLENGE);
    let response = tamper(&key.create(&options), "attestationObject", |bytes| {
        let hash = digest(&SHA256, key.rp_id.as_bytes());
        let offset = bytes.windows(32).position(|part| part == hash.as_ref());
        bytes[offset.unwrap() + 32] &= !ATTESTED;
    });
    let result = party().register(&response, CredentialUse::SecondFactor, CHALLENGE);
    assert_eq!(result, Err(WebauthnError::Malformed("authenticator data")));
}

#[test]
fn other_key_or_user_handle_is_rejected() {
    let mut key = SoftAuthenticator::new(Signer::es256());
    let credential = register(&key, CredentialUse::SecondFactor).unwrap();
    key.user_handle = Some(b"other".to_vec());
    assert_eq!(
        authenticate(&key, &credential, CredentialUse::SecondFactor),
        Err(WebauthnError::UserHandleMismatch)
    );
    for handle in [Some(HANDLE.to_vec()), Some(Vec::new()), None] {
        key.user_handle = handle;
        authenticate(&key, &credential, CredentialUse::SecondFactor).unwrap();
    }
    for signer in [Signer::es256(), Signer::ed25519(), Signer::rs256()] {
        let other = SoftAuthenticator::new(signer);
        assert_eq!(
            authenticate(&other, &credential, CredentialUse::SecondFactor),
            Err(WebauthnError::InvalidSignature)
        );
    }
}

#[test]
fn signature_covers_client_and_authenticator_data() {
    let key = SoftAuthenticator::new(Signer::es256());
    let credentials = [register(&key, CredentialUse::SecondFactor).unwrap()];
    let options = party().request_options(&credentials, CredentialUse::SecondFactor, CHALLENGE);
    let response = key.get(&options);
    let verify = |response: &str| {
        let response = WebauthnAssertion::parse(response)?;
        party().verify(
            &response,
            &user(&credentials),
            CredentialUse::SecondFactor,
            CHALLENGE,
        )
    };
    verify(&response).unwrap();
    // Append a space to the JSON, and then change the counter.
    let with_space = tamper(&response, "clientDataJSON", |bytes| bytes.push(b' '));
    assert_eq!(verify(&with_space), Err(WebauthnError::InvalidSignature));
    let other_count = tamper(&response, "authenticatorData", |bytes| bytes[36] = 1);
    assert_eq!(verify(&other_count), Err(WebauthnError::InvalidSignature));
}

#[test]
fn stale_counter_indicates_a_clone() {
    let mut key = SoftAuthenticator::new(Signer::es256());
    let mut credential = register(&key, CredentialUse::SecondFactor).unwrap();
    for (sign_count, may_be_cloned) in [
        (0, false),
        (5, false),
        (5, true),
        (4, true),
        (6, false),
        (0, true),
    ] {
        key.sign_count = sign_count;
        let verified = authenticate(&key, &credential, CredentialUse::SecondFactor).unwrap();
        assert_eq!(verified.may_be_cloned, may_be_cloned, "{sign_count}");
        credential = verified.credential;
    }
}

#[test]
fn options_have_the_expected_format() {
    let key = SoftAuthenticator::new(Signer::es256());
    let credentials = [register(&key, CredentialUse::SecondFactor).unwrap()];
    let options =
        party().creation_options(&user(&credentials), CredentialUse::SecondFactor, CHALLENGE);
    assert!(!options.contains('<'), "{options}");
    let descriptors =
        json!([{"type": "public-key", "id": credentials[0].id, "transports": ["usb"]}]);
    let challenge = "_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v7-_v4";
    let expected = json!({
        "rp": {"id": "example.edu", "name": "Example </script>"},
        "user": {"id": "cmFuZG9t", "name": "ada", "displayName": "ada"},
        "challenge": challenge,
        "pubKeyCredParams": [
            {"type": "public-key", "alg": -7},
            {"type": "public-key", "alg": -8},
            {"type": "public-key", "alg": -257},
        ],
        "timeout": 300_000,
        "excludeCredentials": descriptors,
        "authenticatorSelection": {"residentKey": "discouraged", "userVerification": "discouraged"},
        "attestation": "none",
    });
    assert_eq!(serde_json::from_str::<Value>(&options).unwrap(), expected);
    let options = party().request_options(&credentials, CredentialUse::Passkey, CHALLENGE);
    let expected = json!({
        "challenge": challenge,
        "rpId": "example.edu",
        "timeout": 300_000,
        "allowCredentials": descriptors,
        "userVerification": "required",
    });
    assert_eq!(serde_json::from_str::<Value>(&options).unwrap(), expected);
}

#[test]
fn oversized_response_is_rejected() {
    let response = " ".repeat(MAX_RESPONSE_BYTES + 1);
    assert_eq!(
        WebauthnAssertion::parse(&response).map(|_| ()),
        Err(WebauthnError::TooLong)
    );
    let result = party().register(&response, CredentialUse::Passkey, CHALLENGE);
    assert_eq!(result, Err(WebauthnError::TooLong));
}

proptest! {
    #[test]
    fn arbitrary_response_never_panics(text: String, mutations: Vec<(prop::sample::Index, u8)>, suffix: Vec<u8>) {
        let _ = party().register(&text, CredentialUse::SecondFactor, CHALLENGE);
        let _ = WebauthnAssertion::parse(&text);
        let key = SoftAuthenticator::new(Signer::es256());
        let options = party().creation_options(&user(&[]), CredentialUse::SecondFactor, CHALLENGE);
        for member in ["attestationObject", "clientDataJSON"] {
            let response = tamper(&key.create(&options), member, |bytes| {
                for (index, byte) in mutations.iter().take(3) {
                    *index.get_mut(bytes) = *byte;
                }
                bytes.extend(&suffix);
            });
            let _ = party().register(&response, CredentialUse::SecondFactor, CHALLENGE);
        }
    }

    #[test]
    fn arbitrary_stored_key_never_panics(public_key: Vec<u8>) {
        let mut key = SoftAuthenticator::new(Signer::es256());
        key.sign_count = 1;
        let credential = WebauthnCredential { public_key, ..register(&key, CredentialUse::SecondFactor).unwrap() };
        prop_assert_eq!(authenticate(&key, &credential, CredentialUse::SecondFactor), Err(WebauthnError::UnknownAlgorithm));
    }
}

/// The private key for the registration in `testdata/apereo.json`, which has the export format of
/// Apereo CAS.
const EXPORTED_PRIVATE_KEY: &str =
    "MEECAQAwEwYHKoZIzj0CAQYIKoZIzj0DAQcEJzAlAgEBBCBKxjPQmGZQJRUE000Ten4gXnGZLPTXV7yuZ2U0WFRiuQ";

#[test]
fn imported_credential_authenticates() {
    let exported: Value = serde_json::from_str(include_str!("../../testdata/apereo.json")).unwrap();
    let record = &exported["credential"];
    let credential = json!({
        "id": record["credentialId"],
        "public_key": record["publicKeyCose"],
        "sign_count": record["signatureCount"],
    });
    let credential: WebauthnCredential = serde_json::from_value(credential).unwrap();
    credential.validate().unwrap();
    let private = URL_SAFE_NO_PAD.decode(EXPORTED_PRIVATE_KEY).unwrap();
    let pair = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_ASN1_SIGNING, &private);
    let mut key = SoftAuthenticator::new(Signer::Es256(pair.unwrap()));
    key.id = URL_SAFE_NO_PAD.decode(&credential.id).unwrap();
    key.user_handle = Some(HANDLE.to_vec());
    key.sign_count = credential.sign_count + 1;
    let verified = authenticate(&key, &credential, CredentialUse::SecondFactor).unwrap();
    assert!(!verified.may_be_cloned);
}
