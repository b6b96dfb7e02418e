//! Describes the institution in SAML metadata, both for SPs and for external IdPs.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};

use super::assets::{CACHE_REVALIDATE, matches_etag};
use super::request::RequestContext;
use castor_config::Config;
use castor_config::federation::{FederationContacts, LocalizedUrl, TextByLanguage};
use castor_saml::metadata::{
    ContactKind, ContactPerson, LocalIdpMetadata, LocalizedStrings, Logo, Organization, SIRTFI,
};
use castor_web::headers;

const MEDIA_TYPE: HeaderValue = HeaderValue::from_static("application/samlmetadata+xml");

/// Responds with the metadata, or with 304 if the client's copy is current.
pub fn saml_metadata(context: &RequestContext<'_>, xml: Vec<u8>) -> Response {
    let etag = format!("\"{}\"", blake3::hash(&xml).to_hex());
    let mut response = Response::new(Body::empty());
    if matches_etag(context.headers, &etag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = Body::from(xml);
    }
    let response_headers = response.headers_mut();
    headers::add_asset_headers(response_headers, context.client.https);
    response_headers.insert(header::CONTENT_TYPE, MEDIA_TYPE);
    response_headers.insert(header::CACHE_CONTROL, CACHE_REVALIDATE);
    if let Ok(etag) = HeaderValue::try_from(etag) {
        response_headers.insert(header::ETAG, etag);
    }
    response
}

/// Builds the institution's part of the metadata from the configuration.
pub fn institution_metadata(config: &Config) -> LocalIdpMetadata {
    let federation = &config.federation;
    let texts = |texts: &Option<TextByLanguage>| texts.as_ref().map(|texts| texts.0.clone());
    let title = || LocalizedStrings::from([("en".to_owned(), config.web.title.clone())]);
    let display_names = texts(&federation.name).unwrap_or_else(title);
    let languages: Vec<&str> = display_names.keys().map(String::as_str).collect();
    let localized_urls = |localized_urls: &Option<LocalizedUrl>| {
        Some(localized_urls.as_ref()?.by_language(&languages))
    };
    let name_and_url =
        texts(&federation.organization.name).zip(localized_urls(&federation.organization.url));
    let logos = federation
        .logos
        .iter()
        .flat_map(|logos| &logos.0)
        .map(|logo| {
            let (url, width, height) = (logo.url.clone(), logo.width, logo.height);
            (logo.language.clone(), Logo { url, width, height })
        });
    let sirtfi = SIRTFI.iter().take(federation.sirtfi.into());
    LocalIdpMetadata {
        descriptions: texts(&federation.description).unwrap_or_default(),
        information_urls: localized_urls(&federation.information_url).unwrap_or_default(),
        privacy_urls: localized_urls(&federation.privacy_url).unwrap_or_default(),
        logos: logos.collect(),
        categories: federation
            .categories
            .iter()
            .map(|uri| uri.0.clone())
            .collect(),
        certifications: sirtfi.map(|uri| (*uri).to_owned()).collect(),
        organization: name_and_url.map(|(names, urls)| Organization {
            display_names: texts(&federation.organization.display_name)
                .unwrap_or_else(|| display_names.clone()),
            names,
            urls,
        }),
        contacts: contacts(&federation.contacts),
        display_names,
        ..LocalIdpMetadata::default()
    }
}

fn contacts(contacts: &FederationContacts) -> Vec<ContactPerson> {
    let all = [
        (ContactKind::Technical, &contacts.technical),
        (ContactKind::Support, &contacts.support),
        (ContactKind::Administrative, &contacts.administrative),
        (ContactKind::Security, &contacts.security),
    ];
    let configured = all.into_iter().filter_map(|(kind, contact)| {
        let contact = contact.clone()?;
        let (name, email) = (contact.name, contact.email);
        Some(ContactPerson { kind, name, email })
    });
    configured.collect()
}
