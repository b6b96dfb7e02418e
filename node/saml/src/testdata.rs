//! Test helpers and the samples in `testdata`.

use crate::encryption::{AssertionCipher, encrypt};
use crate::keys::{Certificate, SamlCredential};
use crate::signature::sign;
use crate::xml::{CanonicalXml, XmlLimits, canonicalize, parse};

macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/", $name))
    };
}
pub(crate) use sample;

pub(crate) fn idp_credential() -> SamlCredential {
    SamlCredential::from_pem(sample!("idp.key"), sample!("idp.crt")).unwrap()
}

pub(crate) fn ec_credential() -> SamlCredential {
    SamlCredential::from_pem(sample!("ec.key"), sample!("ec.crt")).unwrap()
}

/// Returns the SP's certificate, which has an RSA key.
pub(crate) fn sp_certificate() -> Certificate {
    Certificate::parse(sample!("sp.crt")).unwrap()
}

pub(crate) fn sp_credential() -> SamlCredential {
    SamlCredential::from_pem(sample!("sp.key"), sample!("sp.crt")).unwrap()
}

/// Signs the element with this ID. The signature replaces the comment `<!--ID-->`.
pub(crate) fn sign_element(text: &str, id: &str, credential: &SamlCredential) -> String {
    let root = parse(text.as_bytes(), &XmlLimits::METADATA).unwrap();
    let element = root
        .subtree()
        .find(|element| element.attribute("ID") == Some(id));
    let element_text = canonicalize(element.unwrap(), &[], None);
    // The signature depends only on the canonical text.
    let unsigned = CanonicalXml::from_canonical(element_text.clone(), id);
    let signed = sign(unsigned, credential).unwrap().into_text();
    let signature = signed.strip_suffix(&element_text).unwrap();
    text.replacen(&format!("<!--{id}-->"), signature, 1)
}

/// Encrypts any text for a certificate, as an `EncryptedAssertion`.
pub(crate) fn encrypt_text(text: &str, recipient: &Certificate, cipher: AssertionCipher) -> String {
    let plaintext = CanonicalXml::from_canonical(text.to_owned(), "");
    encrypt(&plaintext, &recipient.clone().into(), cipher)
        .unwrap()
        .into_text()
}
