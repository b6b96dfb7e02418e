//! Tells services that speak SAML that a session has ended.
//!
//! A node posts the request itself where the metadata has an address for that (SOAP). Otherwise, or if it
//! may not call that address, the browser goes there.

use std::fmt::Display;

use castor_saml::binding::SOAP;
use castor_saml::binding::soap::{MEDIA_TYPE, envelope};
use castor_saml::signature::sign;

use crate::Saml;
use crate::application::Application;
use crate::front_channel::{LogoutStep, PendingLogout};
use crate::issuer::Issuer;
use crate::name_id::session_index;
use castor_cluster::tickets::began_in;
use castor_config::Config;
use castor_ops::outbound::{Posted, Reach, Target};
use castor_services::RegisteredService;
use castor_sso::slo::{ApplicationVisit, Carrier, Letter, Letters, NoLetter};

fn not_now(why: &dyn Display) -> NoLetter {
    NoLetter::NotNow(why.to_string())
}

impl Letters for Saml {
    fn are_for(&self, service: &RegisteredService) -> bool {
        service.saml.is_some()
    }

    fn write(&self, config: &Config, visit: &ApplicationVisit<'_>) -> Result<Letter, NoLetter> {
        let issuer = Issuer::of(config).ok_or_else(|| not_now(&"http.public_url is not set"))?;
        let (entity_id, format) = Application::of_address(&visit.used.url);
        let providers = &self.inner.providers;
        let application = providers.of(visit.service, entity_id, visit.now);
        let application = Application::from(application.map_err(|unknown| not_now(&unknown))?);
        let release = self.release(config, &application, visit.user, None);
        let names = release
            .ok_or_else(|| not_now(&"the user has no NameID for this SP"))?
            .names;
        let session = began_in(visit.used, visit.session);
        let format = application.issued_format(format);
        let name_id = application.name_id(&issuer, &session, &names, format);
        let logout = PendingLogout {
            address: visit.used.url.clone(),
            name: name_id.value,
            session_index: session_index(&session, entity_id),
            id: visit.id.clone(),
        };
        let (keys, signing) = (self.inner.keys.load(), &application.terms.signing);
        let credential = keys.signing_if(signing.logout_requests, signing);
        let credential = credential.map_err(|no_key| not_now(&no_key))?;
        let by_browser = application.provider.logout_service(None).ok();
        let by_browser = by_browser.map(|endpoint| Letter {
            url: endpoint.location.clone(),
            carrier: Carrier::Browser(LogoutStep::Request(logout.clone()).to_text()),
        });
        let mut endpoints = application.provider.logout_services.iter();
        let Some(endpoint) = endpoints.find(|endpoint| endpoint.binding == SOAP) else {
            return by_browser.ok_or(NoLetter::NoAddress);
        };
        let url = endpoint.location.clone();
        let request = logout.request(&application, &issuer, &url, visit.now);
        let mut draft = request.write();
        if let Some(credential) = credential {
            draft = sign(draft, credential).map_err(|error| not_now(&error))?;
        }
        let carrier = Carrier::Node {
            reach: application.reach(&url),
            posted: Posted {
                media_type: MEDIA_TYPE,
                content: envelope(&draft).into(),
            },
            instead: by_browser.map(Box::new),
        };
        Ok(Letter { url, carrier })
    }
}

impl Application {
    /// The networks into which a call to this URL may go. The metadata is the word of the service alone, so it opens
    /// private networks only for the host in the entity id, and only if the definition names that host.
    fn reach(&self, url: &str) -> Reach {
        let entity_id = &self.provider.entity_id;
        let is_same = match (Target::parse(entity_id), Target::parse(url)) {
            (Ok(own), Ok(called)) => own.has_host_of(&called),
            _ => false,
        };
        if is_same && self.registered.names_host(entity_id) {
            Reach::Named
        } else {
            Reach::Public
        }
    }
}
