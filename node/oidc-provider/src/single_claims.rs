//! Claims that a client asks for one by one, with the parameter `claims`. It gets only those that a scope of its definition
//! would bring.

use castor_oidc::authorization::RequestedClaims;
use castor_proto::ticket::Principal;
use serde::{Deserialize, Serialize};

use crate::person::claim_names;
use crate::token::OPENID;
use castor_services::RegisteredService;
use castor_services::oidc::PersonClaims;
use castor_sso::sign_in::request::RequestContext;

/// Their names, as codes and tokens carry them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SingleClaims {
    pub(crate) id_token: Vec<String>,
    pub(crate) userinfo: Vec<String>,
}

impl SingleClaims {
    /// Those of a request that have a value among what is `told`. Others would only make tokens longer.
    pub(crate) fn among(wanted: &RequestedClaims, told: &PersonClaims) -> Self {
        let known = |names: &[String]| {
            let names = names.iter().filter(|name| told.claims.contains_key(*name));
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

/// What a client learns about a user with these scopes and single claims; `None` if it has no name for the user.
pub(crate) fn told_with(
    context: &RequestContext<'_>,
    registered: &RegisteredService,
    person: &Principal,
    (scopes, single): (&[String], &[String]),
) -> Option<PersonClaims> {
    let names = claim_names(context);
    let mut told = registered.tell(person, scopes, &names)?;
    if !single.is_empty() && scopes.iter().any(|scope| scope == OPENID) {
        let all = [scopes, &registered.oidc.as_ref()?.scopes].concat();
        let all = registered.tell(person, &all, &names)?.claims.into_iter();
        let wanted = all.filter(|(name, _)| single.contains(name));
        told.claims.extend(wanted);
    }
    Some(told)
}
