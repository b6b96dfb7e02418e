//! The response to a request for a login: who a user is, or why the service does not learn it.

use axum::response::Response;
use castor_api::decisions::Decision;
use castor_proto::ticket::TicketKey;
use castor_saml::encryption::{Cipher, Recipient};
use castor_saml::keys::Credential;
use castor_saml::message::{
    Assertion, Code, Detail, Header, Protection, Response as Message, Status,
};
use castor_saml::metadata::ServiceProvider;
use castor_saml::xml::Draft;
use castor_saml::{binding, message};
use jiff::{SignedDuration, Timestamp};

use crate::Saml;
use crate::application::Application;
use crate::issuer::Issuer;
use crate::name_id::session_index;
use crate::release::Release;
use crate::request::Request;
use castor_config::Config;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::user_view::UserView;
use castor_sso::gate::Authorized;
use castor_sso::sign_in::request::RequestContext;
use castor_util::clock;
use castor_web::pages::ErrorKind;

/// How long a service may take to use an assertion.
const LIFE: SignedDuration = SignedDuration::from_mins(5);

/// The answer to one request.
#[derive(Clone, Debug)]
pub(crate) struct SamlResponder {
    pub(crate) saml: Saml,
    pub(crate) application: Application,
    pub(crate) request: Request,
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
enum ResponseError {
    /// The cluster has no key, or no public address.
    #[error("there is no signing key, or http.public_url is not set")]
    NotSetUp,
    /// The definition makes no name for this user.
    #[error("the user has no user name for this SP")]
    NoUserName,
    /// The service wants another way of logging in, such as one with a second factor.
    #[error(
        "the login does not meet the authentication context that the SP requires, because its \
         definition exempts the user from MFA"
    )]
    Context,
    /// Nothing can be encrypted for the service.
    #[error(
        "the definition or the metadata requires encryption, but the metadata has no encryption \
         key or no allowed algorithm"
    )]
    NoEncryptionKey,
    #[error(transparent)]
    Message(#[from] message::Error),
}

