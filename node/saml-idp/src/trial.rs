//! What a service would be told of a user, for operators who try it. Sends nothing and stores nothing.

use std::sync::Arc;

use castor_api::saml::{NameId, SamlTrial};
use castor_metadata::Unknown;
use castor_saml::message::Value;
use jiff::Timestamp;

use crate::Saml;
use crate::application::Application;
use crate::issuer::Issuer;
use crate::name_id::{PERSISTENT_FORMAT, TRANSIENT_FORMAT};
use crate::release::Release;
use castor_config::Config;
use castor_services::user_view::UserView;
use castor_services::{RegisteredService, Registry};
use castor_user::User;

/// Stands for a name that each session has anew.
const RANDOM: &str = "different for each session";

impl Saml {
    /// Asks a metadata query server about a service that nobody has come from yet, as a login would.
    pub async fn prepare_trial(&self, services: &Registry, entity_id: &str, now: Timestamp) {
        self.inner
            .providers
            .ask_for(services, entity_id, now, |_| true)
            .await;
    }

    /// What the response to a request without special wishes would say. `None` if there would be none. Blocking.
    ///
    /// # Errors
    /// The metadata of the definition does not have the service, or cannot be used.
    pub fn try_visit(
        &self,
        config: &Config,
        now: Timestamp,
        service: &Arc<RegisteredService>,
        entity_id: &str,
        user: &User,
    ) -> Result<Option<SamlTrial>, Unknown> {
        let providers = &self.inner.providers;
        let found = providers.of(service, entity_id, now);
        let found =
            found.or_else(|unknown| providers.tried(service, entity_id, now).ok_or(unknown))?;
        Ok(self.trial_of(config, &Application::from(found), user))
    }

    fn trial_of(
        &self,
        config: &Config,
        application: &Application,
        user: &User,
    ) -> Option<SamlTrial> {
        let issuer = Issuer::of(config)?;
        let Release {
            names,
            attributes,
            decisions,
        } = self.release(
            config,
            application,
            UserView::new(&application.registered, user),
            None,
        )?;
        let mut format = application.name_format(None).ok()?;
        let value = application.lasting_name(&names, &format);
        if value.is_none() {
            TRANSIENT_FORMAT.clone_into(&mut format);
        }
        let name = value.unwrap_or(RANDOM).to_owned();
        let subject = application.name(&issuer, name, format.clone());
        let attributes = application.attributes(&issuer, &subject, &names, attributes, |_| None);
        let text = |value| match value {
            Value::Text(text) => text,
            Value::NameId(name) => name.value,
        };
        let attributes = attributes.into_iter();
        let attributes =
            attributes.map(|one| (one.name, one.values.into_iter().map(text).collect()));
        let name_id = NameId {
            value: value.map(str::to_owned),
            stored: names
                .known()
                .filter(|_| format != PERSISTENT_FORMAT)
                .map(str::to_owned),
            format,
        };
        let support = application.provider.encryption_support();
        let shortfall = application.terms.encryption.shortfall(support);
        Some(SamlTrial {
            name_id: Some(name_id),
            attributes: Some(attributes.collect()),
            decisions,
            passed_over: Vec::new(),
            warning: shortfall.map(|shortfall| shortfall.to_string()),
        })
    }
}
