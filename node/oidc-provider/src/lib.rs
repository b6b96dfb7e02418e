//! The OpenID Connect provider and OAuth 2 authorization server. It shares its login pages with the
//! other protocols.
//!
//! | path below the prefix | module |
//! |---|---|
//! | `/oidc/.well-known/…`, `/oidc/jwks` | `discovery` |
//! | `/oidc/oidcAuthorize` | `authorize` |
//! | `/oidc/oidcAccessToken` | `token` |
//! | `/oidc/oidcProfile` | `userinfo` |
//! | `/oidc/introspect`, `/oidc/revoke` | `introspect` |
//! | `/oidc/oidcLogout` | `logout` |
//! | `/oidc/deviceAuthorization` | `device_authorization` |
//! | `/oauth2.0/device` | `device` |
//!
//! An authorization request is validated once and then sealed (`request`). The login page carries
//! it as its `service` parameter, so any node can continue the login. An authorization `code` is a
//! service ticket, sealed together with the request's parameters. Like any ticket it can be used
//! once, but `/serviceValidate` does not accept it. Access and refresh tokens are also `sealed`:
//! any node can decrypt them, and [`castor_sso::gate`] decides whether they are still valid.
//!
//! `parameters` reads the requests of clients, `client` authenticates them, and `client_credentials`
//! issues tokens without a user. `claims` and `individual_claims` select the claims to release, and
//! `disclosure` describes them for the consent page. `keys` holds the signing keys.

mod authorize;
mod bearer;
mod claims;
mod client;
mod client_credentials;
mod code;
mod device;
mod device_authorization;
mod disclosure;
mod discovery;
mod individual_claims;
mod introspect;
mod issuer;
mod keys;
mod logout;
mod parameters;
mod request;
mod sealed;
mod token;
mod userinfo;

use std::sync::Arc;

use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use zeroize::Zeroizing;

use castor_sso::sign_in::Sso;
use castor_sso::sign_in::target::ProtocolAdapter;
use castor_web::paths::{
    OIDC_AUTHORIZE, OIDC_DEVICE, OIDC_DEVICE_AUTHORIZATION, OIDC_DISCOVERY, OIDC_INTROSPECT,
    OIDC_JWKS, OIDC_LOGOUT, OIDC_REVOKE, OIDC_TOKEN, OIDC_USERINFO,
};
use device::DeviceFlow;
use device_authorization::PollLimiter;
pub use issuer::OidcIssuer;
use keys::TokenSigningKeys;

/// The provider's state. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct OidcServer {
    keys: Arc<TokenSigningKeys>,
    poll_limiter: Arc<PollLimiter>,
}

impl OidcServer {
    /// Returns the adapters through which the authorization code flow and the device flow use the
    /// login page.
    pub fn adapters(&self) -> [Box<dyn ProtocolAdapter>; 2] {
        [Box::new(self.clone()), Box::new(DeviceFlow)]
    }

    /// Replaces the signing keys.
    pub fn set_keys(&self, keys: &[Zeroizing<String>]) {
        self.keys.replace(keys);
    }

    /// Builds the routes below the path prefix, including the aliases that clients of Apereo CAS
    /// use.
    pub fn router(&self, sso: &Arc<Sso>) -> Router {
        let routes: [(&[&str], MethodRouter<Arc<Sso>>); 10] = [
            (&OIDC_DISCOVERY, get(discovery::get)),
            (&OIDC_JWKS, get(discovery::jwks)),
            (&OIDC_AUTHORIZE, get(authorize::get).post(authorize::post)),
            (&OIDC_TOKEN, post(token::handle).get(token::handle)),
            (&OIDC_USERINFO, get(userinfo::handle).post(userinfo::handle)),
            (
                &OIDC_INTROSPECT,
                post(introspect::handle).get(introspect::handle),
            ),
            (&OIDC_REVOKE, post(introspect::revoke)),
            (
                &OIDC_LOGOUT,
                get(logout::end_session).post(logout::end_session),
            ),
            (&OIDC_DEVICE_AUTHORIZATION, post(device_authorization::post)),
            (&OIDC_DEVICE, get(device::get).post(device::post)),
        ];
        let mut router = Router::new();
        for (paths, endpoint) in routes {
            for path in paths {
                let pages = [OIDC_AUTHORIZE.as_slice(), &OIDC_LOGOUT, &OIDC_DEVICE];
                let endpoint = if pages.iter().any(|page| page.contains(path)) {
                    endpoint.clone()
                } else {
                    endpoint.clone().options(client::preflight)
                };
                router = router.route(&format!("{}{path}", sso.prefix()), endpoint);
            }
        }
        let router = router.layer(Extension(self.clone()));
        router.with_state(Arc::clone(sso))
    }
}
