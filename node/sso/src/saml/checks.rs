//! Checks a request for a sign-in: who wrote it, for whom and when, where the response goes, and what is asked for.
//!
//! The order of the checks matters. Until the metadata of the sender names the address of the response, nothing is sent to
//! an application.

use axum::response::Response;
use castor_saml::message::{AuthnRequest, Code, Detail, Header, Status};
use castor_saml::metadata::{Consumer, NoEndpoint, ServiceProvider, Wish};
use castor_saml::signature::{self, Detached, verify};
use castor_saml::xml::Element;
use jiff::{SignedDuration, Timestamp};

use super::Saml;
use super::answer::Answer;
use super::application::Application;
use super::issuer::Issuer;
use super::request::Request;
use super::single_sign_on::malformed;
use crate::sign_in::request::RequestContext;
use crate::sign_in::target::LoginRefusal;
use castor_config::words::count_of;
use castor_ops::audit::{Action, Reason, Why};
use castor_web::pages::ErrorKind;

/// How old a request may be, besides a wrong clock.
const AGE_MAX: SignedDuration = SignedDuration::from_mins(5);
/// Most proxies that a request may have passed, as far as policies look.
const REQUESTERS_MAX: usize = 16;

/// A request as it came, by whatever binding.
pub(super) struct ReceivedRequest<'a> {
    pub(super) message: &'a Element,
    /// The signature beside it.
    pub(super) signature: Option<&'a Detached>,
    pub(super) relay_state: Option<&'a str>,
    /// A program brings it, and takes the response back.
    pub(super) by_client: bool,
}

/// A request that its application wrote.
pub(super) struct Checked {
    pub(super) answer: Answer,
    /// What the application is told if it cannot be served.
    pub(super) refused: Option<Status>,
}

/// A request that may be of its application.
struct Verified {
    request: AuthnRequest,
    /// What is wrong with its version.
    other_version: Option<Detail>,
    application: Application,
    /// Whether its signature proves it.
    is_signed: bool,
}

impl Saml {
    /// Checks a request, from its signature to its wishes.
    pub(super) fn check(
        &self,
        context: &RequestContext<'_>,
        asked: &ReceivedRequest<'_>,
    ) -> Result<Checked, LoginRefusal> {
        let Verified {
            request,
            other_version,
            application,
            is_signed,
        } = self.verified(context, asked)?;
        let named = AuthnRequest::requesters(asked.message).filter(|_| is_signed);
        let named: Vec<&str> = named.take(REQUESTERS_MAX).collect();
        let sender = &request.header.issuer;
        let consumer = consumer(&application.provider, &request, asked.by_client);
        let (consumer, is_served) = match consumer {
            Ok((consumer, is_served)) => (consumer.location.clone(), is_served),
            Err(NoEndpoint::Unknown) => {
                return Err(context.forged(&application, &NoEndpoint::Unknown));
            }
            Err(error) => return Err(malformed(&error)),
        };
        let format = application.name_format(request.name_id_format.as_deref());
        let contexts = application.contexts(request.context.as_ref());
        let refused = if let Some(detail) = other_version {
            let says = "its request is of another version of SAML than 2.0".to_owned();
            Some((Code::VersionMismatch, detail, says))
        } else if !is_served {
            let says = NoEndpoint::Binding.to_string();
            Some((Code::Requester, Detail::UnsupportedBinding, says))
        } else if format.is_none() {
            let wanted = request.name_id_format.as_deref().unwrap_or_default();
            let says = format!("it cannot have names of the format {wanted}");
            Some((Code::Requester, Detail::InvalidNameIdPolicy, says))
        } else if contexts.is_none() {
            let classes = request.context.iter().flat_map(|context| &context.classes);
            let classes: Vec<&str> = classes.map(String::as_str).collect();
            let says = format!("nobody signs in here by {}", classes.join(" or "));
            Some((Code::Responder, Detail::NoAuthnContext, says))
        } else if request.force_authn && request.is_passive && !asked.by_client {
            let says = "it wants a new sign-in, and that nobody is asked".to_owned();
            Some((Code::Responder, Detail::NoPassive, says))
        } else {
            None
        };
        if let Some((_, _, says)) = &refused {
            let why = Why::new(Reason::SamlNotPossible, Some(sender)).saying(says);
            let what = format!("{sender}: {says}");
            context.audit_refusal(Action::SamlResponseFailed, None, what, why);
        }
        let checked = Request {
            application: sender.clone(),
            consumer,
            id: Some(request.header.id),
            relay_state: asked.relay_state.map(str::to_owned),
            name_format: format.unwrap_or_default(),
            contexts: contexts.unwrap_or_default(),
            requesters: application.registered.release.requesters(&named),
            passive: request.is_passive || asked.by_client,
            force: request.force_authn,
            was_forced: false,
            received: context.sso.tickets.now(),
        };
        Ok(Checked {
            answer: self.answer_to(application, checked),
            refused: refused.map(|(code, detail, _)| Status::failure(code, detail)),
        })
    }

