//! Rejects a second definition for the same SP or client id, because it would be unclear which one
//! applies.
//!
//! For SAML, this covers only definitions with a literal entity id. Existing duplicates are kept
//! and can still be edited.
//!
//! Two operators may create a definition at different nodes at once, so each node briefly reserves
//! the ids being created. During a partition both succeed, and the older definition takes
//! precedence afterward.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value as Json;

use super::base_url::parse_literal;
use super::definition::{RegisteredService, ServiceProtocol, to_json_with_secrets};
use super::json;
use super::uploaded::{self, METADATA_KEY};
use castor_util::clock::monotonic;

/// Long enough for a new definition to be replicated to all reachable nodes.
const RESERVATION_TTL: Duration = Duration::from_secs(5);

/// The entity id or client id of a definition for exactly one SP or client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceIdentity {
    /// The id of the definition.
    pub key: String,
    name: String,
    entity_id: String,
}

impl ServiceIdentity {
    /// Extracts the identity from the text of a definition.
    pub fn parse(key: &str, text: &str) -> Option<Self> {
        // Avoid parsing definitions of other protocols.
        let has_marker = ["SamlRegisteredService", "clientId"].map(|marker| text.contains(marker));
        let text = Some(text).filter(|_| has_marker.contains(&true))?;
        Self::from_document(key, &to_json_with_secrets(&json::parse(text).ok()?))
    }

    /// Returns whether `text` may define the same service. Much faster than [`Self::parse`], and
    /// has no false negatives: every word of the id must occur in the text, unless an escape could
    /// hide it.
    pub fn may_appear_in(&self, text: &str) -> bool {
        let mut words = self.entity_id.split(|c: char| !c.is_ascii_alphanumeric());
        words.all(|word| text.contains(word)) || text.contains("\\u") || text.contains("&#")
    }

    /// Returns the entity id, or `client <id>` for a client.
    pub fn entity_id(&self) -> &str {
        &self.entity_id
    }

    /// Extracts the identity from JSON. Returns `None` for other protocols, and for definitions
    /// that match several SPs.
    pub fn from_document(key: &str, document: &Json) -> Option<Self> {
        let class = document["@class"].as_str()?;
        let entity_id = if ServiceProtocol::from_class(class).has_clients() {
            client_identity(document["clientId"].as_str()?.trim())
        } else {
            let metadata = document[METADATA_KEY].as_str();
            let embedded = metadata.and_then(|text| uploaded::entity_id(text).ok());
            let entity_id = embedded.or_else(|| parse_literal(document["serviceId"].as_str()?));
            entity_id.filter(|_| class == uploaded::SAML_SERVICE_CLASS)?
        };
        Some(Self {
            key: key.to_owned(),
            name: document["name"].as_str().unwrap_or_default().to_owned(),
            entity_id,
        })
    }

    /// Extracts the identity of a loaded service.
    pub fn from_service(service: &RegisteredService) -> Option<Self> {
        let explicit = service.entity_id().map(str::to_owned);
        let explicit = explicit.or_else(|| service.client_id().map(client_identity));
        let literal = || parse_literal(&service.service_id).filter(|_| service.saml.is_some());
        Some(Self {
            key: service.id.to_string(),
            name: service.name.clone(),
            entity_id: explicit.or_else(literal)?,
        })
    }

    fn as_pair(&self) -> (&str, &str) {
        (&self.key, &self.entity_id)
    }
}

/// Formats a client id so that it cannot collide with an entity id, which never contains a space.
fn client_identity(id: &str) -> String {
    format!("client {id}")
}

/// Another definition is being created for the same SP or client.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} (definition {}): {} (definition {}) is being created for {} at the same time",
    proposed.name, proposed.key, reserved.name, reserved.key, proposed.entity_id
)]
pub struct ReservationConflict {
    proposed: Box<ServiceIdentity>,
    reserved: Box<ServiceIdentity>,
}

/// The definitions that are being created, keyed by entity id.
#[derive(Debug, Default)]
pub struct IdentityReservations(Mutex<HashMap<String, (ServiceIdentity, Instant)>>);

impl IdentityReservations {
    /// Reserves identities for a request at this node.
    ///
    /// # Errors
    /// Fails if one is already reserved for another definition.
    pub fn reserve(&self, proposed: &[ServiceIdentity]) -> Result<(), ReservationConflict> {
        self.try_insert(proposed, |_, _| false)
    }

