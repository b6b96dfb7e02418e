//! The way to a provider of OpenID Connect and back.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_oidc::jws::Kind;
use castor_oidc::token::challenge;
use castor_util::clock::{self, Clock};
use castor_web::form;
use serde_json::json;

use super::stage::*;
use crate::util::{Browser, Options};

const A: (&str, &str) = ("a", LOGIN);

#[tokio::test]
async fn somebody_returns_to_another_node_and_the_application_gets_their_account() {
    let rules =
        format!(r#"{ACCOUNTS}, attributes = {{ given_name = "givenName", email = "mail" }}"#);
    let stage = Stage::start(3, &[oidc("a", &rules)], Options::default()).await;
    let mut browser = Browser::new();
    let page = browser.get(stage.node(0), LOGIN).await;
    let away = browser
        .get(stage.node(0), &link(&page, "Continue with a"))
        .await;
    let dead = &stage.cluster.nodes[0];
    stage.cluster.net.leave(&dead.member);
    stage.will_answer(
        "/a/userinfo",
        200,
        json!({ "sub": "4711", "given_name": "Cas" }),
    );
    let claims =
        json!({ "upn": "casuser@example.edu", "email": "other@example.org", "unlisted": "x" });
    let back = browser
        .get(stage.node(1), &stage.confirm("a", &away, &claims))
        .await;

    assert!(back.header("location").starts_with(APP), "{back:?}");
    let learnt = stage.validated(&back).await;
    for part in [
        "<cas:user>casuser<",
        "<cas:mail>casuser@example.edu<",
        "<cas:givenName>Cas<",
        "<cas:clientName>a<",
        "<cas:credentialType>ClientCredential<",
        "<cas:isFromNewLogin>false<",
    ] {
        assert!(learnt.contains(part), "{part}: {learnt}");
    }
    for part in [
        "other@example.org",
        "unlisted",
        "castorUpstream",
        "castorAliases",
    ] {
        assert!(!learnt.contains(part), "{part}: {learnt}");
    }
    let sent = |name| form::only(stage.asked("/a/token")[0].as_bytes(), name).unwrap();
    assert_eq!(
        parameter(&away, "code_challenge"),
        Some(challenge(&sent("code_verifier")))
    );
    assert_eq!(sent("client_secret"), SECRET);
    assert_eq!(sent("redirect_uri"), format!("{BASE}/login/a"));
}

#[tokio::test]
async fn a_login_restarts_if_its_state_is_on_a_failed_node() {
    // In a cluster of two, only the issuer stores a single-use ticket.
    let stage = Stage::start(2, &[oidc("a", STRANGERS)], Options::default()).await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "a", LOGIN).await;
    stage.cluster.net.leave(&stage.cluster.nodes[0].member);
    let callback = stage.confirm("a", &away, &json!({}));

    let mut retrying_proxy = Browser::new().with("castor-hand-back", "404");
    let handed_back = retrying_proxy.get(stage.node(1), &callback).await;
    assert_eq!(handed_back.status, 404, "{handed_back:?}");

    let restarted = browser.get(stage.node(1), &callback).await;
    assert!(restarted.tgc().is_none() && stage.asked("/a/token").is_empty());
    let callback = stage.confirm("a", &restarted, &json!({}));
    let back = browser.get(stage.node(1), &callback).await;
    assert!(back.header("location").starts_with(APP), "{back:?}");
}

#[tokio::test]
async fn a_login_needs_no_mfa_quorum() {
    let stage = Stage::with(&[oidc("a", ACCOUNTS)]).await;
    stage.cluster.nodes[0].lose_quorum().await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "a", LOGIN).await;
    let callback = stage.confirm("a", &away, &json!({ "upn": "casuser@example.edu" }));
    let back = browser.get(stage.node(0), &callback).await;
    assert!(stage.validated(&back).await.contains("<cas:user>casuser<"));
}

#[tokio::test]
async fn the_answer_of_one_provider_does_not_count_for_another() {
    let stage = Stage::with(&[oidc("a", STRANGERS), oidc("b", STRANGERS)]).await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "a", LOGIN).await;
    let at_b = stage.confirm("b", &away, &json!({}));
    assert_refused(&browser.get(stage.node(0), &at_b).await, "could not accept");
    let away = stage.leave(&mut browser, "a", LOGIN).await;
    let at_a = stage
        .confirm("b", &away, &json!({}))
        .replace("login/b", "login/a");
    assert_refused(&browser.get(stage.node(0), &at_a).await, "could not accept");
    assert!(stage.asked("/a/token").is_empty() && stage.asked("/b/token").is_empty());

    let foreign = json!({ "iss": format!("{}/b", stage.url) });
    assert_refused(
        &stage.sign_in(&mut browser, A, foreign).await,
        "could not accept",
    );
    for name in ["a", "b"] {
        let back = stage
            .sign_in(&mut Browser::new(), (name, LOGIN), json!({}))
            .await;
        assert_eq!(stage.user(&back).await, format!("{name}:4711"));
    }
}

