//! The choice of ways, and what definitions allow.

use serde_json::{Value, json};

use super::stage::*;
use crate::util::{Browser, Options};

const PASSWORD: &str = "name=\"password\"";

fn policy(members: Value) -> Value {
    json!({ "accessStrategy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
        "delegatedAuthenticationPolicy": members,
    } })
}

async fn stage() -> Stage {
    let services = vec![
        definition(
            41,
            "only-b",
            policy(json!({ "allowedProviders": ["b"], "exclusive": true })),
        ),
        definition(42, "either", policy(json!({ "exclusive": true }))),
        definition(43, "local", policy(json!({ "allowedProviders": [""] }))),
    ];
    let options = Options {
        services,
        ..Options::default()
    };
    let titled =
        format!(r#"{STRANGERS}, title = {{ en = "Other <School>", de = "Andere Schule" }}"#);
    Stage::start(1, &[oidc("a", ACCOUNTS), oidc("b", &titled)], options).await
}

#[tokio::test]
async fn the_page_has_the_ways_that_the_application_allows() {
    let stage = stage().await;
    for (login, ways) in [
        ("app", [true; 3]),
        ("either", [false, true, true]),
        ("local", [true, false, false]),
    ] {
        let page = Browser::new()
            .get(stage.node(0), &login_for(login))
            .await
            .body;
        let found = [
            PASSWORD,
            "Continue with a",
            "Continue with Other &lt;School&gt;",
        ]
        .map(|part| page.contains(part));
        assert_eq!(found, ways, "{login}: {page}");
    }
    let at_once = Browser::new()
        .get(stage.node(0), &login_for("only-b"))
        .await;
    assert!(at_once.header("location").contains("/b/authorize"));
    let not_allowed = stage
        .leave(&mut Browser::new(), "a", &login_for("only-b"))
        .await;
    assert!(not_allowed.body.contains("Other &lt;School") && !not_allowed.body.contains(PASSWORD));
}

#[tokio::test]
async fn the_last_way_comes_first_and_the_language_stays() {
    let stage = stage().await;
    let mut browser = Browser::new();
    let page = stage
        .sign_in(&mut browser, ("b", "/cas/login?locale=de"), json!({}))
        .await;
    assert!(page.body.contains("lang=\"de\""));
    browser.cookies.remove("TGC");
    let page = browser
        .get(stage.node(0), "/cas/login?locale=de")
        .await
        .body;
    let places =
        ["Weiter mit Andere Schule", "Weiter mit a", PASSWORD].map(|part| page.find(part).unwrap());
    assert!(places.is_sorted(), "{page}");
}

#[tokio::test]
async fn a_session_counts_only_where_its_way_is_allowed() {
    let stage = stage().await;
    let (mut by_a, mut by_password) = (Browser::new(), Browser::new());
    stage
        .sign_in(
            &mut by_a,
            ("a", LOGIN),
            json!({ "upn": "casuser@example.edu" }),
        )
        .await;
    by_password.sign_in(stage.node(0), LOGIN).await;
    for browser in [&mut by_a, &mut by_password] {
        let answer = browser.get(stage.node(0), &login_for("only-b")).await;
        assert!(
            answer.header("location").contains("/b/authorize"),
            "{answer:?}"
        );
    }
    assert!(
        by_a.get(stage.node(0), &login_for("local"))
            .await
            .body
            .contains(PASSWORD)
    );

    let execution = Browser::new().get(stage.node(0), LOGIN).await.execution();
    let fields = [
        ("username", "casuser"),
        ("password", "Mellon"),
        ("execution", &execution),
    ];
    let posted = Browser::new()
        .post(stage.node(0), &login_for("only-b"), &fields)
        .await;
    assert_refused(&posted, "Continue with Other");

    // The definition has changed since the ticket was issued, or a program has asked for it.
    let tickets = &stage.cluster.nodes[0].tickets;
    let id = stage.cluster.nodes[0].handle.store().sessions_of("casuser")[0];
    let id = stage.cluster.nodes[0]
        .handle
        .store()
        .find(&id)
        .unwrap()
        .body
        .id;
    let castor_cluster::tickets::Found::Live(session) = tickets.session(&id).await else {
        panic!("no session");
    };
    let service = castor_proto::ticket::St {
        service: "https://only-b.example.edu/".to_owned(),
        registered_service: 41,
        from_new_login: false,
    };
    let ticket = tickets
        .service_ticket(&session, service, None)
        .await
        .unwrap();
    let path = format!(
        "/cas/validate?service=https://only-b.example.edu/&ticket={}",
        ticket.as_str()
    );
    assert!(
        Browser::new()
            .get(stage.node(0), &path)
            .await
            .body
            .starts_with("no")
    );
}

#[tokio::test]
async fn no_link_leads_to_an_unknown_application_or_provider() {
    let stage = stage().await;
    for (name, login) in [("a", login_for("unknown")), ("nobody", LOGIN.to_owned())] {
        let answer = stage.leave(&mut Browser::new(), name, &login).await;
        assert_eq!(
            (answer.status.as_u16(), answer.header("location")),
            (403, "")
        );
    }
    assert!(
        stage
            .asked("/a/.well-known/openid-configuration")
            .is_empty()
    );
    let as_before = Browser::new()
        .sign_in(stage.node(0), &format!("{LOGIN}&client_name=nobody"))
        .await;
    assert!(as_before.ticket().is_some());
}

#[tokio::test]
async fn operators_find_the_password_form_where_people_are_sent_on() {
    let options = Options {
        set: vec![("authn.show_password", "false")],
        ..Options::default()
    };
    let stage = Stage::start(1, &[oidc("a", STRANGERS)], options).await;
    assert!(
        Browser::new()
            .get(stage.node(0), LOGIN)
            .await
            .status
            .is_redirection()
    );
    let choice = Browser::new()
        .get(stage.node(0), &format!("{LOGIN}&choose=true"))
        .await;
    assert!(choice.body.contains("Continue with a") && !choice.body.contains(PASSWORD));
    let back = Browser::new()
        .sign_in(stage.node(0), &format!("{LOGIN}&choose=password"))
        .await;
    assert_eq!(stage.user(&back).await, "casuser");
}

#[tokio::test]
async fn an_older_template_goes_on_working_and_is_told_what_it_lacks() {
    let folder = tempfile::tempdir().unwrap();
    let old = r#"<form method="post">{{ flow_fields }}<input name="username"><input name="password"></form>"#;
    std::fs::write(folder.path().join("login.html"), old).unwrap();
    let options = Options {
        set: vec![(
            "web.template_folder",
            folder.path().to_str().unwrap().to_owned().leak(),
        )],
        ..Options::default()
    };
    let stage = Stage::start(1, &[oidc("a", STRANGERS)], options).await;
    assert!(
        Browser::new()
            .sign_in(stage.node(0), LOGIN)
            .await
            .ticket()
            .is_some()
    );
    let lacks = stage.cluster.nodes[0].sso.web.look().lacks_for_upstreams();
    assert!(
        matches!(lacks.as_slice(), [one] if one.contains("ways.html")),
        "{lacks:?}"
    );
}
