//! Tests on real nodes that secret documents outlive the keys that wrapped them.

use castor_documents::{DocumentId, DocumentVersion};

use castor_proto::seal::KeyRing;

use super::*;
use crate::documents::{DocumentChange, DocumentRestore, Precondition, SAML_KEY, describe_version};
use crate::testing::{TestCluster, TestClusterNode, wait_until};

fn put_secret(key: &str) -> DocumentChange {
    DocumentChange {
        id: DocumentId::new(SAML_KEY, key),
        content: Some(secret_text(key)),
        precondition: Precondition::Any,
    }
}

fn secret_text(key: &str) -> String {
    format!("PRIVATE {key}")
}

impl TestClusterNode {
    fn can_decrypt(&self, key: &str) -> bool {
        let versions = self.documents.versions().read();
        let version = versions.latest(&DocumentId::new(SAML_KEY, key)).cloned();
        drop(versions);
        let plain = version.and_then(|version| self.documents.plaintext(&version).ok()?);
        plain.is_some_and(|plain| *plain == secret_text(key))
    }

    fn versions(&self) -> Vec<DocumentVersion> {
        self.documents.versions().read().iter().cloned().collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_survive_key_removal_restart_and_restore() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = TestCluster::new("test", 1);
    let n1 = cluster.start("n1", dir.path()).await;
    n1.wait_until_ready().await;
    let n2 = cluster.start("n2", dir.path()).await;
    n2.wait_until_ready().await;
    let connected = || [&n1, &n2].iter().all(|node| node.has_document_peer());
    wait_until("the nodes are connected", connected).await;

    // Both nodes create a data key concurrently.
    let (first, second) = (vec![put_secret("a")], vec![put_secret("b")]);
    let (first, second) = tokio::join!(
        n1.documents.commit(first, "jane"),
        n2.documents.commit(second, "joe")
    );
    let debug = format!("{first:?} {second:?} {:?}", put_secret("a"));
    assert!(!debug.contains("PRIVATE"), "{debug}");
    let saved = first.unwrap().versions.remove(0);
    assert_eq!(
        describe_version(&saved).content.as_deref(),
        Some("(secret)")
    );
    second.unwrap();
    let all_decrypt = || {
        [&n1, &n2]
            .iter()
            .all(|node| node.can_decrypt("a") && node.can_decrypt("b"))
    };
    wait_until("both nodes decrypt both secrets", all_decrypt).await;
    let same = n1.documents.commit(vec![put_secret("a")], "jane").await;
    assert!(
        same.unwrap().versions.is_empty(),
        "unchanged content creates no version"
    );

    // Remove the initial key on both nodes.
    n1.key_manager.rotate().await.unwrap();
    n2.key_manager.remove(KeyId(1), true).await.unwrap();
    for node in [n1, n2] {
        assert!(node.key_manager.state().get(KeyId(1)).is_none());
        node.cluster.shutdown().await;
    }
    cluster.seeds.clear();
    // Restart from a copy, because this process still has the store open.
    let copy = dir.path().join("again");
    std::fs::create_dir_all(copy.join("n1")).unwrap();
    for file in ["documents", "documents-wal", "last-commit", "keys"] {
        let from = dir.path().join("n1").join(file);
        std::fs::copy(from, copy.join("n1").join(file)).unwrap();
    }
    let n1 = cluster.start("n1", &copy).await;
    n1.wait_until_ready().await;
    assert!(n1.can_decrypt("a") && n1.can_decrypt("b"));
    for file in ["documents", "documents-wal"] {
        let disk = std::fs::read(dir.path().join("n1").join(file)).unwrap();
        assert!(!disk.windows(7).any(|bytes| bytes == b"PRIVATE"), "{file}");
    }

    // The versions and the ring are enough to restore into a cluster with other keys.
    let ring = KeyRing::parse(&n1.cluster.handle().keyring().format()).unwrap();
    let other = TestCluster::new("production", 9)
        .start("m1", dir.path())
        .await;
    other.wait_until_ready().await;
    let restore = |ring| DocumentRestore {
        versions: n1.versions(),
        ring,
        secrets: true,
        ..DocumentRestore::default()
    };
    let result = other.documents.restore(restore(None), "jane").await;
    assert!(result.unwrap_err().to_string().contains("key"));
    let ring = Some(Arc::new(ring));
    other
        .documents
        .restore(restore(ring), "jane")
        .await
        .unwrap();
    assert!(other.can_decrypt("a") && other.can_decrypt("b"));
}
