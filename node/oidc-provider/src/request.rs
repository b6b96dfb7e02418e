//! An authorization request, after it was checked: sealed into a text that the browser carries through the login page.
//!
//! Any node opens it. It contains no credential: whoever has it gets a code for the user who logs in, and only at an address that
//! the definition of the client covers. It ends when the login page would.

use std::sync::Arc;

use axum::response::Response;
use castor_oidc::authorization::{Answer, Error, Request, Sender};
use castor_proto::ids::WallMs;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use serde::{Deserialize, Serialize};

use crate::Oidc;
use crate::claims::acr;
use crate::claims::release_claims;
use crate::client::audit_refusal;
use crate::client::find_client;
use crate::code::Code;
use crate::disclosure::{describe_release, needs_consent};
use crate::issuer::Issuer;
use crate::sealed::seal;
use crate::single_claims::SingleClaims;
use castor_ops::audit::Reason;
use castor_services::RegisteredService;
use castor_services::contexts::{Context, without_passkeys};
use castor_services::factors::Factor;
use castor_services::oidc::Subject;
use castor_services::user_view::UserView;
use castor_sso::consents::Disclosure;
use castor_sso::gate::IssuedTicket;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::{LoginRefusal, NoTicket, Onward, Protocol, Target};
use castor_web::flow::FlowState;
use castor_web::pages::ErrorKind;

/// What stands before the sealed request in `service`.
const SERVICE: &str = "castor://oidc?";
const CONTEXT: &[u8] = b"authorization request";
const TOO_OLD: &str = "the login request has expired; open the application again";
/// How long a code is good, in seconds, unless the definition says something else.
const CODE_LIFE_S: u32 = 60;
/// Longest user name that a client can fill in, as in the form.
const HINT_MAX: usize = 256;
/// How far the clock of the node that sealed the request may be ahead, in milliseconds.
const AHEAD_MS: u64 = 60_000;

/// A request that was checked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AuthorizationRequest {
    /// The client, and where its answer goes.
    pub(crate) sender: Sender,
    /// What it wants.
    pub(crate) request: Request,
    /// Whether a session is not enough.
    pub(crate) force: bool,
    /// When it was checked, in ticket time.
    pub(crate) received: u64,
}

/// The way back to the client.
#[derive(Clone, Debug)]
pub(crate) struct CodeResponder {
    pub(crate) pending: AuthorizationRequest,
    pub(crate) registered: Arc<RegisteredService>,
}

impl AuthorizationRequest {
    /// The request as the parameters of the login page; `None` if it is too long.
    pub(crate) fn into_flow(self, context: &RequestContext<'_>) -> Option<FlowState> {
        let text = serde_json::to_vec(&self).ok()?;
        let (ring, nonce) = (context.sso.replica.keyring(), context.sso.nonce());
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, CONTEXT, nonce, &text).ok()?;
        Some(FlowState {
            service: Some(format!("{SERVICE}{}", sealed.to_text())),
            renew: self.force,
            ..FlowState::default()
        })
    }

    fn open(token: &str, context: &RequestContext<'_>) -> Option<Self> {
        let sealed = SealedValue::from_text(token).ok()?;
        let ring = context.sso.replica.keyring();
        let opened = sealed.open(&ring, Purpose::LoginFlow, CONTEXT);
        let read: Self = serde_json::from_slice(&opened.ok()?.plaintext).ok()?;
        let life = context.sso.config.load().web.login_flow_lifetime;
        let (now, from) = (context.sso.replica.now(), read.received);
        let is_fresh =
            from <= now.saturating_add(AHEAD_MS) && now <= from.saturating_add(life.as_millis());
        is_fresh.then_some(read)
    }

    /// The definition with what this request demands: a second factor, if the client accepts nothing less.
    fn apply_demands(&self, registered: &Arc<RegisteredService>) -> Arc<RegisteredService> {
        let essential = &self.request.claims.essential_acr;
        let is_demand = !essential.is_empty();
        let wanted = if is_demand {
            essential
        } else {
            &self.request.acr_values
        };
        let wanted = wanted.iter().filter_map(|class| Context::find(class));
        let wanted: Vec<_> = wanted.collect();
        if !wanted.first().is_some_and(|context| context.wants_factor()) {
            return without_passkeys(registered, &wanted).unwrap_or_else(|| Arc::clone(registered));
        }
        let mut changed = RegisteredService::clone(registered);
        let counts = |factor: &Factor| wanted.iter().any(|one| one.factors.contains(factor));
        let factors: Vec<Factor> = Factor::ALL.into_iter().filter(counts).collect();
        if wanted.iter().any(|context| !context.wants_factor()) {
            // It takes a password too, so nobody has to set up a factor.
            changed.factors.of_owners = true;
        } else if is_demand {
            changed.factors = changed.factors.insisting(&factors);
        } else {
            changed.factors.requested = factors;
        }
        Arc::new(changed)
    }
}

