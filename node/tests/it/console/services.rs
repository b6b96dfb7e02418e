//! Tests searching, adding, editing, previewing, deleting and restoring services in the console.

use axum::Router;
use castor_web::form::encode;
use serde_json::{Value, json};

use super::{ADMIN, VIEWER, browser, follow, open_as, start_cluster};
use crate::util::operators::AdminCaller;
use crate::util::{Browser, TestCluster, TestResponse};

pub(super) const SERVICES_PATH: &str = "/cas/console/applications";

/// Returns the value of a hidden field in the form that posts to `action`.
pub(super) fn hidden_form_field(page: &TestResponse, action: &str, name: &str) -> String {
    let (_, form) = (page.body)
        .split_once(&format!("action=\"{SERVICES_PATH}/{action}\""))
        .unwrap_or_else(|| panic!("{action}: {}", page.body));
    let (_, rest) = form
        .split_once(&format!("name=\"{name}\" value=\""))
        .unwrap();
    rest.split('"').next().unwrap().to_owned()
}

/// Submits a form of `page` with its hidden fields and `fields`.
pub(super) async fn submit_form(
    browser: &mut Browser,
    router: &Router,
    page: &TestResponse,
    action: &str,
    fields: &[(&str, &str)],
) -> TestResponse {
    let hidden_fields =
        ["token", "id", "seen"].map(|name| (name, hidden_form_field(page, action, name)));
    let hidden_fields = hidden_fields
        .iter()
        .map(|(name, value)| (*name, value.as_str()));
    let all: Vec<(&str, &str)> = hidden_fields.chain(fields.iter().copied()).collect();
    let response = browser
        .post(router, &format!("{SERVICES_PATH}/{action}"), &all)
        .await;
    follow(browser, &[router], response).await
}

const WIKI_FIELDS: [(&str, &str); 5] = [
    ("name", "Wiki"),
    ("address", "wiki.example.org"),
    ("release", "chosen"),
    ("attribute", "mail"),
    ("do", "save"),
];

async fn accepts_logins(cluster: &TestCluster, url: &str) -> bool {
    let path = format!("/cas/login?service={}", encode(url));
    let page = Browser::new().get(&cluster.nodes[0].router, &path).await;
    page.status == 200
}

/// Registers the wiki. Returns the cluster, the administrator's browser and the wiki's page.
async fn start_with_wiki() -> (TestCluster, Browser, TestResponse) {
    let cluster = start_cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let path = format!("{SERVICES_PATH}/new");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    assert_eq!(page.status, 200, "{}", page.body);
    let page = submit_form(&mut admin, router, &page, "save", &WIKI_FIELDS).await;
    assert_eq!(page.status, 200, "{}", page.body);
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    (cluster, admin, page)
}

#[tokio::test]
async fn service_is_registered_by_name_and_url() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    assert!(accepts_logins(&cluster, "https://wiki.example.org/start").await);
    assert!(!accepts_logins(&cluster, "https://wiki.example.organic/").await);
    let id = hidden_form_field(&page, "save", "id");
    assert_eq!(id.len(), 13, "expected a timestamp in milliseconds: {id}");
    let results = admin
        .get(router, &format!("{SERVICES_PATH}?search=wiki.exa"))
        .await;
    assert!(results.body.contains("1 service<") && results.body.contains(&id));
    let preview = format!("{SERVICES_PATH}?url=wiki.example.org/x&person=casuser");
    let preview = admin.get(router, &preview).await.body;
    assert!(preview.contains("casuser has access to Wiki."), "{preview}");
    assert!(preview.contains("casuser@example.edu") && !preview.contains("secret"));
    assert!(
        preview.contains("no rule applies to this user"),
        "{preview}"
    );
    let events = cluster.audit_events(0);
    let saved = events
        .iter()
        .find(|event| event["action"] == "SAVE_SERVICE_SUCCESS");
    assert_eq!(saved.unwrap()["who"], "casuser");
}

