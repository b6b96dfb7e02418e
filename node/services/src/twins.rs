//! Two definitions for one SAML application or one client id: nobody could tell which of them counts, so the second is refused.
//!
//! For SAML, only definitions whose `serviceId` is as simple as an entity id are understood. Those that were twins before stay as they
//! are, and can be changed.
//!
//! Authors at two nodes may be as fast as each other, so every node remembers for a moment what somebody is about to make. In a
//! divided cluster both succeed. Afterwards the older definition counts.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value as Json;

use super::address::literal;
use super::definition::{Protocol, RegisteredService, whole};
use super::json;
use super::uploaded::{self, METADATA};
use castor_util::clock::monotonic;

/// So long a definition is remembered that somebody is about to make. By then all nodes have it that can be reached.
const MAKING: Duration = Duration::from_secs(5);

/// A definition for one application, which says by itself who it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Single {
    /// The id of the definition.
    pub key: String,
    name: String,
    entity_id: String,
}

impl Single {
    /// Reads the text of a definition that is to be stored.
    pub fn read(key: &str, text: &str) -> Option<Self> {
        // Others need not be read.
        let is_one = ["SamlRegisteredService", "clientId"].map(|sign| text.contains(sign));
        let text = Some(text).filter(|_| is_one.contains(&true))?;
        Self::of(key, &whole(&json::parse(text).ok()?))
    }

    /// Whether the text of a definition can be for the same application. Much faster than [`Self::read`], and never wrong when it
    /// says no: every word of the id must be in the text, unless an escape could hide it.
    pub fn may_be_in(&self, text: &str) -> bool {
        let mut words = self.entity_id.split(|c: char| !c.is_ascii_alphanumeric());
        words.all(|word| text.contains(word)) || text.contains("\\u") || text.contains("&#")
    }

    /// The application.
    pub fn entity_id(&self) -> &str {
        &self.entity_id
    }

    /// Reads a definition; `None` if it is for another protocol, or for several applications.
    pub fn of(key: &str, document: &Json) -> Option<Self> {
        let class = document["@class"].as_str()?;
        let entity_id = if Protocol::of(class).has_clients() {
            client(document["clientId"].as_str()?.trim())
        } else {
            let metadata = document[METADATA].as_str();
            let own = metadata.and_then(|text| uploaded::entity_id(text).ok());
            let entity_id = own.or_else(|| literal(document["serviceId"].as_str()?));
            entity_id.filter(|_| class == uploaded::CLASS)?
        };
        Some(Self {
            key: key.to_owned(),
            name: document["name"].as_str().unwrap_or_default().to_owned(),
            entity_id,
        })
    }

    /// The same for a definition that is in force.
    pub fn of_service(service: &RegisteredService) -> Option<Self> {
        let own = service.entity_id().map(str::to_owned);
        let own = own.or_else(|| service.client_id().map(client));
        let literal = || literal(&service.service_id).filter(|_| service.saml.is_some());
        Some(Self {
            key: service.id.to_string(),
            name: service.name.clone(),
            entity_id: own.or_else(literal)?,
        })
    }

    fn place(&self) -> (&str, &str) {
        (&self.key, &self.entity_id)
    }
}

/// What stands in the place of an entity id, which never has a blank.
fn client(id: &str) -> String {
    format!("client {id}")
}

/// The definitions that somebody is about to make, by their application.
#[derive(Debug, Default)]
pub struct Making(Mutex<HashMap<String, (Single, Instant)>>);

impl Making {
    /// Remembers definitions of an author at this node.
    ///
    /// # Errors
    /// Somebody else is about to make one for the same application.
    pub fn begin(&self, wanted: &[Single]) -> Result<(), String> {
        self.remember(wanted, |_, _| false)
    }

    /// The same for an author at any node. If two have begun at the same moment, the definition with the lower id counts at all
    /// nodes.
    ///
    /// # Errors
    /// [`begin`](Self::begin).
    pub fn judge(&self, wanted: &[Single]) -> Result<(), String> {
        let number = |one: &Single| one.key.parse::<i64>().unwrap_or(i64::MAX);
        self.remember(wanted, |one, other| number(one) < number(other))
    }

    /// Forgets the definitions with an id in `changed`, unless they are still `wanted` for the same application.
    pub fn forget(&self, changed: &HashSet<String>, wanted: &[Single]) {
        let wanted: HashSet<(&str, &str)> = wanted.iter().map(Single::place).collect();
        let is_left = |one: &Single| !changed.contains(&one.key) || wanted.contains(&one.place());
        self.making().retain(|_, (one, _)| is_left(one));
    }

    /// Forgets definitions that were refused.
    pub fn end(&self, wanted: &[Single]) {
        let mut making = self.making();
        for one in wanted {
            if making
                .get(&one.entity_id)
                .is_some_and(|(own, _)| own == one)
            {
                making.remove(&one.entity_id);
            }
        }
    }

    fn making(&self) -> MutexGuard<'_, HashMap<String, (Single, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(
        &self,
        wanted: &[Single],
        wins: impl Fn(&Single, &Single) -> bool,
    ) -> Result<(), String> {
        let (mut making, now) = (self.making(), monotonic());
        making.retain(|_, (_, since)| now.duration_since(*since) < MAKING);
        for one in wanted {
            if let Some((other, _)) = making.get(&one.entity_id)
                && other.key != one.key
                && !wins(one, other)
            {
                return Err(format!(
                    "{} (definition {}): {} (definition {}) is being created for {} at the same \
                     time",
                    one.name, one.key, other.name, other.key, one.entity_id
                ));
            }
        }
        let new = wanted
            .iter()
            .map(|one| (one.entity_id.clone(), (one.clone(), now)));
        making.extend(new);
        Ok(())
    }
}

