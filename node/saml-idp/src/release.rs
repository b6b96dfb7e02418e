//! What a service learns about a user. Responses, notices, requests to log out and the trials of operators ask here.

use castor_api::decisions::Decision;
use castor_config::Config;
use castor_services::release::Provider;
use castor_services::user_view::UserView;
use castor_user::attributes::Attributes;

use crate::Saml;
use crate::application::Application;
use crate::name_id::Names;
use crate::request::Request;

/// What a service learns about a user.
pub(crate) struct Release<'a> {
    /// The names from which the format of the `NameID` selects.
    pub(crate) names: Names<'a>,
    /// Under the names that the definition gives them; [`Application::attributes`] makes the official ones.
    pub(crate) attributes: Attributes,
    /// Why each attribute is there or is not. Empty for most definitions that are not for a federation.
    pub(crate) decisions: Vec<Decision>,
}

impl Saml {
    /// What a service learns in the answer to `request`, or to one without special wishes.
    ///
    /// `None` if the user has no user name there.
    pub(crate) fn release<'a>(
        &'a self,
        config: &Config,
        application: &'a Application,
        user: UserView<'a>,
        request: Option<&Request>,
    ) -> Option<Release<'a>> {
        let registered = &application.registered;
        let mut names = self.names(
            config,
            &application.provider.entity_id,
            user.name().as_str(),
        );
        let needs_stored_name = registered.release.reads_provider();
        let provider = Provider {
            metadata: &application.provider,
            is_verified: application.is_verified,
            requested: application
                .provider
                .requested(request.and_then(|one| one.attribute_set)),
            requesters: request.map_or(&[], |one| &one.requesters),
            stored_name: needs_stored_name.then(|| names.known()).flatten(),
            settings: &config.saml,
        };
        let released = user.release_to(&provider)?;
        let is_opaque = application.terms.name_id.is_opaque;
        names.user = Some(released.user);
        // The user name would stand in for the missing attribute, and may be somebody else's value of it.
        if is_opaque && user.lacks_name_attribute() {
            names.user = None;
        }
        Some(Release {
            names,
            attributes: released.attributes,
            decisions: released.decisions,
        })
    }
}