#[tokio::test]
async fn draft_is_previewed_and_validated_without_saving() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let fields = [
        ("address", "https://docs.example.org"),
        ("people", "some"),
        ("people_attribute", "memberOf"),
        ("people_values", "R&D"),
        ("url", "https://docs.example.org/"),
        ("person", "professor"),
    ];
    let preview = submit_form(&mut admin, router, &page, "save", &fields).await;
    assert!(
        preview.body.contains("professor is denied access to Wiki."),
        "{}",
        preview.body
    );
    assert!(preview.body.contains("value=\"https://docs.example.org\""));
    for (field, input, message) in [
        ("name", "", "Enter a name."),
        ("address", "my wiki", "This is not a URL."),
        ("logout", "nowhere", "must be http or https"),
        ("text", "{ \"id\": 1", "line 1"),
    ] {
        let response = submit_form(
            &mut admin,
            router,
            &page,
            "save",
            &[(field, input), ("do", "save")],
        )
        .await;
        assert_eq!(response.status, 400, "{field}");
        assert!(
            response.body.contains(message),
            "{field}: {}",
            response.body
        );
    }
    assert!(accepts_logins(&cluster, "https://wiki.example.org/").await);
    assert!(!accepts_logins(&cluster, "https://docs.example.org/").await);
}

#[tokio::test]
async fn shell_wildcard_works_in_a_url_and_gets_a_warning_in_a_pattern() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let fields = [("address", "https://app.example.org/*"), ("do", "save")];
    let page = submit_form(&mut admin, router, &page, "save", &fields).await;
    assert!(accepts_logins(&cluster, "https://app.example.org/start").await);
    let fields = [("address", "^https://app.example.org/*"), ("do", "save")];
    let page = submit_form(&mut admin, router, &page, "save", &fields).await;
    let list = admin
        .get(router, &format!("{SERVICES_PATH}?show=mistakes"))
        .await;
    for body in [page.body, list.body] {
        assert!(
            body.contains("did you mean <code>/.*</code>?") && !body.contains("saved and active"),
            "{body}"
        );
    }
}

#[tokio::test]
async fn last_use_is_unknown_until_a_login_and_survives_an_edit() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let path = format!("{SERVICES_PATH}?search=wiki.example.org");
    assert!(admin.get(router, &path).await.body.contains("not recorded"));
    let login = admin
        .get(router, "/cas/login?service=https://wiki.example.org/")
        .await;
    assert!(login.ticket().is_some());
    submit_form(
        &mut admin,
        router,
        &page,
        "save",
        &[("name", "Handbook"), ("do", "save")],
    )
    .await;
    let list = admin.get(router, &path).await.body;
    assert!(
        list.contains("Handbook") && !list.contains("not recorded"),
        "{list}"
    );
}

#[tokio::test]
async fn list_says_when_last_use_lacks_a_node() {
    let cluster = start_cluster(2, &[]).await;
    cluster.isolate(0);
    let list = open_as(
        &mut browser(),
        &[&cluster.nodes[0].router],
        SERVICES_PATH,
        ADMIN,
    )
    .await;
    assert!(
        list.body.contains("Some nodes did not respond"),
        "{}",
        list.body
    );
}

#[tokio::test]
async fn concurrent_edit_shows_both_versions() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let first = [("description", "Of the library"), ("do", "save")];
    let saved = submit_form(&mut admin, router, &page, "save", &first).await;
    assert_eq!(saved.status, 200);
    let second = [("name", "Handbook <b>"), ("do", "save")];
    let conflict = submit_form(&mut admin, router, &page, "save", &second).await;
    assert_eq!(conflict.status, 409);
    for part in [
        "casuser has changed this service meanwhile",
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
    let saved = submit_form(&mut admin, router, &conflict, "save", &fields).await;
    assert!(saved.body.contains("Handbook is saved"), "{}", saved.body);
    assert!(saved.body.contains("Of the library"));
}

