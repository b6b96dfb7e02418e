//! Our private keys, and the certificates of other entities.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, ParsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use castor_signing::KeyKind;
use castor_signing::PrivateKey;
use castor_signing::pem::{self, PemBundle};
use jiff::Timestamp;
use x509_parser::public_key::PublicKey;

/// Why a key or a certificate cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SamlKeyError {
    #[error(transparent)]
    PrivateKey(#[from] castor_signing::PrivateKeyError),
    #[error("the certificate cannot be read; give X.509 in PEM or base64")]
    InvalidCertificate,
    #[error(transparent)]
    Pem(pem::PemError),
    #[error("certificate number {0} cannot be read; copy it again, or remove it")]
    InvalidChainEntry(usize),
    #[error("the certificate's key is neither RSA with 2048 to 8192 bits nor EC P-256")]
    UnsupportedPublicKey,
    #[error("the certificate belongs to another private key")]
    KeyMismatch,
}

/// An X.509 certificate. It is trusted because metadata publishes it, and is not checked against a
/// CA.
///
/// Clones share their memory, because federations have thousands of certificates.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    der: Arc<[u8]>,
    /// The position of the key in `der`: PKCS#1 for RSA, the point for EC.
    key: Range<usize>,
    /// The position of the `SubjectPublicKeyInfo` in `der`.
    spki: Range<usize>,
    kind: KeyKind,
    not_after: Timestamp,
}

impl Certificate {
    /// Parses PEM, or bare base64 with any white space, as in metadata.
    ///
    /// # Errors
    ///
    /// [`SamlKeyError::InvalidCertificate`] or [`SamlKeyError::UnsupportedPublicKey`].
    pub fn parse(text: &str) -> Result<Self, SamlKeyError> {
        if text.contains("-----BEGIN") {
            let chain = PemBundle::parse(text).and_then(|pem| pem.certificates());
            let chain = chain.map_err(|_| SamlKeyError::InvalidCertificate)?;
            return Self::from_der(chain.first().ok_or(SamlKeyError::InvalidCertificate)?);
        }
        let text: String = text.split_ascii_whitespace().collect();
        let der = STANDARD
            .decode(text)
            .map_err(|_| SamlKeyError::InvalidCertificate)?;
        Self::from_der(&der)
    }

    /// Parses all certificates in a PEM text, or one in bare base64. Files often contain a whole
    /// chain, so certificates after the first are skipped if their key type is unsupported.
    ///
    /// # Errors
    ///
    /// Fails if a certificate is malformed, or the first has an unsupported key.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, SamlKeyError> {
        let chain = PemBundle::parse(text)
            .map_err(SamlKeyError::Pem)?
            .certificates();
        let mut usable = Vec::new();
        for (number, der) in (1..).zip(chain.map_err(|_| SamlKeyError::InvalidCertificate)?) {
            match Self::from_der(&der) {
                Ok(certificate) => usable.push(certificate),
                Err(SamlKeyError::UnsupportedPublicKey) if number > 1 => {}
                Err(SamlKeyError::InvalidCertificate) if number > 1 => {
                    return Err(SamlKeyError::InvalidChainEntry(number));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(usable)
    }

    fn from_der(der: &[u8]) -> Result<Self, SamlKeyError> {
        let (rest, parsed) = x509_parser::parse_x509_certificate(der)
            .map_err(|_| SamlKeyError::InvalidCertificate)?;
        if !rest.is_empty() {
            return Err(SamlKeyError::InvalidCertificate);
        }
        let public = parsed.public_key();
        let kind = match public.parsed() {
            Ok(PublicKey::RSA(key)) if (2048..=8192).contains(&key.key_size()) => KeyKind::Rsa,
            Ok(PublicKey::EC(point)) if is_p256(point.data()) => KeyKind::P256,
            _ => return Err(SamlKeyError::UnsupportedPublicKey),
        };
        let not_after = parsed.validity().not_after.timestamp();
        Ok(Self {
            der: der.into(),
            key: subslice_range(&public.subject_public_key.data, der)
                .ok_or(SamlKeyError::InvalidCertificate)?,
            spki: subslice_range(public.raw, der).ok_or(SamlKeyError::InvalidCertificate)?,
            kind,
            not_after: Timestamp::from_second(not_after)
                .map_err(|_| SamlKeyError::InvalidCertificate)?,
        })
    }

    pub fn kind(&self) -> KeyKind {
        self.kind
    }

    /// Returns the key size, if the key is RSA.
    pub fn rsa_bits(&self) -> Option<usize> {
        let (_, parsed) = x509_parser::parse_x509_certificate(&self.der).ok()?;
        match parsed.public_key().parsed() {
            Ok(PublicKey::RSA(key)) => Some(key.key_size()),
            _ => None,
        }
    }

    /// Returns the expiry time. This crate accepts expired certificates, because they are common in
    /// metadata.
    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// Returns the SHA-256 hash of the certificate, in lower-case hexadecimal.
    pub fn fingerprint(&self) -> String {
        hex::encode(digest(&SHA256, &self.der))
    }

    /// Returns the SHA-1 hash of the `SubjectPublicKeyInfo`, in lower-case hexadecimal. Apereo CAS
    /// identifies keys by it.
    pub fn key_sha1(&self) -> String {
        hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, self.spki()))
    }

