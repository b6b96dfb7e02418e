//! Delegation to a SAML 2 IdP or a federation, with Castor as the SP.
//!
//! `metadata` finds the metadata of an IdP, `attributes` filters its attributes, and `logout`
//! implements logout in both directions.

mod attributes;
mod logout;
mod metadata;

use castor_api::upstream::UpstreamState;
use castor_config::upstream::{self, CallbackUrlStyle};
use castor_oidc::authorization::add_query;
use castor_saml::binding::{self, POST, REDIRECT, SamlMessageKind};
use castor_saml::keys::SamlCredential;
use castor_saml::message::{
    AuthnRequest, ContextComparison, MessageHeader, RequestedAuthnContext, ResponseExpectations,
    ResponseValidationError, SamlStatus, SamlStatusDetail, ValidatedAssertion,
};
use castor_saml::metadata::{LocalIdpMetadata, LocalSpMetadata, RemoteIdp, SamlEndpoint};
use castor_saml::namespace::ASSERTION;
use castor_saml::signature::sign;
use castor_saml::xml::{self, CanonicalXml, Element, XmlLimits};
use castor_services::attribute_names;
use castor_util::percent::encode;
use jiff::Timestamp;

use crate::cache::Freshness;
use crate::errors::ProviderSettingError;
use crate::exchange::{
    BrowserMessage, CallbackMessage, UpstreamClaims, UpstreamError, UpstreamErrorKind,
    UpstreamRequest, invalid,
};
use crate::http_client::UpstreamContext;
use crate::provider::UpstreamProvider;
use crate::unix_millis;
use metadata::{IdpMetadataSource, MAX_ENTITY_ID_BYTES};

pub(crate) struct SamlUpstream {
    settings: upstream::SamlUpstreamConfig,
    /// The first key is used for signing.
    keys: Vec<SamlCredential>,
    pub(crate) metadata: IdpMetadataSource,
}

/// Embeds the state in the request id, because some IdPs lose `RelayState`.
fn request_id(request: &UpstreamRequest) -> String {
    format!("_{}", request.state)
}

fn parse_response(message: &CallbackMessage<'_>) -> Result<Element, UpstreamError> {
    let text = message
        .single(SamlMessageKind::Response.parameter())
        .filter(|_| message.is_posted);
    let text = text.ok_or_else(|| invalid("no SAMLResponse was posted"))?;
    let bytes = binding::post::decode(SamlMessageKind::Response, text, None).map_err(invalid)?;
    xml::parse(&bytes, &XmlLimits::RESPONSE).map_err(invalid)
}

fn preferred_endpoint(endpoints: &[SamlEndpoint]) -> Option<&SamlEndpoint> {
    let find = |binding: &str| {
        endpoints
            .iter()
            .find(|endpoint| endpoint.binding == binding)
    };
    find(REDIRECT).or_else(|| find(POST))
}

impl SamlUpstream {
    pub(crate) fn load(
        settings: &upstream::SamlUpstreamConfig,
    ) -> Result<Self, ProviderSettingError> {
        let keys = settings.key_files.iter().map(|path| {
            let text = castor_config::pem::read_text(path).map_err(|error| {
                ProviderSettingError::Pem("saml.key_files", path.clone(), error)
            })?;
            let key = SamlCredential::from_pem(&text, &text);
            let key = key.map_err(|error| ProviderSettingError::InvalidKey(path.clone(), error))?;
            if key.can_decrypt() {
                Ok(key)
            } else {
                Err(ProviderSettingError::NotRsa(path.clone()))
            }
        });
        Ok(Self {
            settings: settings.clone(),
            keys: keys.collect::<Result<_, _>>()?,
            metadata: IdpMetadataSource::load(settings)?,
        })
    }

    fn entity_id(&self, provider: &UpstreamProvider, base_url: &str) -> String {
        let default = || format!("{base_url}/sp/{}/metadata", encode(provider.name()));
        self.settings.entity_id.clone().unwrap_or_else(default)
    }

    fn header(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        id: String,
        destination: &str,
    ) -> MessageHeader {
        MessageHeader {
            id,
            issue_instant: context.now,
            destination: Some(destination.to_owned()),
            issuer: self.entity_id(provider, context.base_url),
        }
    }

