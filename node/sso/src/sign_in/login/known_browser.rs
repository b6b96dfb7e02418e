//! Browsers in which a second factor was shown, and is not asked for again for a while.

use http::HeaderValue;

use super::attempt::digest;
use crate::factors::{Browser, Factors, Record};
use crate::sign_in::request::RequestContext;
use castor_services::factors::Factor;
use castor_user::UserName;
use castor_util::words::hexadecimal;
use castor_web::cookies;

/// The cookie of a browser that is remembered.
const BROWSER_COOKIE: &str = "__Host-CASBROWSER";

impl RequestContext<'_> {
    /// The factor that was shown in this browser before, if it still counts.
    pub(super) fn remembered(&self, record: &Record, wanted: &[Factor]) -> Option<String> {
        let browser = self.known_browser(record)?;
        let is_wanted = wanted.iter().any(|factor| factor.id() == browser.factor);
        is_wanted.then(|| browser.factor.clone())
    }

    /// What is remembered of this browser. A shorter `factors.remember` also ends what was remembered before.
    pub fn known_browser<'r>(&self, record: &'r Record) -> Option<&'r Browser> {
        let now = self.sso.tickets.date_now();
        let mut sent = cookies::values(self.headers, BROWSER_COOKIE);
        let browser = sent.find_map(|value| record.browser(&digest(value), now))?;
        let life = self.sso.config.load().factors.remember.as_millis();
        (now < browser.since.saturating_add(life)).then_some(browser)
    }

    /// Remembers this browser. Returns its cookie.
    pub(super) async fn remember(
        &self,
        factors: &Factors,
        who: &UserName,
        factor: Factor,
    ) -> Option<HeaderValue> {
        let life = self.sso.config.load().factors.remember.as_millis();
        if life == 0 {
            return None;
        }
        let value = hexadecimal(&self.sso.rng.bytes::<32>());
        let agent = self.headers.get(http::header::USER_AGENT);
        let agent = agent
            .and_then(|agent| agent.to_str().ok())
            .unwrap_or_default();
        let now = self.sso.tickets.date_now();
        let browser = Browser {
            digest: digest(&value),
            name: agent.chars().take(200).collect(),
            since: now,
            until: now + life,
            factor: factor.id().to_owned(),
        };
        let add = |record: &mut Record| {
            record.remember(browser.clone(), now);
            true
        };
        factors.change(who, who.as_str(), add).await.ok()?;
        let cookie = format!(
            "{BROWSER_COOKIE}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={}",
            life / 1000
        );
        HeaderValue::try_from(cookie).ok()
    }
}
