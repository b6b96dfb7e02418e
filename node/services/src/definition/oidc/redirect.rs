//! Derives a client's redirect URIs from its `serviceId` pattern.

use castor_oidc::redirect_uri::{is_app_scheme, validate};

use super::super::reader::FieldReader;
use crate::base_url::parse_literal;
use crate::oidc::RedirectUris;
use crate::pattern::Pattern;

/// Reads a pattern of literal alternatives as a list of URIs, so that they can be compared exactly.
pub(super) fn read(service_id: &str, pattern: Option<&Pattern>) -> RedirectUris {
    let parts = split_alternatives(service_id);
    let exact = parts
        .iter()
        .map(|part| parse_literal(part).or_else(|| parse_literal_with_query(part)));
    let exact: Option<Vec<String>> = exact.collect();
    // Any matching strategy but the default would match more than the list.
    let is_bounded = pattern.is_some_and(Pattern::is_bounded);
    exact.filter(|_| is_bounded).map_or_else(
        || {
            RedirectUris::Pattern(
                parts
                    .iter()
                    .filter_map(|part| literal_domain(part))
                    .collect(),
            )
        },
        RedirectUris::Exact,
    )
}

/// Parses a literal URI with an unescaped `?`. The author means a query, not an optional character.
fn parse_literal_with_query(part: &str) -> Option<String> {
    let (path, query) = part.split_once('?')?;
    let (name, _) = query.split_once('=')?;
    let is_name = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let is_query = path.contains("://") && !name.is_empty() && is_name;
    let uri = format!("{}?{}", parse_literal(path)?, parse_literal(query)?);
    is_query.then_some(uri)
}

pub(super) fn check_redirect_uris(
    fields: &mut FieldReader<'_, '_>,
    uris: &RedirectUris,
    pattern: Option<&Pattern>,
) {
    const KEY: &str = "serviceId";
    let domains = match uris {
        RedirectUris::Pattern(domains) => domains,
        RedirectUris::Exact(exact) => {
            for (uri, error) in exact
                .iter()
                .filter_map(|uri| Some((uri, validate(uri).err()?)))
            {
                fields.error_at(KEY, &format!("{uri} cannot be used: {error}"));
            }
            let schemes = exact.iter().filter_map(|uri| Some(uri.split_once(':')?.0));
            for scheme in schemes.filter(|scheme| is_app_scheme(scheme) && !scheme.contains('.')) {
                let message = format!(
                    "any app can register the scheme {scheme}: prefer a reversed domain such as org.example.app, and use PKCE"
                );
                fields.warn_at(KEY, &message);
            }
            return;
        }
    };
    if domains.is_empty() && pattern.is_some_and(Pattern::leaves_host_open) {
        let message = "has no host, so authorization codes could be sent to any site: write the \
                    client's redirect URIs, separated by |";
        fields.error_at(KEY, message);
    } else if pattern.is_some_and(|pattern| !pattern.is_bounded()) {
        let message =
            "matches more than the client's redirect URIs: list them exactly, separated by |";
        fields.warn_at(KEY, message);
    }
}

/// Splits a pattern at `|`, after removing anchors and an enclosing group.
fn split_alternatives(pattern: &str) -> Vec<&str> {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let pattern = pattern.strip_suffix('$').unwrap_or(pattern);
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    let (mut in_class, mut is_escaped, mut is_group) = (false, false, pattern.starts_with('('));
    for (index, c) in pattern.char_indices() {
        match c {
            _ if is_escaped => {
                is_escaped = false;
                continue;
            }
            '\\' => is_escaped = true,
            ']' => in_class = false,
            _ if in_class => {}
            '[' => in_class = true,
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '|' if depth == 0 => {
                parts.extend(pattern.get(start..index));
                start = index + 1;
            }
            _ => {}
        }
        is_group &= depth > 0 || index + 1 == pattern.len();
    }
    parts.extend(pattern.get(start..));
    let inner = pattern
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'));
    match inner.filter(|_| is_group) {
        Some(inner) => split_alternatives(inner.strip_prefix("?:").unwrap_or(inner)),
        None if parts.len() > 1 => parts.into_iter().flat_map(split_alternatives).collect(),
        None => parts,
    }
}

/// Returns the literal domain in a pattern's host, such as `example.org` in
/// `https://.*\.example\.org/.*`. For a private-use scheme, returns the scheme and its colon.
fn literal_domain(pattern: &str) -> Option<String> {
    let pattern = pattern.replace("\\/", "/");
    let scheme = pattern.split(':').next().and_then(parse_literal);
    if let Some(scheme) = scheme.filter(|scheme| is_app_scheme(scheme) && pattern.contains(':')) {
        return Some(format!("{scheme}:"));
    }
    let (_, rest) = pattern.split_once("://")?;
    // With a negative lookaround, a literal host may be there to be excluded.
    if rest.contains("(?!") || rest.contains("(?<!") {
        return None;
    }
    let (mut last_domain, mut literal_run, mut is_first) = (None, String::new(), true);
    let mut chars = rest.chars().peekable();
    loop {
        let c = chars.next();
        let is_repeated = matches!(chars.peek(), Some('*' | '+' | '?' | '{'));
        match c {
            Some('\\') if matches!(chars.peek(), Some('.' | '-')) => {
                literal_run.extend(chars.next())
            }
            Some(c) if !is_repeated && (c.is_ascii_alphanumeric() || ".-".contains(c)) => {
                literal_run.push(c)
            }
            other => {
                // A run without a dot is only part of a label, unless it starts the host.
                let domain = literal_run.trim_matches('.');
                if !domain.is_empty() && (domain.contains('.') || is_first) {
                    last_domain = Some(domain.to_ascii_lowercase());
                }
                literal_run.clear();
                is_first = false;
                match other {
                    Some('\\') => drop(chars.next()),
                    None | Some('/' | ':' | '$') => return last_domain,
                    Some('[') => while chars.next_if(|c| *c != ']').is_some() {},
                    // This group starts the port or the path, so the host has ended.
                    Some('(') if matches!(chars.peek(), Some('/' | ':')) => return last_domain,
                    Some(_) => {}
                }
            }
        }
    }
}
