//! Encrypts assertions for an SP, with algorithms that its metadata lists.

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, Algorithm, RandomizedNonceKey};
use aws_lc_rs::cipher::{
    AES_128, AES_256, DecryptionContext, PaddedBlockEncryptingKey, UnboundCipherKey,
};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::keys::{Certificate, KeyKind};
use crate::namespace::{ASSERTION, ENCRYPTION, ENCRYPTION_11, SIGNATURE};
use crate::xml::{CanonicalXml, XmlWriter};

/// The cipher for an assertion. Each assertion gets a new key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AssertionCipher {
    #[default]
    Aes128Gcm,
    Aes256Gcm,
    /// For old products that support only CBC. The enclosed signature detects tampering.
    Aes128Cbc,
    Aes256Cbc,
}

impl AssertionCipher {
    /// All ciphers, in order of preference.
    pub const ALL: [Self; 4] = [
        Self::Aes128Gcm,
        Self::Aes256Gcm,
        Self::Aes128Cbc,
        Self::Aes256Cbc,
    ];

    /// Returns the algorithm identifier for messages and metadata.
    pub fn uri(self) -> &'static str {
        match self {
            Self::Aes128Gcm => "http://www.w3.org/2009/xmlenc11#aes128-gcm",
            Self::Aes256Gcm => "http://www.w3.org/2009/xmlenc11#aes256-gcm",
            Self::Aes128Cbc => "http://www.w3.org/2001/04/xmlenc#aes128-cbc",
            Self::Aes256Cbc => "http://www.w3.org/2001/04/xmlenc#aes256-cbc",
        }
    }

    fn key_len(self) -> usize {
        match self {
            Self::Aes128Gcm | Self::Aes128Cbc => 16,
            Self::Aes256Gcm | Self::Aes256Cbc => 32,
        }
    }

    /// Returns the IV followed by the ciphertext, including the tag or padding.
    fn encrypt(self, key: &[u8], text: &str) -> Result<Vec<u8>, Unspecified> {
        let mut text = text.as_bytes().to_owned();
        let encrypt_gcm = |algorithm: &'static Algorithm, mut text: Vec<u8>| {
            let key = RandomizedNonceKey::new(algorithm, key)?;
            let nonce = key.seal_in_place_append_tag(Aad::empty(), &mut text)?;
            Ok([nonce.as_ref().as_slice(), &text].concat())
        };
        let algorithm = match self {
            Self::Aes128Gcm => return encrypt_gcm(&AES_128_GCM, text),
            Self::Aes256Gcm => return encrypt_gcm(&AES_256_GCM, text),
            Self::Aes128Cbc => &AES_128,
            Self::Aes256Cbc => &AES_256,
        };
        let key = UnboundCipherKey::new(algorithm, key)?;
        let context = PaddedBlockEncryptingKey::cbc_pkcs7(key)?.encrypt(&mut text)?;
        let DecryptionContext::Iv128(iv) = context else {
            return Err(Unspecified);
        };
        Ok([iv.as_ref().as_slice(), &text].concat())
    }
}

/// The RSA-OAEP variant that encrypts the content key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyTransport {
    /// The only variant that all common products can decrypt. The weaknesses of SHA-1 do not affect
    /// OAEP.
    Sha1,
    Sha256,
}

impl KeyTransport {
    const ALL: [Self; 2] = [Self::Sha1, Self::Sha256];

    fn uri(self) -> &'static str {
        match self {
            Self::Sha1 => "http://www.w3.org/2001/04/xmlenc#rsa-oaep-mgf1p",
            Self::Sha256 => "http://www.w3.org/2009/xmlenc11#rsa-oaep",
        }
    }

    fn digest(self) -> &'static str {
        match self {
            Self::Sha1 => "http://www.w3.org/2000/09/xmldsig#sha1",
            Self::Sha256 => "http://www.w3.org/2001/04/xmlenc#sha256",
        }
    }
}

/// An SP's encryption key, and the algorithms that its metadata lists for that key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionRecipient {
    pub certificate: Certificate,
    /// `None` if the metadata lists no ciphers.
    ciphers: Option<Box<[AssertionCipher]>>,
    transport: Option<KeyTransport>,
}

impl From<Certificate> for EncryptionRecipient {
    /// Creates a recipient that lists no algorithms.
    fn from(certificate: Certificate) -> Self {
        Self {
            certificate,
            ciphers: None,
            transport: Some(KeyTransport::Sha1),
        }
    }
}

