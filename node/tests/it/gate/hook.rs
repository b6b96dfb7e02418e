//! The login hook can restrict and enrich a login, and nothing else.

use std::time::Duration;

use castor_config::Period;
use castor_sso::factors::Record;
use castor_sso::gate::{HOOK_KNOWN_AS, KNOWN_AS};
use castor_user::UserName;
use serde_json::{Value, json};

use super::logins::Entry;
use super::table::{Login, Output, Rule};
use super::world::{PROXY, Service, World};
use crate::factors::{CASUSER, answer_login, give_app};
use crate::util::cluster::until;
use crate::util::hook::Hook;
use crate::util::scene::between;
use crate::util::sites::{browser, hidden, open_as};
use crate::util::{Answer, Browser, Cluster, Options};

const PORTAL: &str = "https://portal.example.edu/";
const LOGIN: &str = "/cas/login?service=https://portal.example.edu/";
const PASSWORD: [(&str, &str); 2] = [("username", "casuser"), ("password", "Mellon")];
/// Needs MFA, except of users with `trusted=yes`.
const VAULT: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 10, "name": "Vault",
    "serviceId": "^https://vault\\.example\\.edu/.*",
    "multifactorPolicy": {"@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
      "multifactorAuthenticationProviders": ["java.util.LinkedHashSet", ["mfa-gauth"]],
      "bypassPrincipalAttributeName": "trusted", "bypassPrincipalAttributeValue": "yes"}}"#;
/// Receives all attributes, and refuses users with `hold=yes`.
const LIBRARY: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 11, "name": "Library",
    "serviceId": "^https://library\\.example\\.edu/.*",
    "attributeReleasePolicy": {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"},
    "accessStrategy": {"@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
      "rejectedAttributes": {"@class": "java.util.HashMap", "hold": ["java.util.HashSet", ["yes"]]}}}"#;
/// Takes the user name from `alias`.
const WIKI: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 12, "name": "Wiki",
    "serviceId": "^https://wiki\\.example\\.edu/.*",
    "attributeReleasePolicy": {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"},
    "usernameAttributeProvider": {"@class": "org.apereo.cas.services.PrincipalAttributeRegisteredServiceUsernameProvider",
      "usernameAttribute": "alias"}}"#;
const AT_LIBRARY: &str = "/cas/login?service=https://library.example.edu/";

pub(super) async fn start(size: usize, more: &[(&'static str, &'static str)]) -> (Cluster, Hook) {
    let hook = Hook::start().await;
    let options = Options {
        set: [
            hook.settings(),
            vec![
                ("http.rest", "true"),
                ("http.public_url", "https://sso.example.edu/cas"),
            ],
            more.to_vec(),
        ]
        .concat(),
        services: vec![VAULT, LIBRARY, WIKI],
        documents: size == 1,
        ..Options::default()
    };
    let cluster = Cluster::start(size, options).await;
    if let Some(documents) = &cluster.nodes[0].documents {
        documents.caught_up().await;
    }
    hook.is_trusted_by(&cluster);
    (cluster, hook)
}

pub(super) fn allow() -> Value {
    json!({ "result": "allow" })
}

/// Interrupts at this event until the user returns.
pub(super) fn interrupt_at(hook: &Hook, event: &'static str, page: Value) {
    hook.follows(move |request| {
        let is_due = request["event"] == event && request["resumed"].is_null();
        Some(if is_due { page.clone() } else { allow() })
    });
}

async fn validate(cluster: &Cluster, node: usize, service: &str, answer: &Answer) -> String {
    let ticket = answer
        .ticket()
        .unwrap_or_else(|| panic!("no ticket: {answer:?}"));
    let path = format!("/cas/p3/serviceValidate?service={service}&ticket={ticket}");
    Browser::new()
        .get(&cluster.nodes[node].router, &path)
        .await
        .body
}

