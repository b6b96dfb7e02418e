//! Tests the console pages for cluster settings, refusals and events.

use axum::Router;

use super::{ADMIN, VIEWER, browser, follow, open_as, start_cluster};
use crate::util::{Browser, TestResponse};

const SETTINGS_PATH: &str = "/cas/console/settings";

fn hidden_value(page: &TestResponse, name: &str) -> String {
    let (_, rest) = (page.body)
        .split_once(&format!("name=\"{name}\" value=\""))
        .unwrap_or_else(|| panic!("{name}: {}", page.body));
    rest.split('"').next().unwrap().to_owned()
}

async fn submit_form(
    browser: &mut Browser,
    router: &Router,
    (page, path): (&TestResponse, &str),
    fields: &[(&str, &str)],
) -> TestResponse {
    let (token, version) = (hidden_value(page, "token"), hidden_value(page, "seen"));
    let hidden_fields = [("token", token.as_str()), ("seen", version.as_str())];
    let all: Vec<(&str, &str)> = hidden_fields
        .into_iter()
        .chain(fields.iter().copied())
        .collect();
    let response = browser.post(router, path, &all).await;
    follow(browser, &[router], response).await
}

#[tokio::test]
async fn setting_is_set_and_unset_with_history() {
    let cluster = start_cluster(1, &[]).await;
    let node = &cluster.nodes[0];
    let mut admin = browser();
    let key = "tickets.tgt.idle";
    let path = format!("{SETTINGS_PATH}/{key}");
    let page = open_as(&mut admin, &[&node.router], &path, ADMIN).await;
    let save = format!("{SETTINGS_PATH}/save");
    let invalid = [("key", key), ("value", "soon"), ("do", "set")];
    let refused = submit_form(&mut admin, &node.router, (&page, &save), &invalid).await;
    assert_eq!(refused.status, 400);
    assert!(
        refused.body.contains("expected a duration"),
        "{}",
        refused.body
    );
    let valid = [("key", key), ("value", "47m"), ("do", "set")];
    let saved = submit_form(&mut admin, &node.router, (&page, &save), &valid).await;
    assert!(
        saved.body.contains("tickets.tgt.idle is saved"),
        "{}",
        saved.body
    );
    let idle = || node.sso.config.load().tickets.tgt.idle.0.as_secs() / 60;
    assert_eq!(idle(), 47);
    // A form that was loaded before the setting was stored cannot overwrite it.
    let stale = [("key", key), ("value", "48m"), ("do", "set")];
    let stale = submit_form(&mut admin, &node.router, (&page, &save), &stale).await;
    assert!(stale.body.contains("It is now: 47m"), "{}", stale.body);
    let unset = [("key", key), ("do", "unset")];
    let unset = submit_form(&mut admin, &node.router, (&saved, &save), &unset).await;
    assert!(
        unset.body.contains(">47m<") && idle() != 47,
        "{}",
        unset.body
    );
    let events = cluster.audit_events(0);
    let changes = events
        .iter()
        .filter(|event| event["action"] == "SETTING_CHANGED");
    assert!(changes.filter(|event| event["who"] == "casuser").count() == 2);
    let mut viewer = browser();
    let page = open_as(&mut viewer, &[&node.router], &path, VIEWER).await;
    assert!(page.body.contains("47m") && !page.body.contains(&save));
}

#[tokio::test]
async fn notice_is_shown_on_login_page_during_its_period() {
    let cluster = start_cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let path = format!("{SETTINGS_PATH}/notice");
    let mut page = open_as(&mut admin, &[router], &path, ADMIN).await;
    let texts = [
        ("english", "Closed\r\ntonight <b>"),
        ("german", "Heute zu"),
        ("zone", "+01:00"),
    ];
    for (from, until, is_shown) in [
        ("2001-01-01T10:00", "2001-01-02T10:00", false),
        ("2002-01-01T10:00", "2002-01-02T10:00", false),
        ("2000-01-01T10:00", "2000-01-02T10:00", false),
        ("2000-01-01T10:00", "", true),
    ] {
        let times = [("from", from), ("until", until), ("do", "set")];
        let fields = [&texts[..], &times[..]].concat();
        page = submit_form(&mut admin, router, (&page, &path), &fields).await;
        assert!(page.body.contains("The notice is saved."), "{}", page.body);
        assert!(page.body.contains(&format!("value=\"{from}\"")));
        assert!(page.body.contains("value=\"+01:00\" selected"));
        let login = Browser::new().get(router, "/cas/login").await;
        assert_eq!(login.body.contains("tonight &lt;b&gt;"), is_shown, "{from}");
    }
    let fields = [
        ("english", "x"),
        ("from", "2003-01-01T10:00"),
        ("until", "2002-01-01T10:00"),
        ("zone", "+00:00"),
    ];
    let refused = submit_form(&mut admin, router, (&page, &path), &fields).await;
    assert!(
        refused.status == 400 && refused.body.contains("must be later"),
        "{}",
        refused.body
    );
    page = submit_form(&mut admin, router, (&page, &path), &[("do", "remove")]).await;
    assert!(page.body.contains("The notice is removed."));
    let login = Browser::new().get(router, "/cas/login").await;
    assert!(!login.body.contains("tonight"));
}

