//! Builds the logout messages that the browser carries to SPs.
//!
//! Each step is stored as a short JSON string. Its message is written only when the
//! [redirect chain] reaches that step.
//!
//! [redirect chain]: castor_sso::sign_in::front_logout

use castor_saml::binding::{self, POST, REDIRECT, SamlMessageKind};
use castor_saml::keys::SamlCredential;
use castor_saml::message::{
    LogoutRequest, LogoutResponse, MessageHeader, SamlStatus, SamlStatusCode, SamlStatusDetail,
};
use castor_saml::metadata::SamlEndpoint;
use castor_saml::signature::sign;
use castor_saml::xml::CanonicalXml;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::SamlIdp;
use crate::issuer::SamlIssuer;
use crate::response::generate_id;
use crate::sp::SamlSp;
use castor_services::saml::LogoutBinding;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::LogoutHop;

const REQUEST_LIFETIME: SignedDuration = SignedDuration::from_mins(5);

/// One step of a front-channel logout.
#[derive(Serialize, Deserialize)]
pub(crate) enum LogoutStep {
    /// Delivers a logout request to an SP.
    #[serde(rename = "p")]
    Request(PendingLogout),
    /// Delivers the logout response to the SP that initiated the logout.
    #[serde(rename = "a")]
    Response {
        /// The entity id of the SP.
        application: String,
        /// The id of the SP's request.
        request: String,
        /// Returned to the SP unchanged.
        relay_state: Option<String>,
    },
}

/// Identifies a user's session at one SP, for a logout request.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PendingLogout {
    /// The SP as recorded in the SSO session ([`SamlSp::service_url`]).
    #[serde(rename = "a")]
    pub(crate) service_url: String,
    #[serde(rename = "n")]
    pub(crate) name_id: String,
    #[serde(rename = "s")]
    pub(crate) session_index: String,
    /// The id of the request.
    #[serde(rename = "i")]
    pub(crate) id: String,
}

impl PendingLogout {
    pub(crate) fn into_request(
        self,
        sp: &SamlSp,
        issuer: &SamlIssuer,
        destination: &str,
        now: Timestamp,
    ) -> LogoutRequest {
        let (_, format) = SamlSp::parse_service_url(&self.service_url);
        let format = sp.issued_format(format);
        let name_id = sp.qualified_name_id(issuer, self.name_id, format);
        LogoutRequest {
            header: MessageHeader {
                id: self.id,
                issue_instant: now,
                destination: Some(destination.to_owned()),
                issuer: sp.idp_entity_id(issuer),
            },
            not_on_or_after: Some(now + REQUEST_LIFETIME),
            name_id,
            session_indexes: vec![self.session_index],
            signed: false,
        }
    }
}

struct OutgoingMessage<'a> {
    kind: SamlMessageKind,
    xml: CanonicalXml,
    relay_state: Option<&'a str>,
    credential: Option<&'a SamlCredential>,
}

impl OutgoingMessage<'_> {
    /// Returns the URL and the form fields to post to it. A redirect has no fields.
    fn encode(self, binding: &str, url: &str) -> Option<(String, Vec<(String, String)>)> {
        let (kind, relay_state) = (self.kind, self.relay_state);
        if binding == REDIRECT {
            let text = self.xml.text();
            let url = binding::redirect::build_url(url, kind, text, relay_state, self.credential);
            return Some((url.ok()?, Vec::new()));
        }
        let xml = match self.credential {
            Some(credential) => sign(self.xml, credential).ok()?,
            None => self.xml,
        };
        let fields = binding::post::form_fields(kind, xml.text(), relay_state);
        Some((url.to_owned(), fields))
    }
}

impl LogoutStep {
    pub(crate) fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

impl SamlSp {
    /// Returns `None` if logout responses are disabled for this SP, or it has no endpoint for them.
    pub(crate) fn logout_response_endpoint(&self) -> Option<&SamlEndpoint> {
        let settings = &self.settings.logout;
        let preferred = settings.binding.map(|binding| match binding {
            LogoutBinding::Redirect => REDIRECT,
            LogoutBinding::Post => POST,
        });
        let endpoint = self.metadata.logout_service(preferred).ok();
        endpoint.filter(|_| settings.sends_response)
    }
}

impl SamlIdp {
    /// Writes the message for a step, using the SP's current definition and metadata.
    pub(crate) fn build_logout_hop(
        &self,
        context: &RequestContext<'_>,
        step: &str,
        is_partial: bool,
    ) -> Option<LogoutHop> {
        let step: LogoutStep = serde_json::from_str(step).ok()?;
        let issuer = SamlIssuer::from_config(&context.sso.config.load())?;
        let entity_id = match &step {
            LogoutStep::Request(logout) => SamlSp::parse_service_url(&logout.service_url).0,
            LogoutStep::Response {
                application: sp, ..
            } => sp.as_str(),
        };
        let now = context.wall_now();
        let result = self
            .inner
            .resolver
            .resolve(&context.sso.services, entity_id, now);
        let sp = SamlSp::from(result.ok()?);
        let (signing, keys) = (&sp.settings.signing, self.inner.keys.load());
        let (url, form) = match step {
            LogoutStep::Request(logout) => {
                let endpoint = sp.metadata.logout_service(None).ok()?;
                let destination = &endpoint.location;
                let message = OutgoingMessage {
                    kind: SamlMessageKind::Request,
                    xml: logout.into_request(&sp, &issuer, destination, now).write(),
                    relay_state: None,
                    credential: keys
                        .optional_signing_key(signing.logout_requests, signing)
                        .ok()?,
                };
                message.encode(&endpoint.binding, destination)?
            }
            LogoutStep::Response {
                request,
                relay_state,
                ..
            } => {
                let endpoint = sp.logout_response_endpoint()?;
                let destination = endpoint.response_url();
                let response = LogoutResponse {
                    header: MessageHeader {
                        id: generate_id(context),
                        issue_instant: now,
                        destination: Some(destination.to_owned()),
                        issuer: sp.idp_entity_id(&issuer),
                    },
                    in_response_to: Some(request),
                    status: logout_status(is_partial),
                    signed: false,
                };
                let message = OutgoingMessage {
                    kind: SamlMessageKind::Response,
                    xml: response.write(),
                    relay_state: relay_state.as_deref(),
                    credential: keys
                        .optional_signing_key(signing.logout_responses, signing)
                        .ok()?,
                };
                message.encode(&endpoint.binding, destination)?
            }
        };
        let name = sp.display_name(&context.languages());
        Some(LogoutHop { url, name, form })
    }
}

fn logout_status(is_partial: bool) -> SamlStatus {
    if is_partial {
        SamlStatus::failure(SamlStatusCode::Success, SamlStatusDetail::PartialLogout)
    } else {
        SamlStatus::SUCCESS
    }
}
