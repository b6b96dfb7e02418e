//! Makes the background tasks of a running node panic.
//!
//! These tests run on one thread, so a task cannot end between being listed and being told to panic.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use castor_cluster::documents::{DocumentChange, Precondition, SERVICE};
use castor_documents::DocumentId;
use castor_node::app::AppError;
use castor_ops::tasks::{CRASH_LOOP_FAILURES, TaskStatus};
use castor_proto::ticket::TicketKind;
use castor_replication::driver::Readiness;
use tracing::{Dispatch, Event, Level};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::util::cluster::wait_until;
use crate::util::log::CapturedLog;
use crate::util::logout_receiver::{LogoutReceiver, element_text};
use crate::util::operators::AdminCaller;
use crate::util::{Browser, ClusterOptions, TestCluster, TestNode};

const WIKI_LOGIN: &str = "/cas/login?service=https://wiki.example.edu/";
const PORTAL_LOGIN: &str = "/cas/login?service=https://portal.example.edu/";

#[tokio::test]
async fn each_task_of_a_ready_node_is_restarted_or_stops_the_node() {
    let silent_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = start_node_with_all_tasks(&silent_server).await;
    let node = &cluster.nodes[0];
    let names = list_names(node, |status| status.is_restartable);
    for optional in ["directory_checks", "database_checks", "journal_thread"] {
        assert!(names.contains(optional), "{names:?}");
    }

    for name in names {
        expect_restart(node, &list_names(node, |status| status.task.name == name)).await;
    }
    log_in(node).await;

    let names = list_names(node, |status| !status.is_restartable);
    assert!(names.contains("primary_port"), "{names:?}");
    for name in names {
        let mut cluster = start_node_with_all_tasks(&silent_server).await;
        expect_exit(&mut cluster.nodes[0], name).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_task_of_a_starting_node_is_restarted_or_stops_the_node() {
    let cluster = start_bootstrapping_node().await;
    let node = &cluster.nodes[0];
    let fatal = list_names(node, |status| !status.is_restartable);
    let restartable = list_names(node, |status| status.is_restartable);
    assert!(fatal.contains("snapshot_restore"), "{fatal:?}");
    assert!(restartable.contains("voter_refill"), "{restartable:?}");

    expect_restart(node, &restartable).await;
    cluster.wait_until_formed().await;

    for name in fatal {
        let mut cluster = start_bootstrapping_node().await;
        expect_exit(&mut cluster.nodes[0], name).await;
    }
}

#[tokio::test]
async fn graceful_stop_counts_no_failure_and_ends_all_tasks() {
    let options = ClusterOptions {
        settings: vec![("http.drain_delay", "0s")],
        ..ClusterOptions::default()
    };
    let mut cluster = TestCluster::start(1, options).await;
    let node = &mut cluster.nodes[0];
    let names = list_names(node, |_| true);

    node.stop().await.unwrap();

    wait_until("all tasks have ended", || node.tasks.list().is_empty()).await;
    for name in names {
        assert_eq!(count_failures(node, name), 0, "{name}");
    }
}

#[tokio::test]
async fn user_who_is_disabled_during_the_backoff_is_logged_out() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    log_in(node).await;

    fail_repeatedly(node, "users_file_checks", 4).await;
    edit_users(node, "name = \"casuser\"\ndisabled = true\n").await;

    wait_until("the session has ended", || !has_live_session(node)).await;
}

#[tokio::test]
async fn user_who_was_removed_before_the_panic_is_logged_out() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    log_in(node).await;
    edit_users(node, "name = \"successor\"\n").await;

    // The task has taken the notification, and waits for the end of the grace period.
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(has_live_session(node));
    fail_repeatedly(node, "users_file_checks", 1).await;

    wait_until("the session has ended", || !has_live_session(node)).await;
}

#[tokio::test]
async fn definition_that_changes_during_the_backoff_is_applied() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let mut browser = log_in(node).await;
    store_wiki(&cluster, true).await;
    assert!(
        browser
            .get(&node.router, WIKI_LOGIN)
            .await
            .ticket()
            .is_some()
    );

    fail_repeatedly(node, "document_changes", 4).await;
    store_wiki(&cluster, false).await;

    assert_eq!(browser.get(&node.router, WIKI_LOGIN).await.ticket(), None);
}