    /// Signs a message and encodes it for the given binding.
    fn sign_and_encode(
        &self,
        binding: &str,
        destination: &str,
        kind: SamlMessageKind,
        unsigned: CanonicalXml,
        relay_state: Option<&str>,
    ) -> Result<BrowserMessage, UpstreamError> {
        let key = self
            .keys
            .first()
            .ok_or_else(|| invalid("there is no signing key"))?;
        if binding == REDIRECT {
            let url = binding::redirect::build_url(
                destination,
                kind,
                unsigned.text(),
                relay_state,
                Some(key),
            );
            return url.map(BrowserMessage::from).map_err(invalid);
        }
        let signed = sign(unsigned, key).map_err(invalid)?;
        Ok(BrowserMessage {
            url: destination.to_owned(),
            form: binding::post::form_fields(kind, signed.text(), relay_state),
        })
    }

    pub(crate) async fn start_login(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        request: &UpstreamRequest,
    ) -> Result<BrowserMessage, UpstreamError> {
        if let (Some(url), None) = (&self.settings.discovery_url, &request.entity) {
            // Discovery services compare this URL with the metadata, ignoring the query.
            let return_url = provider.return_url_in_style(context.base_url, CallbackUrlStyle::Path);
            let fields = [
                ("entityID", self.entity_id(provider, context.base_url)),
                (
                    "return",
                    add_query(&return_url, &[("state", request.state.clone())]),
                ),
            ];
            return Ok(add_query(url, &fields).into());
        }
        let idp = self
            .metadata
            .find(context, request.entity.as_deref(), Freshness::Any)
            .await?;
        let endpoint = preferred_endpoint(&idp.sso_services);
        let endpoint =
            endpoint.ok_or_else(|| invalid("the metadata has no SingleSignOnService URL"))?;
        let message = AuthnRequest {
            header: self.header(provider, context, request_id(request), &endpoint.location),
            acs_url: Some(provider.return_url(context.base_url)),
            acs_index: None,
            protocol_binding: Some(POST.to_owned()),
            force_authn: request.force || request.other_account,
            is_passive: false,
            name_id_format: self.settings.name_id_format.clone(),
            allow_create: self.settings.name_id_format.is_some(),
            context: (!request.contexts.is_empty()).then(|| RequestedAuthnContext {
                comparison: ContextComparison::Exact,
                classes: request.contexts.clone(),
            }),
            signed: false,
        };
        self.sign_and_encode(
            &endpoint.binding,
            &endpoint.location,
            SamlMessageKind::Request,
            message.write(),
            Some(&request.state),
        )
    }

    pub(crate) fn peek_state_and_entity(
        &self,
        message: &CallbackMessage<'_>,
    ) -> (Option<String>, Option<String>) {
        let root = parse_response(message).ok();
        let in_response_to = root
            .as_ref()
            .and_then(|root| root.attribute("InResponseTo")?.strip_prefix('_'));
        let state = in_response_to
            .or(message.single("RelayState"))
            .or(message.single("state"));
        let issuer = root
            .as_ref()
            .and_then(|root| root.child(ASSERTION, "Issuer").ok()??.text().ok());
        let entity = issuer.map(str::trim).or(message.single("entityID"));
        let entity = entity
            .filter(|id| self.settings.discovery_url.is_some() && id.len() <= MAX_ENTITY_ID_BYTES);
        (state.map(str::to_owned), entity.map(str::to_owned))
    }

    pub(crate) async fn verify_response(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        request: &UpstreamRequest,
        message: &CallbackMessage<'_>,
    ) -> Result<UpstreamClaims, UpstreamError> {
        let root = parse_response(message)?;
        // Accept a response only from the IdP to which the request was sent.
        let find = |freshness| {
            self.metadata
                .find(context, request.entity.as_deref(), freshness)
        };
        let check = |idp: &RemoteIdp| {
            let verify = |style| {
                let expected = ResponseExpectations {
                    issuer: &idp.entity_id,
                    certificates: &idp.signing,
                    destination: &provider.return_url_in_style(context.base_url, style),
                    audience: &self.entity_id(provider, context.base_url),
                    now: context.now,
                    skew: provider.skew(),
                    keys: &self.keys,
                };
                // The caller has consumed the state, which prevents a replay.
                ValidatedAssertion::from_response(&root, &expected, |id| id == request_id(request))
            };
            match (
                verify(provider.settings.callback_style()),
                provider.settings.callback_style(),
            ) {
                (Err(ResponseValidationError::WrongDestination), CallbackUrlStyle::Path) => {
                    verify(CallbackUrlStyle::Query)
                }
                (Err(ResponseValidationError::WrongDestination), CallbackUrlStyle::Query) => {
                    verify(CallbackUrlStyle::Path)
                }
                (result, _) => result,
            }
        };
        let mut idp = find(Freshness::Any).await?;
        let mut result = check(&idp);
        if result
            .as_ref()
            .is_err_and(ResponseValidationError::is_unknown_key)
        {
            idp = find(Freshness::Newer).await?;
            result = check(&idp);
        }
        let assertion = result.map_err(|error| match error {
            ResponseValidationError::ErrorStatus(status) => {
                status_error(&status, request, context.now)
            }
            ResponseValidationError::UnknownRequest => {
                UpstreamErrorKind::StateLost.with_detail(error)
            }
            _ => invalid(error),
        })?;
        // Keycloak reports the time of its response even for an old session, so only an earlier
        // time is meaningful.
        let is_past = |time: &Timestamp| context.now.duration_since(*time) > provider.skew();
        let (session, aliases) = logout::remote_session(provider, &idp, &assertion);
        Ok(UpstreamClaims {
            lookup_error: None,
            attributes: attributes::trusted_attributes(provider, &idp, &assertion),
            authn_context: Some(assertion.authn_context).filter(|class| !class.is_empty()),
            authenticated_at: Some(assertion.authn_instant)
                .filter(|time| request.force || is_past(time)),
            is_mail_unverified: false,
            session,
            aliases,
            support_contact: idp.contact.clone(),
        })
    }

