//! Both ceremonies with a key in software: all algorithms, each refusal, and answers that are no answers.

#![allow(clippy::unwrap_used, clippy::panic)]

mod key;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_factors::webauthn::{
    ANSWER_MAX, Assertion, Challenge, Credential, Person, Proof, Purpose, RelyingParty,
    WebauthnError,
};
use key::{ATTESTED, BACKUP_STATE, Key, Signer, USER_PRESENT, USER_VERIFIED};
use proptest::prelude::*;
use serde_json::{Value, json};

const CHALLENGE: &Challenge = &[0xfe; 32];
const HANDLE: &[u8] = b"random";

fn party() -> RelyingParty {
    let origins = ["https://sso.example.edu", "https://login.example.edu:8443"];
    RelyingParty::new("example.edu", "Example </script>", &origins).unwrap()
}

fn person(credentials: &[Credential]) -> Person<'_> {
    Person {
        handle: HANDLE,
        name: "ada",
        credentials,
    }
}

fn register(key: &Key, purpose: Purpose) -> Result<Credential, WebauthnError> {
    let options = party().creation_options(&person(&[]), purpose, CHALLENGE);
    party().register(&key.create(&options), purpose, CHALLENGE)
}

fn sign_in(key: &Key, credential: &Credential, purpose: Purpose) -> Result<Proof, WebauthnError> {
    let credentials = std::slice::from_ref(credential);
    let options = party().request_options(credentials, purpose, CHALLENGE);
    let answer = Assertion::read(&key.get(&options))?;
    party().verify(&answer, &person(credentials), purpose, CHALLENGE)
}

/// Changes bytes in a member of an answer.
fn changed(answer: &str, member: &str, change: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut answer: Value = serde_json::from_str(answer).unwrap();
    let member = &mut answer["response"][member];
    let mut bytes = URL_SAFE_NO_PAD.decode(member.as_str().unwrap()).unwrap();
    change(&mut bytes);
    *member = json!(URL_SAFE_NO_PAD.encode(bytes));
    answer.to_string()
}

/// Changes a key in one way, and returns why its registration and its sign-in are refused.
fn refused(change: impl Fn(&mut Key), purpose: Purpose) -> (WebauthnError, WebauthnError) {
    let mut key = Key::new(Signer::es256());
    key.flags |= USER_VERIFIED;
    let credential = register(&key, purpose).unwrap();
    sign_in(&key, &credential, purpose).unwrap();
    change(&mut key);
    (
        register(&key, purpose).unwrap_err(),
        sign_in(&key, &credential, purpose).unwrap_err(),
    )
}

#[test]
fn keys_of_all_algorithms_register_and_sign_in() {
    for signer in [Signer::es256(), Signer::ed25519(), Signer::rs256()] {
        let mut key = Key::new(signer);
        let credential = register(&key, Purpose::SecondFactor).unwrap();
        key.sign_count = 1;
        let proof = sign_in(&key, &credential, Purpose::SecondFactor).unwrap();
        assert_eq!(
            proof.credential,
            Credential {
                sign_count: 1,
                ..credential
            }
        );
        assert!(!proof.user_verified && !proof.may_be_copied);
    }
}