#[tokio::test]
async fn deleted_service_is_restored_from_history() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let wiki = "https://wiki.example.org/";
    let page = submit_form(&mut admin, router, &page, "change", &[("do", "disable")]).await;
    assert!(!accepts_logins(&cluster, wiki).await);
    let id = hidden_form_field(&page, "save", "id");
    let confirmation = admin
        .get(router, &format!("{SERVICES_PATH}/{id}/history?delete=true"))
        .await;
    assert!(confirmation.body.contains("Delete Wiki?") && is_listed(&mut admin, router, &id).await);
    submit_form(
        &mut admin,
        router,
        &confirmation,
        "change",
        &[("do", "delete")],
    )
    .await;
    let history = admin
        .get(router, &format!("{SERVICES_PATH}/{id}/history"))
        .await;
    for part in ["Enabled", "false", "Deleted"] {
        assert!(history.body.contains(part), "{part}: {}", history.body);
    }
    let (_, oldest) = history
        .body
        .rsplit_once("name=\"version\" value=\"")
        .unwrap();
    let version = oldest.split('"').next().unwrap().to_owned();
    let restore = [("do", "restore"), ("version", &*version)];
    let page = submit_form(&mut admin, router, &history, "change", &restore).await;
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    assert!(accepts_logins(&cluster, wiki).await);
}

async fn is_listed(browser: &mut Browser, router: &Router, id: &str) -> bool {
    let page = browser
        .get(router, &format!("{SERVICES_PATH}?search={id}"))
        .await;
    page.body.contains(&format!("{SERVICES_PATH}/{id}\""))
}

#[tokio::test]
async fn file_definitions_and_viewers_are_read_only() {
    let cluster = start_cluster(1, &[]).await;
    let router = &cluster.nodes[0].router;
    for (user, may_add) in [(ADMIN, true), (VIEWER, false)] {
        let mut browser = browser();
        let list = open_as(&mut browser, &[router], SERVICES_PATH, user).await;
        assert!(
            list.body.contains("4 services") && list.body.contains("disabled"),
            "{}",
            list.body
        );
        assert_eq!(list.body.contains(&format!("{SERVICES_PATH}/new")), may_add);
        let portal = browser.get(router, &format!("{SERVICES_PATH}/1")).await;
        assert!(portal.body.contains("service-0.json"), "{}", portal.body);
        assert!(!portal.body.contains("value=\"save\""));
    }
    let documents = &cluster.nodes[0].documents;
    assert!(documents.versions().read().is_empty());
}

#[tokio::test]
async fn raw_definition_is_stored_verbatim() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let id = hidden_form_field(&page, "save", "id");
    let text = format!(
        "{{ # The wiki\n\"@class\": \"org.apereo.cas.services.CasRegisteredService\", \"id\": {id}, \"name\": \"W\",\n\
         \"serviceId\": \"^https://wiki.*\", \"theme\": \"dark\"}}"
    );
    submit_form(
        &mut admin,
        router,
        &page,
        "save",
        &[("text", &text), ("do", "save")],
    )
    .await;
    let stored = |cluster: &TestCluster| {
        let documents = &cluster.nodes[0].documents;
        let versions = documents.versions().read();
        versions
            .by_kind("service")
            .next()
            .unwrap()
            .content()
            .unwrap()
            .to_owned()
    };
    assert_eq!(stored(&cluster), text);
    let page = admin.get(router, &format!("{SERVICES_PATH}/{id}")).await;
    submit_form(
        &mut admin,
        router,
        &page,
        "save",
        &[("name", "Wiki"), ("do", "save")],
    )
    .await;
    let updated: Value = serde_json::from_str(&stored(&cluster)).unwrap();
    assert_eq!(
        (&updated["theme"], &updated["name"]),
        (&"dark".into(), &"Wiki".into())
    );
}

