//! Tests the authorization and the operations of the admin API against a real replica.

use std::net::SocketAddr;
use std::path::PathBuf;

use axum::body::Body;
use castor_proto::seal::KeyPurpose;
use castor_proto::ticket::{Payload, Principal, TicketId};
use castor_replication::driver::Readiness;
use castor_replication::engine::NewReusableTicket;
use http::Request;
use http_body_util::BodyExt as _;
use serde_json::Value;
use tower::ServiceExt as _;

use super::*;
use castor_audit::AuditOrigin;
use castor_authn::Authenticator;
use castor_cluster::keys::StoredClusterKeys;
use castor_cluster::tickets::Tickets;
use castor_config::value::{Secret, SettingValue as _};
use castor_config::{self as config, Config, LiveConfig};
use castor_ops::testing::{self, TestReplica};
use castor_outbound::{OutboundClient, OutboundMetrics, OutboundTrust};
use castor_server::{Peer, PeerAddress};
use castor_sso::slo::{self, SingleLogout};
use castor_util::clock::{Clock, Rng};

const TOKEN: &str = "0123456789abcdef-token";

struct Fixture {
    node: TestReplica,
    admin: Admin,
    audit: Audit,
    audit_file: PathBuf,
    _dir: tempfile::TempDir,
}

async fn fixture() -> Fixture {
    let node = testing::start_replica(0);
    node.wait_for(Readiness::Ready).await;
    let dir = tempfile::tempdir().unwrap();
    let audit_file = dir.path().join("audit.log");
    let mut config = Config::defaults().unwrap().audit;
    config.output = config::types::AuditOutput::File;
    config.file = Some(audit_file.clone());
    let origin = AuditOrigin {
        node: "cas1".to_owned(),
        server: None,
    };
    let registry = node.metrics.registry();
    let audit = castor_audit::start(&config, origin, Clock::system(), registry).unwrap();
    let sources: Vec<Arc<dyn Authenticator>> = Vec::new();
    let live = LiveConfig::from_loaded(config::load(&config::ConfigSources::default()).unwrap());
    let stored = StoredClusterKeys::open(
        &live.load(),
        &node.handle.keyring(),
        &castor_proto::seal::KeyLineage::default(),
    )
    .unwrap();
    let parts = castor_cluster::keys::KeyManagerDeps {
        handle: node.handle.clone(),
        live: live.clone(),
        rng: Rng::system(),
        documents: None,
    };
    let keys = KeyManager::start(stored, parts, registry).unwrap();
    let admin = Admin::new(AdminParts {
        replication: node.handle.clone(),
        keys,
        snapshots: SessionSnapshots::new(
            &Config::defaults().unwrap(),
            node.handle.clone(),
            Rng::system(),
        ),
        audit: audit.clone(),
        slo: start_slo(&node, &audit),
        throttle: Throttle::new(node.handle.clone(), live.clone(), sources, registry).unwrap(),
        prefix: "/cas".to_owned(),
        config: live,
        services: Arc::default(),
    });
    Fixture {
        node,
        admin,
        audit,
        audit_file,
        _dir: dir,
    }
}

/// Starts single logout with an empty service registry.
fn start_slo(node: &TestReplica, audit: &Audit) -> SingleLogout {
    let live = LiveConfig::new(Config::defaults().unwrap());
    let registry = node.metrics.registry();
    SingleLogout::start(slo::SloDependencies {
        tickets: Tickets::new(node.handle.clone(), live.clone()),
        services: Arc::default(),
        outbound: OutboundClient::new(
            live.clone(),
            OutboundTrust::load(None).unwrap(),
            OutboundMetrics::register(registry).unwrap(),
        ),
        audit: audit.clone(),
        metrics: slo::SloMetrics::register(registry).unwrap(),
        builders: Vec::new(),
        config: live.clone(),
    })
}

fn unix_peer() -> PeerAddress {
    PeerAddress::Unix {
        uid: 0,
        gid: 0,
        pid: Some(4711),
    }
}

fn tcp_peer() -> PeerAddress {
    PeerAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 9)))
}

fn token_access() -> AdminAccess {
    let text = toml::Value::String(TOKEN.to_owned());
    AdminAccess::Token(Secret::from_toml(&text, std::path::Path::new("")).unwrap())
}

