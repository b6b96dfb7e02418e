//! Parses certificates and keys in PEM, DER, or base64-encoded DER.
//!
//! A malformed block is an error, so that no part of a file is silently dropped. Text between
//! blocks is ignored, and a block may begin in the middle of a line, as it can after `cat`. The
//! content of a block is not validated here.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

const CERTIFICATE: &str = "CERTIFICATE";
const PUBLIC_KEY: &str = "PUBLIC KEY";
const PKCS8_KEY: &str = "PRIVATE KEY";
const RSA_KEY: &str = "RSA PRIVATE KEY";
const EC_KEY: &str = "EC PRIVATE KEY";
const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";
const PKCS7: &str = "PKCS7";

/// Why certificates or a key cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The block with this number, counted from 1, is truncated or corrupt.
    #[error("certificate or key number {0} is truncated or damaged; copy it again, or remove it")]
    MalformedBlock(usize),
    /// There is no certificate.
    #[error("holds no certificate; give a PEM or DER file with one")]
    NoCertificate,
    /// There is no private key.
    #[error("holds no private key; give a PEM or DER file with one")]
    NoPrivateKey,
    /// The key has a passphrase, which cannot be entered when a node starts.
    #[error("the private key has a passphrase; remove it: openssl pkey -in KEY -out PLAIN-KEY")]
    EncryptedKey,
    /// A `.p7b` file.
    #[error(
        "is PKCS#7; convert it: openssl pkcs7 -print_certs -in FILE, with -inform DER if it is binary"
    )]
    Pkcs7,
    /// A `.p12` or `.pfx` file.
    #[error("is PKCS#12; convert it: openssl pkcs12 -nodes -in FILE")]
    Pkcs12,
    /// A certificate with the trust settings of OpenSSL, or an obsolete label.
    #[error("block {0} is not a plain certificate; convert it: openssl x509 -in FILE")]
    UnsupportedCertificate(usize),
}

/// The certificates and keys of one file, in order.
pub struct PemBundle(Vec<PemBlock>);

struct PemBlock {
    label: String,
    der: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for PemBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PemBundle({} blocks)", self.0.len())
    }
}

impl PemBundle {
    /// Reads PEM, or bare base64. Any other text has no blocks.
    ///
    /// # Errors
    /// Fails if a block is malformed, or in a format that has to be converted.
    pub fn parse(text: &str) -> Result<Self, PemError> {
        let lines = text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let text = Zeroizing::new(lines.collect::<Vec<_>>().join("\n"));
        let mut parts = text.split("-----BEGIN ");
        let before = parts.next().unwrap_or_default();
        if before.contains("-----END ") {
            return Err(PemError::MalformedBlock(1));
        }
        let blocks = (1..)
            .zip(parts)
            .map(|(number, part)| PemBlock::parse(part, number));
        let blocks: Vec<PemBlock> = blocks.collect::<Result<_, _>>()?;
        match decode_base64(before) {
            Some(der) if blocks.is_empty() && is_der(&der) => Self::from_der(&der),
            _ => Ok(Self(blocks)),
        }
    }

    /// Parses one or more concatenated DER values.
    ///
    /// # Errors
    ///
    /// As for [`Self::parse`].
    pub fn from_der(mut bytes: &[u8]) -> Result<Self, PemError> {
        let mut blocks = Vec::new();
        while !bytes.is_empty() {
            let malformed = PemError::MalformedBlock(blocks.len() + 1);
            let (content, rest) = split_sequence(bytes).ok_or(malformed)?;
            let label = match content {
                [2, 1, 3, 0x30, ..] => return Err(PemError::Pkcs12),
                [6, ..] => return Err(PemError::Pkcs7),
                [2, 1, _, 0x30, ..] => PKCS8_KEY,
                [2, 1, _, 2, ..] => RSA_KEY,
                [2, 1, _, 4, ..] => EC_KEY,
                _ => match split_sequence(content).ok_or(malformed)? {
                    (_, [3, ..]) => PUBLIC_KEY,
                    (_, [4, ..]) => ENCRYPTED_KEY,
                    _ => CERTIFICATE,
                },
            };
            let der = bytes.get(..bytes.len() - rest.len()).ok_or(malformed)?;
            blocks.push(PemBlock {
                label: label.to_owned(),
                der: Zeroizing::new(der.to_vec()),
            });
            bytes = rest.trim_ascii_start();
        }
        Ok(Self(blocks))
    }

    /// Returns all certificates.
    ///
    /// # Errors
    ///
    /// [`PemError::NoCertificate`] if there is none.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        let certs = self.0.iter().filter(|block| block.label == CERTIFICATE);
        let certs: Vec<_> = certs.map(|block| block.der.to_vec().into()).collect();
        (!certs.is_empty())
            .then_some(certs)
            .ok_or(PemError::NoCertificate)
    }

    /// Drops everything but the certificates.
    ///
    /// # Errors
    /// [`PemError::NoCertificate`].
    pub fn retain_certificates(&mut self) -> Result<(), PemError> {
        self.0.retain(|block| block.label == CERTIFICATE);
        self.0.first().map(drop).ok_or(PemError::NoCertificate)
    }

    /// Returns the first private key.
    ///
    /// # Errors
    ///
    /// [`PemError::NoPrivateKey`] or [`PemError::EncryptedKey`].
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, PemError> {
        let key = self.0.iter().find_map(|PemBlock { label, der }| {
            Some(match label.as_str() {
                PKCS8_KEY => Ok(PrivateKeyDer::Pkcs8(der.to_vec().into())),
                RSA_KEY => Ok(PrivateKeyDer::Pkcs1(der.to_vec().into())),
                EC_KEY => Ok(PrivateKeyDer::Sec1(der.to_vec().into())),
                ENCRYPTED_KEY => Err(PemError::EncryptedKey),
                _ => return None,
            })
        });
        key.unwrap_or(Err(PemError::NoPrivateKey))
    }

    /// Returns the first public key, as `SubjectPublicKeyInfo`.
    #[must_use]
    pub fn public_key(&self) -> Option<&[u8]> {
        let block = self.0.iter().find(|block| block.label == PUBLIC_KEY)?;
        Some(block.der.as_slice())
    }

    /// Encodes all blocks as strict PEM, for other libraries and programs.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::new());
        for PemBlock { label, der } in &self.0 {
            text.extend(["-----BEGIN ", label, "-----\n"]);
            for line in der.chunks(48) {
                STANDARD.encode_string(line, &mut text);
                text.push('\n');
            }
            text.extend(["-----END ", label, "-----\n"]);
        }
        text
    }
}