    /// Encodes the certificate for metadata and signatures.
    pub fn to_base64(&self) -> String {
        STANDARD.encode(&self.der)
    }

    pub(crate) fn public_key(&self) -> &[u8] {
        self.der.get(self.key.clone()).unwrap_or_default()
    }

    pub(crate) fn spki(&self) -> &[u8] {
        self.der.get(self.spki.clone()).unwrap_or_default()
    }
}

/// Returns the position of `part` within `whole`, from which it must be borrowed.
fn subslice_range(part: &[u8], whole: &[u8]) -> Option<Range<usize>> {
    let start = part.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    let range = start..start.checked_add(part.len())?;
    // Guard against a parser that returned a copy instead of a subslice.
    (whole.get(range.clone())? == part).then_some(range)
}

fn is_p256(point: &[u8]) -> bool {
    ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).is_ok()
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("kind", &self.kind)
            .field("fingerprint", &self.fingerprint())
            .field("not_after", &self.not_after)
            .finish()
    }
}

/// The private key that we sign and decrypt with, and its certificate.
///
/// An RSA key signs with RSA-SHA256, an EC key with ECDSA-SHA256. Several service providers refuse ECDSA.
pub struct SamlCredential {
    key: PrivateKey,
    certificate: Certificate,
}

impl SamlCredential {
    /// Parses a key and its certificate. The key is PKCS#8, or PKCS#1 for RSA.
    ///
    /// # Errors
    ///
    /// Fails if either is unusable, or if they do not match.
    pub fn from_pem(key: &str, certificate: &str) -> Result<Self, SamlKeyError> {
        let certificate = Certificate::parse(certificate)?;
        let key = PrivateKey::from_pem(key)?;
        if key.public_bytes() != certificate.public_key() {
            return Err(SamlKeyError::KeyMismatch);
        }
        Ok(Self { key, certificate })
    }

    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns whether the key can decrypt, which only RSA keys can.
    pub fn can_decrypt(&self) -> bool {
        self.key.kind() == KeyKind::Rsa
    }

    pub(crate) fn private_key(&self) -> &PrivateKey {
        &self.key
    }
}

impl fmt::Debug for SamlCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SamlCredential")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testdata::{ec_credential, idp_credential, sample, sp_certificate};

    #[test]
    fn parses_all_supported_formats() {
        assert_eq!(idp_credential().certificate().kind(), KeyKind::Rsa);
        assert_eq!(ec_credential().certificate().kind(), KeyKind::P256);
        SamlCredential::from_pem(sample!("idp-pkcs1.key"), sample!("idp.crt")).unwrap();
        let wrapped = sp_certificate().to_base64().replace('A', "A\n  ");
        assert_eq!(Certificate::parse(&wrapped), Ok(sp_certificate()));
        assert_eq!(Certificate::parse_all(&wrapped), Ok(vec![sp_certificate()]));
        assert_eq!(
            Certificate::parse_all(""),
            Err(SamlKeyError::InvalidCertificate)
        );
        assert_eq!(
            sp_certificate().not_after().to_string(),
            "2099-01-01T00:00:00Z"
        );
    }

    #[test]
    fn concatenated_pem_is_parsed_and_bad_entry_reported() {
        let joined = format!(
            "\u{feff}{}{}",
            sample!("sp.crt").trim_end(),
            sample!("idp.crt")
        );
        let expected = vec![sp_certificate(), idp_credential().certificate().clone()];
        assert_eq!(Certificate::parse_all(&joined), Ok(expected));
        let third = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert_eq!(
            Certificate::parse_all(&(joined + third)),
            Err(SamlKeyError::InvalidChainEntry(3))
        );
    }

    #[test]
    fn rejects_unusable_keys_and_certificates() {
        let error_for = |key, certificate| {
            SamlCredential::from_pem(key, certificate)
                .map(|_| ())
                .unwrap_err()
        };
        let (key, certificate) = (sample!("idp.key"), sample!("idp.crt"));
        assert_eq!(error_for(key, sample!("sp.crt")), SamlKeyError::KeyMismatch);
        let no_key = SamlKeyError::PrivateKey(castor_signing::PrivateKeyError::NoKey);
        assert_eq!(error_for(certificate, certificate), no_key);
        assert_eq!(error_for(key, key), SamlKeyError::InvalidCertificate);
        assert_eq!(error_for(key, "AAAA"), SamlKeyError::InvalidCertificate);
    }

    #[test]
    fn debug_omits_private_key() {
        let debug = format!("{:?}", idp_credential());
        assert!(debug.starts_with("SamlCredential { certificate: Certificate { kind: Rsa"));
        assert!(debug.len() < 250, "{debug}");
    }
}
