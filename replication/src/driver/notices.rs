//! Carries the engine's [`Notice`] by gossip, as a note of numbers. A later release may append more.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;

use super::board::{Board, Notes, of_part};
use crate::engine::Notice;

const PART: &str = "notice";

pub(super) fn publish(board: &Board, notice: Notice) {
    let Notice {
        peers,
        reached,
        bytes_max,
        voters,
        horizon,
    } = notice;
    let text = format!("{peers} {reached} {bytes_max} {voters} {horizon}");
    // Cannot fail: five numbers fit into a note.
    let _ = board.publish(PART, &Notes::from([("now".to_owned(), text)]));
}

/// The notices among the notes of the peers.
pub(super) fn read_all(notes: &BTreeMap<NodeName, Notes>) -> Vec<(NodeName, Notice)> {
    let notices = notes.iter();
    let notices = notices.filter_map(|(node, notes)| Some((node.clone(), read(notes)?)));
    notices.collect()
}

fn read(notes: &Notes) -> Option<Notice> {
    let (_, text) = of_part(notes, PART).next()?;
    let mut numbers = text.split(' ');
    let mut next = || numbers.next()?.parse::<u64>().ok();
    Some(Notice {
        peers: u8::try_from(next()?).ok()?.into(),
        reached: u8::try_from(next()?).ok()?.into(),
        bytes_max: next()?,
        voters: next()?,
        horizon: next()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_read_as_it_was_published_and_nonsense_is_none() {
        let notice = Notice {
            peers: 63,
            reached: 2,
            bytes_max: 8 << 30,
            voters: u64::MAX,
            horizon: u64::MAX,
        };
        let board = Board::default();
        publish(&board, notice);
        assert_eq!(read(&board.own().borrow()), Some(notice));
        let with = |text: &str| read(&Notes::from([(format!("{PART}.now"), text.to_owned())]));
        assert!(with("1 1 1 1 1 later").is_some());
        for text in ["", "1 1 1 1", "1 x 1 1 1", "100000 1 1 1 1"] {
            assert_eq!(with(text), None, "{text:?}");
        }
    }
}