    /// Reserves identities for a request at any node. Of two concurrent requests, the lower
    /// definition id wins at every node.
    ///
    /// # Errors
    /// Fails if a definition with a lower id holds a reservation.
    pub fn arbitrate(&self, proposed: &[ServiceIdentity]) -> Result<(), ReservationConflict> {
        let numeric_id =
            |identity: &ServiceIdentity| identity.key.parse::<i64>().unwrap_or(i64::MAX);
        self.try_insert(proposed, |identity, other| {
            numeric_id(identity) < numeric_id(other)
        })
    }

    /// Releases the reservations of `changed` definitions, unless they are still `proposed` with
    /// the same identity.
    pub fn release_changed(&self, changed: &HashSet<String>, proposed: &[ServiceIdentity]) {
        let proposed: HashSet<(&str, &str)> =
            proposed.iter().map(ServiceIdentity::as_pair).collect();
        let is_kept = |identity: &ServiceIdentity| {
            !changed.contains(&identity.key) || proposed.contains(&identity.as_pair())
        };
        self.lock().retain(|_, (identity, _)| is_kept(identity));
    }

    /// Releases the reservations of a rejected request.
    pub fn release(&self, proposed: &[ServiceIdentity]) {
        let mut reservations = self.lock();
        for identity in proposed {
            if reservations
                .get(&identity.entity_id)
                .is_some_and(|(reserved, _)| reserved == identity)
            {
                reservations.remove(&identity.entity_id);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, (ServiceIdentity, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn try_insert(
        &self,
        proposed: &[ServiceIdentity],
        wins: impl Fn(&ServiceIdentity, &ServiceIdentity) -> bool,
    ) -> Result<(), ReservationConflict> {
        let (mut reservations, now) = (self.lock(), monotonic());
        reservations.retain(|_, (_, since)| now.duration_since(*since) < RESERVATION_TTL);
        for identity in proposed {
            if let Some((other, _)) = reservations.get(&identity.entity_id)
                && other.key != identity.key
                && !wins(identity, other)
            {
                return Err(ReservationConflict {
                    proposed: Box::new(identity.clone()),
                    reserved: Box::new(other.clone()),
                });
            }
        }
        let new = proposed
            .iter()
            .map(|identity| (identity.entity_id.clone(), (identity.clone(), now)));
        reservations.extend(new);
        Ok(())
    }
}

/// Returns an error for each `proposed` definition that duplicates another. Existing definitions
/// whose id is in `changed` are being replaced or deleted.
pub fn find_conflicts(
    existing: &[ServiceIdentity],
    changed: &HashSet<String>,
    proposed: &[ServiceIdentity],
) -> Vec<String> {
    let pairs: HashSet<(&str, &str)> = existing.iter().map(ServiceIdentity::as_pair).collect();
    let (unchanged, added): (Vec<&ServiceIdentity>, Vec<&ServiceIdentity>) = proposed
        .iter()
        .partition(|identity| pairs.contains(&identity.as_pair()));
    let remaining = existing
        .iter()
        .filter(|identity| !changed.contains(&identity.key));
    let mut owners: HashMap<&str, &ServiceIdentity> = HashMap::new();
    for identity in remaining.chain(unchanged) {
        owners.entry(&identity.entity_id).or_insert(identity);
    }
    let mut conflicts = Vec::new();
    for identity in added {
        let ServiceIdentity { key, name, .. } =
            *owners.entry(&identity.entity_id).or_insert(identity);
        if *key != identity.key {
            conflicts.push(format!(
                "{} (definition {}): {name} (definition {key}) already exists for {}: change that \
                 one, or delete it first",
                identity.name, identity.key, identity.entity_id
            ));
        }
    }
    conflicts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn sp_identity(key: &str, pattern: &str) -> ServiceIdentity {
        let document =
            json!({ "@class": uploaded::SAML_SERVICE_CLASS, "name": "Wiki", "serviceId": pattern });
        ServiceIdentity::from_document(key, &document).unwrap()
    }

    #[test]
    fn prefilter_skips_unrelated_definitions() {
        let proposed = sp_identity("1", "https://app17.edu/sp");
        assert!(proposed.may_appear_in(r#"{"serviceId": "^https://app17\\.edu/sp$"}"#));
        assert!(proposed.may_appear_in(r#"{"serviceId": "https://\u0061pp17.edu/sp"}"#));
        assert!(!proposed.may_appear_in(r#"{"serviceId": "https://app18.edu/sp"}"#));
    }

    #[test]
    fn detects_second_definition_for_sp() {
        let existing = [
            sp_identity("1", "https://a.edu/sp"),
            sp_identity("2", "https://b.edu/sp"),
        ];
        let check = |changed: &[&str], proposed: &[ServiceIdentity]| {
            let changed = changed.iter().map(|&key| key.to_owned()).collect();
            find_conflicts(&existing, &changed, proposed)
        };
        let second = sp_identity("3", r"^https://a\.edu/sp$");
        let errors = check(&["3"], std::slice::from_ref(&second));
        assert!(
            errors[0].contains("Wiki (definition 1) already exists for https://a.edu/sp"),
            "{errors:?}"
        );
        let none: &[String] = &[];
        assert_eq!(
            check(&["1", "3"], std::slice::from_ref(&second)),
            none,
            "replacing the first definition is not a conflict"
        );
        assert_eq!(
            check(&["1"], &[sp_identity("1", "https://a.edu/sp")]),
            none,
            "saving a definition unchanged is not a conflict"
        );
        assert_eq!(
            check(&["1"], &[sp_identity("1", "https://b.edu/sp")]).len(),
            1
        );
        let duplicates = |keys: &[&str]| -> Vec<ServiceIdentity> {
            let all = keys.iter().map(|key| sp_identity(key, "https://c.edu/sp"));
            all.collect()
        };
        let all = [duplicates(&["4", "5", "6"]), vec![second]].concat();
        let errors = check(&["3", "4", "5", "6"], &all);
        assert_eq!(
            errors.len(),
            3,
            "all but one definition per SP are rejected: {errors:?}"
        );
        let (old, changed) = (duplicates(&["4", "5"]), HashSet::from(["5".to_owned()]));
        assert_eq!(
            find_conflicts(&old, &changed, &old[1..]),
            none,
            "existing duplicates are not reported"
        );
    }

    #[test]
    fn one_of_two_concurrent_reservations_wins() {
        let (first, second) = (
            sp_identity("1", "https://a.edu/sp"),
            sp_identity("2", "https://a.edu/sp"),
        );
        let (first, second) = (std::slice::from_ref(&first), std::slice::from_ref(&second));
        // Both nodes reserve locally before either queries the other.
        let (node_a, node_b) = (
            IdentityReservations::default(),
            IdentityReservations::default(),
        );
        node_a
            .reserve(first)
            .and_then(|()| node_a.arbitrate(first))
            .unwrap();
        node_b
            .reserve(second)
            .and_then(|()| node_b.arbitrate(second))
            .unwrap();
        let error = node_a.arbitrate(second).unwrap_err().to_string();
        assert!(error.contains("Wiki (definition 1)"), "{error}");
        node_b.arbitrate(first).unwrap();
        // Sequential requests: the first wins.
        let (node_a, node_b) = (
            IdentityReservations::default(),
            IdentityReservations::default(),
        );
        node_a.reserve(second).unwrap();
        node_b.arbitrate(second).unwrap();
        node_b.reserve(first).unwrap_err();
        node_b.release(second);
        node_b.reserve(first).unwrap();
        // Deleting a definition releases its reservation immediately.
        let changed = HashSet::from(["1".to_owned()]);
        node_b.release_changed(&changed, first);
        node_b.reserve(second).unwrap_err();
        node_b.release_changed(&changed, &[]);
        node_b.reserve(second).unwrap();
    }

    #[test]
    fn client_id_must_be_unique() {
        let client = |key: &str, id: &str| {
            let class = "org.apereo.cas.services.OidcRegisteredService";
            let text =
                json!({ "@class": class, "name": "Wiki", "serviceId": ".*", "clientId": id });
            ServiceIdentity::parse(key, &text.to_string()).unwrap()
        };
        let check = |proposed| {
            find_conflicts(
                &[client("1", "a")],
                &HashSet::from(["2".to_owned()]),
                &[proposed],
            )
        };
        assert!(check(client("2", "a"))[0].contains("already exists for client a"));
        assert!(check(client("2", "b")).is_empty());
    }

    #[test]
    fn cas_and_wildcard_definitions_have_no_identity() {
        for (class, pattern) in [
            (
                "org.apereo.cas.services.CasRegisteredService",
                "https://a.edu/sp",
            ),
            (uploaded::SAML_SERVICE_CLASS, "https://.*"),
            (uploaded::SAML_SERVICE_CLASS, "https://a.edu/(x|y)"),
        ] {
            let document = json!({ "@class": class, "name": "Wiki", "serviceId": pattern });
            assert_eq!(
                ServiceIdentity::from_document("1", &document),
                None,
                "{pattern}"
            );
        }
    }
}
