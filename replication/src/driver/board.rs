//! What the application of a node tells those of the other nodes, and which nodes it has banned.
//!
//! Notes travel by gossip, each under a name that the application chooses. Promises: every node that is alive has them
//! within a second, also one that starts later; they outlast a restart of the network in the same process; older
//! releases ignore them.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use castor_proto::ids::NodeName;
use castor_proto::ids::WallMs;
use castor_proto::seal::KeyId;
use chitchat::NodeState;
use tokio::sync::{mpsc, oneshot, watch};

use super::bans::Bans;
use super::gossip_keys::{self, BadKeyValue};
use super::unreachable::UnreachableSeed;

const KEY_PREFIX: &str = "note.";
/// Most notes that are read of one node: all keys of the cluster, all that were removed, and all banned nodes.
const NOTES_MAX: usize = 512;

/// Questions that wait for the application.
const WAITING_MAX: usize = 64;

/// The notes of a node, by name. Each name begins with the part of the application that wrote it, and a dot.
pub type Notes = BTreeMap<String, String>;

/// A question of another node's application.
#[derive(Debug)]
pub struct Question {
    /// The node that asks.
    pub from: NodeName,
    /// What it asks.
    pub text: Vec<u8>,
    /// Where the answer goes; without one the other node gets an error.
    pub answer: oneshot::Sender<Vec<u8>>,
}

/// Outlives the network, which reads and fills it.
#[derive(Debug)]
pub struct Board {
    own: watch::Sender<Notes>,
    others: watch::Sender<BTreeMap<NodeName, Notes>>,
    banned: watch::Sender<Bans>,
    joined: watch::Sender<BTreeMap<NodeName, WallMs>>,
    join_keys: watch::Sender<Vec<KeyId>>,
    seeds: watch::Sender<Vec<UnreachableSeed>>,
    questions: mpsc::Sender<Question>,
    asked: Mutex<Option<mpsc::Receiver<Question>>>,
}

impl Default for Board {
    fn default() -> Self {
        let (questions, asked) = mpsc::channel(WAITING_MAX);
        Self {
            own: watch::channel(Notes::new()).0,
            others: watch::channel(BTreeMap::new()).0,
            banned: watch::Sender::default(),
            joined: watch::Sender::default(),
            join_keys: watch::Sender::default(),
            seeds: watch::channel(Vec::new()).0,
            questions,
            asked: Mutex::new(Some(asked)),
        }
    }
}

const TOKEN: &str = "token";

impl Board {
    /// Tells the other nodes these notes of one part of the application, and none that it told before.
    ///
    /// # Errors
    /// Gossip cannot carry one of them; nothing has changed.
    pub fn publish(&self, part: &str, notes: &Notes) -> Result<(), BadKeyValue> {
        let named = |(name, text): (&String, &String)| (format!("{part}.{name}"), text.clone());
        let notes: Notes = notes.iter().map(named).collect();
        for (name, text) in &notes {
            gossip_keys::check(&key(name), text)?;
        }
        self.own.send_if_modified(|own| {
            let mut new = own.clone();
            new.retain(|name, _| name.split('.').next() != Some(part));
            new.extend(notes);
            std::mem::replace(own, new) != *own
        });
        Ok(())
    }

    /// The notes of the other nodes that are alive.
    pub fn others(&self) -> watch::Receiver<BTreeMap<NodeName, Notes>> {
        self.others.subscribe()
    }

    /// Refuses these nodes from now on and closes their links; lets in all others.
    pub fn set_banned(&self, bans: Bans) {
        self.banned.send_replace(bans);
    }

    /// When a join token made the certificate with which this peer last linked; `None` if none did.
    pub fn joined_at(&self, node: &NodeName) -> Option<WallMs> {
        self.joined.borrow().get(node).copied()
    }

    /// Links with peers that have one of these keys, even if they have no key of the ring. They then get the ring from the notes.
    pub fn set_join_keys(&self, keys: Vec<KeyId>) {
        self.join_keys.send_replace(keys);
    }

    /// Announces which join token this node has, and in which round of a replacement.
    pub fn set_token(&self, label: Option<String>) {
        // Cannot fail: it is short.
        let _ = self.publish(
            TOKEN,
            &label
                .map(|label| ("label".to_owned(), label))
                .into_iter()
                .collect(),
        );
    }

    /// The live nodes that have announced each join token. `me` is this node.
    pub fn tokens(&self, me: &NodeName) -> BTreeMap<String, Vec<NodeName>> {
        let (own, others) = (self.own.borrow(), self.others.borrow());
        let mut tokens = BTreeMap::<String, Vec<NodeName>>::new();
        for (node, notes) in others.iter().chain([(me, &*own)]) {
            if let Some((_, label)) = of_part(notes, TOKEN).next() {
                tokens
                    .entry(label.to_owned())
                    .or_default()
                    .push(node.clone());
            }
        }
        tokens
    }

