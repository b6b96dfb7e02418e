//! Builds the `otpauth` URI from which an authenticator app imports the secret and the labels.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::SecretText;

/// The maximum length of a percent-encoded label. Longer labels would make the QR code too dense
/// for cameras.
const MAX_LABEL_BYTES: usize = 180;

/// Everything but the unreserved characters of RFC 3986. A space becomes `%20`, because apps
/// display `+` literally.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub(super) fn build(secret: &str, issuer: &str, name: &str) -> SecretText {
    let (issuer, name) = (encode_label(issuer), encode_label(name));
    let parts = [
        "otpauth://totp/",
        &issuer,
        ":",
        &name,
        "?secret=",
        secret,
        "&issuer=",
        &issuer,
        "&algorithm=SHA1&digits=6&period=30",
    ];
    let length = parts.iter().map(|part| part.len()).sum();
    SecretText::build(length, |text| text.extend(parts))
}

/// Formats the issuer that apps display. A long title is truncated in favor of the location, which
/// distinguishes the servers of one institution.
pub fn issuer(title: &str, location: &str) -> String {
    let title = title.trim();
    if location.is_empty() || title.contains(location) {
        return title.to_owned();
    }
    let location = format!(" ({location})");
    let length = |text: &str| {
        utf8_percent_encode(text, ESCAPED)
            .map(str::len)
            .sum::<usize>()
    };
    let mut budget = MAX_LABEL_BYTES.saturating_sub(length(&location));
    let fits = |c: &char| {
        let bytes = length(c.encode_utf8(&mut [0; 4]));
        let remaining = budget.checked_sub(bytes);
        budget = remaining.unwrap_or_default();
        remaining.is_some()
    };
    let title: String = title.chars().take_while(fits).collect();
    title + &location
}

/// Percent-encodes and truncates a label. Colons are removed, because they separate the issuer from
/// the name. Some apps reject a URI even if the colon is encoded.
fn encode_label(text: &str) -> String {
    let text = text.replace(':', " ");
    let words: Vec<&str> = text.split_whitespace().collect();
    let mut label = String::new();
    for c in words.join(" ").chars() {
        let encoded = utf8_percent_encode(c.encode_utf8(&mut [0; 4]), ESCAPED).to_string();
        if label.len() + encoded.len() > MAX_LABEL_BYTES {
            break;
        }
        label.push_str(&encoded);
    }
    label
}
