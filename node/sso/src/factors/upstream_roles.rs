//! The operator roles that IdPs have granted to a user. Only a login shows them, but the help desk must know them at any time.

use std::collections::BTreeMap;
use std::convert::Infallible;

use castor_documents::Id;
use serde::{Deserialize, Serialize};

use super::{CASTOR, Factors, Unreadable, place};
use castor_cluster::documents::ChangeRefusal;
use castor_user::UserName;

/// For each IdP, the attributes and values of the last login that make the user an operator.
pub type UpstreamRoles = BTreeMap<String, Vec<(String, String)>>;

/// A release that does not know this document reads it as a record without factors.
#[derive(Serialize, Deserialize)]
struct Document {
    person: UserName,
    upstream_roles: UpstreamRoles,
}

fn place_of_roles(user: &UserName) -> Id {
    let record = place(user);
    Id::new(&record.kind, format!("{}-roles", record.key))
}

impl Factors {
    /// What is remembered of a user.
    ///
    /// # Errors
    /// This node cannot read it now.
    pub fn upstream_roles(&self, user: &UserName) -> Result<UpstreamRoles, Unreadable> {
        let (document, _) = self.read::<Document>(&place_of_roles(user))?;
        Ok(document
            .map(|document| document.upstream_roles)
            .unwrap_or_default())
    }

    /// Remembers what an IdP has granted at a login, in place of what it granted before.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    pub async fn remember_upstream_roles(
        &self,
        user: &UserName,
        provider: &str,
        granted: &[(String, String)],
    ) -> Result<(), ChangeRefusal> {
        if self
            .upstream_roles(user)?
            .get(provider)
            .map_or(&[][..], Vec::as_slice)
            == granted
        {
            return Ok(());
        }
        let empty = || Document {
            person: user.to_owned(),
            upstream_roles: UpstreamRoles::new(),
        };
        let revise = |document: &mut Document| {
            // *Security*: a user whose name differs in case must not make the help desk forget an operator.
            if granted.is_empty() && document.person != *user {
                return Ok(());
            }
            user.clone_into(&mut document.person);
            document
                .upstream_roles
                .insert(provider.to_owned(), granted.to_vec());
            document
                .upstream_roles
                .retain(|_, granted| !granted.is_empty());
            Ok::<_, Infallible>(())
        };
        let Ok(()) = self
            .revise_kept(place_of_roles(user), CASTOR, empty, revise)
            .await?;
        Ok(())
    }
}
