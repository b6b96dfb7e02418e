//! Pseudonyms for the tickets in a history.
//!
//! A pseudonym is a 64-bit keyed hash that is stable within a run. The key is never stored. With a
//! million tickets, about one run in thirty million has a collision. The ticket's prefix and
//! sequence number are kept, so that it can be found in server logs.

use std::hash::{BuildHasher, RandomState};

use crate::cas::validation::Attributes;

/// Holds the hash key of one run.
#[derive(Default)]
pub(super) struct Pseudonymizer(RandomState);

impl Pseudonymizer {
    pub(super) fn ticket(&self, id: &str) -> String {
        let head: Vec<&str> = id.splitn(3, '-').take(2).collect();
        format!("{}~{:016x}", head.join("-"), self.0.hash_one(id))
    }

    pub(super) fn attributes(&self, attributes: &Attributes) -> String {
        format!("{:016x}", self.0.hash_one(attributes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pseudonyms_are_distinct_and_hide_the_ticket() {
        let pseudonyms = Pseudonymizer::default();
        let pseudonym = pseudonyms.ticket("ST-12-secretsecret-ab12cd34");
        assert!(
            pseudonym.starts_with("ST-12~")
                && !pseudonym.contains("secret")
                && !pseudonym.contains("ab12")
        );
        assert_eq!(pseudonym, pseudonyms.ticket("ST-12-secretsecret-ab12cd34"));
        assert_ne!(pseudonym, pseudonyms.ticket("ST-12-secretsecreT-ab12cd34"));
        assert_ne!(
            pseudonym,
            Pseudonymizer::default().ticket("ST-12-secretsecret-ab12cd34")
        );
    }
}
