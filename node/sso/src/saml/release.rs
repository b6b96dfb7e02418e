//! What an application learns about a person. Responses, notices, requests to sign out and the trials of operators ask here.

use castor_api::decisions::Decision;
use castor_config::Config;
use castor_proto::ticket::Principal;
use castor_services::attributes::Attributes;
use castor_services::release::Provider;

use super::Saml;
use super::application::Application;
use super::name_id::Names;

/// What an application learns about a person.
pub(super) struct Release<'a> {
    /// The names from which the format of the `NameID` selects.
    pub(super) names: Names<'a>,
    /// Under the names that the definition gives them; [`Application::attributes`] makes the official ones.
    pub(super) attributes: Attributes,
    /// Why each attribute is there or is not. Empty for most definitions that are not for a federation.
    pub(super) decisions: Vec<Decision>,
}

impl Saml {
    /// What an application learns that asks on behalf of `requesters`. `None` if the person has no user name there.
    pub(super) fn release<'a>(
        &'a self,
        config: &Config,
        application: &'a Application,
        person: &'a Principal,
        requesters: &[String],
    ) -> Option<Release<'a>> {
        let registered = &application.registered;
        let mut names = self.names(config, &application.provider.entity_id, person);
        let needs_stored_name = registered.release.reads_provider();
        let provider = Provider {
            metadata: &application.provider,
            is_verified: application.is_verified,
            requesters,
            stored_name: needs_stored_name.then(|| names.known()).flatten(),
            settings: &config.saml,
        };
        let released = registered.release_to(person, &provider)?;
        let is_opaque = application.terms.name_id.is_opaque;
        names.user = Some(released.user);
        // The user name would stand in for the missing attribute, and may be somebody else's value of it.
        if is_opaque && registered.username.lacks_source(person) {
            names.user = None;
        }
        Some(Release {
            names,
            attributes: released.attributes,
            decisions: released.decisions,
        })
    }
}
