//! Tests for metadata query (MDQ) servers.

use tokio::task::JoinSet;

use super::*;

/// Starts a node with a catch-all definition for a signing MDQ server.
async fn mdq_idp(publisher: &MockPublisher, folder: &Path, path: &str) -> Arc<TestResolver> {
    let definitions = [definition(
        1,
        ".+",
        &publisher.plain_url(path),
        signer_settings(folder),
    )];
    let idp = TestResolver::single_node(publisher, folder, &definitions).await;
    idp.poll(now()).await;
    Arc::new(idp)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_applies_only_to_requested_sp() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let location = publisher.plain_url("/entities/{0}");
    let definitions = [definition(
        1,
        "https://.*",
        &location,
        signer_settings(folder.path()),
    )];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    publisher.set_mdq_response(
        WIKI,
        200,
        sign_metadata(sp_metadata(WIKI, NEW_ACS, 5), SIGNER),
    );
    assert_eq!(idp.login(WIKI, now()).await.as_deref(), Ok(NEW_ACS));
    // A network attacker replays an older signed response.
    let replayed = sign_metadata(sp_metadata(WIKI, OLD_ACS, 4), SIGNER);
    for name in 0..8 {
        let other = format!("https://{name}.example.org/saml");
        publisher.set_mdq_response(&other, 200, replayed.clone());
        assert!(idp.login(&other, now()).await.is_err());
    }
    idp.poll(now()).await;
    assert_eq!(idp.acs_url(WIKI, now()).as_deref(), Ok(NEW_ACS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_of_unknown_sps_are_rate_limited() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let location = publisher.url("/entities/{0}");
    let definitions = [definition(1, "https://.*", &location, json!({}))];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    publisher.set_mdq_response(WIKI, 200, sp_metadata(WIKI, NEW_ACS, 5).text());
    publisher.set_mdq_response(SHOP, 200, sp_metadata(SHOP, NEW_ACS, 5).text());
    let now = now();
    assert!(idp.login(WIKI, now).await.is_ok());
    let resolver = &idp.resolver;
    let provider = || {
        resolver
            .resolve_fresh(&idp.services, WIKI, now)
            .unwrap()
            .metadata
    };
    let before = provider();
    assert!(idp.login(SHOP, now).await.is_ok());
    assert!(
        Arc::ptr_eq(&before, &provider()),
        "looking up one SP must not reparse another"
    );
    for number in 0..200 {
        let unknown = format!("https://{number}.example.org/");
        assert!(idp.login(&unknown, now).await.is_err());
    }
    assert!(
        publisher.request_count() <= 62,
        "{}",
        publisher.request_count()
    );
    let later = now + minutes(2);
    let before = publisher.request_count();
    assert!(idp.login("https://x.example.org/", later).await.is_err());
    assert_eq!(publisher.request_count(), before + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sp_removed_from_federation_is_rejected() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let [secure, plain] = [
        publisher.url("/entities/{0}"),
        publisher.plain_url("/entities/{0}"),
    ];
    let definitions = [
        definition(1, WIKI, &secure, json!({})),
        definition(2, SHOP, &plain, signer_settings(folder.path())),
    ];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    for id in [WIKI, SHOP] {
        publisher.set_mdq_response(id, 200, sign_metadata(sp_metadata(id, NEW_ACS, 5), SIGNER));
        assert_eq!(idp.login(id, now()).await.as_deref(), Ok(NEW_ACS));
    }
    let mut later = now() + minutes(61);
    for id in [WIKI, SHOP] {
        publisher.set_mdq_response(id, 500, "");
        idp.poll(later).await;
        let result = idp.login(id, later).await;
        assert_eq!(
            result.as_deref(),
            Ok(NEW_ACS),
            "the cached copy stays in use"
        );
        idp.wait_for_fetches(later).await;
        publisher.set_mdq_response(id, 404, "");
    }
    later += minutes(61);
    idp.poll(later).await;
    for id in [WIKI, SHOP] {
        assert_eq!(idp.login(id, later).await.as_deref(), Ok(NEW_ACS));
    }
    idp.wait_for_fetches(later).await;
    assert!(idp.login(WIKI, later).await.is_err());
    // A 404 without TLS could be forged, and is ignored.
    assert_eq!(idp.login(SHOP, later).await.as_deref(), Ok(NEW_ACS));
    publisher.set_mdq_response(WIKI, 200, sp_metadata(WIKI, OLD_ACS, 5).text());
    later += minutes(11);
    assert_eq!(idp.login(WIKI, later).await.as_deref(), Ok(OLD_ACS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_each_definition_that_does_not_exclude_the_sp() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let file = folder.path().join("own.xml");
    std::fs::write(&file, federation_metadata(&[SHOP], OLD_ACS, 5).text()).unwrap();
    let location = format!("file:{}", file.display());
    let shops_only = json!({ "metadataCriteriaPattern": ".*shop.*" });
    let definitions = [
        definition(1, "https://.*", &location, json!({})),
        definition(2, "https://.*", &publisher.url("/shops/{0}"), shops_only),
        definition(3, "https://.*", &publisher.url("/entities/{0}"), json!({})),
    ];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    idp.poll(now()).await;
    publisher.set_mdq_response(WIKI, 200, sp_metadata(WIKI, NEW_ACS, 5).text());
    assert_eq!(idp.login(WIKI, now()).await.as_deref(), Ok(NEW_ACS));
    assert_eq!(idp.login(SHOP, now()).await.as_deref(), Ok(OLD_ACS));
    assert_eq!(publisher.request_count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_earlier_definition_even_if_later_one_matches() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let file = folder.path().join("federation.xml");
    std::fs::write(&file, federation_metadata(&[WIKI, SHOP], OLD_ACS, 5).text()).unwrap();
    let definitions = [
        definition(1, "https://.*", &publisher.url("/entities/{0}"), json!({})),
        definition(
            2,
            "https://.*",
            &format!("file:{}", file.display()),
            json!({}),
        ),
    ];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    idp.poll(now()).await;
    publisher.set_mdq_response(WIKI, 200, sp_metadata(WIKI, NEW_ACS, 5).text());
    for _ in 0..2 {
        assert_eq!(idp.login(WIKI, now()).await.as_deref(), Ok(NEW_ACS));
        assert_eq!(idp.login(SHOP, now()).await.as_deref(), Ok(OLD_ACS));
    }
    assert_eq!(publisher.request_count(), 2);

    // Once the server has failed, logins do not wait for it.
    publisher.set_mdq_response(SHOP, 500, "");
    assert_eq!(
        idp.login(SHOP, now() + minutes(11)).await.as_deref(),
        Ok(OLD_ACS)
    );
    let _gate = publisher.state.gate.write().await;
    assert_eq!(
        idp.login(SHOP, now() + minutes(22)).await.as_deref(),
        Ok(OLD_ACS)
    );
    assert_eq!(idp.resolver.0.attempts.running_urls().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_logins_share_one_lookup() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let idp = mdq_idp(&publisher, folder.path(), "/entities/{0}").await;
    publisher.set_mdq_response(
        WIKI,
        200,
        sign_metadata(sp_metadata(WIKI, NEW_ACS, 5), SIGNER),
    );
    let gate = publisher.state.gate.write().await;
    let login = |id: &'static str| {
        let idp = Arc::clone(&idp);
        async move { (id, idp.login(id, now()).await.is_ok()) }
    };
    // The first request is canceled.
    let first = tokio::spawn(login(WIKI));
    wait_until("the first query has arrived", || {
        publisher.request_count() == 1
    })
    .await;
    first.abort();
    let logins: JoinSet<_> = [WIKI, SHOP].repeat(20).into_iter().map(login).collect();
    wait_until("both SPs were queried", || publisher.request_count() == 2).await;
    drop(gate);
    for (id, is_found) in logins.join_all().await {
        assert_eq!(is_found, id == WIKI);
    }
    assert!(
        publisher
            .last_request()
            .contains("accept: application/samlmetadata+xml")
    );
    for (after, requests) in [(0, 2), (9, 2), (11, 3)] {
        for id in [WIKI, SHOP] {
            let result = idp.login(id, now() + minutes(after)).await;
            assert_eq!(result.is_ok(), id == WIKI);
        }
        assert_eq!(publisher.request_count(), requests, "after {after} minutes");
    }
    let result = idp.resolver.resolve(&idp.services, WIKI, now());
    assert!(result.unwrap().is_verified);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_entry_is_served_and_refreshed_in_background() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let idp = mdq_idp(&publisher, folder.path(), "/entities/{0}").await;
    publisher.set_mdq_response(
        WIKI,
        200,
        sign_metadata(sp_metadata(WIKI, OLD_ACS, 5), SIGNER),
    );
    assert_eq!(idp.login(WIKI, now()).await.as_deref(), Ok(OLD_ACS));
    publisher.set_mdq_response(
        WIKI,
        200,
        sign_metadata(sp_metadata(WIKI, NEW_ACS, 6), SIGNER),
    );
    let (gate, later) = (publisher.state.gate.write().await, now() + minutes(61));
    for _ in 0..3 {
        assert_eq!(idp.login(WIKI, later).await.as_deref(), Ok(OLD_ACS));
    }
    assert_eq!(idp.resolver.0.attempts.running_urls().len(), 1);
    drop(gate);
    idp.wait_for_fetches(later).await;
    assert_eq!(idp.login(WIKI, later).await.as_deref(), Ok(NEW_ACS));
    assert_eq!(publisher.request_count(), 2);

    // A request that does not match the cached entry waits for a refresh, but only if the entry is
    // stale.
    publisher.set_mdq_response(
        WIKI,
        200,
        sign_metadata(sp_metadata(WIKI, OLD_ACS, 7), SIGNER),
    );
    let (resolver, services) = (&idp.resolver, &idp.services);
    for (time, expected) in [
        (later + minutes(5), NEW_ACS),
        (later + minutes(61), OLD_ACS),
    ] {
        resolver.query_mdq(services, WIKI, time, |_| false).await;
        assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(expected));
    }
    assert_eq!(publisher.request_count(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookup_does_not_wait_for_bulk_reload() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let idp = mdq_idp(&publisher, folder.path(), "/entities/{0}").await;
    publisher.set_mdq_response(
        WIKI,
        200,
        sign_metadata(sp_metadata(WIKI, NEW_ACS, 5), SIGNER),
    );
    let (tx, rx) = std::sync::mpsc::sync_channel(1);
    let _guard = idp.resolver.0.bulk_lane.reload_lock.lock();
    let requester = Arc::clone(&idp);
    tokio::spawn(async move { tx.send(requester.login(WIKI, now()).await) });
    let result = rx.recv_timeout(Duration::from_secs(30)).unwrap();
    assert_eq!(result.as_deref(), Ok(NEW_ACS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handles_server_key_rotation() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let idp = mdq_idp(&publisher, folder.path(), "/entities/{0}").await;
    let trust = |certificates: &[&str]| {
        std::fs::write(folder.path().join("signer.crt"), certificates.concat()).unwrap();
        idp.resolver.refresh(&idp.services, now());
    };
    for id in [WIKI, SHOP] {
        publisher.set_mdq_response(id, 200, sign_metadata(sp_metadata(id, OLD_ACS, 5), SIGNER));
        assert_eq!(idp.login(id, now()).await.as_deref(), Ok(OLD_ACS));
        publisher.set_mdq_response(
            id,
            200,
            sign_metadata(sp_metadata(id, NEW_ACS, 6), OTHER_SIGNER),
        );
    }
    let mut time = now() + minutes(61);
    for (certificates, expected, problems) in [
        (&[SIGNER.1][..], OLD_ACS, 1),
        (&[SIGNER.1, OTHER_SIGNER.1], NEW_ACS, 0),
    ] {
        trust(certificates);
        assert_eq!(idp.login(WIKI, time).await.as_deref(), Ok(OLD_ACS));
        idp.wait_for_fetches(time).await;
        assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(expected));
        assert_eq!(idp.resolver.problems(time).len(), problems);
        time += minutes(2);
    }
    trust(&[OTHER_SIGNER.1]);
    assert_eq!(idp.acs_url(WIKI, time).as_deref(), Ok(NEW_ACS));
    assert!(idp.acs_url(SHOP, time).is_err());
    assert_eq!(
        idp.resolver.problems(time),
        [""; 0],
        "no problem is reported before the SP is requested"
    );
    assert_eq!(idp.login(SHOP, time).await.as_deref(), Ok(NEW_ACS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn supports_sha1_identifiers() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let idp = mdq_idp(&publisher, folder.path(), "/entities/{sha1}{0}").await;
    let id = "http://example.org/service";
    let path = "/entities/%7Bsha1%7D11d72e8cf351eb6c75c721e838f469677ab41bdb";
    publisher.set_response(
        path,
        200,
        sign_metadata(sp_metadata(id, NEW_ACS, 5), SIGNER),
    );
    assert_eq!(idp.login(id, now()).await.as_deref(), Ok(NEW_ACS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_ids_and_idps_are_not_reported() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let definitions = [definition(
        1,
        ".+",
        &publisher.url("/entities/{0}"),
        json!({}),
    )];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    let idp_metadata = sp_metadata(WIKI, NEW_ACS, 5)
        .text()
        .replace("SPSSO", "IDPSSO");
    publisher.set_mdq_response(WIKI, 200, idp_metadata);
    publisher.set_mdq_response(SHOP, 200, federation_metadata(&[], NEW_ACS, 5).text());
    publisher.set_mdq_response("odd", 400, "");
    for id in [WIKI, SHOP, "odd"] {
        assert!(idp.login(id, now()).await.is_err());
        assert_eq!(idp.report(now()), "[]", "{id}");
    }
    assert_eq!(publisher.request_count(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caches_more_than_a_thousand_sps() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let idp = mdq_idp(&publisher, folder.path(), "/entities/{0}").await;
    let feed = MetadataFeed::refresh_intervals(&idp.services)
        .into_keys()
        .next()
        .unwrap();
    let entry = |number: usize| {
        let url = feed.url_for(&number.to_string());
        let entry = json!({ "feed": feed.key(), "url": url, "fetched_s": now().as_second(), "digest": "", "parts": 1 });
        serde_json::from_value::<CachedMetadata>(entry)
            .unwrap()
            .mark_revalidated(now())
    };
    let documents = &idp.node.documents;
    documents
        .commit((0..1_000).map(entry).collect(), "n1")
        .await
        .unwrap();
    publisher.set_mdq_response(
        WIKI,
        200,
        sign_metadata(sp_metadata(WIKI, NEW_ACS, 5), SIGNER),
    );
    assert_eq!(idp.login(WIKI, now()).await.as_deref(), Ok(NEW_ACS));
    assert_eq!(
        feed.cached_entries(&documents.versions().read()).len(),
        1_001
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outage_is_distinguished_from_unknown_sp_despite_bad_file() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), MockPublisher::start().await);
    let missing = format!("file:{}", folder.path().join("missing.xml").display());
    let definitions = [
        definition(1, ".+", &missing, json!({})),
        definition(2, ".+", &publisher.url("/entities/{0}"), json!({})),
    ];
    let idp = TestResolver::single_node(&publisher, folder.path(), &definitions).await;
    idp.poll(now()).await;
    let unknown = idp.login(SHOP, now()).await.unwrap_err();
    publisher.set_mdq_response(WIKI, 503, "");
    for _ in 0..2 {
        let error = idp.login(WIKI, now()).await.unwrap_err();
        assert!(error.ends_with("failed: status 503"), "{error}");
    }
    assert_eq!(idp.login(SHOP, now()).await, Err(unknown));
    publisher.set_mdq_response(WIKI, 200, sp_metadata(WIKI, NEW_ACS, 5).text());
    let later = now() + minutes(2);
    assert_eq!(idp.login(WIKI, later).await.as_deref(), Ok(NEW_ACS));
}
