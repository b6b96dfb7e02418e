//! Publishes this node's links and their MTUs by gossip. The data is only diagnostic: `castor
//! doctor` compares the reports of all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::KeyRing;
use tokio::time::Instant;

use super::board::{GossipNotes, notes_in_namespace};
use super::clock;
use super::gossip_keys::MAX_VALUE_LEN;
use super::shared::NetworkState;

const NAMESPACE: &str = "reach";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long QUIC may take to discover the MTU of a new connection.
const MTU_DISCOVERY_TIME: Duration = Duration::from_secs(30);

/// A node's key ring fingerprint and links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkReport {
    /// The id of the current key, and a digest of the ids and roles of all keys.
    pub keys: String,
    /// The MTU in bytes of the link to each node, or 0 while it is being discovered.
    pub links: BTreeMap<String, u16>,
}

impl LinkReport {
    /// Parses the report from a node's notes.
    pub fn from_notes(notes: &GossipNotes) -> Option<Self> {
        let text: String = notes_in_namespace(notes, NAMESPACE)
            .map(|(_, text)| text)
            .collect();
        let (keys, links) = text.split_once('\n')?;
        let links = links.split_terminator(' ').map(|link| {
            let (node, mtu) = link.split_once('=')?;
            let node = NodeName::parse(node).ok()?;
            Some((node.to_string(), mtu.parse().ok()?))
        });
        Some(Self {
            keys: keys.to_owned(),
            links: links.collect::<Option<_>>()?,
        })
    }

    /// Encodes the report, split over several notes if it exceeds a gossip value (rule 28). Older
    /// releases read only the first.
    fn to_notes(&self) -> GossipNotes {
        let mut texts = Vec::new();
        let mut text = format!("{}\n", self.keys);
        for (node, mtu) in &self.links {
            let link = format!("{node}={mtu} ");
            if text.len() + link.len() > MAX_VALUE_LEN {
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

/// Publishes the report periodically until the network stops.
pub(super) async fn run(shared: &NetworkState) {
    let mut links = ConnectionAges::default();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let report = LinkReport {
            keys: keyring_fingerprint(&shared.ring.load()),
            links: links.link_mtus(shared),
        };
        // Cannot fail: each note fits.
        let _ = shared.config.board.publish(NAMESPACE, &report.to_notes());
    }
}

fn keyring_fingerprint(ring: &KeyRing) -> String {
    let mut hasher = blake3::Hasher::new();
    for entry in ring.iter() {
        hasher.update(entry.id().to_string().as_bytes());
        hasher.update(entry.role().as_str().as_bytes());
    }
    let digest = hasher.finalize().to_hex();
    let digest = digest.get(..8).unwrap_or_default();
    format!("{} {digest}", ring.current().id())
}

/// When each connection was first seen, by quinn's stable id.
#[derive(Default)]
struct ConnectionAges(BTreeMap<usize, Instant>);

impl ConnectionAges {
    fn link_mtus(&mut self, shared: &NetworkState) -> BTreeMap<String, u16> {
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
            let is_known = now.duration_since(since) >= MTU_DISCOVERY_TIME;
            let mtu = connection.stats().path.current_mtu;
            (node, if is_known { mtu } else { 0 })
        });
        let links = links.collect();
        self.0 = seen;
        links
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::limits::MAX_MEMBERS;

    use super::super::board::GossipBoard;
    use super::*;

    fn notes_with(text: &str) -> GossipNotes {
        GossipNotes::from([(format!("{NAMESPACE}.now"), text.to_owned())])
    }

    #[test]
    fn report_round_trips() {
        let name = |number: usize| format!("{number:n>32}");
        let report_with = |peers: usize| LinkReport {
            keys: "0123abcd 0123abcd".to_owned(),
            links: (0..peers).map(|number| (name(number), 65_535)).collect(),
        };
        let board = GossipBoard::default();
        for report in [
            report_with(MAX_MEMBERS - 1),
            report_with(8),
            LinkReport::default(),
        ] {
            board.publish(NAMESPACE, &report.to_notes()).unwrap();
            assert_eq!(
                LinkReport::from_notes(&board.own_notes().borrow()),
                Some(report)
            );
        }
        let older = notes_with("0123abcd 0123abcd\ncas2=0 cas3=1452");
        assert_eq!(LinkReport::from_notes(&older).unwrap().links.len(), 2);
    }

    #[test]
    fn malformed_report_is_ignored() {
        for text in ["", "a", "a\ncas1=x", "a\nCAS 1=1"] {
            assert_eq!(LinkReport::from_notes(&notes_with(text)), None, "{text:?}");
        }
    }
}
