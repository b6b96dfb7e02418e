//! Checks a request for a login: who wrote it, for whom and when, where the response goes, and what is asked for.
//!
//! The order of the checks matters. Until the metadata of the sender names the address of the response, nothing is sent to
//! a service.

use axum::response::Response;
use castor_saml::message::{
    AuthnRequest, MessageHeader, SamlStatus, SamlStatusCode, SamlStatusDetail,
};
use castor_saml::metadata::{
    AssertionConsumer, EndpointSelectionError, RequestedAcs, ServiceProvider,
};
use castor_saml::signature::{self, DetachedSignature, verify};
use castor_saml::xml::Element;
use jiff::{SignedDuration, Timestamp};

use crate::SamlIdp;
use crate::issuer::SamlIssuer;
use crate::request::PendingAuthnRequest;
use crate::response::SamlResponder;
use crate::single_sign_on::malformed;
use crate::sp::SamlSp;
use castor_ops::audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::LoginRefusal;
use castor_util::formatting::pluralize;
use castor_web::pages::ErrorPageKind;

/// How old a request may be, besides a wrong clock.
const MAX_REQUEST_AGE: SignedDuration = SignedDuration::from_mins(5);
/// Most proxies that a request may have passed, as far as policies look.
const MAX_REQUESTERS: usize = 16;

/// A request as it came, by whatever binding.
pub(crate) struct ReceivedRequest<'a> {
    pub(crate) message: &'a Element,
    /// The signature beside it.
    pub(crate) signature: Option<&'a DetachedSignature>,
    pub(crate) relay_state: Option<&'a str>,
    /// A program brings it, and takes the response back.
    pub(crate) is_ecp: bool,
}

/// A request that its service wrote.
pub(crate) struct CheckedRequest {
    pub(crate) responder: SamlResponder,
    /// What the service is told if it cannot be served.
    pub(crate) error_status: Option<SamlStatus>,
}

/// A request that may be of its service.
struct VerifiedRequest {
    request: AuthnRequest,
    /// What is wrong with its version.
    version_error: Option<SamlStatusDetail>,
    sp: SamlSp,
    /// Whether its signature proves it.
    is_signed: bool,
}

impl SamlIdp {
    /// Checks a request, from its signature to its wishes.
    pub(crate) fn check_request(
        &self,
        context: &RequestContext<'_>,
        received: &ReceivedRequest<'_>,
    ) -> Result<CheckedRequest, LoginRefusal> {
        let VerifiedRequest {
            request,
            version_error,
            sp,
            is_signed,
        } = self.verify_request(context, received)?;
        let requesters = AuthnRequest::requester_ids(received.message).filter(|_| is_signed);
        let requesters: Vec<&str> = requesters.take(MAX_REQUESTERS).collect();
        let entity_id = &request.header.issuer;
        let consumer = select_acs(&sp.metadata, &request, received.is_ecp);
        let (acs_url, is_supported) = match consumer {
            Ok((consumer, is_supported)) => (consumer.location.clone(), is_supported),
            Err(EndpointSelectionError::UnknownAcs) => {
                return Err(audit_untrusted(
                    context,
                    &sp,
                    &EndpointSelectionError::UnknownAcs,
                ));
            }
            Err(error) => return Err(malformed(&error)),
        };
        let format = sp.select_name_id_format(request.name_id_format.as_deref());
        let contexts = sp.accepted_context_classes(request.context.as_ref());
        let failure = if let Some(detail) = version_error {
            let message = "its request is not SAML 2.0".to_owned();
            Some((SamlStatusCode::VersionMismatch, detail, message))
        } else if !is_supported {
            let message = EndpointSelectionError::UnsupportedBinding.to_string();
            Some((
                SamlStatusCode::Requester,
                SamlStatusDetail::UnsupportedBinding,
                message,
            ))
        } else if let Err(cause) = &format {
            let requested = request.name_id_format.as_deref().unwrap_or_default();
            let message = format!("the NameID format {requested} is not available for it: {cause}");
            Some((
                SamlStatusCode::Requester,
                SamlStatusDetail::InvalidNameIdPolicy,
                message,
            ))
        } else if contexts.is_none() {
            let classes = request.context.iter().flat_map(|context| &context.classes);
            let classes: Vec<&str> = classes.map(String::as_str).collect();
            let message = format!(
                "unsupported authentication context: {}",
                classes.join(" or ")
            );
            Some((
                SamlStatusCode::Responder,
                SamlStatusDetail::NoAuthnContext,
                message,
            ))
        } else if request.force_authn && request.is_passive && !received.is_ecp {
            let message = "its request sets both ForceAuthn and IsPassive".to_owned();
            Some((
                SamlStatusCode::Responder,
                SamlStatusDetail::NoPassive,
                message,
            ))
        } else {
            None
        };
        if let Some((_, _, message)) = &failure {
            let cause = RefusalDetails::new(RefusalReason::SamlNotPossible, Some(entity_id))
                .with_detail(message);
            let summary = format!("{entity_id}: {message}");
            context.audit_refusal(AuditAction::SamlResponseFailed, None, summary, cause);
        }
        let pending = PendingAuthnRequest {
            entity_id: entity_id.clone(),
            acs_url,
            id: Some(request.header.id),
            relay_state: received.relay_state.map(str::to_owned),
            name_id_format: format.unwrap_or_default(),
            contexts: contexts.unwrap_or_default(),
            requesters: sp.service.release.relevant_requesters(&requesters),
            attribute_set: AuthnRequest::attribute_service_index(received.message),
            passive: request.is_passive || received.is_ecp,
            force_authn: request.force_authn,
            was_forced: false,
            received_at: context.sso.replica.now(),
        };
        Ok(CheckedRequest {
            responder: self.responder(sp, pending),
            error_status: failure.map(|(code, detail, _)| SamlStatus::failure(code, detail)),
        })
    }

