//! Duo: the way there and back, its failure modes, and that nobody gets round it or round a factor of their own.

use super::{
    ACCOUNT, CASUSER, PROFESSOR, PUBLIC_URL, answer_login, give_app, send, signed_in, with_code,
    with_password,
};
use crate::util::duo::{Duo, Health};
use crate::util::operators::Who;
use crate::util::sites::{browser, follow, hidden};
use crate::util::{Answer, Browser, Cluster, Node, Options};

const PASSWORD_FORM: &str = "id=\"password\"";
const ASKS_CODE: &str = "Code from your app";
const OFFERS_DUO: &str = "name=\"duo\"";
const DOWN: &str = "Duo does not answer";
const EVERYBODY: (&str, &str) = ("factors.demanded_of", "*");
const OPEN: (&str, &str) = ("factors.duo.failure_mode", "open");

/// Applications by name, with their factors and failure mode.
const APPLICATIONS: [(&str, &str, &str); 9] = [
    ("duo", r#""mfa-duo""#, "UNDEFINED"),
    ("shut", r#""mfa-duo""#, "CLOSED"),
    ("open", r#""mfa-duo""#, "OPEN"),
    ("ajar", r#""mfa-duo""#, "OPEN"),
    ("phantom", r#""mfa-duo""#, "PHANTOM"),
    ("unchecked", r#""mfa-duo""#, "NONE"),
    ("both", r#""mfa-duo", "mfa-gauth""#, "OPEN"),
    ("code", r#""mfa-gauth""#, "UNDEFINED"),
    ("staff", r#""mfa-duo-staff""#, "UNDEFINED"),
];

fn options(set: Vec<(&'static str, &'static str)>) -> Options {
    let definition = |((name, factors, mode), id): ((&str, &str, &str), u32)| -> &'static str {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": {id}, "name": "{name}",
            "serviceId": "^https://{name}\\.example\\.edu/", "multifactorPolicy": {{
            "multifactorAuthenticationProviders": [{factors}], "failureMode": "{mode}"}}}}"#
        );
        text.leak()
    };
    Options {
        set,
        services: APPLICATIONS.into_iter().zip(40..).map(definition).collect(),
        documents: true,
        ..Options::default()
    }
}

fn with(duo: &Duo, more: &[(&'static str, &'static str)]) -> Options {
    let mut set = duo.settings();
    set.extend([PUBLIC_URL, ("http.rest", "true")]);
    set.extend(more);
    options(set)
}

async fn start(size: usize, duo: &Duo, options: Options) -> Cluster {
    let cluster = Cluster::start(size, options).await;
    for node in &cluster.nodes {
        node.documents.as_ref().unwrap().caught_up().await;
    }
    duo.is_trusted_by(&cluster);
    cluster
}

async fn scene(set: &[(&'static str, &'static str)]) -> (Cluster, Duo) {
    let duo = Duo::start().await;
    (start(1, &duo, with(&duo, set)).await, duo)
}

fn login(application: &str) -> String {
    format!("/cas/login?service=https://{application}.example.edu/")
}

/// A new browser, and what follows the password there.
async fn begin(node: &Node, path: &str) -> (Browser, Answer) {
    let mut browser = browser();
    let (page, _) = with_password(&mut browser, node, path, CASUSER).await;
    (browser, page)
}

/// Presses the button that chooses Duo, or tries again.
async fn press_duo(browser: &mut Browser, node: &Node, path: &str, page: &Answer) -> Answer {
    let attempt = hidden(page, OFFERS_DUO, "attempt");
    let fields = [
        ("attempt", attempt),
        ("duo", "true"),
        ("_eventId", "factor"),
    ];
    answer_login(browser, node, (path, page), &fields).await
}

/// What an application learns with the ticket in an answer.
async fn validated(node: &Node, application: &str, answer: &Answer) -> String {
    let ticket = answer.ticket().unwrap_or_else(|| panic!("{answer:?}"));
    let query = format!("service=https://{application}.example.edu/&ticket={ticket}");
    let path = format!("/cas/p3/serviceValidate?{query}");
    let said = Browser::new().get(&node.router, &path).await.body;
    assert!(said.contains("<cas:user>casuser<"), "{said}");
    said
}

fn audited(cluster: &Cluster, action: &str) -> String {
    let events = cluster.audit(0).into_iter();
    let events = events.filter(|event| event["action"] == action);
    events.map(|event| event["what"].to_string()).collect()
}

fn assert_refused(answer: &Answer, says: &str) {
    let is_out = answer.tgc().is_none() && answer.ticket().is_none();
    assert!(is_out && answer.body.contains(says), "{says}: {answer:?}");
}

#[tokio::test]
async fn the_answer_of_duo_counts_at_any_node_once_and_in_one_browser() {
    let duo = Duo::start().await;
    let cluster = start(3, &duo, with(&duo, &[])).await;
    let [second, first, third] = &cluster.nodes[..] else {
        panic!("three nodes");
    };
    let (mut jane, page) = begin(first, &login("duo")).await;
    assert_refused(&page, "http-equiv=\"refresh\"");
    let back = duo.allow(&page);
    let mut twin = browser();
    twin.cookies.clone_from(&jane.cookies);

    let answer = jane.get(&second.router, &back).await;
    let said = validated(third, "duo", &answer).await;
    assert!(said.contains("authnContextClass>mfa-duo<"), "{said}");
    let what = audited(&cluster, "MFA_SUCCESS");
    assert!(what.contains("factor=duo_push") && what.contains("txid=tx-7"));

    // The back button leads on. A browser that has missed the first answer gets nothing for the same one.
    validated(third, "duo", &jane.get(&third.router, &back).await).await;
    assert_refused(&twin.get(&third.router, &back).await, "<form");
    assert_refused(&browser().get(&third.router, &back).await, PASSWORD_FORM);

    let (_, page) = begin(first, &login("duo")).await;
    let (mut other, _) = begin(first, &login("duo")).await;
    let answer = other.get(&second.router, &duo.allow(&page)).await;
    assert_refused(&answer, PASSWORD_FORM);
    assert!(answer.body.contains("duo.example.edu"), "it leads on");
    for query in ["", "?state=.", "?state=%ff", "?state=TST-1.x&duo_code=1"] {
        let answer = other.get(&second.router, &format!("/cas/duo{query}")).await;
        assert_refused(&answer, PASSWORD_FORM);
    }
}

#[tokio::test]
async fn after_a_denial_or_a_foreign_token_people_try_again_without_the_password() {
    let (cluster, duo) = scene(&[OPEN]).await;
    let (node, path) = (&cluster.nodes[0], login("duo"));
    let (mut jane, page) = begin(node, &format!("{path}&locale=de")).await;
    let mut page = jane.get(&node.router, &duo.deny(&page)).await;
    assert_refused(&page, "Duo hat nicht bestätigt");
    for (claim, of_another) in [("duo_uname", "professor"), ("nonce", "another sign-in")] {
        let mut request = duo.request(&press_duo(&mut jane, node, &path, &page).await);
        request[claim] = of_another.into();
        page = jane.get(&node.router, &duo.confirm(&request)).await;
        assert_refused(&page, "Something went wrong with Duo");
    }
    assert!(audited(&cluster, "MFA_FAILED").contains("preferred_username"));

    // No failure mode helps somebody who has been at Duo.
    let back = duo.allow(&press_duo(&mut jane, node, &path, &page).await);
    duo.state().health = Health::Down;
    let page = jane.get(&node.router, &back).await;
    assert_refused(&page, DOWN);
    duo.state().health = Health::Good;
    let back = duo.allow(&press_duo(&mut jane, node, &path, &page).await);
    validated(node, "duo", &jane.get(&node.router, &back).await).await;
}

#[tokio::test]
async fn while_duo_is_down_each_application_has_its_own_failure_mode() {
    let (cluster, duo) = scene(&[]).await;
    let node = &cluster.nodes[0];
    duo.state().health = Health::Down;
    let (mut jane, answer) = begin(node, &login("open")).await;
    let said = validated(node, "open", &answer).await;
    assert!(!said.contains("mfa-") && !said.contains("castor"), "{said}");
    assert!(audited(&cluster, "MFA_BYPASSED").contains("open.example.edu"));
    let answer = jane.get(&node.router, &login("phantom")).await;
    assert!(
        validated(node, "phantom", &answer)
            .await
            .contains("mfa-duo")
    );
    let answer = jane.get(&node.router, &login("portal")).await;
    assert!(!validated(node, "portal", &answer).await.contains("mfa-"));
    for closed in ["duo", "shut"] {
        assert_refused(&jane.get(&node.router, &login(closed)).await, DOWN);
    }
    let calls = duo.state().calls;
    duo.request(&jane.get(&node.router, &login("unchecked")).await);
    assert_eq!(duo.state().calls, calls);

    duo.state().health = Health::Good;
    duo.request(&jane.get(&node.router, &login("ajar")).await);
}

#[tokio::test]
async fn an_open_failure_mode_opens_neither_the_account_nor_a_factor_of_ones_own() {
    let (cluster, duo) = scene(&[OPEN, EVERYBODY]).await;
    let node = &cluster.nodes[0];
    duo.state().health = Health::Down;
    let (mut jane, answer) = begin(node, &login("portal")).await;
    validated(node, "portal", &answer).await;
    assert_refused(&jane.get(&node.router, &login("shut")).await, DOWN);
    let answer = jane.get(&node.router, ACCOUNT).await;
    assert_refused(&follow(&mut jane, &[&node.router], answer).await, DOWN);

    give_app(node, "casuser", "Phone").await;
    let both = login("both");
    let (mut thief, page) = begin(node, &both).await;
    let page = press_duo(&mut thief, node, &both, &page).await;
    assert_refused(&page, DOWN);
    assert_refused(&page, ASKS_CODE);
    let (_, page) = begin(node, &format!("{both}&authn_method=mfa-duo")).await;
    assert_refused(&page, DOWN);
    // The attempt of an application that takes only Duo, sent for one that takes the code.
    let (mut thief, page) = begin(node, &login("shut")).await;
    assert_refused(&press_duo(&mut thief, node, &both, &page).await, DOWN);
}

#[tokio::test]
async fn a_silent_duo_costs_one_call_and_less_than_five_seconds() {
    let (cluster, duo) = scene(&[]).await;
    let node = &cluster.nodes[0];
    duo.state().health = Health::Silent;
    let began = castor_util::clock::monotonic();
    let (closed, open) = (login("duo"), login("open"));
    let ((_, page), (_, answer)) = tokio::join!(begin(node, &closed), begin(node, &open));
    assert!(began.elapsed().as_secs() < 5, "{:?}", began.elapsed());
    assert_refused(&page, DOWN);
    validated(node, "open", &answer).await;
    assert_eq!(duo.state().calls, 1);
}

#[tokio::test]
async fn a_wrong_secret_opens_nothing_and_the_doctor_says_why() {
    let duo = Duo::start().await;
    let mut set = duo.settings_with("another-secret-of-forty-characters-to-go");
    set.extend([PUBLIC_URL, OPEN]);
    let cluster = start(1, &duo, options(set)).await;
    let node = &cluster.nodes[0];
    let (_, page) = begin(node, &login("open")).await;
    assert_refused(&page, "Something went wrong with Duo");
    assert!(audited(&cluster, "MFA_FAILED").contains("message_detail=bad signature"));
    let asked = node
        .operators
        .ask_at(Who::Socket, "GET", "/admin/v1/doctor", "");
    let picture: serde_json::Value = serde_json::from_str(&asked.await.1).unwrap();
    assert!(
        picture["duo_failure"].to_string().contains("bad signature"),
        "{picture}"
    );
    assert_eq!(picture["without_duo"], serde_json::json!(["staff"]));
}

#[tokio::test]
async fn the_password_alone_sets_up_no_factor_beside_duo() {
    let (cluster, duo) = scene(&[]).await;
    let node = &cluster.nodes[0];
    let (_, page) = begin(node, &login("code")).await;
    assert_refused(&page, "Go to your account");

    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    let page = send(&mut jane, node, (&page, "/app"), &[]).await;
    assert!(!page.body.contains("class=\"secret\""));
    let answer = jane.get(&node.router, &duo.allow(&page)).await;
    let page = follow(&mut jane, &[&node.router], answer).await;
    let page = send(&mut jane, node, (&page, "/app"), &[]).await;
    assert!(page.body.contains("class=\"secret\""), "{page:?}");

    // Nor does an address get round the factor that somebody has.
    give_app(node, "casuser", "Phone").await;
    let (_, page) = begin(node, &(login("portal") + "&authn_method=mfa-duo")).await;
    assert_refused(&page, ASKS_CODE);
    assert!(!page.body.contains(OFFERS_DUO));
}

#[tokio::test]
async fn duo_stands_for_a_factor_of_ones_own_only_where_that_is_meant() {
    for (self_enrolment, is_general) in [("true", false), ("false", true)] {
        let (cluster, duo) =
            scene(&[EVERYBODY, ("factors.duo.self_enrolment", self_enrolment)]).await;
        let node = &cluster.nodes[0];
        let mut phone = give_app(node, "casuser", "Phone").await;
        let (page, _) = with_password(&mut browser(), node, &login("portal"), PROFESSOR).await;
        assert_eq!(duo.request(&page)["duo_uname"], "professor");
        let (_, page) = begin(node, &login("portal")).await;
        assert_eq!(page.body.contains(OFFERS_DUO), is_general, "{page:?}");

        let both = login("both");
        let (mut jane, page) = begin(node, &both).await;
        let answer = with_code(&mut jane, node, (&page, &both), &phone.code()).await;
        assert!(validated(node, "both", &answer).await.contains("mfa-gauth"));
        let (mut jane, page) = begin(node, &both).await;
        let back = duo.allow(&press_duo(&mut jane, node, &both, &page).await);
        validated(node, "both", &jane.get(&node.router, &back).await).await;

        for more in ["", "&authn_method=mfa-duo"] {
            let portal = format!("{}{more}", login("portal"));
            let answer = jane.get(&node.router, &portal).await;
            assert_eq!(answer.ticket().is_some(), is_general, "{answer:?}");
            let account = format!("/cas/login?service=castor://account{more}");
            let page = jane.get(&node.router, &account).await;
            assert_refused(&page, ASKS_CODE);
            assert!(!page.body.contains(OFFERS_DUO));
        }
    }
}

#[tokio::test]
async fn duo_can_have_another_id_and_other_names_for_people() {
    let id = ("factors.duo.id", "mfa-duo-staff");
    let (cluster, duo) = scene(&[id, ("factors.duo.user_attribute", "mail")]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = begin(node, &login("staff")).await;
    assert_eq!(duo.request(&page)["duo_uname"], "casuser@example.edu");
    let answer = jane.get(&node.router, &duo.allow(&page)).await;
    assert!(
        validated(node, "staff", &answer)
            .await
            .contains("mfa-duo-staff")
    );
    validated(node, "duo", &jane.get(&node.router, &login("duo")).await).await;
    let (page, _) = with_password(&mut browser(), node, &login("open"), PROFESSOR).await;
    assert_refused(&page, "We do not know your name at Duo");
}

#[tokio::test]
async fn programs_are_told_that_only_a_browser_can_use_duo() {
    let (cluster, _duo) = scene(&[OPEN]).await;
    let router = &cluster.nodes[0].router;
    let mut program = Browser::new().with("accept", "text/plain");
    let fields = [("username", CASUSER.0), ("password", CASUSER.1)];
    let session = program.post(router, "/cas/v1/tickets", &fields).await;
    let path = format!("/cas/v1/tickets/{}", session.body.trim());
    let service = [("service", "https://duo.example.edu/")];
    let answer = program.post(router, &path, &service).await;
    assert!(
        answer.status == 403 && answer.body.contains("needs Duo"),
        "{answer:?}"
    );
}

#[tokio::test]
async fn missing_attributes_let_nobody_past_duo() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!(
        "name = \"hr\"\nurl = \"postgresql://castor@{}/hr\"\ntls = false\noptional = true\n\
         answer_time = \"100ms\"\nquery = \"SELECT 1 WHERE 'x' = {{user}}\"",
        silent.local_addr().unwrap()
    );
    let duo = Duo::start().await;
    let options = Options {
        sources: vec![toml::from_str(&source).unwrap()],
        ..with(&duo, &[OPEN, ("factors.demanded_of", "unit=it")])
    };
    let cluster = start(1, &duo, options).await;
    let node = &cluster.nodes[0];
    duo.request(&begin(node, &login("portal")).await.1);
    let fields = [("username", CASUSER.0), ("password", CASUSER.1)];
    let answer = Browser::new()
        .post(&node.router, "/cas/v1/users", &fields)
        .await;
    assert_eq!(answer.status, 401);
}

#[tokio::test]
async fn without_duo_an_application_that_wants_nothing_else_stays_closed() {
    let cluster = super::started(options(Vec::new())).await;
    let node = &cluster.nodes[0];
    assert_refused(&begin(node, &login("open")).await.1, "Duo is not set up");
    assert!(audited(&cluster, "MFA_FAILED").contains("[factors.duo]"));
    for path in [login("both"), login("portal") + "&authn_method=mfa-duo"] {
        let (_, page) = begin(node, &path).await;
        assert_refused(&page, "Set up your second factor");
        assert!(!page.body.contains(OFFERS_DUO));
    }
    assert_eq!(browser().get(&node.router, "/cas/duo").await.status, 404);
}
