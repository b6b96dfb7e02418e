//! Tells whether Castor knows the people in an imported table: their names may have another form, such as an address for mail.

use std::collections::BTreeMap;

use serde_json::json;

use crate::client::{AdminClient, parse_response};
use crate::table::sanitize;
use castor_api::accounts::UnknownAccounts;
use castor_cluster::documents::name_ids::ImportedNameId;
use castor_user::UserKey;
use castor_util::formatting::pluralize;

/// So many people are looked up: enough to notice names of another form, and few enough for a directory.
const SAMPLE_SIZE: usize = 200;
/// So many unknown people are named.
const MAX_LISTED_USERS: usize = 5;

/// Some people of the table, or all.
pub(super) struct UserSample {
    /// How many there are.
    pub(super) size: usize,
    /// Those that are in no source of accounts.
    pub(super) unknown: Vec<String>,
}

impl UserSample {
    /// `None` if the node cannot tell. The documents that have the names are chosen by a digest, so the first people are as good
    /// as any.
    pub(super) fn look_up<'a>(
        client: &AdminClient,
        names: impl Iterator<Item = &'a ImportedNameId>,
    ) -> Option<Self> {
        let mut users = BTreeMap::new();
        for record in names {
            users
                .entry(UserKey::new(&record.user))
                .or_insert(&record.user);
            if users.len() == SAMPLE_SIZE {
                break;
            }
        }
        let sample: Vec<&String> = users.into_values().collect();
        let body = json!({ "people": sample });
        let response = client.send_json("/admin/v1/accounts/unknown", &body).ok()?;
        Some(Self {
            size: sample.len(),
            unknown: parse_response::<UnknownAccounts>(&response).ok()?.unknown?,
        })
    }

    /// What the operator should look at.
    pub(super) fn warning(&self) -> Option<String> {
        let examples: Vec<&str> = self
            .unknown
            .iter()
            .take(MAX_LISTED_USERS)
            .map(String::as_str)
            .collect();
        (!examples.is_empty()).then(|| {
            format!(
                "{} of {} looked up are in no account source, such as {}: if they have not left, \
                 correct their principalName",
                self.unknown.len(),
                pluralize(self.size, "user", "users"),
                sanitize(&examples.join(", ")),
            )
        })
    }
}