impl EncryptionRecipient {
    /// Creates a recipient from a list of algorithms, each with its digests.
    pub(crate) fn with_algorithms(certificate: Certificate, listed: &[(&str, Vec<&str>)]) -> Self {
        let is_listed = |uri: &str| listed.iter().any(|(listed, _)| *listed == uri);
        let is_cipher = |(uri, _): &(&str, _)| uri.ends_with("-cbc") || uri.ends_with("-gcm");
        let is_transport = |(uri, _): &(&str, _)| uri.contains("#rsa-");
        let ciphers = AssertionCipher::ALL
            .into_iter()
            .filter(|cipher| is_listed(cipher.uri()));
        let is_usable = |transport: &KeyTransport| {
            listed.iter().any(|(uri, digests)| {
                let accepts_digest = digests.is_empty() || digests.contains(&transport.digest());
                *uri == transport.uri() && accepts_digest
            })
        };
        let transport = KeyTransport::ALL.into_iter().find(is_usable);
        Self {
            certificate,
            ciphers: listed.iter().any(is_cipher).then(|| ciphers.collect()),
            transport: if listed.iter().any(is_transport) {
                transport
            } else {
                Some(KeyTransport::Sha1)
            },
        }
    }

    /// Returns the first of these ciphers that the SP supports. Returns `None` if there is no
    /// common cipher or key transport.
    pub fn select_cipher(&self, preferred: &[AssertionCipher]) -> Option<AssertionCipher> {
        self.transport?;
        let listed = self.ciphers.as_deref();
        let mut preferred = preferred.iter().copied();
        preferred.find(|cipher| listed.is_none_or(|listed| listed.contains(cipher)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    #[error("only a certificate with an RSA key can encrypt")]
    NotRsa,
    #[error("the SP lists no supported key transport algorithm")]
    UnsupportedTransport,
    #[error("encrypting failed")]
    Crypto,
}

/// Turns an assertion, signed or not, into an `EncryptedAssertion`.
///
/// # Errors
///
/// [`EncryptionError::NotRsa`], [`EncryptionError::UnsupportedTransport`], and [`EncryptionError::Crypto`] if the cryptographic library fails.
pub fn encrypt(
    assertion: &CanonicalXml,
    recipient: &EncryptionRecipient,
    cipher: AssertionCipher,
) -> Result<CanonicalXml, EncryptionError> {
    if recipient.certificate.kind() != KeyKind::Rsa {
        return Err(EncryptionError::NotRsa);
    }
    let transport = recipient
        .transport
        .ok_or(EncryptionError::UnsupportedTransport)?;
    let encrypted = encrypt_with_new_key(assertion, &recipient.certificate, transport, cipher);
    let (key, content) = encrypted.map_err(|_| EncryptionError::Crypto)?;
    Ok(CanonicalXml::write(
        ASSERTION,
        "EncryptedAssertion",
        [],
        |writer| {
            let kind = [("Type", "http://www.w3.org/2001/04/xmlenc#Element")];
            writer.element(ENCRYPTION, "EncryptedData", kind, |data| {
                data.leaf(
                    ENCRYPTION,
                    "EncryptionMethod",
                    [("Algorithm", cipher.uri())],
                    "",
                );
                data.element(SIGNATURE, "KeyInfo", [], |info| {
                    info.element(ENCRYPTION, "EncryptedKey", [], |writer| {
                        write_encrypted_key(&key, transport, writer)
                    });
                });
                write_cipher_data(&content, data);
            });
        },
    ))
}

fn write_encrypted_key(key: &[u8], transport: KeyTransport, writer: &mut XmlWriter) {
    let oaep = [("Algorithm", transport.uri())];
    writer.element(ENCRYPTION, "EncryptionMethod", oaep, |method| {
        let digest = [("Algorithm", transport.digest())];
        method.leaf(SIGNATURE, "DigestMethod", digest, "");
        if transport == KeyTransport::Sha256 {
            let mask = [("Algorithm", "http://www.w3.org/2009/xmlenc11#mgf1sha256")];
            method.leaf(ENCRYPTION_11, "MGF", mask, "");
        }
    });
    write_cipher_data(key, writer);
}

fn write_cipher_data(value: &[u8], writer: &mut XmlWriter) {
    writer.element(ENCRYPTION, "CipherData", [], |data| {
        data.leaf(ENCRYPTION, "CipherValue", [], &STANDARD.encode(value));
    });
}

/// Returns the encrypted content key and the encrypted assertion.
fn encrypt_with_new_key(
    assertion: &CanonicalXml,
    recipient: &Certificate,
    transport: KeyTransport,
    cipher: AssertionCipher,
) -> Result<(Vec<u8>, Vec<u8>), Unspecified> {
    let mut key = Zeroizing::new(vec![0; cipher.key_len()]);
    SystemRandom::new().fill(&mut key)?;
    let content = cipher.encrypt(&key, assertion.text())?;
    let public = OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(recipient.spki())?)?;
    let mut encrypted = vec![0; public.ciphertext_size()];
    let oaep = match transport {
        KeyTransport::Sha1 => &OAEP_SHA1_MGF1SHA1,
        KeyTransport::Sha256 => &OAEP_SHA256_MGF1SHA256,
    };
    let encrypted = public.encrypt(oaep, &key, &mut encrypted, None)?;
    Ok((encrypted.to_owned(), content))
}
