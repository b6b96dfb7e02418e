//! Carries a validated authorization request through the login page, and sends the response.
//!
//! The request is sealed, and any node can decrypt it. It is not a credential: it only yields a
//! code for the user who logs in, and only at a redirect URI that the client's service definition
//! allows. It expires with the login flow.

use std::sync::Arc;

use axum::response::Response;
use castor_oidc::authorization::{
    AuthorizationError, AuthorizationRequest, AuthorizationResponse, ClientCallback,
};
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::time::TicketTime;
use serde::{Deserialize, Serialize};

use crate::OidcServer;
use crate::claims::acr;
use crate::claims::release_claims;
use crate::client::audit_refusal;
use crate::client::find_client;
use crate::code::AuthorizationCode;
use crate::disclosure::{describe_release, needs_consent};
use crate::individual_claims::IndividualClaims;
use crate::issuer::OidcIssuer;
use crate::sealed::seal;
use castor_audit::RefusalReason;
use castor_services::RegisteredService;
use castor_services::authn_context::{AuthnContext, without_passkeys};
use castor_services::factors::Factor;
use castor_services::oidc::SubjectType;
use castor_services::user_view::UserView;
use castor_sso::consents::ConsentRequest;
use castor_sso::gate::IssuedTicket;
use castor_sso::sign_in::login::login_url;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::{
    LoginRefusal, LoginTarget, NoTicketReason, ProtocolAdapter, ServiceResponder,
};
use castor_web::flow::FlowState;
use castor_web::pages::ErrorPageKind;

/// Precedes the sealed request in the `service` parameter.
const SERVICE_PREFIX: &str = "castor://oidc?";
const SEAL_CONTEXT: &[u8] = b"authorization request";
const EXPIRED_MESSAGE: &str = "the login request has expired; open the application again";
/// The service definition can override this.
const DEFAULT_CODE_LIFETIME_SECS: u32 = 60;
/// The same as the limit for user names in the login form.
const MAX_LOGIN_HINT_BYTES: usize = 256;
/// How far the clock of the node that sealed the request may be ahead.
const MAX_CLOCK_SKEW_MS: u64 = 60_000;

/// A validated authorization request that waits for the login.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PendingAuthorization {
    #[serde(rename = "sender")]
    pub(crate) callback: ClientCallback,
    pub(crate) request: AuthorizationRequest,
    /// Whether the user must authenticate even with an SSO session.
    pub(crate) force: bool,
    /// In ticket time.
    #[serde(rename = "received")]
    pub(crate) received_at: TicketTime,
}

/// Sends the authorization response to the client after the login.
#[derive(Clone, Debug)]
pub(crate) struct CodeResponder {
    pub(crate) pending: PendingAuthorization,
    pub(crate) service: Arc<RegisteredService>,
}

impl PendingAuthorization {
    /// Seals the request into the parameters of the login page. Returns `None` if it is too long.
    pub(crate) fn into_flow(self, context: &RequestContext<'_>) -> Option<FlowState> {
        let json = serde_json::to_vec(&self).ok()?;
        let (keyring, nonce) = (context.sso.replica.keyring(), context.sso.nonce());
        let sealed =
            SealedValue::seal(&keyring, KeyPurpose::LoginFlow, SEAL_CONTEXT, nonce, &json).ok()?;
        Some(FlowState {
            service: Some(format!("{SERVICE_PREFIX}{}", sealed.to_text())),
            renew: self.force,
            ..FlowState::default()
        })
    }

    fn unseal(token: &str, context: &RequestContext<'_>) -> Option<Self> {
        let sealed = SealedValue::from_text(token).ok()?;
        let keyring = context.sso.replica.keyring();
        let opened = sealed.open(&keyring, KeyPurpose::LoginFlow, SEAL_CONTEXT);
        let pending: Self = serde_json::from_slice(&opened.ok()?.plaintext).ok()?;
        let lifetime = context.sso.config.load().web.login_flow_lifetime;
        let (now, received_at) = (context.sso.replica.now(), pending.received_at);
        let is_fresh = received_at <= now.saturating_add(MAX_CLOCK_SKEW_MS)
            && now <= received_at.saturating_add(lifetime.as_millis());
        is_fresh.then_some(pending)
    }

