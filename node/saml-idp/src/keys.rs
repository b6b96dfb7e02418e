//! The keys with which the identity provider signs. The cluster keeps them as sealed documents, so every node has the same.
//!
//! No node makes a key by itself: three nodes would make three. A key is published first, signs from the moment at which
//! an operator activates it, and stays published until it is retired, because services learn of a key at their own
//! pace.

use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_saml::keys::{Certificate, SamlCredential};
use jiff::Timestamp;
use zeroize::Zeroizing;

use castor_cluster::documents::saml_key::{SamlKeyState, StoredSamlKey};
use castor_services::saml::{SigningMode, SpSigningSettings};

/// The keys in force.
#[derive(Debug, Default)]
pub(crate) struct SamlKeys(ArcSwap<SamlKeySet>);

/// The keys at one moment.
#[derive(Debug, Default)]
pub(crate) struct SamlKeySet {
    /// The active one first.
    credentials: Vec<SamlCredential>,
    /// Whether there is an active one.
    has_active: bool,
}

/// No key signs for a service.
#[derive(Debug, thiserror::Error)]
#[error("there is no signing key for it; `castor saml list` shows the keys")]
pub(crate) struct NoSigningKeyError;

impl SamlKeys {
    pub(crate) fn load(&self) -> Arc<SamlKeySet> {
        self.0.load_full()
    }

    /// Puts the keys of these documents in force.
    pub(crate) fn replace(&self, documents: &[Zeroizing<String>]) {
        let mut keys: Vec<(SamlKeyState, String, SamlCredential)> = Vec::new();
        for document in documents {
            match StoredSamlKey::parse(document) {
                Ok((stored, credential)) => {
                    let fingerprint = credential.certificate().fingerprint();
                    keys.push((stored.state, fingerprint, credential));
                }
                Err(error) => tracing::error!(%error, "a SAML key cannot be used"),
            }
        }
        // The same order on every node.
        keys.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        self.0.store(Arc::new(SamlKeySet {
            has_active: keys
                .first()
                .is_some_and(|(state, ..)| *state == SamlKeyState::Active),
            credentials: keys
                .into_iter()
                .map(|(_, _, credential)| credential)
                .collect(),
        }));
    }
}

impl SamlKeySet {
    /// The key that signs for a service, whose definition may name another one than the active one.
    pub(crate) fn signing_key(&self, settings: &SpSigningSettings) -> Option<&SamlCredential> {
        if settings.key.is_none() && settings.algorithm.is_none() {
            return self.active();
        }
        let mut credentials = self.credentials.iter();
        credentials.find(|credential| settings.allows_key(credential.certificate()))
    }

    /// The key for a message that the definition may leave unsigned.
    pub(crate) fn optional_signing_key(
        &self,
        policy: SigningMode,
        settings: &SpSigningSettings,
    ) -> Result<Option<&SamlCredential>, NoSigningKeyError> {
        match policy.should_sign(None) {
            true => self
                .signing_key(settings)
                .map(Some)
                .ok_or(NoSigningKeyError),
            false => Ok(None),
        }
    }

    /// The key that signs where no definition says otherwise.
    pub(crate) fn active(&self) -> Option<&SamlCredential> {
        self.credentials.first().filter(|_| self.has_active)
    }

    /// When the certificate of the active key ends.
    pub(crate) fn expires_at(&self) -> Option<Timestamp> {
        Some(self.active()?.certificate().not_after())
    }

    /// The certificates for the metadata.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.credentials.iter().map(SamlCredential::certificate)
    }
}
