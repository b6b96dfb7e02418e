//! Tests the parts of the gate's rules that do not depend on the login method.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use castor_cluster::documents::GENERATIONS;
use castor_config::types::ConfigDuration;
use castor_sso::factors::bypass_code::BYPASS_CODE_LIFETIME_MS;
use serde_json::{Value, json};

use super::fixture::{GateFixture, TestService, merge};
use super::logins::DirectoryEntry;
use super::outputs::{AccessOutcome, SCOPES, authorize_path, json_field};
use super::table::{Login, Output};
use crate::util::cluster::wait_until;
use crate::util::slapd::PASSWORD;
use crate::util::{Browser, ClusterOptions, TestNode};

fn with_access_strategy(service: TestService, rules: Value) -> Value {
    let class =
        json!({ "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy" });
    merge(
        service.client(),
        json!({ "accessStrategy": merge(class, rules) }),
    )
}

#[tokio::test]
async fn oversized_group_list_still_triggers_mfa() {
    let fixture = GateFixture::start().await;
    for (name, groups, is_granted) in [("clerk", ["finance"], false), ("other", ["staff"], true)] {
        let mut user = fixture
            .log_in(
                name,
                Login::Password,
                &DirectoryEntry::in_groups(&groups).with_520_groups(),
            )
            .await;
        for output in [Output::Cas, Output::Proxy, Output::Saml2, Output::Code] {
            let outcome = fixture
                .try_output(&mut user, output, TestService::Finance)
                .await;
            assert_eq!(outcome.is_granted(), is_granted, "{name} {output:?}");
        }
    }
}

#[tokio::test]
async fn rule_added_after_login_treats_oversized_attribute_as_unknown() {
    let fixture = GateFixture::start().await;
    let mut user = fixture
        .log_in(
            "user",
            Login::Password,
            &DirectoryEntry::operator().with_520_groups(),
        )
        .await;
    fixture
        .save_service(&with_access_strategy(
            TestService::Open,
            json!({ "rejectedAttributes": { "memberOf": ["^alumni$"] } }),
        ))
        .await;
    assert_eq!(
        fixture
            .try_output(&mut user, Output::Code, TestService::Open)
            .await,
        AccessOutcome::Denied
    );
    assert!(fixture.count_events("the attribute memberOf is unknown") > 0);
    fixture.reauthenticate(&mut user).await;
    assert!(
        fixture
            .try_output(&mut user, Output::Code, TestService::Open)
            .await
            .is_granted()
    );
}

#[tokio::test]
async fn distributed_groups_claim_does_not_pass_deny_rule() {
    let fixture = GateFixture::start().await;
    fixture
        .save_service(&with_access_strategy(
            TestService::Open,
            json!({ "rejectedAttributes": { "memberOf": ["^guests$"] } }),
        ))
        .await;
    let link = json!({ "_claim_names": { "teams": "src1" } });
    for (name, claims, is_granted) in [
        ("linked", link, false),
        ("listed", json!({ "teams": ["staff"] }), true),
    ] {
        let mut user = fixture
            .enroll(name, Login::Oidc, &DirectoryEntry::in_groups(&[]))
            .await;
        user.claims = claims;
        fixture.finish_login(&mut user).await;
        assert_eq!(
            fixture
                .try_output(&mut user, Output::Code, TestService::Open)
                .await
                .is_granted(),
            is_granted,
            "{name}"
        );
    }
    assert!(fixture.count_events("the IdP sent a link") > 0);
}

#[tokio::test]
async fn denied_offline_token_stays_denied_during_outage() {
    let mut fixture = GateFixture::start().await;
    let mut user = fixture
        .log_in("user", Login::Password, &DirectoryEntry::operator())
        .await;
    let grant = fixture
        .prepare_output(&mut user, Output::Offline, TestService::Staff)
        .await;
    fixture.slapd.remove(&user.name);
    assert_eq!(
        fixture.redeem(&mut user, &grant).await,
        AccessOutcome::Denied
    );
    fixture.slapd.stop();
    assert!(!fixture.redeem(&mut user, &grant).await.is_granted());
}