#[tokio::test]
async fn refusals_are_localized_and_name_unresponsive_nodes() {
    let cluster = start_cluster(3, &[]).await;
    cluster.isolate(0);
    let router = &cluster.nodes[0].router;
    let unknown_service = "/cas/login?service=https://nowhere.example/";
    let refused = Browser::new().get(router, unknown_service).await;
    let (_, reference) = refused.body.split_once("<code dir=\"ltr\">").unwrap();
    let reference = reference.split('<').next().unwrap();
    cluster.audit_events(0);
    for (language, message) in [
        ("en", "No service definition matches"),
        ("de", "Keine Definition passt"),
    ] {
        let mut browser = browser().with_header("accept-language", language);
        let path = format!("/cas/console/refusals?reference={reference}");
        let page = open_as(&mut browser, &[router], &path, VIEWER).await;
        assert!(
            page.body.contains(message) && page.body.contains("n2, n3"),
            "{}",
            page.body
        );
        assert!(page.body.contains("https://nowhere.example/"));
        let empty = browser
            .get(router, "/cas/console/refusals?user=nobody&since=900")
            .await;
        assert!(!empty.body.contains(message));
        let events = browser.get(router, "/cas/console/events").await;
        assert!(
            events.status == 200 && events.body.contains("n2, n3"),
            "{}",
            events.body
        );
    }
}

#[tokio::test]
async fn every_refusal_reason_has_german_text() {
    let german = include_str!("../../../operators/templates/console/refusals.de.toml");
    for reason in castor_audit::RefusalReason::ALL {
        let key = format!("\nreason_{} = ", reason.name());
        assert!(german.contains(&key), "{key}");
    }
}

#[tokio::test]
async fn setting_page_formats_value_and_help_by_type() {
    let cluster = start_cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let key = "web.notice.text.en";
    let page = open_as(
        &mut admin,
        &[router],
        &format!("{SETTINGS_PATH}/{key}"),
        ADMIN,
    )
    .await;
    let text = [("key", key), ("value", "Closed\r\ntonight"), ("do", "set")];
    let save = format!("{SETTINGS_PATH}/save");
    let saved = submit_form(&mut admin, router, (&page, &save), &text).await;
    let list = admin.get(router, SETTINGS_PATH).await;
    for page in [&saved, &list] {
        assert!(page.body.contains("Closed\ntonight"), "{}", page.body);
        assert!(!page.body.contains("\\u{a}"), "{}", page.body);
    }
    let hint = "Write a list";
    assert!(!saved.body.contains(hint));
    let networks = format!("{SETTINGS_PATH}/outbound.private_networks");
    assert!(admin.get(router, &networks).await.body.contains(hint));
    let slo_path = format!("{SETTINGS_PATH}/logout.tell_applications");
    for path in [SETTINGS_PATH, &slo_path] {
        let page = admin.get(router, path).await;
        assert!(page.body.contains("single logout") && !page.body.contains("docs/"));
    }
}

#[tokio::test]
async fn changed_settings_come_first_and_search_narrows_the_list() {
    let cluster = start_cluster(1, &[("tickets.tgt.idle", "47m")]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let page = open_as(&mut admin, &[router], SETTINGS_PATH, ADMIN).await;
    let (changed, all) = page.body.split_once("id=\"keys\"").unwrap();
    assert!(changed.contains(">47m<"), "{changed}");
    assert!(!changed.contains("web.dark_logo") && all.contains("web.dark_logo"));
    let search = format!("{SETTINGS_PATH}?search=Idle+TICKETS");
    let found = admin.get(router, &search).await.body;
    assert!(found.contains("tickets.remember_me.idle") && !found.contains("web.dark_logo"));
}