    /// Returns the service definition with the requirements of the requested `acr` added, such as a
    /// second factor.
    fn apply_acr(&self, service: &Arc<RegisteredService>) -> Arc<RegisteredService> {
        let essential = &self.request.claims.essential_acr;
        let is_essential = !essential.is_empty();
        let requested = if is_essential {
            essential
        } else {
            &self.request.acr_values
        };
        let requested = requested
            .iter()
            .filter_map(|class| AuthnContext::find(class));
        let requested: Vec<_> = requested.collect();
        if !requested
            .first()
            .is_some_and(|context| context.requires_mfa())
        {
            return without_passkeys(service, &requested).unwrap_or_else(|| Arc::clone(service));
        }
        let mut effective = RegisteredService::clone(service);
        let is_accepted = |factor: &Factor| {
            requested
                .iter()
                .any(|context| context.factors.contains(factor))
        };
        let factors: Vec<Factor> = Factor::ALL.into_iter().filter(is_accepted).collect();
        if requested.iter().any(|context| !context.requires_mfa()) {
            // The client also accepts a password alone, so users without a factor need not enroll
            // one.
            effective.factors.require_if_enrolled = true;
        } else if is_essential {
            effective.factors = effective.factors.with_asserted_factors(&factors);
        } else {
            effective.factors.requested = factors;
        }
        Arc::new(effective)
    }
}

pub(crate) fn redirect_to_login(
    context: &RequestContext<'_>,
    flow: &FlowState,
    passive: bool,
) -> Response {
    let gateway = if passive { "&gateway=true" } else { "" };
    context.redirect(&format!("{}{gateway}", login_url(context, flow)))
}

/// Returns the browser to the client with a code or an error.
pub(crate) fn send_response(
    context: &RequestContext<'_>,
    callback: &ClientCallback,
    service_name: &str,
    result: Result<&castor_oidc::Secret, AuthorizationError>,
) -> Response {
    let issuer = OidcIssuer::from_config(&context.sso.config.load());
    let issuer = issuer.as_ref().map(|issuer| issuer.identifier.as_str());
    match callback.build_response(issuer, result) {
        AuthorizationResponse::Redirect(url) => context.redirect(&url),
        AuthorizationResponse::Form(url, fields) => {
            let fields = fields.into_iter();
            let fields = fields.map(|(field, value)| (field.to_owned(), value));
            context.auto_post_page(&url, service_name, fields.collect())
        }
    }
}

impl ProtocolAdapter for OidcServer {
    fn find_target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<LoginTarget, LoginRefusal>> {
        let token = flow.service.as_deref()?.strip_prefix(SERVICE_PREFIX)?;
        let Some(pending) = PendingAuthorization::unseal(token, context) else {
            return Some(Err(LoginRefusal::Malformed(EXPIRED_MESSAGE.to_owned())));
        };
        // The service definition may have changed since the request was sealed.
        let service = match find_client(context, &pending.callback) {
            Ok(service) => service,
            Err(refusal) => return Some(Err(refusal)),
        };
        let mut effective = pending.apply_acr(&service);
        let lifetime = service
            .oidc
            .as_ref()
            .and_then(|settings| settings.token_lifetimes.code);
        let lifetimes = &mut Arc::make_mut(&mut effective).lifetimes;
        lifetimes.service_ticket = Some(lifetime.unwrap_or(DEFAULT_CODE_LIFETIME_SECS));
        Some(Ok(LoginTarget {
            address: pending.callback.redirect_uri.clone(),
            service: effective,
            renew: pending.force,
            responder: Arc::new(CodeResponder { pending, service }),
        }))
    }
}

impl CodeResponder {
    /// Returns whether the login satisfies the request's `max_age` and expected subject.
    pub(crate) fn is_satisfied_by(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
        authenticated_at: TicketTime,
    ) -> bool {
        let PendingAuthorization {
            request,
            received_at,
            ..
        } = &self.pending;
        let is_recent = |max_age: u32| {
            authenticated_at.saturating_add(u64::from(max_age) * 1000) >= *received_at
        };
        let released = || release_claims(context, user, &request.scopes, &[]);
        let matches_subject =
            |subject: &String| released().is_some_and(|released| released.subject == *subject);
        // A session from release 0.1 lacks the account id from which `sub` is derived.
        let is_stable = user
            .service()
            .oidc
            .as_ref()
            .is_some_and(|settings| matches!(settings.subject, SubjectType::Stable));
        request.max_age.is_none_or(is_recent)
            && request.claims.subject.iter().all(matches_subject)
            && (!is_stable || released().is_some())
    }

    fn audit_missing_subject(&self, context: &RequestContext<'_>, user: UserView<'_>) {
        if release_claims(context, user, &self.pending.request.scopes, &[]).is_none() {
            let message = "sub needs the account's id, which the directory did not return: let bind_dn read person_id, or set subjectType to public";
            audit_refusal(
                context,
                &self.pending.callback.client_id,
                RefusalReason::NoUserName,
                message,
            );
        }
    }

