//! Range retrieval. Active Directory returns a large attribute in ranges such as `member;range=0-1499`. The last range
//! ends with `*`.

use crate::connection::Connection;
use crate::error::{LdapError, format_diagnostic};
use crate::message::{Entry, Scope, SearchRequest};
use castor_ldap_syntax::filter::{FilterTemplate, FilterValues};

/// About 150,000 values at the default range size.
const MAX_RANGES: usize = 100;

/// Returns the start of the next range, if there is one.
fn next_range(name: &str) -> Option<usize> {
    let (_, range) = name.split_once(";range=")?;
    let (_, last) = range.split_once('-')?;
    last.parse::<usize>().ok()?.checked_add(1)
}

pub(crate) fn has_ranged_attribute(entry: &Entry) -> bool {
    entry
        .attributes
        .iter()
        .any(|(name, _)| name.contains(";range="))
}

/// Fetches all values of the ranged attributes, and removes the range option from their names. Fails if a range is
/// missing, or if there are more than [`MAX_RANGES`].
pub(crate) async fn fetch_all(
    connection: &mut Connection,
    entry: &mut Entry,
) -> Result<(), LdapError> {
    // The server also returns a ranged attribute under its plain name, without values.
    let ranged_names: Vec<String> = entry
        .attributes
        .iter()
        .filter_map(|(name, _)| Some(name.split_once(";range=")?.0.to_lowercase()))
        .collect();
    let is_placeholder = |(name, values): &(String, Vec<Vec<u8>>)| {
        values.is_empty() && ranged_names.contains(&name.to_lowercase())
    };
    entry
        .attributes
        .retain(|attribute| !is_placeholder(attribute));
    for (name, values) in &mut entry.attributes {
        if let Some((attribute, range)) = name.split_once(";range=") {
            if !range.ends_with("-*") {
                *values = fetch_values(connection, &entry.dn, attribute).await?;
            }
            *name = attribute.to_owned();
        }
    }
    Ok(())
}

/// Starts at 0 again, because the order of values is stable only within one connection.
async fn fetch_values(
    connection: &mut Connection,
    dn: &str,
    attribute: &str,
) -> Result<Vec<Vec<u8>>, LdapError> {
    let prefix = format!("{attribute};range=").to_lowercase();
    let mut values = Vec::new();
    let mut start = 0;
    for _ in 0..MAX_RANGES {
        let search = SearchRequest {
            base: dn,
            scope: Scope::Base,
            filter: &FilterTemplate::match_all(),
            values: FilterValues::default(),
            attributes: &[format!("{attribute};range={start}-*")],
            page: None,
            size_limit: 0,
        };
        let entries = connection.search(&search).await?;
        let mut attributes = entries.into_iter().flat_map(|entry| entry.attributes);
        let Some((name, range)) =
            attributes.find(|(name, _)| name.to_lowercase().starts_with(&prefix))
        else {
            break;
        };
        values.extend(range);
        if name.ends_with("-*") {
            return Ok(values);
        }
        let Some(next) = next_range(&name) else {
            break;
        };
        start = next;
    }
    // A rule that denies a group would miss the values that did not arrive.
    Err(LdapError::IncompleteAttribute {
        server: connection.server().server.to_string(),
        attribute: format_diagnostic(attribute),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_range_starts_after_the_upper_bound() {
        assert_eq!(next_range("member;range=0-1499"), Some(1_500));
        for name in ["member;range=1500-*", "member", "member;range=0-x"] {
            assert_eq!(next_range(name), None);
        }
    }
}
