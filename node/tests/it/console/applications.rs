//! Applications: found, added, changed, tried, deleted and restored.

use axum::Router;
use castor_web::form::encode;
use serde_json::{Value, json};

use super::{ADMIN, VIEWER, browser, cluster, follow, open_as};
use crate::util::operators::Who;
use crate::util::{Answer, Browser, Cluster};

const LIST: &str = "/cas/console/applications";

/// The value of a hidden field in the form that is sent to this place.
fn hidden(page: &Answer, place: &str, name: &str) -> String {
    let (_, form) = (page.body)
        .split_once(&format!("action=\"{LIST}/{place}\""))
        .unwrap_or_else(|| panic!("{place}: {}", page.body));
    let (_, rest) = form
        .split_once(&format!("name=\"{name}\" value=\""))
        .unwrap();
    rest.split('"').next().unwrap().to_owned()
}

/// Sends a form of this page, with its hidden fields and these.
async fn send(
    browser: &mut Browser,
    router: &Router,
    page: &Answer,
    place: &str,
    fields: &[(&str, &str)],
) -> Answer {
    let own = ["token", "id", "seen"].map(|name| (name, hidden(page, place, name)));
    let own = own.iter().map(|(name, value)| (*name, value.as_str()));
    let all: Vec<(&str, &str)> = own.chain(fields.iter().copied()).collect();
    let answer = browser.post(router, &format!("{LIST}/{place}"), &all).await;
    follow(browser, &[router], answer).await
}

const WIKI: [(&str, &str); 5] = [
    ("name", "Wiki"),
    ("address", "wiki.example.org"),
    ("release", "chosen"),
    ("attribute", "mail"),
    ("do", "save"),
];

async fn is_open(cluster: &Cluster, url: &str) -> bool {
    let path = format!("/cas/login?service={}", encode(url));
    let page = Browser::new().get(&cluster.nodes[0].router, &path).await;
    page.status == 200
}

/// A cluster with the wiki, an administrator, and the page of the wiki.
async fn with_wiki() -> (Cluster, Browser, Answer) {
    let cluster = cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let path = format!("{LIST}/new");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    assert_eq!(page.status, 200, "{}", page.body);
    let page = send(&mut admin, router, &page, "save", &WIKI).await;
    assert_eq!(page.status, 200, "{}", page.body);
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    (cluster, admin, page)
}

#[tokio::test]
async fn an_application_is_registered_by_name_and_address() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    assert!(is_open(&cluster, "https://wiki.example.org/start").await);
    assert!(!is_open(&cluster, "https://wiki.example.organic/").await);
    let id = hidden(&page, "save", "id");
    assert_eq!(id.len(), 13, "milliseconds since 1970: {id}");
    let found = admin.get(router, &format!("{LIST}?search=wiki.exa")).await;
    assert!(found.body.contains("1 application<") && found.body.contains(&id));
    let tried = format!("{LIST}?url=wiki.example.org/x&person=casuser");
    let tried = admin.get(router, &tried).await.body;
    assert!(tried.contains("casuser has access to Wiki."), "{tried}");
    assert!(tried.contains("casuser@example.edu") && !tried.contains("secret"));
    assert!(tried.contains("no rule applies to this user"), "{tried}");
    let record = cluster.audit(0);
    let saved = record
        .iter()
        .find(|one| one["action"] == "SAVE_SERVICE_SUCCESS");
    assert_eq!(saved.unwrap()["who"], "casuser");
}

#[tokio::test]
async fn a_draft_is_tried_and_mistakes_are_told_without_saving() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    let fields = [
        ("address", "https://docs.example.org"),
        ("people", "some"),
        ("people_attribute", "memberOf"),
        ("people_values", "R&D"),
        ("url", "https://docs.example.org/"),
        ("person", "professor"),
    ];
    let tried = send(&mut admin, router, &page, "save", &fields).await;
    assert!(
        tried.body.contains("professor is denied access to Wiki."),
        "{}",
        tried.body
    );
    assert!(tried.body.contains("value=\"https://docs.example.org\""));
    for (field, typed, says) in [
        ("name", "", "Enter a name."),
        ("address", "my wiki", "This is not a URL."),
        ("logout", "nowhere", "must be http or https"),
        ("text", "{ \"id\": 1", "line 1"),
    ] {
        let answer = send(
            &mut admin,
            router,
            &page,
            "save",
            &[(field, typed), ("do", "save")],
        )
        .await;
        assert_eq!(answer.status, 400, "{field}");
        assert!(answer.body.contains(says), "{field}: {}", answer.body);
    }
    assert!(is_open(&cluster, "https://wiki.example.org/").await);
    assert!(!is_open(&cluster, "https://docs.example.org/").await);
}

