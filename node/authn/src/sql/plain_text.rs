//! Distinguishes plain-text passwords from hashes in unsupported formats.
//!
//! Tables often mix both. If a hash were treated as plain text, anyone with a copy of the table
//! could log in with it. The rules are heuristics on the shape of a value, because no list of
//! prefixes is complete.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

/// Substrings of common scheme names.
const SCHEMES: [&str; 9] = [
    "argon", "crypt", "md4", "md5", "mysql", "pbkdf", "plain", "scram", "sha",
];
/// The length of the shortest digest, 16 bytes, in each encoding.
const MIN_HEX_DIGEST_LEN: usize = 32;
const MIN_BASE64_DIGEST_LEN: usize = 22;

/// Returns whether a stored value looks like a hash, or like the `!` or `*` that marks a locked
/// account.
pub(super) fn looks_like_hash(value: &str) -> bool {
    if is_lock_marker(value.trim()) {
        return true;
    }
    let value = value.trim().trim_start_matches(['!', '*']);
    value.is_empty()
        || value
            .split(|c: char| !c.is_ascii_hexdigit())
            .any(|run| run.len() >= MIN_HEX_DIGEST_LEN)
        || value.split([':', '$', '}']).any(is_base64_digest)
        || has_scheme(value)
}

/// Matches the markers of crypt(3) and shadow files, and Django's unusable password.
fn is_lock_marker(value: &str) -> bool {
    let is_random =
        |rest: &str| rest.len() == 40 && rest.bytes().all(|byte| byte.is_ascii_alphanumeric());
    matches!(value, "*0" | "*1")
        || ["*LK*", "*NP*", "*LOCKED*"]
            .iter()
            .any(|marker| value.starts_with(marker))
        || value.strip_prefix('!').is_some_and(is_random)
}

/// Matches `{scheme}…`, `$id$…digest` and `scheme:…digest`.
fn has_scheme(value: &str) -> bool {
    let is_scheme = |name: &str| {
        let name = name.to_ascii_lowercase();
        SCHEMES.iter().any(|scheme| name.contains(scheme))
    };
    let has_digest = value
        .split(|c: char| !c.is_ascii_alphanumeric() && !"+/.".contains(c))
        .any(|run| run.len() >= MIN_BASE64_DIGEST_LEN);
    if let Some((name, _)) = value
        .strip_prefix('{')
        .and_then(|rest| rest.split_once('}'))
    {
        return has_digest || is_scheme(name);
    }
    // Django's DES crypt is shorter than a digest.
    value.starts_with("crypt$")
        || has_digest
            && (value.starts_with('$')
                || value.matches('$').count() >= 2
                || value.rsplit([':', '$']).skip(1).any(is_scheme))
}

/// Matches the sizes of MD5, SHA-1 and SHA-2, and a digest with its salt as ASP.NET stores it.
fn is_base64_digest(text: &str) -> bool {
    let is_mixed_case = text.contains(char::is_uppercase) && text.contains(char::is_lowercase);
    // Generated passwords often have 22 or 27 characters, so only SHA-256 and SHA-512 are recognized without padding.
    is_mixed_case
        && (STANDARD
            .decode(text)
            .is_ok_and(|bytes| matches!(bytes.len(), 16 | 20 | 28 | 32 | 48..))
            || STANDARD_NO_PAD
                .decode(text)
                .is_ok_and(|bytes| matches!(bytes.len(), 32 | 64)))
}
