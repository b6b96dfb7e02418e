//! The messages that a browser brings to applications after a logout.
//!
//! An errand has what the message needs, as a short text. The message is written when its turn comes ([`round`]).
//!
//! [`round`]: crate::sign_in::front_logout

use castor_saml::binding::{self, Kind, POST, REDIRECT};
use castor_saml::keys::Credential;
use castor_saml::message::{Code, Detail, Header, LogoutRequest, LogoutResponse, Status};
use castor_saml::metadata::Endpoint;
use castor_saml::signature::sign;
use castor_saml::xml::Draft;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::Saml;
use super::application::Application;
use super::issuer::Issuer;
use crate::sign_in::front_logout::Stop;
use crate::sign_in::request::RequestContext;
use castor_services::saml::LogoutBinding;

/// How long a request counts.
const LIFE: SignedDuration = SignedDuration::from_mins(5);

/// What a browser does at an application.
#[derive(Serialize, Deserialize)]
pub(super) enum Errand {
    /// It brings the request to end a session.
    #[serde(rename = "p")]
    Part(Parting),
    /// It returns to the application that asked for the logout, with the answer.
    #[serde(rename = "a")]
    Answer {
        /// The entity id of the application.
        application: String,
        /// The id of its request.
        request: String,
        /// What the application gets back unchanged.
        relay_state: Option<String>,
    },
}

/// A person's session at one application, as the request to end it names them.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Parting {
    /// What the session remembers of the application ([`Application::address`]).
    #[serde(rename = "a")]
    pub(super) address: String,
    #[serde(rename = "n")]
    pub(super) name: String,
    #[serde(rename = "s")]
    pub(super) session_index: String,
    /// The id of the request.
    #[serde(rename = "i")]
    pub(super) id: String,
}

impl Parting {
    pub(super) fn request(
        self,
        application: &Application,
        issuer: &Issuer,
        (destination, now): (&str, Timestamp),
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

/// A message on its way to an application.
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

impl Errand {
    pub(super) fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

impl Application {
    /// Where the answer to a request to sign out goes; `None` if the application wants none or cannot take one.
    pub(super) fn takes_answers_at(&self) -> Option<&Endpoint> {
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
    /// Writes the message of an errand, for the application as its definition and metadata are now.
    pub(super) fn write_errand(
        &self,
        context: &RequestContext<'_>,
        errand: &str,
        is_partial: bool,
    ) -> Option<Stop> {
        let errand: Errand = serde_json::from_str(errand).ok()?;
        let issuer = Issuer::of(&context.sso.config.load())?;
        let entity_id = match &errand {
            Errand::Part(parting) => Application::of_address(&parting.address).0,
            Errand::Answer { application, .. } => application.as_str(),
        };
        let now = context.now();
        let found = self
            .inner
            .providers
            .known(&context.sso.services, entity_id, now);
        let application = Application::from(found.ok()?);
        let (signing, keys) = (&application.terms.signing, self.inner.keys.load());
        let (url, form) = match errand {
            Errand::Part(parting) => {
                let endpoint = application.provider.logout_service(None).ok()?;
                let to = &endpoint.location;
                let message = Message {
                    kind: Kind::Request,
                    draft: parting.request(&application, &issuer, (to, now)).write(),
                    relay_state: None,
                    credential: keys.signing_if(signing.logout_requests, signing).ok()?,
                };
                message.sent_to(&endpoint.binding, to)?
            }
            Errand::Answer {
                request,
                relay_state,
                ..
            } => {
                let endpoint = application.takes_answers_at()?;
                let to = endpoint.for_responses();
                let response = LogoutResponse {
                    header: Header {
                        id: context.new_id(),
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
        Some(Stop { url, name, form })
    }
}
