//! The services that speak SAML. What each of them learns, and how it is told, stands in the files of this folder.

use std::ops::Deref;

use castor_metadata::Unknown;
use castor_ops::audit::{Action, Reason, Why};

use crate::Saml;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::LoginRefusal;

/// A service with its definition and its metadata.
#[derive(Clone, Debug)]
pub(crate) struct Application(castor_metadata::Application);

impl Deref for Application {
    type Target = castor_metadata::Application;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl From<castor_metadata::Application> for Application {
    fn from(found: castor_metadata::Application) -> Self {
        Self(found)
    }
}

impl Saml {
    /// The service with an entity id. A refusal is recorded.
    pub(crate) fn application(
        &self,
        context: &RequestContext<'_>,
        entity_id: &str,
    ) -> Result<Application, LoginRefusal> {
        let (services, now) = (&context.sso.services, context.date());
        let find = || self.inner.providers.known(services, entity_id, now);
        let found = find().or_else(|unknown| {
            if unknown == Unknown::Definition {
                return Err(unknown);
            }
            self.inner.providers.catch_up(services, now);
            find()
        });
        found.map(Application::from).map_err(|unknown| {
            if unknown == Unknown::Definition {
                return context.not_registered(entity_id);
            }
            tracing::warn!(entity_id, "a SAML SP has no usable metadata: {unknown}");
            context.audit_refusal(
                Action::ServiceAccessEnforcementTriggered,
                None,
                format!("no metadata for {entity_id}: {unknown}"),
                Why::new(Reason::NoMetadata, Some(entity_id)).saying(&unknown.to_string()),
            );
            match unknown {
                Unknown::Unavailable { .. } => LoginRefusal::Unavailable,
                _ => LoginRefusal::Service,
            }
        })
    }
}