/// Says for each of the `wanted` definitions whether its application has another one. The definitions `before` with an id in
/// `changed` are replaced or deleted.
pub fn find(before: &[Single], changed: &HashSet<String>, wanted: &[Single]) -> Vec<String> {
    let known: HashSet<(&str, &str)> = before.iter().map(Single::place).collect();
    let (same, new): (Vec<&Single>, Vec<&Single>) =
        wanted.iter().partition(|one| known.contains(&one.place()));
    let left = before.iter().filter(|one| !changed.contains(&one.key));
    let mut first: HashMap<&str, &Single> = HashMap::new();
    for one in left.chain(same) {
        first.entry(&one.entity_id).or_insert(one);
    }
    let mut twins = Vec::new();
    for one in new {
        let Single { key, name, .. } = *first.entry(&one.entity_id).or_insert(one);
        if *key != one.key {
            twins.push(format!(
                "{} (definition {}): {name} (definition {key}) already exists for {}: change that \
                 one, or delete it first",
                one.name, one.key, one.entity_id
            ));
        }
    }
    twins
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn single(key: &str, pattern: &str) -> Single {
        let document = json!({ "@class": uploaded::CLASS, "name": "Wiki", "serviceId": pattern });
        Single::of(key, &document).unwrap()
    }

    #[test]
    fn only_possible_twins_have_to_be_parsed() {
        let wanted = single("1", "https://app17.edu/sp");
        assert!(wanted.may_be_in(r#"{"serviceId": "^https://app17\\.edu/sp$"}"#));
        assert!(wanted.may_be_in(r#"{"serviceId": "https://\u0061pp17.edu/sp"}"#));
        assert!(!wanted.may_be_in(r#"{"serviceId": "https://app18.edu/sp"}"#));
    }

    #[test]
    fn a_second_definition_for_an_application_is_found() {
        let before = [
            single("1", "https://a.edu/sp"),
            single("2", "https://b.edu/sp"),
        ];
        let twin = |changed: &[&str], wanted: &[Single]| {
            let changed = changed.iter().map(|&key| key.to_owned()).collect();
            find(&before, &changed, wanted)
        };
        let second = single("3", r"^https://a\.edu/sp$");
        let says = twin(&["3"], std::slice::from_ref(&second));
        assert!(
            says[0].contains("Wiki (definition 1) already exists for https://a.edu/sp"),
            "{says:?}"
        );
        let none: &[String] = &[];
        assert_eq!(
            twin(&["1", "3"], std::slice::from_ref(&second)),
            none,
            "instead of the first"
        );
        assert_eq!(
            twin(&["1"], &[single("1", "https://a.edu/sp")]),
            none,
            "the same again"
        );
        assert_eq!(twin(&["1"], &[single("1", "https://b.edu/sp")]).len(), 1);
        let same = |keys: &[&str]| -> Vec<Single> {
            let all = keys.iter().map(|key| single(key, "https://c.edu/sp"));
            all.collect()
        };
        let all = [same(&["4", "5", "6"]), vec![second]].concat();
        let says = twin(&["3", "4", "5", "6"], &all);
        assert_eq!(says.len(), 3, "one of each application is left: {says:?}");
        let (old, changed) = (same(&["4", "5"]), HashSet::from(["5".to_owned()]));
        assert_eq!(
            find(&old, &changed, &old[1..]),
            none,
            "they were twins before"
        );
    }

    #[test]
    fn of_two_authors_at_two_nodes_one_succeeds() {
        let (first, second) = (
            single("1", "https://a.edu/sp"),
            single("2", "https://a.edu/sp"),
        );
        let (first, second) = (std::slice::from_ref(&first), std::slice::from_ref(&second));
        // Each has begun before the other node asks.
        let (here, there) = (Making::default(), Making::default());
        here.begin(first).and_then(|()| here.judge(first)).unwrap();
        there
            .begin(second)
            .and_then(|()| there.judge(second))
            .unwrap();
        let says = here.judge(second).unwrap_err();
        assert!(says.contains("Wiki (definition 1)"), "{says}");
        there.judge(first).unwrap();
        // One after the other.
        let (here, there) = (Making::default(), Making::default());
        here.begin(second).unwrap();
        there.judge(second).unwrap();
        there.begin(first).unwrap_err();
        there.end(second);
        there.begin(first).unwrap();
        // Somebody deletes a definition, and makes another one at once.
        let changed = HashSet::from(["1".to_owned()]);
        there.forget(&changed, first);
        there.begin(second).unwrap_err();
        there.forget(&changed, &[]);
        there.begin(second).unwrap();
    }

    #[test]
    fn a_client_id_belongs_to_one_definition() {
        let client = |key: &str, id: &str| {
            let class = "org.apereo.cas.services.OidcRegisteredService";
            let text =
                json!({ "@class": class, "name": "Wiki", "serviceId": ".*", "clientId": id });
            Single::read(key, &text.to_string()).unwrap()
        };
        let twin = |wanted| {
            find(
                &[client("1", "a")],
                &HashSet::from(["2".to_owned()]),
                &[wanted],
            )
        };
        assert!(twin(client("2", "a"))[0].contains("already exists for client a"));
        assert!(twin(client("2", "b")).is_empty());
    }

    #[test]
    fn definitions_for_others_have_no_twins() {
        for (class, pattern) in [
            (
                "org.apereo.cas.services.CasRegisteredService",
                "https://a.edu/sp",
            ),
            (uploaded::CLASS, "https://.*"),
            (uploaded::CLASS, "https://a.edu/(x|y)"),
        ] {
            let document = json!({ "@class": class, "name": "Wiki", "serviceId": pattern });
            assert_eq!(Single::of("1", &document), None, "{pattern}");
        }
    }
}