    pub(super) fn join_keys(&self) -> Vec<KeyId> {
        self.join_keys.borrow().clone()
    }

    pub(super) fn set_joined(&self, peers: BTreeMap<NodeName, WallMs>) {
        self.joined.send_replace(peers);
    }

    /// The notes of this node, of all parts of the application.
    pub fn own(&self) -> watch::Receiver<Notes> {
        self.own.subscribe()
    }

    /// The questions of other nodes; only the first caller gets them.
    pub fn take_questions(&self) -> Option<mpsc::Receiver<Question>> {
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        asked.take()
    }

    /// The seeds that have never answered this node, or not for a long time.
    pub fn unreachable_seeds(&self) -> Vec<UnreachableSeed> {
        self.seeds.borrow().clone()
    }

    pub(super) fn set_unreachable_seeds(&self, seeds: Vec<UnreachableSeed>) {
        self.seeds.send_replace(seeds);
    }

    pub(super) fn questions(&self) -> &mpsc::Sender<Question> {
        &self.questions
    }

    pub(super) fn banned(&self) -> watch::Receiver<Bans> {
        self.banned.subscribe()
    }

    /// Takes in what the nodes that are alive publish.
    pub(super) fn hear<'a>(&self, live: impl Iterator<Item = (NodeName, &'a NodeState)>) {
        let heard = live
            .map(|(node, state)| (node, published_notes(state)))
            .collect();
        self.others
            .send_if_modified(|others| std::mem::replace(others, heard) != *others);
    }
}

/// The notes that one part of the application has written.
pub fn of_part<'a>(notes: &'a Notes, part: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let of_it = move |name: &'a str| name.strip_prefix(part)?.strip_prefix('.');
    notes
        .iter()
        .filter_map(move |(name, text)| Some((of_it(name)?, text.as_str())))
}

fn key(name: &str) -> String {
    format!("{KEY_PREFIX}{name}")
}

/// Makes the published keys match these notes.
pub(super) fn write(notes: &Notes, state: &mut NodeState) {
    let published = state.iter_prefix(KEY_PREFIX);
    let published: Vec<String> = published.map(|(key, _)| key.to_owned()).collect();
    let stays = |key: &str| {
        key.strip_prefix(KEY_PREFIX)
            .is_some_and(|name| notes.contains_key(name))
    };
    for key in published.iter().filter(|key| !stays(key)) {
        state.delete(key);
    }
    for (name, text) in notes {
        state.set(key(name), text);
    }
}

fn published_notes(state: &NodeState) -> Notes {
    let told = state.iter_prefix(KEY_PREFIX).take(NOTES_MAX);
    let named = told.filter_map(|(key, text)| {
        Some((key.strip_prefix(KEY_PREFIX)?.to_owned(), text.value.clone()))
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notes(all: &[(&str, &str)]) -> Notes {
        let owned = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        all.iter().map(owned).collect()
    }

    #[test]
    fn another_node_reads_the_latest_notes_and_nothing_else() {
        let mut state = NodeState::for_test();
        state.set("phase", "ready");
        let node = NodeName::parse("n1").unwrap();
        let board = Board::default();
        let others = board.others();
        for said in [
            notes(&[("a", "1"), ("b", "2")]),
            notes(&[("b", "3")]),
            notes(&[("a", "4"), ("b", "3")]),
        ] {
            write(&said, &mut state);
            board.hear(std::iter::once((node.clone(), &state)));
            assert_eq!(*others.borrow(), BTreeMap::from([(node.clone(), said)]));
        }
        assert_eq!(state.get("phase"), Some("ready"));
    }

    #[test]
    fn what_gossip_cannot_carry_changes_nothing() {
        let board = Board::default();
        board.publish("x", &notes(&[("a", "1")])).unwrap();
        let long = "x".repeat(1_025);
        for bad in [&[("a", "2"), ("Ä", "1")][..], &[("a", &long)]] {
            assert_eq!(board.publish("x", &notes(bad)), Err(BadKeyValue));
        }
        board.publish("y", &notes(&[("a", "3")])).unwrap();
        assert_eq!(*board.own().borrow(), notes(&[("x.a", "1"), ("y.a", "3")]));
        board.publish("x", &notes(&[("b", "4")])).unwrap();
        let own = board.own().borrow().clone();
        assert_eq!(own, notes(&[("x.b", "4"), ("y.a", "3")]));
        assert_eq!(of_part(&own, "x").collect::<Vec<_>>(), [("b", "4")]);
    }
}
