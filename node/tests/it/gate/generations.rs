//! Tests that disabling a service revokes its tokens (rule 7 in `docs/security/rules.md`), even if
//! ticket times differ or a node misses a version.

use castor_cluster::documents::{
    DocumentChange, DocumentRestore, Precondition, SERVICE, list_revocations,
};
use castor_documents::{DocumentId, DocumentVersion, VersionStamp};
use castor_proto::time::{TicketTime, WallMs};
use serde_json::Value;

use super::fixture::{GateFixture, TestService, proxy_service};
use super::logins::DirectoryEntry;
use super::outputs::AccessOutcome;
use super::table::{Login, Output};

const OUTPUTS: [Output; 4] = [
    Output::Proxy,
    Output::Offline,
    Output::Userinfo,
    Output::ClientCredentials,
];

/// Starts nodes that backdate the service changes they observe by `lag_ms`.
async fn start_with_lag(lag_ms: u64) -> GateFixture {
    let fixture = GateFixture::start().await;
    for node in fixture.nodes() {
        let tickets = node.tickets.clone();
        node.sso
            .services
            .watch_generations(move || tickets.now().saturating_sub(lag_ms));
    }
    fixture
}

fn is_revoked_everywhere(fixture: &GateFixture, service: &Value, issued_at: TicketTime) -> bool {
    let id = service["id"].as_i64().unwrap();
    let mut nodes = fixture.nodes().iter();
    nodes.all(|node| node.sso.services.generations.has_ended(id, issued_at))
}

async fn check_revocation(lag_ms: u64) {
    let fixture = start_with_lag(lag_ms).await;
    let mut user = fixture
        .log_in("user", Login::Password, &DirectoryEntry::operator())
        .await;
    let services = [TestService::Open.client(), proxy_service()];
    for deletes in [false, true] {
        let mut credentials = Vec::new();
        for output in OUTPUTS {
            let grant = fixture
                .prepare_output(&mut user, output, TestService::Open)
                .await;
            assert!(grant.credential.is_some(), "{output:?}");
            credentials.push(grant);
        }

        for service in &services {
            if deletes {
                fixture.delete(service).await;
            } else {
                fixture.disable(service).await;
            }
        }
        for service in &services {
            fixture.save_service(service).await;
        }

        for grant in &credentials {
            let output = grant.output;
            for _ in fixture.nodes() {
                assert_eq!(
                    fixture.redeem(&mut user, grant).await,
                    AccessOutcome::Denied,
                    "old {output:?}"
                );
            }
            let new = fixture
                .try_output(&mut user, output, TestService::Open)
                .await;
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
async fn edit_revokes_nothing() {
    let fixture = GateFixture::start().await;
    fixture.save_service(&TestService::Open.client()).await;
    for node in fixture.nodes() {
        assert_eq!(node.sso.services.generations.ends().len(), 0);
    }
}

/// A concurrent edit, or a node of release 0.2, enables a service without a revocation.
#[tokio::test]
async fn disabling_version_revokes_tokens_by_itself() {
    let fixture = start_with_lag(u64::MAX).await;
    let (client, proxy) = (TestService::Open.client(), proxy_service());
    // Issued by a node whose clock is ahead.
    let issued_at = fixture.nodes()[0].tickets.now() + 1_000;
    fixture.disable(&client).await;
    fixture.delete(&proxy).await;
    assert!(is_revoked_everywhere(&fixture, &client, issued_at));
    assert!(is_revoked_everywhere(&fixture, &proxy, issued_at));
}

#[tokio::test]
async fn enabling_revokes_tokens_issued_while_disabled() {
    let fixture = start_with_lag(u64::MAX).await;
    let (client, proxy) = (TestService::Open.client(), proxy_service());
    let mut without_proxying = proxy.clone();
    without_proxying
        .as_object_mut()
        .unwrap()
        .remove("proxyPolicy");
    fixture.disable(&client).await;
    fixture.disable(&proxy).await;
    // A partitioned node keeps issuing tickets.
    fixture.wait_ms(1_100).await;
    let issued_at = fixture.nodes()[0].tickets.now();
    fixture.wait_ms(1_100).await;
    fixture.save_service(&client).await;
    assert!(is_revoked_everywhere(&fixture, &client, issued_at));
    fixture.save_service(&without_proxying).await;
    fixture.save_service(&proxy).await;
    assert!(is_revoked_everywhere(&fixture, &proxy, issued_at));

    let documents = &fixture.nodes()[0].documents;
    let id = DocumentId::new(SERVICE, proxy["id"].to_string());
    let until = documents
        .versions()
        .read()
        .latest(&id)
        .unwrap()
        .revokes_until();
    assert!(
        until >= Some(issued_at),
        "the latest version must carry the revocation"
    );
}

#[tokio::test]
async fn moving_a_definition_into_a_file_revokes_nothing() {
    let (fixture, proxy) = (GateFixture::start().await, proxy_service());
    let node = &fixture.nodes()[0];
    let file = node.sso.config.load().services.folder.join("proxy.json");
    std::fs::write(file, proxy.to_string()).unwrap();
    let delete = DocumentChange {
        id: DocumentId::new(SERVICE, proxy["id"].to_string()),
        content: None,
        precondition: Precondition::Any,
    };
    let documents = &node.documents;
    let saved = documents.commit(vec![delete], "ada").await.unwrap();
    assert_eq!(saved.versions[0].revokes_until(), None);
}

#[tokio::test]
async fn restore_ignores_revocations_in_backup() {
    let fixture = GateFixture::start().await;
    let node = &fixture.nodes()[0];
    let stamp = VersionStamp::after(None, 0, WallMs::from_millis(1), node.handle.node());
    let deleted =
        DocumentVersion::new(DocumentId::new(SERVICE, "4711"), stamp, None, "ada", None).unwrap();
    let restore = DocumentRestore {
        versions: vec![deleted.with_revocation(TicketTime::MAX).unwrap()],
        ..DocumentRestore::default()
    };
    let documents = &node.documents;
    documents.restore(restore, "ada").await.unwrap();
    assert_eq!(list_revocations(&documents.versions().read()).count(), 0);
}
