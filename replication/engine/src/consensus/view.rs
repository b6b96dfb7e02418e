//! Chooses the view of a service or proxy ticket (rule 2).
//!
//! A view has an odd number of distinct members and starts with the issuer. The caller determines
//! which nodes are eligible. They form a ring, and an issuer's partners are its successors there. The
//! partners thus stay the same, so that many tickets share an envelope, and every node is a partner
//! equally often.

use castor_proto::ids::{Member, ZoneName};

/// A node that can be in the view. The order of the fields is that of the ring.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ViewCandidate<'a> {
    /// Nodes without a zone count as one zone.
    pub(crate) zone: Option<&'a ZoneName>,
    pub(crate) member: &'a Member,
}

/// Chooses up to `max_size` members: a majority from the issuer's zone, and the rest from other
/// zones. If either group is too small, the other makes up the difference.
pub(crate) fn choose_view<'a>(
    issuer: ViewCandidate<'a>,
    others: impl Iterator<Item = ViewCandidate<'a>>,
    max_size: usize,
) -> Vec<Member> {
    let mut ring: Vec<ViewCandidate<'a>> = others.chain([issuer]).collect();
    ring.sort_unstable();

    let limit = max_size.min(ring.len());
    let size = if limit % 2 == 1 { limit } else { limit - 1 };
    let zones = ring.chunk_by(|a, b| a.zone == b.zone);
    let largest_zone = zones.map(<[_]>::len).max().unwrap_or(0);

    let zone_start = ring.partition_point(|node| node.zone < issuer.zone);
    ring.rotate_left(zone_start);
    let zone_size = ring.partition_point(|node| node.zone == issuer.zone);
    let (near, far) = ring.split_at_mut(zone_size);

    let rank = near.partition_point(|node| *node < issuer);
    near.rotate_left(rank);

    // All issuers skip the same distance. Otherwise a whole zone would choose the node that follows it.
    if let Some(offset) = (rank + largest_zone - zone_size).checked_rem(far.len()) {
        far.rotate_left(offset);
    }

    let near_count = size - far.len().min(size / 2);
    let members = near.iter().take(near_count).chain(&*far).take(size);
    members.map(|node| node.member.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use castor_proto::ids::{Incarnation, NodeName};

    use super::*;

    /// Returns the view of each node, as indices. Each character is the zone of one node.
    fn choose_views(zones: &str, max_size: usize) -> Vec<Vec<usize>> {
        let zones: Vec<ZoneName> = zones
            .chars()
            .map(|zone| ZoneName::parse(&zone.to_string()).unwrap())
            .collect();
        let members: Vec<Member> = (0..zones.len())
            .map(|index| Member {
                node: NodeName::parse(&format!("n{index}")).unwrap(),
                incarnation: Incarnation([1; 16]),
            })
            .collect();
        let candidate = |index: usize| ViewCandidate {
            zone: Some(&zones[index]),
            member: &members[index],
        };

        let mut views = Vec::new();
        for issuer in 0..members.len() {
            let others = (0..members.len()).filter(|other| *other != issuer);
            let view = choose_view(candidate(issuer), others.map(candidate), max_size);

            assert_eq!(view[0], members[issuer]);
            assert_eq!(view.iter().collect::<BTreeSet<_>>().len(), view.len());
            let indices = view.iter().map(|it| members.binary_search(it).unwrap());
            views.push(indices.collect());
        }
        views
    }

    /// Returns how many members of the view are inside and outside the issuer's zone.
    fn zone_split(near: usize, far: usize, max_size: usize) -> (usize, usize) {
        let zones = "b".repeat(near + 1) + &"a".repeat(far);
        let view = &choose_views(&zones, max_size)[0];

        let inside = view.iter().filter(|index| **index <= near).count();
        (inside, view.len() - inside)
    }

    #[test]
    fn majority_of_view_is_in_issuer_zone() {
        // Two sites, with two and with three nodes.
        assert_eq!(zone_split(1, 3, 3), (2, 1));
        assert_eq!(zone_split(2, 2, 3), (2, 1));
        assert_eq!(zone_split(1, 3, 5), (2, 3));
        assert_eq!(zone_split(2, 2, 5), (3, 2));
        assert_eq!(zone_split(3, 5, 5), (3, 2));
        assert_eq!(zone_split(2, 2, 1), (1, 0));
    }

    #[test]
    fn lone_node_in_zone_fills_view_from_other_zones() {
        assert_eq!(zone_split(0, 3, 3), (1, 2));
        assert_eq!(zone_split(0, 4, 5), (1, 4));
        assert_eq!(zone_split(0, 1, 3), (1, 0));
    }

    #[test]
    fn isolated_zone_fills_view_itself() {
        assert_eq!(zone_split(2, 0, 3), (3, 0));
        assert_eq!(zone_split(1, 0, 3), (1, 0));
        assert_eq!(zone_split(4, 0, 5), (5, 0));
        assert_eq!(zone_split(0, 0, 5), (1, 0));
    }

    #[test]
    fn every_node_has_each_place_in_one_view() {
        for zones in ["aaaaaaaaa", "abababab", "abcabcabc", "abcabcab", "abcde"] {
            let views = choose_views(zones, 3);

            for place in 0..3 {
                let nodes: BTreeSet<usize> = views.iter().map(|view| view[place]).collect();
                assert_eq!(nodes.len(), zones.len(), "{zones}: {views:?}");
            }
        }
    }
}
