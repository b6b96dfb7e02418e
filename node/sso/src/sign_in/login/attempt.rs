//! A sign-in that lacks its second factor: who gave the password, and what the page asks for.
//!
//! A ticket of its own kind keeps it, which any node can take once. If the factor itself counts once, as a code does, the first
//! page carries it instead, sealed. That saves two rounds between the nodes.
//!
//! *Security*: a sealed attempt cannot be consumed, only revoked. So it is good for some minutes, and never made anew.

use std::time::Duration;

use castor_proto::ids::WallMs;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use http::HeaderValue;
use serde::{Deserialize, Serialize};

use super::let_in::Authenticated;
use crate::factors::kinds::{self, Kind, Seed};
use crate::factors::{Pass, Record};
use crate::sign_in::gate::{LoginStart, check_revocation};
use crate::sign_in::pending::{PendingKind, Witness};
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::TicketError;
use castor_services::factors::Factor;
use castor_user::User;
use castor_util::words::hexadecimal;
use castor_web::cookies;

/// How long somebody can look for their phone.
const LIFE: Duration = Duration::from_secs(5 * 60);
/// How long somebody can install an app, scan and print.
const SETUP_LIFE: Duration = Duration::from_secs(20 * 60);
/// How long somebody can be at Duo, where they may have to enrol first.
const DUO_LIFE: Duration = Duration::from_secs(15 * 60);
/// Most failures of one attempt.
pub(super) const TRIES_MAX: u8 = 5;
/// The cookie that binds attempts to their browser.
pub(super) const ATTEMPT_COOKIE: &str = "__Host-CASATTEMPT";
/// Hexadecimal digits in its value: the time when it was made, and 16 random bytes.
const ATTEMPT_DIGITS: usize = 48;

/// What a sealed attempt belongs to. Nodes that read one tell the others by this name.
pub(in crate::sign_in) const CONTEXT: &str = "sealed-attempt";
/// Most bytes of an attempt that a page carries. Each form of the page repeats it.
const SEALED_MAX: usize = 8 << 10;

/// A sign-in that lacks its second factor.
#[derive(Serialize, Deserialize)]
pub(super) struct Half {
    #[serde(flatten)]
    pub(super) user: User,
    pub(super) handler: String,
    pub(super) remember_me: bool,
    pub(super) warn: bool,
    /// Any of these is enough.
    pub(super) wanted: Vec<String>,
    pub(super) tries: u8,
    /// Digest of the cookie.
    pub(super) browser: String,
    /// The secret of an app that is being set up, and its recovery codes.
    #[serde(default)]
    pub(super) setup: Option<(String, Vec<String>)>,
    /// What a security key has to sign, and the name of the person for a new key, both in hexadecimal.
    #[serde(default)]
    pub(super) challenge: String,
    #[serde(default)]
    pub(super) handle: String,
    /// The pass of the help desk that allows it.
    #[serde(default)]
    pub(super) pass: Option<Pass>,
    /// The factor is added to the session of the browser.
    #[serde(default)]
    pub(super) steps_up: bool,
    /// The browser was sent to Duo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) at_duo: Option<AtDuo>,
    /// The ticket time at which the login must be complete. No answer extends it. Release 0.1 does not set it.
    #[serde(default)]
    pub(super) deadline: Option<WallMs>,
    /// When the user authenticated, if the login hook has interrupted since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) authenticated_at: Option<WallMs>,
    /// Earlier releases do not set it; see [`RequestContext::start_of`].
    #[serde(default)]
    start: Option<LoginStart>,
    /// Set if the page carries it, except by earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) witness: Option<Witness>,
    /// The page carries it.
    #[serde(skip)]
    pub(super) is_sealed: bool,
}

/// What Duo's answer has to fit, and how the sign-in goes on.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AtDuo {
    /// The name of the person at Duo.
    pub(super) user: String,
    pub(super) nonce: String,
    /// The request for the login page, sealed, and the parameters beside it.
    pub(super) execution: String,
    pub(super) authn_method: Option<String>,
    pub(super) locale: Option<String>,
}

