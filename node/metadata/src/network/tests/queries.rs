//! Servers that are asked for single applications (MDQ).

use tokio::task::JoinSet;

use super::*;

/// A node with one definition for all that a server has signed.
async fn asking(publisher: &Publisher, folder: &Path, path: &str) -> Arc<Follower> {
    let definitions = [definition(
        1,
        ".+",
        &publisher.plain_url(path),
        signer(folder),
    )];
    let follower = Follower::alone(publisher, folder, &definitions).await;
    follower.look(now()).await;
    Arc::new(follower)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_counts_only_for_the_application_that_was_asked_for() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let place = publisher.plain_url("/entities/{0}");
    let definitions = [definition(1, "https://.*", &place, signer(folder.path()))];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    publisher.answer_about(WIKI, 200, signed(entity(WIKI, NEW, 5), SIGNER));
    assert_eq!(follower.visit(WIKI, now()).await.as_deref(), Ok(NEW));
    // Somebody on the way has kept what the publisher signed before.
    let former = signed(entity(WIKI, OLD, 4), SIGNER);
    for name in 0..8 {
        let other = format!("https://{name}.example.org/saml");
        publisher.answer_about(&other, 200, former.clone());
        assert!(follower.visit(&other, now()).await.is_err());
    }
    follower.look(now()).await;
    assert_eq!(follower.knows(WIKI, now()).as_deref(), Ok(NEW));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_cause_few_questions() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let place = publisher.url("/entities/{0}");
    let definitions = [definition(1, "https://.*", &place, json!({}))];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    publisher.answer_about(WIKI, 200, entity(WIKI, NEW, 5).text());
    publisher.answer_about(SHOP, 200, entity(SHOP, NEW, 5).text());
    let now = now();
    assert!(follower.visit(WIKI, now).await.is_ok());
    let providers = &follower.providers;
    let provider = || {
        providers
            .find(&follower.services, WIKI, now)
            .unwrap()
            .provider
    };
    let before = provider();
    assert!(follower.visit(SHOP, now).await.is_ok());
    assert!(
        Arc::ptr_eq(&before, &provider()),
        "the other was read again"
    );
    for number in 0..200 {
        let unknown = format!("https://{number}.example.org/");
        assert!(follower.visit(&unknown, now).await.is_err());
    }
    assert!(publisher.asked() <= 62, "{}", publisher.asked());
    let later = now + minutes(2);
    let before = publisher.asked();
    assert!(
        follower
            .visit("https://x.example.org/", later)
            .await
            .is_err()
    );
    assert_eq!(publisher.asked(), before + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_that_left_its_federation_is_refused() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let [secure, plain] = [
        publisher.url("/entities/{0}"),
        publisher.plain_url("/entities/{0}"),
    ];
    let definitions = [
        definition(1, WIKI, &secure, json!({})),
        definition(2, SHOP, &plain, signer(folder.path())),
    ];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    for id in [WIKI, SHOP] {
        publisher.answer_about(id, 200, signed(entity(id, NEW, 5), SIGNER));
        assert_eq!(follower.visit(id, now()).await.as_deref(), Ok(NEW));
    }
    let mut later = now() + minutes(61);
    for id in [WIKI, SHOP] {
        publisher.answer_about(id, 500, "");
        follower.look(later).await;
        let found = follower.visit(id, later).await;
        assert_eq!(found.as_deref(), Ok(NEW), "the last copy goes on");
        follower.settle(later).await;
        publisher.answer_about(id, 404, "");
    }
    later += minutes(61);
    follower.look(later).await;
    for id in [WIKI, SHOP] {
        assert_eq!(follower.visit(id, later).await.as_deref(), Ok(NEW));
    }
    follower.settle(later).await;
    assert!(follower.visit(WIKI, later).await.is_err());
    // Without TLS anybody on the way can say so.
    assert_eq!(follower.visit(SHOP, later).await.as_deref(), Ok(NEW));
    publisher.answer_about(WIKI, 200, entity(WIKI, OLD, 5).text());
    later += minutes(11);
    assert_eq!(follower.visit(WIKI, later).await.as_deref(), Ok(OLD));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_definition_of_an_application_is_asked_unless_it_excludes_it() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let file = folder.path().join("own.xml");
    std::fs::write(&file, group(&[SHOP], OLD, 5).text()).unwrap();
    let place = format!("file:{}", file.display());
    let without = json!({ "metadataCriteriaPattern": ".*shop.*" });
    let definitions = [
        definition(1, "https://.*", &place, json!({})),
        definition(2, "https://.*", &publisher.url("/shops/{0}"), without),
        definition(3, "https://.*", &publisher.url("/entities/{0}"), json!({})),
    ];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    follower.look(now()).await;
    publisher.answer_about(WIKI, 200, entity(WIKI, NEW, 5).text());
    assert_eq!(follower.visit(WIKI, now()).await.as_deref(), Ok(NEW));
    assert_eq!(follower.visit(SHOP, now()).await.as_deref(), Ok(OLD));
    assert_eq!(publisher.asked(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_definition_is_asked_although_a_later_one_knows_the_application() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let file = folder.path().join("federation.xml");
    std::fs::write(&file, group(&[WIKI, SHOP], OLD, 5).text()).unwrap();
    let definitions = [
        definition(1, "https://.*", &publisher.url("/entities/{0}"), json!({})),
        definition(
            2,
            "https://.*",
            &format!("file:{}", file.display()),
            json!({}),
        ),
    ];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    follower.look(now()).await;
    publisher.answer_about(WIKI, 200, entity(WIKI, NEW, 5).text());
    for _ in 0..2 {
        assert_eq!(follower.visit(WIKI, now()).await.as_deref(), Ok(NEW));
        assert_eq!(follower.visit(SHOP, now()).await.as_deref(), Ok(OLD));
    }
    assert_eq!(publisher.asked(), 2);

    // Once the server has failed, nobody waits for it.
    publisher.answer_about(SHOP, 500, "");
    assert_eq!(
        follower.visit(SHOP, now() + minutes(11)).await.as_deref(),
        Ok(OLD)
    );
    let _closed = publisher.served.gate.write().await;
    assert_eq!(
        follower.visit(SHOP, now() + minutes(22)).await.as_deref(),
        Ok(OLD)
    );
    assert_eq!(follower.providers.0.attempts.running().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_people_at_once_cause_one_question_and_all_get_its_answer() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let follower = asking(&publisher, folder.path(), "/entities/{0}").await;
    publisher.answer_about(WIKI, 200, signed(entity(WIKI, NEW, 5), SIGNER));
    let gate = publisher.served.gate.write().await;
    let visit = |id: &'static str| {
        let follower = Arc::clone(&follower);
        async move { (id, follower.visit(id, now()).await.is_ok()) }
    };
    // The first one closes the browser.
    let first = tokio::spawn(visit(WIKI));
    until("it has asked", || publisher.asked() == 1).await;
    first.abort();
    let visits: JoinSet<_> = [WIKI, SHOP].repeat(20).into_iter().map(visit).collect();
    until("it has asked for both", || publisher.asked() == 2).await;
    drop(gate);
    for (id, is_found) in visits.join_all().await {
        assert_eq!(is_found, id == WIKI);
    }
    assert!(
        publisher
            .last_head()
            .contains("accept: application/samlmetadata+xml")
    );
    for (after, asked) in [(0, 2), (9, 2), (11, 3)] {
        for id in [WIKI, SHOP] {
            let found = follower.visit(id, now() + minutes(after)).await;
            assert_eq!(found.is_ok(), id == WIKI);
        }
        assert_eq!(publisher.asked(), asked, "after {after} minutes");
    }
    let found = follower.providers.known(&follower.services, WIKI, now());
    assert!(found.unwrap().is_verified);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_answers_and_is_fetched_anew_beside_the_sign_in() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let follower = asking(&publisher, folder.path(), "/entities/{0}").await;
    publisher.answer_about(WIKI, 200, signed(entity(WIKI, OLD, 5), SIGNER));
    assert_eq!(follower.visit(WIKI, now()).await.as_deref(), Ok(OLD));
    publisher.answer_about(WIKI, 200, signed(entity(WIKI, NEW, 6), SIGNER));
    let (gate, later) = (publisher.served.gate.write().await, now() + minutes(61));
    for _ in 0..3 {
        assert_eq!(follower.visit(WIKI, later).await.as_deref(), Ok(OLD));
    }
    assert_eq!(follower.providers.0.attempts.running().len(), 1);
    drop(gate);
    follower.settle(later).await;
    assert_eq!(follower.visit(WIKI, later).await.as_deref(), Ok(NEW));
    assert_eq!(publisher.asked(), 2);

    // A request that the old copy would refuse waits for the new one. With a fresh copy it causes no question.
    publisher.answer_about(WIKI, 200, signed(entity(WIKI, OLD, 7), SIGNER));
    let (providers, services) = (&follower.providers, &follower.services);
    for (time, expected) in [(later + minutes(5), NEW), (later + minutes(61), OLD)] {
        providers.ask_for(services, WIKI, time, |_| false).await;
        assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(expected));
    }
    assert_eq!(publisher.asked(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_does_not_wait_while_a_federation_is_read() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let follower = asking(&publisher, folder.path(), "/entities/{0}").await;
    publisher.answer_about(WIKI, 200, signed(entity(WIKI, NEW, 5), SIGNER));
    let (tell, told) = std::sync::mpsc::sync_channel(1);
    let _reading = follower.providers.0.followed.turn.lock();
    let visiting = Arc::clone(&follower);
    tokio::spawn(async move { tell.send(visiting.visit(WIKI, now()).await) });
    let found = told.recv_timeout(Duration::from_secs(30)).unwrap();
    assert_eq!(found.as_deref(), Ok(NEW));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_changes_its_key() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let follower = asking(&publisher, folder.path(), "/entities/{0}").await;
    let trust = |certificates: &[&str]| {
        std::fs::write(folder.path().join("signer.crt"), certificates.concat()).unwrap();
        follower.providers.refresh(&follower.services, now());
    };
    for id in [WIKI, SHOP] {
        publisher.answer_about(id, 200, signed(entity(id, OLD, 5), SIGNER));
        assert_eq!(follower.visit(id, now()).await.as_deref(), Ok(OLD));
        publisher.answer_about(id, 200, signed(entity(id, NEW, 6), OTHER_SIGNER));
    }
    let mut time = now() + minutes(61);
    for (certificates, expected, problems) in [
        (&[SIGNER.1][..], OLD, 1),
        (&[SIGNER.1, OTHER_SIGNER.1], NEW, 0),
    ] {
        trust(certificates);
        assert_eq!(follower.visit(WIKI, time).await.as_deref(), Ok(OLD));
        follower.settle(time).await;
        assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(expected));
        assert_eq!(follower.providers.problems(time).len(), problems);
        time += minutes(2);
    }
    trust(&[OTHER_SIGNER.1]);
    assert_eq!(follower.knows(WIKI, time).as_deref(), Ok(NEW));
    assert!(follower.knows(SHOP, time).is_err());
    assert_eq!(
        follower.providers.problems(time),
        [""; 0],
        "nobody has missed it"
    );
    assert_eq!(follower.visit(SHOP, time).await.as_deref(), Ok(NEW));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_can_be_asked_by_the_digest_of_an_entity_id() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let follower = asking(&publisher, folder.path(), "/entities/{sha1}{0}").await;
    let id = "http://example.org/service";
    let path = "/entities/%7Bsha1%7D11d72e8cf351eb6c75c721e838f469677ab41bdb";
    publisher.answer(path, 200, signed(entity(id, NEW, 5), SIGNER));
    assert_eq!(follower.visit(id, now()).await.as_deref(), Ok(NEW));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_of_strangers_and_of_identity_providers_cause_no_problem() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let definitions = [definition(
        1,
        ".+",
        &publisher.url("/entities/{0}"),
        json!({}),
    )];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    let provider = entity(WIKI, NEW, 5).text().replace("SPSSO", "IDPSSO");
    publisher.answer_about(WIKI, 200, provider);
    publisher.answer_about(SHOP, 200, group(&[], NEW, 5).text());
    publisher.answer_about("odd", 400, "");
    for id in [WIKI, SHOP, "odd"] {
        assert!(follower.visit(id, now()).await.is_err());
        assert_eq!(follower.report(now()), "[]", "{id}");
    }
    assert_eq!(publisher.asked(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_applications_in_use_do_not_shut_out_the_next() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let follower = asking(&publisher, folder.path(), "/entities/{0}").await;
    let feed = Feed::all_in(&follower.services).into_keys().next().unwrap();
    let copy = |number: usize| {
        let url = feed.url_of(&number.to_string());
        let copy = json!({ "feed": feed.key(), "url": url, "fetched_s": now().as_second(), "digest": "", "parts": 1 });
        serde_json::from_value::<Copy>(copy).unwrap().confirm(now())
    };
    let documents = &follower.node.documents;
    documents
        .change((0..1_000).map(copy).collect(), "n1")
        .await
        .unwrap();
    publisher.answer_about(WIKI, 200, signed(entity(WIKI, NEW, 5), SIGNER));
    assert_eq!(follower.visit(WIKI, now()).await.as_deref(), Ok(NEW));
    assert_eq!(feed.copies(&documents.versions().read()).len(), 1_001);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_is_told_apart_from_an_unknown_service_also_behind_a_bad_file() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let missing = format!("file:{}", folder.path().join("missing.xml").display());
    let definitions = [
        definition(1, ".+", &missing, json!({})),
        definition(2, ".+", &publisher.url("/entities/{0}"), json!({})),
    ];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    follower.look(now()).await;
    let unknown = follower.visit(SHOP, now()).await.unwrap_err();
    publisher.answer_about(WIKI, 503, "");
    for _ in 0..2 {
        let why = follower.visit(WIKI, now()).await.unwrap_err();
        assert!(why.ends_with("failed: status 503"), "{why}");
    }
    assert_eq!(follower.visit(SHOP, now()).await, Err(unknown));
    publisher.answer_about(WIKI, 200, entity(WIKI, NEW, 5).text());
    let later = now() + minutes(2);
    assert_eq!(follower.visit(WIKI, later).await.as_deref(), Ok(NEW));
}
