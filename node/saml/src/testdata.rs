//! The samples of `testdata`, for the tests of this crate.

use crate::encryption::{Cipher, encrypt};
use crate::keys::{Certificate, Credential};
use crate::signature::sign;
use crate::xml::{Draft, Limits, canonical, read};

macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/", $name))
    };
}
pub(crate) use sample;

pub(crate) fn idp() -> Credential {
    Credential::read(sample!("idp.key"), sample!("idp.crt")).unwrap()
}

pub(crate) fn curve() -> Credential {
    Credential::read(sample!("ec.key"), sample!("ec.crt")).unwrap()
}

/// The certificate of a service provider with an RSA key.
pub(crate) fn sp() -> Certificate {
    Certificate::read(sample!("sp.crt")).unwrap()
}

/// The same with its key.
pub(crate) fn sp_credential() -> Credential {
    Credential::read(sample!("sp.key"), sample!("sp.crt")).unwrap()
}

/// Signs the element with this ID in any text. The signature replaces a comment that has the ID.
pub(crate) fn sign_at(text: &str, id: &str, credential: &Credential) -> String {
    let root = read(text.as_bytes(), &Limits::METADATA).unwrap();
    let element = root.all().find(|one| one.attribute("ID") == Some(id));
    let text_of_element = canonical(element.unwrap(), &[], None);
    // A draft with the same canonical text has the same signature.
    let draft = Draft::of_canonical(text_of_element.clone(), id);
    let signed = sign(draft, credential).unwrap().into_text();
    let signature = signed.strip_suffix(&text_of_element).unwrap();
    text.replacen(&format!("<!--{id}-->"), signature, 1)
}

/// Encrypts any text for a certificate, as an `EncryptedAssertion`.
pub(crate) fn encrypt_text(text: &str, reader: &Certificate, cipher: Cipher) -> String {
    let draft = Draft::of_canonical(text.to_owned(), "");
    encrypt(&draft, &reader.clone().into(), cipher)
        .unwrap()
        .into_text()
}
