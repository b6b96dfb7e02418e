//! Rule 7 holds whatever the nodes observe: their ticket times differ, and a node may miss a version.

use super::logins::Entry;
use super::outputs::Outcome;
use super::table::{Login, Output};
use super::world::{Service, World, proxy_service};

const OUTPUTS: [Output; 4] = [
    Output::Proxy,
    Output::Offline,
    Output::Userinfo,
    Output::ClientCredentials,
];

/// Each node dates what it observes this far in the past.
async fn check_revocation(lag_ms: u64) {
    let world = World::start().await;
    for node in world.nodes() {
        let tickets = node.tickets.clone();
        node.sso
            .services
            .watch_generations(move || tickets.now().saturating_sub(lag_ms));
    }
    let mut user = world
        .log_in("user", Login::Password, &Entry::operator())
        .await;
    let services = [Service::Open.client(), proxy_service()];
    for deletes in [false, true] {
        let mut credentials = Vec::new();
        for output in OUTPUTS {
            let held = world.hold(&mut user, output, Service::Open).await;
            assert!(held.credential.is_some(), "{output:?}");
            credentials.push(held);
        }

        for service in &services {
            if deletes {
                world.delete(service).await;
            } else {
                world.disable(service).await;
            }
        }
        for service in &services {
            world.put(service).await;
        }

        for held in &credentials {
            let output = held.output;
            for _ in world.nodes() {
                assert_eq!(
                    world.redeem(&mut user, held).await,
                    Outcome::Denied,
                    "old {output:?}"
                );
            }
            let new = world.try_output(&mut user, output, Service::Open).await;
            assert!(new.is_granted(), "new {output:?}: {new:?}");
        }
    }
}

#[tokio::test]
async fn tokens_stay_revoked_on_a_node_whose_clock_is_behind() {
    check_revocation(600).await;
}

#[tokio::test]
async fn tokens_stay_revoked_if_no_node_observed_the_disabled_service() {
    check_revocation(u64::MAX).await;
}

#[tokio::test]
async fn an_edit_revokes_nothing() {
    let world = World::start().await;
    world.put(&Service::Open.client()).await;
    for node in world.nodes() {
        assert_eq!(node.sso.services.generations.ends().len(), 0);
    }
}
