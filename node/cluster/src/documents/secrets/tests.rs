//! Secrets on nodes that change, lose and meet keys and documents in any order.

use std::collections::BTreeSet;

use castor_documents::Stamp;
use castor_proto::ids::NodeName;
use proptest::prelude::*;

use super::super::versions_kept;
use super::*;
use castor_util::clock::Rng;

fn ring_key(id: u32) -> ClusterKey {
    ClusterKey::new(KeyId(id), Zeroizing::new([id as u8; 32]), u64::from(id))
}

/// A node with its disk. The newest key of its ring seals.
struct Machine {
    name: NodeName,
    versions: Versions,
    vault: Vault,
    keys: BTreeSet<u32>,
    removed: BTreeSet<u32>,
    rng: Rng,
}

impl Machine {
    fn new(number: u64) -> Self {
        Self {
            name: NodeName::parse(&format!("n{number}")).unwrap(),
            versions: Versions::new(versions_kept),
            vault: Vault::default(),
            keys: BTreeSet::from([1]),
            removed: BTreeSet::new(),
            rng: Rng::seeded(number),
        }
    }

    fn ring(&self) -> KeyRing {
        let mut keys = self.keys.iter().rev().map(|id| ring_key(*id));
        let ring = KeyRing::new(None, keys.next().unwrap(), None).unwrap();
        ring.with_old(keys)
    }

    fn write(&mut self, id: Id, content: String) {
        let stamp = self.versions.next_stamp(&id, 5, &self.name);
        let version = Version::new(id, stamp, None, "jane", Some(content)).unwrap();
        self.versions.join(version);
    }

    fn keep(&mut self, keys: &[ClusterKey]) {
        for key in keys {
            let (id, content) = wrap(key, &self.ring(), &self.rng).unwrap();
            self.write(id, content);
        }
        self.learn();
    }

    fn learn(&self) {
        self.vault
            .learn(self.versions.of_kind(DATA_KEY), &self.ring());
    }

    fn store(&mut self, id: &Id, secret: &str) {
        if self.vault.is_empty() {
            let key = self.vault.make(5, &self.rng);
            self.keep(&[key]);
        }
        let sealed = self.vault.seal(id, secret, 5, &self.rng).unwrap();
        self.write(id.clone(), sealed);
    }

    fn wrap_anew(&mut self, is_leaving: impl Fn(u32) -> bool) {
        self.learn();
        let keys = self.vault.wrapped_by(&self.versions, |id| is_leaving(id.0));
        self.keep(&keys);
    }

    /// What the keeper of the keys does with a change of the ring.
    fn take_ring(&mut self, keys: BTreeSet<u32>, removed: BTreeSet<u32>) {
        let before = std::mem::replace(&mut self.keys, keys.clone());
        self.wrap_anew(|id| !keys.contains(&id));
        drop(before);
        self.removed = removed;
    }

    fn restart(&mut self) {
        self.vault = Vault::default();
        self.learn();
    }

    fn read(&self, id: &Id) -> Option<String> {
        let version = self.versions.latest(id)?;
        let opened = self.vault.open(id, version.content()?).ok()?;
        Some(opened.to_string())
    }
}

#[derive(Clone, Debug)]
enum Step {
    Store(usize, u8),
    /// Makes a key of which only this node knows.
    Rotate(usize),
    /// Removes the oldest key.
    Remove(usize),
    Restart(usize),
    TellKeys(usize, usize),
    TellDocuments(usize, usize),
}

fn any_step() -> impl Strategy<Value = Step> {
    let node = || 0_usize..3;
    prop_oneof![
        (node(), 0_u8..3).prop_map(|(node, key)| Step::Store(node, key)),
        node().prop_map(Step::Rotate),
        node().prop_map(Step::Remove),
        node().prop_map(Step::Restart),
        (node(), node()).prop_map(|(from, to)| Step::TellKeys(from, to)),
        (node(), node()).prop_map(|(from, to)| Step::TellDocuments(from, to)),
    ]
}

fn secret(key: u8) -> Id {
    Id::new(SAML_KEY, key.to_string())
}

