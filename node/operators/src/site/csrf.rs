//! Proves that a form is the site's own.
//!
//! The browser must say that the form comes from the same host, and the form has a token for this session and this path.
//! A token of one form is of no use for another one.

use castor_proto::seal::{KeyPurpose, KeyRing};
use castor_proto::ticket::TicketKey;
use http::header;
use subtle::ConstantTimeEq as _;

use super::Site;
use castor_sso::sign_in::request::RequestContext;
use castor_web::origin::{self, FormOrigin};

/// Name of the hidden field.
pub(super) const FIELD: &str = "token";

/// The token for a form that is sent to `place` within the site.
pub(super) fn token<S: Site>(ring: &KeyRing, session: &TicketKey, path: &str) -> String {
    compute_token::<S>(ring.current().subkey(KeyPurpose::LoginFlow), session, path)
}

fn compute_token<S: Site>(key: &[u8; 32], session: &TicketKey, path: &str) -> String {
    let key = blake3::derive_key("castor 2026 console form v1", key);
    let mut hasher = blake3::Hasher::new_keyed(&key);
    hasher.update(&session.0);
    hasher.update(S::ENTRY.path.as_bytes());
    hasher.update(path.as_bytes());
    hasher.finalize().to_hex().to_string()
}

/// Whether a token is good, under any key of the ring: the page may be older than the last change of keys.
pub(super) fn is_valid_token<S: Site>(
    ring: &KeyRing,
    session: &TicketKey,
    path: &str,
    presented: &str,
) -> bool {
    ring.iter().any(|key| {
        let expected = compute_token::<S>(key.subkey(KeyPurpose::LoginFlow), session, path);
        expected.as_bytes().ct_eq(presented.as_bytes()).into()
    })
}

/// Whether the browser says that the form comes from this host. Unlike at the sign-in, silence is not enough: only browsers use
/// these sites, and all of them say it.
pub(super) fn is_same_origin(context: &RequestContext<'_>) -> bool {
    match context.headers.get(origin::SEC_FETCH_SITE) {
        Some(site) => site == "same-origin",
        None => {
            context.headers.contains_key(header::ORIGIN)
                && context.check_origin(None) == FormOrigin::Own
        }
    }
}