    /// Returns the individually requested claims that will be released.
    fn individual_claims(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
    ) -> IndividualClaims {
        let request = &self.pending.request;
        let names = requested_claim_names(request);
        if names.is_empty() {
            return IndividualClaims::default();
        }
        let released = release_claims(context, user, &request.scopes, &names);
        let released =
            released.map(|released| IndividualClaims::from_request(&request.claims, &released));
        released.unwrap_or_default()
    }
}

fn requested_claim_names(request: &AuthorizationRequest) -> Vec<String> {
    [&*request.claims.id_token, &request.claims.userinfo].concat()
}

impl ServiceResponder for CodeResponder {
    fn send_ticket(&self, context: &RequestContext<'_>, ticket: &IssuedTicket<'_>) -> Response {
        let PendingAuthorization {
            callback, request, ..
        } = &self.pending;
        let (name, user) = (&self.service.name, ticket.authorized.user());
        if !self.is_satisfied_by(
            context,
            user,
            ticket
                .authorized
                .authenticated_at()
                .unwrap_or(TicketTime::ZERO),
        ) {
            let forced = PendingAuthorization {
                force: true,
                ..self.pending.clone()
            };
            let may_prompt = !request.prompt.none && !self.pending.force;
            return match forced.into_flow(context).filter(|_| may_prompt) {
                Some(flow) => redirect_to_login(context, &flow, false),
                None => {
                    self.audit_missing_subject(context, user);
                    send_response(
                        context,
                        callback,
                        name,
                        Err(AuthorizationError::LoginRequired),
                    )
                }
            };
        }
        let essential = request.claims.essential_acr.as_slice();
        if !essential.is_empty() && acr(essential, user).is_none() {
            return send_response(
                context,
                callback,
                name,
                Err(AuthorizationError::UnmetAuthenticationRequirements),
            );
        }
        let claims = self.individual_claims(context, user);
        let scopes = user
            .service()
            .oidc
            .as_ref()
            .map(|settings| settings.permitted_scopes(&request.scopes))
            .unwrap_or_default();
        match seal(
            context,
            &AuthorizationCode::new(&ticket.id, callback, request, scopes, claims),
        ) {
            Some(code) => send_response(context, callback, name, Ok(&code)),
            None => context.error(ErrorPageKind::Internal),
        }
    }

    fn send_without_ticket(
        &self,
        context: &RequestContext<'_>,
        reason: NoTicketReason,
    ) -> Response {
        let error = match reason {
            NoTicketReason::InteractionRequired => AuthorizationError::LoginRequired,
            NoTicketReason::ConsentRequired => AuthorizationError::ConsentRequired,
            NoTicketReason::Declined | NoTicketReason::AccessDenied => {
                AuthorizationError::AccessDenied
            }
        };
        send_response(
            context,
            &self.pending.callback,
            &self.service.name,
            Err(error),
        )
    }

    fn consent_request(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
        authenticated_at: TicketTime,
    ) -> Option<ConsentRequest> {
        // If the user must authenticate again, ask for consent afterwards.
        if !needs_consent(context, &self.service)
            || !self.is_satisfied_by(context, user, authenticated_at)
        {
            return None;
        }
        let request = &self.pending.request;
        let disclosure = describe_release(
            context,
            user,
            &request.scopes,
            &requested_claim_names(request),
        )?;
        Some(ConsentRequest {
            force_prompt: request.prompt.consent,
            ..disclosure
        })
    }

    fn flow_after_password(&self, context: &RequestContext<'_>) -> Option<FlowState> {
        let mut pending = self.pending.clone();
        let select_account = std::mem::take(&mut pending.request.prompt.select_account);
        if !std::mem::take(&mut pending.force) {
            return select_account.then(|| pending.into_flow(context))?;
        }
        // From now on, accept a session that was authenticated after the request arrived.
        pending.request.max_age = Some(0);
        pending.into_flow(context)
    }

    fn flow_for_other_account(&self, context: &RequestContext<'_>) -> Option<FlowState> {
        let forced = || {
            PendingAuthorization {
                force: true,
                ..self.pending.clone()
            }
            .into_flow(context)
        };
        self.pending.request.prompt.select_account.then(forced)?
    }

    fn login_hint(&self) -> Option<&str> {
        let hint = self.pending.request.login_hint.as_deref()?;
        let is_valid = hint.len() <= MAX_LOGIN_HINT_BYTES && !hint.contains(char::is_control);
        is_valid.then_some(hint)
    }
}