#[tokio::test]
async fn an_answer_in_another_browser_begins_a_new_sign_in_once() {
    let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
    for has_own_attempt in [false, true] {
        let (mut eve, mut bob) = (Browser::new(), Browser::new());
        if has_own_attempt {
            stage.leave(&mut bob, "a", LOGIN).await;
        }
        let away = stage.leave(&mut eve, "a", LOGIN).await;
        let again = bob
            .get(
                stage.node(0),
                &stage.confirm("a", &away, &json!({ "sub": "eve" })),
            )
            .await;
        assert!(
            again.tgc().is_none() && stage.asked("/a/token").len() == usize::from(has_own_attempt)
        );
        let back = bob
            .get(stage.node(0), &stage.confirm("a", &again, &json!({})))
            .await;
        assert_eq!(stage.user(&back).await, "a:4711");
    }

    let mut away = stage.leave(&mut Browser::new(), "a", LOGIN).await;
    for _ in 0..2 {
        away = Browser::new()
            .get(stage.node(0), &stage.confirm("a", &away, &json!({})))
            .await;
    }
    assert_refused(&away, "Allow cookies");
}

#[tokio::test]
async fn somebody_whose_attempt_is_gone_still_reaches_the_application() {
    let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
    let mut browser = Browser::new();
    let away = stage.leave(&mut browser, "a", LOGIN).await;
    let url = stage.confirm("a", &away, &json!({}));
    Browser::new().get(stage.node(0), &url).await;
    let again = browser.get(stage.node(0), &url).await;
    let back = browser
        .get(stage.node(0), &stage.confirm("a", &again, &json!({})))
        .await;
    assert!(back.header("location").starts_with(APP), "{back:?}");
}

#[tokio::test]
async fn a_double_click_leads_to_one_session() {
    let stage = Stage::start(2, &[oidc("a", STRANGERS)], Options::default()).await;
    let (mut first, mut second) = (Browser::new(), Browser::new());
    let away = stage.leave(&mut first, "a", LOGIN).await;
    let url = stage.confirm("a", &away, &json!({}));
    second.cookies = first.cookies.clone();
    tokio::join!(
        first.get(stage.node(0), &url),
        second.get(stage.node(1), &url)
    );
    assert!(stage.is_signed_in(&mut first, 0).await && stage.is_signed_in(&mut second, 0).await);
    assert_eq!(stage.asked("/a/token").len(), 1);
    assert_eq!(
        stage.cluster.nodes[0]
            .handle
            .store()
            .sessions_of("a:4711")
            .len(),
        1
    );
}

#[tokio::test]
async fn only_tokens_that_the_provider_has_signed_count() {
    let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
    let kid = &keys()[1].kid;
    let mut headers = vec![
        json!({ "alg": "none" }),
        json!({ "alg": "HS256", "kid": kid }),
        json!({ "alg": "RS256", "kid": kid }),
    ];
    headers.extend((0..20).map(|number| json!({ "alg": "ES256", "kid": number.to_string() })));
    for header in headers {
        let mut browser = Browser::new();
        let away = stage.leave(&mut browser, "a", LOGIN).await;
        let url = stage.confirm("a", &away, &json!({}));
        let good = stage.token(
            "a",
            Kind::IdToken,
            &json!({ "nonce": parameter(&away, "nonce") }),
        );
        let (_, rest) = good.split_once('.').unwrap();
        let token = format!("{}.{rest}", URL_SAFE_NO_PAD.encode(header.to_string()));
        stage.will_answer("/a/token", 200, json!({ "id_token": token }));
        assert_refused(&browser.get(stage.node(0), &url).await, "could not accept");
    }
    assert_eq!(
        stage.asked("/a/keys").len(),
        2,
        "at first, and once for all unknown keys"
    );
}

#[tokio::test]
async fn a_discovery_document_cannot_lead_elsewhere() {
    for (member, value, says) in [
        ("issuer", "https://other.example.org", "reports the issuer"),
        (
            "token_endpoint",
            "http://other.example.org/token",
            "without https",
        ),
        (
            "authorization_endpoint",
            "javascript:alert(1)",
            "without https",
        ),
    ] {
        let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
        let mut document = discovery(&stage.url, "a");
        document[member] = value.into();
        stage.will_answer("/a/.well-known/openid-configuration", 200, document);
        assert_refused(
            &stage.leave(&mut Browser::new(), "a", LOGIN).await,
            "could not accept",
        );
        assert!(stage.why().contains(says), "{}", stage.why());
    }
}

