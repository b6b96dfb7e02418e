//! The backup file format: a header line, followed by the contents encrypted with a passphrase.
//!
//! ```text
//! castor-backup-v1 <salt> <nonce>\n
//! JSON, XChaCha20-Poly1305 with the line as associated data | tag 16
//! ```
//!
//! Without the passphrase, the file reveals only its size. Any modification is detected.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use castor_proto::seal::aead::{self, TAG_BYTES};
use castor_proto::seal::base64url;
use castor_proto::time::WallMs;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use castor_authn::password;
use castor_util::clock::Rng;

const MAGIC: &str = "castor-backup-v1";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct BackupContents {
    /// The name of the cluster.
    pub(super) cluster: String,
    /// Milliseconds since the Unix epoch.
    #[serde(rename = "when")]
    pub(super) created_at: WallMs,
    /// All versions of all documents.
    pub(super) versions: Vec<String>,
    /// The key ring.
    pub(super) ring: String,
    /// The contents of the cluster CA's files, by file name.
    #[serde(rename = "authority", default)]
    pub(super) ca_files: BTreeMap<String, String>,
}

/// Serializes and encrypts a backup.
pub(super) fn seal(
    backup: &BackupContents,
    passphrase: &str,
    rng: &Rng,
) -> anyhow::Result<Vec<u8>> {
    let (salt, nonce) = (rng.bytes::<16>(), rng.bytes::<{ aead::NONCE_BYTES }>());
    let header = format!(
        "{MAGIC} {} {}\n",
        base64url::encode(&salt),
        base64url::encode(&nonce)
    );
    let key = password::derive_key(passphrase, &salt)
        .context("cannot derive a key from this passphrase")?;
    let mut buffer = serde_json::to_vec(backup)?;
    let tag = aead::seal_in_place(&key, &nonce, header.as_bytes(), &mut buffer)?;
    Ok([header.as_bytes(), &buffer, &tag].concat())
}

/// Decrypts and parses a backup.
pub(super) fn open(bytes: &[u8], passphrase: &str) -> anyhow::Result<BackupContents> {
    let end = bytes.iter().take(200).position(|byte| *byte == b'\n');
    let (header, sealed) = bytes.split_at(end.map_or(0, |end| end + 1));
    let fields = std::str::from_utf8(header)
        .unwrap_or_default()
        .trim_end()
        .split(' ');
    let fields: Vec<&str> = fields.collect();
    let [MAGIC, salt, nonce] = *fields.as_slice() else {
        bail!("this is not a backup that this release can read");
    };
    let nonce = base64url::decode(nonce).and_then(|nonce| aead::Nonce::try_from(nonce).ok());
    let (Some(salt), Some(nonce)) = (base64url::decode(salt), nonce) else {
        bail!("the first line of the backup is damaged");
    };
    let Some((sealed, tag)) = sealed.split_last_chunk::<TAG_BYTES>() else {
        bail!("the backup is truncated");
    };
    let key = password::derive_key(passphrase, &salt)
        .context("the first line of the backup is damaged")?;
    let mut buffer = Zeroizing::new(sealed.to_vec());
    if !aead::open_in_place(&key, &nonce, header, &mut buffer, tag) {
        bail!("the passphrase is wrong, or the backup is damaged");
    }
    serde_json::from_slice(&buffer).context("this release cannot read the content of the backup")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opening_needs_right_passphrase_and_intact_file() {
        let backup = BackupContents {
            cluster: "blue".into(),
            versions: vec!["{}".into()],
            ..BackupContents::default()
        };
        let sealed = seal(&backup, "correct horse", &Rng::seeded(1)).unwrap();
        let opened = open(&sealed, "correct horse").unwrap();
        assert_eq!(
            (opened.cluster, opened.versions),
            (backup.cluster, backup.versions)
        );
        let error_message =
            |bytes: &[u8], passphrase| open(bytes, passphrase).unwrap_err().to_string();
        assert!(error_message(&sealed, "wrong horse").contains("passphrase"));
        assert!(error_message(b"hello\n", "correct horse").contains("not a backup"));
        assert!(error_message(&sealed[..80], "correct horse").contains("truncated"));
        let mut changed = sealed.clone();
        *changed.last_mut().unwrap() ^= 1;
        assert!(error_message(&changed, "correct horse").contains("damaged"));
    }
}