#[tokio::test]
async fn disabled_notice_stays_until_service_is_enabled() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let disabled = submit_form(&mut admin, router, &page, "change", &[("do", "disable")]).await;
    assert!(
        disabled.body.contains("Wiki is disabled"),
        "{}",
        disabled.body
    );
    assert!(!disabled.body.contains("Wiki is saved"));
    let id = hidden_form_field(&page, "save", "id");
    let later = admin.get(router, &format!("{SERVICES_PATH}/{id}")).await;
    assert!(
        later.body.contains("nobody can log in to it"),
        "{}",
        later.body
    );
    let enabled = submit_form(&mut admin, router, &later, "change", &[("do", "enable")]).await;
    assert!(
        !enabled.body.contains("nobody can log in to it"),
        "{}",
        enabled.body
    );
}

#[tokio::test]
async fn delete_confirmation_names_overlapping_services() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    let id = hidden_form_field(&page, "save", "id");
    let path = format!("{SERVICES_PATH}/{id}/history?delete=true");
    let without_overlap = admin.get(router, &path).await;
    let warning = "nobody will be able to log in there";
    assert!(
        without_overlap.body.contains(warning),
        "{}",
        without_overlap.body
    );
    let new = admin.get(router, &format!("{SERVICES_PATH}/new")).await;
    let wildcard = [
        ("name", "All hosts"),
        ("address", "^https://.*\\.example\\.org/.*"),
        ("order", "900"),
        ("do", "save"),
    ];
    let wildcard = submit_form(&mut admin, router, &new, "save", &wildcard).await;
    assert_eq!(wildcard.status, 200, "{}", wildcard.body);
    let with_overlap = admin.get(router, &path).await;
    assert!(
        !with_overlap.body.contains(warning),
        "{}",
        with_overlap.body
    );
    assert!(
        with_overlap
            .body
            .contains("All hosts also matches this URL")
    );
    submit_form(
        &mut admin,
        router,
        &wildcard,
        "change",
        &[("do", "disable")],
    )
    .await;
    let disabled = admin.get(router, &path).await;
    assert!(
        disabled
            .body
            .contains("All hosts also matches this URL, and"),
        "{}",
        disabled.body
    );
}

#[tokio::test]
async fn errors_use_form_field_labels() {
    let (cluster, mut admin, page) = start_with_wiki().await;
    let router = &cluster.nodes[0].router;
    assert!(page.body.contains("memberOf"), "{}", page.body);
    assert!(page.body.contains("Enter the complete value"));
    for (address, message) in [
        ("ftp://wiki.example.org", "This is not a URL."),
        (
            "^https://wiki(",
            "Service URL</span> <span lang=\"en\">unclosed group",
        ),
    ] {
        let fields = [("address", address), ("do", "save")];
        let response = submit_form(&mut admin, router, &page, "save", &fields).await;
        assert_eq!(response.status, 400, "{address}");
        assert!(
            response.body.contains(message),
            "{address}: {}",
            response.body
        );
        assert!(!response.body.contains("serviceId unclosed"));
    }
}

