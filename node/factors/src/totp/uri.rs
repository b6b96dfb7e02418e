//! The address from which an authenticator app takes secret and labels.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::SecretText;

/// Longest label after encoding, in bytes. More would make the squares of the QR code too small for cameras.
const MAX_LABEL_BYTES: usize = 180;

/// What RFC 3986 leaves as it is. A blank becomes `%20`, because apps show `+` as a plus.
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

/// The name of a server that apps show above its codes: whose it is, and where. Servers of one owner differ in the latter,
/// so a long title gives way to it.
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

/// A label without the colon, at which apps separate issuer and name. Some refuse the address even if it is encoded.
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