struct TestRequest<'a> {
    method: &'a str,
    path: &'a str,
    peer: Option<PeerAddress>,
    bearer: Option<&'a str>,
    form: &'a str,
}

impl<'a> TestRequest<'a> {
    fn new(method: &'a str, path: &'a str) -> Self {
        Self {
            method,
            path,
            peer: Some(unix_peer()),
            bearer: None,
            form: "",
        }
    }

    async fn send(self, router: &Router) -> (u16, Value) {
        let mut request = Request::builder().method(self.method).uri(self.path);
        if let Some(bearer) = self.bearer {
            request = request.header("authorization", bearer);
        }
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        let mut request = request.body(Body::from(self.form.to_owned())).unwrap();
        if let Some(address) = self.peer {
            let tls = false;
            request.extensions_mut().insert(Peer { address, tls });
        }
        let response = router.clone().oneshot(request).await.unwrap();
        let code = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (code, serde_json::from_slice(&body).unwrap_or_default())
    }
}

impl Fixture {
    fn socket(&self) -> Router {
        self.admin.router(AdminAccess::Socket)
    }

    async fn create_session(&self, user: &str, address: &str) -> TicketId {
        let now = self.node.handle.now();
        let tgt = castor_proto::ticket::Tgt {
            principal: Principal {
                id: user.to_owned(),
                attributes: vec![("mail".to_owned(), vec!["secret@example.org".to_owned()])],
            },
            authenticated_at: now - 60_000,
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
        let created = self.node.handle.create(ticket).await.unwrap();
        created.body.id.clone()
    }

    fn audit_events(&self) -> Vec<Value> {
        self.audit.flush(std::time::Duration::from_secs(10));
        std::fs::read_to_string(&self.audit_file)
            .unwrap()
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
}

#[tokio::test]
async fn socket_needs_unix_peer_and_tcp_needs_token() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    let token_router = fixture.admin.router(token_access());
    let valid = format!("Bearer {TOKEN}");
    let invalid = format!("Bearer {TOKEN}x");
    for path in ["/admin/v1/status", "/admin/v1/sessions", "/admin/v1/keys"] {
        let request = || TestRequest::new("GET", path);
        assert_eq!(request().send(&socket).await.0, 200, "{path}");
        for peer in [Some(tcp_peer()), None] {
            let remote = TestRequest { peer, ..request() };
            assert_eq!(remote.send(&socket).await.0, 403, "{path} {peer:?}");
        }
        for (bearer, code) in [
            (Some(valid.as_str()), 200),
            (Some(invalid.as_str()), 401),
            (Some(TOKEN), 401),
            (Some("Bearer "), 401),
            (None, 401),
        ] {
            for peer in [tcp_peer(), unix_peer()] {
                let peer = Some(peer);
                let authorized = TestRequest {
                    peer,
                    bearer,
                    ..request()
                };
                assert_eq!(
                    authorized.send(&token_router).await.0,
                    code,
                    "{path} {bearer:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn drain_and_resume_are_audited_with_actor() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    let (code, body) = TestRequest::new("POST", "/admin/v1/drain")
        .send(&socket)
        .await;
    assert_eq!((code, &body["state"]), (200, &"draining".into()));
    fixture.node.wait_for(Readiness::Draining).await;
    let (code, _) = TestRequest::new("POST", "/admin/v1/resume")
        .send(&socket)
        .await;
    assert_eq!(code, 200);
    fixture.node.wait_for(Readiness::Ready).await;
    let (code, _) = TestRequest::new("GET", "/admin/v1/drain")
        .send(&socket)
        .await;
    assert_eq!(code, 405, "GET must not drain the node");
    let events = fixture.audit_events();
    let actions: Vec<_> = events.iter().map(|line| &line["action"]).collect();
    assert_eq!(actions, ["NODE_DRAINED", "NODE_RESUMED"]);
    assert_eq!(events[0]["who"], "uid 0 (root), pid 4711");
    assert_eq!(events[0]["clientIpAddress"], "local");
}

#[tokio::test]
async fn lists_most_recent_sessions_and_ends_all() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    for number in 0..100 {
        fixture
            .create_session(&format!("user{number}"), "192.0.2.1")
            .await;
    }
    // Let the replica's clock advance, so that the next sessions have a later time of last use.
    // Wait two milliseconds, because readers and the engine may round differently.
    let before = fixture.node.handle.now();
    while fixture.node.handle.now() <= before + 1 {
        tokio::task::yield_now().await;
    }
    for name in ["late1", "late2", "late3"] {
        fixture.create_session(name, "192.0.2.1").await;
    }
    let path = "/admin/v1/sessions?limit=3";
    let (_, body) = TestRequest::new("GET", path).send(&socket).await;
    let listed = body["sessions"].as_array().unwrap().iter();
    let mut users: Vec<_> = listed
        .map(|session| session["user"].as_str().unwrap())
        .collect();
    users.sort_unstable();
    assert_eq!(users, ["late1", "late2", "late3"], "{body}");
    assert_eq!(body["more"], true);

    let mut request = TestRequest::new("POST", "/admin/v1/sessions/end");
    request.form = "address=192.0.2.1&limit=1000";
    let (code, body) = request.send(&socket).await;
    assert_eq!((code, &body["ended"]), (200, &103.into()), "{body}");
    assert_eq!(body["more"], false);
    let (_, body) = TestRequest::new("GET", "/admin/v1/sessions")
        .send(&socket)
        .await;
    assert_eq!(body["sessions"].as_array().unwrap().len(), 0);
    let events = fixture.audit_events();
    let ended = |line: &&Value| line["action"] == "TICKET_GRANTING_TICKET_DESTROYED";
    assert_eq!(events.iter().filter(ended).count(), 103);
}

#[tokio::test]
async fn filters_sessions_without_exposing_ticket_ids() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    let ids = [
        fixture.create_session("jane", "192.0.2.1").await,
        fixture.create_session("jane", "192.0.2.2").await,
        fixture.create_session("joe", "192.0.2.1").await,
    ];
    for (query, count) in [
        ("", 3),
        ("?user=jane", 2),
        ("?user=jane&address=192.0.2.2", 1),
        ("?address=192.0.2.1", 2),
        ("?user=jan", 0),
        ("?older_than=50", 3),
        ("?older_than=90", 0),
        ("?service=app.example", 0),
        ("?limit=2", 2),
    ] {
        let path = format!("/admin/v1/sessions{query}");
        let (code, body) = TestRequest::new("GET", &path).send(&socket).await;
        assert_eq!(code, 200, "{query}");
        let found = body["sessions"].as_array().unwrap().len();
        assert_eq!(found, count, "{query}: {body}");
        assert_eq!(body["more"], query == "?limit=2", "{query}");
        for id in &ids {
            let secret = id.as_str().rsplit('-').nth(1).unwrap();
            assert!(!body.to_string().contains(secret), "{body}");
        }
    }
    let (code, _) = TestRequest::new("GET", "/admin/v1/sessions?usr=x")
        .send(&socket)
        .await;
    assert_eq!(code, 400, "an unknown filter must not mean all sessions");
    assert_eq!(fixture.audit_events()[1]["what"], "user=jane");
}

#[tokio::test]
async fn shows_and_ends_session_by_handle() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    let id = fixture.create_session("jane", "192.0.2.1").await;
    let other = fixture.create_session("joe", "192.0.2.1").await;
    let handle = ticket_handle(&fixture.node.handle.keyring(), &id.key());
    let path = format!("/admin/v1/sessions/{handle}");
    let (code, details) = TestRequest::new("GET", &path).send(&socket).await;
    assert_eq!((code, &details["user"]), (200, &"jane".into()));
    assert_eq!(details["attributes"], serde_json::json!(["mail"]));
    assert!(!details.to_string().contains("secret@example.org"));

    let form = format!("handle={handle}");
    let end = TestRequest {
        form: &form,
        ..TestRequest::new("POST", "/admin/v1/sessions/end")
    };
    let (code, body) = end.send(&socket).await;
    assert_eq!((code, &body["ended"]), (200, &1.into()), "{body}");
    assert!(fixture.node.handle.store().is_destroyed(&id.key()));
    assert!(!fixture.node.handle.store().is_destroyed(&other.key()));
    let (code, _) = TestRequest::new("GET", &path).send(&socket).await;
    assert_eq!(code, 404);
    let events = fixture.audit_events();
    let line = events
        .iter()
        .find(|line| line["action"] == "TICKET_GRANTING_TICKET_DESTROYED")
        .unwrap();
    assert_eq!(line["what"], format!("{} of jane", id.masked()));
}

#[tokio::test]
async fn legacy_handle_finds_same_session() {
    let fixture = fixture().await;
    let id = fixture.create_session("jane", "192.0.2.1").await;
    fixture.create_session("joe", "192.0.2.1").await;
    let ring = fixture.node.handle.keyring();
    let secret = ring.current().subkey(KeyPurpose::SessionHandle);
    let legacy = blake3::keyed_hash(secret, &id.key().0).to_hex();
    let legacy = legacy.get(..20).unwrap();
    let current = ticket_handle(&ring, &id.key());
    assert_eq!((current.len(), current == legacy), (20, false));
    for (handle, code) in [
        (legacy, 200),
        (&current, 200),
        (&current.to_uppercase(), 404),
        ("+0000000000000000000", 404),
        ("6f2d0c9a41b7e85d3c10", 404),
        ("6f2d", 404),
    ] {
        let path = format!("/admin/v1/sessions/{handle}");
        let (status, body) = TestRequest::new("GET", &path).send(&fixture.socket()).await;
        assert_eq!(status, code, "{handle}");
        assert!(code == 404 || body["handle"] == *current, "{body}");
    }
}

#[tokio::test]
async fn scan_limit_does_not_block_lookup_by_user() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    // Partly composed, as some keyboards produce it: neither NFC nor NFD.
    let mixed = "nguy\u{ea}\u{303}n";
    for user in ["jane", mixed] {
        fixture.create_session(user, "192.0.2.1").await;
    }
    let (scan, jane) = (
        "/admin/v1/sessions?address=192.0.2.1",
        "/admin/v1/sessions?user=jane",
    );
    let take_permit = || {
        Arc::clone(&fixture.admin.scanner.scan_permits)
            .try_acquire_owned()
            .unwrap()
    };
    let first = take_permit();
    assert_eq!(TestRequest::new("GET", scan).send(&socket).await.0, 200);
    let second = take_permit();
    let (code, body) = TestRequest::new("GET", scan).send(&socket).await;
    assert_eq!(code, 503);
    assert!(body.to_string().contains("by user or handle"), "{body}");
    let (code, body) = TestRequest::new("GET", jane).send(&socket).await;
    assert_eq!((code, &body["sessions"][0]["user"]), (200, &"jane".into()));
    drop((first, second));
    for spelling in [mixed, "nguy\u{1ec5}n", "nguye\u{302}\u{303}n"] {
        let path = format!(
            "/admin/v1/sessions?user={}",
            castor_web::form::encode(spelling)
        );
        let (_, body) = TestRequest::new("GET", &path).send(&socket).await;
        assert_eq!(body["sessions"][0]["user"], mixed, "{spelling:?}");
    }
}

#[tokio::test]
async fn ending_needs_filter_and_ends_every_match() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    for _ in 0..3 {
        fixture.create_session("jane", "192.0.2.1").await;
    }
    fixture.create_session("joe", "192.0.2.1").await;
    for (form, code, ended) in [
        ("", 400, Value::Null),
        ("limit=5", 400, Value::Null),
        ("usr=jane", 400, Value::Null),
        ("user=jane", 200, 3.into()),
        ("user=jane", 200, 0.into()),
    ] {
        let end = TestRequest {
            form,
            ..TestRequest::new("POST", "/admin/v1/sessions/end")
        };
        let (status, body) = end.send(&socket).await;
        assert_eq!((status, &body["ended"]), (code, &ended), "{form}");
    }
    let (_, remaining) = TestRequest::new("GET", "/admin/v1/sessions")
        .send(&socket)
        .await;
    assert_eq!(remaining["sessions"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn key_list_has_no_secrets() {
    let fixture = fixture().await;
    let (code, body) = TestRequest::new("GET", "/admin/v1/keys")
        .send(&fixture.socket())
        .await;
    assert_eq!(code, 200);
    assert_eq!(
        body,
        serde_json::json!({"keys": [
            {
                "id": "00000007", "role": "current",
                "created": "2023-11-14T22:13:20.000Z", "used": "2023-11-14T22:13:20.000Z",
            }
        ]})
    );
}

async fn fail_logins(fixture: &Fixture, user: &str, address: &str, times: usize) {
    let address = Some(address.parse().unwrap());
    for _ in 0..times {
        let attempt = fixture
            .admin
            .throttle
            .begin_login_attempt(user, address)
            .unwrap();
        attempt.record_failure().await;
    }
}

#[tokio::test]
async fn throttles_are_listed_cleared_and_audited() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    fail_logins(&fixture, "jane", "192.0.2.7", 5).await;
    fail_logins(&fixture, "joe", "192.0.2.8", 1).await;
    // The name is known to an account source, so the audit log does not mask it.
    fixture.admin.throttle.remember_name("jane");
    let path = "/admin/v1/throttles";
    let (code, body) = TestRequest::new("GET", path).send(&socket).await;
    assert_eq!((code, &body["enabled"]), (200, &true.into()));
    let rows = body["throttles"].as_array().unwrap();
    assert_eq!(rows.len(), 1, "{body}");
    assert_eq!(rows[0]["by"], "user");
    assert_eq!(rows[0]["address"], "192.0.2.7");
    assert_eq!(rows[0]["failures"], 5);
    assert!(rows[0]["until"].is_string() && rows[0]["user"].is_null());
    let (_, all) = TestRequest::new("GET", "/admin/v1/throttles?all=true")
        .send(&socket)
        .await;
    assert_eq!(all["throttles"].as_array().unwrap().len(), 4);
    let (_, jane) = TestRequest::new("GET", "/admin/v1/throttles?user=jane")
        .send(&socket)
        .await;
    assert_eq!(jane["throttles"][0]["user"], "jane");

    let (code, submissions) = TestRequest::new("GET", "/cas/actuator/throttles")
        .send(&socket)
        .await;
    assert_eq!(code, 200);
    assert_eq!(submissions.as_array().unwrap().len(), 1);
    assert_eq!(submissions[0]["clientIpAddress"], "192.0.2.7");
    assert!(submissions[0]["expiration"].is_string());

    let post = |form| TestRequest {
        form,
        ..TestRequest::new("POST", "/admin/v1/throttles/clear")
    };
    for form in ["", "all=true&user=jane", "who=jane"] {
        let (code, _) = post(form).send(&socket).await;
        assert_eq!(code, 400, "{form}");
    }
    let (code, body) = post("user=jane").send(&socket).await;
    assert_eq!((code, &body["cleared"]), (200, &1.into()));
    assert!(
        fixture
            .admin
            .throttle
            .begin_login_attempt("jane", Some([192, 0, 2, 7].into()))
            .is_ok()
    );
    let (_, body) = TestRequest::new("DELETE", "/cas/actuator/throttles")
        .send(&socket)
        .await;
    assert_eq!(body["cleared"], 3);
    let (_, all) = TestRequest::new("GET", "/admin/v1/throttles?all=true")
        .send(&socket)
        .await;
    assert_eq!(all["throttles"], serde_json::json!([]));
    let events = fixture.audit_events();
    let cleared: Vec<_> = events
        .iter()
        .filter(|line| line["action"] == "THROTTLES_CLEARED")
        .map(|line| line["what"].as_str().unwrap())
        .collect();
    assert_eq!(cleared, ["user=jane: 1 cleared", "all: 3 cleared"]);
    assert_eq!(events[0]["action"], "THROTTLES_LISTED");
    let token_router = fixture.admin.router(token_access());
    for path in ["/admin/v1/throttles", "/cas/actuator/throttles"] {
        assert_eq!(
            TestRequest::new("GET", path).send(&token_router).await.0,
            401,
            "{path}"
        );
    }
}

#[tokio::test]
async fn sessions_are_ended_after_client_disconnects() {
    let fixture = fixture().await;
    let socket = fixture.socket();
    let mut ids = Vec::new();
    for _ in 0..50 {
        ids.push(fixture.create_session("jane", "192.0.2.1").await);
    }
    let end = TestRequest {
        form: "user=jane",
        ..TestRequest::new("POST", "/admin/v1/sessions/end")
    };
    tokio::select! {
        biased;
        (code, _) = end.send(&socket) => panic!("the request completed with {code} before it could be canceled"),
        () = tokio::task::yield_now() => {}
    }
    let store = fixture.node.handle.store();
    let ended = async {
        while !ids.iter().all(|id| store.is_destroyed(&id.key())) {
            tokio::task::yield_now().await;
        }
    };
    let ended = tokio::time::timeout(std::time::Duration::from_secs(20), ended).await;
    assert!(ended.is_ok(), "not all sessions were ended");
}
