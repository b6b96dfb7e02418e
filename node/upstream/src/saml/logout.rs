//! Sends logout requests to a SAML IdP, and verifies the IdP's signed logout requests.

use castor_saml::address;
use castor_saml::binding::redirect::DecodedMessage;
use castor_saml::binding::{self, POST, REDIRECT, SamlMessageKind};
use castor_saml::message::{LogoutRequest, LogoutResponse, NameId, SamlStatus, ValidatedAssertion};
use castor_saml::metadata::RemoteIdp;
use castor_saml::namespace::ASSERTION;
use castor_saml::signature::{Sha1Policy, verify};
use castor_saml::xml::{self, Element, XmlLimits};
use jiff::SignedDuration;

use super::metadata::MAX_ENTITY_ID_BYTES;
use super::{SamlUpstream, preferred_endpoint};
use crate::cache::Freshness;
use crate::exchange::{
    BrowserMessage, CallbackMessage, RemoteSession, UpstreamError, UpstreamLogout, invalid,
};
use crate::http_client::UpstreamContext;
use crate::provider::UpstreamProvider;

const MAX_REQUEST_AGE: SignedDuration = SignedDuration::from_mins(5);
/// Longer than [`MAX_REQUEST_AGE`], because the browser may first have to visit the services.
const OUTGOING_REQUEST_LIFETIME: SignedDuration = SignedDuration::from_mins(15);
const MAX_SESSION_INDEXES: usize = 32;

/// Returns the data for a later logout at the IdP, and the aliases by which the IdP can end the
/// local session.
pub(super) fn remote_session(
    provider: &UpstreamProvider,
    idp: &RemoteIdp,
    assertion: &ValidatedAssertion,
) -> (RemoteSession, Vec<String>) {
    let mut aliases = Vec::new();
    let name_id = assertion.name_id.clone().map(|id| {
        let (entity, index) = (&idp.entity_id, assertion.session_index.as_ref());
        aliases.push(provider.alias(&[entity, &id.value]));
        aliases.extend(index.map(|index| provider.alias(&[entity, &id.value, index])));
        (
            id.value,
            [id.format, id.name_qualifier, id.sp_name_qualifier],
        )
    });
    let session = RemoteSession {
        entity: Some(idp.entity_id.clone()),
        name_id,
        hint: assertion.session_index.clone(),
    };
    (session, aliases)
}

fn decode_message(
    kind: SamlMessageKind,
    message: &CallbackMessage<'_>,
) -> Result<DecodedMessage, UpstreamError> {
    if !message.is_posted {
        return binding::redirect::decode(message.query).map_err(invalid);
    }
    let text = message.single(kind.parameter()).unwrap_or_default();
    let relay_state = message.single("RelayState");
    Ok(DecodedMessage {
        kind,
        message: binding::post::decode(kind, text, relay_state).map_err(invalid)?,
        relay_state: relay_state.map(str::to_owned),
        signature: None,
    })
}

impl SamlUpstream {
    pub(crate) fn has_refused_logout(message: &CallbackMessage<'_>) -> bool {
        let received = decode_message(SamlMessageKind::Response, message).ok();
        let root =
            received.and_then(|decoded| xml::parse(&decoded.message, &XmlLimits::MESSAGE).ok());
        let response = root.and_then(|root| LogoutResponse::parse(&root).ok());
        response.is_some_and(|response| response.failure_reason().is_some())
    }

    pub(crate) async fn start_logout(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        session: &RemoteSession,
        id: &str,
    ) -> Result<Option<BrowserMessage>, UpstreamError> {
        let idp = self
            .metadata
            .find(context, session.entity.as_deref(), Freshness::Any)
            .await?;
        let Some((endpoint, name_id)) =
            preferred_endpoint(&idp.logout_services).zip(session.name_id.clone())
        else {
            return Ok(None);
        };
        let (value, [format, name_qualifier, sp_name_qualifier]) = name_id;
        let request = LogoutRequest {
            header: self.header(provider, context, format!("_{id}"), &endpoint.location),
            not_on_or_after: Some(context.now + OUTGOING_REQUEST_LIFETIME),
            name_id: NameId {
                value,
                format,
                name_qualifier,
                sp_name_qualifier,
            },
            session_indexes: session.hint.iter().cloned().collect(),
            signed: false,
        };
        self.sign_and_encode(
            &endpoint.binding,
            &endpoint.location,
            SamlMessageKind::Request,
            request.write(),
            None,
        )
        .map(Some)
    }

