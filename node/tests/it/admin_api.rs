//! Tests the sessions, throttles, keys and draining of the admin API.

use castor_operators::admin::ticket_handle;
use castor_proto::seal::KeyPurpose;
use castor_proto::ticket::{Payload, Principal, Tgt, TicketId};
use castor_replication::driver::Readiness;
use castor_replication::engine::NewReusableTicket;
use serde_json::{Value, json};

use crate::util::cluster::wait_until;
use crate::util::operators::AdminCaller;
use crate::util::{TestCluster, TestNode};

const END_SESSIONS: &str = "/admin/v1/sessions/end";

/// Sends a request over the administration socket.
async fn send(node: &TestNode, method: &str, path: &str, form: &str) -> (u16, Value) {
    let (status, text) = node
        .operators
        .request(AdminCaller::Socket, method, path, form)
        .await;
    (status, serde_json::from_str(&text).unwrap_or_default())
}

async fn get(node: &TestNode, path: &str) -> (u16, Value) {
    send(node, "GET", path, "").await
}

async fn post(node: &TestNode, path: &str, form: &str) -> (u16, Value) {
    send(node, "POST", path, form).await
}

/// Creates the session of a login that was a minute ago.
async fn create_session(node: &TestNode, user: &str, address: &str) -> TicketId {
    let tgt = Tgt {
        principal: Principal {
            id: user.to_owned(),
            attributes: vec![("mail".to_owned(), vec!["secret@example.org".to_owned()])],
        },
        authenticated_at: node.handle.now() - 60_000,
        handler: "file".to_owned(),
        remember_me: false,
        client_address: address.to_owned(),
    };
    let ticket = NewReusableTicket {
        id: None,
        lifetime_ms: 8 * 3_600_000,
        idle_ms: 2 * 3_600_000,
        ancestors: Vec::new(),
        payload: Payload::Tgt(tgt),
        key_id: None,
        fields: Default::default(),
    };

    node.handle.create(ticket).await.unwrap().body.id.clone()
}

async fn fail_logins(node: &TestNode, user: &str, address: &str, times: usize) {
    let address = Some(address.parse().unwrap());
    for _ in 0..times {
        let attempt = node.sso.throttle.begin_login_attempt(user, address);
        attempt.unwrap().record_failure().await;
    }
}

/// Returns the audit events of the first node that have this action.
fn find_events(cluster: &TestCluster, action: &str) -> Vec<Value> {
    let mut events = cluster.audit_events(0);
    events.retain(|event| event["action"] == action);
    events
}

#[tokio::test]
async fn operations_listener_needs_token() {
    let cluster = TestCluster::single_node().await;
    let operators = &cluster.nodes[0].operators;

    for path in [
        "/admin/v1/status",
        "/admin/v1/sessions",
        "/admin/v1/keys",
        "/admin/v1/throttles",
        "/cas/actuator/throttles",
    ] {
        for (caller, expected) in [
            (AdminCaller::Socket, 200),
            (AdminCaller::Token, 200),
            (AdminCaller::WrongToken, 401),
            (AdminCaller::NoToken, 401),
        ] {
            let (status, _) = operators.request(caller, "GET", path, "").await;
            assert_eq!(status, expected, "{path} {caller:?}");
        }
    }
}

#[tokio::test]
async fn drain_and_resume_are_audited_with_actor() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];

    let (status, body) = post(node, "/admin/v1/drain", "").await;
    assert_eq!((status, &body["state"]), (200, &"draining".into()));
    wait_until("the node drains", || {
        node.handle.readiness() == Readiness::Draining
    })
    .await;

    assert_eq!(post(node, "/admin/v1/resume", "").await.0, 200);
    wait_until("the node is ready", || {
        node.handle.readiness() == Readiness::Ready
    })
    .await;

    let (status, _) = get(node, "/admin/v1/drain").await;
    assert_eq!(status, 405, "GET must not drain the node");

    let events = cluster.audit_events(0);
    let actions: Vec<_> = events.iter().map(|event| &event["action"]).collect();
    assert_eq!(actions, ["NODE_DRAINED", "NODE_RESUMED"]);
    assert_eq!(events[0]["who"], "uid 0 (root), pid 4711");
    assert_eq!(events[0]["clientIpAddress"], "local");
}

