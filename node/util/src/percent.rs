//! Percent-encodes values for URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All characters except the unreserved ones of RFC 3986.
pub const ENCODE_SET: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Encodes a value for a query, a form or a path.
pub fn encode(value: &str) -> String {
    utf8_percent_encode(value, &ENCODE_SET).to_string()
}