    pub(crate) fn sp_metadata(
        &self,
        provider: &UpstreamProvider,
        base_url: &str,
        institution: &LocalIdpMetadata,
    ) -> String {
        let certificates: Vec<_> = self
            .keys
            .iter()
            .map(|key| key.certificate().clone())
            .collect();
        let return_url = provider.return_url_in_style(base_url, CallbackUrlStyle::Path);
        let user = attribute_names::to_friendly_name(&provider.settings.user);
        let is_uri = |name: &&str| name.contains(':');
        let claims = provider.referenced_claims().into_iter();
        let requested = claims
            .filter_map(|name| attribute_names::attribute_urn(name).or(Some(name).filter(is_uri)));
        let service = LocalSpMetadata {
            entity_id: &self.entity_id(provider, base_url),
            acs_url: &provider.return_url(base_url),
            logout_url: &provider.logout_url(base_url),
            discovery_response: self
                .settings
                .discovery_url
                .as_ref()
                .map(|_| return_url.as_str()),
            certificates: &certificates,
            display_names: &institution.display_names,
            subject_id: ["subject-id", "pairwise-id"]
                .into_iter()
                .find(|name| attribute_names::is_same_attribute(name, user)),
            requested_attributes: &requested.map(str::to_owned).collect::<Vec<_>>(),
            contacts: &institution.contacts,
            organization: institution.organization.as_ref(),
        };
        service.write()
    }

    pub(crate) fn state(&self, now: Timestamp) -> UpstreamState {
        let expiry = self.keys.first().map(|key| key.certificate().not_after());
        UpstreamState {
            own_certificate_expires: expiry.map(unix_millis),
            ..self.metadata.state(now)
        }
    }
}

/// Converts an unsuccessful status into an error.
fn status_error(status: &SamlStatus, request: &UpstreamRequest, now: Timestamp) -> UpstreamError {
    let code = match status.detail {
        Some(detail) => format!("{detail:?}"),
        None => format!("{:?}", status.code),
    };
    let message = status.message.as_deref().unwrap_or(&code);
    let kind = match status.detail {
        Some(SamlStatusDetail::NoAuthnContext) => UpstreamErrorKind::ContextUnsupported,
        _ if crate::exchange::is_cancellation(message) => UpstreamErrorKind::Cancelled,
        // Not every IdP reports that the requested context was the problem.
        None | Some(SamlStatusDetail::RequestUnsupported) if !request.contexts.is_empty() => {
            UpstreamErrorKind::ContextUnsupported
        }
        _ => UpstreamErrorKind::Refused,
    };
    let failure = kind.with_detail(format!("the IdP returned {code}: {message}"));
    UpstreamError {
        may_be_timeout: kind == UpstreamErrorKind::Refused
            && may_be_timeout(
                status,
                castor_util::clock::from_timestamp(now).millis_since(request.started_at),
            ),
        ..failure.with_display_text(message)
    }
}

/// Guesses whether the IdP's login page expired. SAML has no status for that, so IdPs send
/// `AuthnFailed` with various messages.
fn may_be_timeout(status: &SamlStatus, waited_ms: u64) -> bool {
    const KEYWORDS: [&str; 5] = ["expired", "timeout", "timed out", "too long", "stale"];
    const LONG_WAIT_MS: u64 = 120_000;
    let message = status
        .message
        .as_deref()
        .unwrap_or_default()
        .to_ascii_lowercase();
    status.detail == Some(SamlStatusDetail::AuthnFailed)
        && (waited_ms >= LONG_WAIT_MS
            || message.is_empty()
            || KEYWORDS.iter().any(|keyword| message.contains(keyword)))
}
