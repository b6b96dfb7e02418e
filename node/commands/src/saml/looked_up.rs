//! Tells whether Castor knows the people in an imported table: their names may have another form, such as an address for mail.

use std::collections::BTreeMap;

use serde_json::json;

use crate::client::{Client, read_answer};
use crate::table::harmless;
use castor_api::accounts::Unknown;
use castor_cluster::documents::name_ids::KnownName;
use castor_user::UserKey;
use castor_util::words::count_of;

/// So many people are looked up: enough to notice names of another form, and few enough for a directory.
const LOOKED_UP_MAX: usize = 200;
/// So many unknown people are named.
const UNKNOWN_NAMED: usize = 5;

/// Some people of the table, or all.
pub(super) struct LookedUp {
    /// How many there are.
    pub(super) people: usize,
    /// Those that are in no source of accounts.
    pub(super) unknown: Vec<String>,
}

impl LookedUp {
    /// `None` if the node cannot tell. The documents that have the names are chosen by a digest, so the first people are as good
    /// as any.
    pub(super) fn ask<'a>(
        client: &Client,
        names: impl Iterator<Item = &'a KnownName>,
    ) -> Option<Self> {
        let mut people = BTreeMap::new();
        for known in names {
            people
                .entry(UserKey::of(&known.person))
                .or_insert(&known.person);
            if people.len() == LOOKED_UP_MAX {
                break;
            }
        }
        let asked: Vec<&String> = people.into_values().collect();
        let body = json!({ "people": asked });
        let answer = client.send_json("/admin/v1/accounts/unknown", &body).ok()?;
        Some(Self {
            people: asked.len(),
            unknown: read_answer::<Unknown>(&answer).ok()?.unknown?,
        })
    }

    /// What the operator should look at.
    pub(super) fn says(&self) -> Option<String> {
        let some: Vec<&str> = self
            .unknown
            .iter()
            .take(UNKNOWN_NAMED)
            .map(String::as_str)
            .collect();
        (!some.is_empty()).then(|| {
            format!(
                "{} of {} looked up are in no account source, such as {}: if they have not left, \
                 correct their principalName",
                self.unknown.len(),
                count_of(self.people, "user", "users"),
                harmless(&some.join(", ")),
            )
        })
    }
}
