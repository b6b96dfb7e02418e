//! The keys with which the provider signs. The cluster keeps them as sealed documents, so every node has the same.

use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_oidc::jwk::Jwk;
use castor_signing::{KeyKind, PrivateKey};
use zeroize::Zeroizing;

use castor_cluster::documents::oidc_key::StoredKey;
use castor_cluster::documents::saml_key::KeyState;

/// The keys in force.
#[derive(Debug, Default)]
pub(crate) struct Keys(ArcSwap<Vec<Key>>);

/// One key, parsed once.
#[derive(Debug)]
pub(crate) struct Key {
    state: KeyState,
    pub(crate) kid: String,
    pub(crate) private: PrivateKey,
}

impl Keys {
    pub(crate) fn load(&self) -> Arc<Vec<Key>> {
        self.0.load_full()
    }

    /// Puts the keys of these documents in force, in the same order on every node.
    pub(crate) fn replace(&self, texts: &[Zeroizing<String>]) {
        let mut all = Vec::new();
        for text in texts {
            match StoredKey::read(text) {
                Ok((stored, private)) => all.push(Key {
                    state: stored.state,
                    kid: stored.kid.clone(),
                    private,
                }),
                Err(error) => tracing::error!(%error, "an OpenID Connect key cannot be used"),
            }
        }
        all.sort_by(|a, b| (a.state, &a.kid).cmp(&(b.state, &b.kid)));
        self.0.store(Arc::new(all));
    }
}

/// The key that signs with an algorithm of this kind.
pub(crate) fn signing(keys: &[Key], kind: KeyKind) -> Option<&Key> {
    let mut active = keys.iter().filter(|key| key.state == KeyState::Active);
    active.find(|key| key.private.public().kind() == kind)
}

/// What clients can learn.
pub(crate) fn published(keys: &[Key]) -> Vec<Jwk> {
    let public = |key: &Key| Jwk {
        issuer: None,
        kid: Some(key.kid.clone()),
        key: key.private.public().clone(),
    };
    keys.iter().map(public).collect()
}
