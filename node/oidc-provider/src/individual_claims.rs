//! Claims that a client asks for one by one, with the parameter `claims`. It gets only those that a scope of its definition
//! would bring.

use castor_oidc::authorization::RequestedClaims;
use serde::{Deserialize, Serialize};

use castor_services::oidc::UserClaims;

/// Their names, as codes and tokens carry them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct IndividualClaims {
    pub(crate) id_token: Vec<String>,
    pub(crate) userinfo: Vec<String>,
}

impl IndividualClaims {
    /// Those of a request that have a value among what is `released`. Others would only make tokens longer.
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
