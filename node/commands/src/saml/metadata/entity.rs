//! Accessors for IdP metadata, used for both Castor's own document and a federation's copy.

use anyhow::Context as _;
use castor_saml::metadata::{ENTITY_ATTRIBUTES, METADATA, REFEDS, SCOPE, SECURITY_CONTACT, UI};
use castor_saml::namespace::{ASSERTION, SIGNATURE};
use castor_saml::xml::{self, Element, XmlLimits};

const ROLE: &str = "IDPSSODescriptor";

/// An `EntityDescriptor` with the role of an identity provider.
pub(super) struct IdpEntity(Element);

pub(super) struct IdpEndpoint<'a> {
    /// The name of its element, such as `SingleSignOnService`.
    pub(super) service: &'a str,
    pub(super) binding: &'a str,
    pub(super) location: &'a str,
}

impl IdpEntity {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let root = xml::parse(text.as_bytes(), &XmlLimits::METADATA);
        let entity = Self(root?);
        let has_role = entity.roles().next().is_some();
        has_role
            .then_some(entity)
            .with_context(|| format!("it has no {ROLE}"))
    }

    pub(super) fn id(&self) -> &str {
        self.0.trimmed_attribute("entityID").unwrap_or_default()
    }

    pub(super) fn error_url(&self) -> Option<&str> {
        self.roles().find_map(|role| role.attribute("errorURL"))
    }

    pub(super) fn has_valid_until(&self) -> bool {
        let mut parts = self.roles().chain([&self.0]);
        parts.any(|part| part.attribute("validUntil").is_some())
    }

    pub(super) fn scopes(&self) -> Vec<&Element> {
        let extensions = self.extensions();
        extensions
            .flat_map(|extension| extension.children(SCOPE, "Scope"))
            .collect()
    }

    /// Returns the children of `mdui:UIInfo` with this name.
    pub(super) fn ui_info(&self, name: &'static str) -> Vec<&Element> {
        let infos = self
            .extensions()
            .flat_map(|extension| extension.children(UI, "UIInfo"));
        infos.flat_map(|info| info.children(UI, name)).collect()
    }

    /// Returns the children of `Organization` with this name.
    pub(super) fn organization(&self, name: &'static str) -> Vec<&Element> {
        let elements = self.0.children(METADATA, "Organization");
        elements
            .flat_map(|element| element.children(METADATA, name))
            .collect()
    }

    /// Returns the contacts of a type, including the REFEDS type `security`.
    pub(super) fn contacts(&self, kind: &str) -> Vec<&Element> {
        let has_type = |contact: &&Element| match contact.attribute("contactType") {
            Some("other") => {
                let refined = contact.attribute_ns(REFEDS, "contactType");
                kind == "security" && refined == Some(SECURITY_CONTACT)
            }
            declared => declared == Some(kind),
        };
        let contacts = self.0.children(METADATA, "ContactPerson");
        contacts.filter(has_type).collect()
    }

    /// Returns the values of an entity attribute.
    pub(super) fn attribute_values(&self, name: &str) -> Vec<&str> {
        let lists = self.extensions();
        let lists =
            lists.flat_map(|elements| elements.children(ENTITY_ATTRIBUTES, "EntityAttributes"));
        let elements = lists.flat_map(|list| list.children(ASSERTION, "Attribute"));
        let named = elements.filter(|attribute| attribute.attribute("Name") == Some(name));
        let values = named.flat_map(|attribute| attribute.children(ASSERTION, "AttributeValue"));
        values.map(element_text).collect()
    }

    /// Returns the base64 certificates of each `KeyDescriptor` with this `use`. Castor lists the
    /// active signing key first.
    pub(super) fn keys(&self, usage: &str) -> Vec<Vec<&str>> {
        let keys = self
            .roles()
            .flat_map(|role| role.children(METADATA, "KeyDescriptor"));
        let keys = keys.filter(|key| {
            key.attribute("use")
                .is_none_or(|declared| declared == usage)
        });
        keys.map(certificates).collect()
    }

    /// Returns the endpoints for SSO, logout, artifact resolution and attribute queries.
    pub(super) fn endpoints(&self) -> Vec<IdpEndpoint<'_>> {
        let authorities = self.0.children(METADATA, "AttributeAuthorityDescriptor");
        let parts = self.roles().chain(authorities).flat_map(Element::elements);
        let endpoints = parts.filter_map(|part| {
            Some(IdpEndpoint {
                service: part.local_name(),
                binding: part.attribute("Binding")?,
                location: part.attribute("Location")?,
            })
        });
        endpoints.collect()
    }

    fn roles(&self) -> impl Iterator<Item = &Element> {
        self.0.children(METADATA, ROLE)
    }

    fn extensions(&self) -> impl Iterator<Item = &Element> {
        let parts = self.roles().chain([&self.0]);
        parts.flat_map(|part| part.children(METADATA, "Extensions"))
    }
}

pub(super) fn element_text(element: &Element) -> &str {
    element.text().unwrap_or_default().trim()
}

/// Returns the text of a contact's child element, or an empty string.
pub(super) fn contact_field<'a>(contact: &'a Element, name: &'static str) -> &'a str {
    contact
        .children(METADATA, name)
        .next()
        .map_or("", element_text)
}

fn certificates(key: &Element) -> Vec<&str> {
    let infos = key.children(SIGNATURE, "KeyInfo");
    let data = infos.flat_map(|info| info.children(SIGNATURE, "X509Data"));
    let elements = data.flat_map(|data| data.children(SIGNATURE, "X509Certificate"));
    elements.map(element_text).collect()
}
