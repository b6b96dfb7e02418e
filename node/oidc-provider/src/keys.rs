//! The provider's signing keys. The cluster stores them as sealed documents, so all nodes have the
//! same keys.

use std::sync::Arc;

use arc_swap::ArcSwap;
use castor_oidc::jwk::Jwk;
use castor_signing::{KeyKind, PrivateKey};
use zeroize::Zeroizing;

use castor_cluster::documents::oidc_key::StoredOidcKey;
use castor_cluster::documents::saml_key::SigningKeyState;

/// The current key set.
#[derive(Debug, Default)]
pub(crate) struct TokenSigningKeys(ArcSwap<Vec<TokenSigningKey>>);

/// A parsed signing key.
#[derive(Debug)]
pub(crate) struct TokenSigningKey {
    state: SigningKeyState,
    pub(crate) kid: String,
    pub(crate) private: PrivateKey,
}

impl TokenSigningKeys {
    pub(crate) fn load(&self) -> Arc<Vec<TokenSigningKey>> {
        self.0.load_full()
    }

    /// Replaces the key set. The keys are sorted, so that their order is the same on every node.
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

/// Returns the active key of this type.
pub(crate) fn find_signing_key(
    keys: &[TokenSigningKey],
    kind: KeyKind,
) -> Option<&TokenSigningKey> {
    let mut active = keys
        .iter()
        .filter(|key| key.state == SigningKeyState::Active);
    active.find(|key| key.private.public_key().kind() == kind)
}

/// Returns the public halves of all keys, whatever their state.
pub(crate) fn public_jwks(keys: &[TokenSigningKey]) -> Vec<Jwk> {
    let to_jwk = |key: &TokenSigningKey| Jwk {
        issuer: None,
        kid: Some(key.kid.clone()),
        key: key.private.public_key().clone(),
    };
    keys.iter().map(to_jwk).collect()
}
