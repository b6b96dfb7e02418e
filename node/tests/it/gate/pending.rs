//! A pending login belongs to its user, and a proxy's retries do not multiply calls.

use castor_proto::ticket::TicketKind;
use serde_json::{Value, json};

use super::hook::{allow, interrupt_at, start};
use super::logins::{Entry, User};
use super::table::Login;
use super::world::World;
use crate::factors::{answer_login, give_app};
use crate::util::cluster::until;
use crate::util::hook::Hook;
use crate::util::operators::Who;
use crate::util::sites::browser;
use crate::util::slapd::PASSWORD;
use crate::util::{Answer, Browser, Node};

pub(super) fn terms() -> Value {
    json!({ "result": "interrupt", "kind": "terms", "text": "Be kind" })
}

#[track_caller]
pub(super) fn assert_login_form(user: &User) {
    let page = user.page.as_ref().unwrap();
    assert!(
        page.tgc().is_none() && page.body.contains("name=\"password\""),
        "{}: {page:?}",
        user.name
    );
}

#[track_caller]
fn assert_ticket(user: &User) {
    let page = user.page.as_ref().unwrap();
    assert!(page.ticket().is_some(), "{}: {page:?}", user.name);
}

/// The sum of a counter over these nodes and all labels.
fn count(nodes: &[Node], name: &str) -> f64 {
    let families = nodes.iter().flat_map(|node| node.metrics.gather());
    let metrics = families
        .filter(|family| family.name() == name)
        .flat_map(|family| family.get_metric().to_vec());
    metrics.map(|metric| metric.get_counter().get_value()).sum()
}

async fn start_world() -> (World, Hook) {
    let (world, hook) = World::start_with_hook().await;
    // The offer of a passkey would come before the ticket.
    world.configure(|config| config.passkeys.allowed.clear());
    interrupt_at(&hook, "login", terms());
    (world, hook)
}

#[tokio::test]
async fn a_login_at_a_second_factor_ends_and_the_next_one_works() {
    let world = World::start().await;
    for login in [Login::Totp, Login::Key, Login::Duo, Login::BypassCode] {
        let mut user = world.enrol("user", login, &Entry::operator()).await;
        world.begin_login(&mut user).await;
        world.end_sessions(&format!("user={}", user.name)).await;
        world.finish_login(&mut user).await;
        assert_login_form(&user);

        world.begin_login(&mut user).await;
        world.finish_login(&mut user).await;
        assert!(user.page.unwrap().tgc().is_some(), "{login:?}");
    }
}

#[tokio::test]
async fn a_revoked_enrollment_ends_before_its_code_is_checked() {
    let world = World::start().await;
    world.configure(|config| config.factors.duo.host = None);
    let mut user = world
        .enrol("user", Login::Password, &Entry::operator())
        .await;
    // The service needs a factor, and the user has none.
    user.login = Login::Totp;
    world.begin_login(&mut user).await;
    world.end_sessions("user=user0").await;

    world.send_factor(&mut user, &[("code", "123456")]).await;

    assert_login_form(&user);
    assert_eq!(world.count_events("second factor: "), 0);
}

#[tokio::test]
async fn only_ending_all_sessions_of_its_user_ends_a_login() {
    let (world, _hook) = start_world().await;
    let mut user = world
        .enrol("user", Login::Password, &Entry::operator())
        .await;
    give_app(world.node(), &user.name, "Phone").await;
    for (method, path, form, ends) in [
        ("POST", "/admin/v1/sessions/end", "user=USER0", true),
        ("POST", "/admin/v1/sessions/end", "user=casuser", false),
        (
            "POST",
            "/admin/v1/sessions/end",
            "user=user0&service=wiki",
            false,
        ),
        ("DELETE", "/cas/actuator/ssoSessions/users/user0", "", true),
        ("DELETE", "/cas/actuator/ssoSessions?type=ALL", "", true),
        ("POST", "/admin/v1/sessions/end", "older_than=3600", false),
        ("POST", "/admin/v1/factors/reset", "user=user0", true),
    ] {
        user.browser = browser();
        world.send_password(&mut user).await;
        let (status, text) = world
            .node()
            .operators
            .ask_at(Who::Socket, method, path, form)
            .await;
        assert_eq!(status, 200, "{path}: {text}");
        world.send_form(&mut user, "interrupt", &[]).await;
        println!("{path} {form}");
        if ends {
            assert_login_form(&user);
        } else {
            assert_ticket(&user);
        }
    }
}

