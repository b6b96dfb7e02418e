//! The IdP's signing keys. The cluster stores them as sealed documents, so all nodes have the same
//! keys.
//!
//! A node never generates a key on its own, because each node would generate a different one. SPs
//! refresh metadata at their own pace, so a key is first published, then activated by an operator,
//! and stays published until it is retired.

use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_saml::keys::{Certificate, SamlCredential};
use jiff::Timestamp;
use zeroize::Zeroizing;

use castor_cluster::documents::saml_key::{SigningKeyState, StoredSamlKey};
use castor_services::saml::{SigningMode, SpSigningSettings};

/// The current key set.
#[derive(Debug, Default)]
pub(crate) struct SamlKeys(ArcSwap<SamlKeySet>);

/// A snapshot of the keys.
#[derive(Debug, Default)]
pub(crate) struct SamlKeySet {
    /// The active key comes first.
    credentials: Vec<SamlCredential>,
    has_active: bool,
}

/// No key matches an SP's signing settings.
#[derive(Debug, thiserror::Error)]
#[error("there is no signing key for it; `castor saml list` shows the keys")]
pub(crate) struct NoSigningKeyError;

impl SamlKeys {
    pub(crate) fn load(&self) -> Arc<SamlKeySet> {
        self.0.load_full()
    }

    /// Replaces the key set with the keys in these documents.
    pub(crate) fn replace(&self, documents: &[Zeroizing<String>]) {
        let mut keys: Vec<(SigningKeyState, String, SamlCredential)> = Vec::new();
        for document in documents {
            match StoredSamlKey::parse(document) {
                Ok((stored, credential)) => {
                    let fingerprint = credential.certificate().fingerprint();
                    keys.push((stored.state, fingerprint, credential));
                }
                Err(error) => tracing::error!(%error, "a SAML key cannot be used"),
            }
        }
        // Sort, so that the order is the same on every node.
        keys.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        self.0.store(Arc::new(SamlKeySet {
            has_active: keys
                .first()
                .is_some_and(|(state, ..)| *state == SigningKeyState::Active),
            credentials: keys
                .into_iter()
                .map(|(_, _, credential)| credential)
                .collect(),
        }));
    }
}

impl SamlKeySet {
    /// Returns the key for an SP. Its definition may select a key other than the active one.
    pub(crate) fn signing_key(&self, settings: &SpSigningSettings) -> Option<&SamlCredential> {
        if settings.key.is_none() && settings.algorithm.is_none() {
            return self.active();
        }
        let mut credentials = self.credentials.iter();
        credentials.find(|credential| settings.allows_key(credential.certificate()))
    }

    /// Returns the key for a message, or `None` if the definition leaves that message unsigned.
    pub(crate) fn optional_signing_key(
        &self,
        policy: SigningMode,
        settings: &SpSigningSettings,
    ) -> Result<Option<&SamlCredential>, NoSigningKeyError> {
        if policy.should_sign(None) {
            self.signing_key(settings)
                .map(Some)
                .ok_or(NoSigningKeyError)
        } else {
            Ok(None)
        }
    }

    /// Returns the default signing key.
    pub(crate) fn active(&self) -> Option<&SamlCredential> {
        self.credentials.first().filter(|_| self.has_active)
    }

    /// Returns when the active key's certificate expires.
    pub(crate) fn expires_at(&self) -> Option<Timestamp> {
        Some(self.active()?.certificate().not_after())
    }

    /// Returns the certificates to publish in the metadata.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.credentials.iter().map(SamlCredential::certificate)
    }
}
