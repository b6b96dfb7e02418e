//! The keys with which the provider signs. The cluster keeps them as sealed documents, so every node has the same.

use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_oidc::jwk::Jwk;
use castor_signing::{KeyKind, PrivateKey};
use zeroize::Zeroizing;

use castor_cluster::documents::oidc_key::StoredOidcKey;
use castor_cluster::documents::saml_key::SamlKeyState;

/// The keys in force.
#[derive(Debug, Default)]
pub(crate) struct TokenSigningKeys(ArcSwap<Vec<TokenSigningKey>>);

/// One key, parsed once.
#[derive(Debug)]
pub(crate) struct TokenSigningKey {
    state: SamlKeyState,
    pub(crate) kid: String,
    pub(crate) private: PrivateKey,
}

impl TokenSigningKeys {
    pub(crate) fn load(&self) -> Arc<Vec<TokenSigningKey>> {
        self.0.load_full()
    }

    /// Puts the keys of these documents in force, in the same order on every node.
    pub(crate) fn replace(&self, documents: &[Zeroizing<String>]) {
        let mut keys = Vec::new();
        for document in documents {
            match StoredOidcKey::parse(document) {
                Ok((stored, private)) => keys.push(TokenSigningKey {
                    state: stored.state,
                    kid: stored.kid.clone(),
                    private,
                }),
                Err(error) => tracing::error!(%error, "an OpenID Connect key cannot be used"),
            }
        }
        keys.sort_by(|a, b| (a.state, &a.kid).cmp(&(b.state, &b.kid)));
        self.0.store(Arc::new(keys));
    }
}

/// The key that signs with an algorithm of this kind.
pub(crate) fn find_signing_key(
    keys: &[TokenSigningKey],
    kind: KeyKind,
) -> Option<&TokenSigningKey> {
    let mut active = keys.iter().filter(|key| key.state == SamlKeyState::Active);
    active.find(|key| key.private.public_key().kind() == kind)
}

/// What clients can learn.
pub(crate) fn public_jwks(keys: &[TokenSigningKey]) -> Vec<Jwk> {
    let to_jwk = |key: &TokenSigningKey| Jwk {
        issuer: None,
        kid: Some(key.kid.clone()),
        key: key.private.public_key().clone(),
    };
    keys.iter().map(to_jwk).collect()
}
