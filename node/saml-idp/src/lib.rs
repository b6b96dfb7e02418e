//! The SAML 2 identity provider: services that speak SAML log in at the same pages as those that speak CAS.
//!
//! | path | file |
//! |---|---|
//! | `/idp/metadata`, `/idp/shibboleth` | `metadata` |
//! | `/idp/error` | `error` |
//! | `/idp/profile/SAML2/…/SSO` | `single_sign_on` |
//! | `/idp/profile/SAML2/…/SLO` | `single_logout` |
//! | `/idp/profile/SAML2/SOAP/ECP` | `ecp`: a login without a browser |
//!
//! A request for a login is [checked](checks) once and sealed into a token (`request`). The login page carries the token as its
//! `service`, so any node can go on, and `answer` writes the response in the end. Nothing is stored between the two.
//!
//! Users can be told first what a service learns (`attribute_notice`), and what it says about itself (`recipient`).
//!
//! `contexts` compares the ways of logging in that a service accepts with what a user did.
//!
//! `keys` has the keys that sign, [`castor_metadata`] the metadata of the services, `release` what they learn,
//! `name_id` and `attributes` how that is written, `notices` how they are told of a logout, `front_channel` what the browser brings them then.

mod attribute_notice;
mod attributes;
mod checks;
mod contexts;
mod display;
mod dry_run;
mod ecp;
mod error;
mod front_channel;
mod issuer;
mod keys;
mod logout_requests;
mod metadata;
mod name_id;
mod release;
mod request;
mod response;
mod single_logout;
mod single_sign_on;
mod sp;

use std::sync::Arc;

use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use jiff::Timestamp;
use zeroize::Zeroizing;

use castor_api::saml::SamlReport;
use castor_config::Config;
use castor_metadata::MetadataResolver;
use castor_services::ServiceRegistry;
use castor_sso::sign_in::Sso;
use castor_web::paths::{
    SAML_ECP, SAML_ERROR, SAML_METADATA, SAML_POST_SLO, SAML_POST_SSO, SAML_REDIRECT_SLO,
    SAML_REDIRECT_SSO, SAML_SHIBBOLETH, SAML_SIMPLE_SIGN_SSO, SAML_UNSOLICITED,
};
use issuer::SamlIssuer;
use keys::SamlKeys;

/// The identity provider; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SamlIdp {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    keys: SamlKeys,
    providers: MetadataResolver,
}

/// What an operator should look at.
#[derive(Clone, Debug)]
pub struct SamlHealth {
    /// A line for each service or source that cannot be used.
    pub problems: Option<String>,
    /// When the certificate of the key that signs ends.
    pub certificate_expires_at: Option<Timestamp>,
    /// When the first metadata ends.
    pub metadata_expires_at: Option<Timestamp>,
    /// When the publisher that has not answered for longest did so.
    pub oldest_metadata_fetch: Option<Timestamp>,
    /// How many servers gave no metadata, or none that can be accepted, when this node tried last.
    pub failing_sources: usize,
}

impl SamlIdp {
    /// An identity provider for the services of this metadata.
    pub fn new(providers: MetadataResolver) -> Self {
        Self {
            inner: Arc::new(Inner {
                providers,
                ..Inner::default()
            }),
        }
    }

    /// Its endpoints, below the prefix and at the root of the host, where a Shibboleth identity provider has them.
    pub fn router(&self, sso: &Arc<Sso>) -> Router {
        let routes: [(&str, MethodRouter<Arc<Sso>>); 10] = [
            (SAML_METADATA, get(metadata::get)),
            (SAML_SHIBBOLETH, get(metadata::get)),
            (SAML_ERROR, get(error::get)),
            (SAML_REDIRECT_SSO, get(single_sign_on::redirect)),
            (SAML_POST_SSO, post(single_sign_on::post)),
            (
                SAML_SIMPLE_SIGN_SSO,
                get(single_sign_on::redirect).post(single_sign_on::post),
            ),
            (SAML_ECP, post(ecp::post)),
            (SAML_UNSOLICITED, get(single_sign_on::unsolicited)),
            (SAML_REDIRECT_SLO, get(single_logout::redirect)),
            (SAML_POST_SLO, post(single_logout::post)),
        ];
        let prefix = sso.prefix();
        let mut router = Router::new();
        for (path, endpoint) in routes {
            if !prefix.is_empty() {
                router = router.route(&format!("{prefix}{path}"), endpoint.clone());
            }
            router = router.route(path, endpoint);
        }
        let router = router.layer(Extension(self.clone()));
        router.with_state(Arc::clone(sso))
    }

    /// The services that this node knows, for operators.
    pub fn report(&self, config: &Config, now: Timestamp) -> SamlReport {
        let issuer = SamlIssuer::from_config(config);
        let mut applications = self.inner.providers.report(now);
        applications.extend(self.inner.providers.failures());
        SamlReport {
            entity_id: issuer.map(|issuer| issuer.entity_id),
            applications,
            ..SamlReport::default()
        }
    }

    /// What an operator should look at.
    pub fn health(&self, now: Timestamp) -> SamlHealth {
        let problems = self.inner.providers.problems(now);
        SamlHealth {
            problems: (!problems.is_empty()).then(|| problems.join("\n")),
            certificate_expires_at: self.inner.keys.load().expires_at(),
            metadata_expires_at: self.inner.providers.earliest_expiry(),
            oldest_metadata_fetch: self.inner.providers.oldest_fetch(),
            failing_sources: self.inner.providers.failures().len(),
        }
    }

    /// Puts these keys in force. Blocking.
    pub fn set_keys(&self, keys: &[Zeroizing<String>]) {
        self.inner.keys.replace(keys);
    }

    /// Puts the metadata in force as it is now. Blocking.
    pub fn refresh(&self, services: &ServiceRegistry, now: Timestamp) {
        self.inner.providers.refresh(services, now);
    }

    /// Fetches again what is due, as far as it is the turn of this node.
    pub async fn fetch_due(&self, services: &ServiceRegistry, now: Timestamp) {
        self.inner.providers.fetch_due(services, now).await;
    }
}