/// Sends the form of a page.
async fn submit(
    user: &mut Browser,
    cluster: &Cluster,
    page: &Answer,
    more: &[(&str, &str)],
) -> Answer {
    let execution = page.execution();
    let own = [
        ("execution", execution.as_str()),
        ("attempt", hidden(page, "<form", "attempt")),
    ];
    user.post(&cluster.nodes[0].router, LOGIN, &[&own[..], more].concat())
        .await
}

#[tokio::test]
async fn a_hook_adds_attributes_and_cannot_change_the_user_waive_a_factor_or_grant_a_role() {
    let listed = (
        "hook.attributes",
        "room,mail,trusted,role,authnContextClass",
    );
    let (cluster, hook) = start(1, &[listed, ("console.admins", "role=admin")]).await;
    let (router, mut user) = (&cluster.nodes[0].router, browser());
    let attributes = json!({ "room": ["7"], "unlisted": ["x"], "mail": ["root@example.edu"], "trusted": ["yes"],
        "role": ["admin"], "authnContextClass": ["mfa-gauth"] });
    hook.answers(json!({ "result": "allow", "attributes": attributes, "require_mfa": false }));

    let answer = user.sign_in(router, AT_LIBRARY).await;
    let released = validate(&cluster, 0, "https://library.example.edu/", &answer).await;
    for part in ["<cas:user>casuser<", "<cas:room>7<", "casuser@example.edu"] {
        assert!(released.contains(part), "{part}: {released}");
    }
    for part in ["unlisted", "root@", "mfa-gauth", "castor:"] {
        assert!(!released.contains(part), "{part}: {released}");
    }
    let vault = user
        .get(router, "/cas/login?service=https://vault.example.edu/")
        .await;
    assert!(vault.body.contains("name=\"attempt\""), "{vault:?}");
    let requests = hook.requests();
    assert_eq!(
        requests.len(),
        1,
        "neither validation nor another service calls it"
    );
    assert_eq!(requests[0]["user"]["name"], "casuser");
    assert_eq!(requests[0]["service"]["id"], 11);
    assert_eq!(requests[0]["authentication"]["method"], "password");

    let console = open_as(&mut browser(), &[router], "/cas/console", CASUSER).await;
    assert_eq!(console.status, 403, "{console:?}");

    hook.answers(json!({ "result": "allow", "user": "professor" }));
    let answer = browser().sign_in(router, LOGIN).await;
    assert!(answer.status == 424 && answer.tgc().is_none(), "{answer:?}");
}

#[tokio::test]
async fn a_hook_that_answers_10_mb_or_hangs_denies_unless_it_is_optional() {
    let (cluster, hook) = start(1, &[("hook.attributes", "hold")]).await;
    let (node, mut earlier) = (&cluster.nodes[0], browser());
    hook.answers(allow());
    earlier.sign_in(&node.router, "/cas/login").await;

    hook.answers(json!({ "result": "allow", "attributes": { "other": ["x".repeat(10 << 20)] } }));
    let answer = browser().sign_in(&node.router, LOGIN).await;
    assert!(answer.status == 424 && answer.tgc().is_none(), "{answer:?}");

    hook.follows(|_| None);
    node.reconfigure(|config| config.hook.timeout = Period(Duration::from_millis(100)));
    let answer = browser().sign_in(&node.router, LOGIN).await;
    assert!(answer.status == 424 && answer.tgc().is_none(), "{answer:?}");
    assert_eq!(
        Browser::new()
            .post(&node.router, "/cas/v1/tickets", &PASSWORD)
            .await
            .status,
        503
    );
    assert!(
        earlier
            .get(&node.router, AT_LIBRARY)
            .await
            .ticket()
            .is_some(),
        "a session does not need it"
    );
    assert!(cluster.audit_text(0).contains("the login hook has failed"));

    node.reconfigure(|config| config.hook.optional = true);
    let mut user = browser();
    assert!(user.sign_in(&node.router, LOGIN).await.ticket().is_some());
    assert_eq!(
        user.get(&node.router, AT_LIBRARY).await.status,
        403,
        "`hold` is unknown"
    );
}

