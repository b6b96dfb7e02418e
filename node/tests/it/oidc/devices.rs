//! Devices that show a code, and the people who type it.

use std::sync::Arc;

use axum::http::StatusCode;
use castor_services::RegisteredService;
use serde_json::Value;

use super::application::{App, NOTES, SCREEN, Stage, TOKEN, granted, refused, text};
use crate::util::cluster::eventually;
use crate::util::{Answer, Browser};

const BEGIN: &str = "/cas/oidc/deviceAuthorization";
const PAGE: &str = "/cas/oauth2.0/device";
const DEVICE: &str = "urn:ietf:params:oauth:grant-type:device_code";

impl Stage {
    async fn begin(&self, node: usize, app: App) -> Answer {
        let mut fields = vec![
            ("client_id", app.client_id),
            ("client_secret", app.secret),
            ("scope", "openid email offline_access"),
        ];
        fields.retain(|(_, value)| !value.is_empty());
        self.post(node, &mut Browser::new(), BEGIN, &fields).await
    }

    /// What the device gets when it asks.
    async fn poll(&self, node: usize, begun: &Value) -> Answer {
        let fields = [
            ("grant_type", DEVICE),
            ("device_code", text(begun, "device_code")),
            ("client_id", SCREEN.client_id),
        ];
        self.post(node, &mut Browser::new(), TOKEN, &fields).await
    }

    /// Types the code and signs in. Returns the page behind that.
    async fn type_code(&self, person: &mut Browser, nodes: [usize; 2], code: &str) -> Answer {
        let typed = [("user_code", code)];
        let answer = self.post(nodes[0], person, PAGE, &typed).await;
        let login = answer.header("location");
        assert!(login.starts_with("/cas/login?service="), "{answer:?}");
        let answer = person.sign_in(self.router(nodes[1]), login).await;
        assert_eq!(answer.status, StatusCode::OK, "{answer:?}");
        assert!(answer.refuses_frames(), "{answer:?}");
        answer
    }

    async fn answer(&self, person: &mut Browser, node: usize, page: &Answer, say: &str) -> Answer {
        let execution = page.execution();
        let fields = [("execution", &*execution), ("_eventId", say)];
        // After a partition the nodes cannot decide until they have noticed it. The page asks the user to try again.
        let submit = async || {
            let answer = self.post(node, person, PAGE, &fields).await;
            (answer.status != StatusCode::SERVICE_UNAVAILABLE).then_some(answer)
        };
        eventually("the nodes decide", submit).await
    }
}

#[tokio::test]
async fn a_device_gets_tokens_after_its_person_says_yes_whichever_nodes_they_ask() {
    let stage = Stage::start(3).await;
    let begun = granted(&stage.begin(0, SCREEN).await);
    assert_eq!(begun["expires_in"], 300);
    let page = text(&begun, "verification_uri");
    assert_eq!(page, format!("https://sso.example.edu{PAGE}"));
    refused(&stage.poll(1, &begun).await, 400, "authorization_pending");
    refused(&stage.poll(1, &begun).await, 400, "slow_down");

    // The first node dies.
    let [first, second, third] = &stage.cluster.nodes[..] else {
        panic!();
    };
    stage.cluster.net.cut(&first.member, &second.member);
    stage.cluster.net.cut(&first.member, &third.member);
    let code = text(&begun, "user_code");
    let mut person = Browser::new();
    let typed = code.replace('-', "").to_lowercase();
    let page = stage.type_code(&mut person, [1, 2], &typed).await;
    for shown in ["Did you start this?", "screen", code, "casuser"] {
        assert!(page.body.contains(shown), "{shown}: {page:?}");
    }
    let answer = stage.answer(&mut person, 1, &page, "proceed").await;
    assert_eq!(answer.status, StatusCode::OK, "{answer:?}");

    let tokens = granted(&stage.poll(2, &begun).await);
    assert_eq!(stage.verified(2, &tokens).await["sub"], "casuser");
    assert!(tokens["refresh_token"].is_string());
    let userinfo = granted(&stage.userinfo(1, text(&tokens, "access_token")).await);
    assert_eq!(userinfo["sub"], "casuser");

    // A code is good for one answer, and the answer for one device.
    let page = stage.type_code(&mut Browser::new(), [2, 1], code).await;
    let mut other = Browser::new();
    let answer = stage.answer(&mut other, 2, &page, "proceed").await;
    assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{answer:?}");
}

#[tokio::test]
async fn a_device_gets_nothing_without_the_consent_of_its_person() {
    let stage = Stage::start(2).await;
    let begun = granted(&stage.begin(0, SCREEN).await);
    let mut person = Browser::new();
    let code = text(&begun, "user_code");
    let page = stage.type_code(&mut person, [0, 0], code).await;
    person
        .headers
        .push(("sec-fetch-site".into(), "cross-site".into()));
    let answer = stage.answer(&mut person, 0, &page, "proceed").await;
    assert_eq!(answer.status, StatusCode::FORBIDDEN, "{answer:?}");
    refused(&stage.poll(0, &begun).await, 400, "authorization_pending");
    person.headers.clear();
    let answer = stage.answer(&mut person, 0, &page, "refuse").await;
    assert_eq!(answer.status, StatusCode::OK, "{answer:?}");
    let answer = stage.answer(&mut person, 0, &page, "proceed").await;
    assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{answer:?}");
    refused(&stage.poll(1, &begun).await, 400, "access_denied");
}

