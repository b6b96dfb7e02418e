//! State that the server shares with the network: gossiped notes, bans, join keys and incoming peer
//! queries.
//!
//! A note is a small key-value pair that a component of the server publishes by gossip. Every live
//! node receives it within a second, including nodes that start later. Notes survive a restart of
//! the network within the process. Older releases ignore them.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use castor_proto::ids::NodeName;
use castor_proto::seal::KeyId;
use castor_proto::time::WallMs;
use chitchat::NodeState;
use tokio::sync::{mpsc, oneshot, watch};

use super::bans::BanList;
use super::gossip_keys::{self, GossipKeyValueError};
use super::unreachable::UnreachableSeed;

const KEY_PREFIX: &str = "note.";
/// The maximum number of notes read per node. It must cover all current and removed cluster keys,
/// and all bans.
const MAX_NOTES: usize = 512;

const MAX_PENDING_QUERIES: usize = 64;

/// A node's notes by name. Each name starts with a namespace and a dot.
pub type GossipNotes = BTreeMap<String, String>;

/// A query from another node.
#[derive(Debug)]
pub struct IncomingQuery {
    /// The sender.
    pub from: NodeName,
    /// The encoded query.
    pub payload: Vec<u8>,
    /// The channel for the response. If it is dropped, the sender gets an error.
    pub reply: oneshot::Sender<Vec<u8>>,
}

/// The state shared between the server and the network. It outlives restarts of the network.
#[derive(Debug)]
pub struct GossipBoard {
    own_notes: watch::Sender<GossipNotes>,
    peer_notes: watch::Sender<BTreeMap<NodeName, GossipNotes>>,
    banned: watch::Sender<BanList>,
    joined: watch::Sender<BTreeMap<NodeName, WallMs>>,
    join_keys: watch::Sender<Vec<KeyId>>,
    seeds: watch::Sender<Vec<UnreachableSeed>>,
    query_tx: mpsc::Sender<IncomingQuery>,
    query_rx: Mutex<Option<mpsc::Receiver<IncomingQuery>>>,
}

impl Default for GossipBoard {
    fn default() -> Self {
        let (query_tx, query_rx) = mpsc::channel(MAX_PENDING_QUERIES);
        Self {
            own_notes: watch::channel(GossipNotes::new()).0,
            peer_notes: watch::channel(BTreeMap::new()).0,
            banned: watch::Sender::default(),
            joined: watch::Sender::default(),
            join_keys: watch::Sender::default(),
            seeds: watch::channel(Vec::new()).0,
            query_tx,
            query_rx: Mutex::new(Some(query_rx)),
        }
    }
}

const TOKEN_NAMESPACE: &str = "token";

impl GossipBoard {
    /// Replaces the published notes of one namespace.
    ///
    /// # Errors
    /// Fails if a key or value is not valid for gossip. Nothing is changed in that case.
    pub fn publish(&self, namespace: &str, notes: &GossipNotes) -> Result<(), GossipKeyValueError> {
        let qualify =
            |(name, text): (&String, &String)| (format!("{namespace}.{name}"), text.clone());
        let notes: GossipNotes = notes.iter().map(qualify).collect();
        for (name, text) in &notes {
            gossip_keys::validate(&gossip_key(name), text)?;
        }
        self.own_notes.send_if_modified(|own| {
            let mut new = own.clone();
            new.retain(|name, _| name.split('.').next() != Some(namespace));
            new.extend(notes);
            std::mem::replace(own, new) != *own
        });
        Ok(())
    }

    /// Subscribes to the notes of the live peers.
    pub fn peer_notes(&self) -> watch::Receiver<BTreeMap<NodeName, GossipNotes>> {
        self.peer_notes.subscribe()
    }

    /// Replaces the ban list, and closes the links to banned nodes.
    pub fn set_banned(&self, bans: BanList) {
        self.banned.send_replace(bans);
    }

    /// Returns the issue time of the certificate with which this peer last linked, if it came from
    /// a join token.
    pub fn joined_at(&self, node: &NodeName) -> Option<WallMs> {
        self.joined.borrow().get(node).copied()
    }

    /// Admits peers that have one of these keys, even without a key of the ring. They then get the
    /// ring from the notes.
    pub fn set_join_keys(&self, keys: Vec<KeyId>) {
        self.join_keys.send_replace(keys);
    }

    /// Announces which join token this node has, and in which round of a replacement.
    pub fn set_token(&self, label: Option<String>) {
        // Cannot fail, because the label is short.
        let _ = self.publish(
            TOKEN_NAMESPACE,
            &label
                .map(|label| ("label".to_owned(), label))
                .into_iter()
                .collect(),
        );
    }

