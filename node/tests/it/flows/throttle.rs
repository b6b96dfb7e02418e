//! Tests the login throttle with real replication.

use std::net::IpAddr;
use std::sync::Barrier;
use std::thread;

use castor_authn::Throttle;
use castor_authn::throttle::{ThrottleFilter, ThrottleScope};

use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

async fn start_cluster(settings: &[(&'static str, &'static str)]) -> TestCluster {
    let options = ClusterOptions {
        settings: settings.to_vec(),
        ..ClusterOptions::default()
    };
    TestCluster::start(1, options).await
}

fn node_throttle(cluster: &TestCluster) -> Throttle {
    cluster.nodes[0].sso.throttle.clone()
}

fn ip(text: &str) -> Option<IpAddr> {
    Some(text.parse().unwrap())
}

async fn record_failures(throttle: &Throttle, user: &str, address: &str, times: usize) {
    for _ in 0..times {
        throttle
            .begin_login_attempt(user, ip(address))
            .unwrap()
            .record_failure()
            .await;
    }
}

fn throttled_by(throttle: &Throttle, user: &str, address: &str) -> Option<ThrottleScope> {
    let refused = throttle.begin_login_attempt(user, ip(address)).err();
    refused.map(|throttled| throttled.scope)
}

#[tokio::test]
async fn throttle_applies_per_user_and_address() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "3")]).await;
    let throttle = node_throttle(&cluster);
    record_failures(&throttle, "casuser", "192.0.2.7", 2).await;
    record_failures(&throttle, " CASUSER", "192.0.2.7", 1).await;
    let refused = throttle
        .begin_login_attempt("casuser", ip("192.0.2.7"))
        .unwrap_err();
    assert_eq!(refused.scope, ThrottleScope::User);
    assert!((1..=5).contains(&refused.seconds), "{refused:?}");
    for (user, address) in [("CasUser", "192.0.2.7"), ("casuser", "::ffff:192.0.2.7")] {
        assert_eq!(
            throttled_by(&throttle, user, address),
            Some(ThrottleScope::User),
            "{user} {address}"
        );
    }
    for (user, address) in [("joe", "192.0.2.7"), ("casuser", "192.0.2.8")] {
        assert_eq!(
            throttled_by(&throttle, user, address),
            None,
            "{user} {address}"
        );
    }
    assert!(throttle.begin_login_attempt("casuser", None).is_ok());
}

#[tokio::test]
async fn address_is_throttled_unless_shared() {
    let settings = [
        ("authn.throttle.address_failures", "4"),
        ("authn.throttle.shared_addresses", "198.51.100.0/24"),
    ];
    let cluster = start_cluster(&settings).await;
    let throttle = node_throttle(&cluster);
    for user in ["a", "b", "c", "d"] {
        record_failures(&throttle, user, "192.0.2.7", 1).await;
        record_failures(&throttle, user, "198.51.100.9", 1).await;
        let host = format!("2001:db8:1:2::{user}");
        record_failures(&throttle, user, &host, 1).await;
    }
    assert_eq!(
        throttled_by(&throttle, "e", "192.0.2.7"),
        Some(ThrottleScope::Address)
    );
    assert_eq!(
        throttled_by(&throttle, "e", "2001:db8:1:2:ffff::1"),
        Some(ThrottleScope::Address)
    );
    assert_eq!(throttled_by(&throttle, "e", "2001:db8:1:3::1"), None);
    assert_eq!(throttled_by(&throttle, "e", "198.51.100.9"), None);
}

#[tokio::test]
async fn success_resets_user_counter_but_not_address_counter() {
    let cluster = start_cluster(&[("authn.throttle.address_failures", "4")]).await;
    let throttle = node_throttle(&cluster);
    record_failures(&throttle, "a", "192.0.2.7", 3).await;
    throttle
        .begin_login_attempt("a", ip("192.0.2.7"))
        .unwrap()
        .record_success()
        .await;
    record_failures(&throttle, "a", "192.0.2.7", 1).await;
    assert_eq!(
        throttled_by(&throttle, "a", "192.0.2.7"),
        Some(ThrottleScope::Address)
    );
}

