//! A sign-in that lacks its second factor: who gave the password, and what the page asks for.
//!
//! A ticket of its own kind keeps it, which any node can take once. If the factor itself counts once, as a code does, the first
//! page carries it instead, sealed. That saves two rounds between the nodes.
//!
//! *Security*: a sealed attempt cannot be consumed, only revoked. So it is good for some minutes, and never made anew.

use std::time::Duration;

use castor_proto::ids::WallMs;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use http::HeaderValue;
use serde::{Deserialize, Serialize};

use super::complete::AuthenticatedLogin;
use crate::factors::kinds::{self, ChallengeSeed, FactorKind};
use crate::factors::{EnrollmentCode, MfaRecord};
use crate::sign_in::gate::{LoginStart, check_revocation};
use crate::sign_in::pending::{PendingKind, RestartWitness};
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::TicketError;
use castor_services::factors::Factor;
use castor_user::User;
use castor_util::formatting::to_hex;
use castor_web::cookies;

/// How long somebody can look for their phone.
const PROMPT_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// How long somebody can install an app, scan and print.
const ENROLLMENT_LIFETIME: Duration = Duration::from_secs(20 * 60);
/// How long somebody can be at Duo, where they may have to enrol first.
const DUO_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Most failures of one attempt.
pub(super) const MAX_FAILURES: u8 = 5;
/// The cookie that binds attempts to their browser.
pub(super) const ATTEMPT_COOKIE: &str = "__Host-CASATTEMPT";
/// Hexadecimal digits in its value: the time when it was made, and 16 random bytes.
const ATTEMPT_DIGITS: usize = 48;

/// What a sealed attempt belongs to. Nodes that read one tell the others by this name.
pub(in crate::sign_in) const SEALED_ATTEMPT_FEATURE: &str = "sealed-attempt";
/// Most bytes of an attempt that a page carries. Each form of the page repeats it.
const MAX_SEALED_BYTES: usize = 8 << 10;

/// A sign-in that lacks its second factor.
#[derive(Serialize, Deserialize)]
pub(super) struct PendingMfa {
    #[serde(flatten)]
    pub(super) user: User,
    pub(super) handler: String,
    pub(super) remember_me: bool,
    pub(super) warn: bool,
    /// Any of these is enough.
    #[serde(rename = "wanted")]
    pub(super) accepted_factors: Vec<String>,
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
    #[serde(rename = "pass", default)]
    pub(super) enrollment_code: Option<EnrollmentCode>,
    /// The factor is added to the session of the browser.
    #[serde(rename = "steps_up", default)]
    pub(super) is_step_up: bool,
    /// The browser was sent to Duo.
    #[serde(rename = "at_duo", default, skip_serializing_if = "Option::is_none")]
    pub(super) duo: Option<DuoState>,
    /// The ticket time at which the login must be complete. No answer extends it. Release 0.1 does not set it.
    #[serde(default)]
    pub(super) deadline: Option<WallMs>,
    /// When the user authenticated, if the login hook has interrupted since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) authenticated_at: Option<WallMs>,
    /// Earlier releases do not set it; see [`RequestContext::login_start`].
    #[serde(default)]
    start: Option<LoginStart>,
    /// Set if the page carries it, except by earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) witness: Option<RestartWitness>,
    /// The page carries it.
    #[serde(skip)]
    pub(super) is_sealed: bool,
}

/// What Duo's answer has to fit, and how the sign-in goes on.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DuoState {
    /// The name of the person at Duo.
    pub(super) user: String,
    pub(super) nonce: String,
    /// The request for the login page, sealed, and the parameters beside it.
    pub(super) execution: String,
    pub(super) authn_method: Option<String>,
    pub(super) locale: Option<String>,
}

