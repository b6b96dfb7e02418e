//! Checks a request for a login: who wrote it, for whom and when, where the response goes, and what is asked for.
//!
//! The order of the checks matters. Until the metadata of the sender names the address of the response, nothing is sent to
//! a service.

use axum::response::Response;
use castor_saml::message::{AuthnRequest, Code, Detail, Header, Status};
use castor_saml::metadata::{Consumer, NoEndpoint, ServiceProvider, Wish};
use castor_saml::signature::{self, Detached, verify};
use castor_saml::xml::Element;
use jiff::{SignedDuration, Timestamp};

use crate::Saml;
use crate::answer::SamlResponder;
use crate::application::Application;
use crate::issuer::Issuer;
use crate::request::Request;
use crate::single_sign_on::malformed;
use castor_ops::audit::{Action, Reason, Why};
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::LoginRefusal;
use castor_util::words::count_of;
use castor_web::pages::ErrorKind;

/// How old a request may be, besides a wrong clock.
const AGE_MAX: SignedDuration = SignedDuration::from_mins(5);
/// Most proxies that a request may have passed, as far as policies look.
const REQUESTERS_MAX: usize = 16;

/// A request as it came, by whatever binding.
pub(crate) struct ReceivedRequest<'a> {
    pub(crate) message: &'a Element,
    /// The signature beside it.
    pub(crate) signature: Option<&'a Detached>,
    pub(crate) relay_state: Option<&'a str>,
    /// A program brings it, and takes the response back.
    pub(crate) by_client: bool,
}

/// A request that its service wrote.
pub(crate) struct CheckedRequest {
    pub(crate) answer: SamlResponder,
    /// What the service is told if it cannot be served.
    pub(crate) refused: Option<Status>,
}

/// A request that may be of its service.
struct VerifiedRequest {
    request: AuthnRequest,
    /// What is wrong with its version.
    other_version: Option<Detail>,
    application: Application,
    /// Whether its signature proves it.
    is_signed: bool,
}

impl Saml {
    /// Checks a request, from its signature to its wishes.
    pub(crate) fn check(
        &self,
        context: &RequestContext<'_>,
        asked: &ReceivedRequest<'_>,
    ) -> Result<CheckedRequest, LoginRefusal> {
        let VerifiedRequest {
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
                return Err(record_forgery(context, &application, &NoEndpoint::Unknown));
            }
            Err(error) => return Err(malformed(&error)),
        };
        let format = application.name_format(request.name_id_format.as_deref());
        let contexts = application.contexts(request.context.as_ref());
        let refused = if let Some(detail) = other_version {
            let says = "its request is not SAML 2.0".to_owned();
            Some((Code::VersionMismatch, detail, says))
        } else if !is_served {
            let says = NoEndpoint::Binding.to_string();
            Some((Code::Requester, Detail::UnsupportedBinding, says))
        } else if let Err(cause) = &format {
            let wanted = request.name_id_format.as_deref().unwrap_or_default();
            let says = format!("the NameID format {wanted} is not available for it: {cause}");
            Some((Code::Requester, Detail::InvalidNameIdPolicy, says))
        } else if contexts.is_none() {
            let classes = request.context.iter().flat_map(|context| &context.classes);
            let classes: Vec<&str> = classes.map(String::as_str).collect();
            let says = format!(
                "unsupported authentication context: {}",
                classes.join(" or ")
            );
            Some((Code::Responder, Detail::NoAuthnContext, says))
        } else if request.force_authn && request.is_passive && !asked.by_client {
            let says = "its request sets both ForceAuthn and IsPassive".to_owned();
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
            attribute_set: AuthnRequest::attribute_set(asked.message),
            passive: request.is_passive || asked.by_client,
            force: request.force_authn,
            was_forced: false,
            received: context.sso.replica.now(),
        };
        Ok(CheckedRequest {
            answer: self.answer_to(application, checked),
            refused: refused.map(|(code, detail, _)| Status::failure(code, detail)),
        })
    }

    pub(crate) fn answer_to(&self, application: Application, request: Request) -> SamlResponder {
        SamlResponder {
            saml: self.clone(),
            application,
            request,
        }
    }

    /// A request that its service wrote, for this identity provider, a moment ago. The service may leave it
    /// unsigned unless its metadata says otherwise.
    fn verified(
        &self,
        context: &RequestContext<'_>,
        asked: &ReceivedRequest<'_>,
    ) -> Result<VerifiedRequest, LoginRefusal> {
        let read = AuthnRequest::read_any(asked.message);
        let (request, other_version) = read.map_err(|error| malformed(&error))?;
        let application = self.application(context, &request.header.issuer)?;
        let (is_demanded, skew) = (
            application.provider.requests_signed,
            application.terms.skew(),
        );
        let verified = asked.verify(&request, &application);
        let is_signed = verified.map_err(|error| record_forgery(context, &application, &error))?;
        // The client chooses the identity provider, so the service does not know its address.
        let must_name_us = is_demanded && !asked.by_client;
        let checked = check_header(context, &request.header, must_name_us, skew);
        checked.map_err(|says| malformed(&says))?;
        Ok(VerifiedRequest {
            request,
            other_version,
            application,
            is_signed,
        })
    }
}

