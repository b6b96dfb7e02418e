//! Decrypts assertions and name identifiers from an IdP.
//!
//! All failures are indistinguishable, and the number of RSA operations per message is limited.
//! PKCS#1 v1.5 key transport is not supported, because its failures reveal the message key. Neither
//! is RSA-OAEP with two different hashes, which the cryptographic library lacks.

use aws_lc_rs::aead::{
    self, AES_128_GCM, AES_192_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey,
};
use aws_lc_rs::cipher::{
    self, AES_128, AES_192, AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey,
};
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OAEP_SHA384_MGF1SHA384, OAEP_SHA512_MGF1SHA512,
    OaepAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::keys::{Certificate, SamlCredential};
use crate::namespace::{ASSERTION, ENCRYPTION, SIGNATURE};
use crate::xml::{Element, XmlLimits, parse_fragment};

/// The limit per message. Anyone can send a message, and each operation costs as much as a
/// signature.
const MAX_RSA_OPERATIONS: usize = 8;

/// In order of preference.
const CIPHERS: [(&str, CipherMode); 6] = [
    (
        "http://www.w3.org/2009/xmlenc11#aes128-gcm",
        CipherMode::Gcm(&AES_128_GCM),
    ),
    (
        "http://www.w3.org/2009/xmlenc11#aes256-gcm",
        CipherMode::Gcm(&AES_256_GCM),
    ),
    (
        "http://www.w3.org/2009/xmlenc11#aes192-gcm",
        CipherMode::Gcm(&AES_192_GCM),
    ),
    (
        "http://www.w3.org/2001/04/xmlenc#aes128-cbc",
        CipherMode::Cbc(&AES_128),
    ),
    (
        "http://www.w3.org/2001/04/xmlenc#aes256-cbc",
        CipherMode::Cbc(&AES_256),
    ),
    (
        "http://www.w3.org/2001/04/xmlenc#aes192-cbc",
        CipherMode::Cbc(&AES_192),
    ),
];

/// The first is preferred, because it leaves the sender the fewest options.
const KEY_TRANSPORTS: [&str; 2] = [
    "http://www.w3.org/2001/04/xmlenc#rsa-oaep-mgf1p",
    "http://www.w3.org/2009/xmlenc11#rsa-oaep",
];

/// Whether AES-CBC is accepted.
///
/// *Security*: CBC is not authenticated, so an attacker who can submit modified ciphertexts can
/// recover the plaintext from the responses. Allow it only under a verified signature.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CbcPolicy {
    Deny,
    Allow,
}

/// Decrypts the parts of one message.
pub(crate) struct Decrypter<'a> {
    keys: &'a [SamlCredential],
    operations_left: usize,
}

impl<'a> Decrypter<'a> {
    pub(crate) fn new(keys: &'a [SamlCredential]) -> Self {
        Self {
            keys,
            operations_left: MAX_RSA_OPERATIONS,
        }
    }

    /// Decrypts an `EncryptedAssertion` or `EncryptedID`, which must contain an element called
    /// `name`. Returns `None` on any failure.
    pub(crate) fn decrypt(
        &mut self,
        encrypted: &Element,
        name: &str,
        cbc: CbcPolicy,
    ) -> Option<Element> {
        let data = encrypted.required_child(ENCRYPTION, "EncryptedData").ok()?;
        let method = data.required_child(ENCRYPTION, "EncryptionMethod").ok()?;
        let method = method.attribute("Algorithm")?;
        let (_, mode) = CIPHERS.into_iter().find(|(uri, _)| *uri == method)?;
        if matches!(mode, CipherMode::Cbc(_)) && cbc == CbcPolicy::Deny {
            return None;
        }
        let mut content = Zeroizing::new(cipher_value(data)?);
        let key_infos = data.children(SIGNATURE, "KeyInfo");
        let mut keys = key_infos
            .chain([encrypted])
            .flat_map(|parent| parent.children(ENCRYPTION, "EncryptedKey"));
        let key = keys.find_map(|key| self.decrypt_key(key))?;
        let plaintext = mode.decrypt(&key, &mut content)?;
        let element = parse_fragment(plaintext, encrypted, &XmlLimits::RESPONSE).ok()?;
        element.is(ASSERTION, name).then_some(element)
    }

