//! Shows operators what an SP would receive for a user, without sending or storing a response.

use std::sync::Arc;

use castor_api::saml::{NameIdPreview, SamlPreview};
use castor_metadata::SpLookupError;
use castor_saml::message::SamlAttributeValue;
use jiff::Timestamp;

use crate::SamlIdp;
use crate::issuer::SamlIssuer;
use crate::name_id::{PERSISTENT_FORMAT, TRANSIENT_FORMAT};
use crate::release::SpRelease;
use crate::sp::SamlSp;
use castor_config::Config;
use castor_services::user_view::UserView;
use castor_services::{RegisteredService, ServiceRegistry};
use castor_user::User;

const TRANSIENT_PLACEHOLDER: &str = "different for each session";

impl SamlIdp {
    /// Looks up an SP by MDQ if it is not cached, as a login would.
    pub async fn prepare_dry_run(
        &self,
        services: &ServiceRegistry,
        entity_id: &str,
        now: Timestamp,
    ) {
        self.inner
            .resolver
            .query_mdq(services, entity_id, now, |_| true)
            .await;
    }

    /// Describes the response to a default request. Returns `None` if there would be no assertion.
    /// Blocking.
    ///
    /// # Errors
    ///
    /// Fails if the definition's metadata lacks the SP or is unusable.
    pub fn dry_run(
        &self,
        config: &Config,
        now: Timestamp,
        service: &Arc<RegisteredService>,
        entity_id: &str,
        user: &User,
    ) -> Result<Option<SamlPreview>, SpLookupError> {
        let resolver = &self.inner.resolver;
        let sp = resolver.resolve_in(service, entity_id, now);
        let sp =
            sp.or_else(|error| resolver.resolve_draft(service, entity_id, now).ok_or(error))?;
        Ok(self.describe_response(config, &SamlSp::from(sp), user))
    }

    fn describe_response(&self, config: &Config, sp: &SamlSp, user: &User) -> Option<SamlPreview> {
        let issuer = SamlIssuer::from_config(config)?;
        let SpRelease {
            names,
            attributes,
            decisions,
        } = self.release(config, sp, UserView::new(&sp.service, user), None)?;
        let mut format = sp.select_name_id_format(None).ok()?;
        let value = sp.stable_id(&names, &format);
        if value.is_none() {
            TRANSIENT_FORMAT.clone_into(&mut format);
        }
        let name = value.unwrap_or(TRANSIENT_PLACEHOLDER).to_owned();
        let subject = sp.qualified_name_id(&issuer, name, format.clone());
        let attributes = sp.encode_attributes(&issuer, &subject, &names, attributes, |_| None);
        let value_text = |value| match value {
            SamlAttributeValue::Text(value_text) => value_text,
            SamlAttributeValue::NameId(name) => name.value,
        };
        let attributes = attributes.into_iter();
        let attributes = attributes.map(|attribute| {
            (
                attribute.name,
                attribute.values.into_iter().map(value_text).collect(),
            )
        });
        let name_id = NameIdPreview {
            value: value.map(str::to_owned),
            stored: names
                .imported_id()
                .filter(|_| format != PERSISTENT_FORMAT)
                .map(str::to_owned),
            format,
        };
        let support = sp.metadata.encryption_support();
        let problem = sp.settings.encryption.shortfall(support);
        Some(SamlPreview {
            name_id: Some(name_id),
            attributes: Some(attributes.collect()),
            decisions,
            skipped_definitions: Vec::new(),
            warning: problem.map(|problem| problem.to_string()),
        })
    }
}
