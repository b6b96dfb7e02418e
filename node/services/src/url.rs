//! Splits service URLs, and strips the session id that Java servers add to their paths.

use std::borrow::Cow;

/// Removes each `;jsession...` from the path, up to the end of its segment. Later segments are
/// kept, because they affect the target. The authority is left alone, because changing it would
/// change the host.
pub fn strip_jsessionid(url: &str) -> Cow<'_, str> {
    const MARKER: &str = ";jsession";
    // Fast path for nearly all URLs.
    if !url.contains(';') {
        return Cow::Borrowed(url);
    }
    let after_scheme = url.find("://").map_or(0, |index| index + 3);
    let rest = url.get(after_scheme..).unwrap_or_default();
    let path_start = after_scheme + authority_end(rest);
    let (before, after) = url.split_at(path_start);
    let (path, query) = after.split_at(path_end(after));
    let mut kept = before.to_owned();
    let mut path = path;
    while let Some(index) = path.to_ascii_lowercase().find(MARKER) {
        let (part, session) = path.split_at(index);
        kept.push_str(part);
        path = session.find('/').map_or("", |end| &session[end..]);
    }
    Cow::Owned(kept + path + query)
}

/// Splits a URL at `://`.
pub fn split_scheme(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once(':')?;
    Some((scheme, rest.strip_prefix("//")?))
}

/// Returns the offset at which the path ends, given the text after the authority.
pub fn path_end(after: &str) -> usize {
    memchr::memchr2(b'?', b'#', after.as_bytes()).unwrap_or(after.len())
}

/// Returns the offset at which the authority ends, given the text after `://`.
pub fn authority_end(rest: &str) -> usize {
    let is_end = |byte| matches!(byte, b'/' | b'?' | b'#' | b'\\');
    rest.bytes().position(is_end).unwrap_or(rest.len())
}
