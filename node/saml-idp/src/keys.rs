//! The keys with which the identity provider signs. The cluster keeps them as sealed documents, so every node has the same.
//!
//! No node makes a key by itself: three nodes would make three. A key is published first, signs from the moment at which
//! an operator activates it, and stays published until it is retired, because services learn of a key at their own
//! pace.

use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_saml::keys::{Certificate, Credential};
use jiff::Timestamp;
use zeroize::Zeroizing;

use castor_cluster::documents::saml_key::{KeyState, StoredKey};
use castor_services::saml::{SigningTerms, Signs};

/// The keys in force.
#[derive(Debug, Default)]
pub(crate) struct Keys(ArcSwap<KeySet>);

/// The keys at one moment.
#[derive(Debug, Default)]
pub(crate) struct KeySet {
    /// The active one first.
    all: Vec<Credential>,
    /// Whether there is an active one.
    is_active: bool,
}

/// No key signs for a service.
#[derive(Debug, thiserror::Error)]
#[error("there is no signing key for it; `castor saml list` shows the keys")]
pub(crate) struct NoKey;

impl Keys {
    pub(crate) fn load(&self) -> Arc<KeySet> {
        self.0.load_full()
    }

    /// Puts the keys of these documents in force.
    pub(crate) fn replace(&self, texts: &[Zeroizing<String>]) {
        let mut read: Vec<(KeyState, String, Credential)> = Vec::new();
        for text in texts {
            match StoredKey::read(text) {
                Ok((stored, credential)) => {
                    let fingerprint = credential.certificate().fingerprint();
                    read.push((stored.state, fingerprint, credential));
                }
                Err(error) => tracing::error!(%error, "a SAML key cannot be used"),
            }
        }
        // The same order on every node.
        read.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        self.0.store(Arc::new(KeySet {
            is_active: read
                .first()
                .is_some_and(|(state, ..)| *state == KeyState::Active),
            all: read
                .into_iter()
                .map(|(_, _, credential)| credential)
                .collect(),
        }));
    }
}

impl KeySet {
    /// The key that signs for a service, whose definition may name another one than the active one.
    pub(crate) fn signing(&self, terms: &SigningTerms) -> Option<&Credential> {
        if terms.key.is_none() && terms.algorithm.is_none() {
            return self.active();
        }
        let mut all = self.all.iter();
        all.find(|credential| terms.takes(credential.certificate()))
    }

    /// The key for a message that the definition may leave unsigned.
    pub(crate) fn signing_if(
        &self,
        signs: Signs,
        terms: &SigningTerms,
    ) -> Result<Option<&Credential>, NoKey> {
        match signs.decide(None) {
            true => self.signing(terms).map(Some).ok_or(NoKey),
            false => Ok(None),
        }
    }

    /// The key that signs where no definition says otherwise.
    pub(crate) fn active(&self) -> Option<&Credential> {
        self.all.first().filter(|_| self.is_active)
    }

    /// When the certificate of the active key ends.
    pub(crate) fn ends(&self) -> Option<Timestamp> {
        Some(self.active()?.certificate().not_after())
    }

    /// The certificates for the metadata.
    pub(crate) fn published(&self) -> impl Iterator<Item = &Certificate> {
        self.all.iter().map(Credential::certificate)
    }
}