    pub(crate) async fn handle_logout_request(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        message: &CallbackMessage<'_>,
        id: &str,
    ) -> Result<UpstreamLogout, UpstreamError> {
        let received = decode_message(SamlMessageKind::Request, message)?;
        let root = xml::parse(&received.message, &XmlLimits::MESSAGE).map_err(invalid)?;
        let issuer = root
            .required_child(ASSERTION, "Issuer")
            .and_then(Element::text);
        let issuer = Some(issuer.map_err(invalid)?).filter(|id| id.len() <= MAX_ENTITY_ID_BYTES);
        let check = |idp: &RemoteIdp| match &received.signature {
            Some(signature) => signature.verify(&idp.signing, Sha1Policy::Deny),
            None => verify(&root, &idp.signing, Sha1Policy::Deny),
        };
        let mut idp = self.metadata.find(context, issuer, Freshness::Any).await?;
        if check(&idp).is_err() {
            idp = self
                .metadata
                .find(context, issuer, Freshness::Newer)
                .await?;
            check(&idp).map_err(invalid)?;
        }
        // Decrypt only after the signature is verified.
        let request = LogoutRequest::parse_with_keys(&root, &self.keys).map_err(invalid)?;
        let header = &request.header;
        check_logout_request(&request, &idp, provider, context)?;
        let (entity, name) = (idp.entity_id.as_str(), request.name_id.value.as_str());
        let indexes = request.session_indexes.iter().take(MAX_SESSION_INDEXES);
        let mut aliases: Vec<_> = indexes
            .map(|index| provider.alias(&[entity, name, index]))
            .collect();
        if aliases.is_empty() {
            aliases.push(provider.alias(&[entity, name]));
        }
        // Prefer the same binding: a POST may come from the IdP's server, which would follow a
        // redirect.
        let binding = if message.is_posted { POST } else { REDIRECT };
        let same_binding = idp
            .logout_services
            .iter()
            .find(|endpoint| endpoint.binding == binding);
        let encoded_response = same_binding
            .or_else(|| preferred_endpoint(&idp.logout_services))
            .map(|endpoint| {
                let destination = endpoint.response_url();
                let response = LogoutResponse {
                    header: self.header(provider, context, format!("_{id}"), destination),
                    in_response_to: Some(header.id.clone()),
                    status: SamlStatus::SUCCESS,
                    signed: false,
                };
                let relay_state = received.relay_state.as_deref();
                self.sign_and_encode(
                    &endpoint.binding,
                    destination,
                    SamlMessageKind::Response,
                    response.write(),
                    relay_state,
                )
            });
        let response = encoded_response.transpose()?;
        Ok(UpstreamLogout {
            aliases,
            is_signed: true,
            response,
        })
    }
}

/// Checks the issuer, destination and age of a request.
fn check_logout_request(
    request: &LogoutRequest,
    idp: &RemoteIdp,
    provider: &UpstreamProvider,
    context: &UpstreamContext<'_>,
) -> Result<(), UpstreamError> {
    let header = &request.header;
    let allowed = [
        provider.logout_url(context.base_url),
        provider.return_url(context.base_url),
    ];
    let is_allowed = |destination: &String| {
        allowed
            .iter()
            .any(|allowed| address::is_same_url(allowed, destination))
    };
    if header.issuer != idp.entity_id || !header.destination.as_ref().is_some_and(is_allowed) {
        return Err(invalid(
            "the request is from another IdP, or for another URL",
        ));
    }
    let age = context.now.duration_since(header.issue_instant);
    if age.abs() > MAX_REQUEST_AGE + provider.skew() {
        return Err(invalid(format!(
            "the request is {} s old; check the clocks",
            age.as_secs()
        )));
    }
    Ok(())
}
