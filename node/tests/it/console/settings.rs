//! Settings of the cluster, refusals and events.

use axum::Router;

use super::{ADMIN, VIEWER, browser, cluster, follow, open_as};
use crate::util::{Answer, Browser};

const PLACE: &str = "/cas/console/settings";

fn hidden(page: &Answer, name: &str) -> String {
    let (_, rest) = (page.body)
        .split_once(&format!("name=\"{name}\" value=\""))
        .unwrap_or_else(|| panic!("{name}: {}", page.body));
    rest.split('"').next().unwrap().to_owned()
}

async fn send(
    browser: &mut Browser,
    router: &Router,
    (page, place): (&Answer, &str),
    fields: &[(&str, &str)],
) -> Answer {
    let (token, seen) = (hidden(page, "token"), hidden(page, "seen"));
    let own = [("token", token.as_str()), ("seen", seen.as_str())];
    let all: Vec<(&str, &str)> = own.into_iter().chain(fields.iter().copied()).collect();
    let answer = browser.post(router, place, &all).await;
    follow(browser, &[router], answer).await
}

#[tokio::test]
async fn a_setting_is_changed_and_removed_by_form_with_its_history() {
    let cluster = cluster(1, &[]).await;
    let node = &cluster.nodes[0];
    let mut admin = browser();
    let key = "tickets.tgt.idle";
    let path = format!("{PLACE}/{key}");
    let page = open_as(&mut admin, &[&node.router], &path, ADMIN).await;
    let save = format!("{PLACE}/save");
    let wrong = [("key", key), ("value", "soon"), ("do", "set")];
    let refused = send(&mut admin, &node.router, (&page, &save), &wrong).await;
    assert_eq!(refused.status, 400);
    assert!(
        refused.body.contains("expected a duration"),
        "{}",
        refused.body
    );
    let right = [("key", key), ("value", "47m"), ("do", "set")];
    let saved = send(&mut admin, &node.router, (&page, &save), &right).await;
    assert!(
        saved.body.contains("tickets.tgt.idle is saved"),
        "{}",
        saved.body
    );
    let idle = || node.sso.config.load().tickets.tgt.idle.0.as_secs() / 60;
    assert_eq!(idle(), 47);
    // Somebody who saw no setting does not replace one.
    let late = [("key", key), ("value", "48m"), ("do", "set")];
    let late = send(&mut admin, &node.router, (&page, &save), &late).await;
    assert!(late.body.contains("It is now: 47m"), "{}", late.body);
    let unset = [("key", key), ("do", "unset")];
    let unset = send(&mut admin, &node.router, (&saved, &save), &unset).await;
    assert!(
        unset.body.contains(">47m<") && idle() != 47,
        "{}",
        unset.body
    );
    let record = cluster.audit(0);
    let changes = record
        .iter()
        .filter(|one| one["action"] == "SETTING_CHANGED");
    assert!(changes.filter(|one| one["who"] == "casuser").count() == 2);
    let mut viewer = browser();
    let page = open_as(&mut viewer, &[&node.router], &path, VIEWER).await;
    assert!(page.body.contains("47m") && !page.body.contains(&save));
}

#[tokio::test]
async fn a_notice_appears_on_the_sign_in_page_and_can_be_moved() {
    let cluster = cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let place = format!("{PLACE}/notice");
    let mut page = open_as(&mut admin, &[router], &place, ADMIN).await;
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
        page = send(&mut admin, router, (&page, &place), &fields).await;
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
    let refused = send(&mut admin, router, (&page, &place), &fields).await;
    assert!(
        refused.status == 400 && refused.body.contains("must be later"),
        "{}",
        refused.body
    );
    page = send(&mut admin, router, (&page, &place), &[("do", "remove")]).await;
    assert!(page.body.contains("The notice is removed."));
    let login = Browser::new().get(router, "/cas/login").await;
    assert!(!login.body.contains("tonight"));
}

#[tokio::test]
async fn refusals_are_explained_in_both_languages_and_silent_nodes_are_named() {
    let cluster = cluster(3, &[]).await;
    let router = &cluster.nodes[0].router;
    let nowhere = "/cas/login?service=https://nowhere.example/";
    let refused = Browser::new().get(router, nowhere).await;
    let (_, reference) = refused.body.split_once("<code dir=\"ltr\">").unwrap();
    let reference = reference.split('<').next().unwrap();
    cluster.audit(0);
    for (language, says) in [
        ("en", "No service definition matches"),
        ("de", "Keine Definition passt"),
    ] {
        let mut browser = browser().with("accept-language", language);
        let path = format!("/cas/console/refusals?reference={reference}");
        let page = open_as(&mut browser, &[router], &path, VIEWER).await;
        assert!(
            page.body.contains(says) && page.body.contains("n2, n3"),
            "{}",
            page.body
        );
        assert!(page.body.contains("https://nowhere.example/"));
        let none = browser
            .get(router, "/cas/console/refusals?user=nobody&since=900")
            .await;
        assert!(!none.body.contains(says));
        let events = browser.get(router, "/cas/console/events").await;
        assert!(
            events.status == 200 && events.body.contains("<path d=\"M"),
            "{}",
            events.body
        );
    }
}

#[tokio::test]
async fn every_reason_has_a_german_sentence() {
    let german = include_str!("../../../operators/templates/console/refusals.de.toml");
    for reason in castor_ops::audit::Reason::ALL {
        let key = format!("\nreason_{} = ", reason.name());
        assert!(german.contains(&key), "{key}");
    }
}

#[tokio::test]
async fn a_setting_is_shown_and_explained_as_what_it_is() {
    let cluster = cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let key = "web.notice.text.en";
    let page = open_as(&mut admin, &[router], &format!("{PLACE}/{key}"), ADMIN).await;
    let text = [("key", key), ("value", "Closed\r\ntonight"), ("do", "set")];
    let save = format!("{PLACE}/save");
    let saved = send(&mut admin, router, (&page, &save), &text).await;
    let list = admin.get(router, PLACE).await;
    for page in [&saved, &list] {
        assert!(page.body.contains("Closed\ntonight"), "{}", page.body);
        assert!(!page.body.contains("\\u{a}"), "{}", page.body);
    }
    let hint = "Write a list";
    assert!(!saved.body.contains(hint));
    let networks = format!("{PLACE}/outbound.private_networks");
    assert!(admin.get(router, &networks).await.body.contains(hint));
    let told = format!("{PLACE}/logout.tell_applications");
    for path in [PLACE, &told] {
        let page = admin.get(router, path).await;
        assert!(page.body.contains("single logout") && !page.body.contains("docs/"));
    }
}
