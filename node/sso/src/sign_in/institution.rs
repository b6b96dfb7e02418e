//! What SAML metadata says about the institution, to applications and to other providers alike.

use axum::body::Body;
use axum::response::Response;
use castor_saml::metadata::{
    Contact, ContactKind, IdentityProvider, Logo, Organization, SIRTFI, Texts,
};
use http::{HeaderValue, StatusCode, header};

use super::assets::{ASK_AGAIN, knows};
use super::request::RequestContext;
use castor_config::Config;
use castor_config::federation::{FederationContacts, Pages, Translated};
use castor_web::headers;

const MEDIA_TYPE: HeaderValue = HeaderValue::from_static("application/samlmetadata+xml");

impl RequestContext<'_> {
    /// Answers with metadata, unless the client has this text already.
    pub fn saml_metadata(&self, text: Vec<u8>) -> Response {
        let tag = format!("\"{}\"", blake3::hash(&text).to_hex());
        let mut response = Response::new(Body::empty());
        if knows(self.headers, &tag) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        } else {
            *response.body_mut() = Body::from(text);
        }
        let out = response.headers_mut();
        headers::of_asset(out, self.client.https);
        out.insert(header::CONTENT_TYPE, MEDIA_TYPE);
        out.insert(header::CACHE_CONTROL, ASK_AGAIN);
        if let Ok(tag) = HeaderValue::try_from(tag) {
            out.insert(header::ETAG, tag);
        }
        response
    }
}

/// What the settings say about the institution.
pub fn institution(config: &Config) -> IdentityProvider {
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
