//! Carries a validated authentication request through the login page.
//!
//! The request is sealed, and any node can decrypt it. It is not a credential: it only yields a
//! response for the user who logs in, and only at an ACS in the SP's metadata. It expires with the
//! login flow.

use std::sync::Arc;

use axum::response::Response;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::time::TicketTime;
use castor_saml::metadata::RequestedAcs;
use castor_user::UserName;
use serde::{Deserialize, Serialize};

use crate::SamlIdp;
use crate::checks::audit_malformed;
use crate::keys::NoSigningKeyError;
use crate::response::SamlResponder;
use crate::sp::SamlSp;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_services::authn_context::PASSWORD_PROTECTED;
use castor_services::user_view::UserView;
use castor_sso::consents::ConsentRequest;
use castor_sso::gate::IssuedTicket;
use castor_sso::sign_in::login::login_url;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::{
    LoginRefusal, LoginTarget, LogoutHop, NoTicketReason, ProtocolAdapter, ServiceResponder,
    refuse_unregistered,
};
use castor_web::flow::FlowState;
use castor_web::pages::{ErrorPageKind, ServiceInfo};

/// Precedes the sealed request in the `service` parameter.
const SERVICE_PREFIX: &str = "castor://saml?";
const SEAL_CONTEXT: &[u8] = b"saml request";
const EXPIRED_MESSAGE: &str = "the login request has expired; open the application again";
/// How far the clock of the node that sealed the request may be ahead.
const MAX_CLOCK_SKEW_MS: u64 = 60_000;

/// A validated authentication request that waits for the login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingAuthnRequest {
    /// The entity id of the SP.
    #[serde(rename = "a")]
    pub(crate) entity_id: String,
    #[serde(rename = "c")]
    pub(crate) acs_url: String,
    /// The id of the request. `None` for an IdP-initiated login.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// Returned to the SP unchanged.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub(crate) relay_state: Option<String>,
    #[serde(rename = "f")]
    pub(crate) name_id_format: String,
    /// The accepted authentication context classes, in order of preference. Empty if the SP
    /// requests none.
    #[serde(rename = "l", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) contexts: Vec<String>,
    /// The `RequesterID` values that are relevant to the release policy. Empty unless the request
    /// was signed.
    #[serde(rename = "q", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) requesters: Vec<String>,
    /// The `AttributeConsumingServiceIndex`.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(crate) attribute_set: Option<u16>,
    /// Whether user interaction is forbidden.
    #[serde(rename = "p", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) passive: bool,
    /// Whether the user must authenticate even with an SSO session.
    #[serde(rename = "n", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) force_authn: bool,
    /// Set after a forced authentication, while an interstitial page is shown. Only a session that
    /// was authenticated after `received_at` is then accepted.
    #[serde(rename = "s", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_forced: bool,
    /// In ticket time.
    #[serde(rename = "t")]
    pub(crate) received_at: TicketTime,
}

impl PendingAuthnRequest {
    /// Seals the request into the parameters of the login page. Returns `None` if it is too long.
    pub(crate) fn into_flow(self, context: &RequestContext<'_>) -> Option<FlowState> {
        let replica = &context.sso.replica;
        let mut value = serde_json::to_value(&self).ok()?;
        // A node of the previous release may continue the login. It reads the context class from
        // this field.
        value["k"] = PASSWORD_PROTECTED.into();
        let json = serde_json::to_vec(&value).ok()?;
        let (keyring, nonce) = (replica.keyring(), context.sso.nonce());
        let sealed =
            SealedValue::seal(&keyring, KeyPurpose::LoginFlow, SEAL_CONTEXT, nonce, &json).ok()?;
        Some(FlowState {
            service: Some(format!("{SERVICE_PREFIX}{}", sealed.to_text())),
            renew: self.force_authn,
            ..FlowState::default()
        })
    }

    fn unseal(token: &str, context: &RequestContext<'_>) -> Option<Self> {
        let replica = &context.sso.replica;
        let sealed = SealedValue::from_text(token).ok()?;
        let opened = sealed.open(&replica.keyring(), KeyPurpose::LoginFlow, SEAL_CONTEXT);
        serde_json::from_slice(&opened.ok()?.plaintext).ok()
    }

    /// Returns whether an authentication at this time is recent enough.
    fn accepts_login_at(&self, authenticated_at: TicketTime) -> bool {
        !self.was_forced || authenticated_at >= self.received_at
    }

    /// Seals the request with reauthentication still required if `force_authn` is set, and
    /// otherwise marked as done.
    fn to_forced_flow(&self, context: &RequestContext<'_>, force_authn: bool) -> Option<FlowState> {
        let request = Self {
            force_authn,
            was_forced: !force_authn,
            ..self.clone()
        };
        request.into_flow(context)
    }