#[tokio::test]
async fn a_silent_provider_costs_others_nothing() {
    let stage = Stage::with(&[oidc("a", STRANGERS), oidc("silent", STRANGERS)]).await;
    let began = clock::monotonic();
    let mut browser = Browser::new();
    let waiting = async {
        (
            stage.leave(&mut browser, "silent", LOGIN).await,
            began.elapsed(),
        )
    };
    let others = async {
        stage
            .cluster
            .until("it is asked", || {
                !stage
                    .asked("/silent/.well-known/openid-configuration")
                    .is_empty()
            })
            .await;
        assert!(
            Browser::new()
                .sign_in(stage.node(0), LOGIN)
                .await
                .ticket()
                .is_some()
        );
        assert!(
            stage
                .sign_in(&mut Browser::new(), A, json!({}))
                .await
                .ticket()
                .is_some()
        );
        began.elapsed()
    };
    let ((page, waited), others) = tokio::join!(waiting, others);
    assert!(others < waited && waited < Duration::from_secs(5));
    assert_refused(&page, "silent does not answer");
    assert!(
        !page.status.is_server_error(),
        "a proxy would take the node for broken"
    );
    let choice = browser
        .get(stage.node(0), &link(&page, "another way"))
        .await;
    assert!(choice.body.contains("name=\"password\"") && choice.body.contains("<strong>App<"));
}

#[tokio::test]
async fn the_words_of_a_provider_stay_text() {
    let stage = Stage::with(&[oidc(
        "a",
        &format!(r#"{STRANGERS}, help = "mailto:help@example.edu""#),
    )])
    .await;
    for (error, says) in [
        ("access_denied", "Sign-in was cancelled"),
        ("access_denied&error_description=%3Cb%3Eno", "&lt;b&gt;no"),
        ("invalid_scope", ">help@example.edu<"),
    ] {
        let mut browser = Browser::new();
        let state = parameter(&stage.leave(&mut browser, "a", LOGIN).await, "state").unwrap();
        let page = browser
            .get(
                stage.node(0),
                &format!("/cas/login?client_name=a&state={state}&error={error}"),
            )
            .await;
        assert_refused(&page, says);
        assert!(link(&page, "Try again").contains("app.example.edu"));
    }
    let link = "/cas/login/a?error=x&error_description=Call+this+number&state=invented_again";
    let page = Browser::new().get(stage.node(0), link).await;
    assert!(page.body.contains("Allow cookies") && !page.body.contains("this number"));
}

#[tokio::test]
async fn a_fresh_sign_in_is_asked_for_and_checked() {
    let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
    let now = Clock::system().wall_ms() / 1000;
    let (renew, payroll) = (format!("{LOGIN}&renew=true"), login_for("payroll"));
    for login in [&renew, &payroll] {
        let away = stage.leave(&mut Browser::new(), "a", login).await;
        assert_eq!(parameter(&away, "max_age").as_deref(), Some("0"));
        for old in [json!({}), json!({ "auth_time": now - 600 })] {
            assert_refused(
                &stage.sign_in(&mut Browser::new(), ("a", login), old).await,
                "needs a new sign-in",
            );
        }
        let back = stage
            .sign_in(
                &mut Browser::new(),
                ("a", login),
                json!({ "auth_time": now }),
            )
            .await;
        assert!(
            stage
                .validated(&back)
                .await
                .contains("isFromNewLogin>true<")
        );
    }
    // Somebody at an open browser has taken `renew` out of the address.
    let back = stage
        .sign_in(&mut Browser::new(), A, json!({ "auth_time": now - 600 }))
        .await;
    let service = form::encode(APP);
    let path = format!(
        "/cas/serviceValidate?renew=true&service={service}&ticket={}",
        back.ticket().unwrap()
    );
    assert!(
        Browser::new()
            .get(stage.node(0), &path)
            .await
            .body
            .contains("authenticationFailure")
    );
}

#[tokio::test]
async fn starts_without_an_end_are_limited_and_passwords_go_on() {
    let stage = Stage::with(&[oidc("a", STRANGERS)]).await;
    let starts = stage.cluster.nodes[0].sso.upstreams.starts();
    let flooder = || Browser::from("192.0.2.7:1");
    assert!(
        stage
            .leave(&mut flooder(), "a", LOGIN)
            .await
            .status
            .is_redirection()
    );
    let more = (0..100_000).filter(|_| starts.begin("192.0.2.7".parse().ok(), 0));
    assert_eq!(more.count(), 999);
    assert_refused(
        &stage.leave(&mut flooder(), "a", LOGIN).await,
        "try again in a moment",
    );
    assert!(
        flooder()
            .sign_in(stage.node(0), LOGIN)
            .await
            .ticket()
            .is_some()
    );
    assert!(
        stage
            .sign_in(&mut Browser::new(), A, json!({}))
            .await
            .ticket()
            .is_some()
    );
}
