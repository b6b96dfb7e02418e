//! A software authenticator and browser that produce valid and invalid responses.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair as RsaKeyPair, KeySize};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

pub(crate) const USER_PRESENT: u8 = 1;
pub(crate) const USER_VERIFIED: u8 = 1 << 2;
pub(crate) const BACKUP_STATE: u8 = 1 << 4;
pub(crate) const ATTESTED: u8 = 1 << 6;

pub(crate) enum Signer {
    Es256(EcdsaKeyPair),
    EdDsa(Ed25519KeyPair),
    Rs256(RsaKeyPair),
}

impl Signer {
    pub(crate) fn es256() -> Self {
        Self::Es256(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).unwrap())
    }

    pub(crate) fn ed25519() -> Self {
        Self::EdDsa(Ed25519KeyPair::generate().unwrap())
    }

    pub(crate) fn rs256() -> Self {
        Self::Rs256(RsaKeyPair::generate(KeySize::Rsa2048).unwrap())
    }

    fn cose_key(&self) -> Vec<u8> {
        match self {
            Self::Es256(pair) => {
                let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
                let prefix = [0xa5, 0x01, 0x02, 0x03, 0x26, 0x20, 0x01, 0x21];
                [&prefix, &*cbor_bytes(x), &[0x22], &*cbor_bytes(y)].concat()
            }
            Self::EdDsa(pair) => {
                let prefix = [0xa4, 0x01, 0x01, 0x03, 0x27, 0x20, 0x06, 0x21];
                [&prefix, &*cbor_bytes(pair.public_key().as_ref())].concat()
            }
            Self::Rs256(pair) => {
                let public = pair.public_key();
                let n = public.modulus().big_endian_without_leading_zero();
                let e = public.exponent().big_endian_without_leading_zero();
                let prefix = [0xa4, 0x01, 0x03, 0x03, 0x39, 0x01, 0x00, 0x20];
                [&prefix, &*cbor_bytes(n), &[0x21], &*cbor_bytes(e)].concat()
            }
        }
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        match self {
            Self::Es256(pair) => pair.sign(&random, message).unwrap().as_ref().to_vec(),
            Self::EdDsa(pair) => pair.sign(message).as_ref().to_vec(),
            Self::Rs256(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature)
                    .unwrap();
                signature
            }
        }
    }
}

fn cbor_bytes(bytes: &[u8]) -> Vec<u8> {
    let length = u16::try_from(bytes.len()).unwrap().to_be_bytes();
    [&[0x59], &length[..], bytes].concat()
}

/// An authenticator with one credential. Tests modify its fields to produce invalid responses.
pub(crate) struct SoftAuthenticator {
    pub(crate) signer: Signer,
    pub(crate) id: Vec<u8>,
    pub(crate) user_handle: Option<Vec<u8>>,
    pub(crate) rp_id: String,
    pub(crate) flags: u8,
    pub(crate) sign_count: u32,
    /// Replaces members of the client data.
    pub(crate) client_data: Value,
}

impl SoftAuthenticator {
    pub(crate) fn new(signer: Signer) -> Self {
        Self {
            signer,
            id: vec![0xfb; 32],
            user_handle: None,
            rp_id: "example.edu".to_owned(),
            flags: USER_PRESENT,
            sign_count: 0,
            client_data: json!({}),
        }
    }

    /// Simulates `navigator.credentials.create`.
    pub(crate) fn create(&self, options: &str) -> String {
        let client_data = self.client_data("webauthn.create", options);
        let id_length = u16::try_from(self.id.len()).unwrap().to_be_bytes();
        let credential = [
            &[0xaa; 16],
            &id_length[..],
            &self.id,
            &self.signer.cose_key(),
        ]
        .concat();
        let data = [self.authenticator_data(self.flags | ATTESTED), credential].concat();
        let object = [
            b"\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData",
            &*cbor_bytes(&data),
        ]
        .concat();
        self.credential_json(json!({
            "clientDataJSON": URL_SAFE_NO_PAD.encode(client_data),
            "attestationObject": URL_SAFE_NO_PAD.encode(object),
            "transports": ["usb"],
        }))
    }

    /// Simulates `navigator.credentials.get`.
    pub(crate) fn get(&self, options: &str) -> String {
        let client_data = self.client_data("webauthn.get", options);
        let data = self.authenticator_data(self.flags);
        let signed = [&*data, digest(&SHA256, &client_data).as_ref()].concat();
        self.credential_json(json!({
            "clientDataJSON": URL_SAFE_NO_PAD.encode(client_data),
            "authenticatorData": URL_SAFE_NO_PAD.encode(data),
            "signature": URL_SAFE_NO_PAD.encode(self.signer.sign(&signed)),
            "userHandle": self.user_handle.as_ref().map(|handle| URL_SAFE_NO_PAD.encode(handle)),
        }))
    }

    fn credential_json(&self, response: Value) -> String {
        let id = URL_SAFE_NO_PAD.encode(&self.id);
        json!({"id": id, "rawId": id, "type": "public-key", "response": response}).to_string()
    }

    fn client_data(&self, kind: &str, options: &str) -> Vec<u8> {
        let options: Value = serde_json::from_str(options).unwrap();
        let mut data = json!({
            "type": kind,
            "challenge": options["challenge"],
            "origin": "https://sso.example.edu",
            "crossOrigin": false,
        });
        for (name, value) in self.client_data.as_object().unwrap() {
            data[name] = value.clone();
        }
        data.to_string().into_bytes()
    }

    fn authenticator_data(&self, flags: u8) -> Vec<u8> {
        let hash = digest(&SHA256, self.rp_id.as_bytes());
        [hash.as_ref(), &[flags], &self.sign_count.to_be_bytes()].concat()
    }
}
