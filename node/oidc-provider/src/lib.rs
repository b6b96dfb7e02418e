//! The OpenID Connect provider and OAuth 2 server: clients that speak them log in at the same pages as all others.
//!
//! | path below the prefix | file |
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
//! An authorization request is checked once and sealed into a text (`request`), which the login page carries as its `service`, so
//! any node can go on. The authorization `code` is a service ticket, sealed together with what the client asked for. So it is
//! used once like every ticket, and is good for nothing at `/serviceValidate`. Access and refresh tokens are sealed, too
//! (`sealed`): any node opens them, and [`castor_sso::gate`] decides what they are worth.
//!
//! `client_credentials` has the tokens that clients get for themselves. `client` finds out which client sends a
//! request, `claims` and `single_claims` say what it learns, `disclosure` what users are asked about that, and `keys` has the
//! keys that sign.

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
mod request;
mod sealed;
mod token;
mod userinfo;

use std::sync::Arc;

use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use zeroize::Zeroizing;

use castor_sso::sign_in::Sso;
use castor_web::paths::{
    OIDC_AUTHORIZE, OIDC_DEVICE, OIDC_DEVICE_AUTHORIZATION, OIDC_DISCOVERY, OIDC_INTROSPECT,
    OIDC_JWKS, OIDC_LOGOUT, OIDC_REVOKE, OIDC_TOKEN, OIDC_USERINFO,
};
use device::DeviceFlow;
use device_authorization::PollLimiter;
pub use issuer::OidcIssuer;
use keys::TokenSigningKeys;

/// The provider; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct OidcServer {
    keys: Arc<TokenSigningKeys>,
    polls: Arc<PollLimiter>,
}

impl OidcServer {
    /// Lets OIDC and OAuth 2 clients use the login page.
    pub fn register(&self, sso: Sso) -> Sso {
        sso.with_protocol(self.clone()).with_protocol(DeviceFlow)
    }

    /// Puts these keys in force.
    pub fn set_keys(&self, keys: &[Zeroizing<String>]) {
        self.keys.replace(keys);
    }

    /// Its endpoints, below the prefix, in all spellings that clients of Apereo CAS have in their settings.
    pub fn router(&self, sso: &Arc<Sso>) -> Router {
        let routes: [(&[&str], MethodRouter<Arc<Sso>>); 10] = [
            (&OIDC_DISCOVERY, get(discovery::get)),
            (&OIDC_JWKS, get(discovery::jwks)),
            (&OIDC_AUTHORIZE, get(authorize::get).post(authorize::post)),
            (&OIDC_TOKEN, post(token::post)),
            (&OIDC_USERINFO, get(userinfo::get).post(userinfo::post)),
            (&OIDC_INTROSPECT, post(introspect::post)),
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
                let endpoint = match pages.iter().any(|page| page.contains(path)) {
                    true => endpoint.clone(),
                    false => endpoint.clone().options(client::preflight),
                };
                router = router.route(&format!("{}{path}", sso.prefix()), endpoint);
            }
        }
        let router = router.layer(Extension(self.clone()));
        router.with_state(Arc::clone(sso))
    }
}