#[tokio::test]
async fn two_people_who_save_at_once_see_both_versions() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    let first = [("description", "Of the library"), ("do", "save")];
    let saved = send(&mut admin, router, &page, "save", &first).await;
    assert_eq!(saved.status, 200);
    let second = [("name", "Handbook <b>"), ("do", "save")];
    let conflict = send(&mut admin, router, &page, "save", &second).await;
    assert_eq!(conflict.status, 409);
    for part in [
        "casuser has changed this application meanwhile",
        "Of the library",
        "value=\"Handbook &lt;b&gt;\"",
    ] {
        assert!(conflict.body.contains(part), "{part}: {}", conflict.body);
    }
    let fields = [
        ("name", "Handbook"),
        ("description", "Of the library"),
        ("do", "save"),
    ];
    let saved = send(&mut admin, router, &conflict, "save", &fields).await;
    assert!(saved.body.contains("Handbook is saved"), "{}", saved.body);
    assert!(saved.body.contains("Of the library"));
}

#[tokio::test]
async fn a_deleted_application_comes_back_from_its_history() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    let wiki = "https://wiki.example.org/";
    let page = send(&mut admin, router, &page, "change", &[("do", "disable")]).await;
    assert!(!is_open(&cluster, wiki).await);
    let id = hidden(&page, "save", "id");
    let asked = admin
        .get(router, &format!("{LIST}/{id}/history?delete=true"))
        .await;
    assert!(asked.body.contains("Delete Wiki?") && is_listed(&mut admin, router, &id).await);
    send(&mut admin, router, &asked, "change", &[("do", "delete")]).await;
    let history = admin.get(router, &format!("{LIST}/{id}/history")).await;
    for part in ["Enabled", "false", "Deleted"] {
        assert!(history.body.contains(part), "{part}: {}", history.body);
    }
    let (_, oldest) = history
        .body
        .rsplit_once("name=\"version\" value=\"")
        .unwrap();
    let version = oldest.split('"').next().unwrap().to_owned();
    let restore = [("do", "restore"), ("version", &*version)];
    let page = send(&mut admin, router, &history, "change", &restore).await;
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    assert!(is_open(&cluster, wiki).await);
}

async fn is_listed(browser: &mut Browser, router: &Router, id: &str) -> bool {
    let page = browser.get(router, &format!("{LIST}?search={id}")).await;
    page.body.contains(&format!("{LIST}/{id}\""))
}

#[tokio::test]
async fn files_and_viewers_are_shown_everything_and_change_nothing() {
    let cluster = cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    for (person, may_add) in [(ADMIN, true), (VIEWER, false)] {
        let mut browser = browser();
        let list = open_as(&mut browser, &[router], LIST, person).await;
        assert!(
            list.body.contains("4 applications") && list.body.contains("disabled"),
            "{}",
            list.body
        );
        assert_eq!(list.body.contains(&format!("{LIST}/new")), may_add);
        let portal = browser.get(router, &format!("{LIST}/1")).await;
        assert!(portal.body.contains("service-0.json"), "{}", portal.body);
        assert!(!portal.body.contains("value=\"save\""));
    }
    let documents = cluster.nodes[0].documents.as_ref().unwrap();
    assert!(documents.versions().read().is_empty());
}

