//! The laws of the join (rule 13): replicas that have seen the same changes, in any order and any
//! number of times, hold the same state.

use std::sync::Arc;

use castor_proto::codec;
use castor_proto::delta::{DestroyReason, Entry, ServiceKey, ServiceUse};
use castor_proto::failures::FailureCount;
use castor_proto::ids::ClaimId;
use castor_proto::limits::MAX_VISITED_SERVICES;
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_proto::time::TicketTime;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

fn service_use() -> impl Strategy<Value = ServiceUse> {
    (0..50u64, 0..3u8).prop_map(|(stamp, index)| ServiceUse {
        stamp: TicketTime::from_millis(stamp),
        ticket: format!("ST-{index}"),
        url: format!("https://{index}.example.org/"),
    })
}

fn reason() -> impl Strategy<Value = DestroyReason> {
    prop_oneof![
        Just(DestroyReason::Logout),
        Just(DestroyReason::Operator),
        Just(DestroyReason::Replaced)
    ]
}

prop_compose! {
    /// Valid deltas of one ticket: sorted maps without duplicates, and a single body.
    fn change(max_services: usize)(entry in change_of(0, max_services)) -> Entry { entry }
}

prop_compose! {
    fn change_of(min_services: usize, max_services: usize)(
        body in option::of(Just(Arc::from(vec![1, 2, 3]))),
        last_used in 0..100u64,
        services in vec((0..400u64, service_use()), min_services..max_services),
        watermarks in vec((0..400u64, 0..50u64), 0..max_services.min(20)),
        destroyed in option::of(reason()),
        decided in option::of(Just(ClaimId([7; 16]))),
    ) -> Entry {
        let mut entry = Entry::bottom(TicketKey([5; 16]), TicketKind::Tgt, TicketTime::from_millis(1_000));
        entry.body = body;
        entry.last_used = TicketTime::from_millis(last_used);
        entry.services = services.into_iter().map(|(key, s)| (ServiceKey(key), s)).collect();
        entry.services.sort();
        entry.services.dedup_by_key(|(key, _)| *key);
        entry.services.truncate(MAX_VISITED_SERVICES);
        entry.watermarks = watermarks.into_iter().map(|(key, stamp)| (ServiceKey(key), TicketTime::from_millis(stamp))).collect();
        entry.watermarks.sort();
        entry.watermarks.dedup_by_key(|(key, _)| *key);
        entry.destroyed = destroyed;
        entry.decided = decided;
        entry
    }
}

fn join_entries(mut a: Entry, b: &Entry) -> Entry {
    a.join(b);
    a
}

prop_compose! {
    /// An arbitrary value of a login failure counter.
    fn failed()(count in 1..20u32, forgiven in 0..20u32, last in 0..50u64) -> FailureCount {
        FailureCount { count, forgiven: forgiven.min(count), last: TicketTime::from_millis(last) }
    }
}

fn join_counts(mut a: FailureCount, b: &FailureCount) -> FailureCount {
    a.join(b);
    a
}

proptest! {
    #[test]
    fn failure_counts_obey_join_laws(
        a in failed(), b in failed(), c in failed(),
    ) {
        let left = join_counts(join_counts(a, &b), &c);
        prop_assert_eq!(left, join_counts(join_counts(c, &a), &b));
        prop_assert_eq!(left, join_counts(left, &a));
        prop_assert!(left.forgiven <= left.count);
        let mut after = a;
        prop_assert_eq!(after.join(&b), after != a);
    }

    #[test]
    fn join_is_commutative(a in change(30), b in change(30)) {
        prop_assert_eq!(join_entries(a.clone(), &b), join_entries(b, &a));
    }

    #[test]
    fn join_is_associative(
        a in change(30), b in change(30), c in change(30),
    ) {
        let left = join_entries(join_entries(a.clone(), &b), &c);
        prop_assert_eq!(left, join_entries(a, &join_entries(b, &c)));
    }

    #[test]
    fn join_is_idempotent(a in change(30), b in change(30)) {
        let mut once = join_entries(a, &b);
        let before = once.clone();
        let again = once.join(&b);
        prop_assert!(!again.changed);
        prop_assert_eq!(once, before);
    }

    #[test]
    fn full_service_map_converges_in_any_order(
        a in change_of(250, 251), b in change_of(250, 251), c in change_of(150, 151),
    ) {
        let left = join_entries(join_entries(a.clone(), &b), &c);
        let right = join_entries(join_entries(c, &a), &b);
        prop_assert!(left.services.len() <= MAX_VISITED_SERVICES);
        prop_assert_eq!(left, right);
    }

    #[test]
    fn join_is_monotonic(a in change(30), b in change(30)) {
        let after = join_entries(a.clone(), &b);
        prop_assert!(after.last_used >= a.last_used);
        prop_assert!(a.destroyed.is_none() || after.destroyed.is_some());
        prop_assert!(a.decided.is_none() || after.decided.is_some());
        prop_assert!(a.body.is_none() || after.body.is_some());
    }

    #[test]
    fn join_reports_its_effects(
        a in change_of(0, 250), b in change_of(0, 250),
    ) {
        let mut after = a.clone();
        let effects = after.join(&b);
        prop_assert_eq!(effects.changed, after != a);
        prop_assert_eq!(effects.newly_destroyed, a.destroyed.is_none() && b.destroyed.is_some());
        prop_assert!(after.is_valid());
    }

    #[test]
    fn equal_states_have_equal_digests_and_round_trip(a in change(30), b in change(30)) {
        let left = join_entries(a.clone(), &b);
        let right = join_entries(b, &a);
        prop_assert_eq!(left.state_digest(&[1; 32]), right.state_digest(&[1; 32]));
        let decoded: Entry = codec::decode(&codec::encode(&left)).unwrap();
        prop_assert_eq!(decoded, left);
    }
}

#[test]
fn conflicting_decisions_are_flagged_and_converge() {
    let mut a = Entry::bottom(
        TicketKey([5; 16]),
        TicketKind::St,
        TicketTime::from_millis(1_000),
    );
    let mut b = a.clone();
    a.decided = Some(ClaimId([1; 16]));
    b.decided = Some(ClaimId([2; 16]));
    let (mut left, mut right) = (a.clone(), b.clone());
    assert!(left.join(&b).decided_conflict && right.join(&a).decided_conflict);
    assert_eq!(left, right);
}