#[tokio::test]
async fn lists_most_recent_sessions_and_ends_all() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    for number in 0..100 {
        create_session(node, &format!("user{number}"), "192.0.2.1").await;
    }

    // The next sessions need a later time of last use. Wait two milliseconds, because readers and
    // the engine may round differently.
    let before = node.handle.now();
    wait_until("the clock advances", || node.handle.now() > before + 1).await;
    for name in ["late1", "late2", "late3"] {
        create_session(node, name, "192.0.2.1").await;
    }

    let (_, body) = get(node, "/admin/v1/sessions?limit=3").await;
    let listed = body["sessions"].as_array().unwrap().iter();
    let mut users: Vec<_> = listed
        .map(|session| session["user"].as_str().unwrap())
        .collect();
    users.sort_unstable();
    assert_eq!(users, ["late1", "late2", "late3"], "{body}");
    assert_eq!(body["more"], true);

    let (status, body) = post(node, END_SESSIONS, "address=192.0.2.1&limit=1000").await;
    assert_eq!((status, &body["ended"]), (200, &103.into()), "{body}");
    assert_eq!(body["more"], false);

    let (_, body) = get(node, "/admin/v1/sessions").await;
    assert_eq!(body["sessions"], json!([]));
    assert_eq!(
        find_events(&cluster, "TICKET_GRANTING_TICKET_DESTROYED").len(),
        103
    );
}

#[tokio::test]
async fn filters_sessions_without_exposing_ticket_ids() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let ids = [
        create_session(node, "jane", "192.0.2.1").await,
        create_session(node, "jane", "192.0.2.2").await,
        create_session(node, "joe", "192.0.2.1").await,
    ];

    for (query, count) in [
        ("", 3),
        ("?user=jane", 2),
        ("?user=jane&address=192.0.2.2", 1),
        ("?address=192.0.2.1", 2),
        ("?user=jan", 0),
        ("?older_than=50", 3),
        ("?older_than=900", 0),
        ("?service=app.example", 0),
        ("?limit=2", 2),
    ] {
        let (status, body) = get(node, &format!("/admin/v1/sessions{query}")).await;
        assert_eq!(status, 200, "{query}");
        let found = body["sessions"].as_array().unwrap().len();
        assert_eq!(found, count, "{query}: {body}");
        assert_eq!(body["more"], query == "?limit=2", "{query}");
        for id in &ids {
            let secret = id.as_str().rsplit('-').nth(1).unwrap();
            assert!(!body.to_string().contains(secret), "{body}");
        }
    }

    let (status, _) = get(node, "/admin/v1/sessions?usr=x").await;
    assert_eq!(status, 400, "an unknown filter must not mean all sessions");
    assert_eq!(cluster.audit_events(0)[1]["what"], "user=jane");
}

#[tokio::test]
async fn shows_and_ends_session_by_handle() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let id = create_session(node, "jane", "192.0.2.1").await;
    let other = create_session(node, "joe", "192.0.2.1").await;
    let handle = ticket_handle(&node.handle.keyring(), &id.key());
    let path = format!("/admin/v1/sessions/{handle}");

    let (status, details) = get(node, &path).await;
    assert_eq!((status, &details["user"]), (200, &"jane".into()));
    assert_eq!(details["attributes"], json!(["mail"]));
    assert!(!details.to_string().contains("secret@example.org"));

    let (status, body) = post(node, END_SESSIONS, &format!("handle={handle}")).await;
    assert_eq!((status, &body["ended"]), (200, &1.into()), "{body}");
    assert!(node.handle.store().is_destroyed(&id.key()));
    assert!(!node.handle.store().is_destroyed(&other.key()));
    assert_eq!(get(node, &path).await.0, 404);

    let events = find_events(&cluster, "TICKET_GRANTING_TICKET_DESTROYED");
    assert_eq!(events[0]["what"], format!("{} of jane", id.masked()));
}

#[tokio::test]
async fn legacy_handle_finds_same_session() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let id = create_session(node, "jane", "192.0.2.1").await;
    create_session(node, "joe", "192.0.2.1").await;

    let ring = node.handle.keyring();
    let secret = ring.current().subkey(KeyPurpose::SessionHandle);
    let legacy = blake3::keyed_hash(secret, &id.key().0).to_hex();
    let legacy = legacy.get(..20).unwrap();
    let current = ticket_handle(&ring, &id.key());
    assert_eq!((current.len(), current == legacy), (20, false));

    // A handle may consist of digits alone, and then has no other case.
    let uppercase = current.to_uppercase();
    for handle in [
        legacy,
        &current,
        &uppercase,
        "+0000000000000000000",
        "6f2d0c9a41b7e85d3c10",
        "6f2d",
    ] {
        let (status, body) = get(node, &format!("/admin/v1/sessions/{handle}")).await;
        if handle == legacy || handle == current {
            assert_eq!((status, &body["handle"]), (200, &json!(current)));
        } else {
            assert_eq!(status, 404, "{handle}");
        }
    }
}

#[tokio::test]
async fn finds_sessions_in_every_unicode_form_of_the_name() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    // Partly composed, as some keyboards produce it: neither NFC nor NFD.
    let mixed = "nguy\u{ea}\u{303}n";
    create_session(node, mixed, "192.0.2.1").await;

    for spelling in [mixed, "nguy\u{1ec5}n", "nguye\u{302}\u{303}n"] {
        let user = castor_web::form::encode(spelling);
        let (_, body) = get(node, &format!("/admin/v1/sessions?user={user}")).await;
        assert_eq!(body["sessions"][0]["user"], mixed, "{spelling:?}");
    }
}

