//! The address whose pages a definition is for, and the definitions that get them instead, or would.
//!
//! Only patterns that are as simple as an address and all its pages are understood; of others nothing is said.

use std::sync::Arc;

use super::definition::{RegisteredService, ServiceProtocol};
use super::registry::{RegistrySnapshot, ServiceLookupError};
use super::uploaded;

/// What follows the address in a pattern: nothing, or a path, query or fragment. Anything else would be another host or page.
pub const SUBPATH_SUFFIX: &str = "([/?#].*)?$";
/// Other ways in which authors write the same, or nearly the same.
const SUBPATH_SUFFIXES: [&str; 6] = [SUBPATH_SUFFIX, "(/.*)?$", "(/.*)?", "/.*$", "/.*", "/?.*"];
/// Characters with a meaning in patterns.
pub const METACHARACTERS: &str = "\\.[]{}()*+?^$|";

/// The address whose pages a pattern covers, if it is as simple as that.
pub fn extract_base_url(pattern: &str) -> Option<String> {
    let prefix = SUBPATH_SUFFIXES
        .iter()
        .find_map(|suffix| pattern.strip_suffix(suffix))?;
    let base_url = parse_literal(prefix)?;
    (base_url.contains("://") && !base_url.ends_with('/')).then_some(base_url)
}

/// The only text that a pattern covers, if it is as simple as that.
pub fn parse_literal(pattern: &str) -> Option<String> {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let pattern = pattern.strip_suffix('$').unwrap_or(pattern);
    let mut text = String::with_capacity(pattern.len());
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.push(chars.next().filter(|next| METACHARACTERS.contains(*next))?),
            // Authors forget to escape dots, and mean a dot.
            '.' => text.push(c),
            c if METACHARACTERS.contains(c) => return None,
            c => text.push(c),
        }
    }
    Some(text)
}

/// The definition for a URL or an entity id.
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

/// Pages at the address of a definition that it covers, or the SAML application that it is for; none if its address is not
/// simple enough to tell.
fn sample_urls(service: &RegisteredService) -> Vec<String> {
    if let Some(entity_id) = service.entity_id() {
        return vec![entity_id.to_owned()];
    }
    // Another definition never gets the sign-ins of a client.
    let base_url =
        extract_base_url(&service.service_id).filter(|_| !service.protocol.has_clients());
    let urls = base_url
        .into_iter()
        .flat_map(|base_url| ["", "/", "/castor-asks"].map(|path| format!("{base_url}{path}")));
    urls.filter(|url| service.matches(url) == Ok(true))
        .collect()
}

/// The definition that gets the address of this one when it is gone, or why none does; `None` if its address is not simple enough
/// to tell.
pub fn find_fallback(
    snapshot: &RegistrySnapshot,
    service: &RegisteredService,
) -> Option<Result<Arc<RegisteredService>, ServiceLookupError>> {
    let others = snapshot.without_definition(service.id);
    let url = sample_urls(service).pop()?;
    Some(find_definition(&others, service.protocol, &url).cloned())
}

/// Whether a definition serves what it covers: one for many SAML applications only does if its metadata has them.
fn serves_for_certain(service: &RegisteredService, url: &str) -> bool {
    service.protocol != ServiceProtocol::Saml
        || service.entity_id().is_some()
        || uploaded::is_dedicated_to(&service.document, url)
}

/// The definition that gets all requests which this one is meant for, as far as its address is simple enough to tell.
pub fn find_shadowing(
    snapshot: &RegistrySnapshot,
    service: &RegisteredService,
) -> Option<Arc<RegisteredService>> {
    let mut shadowing = None;
    for url in sample_urls(service) {
        match find_definition(snapshot, service.protocol, &url) {
            // The metadata of others may not have the application. Then the next definition counts.
            Ok(matched) if !serves_for_certain(matched, &url) => return None,
            Ok(matched) if matched.id != service.id => shadowing = Some(Arc::clone(matched)),
            _ => return None,
        }
    }
    shadowing
}