#[tokio::test]
async fn documents_are_copied_after_restarts_on_both_nodes() {
    let mut cluster = TestCluster::single_node().await;
    let change = DocumentChange {
        id: DocumentId::new(SERVICE, "50"),
        content: Some(format_wiki(true)),
        precondition: Precondition::Any,
    };
    let first = &cluster.nodes[0];
    first.documents.commit(vec![change], "ada").await.unwrap();

    fail_repeatedly(first, "peer_queries", 3).await;
    cluster.add_node(&[]).await;
    let second = &cluster.nodes[1];
    fail_repeatedly(second, "document_sync", 2).await;
    cluster.wait_until_formed().await;

    let response = Browser::new().log_in(&second.router, WIKI_LOGIN).await;
    assert!(response.ticket().is_some(), "{response:?}");
}

#[tokio::test]
async fn logout_request_of_an_expired_session_is_sent_after_a_restart() {
    let options = ClusterOptions {
        services: vec![
            r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 22,
            "name": "Loopback", "serviceId": "^http://127\\.0\\.0\\.1:\\d+/.*"}"#,
        ],
        settings: vec![
            ("logout.on_expiry", "true"),
            ("tickets.tgt.max_life", "1m"),
            ("tickets.tgt.idle", "1m"),
        ],
        tune: Some(|engine| engine.tolerance_ms = 300),
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let node = &cluster.nodes[0];
    let service = LogoutReceiver::start().await;
    let login = format!("/cas/login?service={}", service.url("/"));
    let ticket = Browser::new().log_in(&node.router, &login).await.ticket();

    fail_repeatedly(node, "logout_delivery", 1).await;
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(59)).await;
    tokio::time::resume();

    wait_until("the service is notified", || !service.requests().is_empty()).await;
    let requests = service.requests();
    assert_eq!(
        element_text(&requests[0], "samlp:SessionIndex"),
        ticket.unwrap()
    );
}

