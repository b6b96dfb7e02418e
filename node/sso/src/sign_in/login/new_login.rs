//! Keeps a login fresh across an intermediate page, such as a password expiry warning or the
//! consent page. The ticket after the page is still marked as from a new login, which services that
//! use `renew` or refuse SSO require.
//!
//! While the page is displayed, a cookie records which session was created for which service. It is
//! used once and expires after a few minutes.

use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::time::TicketTime;
use http::{HeaderMap, HeaderValue};

use super::session::live_session;
use crate::factors::record::MAX_LOGIN_AGE_MS;
use crate::sign_in::Sso;
use crate::sign_in::request::RequestContext;
use crate::sign_in::target::LoginTarget;
use castor_cluster::tickets::Session;
use castor_web::cookies;

const COOKIE: &str = "__Host-CASNEWLOGIN";
const SEALING_CONTEXT: &[u8] = b"new login";

/// Hashes the session and the service to a fixed length.
fn binding_digest(session: &Session, target: &LoginTarget) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&session.key().0);
    hasher.update(target.address.as_bytes());
    hasher.finalize().into()
}

/// Returns the cookie that marks a session as just created for a service.
pub(super) fn new_login_cookie(
    sso: &Sso,
    session: &Session,
    target: &LoginTarget,
) -> Option<HeaderValue> {
    let tickets = &sso.tickets;
    let plaintext = [
        &tickets.now().as_millis().to_be_bytes()[..],
        &binding_digest(session, target),
    ]
    .concat();
    let (ring, nonce) = (tickets.keyring(), sso.nonce());
    let sealed = SealedValue::seal(
        &ring,
        KeyPurpose::LoginFlow,
        SEALING_CONTEXT,
        nonce,
        &plaintext,
    )
    .ok()?;
    cookies::host_cookie(COOKIE, &sealed.to_text(), Some(MAX_LOGIN_AGE_MS / 1000))
}

/// Returns whether the session was just created for this service, with only an intermediate
/// page since.
pub(super) fn is_new_login(
    context: &RequestContext<'_>,
    session: &Session,
    target: &LoginTarget,
) -> bool {
    let tickets = &context.sso.tickets;
    let is_valid = |value: &str| {
        let sealed = SealedValue::from_text(value).ok()?;
        let opened = sealed.open(&tickets.keyring(), KeyPurpose::LoginFlow, SEALING_CONTEXT);
        let plaintext = opened.ok()?.plaintext;
        let (created, sealed_binding) = plaintext.split_first_chunk()?;
        let age = tickets
            .now()
            .millis_since(TicketTime::from_millis(u64::from_be_bytes(*created)));
        Some(sealed_binding == binding_digest(session, target) && age <= MAX_LOGIN_AGE_MS)
    };
    let mut values = cookies::values(context.headers, COOKIE);
    values.any(|value| is_valid(value).unwrap_or_default())
}

/// Like `is_new_login`, for the session in the browser's cookie.
pub(super) async fn has_new_login(
    context: &RequestContext<'_>,
    target: Option<&LoginTarget>,
) -> bool {
    let session = live_session(context).await;
    let mut pair = session.iter().zip(target);
    pair.any(|(session, target)| is_new_login(context, session, target))
}

/// Removes the cookie once the service has its ticket.
pub(super) fn clear_new_login_cookie(headers: &HeaderMap) -> Option<HeaderValue> {
    cookies::clear_host_cookie(headers, COOKIE)
}
