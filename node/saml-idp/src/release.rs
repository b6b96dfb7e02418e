//! Selects the user data that is released to an SP. Responses, attribute notices, logout requests
//! and dry runs all use this module.

use castor_api::decisions::ReleaseDecision;
use castor_config::Config;
use castor_services::release::RequestingSp;
use castor_services::user_view::UserView;
use castor_user::attributes::Attributes;

use crate::SamlIdp;
use crate::name_id::NameIdCandidates;
use crate::request::PendingAuthnRequest;
use crate::sp::SamlSp;

/// The user data that an SP receives.
pub(crate) struct SpRelease<'a> {
    pub(crate) names: NameIdCandidates<'a>,
    /// Named as in the service definition. [`SamlSp::encode_attributes`] maps them to standard
    /// names.
    pub(crate) attributes: Attributes,
    /// Why each attribute is released or withheld. Empty for most definitions that are not for a
    /// federation.
    pub(crate) decisions: Vec<ReleaseDecision>,
}

impl SamlIdp {
    /// Evaluates the release policy for `request`, or for a default request.
    ///
    /// Returns `None` if the user has no user name for this SP.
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
        let requesting_sp = RequestingSp {
            metadata: &sp.metadata,
            is_verified: sp.is_verified,
            requested: sp
                .metadata
                .requested_attributes_for(request.and_then(|request| request.attribute_set)),
            requesters: request.map_or(&[], |request| &request.requesters),
            stored_name: needs_stored_name.then(|| names.imported_id()).flatten(),
            settings: &config.saml,
        };
        let released = user.release_to_sp(&requesting_sp)?;
        let is_opaque = sp.settings.name_id.is_opaque;
        names.username = Some(released.user);
        // Do not fall back to the user name, which could equal another user's value of the missing
        // attribute.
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
