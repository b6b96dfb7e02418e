//! Attributes that Active Directory sends in parts: `member;range=0-1499`, and so on until `*`.

use crate::connection::Connection;
use crate::error::Error;
use crate::message::{Entry, Scope, Search};
use castor_ldap_syntax::filter::{Template, Values};

/// Most parts of one attribute: with the usual 1,500 values each, 150,000.
const PARTS_MAX: usize = 100;

/// The name of an incomplete attribute, and the position where the next part begins.
fn goes_on(name: &str) -> Option<(&str, usize)> {
    let (attribute, range) = name.split_once(";range=")?;
    let (_, last) = range.split_once('-')?;
    Some((attribute, last.parse::<usize>().ok()?.checked_add(1)?))
}

/// Fetches the missing parts of an entry's attributes, and restores their plain names.
pub(crate) async fn complete(connection: &mut Connection, entry: &mut Entry) -> Result<(), Error> {
    let everything = Template::everything();
    // An attribute in parts also appears a second time, empty.
    let parts: Vec<String> = entry
        .attributes
        .iter()
        .filter_map(|(name, _)| Some(name.split_once(";range=")?.0.to_lowercase()))
        .collect();
    let is_shadow = |(name, values): &(String, Vec<Vec<u8>>)| {
        values.is_empty() && parts.contains(&name.to_lowercase())
    };
    entry.attributes.retain(|attribute| !is_shadow(attribute));
    for (name, values) in &mut entry.attributes {
        let mut rounds = 0;
        while let Some((attribute, next)) = goes_on(name) {
            rounds += 1;
            let wanted = [format!("{attribute};range={next}-*")];
            let search = Search {
                base: &entry.dn,
                scope: Scope::Base,
                filter: &everything,
                values: Values::default(),
                attributes: &wanted,
                page: None,
                at_most: 0,
            };
            let prefix = format!("{attribute};range=").to_lowercase();
            let found = connection.search(&search).await?;
            let more = found.into_iter().next().map(|entry| entry.attributes);
            let more = more
                .into_iter()
                .flatten()
                .find(|(name, _)| name.to_lowercase().starts_with(&prefix));
            match more {
                Some((further, more)) if rounds < PARTS_MAX => {
                    values.extend(more);
                    *name = further;
                }
                _ => break,
            }
        }
        if let Some((attribute, range)) = name.split_once(";range=") {
            // A rule that denies a group would miss the values that did not arrive.
            if !range.ends_with("-*") {
                return Err(
                    connection.wrong("a ranged attribute is incomplete, or has too many values")
                );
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
    fn a_range_tells_whether_there_is_more() {
        assert_eq!(goes_on("member;range=0-1499"), Some(("member", 1_500)));
        for name in ["member;range=1500-*", "member", "member;range=0-x"] {
            assert_eq!(goes_on(name), None);
        }
    }
}