#[tokio::test]
async fn of_two_people_with_one_code_the_first_to_answer_counts() {
    let stage = Stage::start(3).await;
    let begun = granted(&stage.begin(0, SCREEN).await);
    let code = text(&begun, "user_code");
    let mut people = [Browser::new(), Browser::new(), Browser::new()];
    let mut pages = Vec::new();
    for person in &mut people {
        pages.push(stage.type_code(person, [0, 1], code).await);
    }
    let [one, two, three] = &mut people;
    let answers = tokio::join!(
        stage.answer(one, 0, &pages[0], "proceed"),
        stage.answer(two, 1, &pages[1], "proceed"),
        stage.answer(three, 2, &pages[2], "proceed"),
    );
    let answers: [Answer; 3] = answers.into();
    let good = answers.iter().filter(|one| one.status == StatusCode::OK);
    assert_eq!(good.count(), 1, "{answers:?}");
    granted(&stage.poll(1, &begun).await);
    refused(&stage.poll(2, &begun).await, 400, "invalid_grant");
}

#[tokio::test]
async fn guessed_codes_are_slowed_down() {
    let stage = Stage::start(1).await;
    let guess = async |from: &str, code: &str| {
        let mut person = Browser::from(from);
        stage
            .post(0, &mut person, PAGE, &[("user_code", code)])
            .await
    };
    let begun = granted(&stage.begin(0, SCREEN).await);
    for _ in 0..10 {
        let answer = guess("192.0.2.7:50000", "BBBB-BBBB").await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{answer:?}");
        assert!(answer.body.contains("role=\"alert\""), "{answer:?}");
    }
    let right = text(&begun, "user_code");
    let answer = guess("192.0.2.7:50000", right).await;
    assert_eq!(answer.status, StatusCode::TOO_MANY_REQUESTS, "{answer:?}");
    let answer = guess("192.0.2.8:50000", right).await;
    assert!(answer.status.is_redirection(), "{answer:?}");
}

#[tokio::test]
async fn devices_that_knew_apereo_cas_go_on() {
    let stage = Stage::start(1).await;
    let usual = [
        ("response_type", "device_code"),
        ("client_id", SCREEN.client_id),
    ];
    let mut device = Browser::new();
    let begun = granted(&stage.post(0, &mut device, TOKEN, &usual).await);
    let mut person = Browser::new();
    let code = text(&begun, "user_code");
    let page = stage.type_code(&mut person, [0, 0], code).await;
    stage.answer(&mut person, 0, &page, "proceed").await;
    let mut fields = usual.to_vec();
    fields.push(("code", text(&begun, "device_code")));
    granted(&stage.post(0, &mut device, TOKEN, &fields).await);
}

#[tokio::test]
async fn only_some_applications_can_use_devices_and_not_for_long() {
    let stage = Stage::start(1).await;
    refused(&stage.begin(0, NOTES).await, 400, "unauthorized_client");
    let services = &stage.cluster.nodes[0].sso.services;
    let registered = services.client(SCREEN.client_id).unwrap();
    let mut quick = RegisteredService::clone(&registered);
    Arc::make_mut(quick.oidc.as_mut().unwrap()).lives.device = Some(1);
    services.replace(services.snapshot().with(quick.into()));
    let begun = granted(&stage.begin(0, SCREEN).await);
    let tickets = &stage.cluster.nodes[0].tickets;
    let end = tickets.now() + 1_000;
    let is_over = || tickets.now() >= end;
    stage.cluster.until("the code is too old", is_over).await;
    refused(&stage.poll(0, &begun).await, 400, "expired_token");
}

#[tokio::test]
async fn one_address_cannot_let_devices_begin_without_end_at_either_path() {
    let stage = Stage::start(1).await;
    let fields = [
        ("client_id", SCREEN.client_id),
        ("response_type", "device_code"),
    ];
    let mut flood = Browser::from("192.0.2.7:50000");
    let mut begun = 0;
    let refusal = loop {
        let answer = stage
            .post(0, &mut flood, [BEGIN, TOKEN][begun % 2], &fields)
            .await;
        if answer.status != StatusCode::OK || begun == 200 {
            break answer;
        }
        begun += 1;
    };
    assert!(begun >= 100, "{begun}: {refusal:?}");
    refused(&refusal, 429, "temporarily_unavailable");
    assert_eq!(refusal.header("retry-after"), "1");
    // One in 4,096 other addresses shares the count of the flood.
    let mut statuses = Vec::new();
    for other in ["192.0.2.8:50000", "192.0.2.9:50000"] {
        let answer = stage
            .post(0, &mut Browser::from(other), BEGIN, &fields)
            .await;
        statuses.push(answer.status);
    }
    assert!(statuses.contains(&StatusCode::OK), "{statuses:?}");
}
