//! One service's view of a user. Protocol handlers get this view instead of the session's
//! attributes.

use castor_oidc::claims::ClaimMapping;
use castor_user::{LoginMethod, User, UserKey, UserName};

use super::RegisteredService;
use super::authn_context::AuthnContext;
use super::oidc::{OPENID, UserClaims};
use super::release::{ReleasedAttributes, RequestingSp};

/// Applies the release policy of a service to a user.
#[derive(Clone, Copy)]
pub struct UserView<'a> {
    service: &'a RegisteredService,
    user: &'a User,
    releases_attributes: bool,
}

impl<'a> UserView<'a> {
    /// Creates the view for a service that the user may access.
    pub fn new(service: &'a RegisteredService, user: &'a User) -> Self {
        Self {
            service,
            user,
            releases_attributes: true,
        }
    }

    /// Creates a view that releases only the user name. Logout needs the name even after access has
    /// been withdrawn.
    pub fn name_only(service: &'a RegisteredService, user: &'a User) -> Self {
        Self {
            releases_attributes: false,
            ..Self::new(service, user)
        }
    }

    /// Returns the user's name at Castor, for the audit log and the account pages.
    pub fn name(self) -> &'a UserName {
        &self.user.name
    }

    /// Returns the service.
    pub fn service(self) -> &'a RegisteredService {
        self.service
    }

    /// Returns the first factor of the login.
    pub fn method(self) -> &'a LoginMethod {
        &self.user.login.method
    }

    /// Returns whether the login satisfies an authentication context.
    pub fn satisfies(self, context: &AuthnContext) -> bool {
        context.is_satisfied_by(self.user)
    }

    /// Returns what the CAS service at `url` receives, or `None` if the user has no name there.
    pub fn release(self, url: &str) -> Option<ReleasedAttributes> {
        self.service
            .release(self.user, url)
            .map(|released| self.restrict(released))
    }

    /// Like `release`, for a SAML SP.
    pub fn release_to_sp(self, provider: &RequestingSp<'_>) -> Option<ReleasedAttributes> {
        self.service
            .release_to_sp(self.user, provider)
            .map(|released| self.restrict(released))
    }

    fn restrict(self, mut released: ReleasedAttributes) -> ReleasedAttributes {
        if !self.releases_attributes {
            released.attributes.clear();
        }
        released
    }

    /// Like `release`, for an OIDC client. An individually requested claim is released if one of
    /// the client's scopes includes it.
    pub fn claims(
        self,
        scopes: &[String],
        requested_claims: &[String],
        mapping: &ClaimMapping,
    ) -> Option<UserClaims> {
        let mut released = self.service.release_claims(self.user, scopes, mapping)?;
        if !self.releases_attributes {
            released.claims.clear();
        } else if !requested_claims.is_empty() && scopes.iter().any(|scope| scope == OPENID) {
            let permitted = [scopes, &self.service.oidc.as_ref()?.scopes].concat();
            let permitted = self
                .service
                .release_claims(self.user, &permitted, mapping)?
                .claims
                .into_iter();
            released
                .claims
                .extend(permitted.filter(|(name, _)| requested_claims.contains(name)));
        }
        Some(released)
    }

    /// Returns whether the user lacks the attribute from which the user name is derived.
    pub fn lacks_name_attribute(self) -> bool {
        self.service.username.lacks_source(self.user)
    }

    /// Returns whether `text` equals one of the user's attribute values, ignoring case, and so is
    /// not a pseudonym.
    pub fn has_value(self, text: &str) -> bool {
        let text = UserKey::new(text);
        let mut values = self.user.attributes.iter().flat_map(|(_, values)| values);
        values.any(|value| UserKey::new(value) == text)
    }
}
