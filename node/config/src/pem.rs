//! Reads certificate and key files in DER, or in PEM with any common text encoding.

use std::path::Path;

pub use castor_signing::pem::PemBundle;
use castor_signing::pem::{self, is_der};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use castor_util::files;
use castor_util::text::{self, TextDecodeError};

/// For comparison, a system CA bundle is about 200 KiB.
const MAX_FILE_BYTES: u64 = 8 << 20;

/// Why a file with certificates or keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PemFileError {
    /// The file is missing, inaccessible or too large.
    #[error("cannot be read: {0}")]
    Unreadable(std::io::Error),
    /// The file is in another format, such as a Java key store.
    #[error("is neither PEM nor DER; export the certificate or key as PEM")]
    UnknownFormat,
    /// The PEM or DER content is invalid.
    #[error(transparent)]
    Content(#[from] pem::PemError),
}

/// Reads all certificates in a file.
///
/// # Errors
///
/// Fails if the file is unreadable or malformed, or has no certificate.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemFileError> {
    Ok(read(path)?.certificates()?)
}

/// Reads the private key in a file.
///
/// # Errors
///
/// Fails if the file is unreadable or malformed, or has no usable key.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemFileError> {
    Ok(read(path)?.private_key()?)
}

/// Returns the certificates in a file as strict PEM, without any keys.
///
/// # Errors
///
/// Fails if the file is unreadable or malformed, or has no certificate.
pub fn read_certificate_text(path: &Path) -> Result<String, PemFileError> {
    let mut pem = read(path)?;
    pem.retain_certificates()?;
    Ok(pem.to_text().to_string())
}

/// Returns the certificates and keys in a file as strict PEM, which is empty if there are none.
///
/// # Errors
///
/// Fails if the file is unreadable or malformed.
pub fn read_text(path: &Path) -> Result<Zeroizing<String>, PemFileError> {
    Ok(read(path)?.to_text())
}

fn read(path: &Path) -> Result<PemBundle, PemFileError> {
    let bytes = files::read_whole(path, MAX_FILE_BYTES).map_err(PemFileError::Unreadable)?;
    decode(&Zeroizing::new(bytes))
}

/// Decodes the contents of a certificate or key file.
///
/// # Errors
///
/// Fails if the bytes are neither valid DER nor valid PEM.
pub fn decode(bytes: &[u8]) -> Result<PemBundle, PemFileError> {
    if is_der(bytes) {
        return Ok(PemBundle::from_der(bytes)?);
    }
    // MySQL ends the files that it generates with a NUL byte. In UTF-16, that byte is half of a character.
    let bytes = bytes
        .strip_suffix(b"\0")
        .filter(|rest| !rest.contains(&0))
        .unwrap_or(bytes);
    let text = match text::decode(bytes) {
        Ok(text) => text,
        // Comments may be in any code page; the blocks are ASCII.
        Err(TextDecodeError::NotUtf8 { .. }) => String::from_utf8_lossy(bytes).into_owned(),
        Err(_) => return Err(PemFileError::UnknownFormat),
    };
    Ok(PemBundle::parse(&Zeroizing::new(text))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_decodes_from_every_encoding() {
        let der = [0x30, 0x81, 4, 0x30, 0, 0x30, 0];
        let text = PemBundle::from_der(&der)
            .unwrap()
            .to_text()
            .replace('\n', "\r\n");
        let with_bom = format!("\u{feff}{text}");
        for bytes in [
            der.to_vec(),
            [text.as_bytes(), b"\0"].concat(),
            with_bom.clone().into_bytes(),
            with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            [b"Z\xfcrich\n", text.as_bytes()].concat(),
            text.lines().nth(1).unwrap().as_bytes().to_vec(),
        ] {
            let certificates = decode(&bytes).unwrap().certificates().unwrap();
            assert_eq!(
                certificates,
                [CertificateDer::from(der.to_vec())],
                "{bytes:x?}"
            );
        }
        let key_store = decode(b"\xfe\xed\xfe\xed\0\0\0\x02");
        assert!(matches!(key_store, Err(PemFileError::UnknownFormat)));
    }
}
