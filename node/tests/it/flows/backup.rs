//! Tests restoring a backup into a cluster that has changed since.

use castor_cluster::documents::{
    DocumentChange, DocumentDescriber, DocumentRestore, Documents, Precondition, SECOND_FACTOR,
    SETTING,
};
use castor_documents::{DocumentId, DocumentVersion};
use castor_sso::factors::MfaRecord;

use crate::util::{ClusterOptions, TestCluster};

async fn store_setting(documents: &Documents, key: &str, value: Option<&str>) {
    let change = DocumentChange {
        id: DocumentId::new(SETTING, key),
        content: value.map(str::to_owned),
        precondition: Precondition::Any,
    };
    documents.commit(vec![change], "jane").await.unwrap();
}

fn read_setting(documents: &Documents, key: &str) -> Option<String> {
    let versions = documents.versions().read();
    let latest = versions.latest(&DocumentId::new(SETTING, key))?;
    latest.content().map(str::to_owned)
}

#[tokio::test]
async fn restore_deletes_only_in_exact_mode() {
    let options = ClusterOptions {
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let documents = &cluster.nodes[0].documents;
    store_setting(documents, "web.title", Some("\"Then\"")).await;
    store_setting(documents, "tickets.tgt.idle", Some("\"1h\"")).await;
    store_setting(documents, "tickets.tgt.idle", None).await;
    let versions: Vec<DocumentVersion> = documents.versions().read().iter().cloned().collect();
    store_setting(documents, "web.title", Some("\"Now\"")).await;
    store_setting(documents, "tickets.tgt.idle", Some("\"2h\"")).await;
    for (exact, idle) in [(false, Some("\"2h\"".to_owned())), (true, None)] {
        let restore = DocumentRestore {
            versions: versions.clone(),
            exact,
            ..DocumentRestore::default()
        };
        documents.restore(restore, "jane").await.unwrap();
        assert_eq!(
            read_setting(documents, "web.title").as_deref(),
            Some("\"Then\"")
        );
        assert_eq!(read_setting(documents, "tickets.tgt.idle"), idle);
    }
}

/// A restore supersedes all existing versions, so none of them is concurrent with it.
#[tokio::test]
async fn restored_versions_do_not_conflict() {
    let start = || {
        let options = ClusterOptions {
            ..ClusterOptions::default()
        };
        TestCluster::start(1, options)
    };
    let (source, target) = (start().await, start().await);
    let [source, target] = [&source, &target].map(|cluster| &cluster.nodes[0].documents);
    let id = DocumentId::new(SETTING, "web.title");
    for title in ["\"One\"", "\"Two\"", "\"Three\""] {
        store_setting(source, "web.title", Some(title)).await;
    }
    let restore = DocumentRestore {
        versions: source.versions().read().iter().cloned().collect(),
        ..DocumentRestore::default()
    };
    // Restore into an empty cluster, over a different value, and over the same value with a
    // different history.
    for before in [None, Some("\"Other\""), Some("\"Three\"")] {
        if before.is_some() {
            store_setting(target, "web.title", Some("\"Before\"")).await;
            store_setting(target, "web.title", before).await;
        }
        target.restore(restore.clone(), "jane").await.unwrap();
        assert_eq!(
            read_setting(target, "web.title").as_deref(),
            Some("\"Three\"")
        );
        assert_eq!(target.versions().read().conflict(&id), None, "{before:?}");
    }
}

/// A restore must not bring back an authenticator that was removed after a theft.
#[tokio::test]
async fn restore_does_not_change_mfa_records() {
    let options = ClusterOptions {
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let documents = &cluster.nodes[0].documents;
    let store_record = async |key: &str, lockout: u32| {
        let record = MfaRecord {
            lockout,
            ..MfaRecord::default()
        };
        let change = DocumentChange {
            id: DocumentId::new(SECOND_FACTOR, key),
            content: Some(serde_json::to_string(&record).unwrap()),
            precondition: Precondition::Any,
        };
        documents.commit(vec![change], "jane").await.unwrap();
    };
    store_record("jane", 1).await;
    let versions: Vec<DocumentVersion> = documents.versions().read().iter().cloned().collect();
    store_record("jane", 2).await;
    store_record("joe", 3).await;
    let latest = || {
        let stored = documents.versions().read();
        let latest = stored.by_kind(SECOND_FACTOR).cloned();
        latest.collect::<Vec<_>>()
    };
    let before = latest();
    assert_eq!(before.len(), 2);
    for exact in [false, true] {
        let restore = DocumentRestore {
            versions: versions.clone(),
            exact,
            secrets: true,
            ..DocumentRestore::default()
        };
        let describer = DocumentDescriber {
            describe: |id, _| id.key.clone(),
            fingerprint: |_, plain| plain.to_owned(),
        };
        let preview = documents.preview(restore.clone(), describer).await.unwrap();
        let kept: Vec<&str> = preview.kept.iter().map(|entry| &*entry.key).collect();
        assert_eq!(
            kept,
            ["jane"],
            "the preview lists the records that are not restored"
        );
        let saved = documents.restore(restore, "jane").await.unwrap();
        assert!(saved.versions.is_empty());
        assert_eq!(latest(), before);
    }
}
