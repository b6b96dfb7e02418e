//! Our own keys, and the certificates of the other side.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, ParsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use castor_signing::KeyKind;
use castor_signing::PrivateKey;
use castor_signing::pem::{self, Pem};
use jiff::Timestamp;
use x509_parser::public_key::PublicKey;

/// Why a key or a certificate cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    PrivateKey(#[from] castor_signing::Error),
    #[error("the certificate cannot be read; give X.509 in PEM or base64")]
    NoCertificate,
    #[error(transparent)]
    Pem(pem::Error),
    #[error("certificate number {0} cannot be read; copy it again, or remove it")]
    Damaged(usize),
    #[error("the certificate's key is neither RSA with 2048 to 8192 bits nor EC P-256")]
    UnknownPublicKey,
    #[error("the certificate belongs to another private key")]
    Mismatch,
}

/// A public key with its certificate. Metadata publishes it, so nothing here is checked against an authority.
///
/// Federations have thousands of them, so a clone shares the memory.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    der: Arc<[u8]>,
    /// Where the key is: PKCS#1 of an RSA key, the point of an EC key.
    key: Range<usize>,
    /// Where the same key is with its algorithm, as `SubjectPublicKeyInfo`.
    info: Range<usize>,
    kind: KeyKind,
    not_after: Timestamp,
}

impl Certificate {
    /// Reads PEM text, or the bare base64 of metadata with any white space in it.
    ///
    /// # Errors
    ///
    /// [`Error::NoCertificate`] or [`Error::UnknownPublicKey`].
    pub fn read(text: &str) -> Result<Self, Error> {
        if text.contains("-----BEGIN") {
            let all = Pem::parse(text).and_then(|pem| pem.certificates());
            let all = all.map_err(|_| Error::NoCertificate)?;
            return Self::from_der(all.first().ok_or(Error::NoCertificate)?);
        }
        let text: String = text.split_ascii_whitespace().collect();
        let der = STANDARD.decode(text).map_err(|_| Error::NoCertificate)?;
        Self::from_der(&der)
    }

    /// Reads the certificates of a PEM text, or one in bare base64. Files often have a whole chain, so a certificate after the
    /// first is left out if its kind of key cannot verify signatures here.
    ///
    /// # Errors
    ///
    /// One of them cannot be read, or the key of the first cannot be used.
    pub fn read_all(text: &str) -> Result<Vec<Self>, Error> {
        let all = Pem::parse(text).map_err(Error::Pem)?.certificates();
        let mut usable = Vec::new();
        for (number, der) in (1..).zip(all.map_err(|_| Error::NoCertificate)?) {
            match Self::from_der(&der) {
                Ok(certificate) => usable.push(certificate),
                Err(Error::UnknownPublicKey) if number > 1 => {}
                Err(Error::NoCertificate) if number > 1 => return Err(Error::Damaged(number)),
                Err(error) => return Err(error),
            }
        }
        Ok(usable)
    }

    fn from_der(der: &[u8]) -> Result<Self, Error> {
        let (rest, parsed) =
            x509_parser::parse_x509_certificate(der).map_err(|_| Error::NoCertificate)?;
        if !rest.is_empty() {
            return Err(Error::NoCertificate);
        }
        let public = parsed.public_key();
        let kind = match public.parsed() {
            Ok(PublicKey::RSA(key)) if (2048..=8192).contains(&key.key_size()) => KeyKind::Rsa,
            Ok(PublicKey::EC(point)) if is_p256(point.data()) => KeyKind::P256,
            _ => return Err(Error::UnknownPublicKey),
        };
        let not_after = parsed.validity().not_after.timestamp();
        Ok(Self {
            der: der.into(),
            key: place(&public.subject_public_key.data, der).ok_or(Error::NoCertificate)?,
            info: place(public.raw, der).ok_or(Error::NoCertificate)?,
            kind,
            not_after: Timestamp::from_second(not_after).map_err(|_| Error::NoCertificate)?,
        })
    }

    pub fn kind(&self) -> KeyKind {
        self.kind
    }

    /// The length of an RSA key.
    pub fn rsa_bits(&self) -> Option<usize> {
        let (_, parsed) = x509_parser::parse_x509_certificate(&self.der).ok()?;
        match parsed.public_key().parsed() {
            Ok(PublicKey::RSA(key)) => Some(key.key_size()),
            _ => None,
        }
    }