    fn is_fresh(&self, context: &RequestContext<'_>) -> bool {
        let lifetime = context.sso.config.load().web.login_flow_lifetime;
        let (now, received_at) = (context.sso.replica.now(), self.received_at);
        received_at <= now.saturating_add(MAX_CLOCK_SKEW_MS)
            && now <= received_at.saturating_add(lifetime.as_millis())
    }
}

impl ProtocolAdapter for SamlIdp {
    fn find_target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<LoginTarget, LoginRefusal>> {
        let token = flow.service.as_deref()?.strip_prefix(SERVICE_PREFIX)?;
        let Some(request) = PendingAuthnRequest::unseal(token, context) else {
            return Some(Err(LoginRefusal::Malformed(EXPIRED_MESSAGE.to_owned())));
        };
        if !request.is_fresh(context) {
            audit_malformed(context, EXPIRED_MESSAGE, Some(&request.entity_id));
            return Some(Err(LoginRefusal::Untrusted));
        }
        Some(self.resolve_target(context, request))
    }

    fn display_name(&self, context: &RequestContext<'_>, entity_id: &str) -> Option<String> {
        let resolver = &self.inner.resolver;
        let result = resolver.resolve(&context.sso.services, entity_id, context.wall_now());
        Some(
            SamlSp::from(result.ok()?)
                .display_info(&context.languages(), "")
                .name,
        )
    }

    fn logout_hop(
        &self,
        context: &RequestContext<'_>,
        step: &str,
        is_partial: bool,
    ) -> Option<LogoutHop> {
        self.build_logout_hop(context, step, is_partial)
    }
}

impl SamlIdp {
    /// Resolves the request's SP against its current definition and metadata.
    fn resolve_target(
        &self,
        context: &RequestContext<'_>,
        request: PendingAuthnRequest,
    ) -> Result<LoginTarget, LoginRefusal> {
        let sp = self.find_sp(context, &request.entity_id)?;
        let acs = RequestedAcs {
            url: Some(&request.acs_url),
            ..RequestedAcs::default()
        };
        if sp.metadata.select_acs(acs).is_err() {
            return Err(refuse_unregistered(context, &request.acs_url));
        }
        let keys = self.inner.keys.load();
        if keys.signing_key(&sp.settings.signing).is_none() {
            // Fail before the user enters a password.
            let details =
                RefusalDetails::new(RefusalReason::NoSamlResponse, Some(&request.entity_id));
            context.audit_refusal(
                AuditAction::SamlResponseFailed,
                None,
                NoSigningKeyError.to_string(),
                details,
            );
            return Err(LoginRefusal::NotConfigured);
        }
        Ok(self.responder(sp, request).into_target())
    }
}

impl SamlResponder {
    /// Converts the SP into the protocol-independent form that the login page and tickets use.
    pub(crate) fn into_target(self) -> LoginTarget {
        LoginTarget {
            address: self.sp.service_url(&self.request.name_id_format),
            service: self.request.apply_contexts(&self.sp.service),
            renew: self.request.force_authn,
            responder: Arc::new(self),
        }
    }
}

impl ServiceResponder for SamlResponder {
    fn send_ticket(&self, context: &RequestContext<'_>, ticket: &IssuedTicket<'_>) -> Response {
        if self.request.accepts_login_at(
            ticket
                .authorized
                .authenticated_at()
                .unwrap_or(TicketTime::ZERO),
        ) {
            return self.send_assertion(context, &ticket.authorized);
        }
        // The URL was opened in a browser with an older session.
        match self.request.to_forced_flow(context, true) {
            Some(flow) => context.redirect(&login_url(context, &flow)),
            None => context.error(ErrorPageKind::BadRequest),
        }
    }

    fn find_conflicting_name(
        &self,
        context: &RequestContext<'_>,
        user: &UserName,
    ) -> Option<String> {
        let entity_id = &self.sp.metadata.entity_id;
        self.idp
            .find_case_conflict(&context.sso.config.load(), entity_id, user)
    }

    fn consent_request(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
        authenticated_at: TicketTime,
    ) -> Option<ConsentRequest> {
        self.request
            .accepts_login_at(authenticated_at)
            .then(|| self.attribute_notice(context, user))?
    }

    fn recipient(&self, context: &RequestContext<'_>) -> Option<(ServiceInfo, &str)> {
        let acs_url = self.request.acs_url.as_str();
        Some((self.sp.display_info(&context.languages(), acs_url), acs_url))
    }

    fn flow_after_password(&self, context: &RequestContext<'_>) -> Option<FlowState> {
        self.request
            .force_authn
            .then(|| self.request.to_forced_flow(context, false))?
    }

    fn send_without_ticket(&self, context: &RequestContext<'_>, _: NoTicketReason) -> Response {
        self.send_no_passive(context)
    }
}