/// Sends the browser to the login page.
pub(crate) fn redirect_to_login(
    context: &RequestContext<'_>,
    flow: &FlowState,
    passive: bool,
) -> Response {
    let gateway = if passive { "&gateway=true" } else { "" };
    context.redirect(&format!("{}{gateway}", context.login_page(flow)))
}

/// Takes the browser back to the client with a code, or with an error.
pub(crate) fn send_response(
    context: &RequestContext<'_>,
    sender: &Sender,
    name: &str,
    outcome: Result<&castor_oidc::Secret, Error>,
) -> Response {
    let issuer = Issuer::of(&context.sso.config.load());
    let issuer = issuer.as_ref().map(|issuer| issuer.name.as_str());
    match sender.answer(issuer, outcome) {
        Answer::Redirect(url) => context.redirect(&url),
        Answer::Form(url, fields) => {
            let fields = fields.into_iter();
            let fields = fields.map(|(field, value)| (field.to_owned(), value));
            context.post_page(&url, name, fields.collect())
        }
    }
}

impl Protocol for Oidc {
    fn target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<Target, LoginRefusal>> {
        let token = flow.service.as_deref()?.strip_prefix(SERVICE)?;
        let Some(pending) = AuthorizationRequest::open(token, context) else {
            return Some(Err(LoginRefusal::Malformed(TOO_OLD.to_owned())));
        };
        // As the definition is now.
        let registered = match find_client(context, &pending.sender) {
            Ok(registered) => registered,
            Err(refused) => return Some(Err(refused)),
        };
        let mut demanding = pending.apply_demands(&registered);
        let life = registered.oidc.as_ref().and_then(|terms| terms.lives.code);
        let lifetimes = &mut Arc::make_mut(&mut demanding).lifetimes;
        lifetimes.service_ticket = Some(life.unwrap_or(CODE_LIFE_S));
        Some(Ok(Target {
            address: pending.sender.redirect_uri.clone(),
            registered: demanding,
            renew: pending.force,
            onward: Arc::new(CodeResponder {
                pending,
                registered,
            }),
        }))
    }
}

impl CodeResponder {
    /// Whether this is the user whom the client means, who has typed the password as recently as it wants.
    pub(crate) fn fits(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
        authenticated_at: WallMs,
    ) -> bool {
        let AuthorizationRequest {
            request, received, ..
        } = &self.pending;
        let is_recent =
            |most: u32| authenticated_at.saturating_add(u64::from(most) * 1000) >= *received;
        let released = || release_claims(context, user, &request.scopes, &[]);
        let is_meant =
            |subject: &String| released().is_some_and(|released| released.subject == *subject);
        // A session of release 0.1 lacks the id from which `sub` is made.
        let is_stable = user
            .service()
            .oidc
            .as_ref()
            .is_some_and(|terms| matches!(terms.subject, Subject::Stable));
        request.max_age.is_none_or(is_recent)
            && request.claims.subject.iter().all(is_meant)
            && (!is_stable || released().is_some())
    }

    fn audit_missing_subject(&self, context: &RequestContext<'_>, user: UserView<'_>) {
        if release_claims(context, user, &self.pending.request.scopes, &[]).is_none() {
            let cause = "sub needs the account's id, which the directory did not return: let bind_dn read person_id, or set subjectType to public";
            audit_refusal(
                context,
                &self.pending.sender.client_id,
                Reason::NoUserName,
                cause,
            );
        }
    }

