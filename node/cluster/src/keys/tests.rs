//! Tests that secrets among the documents outlive the keys that protected them, on real nodes.

use castor_documents::{Id, Version};

use castor_proto::seal::KeyRing;

use super::*;
use crate::documents::{Change, Restore, SAML_KEY, Seen, shown_version};
use crate::testing::{Node, Site, until};

fn wanted(key: &str) -> Change {
    Change {
        id: Id::new(SAML_KEY, key),
        content: Some(text(key)),
        seen: Seen::Any,
    }
}

fn text(key: &str) -> String {
    format!("PRIVATE {key}")
}

impl Node {
    fn opens(&self, key: &str) -> bool {
        let versions = self.documents.versions().read();
        let version = versions.latest(&Id::new(SAML_KEY, key)).cloned();
        drop(versions);
        let plain = version.and_then(|version| self.documents.plain(&version).ok()?);
        plain.is_some_and(|plain| *plain == text(key))
    }

    fn versions(&self) -> Vec<Version> {
        self.documents.versions().read().iter().cloned().collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_outlive_their_keys_a_restart_of_all_nodes_and_a_move_to_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut site = Site::new("test", 1);
    let one = site.start("n1", dir.path()).await;
    one.is_ready().await;
    let two = site.start("n2", dir.path()).await;
    two.is_ready().await;
    let know = || [&one, &two].iter().all(|node| node.knows_another());
    until("the nodes know each other", know).await;

    // Both make a data key.
    let (here, there) = (vec![wanted("a")], vec![wanted("b")]);
    let (here, there) = tokio::join!(
        one.documents.change(here, "jane"),
        two.documents.change(there, "joe")
    );
    let shown = format!("{here:?} {there:?} {:?}", wanted("a"));
    assert!(!shown.contains("PRIVATE"), "{shown}");
    let saved = here.unwrap().versions.remove(0);
    assert_eq!(shown_version(&saved).content.as_deref(), Some("(secret)"));
    there.unwrap();
    let all = || {
        [&one, &two]
            .iter()
            .all(|node| node.opens("a") && node.opens("b"))
    };
    until("both open everything", all).await;
    let same = one.documents.change(vec![wanted("a")], "jane").await;
    assert!(same.unwrap().versions.is_empty(), "it says the same");

    // The first key of the ring is gone, on both nodes.
    one.keeper.rotate().await.unwrap();
    two.keeper.remove(KeyId(1), true).await.unwrap();
    for node in [one, two] {
        assert!(node.keeper.state().get(KeyId(1)).is_none());
        node.cluster.shutdown().await;
    }
    site.seeds.clear();
    // A copy of the disk, because this process still has the file open.
    let again = dir.path().join("again");
    std::fs::create_dir_all(again.join("n1")).unwrap();
    for part in ["documents", "documents-wal", "keys"] {
        let from = dir.path().join("n1").join(part);
        std::fs::copy(from, again.join("n1").join(part)).unwrap();
    }
    let one = site.start("n1", &again).await;
    one.is_ready().await;
    assert!(one.opens("a") && one.opens("b"));
    for part in ["documents", "documents-wal"] {
        let disk = std::fs::read(dir.path().join("n1").join(part)).unwrap();
        assert!(!disk.windows(7).any(|bytes| bytes == b"PRIVATE"), "{part}");
    }

    // A backup has versions and ring, and is enough for a cluster with other keys.
    let ring = KeyRing::parse(&one.cluster.handle().keyring().format()).unwrap();
    let other = Site::new("production", 9).start("m1", dir.path()).await;
    other.is_ready().await;
    let restore = |ring| Restore {
        versions: one.versions(),
        ring,
        secrets: true,
        ..Restore::default()
    };
    let refused = other.documents.restore(restore(None), "jane").await;
    assert!(refused.unwrap_err().to_string().contains("key"));
    let ring = Some(Arc::new(ring));
    other
        .documents
        .restore(restore(ring), "jane")
        .await
        .unwrap();
    assert!(other.opens("a") && other.opens("b"));
}