#[tokio::test]
async fn ending_needs_filter_and_ends_every_match() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    for user in ["jane", "jane", "jane", "joe"] {
        create_session(node, user, "192.0.2.1").await;
    }

    for (form, expected, ended) in [
        ("&", 400, Value::Null),
        ("limit=5", 400, Value::Null),
        ("usr=jane", 400, Value::Null),
        ("user=jane", 200, 3.into()),
        ("user=jane", 200, 0.into()),
    ] {
        let (status, body) = post(node, END_SESSIONS, form).await;
        assert_eq!((status, &body["ended"]), (expected, &ended), "{form}");
    }

    let (_, remaining) = get(node, "/admin/v1/sessions").await;
    assert_eq!(remaining["sessions"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn sessions_are_ended_after_client_disconnects() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let mut ids = Vec::new();
    for _ in 0..100 {
        ids.push(create_session(node, "jane", "192.0.2.1").await);
    }
    let has_ended = |id: &TicketId| node.handle.store().is_destroyed(&id.key());

    let first_ends = async {
        while !ids.iter().any(has_ended) {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = first_ends => {}
        (status, _) = post(node, END_SESSIONS, "user=jane") => panic!("the request completed with {status} before it could be canceled"),
    }
    assert!(
        !ids.iter().all(has_ended),
        "the client disconnected too late"
    );

    wait_until("all sessions have ended", || ids.iter().all(has_ended)).await;
}

#[tokio::test]
async fn key_list_has_no_secrets() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let ring = node.handle.keyring();
    let created = castor_util::clock::format_timestamp(ring.current().key().created());

    let (status, body) = get(node, "/admin/v1/keys").await;

    let key = json!({ "id": ring.current().id().to_string(), "role": "current", "created": created, "used": created });
    assert_eq!((status, body), (200, json!({ "keys": [key] })));
}

#[tokio::test]
async fn throttles_are_listed_cleared_and_audited() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    fail_logins(node, "jane", "192.0.2.7", 5).await;
    fail_logins(node, "joe", "192.0.2.8", 1).await;
    // The name is known to an account source, so the audit log does not mask it.
    node.sso.throttle.remember_name("jane");

    let (status, body) = get(node, "/admin/v1/throttles").await;
    assert_eq!((status, &body["enabled"]), (200, &true.into()));
    let rows = body["throttles"].as_array().unwrap();
    assert_eq!(rows.len(), 1, "{body}");
    assert_eq!(rows[0]["by"], "user");
    assert_eq!(rows[0]["address"], "192.0.2.7");
    assert_eq!(rows[0]["failures"], 5);
    assert!(rows[0]["until"].is_string() && rows[0]["user"].is_null());

    let (_, all) = get(node, "/admin/v1/throttles?all=true").await;
    assert_eq!(all["throttles"].as_array().unwrap().len(), 4);
    let (_, jane) = get(node, "/admin/v1/throttles?user=jane").await;
    assert_eq!(jane["throttles"][0]["user"], "jane");

    let (status, submissions) = get(node, "/cas/actuator/throttles").await;
    assert_eq!(status, 200);
    assert_eq!(submissions.as_array().unwrap().len(), 1);
    assert_eq!(submissions[0]["clientIpAddress"], "192.0.2.7");
    assert!(submissions[0]["expiration"].is_string());

    for form in ["&", "all=true&user=jane", "who=jane"] {
        let (status, _) = post(node, "/admin/v1/throttles/clear", form).await;
        assert_eq!(status, 400, "{form}");
    }
    let (status, body) = post(node, "/admin/v1/throttles/clear", "user=jane").await;
    assert_eq!((status, &body["cleared"]), (200, &1.into()));
    let address = Some([192, 0, 2, 7].into());
    assert!(
        node.sso
            .throttle
            .begin_login_attempt("jane", address)
            .is_ok()
    );

    let (_, body) = send(node, "DELETE", "/cas/actuator/throttles", "").await;
    assert_eq!(body["cleared"], 3);
    let (_, all) = get(node, "/admin/v1/throttles?all=true").await;
    assert_eq!(all["throttles"], json!([]));

    let cleared = find_events(&cluster, "THROTTLES_CLEARED");
    let cleared: Vec<_> = cleared.iter().map(|event| &event["what"]).collect();
    assert_eq!(cleared, ["user=jane: 1 cleared", "all: 3 cleared"]);
    assert_eq!(cluster.audit_events(0)[0]["action"], "THROTTLES_LISTED");
}