async fn change_password(world: &World, user: &User, form: &Answer) -> Answer {
    let fields = [
        ("_eventId", "change"),
        ("username", &user.name),
        ("password", PASSWORD),
        ("newPassword", "Difference"),
        ("confirmedPassword", "Difference"),
    ];
    answer_login(&mut browser(), world.node(), ("/cas/login", form), &fields).await
}

#[tokio::test]
async fn a_password_change_ends_pending_logins_and_no_session() {
    let (world, hook) = start_world().await;
    for place in ["directory", "form"] {
        interrupt_at(&hook, "login", terms());
        let mut user = world
            .log_in(place, Login::Password, &Entry::operator())
            .await;
        world.send_form(&mut user, "interrupt", &[]).await;
        let mut logged_in = std::mem::replace(&mut user.browser, browser());
        world.send_password(&mut user).await;
        hook.answers(allow());

        if place == "form" {
            let form = browser().get(&world.node().router, "/cas/login").await;
            let changed = change_password(&world, &user, &form).await;
            assert!(changed.tgc().is_some(), "{changed:?}");
        } else {
            world.slapd.record_password_change(&user.name);
        }

        world.send_form(&mut user, "interrupt", &[]).await;
        assert_login_form(&user);
        user.page = Some(
            logged_in
                .get(&world.node().router, &user.login_page())
                .await,
        );
        assert_ticket(&user);
    }
}

#[tokio::test]
async fn a_revoked_password_form_changes_nothing() {
    let world = World::start().await;
    let mut user = world
        .enrol("user", Login::Password, &Entry::operator())
        .await;
    let form = browser().get(&world.nodes()[0].router, "/cas/login").await;
    world.let_pass(1).await;
    world.end_sessions("user=user0").await;

    user.page = Some(change_password(&world, &user, &form).await);

    assert_login_form(&user);
    world.send_password(&mut user).await;
    assert!(user.page.unwrap().tgc().is_some());
}

#[tokio::test]
async fn a_sealed_login_does_not_outlive_the_memory_of_its_revocation() {
    let world = World::start().await;
    let mut user = world.enrol("user", Login::Totp, &Entry::operator()).await;
    // A login that could go to Duo is stored.
    world.configure(|config| config.factors.duo.host = None);
    until("logins are sealed", || {
        world
            .nodes()
            .iter()
            .all(|node| node.tickets.is_read_by_all("sealed-attempt"))
    })
    .await;
    world.begin_login(&mut user).await;
    world.end_sessions(&format!("user={}", user.name)).await;

    // What a restart of all nodes does.
    for store in world.nodes().iter().map(|node| node.handle.store()) {
        for key in (0..=u8::MAX).flat_map(|shard| store.keys_in(shard)) {
            store.lose(&key);
        }
    }

    world.finish_login(&mut user).await;
    assert_login_form(&user);
}

