//! A user as one service sees them. The protocols get this view, and never the attributes of a session.

use castor_oidc::claims::Names;
use castor_user::{LoginMethod, User, UserKey, UserName};

use super::RegisteredService;
use super::contexts::Context;
use super::oidc::{OPENID, PersonClaims};
use super::release::{Provider, Released};

/// Applies the release policy of a service to a user.
#[derive(Clone, Copy)]
pub struct UserView<'a> {
    service: &'a RegisteredService,
    user: &'a User,
    releases_attributes: bool,
}

impl<'a> UserView<'a> {
    /// The view of a service that the user may use.
    pub fn new(service: &'a RegisteredService, user: &'a User) -> Self {
        Self {
            service,
            user,
            releases_attributes: true,
        }
    }

    /// A view that releases only the user's name at the service. A logout needs it, also after access was withdrawn.
    pub fn name_only(service: &'a RegisteredService, user: &'a User) -> Self {
        Self {
            releases_attributes: false,
            ..Self::new(service, user)
        }
    }

    /// The user name at Castor, for the audit log and the user's own pages.
    pub fn name(self) -> &'a UserName {
        &self.user.name
    }

    /// The service.
    pub fn service(self) -> &'a RegisteredService {
        self.service
    }

    /// The first factor of the login.
    pub fn method(self) -> &'a LoginMethod {
        &self.user.login.method
    }

    /// Whether the login satisfies an authentication context.
    pub fn satisfies(self, context: &Context) -> bool {
        context.is_true_of(self.user)
    }

    /// What the CAS service at this URL learns; `None` if the user has no name there.
    pub fn release(self, url: &str) -> Option<Released> {
        self.service
            .release(self.user, url)
            .map(|released| self.limit(released))
    }

    /// The same for a SAML service provider.
    pub fn release_to(self, provider: &Provider<'_>) -> Option<Released> {
        self.service
            .release_to(self.user, provider)
            .map(|released| self.limit(released))
    }

    fn limit(self, mut released: Released) -> Released {
        if !self.releases_attributes {
            released.attributes.clear();
        }
        released
    }

    /// The same for an OIDC client. Of the `single` claims it gets those that one of its own scopes would bring.
    pub fn claims(
        self,
        scopes: &[String],
        single: &[String],
        names: &Names,
    ) -> Option<PersonClaims> {
        let mut released = self.service.tell(self.user, scopes, names)?;
        if !self.releases_attributes {
            released.claims.clear();
        } else if !single.is_empty() && scopes.iter().any(|scope| scope == OPENID) {
            let all = [scopes, &self.service.oidc.as_ref()?.scopes].concat();
            let all = self
                .service
                .tell(self.user, &all, names)?
                .claims
                .into_iter();
            released
                .claims
                .extend(all.filter(|(name, _)| single.contains(name)));
        }
        Some(released)
    }

    /// Whether the user lacks the attribute from which the service takes the user name.
    pub fn lacks_name_attribute(self) -> bool {
        self.service.username.lacks_source(self.user)
    }

    /// Whether a released name is one of the user's own values, in any case, and so no pseudonym.
    pub fn has_value(self, text: &str) -> bool {
        let text = UserKey::of(text);
        let mut values = self.user.attributes.iter().flat_map(|(_, values)| values);
        values.any(|value| UserKey::of(value) == text)
    }
}
