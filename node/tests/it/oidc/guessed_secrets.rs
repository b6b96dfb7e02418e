//! Somebody tries many secrets of an application.

use axum::http::StatusCode;
use castor_authn::throttle::{By, Which};

use super::application::{ROBOT, Stage, TOKEN, WIKI, definitions, granted, refused};
use crate::util::operators::Who;
use crate::util::sites::{browser, open_as};
use crate::util::{Answer, Browser, Options};

const HERE: &str = "192.0.2.7:50000";
const ELSEWHERE: &str = "192.0.2.8:50000";

impl Stage {
    async fn show_secret(&self, node: usize, from: &str, client_id: &str, secret: &str) -> Answer {
        let fields = [
            ("grant_type", "client_credentials"),
            ("client_id", client_id),
            ("client_secret", secret),
        ];
        let mut program = Browser::from(from);
        self.post(node, &mut program, TOKEN, &fields).await
    }
}

#[tokio::test]
async fn guesses_are_slowed_down_at_their_address_for_their_application_only() {
    let stage = Stage::start(2).await;
    let robot = ROBOT.client_id;
    for _ in 0..10 {
        let answer = stage.show_secret(0, HERE, robot, "wrong").await;
        refused(&answer, 401, "invalid_client");
    }
    let store = |node: usize| stage.cluster.nodes[node].handle.store();
    let heard = || {
        store(1)
            .failures()
            .all(0)
            .values()
            .any(|t| t.failures == 10)
    };
    stage.cluster.until("failures are heard of", heard).await;
    for node in 0..2 {
        for secret in ["wrong", ROBOT.secret] {
            let answer = stage.show_secret(node, HERE, robot, secret).await;
            refused(&answer, 429, "temporarily_unavailable");
            let wait: u64 = answer.header("retry-after").parse().unwrap();
            assert!((1..=5).contains(&wait), "{wait}");
        }
        granted(
            &stage
                .show_secret(node, ELSEWHERE, robot, ROBOT.secret)
                .await,
        );
        let other = stage.show_secret(node, HERE, WIKI.client_id, "wrong").await;
        assert_eq!(other.status, StatusCode::UNAUTHORIZED, "{other:?}");
    }
    let throttle = &stage.cluster.nodes[0].sso.throttle;
    let counted = throttle.counted(&Which {
        user: Some(robot.to_owned()),
        ..Which::default()
    });
    let shown: Vec<_> = counted.iter().map(|c| (c.by, &*c.address)).collect();
    assert_eq!(shown, [(By::Client, "192.0.2.7")]);
    throttle.clear(&counted).await.unwrap();
    granted(&stage.show_secret(0, HERE, robot, ROBOT.secret).await);
}

#[tokio::test]
async fn whoever_corrects_the_secret_gets_in_at_once_and_starts_anew() {
    let stage = Stage::start(1).await;
    for _ in 0..3 {
        for _ in 0..5 {
            let answer = stage.show_secret(0, HERE, ROBOT.client_id, "wrong").await;
            refused(&answer, 401, "invalid_client");
        }
        let answer = stage.show_secret(0, HERE, ROBOT.client_id, ROBOT.secret);
        granted(&answer.await);
    }
}

#[tokio::test]
async fn a_thousand_guesses_do_not_lock_the_application_out() {
    let stage = Stage::start(1).await;
    let mut judged = 0;
    for guess in 0..1_000 {
        let secret = format!("wrong{guess}");
        let answer = stage.show_secret(0, HERE, ROBOT.client_id, &secret).await;
        judged += u32::from(answer.status != StatusCode::TOO_MANY_REQUESTS);
    }
    assert!((10..20).contains(&judged), "{judged}");
    let answer = stage.show_secret(0, ELSEWHERE, ROBOT.client_id, ROBOT.secret);
    granted(&answer.await);
}

#[tokio::test]
async fn operators_see_which_application_has_a_wrong_secret() {
    let options = Options {
        set: vec![("console.admins", "casuser")],
        services: definitions(),
        documents: true,
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;
    stage.show_secret(0, HERE, ROBOT.client_id, "wrong").await;
    let (mut guesser, code) = (Browser::from(ELSEWHERE), [("user_code", "BCDF-GHJK")]);
    stage
        .post(0, &mut guesser, "/cas/oauth2.0/device", &code)
        .await;
    let operators = &stage.cluster.nodes[0].operators;
    let list = operators.ask_at(Who::Socket, "GET", "/admin/v1/throttles?all=true", "");
    let list: castor_api::throttles::Throttles = serde_json::from_str(&list.await.1).unwrap();
    let rows = list.throttles.iter();
    let mut rows: Vec<_> = rows.map(|one| (&*one.by, one.user.as_deref())).collect();
    rows.sort_unstable();
    assert_eq!(rows, [("client", Some(ROBOT.client_id)), ("device", None)]);

    let (path, admin) = ("/cas/console/throttled?all=true", ("casuser", "Mellon"));
    let page = open_as(&mut browser(), &[stage.router(0)], path, admin).await;
    let application = format!("The application <bdi>{}</bdi>", ROBOT.client_id);
    for part in [&application, "1 wrong client secret", "a device code"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    assert!(!page.body.contains("unknown user name") && !page.body.contains("1 wrong password"));
}