#[tokio::test]
async fn a_user_returns_from_a_redirect_once_although_its_node_has_died() {
    let (cluster, hook) = start(3, &[]).await;
    let page = json!({ "result": "interrupt", "kind": "redirect", "url": "https://id.example.edu/x", "state": "s1" });
    interrupt_at(&hook, "login", page);
    let mut user = browser();
    let page = user.sign_in(&cluster.nodes[0].router, LOGIN).await;
    assert!(page.status == 200 && page.tgc().is_none(), "{page:?}");
    let id =
        between(&page.body, "login%3Finterrupt%3D", "\"").unwrap_or_else(|| panic!("{page:?}"));
    let back = format!("/cas/login?interrupt={id}");
    let mut copy = browser();
    copy.cookies = user.cookies.clone();
    let stranger = browser().get(&cluster.nodes[1].router, &back).await;
    assert!(
        stranger.ticket().is_none() && stranger.tgc().is_none(),
        "{stranger:?}"
    );

    cluster.net.leave(&cluster.nodes[0].member);
    let first = user.get(&cluster.nodes[1].router, &back).await;
    let second = copy.get(&cluster.nodes[2].router, &back).await;

    assert!(
        first.header("location").starts_with(PORTAL) && first.ticket().is_some(),
        "{first:?}"
    );
    assert!(
        second.ticket().is_none() && second.tgc().is_none(),
        "{second:?}"
    );
    let requests = hook.requests();
    assert_eq!(requests.len(), 2);
    assert_eq!(
        requests[1]["resumed"],
        json!({ "kind": "redirect", "state": "s1" })
    );
}

#[tokio::test]
async fn terms_come_before_the_first_ticket_of_a_service_and_deny_without_a_browser() {
    let (cluster, hook) = start(1, &[("hook.services", "1")]).await;
    let (router, mut user) = (&cluster.nodes[0].router, browser());
    interrupt_at(
        &hook,
        "service",
        json!({ "result": "interrupt", "kind": "terms", "text": "<b>Be kind" }),
    );
    assert!(user.sign_in(router, AT_LIBRARY).await.ticket().is_some());
    let passive = user.get(router, &format!("{LOGIN}&gateway=true")).await;
    assert_eq!(passive.header("location"), PORTAL);

    let page = user.get(router, LOGIN).await;
    assert!(
        page.body.contains("&lt;b&gt;Be kind") && page.body.contains("Accept and continue"),
        "{page:?}"
    );
    let answer = submit(&mut user, &cluster, &page, &[("_eventId", "interrupt")]).await;
    assert!(
        validate(&cluster, 0, PORTAL, &answer)
            .await
            .contains("<cas:user>casuser<")
    );
    let calls = hook.requests().len();
    assert!(user.get(router, LOGIN).await.ticket().is_some());
    assert_eq!(hook.requests().len(), calls);

    let session = Browser::new()
        .post(router, "/cas/v1/tickets", &PASSWORD)
        .await;
    let path = format!(
        "/cas{}",
        between(session.header("location"), "/cas", "?").unwrap()
    );
    assert_eq!(
        Browser::new()
            .post(router, &path, &[("service", PORTAL)])
            .await
            .status,
        403
    );

    // Without a session the terms come before it, and a logout ends the login that waits.
    let mut other = browser();
    let page = other.sign_in(router, LOGIN).await;
    assert!(page.tgc().is_none(), "{page:?}");
    other.get(router, "/cas/logout").await;
    let answer = submit(&mut other, &cluster, &page, &[("_eventId", "interrupt")]).await;
    assert!(
        answer.ticket().is_none() && answer.tgc().is_none(),
        "{answer:?}"
    );
}

