//! Tests of document replication on real nodes.

use super::*;
use crate::testing::{TestCluster, wait_until};

fn put(key: &str) -> Vec<DocumentChange> {
    vec![DocumentChange {
        id: DocumentId::new(SAML_KEY, key),
        content: Some("PRIVATE".to_owned()),
        precondition: Precondition::Any,
    }]
}

#[tokio::test]
async fn change_is_reported_as_loading_until_applied() {
    let folder = tempfile::tempdir().unwrap();
    let node = TestCluster::new("test", 1).start("n1", folder.path()).await;
    node.wait_until_ready().await;
    let documents = &node.documents;
    documents.mark_applied(documents.configuration_digest());
    documents.commit(put("a"), "jane").await.unwrap();
    assert_eq!(documents.wait_until_applied().await, Err(StillLoadingError));

    documents.mark_applied(documents.configuration_digest());
    assert_eq!(documents.wait_until_applied().await, Ok(()));
}

#[tokio::test]
async fn commit_reports_unreachable_peers() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::new("test", 1);
    let n1 = cluster.start("n1", folder.path()).await;
    n1.wait_until_ready().await;
    let n2 = cluster.start("n2", folder.path()).await;
    n2.wait_until_ready().await;
    wait_until("the nodes are connected", || n1.has_document_peer()).await;

    n2.cluster.shutdown().await;
    wait_until("the link is down", || n1.cluster.links().is_empty()).await;
    let saved = n1.documents.commit(put("a"), "jane").await.unwrap();
    assert_eq!(saved.stored_on, []);
    assert_eq!(saved.pending_on, [NodeName::parse("n2").unwrap()]);
}

#[tokio::test]
async fn initial_sync_skips_unresponsive_peer_with_same_digest() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::new("test", 1);
    let n1 = cluster.start("n1", folder.path()).await;
    n1.wait_until_ready().await;
    n1.documents.commit(put("a"), "jane").await.unwrap();
    let n2 = cluster.start("n2", folder.path()).await;
    n2.wait_until_ready().await;
    n2.queries
        .register(TOPIC, |_, _: DocumentQuery| std::future::pending::<()>());

    let n3 = cluster.start("n3", folder.path()).await;
    n3.wait_until_ready().await;
    assert_eq!(
        n3.documents.versions().read().digest(),
        n1.documents.versions().read().digest()
    );
}

#[tokio::test]
async fn stolen_data_key_cannot_decrypt_secrets_after_ban() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::new("test", 1);
    let n1 = cluster.start("n1", folder.path()).await;
    n1.wait_until_ready().await;
    let n2 = cluster.start("n2", folder.path()).await;
    n2.wait_until_ready().await;
    wait_until("the nodes are connected", || n1.has_document_peer()).await;
    let old = n1
        .documents
        .commit(put("old"), "jane")
        .await
        .unwrap()
        .versions
        .remove(0);
    let (attacker_vault, stolen_ring) = (DataKeyVault::default(), n1.cluster.handle().keyring());
    attacker_vault.load(n1.documents.versions().read().iter(), &stolen_ring);

    n1.key_manager
        .set_ban(&NodeName::parse("n3").unwrap(), true)
        .await
        .unwrap();

    let new = n2
        .documents
        .commit(put("new"), "jane")
        .await
        .unwrap()
        .versions
        .remove(0);
    attacker_vault.load(n1.documents.versions().read().iter(), &stolen_ring);
    for (version, can_decrypt) in [(old, true), (new, false)] {
        assert_eq!(
            attacker_vault
                .open(version.id(), version.content().unwrap())
                .is_ok(),
            can_decrypt
        );
        assert_eq!(
            n1.documents.plaintext(&version).unwrap().unwrap().as_str(),
            "PRIVATE"
        );
    }
}

#[tokio::test]
async fn refilled_voter_cannot_testify_until_it_has_met_all_voters() {
    let folder = tempfile::tempdir().unwrap();
    let marker = folder.path().join("n2/refilled");
    let mut cluster = TestCluster::new("test", 1);
    let n1 = cluster.start("n1", folder.path()).await;
    n1.wait_until_ready().await;
    cluster.voters = ["n1", "n2", "n3"]
        .map(|name| NodeName::parse(name).unwrap())
        .into();

    let n2 = cluster.start("n2", folder.path()).await;
    n2.wait_until_ready().await;
    let is_intact = || n2.documents.require_intact_majority().is_ok();
    wait_until("n2 counts as refilled", || !is_intact()).await;
    assert!(marker.exists());

    let _n3 = cluster.start("n3", folder.path()).await;
    wait_until("n2 has compared", || !marker.exists() && is_intact()).await;
}
