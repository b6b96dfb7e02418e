//! Reads how the person and the attributes are named for a provider.

use super::super::reader::Fields;
use crate::saml::{AttributeForms, NameIdTerms, Qualifier, ValueType};

/// The formats of the standard. Of several that begin with a short name, the first counts, as in Apereo CAS.
const FORMATS: [&str; 8] = [
    "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:transient",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:unspecified",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:entity",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:X509SubjectName",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:WindowsDomainQualifiedName",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:kerberos",
];

const UNSPECIFIED: &str = "urn:oasis:names:tc:SAML:1.1:nameid-format:unspecified";

const NAME_FORMATS: &str = "urn:oasis:names:tc:SAML:2.0:attrname-format:";

const VALUE_TYPES: [(&str, ValueType); 2] = [
    ("NameIDType", ValueType::SubjectName),
    (
        "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent",
        ValueType::PersistentName,
    ),
];

pub(super) fn name_id(fields: &mut Fields<'_, '_>) -> NameIdTerms {
    let both = fields.flag("skipGeneratingNameIdQualifiers", false);
    let own = fields.flag("skipGeneratingNameIdQualifier", false);
    let providers = fields.flag("skipGeneratingServiceProviderNameIdQualifier", false);
    NameIdTerms {
        format: format(fields),
        qualifier: qualifier(fields, "nameIdQualifier", both || own),
        sp_qualifier: qualifier(fields, "serviceProviderNameIdQualifier", both || providers),
        names_user_when_transient: fields.flag("skipGeneratingTransientNameId", false),
        is_opaque: false,
    }
}

/// `requiredNameIdFormat`: a full name, or its last part or the beginning of that. Many definitions have the last part behind a
/// wrong beginning.
fn format(fields: &mut Fields<'_, '_>) -> Option<String> {
    const KEY: &str = "requiredNameIdFormat";
    let text = fields.text(KEY)?.trim().to_owned();
    let last = text.rsplit(':').next().unwrap_or_default().to_lowercase();
    let is_standard = !text.contains(':') || text.starts_with("urn:oasis:names:tc:SAML:");
    let begins = |full: &&&str| {
        let name = full.rsplit(':').next().unwrap_or_default();
        name.to_lowercase().starts_with(&last)
    };
    let found = FORMATS.iter().find(begins).filter(|_| is_standard);
    if last == "encrypted" {
        let says = "NameIDs are encrypted only as part of the assertion: use encryptAssertions";
        fields.error_at(KEY, says);
        return Some(text);
    }
    if found.is_none() && is_standard {
        let says = "is not a SAML NameID format such as transient, persistent or emailAddress: \
                    unspecified is used, as in Apereo CAS";
        fields.warn_at(KEY, says);
        return Some(UNSPECIFIED.to_owned());
    }
    Some(found.map_or(text, |full| (*full).to_owned()))
}

fn qualifier(fields: &mut Fields<'_, '_>, key: &str, is_omitted: bool) -> Qualifier {
    match fields.text(key) {
        _ if is_omitted => Qualifier::Omitted,
        None => Qualifier::EntityId,
        Some(text) if text.trim().eq_ignore_ascii_case("none") => Qualifier::Omitted,
        Some(text) => Qualifier::Text(text),
    }
}

pub(super) fn attributes(fields: &mut Fields<'_, '_>) -> AttributeForms {
    const FORMATS: &str = "attributeNameFormats";
    const TYPES: &str = "attributeValueTypes";
    let mut name_formats = Vec::new();
    for (attribute, text) in pairs(fields, FORMATS) {
        let text = text.trim();
        let short = ["basic", "uri", "unspecified"]
            .into_iter()
            .find(|short| short.eq_ignore_ascii_case(text));
        if short.is_none() && !text.contains(':') {
            let says = format!("attribute {attribute}: must be basic, uri, unspecified or a URI");
            fields.error_at(FORMATS, &says);
        }
        let full = short.map_or(text.to_owned(), |short| format!("{NAME_FORMATS}{short}"));
        name_formats.push((attribute, full));
    }
    let mut value_types = Vec::new();
    for (attribute, text) in pairs(fields, TYPES) {
        let is = |name: &str| name.eq_ignore_ascii_case(text.trim());
        match VALUE_TYPES.iter().find(|(name, _)| is(name)) {
            Some((_, known)) => value_types.push((attribute, *known)),
            // Providers take a value without a type for a text.
            None if is("XSString") => {}
            None => {
                let [name, pseudonym] = VALUE_TYPES.map(|(name, _)| name);
                let says = format!(
                    "attribute {attribute}: has no effect, because only {name} and {pseudonym} \
                     are supported; the values are sent as strings"
                );
                fields.warn_at(TYPES, &says);
            }
        }
    }
    AttributeForms {
        name_formats,
        friendly_names: pairs(fields, "attributeFriendlyNames"),
        value_types,
    }
}

/// A map from attributes to one text each.
fn pairs(fields: &mut Fields<'_, '_>, key: &str) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (attribute, mut texts) in fields.text_map(key).unwrap_or_default() {
        match (texts.pop(), texts.is_empty()) {
            (Some(text), true) => pairs.push((attribute, text)),
            _ => fields.error_at(key, &format!("attribute {attribute}: needs one value")),
        }
    }
    pairs
}
