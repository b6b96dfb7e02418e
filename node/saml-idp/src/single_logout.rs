//! `/idp/profile/SAML2/…/SLO`: a service signs a user out of everything, or answers that it has signed them out.

use axum::Extension;
use axum::response::Response;
use castor_proto::delta::ServiceUse;
use castor_proto::ticket::TicketKey;
use castor_saml::binding::redirect::Received;
use castor_saml::binding::{self, Kind};
use castor_saml::message::{LogoutRequest, LogoutResponse};
use castor_saml::metadata::Wish;
use castor_saml::signature::verify;
use castor_saml::xml::{Limits, read};

use crate::Saml;
use crate::application::Application;
use crate::checks::check_header;
use crate::checks::record_forgery;
use crate::checks::refuse_message;
use crate::checks::{is_inconclusive, sender};
use crate::front_channel::LogoutStep;
use crate::issuer::Issuer;
use crate::name_id::session_index;
use crate::single_sign_on::malformed;
use crate::single_sign_on::read_post;
use crate::single_sign_on::refuse_malformed;
use castor_cluster::tickets::{Found, began_in};
use castor_sso::gate::{self, SsoSession};
use castor_sso::sign_in::front_logout::Last;
use castor_sso::sign_in::logout::{Outcome, Way};
use castor_sso::sign_in::request::{HttpRequest, RequestContext, set_cookie};
use castor_sso::sign_in::target::LoginRefusal;
use castor_url::Url;
use castor_web::cookies;
use castor_web::form;
use castor_web::pages::ErrorKind;
use castor_web::paths::{SAML_POST_SLO, SAML_REDIRECT_SLO};

/// The query of a form that Castor's own page has sent again.
const AGAIN: &str = "again";

/// Answers `GET …/Redirect/SLO`.
pub(crate) async fn redirect(Extension(saml): Extension<Saml>, received: HttpRequest) -> Response {
    let context = received.context();
    let query = received.head.uri.query().unwrap_or_default();
    let prefix = context.sso.prefix();
    if !received.head.uri.path().starts_with(prefix) {
        // The browser sends its cookies only to paths below the prefix.
        return context.redirect(&format!("{prefix}{SAML_REDIRECT_SLO}?{query}"));
    }
    if query.is_empty() || form::only(query.as_bytes(), Kind::Response.parameter()).is_some() {
        // A service sends the browser back.
        let received = binding::redirect::decode(query);
        let is_told = !received.is_ok_and(|received| refuses(&received));
        return context.next_stop(is_told).await;
    }
    match binding::redirect::decode(query) {
        Ok(received) => saml.end(&context, &received, true).await,
        Err(error) => {
            let message = binding::redirect::message(query).unwrap_or_default();
            refuse_malformed(&context, &error.to_string(), &message)
        }
    }
}

/// Answers `POST …/POST/SLO`.
pub(crate) async fn post(Extension(saml): Extension<Saml>, mut received: HttpRequest) -> Response {
    let body = received.take_body();
    let context = received.context();
    let is_again = received.head.uri.query() == Some(AGAIN);
    match read_post(&context, body).await {
        Ok(mut received) => {
            // The signature is inside the message here.
            received.signature = None;
            saml.end(&context, &received, is_again).await
        }
        Err(refusal) => *refusal,
    }
}

/// Whether a service answers that it did not sign the user out. Nobody checks who wrote the answer: it changes only
/// what others are told of this logout.
fn refuses(received: &Received) -> bool {
    let root = read(&received.message, &Limits::MESSAGE).ok();
    let response = root.and_then(|root| LogoutResponse::read(&root).ok());
    response.is_some_and(|response| response.refusal().is_some())
}

/// A request to log out.
struct ReceivedLogout {
    application: Application,
    request: LogoutRequest,
    /// Whether its service wrote it for certain. Otherwise the user is asked first.
    is_proven: bool,
}

impl ReceivedLogout {
    /// Where the browser ends after the logout: at the service, with the answer if it takes one.
    fn last(&self, relay_state: Option<&str>) -> Option<Last> {
        let (provider, terms) = (&self.application.provider, &self.application.terms);
        if self.application.logout_response_endpoint().is_some() {
            let answer = LogoutStep::Response {
                application: provider.entity_id.clone(),
                request: self.request.header.id.clone(),
                relay_state: relay_state.map(str::to_owned),
            };
            return Some(Last::Errand(answer.to_text()));
        }
        let consumer = provider.consumer(Wish::default()).ok();
        let front =
            consumer.and_then(|consumer| Some(Url::parse(&consumer.location)?.root() + "/"));
        front.filter(|_| terms.logout.answered).map(Last::Url)
    }
}

