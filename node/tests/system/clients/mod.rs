//! Tests unmodified third-party CAS clients against three nodes behind nginx.
//!
//! Each file tests one client, or two that share a process. With the settings in the manual, a
//! service must log users in, receive their attributes, and accept the logout request.

mod authen_cas_client;
mod django_cas_ng;
mod http_cas_client;
mod java;
mod manual;
pub(crate) mod mod_auth_cas;
mod passport_cas;
pub(crate) mod phpcas;
mod python_cas;
mod saml;

/// A definition for services on this machine, which may proxy with a callback on `localhost`.
pub(crate) const PROXY_DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 78,
    "name": "Proxies", "serviceId": "^http://127\\.0\\.0\\.1:\\d+/.*", "evaluationOrder": 0,
    "attributeReleasePolicy": {
      "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
      "allowedAttributes": ["java.util.ArrayList", ["mail", "memberOf"]]},
    "proxyPolicy": {
      "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
      "pattern": "^https://localhost:\\d+/pgt.*$"}}"#;
