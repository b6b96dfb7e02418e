//! Tells the other nodes which links this one has, and how large a datagram passes on each. Nothing in a node depends on it;
//! `castor doctor` compares what all say.

use std::collections::BTreeMap;
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::KeyRing;
use tokio::time::Instant;

use super::board::{Notes, of_part};
use super::clock;
use super::gossip_keys::VALUE_MAX;
use super::shared::Shared;

/// The part of the program that writes these notes.
const PART: &str = "reach";
/// How often a node looks whether something has changed.
const LOOK: Duration = Duration::from_secs(1);
/// How long QUIC may take to find out the largest datagram of a new connection.
const PROBING: Duration = Duration::from_secs(30);

/// What a node tells.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// The id of the current key, and a digest of the ids and roles of all keys.
    pub keys: String,
    /// The nodes to which it has a link, each with the largest datagram that passes, in bytes; 0 while this is not known
    /// yet.
    pub links: BTreeMap<String, u16>,
}

impl Reach {
    /// Finds it among the notes of a node.
    pub fn find(notes: &Notes) -> Option<Self> {
        let text: String = of_part(notes, PART).map(|(_, text)| text).collect();
        let (keys, links) = text.split_once('\n')?;
        let links = links.split_terminator(' ').map(|link| {
            let (node, size) = link.split_once('=')?;
            let node = NodeName::parse(node).ok()?;
            Some((node.to_string(), size.parse().ok()?))
        });
        Some(Self {
            keys: keys.to_owned(),
            links: links.collect::<Option<_>>()?,
        })
    }

    /// One note, or several if the links outgrow a value of gossip (rule 28). Older releases read only the first.
    fn notes(&self) -> Notes {
        let mut texts = Vec::new();
        let mut text = format!("{}\n", self.keys);
        for (node, size) in &self.links {
            let link = format!("{node}={size} ");
            if text.len() + link.len() > VALUE_MAX {
                texts.push(std::mem::take(&mut text));
            }
            text.push_str(&link);
        }
        texts.push(text);
        let names = (2..).map(|number| format!("now{number}"));
        let names = std::iter::once("now".to_owned()).chain(names);
        names.zip(texts).collect()
    }
}

/// Tells it until the network stops.
pub(super) async fn run(shared: &Shared) {
    let mut links = Links::default();
    let mut ticks = tokio::time::interval(LOOK);
    loop {
        ticks.tick().await;
        let reach = Reach {
            keys: keys_of(&shared.ring.load()),
            links: links.look(shared),
        };
        // Cannot fail: each note fits.
        let _ = shared.config.board.publish(PART, &reach.notes());
    }
}

fn keys_of(ring: &KeyRing) -> String {
    let mut hasher = blake3::Hasher::new();
    for entry in ring.iter() {
        hasher.update(entry.id().to_string().as_bytes());
        hasher.update(entry.role().as_str().as_bytes());
    }
    let digest = hasher.finalize().to_hex();
    let digest = digest.get(..8).unwrap_or_default();
    format!("{} {digest}", ring.current().id())
}

/// Since when each connection exists, by its number in the library.
#[derive(Default)]
struct Links(BTreeMap<usize, Instant>);

impl Links {
    fn look(&mut self, shared: &Shared) -> BTreeMap<String, u16> {
        let now = clock::instant();
        let registry = shared.registry();
        let up = registry.links();
        let up = up.iter().filter_map(|link| {
            let connection = registry.outgoing(&link.member)?.connection;
            Some((link.member.node.to_string(), connection))
        });
        let mut seen = BTreeMap::new();
        let links = up.map(|(node, connection)| {
            let id = connection.stable_id();
            let since = self.0.get(&id).copied().unwrap_or(now);
            seen.insert(id, since);
            let is_known = now.duration_since(since) >= PROBING;
            let size = connection.stats().path.current_mtu;
            (node, if is_known { size } else { 0 })
        });
        let links = links.collect();
        self.0 = seen;
        links
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::limits::MEMBERS_MAX;

    use super::super::board::Board;
    use super::*;

    fn notes_with(text: &str) -> Notes {
        Notes::from([(format!("{PART}.now"), text.to_owned())])
    }

    #[test]
    fn it_is_read_as_it_was_told() {
        let name = |number: usize| format!("{number:n>32}");
        let with = |peers: usize| Reach {
            keys: "0123abcd 0123abcd".to_owned(),
            links: (0..peers).map(|number| (name(number), 65_535)).collect(),
        };
        let board = Board::default();
        for reach in [with(MEMBERS_MAX - 1), with(8), Reach::default()] {
            board.publish(PART, &reach.notes()).unwrap();
            assert_eq!(Reach::find(&board.own().borrow()), Some(reach));
        }
        let older = notes_with("0123abcd 0123abcd\ncas2=0 cas3=1452");
        assert_eq!(Reach::find(&older).unwrap().links.len(), 2);
    }

    #[test]
    fn nonsense_tells_nothing() {
        for text in ["", "a", "a\ncas1=x", "a\nCAS 1=1"] {
            assert_eq!(Reach::find(&notes_with(text)), None, "{text:?}");
        }
    }
}
