//! Resolves a user's group memberships, including nested groups.

use std::collections::BTreeSet;

use crate::connection::Connection;
use crate::error::LdapError;
use crate::message::{NO_ATTRIBUTES, Scope, SearchRequest};
use castor_ldap_syntax::dn::normalize;
use castor_ldap_syntax::filter::{FilterTemplate, FilterValues};

/// Below Active Directory's default `MaxPageSize` of 1,000.
const PAGE_SIZE: u16 = 500;

/// The search that finds a user's groups.
#[derive(Debug, Clone)]
pub struct GroupSearch {
    /// The base DN.
    pub base: String,
    /// The filter for groups that have `{dn}` or `{user}` as a member.
    pub filter: FilterTemplate,
    /// The attribute that holds the group name, such as `cn`. If empty, the DN is the name.
    pub name_attribute: String,
    /// The membership attribute, used to resolve nested groups.
    pub member_attribute: String,
    /// The maximum nesting depth.
    pub max_depth: u8,
}

impl GroupSearch {
    /// Returns the names of a user's groups, up to `max_depth`. A search that exceeds the connection limits fails,
    /// because access rules must not see a partial list.
    pub(crate) async fn find_groups(
        &self,
        connection: &mut Connection,
        values: FilterValues<'_>,
    ) -> Result<Vec<Vec<u8>>, LdapError> {
        let attributes = [if self.name_attribute.is_empty() {
            NO_ATTRIBUTES
        } else {
            &self.name_attribute
        }
        .to_owned()];
        let mut seen = BTreeSet::new();
        let mut names = Vec::new();
        let mut filter = self.filter.clone();
        for _ in 0..=self.max_depth {
            let search = SearchRequest {
                base: &self.base,
                scope: Scope::Subtree,
                filter: &filter,
                values,
                attributes: &attributes,
                page: Some((PAGE_SIZE, &[])),
                size_limit: 0,
            };
            let mut new_group_dns = Vec::new();
            let found = connection.search(&search).await;
            for group in found.map_err(LdapError::in_group_search)? {
                if seen.insert(normalize(&group.dn)) {
                    if self.name_attribute.is_empty() {
                        names.push(group.dn.clone().into_bytes());
                    } else {
                        names.extend(group.values(&self.name_attribute).iter().cloned());
                    }
                    new_group_dns.push(group.dn.into_bytes());
                }
            }
            if new_group_dns.is_empty() {
                break;
            }
            // One search finds all groups of a level.
            filter = FilterTemplate::any_of(&self.member_attribute, new_group_dns.into_iter());
        }
        names.sort();
        names.dedup();
        Ok(names)
    }
}
