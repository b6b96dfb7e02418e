//! Authorization codes: a service ticket, sealed together with what the client asked for.

use castor_oidc::authorization::{Request, Sender};
use castor_proto::ticket::TicketId;
use serde::{Deserialize, Serialize};

use crate::sealed::Sealed;
use crate::single_claims::SingleClaims;

/// What a code contains.
#[derive(Serialize, Deserialize)]
pub(crate) struct Code {
    /// The ticket that is used when the code is.
    pub(crate) ticket: String,
    pub(crate) client: String,
    pub(crate) redirect_uri: String,
    /// Those that the client was permitted, and the user consented to.
    pub(crate) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "SingleClaims::is_empty")]
    pub(crate) claims: SingleClaims,
    /// What it wants to read about the way of logging in.
    pub(crate) acr: Vec<String>,
    pub(crate) nonce: Option<String>,
    pub(crate) challenge: Option<String>,
    /// The resources of the authorization request; empty for all audiences of the client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
}

impl Sealed for Code {
    const PREFIX: &str = "OC-";
}

impl Code {
    pub(crate) fn new(
        ticket: &TicketId,
        sender: &Sender,
        request: &Request,
        scopes: Vec<String>,
        claims: SingleClaims,
    ) -> Self {
        let essential = &request.claims.essential_acr;
        let acr = if essential.is_empty() {
            &request.acr_values
        } else {
            essential
        };
        Self {
            ticket: ticket.as_str().to_owned(),
            client: sender.client_id.clone(),
            redirect_uri: sender.redirect_uri.clone(),
            scopes,
            claims,
            acr: acr.clone(),
            nonce: request.nonce.clone(),
            challenge: request.code_challenge.clone(),
            resources: request.resources.clone(),
        }
    }
}