#[tokio::test]
async fn in_flight_attempts_count_toward_user_limit() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "3")]).await;
    let throttle = node_throttle(&cluster);
    let admit = || throttle.begin_login_attempt("casuser", ip("192.0.2.7"));
    let in_flight = [admit(), admit(), admit()].map(Result::unwrap);
    assert_eq!(admit().unwrap_err().scope, ThrottleScope::User);
    assert!(throttle.begin_login_attempt("joe", ip("192.0.2.7")).is_ok());
    let [first, second, third] = in_flight;
    first.record_failure().await;
    assert!(
        admit().is_err(),
        "one failure and two attempts in flight reach the limit"
    );
    drop(second);
    drop(third);
    assert!(admit().is_ok());
}

#[tokio::test]
async fn concurrent_threads_cannot_exceed_limit() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "3")]).await;
    let throttle = node_throttle(&cluster);
    for round in 0..500 {
        let start = Barrier::new(8);
        let attempt_login = || {
            start.wait();
            throttle.begin_login_attempt("casuser", ip("192.0.2.7"))
        };
        let attempts: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = (0..8).map(|_| scope.spawn(attempt_login)).collect();
            let attempts = threads.into_iter().map(|thread| thread.join().unwrap());
            attempts.collect()
        });
        let admitted = attempts.iter().filter(|attempt| attempt.is_ok()).count();
        assert_eq!(admitted, 3, "round {round}");
    }
}

#[tokio::test]
async fn in_flight_attempts_count_toward_address_limit() {
    let settings = [
        ("authn.throttle.address_failures", "3"),
        ("authn.throttle.first_delay", "1s"),
        ("authn.throttle.shared_addresses", "198.51.100.0/24"),
    ];
    let cluster = start_cluster(&settings).await;
    let throttle = node_throttle(&cluster);
    let admit = |user| throttle.begin_login_attempt(user, ip("192.0.2.7"));
    let in_flight = ["a", "b", "c"].map(|user| admit(user).unwrap());
    assert_eq!(admit("d").unwrap_err().scope, ThrottleScope::Address);
    assert!(throttle.begin_login_attempt("d", ip("192.0.2.8")).is_ok());
    let shared =
        ["a", "b", "c", "d"].map(|user| throttle.begin_login_attempt(user, ip("198.51.100.9")));
    assert!(shared.iter().all(Result::is_ok));
    for attempt in in_flight {
        attempt.record_failure().await;
    }
    cluster
        .wait_until("the delay has elapsed", || admit("d").is_ok())
        .await;
    let attempt = admit("d").unwrap();
    assert_eq!(
        admit("e").unwrap_err().scope,
        ThrottleScope::Address,
        "after the delay, only one attempt is allowed at a time"
    );
    drop(attempt);
    assert!(admit("e").is_ok());
}

#[tokio::test]
async fn operator_sees_only_existing_names_and_clears_counters() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "2")]).await;
    let throttle = node_throttle(&cluster);
    record_failures(&throttle, "casuser", "192.0.2.7", 2).await;
    record_failures(&throttle, "a-password-typed-here", "192.0.2.7", 1).await;
    let filter = |user: Option<&str>, address: Option<&str>, only_blocked| ThrottleFilter {
        user: user.map(str::to_owned),
        address: address.map(str::to_owned),
        only_blocked,
        ..ThrottleFilter::default()
    };
    let all = throttle.list_counters(&ThrottleFilter::default());
    let actual: Vec<_> = all
        .iter()
        .map(|c| (c.scope, c.user.as_deref(), c.address.as_str(), c.failures))
        .collect();
    for expected in [
        (ThrottleScope::User, Some("casuser"), "192.0.2.7", 2),
        (ThrottleScope::User, None, "192.0.2.7", 1),
        (ThrottleScope::Address, None, "192.0.2.7", 3),
    ] {
        assert!(actual.contains(&expected), "{actual:?}");
    }
    assert_eq!(actual.len(), 3);
    assert!(!format!("{all:?}").contains("typed"));
    let by_name = throttle.list_counters(&filter(Some("a-password-typed-here"), None, false));
    assert_eq!(by_name.len(), 1, "a search by name finds the entry");
    assert!(
        throttle
            .list_counters(&filter(None, Some("192.0.2.8"), false))
            .is_empty()
    );
    assert_eq!(
        throttle
            .list_counters(&filter(None, Some("::ffff:192.0.2.7"), false))
            .len(),
        3
    );
    let refused = throttle.list_counters(&filter(None, None, true));
    assert_eq!(refused.len(), 1);
    assert!(refused[0].blocked_until.is_some());
    let by_handle = throttle.list_counters(&ThrottleFilter {
        handle: Some(refused[0].handle.clone()),
        ..ThrottleFilter::default()
    });
    assert_eq!(by_handle, refused);

    throttle.clear(&refused).await.unwrap();
    assert_eq!(throttled_by(&throttle, "casuser", "192.0.2.7"), None);
    let remaining = throttle.list_counters(&ThrottleFilter::default());
    assert_eq!(remaining.len(), 2);
    assert!(remaining.iter().all(|c| c.user.is_none()));
    // The replicated counters never contain the entered name.
    let counters = cluster.nodes[0].handle.store().failures().counters();
    assert!(!counters.is_empty() && !format!("{counters:?}").contains("typed"));
}