    /// The end of the certificate's validity. Nothing here refuses an older certificate: most metadata keeps them.
    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// SHA-256 over the certificate, in lower-case hexadecimal.
    pub fn fingerprint(&self) -> String {
        hexadecimal(digest(&SHA256, &self.der).as_ref())
    }

    /// SHA-1 over the public key (`SubjectPublicKeyInfo`), in lower-case hexadecimal, by which Apereo CAS names keys.
    pub fn key_sha1(&self) -> String {
        hexadecimal(digest(&SHA1_FOR_LEGACY_USE_ONLY, self.info()).as_ref())
    }

    /// The certificate as metadata and signatures carry it.
    pub fn base64(&self) -> String {
        STANDARD.encode(&self.der)
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.der.get(self.key.clone()).unwrap_or_default()
    }

    pub(crate) fn info(&self) -> &[u8] {
        self.der.get(self.info.clone()).unwrap_or_default()
    }
}

/// Where a part is in the whole that it was read from.
fn place(part: &[u8], whole: &[u8]) -> Option<Range<usize>> {
    let start = part.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    let range = start..start.checked_add(part.len())?;
    // A parser may return a copy.
    (whole.get(range.clone())? == part).then_some(range)
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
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
pub struct Credential {
    key: PrivateKey,
    certificate: Certificate,
}

impl Credential {
    /// Takes PEM text: the key as PKCS#8, or PKCS#1 for RSA.
    ///
    /// # Errors
    ///
    /// Keys and certificates that cannot be used, or that do not belong together.
    pub fn read(key: &str, certificate: &str) -> Result<Self, Error> {
        let certificate = Certificate::read(certificate)?;
        let key = PrivateKey::read(key)?;
        if key.public_bytes() != certificate.key() {
            return Err(Error::Mismatch);
        }
        Ok(Self { key, certificate })
    }

    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Whether others can encrypt for this key: only RSA keys decrypt.
    pub fn can_decrypt(&self) -> bool {
        self.key.kind() == KeyKind::Rsa
    }

    pub(crate) fn key(&self) -> &PrivateKey {
        &self.key
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testdata::{curve, idp, sample, sp};

    #[test]
    fn keys_are_read_in_all_promised_forms() {
        assert_eq!(idp().certificate().kind(), KeyKind::Rsa);
        assert_eq!(curve().certificate().kind(), KeyKind::P256);
        Credential::read(sample!("idp-pkcs1.key"), sample!("idp.crt")).unwrap();
        let wrapped = sp().base64().replace('A', "A\n  ");
        assert_eq!(Certificate::read(&wrapped), Ok(sp()));
        assert_eq!(Certificate::read_all(&wrapped), Ok(vec![sp()]));
        assert_eq!(Certificate::read_all(""), Err(Error::NoCertificate));
        assert_eq!(sp().not_after().to_string(), "2099-01-01T00:00:00Z");
    }

    #[test]
    fn every_certificate_of_a_joined_file_is_read_or_named() {
        let joined = format!(
            "\u{feff}{}{}",
            sample!("sp.crt").trim_end(),
            sample!("idp.crt")
        );
        let both = vec![sp(), idp().certificate().clone()];
        assert_eq!(Certificate::read_all(&joined), Ok(both));
        let third = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert_eq!(
            Certificate::read_all(&(joined + third)),
            Err(Error::Damaged(3))
        );
    }

    #[test]
    fn what_cannot_be_used_is_refused() {
        let refused =
            |key, certificate| Credential::read(key, certificate).map(|_| ()).unwrap_err();
        let (key, certificate) = (sample!("idp.key"), sample!("idp.crt"));
        assert_eq!(refused(key, sample!("sp.crt")), Error::Mismatch);
        let no_key = Error::PrivateKey(castor_signing::Error::NoKey);
        assert_eq!(refused(certificate, certificate), no_key);
        assert_eq!(refused(key, key), Error::NoCertificate);
        assert_eq!(refused(key, "AAAA"), Error::NoCertificate);
    }

    #[test]
    fn a_private_key_is_never_printed() {
        let printed = format!("{:?}", idp());
        assert!(printed.starts_with("Credential { certificate: Certificate { kind: Rsa"));
        assert!(printed.len() < 250, "{printed}");
    }
}
