//! The login cookie of a site.
//!
//! It holds the session id and the time of its last use, sealed with the cluster's keys. Unlike the
//! ticket-granting cookie, it is not sent with cross-site forms, and no sibling host can set it.

use castor_proto::seal::aead::{Nonce, SealedValue};
use castor_proto::seal::{KeyPurpose, KeyRing};
use castor_proto::ticket::{TicketId, TicketKind};
use castor_proto::time::TicketTime;
use http::{HeaderMap, HeaderValue};

use super::Site;
use castor_web::cookies;

const VERSION: &str = "1";
const IDLE_TIMEOUT_MS: u64 = 30 * 60_000;
/// The cookie is rewritten when its time of last use is older than this.
const REFRESH_AFTER_MS: u64 = 60_000;

/// The content of the cookie.
#[derive(Clone, Debug)]
pub(super) struct SiteCookie {
    pub(super) session: TicketId,
    /// Identifies the user even after the session has been purged.
    pub(super) user_digest: String,
    pub(super) last_used: TicketTime,
}

pub(super) fn hash_user_name(name: &str) -> String {
    let mut digest = blake3::hash(name.as_bytes()).to_hex().to_string();
    digest.truncate(32);
    digest
}

/// Binds a cookie to its site, so that it is invalid on the other one.
fn sealing_context<S: Site>() -> &'static [u8] {
    S::ENTRY.path.trim_start_matches('/').as_bytes()
}

impl SiteCookie {
    /// Reads the cookie. If `pin` is given, the cookie must have the same one.
    pub(super) fn read<S: Site>(
        headers: &HeaderMap,
        ring: &KeyRing,
        pin: Option<&str>,
    ) -> Option<Self> {
        cookies::values(headers, S::COOKIE).find_map(|value| {
            let sealed = SealedValue::from_text(value).ok()?;
            let opened = sealed
                .open(ring, KeyPurpose::Cookie, sealing_context::<S>())
                .ok()?;
            let text = std::str::from_utf8(&opened.plaintext).ok()?;
            let mut parts = text.splitn(5, ' ');
            let (version, last_used) = (parts.next()?, parts.next()?);
            let session = TicketId::parse(parts.next()?).ok()?;
            let user_digest = parts.next()?.to_owned();
            let is_valid = version == VERSION
                && session.kind() == Some(TicketKind::Tgt)
                && pin.is_none_or(|pin| parts.next() == Some(pin));
            let last_used = last_used.parse().ok()?;
            is_valid.then_some(Self {
                session,
                user_digest,
                last_used,
            })
        })
    }

    pub(super) fn is_idle(&self, now: TicketTime) -> bool {
        now.millis_since(self.last_used) > IDLE_TIMEOUT_MS
    }

    /// Returns whether the cookie should be rewritten.
    pub(super) fn is_stale(&self, now: TicketTime) -> bool {
        now.millis_since(self.last_used) > REFRESH_AFTER_MS
    }

    /// Seals the cookie and returns its `Set-Cookie` value.
    pub(super) fn to_header<S: Site>(
        &self,
        ring: &KeyRing,
        nonce: Nonce,
        pin: Option<&str>,
    ) -> Option<HeaderValue> {
        let (last_used, session, user_digest) =
            (self.last_used, self.session.as_str(), &self.user_digest);
        let pin = pin.unwrap_or_default();
        let text = format!("{VERSION} {last_used} {session} {user_digest} {pin}");
        let (purpose, context) = (KeyPurpose::Cookie, sealing_context::<S>());
        let sealed = SealedValue::seal(ring, purpose, context, nonce, text.as_bytes()).ok()?;
        let (name, text) = (S::COOKIE, sealed.to_text());
        let cookie = format!("{name}={text}; Path=/; Secure; HttpOnly; SameSite=Lax");
        let mut value = HeaderValue::try_from(cookie).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}