    pub(super) fn answer_to(&self, application: Application, request: Request) -> Answer {
        Answer {
            saml: self.clone(),
            application,
            request,
        }
    }

    /// A request that its application wrote, for this identity provider, a moment ago. The application may leave it
    /// unsigned unless its metadata says otherwise.
    fn verified(
        &self,
        context: &RequestContext<'_>,
        asked: &ReceivedRequest<'_>,
    ) -> Result<Verified, LoginRefusal> {
        let read = AuthnRequest::read_any(asked.message);
        let (request, other_version) = read.map_err(|error| malformed(&error))?;
        let application = self.application(context, &request.header.issuer)?;
        let (is_demanded, skew) = (
            application.provider.requests_signed,
            application.terms.skew(),
        );
        let verified = asked.verify(&request, &application);
        let is_signed = verified.map_err(|error| context.forged(&application, &error))?;
        // The client chooses the identity provider, so the application does not know its address.
        let must_name_us = is_demanded && !asked.by_client;
        let checked = context.check_header(&request.header, must_name_us, skew);
        checked.map_err(|says| malformed(&says))?;
        Ok(Verified {
            request,
            other_version,
            application,
            is_signed,
        })
    }
}

impl ReceivedRequest<'_> {
    /// Whether this metadata has the key and the address of the request.
    pub(super) fn fits(
        &self,
        request: &AuthnRequest,
        application: &castor_metadata::Application,
    ) -> bool {
        self.verify(request, application).is_ok()
            && consumer(&application.provider, request, self.by_client).is_ok()
    }

    /// Whether a signature proves that the application wrote the request.
    fn verify(
        &self,
        request: &AuthnRequest,
        application: &castor_metadata::Application,
    ) -> Result<bool, signature::Error> {
        let certificates = &application.provider.signing;
        let is_demanded = application.provider.requests_signed;
        let sha1 = application.terms.signing.sha1;
        let verified = match self.signature {
            Some(signature) => signature.verify(certificates, sha1),
            None if request.signed || is_demanded => verify(self.message, certificates, sha1),
            None => return Ok(false),
        };
        match verified {
            // As good as none, which is enough here.
            Err(error) if !is_demanded && says_nothing(&error) => Ok(false),
            verified => verified.map(|()| true),
        }
    }
}

/// The end of a sentence about a refusal.
fn age_of_copy(fetched: Timestamp, now: Timestamp) -> String {
    let age = match now.duration_since(fetched).as_mins().max(0) {
        minutes @ ..120 => count_of(minutes, "minute", "minutes"),
        minutes @ ..2880 => count_of(minutes / 60, "hour", "hours"),
        minutes => count_of(minutes / 1440, "day", "days"),
    };
    format!("; the copy of its metadata was {age} old (fetched {fetched})")
}

