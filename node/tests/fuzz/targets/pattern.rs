//! Fuzzes the compilation of Java regular expressions and their matching against URLs.

use castor_services::pattern::{MAX_PATTERN_BYTES, MatchMode, Pattern};

/// Allows for a compiled pattern, and as much again for compiling or matching it.
const MAX_MEMORY_BYTES: usize = 64 << 20;

/// The first input line is a pattern, and the rest is the text to match.
pub fn pattern(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let (source, url) = text
        .split_once('\n')
        .unwrap_or((text, "https://a.example.edu/"));
    let compile =
        |mode| super::with_memory_limit(MAX_MEMORY_BYTES, || Pattern::compile(source, mode, true));
    let (full, partial) = (compile(MatchMode::Full), compile(MatchMode::Partial));
    if source.len() > MAX_PATTERN_BYTES {
        assert!(full.is_err() && partial.is_err());
    }
    if !is_balanced(source) {
        assert!(
            full.is_err() && partial.is_err(),
            "unbalanced brackets must be rejected, as in Java"
        );
    }
    let matches =
        |pattern: &Pattern| super::with_memory_limit(MAX_MEMORY_BYTES, || pattern.matches(url));
    if let Ok(pattern) = &full
        && matches(pattern) == Ok(true)
        && super::with_memory_limit(MAX_MEMORY_BYTES, || pattern.pins_host(url))
        && let Some(other) = with_unknown_host(url)
        && !source.contains("nobody")
    {
        assert_ne!(
            pattern.matches(&other),
            Ok(true),
            "a pattern that pins the host also matches {other}"
        );
    }
    let full = full.as_ref().map(matches);
    let partial = partial.as_ref().map(matches);
    if let (Ok(Ok(true)), Ok(Ok(partial))) = (full, partial) {
        assert!(partial, "a full match implies a partial match");
    }
}

/// Whether all brackets of a Java pattern are balanced.
fn is_balanced(source: &str) -> bool {
    let (mut groups, mut classes) = (0_u32, 0_u32);
    let mut rest = source;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        match c {
            '\\' => match rest.strip_prefix('Q') {
                Some(quoted) => rest = quoted.split_once("\\E").map_or("", |(_, rest)| rest),
                None => {
                    let escaped = rest.chars().next().map_or(0, char::len_utf8);
                    rest = &rest[escaped..];
                }
            },
            '[' => classes += 1,
            ']' if classes > 0 => classes -= 1,
            '(' if classes == 0 => groups += 1,
            ')' if classes == 0 => match groups.checked_sub(1) {
                Some(left) => groups = left,
                None => return false,
            },
            _ => {}
        }
    }
    groups == 0 && classes == 0
}

/// Replaces the host of `url` with one that no service definition names.
fn with_unknown_host(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, after) = rest.split_at(end);
    let host_end = match authority.find(']') {
        Some(bracket) if authority.starts_with('[') => bracket + 1,
        _ => authority.find(':').unwrap_or(authority.len()),
    };
    let port = &authority[host_end..];
    Some(format!("{scheme}://nobody.invalid{port}{after}"))
}
