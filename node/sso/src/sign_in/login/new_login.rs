//! A page between a sign-in and the application, such as "your password expires soon", does not make the sign-in older: the
//! ticket after it is still one of a new sign-in, as applications with `renew` want it. The question what an application may learn
//! also comes before applications that take no other session.
//!
//! While somebody reads, a cookie says which session began for which application. It is good once, and for some minutes.

use castor_proto::ids::WallMs;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use http::HeaderValue;

use crate::factors::record::FRESH_MS;
use crate::sign_in::request::RequestContext;
use crate::sign_in::target::Target;
use castor_cluster::tickets::Session;
use castor_web::cookies;

const COOKIE: &str = "__Host-CASNEWLOGIN";
const CONTEXT: &[u8] = b"new login";

fn cookie(value: &str, seconds: u64) -> Option<HeaderValue> {
    let cookie =
        format!("{COOKIE}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}");
    HeaderValue::try_from(cookie).ok()
}

/// The session and the application, in a length that does not depend on them.
fn subject(session: &Session, target: &Target) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&session.key().0);
    hasher.update(target.address.as_bytes());
    hasher.finalize().into()
}

impl RequestContext<'_> {
    /// Notes that a session has just begun for an application that the browser has yet to reach.
    pub(super) fn keep_new_login(&self, session: &Session, target: &Target) -> Option<HeaderValue> {
        let tickets = &self.sso.tickets;
        let plain = [&tickets.now().to_be_bytes()[..], &subject(session, target)].concat();
        let (ring, nonce) = (tickets.keyring(), self.sso.nonce());
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, CONTEXT, nonce, &plain).ok()?;
        cookie(&sealed.to_text(), FRESH_MS / 1000)
    }

    /// Whether a session began a moment ago for this application, and there was only such a page since.
    pub(super) fn is_new_login(&self, session: &Session, target: &Target) -> bool {
        let tickets = &self.sso.tickets;
        let is_good = |value: &str| {
            let sealed = SealedValue::from_text(value).ok()?;
            let opened = sealed.open(&tickets.keyring(), Purpose::LoginFlow, CONTEXT);
            let plain = opened.ok()?.plaintext;
            let (made, about) = plain.split_first_chunk()?;
            let age = tickets.now().saturating_sub(WallMs::from_be_bytes(*made));
            Some(about == subject(session, target) && age <= FRESH_MS)
        };
        let mut sent = cookies::values(self.headers, COOKIE);
        sent.any(|value| is_good(value).unwrap_or_default())
    }

    /// The same for the session of this browser.
    pub(super) async fn is_first_visit(&self, target: Option<&Target>) -> bool {
        let session = self.live_session().await;
        let mut both = session.iter().zip(target);
        both.any(|(session, target)| self.is_new_login(session, target))
    }

    /// Removes the note once the application has its ticket.
    pub(super) fn forget_new_login(&self) -> Option<HeaderValue> {
        let mut sent = cookies::values(self.headers, COOKIE);
        sent.next().and_then(|_| cookie("", 0))
    }
}