impl Half {
    /// An attempt that any of the `wanted` factors completes. `browser` is the value of the cookie.
    pub(super) fn new(
        known: Authenticated,
        wanted: &[Factor],
        browser: &str,
        record: &Record,
    ) -> Self {
        Self {
            user: known.principal,
            handler: known.handler.to_owned(),
            remember_me: known.wishes.remember_me,
            warn: known.wishes.warn,
            wanted: wanted.iter().map(|factor| factor.id().to_owned()).collect(),
            tries: 0,
            browser: digest(browser),
            setup: None,
            challenge: String::new(),
            handle: record.handle.clone(),
            pass: None,
            steps_up: known.earlier.is_some(),
            at_duo: None,
            deadline: None,
            authenticated_at: known.authenticated_at,
            start: Some(known.start),
            witness: None,
            is_sealed: false,
        }
    }

    /// How long the user has for all pages of this attempt.
    pub(super) fn life_ms(&self, record: &Record) -> u64 {
        let life = match record.can_meet(&self.factors()) {
            false if record.pass.is_some() || !self.wants(Factor::Duo) => SETUP_LIFE,
            _ if self.wants(Factor::Duo) => DUO_LIFE,
            _ => LIFE,
        };
        life.as_secs() * 1000
    }

    /// The factors of which any is enough.
    pub(super) fn factors(&self) -> Vec<Factor> {
        let all = Factor::ALL.into_iter();
        all.filter(|factor| self.wants(*factor)).collect()
    }

    /// What the answer has to fit.
    pub(super) fn seed(&self) -> Seed {
        let secret = self.setup.as_ref().map(|(secret, _)| secret.clone());
        Seed {
            secret: secret.unwrap_or_default().into(),
            challenge: self.challenge.clone(),
            handle: self.handle.clone(),
            is_passkey: false,
        }
    }

    pub(super) fn wants(&self, factor: Factor) -> bool {
        self.wanted.iter().any(|one| one == factor.id())
    }
}

pub(super) fn digest(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex().to_string()
}