impl SamlResponder {
    /// What the service learns about a user. `None` if they have no user name there.
    pub(crate) fn release<'a>(
        &'a self,
        config: &Config,
        user: UserView<'a>,
    ) -> Option<Release<'a>> {
        self.saml
            .release(config, &self.application, user, Some(&self.request))
    }

    /// Tells the service who logged in.
    pub(crate) fn assert(
        &self,
        context: &RequestContext<'_>,
        authorized: &Authorized<'_>,
    ) -> Response {
        match self.response(context, authorized) {
            Ok(message) => self.post(context, message.text()),
            Err(kind) => context.error(kind),
        }
    }

    /// The response that tells the service who logged in, or that this was not done in the way that it accepts.
    ///
    /// # Errors
    /// There can be no response; the record has the reason.
    pub(crate) fn response(
        &self,
        context: &RequestContext<'_>,
        authorized: &Authorized<'_>,
    ) -> Result<Draft, ErrorKind> {
        let who = authorized.user().name();
        let failed = match self.write_assertion(context, authorized) {
            Ok((message, decisions)) => {
                context.audit_release(who.as_str(), &self.request.application, decisions);
                return Ok(message);
            }
            Err(failed) => failed,
        };
        let (kind, reason) = match failed {
            ResponseError::NoUserName => (ErrorKind::Access, Reason::NoUserName),
            ResponseError::Context => (ErrorKind::Access, Reason::OtherContext),
            _ => (ErrorKind::Failed, Reason::NoSamlResponse),
        };
        let what = failed.to_string();
        let why = self.why(reason).saying(&what);
        tracing::warn!(
            application = self.request.application,
            "no SAML assertion: {what}"
        );
        context.audit_refusal(Action::SamlResponseFailed, Some(who.as_str()), what, why);
        let status = Status::failure(Code::Responder, Detail::NoAuthnContext);
        let told = matches!(failed, ResponseError::Context).then(|| self.refusal(context, status));
        told.flatten().ok_or(kind)
    }

    /// Tells the service that nobody is logged in, since it asked that nobody is bothered.
    pub(crate) fn not_passive(&self, context: &RequestContext<'_>) -> Response {
        self.refuse(context, Status::failure(Code::Responder, Detail::NoPassive))
    }

    /// Tells the service why its request cannot be served.
    pub(crate) fn refuse(&self, context: &RequestContext<'_>, status: Status) -> Response {
        match self.refusal(context, status) {
            Some(message) => self.post(context, message.text()),
            None => context.error(ErrorKind::Request),
        }
    }

    /// The response to a request that cannot be served.
    pub(crate) fn refusal(&self, context: &RequestContext<'_>, status: Status) -> Option<Draft> {
        let config = context.sso.config.load();
        let keys = self.saml.inner.keys.load();
        let issuer = Issuer::of(&config)?;
        let message = self.message(context, &issuer, status);
        // A service that wants signed responses refuses an unsigned error, too.
        let written = message.write(Protection {
            sign_response: keys.signing(&self.application.terms.signing),
            ..Protection::default()
        });
        written.ok()
    }

    fn why(&self, reason: Reason) -> Why {
        Why::new(reason, Some(&self.request.application))
    }

    /// The page that carries a message to the service.
    fn post(&self, context: &RequestContext<'_>, message: &str) -> Response {
        let relay_state = self.request.relay_state.as_deref();
        let fields = binding::post::fields(binding::Kind::Response, message, relay_state);
        let name = &self.application.title(&context.languages());
        context.post_page(&self.request.consumer, name, fields)
    }

    fn message(&self, context: &RequestContext<'_>, issuer: &Issuer, status: Status) -> Message {
        let terms = &self.application.terms;
        let in_response_to = self.request.id.clone();
        Message {
            header: Header {
                id: generate_id(context),
                issue_instant: context.date(),
                destination: Some(self.request.consumer.clone()),
                issuer: self.application.issuer(issuer),
            },
            in_response_to: in_response_to.filter(|_| !terms.omitted.response_in_response_to),
            status,
            assertion: None,
        }
    }

    fn write_assertion(
        &self,
        context: &RequestContext<'_>,
        authorized: &Authorized<'_>,
    ) -> Result<(Draft, Vec<Decision>), ResponseError> {
        let config = context.sso.config.load();
        let issuer = Issuer::of(&config).ok_or(ResponseError::NotSetUp)?;
        let terms = &self.application.terms;
        let keys = self.saml.inner.keys.load();
        let credential = keys
            .signing(&terms.signing)
            .ok_or(ResponseError::NotSetUp)?;
        let mut message = self.message(context, &issuer, Status::SUCCESS);
        let release = self.release(&config, authorized.user());
        let mut release = release.ok_or(ResponseError::NoUserName)?;
        let decisions = std::mem::take(&mut release.decisions);
        message.assertion = Some(self.assertion(context, &issuer, authorized, release)?);
        Ok((message.write(self.protection(credential)?)?, decisions))
    }

    /// What is signed and encrypted: the definition decides, then the metadata.
    fn protection<'a>(
        &'a self,
        credential: &'a Credential,
    ) -> Result<Protection<'a>, ResponseError> {
        let (terms, provider) = (&self.application.terms, &self.application.provider);
        let asked = provider.entity_flag(ServiceProvider::SIGN_ASSERTIONS);
        let asked = asked.or(provider.want_assertions_signed.then_some(true));
        let signed = terms.signing.of_answer(asked);
        let signs_response =
            signed.response || provider.entity_flag(ServiceProvider::SIGN_RESPONSES) == Some(true);
        Ok(Protection {
            sign_assertion: signed.assertion.then_some(credential),
            sign_response: signs_response.then_some(credential),
            encrypt_assertion: self.encryption()?,
        })
    }

    fn encryption(&self) -> Result<Option<(&Recipient, Cipher)>, ResponseError> {
        let (wanted, provider) = (
            &self.application.terms.encryption,
            &self.application.provider,
        );
        let is_asked = provider.entity_flag(ServiceProvider::ENCRYPT_ASSERTIONS) == Some(true);
        if !wanted.always && !is_asked {
            return Ok(None);
        }
        let mut recipients = provider.encryption.iter();
        let found = recipients
            .find_map(|recipient| Some((recipient, recipient.choose(&wanted.algorithms)?)));
        match found {
            Some(found) => Ok(Some(found)),
            None if wanted.optional => Ok(None),
            None => Err(ResponseError::NoEncryptionKey),
        }
    }

    fn assertion(
        &self,
        context: &RequestContext<'_>,
        issuer: &Issuer,
        authorized: &Authorized<'_>,
        Release {
            names, attributes, ..
        }: Release<'_>,
    ) -> Result<Assertion, ResponseError> {
        let (terms, entity_id) = (&self.application.terms, &self.request.application);
        let authn_context = self
            .application
            .context_of(&self.request, authorized.user());
        let (key, now): (TicketKey, Timestamp) = (authorized.session_key(), context.date());
        let tickets = &context.sso.replica;
        let date = |ticket_time| clock::timestamp(tickets.date(ticket_time));
        let format = self.request.name_format.clone();
        let application = &self.application;
        let name_id = application.name_id(issuer, &key, &names, format);
        let skew = terms.skew();
        let renaming = application.renaming(&context.sso.config.load());
        let in_response_to = self.request.id.clone();
        let mut audiences = vec![entity_id.clone()];
        audiences.extend(terms.audiences.iter().cloned());
        Ok(Assertion {
            id: generate_id(context),
            in_response_to: in_response_to.filter(|_| !terms.omitted.confirmation_in_response_to),
            not_before: now - skew,
            not_on_or_after: now + LIFE + skew,
            audiences,
            authn_instant: date(authorized.logged_in_at()),
            authn_context: authn_context.ok_or(ResponseError::Context)?,
            session_index: Some(session_index(&key, entity_id)),
            session_not_on_or_after: (!terms.omitted.session_end)
                .then(|| date(authorized.expires_at())),
            attributes: application.attributes(issuer, &name_id, &names, attributes, renaming),
            name_id,
        })
    }
}

/// A new id for a message.
pub(crate) fn generate_id(context: &RequestContext<'_>) -> String {
    let number: [u8; 20] = context.sso.rng.bytes();
    let digits: String = number.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("_{digits}")
}
