//! Tests that restored sessions and grants are whole, and have aged by the length of the outage.

use super::fixture::{JournalCluster, MFA_APP, is_mfa_prompt, wait_for_logout_request};
use super::oauth::MOBILE;
use crate::support::client::login_url;
use crate::support::listener::LogoutListener;

#[test]
fn sessions_survive_crashes_and_age_during_outages() {
    let lifetimes = [
        "factors.counts_for=40m",
        "tickets.tgt.idle=50m",
        "tickets.tgt.max_life=80m",
    ];
    let mut cluster = JournalCluster::start(3, &lifetimes);
    let mut active = cluster.demo.client();
    let prompt = cluster.begin_mfa_login(&mut active);
    cluster.enter_code(&mut active, &prompt).ticket();
    let idle = cluster.log_in(1, "ann");
    let [offline, copied] = [(); 2].map(|()| MOBILE.obtain_tokens(&cluster, &idle));
    let service = LogoutListener::unbound();
    let [mut leaves_before, mut leaves_after] = ["bob", "cat"].map(|user| cluster.log_in(2, user));
    let tickets = [&mut leaves_before, &mut leaves_after]
        .map(|browser| browser.next_ticket(cluster.url(2), &service.url("/app")));
    // The service is down, so the crash interrupts the delivery of this logout.
    cluster.log_out(0, &leaves_before);

    cluster.crash_when_written();
    service.listen();
    start_at_minute(&mut cluster, 30);
    for node in cluster.nodes() {
        active.next_ticket(cluster.url(node), MFA_APP);
    }
    cluster.log_out(1, &leaves_after);
    for ticket in &tickets {
        wait_for_logout_request(&service, ticket);
    }
    let rotated = MOBILE
        .refresh(&cluster, &copied)
        .expect("an offline token survives");
    assert_ne!(rotated.refresh_token, copied.refresh_token);

    cluster.crash_when_written();
    start_at_minute(&mut cluster, 60);
    assert!(!cluster.is_logged_in(&idle));
    assert!(cluster.is_logged_in(&active), "the last use is restored");
    let page = active.get(&login_url(cluster.url(1), MFA_APP));
    assert!(is_mfa_prompt(&page), "the factor has expired: {page:?}");
    assert!(MOBILE.is_active(&cluster, &rotated));
    cluster.wait_until_written(0..3);
    assert!(
        MOBILE.refresh(&cluster, &copied).is_none(),
        "the rotation is restored"
    );

    cluster.crash(0..3);
    start_at_minute(&mut cluster, 90);
    assert!(!cluster.is_logged_in(&active), "past its maximum lifetime");
    assert!(
        MOBILE.refresh(&cluster, &rotated).is_none(),
        "the reuse revoked the grant"
    );
    assert!(MOBILE.refresh(&cluster, &offline).is_some());
}

/// Starts all nodes with clocks that are this far ahead.
fn start_at_minute(cluster: &mut JournalCluster, minute: u32) {
    let offset = cluster.demo.folder().join("clock");
    std::fs::write(&offset, format!("+{}", minute * 60)).expect("write the offset");
    for node in cluster.nodes() {
        cluster.demo.restart_with_clock_offset(node, &offset);
    }
    cluster
        .nodes()
        .for_each(|node| cluster.demo.wait_ready(node));
}
