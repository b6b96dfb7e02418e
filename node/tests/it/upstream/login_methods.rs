//! Tests the choice of login methods, and how service definitions restrict it.

use serde_json::{Value, json};

use super::fixture::*;
use crate::util::{Browser, ClusterOptions};

const PASSWORD_FIELD: &str = "name=\"password\"";

fn policy(members: Value) -> Value {
    json!({ "accessStrategy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
        "delegatedAuthenticationPolicy": members,
    } })
}

async fn start_fixture() -> UpstreamFixture {
    let services = vec![
        cas_definition(
            41,
            "only-b",
            policy(json!({ "allowedProviders": ["b"], "exclusive": true })),
        ),
        cas_definition(42, "either", policy(json!({ "exclusive": true }))),
        cas_definition(43, "local", policy(json!({ "allowedProviders": [""] }))),
    ];
    let options = ClusterOptions {
        services,
        ..ClusterOptions::default()
    };
    let titled =
        format!(r#"{EXTERNAL_USERS}, title = {{ en = "Other <School>", de = "Andere Schule" }}"#);
    UpstreamFixture::start(
        1,
        &[oidc_idp("a", LOCAL_ACCOUNTS), oidc_idp("b", &titled)],
        options,
    )
    .await
}

#[tokio::test]
async fn login_page_offers_methods_allowed_by_service() {
    let fixture = start_fixture().await;
    for (login, expected) in [
        ("app", [true; 3]),
        ("either", [false, true, true]),
        ("local", [true, false, false]),
    ] {
        let page = Browser::new()
            .get(fixture.router(0), &login_for(login))
            .await
            .body;
        let actual = [
            PASSWORD_FIELD,
            "Continue with a",
            "Continue with Other &lt;School&gt;",
        ]
        .map(|part| page.contains(part));
        assert_eq!(actual, expected, "{login}: {page}");
    }
    let redirect = Browser::new()
        .get(fixture.router(0), &login_for("only-b"))
        .await;
    assert!(redirect.header("location").contains("/b/authorize"));
    let not_allowed = fixture
        .redirect_to_idp(&mut Browser::new(), "a", &login_for("only-b"))
        .await;
    assert!(
        not_allowed.body.contains("Other &lt;School") && !not_allowed.body.contains(PASSWORD_FIELD)
    );
}

#[tokio::test]
async fn last_used_method_is_listed_first_and_locale_is_kept() {
    let fixture = start_fixture().await;
    let mut browser = Browser::new();
    let page = fixture
        .log_in(&mut browser, ("b", "/cas/login?locale=de"), json!({}))
        .await;
    assert!(page.body.contains("<html lang=\"de\""));
    browser.cookies.remove("TGC");
    let page = browser
        .get(fixture.router(0), "/cas/login?locale=de")
        .await
        .body;
    let positions = ["Weiter mit Andere Schule", "Weiter mit a", PASSWORD_FIELD]
        .map(|part| page.find(part).unwrap());
    assert!(positions.is_sorted(), "{page}");
}

#[tokio::test]
async fn session_applies_only_where_its_method_is_allowed() {
    let fixture = start_fixture().await;
    let (mut by_a, mut by_password) = (Browser::new(), Browser::new());
    fixture
        .log_in(
            &mut by_a,
            ("a", LOGIN),
            json!({ "upn": "casuser@example.edu" }),
        )
        .await;
    by_password.log_in(fixture.router(0), LOGIN).await;
    for browser in [&mut by_a, &mut by_password] {
        let response = browser.get(fixture.router(0), &login_for("only-b")).await;
        assert!(
            response.header("location").contains("/b/authorize"),
            "{response:?}"
        );
    }
    assert!(
        by_a.get(fixture.router(0), &login_for("local"))
            .await
            .body
            .contains(PASSWORD_FIELD)
    );

    let execution = Browser::new()
        .get(fixture.router(0), LOGIN)
        .await
        .execution();
    let fields = [
        ("username", "casuser"),
        ("password", "Mellon"),
        ("execution", &execution),
    ];
    let posted = Browser::new()
        .post(fixture.router(0), &login_for("only-b"), &fields)
        .await;
    assert_refused(&posted, "Continue with Other");

    // Such a ticket can exist if the definition changed after it was issued, or if an API client
    // requested it.
    let tickets = &fixture.cluster.nodes[0].tickets;
    let id = fixture.cluster.nodes[0]
        .handle
        .store()
        .sessions_of("casuser")[0];
    let id = fixture.cluster.nodes[0]
        .handle
        .store()
        .find(&id)
        .unwrap()
        .body
        .id;
    let castor_cluster::tickets::SessionLookup::Live(session) = tickets.find_session(&id).await
    else {
        panic!("no session");
    };
    let service = castor_proto::ticket::St {
        service: "https://only-b.example.edu/".to_owned(),
        registered_service: 41,
        from_new_login: false,
    };
    let ticket = tickets
        .issue_service_ticket(&session, service, None)
        .await
        .unwrap();
    let path = format!(
        "/cas/validate?service=https://only-b.example.edu/&ticket={}",
        ticket.as_str()
    );
    assert!(
        Browser::new()
            .get(fixture.router(0), &path)
            .await
            .body
            .starts_with("no")
    );
}

#[tokio::test]
async fn unknown_service_or_idp_gets_no_redirect() {
    let fixture = start_fixture().await;
    for (name, login) in [("a", login_for("unknown")), ("nobody", LOGIN.to_owned())] {
        let response = fixture
            .redirect_to_idp(&mut Browser::new(), name, &login)
            .await;
        assert_eq!(
            (response.status.as_u16(), response.header("location")),
            (403, "")
        );
    }
    let password_login = Browser::new()
        .log_in(fixture.router(0), &format!("{LOGIN}&client_name=nobody"))
        .await;
    assert!(password_login.ticket().is_some());
}

#[tokio::test]
async fn hidden_password_form_is_reachable_by_parameter() {
    let options = ClusterOptions {
        settings: vec![("authn.show_password", "false")],
        ..ClusterOptions::default()
    };
    let fixture = UpstreamFixture::start(1, &[oidc_idp("a", EXTERNAL_USERS)], options).await;
    assert!(
        Browser::new()
            .get(fixture.router(0), LOGIN)
            .await
            .status
            .is_redirection()
    );
    let choice = Browser::new()
        .get(fixture.router(0), &format!("{LOGIN}&choose=true"))
        .await;
    assert!(choice.body.contains("Continue with a") && !choice.body.contains(PASSWORD_FIELD));
    let response = Browser::new()
        .log_in(fixture.router(0), &format!("{LOGIN}&choose=password"))
        .await;
    assert_eq!(fixture.validated_user(&response).await, "casuser");
}

#[tokio::test]
async fn old_template_works_and_reports_missing_include() {
    let folder = tempfile::tempdir().unwrap();
    let old = r#"<form method="post">{{ flow_fields }}<input name="username"><input name="password"></form>"#;
    std::fs::write(folder.path().join("login.html"), old).unwrap();
    let options = ClusterOptions {
        settings: vec![(
            "web.template_folder",
            folder.path().to_str().unwrap().to_owned().leak(),
        )],
        ..ClusterOptions::default()
    };
    let fixture = UpstreamFixture::start(1, &[oidc_idp("a", EXTERNAL_USERS)], options).await;
    assert!(
        Browser::new()
            .log_in(fixture.router(0), LOGIN)
            .await
            .ticket()
            .is_some()
    );
    let missing = fixture.cluster.nodes[0]
        .sso
        .web
        .renderer()
        .upstream_template_warnings();
    assert!(
        matches!(missing.as_slice(), [warning] if warning.contains("ways.html")),
        "{missing:?}"
    );
}
