//! Stores the operator roles that external IdPs grant to a user. They are visible only at login,
//! but the permission checks for the help desk need them at any time.

use std::collections::BTreeMap;
use std::convert::Infallible;

use castor_documents::DocumentId;
use serde::{Deserialize, Serialize};

use super::{MfaManager, MfaReadError, SYSTEM_AUTHOR, record_id};
use castor_cluster::documents::DocumentChangeError;
use castor_user::UserName;

/// For each IdP, the attributes and values of the last login that make the user an operator.
pub type UpstreamRoles = BTreeMap<String, Vec<(String, String)>>;

/// The stored roles of one user. Older releases read this document as a record without factors.
#[derive(Serialize, Deserialize)]
struct UpstreamRolesDocument {
    #[serde(rename = "person")]
    user: UserName,
    upstream_roles: UpstreamRoles,
}

fn roles_document_id(user: &UserName) -> DocumentId {
    let record = record_id(user);
    DocumentId::new(&record.kind, format!("{}-roles", record.key))
}

impl MfaManager {
    /// Returns the stored roles of a user.
    ///
    /// # Errors
    /// Fails if the document is unreadable.
    pub fn upstream_roles(&self, user: &UserName) -> Result<UpstreamRoles, MfaReadError> {
        let (document, _) = self.read::<UpstreamRolesDocument>(&roles_document_id(user))?;
        Ok(document
            .map(|document| document.upstream_roles)
            .unwrap_or_default())
    }

    /// Replaces the stored roles from `provider` with those of the latest login.
    ///
    /// # Errors
    /// Fails if the document is unreadable or the write is rejected.
    pub async fn store_upstream_roles(
        &self,
        user: &UserName,
        provider: &str,
        granted: &[(String, String)],
    ) -> Result<(), DocumentChangeError> {
        if self
            .upstream_roles(user)?
            .get(provider)
            .map_or(&[][..], Vec::as_slice)
            == granted
        {
            return Ok(());
        }
        let empty = || UpstreamRolesDocument {
            user: user.to_owned(),
            upstream_roles: UpstreamRoles::new(),
        };
        let apply = |document: &mut UpstreamRolesDocument| {
            // *Security*: a user whose name differs only in case must not be able to erase an
            // operator's roles.
            if granted.is_empty() && document.user != *user {
                return Ok(());
            }
            user.clone_into(&mut document.user);
            document
                .upstream_roles
                .insert(provider.to_owned(), granted.to_vec());
            document
                .upstream_roles
                .retain(|_, granted| !granted.is_empty());
            Ok::<_, Infallible>(())
        };
        let Ok(()) = self
            .update_document(roles_document_id(user), SYSTEM_AUTHOR, empty, apply)
            .await?;
        Ok(())
    }
}
