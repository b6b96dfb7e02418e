//! Extracts the base URL from a service pattern, and finds other definitions that match the same
//! URLs.
//!
//! Only simple patterns are analyzed: a literal URL, followed by a wildcard for everything below
//! it.

use std::sync::Arc;

use super::definition::{RegisteredService, ServiceProtocol};
use super::registry::{RegistrySnapshot, ServiceLookupError};
use super::uploaded;

/// Matches an optional path, query or fragment after a base URL. Any other suffix would change the
/// host or the page.
pub const SUBPATH_SUFFIX: &str = "([/?#].*)?$";
/// Common spellings of the same, or nearly the same, suffix.
const SUBPATH_SUFFIXES: [&str; 6] = [SUBPATH_SUFFIX, "(/.*)?$", "(/.*)?", "/.*$", "/.*", "/?.*"];
/// Characters that have a special meaning in patterns.
pub const METACHARACTERS: &str = "\\.[]{}()*+?^$|";

/// Returns the base URL of a pattern that matches one URL and everything below it.
pub fn extract_base_url(pattern: &str) -> Option<String> {
    let prefix = SUBPATH_SUFFIXES
        .iter()
        .find_map(|suffix| pattern.strip_suffix(suffix))?;
    let base_url = parse_literal(prefix)?;
    (base_url.contains("://") && !base_url.ends_with('/')).then_some(base_url)
}

/// Returns the only string that a pattern matches, if the pattern is a literal.
pub fn parse_literal(pattern: &str) -> Option<String> {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let pattern = pattern.strip_suffix('$').unwrap_or(pattern);
    let mut text = String::with_capacity(pattern.len());
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.push(chars.next().filter(|next| METACHARACTERS.contains(*next))?),
            // Treat an unescaped dot as a literal, because authors often forget the backslash.
            '.' => text.push(c),
            c if METACHARACTERS.contains(c) => return None,
            c => text.push(c),
        }
    }
    Some(text)
}

/// Finds the definition for a URL or an entity id.
fn find_definition<'s>(
    snapshot: &'s RegistrySnapshot,
    protocol: ServiceProtocol,
    url: &str,
) -> Result<&'s Arc<RegisteredService>, ServiceLookupError> {
    match protocol {
        ServiceProtocol::Saml => snapshot.service_provider(url, &[]),
        _ => snapshot.definition_for(url, None),
    }
}

/// Returns a few URLs that a definition matches, or the entity id of its SP. Returns none if the
/// pattern is too complex.
fn sample_urls(service: &RegisteredService) -> Vec<String> {
    if let Some(entity_id) = service.entity_id() {
        return vec![entity_id.to_owned()];
    }
    // OIDC clients are looked up by client id, so they cannot be shadowed.
    let base_url =
        extract_base_url(&service.service_id).filter(|_| !service.protocol.has_clients());
    let urls = base_url
        .into_iter()
        .flat_map(|base_url| ["", "/", "/castor-asks"].map(|path| format!("{base_url}{path}")));
    urls.filter(|url| service.matches(url) == Ok(true))
        .collect()
}

/// Looks up a definition's URLs as if the definition were deleted. Returns `None` if its pattern is
/// too complex.
pub fn find_fallback(
    snapshot: &RegistrySnapshot,
    service: &RegisteredService,
) -> Option<Result<Arc<RegisteredService>, ServiceLookupError>> {
    let others = snapshot.without_definition(service.id);
    let url = sample_urls(service).pop()?;
    Some(find_definition(&others, service.protocol, &url).cloned())
}

/// Returns whether a matching definition is certain to serve `url`. A definition for many SPs
/// serves only those in its metadata.
fn is_certain_to_serve(service: &RegisteredService, url: &str) -> bool {
    service.protocol != ServiceProtocol::Saml
        || service.entity_id().is_some()
        || uploaded::is_dedicated_to(&service.document, url)
}

/// Finds the definition that receives all requests meant for `service`. Only simple patterns are
/// analyzed.
pub fn find_shadowing(
    snapshot: &RegistrySnapshot,
    service: &RegisteredService,
) -> Option<Arc<RegisteredService>> {
    let mut shadowing = None;
    for url in sample_urls(service) {
        match find_definition(snapshot, service.protocol, &url) {
            // The SP may be missing from that definition's metadata, in which case the next
            // definition applies.
            Ok(matched) if !is_certain_to_serve(matched, &url) => return None,
            Ok(matched) if matched.id != service.id => shadowing = Some(Arc::clone(matched)),
            _ => return None,
        }
    }
    shadowing
}
