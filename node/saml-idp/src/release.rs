//! What a service learns about a user. Responses, notices, requests to log out and the trials of operators ask here.

use castor_api::decisions::ReleaseDecision;
use castor_config::Config;
use castor_services::release::RequestingSp;
use castor_services::user_view::UserView;
use castor_user::attributes::Attributes;

use crate::SamlIdp;
use crate::name_id::NameIdCandidates;
use crate::request::PendingAuthnRequest;
use crate::sp::SamlSp;

/// What a service learns about a user.
pub(crate) struct SpRelease<'a> {
    /// The names from which the format of the `NameID` selects.
    pub(crate) names: NameIdCandidates<'a>,
    /// Under the names that the definition gives them; [`SamlSp::encode_attributes`] makes the official ones.
    pub(crate) attributes: Attributes,
    /// Why each attribute is there or is not. Empty for most definitions that are not for a federation.
    pub(crate) decisions: Vec<ReleaseDecision>,
}

impl SamlIdp {
    /// What a service learns in the answer to `request`, or to one without special wishes.
    ///
    /// `None` if the user has no user name there.
    pub(crate) fn release<'a>(
        &'a self,
        config: &Config,
        sp: &'a SamlSp,
        user: UserView<'a>,
        request: Option<&PendingAuthnRequest>,
    ) -> Option<SpRelease<'a>> {
        let service = &sp.service;
        let mut names =
            self.name_id_candidates(config, &sp.metadata.entity_id, user.name().as_str());
        let needs_stored_name = service.release.depends_on_sp();
        let provider = RequestingSp {
            metadata: &sp.metadata,
            is_verified: sp.is_verified,
            requested: sp
                .metadata
                .requested_attributes_for(request.and_then(|request| request.attribute_set)),
            requesters: request.map_or(&[], |request| &request.requesters),
            stored_name: needs_stored_name.then(|| names.imported_id()).flatten(),
            settings: &config.saml,
        };
        let released = user.release_to_sp(&provider)?;
        let is_opaque = sp.settings.name_id.is_opaque;
        names.username = Some(released.user);
        // The user name would stand in for the missing attribute, and may be somebody else's value of it.
        if is_opaque && user.lacks_name_attribute() {
            names.username = None;
        }
        Some(SpRelease {
            names,
            attributes: released.attributes,
            decisions: released.decisions,
        })
    }
}
