//! What the author of a change is told, on real nodes.

use super::*;
use crate::testing::{Site, until};

fn put(key: &str) -> Vec<Change> {
    vec![Change {
        id: Id::new(SAML_KEY, key),
        content: Some("PRIVATE".to_owned()),
        seen: Seen::Any,
    }]
}

#[tokio::test]
async fn a_change_is_reported_as_loading_until_it_is_applied() {
    let folder = tempfile::tempdir().unwrap();
    let node = Site::new("test", 1).start("n1", folder.path()).await;
    node.is_ready().await;
    let documents = &node.documents;
    documents.mark_applied(documents.configuration_digest());
    documents.change(put("a"), "jane").await.unwrap();
    assert_eq!(documents.wait_until_applied().await, Err(StillLoading));

    documents.mark_applied(documents.configuration_digest());
    assert_eq!(documents.wait_until_applied().await, Ok(()));
}

#[tokio::test]
async fn a_change_names_the_nodes_that_are_down() {
    let folder = tempfile::tempdir().unwrap();
    let mut site = Site::new("test", 1);
    let one = site.start("n1", folder.path()).await;
    one.is_ready().await;
    let two = site.start("n2", folder.path()).await;
    two.is_ready().await;
    until("the nodes know each other", || one.knows_another()).await;

    two.cluster.shutdown().await;
    until("the link is down", || one.cluster.links().is_empty()).await;
    let saved = one.documents.change(put("a"), "jane").await.unwrap();
    assert_eq!(saved.nodes, []);
    assert_eq!(saved.missing, [NodeName::parse("n2").unwrap()]);
}

#[tokio::test]
async fn a_new_node_does_not_wait_for_a_silent_peer_whose_documents_it_has() {
    let folder = tempfile::tempdir().unwrap();
    let mut site = Site::new("test", 1);
    let one = site.start("n1", folder.path()).await;
    one.is_ready().await;
    one.documents.change(put("a"), "jane").await.unwrap();
    let two = site.start("n2", folder.path()).await;
    two.is_ready().await;
    two.questions
        .answer(ABOUT, |_, _: Question| std::future::pending::<()>());

    let three = site.start("n3", folder.path()).await;
    three.is_ready().await;
    assert_eq!(
        three.documents.versions().read().digest(),
        one.documents.versions().read().digest()
    );
}

#[tokio::test]
async fn a_stolen_data_key_opens_no_secret_from_after_the_ban() {
    let folder = tempfile::tempdir().unwrap();
    let mut site = Site::new("test", 1);
    let one = site.start("n1", folder.path()).await;
    one.is_ready().await;
    let two = site.start("n2", folder.path()).await;
    two.is_ready().await;
    until("the nodes know each other", || one.knows_another()).await;
    let old = one
        .documents
        .change(put("old"), "jane")
        .await
        .unwrap()
        .versions
        .remove(0);
    let (thief, stolen_ring) = (Vault::default(), one.cluster.handle().keyring());
    thief.learn(one.documents.versions().read().iter(), &stolen_ring);

    one.keeper
        .ban(&NodeName::parse("n3").unwrap(), true)
        .await
        .unwrap();

    let new = two
        .documents
        .change(put("new"), "jane")
        .await
        .unwrap()
        .versions
        .remove(0);
    thief.learn(one.documents.versions().read().iter(), &stolen_ring);
    for (version, is_stolen) in [(old, true), (new, false)] {
        assert_eq!(
            thief.open(version.id(), version.content().unwrap()).is_ok(),
            is_stolen
        );
        assert_eq!(
            one.documents.plain(&version).unwrap().unwrap().as_str(),
            "PRIVATE"
        );
    }
}
