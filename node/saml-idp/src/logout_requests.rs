//! Builds the logout requests that notify SPs of the end of a session.
//!
//! If the SP's metadata has a SOAP endpoint, a node posts the request there. If it has none, or the
//! node may not call it, the browser carries the request.

use std::fmt::Display;

use castor_saml::binding::SOAP;
use castor_saml::binding::soap::{MEDIA_TYPE, envelope};
use castor_saml::signature::sign;

use crate::SamlIdp;
use crate::front_channel::{LogoutStep, PendingLogout};
use crate::issuer::SamlIssuer;
use crate::name_id::session_index;
use crate::sp::SamlSp;
use castor_cluster::tickets::original_session;
use castor_config::Config;
use castor_outbound::{CallTarget, NetworkScope, PostBody};
use castor_services::RegisteredService;
use castor_sso::slo::{
    LogoutChannel, LogoutMessage, LogoutMessageBuilder, LogoutVisit, NoLogoutMessage,
};

fn unavailable(reason: &dyn Display) -> NoLogoutMessage {
    NoLogoutMessage::Unavailable(reason.to_string())
}

impl LogoutMessageBuilder for SamlIdp {
    fn supports(&self, service: &RegisteredService) -> bool {
        service.saml.is_some()
    }

    fn build(
        &self,
        config: &Config,
        visit: &LogoutVisit<'_>,
    ) -> Result<LogoutMessage, NoLogoutMessage> {
        let issuer = SamlIssuer::from_config(config)
            .ok_or_else(|| unavailable(&"http.public_url is not set"))?;
        let (entity_id, format) = SamlSp::parse_service_url(&visit.service_use.url);
        let resolver = &self.inner.resolver;
        let sp = resolver.resolve_in(visit.service, entity_id, visit.now);
        let sp = SamlSp::from(sp.map_err(|error| unavailable(&error))?);
        let release = self.release(config, &sp, visit.user, None);
        let names = release
            .ok_or_else(|| unavailable(&"the user has no NameID for this SP"))?
            .names;
        let session = original_session(visit.service_use, visit.session);
        let format = sp.issued_format(format);
        let name_id = sp.name_id(&issuer, &session, &names, format);
        let logout = PendingLogout {
            service_url: visit.service_use.url.clone(),
            name_id: name_id.value,
            session_index: session_index(&session, entity_id),
            id: visit.id.clone(),
        };
        let (keys, signing) = (self.inner.keys.load(), &sp.settings.signing);
        let credential = keys.optional_signing_key(signing.logout_requests, signing);
        let credential = credential.map_err(|error| unavailable(&error))?;
        let front_channel = sp.metadata.logout_service(None).ok();
        let front_channel = front_channel.map(|endpoint| LogoutMessage {
            url: endpoint.location.clone(),
            channel: LogoutChannel::Redirect(LogoutStep::Request(logout.clone()).to_json()),
        });
        let mut endpoints = sp.metadata.logout_services.iter();
        let Some(endpoint) = endpoints.find(|endpoint| endpoint.binding == SOAP) else {
            return front_channel.ok_or(NoLogoutMessage::NoEndpoint);
        };
        let url = endpoint.location.clone();
        let request = logout.into_request(&sp, &issuer, &url, visit.now);
        let mut xml = request.write();
        if let Some(credential) = credential {
            xml = sign(xml, credential).map_err(|error| unavailable(&error))?;
        }
        let delivery = LogoutChannel::Back {
            scope: sp.allowed_networks(&url),
            body: PostBody {
                media_type: MEDIA_TYPE,
                content: envelope(&xml).into(),
            },
            fallback: front_channel.map(Box::new),
        };
        Ok(LogoutMessage {
            url,
            channel: delivery,
        })
    }
}

impl SamlSp {
    /// Returns the networks that a request to this URL may reach. The SP controls its metadata, so
    /// private networks are allowed only for the host of the entity id, and only if the service
    /// definition names that host.
    fn allowed_networks(&self, url: &str) -> NetworkScope {
        let entity_id = &self.metadata.entity_id;
        let is_same_host = match (CallTarget::parse(entity_id), CallTarget::parse(url)) {
            (Ok(entity), Ok(target)) => entity.has_same_host(&target),
            _ => false,
        };
        if is_same_host && self.service.pins_host(entity_id) {
            NetworkScope::AllowPrivate
        } else {
            NetworkScope::Public
        }
    }
}