impl RequestContext<'_> {
    /// Whether nobody can show twice what this page asks for, and every node reads a sealed attempt.
    pub(super) fn can_be_sealed(&self, half: &Half, record: &Record) -> bool {
        let asked = record.factors().into_iter().filter(|one| half.wants(*one));
        half.setup.is_none()
            && record.pass.is_none()
            && !half.wants(Factor::Duo)
            && asked.map(kinds::of).all(Kind::counts_once)
            && self.sso.tickets.is_read_by_all(CONTEXT)
    }

    /// Keeps an attempt. Returns what the form has to send back.
    pub(super) async fn keep_attempt(&self, half: &Half) -> Result<String, TicketError> {
        let tickets = &self.sso.tickets;
        let text = serde_json::to_string(half).map_err(|_| TicketError::TooLarge)?;
        let most = SEALED_MAX.min(self.sso.config.load().http.max_body.0 / 4);
        if half.is_sealed && text.len() <= most {
            let plain = [&tickets.now().to_be_bytes(), text.as_bytes()].concat();
            let (ring, nonce) = (tickets.keyring(), self.sso.nonce());
            let context = CONTEXT.as_bytes();
            let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, context, nonce, &plain);
            return Ok(sealed.map_err(|_| TicketError::TooLarge)?.to_text());
        }
        let deadline = half
            .deadline
            .unwrap_or(tickets.now() + LIFE.as_secs() * 1000);
        self.store_pending(PendingKind::Factor, half.user.name.as_str(), text, deadline)
            .await
    }

    /// When the login of an attempt began. For an attempt of an earlier release, that follows from the deadline.
    pub(super) fn start_of(&self, half: &Half) -> LoginStart {
        half.start.unwrap_or_else(|| {
            let factors = self.sso.factors.as_ref().filter(|_| half.setup.is_none());
            let record = factors.and_then(|factors| factors.of(&half.user.name).ok());
            let life_ms =
                record.map_or(SETUP_LIFE.as_secs() * 1000, |record| half.life_ms(&record));
            let shown = half.deadline.unwrap_or(0).saturating_sub(life_ms);
            LoginStart::from_time(half.authenticated_at.unwrap_or(shown))
        })
    }

    /// The attempt that a form sends back, with the value of the cookie; `None` if it is over, or not of this browser.
    pub(super) async fn attempt(&self, sent: &str) -> Result<Option<(String, Half)>, TicketError> {
        let half = match self.take_pending(PendingKind::Factor, sent).await? {
            Some(text) => serde_json::from_str::<Half>(&text).ok(),
            None => self.opened(sent),
        };
        let now = self.sso.tickets.now();
        Ok(half.and_then(|mut half| {
            if *half
                .deadline
                .get_or_insert(now + SETUP_LIFE.as_secs() * 1000)
                <= now
            {
                return None;
            }
            let mut sent = cookies::values(self.headers, ATTEMPT_COOKIE);
            let browser = sent.find(|value| digest(value) == half.browser)?;
            check_revocation(self, &half.user.name, self.start_of(&half)).ok()?;
            Some((browser.to_owned(), half))
        }))
    }

    /// Removes what binds attempts to this browser, since the user leaves it.
    pub fn forget_attempts(&self) -> Option<HeaderValue> {
        let mut sent = cookies::values(self.headers, ATTEMPT_COOKIE);
        sent.next().and_then(|_| attempt_cookie(""))
    }

    fn opened(&self, sent: &str) -> Option<Half> {
        let tickets = &self.sso.tickets;
        let sealed = SealedValue::from_text(sent).ok()?;
        let context = CONTEXT.as_bytes();
        let opened = sealed.open(&tickets.keyring(), Purpose::LoginFlow, context);
        let plain = opened.ok()?.plaintext;
        let (made, text) = plain.split_first_chunk()?;
        // Another node may be ahead by some milliseconds.
        let age = tickets.now().saturating_sub(WallMs::from_be_bytes(*made));
        let half: Half = serde_json::from_slice(text).ok()?;
        let is_witnessed = half.witness.is_none_or(|witness| self.has_witness(witness));
        (is_witnessed && u128::from(age) < LIFE.as_millis()).then_some(Half {
            is_sealed: true,
            ..half
        })
    }

    /// The value that binds attempts to this browser. For a while it stays the same, so that every tab can go on.
    ///
    /// *Security*: the secret of a first factor follows from it, so one that somebody has planted must not last.
    pub(super) fn attempt_value(&self) -> String {
        let now = self.sso.tickets.now();
        let is_young = |value: &&str| {
            let made = value
                .get(..16)
                .and_then(|made| WallMs::from_str_radix(made, 16).ok());
            let age = made.and_then(|made| now.checked_sub(made));
            value.len() == ATTEMPT_DIGITS
                && value.bytes().all(|digit| digit.is_ascii_hexdigit())
                && age.is_some_and(|age| u128::from(age) < SETUP_LIFE.as_millis())
        };
        let known = cookies::values(self.headers, ATTEMPT_COOKIE).find(is_young);
        known.map_or_else(
            || format!("{now:016x}{}", hexadecimal(&self.sso.rng.bytes::<16>())),
            str::to_owned,
        )
    }
}

/// The cookie of a browser that is asked for a factor; one without a value is removed.
pub(super) fn attempt_cookie(value: &str) -> Option<HeaderValue> {
    let life = match value {
        "" => 0,
        _ => 2 * SETUP_LIFE.as_secs(),
    };
    let cookie =
        format!("{ATTEMPT_COOKIE}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={life}");
    HeaderValue::try_from(cookie).ok()
}
