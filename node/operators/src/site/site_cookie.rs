//! The cookie of somebody who has signed in to a site.
//!
//! It holds the session, sealed with the keys of the cluster, and the time of its last use. Unlike the cookie of the session
//! itself, it is not sent with forms from other sites, and no neighbouring host can set it.

use castor_proto::ids::WallMs;
use castor_proto::seal::aead::{Nonce, SealedValue};
use castor_proto::seal::{KeyPurpose, KeyRing};
use castor_proto::ticket::{TicketId, TicketKind};
use http::{HeaderMap, HeaderValue};

use super::Site;
use castor_web::cookies;

const VERSION: &str = "1";
/// After this long without a request, somebody counts as away. In milliseconds.
const IDLE_TIMEOUT_MS: u64 = 30 * 60_000;
/// How old the time in the cookie may be before it is written again.
const REFRESH_AFTER_MS: u64 = 60_000;

/// The content of the cookie.
#[derive(Clone, Debug)]
pub(super) struct SiteCookie {
    /// The session that it belongs to.
    pub(super) session: TicketId,
    /// Whom the session belongs to, as a digest: the session itself may be forgotten.
    pub(super) user_digest: String,
    /// The last use.
    pub(super) last_used: WallMs,
}

/// A short digest of a user name.
pub(super) fn hash_user_name(name: &str) -> String {
    let mut digest = blake3::hash(name.as_bytes()).to_hex().to_string();
    digest.truncate(32);
    digest
}

/// The cookie of one site is of no use for another one.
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

    /// Whether it was not used for too long.
    pub(super) fn is_idle(&self, now: WallMs) -> bool {
        now.saturating_sub(self.last_used) > IDLE_TIMEOUT_MS
    }

    /// Whether its time should be written again.
    pub(super) fn is_stale(&self, now: WallMs) -> bool {
        now.saturating_sub(self.last_used) > REFRESH_AFTER_MS
    }

    /// The header that sets the cookie.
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