    pub(crate) fn responder(&self, sp: SamlSp, request: PendingAuthnRequest) -> SamlResponder {
        SamlResponder {
            idp: self.clone(),
            sp,
            request,
        }
    }

    /// A request that its service wrote, for this identity provider, a moment ago. The service may leave it
    /// unsigned unless its metadata says otherwise.
    fn verify_request(
        &self,
        context: &RequestContext<'_>,
        received: &ReceivedRequest<'_>,
    ) -> Result<VerifiedRequest, LoginRefusal> {
        let parsed = AuthnRequest::parse_any_version(received.message);
        let (request, version_error) = parsed.map_err(|error| malformed(&error))?;
        let sp = self.find_sp(context, &request.header.issuer)?;
        let (must_be_signed, skew) = (sp.metadata.requests_signed, sp.settings.skew());
        let verified = received.verify_signature(&request, &sp);
        let is_signed = verified.map_err(|error| audit_untrusted(context, &sp, &error))?;
        // The client chooses the identity provider, so the service does not know its address.
        let needs_destination = must_be_signed && !received.is_ecp;
        let result = check_header(context, &request.header, needs_destination, skew);
        result.map_err(|message| malformed(&message))?;
        Ok(VerifiedRequest {
            request,
            version_error,
            sp,
            is_signed,
        })
    }
}

