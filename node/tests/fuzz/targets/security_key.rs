//! Fuzzes WebAuthn registration and authentication responses.

use castor_factors::webauthn::{
    CredentialUse, RelyingParty, WebauthnAssertion, WebauthnCredential, WebauthnUser,
};

/// The input is the value of the form field.
pub fn security_key(bytes: &[u8]) {
    let Ok(response) = std::str::from_utf8(bytes) else {
        return;
    };
    let origins = ["https://sso.example.edu"];
    let party = RelyingParty::new("example.edu", "Example", &origins).expect("valid relying party");
    let challenge = &[0xfe; 32];
    let max_bytes = 64 * bytes.len() + 65_536;
    let registered = super::with_memory_limit(max_bytes, || {
        party.register(response, CredentialUse::SecondFactor, challenge)
    });
    let mut credentials = Vec::new();
    if let Ok(credential) = registered {
        let text = serde_json::to_string(&credential).expect("the credential serializes");
        let stored: WebauthnCredential =
            serde_json::from_str(&text).expect("the credential deserializes");
        assert_eq!(serde_json::to_string(&stored).ok(), Some(text));
        credentials.push(stored);
    }
    let Ok(assertion) = super::with_memory_limit(max_bytes, || WebauthnAssertion::parse(response))
    else {
        return;
    };
    let user = WebauthnUser {
        handle: b"random",
        name: "ada",
        credentials: &credentials,
    };
    let verified = party.verify(&assertion, &user, CredentialUse::SecondFactor, challenge);
    assert!(verified.is_err(), "a forged assertion was accepted");
}
