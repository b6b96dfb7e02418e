//! What spares the line between a publisher and the cluster.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_text_comes_with_gzip_and_only_if_it_has_changed() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    publisher.served.is_thrifty.set(()).unwrap();
    let place = publisher.plain_url("/all.xml");
    let definitions = [definition(1, WIKI, &place, signer(folder.path()))];
    let follower = Follower::alone(&publisher, folder.path(), &definitions).await;
    publisher.answer("/all.xml", 200, signed(group(&[WIKI], OLD, 5), SIGNER));
    let start = now();
    for after in [0, 61, 63] {
        follower.look(start + minutes(after)).await;
        assert_eq!(follower.knows(WIKI, start).as_deref(), Ok(OLD));
    }
    assert!(
        publisher
            .last_head()
            .contains(&format!("if-modified-since: {MODIFIED}"))
    );
    assert!(follower.providers.fetched().unwrap() > start + minutes(60));
    publisher.answer("/all.xml", 200, signed(group(&[WIKI], NEW, 6), SIGNER));
    follower.look(start + minutes(125)).await;
    assert_eq!(follower.knows(WIKI, start).as_deref(), Ok(NEW));

    // A copy that has lost a part is not confirmed.
    let documents = &follower.node.documents;
    let copy = Copy::all(&documents.versions().read()).remove(0);
    let mut removal = copy.replace(Vec::new(), &documents.versions().read());
    removal.retain(|change| change.id.key.contains('-'));
    documents.change(removal, "n2").await.unwrap();
    follower.look(start + minutes(190)).await;
    assert_eq!(
        *publisher.served.answered.lock().unwrap(),
        [200, 304, 200, 200]
    );
    assert!(copy.text(documents.versions()).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_shares_a_slow_line_with_another() {
    let (folder, publisher) = (tempfile::tempdir().unwrap(), Publisher::start().await);
    let mut site = Site::new("test", 1);
    let definitions = [definition(1, WIKI, &publisher.url("/all.xml"), json!({}))];
    let mut followers = Vec::new();
    for name in ["n1", "n2"] {
        let node = site.start(name, folder.path()).await;
        node.is_ready().await;
        let follower = Follower::new(node, Some(publisher.authority.path()), Some(LOOPBACK));
        follower.services.replace(snapshot(&definitions));
        followers.push(Arc::new(follower));
    }
    let knows = |one: &Arc<Follower>| !one.node.questions.nodes(ABOUT).is_empty();
    until("they know each other", || followers.iter().all(knows)).await;
    publisher.answer("/all.xml", 200, group(&[WIKI], NEW, 5).text());
    let gate = publisher.served.gate.write().await;
    let slow = Arc::clone(&followers[0]);
    let slow = tokio::spawn(async move {
        // It may be the second in turn.
        slow.look(now() - minutes(1)).await;
        slow.look(now()).await;
    });
    until("one has begun", || publisher.asked() == 1).await;
    for minute in [1, 5, 30, 35] {
        for follower in &followers {
            follower.look(now() + minutes(minute)).await;
        }
    }
    drop(gate);
    slow.await.unwrap();
    assert_eq!(publisher.asked(), 1);
    assert_eq!(followers[0].knows(WIKI, now()).as_deref(), Ok(NEW));
}