/// The application that a message names, whatever else is wrong with it. Only for the record.
pub(super) fn sender(message: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(message);
    let (_, rest) = text.split_once("Issuer")?;
    let name = rest.split_once('>')?.1.split('<').next()?.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

/// Whether a message is neither proven nor disproven to be of its application.
pub(super) fn says_nothing(error: &signature::Error) -> bool {
    use signature::Error::{Algorithm, NoCertificate, Sha1, Unsigned};
    matches!(error, Unsigned | Sha1 | NoCertificate | Algorithm)
}

/// Why a message is not taken as one of the application that it names.
pub(super) trait Forged: std::fmt::Display {
    /// The reason for the support desk.
    fn reason(&self) -> Reason;
}

impl Forged for signature::Error {
    fn reason(&self) -> Reason {
        match self {
            Self::Unsigned | Self::Sha1 => Reason::SamlNotSigned,
            Self::Invalid | Self::NoCertificate => Reason::SamlOtherKey,
            _ => Reason::NotFromApplication,
        }
    }
}

impl Forged for NoEndpoint {
    fn reason(&self) -> Reason {
        Reason::SamlOtherAddress
    }
}

/// Where the response goes, and whether the application can be served there.
fn consumer<'p>(
    provider: &'p ServiceProvider,
    request: &AuthnRequest,
    by_client: bool,
) -> Result<(&'p Consumer, bool), NoEndpoint> {
    let wish = Wish {
        index: request.consumer_index,
        url: request.consumer_url.as_deref(),
        binding: request.protocol_binding.as_deref(),
    };
    if by_client {
        return Ok((provider.client_consumer(wish)?, true));
    }
    match provider.consumer(wish) {
        Err(NoEndpoint::Binding) => Ok((provider.consumer(Wish::default())?, false)),
        found => Ok((found?, true)),
    }
}

impl RequestContext<'_> {
    /// Records a message that its alleged sender did not write.
    pub(super) fn forged(&self, application: &Application, why: &dyn Forged) -> LoginRefusal {
        let entity_id = &application.provider.entity_id;
        // The application may have changed its key or its address since.
        let age = application.fetched.map(|at| age_of_copy(at, self.now()));
        let says = format!("{why}{}", age.unwrap_or_default());
        self.audit_refusal(
            Action::SamlRequestFailed,
            None,
            format!("{entity_id}: {why}"),
            Why::new(why.reason(), Some(entity_id)).saying(&says),
        );
        LoginRefusal::Untrusted
    }

    /// Refuses a message. One that cannot be accepted, whoever wrote it, is recorded under the application that it names.
    pub(super) fn refuse_message(&self, refused: &LoginRefusal, sender: Option<&str>) -> Response {
        match refused {
            LoginRefusal::Malformed(says) => {
                self.record_malformed(says, sender);
                self.error(ErrorKind::Request)
            }
            refused => self.refuse(refused),
        }
    }

    pub(super) fn record_malformed(&self, says: &str, sender: Option<&str>) {
        let what = format!("malformed request: {says}");
        let why = Why::new(Reason::MalformedRequest, sender).saying(says);
        self.audit_refusal(Action::ServiceAccessEnforcementTriggered, None, what, why);
    }

    /// Whether a message is for this endpoint, and recent. One that must be signed must also say for whom it is.
    pub(super) fn check_header(
        &self,
        header: &Header,
        must_be_signed: bool,
        skew: SignedDuration,
    ) -> Result<(), &'static str> {
        let config = self.sso.config.load();
        let issuer = Issuer::of(&config);
        match (&header.destination, issuer) {
            (Some(destination), Some(issuer)) if !issuer.is_at(destination) => {
                return Err("the message is for another address; correct its Destination");
            }
            (None, _) if must_be_signed => {
                return Err("a signed message must say for whom it is; add Destination");
            }
            _ => {}
        }
        let (now, at): (Timestamp, Timestamp) = (self.now(), header.issue_instant);
        let age = now.duration_since(at);
        if age > AGE_MAX + skew {
            return Err("the message is too old; open the application anew, or correct its clock");
        }
        if age < -skew {
            return Err("the message is from the future; correct the clock of the application");
        }
        Ok(())
    }
}