    /// The single claims that the client wants and gets.
    fn single_claims(&self, context: &RequestContext<'_>, user: UserView<'_>) -> SingleClaims {
        let request = &self.pending.request;
        let names = request_claims(request);
        if names.is_empty() {
            return SingleClaims::default();
        }
        let released = release_claims(context, user, &request.scopes, &names);
        let released = released.map(|released| SingleClaims::among(&request.claims, &released));
        released.unwrap_or_default()
    }
}

/// The names of all single claims in a request.
fn request_claims(request: &Request) -> Vec<String> {
    [&*request.claims.id_token, &request.claims.userinfo].concat()
}

impl Onward for CodeResponder {
    fn send(&self, context: &RequestContext<'_>, ticket: &IssuedTicket<'_>) -> Response {
        let AuthorizationRequest {
            sender, request, ..
        } = &self.pending;
        let (name, user) = (&self.registered.name, ticket.authorized.user());
        if !self.fits(
            context,
            user,
            ticket.authorized.authenticated_at().unwrap_or(0),
        ) {
            let again = AuthorizationRequest {
                force: true,
                ..self.pending.clone()
            };
            let may_ask = !request.prompt.none && !self.pending.force;
            return match again.into_flow(context).filter(|_| may_ask) {
                Some(flow) => redirect_to_login(context, &flow, false),
                None => {
                    self.audit_missing_subject(context, user);
                    send_response(context, sender, name, Err(Error::LoginRequired))
                }
            };
        }
        let demanded = request.claims.essential_acr.as_slice();
        if !demanded.is_empty() && acr(demanded, user).is_none() {
            return send_response(
                context,
                sender,
                name,
                Err(Error::UnmetAuthenticationRequirements),
            );
        }
        let claims = self.single_claims(context, user);
        let scopes = user
            .service()
            .oidc
            .as_ref()
            .map(|terms| terms.permitted(&request.scopes))
            .unwrap_or_default();
        match seal(
            context,
            &Code::new(&ticket.id, sender, request, scopes, claims),
        ) {
            Some(code) => send_response(context, sender, name, Ok(&code)),
            None => context.error(ErrorKind::Failed),
        }
    }

    fn send_back(&self, context: &RequestContext<'_>, why: NoTicket) -> Response {
        let error = match why {
            NoTicket::Page => Error::LoginRequired,
            NoTicket::Consent => Error::ConsentRequired,
            NoTicket::Declined | NoTicket::Access => Error::AccessDenied,
        };
        send_response(
            context,
            &self.pending.sender,
            &self.registered.name,
            Err(error),
        )
    }

    fn discloses(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
        authenticated_at: WallMs,
    ) -> Option<Disclosure> {
        // Whoever has to type the password first is asked afterwards.
        if !needs_consent(context, &self.registered) || !self.fits(context, user, authenticated_at)
        {
            return None;
        }
        let request = &self.pending.request;
        let disclosure =
            describe_release(context, user, &request.scopes, &request_claims(request))?;
        Some(Disclosure {
            asks_again: request.prompt.consent,
            ..disclosure
        })
    }

    fn after_password(&self, context: &RequestContext<'_>) -> Option<FlowState> {
        let mut pending = self.pending.clone();
        let was_asked = std::mem::take(&mut pending.request.prompt.select_account);
        if !std::mem::take(&mut pending.force) {
            return was_asked.then(|| pending.into_flow(context))?;
        }
        // The session is enough from now on, if it began after the request.
        pending.request.max_age = Some(0);
        pending.into_flow(context)
    }

    fn with_other_account(&self, context: &RequestContext<'_>) -> Option<FlowState> {
        let again = || {
            AuthorizationRequest {
                force: true,
                ..self.pending.clone()
            }
            .into_flow(context)
        };
        self.pending.request.prompt.select_account.then(again)?
    }

    fn login_hint(&self) -> Option<&str> {
        let hint = self.pending.request.login_hint.as_deref()?;
        let is_name = hint.len() <= HINT_MAX && !hint.contains(char::is_control);
        is_name.then_some(hint)
    }
}
