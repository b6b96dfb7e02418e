//! Converts the names and values of LDAP attributes for services.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Attributes with binary values, even if a value looks like text.
const BINARY_ATTRIBUTES: [&str; 5] = [
    "objectGUID",
    "GUID",
    "objectSid",
    "jpegPhoto",
    "userCertificate",
];

pub(super) fn is_binary(attribute: &str) -> bool {
    BINARY_ATTRIBUTES
        .iter()
        .any(|name| name.eq_ignore_ascii_case(attribute))
}

/// Parses `name` or `name:alias` settings into pairs of a source name and the name for services.
pub(crate) fn parse_mappings(attributes: &[String]) -> Vec<(String, String)> {
    let mappings = attributes.iter().map(|attribute| {
        let (source_name, output_name) =
            attribute.split_once(':').unwrap_or((attribute, attribute));
        (source_name.trim().to_owned(), output_name.trim().to_owned())
    });
    mappings.collect()
}

/// Converts a value to a string, using base64 for binary data.
pub(crate) fn format_value(value: &[u8], is_binary: bool) -> String {
    match std::str::from_utf8(value) {
        Ok(text) if !is_binary => text.to_owned(),
        _ => STANDARD.encode(value),
    }
}
