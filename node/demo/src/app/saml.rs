//! The application that signs people in by SAML 2, as a service provider.
//!
//! | path | what it takes |
//! |---|---|
//! | `/acs` | the response to a request for a sign-in, in a form |
//! | `/slo` | requests to sign out, and answers to its own, in the query |
//!
//! Promises: a message counts only if Castor signed it for this application, and as the answer to an open request.
//! Does not: keep Castor's metadata. It asks anew for each message, so a changed key counts at once.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::extract::{Form, RawQuery, State};
use axum::response::Response;
use axum::routing::{get, post};
use castor_saml::binding::{self, Kind, POST, REDIRECT};
use castor_saml::keys::Credential;
use castor_saml::message::{
    AuthnRequest, Code, Expected, Header, LogoutRequest, LogoutResponse, NameId, NotAccepted,
    SignedIn, Status,
};
use castor_saml::metadata::{Endpoint, RemoteProvider, identity_providers};
use castor_saml::signature::{self, Sha1};
use castor_saml::xml::{Limits, read};
use http::{HeaderMap, header};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::super::web_ca::WebCa;
use super::client::SignInFailure;
use super::{Application, found, url};
use castor_web::paths::{LOGOUT, SAML_METADATA};

/// The name by which Castor knows the application. Its definition has it, too.
const ENTITY_ID: &str = "urn:example:castor-demo:laboratory";
const METADATA: &str = include_str!("../../app/metadata.xml");
const METADATA_TIME: Duration = Duration::from_secs(12);
/// Most requests that wait for their answer; the oldest goes first.
const OPEN_MAX: usize = 1_000;
/// How old a request to sign out may be.
const AGE_MAX: SignedDuration = SignedDuration::from_mins(5);

/// The key that the application signs with, made once and kept.
///
/// # Errors
/// When its files cannot be written or used.
pub(in super::super) fn credential(web_ca: &WebCa) -> anyhow::Result<Credential> {
    let place = web_ca.identity("laboratory", &["127.0.0.1"])?;
    let read = |path: &std::path::Path| {
        let text = std::fs::read_to_string(path).map(zeroize::Zeroizing::new);
        text.with_context(|| path.display().to_string())
    };
    let (key, certificate) = (read(&place.key)?, read(&place.certificate)?);
    Credential::read(&key, &certificate).with_context(|| place.key.display().to_string())
}

/// The metadata of the application on `port`.
pub(in super::super) fn metadata(port: u16, credential: &Credential) -> String {
    METADATA
        .replace("ADDRESS", &url(port))
        .replace("CERTIFICATE", &credential.certificate().base64())
}

/// What is known of a person who came in.
#[derive(Clone, Serialize)]
pub(super) struct Person {
    pub(super) user: String,
    issuer: String,
    since: String,
    context: String,
    pub(super) attributes: Vec<(String, Vec<String>)>,
    #[serde(skip)]
    name_id: NameId,
    #[serde(skip)]
    session_index: Option<String>,
}

/// The application, as a partner of the identity provider.
pub(super) struct Partner {
    app: Application<Person>,
    /// Ids of the requests that have no answer yet.
    open: Mutex<VecDeque<String>>,
}

type App = State<Arc<Partner>>;

fn refused(says: impl Display) -> SignInFailure {
    SignInFailure::Message(says.to_string())
}

impl Partner {
    pub(super) fn new(app: Application<Person>) -> Self {
        Self {
            app,
            open: Mutex::default(),
        }
    }

    pub(super) fn router(self) -> Router {
        Router::new()
            .route("/", get(home))
            .route("/again", get(again))
            .route("/signout", get(sign_out))
            .route("/acs", post(accept))
            .route("/slo", get(single_logout))
            .with_state(Arc::new(self))
    }

    fn now(&self) -> Timestamp {
        self.app.setup.clock.timestamp()
    }

    /// What Castor says about itself, over verified HTTPS.
    async fn provider(&self) -> Result<RemoteProvider, SignInFailure> {
        let url = format!("{}{SAML_METADATA}", self.app.setup.front);
        let answer = self.app.setup.fetch.get(&url, METADATA_TIME).await;
        let answer = answer.map_err(|error| SignInFailure::NoAnswer(format!("{error:#}")))?;
        if answer.status != 200 {
            return Err(SignInFailure::NoAnswer(format!(
                "{url} says {}",
                answer.status
            )));
        }
        let providers = identity_providers(&answer.body, None, self.now());
        let mut providers =
            providers.map_err(|error| SignInFailure::NoAnswer(error.to_string()))?;
        let provider = providers.pop();
        provider.ok_or_else(|| SignInFailure::NoAnswer(format!("{url} names no identity provider")))
    }

