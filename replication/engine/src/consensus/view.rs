//! Chooses who decides about a service or proxy ticket (rule 2).
//!
//! Guarantees: the view has the issuer first, an odd number of members, and none twice. Does not: judge who is eligible for it.

use castor_proto::ids::Member;

use crate::random::Random;

/// Another node that can be in the view.
pub(crate) struct Candidate {
    pub(crate) member: Member,
    /// Whether it is in the issuer's zone. Nodes without a zone count as one zone.
    pub(crate) is_near: bool,
}

/// A view of at most `most` members. A majority of them is in the issuer's zone and the others are elsewhere; where one
/// kind runs out, the other fills the places.
pub(crate) fn choose(
    issuer: Member,
    mut others: Vec<Candidate>,
    most: usize,
    random: &mut Random,
) -> Vec<Member> {
    let wanted = most.min(others.len() + 1);
    let size = if wanted % 2 == 1 { wanted } else { wanted - 1 };
    let mut view = vec![issuer];
    while view.len() < size && !others.is_empty() {
        let near = view.len() <= size / 2;
        let fits = |at: &usize| others[*at].is_near == near;
        let mut places: Vec<usize> = (0..others.len()).filter(fits).collect();
        if places.is_empty() {
            places = (0..others.len()).collect();
        }
        let at = places[random.u64() as usize % places.len()];
        view.push(others.swap_remove(at).member);
    }
    view
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use castor_proto::ids::{Incarnation, NodeName};

    use super::*;

    fn member(name: String) -> Member {
        Member {
            node: NodeName::parse(&name).unwrap(),
            incarnation: Incarnation([1; 16]),
        }
    }

    /// How many nodes of the issuer's zone and of others are in the view, the issuer included. It is the same for every
    /// seed.
    fn shape(near: usize, far: usize, most: usize) -> (usize, usize) {
        let mut shapes = BTreeSet::new();
        for seed in 0..50 {
            let named = |kind: &'static str, is_near| {
                move |i| Candidate {
                    member: member(format!("{kind}{i}")),
                    is_near,
                }
            };
            let others = (0..near).map(named("near", true));
            let others = others.chain((0..far).map(named("far", false)));
            let issuer = member("issuer".to_owned());
            let mut random = Random::new(&[seed; 32]);
            let view = choose(issuer.clone(), others.collect(), most, &mut random);
            assert_eq!(view.first(), Some(&issuer));
            assert_eq!(view.iter().collect::<BTreeSet<_>>().len(), view.len());
            let elsewhere = view.iter().filter(|m| m.node.as_str().starts_with("far"));
            let elsewhere = elsewhere.count();
            shapes.insert((view.len() - elsewhere, elsewhere));
        }
        assert_eq!(shapes.len(), 1, "{shapes:?}");
        shapes.pop_first().unwrap()
    }

    #[test]
    fn most_of_a_view_is_in_the_zone_of_the_issuer_and_the_rest_elsewhere() {
        // Two sites, with two and with three nodes.
        assert_eq!(shape(1, 3, 3), (2, 1));
        assert_eq!(shape(2, 2, 3), (2, 1));
        assert_eq!(shape(1, 3, 5), (2, 3));
        assert_eq!(shape(2, 2, 5), (3, 2));
        assert_eq!(shape(3, 5, 5), (3, 2));
        assert_eq!(shape(2, 2, 1), (1, 0));
    }

    #[test]
    fn a_single_node_in_its_zone_takes_the_others_from_elsewhere() {
        assert_eq!(shape(0, 3, 3), (1, 2));
        assert_eq!(shape(0, 4, 5), (1, 4));
        assert_eq!(shape(0, 1, 3), (1, 0));
    }

    #[test]
    fn a_zone_that_is_left_alone_decides_alone() {
        assert_eq!(shape(2, 0, 3), (3, 0));
        assert_eq!(shape(1, 0, 3), (1, 0));
        assert_eq!(shape(4, 0, 5), (5, 0));
        assert_eq!(shape(0, 0, 5), (1, 0));
    }

    /// All nodes in one zone, or none with a zone: nobody is preferred.
    #[test]
    fn without_zones_every_node_has_its_turn() {
        let mut met = BTreeSet::new();
        for seed in 0..50 {
            let others = (0..4).map(|i| Candidate {
                member: member(format!("n{i}")),
                is_near: true,
            });
            let mut random = Random::new(&[seed; 32]);
            let view = choose(member("me".into()), others.collect(), 3, &mut random);
            assert_eq!(view.len(), 3);
            met.extend(view.into_iter().skip(1).map(|member| member.node));
        }
        assert_eq!(met.len(), 4);
    }
}
