//! The parts of the rules that do not depend on the login method.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use castor_cluster::documents::GENERATIONS;
use castor_config::types::Period;
use castor_sso::factors::day_pass::DAY_MS;
use serde_json::{Value, json};

use super::logins::Entry;
use super::outputs::{Outcome, SCOPES, authorize_path, member};
use super::table::{Login, Output};
use super::world::{Service, World, merge};
use crate::util::cluster::until;
use crate::util::slapd::PASSWORD;
use crate::util::{Browser, Node, Options};

fn with_access(service: Service, rules: Value) -> Value {
    let class =
        json!({ "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy" });
    merge(
        service.client(),
        json!({ "accessStrategy": merge(class, rules) }),
    )
}

#[tokio::test]
async fn a_group_that_does_not_fit_into_a_session_still_triggers_mfa() {
    let world = World::start().await;
    for (name, groups, is_granted) in [("clerk", ["finance"], false), ("other", ["staff"], true)] {
        let mut user = world
            .log_in(
                name,
                Login::Password,
                &Entry::in_groups(&groups).with_520_groups(),
            )
            .await;
        for output in [Output::Cas, Output::Proxy, Output::Saml2, Output::Code] {
            let outcome = world.try_output(&mut user, output, Service::Finance).await;
            assert_eq!(outcome.is_granted(), is_granted, "{name} {output:?}");
        }
    }
}

#[tokio::test]
async fn a_rule_that_is_newer_than_the_login_cannot_see_a_large_attribute() {
    let world = World::start().await;
    let mut user = world
        .log_in(
            "user",
            Login::Password,
            &Entry::operator().with_520_groups(),
        )
        .await;
    world
        .put(&with_access(
            Service::Open,
            json!({ "rejectedAttributes": { "memberOf": ["^alumni$"] } }),
        ))
        .await;
    assert_eq!(
        world
            .try_output(&mut user, Output::Code, Service::Open)
            .await,
        Outcome::Denied
    );
    assert!(world.count_events("the attribute memberOf is unknown") > 0);
    world.log_in_again(&mut user).await;
    assert!(
        world
            .try_output(&mut user, Output::Code, Service::Open)
            .await
            .is_granted()
    );
}

#[tokio::test]
async fn a_link_in_place_of_groups_passes_no_deny_rule() {
    let world = World::start().await;
    world
        .put(&with_access(
            Service::Open,
            json!({ "rejectedAttributes": { "memberOf": ["^guests$"] } }),
        ))
        .await;
    let link = json!({ "_claim_names": { "teams": "src1" } });
    for (name, claims, is_granted) in [
        ("linked", link, false),
        ("listed", json!({ "teams": ["staff"] }), true),
    ] {
        let mut user = world.enrol(name, Login::Oidc, &Entry::in_groups(&[])).await;
        user.claims = claims;
        world.finish_login(&mut user).await;
        assert_eq!(
            world
                .try_output(&mut user, Output::Code, Service::Open)
                .await
                .is_granted(),
            is_granted,
            "{name}"
        );
    }
    assert!(world.count_events("the IdP sent a link") > 0);
}

#[tokio::test]
async fn a_refused_offline_token_does_not_work_during_an_outage() {
    let mut world = World::start().await;
    let mut user = world
        .log_in("user", Login::Password, &Entry::operator())
        .await;
    let held = world.hold(&mut user, Output::Offline, Service::Staff).await;
    world.slapd.remove(&user.name);
    assert_eq!(world.redeem(&mut user, &held).await, Outcome::Denied);
    world.slapd.stop();
    assert!(!world.redeem(&mut user, &held).await.is_granted());
}

#[tokio::test]
async fn an_offline_token_is_not_valid_for_the_next_owner_who_has_never_logged_in() {
    let world = World::start().await;
    let mut user = world
        .log_in("user", Login::Password, &Entry::operator())
        .await;
    let held = world.hold(&mut user, Output::Offline, Service::Open).await;
    assert!(world.redeem(&mut user, &held).await.is_granted());
    world.slapd.remove(&user.name);
    world
        .slapd
        .add_with(&user.name, &Entry::operator().to_ldif());
    assert_eq!(world.redeem(&mut user, &held).await, Outcome::Denied);
}

#[tokio::test]
async fn a_proxy_that_wants_a_password_is_no_outage_of_duo() {
    for (status, is_granted) in [
        (StatusCode::PROXY_AUTHENTICATION_REQUIRED, false),
        (StatusCode::BAD_GATEWAY, true),
    ] {
        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url: &str = format!("http://{}", proxy.local_addr().unwrap()).leak();
        tokio::spawn(
            axum::serve(proxy, Router::new().fallback(move || async move { status })).into_future(),
        );
        let set = vec![
            ("outbound.proxy", url),
            ("factors.duo.failure_mode", "open"),
        ];
        let world = World::start_with(Options {
            set,
            ..Options::default()
        })
        .await;
        let mut user = world
            .log_in("user", Login::Password, &Entry::operator())
            .await;
        assert_eq!(
            world
                .try_output(&mut user, Output::Cas, Service::Mfa)
                .await
                .is_granted(),
            is_granted,
            "{status}"
        );
    }
}

#[tokio::test]
async fn access_tokens_of_an_offline_session_end_with_the_bypass_code() {
    let world = World::start().await;
    world.configure(|config| {
        config.oidc.access_token_life = Period(Duration::from_millis(3 * DAY_MS))
    });
    let mut user = world
        .log_in("user", Login::BypassCode, &Entry::operator())
        .await;
    let code = world
        .get_code(&mut user, Service::Open, "openid offline_access")
        .await
        .unwrap();
    let tokens: Value =
        serde_json::from_str(&world.redeem_code(Service::Open, &code).await.body).unwrap();
    assert_eq!(tokens["scope"], "openid offline_access");
    assert!(
        tokens["expires_in"].as_u64().unwrap() <= DAY_MS / 1000,
        "{tokens}"
    );
}