#[tokio::test]
async fn disabled_throttle_counts_nothing() {
    let settings = [
        ("authn.throttle.enabled", "false"),
        ("authn.throttle.user_failures", "1"),
    ];
    let cluster = start_cluster(&settings).await;
    let throttle = node_throttle(&cluster);
    record_failures(&throttle, "casuser", "192.0.2.7", 9).await;
    assert!(cluster.nodes[0].handle.store().failures().is_empty());
}

#[tokio::test]
async fn wrong_codes_are_counted_across_nodes() {
    let cluster = TestCluster::three_nodes().await;
    let throttles = cluster.nodes.iter().map(|node| &node.sso.throttle);
    let throttles: Vec<&Throttle> = throttles.collect();
    for number in 0..5 {
        let attempt = throttles[number % 2].begin_code_attempt("casuser").unwrap();
        attempt.record_failure().await;
    }
    let is_refused = || throttles[2].begin_code_attempt("CasUser").is_err();
    cluster
        .wait_until("the third node throttles the user", is_refused)
        .await;
    assert!(throttles[2].begin_login_attempt("casuser", None).is_ok());
    throttles[0].reset_code_failures("casuser").await;
    cluster
        .wait_until("the throttle is lifted", || !is_refused())
        .await;
}

async fn log_in_as(cluster: &TestCluster, username: &str, password: &str) -> TestResponse {
    let (mut browser, router) = (Browser::new(), &cluster.nodes[0].router);
    let execution = browser.get(router, "/cas/login").await.execution();
    let fields = [
        ("username", username),
        ("password", password),
        ("execution", &execution),
    ];
    browser.post(router, "/cas/login", &fields).await
}

#[tokio::test]
async fn domain_is_stripped_for_login_throttle_and_audit() {
    let settings = [
        ("authn.drop_domains", "EXAMPLE,example.edu"),
        ("authn.throttle.user_failures", "2"),
    ];
    let cluster = start_cluster(&settings).await;
    let accepted = log_in_as(&cluster, "example\\casuser", "Mellon").await;
    assert!(accepted.tgc().is_some(), "{accepted:?}");
    let other = log_in_as(&cluster, "casuser@other.edu", "Mellon").await;
    assert_eq!(other.status, 401);
    for username in ["EXAMPLE\\casuser", "casuser@example.edu"] {
        let wrong = log_in_as(&cluster, username, "wrong").await;
        assert_eq!(wrong.status, 401, "{username}");
    }
    for username in ["casuser", "casuser@example.edu"] {
        let refused = log_in_as(&cluster, username, "Mellon").await;
        assert_eq!(refused.status, 423, "{username}");
    }
    let throttle = node_throttle(&cluster);
    let filter = ThrottleFilter {
        user: Some("EXAMPLE\\casuser".to_owned()),
        ..ThrottleFilter::default()
    };
    assert_eq!(throttle.list_counters(&filter).len(), 1);
    let events = cluster.audit_events(0);
    let refused = events
        .iter()
        .filter(|e| e["action"] == "AUTHENTICATION_FAILED");
    let users: Vec<&str> = refused.filter_map(|e| e["who"].as_str()).collect();
    // The first name is unknown, so it may be a password.
    assert!(users[0].starts_with("masked:"), "{events:?}");
    assert_eq!(users[1..], ["casuser", "casuser"], "{events:?}");
}
