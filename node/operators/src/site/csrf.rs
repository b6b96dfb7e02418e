//! CSRF protection for the forms of a site.
//!
//! The browser must report the request as same-origin, and the form must have a token that is bound
//! to the session and the target path. The token of one form is therefore invalid for any other.

use castor_proto::seal::{KeyPurpose, KeyRing};
use castor_proto::ticket::TicketKey;
use http::header;
use subtle::ConstantTimeEq as _;

use super::Site;
use castor_sso::sign_in::request::RequestContext;
use castor_web::origin::{self, FormOrigin};

/// Name of the hidden field.
pub(super) const FIELD: &str = "token";

/// Returns the token for a form that is posted to `path` within the site.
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

/// Verifies a token. All keys of the ring are tried, because the page may predate a key rotation.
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

/// Returns whether the browser reports the request as same-origin. Unlike on the login page, a
/// request without origin headers is refused: only browsers use these sites, and they all send one.
pub(super) fn is_same_origin(context: &RequestContext<'_>) -> bool {
    match context.headers.get(origin::SEC_FETCH_SITE) {
        Some(site) => site == "same-origin",
        None => {
            context.headers.contains_key(header::ORIGIN)
                && context.check_origin(None) == FormOrigin::Own
        }
    }
}
