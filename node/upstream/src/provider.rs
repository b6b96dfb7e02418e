//! One provider, whatever its protocol. Nobody waits for it longer than four seconds.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use castor_api::upstream::UpstreamState;
use castor_config::source::read_bounded;
use castor_config::upstream::{Protocol, ReturnBy, Upstream};
use castor_saml::metadata::IdentityProvider;
use castor_util::boxed;
use castor_util::percent::encode;
use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::calls::Calls;
use crate::cas::Cas;
use crate::exchange::VERIFIED;
use crate::exchange::{
    Cause, Claims, Failure, Hop, Logout, Message, RemoteSession, Request, invalid,
};
use crate::fetched::unfinished;
use crate::github::GitHub;
use crate::header::Header;
use crate::oidc::Oidc;
use crate::saml::Saml;
use crate::{locked, millis};

/// The parameter that names a provider.
pub const NAME_PARAMETER: &str = "client_name";
/// The parameter of the return address for everything about signing out.
pub const LOGOUT_PARAMETER: &str = "logoutendpoint";

/// How long somebody waits for a provider, for all calls of one request together.
const PATIENCE: Duration = Duration::from_secs(4);

/// A provider whose files have been read.
pub struct Provider {
    /// Its table in the configuration.
    pub settings: Upstream,
    pub(crate) pattern: Option<regex::Regex>,
    speaker: Speaker,
    /// Of the contents of its files.
    digest: blake3::Hash,
    last: Mutex<Last>,
}

enum Speaker {
    Oidc(Box<Oidc>),
    GitHub(GitHub),
    Saml(Box<Saml>),
    Cas(Cas),
    Header(Header),
}

#[derive(Default)]
struct Last {
    success: Option<u64>,
    error: Option<(u64, String)>,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Provider({})", self.name())
    }
}

/// Reads the file of a secret, which `key` names.
pub(crate) fn secret(key: &str, path: &Path) -> Result<Zeroizing<String>, String> {
    let wrong = |says: &dyn fmt::Display| format!("{key}: {}: {says}", path.display());
    let text = Zeroizing::new(read_bounded(path).map_err(|error| wrong(&error))?);
    match text.trim() {
        "" => Err(wrong(&"the file is empty")),
        secret => Ok(secret.to_owned().into()),
    }
}

/// Runs the last call of a login that began at `began`. It gives up before [`in_time`] does, so the login can go on without it.
pub(crate) async fn optional_call<T>(
    began: Instant,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    const MARGIN: Duration = Duration::from_millis(500);
    let done = tokio::time::timeout_at(began + PATIENCE.saturating_sub(MARGIN), call).await;
    done.unwrap_or_else(|_| Err(unfinished()))
}

async fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let done = tokio::time::timeout(PATIENCE, work).await;
    done.unwrap_or_else(|_| Err(unfinished()))
}

impl Provider {
    pub(crate) fn open(settings: &Upstream) -> Result<Self, String> {
        let wrong = |says: String| format!("authn.upstream ({}): {says}", settings.name);
        let mut digest = blake3::Hasher::new();
        for file in settings.files() {
            let bytes = Zeroizing::new(std::fs::read(file).unwrap_or_default());
            digest.update(blake3::hash(&bytes).as_bytes());
        }
        let speaker = match settings.protocol() {
            Some(Protocol::Oidc(own)) => Oidc::open(own).map(|it| Speaker::Oidc(Box::new(it))),
            Some(Protocol::GitHub(own)) => GitHub::open(own).map(Speaker::GitHub),
            Some(Protocol::Saml(own)) => Saml::open(own).map(|it| Speaker::Saml(Box::new(it))),
            Some(Protocol::Cas(own)) => Ok(Speaker::Cas(Cas(own.clone()))),
            Some(Protocol::Header(own)) => Header::open(own).map(Speaker::Header),
            None => Err("has no protocol".to_owned()),
        };
        Ok(Self {
            settings: settings.clone(),
            pattern: settings.pattern().map_err(wrong)?,
            speaker: speaker.map_err(wrong)?,
            digest: digest.finalize(),
            last: Mutex::default(),
        })
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.settings == other.settings && self.digest == other.digest
    }

    /// Its name in the configuration.
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    /// Whether it can make people prove anew who they are.
    pub fn can_force(&self) -> bool {
        self.settings.counts_as_fresh
            || !matches!(self.speaker, Speaker::GitHub(_) | Speaker::Header(_))
    }

    /// Whether people have a session there, which outlasts a sign-out here.
    pub fn has_sessions(&self) -> bool {
        !matches!(self.speaker, Speaker::Header(_))
    }

    /// Whether it can be asked for a way of signing in.
    pub(crate) fn takes_demands(&self) -> bool {
        let can = matches!(self.speaker, Speaker::Oidc(_) | Speaker::Saml(_));
        can && self.settings.factors_in.is_none()
    }

    /// The address to which it sends people back; `base` is `http.public_url`.
    pub fn return_url(&self, base: &str) -> String {
        self.return_url_by(base, self.settings.returns_by())
    }

