//! `/idp/metadata`: what applications have to know of the identity provider. Every node gives the same bytes.

use axum::Extension;
use axum::body::Body;
use axum::response::Response;
use castor_saml::binding::{POST, REDIRECT, SIMPLE_SIGN, SOAP};
use castor_saml::metadata::{
    Contact, ContactKind, Endpoint, IdentityProvider, Logo, Organization, SIRTFI, Texts,
};
use http::{HeaderValue, StatusCode, header};

use super::Saml;
use super::error::PLACEHOLDERS;
use super::issuer::Issuer;
use crate::sign_in::assets::{ASK_AGAIN, knows};
use crate::sign_in::request::HttpRequest;
use castor_config::Config;
use castor_config::federation::{FederationContacts, Pages, Translated};
use castor_web::headers;
use castor_web::pages::ErrorKind;
use castor_web::paths::{
    SAML_ECP, SAML_ERROR, SAML_POST_SLO, SAML_POST_SSO, SAML_REDIRECT_SLO, SAML_REDIRECT_SSO,
    SAML_SIMPLE_SIGN_SSO,
};

const MEDIA_TYPE: HeaderValue = HeaderValue::from_static("application/samlmetadata+xml");

/// The formats of names, the default first.
const NAME_ID_FORMATS: [&str; 4] = [
    "urn:oasis:names:tc:SAML:2.0:nameid-format:transient",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:unspecified",
];

/// Answers `GET /idp/metadata`.
pub(crate) async fn get(Extension(saml): Extension<Saml>, request: HttpRequest) -> Response {
    let context = request.context();
    let Some(text) = saml.metadata(&context.sso.config.load()) else {
        tracing::info!("no SAML metadata: set http.public_url, and run `castor saml keys init`");
        return context.error(ErrorKind::Missing);
    };
    let tag = format!("\"{}\"", blake3::hash(text.as_bytes()).to_hex());
    let mut response = Response::new(Body::empty());
    if knows(context.headers, &tag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = Body::from(text);
    }
    let out = response.headers_mut();
    headers::of_asset(out, context.client.https);
    out.insert(header::CONTENT_TYPE, MEDIA_TYPE);
    out.insert(header::CACHE_CONTROL, ASK_AGAIN);
    if let Ok(tag) = HeaderValue::try_from(tag) {
        out.insert(header::ETAG, tag);
    }
    response
}

impl Saml {
    /// The metadata of the identity provider; `None` while it has no address or no key.
    pub fn metadata(&self, config: &Config) -> Option<String> {
        let (issuer, keys) = (Issuer::of(config)?, self.inner.keys.load());
        keys.active()?;
        let endpoint = |binding: &str, path: &str| Endpoint {
            binding: binding.to_owned(),
            location: issuer.url(path),
            response_location: None,
        };
        let identity_provider = IdentityProvider {
            entity_id: issuer.entity_id.clone(),
            scopes: config.saml.scopes.clone(),
            error_url: Some(issuer.url(SAML_ERROR) + PLACEHOLDERS),
            signing: keys.published().cloned().collect(),
            logout_services: vec![
                endpoint(REDIRECT, SAML_REDIRECT_SLO),
                endpoint(POST, SAML_POST_SLO),
            ],
            name_id_formats: NAME_ID_FORMATS.map(str::to_owned).to_vec(),
            sign_on_services: vec![
                endpoint(REDIRECT, SAML_REDIRECT_SSO),
                endpoint(POST, SAML_POST_SSO),
                endpoint(SIMPLE_SIGN, SAML_SIMPLE_SIGN_SSO),
                endpoint(SOAP, SAML_ECP),
            ],
            ..institution(config)
        };
        Some(identity_provider.write())
    }
}

/// What the settings say about the institution.
fn institution(config: &Config) -> IdentityProvider {
    let own = &config.federation;
    let texts = |texts: &Option<Translated>| texts.as_ref().map(|texts| texts.0.clone());
    let title = || Texts::from([("en".to_owned(), config.web.title.clone())]);
    let display_names = texts(&own.name).unwrap_or_else(title);
    let languages: Vec<&str> = display_names.keys().map(String::as_str).collect();
    let pages = |pages: &Option<Pages>| Some(pages.as_ref()?.by_language(&languages));
    let named = texts(&own.organization.name).zip(pages(&own.organization.url));
    let logos = own.logos.iter().flat_map(|logos| &logos.0).map(|logo| {
        let (url, width, height) = (logo.url.clone(), logo.width, logo.height);
        (logo.language.clone(), Logo { url, width, height })
    });
    let sirtfi = SIRTFI.iter().take(own.sirtfi.into());
    IdentityProvider {
        descriptions: texts(&own.description).unwrap_or_default(),
        information_urls: pages(&own.information_url).unwrap_or_default(),
        privacy_urls: pages(&own.privacy_url).unwrap_or_default(),
        logos: logos.collect(),
        categories: own.categories.iter().map(|uri| uri.0.clone()).collect(),
        certifications: sirtfi.map(|uri| (*uri).to_owned()).collect(),
        organization: named.map(|(names, urls)| Organization {
            display_names: texts(&own.organization.display_name)
                .unwrap_or_else(|| display_names.clone()),
            names,
            urls,
        }),
        contacts: contacts(&own.contacts),
        display_names,
        ..IdentityProvider::default()
    }
}

fn contacts(contacts: &FederationContacts) -> Vec<Contact> {
    let all = [
        (ContactKind::Technical, &contacts.technical),
        (ContactKind::Support, &contacts.support),
        (ContactKind::Administrative, &contacts.administrative),
        (ContactKind::Security, &contacts.security),
    ];
    let set = all.into_iter().filter_map(|(kind, contact)| {
        let contact = contact.clone()?;
        let (name, email) = (contact.name, contact.email);
        Some(Contact { kind, name, email })
    });
    set.collect()
}
