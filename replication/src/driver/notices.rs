//! Carries the engine's [`NodeNotice`] by gossip, as a note of numbers. A later release may append more.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;

use super::board::{GossipBoard, GossipNotes, notes_in_namespace};
use crate::engine::NodeNotice;

const NAMESPACE: &str = "notice";

pub(super) fn publish(board: &GossipBoard, notice: NodeNotice) {
    let NodeNotice {
        peers,
        reached,
        max_bytes,
        voters,
        horizon,
    } = notice;
    let text = format!("{peers} {reached} {max_bytes} {voters} {horizon}");
    // Cannot fail: five numbers fit into a note.
    let _ = board.publish(NAMESPACE, &GossipNotes::from([("now".to_owned(), text)]));
}

/// Extracts each peer's notice from its gossip notes.
pub(super) fn read_all(notes: &BTreeMap<NodeName, GossipNotes>) -> Vec<(NodeName, NodeNotice)> {
    let notices = notes.iter();
    let notices = notices.filter_map(|(node, notes)| Some((node.clone(), read(notes)?)));
    notices.collect()
}

fn read(notes: &GossipNotes) -> Option<NodeNotice> {
    let (_, text) = notes_in_namespace(notes, NAMESPACE).next()?;
    let mut numbers = text.split(' ');
    let mut next = || numbers.next()?.parse::<u64>().ok();
    Some(NodeNotice {
        peers: u8::try_from(next()?).ok()?.into(),
        reached: u8::try_from(next()?).ok()?.into(),
        max_bytes: next()?,
        voters: next()?,
        horizon: next()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notice_round_trips_and_malformed_text_is_ignored() {
        let notice = NodeNotice {
            peers: 63,
            reached: 2,
            max_bytes: 8 << 30,
            voters: u64::MAX,
            horizon: u64::MAX,
        };
        let board = GossipBoard::default();
        publish(&board, notice);
        assert_eq!(read(&board.own_notes().borrow()), Some(notice));
        let parse = |text: &str| {
            read(&GossipNotes::from([(
                format!("{NAMESPACE}.now"),
                text.to_owned(),
            )]))
        };
        assert!(parse("1 1 1 1 1 later").is_some());
        for text in ["", "1 1 1 1", "1 x 1 1 1", "100000 1 1 1 1"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }
}