    pub(crate) fn return_url_by(&self, base: &str, form: ReturnBy) -> String {
        let name = encode(self.name());
        match form {
            ReturnBy::Path => format!("{base}/login/{name}"),
            // As Apereo CAS has registered it.
            ReturnBy::Query => {
                format!("{base}/login?{NAME_PARAMETER}={}", name.replace("%20", "+"))
            }
        }
    }

    /// The address for everything about signing out.
    pub fn logout_url(&self, base: &str) -> String {
        let url = self.return_url(base);
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}{LOGOUT_PARAMETER}=true")
    }

    pub(crate) fn skew(&self) -> SignedDuration {
        self.settings.skew().try_into().unwrap_or_default()
    }

    /// The attributes that its table names.
    pub(crate) fn named(&self) -> BTreeSet<&str> {
        let settings = &self.settings;
        let listed = settings.attributes.keys().chain(settings.require.keys());
        let all = listed.chain([&settings.user]).chain(&settings.factors_in);
        all.map(String::as_str).collect()
    }

    /// Goes on without the claims of a call that failed, unless the user's name or admission depends on them.
    pub(crate) fn do_without(&self, claims: &mut Claims, failure: Failure) -> Result<(), Failure> {
        let settings = &self.settings;
        let lacks = |name: &str| claims.values(name).is_empty();
        if settings
            .require
            .keys()
            .chain([&settings.user])
            .any(|name| lacks(name))
            || settings.names_by_mail() && VERIFIED.into_iter().all(lacks)
        {
            return Err(failure);
        }
        claims.incomplete = Some(failure.detail);
        Ok(())
    }

    /// The name by which it ends a session. `parts` say which session it means, or whose.
    pub fn alias(&self, parts: &[&str]) -> String {
        let mut hasher = blake3::Hasher::new();
        for part in [self.name()].iter().chain(parts) {
            hasher.update(blake3::hash(part.as_bytes()).as_bytes());
        }
        hasher.finalize().to_hex().chars().take(32).collect()
    }

    /// Where the browser takes a request.
    ///
    /// # Errors
    /// What it publishes cannot be had, or used.
    #[boxed]
    pub async fn ask(&self, calls: &Calls<'_>, request: &Request) -> Result<Hop, Failure> {
        match &self.speaker {
            Speaker::Oidc(oidc) => in_time(oidc.ask(self, calls, request)).await,
            Speaker::GitHub(github) => Ok(github.ask(self, calls, request)),
            Speaker::Saml(saml) => in_time(saml.ask(self, calls, request)).await,
            Speaker::Cas(cas) => Ok(cas.ask(self, calls, request)),
            Speaker::Header(_) => Ok(self.return_url_with(calls, request).into()),
        }
    }

    /// The return address with the state in it, for protocols that have no other place for that.
    pub(crate) fn return_url_with(&self, calls: &Calls<'_>, request: &Request) -> String {
        let state = [("state", request.state.clone())];
        castor_oidc::authorization::add_query(&self.return_url(calls.base), &state)
    }

    /// The [state](Request::state) that an answer names, and the member of a federation. Anybody can write both.
    pub fn named_in(&self, message: &Message<'_>) -> (Option<String>, Option<String>) {
        match &self.speaker {
            Speaker::Saml(saml) => saml.named_in(message),
            _ => (message.one("state").map(str::to_owned), None),
        }
    }

    /// What an answer to this request says for certain.
    ///
    /// # Errors
    /// Nobody is signed in.
    #[boxed]
    pub async fn accept(
        &self,
        calls: &Calls<'_>,
        request: &Request,
        message: &Message<'_>,
    ) -> Result<Claims, Failure> {
        let mut claims = match &self.speaker {
            Speaker::Oidc(oidc) => in_time(oidc.accept(self, calls, request, message)).await,
            Speaker::GitHub(it) => in_time(it.accept(self, calls, request, message)).await,
            Speaker::Saml(saml) => in_time(saml.accept(self, calls, request, message)).await,
            Speaker::Cas(cas) => in_time(cas.accept(self, calls, request, message)).await,
            Speaker::Header(header) => header.accept(self, message),
        }?;
        claims.proved_at = claims
            .proved_at
            .or(self.settings.counts_as_fresh.then_some(calls.now));
        match request.force && !self.is_fresh(request, &claims) {
            true => Err(Cause::NotFresh.because(
                "the IdP was asked to reauthenticate the user, but its response has an older \
                 authentication time, or none; see counts_as_fresh",
            )),
            false => Ok(claims),
        }
    }

    /// Whether the person has proved who they are since the request began.
    pub fn is_fresh(&self, request: &Request, claims: &Claims) -> bool {
        let began = castor_util::clock::timestamp(request.began);
        // Providers give whole seconds. One that was not asked for a new sign-in gets no benefit of the doubt.
        let skew = if request.force {
            self.skew()
        } else {
            SignedDuration::ZERO
        };
        let margin = skew + SignedDuration::from_secs(1);
        let proved = claims.proved_at;
        proved.is_some_and(|proved| began.duration_since(proved) <= margin)
    }

    /// Where the browser signs out at the provider; `None` if that has no such address, or does not answer. `id` is random.
    #[boxed]
    pub async fn sign_out(
        &self,
        calls: &Calls<'_>,
        session: &RemoteSession,
        id: &str,
    ) -> Option<Hop> {
        let hop = match &self.speaker {
            Speaker::Oidc(oidc) => in_time(oidc.sign_out(self, calls, session)).await,
            Speaker::Saml(saml) => in_time(saml.sign_out(self, calls, session, id)).await,
            Speaker::Cas(cas) => Ok(Some(cas.sign_out(self, calls))),
            Speaker::GitHub(_) | Speaker::Header(_) => Ok(None),
        };
        let log = |failure: &Failure| {
            let (provider, why) = (self.name(), &failure.detail);
            tracing::warn!(provider, why, "cannot log the user out of an external IdP");
        };
        hop.inspect_err(log).ok().flatten()
    }

    /// The sessions that the provider wants to end. `id` is random.
    ///
    /// # Errors
    /// The message is not of the provider.
    #[boxed]
    pub async fn logout(
        &self,
        calls: &Calls<'_>,
        message: &Message<'_>,
        id: &str,
    ) -> Result<Logout, Failure> {
        match &self.speaker {
            Speaker::Oidc(oidc) => in_time(oidc.logout(self, calls, message)).await,
            Speaker::Saml(saml) => in_time(saml.logout(self, calls, message, id)).await,
            Speaker::Cas(_) => Cas::logout(self, message),
            Speaker::GitHub(_) | Speaker::Header(_) => {
                Err(invalid("this IdP does not support logout requests"))
            }
        }
    }

    /// Whether it answers that it has not signed somebody out. Nobody checks who wrote that: it changes only a page.
    pub fn has_refused_logout(&self, message: &Message<'_>) -> bool {
        matches!(self.speaker, Speaker::Saml(_)) && Saml::has_refused_logout(message)
    }

    /// Castor's SAML metadata for it; `None` for another protocol.
    pub fn own_metadata(&self, base: &str, institution: &IdentityProvider) -> Option<String> {
        match &self.speaker {
            Speaker::Saml(saml) => Some(saml.own_metadata(self, base, institution)),
            _ => None,
        }
    }

    /// Its SAML metadata, if that is there and only about it.
    pub fn metadata(&self) -> Option<Vec<u8>> {
        match &self.speaker {
            Speaker::Saml(saml) => saml.directory.text(),
            _ => None,
        }
    }

    /// Whether something is fetched for it in the background.
    pub(crate) fn fetches(&self) -> bool {
        match &self.speaker {
            Speaker::Oidc(_) => true,
            Speaker::Saml(saml) => saml.directory.is_whole(),
            _ => false,
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        match &self.speaker {
            Speaker::Oidc(oidc) => oidc.published.is_due(),
            Speaker::Saml(saml) => saml.directory.is_due(),
            _ => false,
        }
    }

    pub(crate) async fn refresh(&self, calls: &Calls<'_>) {
        let before = self.state("", calls.now).problem;
        match &self.speaker {
            Speaker::Oidc(oidc) => oidc.refresh(calls).await,
            Speaker::Saml(saml) => saml.directory.refresh(calls).await,
            _ => {}
        }
        let problem = self.state("", calls.now).problem;
        if let Some(why) = problem.filter(|why| Some(why) != before.as_ref()) {
            let provider = self.name();
            tracing::warn!(
                provider,
                why,
                "cannot fetch or use the metadata or keys of an external IdP"
            );
        }
    }

    pub(crate) fn note(&self, failure: Option<&Failure>, now: Timestamp) {
        let mut last = locked(&self.last);
        match failure {
            None => last.success = Some(millis(now)),
            // These say nothing about the provider.
            Some(failure) if matches!(failure.cause, Cause::Cancelled | Cause::NotNow) => {}
            Some(failure) => last.error = Some((millis(now), failure.detail.clone())),
        }
    }

    pub(crate) fn state(&self, base: &str, now: Timestamp) -> UpstreamState {
        let published = match &self.speaker {
            Speaker::Oidc(oidc) => UpstreamState {
                fetched: oidc.published.now().map(|(_, when)| millis(when)),
                problem: oidc.published.problem(),
                ..UpstreamState::default()
            },
            Speaker::Saml(saml) => saml.state(now),
            _ => UpstreamState::default(),
        };
        let last = locked(&self.last);
        let protocol = self.settings.protocol();
        UpstreamState {
            name: self.name().to_owned(),
            protocol: protocol.map_or("", Protocol::as_str).to_owned(),
            return_url: self.return_url(base),
            last_success: last.success,
            last_error: last.error.clone(),
            ..published
        }
    }
}