    /// The header of a message to `destination`.
    fn header(&self, destination: &str) -> Header {
        let id = self.app.setup.rng.bytes::<20>();
        let id: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
        Header {
            id: format!("_{id}"),
            issue_instant: self.now(),
            destination: Some(destination.to_owned()),
            issuer: ENTITY_ID.to_owned(),
        }
    }

    /// Remembers that a request waits for its answer.
    fn open(&self, header: &Header) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.len() >= OPEN_MAX {
            open.pop_front();
        }
        open.push_back(header.id.clone());
    }

    /// Whether a request waits for its answer, which it does not any more.
    fn close(&self, id: &str) -> bool {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let place = open.iter().position(|one| one == id);
        place.and_then(|place| open.remove(place)).is_some()
    }

    /// Sends the browser to Castor with a signed message.
    fn send(
        &self,
        to: &str,
        kind: Kind,
        text: &str,
        state: Option<&str>,
    ) -> Result<Response, SignInFailure> {
        let credential = &self.app.setup.credential;
        let url = binding::redirect::url(to, kind, text, state, Some(credential));
        url.map(|url| found(&url)).map_err(refused)
    }

    async fn ask_to_sign_in(&self) -> Result<Response, SignInFailure> {
        let provider = self.provider().await?;
        let to = by_redirect(&provider.sign_in)?;
        let request = AuthnRequest {
            header: self.header(&to.location),
            consumer_url: Some(format!("{}acs", self.app.url)),
            consumer_index: None,
            protocol_binding: Some(POST.to_owned()),
            force_authn: false,
            is_passive: false,
            name_id_format: None,
            allow_create: false,
            context: None,
            signed: false,
        };
        self.open(&request.header);
        self.send(&to.location, Kind::Request, request.write().text(), None)
    }

    async fn ask_to_sign_out(&self, person: &Person) -> Result<Response, SignInFailure> {
        let provider = self.provider().await?;
        let to = by_redirect(&provider.sign_out)?;
        let request = LogoutRequest {
            header: self.header(&to.location),
            not_on_or_after: Some(self.now() + AGE_MAX),
            name_id: person.name_id.clone(),
            session_indexes: person.session_index.iter().cloned().collect(),
            signed: false,
        };
        self.open(&request.header);
        self.send(&to.location, Kind::Request, request.write().text(), None)
    }

    /// The person in a response to a request for a sign-in.
    async fn accept(&self, response: &str) -> Result<Person, SignInFailure> {
        let message = binding::post::decode(Kind::Response, response, None).map_err(refused)?;
        let root = read(&message, &Limits::MESSAGE).map_err(refused)?;
        let provider = self.provider().await?;
        let expected = Expected {
            issuer: &provider.entity_id,
            certificates: &provider.signing,
            destination: &format!("{}acs", self.app.url),
            audience: ENTITY_ID,
            now: self.now(),
            // The demo has one clock.
            skew: SignedDuration::ZERO,
            keys: std::slice::from_ref(&*self.app.setup.credential),
        };
        let signed_in = SignedIn::accept(&root, &expected, |request| self.close(request));
        let signed_in = signed_in.map_err(refused)?;
        let name_id = signed_in.name_id;
        let name_id = name_id.ok_or_else(|| refused("the response has no NameID"))?;
        let since = signed_in.authn_instant.strftime("%H:%M:%S UTC");
        Ok(Person {
            user: name_id.value.clone(),
            since: since.to_string(),
            issuer: provider.entity_id,
            context: signed_in.authn_context,
            attributes: signed_in.attributes,
            name_id,
            session_index: signed_in.session_index,
        })
    }

    /// Takes a message about the end of a session, from either side.
    async fn receive(&self, query: &str) -> Result<Response, SignInFailure> {
        let received = binding::redirect::decode(query).map_err(refused)?;
        let provider = self.provider().await?;
        let signature = received.signature.as_ref();
        let signature = signature.ok_or_else(|| refused(signature::Error::Unsigned))?;
        let verified = signature.verify(&provider.signing, Sha1::Refused);
        verified.map_err(refused)?;
        let root = read(&received.message, &Limits::MESSAGE).map_err(refused)?;
        if received.kind == Kind::Response {
            let response = LogoutResponse::read(&root).map_err(refused)?;
            self.check(&provider, &response.header)?;
            let request = response.in_response_to.as_deref();
            if !request.is_some_and(|request| self.close(request)) {
                return Err(refused(NotAccepted::Request));
            }
            let is_all = response.status == Status::SUCCESS;
            if response.status.code != Code::Success {
                return Err(refused(NotAccepted::Refused(response.status)));
            }
            let app = &self.app;
            return Ok(app.pages.signed_out(&app.identity, &app.others, is_all));
        }
        let request = LogoutRequest::read(&root).map_err(refused)?;
        self.check(&provider, &request.header)?;
        if request.not_on_or_after.is_some_and(|end| end <= self.now()) {
            return Err(self.out_of_time(&request.header));
        }
        self.app.sessions.remove_if(|person| {
            let indexes = &request.session_indexes;
            let is_index = |index| indexes.contains(index);
            person.name_id == request.name_id
                && (indexes.is_empty() || person.session_index.as_ref().is_some_and(is_index))
        });
        let to = by_redirect(&provider.sign_out)?.for_responses();
        let response = LogoutResponse {
            header: self.header(to),
            in_response_to: Some(request.header.id),
            status: Status::SUCCESS,
            signed: false,
        };
        let state = received.relay_state.as_deref();
        self.send(to, Kind::Response, response.write().text(), state)
    }

    /// Whether a message about the end of a session is from Castor, for this address and recent.
    fn check(&self, provider: &RemoteProvider, header: &Header) -> Result<(), SignInFailure> {
        let own = format!("{}slo", self.app.url);
        if header.issuer != provider.entity_id {
            return Err(refused(NotAccepted::Issuer));
        }
        if header.destination.as_ref() != Some(&own) {
            return Err(refused(NotAccepted::Destination));
        }
        if self.now().duration_since(header.issue_instant).abs() > AGE_MAX {
            return Err(self.out_of_time(header));
        }
        Ok(())
    }

    fn out_of_time(&self, header: &Header) -> SignInFailure {
        let difference = self.now().duration_since(header.issue_instant);
        refused(NotAccepted::Time(difference.as_secs()))
    }

    fn answer(&self, answer: Result<Response, SignInFailure>) -> Response {
        answer.unwrap_or_else(|refused| self.app.problem(&refused))
    }
}