impl PendingMfa {
    /// An attempt that any of the `wanted` factors completes. `browser` is the value of the cookie.
    pub(super) fn new(
        auth: AuthenticatedLogin,
        factors: &[Factor],
        browser: &str,
        record: &MfaRecord,
    ) -> Self {
        Self {
            user: auth.principal,
            handler: auth.handler.to_owned(),
            remember_me: auth.options.remember_me,
            warn: auth.options.warn,
            accepted_factors: factors
                .iter()
                .map(|factor| factor.id().to_owned())
                .collect(),
            tries: 0,
            browser: digest(browser),
            setup: None,
            challenge: String::new(),
            handle: record.handle.clone(),
            enrollment_code: None,
            is_step_up: auth.earlier.is_some(),
            duo: None,
            deadline: None,
            authenticated_at: auth.authenticated_at,
            start: Some(auth.start),
            witness: None,
            is_sealed: false,
        }
    }

    /// How long the user has for all pages of this attempt.
    pub(super) fn lifetime_ms(&self, record: &MfaRecord) -> u64 {
        let lifetime = match record.can_satisfy(&self.factors()) {
            false if record.enrollment_code.is_some() || !self.accepts(Factor::Duo) => {
                ENROLLMENT_LIFETIME
            }
            _ if self.accepts(Factor::Duo) => DUO_LIFETIME,
            _ => PROMPT_LIFETIME,
        };
        lifetime.as_secs() * 1000
    }

    /// The factors of which any is enough.
    pub(super) fn factors(&self) -> Vec<Factor> {
        let all = Factor::ALL.into_iter();
        all.filter(|factor| self.accepts(*factor)).collect()
    }

    /// What the answer has to fit.
    pub(super) fn seed(&self) -> ChallengeSeed {
        let secret = self.setup.as_ref().map(|(secret, _)| secret.clone());
        ChallengeSeed {
            secret: secret.unwrap_or_default().into(),
            challenge: self.challenge.clone(),
            handle: self.handle.clone(),
            is_passkey: false,
        }
    }

    pub(super) fn accepts(&self, factor: Factor) -> bool {
        self.accepted_factors.iter().any(|id| id == factor.id())
    }
}

pub(super) fn digest(value: &str) -> String {
    blake3::hash(value.as_bytes()).to_hex().to_string()
}