    /// The live nodes that have announced each join token. `me` is this node.
    pub fn tokens(&self, me: &NodeName) -> BTreeMap<String, Vec<NodeName>> {
        let (own, others) = (self.own_notes.borrow(), self.peer_notes.borrow());
        let mut tokens = BTreeMap::<String, Vec<NodeName>>::new();
        for (node, notes) in others.iter().chain([(me, &*own)]) {
            if let Some((_, label)) = notes_in_namespace(notes, TOKEN_NAMESPACE).next() {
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

    /// Subscribes to this node's notes in all namespaces.
    pub fn own_notes(&self) -> watch::Receiver<GossipNotes> {
        self.own_notes.subscribe()
    }

    /// Takes the receiver of incoming queries. Returns `None` after the first call.
    pub fn take_queries(&self) -> Option<mpsc::Receiver<IncomingQuery>> {
        let mut query_rx = self.query_rx.lock().unwrap_or_else(PoisonError::into_inner);
        query_rx.take()
    }

    /// The seeds that have never answered this node, or not for a long time.
    pub fn unreachable_seeds(&self) -> Vec<UnreachableSeed> {
        self.seeds.borrow().clone()
    }

    pub(super) fn set_unreachable_seeds(&self, seeds: Vec<UnreachableSeed>) {
        self.seeds.send_replace(seeds);
    }

    pub(super) fn query_sender(&self) -> &mpsc::Sender<IncomingQuery> {
        &self.query_tx
    }

    pub(super) fn banned(&self) -> watch::Receiver<BanList> {
        self.banned.subscribe()
    }

    pub(super) fn update_peer_notes<'a>(
        &self,
        live: impl Iterator<Item = (NodeName, &'a NodeState)>,
    ) {
        let notes = live.map(|(node, state)| (node, published_notes(state)));
        self.set_peer_notes(notes.collect());
    }

    pub(super) fn set_peer_notes(&self, notes: BTreeMap<NodeName, GossipNotes>) {
        self.peer_notes
            .send_if_modified(|others| std::mem::replace(others, notes) != *others);
    }
}

/// Returns the notes in one namespace, without the prefix.
pub fn notes_in_namespace<'a>(
    notes: &'a GossipNotes,
    namespace: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let strip_namespace = move |name: &'a str| name.strip_prefix(namespace)?.strip_prefix('.');
    notes
        .iter()
        .filter_map(move |(name, text)| Some((strip_namespace(name)?, text.as_str())))
}

fn gossip_key(name: &str) -> String {
    format!("{KEY_PREFIX}{name}")
}

/// Makes the published keys match these notes.
pub(super) fn write_notes(notes: &GossipNotes, state: &mut NodeState) {
    let published = state.iter_prefix(KEY_PREFIX);
    let published: Vec<String> = published.map(|(key, _)| key.to_owned()).collect();
    let is_current = |key: &str| {
        key.strip_prefix(KEY_PREFIX)
            .is_some_and(|name| notes.contains_key(name))
    };
    for key in published.iter().filter(|key| !is_current(key)) {
        state.delete(key);
    }
    for (name, text) in notes {
        state.set(gossip_key(name), text);
    }
}

fn published_notes(state: &NodeState) -> GossipNotes {
    let published = state.iter_prefix(KEY_PREFIX).take(MAX_NOTES);
    let named = published.filter_map(|(key, text)| {
        Some((key.strip_prefix(KEY_PREFIX)?.to_owned(), text.value.clone()))
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notes(all: &[(&str, &str)]) -> GossipNotes {
        let owned = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        all.iter().map(owned).collect()
    }

    #[test]
    fn peer_reads_only_latest_notes() {
        let mut state = NodeState::for_test();
        state.set("phase", "ready");
        let node = NodeName::parse("n1").unwrap();
        let board = GossipBoard::default();
        let others = board.peer_notes();
        for published in [
            notes(&[("a", "1"), ("b", "2")]),
            notes(&[("b", "3")]),
            notes(&[("a", "4"), ("b", "3")]),
        ] {
            write_notes(&published, &mut state);
            board.update_peer_notes(std::iter::once((node.clone(), &state)));
            assert_eq!(
                *others.borrow(),
                BTreeMap::from([(node.clone(), published)])
            );
        }
        assert_eq!(state.get("phase"), Some("ready"));
    }

    #[test]
    fn invalid_note_changes_nothing() {
        let board = GossipBoard::default();
        board.publish("x", &notes(&[("a", "1")])).unwrap();
        let long = "x".repeat(1_025);
        for bad in [&[("a", "2"), ("Ä", "1")][..], &[("a", &long)]] {
            assert_eq!(board.publish("x", &notes(bad)), Err(GossipKeyValueError));
        }
        board.publish("y", &notes(&[("a", "3")])).unwrap();
        assert_eq!(
            *board.own_notes().borrow(),
            notes(&[("x.a", "1"), ("y.a", "3")])
        );
        board.publish("x", &notes(&[("b", "4")])).unwrap();
        let own = board.own_notes().borrow().clone();
        assert_eq!(own, notes(&[("x.b", "4"), ("y.a", "3")]));
        assert_eq!(
            notes_in_namespace(&own, "x").collect::<Vec<_>>(),
            [("b", "4")]
        );
    }
}