fn perform(nodes: &mut [Machine], step: &Step, newest: &mut u32) {
    match *step {
        Step::Store(node, key) => nodes[node].store(&secret(key), &format!("secret {key}")),
        Step::Rotate(node) => {
            *newest += 1;
            let id = *newest;
            nodes[node].keys.insert(id);
            nodes[node].wrap_anew(|wraps| wraps != id);
        }
        Step::Remove(node) => {
            let (mut keys, mut removed) = (nodes[node].keys.clone(), nodes[node].removed.clone());
            if keys.len() > 1 {
                removed.extend(keys.pop_first());
                nodes[node].take_ring(keys, removed);
            }
        }
        Step::Restart(node) => nodes[node].restart(),
        Step::TellKeys(from, to) => {
            let removed = &nodes[from].removed | &nodes[to].removed;
            let keys = &(&nodes[from].keys | &nodes[to].keys) - &removed;
            // The last key of all stays.
            if !keys.is_empty() {
                nodes[to].take_ring(keys, removed);
            }
        }
        Step::TellDocuments(from, to) => {
            let versions: Vec<Version> = nodes[from].versions.iter().cloned().collect();
            for version in versions {
                nodes[to].versions.join(version);
            }
            nodes[to].learn();
        }
    }
}

proptest! {
    #[test]
    fn every_secret_opens_on_every_node_after_any_change_of_keys(
        steps in prop::collection::vec(any_step(), 0..40)
    ) {
        let mut nodes = [1, 2, 3].map(Machine::new);
        let mut newest = 1;
        for step in &steps {
            perform(&mut nodes, step, &mut newest);
        }
        // The nodes find each other again.
        for _ in 0..4 {
            for (from, to) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
                perform(&mut nodes, &Step::TellKeys(from, to), &mut newest);
                perform(&mut nodes, &Step::TellDocuments(from, to), &mut newest);
            }
        }
        for key in 0..3 {
            let was_stored = steps.iter().any(|step| matches!(step, Step::Store(_, other) if *other == key));
            let expected = was_stored.then(|| format!("secret {key}"));
            for node in &mut nodes {
                prop_assert_eq!(node.read(&secret(key)), expected.clone());
                node.restart();
                prop_assert_eq!(node.read(&secret(key)), expected.clone());
            }
        }
    }

    #[test]
    fn any_content_is_read_without_panic(content in "\\PC{0,200}") {
        let mut node = Machine::new(1);
        node.write(Id::new(DATA_KEY, "0000000a"), content.clone());
        node.store(&secret(1), "x");
        prop_assert!(node.vault.open(&secret(1), &content).is_err());
    }
}

#[test]
fn a_secret_opens_only_as_its_own_document() {
    let mut node = Machine::new(1);
    node.store(&secret(1), "the key");
    let version = node.versions.latest(&secret(1)).unwrap().clone();
    let sealed = version.content().unwrap();
    assert!(!version.text().contains("the key"));
    assert_eq!(node.read(&secret(1)).unwrap(), "the key");
    assert!(node.vault.open(&secret(2), sealed).is_err());
    let moved = Id::new(SECOND_FACTOR, "1");
    assert!(node.vault.open(&moved, sealed).is_err());
    // A data key under another name is none.
    let data_key = node.versions.of_kind(DATA_KEY).next().unwrap().clone();
    let stamp: Stamp = data_key.stamp().clone();
    let content = data_key.content().map(str::to_owned);
    let renamed = Version::new(Id::new(DATA_KEY, "0000000a"), stamp, None, "", content).unwrap();
    assert!(unwrap(&node.ring(), &renamed).is_none());
}

#[test]
fn a_backup_of_documents_and_ring_opens_its_secrets() {
    let mut node = Machine::new(1);
    node.store(&secret(1), "the key");
    node.keys.insert(2);
    node.wrap_anew(|id| id != 2);
    let versions: Vec<Version> = node.versions.iter().cloned().collect();
    let ring = KeyRing::parse(&node.ring().format()).unwrap();
    assert_eq!(unopened(&versions, &ring), 0);
    let other = KeyRing::new(None, ring_key(9), None).unwrap();
    assert_eq!(unopened(&versions, &other), 1);
}