    /// Decrypts an `EncryptedKey` with one of our keys.
    fn decrypt_key(&mut self, encrypted: &Element) -> Option<Zeroizing<Vec<u8>>> {
        let method = encrypted
            .required_child(ENCRYPTION, "EncryptionMethod")
            .ok()?;
        let algorithm = oaep_algorithm(method)?;
        let label = match method.child(ENCRYPTION, "OAEPparams").ok()? {
            Some(label) => Some(decode_base64(label)?),
            None => None,
        };
        let value = cipher_value(encrypted)?;
        let recipients = recipient_certificates(encrypted);
        for key in self.keys.iter().filter(|key| key.can_decrypt()) {
            // Compare keys, because a renewed certificate can have the same key.
            let is_ours =
                |recipient: &Certificate| recipient.public_key() == key.certificate().public_key();
            if !recipients.is_empty() && !recipients.iter().any(is_ours) {
                continue;
            }
            self.operations_left = self.operations_left.checked_sub(1)?;
            if let Some(secret) = key
                .private_key()
                .decrypt(algorithm, &value, label.as_deref())
            {
                return Some(secret);
            }
        }
        None
    }
}

/// Returns the algorithms to list in our metadata. CBC is omitted, because it is accepted only in a
/// signed response.
pub(crate) fn advertised_algorithms() -> Vec<&'static str> {
    let ciphers = CIPHERS
        .into_iter()
        .filter(|(_, mode)| matches!(mode, CipherMode::Gcm(_)));
    let ciphers = ciphers.map(|(uri, _)| uri);
    ciphers.chain(KEY_TRANSPORTS).collect()
}

#[derive(Clone, Copy)]
enum CipherMode {
    Gcm(&'static aead::Algorithm),
    Cbc(&'static cipher::Algorithm),
}

impl CipherMode {
    /// `content` begins with the IV.
    fn decrypt<'a>(self, key: &[u8], content: &'a mut [u8]) -> Option<&'a [u8]> {
        let plaintext = match self {
            Self::Gcm(algorithm) => {
                let (nonce, rest) = content.split_first_chunk_mut::<NONCE_LEN>()?;
                let key = LessSafeKey::new(UnboundKey::new(algorithm, key).ok()?);
                key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), rest)
            }
            Self::Cbc(algorithm) => {
                let (iv, rest) = content.split_first_chunk_mut::<16>()?;
                let key = UnboundCipherKey::new(algorithm, key).ok()?;
                // XML Encryption defines only the last byte of the padding.
                let key = PaddedBlockDecryptingKey::cbc_iso10126(key).ok()?;
                key.decrypt(rest, DecryptionContext::Iv128((*iv).into()))
            }
        };
        Some(plaintext.ok()?)
    }
}

/// Returns the RSA-OAEP variant of an `EncryptionMethod`. Only the digest is considered, so a
/// different hash in the mask function fails like a wrong key.
fn oaep_algorithm(method: &Element) -> Option<&'static OaepAlgorithm> {
    if !KEY_TRANSPORTS.contains(&method.attribute("Algorithm")?) {
        return None;
    }
    let Some(digest) = method.child(SIGNATURE, "DigestMethod").ok()? else {
        return Some(&OAEP_SHA1_MGF1SHA1);
    };
    match digest.attribute("Algorithm")? {
        "http://www.w3.org/2000/09/xmldsig#sha1" => Some(&OAEP_SHA1_MGF1SHA1),
        "http://www.w3.org/2001/04/xmlenc#sha256" => Some(&OAEP_SHA256_MGF1SHA256),
        "http://www.w3.org/2001/04/xmlenc#sha384"
        | "http://www.w3.org/2001/04/xmldsig-more#sha384" => Some(&OAEP_SHA384_MGF1SHA384),
        "http://www.w3.org/2001/04/xmlenc#sha512" => Some(&OAEP_SHA512_MGF1SHA512),
        _ => None,
    }
}

/// Returns the certificates that an `EncryptedKey` names as its recipients. Many name none.
fn recipient_certificates(encrypted: &Element) -> Vec<Certificate> {
    let key_infos = encrypted.children(SIGNATURE, "KeyInfo");
    let data = key_infos.flat_map(|info| info.children(SIGNATURE, "X509Data"));
    let certificates = data.flat_map(|data| data.children(SIGNATURE, "X509Certificate"));
    certificates
        .filter_map(|element| Certificate::parse(element.text().ok()?).ok())
        .collect()
}

fn cipher_value(parent: &Element) -> Option<Vec<u8>> {
    let data = parent.required_child(ENCRYPTION, "CipherData").ok()?;
    decode_base64(data.required_child(ENCRYPTION, "CipherValue").ok()?)
}

fn decode_base64(element: &Element) -> Option<Vec<u8>> {
    let text: String = element.text().ok()?.split_ascii_whitespace().collect();
    STANDARD.decode(text).ok()
}
