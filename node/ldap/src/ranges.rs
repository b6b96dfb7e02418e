//! Range retrieval. Active Directory returns a large attribute in ranges such as `member;range=0-1499`. The last range
//! ends with `*`.

use crate::connection::Connection;
use crate::error::LdapError;
use crate::message::{Entry, Scope, SearchRequest};
use castor_ldap_syntax::filter::{FilterTemplate, FilterValues};

/// About 150,000 values at the default range size.
const MAX_RANGES: usize = 100;

/// Returns the attribute name and the start of its next range, if there is one.
fn next_range(name: &str) -> Option<(&str, usize)> {
    let (attribute, range) = name.split_once(";range=")?;
    let (_, last) = range.split_once('-')?;
    Some((attribute, last.parse::<usize>().ok()?.checked_add(1)?))
}

/// Fetches the remaining ranges, and removes the range option from the attribute names.
pub(crate) async fn fetch_remaining(
    connection: &mut Connection,
    entry: &mut Entry,
) -> Result<(), LdapError> {
    let match_all = FilterTemplate::match_all();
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
        let mut rounds = 0;
        while let Some((attribute, next)) = next_range(name) {
            rounds += 1;
            let wanted = [format!("{attribute};range={next}-*")];
            let search = SearchRequest {
                base: &entry.dn,
                scope: Scope::Base,
                filter: &match_all,
                values: FilterValues::default(),
                attributes: &wanted,
                page: None,
                size_limit: 0,
            };
            let prefix = format!("{attribute};range=").to_lowercase();
            let found = connection.search(&search).await?;
            let more = found.into_iter().next().map(|entry| entry.attributes);
            let more = more
                .into_iter()
                .flatten()
                .find(|(name, _)| name.to_lowercase().starts_with(&prefix));
            match more {
                Some((next_name, more)) if rounds < MAX_RANGES => {
                    values.extend(more);
                    *name = next_name;
                }
                _ => break,
            }
        }
        if let Some((attribute, range)) = name.split_once(";range=") {
            // A rule that denies a group would miss the values that did not arrive.
            if !range.ends_with("-*") {
                return Err(connection
                    .invalid_response("a ranged attribute is incomplete, or has too many values"));
            }
            *name = attribute.to_owned();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_range_starts_after_the_upper_bound() {
        assert_eq!(next_range("member;range=0-1499"), Some(("member", 1_500)));
        for name in ["member;range=1500-*", "member", "member;range=0-x"] {
            assert_eq!(next_range(name), None);
        }
    }
}