#[tokio::test]
async fn offline_token_is_denied_after_name_is_reassigned() {
    let fixture = GateFixture::start().await;
    let mut user = fixture
        .log_in("user", Login::Password, &DirectoryEntry::operator())
        .await;
    let grant = fixture
        .prepare_output(&mut user, Output::Offline, TestService::Open)
        .await;
    assert!(fixture.redeem(&mut user, &grant).await.is_granted());
    fixture.slapd.remove(&user.name);
    fixture
        .slapd
        .add_with(&user.name, &DirectoryEntry::operator().to_ldif());
    assert_eq!(
        fixture.redeem(&mut user, &grant).await,
        AccessOutcome::Denied
    );
}

#[tokio::test]
async fn proxy_authentication_error_is_not_a_duo_outage() {
    for (status, is_granted) in [
        (StatusCode::PROXY_AUTHENTICATION_REQUIRED, false),
        (StatusCode::BAD_GATEWAY, true),
    ] {
        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url: &str = format!("http://{}", proxy.local_addr().unwrap()).leak();
        tokio::spawn(
            axum::serve(proxy, Router::new().fallback(move || async move { status })).into_future(),
        );
        let settings = vec![
            ("outbound.proxy", url),
            ("factors.duo.failure_mode", "open"),
        ];
        let fixture = GateFixture::start_with(ClusterOptions {
            settings,
            ..ClusterOptions::default()
        })
        .await;
        let mut user = fixture
            .log_in("user", Login::Password, &DirectoryEntry::operator())
            .await;
        assert_eq!(
            fixture
                .try_output(&mut user, Output::Cas, TestService::Mfa)
                .await
                .is_granted(),
            is_granted,
            "{status}"
        );
    }
}

#[tokio::test]
async fn offline_access_token_expires_with_bypass_code() {
    let fixture = GateFixture::start().await;
    fixture.configure(|config| {
        config.oidc.access_token_life =
            ConfigDuration(Duration::from_millis(3 * BYPASS_CODE_LIFETIME_MS))
    });
    let mut user = fixture
        .log_in("user", Login::BypassCode, &DirectoryEntry::operator())
        .await;
    let code = fixture
        .request_code(&mut user, TestService::Open, "openid offline_access")
        .await
        .unwrap();
    let tokens: Value =
        serde_json::from_str(&fixture.redeem_code(TestService::Open, &code).await.body).unwrap();
    assert_eq!(tokens["scope"], "openid offline_access");
    assert!(
        tokens["expires_in"].as_u64().unwrap() <= BYPASS_CODE_LIFETIME_MS / 1000,
        "{tokens}"
    );
}

#[tokio::test]
async fn edit_keeps_tokens_and_disabled_client_is_refused() {
    let fixture = GateFixture::start().await;
    let mut user = fixture
        .log_in("user", Login::Password, &DirectoryEntry::operator())
        .await;
    let grant = fixture
        .prepare_output(&mut user, Output::Offline, TestService::Open)
        .await;
    fixture
        .save_service(&merge(
            TestService::Open.client(),
            json!({ "name": "Renamed" }),
        ))
        .await;
    assert!(fixture.redeem(&mut user, &grant).await.is_granted());

    fixture
        .save_service(&with_access_strategy(
            TestService::Open,
            json!({ "enabled": false }),
        ))
        .await;
    for endpoint in [
        "oidcAccessToken",
        "introspect",
        "revoke",
        "deviceAuthorization",
    ] {
        let fields = [("grant_type", "client_credentials"), ("token", "AT-1")];
        let response = fixture
            .post_as(
                TestService::Open.name(),
                &format!("/cas/oidc/{endpoint}"),
                &fields,
            )
            .await;
        assert_eq!(
            json_field(&response, "error").as_deref(),
            Some("unauthorized_client"),
            "{endpoint}"
        );
    }
    let invalid_request = authorize_path(TestService::Open, SCOPES)
        .replace("response_type=code", "response_type=token");
    assert_eq!(
        fixture
            .browse(&mut user, &invalid_request)
            .await
            .1
            .header("location"),
        ""
    );

    // The revocation must be stored in a document to survive a restart.
    let has_revocation = |node: &TestNode| {
        let versions = node.documents.versions().read();
        versions
            .by_kind(GENERATIONS)
            .any(|version| version.content().unwrap().contains("\"300\""))
    };
    wait_until("all nodes have stored the revocation", || {
        fixture.nodes().iter().all(has_revocation)
    })
    .await;
}

