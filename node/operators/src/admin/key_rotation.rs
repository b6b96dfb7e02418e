//! Rotates the signing keys of the SAML IdP and of the OIDC provider.
//!
//! A new key is published first, so that relying parties can fetch it before it is activated. The
//! previous key stays published until it is retired. Every change is audited.

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use super::documents::change_error_response;
use castor_audit::{Audit, AuditAction};
use castor_cluster::documents::saml_key::SigningKeyState;
use castor_cluster::documents::{DocumentChange, DocumentChangeError, Documents, Precondition};
use castor_documents::{DocumentId, DocumentVersion};
use castor_saml::keys::SamlKeyError;
use castor_signing::{KeyKind, PrivateKeyError};

/// A signing key of one protocol, stored as a document.
pub(super) trait SigningKey: Sized {
    const DOCUMENT_KIND: &str;
    const AUDIT_ACTION: AuditAction;
    /// The command that lists the keys.
    const LIST_COMMAND: &str;
    /// How long to wait before retiring the previous key. Follows the word "wait" in a message.
    const RETIREMENT_DELAY: &str;

    fn parse(document: &DocumentId, text: &str) -> Option<Self>;
    fn id(&self) -> &str;
    fn state(&self) -> SigningKeyState;
    /// Serializes the key with the given state.
    fn into_text(self, state: SigningKeyState) -> String;
    /// Each group has one active key. By default, all keys are in the same group.
    fn group(&self) -> Option<KeyKind> {
        None
    }
}

/// Why the signing keys were not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyRotationError {
    #[error(transparent)]
    InvalidCredential(#[from] SamlKeyError),
    #[error(transparent)]
    InvalidPrivateKey(#[from] PrivateKeyError),
    #[error("the name of a key has 1 to {max} characters")]
    InvalidId { max: usize },
    #[error("no key could be generated")]
    Generation,
    #[error("there is no key {id}; `{command}` shows them")]
    UnknownKey { id: String, command: &'static str },
    #[error("this is the signing key: activate another one first, and wait {delay}")]
    ActiveKey { delay: &'static str },
    #[error(
        "this key still signs for {service}: remove signingCredentialFingerprint or \
         signingKeyAlgorithm from its definition first"
    )]
    RequiredByService { service: String },
    #[error(transparent)]
    Store(#[from] DocumentChangeError),
}

impl IntoResponse for KeyRotationError {
    fn into_response(self) -> Response {
        let code = match &self {
            Self::UnknownKey { .. } => StatusCode::NOT_FOUND,
            Self::InvalidCredential(_) | Self::InvalidPrivateKey(_) | Self::InvalidId { .. } => {
                StatusCode::BAD_REQUEST
            }
            Self::ActiveKey { .. } | Self::RequiredByService { .. } => StatusCode::CONFLICT,
            Self::Generation => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Store(error) => return change_error_response(error),
        };
        error_response(code, self.to_string())
    }
}

/// One step of a rotation. Each step returns the ids of the keys that it has written or removed.
pub(super) struct KeyRotation<'a, K> {
    documents: &'a Documents,
    audit: &'a Audit,
    actor: &'a Actor,
    keys: Vec<K>,
}

impl<'a, K: SigningKey> KeyRotation<'a, K> {
    pub(super) fn begin(admin: &'a Admin, actor: &'a Actor) -> Self {
        Self {
            documents: &admin.documents,
            audit: &admin.audit,
            actor,
            keys: load_keys(&admin.documents),
        }
    }

    pub(super) fn keys(&self) -> &[K] {
        &self.keys
    }

    /// Publishes a key. The first key of a group becomes active immediately.
    pub(super) async fn add(self, key: K) -> Result<Vec<String>, KeyRotationError> {
        let is_first = self.keys.iter().all(|other| other.group() != key.group());
        self.commit(vec![key_change(key, is_first, Precondition::Absent)])
            .await
    }

    /// Makes a key the signing key of its group. The previous one stays published.
    pub(super) async fn activate(mut self, id: &str) -> Result<Vec<String>, KeyRotationError> {
        let group = self.find(id)?.group();
        let keys = self.keys.drain(..).filter(|key| key.group() == group);
        let changes = keys
            .map(|key| {
                let is_active = key.id() == id;
                key_change(key, is_active, Precondition::Any)
            })
            .collect();
        self.commit(changes).await
    }

    /// Removes an inactive key.
    pub(super) async fn retire(self, id: &str) -> Result<Vec<String>, KeyRotationError> {
        self.find_inactive(id)?;
        let removal = DocumentChange {
            id: DocumentId::new(K::DOCUMENT_KIND, id),
            content: None,
            precondition: Precondition::Any,
        };
        self.commit(vec![removal]).await
    }

    pub(super) fn find_inactive(&self, id: &str) -> Result<&K, KeyRotationError> {
        let key = self.find(id)?;
        match key.state() {
            SigningKeyState::Published => Ok(key),
            SigningKeyState::Active => Err(KeyRotationError::ActiveKey {
                delay: K::RETIREMENT_DELAY,
            }),
        }
    }

    fn find(&self, id: &str) -> Result<&K, KeyRotationError> {
        let key = self.keys.iter().find(|key| key.id() == id);
        key.ok_or_else(|| KeyRotationError::UnknownKey {
            id: id.to_owned(),
            command: K::LIST_COMMAND,
        })
    }

    async fn commit(self, changes: Vec<DocumentChange>) -> Result<Vec<String>, KeyRotationError> {
        let ids = changes.iter().map(|change| change.id.key.clone()).collect();
        let saved = self.documents.commit(changes, &self.actor.name).await?;
        for version in &saved.versions {
            let resource = format!("{}, version {}", version.id().key, version.stamp());
            self.actor.audit(self.audit, K::AUDIT_ACTION, resource);
        }
        // The response lists the stored keys, so it is correct even if they are still being loaded.
        self.documents.wait_until_applied().await.ok();
        Ok(ids)
    }
}

/// Returns the keys that this node can decrypt.
pub(super) fn load_keys<K: SigningKey>(documents: &Documents) -> Vec<K> {
    let stored = documents.versions().read();
    let versions: Vec<_> = stored.by_kind(K::DOCUMENT_KIND).cloned().collect();
    drop(stored);
    let decrypt =
        |version: &DocumentVersion| K::parse(version.id(), &documents.plaintext(version).ok()??);
    versions.iter().filter_map(decrypt).collect()
}

fn key_change<K: SigningKey>(
    key: K,
    is_active: bool,
    precondition: Precondition,
) -> DocumentChange {
    let state = if is_active {
        SigningKeyState::Active
    } else {
        SigningKeyState::Published
    };
    DocumentChange {
        id: DocumentId::new(K::DOCUMENT_KIND, key.id()),
        content: Some(key.into_text(state)),
        precondition,
    }
}