#[tokio::test]
async fn saml_sp_is_registered_from_metadata() {
    let setting = ("saml.entity_id", "https://sso.example.edu/cas/idp");
    let cluster = start_cluster(1, &[setting]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser();
    let path = format!("{SERVICES_PATH}/new?kind=saml");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    assert!(page.body.contains("type=\"file\""), "{}", page.body);
    assert!(
        !page.body.contains("id=\"name\""),
        "the first step asks only for metadata"
    );
    let entity_id = "https://wiki.example.org/sp?a=1";
    let metadata = |extra: &str| {
        format!(
            "<EntityDescriptor xmlns='urn:oasis:names:tc:SAML:2.0:metadata' entityID='{entity_id}'{extra}><SPSSODescriptor \
             protocolSupportEnumeration='urn:oasis:names:tc:SAML:2.0:protocol' WantAssertionsSigned='true'>\r\n\
             <AssertionConsumerService index='0' Binding='urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST' \
             Location='https://wiki.example.org/acs'/><AttributeConsumingService index='0'><ServiceName \
             xml:lang='en'>The wiki</ServiceName><RequestedAttribute Name='urn:oid:0.9.2342.19200300.100.1.3'/>\
             </AttributeConsumingService></SPSSODescriptor></EntityDescriptor>"
        )
    };
    for (input, message) in [
        ("", "Choose the metadata"),
        ("<html>Sign in", "not valid SP metadata"),
    ] {
        for action in ["read", "save"] {
            let fields = [("kind", "saml"), ("metadata", input), ("do", action)];
            let response = submit_form(&mut admin, router, &page, "save", &fields).await;
            assert_eq!(response.status, 400, "{input}");
            assert!(
                response.body.contains(message),
                "{input}: {}",
                response.body
            );
        }
    }
    // Uploaded metadata is never refreshed, so it is accepted after `validUntil`.
    let expired = metadata(" validUntil='2020-01-01T00:00:00Z'");
    let fields = [("kind", "saml"), ("metadata", &*expired), ("do", "read")];
    let page = submit_form(&mut admin, router, &page, "save", &fields).await;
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
        "the metadata determines this field"
    );

    let fields = [
        ("kind", "saml"),
        ("metadata", &*expired),
        ("name", "Wiki"),
        ("release", "chosen"),
        ("attribute", "mail"),
        ("names", "official"),
    ];
    let preview = [&fields[..], &[("person", "casuser")]].concat();
    let preview = submit_form(&mut admin, router, &page, "save", &preview).await;
    assert!(
        preview.body.contains("casuser has access to Wiki."),
        "{}",
        preview.body
    );
    let saved = [&fields[..], &[("do", "save")]].concat();
    let page = submit_form(&mut admin, router, &page, "save", &saved).await;
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    assert!(page.body.contains("Stored in the cluster"), "{}", page.body);
    let services = &cluster.nodes[0].sso.services;
    let service = services.service_provider(entity_id, &[]).unwrap();
    assert_eq!(service.document["metadata"], expired.replace("\r\n", "\n"));

    // Fields that the form omits keep their values, including the metadata.
    let fields = [("description", "Of the library"), ("do", "save")];
    let page = submit_form(&mut admin, router, &page, "save", &fields).await;
    assert!(page.body.contains("Wiki is saved"), "{}", page.body);
    let updated = services.service_provider(entity_id, &[]).unwrap();
    assert_eq!(updated.document["metadata"], service.document["metadata"]);
    let list = admin.get(router, SERVICES_PATH).await.body;
    assert!(
        list.contains("SAML") && list.contains("https://wiki.example.org/sp?a=1"),
        "{list}"
    );

    // The preview shows the NameID that the SP receives.
    let name = json!({ "application": entity_id, "person": "casuser", "name": "c29tZQ" });
    let names = json!({ "names": [name] }).to_string();
    let operators = &cluster.nodes[0].operators;
    let path = "/admin/v1/saml/name-ids";
    let import = operators.request(AdminCaller::Socket, "POST", path, &names);
    assert_eq!(import.await.0, 200);
    let preview = format!("{SERVICES_PATH}?url={}&person=casuser", encode(entity_id));
    let preview = admin.get(router, &preview).await.body;
    for part in ["random for each session", "(transient)", "c29tZQ"] {
        assert!(preview.contains(part), "{part}: {preview}");
    }
}