/// Detects DER by a prefix that text cannot have: a sequence with a long-form length, or one that
/// starts with an integer or an algorithm identifier.
#[must_use]
pub fn is_der(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0x30, 0x80..=0x84, ..] | [0x30, _, 2, ..] | [0x30, _, 0x30, _, 6, ..]
    )
}

impl PemBlock {
    /// `part` is the text from the label to the next block.
    fn parse(part: &str, number: usize) -> Result<Self, PemError> {
        let malformed = PemError::MalformedBlock(number);
        let (label, rest) = part.split_once("-----").ok_or(malformed)?;
        let (body, after) = rest
            .split_once(&format!("-----END {label}"))
            .ok_or(malformed)?;
        if after.contains("-----END ") {
            return Err(PemError::MalformedBlock(number + 1));
        }
        match label {
            PKCS7 => Err(PemError::Pkcs7),
            "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" => {
                Err(PemError::UnsupportedCertificate(number))
            }
            _ if body.contains("4,ENCRYPTED") => Err(PemError::EncryptedKey),
            _ => Ok(Self {
                label: label.to_owned(),
                der: decode_base64(body).ok_or(malformed)?,
            }),
        }
    }
}

fn decode_base64(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let text: Zeroizing<String> = Zeroizing::new(text.split_whitespace().collect());
    let bytes = STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    bytes.ok().map(Zeroizing::new)
}

/// Returns the content of the leading DER sequence, and the remaining bytes.
fn split_sequence(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes {
        [0x30, length @ 0..=0x7f, rest @ ..] => rest.split_at_checked(usize::from(*length)),
        [0x30, size @ 0x81..=0x83, rest @ ..] => {
            let (length, rest) = rest.split_at_checked(usize::from(size & 0x7f))?;
            let length = length
                .iter()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
            rest.split_at_checked(length)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----";

    fn count_certificates(text: &str) -> Result<usize, PemError> {
        Ok(PemBundle::parse(text)?.certificates()?.len())
    }

    #[test]
    fn concatenated_files_keep_all_certificates() {
        for separator in ["", "\r\n", "\u{feff}", "\nsubject=CN=next\n  "] {
            assert_eq!(
                count_certificates(&format!("{SAMPLE}{separator}{SAMPLE}")),
                Ok(2),
                "{separator:?}"
            );
        }
        let disabled = SAMPLE.replace('\n', "\n# ");
        assert_eq!(
            count_certificates(&format!("# {disabled}\n{SAMPLE}")),
            Ok(1)
        );
        let text = PemBundle::parse(&SAMPLE.repeat(2)).unwrap().to_text();
        assert_eq!(*text, format!("{SAMPLE}\n{SAMPLE}\n"));
    }

    #[test]
    fn error_names_the_malformed_block() {
        for (second, error) in [
            (SAMPLE[..34].to_owned(), PemError::MalformedBlock(2)),
            (SAMPLE[9..].to_owned(), PemError::MalformedBlock(2)),
            (SAMPLE.replace("AAEC", "A?EC"), PemError::MalformedBlock(2)),
            (SAMPLE.replace(CERTIFICATE, PKCS7), PemError::Pkcs7),
            (
                SAMPLE.replace(" C", " TRUSTED C"),
                PemError::UnsupportedCertificate(2),
            ),
        ] {
            assert_eq!(
                count_certificates(&format!("{SAMPLE}\n{second}")),
                Err(error),
                "{second}"
            );
        }
        assert_eq!(count_certificates("junk"), Err(PemError::NoCertificate));
    }

    #[test]
    fn der_type_is_detected_from_structure() {
        for (der, label) in [
            (&[0x30, 4, 0x30, 0, 0x30, 0][..], Ok(CERTIFICATE)),
            (&[0x30, 4, 0x30, 0, 3, 0], Ok(PUBLIC_KEY)),
            (&[0x30, 4, 0x30, 0, 4, 0], Ok(ENCRYPTED_KEY)),
            (&[0x30, 5, 2, 1, 0, 0x30, 0], Ok(PKCS8_KEY)),
            (&[0x30, 5, 2, 1, 0, 2, 0], Ok(RSA_KEY)),
            (&[0x30, 5, 2, 1, 3, 0x30, 0], Err(PemError::Pkcs12)),
            (&[0x30, 0x82, 3, 0, 0x30], Err(PemError::MalformedBlock(1))),
        ] {
            let actual = PemBundle::from_der(der).map(|pem| pem.0[0].label.clone());
            assert_eq!(actual, label.map(str::to_owned), "{der:x?}");
        }
    }
}
