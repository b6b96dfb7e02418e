//! The SAML 2 identity provider. It shares its login pages with the other protocols.
//!
//! | path | module |
//! |---|---|
//! | `/idp/metadata`, `/idp/shibboleth` | `metadata` |
//! | `/idp/error` | `error` |
//! | `/idp/profile/SAML2/…/SSO` | `single_sign_on` |
//! | `/idp/profile/SAML2/…/SLO` | `single_logout` |
//! | `/idp/profile/SAML2/SOAP/ECP` | `ecp`: login without a browser |
//!
//! An authentication request is [validated](checks) once and sealed into a token (`request`). The
//! login page carries the token as its `service` parameter, so nothing is stored and any node can
//! continue the login. After the login, `response` writes the SAML response.
//!
//! Before that, the user may be shown the attributes to be released (`attribute_notice`) and a
//! description of the SP (`display`).
//!
//! `contexts` matches the requested authentication contexts against the login.
//!
//! `keys` holds the signing keys, and [`castor_metadata`] the metadata of the SPs. `release`
//! selects the data for an SP, which `name_id` and `attributes` encode. `logout_requests` and
//! `front_channel` notify SPs of a logout.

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
use castor_util::panics::PanicRelay;
use castor_web::paths::{
    SAML_ECP, SAML_ERROR, SAML_METADATA, SAML_POST_SLO, SAML_POST_SSO, SAML_REDIRECT_SLO,
    SAML_REDIRECT_SSO, SAML_SHIBBOLETH, SAML_SIMPLE_SIGN_SSO, SAML_UNSOLICITED,
};
use issuer::SamlIssuer;
use keys::SamlKeys;

/// The identity provider's state. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct SamlIdp {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    keys: SamlKeys,
    resolver: MetadataResolver,
}

/// The state of the keys and the metadata, for monitoring.
#[derive(Clone, Debug)]
pub struct SamlHealth {
    /// One line for each unusable SP or metadata source.
    pub problems: Option<String>,
    /// When the signing certificate expires.
    pub certificate_expires_at: Option<Timestamp>,
    /// The earliest expiry of any metadata.
    pub metadata_expires_at: Option<Timestamp>,
    /// The last successful fetch from the source that was refreshed least recently.
    pub oldest_metadata_fetch: Option<Timestamp>,
    /// The number of servers from which this node's last fetch got no acceptable metadata.
    pub failing_sources: usize,
}

impl SamlIdp {
    /// Creates an identity provider that looks up SPs with `resolver`.
    pub fn new(resolver: MetadataResolver) -> Self {
        Self {
            inner: Arc::new(Inner {
                keys: SamlKeys::default(),
                resolver,
            }),
        }
    }

    /// Builds the routes, both below the path prefix and at the root of the host, where a
    /// Shibboleth IdP has them.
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

    /// Lists the SPs that this node knows, for operators.
    pub fn report(&self, config: &Config, now: Timestamp) -> SamlReport {
        let issuer = SamlIssuer::from_config(config);
        let mut applications = self.inner.resolver.report(now);
        applications.extend(self.inner.resolver.failures());
        SamlReport {
            entity_id: issuer.map(|issuer| issuer.entity_id),
            applications,
            ..SamlReport::default()
        }
    }

    /// Returns the state of the keys and the metadata.
    pub fn health(&self, now: Timestamp) -> SamlHealth {
        let problems = self.inner.resolver.problems(now);
        SamlHealth {
            problems: (!problems.is_empty()).then(|| problems.join("\n")),
            certificate_expires_at: self.inner.keys.load().expires_at(),
            metadata_expires_at: self.inner.resolver.earliest_expiry(),
            oldest_metadata_fetch: self.inner.resolver.oldest_fetch(),
            failing_sources: self.inner.resolver.failures().len(),
        }
    }

    /// Replaces the signing keys. Blocking.
    pub fn set_keys(&self, keys: &[Zeroizing<String>]) {
        self.inner.keys.replace(keys);
    }

    /// Reloads the metadata. Blocking.
    pub fn refresh(&self, services: &ServiceRegistry, now: Timestamp) {
        self.inner.resolver.refresh(services, now);
    }

    /// Fetches the metadata that is due, if it is this node's turn.
    pub async fn fetch_due(&self, services: &ServiceRegistry, now: Timestamp) {
        self.inner.resolver.fetch_due(services, now).await;
    }

    /// Returns the relay for the panics of metadata downloads.
    pub fn download_panics(&self) -> &PanicRelay {
        self.inner.resolver.download_panics()
    }
}
