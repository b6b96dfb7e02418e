//! The messages that a browser brings to services after a logout.
//!
//! A step has what the message needs, as a short text. The message is written when its turn comes ([`round`]).
//!
//! [`round`]: castor_sso::sign_in::front_logout

use castor_saml::binding::{self, Kind, POST, REDIRECT};
use castor_saml::keys::Credential;
use castor_saml::message::{Code, Detail, Header, LogoutRequest, LogoutResponse, Status};
use castor_saml::metadata::Endpoint;
use castor_saml::signature::sign;
use castor_saml::xml::Draft;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::Saml;
use crate::answer::generate_id;
use crate::application::Application;
use crate::issuer::Issuer;
use castor_services::saml::LogoutBinding;
use castor_sso::sign_in::front_logout::LogoutHop;
use castor_sso::sign_in::request::RequestContext;

/// How long a request counts.
const LIFE: SignedDuration = SignedDuration::from_mins(5);

/// What a browser does at a service.
#[derive(Serialize, Deserialize)]
pub(crate) enum LogoutStep {
    /// It brings the request to end a session.
    #[serde(rename = "p")]
    Request(PendingLogout),
    /// It returns to the service that asked for the logout, with the answer.
    #[serde(rename = "a")]
    Response {
        /// The entity id of the service.
        application: String,
        /// The id of its request.
        request: String,
        /// What the service gets back unchanged.
        relay_state: Option<String>,
    },
}

/// A user's session at one service, as the request to end it names them.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PendingLogout {
    /// What the session remembers of the service ([`Application::address`]).
    #[serde(rename = "a")]
    pub(crate) address: String,
    #[serde(rename = "n")]
    pub(crate) name: String,
    #[serde(rename = "s")]
    pub(crate) session_index: String,
    /// The id of the request.
    #[serde(rename = "i")]
    pub(crate) id: String,
}

impl PendingLogout {
    pub(crate) fn request(
        self,
        application: &Application,
        issuer: &Issuer,
        destination: &str,
        now: Timestamp,
    ) -> LogoutRequest {
        let (_, format) = Application::of_address(&self.address);
        let format = application.issued_format(format);
        let name_id = application.name(issuer, self.name, format);
        LogoutRequest {
            header: Header {
                id: self.id,
                issue_instant: now,
                destination: Some(destination.to_owned()),
                issuer: application.issuer(issuer),
            },
            not_on_or_after: Some(now + LIFE),
            name_id,
            session_indexes: vec![self.session_index],
            signed: false,
        }
    }
}

/// A message on its way to a service.
struct Message<'a> {
    kind: Kind,
    draft: Draft,
    relay_state: Option<&'a str>,
    credential: Option<&'a Credential>,
}

impl Message<'_> {
    /// The URL, and the fields of the form that is posted there; a redirect has none.
    fn sent_to(self, binding: &str, url: &str) -> Option<(String, Vec<(String, String)>)> {
        let (kind, relay_state) = (self.kind, self.relay_state);
        if binding == REDIRECT {
            let text = self.draft.text();
            let url = binding::redirect::url(url, kind, text, relay_state, self.credential);
            return Some((url.ok()?, Vec::new()));
        }
        let draft = match self.credential {
            Some(credential) => sign(self.draft, credential).ok()?,
            None => self.draft,
        };
        let fields = binding::post::fields(kind, draft.text(), relay_state);
        Some((url.to_owned(), fields))
    }
}

impl LogoutStep {
    pub(crate) fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

impl Application {
    /// Where the answer to a request to log out goes; `None` if the service wants none or cannot take one.
    pub(crate) fn logout_response_endpoint(&self) -> Option<&Endpoint> {
        let terms = &self.terms.logout;
        let preferred = terms.binding.map(|binding| match binding {
            LogoutBinding::Redirect => REDIRECT,
            LogoutBinding::Post => POST,
        });
        let endpoint = self.provider.logout_service(preferred).ok();
        endpoint.filter(|_| terms.answered)
    }
}

impl Saml {
    /// Writes the message of a step, for the service as its definition and metadata are now.
    pub(crate) fn write_step(
        &self,
        context: &RequestContext<'_>,
        step: &str,
        is_partial: bool,
    ) -> Option<LogoutHop> {
        let step: LogoutStep = serde_json::from_str(step).ok()?;
        let issuer = Issuer::of(&context.sso.config.load())?;
        let entity_id = match &step {
            LogoutStep::Request(logout) => Application::of_address(&logout.address).0,
            LogoutStep::Response { application, .. } => application.as_str(),
        };
        let now = context.date();
        let found = self
            .inner
            .providers
            .known(&context.sso.services, entity_id, now);
        let application = Application::from(found.ok()?);
        let (signing, keys) = (&application.terms.signing, self.inner.keys.load());
        let (url, form) = match step {
            LogoutStep::Request(logout) => {
                let endpoint = application.provider.logout_service(None).ok()?;
                let to = &endpoint.location;
                let message = Message {
                    kind: Kind::Request,
                    draft: logout.request(&application, &issuer, to, now).write(),
                    relay_state: None,
                    credential: keys.signing_if(signing.logout_requests, signing).ok()?,
                };
                message.sent_to(&endpoint.binding, to)?
            }
            LogoutStep::Response {
                request,
                relay_state,
                ..
            } => {
                let endpoint = application.logout_response_endpoint()?;
                let to = endpoint.for_responses();
                let response = LogoutResponse {
                    header: Header {
                        id: generate_id(context),
                        issue_instant: now,
                        destination: Some(to.to_owned()),
                        issuer: application.issuer(&issuer),
                    },
                    in_response_to: Some(request),
                    status: match is_partial {
                        true => Status::failure(Code::Success, Detail::PartialLogout),
                        false => Status::SUCCESS,
                    },
                    signed: false,
                };
                let message = Message {
                    kind: Kind::Response,
                    draft: response.write(),
                    relay_state: relay_state.as_deref(),
                    credential: keys.signing_if(signing.logout_responses, signing).ok()?,
                };
                message.sent_to(&endpoint.binding, to)?
            }
        };
        let name = application.title(&context.languages());
        Some(LogoutHop { url, name, form })
    }
}