#[tokio::test]
async fn an_edit_ends_no_token_and_a_disabled_client_can_do_nothing() {
    let world = World::start().await;
    let mut user = world
        .log_in("user", Login::Password, &Entry::operator())
        .await;
    let held = world.hold(&mut user, Output::Offline, Service::Open).await;
    world
        .put(&merge(Service::Open.client(), json!({ "name": "Renamed" })))
        .await;
    assert!(world.redeem(&mut user, &held).await.is_granted());

    world
        .put(&with_access(Service::Open, json!({ "enabled": false })))
        .await;
    for endpoint in [
        "oidcAccessToken",
        "introspect",
        "revoke",
        "deviceAuthorization",
    ] {
        let fields = [("grant_type", "client_credentials"), ("token", "AT-1")];
        let answer = world
            .post_as(
                Service::Open.name(),
                &format!("/cas/oidc/{endpoint}"),
                &fields,
            )
            .await;
        assert_eq!(
            member(&answer, "error").as_deref(),
            Some("unauthorized_client"),
            "{endpoint}"
        );
    }
    let wrong =
        authorize_path(Service::Open, SCOPES).replace("response_type=code", "response_type=token");
    assert_eq!(
        world.browse(&mut user, &wrong).await.1.header("location"),
        ""
    );

    // A node that restarts has only the document.
    let stores_end = |node: &Node| {
        let versions = node.documents.as_ref().unwrap().versions().read();
        versions
            .of_kind(GENERATIONS)
            .any(|version| version.content().unwrap().contains("\"300\""))
    };
    until("all nodes store the end", || {
        world.nodes().iter().all(stores_end)
    })
    .await;
}

#[tokio::test]
async fn a_refresh_keeps_its_own_tokens_and_nothing_else_past_the_idle_timeout() {
    let world = World::start().await;
    let short = json!({ "ticketGrantingTicketExpirationPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceTicketGrantingTicketExpirationPolicy", "timeToKillInSeconds": 5,
    }});
    world.put(&merge(Service::Open.client(), short)).await;
    let mut user = world
        .enrol("user", Login::Password, &Entry::operator())
        .await;
    let (path, _) = world
        .browse(&mut user, &authorize_path(Service::Open, SCOPES))
        .await;
    crate::factors::with_password(
        &mut user.browser,
        world.node(),
        &path,
        (&user.name, PASSWORD),
    )
    .await;
    let used = world.hold(&mut user, Output::Refresh, Service::Open).await;
    let unused = world.hold(&mut user, Output::Refresh, Service::Staff).await;
    let proxy = world.hold(&mut user, Output::Proxy, Service::Open).await;
    assert!(unused.credential.is_some() && proxy.credential.is_some());
    for _ in 0..7 {
        world.let_pass(1_000).await;
        assert!(world.redeem(&mut user, &used).await.is_granted());
    }
    assert_eq!(world.redeem(&mut user, &unused).await, Outcome::Denied);
    assert_eq!(world.redeem(&mut user, &proxy).await, Outcome::Denied);
    assert_eq!(
        world
            .try_output(&mut user, Output::Cas, Service::Open)
            .await,
        Outcome::Denied
    );
    assert!(world.redeem(&mut user, &used).await.is_granted());
}

#[tokio::test]
async fn rest_reveals_a_user_with_a_second_factor_only_for_a_code() {
    let world = World::start().await;
    let mut user = world.enrol("user", Login::Totp, &Entry::operator()).await;
    let code = user.phone.as_mut().unwrap().code();
    for (code, status) in [("", 401), (&*code, 200)] {
        let fields = [
            ("username", &*user.name),
            ("password", PASSWORD),
            ("gauthotp", code),
        ];
        let answer = Browser::new()
            .post(&world.node().router, "/cas/v1/users", &fields)
            .await;
        assert_eq!(answer.status, status);
        assert_eq!(answer.body.contains("own@example.edu"), status == 200);
        assert!(!answer.body.contains("castor:"), "{}", answer.body);
    }
}

#[tokio::test]
async fn a_device_cannot_store_long_scopes() {
    let world = World::start().await;
    let scopes = "email ".repeat(200);
    let answer = world
        .post_as(
            Service::Open.name(),
            "/cas/oidc/deviceAuthorization",
            &[("scope", &scopes)],
        )
        .await;
    assert_eq!(member(&answer, "error").as_deref(), Some("invalid_scope"));
}

#[tokio::test]
async fn the_access_token_of_a_refresh_has_the_attributes_of_today() {
    let world = World::start().await;
    let mut user = world
        .log_in("user", Login::Password, &Entry::operator())
        .await;
    let held = world.hold(&mut user, Output::Refresh, Service::Open).await;
    world.slapd.set_mail(&user.name, "new@example.edu");
    let fields = [
        ("grant_type", "refresh_token"),
        ("refresh_token", held.credential.as_deref().unwrap()),
    ];
    let tokens = world
        .post_as(Service::Open.name(), "/cas/oidc/token", &fields)
        .await;
    let bearer = format!("Bearer {}", member(&tokens, "access_token").unwrap());
    let userinfo = Browser::new()
        .with("authorization", &bearer)
        .get(&world.node().router, "/cas/oidc/profile")
        .await;
    assert_eq!(
        member(&userinfo, "email").as_deref(),
        Some("new@example.edu")
    );
}