#[tokio::test]
async fn refresh_extends_only_its_own_tokens_past_idle_timeout() {
    let fixture = GateFixture::start().await;
    let short_idle_policy = json!({ "ticketGrantingTicketExpirationPolicy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceTicketGrantingTicketExpirationPolicy", "timeToKillInSeconds": 5,
    }});
    fixture
        .save_service(&merge(TestService::Open.client(), short_idle_policy))
        .await;
    let mut user = fixture
        .enroll("user", Login::Password, &DirectoryEntry::operator())
        .await;
    let (path, _) = fixture
        .browse(&mut user, &authorize_path(TestService::Open, SCOPES))
        .await;
    crate::factors::submit_password(
        &mut user.browser,
        fixture.node(),
        &path,
        (&user.name, PASSWORD),
    )
    .await;
    let used = fixture
        .prepare_output(&mut user, Output::Refresh, TestService::Open)
        .await;
    let unused = fixture
        .prepare_output(&mut user, Output::Refresh, TestService::Staff)
        .await;
    let proxy = fixture
        .prepare_output(&mut user, Output::Proxy, TestService::Open)
        .await;
    assert!(unused.credential.is_some() && proxy.credential.is_some());
    for _ in 0..7 {
        fixture.wait_ms(1_000).await;
        assert!(fixture.redeem(&mut user, &used).await.is_granted());
    }
    assert_eq!(
        fixture.redeem(&mut user, &unused).await,
        AccessOutcome::Denied
    );
    assert_eq!(
        fixture.redeem(&mut user, &proxy).await,
        AccessOutcome::Denied
    );
    assert_eq!(
        fixture
            .try_output(&mut user, Output::Cas, TestService::Open)
            .await,
        AccessOutcome::Denied
    );
    assert!(fixture.redeem(&mut user, &used).await.is_granted());
}

#[tokio::test]
async fn rest_user_lookup_requires_code_if_enrolled() {
    let fixture = GateFixture::start().await;
    let mut user = fixture
        .enroll("user", Login::Totp, &DirectoryEntry::operator())
        .await;
    let code = user.phone.as_mut().unwrap().next_code();
    for (code, status) in [("", 401), (&*code, 200)] {
        let fields = [
            ("username", &*user.name),
            ("password", PASSWORD),
            ("gauthotp", code),
        ];
        let response = Browser::new()
            .post(&fixture.node().router, "/cas/v1/users", &fields)
            .await;
        assert_eq!(response.status, status);
        assert_eq!(response.body.contains("own@example.edu"), status == 200);
        assert!(!response.body.contains("castor:"), "{}", response.body);
    }
}

#[tokio::test]
async fn device_request_with_oversized_scope_is_rejected() {
    let fixture = GateFixture::start().await;
    let scopes = "email ".repeat(200);
    let response = fixture
        .post_as(
            TestService::Open.name(),
            "/cas/oidc/deviceAuthorization",
            &[("scope", &scopes)],
        )
        .await;
    assert_eq!(
        json_field(&response, "error").as_deref(),
        Some("invalid_scope")
    );
}

#[tokio::test]
async fn refreshed_access_token_has_current_attributes() {
    let fixture = GateFixture::start().await;
    let mut user = fixture
        .log_in("user", Login::Password, &DirectoryEntry::operator())
        .await;
    let grant = fixture
        .prepare_output(&mut user, Output::Refresh, TestService::Open)
        .await;
    fixture.slapd.set_mail(&user.name, "new@example.edu");
    let fields = [
        ("grant_type", "refresh_token"),
        ("refresh_token", grant.credential.as_deref().unwrap()),
    ];
    let tokens = fixture
        .post_as(TestService::Open.name(), "/cas/oidc/token", &fields)
        .await;
    let bearer = format!("Bearer {}", json_field(&tokens, "access_token").unwrap());
    let userinfo = Browser::new()
        .with_header("authorization", &bearer)
        .get(&fixture.node().router, "/cas/oidc/profile")
        .await;
    assert_eq!(
        json_field(&userinfo, "email").as_deref(),
        Some("new@example.edu")
    );
}
