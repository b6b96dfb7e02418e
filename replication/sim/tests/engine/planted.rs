//! Plants the defects that random runs find seldom or never, because they need an exact timing or
//! cost only capacity. Each must make a scenario fail.

use std::panic::catch_unwind;

use castor_engine::Mutant;

use crate::journal::late;
use crate::scale;

#[test]
fn planted_defects_fail_their_scenarios() {
    let cases: [(&str, fn()); 10] = [
        (
            "UnevenViews",
            scale::views_are_stable_and_even_also_after_a_death,
        ),
        (
            "ReserveNeverStores",
            scale::third_member_gets_only_tickets_that_stay_unused,
        ),
        (
            "MajorityMisses",
            scale::fresh_ticket_survives_the_death_or_restart_of_any_member,
        ),
        (
            "NoHedge",
            scale::crashed_partner_delays_one_request_and_shrinks_no_view,
        ),
        (
            "ForwardsToOlder",
            scale::older_node_gets_every_ticket_and_no_forwarded_claim,
        ),
        (
            "ReserveBesideOlder",
            scale::older_node_gets_every_ticket_and_no_forwarded_claim,
        ),
        (
            "UsesIgnoreTick",
            scale::session_uses_leave_for_all_peers_at_one_tick,
        ),
        (
            "BothPing",
            scale::idle_pair_exchanges_one_heartbeat_at_each_tick,
        ),
        (
            "NamesUnrecorded",
            late::start_that_is_not_on_disk_yet_keeps_no_set_open,
        ),
        (
            "LateIgnoresLost",
            late::node_that_cannot_write_and_outlives_its_donors_needs_an_approval,
        ),
    ];
    assert!(castor_sim::mutants::list_scenario_defects().eq(cases.map(|(name, _)| name)));

    for (name, scenario) in cases {
        let mutant = Mutant::ALL.iter().find(|it| it.name == name).unwrap();
        assert!(catch_unwind(|| mutant.plant(scenario)).is_err(), "{name}");
    }
}