#[tokio::test]
async fn a_text_by_hand_is_stored_as_it_was_written() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    let id = hidden(&page, "save", "id");
    let text = format!(
        "{{ # The wiki\n\"@class\": \"org.apereo.cas.services.CasRegisteredService\", \"id\": {id}, \"name\": \"W\",\n\
         \"serviceId\": \"^https://wiki.*\", \"theme\": \"dark\"}}"
    );
    send(
        &mut admin,
        router,
        &page,
        "save",
        &[("text", &text), ("do", "save")],
    )
    .await;
    let stored = |cluster: &Cluster| {
        let documents = cluster.nodes[0].documents.as_ref().unwrap();
        let versions = documents.versions().read();
        versions
            .of_kind("service")
            .next()
            .unwrap()
            .content()
            .unwrap()
            .to_owned()
    };
    assert_eq!(stored(&cluster), text);
    let page = admin.get(router, &format!("{LIST}/{id}")).await;
    send(
        &mut admin,
        router,
        &page,
        "save",
        &[("name", "Wiki"), ("do", "save")],
    )
    .await;
    let now: Value = serde_json::from_str(&stored(&cluster)).unwrap();
    assert_eq!(
        (&now["theme"], &now["name"]),
        (&"dark".into(), &"Wiki".into())
    );
}

#[tokio::test]
async fn a_closed_application_is_called_closed_as_long_as_it_is() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    let closed = send(&mut admin, router, &page, "change", &[("do", "disable")]).await;
    assert!(closed.body.contains("Wiki is disabled"), "{}", closed.body);
    assert!(!closed.body.contains("Wiki is saved"));
    let id = hidden(&page, "save", "id");
    let later = admin.get(router, &format!("{LIST}/{id}")).await;
    assert!(
        later.body.contains("nobody can log in to it"),
        "{}",
        later.body
    );
    let open = send(&mut admin, router, &later, "change", &[("do", "enable")]).await;
    assert!(
        !open.body.contains("nobody can log in to it"),
        "{}",
        open.body
    );
}

#[tokio::test]
async fn before_a_deletion_the_page_says_who_else_covers_the_address() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    let id = hidden(&page, "save", "id");
    let path = format!("{LIST}/{id}/history?delete=true");
    let alone = admin.get(router, &path).await;
    let nobody = "nobody will be able to log in there";
    assert!(alone.body.contains(nobody), "{}", alone.body);
    let new = admin.get(router, &format!("{LIST}/new")).await;
    let wide = [
        ("name", "All hosts"),
        ("address", "^https://.*\\.example\\.org/.*"),
        ("order", "900"),
        ("do", "save"),
    ];
    let wide = send(&mut admin, router, &new, "save", &wide).await;
    assert_eq!(wide.status, 200, "{}", wide.body);
    let covered = admin.get(router, &path).await;
    assert!(!covered.body.contains(nobody), "{}", covered.body);
    assert!(covered.body.contains("All hosts also matches this URL"));
    send(&mut admin, router, &wide, "change", &[("do", "disable")]).await;
    let closed = admin.get(router, &path).await;
    assert!(
        closed.body.contains("All hosts also matches this URL, and"),
        "{}",
        closed.body
    );
}

#[tokio::test]
async fn the_form_speaks_of_its_own_fields() {
    let (cluster, mut admin, page) = with_wiki().await;
    let router = &cluster.nodes[0].router;
    assert!(page.body.contains("memberOf"), "{}", page.body);
    assert!(page.body.contains("Enter the complete value"));
    for (address, says) in [
        ("ftp://wiki.example.org", "This is not a URL."),
        (
            "^https://wiki(",
            "Service URL</span> <span lang=\"en\">unclosed group",
        ),
    ] {
        let fields = [("address", address), ("do", "save")];
        let answer = send(&mut admin, router, &page, "save", &fields).await;
        assert_eq!(answer.status, 400, "{address}");
        assert!(answer.body.contains(says), "{address}: {}", answer.body);
        assert!(!answer.body.contains("serviceId unclosed"));
    }
}

