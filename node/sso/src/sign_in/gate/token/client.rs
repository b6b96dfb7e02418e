//! What the current definition of an OAuth client allows.

use std::sync::Arc;

use castor_services::RegisteredService;
use castor_services::oidc::{AllowedGrant as GrantType, OidcClientSettings};

use super::TokenOrigin;
use crate::sign_in::gate::Denial;
use crate::sign_in::request::RequestContext;

/// An OAuth client whose current definition is enabled and has not expired.
#[derive(Clone, Debug)]
pub struct ActiveClient {
    service: Arc<RegisteredService>,
    settings: Arc<OidcClientSettings>,
}

impl ActiveClient {
    /// Checks that a service is an active OAuth client.
    ///
    /// # Errors
    /// Returns [`Denial::ServiceClosed`] if it is not. Every endpoint must then refuse the client.
    pub fn new(
        context: &RequestContext<'_>,
        service: Arc<RegisteredService>,
    ) -> Result<Self, Denial> {
        let settings = service
            .oidc
            .clone()
            .filter(|_| service.is_active(context.sso.tickets.wall_now()));
        Ok(Self {
            settings: settings.ok_or(Denial::ServiceClosed)?,
            service,
        })
    }

    /// Returns the service definition.
    pub fn service(&self) -> &Arc<RegisteredService> {
        &self.service
    }

    /// Returns the OAuth settings of the definition.
    pub fn settings(&self) -> &OidcClientSettings {
        &self.settings
    }

    /// Returns the `client_id`.
    pub fn id(&self) -> &str {
        &self.settings.client_id
    }

    /// Checks that the client may use a grant type with this request.
    ///
    /// # Errors
    /// Fails if the definition does not allow the grant type or the request.
    pub fn check_grant_type(
        &self,
        context: &RequestContext<'_>,
        grant_type: GrantType,
    ) -> Result<(), Denial> {
        if !self.settings.grants.contains(&grant_type) {
            return Err(Denial::NotPermitted(match grant_type {
                GrantType::AuthorizationCode => {
                    "supportedGrantTypes of its definition does not include authorization_code"
                }
                GrantType::RefreshToken => "its definition no longer allows refresh tokens",
                GrantType::ClientCredentials => {
                    "supportedGrantTypes of its definition does not include client_credentials, \
                     or it has no secret"
                }
                GrantType::DeviceCode => {
                    "supportedGrantTypes of its definition does not include device_code"
                }
            }));
        }
        if self.service.allows_request(&context.access_request()) {
            Ok(())
        } else {
            Err(Denial::ServiceClosed)
        }
    }

    pub(super) fn refresh_token_lifetime_ms(&self, context: &RequestContext<'_>) -> u64 {
        let default = context
            .sso
            .config
            .load()
            .oidc
            .refresh_token_life
            .as_millis();
        self.settings
            .token_lifetimes
            .refresh
            .map_or(default, |seconds| u64::from(seconds) * 1000)
    }

    pub(super) fn check_generation(
        &self,
        context: &RequestContext<'_>,
        origin: TokenOrigin,
    ) -> Result<(), Denial> {
        let has_ended = context
            .sso
            .services
            .generations
            .has_ended(origin.service, origin.issued_at);
        if has_ended || origin.service != self.service.id {
            Err(Denial::GenerationEnded)
        } else {
            Ok(())
        }
    }
}