/// Chromium 156 and its virtual keys made these answers on a page of `localhost`.
#[test]
fn answers_of_a_real_browser_are_accepted() {
    let recorded: Value =
        serde_json::from_str(include_str!("../../testdata/chromium.json")).unwrap();
    let party = RelyingParty::new("localhost", "Castor", &["http://localhost:8017"]).unwrap();
    let challenge = &[7; 32];
    for recorded in recorded.as_array().unwrap() {
        let purpose = match recorded["name"].as_str().unwrap() {
            "passkey" => Purpose::Passkey,
            _ => Purpose::SecondFactor,
        };
        let registration = recorded["registration"].to_string();
        let credentials = [party.register(&registration, purpose, challenge).unwrap()];
        let person = Person {
            handle: b"0123456789abcdef",
            name: "ada",
            credentials: &credentials,
        };
        let answer = Assertion::read(&recorded["sign_in"].to_string()).unwrap();
        let proof = party.verify(&answer, &person, purpose, challenge).unwrap();
        let is_passkey = purpose == Purpose::Passkey;
        assert_eq!(answer.user_handle(), is_passkey.then_some(person.handle));
        assert_eq!(
            (proof.user_verified, proof.may_be_copied),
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
fn each_false_statement_of_the_browser_is_refused() {
    let says = |name: &str, value: Value| {
        let change = |key: &mut Key| key.client_data = json!({name: value});
        let (registration, sign_in) = refused(change, Purpose::SecondFactor);
        assert_eq!(registration, sign_in);
        sign_in
    };
    assert_eq!(says("type", json!("payment.get")), WebauthnError::OtherKind);
    assert_eq!(
        says("challenge", json!("AAAA")),
        WebauthnError::OtherChallenge
    );
    for origin in [
        "https://example.edu",
        "https://sso.example.edu.",
        "http://sso.example.edu",
        "null",
    ] {
        assert_eq!(
            says("origin", json!(origin)),
            WebauthnError::ForeignOrigin(origin.to_owned())
        );
    }
    assert_eq!(says("crossOrigin", json!(true)), WebauthnError::Embedded);
    assert_eq!(
        says("topOrigin", json!("https://sso.example.edu")),
        WebauthnError::Embedded
    );
    assert_eq!(
        says("origin", json!(1)),
        WebauthnError::Malformed("client data")
    );
}

#[test]
fn each_false_statement_of_the_key_is_refused() {
    let both = |why: WebauthnError| (why.clone(), why);
    let passkey = Purpose::Passkey;
    let other_id = |key: &mut Key| key.rp_id = "sso.example.edu".to_owned();
    assert_eq!(refused(other_id, passkey), both(WebauthnError::OtherParty));
    let untouched = |key: &mut Key| key.flags &= !USER_PRESENT;
    assert_eq!(refused(untouched, passkey), both(WebauthnError::NotPresent));
    let unverified = |key: &mut Key| key.flags &= !USER_VERIFIED;
    assert_eq!(
        refused(unverified, passkey),
        both(WebauthnError::NotVerified)
    );
    let copied = |key: &mut Key| key.flags |= BACKUP_STATE;
    assert_eq!(
        refused(copied, passkey),
        both(WebauthnError::Malformed("authenticator data"))
    );
    let endless = |key: &mut Key| key.id = vec![1; 1024];
    let unknown = (
        WebauthnError::Malformed("authenticator data"),
        WebauthnError::UnknownKey,
    );
    assert_eq!(refused(endless, passkey), unknown);
}

#[test]
fn a_registration_without_a_credential_is_refused() {
    let key = Key::new(Signer::es256());
    let options = party().creation_options(&person(&[]), Purpose::SecondFactor, CHALLENGE);
    let answer = changed(&key.create(&options), "attestationObject", |bytes| {
        let hash = digest(&SHA256, key.rp_id.as_bytes());
        let found = bytes.windows(32).position(|part| part == hash.as_ref());
        bytes[found.unwrap() + 32] &= !ATTESTED;
    });
    let refused = party().register(&answer, Purpose::SecondFactor, CHALLENGE);
    assert_eq!(refused, Err(WebauthnError::Malformed("authenticator data")));
}

#[test]
fn only_the_registered_key_of_this_person_signs_in() {
    let mut key = Key::new(Signer::es256());
    let credential = register(&key, Purpose::SecondFactor).unwrap();
    key.user_handle = Some(b"other".to_vec());
    assert_eq!(
        sign_in(&key, &credential, Purpose::SecondFactor),
        Err(WebauthnError::OtherPerson)
    );
    for same in [Some(HANDLE.to_vec()), Some(Vec::new()), None] {
        key.user_handle = same;
        sign_in(&key, &credential, Purpose::SecondFactor).unwrap();
    }
    for signer in [Signer::es256(), Signer::ed25519(), Signer::rs256()] {
        let other = Key::new(signer);
        assert_eq!(
            sign_in(&other, &credential, Purpose::SecondFactor),
            Err(WebauthnError::WrongSignature)
        );
    }
}

#[test]
fn the_signature_covers_what_the_browser_and_the_key_say() {
    let key = Key::new(Signer::es256());
    let credentials = [register(&key, Purpose::SecondFactor).unwrap()];
    let options = party().request_options(&credentials, Purpose::SecondFactor, CHALLENGE);
    let answer = key.get(&options);
    let verify = |answer: &str| {
        let answer = Assertion::read(answer)?;
        party().verify(
            &answer,
            &person(&credentials),
            Purpose::SecondFactor,
            CHALLENGE,
        )
    };
    verify(&answer).unwrap();
    // The same JSON with a blank behind it, and another counter.
    let with_blank = changed(&answer, "clientDataJSON", |bytes| bytes.push(b' '));
    assert_eq!(verify(&with_blank), Err(WebauthnError::WrongSignature));
    let other_count = changed(&answer, "authenticatorData", |bytes| bytes[36] = 1);
    assert_eq!(verify(&other_count), Err(WebauthnError::WrongSignature));
}

#[test]
fn a_counter_that_does_not_grow_is_a_hint() {
    let mut key = Key::new(Signer::es256());
    let mut credential = register(&key, Purpose::SecondFactor).unwrap();
    for (sign_count, may_be_copied) in [
        (0, false),
        (5, false),
        (5, true),
        (4, true),
        (6, false),
        (0, true),
    ] {
        key.sign_count = sign_count;
        let proof = sign_in(&key, &credential, Purpose::SecondFactor).unwrap();
        assert_eq!(proof.may_be_copied, may_be_copied, "{sign_count}");
        credential = proof.credential;
    }
}

#[test]
fn options_are_what_browsers_expect() {
    let key = Key::new(Signer::es256());
    let credentials = [register(&key, Purpose::SecondFactor).unwrap()];
    let options = party().creation_options(&person(&credentials), Purpose::SecondFactor, CHALLENGE);
    assert!(!options.contains('<'), "{options}");
    let known = json!([{"type": "public-key", "id": credentials[0].id, "transports": ["usb"]}]);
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
        "excludeCredentials": known,
        "authenticatorSelection": {"residentKey": "discouraged", "userVerification": "discouraged"},
        "attestation": "none",
    });
    assert_eq!(serde_json::from_str::<Value>(&options).unwrap(), expected);
    let options = party().request_options(&credentials, Purpose::Passkey, CHALLENGE);
    let expected = json!({
        "challenge": challenge,
        "rpId": "example.edu",
        "timeout": 300_000,
        "allowCredentials": known,
        "userVerification": "required",
    });
    assert_eq!(serde_json::from_str::<Value>(&options).unwrap(), expected);
}

#[test]
fn an_endless_answer_is_refused() {
    let answer = " ".repeat(ANSWER_MAX + 1);
    assert_eq!(
        Assertion::read(&answer).map(|_| ()),
        Err(WebauthnError::TooLong)
    );
    let refused = party().register(&answer, Purpose::Passkey, CHALLENGE);
    assert_eq!(refused, Err(WebauthnError::TooLong));
}

proptest! {
    #[test]
    fn no_answer_panics(text: String, places: Vec<(prop::sample::Index, u8)>, end: Vec<u8>) {
        let _ = party().register(&text, Purpose::SecondFactor, CHALLENGE);
        let _ = Assertion::read(&text);
        let key = Key::new(Signer::es256());
        let options = party().creation_options(&person(&[]), Purpose::SecondFactor, CHALLENGE);
        for member in ["attestationObject", "clientDataJSON"] {
            let answer = changed(&key.create(&options), member, |bytes| {
                for (place, byte) in places.iter().take(3) {
                    *place.get_mut(bytes) = *byte;
                }
                bytes.extend(&end);
            });
            let _ = party().register(&answer, Purpose::SecondFactor, CHALLENGE);
        }
    }

    #[test]
    fn no_stored_key_panics(public_key: Vec<u8>) {
        let mut key = Key::new(Signer::es256());
        key.sign_count = 1;
        let credential = Credential { public_key, ..register(&key, Purpose::SecondFactor).unwrap() };
        prop_assert_eq!(sign_in(&key, &credential, Purpose::SecondFactor), Err(WebauthnError::UnknownAlgorithm));
    }
}

/// The private key to the registration in `testdata/apereo.json`, which Apereo CAS could have exported.
const EXPORTED: &str =
    "MEECAQAwEwYHKoZIzj0CAQYIKoZIzj0DAQcEJzAlAgEBBCBKxjPQmGZQJRUE000Ten4gXnGZLPTXV7yuZ2U0WFRiuQ";

#[test]
fn a_key_that_another_server_has_registered_goes_on_working() {
    let exported: Value = serde_json::from_str(include_str!("../../testdata/apereo.json")).unwrap();
    let known = &exported["credential"];
    let credential = json!({
        "id": known["credentialId"],
        "public_key": known["publicKeyCose"],
        "sign_count": known["signatureCount"],
    });
    let credential: Credential = serde_json::from_value(credential).unwrap();
    credential.check().unwrap();
    let private = URL_SAFE_NO_PAD.decode(EXPORTED).unwrap();
    let pair = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_ASN1_SIGNING, &private);
    let mut key = Key::new(Signer::Es256(pair.unwrap()));
    key.id = URL_SAFE_NO_PAD.decode(&credential.id).unwrap();
    key.user_handle = Some(HANDLE.to_vec());
    key.sign_count = credential.sign_count + 1;
    let proof = sign_in(&key, &credential, Purpose::SecondFactor).unwrap();
    assert!(!proof.may_be_copied);
}
