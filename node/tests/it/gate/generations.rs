//! Rule 7 holds whatever the nodes observe: their ticket times differ, and a node may miss a version.

use castor_cluster::documents::{Change, Restore, SERVICE, Seen, list_revocations};
use castor_documents::{Id, Stamp, Version};
use serde_json::Value;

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
async fn start_with_lag(lag_ms: u64) -> World {
    let world = World::start().await;
    for node in world.nodes() {
        let tickets = node.tickets.clone();
        node.sso
            .services
            .watch_generations(move || tickets.now().saturating_sub(lag_ms));
    }
    world
}

fn is_revoked_everywhere(world: &World, service: &Value, issued_at: u64) -> bool {
    let id = service["id"].as_i64().unwrap();
    let mut nodes = world.nodes().iter();
    nodes.all(|node| node.sso.services.generations.has_ended(id, issued_at))
}

async fn check_revocation(lag_ms: u64) {
    let world = start_with_lag(lag_ms).await;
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

/// A concurrent edit, or a node of release 0.2, enables a service without a revocation.
#[tokio::test]
async fn the_disabling_version_revokes_tokens_by_itself() {
    let world = start_with_lag(u64::MAX).await;
    let (client, proxy) = (Service::Open.client(), proxy_service());
    // By a node whose clock is ahead.
    let issued_at = world.nodes()[0].tickets.now() + 1_000;
    world.disable(&client).await;
    world.delete(&proxy).await;
    assert!(is_revoked_everywhere(&world, &client, issued_at));
    assert!(is_revoked_everywhere(&world, &proxy, issued_at));
}

#[tokio::test]
async fn enabling_in_one_step_or_two_revokes_what_was_issued_meanwhile() {
    let world = start_with_lag(u64::MAX).await;
    let (client, proxy) = (Service::Open.client(), proxy_service());
    let mut plain = proxy.clone();
    plain.as_object_mut().unwrap().remove("proxyPolicy");
    world.disable(&client).await;
    world.disable(&proxy).await;
    // A partitioned node goes on issuing tickets.
    world.let_pass(1_100).await;
    let issued_at = world.nodes()[0].tickets.now();
    world.let_pass(1_100).await;
    world.put(&client).await;
    assert!(is_revoked_everywhere(&world, &client, issued_at));
    world.put(&plain).await;
    world.put(&proxy).await;
    assert!(is_revoked_everywhere(&world, &proxy, issued_at));

    let documents = world.nodes()[0].documents.as_ref().unwrap();
    let id = Id::new(SERVICE, proxy["id"].to_string());
    let until = documents
        .versions()
        .read()
        .latest(&id)
        .unwrap()
        .revokes_until();
    assert!(until >= Some(issued_at), "it must outlast the history");
}

#[tokio::test]
async fn moving_a_definition_into_a_file_revokes_nothing() {
    let (world, proxy) = (World::start().await, proxy_service());
    let node = &world.nodes()[0];
    let file = node.sso.config.load().services.folder.join("proxy.json");
    std::fs::write(file, proxy.to_string()).unwrap();
    let delete = Change {
        id: Id::new(SERVICE, proxy["id"].to_string()),
        content: None,
        seen: Seen::Any,
    };
    let documents = node.documents.as_ref().unwrap();
    let saved = documents.change(vec![delete], "ada").await.unwrap();
    assert_eq!(saved.versions[0].revokes_until(), None);
}

#[tokio::test]
async fn a_restore_takes_no_revocation_from_the_backup() {
    let world = World::start().await;
    let node = &world.nodes()[0];
    let stamp = Stamp::after(None, 0, 1, node.handle.node());
    let deleted = Version::new(Id::new(SERVICE, "4711"), stamp, None, "ada", None).unwrap();
    let restore = Restore {
        versions: vec![deleted.with_revocation(u64::MAX).unwrap()],
        ..Restore::default()
    };
    let documents = node.documents.as_ref().unwrap();
    documents.restore(restore, "ada").await.unwrap();
    assert_eq!(list_revocations(&documents.versions().read()).count(), 0);
}
