//! Claims that a client requests individually, with the `claims` parameter. It receives only claims
//! that belong to a scope of its service definition.

use castor_oidc::authorization::RequestedClaims;
use serde::{Deserialize, Serialize};

use castor_services::oidc::UserClaims;

/// The claim names, as stored in codes and tokens.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct IndividualClaims {
    pub(crate) id_token: Vec<String>,
    pub(crate) userinfo: Vec<String>,
}

impl IndividualClaims {
    /// Keeps the requested claims that have a value in `released`. The others would only make
    /// tokens longer.
    pub(crate) fn from_request(requested: &RequestedClaims, released: &UserClaims) -> Self {
        let available = |names: &[String]| {
            let names = names
                .iter()
                .filter(|name| released.claims.contains_key(*name));
            names.cloned().collect()
        };
        Self {
            id_token: available(&requested.id_token),
            userinfo: available(&requested.userinfo),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.id_token.is_empty() && self.userinfo.is_empty()
    }
}