#[tokio::test]
async fn pending_logins_are_limited_per_user_and_the_newest_works_on_any_node() {
    let (world, hook) = start_world().await;
    world.configure(|config| config.hook.services = vec!["*".to_owned()]);
    interrupt_at(&hook, "service", terms());
    let mut other = world
        .log_in("other", Login::Password, &Entry::operator())
        .await;
    let mut user = world
        .enrol("user", Login::Password, &Entry::operator())
        .await;
    let node = &world.nodes()[0];
    user.browser.sign_in(&node.router, "/cas/login").await;
    let path = format!("{}{}", user.login_page(), "x".repeat(7_500));
    let mut pages = Vec::new();
    for _ in 0..60 {
        pages.push(user.browser.get(&node.router, &path).await);
    }

    assert!(node.handle.store().gauges().tickets(TicketKind::Tst) <= 14);
    assert!(count(world.nodes(), "castor_tickets_pending_login_limit_total") > 60.0);
    user.page = Some(pages.remove(30));
    world.send_form(&mut user, "interrupt", &[]).await;
    assert!(
        user.page.as_ref().unwrap().body.contains("Be kind"),
        "an evicted page starts again"
    );
    for _ in world.nodes() {
        user.page = pages.pop();
        world.send_form(&mut user, "interrupt", &[]).await;
        assert_ticket(&user);
    }
    world.send_form(&mut other, "interrupt", &[]).await;
    assert_ticket(&other);
    assert_eq!(world.count_events("HOOK_INTERRUPT_COMPLETED"), 4);
    assert!(
        world
            .nodes()
            .iter()
            .all(|node| node.sso.audit.refusals().is_empty()),
        "an interrupt is no refusal"
    );
}

/// A client behind a proxy that repeats requests.
fn behind_proxy() -> Browser {
    browser()
        .with("castor-request-id", "0123456789abcdef0123456789abcdef")
        .with("castor-hand-back", "404")
}

#[tokio::test]
async fn a_failing_hook_or_password_source_is_called_once_per_node() {
    let (mut world, hook) = start_world().await;
    hook.answers(allow());
    let user = world.log_in("user", Login::Rest, &Entry::operator()).await;
    let fields = [
        ("service", "https://open.example.edu/"),
        ("renew", "true"),
        ("username", &user.name),
        ("password", PASSWORD),
    ];
    hook.answers(json!("no verdict"));
    for (index, metric) in ["castor_hook_verdicts_total", "castor_authn_attempts_total"]
        .into_iter()
        .enumerate()
    {
        if index == 1 {
            world.slapd.stop();
        }
        let node = &world.nodes()[index];
        let mut calls = vec![count(world.nodes(), metric)];
        for _ in 0..2 {
            let answer = behind_proxy()
                .post(&node.router, &user.rest_session, &fields)
                .await;
            assert_eq!(answer.status, 404, "{answer:?}");
            calls.push(count(world.nodes(), metric));
        }
        assert!(
            calls[0] < calls[1] && calls[2] <= calls[1],
            "{metric}: {calls:?}"
        );
    }
}

#[tokio::test]
async fn only_a_request_that_calls_the_hook_asks_for_a_longer_timeout() {
    let (cluster, hook) = start(1, &[("hook.services", "1")]).await;
    let (node, mut patient) = (&cluster.nodes[0], browser());
    hook.answers(allow());
    patient.sign_in(&node.router, "/cas/login").await;
    let mut hurried = behind_proxy().with("castor-defer", "425");
    hurried.cookies = patient.cookies.clone();
    let login = "/cas/login?service=https://portal.example.edu/";

    for path in [login, &format!("{login}&gateway=true")] {
        assert_eq!(hurried.get(&node.router, path).await.status, 425);
    }

    assert_eq!(hook.requests().len(), 1);
    assert!(!cluster.audit_text(0).contains("NOT_CREATED"));
    assert!(patient.get(&node.router, login).await.ticket().is_some());
    assert!(hurried.get(&node.router, login).await.ticket().is_some());
}

#[tokio::test]
async fn a_failing_optional_hook_is_called_once_for_a_request() {
    let (cluster, hook) = start(1, &[("hook.services", "1"), ("hook.optional", "true")]).await;
    hook.answers(json!("no verdict"));

    for _ in 0..2 {
        let login = "/cas/login?service=https://portal.example.edu/";
        let answer = behind_proxy()
            .sign_in(&cluster.nodes[0].router, login)
            .await;
        assert!(answer.ticket().is_some(), "{answer:?}");
    }

    assert_eq!(hook.requests().len(), 1);
}