#[tokio::test(start_paused = true)]
async fn crash_loop_stops_the_node_if_a_peer_is_healthy() {
    let mut cluster = TestCluster::start(2, ClusterOptions::default()).await;
    let node = &mut cluster.nodes[1];
    let log = CapturedLog::default();
    let _capture = log.capture(LevelFilter::INFO);

    fail_repeatedly(node, "document_changes", CRASH_LOOP_FAILURES).await;

    let error = node.wait_for_exit().await.unwrap_err();
    assert_eq!(error.to_string(), "the task document_changes keeps failing");
    assert!(has_stopped_gracefully(&log), "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn crash_loop_does_not_stop_the_node_if_the_peer_is_shutting_down() {
    let options = ClusterOptions {
        settings: vec![("http.drain_delay", "1m")],
        ..ClusterOptions::default()
    };
    let mut cluster = TestCluster::start(2, options).await;
    let [peer, node] = cluster.nodes.get_disjoint_mut([0, 1]).unwrap();

    tokio::select! {
        result = peer.stop() => panic!("the peer has skipped its drain delay: {result:?}"),
        () = fail_repeatedly(node, "document_changes", CRASH_LOOP_FAILURES + 1) => {}
    }

    assert_eq!(peer.handle.readiness(), Readiness::Ready);
    assert_eq!(node.tasks.failure(), None);
}

#[tokio::test(start_paused = true)]
async fn crash_loop_does_not_stop_the_node_if_the_peer_has_started_later() {
    let cluster = TestCluster::start(2, ClusterOptions::default()).await;
    let node = &cluster.nodes[0];

    fail_repeatedly(node, "cluster_keys", CRASH_LOOP_FAILURES + 1).await;

    assert_eq!(node.tasks.failure(), None);
    assert!(is_degraded(node));
}

#[tokio::test]
async fn failing_account_checks_only_degrade_the_node() {
    let silent_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = start_node_with_all_tasks(&silent_server).await;
    let node = &cluster.nodes[0];

    fail_repeatedly(node, "directory_checks", 1).await;
    fail_repeatedly(node, "database_checks", 1).await;

    assert!(node.tasks.find_failing_essential().is_none());
    assert!(is_degraded(node));
}

#[tokio::test(start_paused = true)]
async fn node_that_cannot_load_the_definitions_refuses_all_services_until_the_repair() {
    let mut cluster = TestCluster::single_node().await;
    cluster.nodes[0]
        .apply_settings(&[("http.rest", "true")])
        .await;
    let accept = Arc::new(|_: &[DocumentChange]| Ok(Vec::new()));
    cluster.nodes[0].documents.set_validator(SERVICE, accept);
    let invalid = format_wiki(true).replace("^https", "(https");
    let id = DocumentId::new(SERVICE, "50");
    cluster.store_document(id, Some(invalid)).await;

    let _panics = panic_on_log("castor_ops::reload", Level::ERROR);
    cluster.add_node(&[]).await;
    let node = &cluster.nodes[1];

    let has_failed = || count_failures(node, "document_changes") > 1;
    wait_until("the reload has panicked twice", has_failed).await;
    assert_eq!(node.handle.readiness(), Readiness::Bootstrapping);

    cluster.nodes[0].handle.drain().await.unwrap();
    let is_ready = || node.handle.readiness() == Readiness::Ready;
    wait_until("the node is ready in place of its peer", is_ready).await;
    assert_eq!(node.sso.services.snapshot().len(), 0);
    assert!(node.sso.config.load().http.rest);
    assert!(node.sso.services.generations.ends().is_empty());

    let path = "/admin/v1/documents/services";
    let deletion = r#"[{"key": "50", "content": null}]"#;
    let (status, body) = node
        .operators
        .request(AdminCaller::Socket, "POST", path, deletion)
        .await;
    assert_eq!(status, 200, "{body}");
    node.wait_until_applied().await;
    tokio::time::resume();
    let response = Browser::new().log_in(&node.router, PORTAL_LOGIN).await;
    assert!(response.ticket().is_some(), "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn panic_in_the_journal_is_counted_and_the_node_starts() {
    let options = ClusterOptions {
        settings: vec![("tickets.snapshot", "journal")],
        ..ClusterOptions::default()
    };
    let mut cluster = TestCluster::start(1, options).await;
    let folder = cluster.nodes[0].sso.config.load().node.state_folder.clone();
    cluster.nodes.remove(0).stop().await.unwrap();
    std::fs::write(folder.join("journal"), "damaged").unwrap();

    let _panics = panic_on_log("castor_journal::worker", Level::WARN);
    cluster.add_node(&[]).await;

    cluster.wait_until_formed().await;
    assert!(count_failures(&cluster.nodes[0], "journal_thread") > 0);
}

#[tokio::test(start_paused = true)]
async fn crash_loop_on_all_nodes_degrades_them_and_stops_none() {
    let cluster = TestCluster::start(2, ClusterOptions::default()).await;
    let failures = CRASH_LOOP_FAILURES + 1;

    tokio::join!(
        fail_repeatedly(&cluster.nodes[0], "document_changes", failures),
        fail_repeatedly(&cluster.nodes[1], "document_changes", failures),
    );

    for node in &cluster.nodes {
        assert_eq!(node.tasks.failure(), None);
        assert!(is_degraded(node));
    }
}

/// Starts a node with the tasks that depend on settings. Its account sources never respond.
async fn start_node_with_all_tasks(silent_server: &TcpListener) -> TestCluster {
    let address = silent_server.local_addr().unwrap();
    let directory = format!("[{{ urls = ['ldap://{address}'], base = 'dc=example' }}]");
    let database = format!(
        "[{{ url = 'postgres://castor@{address}/users', tls = false, \
         query = 'SELECT username, password FROM users WHERE username = {{user}}' }}]"
    );
    let options = ClusterOptions {
        settings: vec![
            ("authn.ldap", directory.leak()),
            ("authn.sql", database.leak()),
            ("http.primary_listen", "127.0.0.1:8081"),
            ("tickets.snapshot", "journal"),
        ],
        ..ClusterOptions::default()
    };
    TestCluster::start(1, options).await
}

/// Starts a node that spends its first seconds looking for the snapshots of peers.
async fn start_bootstrapping_node() -> TestCluster {
    let options = ClusterOptions {
        settings: vec![("tickets.snapshot", "on-stop")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start_first_node(options).await;

    let is_running = || list_names(&cluster.nodes[0], |_| true).contains("reload");
    wait_until("the node runs", is_running).await;
    cluster
}

/// Makes the code that logs with this target and level panic, until the guard is dropped. Blocking
/// work runs on this thread from now on, so that it is covered.
fn panic_on_log(target: &'static str, level: Level) -> impl Sized {
    castor_util::blocking::simulate(|| Duration::ZERO);

    // `CapturedLog::capture` explains the second subscriber.
    let second = Dispatch::new(Registry::default());
    let subscriber = Registry::default().with(PanickingLayer { target, level });
    (second, tracing::subscriber::set_default(subscriber))
}

struct PanickingLayer {
    target: &'static str,
    level: Level,
}

impl Layer<Registry> for PanickingLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        let event = event.metadata();
        let is_selected = event.target() == self.target && *event.level() == self.level;
        assert!(!is_selected, "injected");
    }
}

fn list_names(node: &TestNode, filter: impl Fn(&TaskStatus) -> bool) -> BTreeSet<&'static str> {
    let matching = node.tasks.list().into_iter().filter(filter);
    matching.map(|status| status.task.name).collect()
}

async fn expect_restart(node: &TestNode, names: &BTreeSet<&str>) {
    for name in names {
        node.tasks.inject_panic(name);
    }

    for name in names {
        let is_waiting = |status: &TaskStatus| status.task.name == *name && status.restarts == 0;
        let has_restarted = || !node.tasks.list().iter().any(is_waiting);
        wait_until(&format!("{name} has restarted"), has_restarted).await;

        assert_eq!(count_failures(node, name), 1, "{name}");
        assert_eq!(node.tasks.failure(), None, "{name}");
    }
}

async fn expect_exit(node: &mut TestNode, name: &str) {
    let log = CapturedLog::default();
    let _capture = log.capture(LevelFilter::INFO);

    node.tasks.inject_panic(name);

    let error = node.wait_for_exit().await.unwrap_err();
    assert!(
        matches!(&error, AppError::Failed(cause) if cause.contains(name)),
        "{error}"
    );
    assert!(count_failures(node, name) > 0, "{name}");
    assert_eq!(
        has_stopped_gracefully(&log),
        name != "snapshot_restore",
        "{name}"
    );
}

/// A node logs this after the last step of its shutdown.
fn has_stopped_gracefully(log: &CapturedLog) -> bool {
    log.text().contains(r#""message":"stopped""#)
}

/// Returns during the backoff after the last failure.
async fn fail_repeatedly(node: &TestNode, name: &str, failures: u32) {
    for count in 1..=failures {
        node.tasks.inject_panic(name);

        let has_failed =
            |status: &TaskStatus| status.task.name == name && status.consecutive_failures == count;
        wait_until("the task has failed", || {
            node.tasks.list().iter().any(has_failed)
        })
        .await;
    }
}

fn count_failures(node: &TestNode, name: &str) -> u32 {
    let families = node.metrics.gather();
    let family = families
        .iter()
        .find(|family| family.name() == "castor_task_failures_total");
    let mut series = family.unwrap().get_metric().iter();
    let series = series.find(|metric| metric.get_label()[0].value() == name);
    series.unwrap().get_counter().get_value() as u32
}

fn is_degraded(node: &TestNode) -> bool {
    let families = node.metrics.gather();
    let family = families
        .iter()
        .find(|family| family.name() == "castor_degraded");
    family.unwrap().get_metric()[0].get_gauge().get_value() > 0.0
}

async fn log_in(node: &TestNode) -> Browser {
    let mut browser = Browser::new();
    let response = browser.log_in(&node.router, "/cas/login").await;
    assert!(response.tgc().is_some(), "{response:?}");
    browser
}

fn has_live_session(node: &TestNode) -> bool {
    let mut has_session = false;
    node.handle.store().visit(TicketKind::Tgt, &mut |entry| {
        has_session |= entry.destroyed.is_none();
        true
    });
    has_session
}

/// Replaces the line with the name of `casuser`, and returns after a reload.
async fn edit_users(node: &TestNode, replacement: &str) {
    let path = node.sso.config.load().authn.file.path.clone();
    let users = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, users.replace("name = \"casuser\"\n", replacement)).unwrap();

    node.apply_settings(&[("http.rest", "true")]).await;
}

async fn store_wiki(cluster: &TestCluster, is_enabled: bool) {
    let id = DocumentId::new(SERVICE, "50");
    cluster
        .store_document(id, Some(format_wiki(is_enabled)))
        .await;
}

fn format_wiki(is_enabled: bool) -> String {
    let definition = serde_json::json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "id": 50,
        "name": "Wiki",
        "serviceId": "^https://wiki\\.example\\.edu/.*",
        "accessStrategy": {
            "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
            "enabled": is_enabled,
        },
    });
    definition.to_string()
}