#[tokio::test]
async fn a_hook_can_require_a_second_factor_for_a_login_or_a_service() {
    let (cluster, hook) = start(1, &[("hook.services", "1")]).await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "phone").await;
    for event in ["login", "service"] {
        hook.follows(move |request| {
            Some(json!({ "result": "allow", "require_mfa": request["event"] == event }))
        });
        let mut user = browser();
        let page = match event {
            "login" => user.sign_in(&node.router, LOGIN).await,
            _ => {
                user.sign_in(&node.router, "/cas/login").await;
                user.get(&node.router, LOGIN).await
            }
        };
        assert!(
            page.ticket().is_none() && page.tgc().is_none(),
            "{event}: {page:?}"
        );
        let answer = submit(
            &mut user,
            &cluster,
            &page,
            &[("_eventId", "factor"), ("code", &phone.code())],
        )
        .await;
        assert!(
            validate(&cluster, 0, PORTAL, &answer)
                .await
                .contains("mfa-gauth"),
            "{event}"
        );
    }
}

#[tokio::test]
async fn a_denial_has_a_text_and_a_session_that_missed_the_hook_opens_nothing() {
    let (cluster, hook) = start(1, &[]).await;
    let (node, mut user) = (&cluster.nodes[0], browser());
    let url = node.sso.config.load().hook.url.clone();
    node.reconfigure(|config| config.hook.url = None);
    assert!(user.sign_in(&node.router, LOGIN).await.ticket().is_some());
    node.reconfigure(|config| config.hook.url = url);
    hook.answers(json!({ "result": "deny", "text": "Fees are due." }));

    let answer = user.sign_in(&node.router, LOGIN).await;

    assert!(
        answer.status == 403 && answer.body.contains("Fees are due."),
        "{answer:?}"
    );
    for path in ["/cas/v1/tickets", "/cas/v1/users"] {
        assert_eq!(
            Browser::new()
                .post(&node.router, path, &PASSWORD)
                .await
                .status,
            401,
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_hook_can_deny_each_output_after_the_login() {
    let (world, hook) = World::start_with_hook().await;
    // The login is allowed, and each service is denied.
    hook.follows(|request| {
        let is_allowed = request["event"] == "login" || request["service"]["url"] == PROXY;
        Some(match is_allowed {
            true => json!({ "result": "allow", "attributes": { "room": ["attic"] } }),
            false => json!({ "result": "deny" }),
        })
    });
    for login in [Login::Password, Login::Rest, Login::Ecp] {
        world.configure(|config| config.hook.services.clear());
        let mut user = world.log_in("other", login, &Entry::operator()).await;
        world.configure(|config| config.hook.services = vec!["*".to_owned()]);
        for output in Rule::AccountCheck.outputs(login) {
            let outcome = world.try_output(&mut user, output, Service::Staff).await;
            let is_site = matches!(output, Output::Console | Output::Account);
            assert_eq!(
                outcome.is_granted(),
                is_site,
                "{login:?} to {output:?}: {outcome:?}"
            );
        }
    }

    // A node that does not know the hook would grant roles for its attributes.
    world.configure(|config| config.hook.services.clear());
    for is_known in [true, false] {
        if !is_known {
            world
                .nodes()
                .iter()
                .for_each(|node| node.tickets.reads(&[KNOWN_AS]));
        }
        let is_told = || {
            world
                .nodes()
                .iter()
                .all(|node| node.tickets.is_read_by_all(HOOK_KNOWN_AS) == is_known)
        };
        until("the nodes know each other's release", is_told).await;
        let mut user = world
            .log_in(
                &format!("known{is_known}"),
                Login::Password,
                &Entry::operator(),
            )
            .await;
        let outcome = world
            .try_output(&mut user, Output::Cas, Service::Open)
            .await;
        assert!(
            outcome.is_granted() && outcome.lacks(&["attic"]) != is_known,
            "{outcome:?}"
        );
    }
}

#[tokio::test]
async fn a_hook_cannot_choose_the_user_name_at_a_service() {
    let (cluster, hook) = start(1, &[("hook.attributes", "alias")]).await;
    hook.answers(json!({ "result": "allow", "attributes": { "alias": ["professor"] } }));
    let (router, wiki) = (&cluster.nodes[0].router, "https://wiki.example.edu/");

    let answer = browser()
        .sign_in(router, &format!("/cas/login?service={wiki}"))
        .await;

    let released = validate(&cluster, 0, wiki, &answer).await;
    for part in ["<cas:user>casuser<", "<cas:alias>professor<"] {
        assert!(released.contains(part), "{part}: {released}");
    }
}

/// Logs in at the vault with password and code.
async fn with_both_factors(user: &mut Browser, cluster: &Cluster) -> Answer {
    let (node, login) = (
        &cluster.nodes[0],
        "/cas/login?service=https://vault.example.edu/",
    );
    let code = give_app(node, "casuser", "phone").await.code();
    let page = user.sign_in(&node.router, login).await;
    let fields = [
        ("_eventId", "factor"),
        ("attempt", hidden(&page, "<form", "attempt")),
        ("code", code.as_str()),
    ];
    answer_login(user, node, (login, &page), &fields).await
}

#[tokio::test]
async fn a_visit_spares_the_call_neither_after_a_new_login_nor_after_the_factor_has_expired() {
    let (cluster, hook) = start(1, &[("hook.services", "1")]).await;
    let node = &cluster.nodes[0];
    hook.follows(|request| {
        Some(json!({ "result": "allow", "require_mfa": request["event"] == "service" }))
    });
    let (mut user, mut other) = (browser(), browser());
    assert!(
        with_both_factors(&mut user, &cluster)
            .await
            .ticket()
            .is_some()
    );
    assert!(user.get(&node.router, LOGIN).await.ticket().is_some());
    node.reconfigure(|config| config.factors.counts_for = Period(Duration::from_millis(1)));
    tokio::time::sleep(Duration::from_millis(5)).await;
    let page = user.get(&node.router, LOGIN).await;
    assert!(page.body.contains("name=\"attempt\""), "{page:?}");

    hook.answers(allow());
    other.sign_in(&node.router, "/cas/login").await;
    assert!(other.get(&node.router, LOGIN).await.ticket().is_some());
    // The visit must not have the millisecond of the next session.
    tokio::time::sleep(Duration::from_millis(5)).await;
    let renew = format!("{AT_LIBRARY}&renew=true");
    assert!(other.sign_in(&node.router, &renew).await.ticket().is_some());
    hook.answers(json!({ "result": "deny" }));
    assert_eq!(other.get(&node.router, LOGIN).await.status, 403);
}

#[tokio::test]
async fn a_factor_that_is_removed_during_an_interrupt_counts_no_more() {
    let (cluster, hook) = start(1, &[]).await;
    let message = json!({ "result": "interrupt", "kind": "message", "text": "Hello" });
    interrupt_at(&hook, "login", message);
    let (node, mut user) = (&cluster.nodes[0], browser());
    let page = with_both_factors(&mut user, &cluster).await;
    assert!(page.body.contains("Hello"), "{page:?}");
    let remove = |record: &mut Record| {
        record.apps.clear();
        true
    };
    let factors = node.sso.factors.as_ref().unwrap();
    assert!(
        factors
            .change(&UserName::from_stored("casuser"), "casuser", remove)
            .await
            .unwrap()
    );

    let answer = submit(&mut user, &cluster, &page, &[("_eventId", "interrupt")]).await;

    assert!(
        answer.ticket().is_none() && answer.tgc().is_none(),
        "{answer:?}"
    );
    assert!(answer.body.contains("name=\"attempt\""), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_factor_that_is_removed_during_the_call_opens_nothing() {
    let (cluster, hook) = start(1, &[]).await;
    let factors = cluster.nodes[0].sso.factors.clone().unwrap();
    hook.follows(move |_| {
        let user = UserName::from_stored("casuser");
        let removed = factors.change(&user, "casuser", |record: &mut Record| {
            record.apps.clear();
            true
        });
        let runtime = tokio::runtime::Handle::current();
        assert!(tokio::task::block_in_place(|| runtime.block_on(removed)).unwrap());
        Some(allow())
    });

    let answer = with_both_factors(&mut browser(), &cluster).await;

    assert_eq!(hook.requests().len(), 1);
    assert!(answer.status == 424 && answer.tgc().is_none(), "{answer:?}");
}
