//! Tests brute-force protection for client secrets.

use axum::http::StatusCode;
use castor_authn::throttle::{ThrottleFilter, ThrottleScope};
use castor_proto::time::TicketTime;

use super::fixture::{
    OidcFixture, ROBOT, TOKEN_ENDPOINT, WIKI, assert_oauth_error, client_definitions,
    expect_success,
};
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, open_as};
use crate::util::{Browser, ClusterOptions, TestResponse};

const ATTACKER_ADDRESS: &str = "192.0.2.7:50000";
const OTHER_ADDRESS: &str = "192.0.2.8:50000";

impl OidcFixture {
    async fn try_secret(
        &self,
        node: usize,
        address: &str,
        client_id: &str,
        secret: &str,
    ) -> TestResponse {
        let fields = [
            ("grant_type", "client_credentials"),
            ("client_id", client_id),
            ("client_secret", secret),
        ];
        let mut client = Browser::from_address(address);
        self.post(node, &mut client, TOKEN_ENDPOINT, &fields).await
    }
}

#[tokio::test]
async fn guesses_are_throttled_per_address_and_client() {
    let fixture = OidcFixture::start(2).await;
    let robot = ROBOT.client_id;
    for _ in 0..10 {
        let response = fixture
            .try_secret(0, ATTACKER_ADDRESS, robot, "wrong")
            .await;
        assert_oauth_error(&response, 401, "invalid_client");
    }
    let store = |node: usize| fixture.cluster.nodes[node].handle.store();
    let is_replicated = || {
        store(1)
            .failures()
            .tally_all(TicketTime::ZERO)
            .values()
            .any(|t| t.failures == 10)
    };
    fixture
        .cluster
        .wait_until("the failures are replicated", is_replicated)
        .await;
    for node in 0..2 {
        for secret in ["wrong", ROBOT.secret] {
            let response = fixture
                .try_secret(node, ATTACKER_ADDRESS, robot, secret)
                .await;
            assert_oauth_error(&response, 429, "temporarily_unavailable");
            let wait: u64 = response.header("retry-after").parse().unwrap();
            assert!((1..=5).contains(&wait), "{wait}");
        }
        expect_success(
            &fixture
                .try_secret(node, OTHER_ADDRESS, robot, ROBOT.secret)
                .await,
        );
        let other = fixture
            .try_secret(node, ATTACKER_ADDRESS, WIKI.client_id, "wrong")
            .await;
        assert_eq!(other.status, StatusCode::UNAUTHORIZED, "{other:?}");
    }
    let throttle = &fixture.cluster.nodes[0].sso.throttle;
    let counters = throttle.list_counters(&ThrottleFilter {
        user: Some(robot.to_owned()),
        ..ThrottleFilter::default()
    });
    let actual: Vec<_> = counters.iter().map(|c| (c.scope, &*c.address)).collect();
    assert_eq!(actual, [(ThrottleScope::Client, "192.0.2.7")]);
    throttle.clear(&counters).await.unwrap();
    expect_success(
        &fixture
            .try_secret(0, ATTACKER_ADDRESS, robot, ROBOT.secret)
            .await,
    );
}

#[tokio::test]
async fn correct_secret_resets_counter() {
    let fixture = OidcFixture::start(1).await;
    for _ in 0..3 {
        for _ in 0..5 {
            let response = fixture
                .try_secret(0, ATTACKER_ADDRESS, ROBOT.client_id, "wrong")
                .await;
            assert_oauth_error(&response, 401, "invalid_client");
        }
        let response = fixture.try_secret(0, ATTACKER_ADDRESS, ROBOT.client_id, ROBOT.secret);
        expect_success(&response.await);
    }
}

#[tokio::test]
async fn guessing_does_not_lock_out_client() {
    let fixture = OidcFixture::start(1).await;
    let mut evaluated = 0;
    for guess in 0..1_000 {
        let secret = format!("wrong{guess}");
        let response = fixture
            .try_secret(0, ATTACKER_ADDRESS, ROBOT.client_id, &secret)
            .await;
        evaluated += u32::from(response.status != StatusCode::TOO_MANY_REQUESTS);
    }
    assert!((10..20).contains(&evaluated), "{evaluated}");
    let response = fixture.try_secret(0, OTHER_ADDRESS, ROBOT.client_id, ROBOT.secret);
    expect_success(&response.await);
}

#[tokio::test]
async fn operators_see_clients_with_wrong_secrets() {
    let options = ClusterOptions {
        settings: vec![("console.admins", "casuser")],
        services: client_definitions(),
        ..ClusterOptions::default()
    };
    let fixture = OidcFixture::start_with(1, options).await;
    fixture
        .try_secret(0, ATTACKER_ADDRESS, ROBOT.client_id, "wrong")
        .await;
    let (mut guesser, code) = (
        Browser::from_address(OTHER_ADDRESS),
        [("user_code", "BCDF-GHJK")],
    );
    fixture
        .post(0, &mut guesser, "/cas/oauth2.0/device", &code)
        .await;
    let operators = &fixture.cluster.nodes[0].operators;
    let list = operators.request(
        AdminCaller::Socket,
        "GET",
        "/admin/v1/throttles?all=true",
        "",
    );
    let list: castor_api::throttles::ThrottleList = serde_json::from_str(&list.await.1).unwrap();
    let rows = list.throttles.iter();
    let mut rows: Vec<_> = rows.map(|row| (&*row.by, row.user.as_deref())).collect();
    rows.sort_unstable();
    assert_eq!(rows, [("client", Some(ROBOT.client_id)), ("device", None)]);

    let (path, admin) = ("/cas/console/throttled?all=true", ("casuser", "Mellon"));
    let page = open_as(&mut browser(), &[fixture.router(0)], path, admin).await;
    let label = format!("Client <bdi>{}</bdi>", ROBOT.client_id);
    for part in [&label, "1 wrong client secret", "a device code"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    assert!(!page.body.contains("unidentified user") && !page.body.contains("1 wrong password"));
}