impl RequestContext<'_> {
    /// Whether nobody can show twice what this page asks for, and every node reads a sealed attempt.
    pub(super) fn can_seal_attempt(&self, pending: &PendingMfa, record: &MfaRecord) -> bool {
        let offered = record
            .factors()
            .into_iter()
            .filter(|factor| pending.accepts(*factor));
        pending.setup.is_none()
            && record.enrollment_code.is_none()
            && !pending.accepts(Factor::Duo)
            && offered
                .map(kinds::for_factor)
                .all(FactorKind::is_single_use)
            && self.sso.tickets.all_support_format(SEALED_ATTEMPT_FEATURE)
    }

    /// Keeps an attempt. Returns what the form has to send back.
    pub(super) async fn store_mfa_attempt(
        &self,
        pending: &PendingMfa,
    ) -> Result<String, TicketError> {
        let tickets = &self.sso.tickets;
        let json = serde_json::to_string(pending).map_err(|_| TicketError::TooLarge)?;
        let max_bytes = MAX_SEALED_BYTES.min(self.sso.config.load().http.max_body.0 / 4);
        if pending.is_sealed && json.len() <= max_bytes {
            let plaintext = [&tickets.now().to_be_bytes(), json.as_bytes()].concat();
            let (ring, nonce) = (tickets.keyring(), self.sso.nonce());
            let context = SEALED_ATTEMPT_FEATURE.as_bytes();
            let sealed =
                SealedValue::seal(&ring, KeyPurpose::LoginFlow, context, nonce, &plaintext);
            return Ok(sealed.map_err(|_| TicketError::TooLarge)?.to_text());
        }
        let deadline = pending
            .deadline
            .unwrap_or(tickets.now() + PROMPT_LIFETIME.as_secs() * 1000);
        self.store_pending(
            PendingKind::Factor,
            pending.user.name.as_str(),
            json,
            deadline,
        )
        .await
    }

    /// When the login of an attempt began. For an attempt of an earlier release, that follows from the deadline.
    pub(super) fn login_start(&self, pending: &PendingMfa) -> LoginStart {
        pending.start.unwrap_or_else(|| {
            let factors = self
                .sso
                .factors
                .as_ref()
                .filter(|_| pending.setup.is_none());
            let record = factors.and_then(|factors| factors.load_record(&pending.user.name).ok());
            let lifetime_ms = record.map_or(ENROLLMENT_LIFETIME.as_secs() * 1000, |record| {
                pending.lifetime_ms(&record)
            });
            let prompted_at = pending.deadline.unwrap_or(0).saturating_sub(lifetime_ms);
            LoginStart::from_time(pending.authenticated_at.unwrap_or(prompted_at))
        })
    }

    /// The attempt that a form sends back, with the value of the cookie; `None` if it is over, or not of this browser.
    pub(super) async fn take_mfa_attempt(
        &self,
        input: &str,
    ) -> Result<Option<(String, PendingMfa)>, TicketError> {
        let pending = match self.take_pending(PendingKind::Factor, input).await? {
            Some(json) => serde_json::from_str::<PendingMfa>(&json).ok(),
            None => self.open_sealed_attempt(input),
        };
        let now = self.sso.tickets.now();
        Ok(pending.and_then(|mut pending| {
            if *pending
                .deadline
                .get_or_insert(now + ENROLLMENT_LIFETIME.as_secs() * 1000)
                <= now
            {
                return None;
            }
            let mut input = cookies::values(self.headers, ATTEMPT_COOKIE);
            let browser = input.find(|value| digest(value) == pending.browser)?;
            check_revocation(self, &pending.user.name, self.login_start(&pending)).ok()?;
            Some((browser.to_owned(), pending))
        }))
    }

    /// Removes what binds attempts to this browser, since the user leaves it.
    pub fn clear_attempt_cookie(&self) -> Option<HeaderValue> {
        let mut values = cookies::values(self.headers, ATTEMPT_COOKIE);
        values.next().and_then(|_| attempt_cookie(""))
    }

    fn open_sealed_attempt(&self, input: &str) -> Option<PendingMfa> {
        let tickets = &self.sso.tickets;
        let sealed = SealedValue::from_text(input).ok()?;
        let context = SEALED_ATTEMPT_FEATURE.as_bytes();
        let opened = sealed.open(&tickets.keyring(), KeyPurpose::LoginFlow, context);
        let plaintext = opened.ok()?.plaintext;
        let (created, json) = plaintext.split_first_chunk()?;
        // Another node may be ahead by some milliseconds.
        let age = tickets
            .now()
            .saturating_sub(WallMs::from_be_bytes(*created));
        let pending: PendingMfa = serde_json::from_slice(json).ok()?;
        let is_witnessed = pending
            .witness
            .is_none_or(|witness| self.has_witness(witness));
        (is_witnessed && u128::from(age) < PROMPT_LIFETIME.as_millis()).then_some(PendingMfa {
            is_sealed: true,
            ..pending
        })
    }

    /// The value that binds attempts to this browser. For a while it stays the same, so that every tab can go on.
    ///
    /// *Security*: the secret of a first factor follows from it, so one that somebody has planted must not last.
    pub(super) fn attempt_cookie_value(&self) -> String {
        let now = self.sso.tickets.now();
        let is_recent = |value: &&str| {
            let created = value
                .get(..16)
                .and_then(|created| WallMs::from_str_radix(created, 16).ok());
            let age = created.and_then(|created| now.checked_sub(created));
            value.len() == ATTEMPT_DIGITS
                && value.bytes().all(|digit| digit.is_ascii_hexdigit())
                && age.is_some_and(|age| u128::from(age) < ENROLLMENT_LIFETIME.as_millis())
        };
        let existing = cookies::values(self.headers, ATTEMPT_COOKIE).find(is_recent);
        existing.map_or_else(
            || format!("{now:016x}{}", to_hex(&self.sso.rng.bytes::<16>())),
            str::to_owned,
        )
    }
}

/// The cookie of a browser that is asked for a factor; one without a value is removed.
pub(super) fn attempt_cookie(value: &str) -> Option<HeaderValue> {
    let lifetime = match value {
        "" => 0,
        _ => 2 * ENROLLMENT_LIFETIME.as_secs(),
    };
    let cookie = format!(
        "{ATTEMPT_COOKIE}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={lifetime}"
    );
    HeaderValue::try_from(cookie).ok()
}