impl Saml {
    /// `has_cookies` is false where the browser may have kept them back.
    async fn end(
        &self,
        context: &RequestContext<'_>,
        received: &Received,
        has_cookies: bool,
    ) -> Response {
        let wanted = match received.kind {
            Kind::Request => cookies::NAME,
            Kind::Response => cookies::ROUND,
        };
        let mut found = cookies::values(context.headers, wanted);
        let has_cookies = has_cookies || found.next().is_some();
        if received.kind == Kind::Response {
            // A service sends the browser back.
            return match has_cookies {
                true => context.next_stop(!refuses(received)).await,
                false => post_again(context, received),
            };
        }
        let asked = match self.asked(context, received) {
            Ok(asked) => asked,
            Err(refused) => {
                let sender = sender(&received.message);
                return refuse_message(context, &refused, sender.as_deref());
            }
        };
        if !has_cookies {
            return post_again(context, received);
        }
        let presented = context.presented();
        let session = match presented.held() {
            Some(id) => gate::find_session(context, id).await,
            None => Found::Gone,
        };
        let outcome = match session {
            Found::Live(session) | Found::Idle(session)
                if self.is_meant(context, &asked, &session) =>
            {
                if !asked.is_proven {
                    return ask_to_confirm(context, &asked, received.relay_state.as_deref());
                }
                let asked_by = Some(asked.application.provider.entity_id.clone());
                match context.end(&presented, Way::Browser, asked_by).await {
                    Ok(outcome) => outcome,
                    Err(error) => {
                        // Log reference: tickets/session-end | The node is temporarily unable to serve | Run `castor sessions end` again,
                        // unless the message says that Castor will try again
                        tracing::warn!(%error, "a session could not be ended");
                        return context.error(ErrorKind::Unready);
                    }
                }
            }
            // The session that the service means has ended before, which is what it wants.
            Found::Live(_) | Found::Idle(_) | Found::Gone => Outcome::default(),
            // A missing member may have it. The tombstone ends it there when the partition heals.
            Found::Unplaced if asked.is_proven => {
                match context.end(&presented, Way::Browser, None).await {
                    Ok(outcome) => outcome,
                    Err(_) => return context.error(ErrorKind::Unready),
                }
            }
            Found::Unplaced => {
                return ask_to_confirm(context, &asked, received.relay_state.as_deref());
            }
            Found::Undecided => return context.error(ErrorKind::Unready),
        };
        let ended = outcome.had_session();
        let last = asked.last(received.relay_state.as_deref());
        let mut response = context.leave(outcome, last).await;
        if ended {
            set_cookie(&mut response, context.sso.cookies().remove());
        }
        set_cookie(&mut response, context.forget_attempts());
        set_cookie(&mut response, context.forget_interrupts());
        response
    }

    /// Checks a request. Anybody can write one without a good signature, and put a link to it into any page.
    fn asked(
        &self,
        context: &RequestContext<'_>,
        received: &Received,
    ) -> Result<ReceivedLogout, LoginRefusal> {
        let root = read(&received.message, &Limits::MESSAGE).map_err(|error| malformed(&error))?;
        let request = LogoutRequest::read(&root).map_err(|error| malformed(&error))?;
        let application = self.application(context, &request.header.issuer)?;
        let certificates = &application.provider.signing;
        let (sha1, skew) = (application.terms.signing.sha1, application.terms.skew());
        let verified = match &received.signature {
            Some(signature) => signature.verify(certificates, sha1),
            None => verify(&root, certificates, sha1),
        };
        let is_proven = match verified {
            Err(error) if is_inconclusive(&error) => false,
            verified => {
                verified.map_err(|error| record_forgery(context, &application, &error))?;
                true
            }
        };
        check_header(context, &request.header, is_proven, skew).map_err(|says| malformed(&says))?;
        if request
            .not_on_or_after
            .is_some_and(|end| end <= context.date() - skew)
        {
            return Err(malformed(&"the logout request has expired"));
        }
        Ok(ReceivedLogout {
            application,
            request,
            is_proven,
        })
    }

    /// Whether the service means this session: by its index, and by the name of the user. It may know both from a
    /// session that this one has replaced. Without an index, the name is enough: the request ends the session of its browser.
    fn is_meant(
        &self,
        context: &RequestContext<'_>,
        asked: &ReceivedLogout,
        session: &SsoSession,
    ) -> bool {
        let (application, request) = (&asked.application, &asked.request);
        let entity_id = &application.provider.entity_id;
        let config = context.sso.config.load();
        let release = self.release(
            &config,
            application,
            session.name_at(&application.registered),
            None,
        );
        let issuer = Issuer::of(&config);
        let (Some(issuer), Some(release)) = (issuer, release) else {
            return false;
        };
        let names = release.names;
        let is_known = |key: &TicketKey, format: Option<&str>| {
            let indexes = &request.session_indexes;
            let format = application.issued_format(format);
            let name = application.name_id(&issuer, key, &names, format);
            (indexes.is_empty() || indexes.contains(&session_index(key, entity_id)))
                && name.value == request.name_id.value
        };
        let key = session.id().key();
        let visited = session.visits(context);
        let is_visit = |(_, used): &(_, ServiceUse)| {
            let (visited, format) = Application::of_address(&used.url);
            visited == entity_id && is_known(&began_in(used, &key), format)
        };
        // The session lists only the last services.
        visited.iter().any(is_visit) || is_known(&key, request.name_id.format.as_deref())
    }
}

/// Asks the user whether to log out, as the service may want.
fn ask_to_confirm(
    context: &RequestContext<'_>,
    asked: &ReceivedLogout,
    relay_state: Option<&str>,
) -> Response {
    let provider = &asked.application.provider;
    let last = asked.last(relay_state);
    let page = context.ask_for_application(Some(&provider.entity_id), last);
    page.unwrap_or_else(|| context.error(ErrorKind::Failed))
}

/// Lets a page of Castor send the form again. Browsers may keep cookies back when another site posts a form, or for
/// a path outside the prefix.
fn post_again(context: &RequestContext<'_>, received: &Received) -> Response {
    let text = String::from_utf8_lossy(&received.message);
    let relay_state = received.relay_state.as_deref();
    let fields = binding::post::fields(received.kind, &text, relay_state);
    let to = format!("{}{SAML_POST_SLO}?{AGAIN}", context.sso.prefix());
    context.post_page(&to, &context.sso.config.load().web.title, fields)
}
