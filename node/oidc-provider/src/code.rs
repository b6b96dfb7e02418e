//! Authorization codes. A code is a service ticket, sealed together with the parameters of the
//! request.

use castor_oidc::authorization::{AuthorizationRequest, ClientCallback};
use castor_proto::ticket::TicketId;
use serde::{Deserialize, Serialize};

use crate::individual_claims::IndividualClaims;
use crate::sealed::SealedToken;

#[derive(Serialize, Deserialize)]
pub(crate) struct AuthorizationCode {
    /// The service ticket that is consumed when the code is redeemed.
    pub(crate) ticket: String,
    pub(crate) client: String,
    pub(crate) redirect_uri: String,
    /// The scopes that the client is allowed and the user consented to.
    pub(crate) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "IndividualClaims::is_empty")]
    pub(crate) claims: IndividualClaims,
    /// The requested authentication contexts.
    pub(crate) acr: Vec<String>,
    pub(crate) nonce: Option<String>,
    pub(crate) challenge: Option<String>,
    /// The resources of the authorization request; empty for all audiences of the client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
}

impl SealedToken for AuthorizationCode {
    const PREFIX: &str = "OC-";
}

impl AuthorizationCode {
    pub(crate) fn new(
        ticket: &TicketId,
        callback: &ClientCallback,
        request: &AuthorizationRequest,
        scopes: Vec<String>,
        claims: IndividualClaims,
    ) -> Self {
        let essential = &request.claims.essential_acr;
        let acr = if essential.is_empty() {
            &request.acr_values
        } else {
            essential
        };
        Self {
            ticket: ticket.as_str().to_owned(),
            client: callback.client_id.clone(),
            redirect_uri: callback.redirect_uri.clone(),
            scopes,
            claims,
            acr: acr.clone(),
            nonce: request.nonce.clone(),
            challenge: request.code_challenge.clone(),
            resources: request.resources.clone(),
        }
    }
}
