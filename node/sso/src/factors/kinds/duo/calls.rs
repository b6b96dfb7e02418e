//! Asks Duo whether it works, and what became of a sign-in. No question takes longer than [`LIMIT`].
//!
//! *Security*: a failure mode may let people in while Duo is [down](DuoError::Down). So nothing else counts as that: not a wrong
//! secret, not a wrong certificate, not a refusal of the proxy, and not a limit that somebody could fill with sign-ins.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use castor_oidc::duo::{self, Client, Post, Prompt};
use http::HeaderMap;
use jiff::Timestamp;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::factors::Factors;
use castor_config::Config;
use castor_ops::outbound::{
    CallError, Outbound, OutboundRequest, Patience, Posted, Purpose, Reach, Target,
};
use castor_util::clock;
use castor_util::words::hexadecimal;
use castor_web::paths::DUO;

/// How long Duo has for the head of an answer, and then for its body.
const PATIENCE: Patience = Patience {
    pause: Duration::from_secs(3),
    step: 1,
    most: Duration::from_millis(500),
};
/// For everything, so that a person sees a page within five seconds.
pub const LIMIT: Duration = Duration::from_secs(4);
/// Longest answer, in bytes.
const ANSWER_MAX: usize = 64 << 10;

/// Why Duo has not confirmed something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DuoError {
    /// It does not answer, or says that it has failed.
    #[error("{0}")]
    Down(String),
    /// It cannot be asked, does not take the request, or its answer does not count.
    #[error("{0}")]
    Broken(String),
    /// It does not let the person in.
    #[error("{0}")]
    Denied(String),
}

impl From<CallError> for DuoError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Name(_)
            | CallError::Connect(..)
            | CallError::ProxyFailed(..)
            | CallError::Timeout(_)
            | CallError::Broken(..) => Self::Down(error.to_string()),
            _ => Self::Broken(error.to_string()),
        }
    }
}

impl From<duo::Error> for DuoError {
    fn from(error: duo::Error) -> Self {
        match error {
            duo::Error::Denial(_) => Self::Denied(error.to_string()),
            _ => Self::Broken(error.to_string()),
        }
    }
}

/// The health checks of a node. Sign-ins share the one that is under way, so that any number of them needs one connection.
#[derive(Debug, Default)]
pub(in crate::factors) struct HealthChecks {
    ended: AtomicU64,
    /// Why the last one failed.
    failure: Mutex<Option<DuoError>>,
}

/// Asks Duo.
pub struct Calls<'a> {
    factors: &'a Factors,
    outbound: &'a Outbound,
    host: &'a str,
    id: &'a str,
    secret: &'a str,
    redirect_uri: String,
}

impl Factors {
    /// The way to Duo; `None` where it is not set up.
    pub fn duo<'a>(&'a self, config: &'a Config, outbound: &'a Outbound) -> Option<Calls<'a>> {
        let duo = &config.factors.duo;
        Some(Calls {
            factors: self,
            outbound,
            host: &duo.host.as_ref()?.0,
            id: duo.client_id.as_deref()?,
            secret: duo.client_secret.as_ref()?.reveal(),
            redirect_uri: format!("{}{DUO}", config.http.public_url.as_ref()?.0),
        })
    }
}

impl Calls<'_> {
    /// Asks whether Duo works, and knows this client.
    ///
    /// # Errors
    /// [`DuoError::Down`] or [`DuoError::Broken`].
    pub async fn health_check(&self) -> Result<(), DuoError> {
        let checks = &self.factors.duo_checks;
        let before = checks.ended.load(Ordering::SeqCst);
        within_limit(async {
            let mut failure = checks.failure.lock().await;
            if checks.ended.load(Ordering::SeqCst) == before {
                let post = self.client().health_check(&self.random(), self.now());
                let answer = self.post(post).await;
                *failure = answer.and_then(|body| Ok(duo::judge_health(&body)?)).err();
                checks.ended.fetch_add(1, Ordering::SeqCst);
            }
            failure.clone().map_or(Ok(()), Err)
        })
        .await
    }

    /// Where the browser goes.
    pub fn address(&self, prompt: Prompt<'_>, state: &str) -> String {
        self.client().authorize(prompt, state, self.now())
    }

    /// Asks what became of the sign-in whose code the browser has brought. Returns how the person got through.
    ///
    /// # Errors
    /// [`DuoError`]. No failure mode may follow from it: the person may have been denied.
    pub async fn exchange(&self, code: &str, prompt: Prompt<'_>) -> Result<String, DuoError> {
        let post = self.client().exchange(code, &self.random(), self.now());
        let body = within_limit(self.post(post)).await?;
        Ok(self.client().judge(&body, prompt, self.now())?)
    }

    /// A text of 36 characters that nobody can guess.
    pub fn random(&self) -> String {
        hexadecimal(&self.factors.rng.bytes::<18>())
    }

    async fn post(&self, post: Post) -> Result<bytes::Bytes, DuoError> {
        let call = OutboundRequest {
            purpose: Purpose::Duo,
            target: Target::parse(&post.url)?,
            reach: Reach::Named,
            plain: false,
            posted: Some(Posted::form(post.form)),
            answer_max: ANSWER_MAX,
        };
        let answer = self
            .outbound
            .download(call, HeaderMap::new(), Some(PATIENCE));
        let answer = answer.await?;
        match answer.status.is_server_error() {
            true => Err(DuoError::Down(format!("Duo answers {}", answer.status))),
            false => Ok(answer.body),
        }
    }

    fn client(&self) -> Client<'_> {
        Client {
            host: self.host,
            id: self.id,
            secret: self.secret,
            redirect_uri: &self.redirect_uri,
        }
    }

    fn now(&self) -> Timestamp {
        clock::timestamp(self.factors.tickets.date_now())
    }
}

/// Duo's own time ends earlier, so whoever reaches this limit has waited for others.
async fn within_limit<T>(work: impl Future<Output = Result<T, DuoError>>) -> Result<T, DuoError> {
    let done = timeout(LIMIT, work).await;
    done.unwrap_or_else(|_| Err(CallError::Busy.into()))
}