#[tokio::test]
async fn a_saml_application_is_registered_by_its_metadata() {
    let own = ("saml.entity_id", "https://sso.example.edu/cas/idp");
    let cluster = cluster(1, &[own]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let path = format!("{LIST}/new?kind=saml");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    assert!(page.body.contains("type=\"file\""), "{}", page.body);
    assert!(!page.body.contains("id=\"name\""), "one thing at a time");
    let entity_id = "https://wiki.example.org/sp?a=1";
    let metadata = |more: &str| {
        format!(
            "<EntityDescriptor xmlns='urn:oasis:names:tc:SAML:2.0:metadata' entityID='{entity_id}'{more}><SPSSODescriptor \
             protocolSupportEnumeration='urn:oasis:names:tc:SAML:2.0:protocol' WantAssertionsSigned='true'>\r\n\
             <AssertionConsumerService index='0' Binding='urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST' \
             Location='https://wiki.example.org/acs'/><AttributeConsumingService index='0'><ServiceName \
             xml:lang='en'>The wiki</ServiceName><RequestedAttribute Name='urn:oid:0.9.2342.19200300.100.1.3'/>\
             </AttributeConsumingService></SPSSODescriptor></EntityDescriptor>"
        )
    };
    for (typed, says) in [
        ("", "Choose the metadata"),
        ("<html>Sign in", "not valid SP metadata"),
    ] {
        for wish in ["read", "save"] {
            let fields = [("kind", "saml"), ("metadata", typed), ("do", wish)];
            let answer = send(&mut admin, router, &page, "save", &fields).await;
            assert_eq!(answer.status, 400, "{typed}");
            assert!(answer.body.contains(says), "{typed}: {}", answer.body);
        }
    }
    // Nobody renews a file that was given by hand.
    let good = metadata(" validUntil='2020-01-01T00:00:00Z'");
    let fields = [("kind", "saml"), ("metadata", &*good), ("do", "read")];
    let page = send(&mut admin, router, &page, "save", &fields).await;
    assert_eq!(page.status, 200, "{}", page.body);
    for part in [
        "value=\"The wiki\"",
        "value=\"mail\" checked",
        "value=\"official\" checked",
    ] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    assert!(
        !page.body.contains("name=\"signs\""),
        "the metadata says it"
    );

    let fields = [
        ("kind", "saml"),
        ("metadata", &*good),
        ("name", "Wiki"),
        ("release", "chosen"),
        ("attribute", "mail"),
        ("names", "official"),
    ];
    let tried = [&fields[..], &[("person", "casuser")]].concat();
    let tried = send(&mut admin, router, &page, "save", &tried).await;
    assert!(
        tried.body.contains("casuser has access to Wiki."),
        "{}",
        tried.body
    );
    let saved = [&fields[..], &[("do", "save")]].concat();
    let page = send(&mut admin, router, &page, "save", &saved).await;
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    assert!(page.body.contains("Stored in the cluster"), "{}", page.body);
    let services = &cluster.nodes[0].sso.services;
    let service = services.service_provider(entity_id, &[]).unwrap();
    assert_eq!(service.document["metadata"], good.replace("\r\n", "\n"));

    // What the form does not send stays, and the metadata with it.
    let fields = [("description", "Of the library"), ("do", "save")];
    let page = send(&mut admin, router, &page, "save", &fields).await;
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    let now = services.service_provider(entity_id, &[]).unwrap();
    assert_eq!(now.document["metadata"], service.document["metadata"]);
    let list = admin.get(router, LIST).await.body;
    assert!(
        list.contains("SAML") && list.contains("https://wiki.example.org/sp?a=1"),
        "{list}"
    );

    // The trial shows what the application gets.
    let name = json!({ "application": entity_id, "person": "casuser", "name": "c29tZQ" });
    let names = json!({ "names": [name] }).to_string();
    let operators = &cluster.nodes[0].operators;
    let path = "/admin/v1/saml/name-ids";
    let taken = operators.ask_at(Who::Socket, "POST", path, &names);
    assert_eq!(taken.await.0, 200);
    let tried = format!("{LIST}?url={}&person=casuser", encode(entity_id));
    let tried = admin.get(router, &tried).await.body;
    for part in ["random for each session", "(transient)", "c29tZQ"] {
        assert!(tried.contains(part), "{part}: {tried}");
    }
}

#[tokio::test]
async fn the_form_for_openid_connect_says_what_belongs_into_empty_fields_and_what_nobody_has() {
    let cluster = cluster(1, &[("http.public_url", "https://sso.example.edu/cas")]).await;
    let (router, mut admin) = (&cluster.nodes[0].router, browser());
    let path = format!("{LIST}/new?kind=oidc");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    let with = |name, address, claims| {
        [
            ("kind", "oidc"),
            ("name", name),
            ("address", address),
            ("release", "chosen"),
            ("attributes", claims),
            ("do", "save"),
        ]
    };
    let answer = send(&mut admin, router, &page, "save", &with("", " ", "")).await;
    let (_, said) = answer.body.split_once("Nothing has been saved").unwrap();
    let said = said.split_once("</ul>").unwrap().0;
    for part in [
        "Enter a name",
        "The redirect URI is missing",
        "a claim such as",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert_eq!(said.matches("<li>").count(), 3, "{said}");
    let fields = with("Wiki", "https://wiki.example.org/cb", "mail, gruops");
    let saved = send(&mut admin, router, &page, "save", &fields).await;
    let warning = "has an attribute for them: <span lang=\"en\">gruops</span>";
    assert!(saved.body.contains(warning), "{}", saved.body);
}

#[tokio::test]
async fn an_application_with_openid_connect_is_shown_its_settings_and_its_secret_once() {
    let own = ("http.public_url", "https://sso.example.edu/cas");
    let cluster = cluster(1, &[own]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser().with("accept-language", "de");
    let path = format!("{LIST}/new?kind=oidc");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    assert!(page.body.contains("castor oidc keys init"), "{}", page.body);
    let with = |address: &'static str| {
        [
            ("kind", "oidc"),
            ("name", "Unser GitLab"),
            ("app", "gitlab"),
            ("address", address),
            ("release", "chosen"),
            ("attributes", "groups"),
            ("do", "save"),
        ]
    };
    for (address, says) in [
        ("http://gitlab.example.org", "use https"),
        ("https://*.example.org", "list each URI in full"),
        ("", "Bei dieser Anwendung genügt ihre Basis-URL"),
    ] {
        let answer = send(&mut admin, router, &page, "save", &with(address)).await;
        assert_eq!(answer.status, 400, "{address}");
        assert!(answer.body.contains(says), "{address}: {}", answer.body);
    }
    let fields = with("https://gitlab.example.org");
    let page = send(&mut admin, router, &page, "save", &fields).await;
    assert_eq!(page.status, 200, "{}", page.body);
    let snapshot = cluster.nodes[0].sso.services.snapshot();
    let service = snapshot.iter().find(|one| one.name == "Unser GitLab");
    let service = service.unwrap();
    let callback = "https://gitlab.example.org/users/auth/openid_connect/callback";
    assert!(service.takes_redirect_uri(callback));
    let client = castor_services::connect::client(service).unwrap();
    let secret = client.client_secret.unwrap();
    let settings = |page: &Answer| {
        let (_, rest) = page.body.split_once("id=\"settings\"").unwrap();
        rest.split_once("</section>").unwrap().0.to_owned()
    };
    let shown = settings(&page);
    for part in [
        "Kopieren Sie das Secret jetzt",
        &format!("identifier: &quot;{}&quot;", client.client_id),
        &format!("secret: &quot;{secret}&quot;"),
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }

    // Later changes keep what the application knows.
    let fields = [
        ("description", "Für alle"),
        ("person", "casuser"),
        ("do", "try"),
    ];
    let tried = send(&mut admin, router, &page, "save", &fields).await;
    assert!(
        tried.body.contains("casuser hat Zugriff auf Unser GitLab"),
        "{}",
        tried.body
    );
    let fields = [("description", "Für alle"), ("do", "save")];
    let page = send(&mut admin, router, &page, "save", &fields).await;
    let shown = settings(&page);
    assert!(
        shown.contains(&client.client_id) && !shown.contains(&secret),
        "{shown}"
    );
    let service = cluster.nodes[0]
        .sso
        .services
        .client(&client.client_id)
        .unwrap();
    let now = castor_services::connect::client(&service).unwrap();
    assert_eq!(now.client_secret, Some(secret));
}
