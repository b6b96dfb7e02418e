//! Tests that downloads conserve bandwidth.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uses_gzip_and_conditional_requests() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    publisher.state.supports_etag_and_gzip.set(()).unwrap();
    let location = publisher.plain_url("/all.xml");
    let definitions = [definition(
        1,
        WIKI,
        &location,
        signer_settings(folder.path()),
    )];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    publisher.set_response(
        "/all.xml",
        200,
        sign_metadata(federation_metadata(&[WIKI], OLD_ACS, 5), SIGNER),
    );
    let start = now();
    for after in [0, 61, 63] {
        idp.poll(start + minutes(after)).await;
        assert_eq!(idp.acs_url(WIKI, start).as_deref(), Ok(OLD_ACS));
    }
    assert!(
        publisher
            .last_request()
            .contains(&format!("if-modified-since: {LAST_MODIFIED}"))
    );
    assert!(idp.resolver.oldest_fetch().unwrap() > start + minutes(60));
    publisher.set_response(
        "/all.xml",
        200,
        sign_metadata(federation_metadata(&[WIKI], NEW_ACS, 6), SIGNER),
    );
    idp.poll(start + minutes(125)).await;
    assert_eq!(idp.acs_url(WIKI, start).as_deref(), Ok(NEW_ACS));

    // An entry with a missing part is downloaded again instead of revalidated.
    let documents = &idp.node.documents;
    let cached = CachedMetadata::list(&documents.versions().read()).remove(0);
    let mut removal = cached.replacement_changes(Vec::new(), &documents.versions().read());
    removal.retain(|change| change.id.key.contains('-'));
    documents.commit(removal, "n2").await.unwrap();
    idp.poll(start + minutes(190)).await;
    assert_eq!(
        *publisher.state.statuses.lock().unwrap(),
        [200, 304, 200, 200]
    );
    assert!(cached.load_text(documents.versions()).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_node_downloads_at_a_time() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let mut cluster = TestCluster::new("test", 1);
    let definitions = [definition(1, WIKI, &publisher.url("/all.xml"), json!({}))];
    let mut idps = Vec::new();
    for name in ["n1", "n2"] {
        let node = cluster.start(name, folder.path()).await;
        node.wait_until_ready().await;
        let idp = TestResolver::new(node, Some(publisher.ca_file.path()), Some(LOOPBACK));
        idp.services.replace(snapshot(&definitions));
        idps.push(Arc::new(idp));
    }
    let has_peer = |idp: &Arc<TestResolver>| {
        !idp.node
            .queries
            .peers_supporting(PEER_QUERY_TOPIC)
            .is_empty()
    };
    wait_until("the nodes are connected", || idps.iter().all(has_peer)).await;
    publisher.set_response(
        "/all.xml",
        200,
        federation_metadata(&[WIKI], NEW_ACS, 5).text(),
    );
    let gate = publisher.state.gate.write().await;
    let slow = Arc::clone(&idps[0]);
    let slow = tokio::spawn(async move {
        // Poll twice, because this node may rank second.
        slow.poll(now() - minutes(1)).await;
        slow.poll(now()).await;
    });
    wait_until("one download has started", || {
        publisher.request_count() == 1
    })
    .await;
    for minute in [1, 5, 30, 35] {
        for idp in &idps {
            idp.poll(now() + minutes(minute)).await;
        }
    }
    drop(gate);
    slow.await.unwrap();
    assert_eq!(publisher.request_count(), 1);
    assert_eq!(idps[0].acs_url(WIKI, now()).as_deref(), Ok(NEW_ACS));
}