#[tokio::test]
async fn oidc_form_reports_empty_fields_and_unknown_claims() {
    let cluster = start_cluster(1, &[("http.public_url", "https://sso.example.edu/cas")]).await;
    let (router, mut admin) = (&cluster.nodes[0].router, browser());
    let path = format!("{SERVICES_PATH}/new?kind=oidc");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    let form_fields = |name, address, claims| {
        [
            ("kind", "oidc"),
            ("name", name),
            ("address", address),
            ("release", "chosen"),
            ("attributes", claims),
            ("do", "save"),
        ]
    };
    let response = submit_form(&mut admin, router, &page, "save", &form_fields("", " ", "")).await;
    let (_, errors) = response.body.split_once("Nothing has been saved").unwrap();
    let errors = errors.split_once("</ul>").unwrap().0;
    for part in [
        "Enter a name",
        "The redirect URI is missing",
        "a claim such as",
    ] {
        assert!(errors.contains(part), "{part}: {errors}");
    }
    assert_eq!(errors.matches("<li>").count(), 3, "{errors}");
    let fields = form_fields("Wiki", "https://wiki.example.org/cb", "mail, gruops");
    let saved = submit_form(&mut admin, router, &page, "save", &fields).await;
    let warning = "has an attribute for them: <span lang=\"en\">gruops</span>";
    assert!(saved.body.contains(warning), "{}", saved.body);
}

#[tokio::test]
async fn oidc_client_secret_is_shown_after_registration() {
    let setting = ("http.public_url", "https://sso.example.edu/cas");
    let cluster = start_cluster(1, &[setting]).await;
    let router = &cluster.nodes[0].router;
    let mut admin = browser().with_header("accept-language", "de");
    let path = format!("{SERVICES_PATH}/new?kind=oidc");
    let page = open_as(&mut admin, &[router], &path, ADMIN).await;
    assert!(page.body.contains("castor oidc keys init"), "{}", page.body);
    let form_fields = |address: &'static str| {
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
    for (address, message) in [
        ("http://gitlab.example.org", "use https"),
        ("https://*.example.org", "list each URI in full"),
        ("", "Bei dieser Anwendung genügt ihre Basis-URL"),
    ] {
        let response = submit_form(&mut admin, router, &page, "save", &form_fields(address)).await;
        assert_eq!(response.status, 400, "{address}");
        assert!(
            response.body.contains(message),
            "{address}: {}",
            response.body
        );
    }
    let fields = form_fields("https://gitlab.example.org");
    let page = submit_form(&mut admin, router, &page, "save", &fields).await;
    assert_eq!(page.status, 200, "{}", page.body);
    let snapshot = cluster.nodes[0].sso.services.snapshot();
    let service = snapshot
        .iter()
        .find(|service| service.name == "Unser GitLab");
    let service = service.unwrap();
    let callback = "https://gitlab.example.org/users/auth/openid_connect/callback";
    assert!(service.allows_redirect_uri(callback));
    let client = castor_services::connect::describe_client(service).unwrap();
    let secret = client.client_secret.unwrap();
    let settings = |page: &TestResponse| {
        let (_, rest) = page.body.split_once("id=\"settings\"").unwrap();
        rest.split_once("id=\"definition\"").unwrap().0.to_owned()
    };
    let section = settings(&page);
    for part in [
        "https://sso.example.edu/cas/oidc/.well-known/openid-configuration",
        &format!("identifier: &quot;{}&quot;", client.client_id),
        &format!("secret: &quot;{secret}&quot;"),
    ] {
        assert!(section.contains(part), "{part}: {section}");
    }

    // Later edits keep the client id and secret.
    let fields = [
        ("description", "Für alle"),
        ("person", "casuser"),
        ("do", "try"),
    ];
    let preview = submit_form(&mut admin, router, &page, "save", &fields).await;
    assert!(
        preview
            .body
            .contains("casuser hat Zugriff auf Unser GitLab"),
        "{}",
        preview.body
    );
    let fields = [("description", "Für alle"), ("do", "save")];
    let page = submit_form(&mut admin, router, &page, "save", &fields).await;
    let section = settings(&page);
    assert!(
        section.contains(&client.client_id) && !section.contains(&secret),
        "{section}"
    );
    let service = cluster.nodes[0]
        .sso
        .services
        .client(&client.client_id)
        .unwrap();
    let updated = castor_services::connect::describe_client(&service).unwrap();
    assert_eq!(updated.client_secret, Some(secret));
}
