//! Parses an SP's `NameID` settings and attribute formats.

use super::super::reader::FieldReader;
use crate::saml::{AttributeFormats, AttributeValueType, NameIdQualifier, NameIdSettings};

/// The standard formats. As in Apereo CAS, an abbreviation selects the first that it matches.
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

const ATTRIBUTE_FORMAT_PREFIX: &str = "urn:oasis:names:tc:SAML:2.0:attrname-format:";

const VALUE_TYPES: [(&str, AttributeValueType); 2] = [
    ("NameIDType", AttributeValueType::SubjectName),
    (
        "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent",
        AttributeValueType::PersistentName,
    ),
];

pub(super) fn read_name_id(fields: &mut FieldReader<'_, '_>) -> NameIdSettings {
    let skip_both = fields.flag("skipGeneratingNameIdQualifiers", false);
    let skip_idp = fields.flag("skipGeneratingNameIdQualifier", false);
    let skip_sp = fields.flag("skipGeneratingServiceProviderNameIdQualifier", false);
    NameIdSettings {
        format: read_format(fields),
        qualifier: read_qualifier(fields, "nameIdQualifier", skip_both || skip_idp),
        sp_qualifier: read_qualifier(
            fields,
            "serviceProviderNameIdQualifier",
            skip_both || skip_sp,
        ),
        transient_is_user_name: fields.flag("skipGeneratingTransientNameId", false),
        is_opaque: false,
    }
}

/// Reads `requiredNameIdFormat`: a URI, its last component, or a prefix of that. Many definitions
/// have the right last component in a wrong URI.
fn read_format(fields: &mut FieldReader<'_, '_>) -> Option<String> {
    const KEY: &str = "requiredNameIdFormat";
    let text = fields.text(KEY)?.trim().to_owned();
    let suffix = text.rsplit(':').next().unwrap_or_default().to_lowercase();
    let is_standard = !text.contains(':') || text.starts_with("urn:oasis:names:tc:SAML:");
    let has_prefix = |uri: &&&str| {
        let name = uri.rsplit(':').next().unwrap_or_default();
        name.to_lowercase().starts_with(&suffix)
    };
    let found = FORMATS.iter().find(has_prefix).filter(|_| is_standard);
    if suffix == "encrypted" {
        let message = "NameIDs are encrypted only as part of the assertion: use encryptAssertions";
        fields.error_at(KEY, message);
        return Some(text);
    }
    if found.is_none() && is_standard {
        let message = "is not a SAML NameID format such as transient, persistent or emailAddress: \
                    unspecified is used, as in Apereo CAS";
        fields.warn_at(KEY, message);
        return Some(UNSPECIFIED.to_owned());
    }
    Some(found.map_or(text, |uri| (*uri).to_owned()))
}

fn read_qualifier(
    fields: &mut FieldReader<'_, '_>,
    key: &str,
    is_omitted: bool,
) -> NameIdQualifier {
    match fields.text(key) {
        _ if is_omitted => NameIdQualifier::Omitted,
        None => NameIdQualifier::EntityId,
        Some(text) if text.trim().eq_ignore_ascii_case("none") => NameIdQualifier::Omitted,
        Some(text) => NameIdQualifier::Text(text),
    }
}

pub(super) fn read_attribute_formats(fields: &mut FieldReader<'_, '_>) -> AttributeFormats {
    const FORMATS: &str = "attributeNameFormats";
    const TYPES: &str = "attributeValueTypes";
    let mut name_formats = Vec::new();
    for (attribute, text) in read_pairs(fields, FORMATS) {
        let text = text.trim();
        let short = ["basic", "uri", "unspecified"]
            .into_iter()
            .find(|short| short.eq_ignore_ascii_case(text));
        if short.is_none() && !text.contains(':') {
            let message =
                format!("attribute {attribute}: must be basic, uri, unspecified or a URI");
            fields.error_at(FORMATS, &message);
        }
        let uri = short.map_or(text.to_owned(), |short| {
            format!("{ATTRIBUTE_FORMAT_PREFIX}{short}")
        });
        name_formats.push((attribute, uri));
    }
    let mut value_types = Vec::new();
    for (attribute, text) in read_pairs(fields, TYPES) {
        let is_type = |name: &str| name.eq_ignore_ascii_case(text.trim());
        match VALUE_TYPES.iter().find(|(name, _)| is_type(name)) {
            Some((_, value_type)) => value_types.push((attribute, *value_type)),
            // SPs treat an untyped value as a string.
            None if is_type("XSString") => {}
            None => {
                let [name, pseudonym] = VALUE_TYPES.map(|(name, _)| name);
                let message = format!(
                    "attribute {attribute}: has no effect, because only {name} and {pseudonym} \
                     are supported; the values are sent as strings"
                );
                fields.warn_at(TYPES, &message);
            }
        }
    }
    AttributeFormats {
        name_formats,
        friendly_names: read_pairs(fields, "attributeFriendlyNames"),
        value_types,
    }
}

/// Reads a map with exactly one value per attribute.
fn read_pairs(fields: &mut FieldReader<'_, '_>, key: &str) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (attribute, mut texts) in fields.text_map(key).unwrap_or_default() {
        match (texts.pop(), texts.is_empty()) {
            (Some(text), true) => pairs.push((attribute, text)),
            _ => fields.error_at(key, &format!("attribute {attribute}: needs one value")),
        }
    }
    pairs
}
