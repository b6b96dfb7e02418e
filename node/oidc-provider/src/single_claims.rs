//! Claims that a client asks for one by one, with the parameter `claims`. It gets only those that a scope of its definition
//! would bring.

use castor_oidc::authorization::RequestedClaims;
use serde::{Deserialize, Serialize};

use castor_services::oidc::PersonClaims;

/// Their names, as codes and tokens carry them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SingleClaims {
    pub(crate) id_token: Vec<String>,
    pub(crate) userinfo: Vec<String>,
}

impl SingleClaims {
    /// Those of a request that have a value among what is `released`. Others would only make tokens longer.
    pub(crate) fn among(wanted: &RequestedClaims, released: &PersonClaims) -> Self {
        let known = |names: &[String]| {
            let names = names
                .iter()
                .filter(|name| released.claims.contains_key(*name));
            names.cloned().collect()
        };
        Self {
            id_token: known(&wanted.id_token),
            userinfo: known(&wanted.userinfo),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.id_token.is_empty() && self.userinfo.is_empty()
    }
}