impl ReceivedRequest<'_> {
    /// Whether this metadata has the key and the address of the request.
    pub(crate) fn fits(
        &self,
        request: &AuthnRequest,
        application: &castor_metadata::Application,
    ) -> bool {
        self.verify(request, application).is_ok()
            && consumer(&application.provider, request, self.by_client).is_ok()
    }

    /// Whether a signature proves that the service wrote the request.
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
            Err(error) if !is_demanded && is_inconclusive(&error) => Ok(false),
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

/// The service that a message names, whatever else is wrong with it. Only for the record.
pub(crate) fn sender(message: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(message);
    let (_, rest) = text.split_once("Issuer")?;
    let name = rest.split_once('>')?.1.split('<').next()?.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

/// Whether a message is neither proven nor disproven to be of its service.
pub(crate) fn is_inconclusive(error: &signature::Error) -> bool {
    use signature::Error::{Algorithm, NoCertificate, Sha1, Unsigned};
    matches!(error, Unsigned | Sha1 | NoCertificate | Algorithm)
}

/// Why a message is not taken as one of the service that it names.
pub(crate) trait ForgeryError: std::fmt::Display {
    /// The reason for the support desk.
    fn reason(&self) -> Reason;
}

impl ForgeryError for signature::Error {
    fn reason(&self) -> Reason {
        match self {
            Self::Unsigned | Self::Sha1 => Reason::SamlNotSigned,
            Self::Invalid | Self::NoCertificate => Reason::SamlOtherKey,
            _ => Reason::NotFromApplication,
        }
    }
}

impl ForgeryError for NoEndpoint {
    fn reason(&self) -> Reason {
        Reason::SamlOtherAddress
    }
}

/// Where the response goes, and whether the service can be served there.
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

/// Records a message that its alleged sender did not write.
pub(crate) fn record_forgery(
    context: &RequestContext<'_>,
    application: &Application,
    why: &dyn ForgeryError,
) -> LoginRefusal {
    let entity_id = &application.provider.entity_id;
    // The service may have changed its key or its address since.
    let age = application
        .fetched
        .map(|at| age_of_copy(at, context.date()));
    let says = format!("{why}{}", age.unwrap_or_default());
    context.audit_refusal(
        Action::SamlRequestFailed,
        None,
        format!("{entity_id}: {why}"),
        Why::new(why.reason(), Some(entity_id)).saying(&says),
    );
    LoginRefusal::Untrusted
}

/// Refuses a message. One that cannot be accepted, whoever wrote it, is recorded under the service that it names.
pub(crate) fn refuse_message(
    context: &RequestContext<'_>,
    refused: &LoginRefusal,
    sender: Option<&str>,
) -> Response {
    match refused {
        LoginRefusal::Malformed(says) => {
            record_malformed(context, says, sender);
            context.error(ErrorKind::Request)
        }
        refused => context.refuse(refused),
    }
}

pub(crate) fn record_malformed(context: &RequestContext<'_>, says: &str, sender: Option<&str>) {
    let what = format!("malformed request: {says}");
    let why = Why::new(Reason::MalformedRequest, sender).saying(says);
    context.audit_refusal(Action::ServiceAccessEnforcementTriggered, None, what, why);
}

/// Whether a message is for this endpoint, and recent. One that must be signed must also say for whom it is.
pub(crate) fn check_header(
    context: &RequestContext<'_>,
    header: &Header,
    must_be_signed: bool,
    skew: SignedDuration,
) -> Result<(), &'static str> {
    let config = context.sso.config.load();
    let issuer = Issuer::of(&config);
    match (&header.destination, issuer) {
        (Some(destination), Some(issuer)) if !issuer.is_at(destination) => {
            return Err("the message is for another URL; correct its Destination");
        }
        (None, _) if must_be_signed => {
            return Err("a signed message must have a Destination; add one");
        }
        _ => {}
    }
    let (now, at): (Timestamp, Timestamp) = (context.date(), header.issue_instant);
    let age = now.duration_since(at);
    if age > AGE_MAX + skew {
        return Err("the message has expired; open the application again, or correct its clock");
    }
    if age < -skew {
        return Err("the message is dated in the future; correct the application's clock");
    }
    Ok(())
}