impl ReceivedRequest<'_> {
    /// Whether this metadata has the key and the address of the request.
    pub(crate) fn matches_metadata(
        &self,
        request: &AuthnRequest,
        sp: &castor_metadata::ResolvedSp,
    ) -> bool {
        self.verify_signature(request, sp).is_ok()
            && select_acs(&sp.metadata, request, self.is_ecp).is_ok()
    }

    /// Whether a signature proves that the service wrote the request.
    fn verify_signature(
        &self,
        request: &AuthnRequest,
        sp: &castor_metadata::ResolvedSp,
    ) -> Result<bool, signature::XmlSignatureError> {
        let certificates = &sp.metadata.signing;
        let must_be_signed = sp.metadata.requests_signed;
        let sha1 = sp.settings.signing.sha1;
        let result = match self.signature {
            Some(signature) => signature.verify(certificates, sha1),
            None if request.signed || must_be_signed => verify(self.message, certificates, sha1),
            None => return Ok(false),
        };
        match result {
            // As good as none, which is enough here.
            Err(error) if !must_be_signed && is_inconclusive(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }
}

/// The end of a sentence about a refusal.
fn format_metadata_age(fetched: Timestamp, now: Timestamp) -> String {
    let age = match now.duration_since(fetched).as_mins().max(0) {
        minutes @ ..120 => pluralize(minutes, "minute", "minutes"),
        minutes @ ..2880 => pluralize(minutes / 60, "hour", "hours"),
        minutes => pluralize(minutes / 1440, "day", "days"),
    };
    format!("; the copy of its metadata was {age} old (fetched {fetched})")
}

/// The service that a message names, whatever else is wrong with it. Only for the record.
pub(crate) fn sniff_issuer(message: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(message);
    let (_, rest) = text.split_once("Issuer")?;
    let name = rest.split_once('>')?.1.split('<').next()?.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

/// Whether a message is neither proven nor disproven to be of its service.
pub(crate) fn is_inconclusive(error: &signature::XmlSignatureError) -> bool {
    use signature::XmlSignatureError::{
        NoCertificate, Sha1NotAllowed, Unsigned, UnsupportedAlgorithm,
    };
    matches!(
        error,
        Unsigned | Sha1NotAllowed | NoCertificate | UnsupportedAlgorithm
    )
}

/// Why a message is not taken as one of the service that it names.
pub(crate) trait UntrustedMessageError: std::fmt::Display {
    /// The reason for the support desk.
    fn audit_reason(&self) -> RefusalReason;
}

impl UntrustedMessageError for signature::XmlSignatureError {
    fn audit_reason(&self) -> RefusalReason {
        match self {
            Self::Unsigned | Self::Sha1NotAllowed => RefusalReason::SamlNotSigned,
            Self::Invalid | Self::NoCertificate => RefusalReason::SamlOtherKey,
            _ => RefusalReason::NotFromApplication,
        }
    }
}

impl UntrustedMessageError for EndpointSelectionError {
    fn audit_reason(&self) -> RefusalReason {
        RefusalReason::SamlOtherAddress
    }
}

/// Where the response goes, and whether the service can be served there.
fn select_acs<'p>(
    provider: &'p ServiceProvider,
    request: &AuthnRequest,
    is_ecp: bool,
) -> Result<(&'p AssertionConsumer, bool), EndpointSelectionError> {
    let requested = RequestedAcs {
        index: request.acs_index,
        url: request.acs_url.as_deref(),
        binding: request.protocol_binding.as_deref(),
    };
    if is_ecp {
        return Ok((provider.select_ecp_acs(requested)?, true));
    }
    match provider.select_acs(requested) {
        Err(EndpointSelectionError::UnsupportedBinding) => {
            Ok((provider.select_acs(RequestedAcs::default())?, false))
        }
        result => Ok((result?, true)),
    }
}

/// Records a message that its alleged sender did not write.
pub(crate) fn audit_untrusted(
    context: &RequestContext<'_>,
    sp: &SamlSp,
    error: &dyn UntrustedMessageError,
) -> LoginRefusal {
    let entity_id = &sp.metadata.entity_id;
    // The service may have changed its key or its address since.
    let age = sp
        .fetched_at
        .map(|at| format_metadata_age(at, context.date()));
    let message = format!("{error}{}", age.unwrap_or_default());
    context.audit_refusal(
        AuditAction::SamlRequestFailed,
        None,
        format!("{entity_id}: {error}"),
        RefusalDetails::new(error.audit_reason(), Some(entity_id)).with_detail(&message),
    );
    LoginRefusal::Untrusted
}

/// Refuses a message. One that cannot be accepted, whoever wrote it, is recorded under the service that it names.
pub(crate) fn reject_message(
    context: &RequestContext<'_>,
    refusal: &LoginRefusal,
    sender: Option<&str>,
) -> Response {
    match refusal {
        LoginRefusal::Malformed(message) => {
            audit_malformed(context, message, sender);
            context.error(ErrorPageKind::BadRequest)
        }
        refusal => context.refuse_login(refusal),
    }
}

pub(crate) fn audit_malformed(context: &RequestContext<'_>, message: &str, sender: Option<&str>) {
    let summary = format!("malformed request: {message}");
    let cause = RefusalDetails::new(RefusalReason::MalformedRequest, sender).with_detail(message);
    context.audit_refusal(
        AuditAction::ServiceAccessEnforcementTriggered,
        None,
        summary,
        cause,
    );
}

/// Whether a message is for this endpoint, and recent. One that must be signed must also say for whom it is.
pub(crate) fn check_header(
    context: &RequestContext<'_>,
    header: &MessageHeader,
    must_be_signed: bool,
    skew: SignedDuration,
) -> Result<(), &'static str> {
    let config = context.sso.config.load();
    let issuer = SamlIssuer::from_config(&config);
    match (&header.destination, issuer) {
        (Some(destination), Some(issuer)) if !issuer.matches_destination(destination) => {
            return Err("the message is for another URL; correct its Destination");
        }
        (None, _) if must_be_signed => {
            return Err("a signed message must have a Destination; add one");
        }
        _ => {}
    }
    let (now, issued_at): (Timestamp, Timestamp) = (context.date(), header.issue_instant);
    let age = now.duration_since(issued_at);
    if age > MAX_REQUEST_AGE + skew {
        return Err("the message has expired; open the application again, or correct its clock");
    }
    if age < -skew {
        return Err("the message is dated in the future; correct the application's clock");
    }
    Ok(())
}