fn by_redirect(endpoints: &[Endpoint]) -> Result<&Endpoint, SignInFailure> {
    let found = endpoints.iter().find(|one| one.binding == REDIRECT);
    found.ok_or_else(|| refused("Castor's metadata has no endpoint for HTTP-Redirect"))
}

async fn home(State(partner): App, headers: HeaderMap) -> Response {
    let app = &partner.app;
    match app.sessions.find(&headers) {
        Some(person) => app.pages.person(&app.identity, &app.others, &person),
        None => partner.answer(partner.ask_to_sign_in().await),
    }
}

async fn again(State(partner): App) -> Response {
    partner.answer(partner.ask_to_sign_in().await)
}

#[derive(Deserialize)]
struct Posted {
    #[serde(rename = "SAMLResponse", default)]
    response: String,
}

async fn accept(State(partner): App, Form(form): Form<Posted>) -> Response {
    let app = &partner.app;
    match partner.accept(&form.response).await {
        Ok(person) => {
            let index = person.session_index.clone().unwrap_or_default();
            app.let_in(&index, person, &app.url)
        }
        Err(refused) => app.problem(&refused),
    }
}

async fn sign_out(State(partner): App, headers: HeaderMap) -> Response {
    let sessions = &partner.app.sessions;
    let Some(person) = sessions.find(&headers) else {
        return found(&format!("{}{LOGOUT}", partner.app.setup.front));
    };
    sessions.remove(&headers);
    let mut response = partner.answer(partner.ask_to_sign_out(&person).await);
    let cookie = sessions.removal();
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    response
}

async fn single_logout(State(partner): App, RawQuery(query): RawQuery) -> Response {
    partner.answer(partner.receive(&query.unwrap_or_default()).await)
}
