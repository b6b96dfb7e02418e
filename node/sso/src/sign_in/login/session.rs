//! Finds the browser's session, and builds its cookies.

use castor_proto::fields::Fields;
use http::HeaderValue;

use crate::sign_in::gate;
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::{Session, SessionLookup};
use castor_config::Config;
use castor_web::cookies::{self, SessionCookie};

/// Returns the live session of the browser's cookie.
pub(super) async fn live_session(context: &RequestContext<'_>) -> Option<Session> {
    match find_cookie_session(context, &context.read_session_cookie()).await? {
        SessionLookup::Live(session) => Some(*session),
        SessionLookup::Idle(_)
        | SessionLookup::Ended
        | SessionLookup::NotFound
        | SessionLookup::Undecided => None,
    }
}

/// Looks up the session of a cookie. Returns `None` without a cookie, and for a live session
/// that is pinned to another address or browser. Such a cookie is kept: it can still log out,
/// and works again where it was set.
pub(super) async fn find_cookie_session(
    context: &RequestContext<'_>,
    cookie: &SessionCookie,
) -> Option<SessionLookup> {
    let tickets = &context.sso.tickets;
    match cookie {
        SessionCookie::None => None,
        SessionCookie::Unusable if tickets.is_fully_connected() => Some(SessionLookup::Ended),
        // Nodes behind a partition may have sealed it with a newer key.
        SessionCookie::Unusable => Some(SessionLookup::NotFound),
        SessionCookie::Session { id, .. } => Some(gate::find_login_session(context, id).await),
        SessionCookie::PinMismatch { id } => {
            Some(tickets.find_session(id).await).filter(|found| *found == SessionLookup::Ended)
        }
    }
}

/// Builds the session cookie. `fields` are the additional fields of the previous cookie.
pub(super) fn session_cookie(
    context: &RequestContext<'_>,
    session: &Session,
    fields: Option<&Fields>,
) -> Option<HeaderValue> {
    let no_fields = Fields::default();
    let ring = context.sso.tickets.keyring();
    let max_age = cookie_max_age(context, session);
    let pin = context.cookie_pin();
    context.sso.cookies().set(
        &session.id,
        &ring,
        context.sso.nonce(),
        max_age,
        pin.as_deref(),
        fields.unwrap_or(&no_fields),
    )
}

/// Sets or removes the `warn` cookie after a login. It lasts as long as the session cookie.
pub(super) fn warn_cookie(
    context: &RequestContext<'_>,
    warn: bool,
    session: &Session,
) -> Option<HeaderValue> {
    if warn && offers_warn(&context.sso.config.load()) {
        context
            .sso
            .cookies()
            .set_warn(cookie_max_age(context, session))
    } else if cookies::has_warn_cookie(context.headers) {
        context.sso.cookies().remove_warn()
    } else {
        None
    }
}

pub(super) fn offers_warn(config: &Config) -> bool {
    config.web.offer_warn
}

/// Returns the remaining lifetime of the cookies in seconds, or `None` if they last until the
/// browser closes.
fn cookie_max_age(context: &RequestContext<'_>, session: &Session) -> Option<u64> {
    let now = context.sso.tickets.now();
    if session.tgt.remember_me {
        return Some(session.hard_expiry.millis_since(now) / 1000);
    }

    // Count from the start of the session, so that resealing a cookie does not extend it.
    let max_age = context.sso.config.load().web.cookie.max_age?;
    let expiry = session.created + max_age.as_millis();
    Some(expiry.millis_since(now).div_ceil(1000).max(1))
}
