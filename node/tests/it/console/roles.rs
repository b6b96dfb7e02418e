//! Tests what each role may see and change, on every route of the console and of the help desk
//! socket. A route that is missing from these tables fails the test.

use std::collections::BTreeSet;

use castor_authn::throttle::{ThrottleCounter, ThrottleFilter};
use castor_proto::seal::KeyPurpose;

use super::{ADMIN, VIEWER, browser, open_as};
use crate::factors::{enroll_totp, fail_login, mfa_record};
use crate::util::cluster::TestNode;
use crate::util::operators::AdminCaller;
use crate::util::{Browser, ClusterOptions, TestCluster, route_paths};

const HELP_DESK: (&str, &str) = ("jdoe7", "Mellon");
const ORDINARY_USER: &str = "former";

/// Who may use a route. In a query or form, `USER` and `HANDLE` stand for a user and for the handle
/// of that user's wrong MFA codes.
#[derive(Clone, Copy)]
enum Rule {
    /// A page without data about users, for every role.
    AnyRole,
    /// A page for viewers and administrators.
    ViewersOnly,
    /// A form for administrators.
    AdminsOnly,
    /// With this query, the response has this text if and only if the role may see the user.
    Shows(&'static str, &'static str),
    /// This form changes the user if and only if the role may do that.
    Changes(&'static str),
}

use Rule::{AdminsOnly, AnyRole, Changes, Shows, ViewersOnly};

/// The changes come last, because they remove what the pages show.
const CONSOLE_ROUTES: &[(&str, Rule)] = &[
    ("", ViewersOnly),
    ("/", ViewersOnly),
    ("/applications", ViewersOnly),
    ("/applications/{id}", ViewersOnly),
    ("/applications/{id}/history", ViewersOnly),
    ("/applications/change", AdminsOnly),
    ("/applications/oidc-key", AdminsOnly),
    ("/applications/save", AdminsOnly),
    ("/applications/secret", AdminsOnly),
    ("/capacity", ViewersOnly),
    ("/continue/{id}", AnyRole),
    ("/events", ViewersOnly),
    ("/factors", Shows("", "Phone of USER")),
    ("/factors", Shows("user=USER", "Phone of USER")),
    ("/factors", Shows("user=USER&reset=true", "Phone of USER")),
    ("/factors/token", AdminsOnly),
    ("/refusals", Shows("user=USER", "<bdi>USER</bdi>")),
    ("/sessions", ViewersOnly),
    ("/sessions/end", AdminsOnly),
    ("/settings", ViewersOnly),
    ("/settings/{key}", ViewersOnly),
    ("/settings/notice", ViewersOnly),
    ("/settings/notice", AdminsOnly),
    ("/settings/save", AdminsOnly),
    ("/throttled", Shows("all=true", "<bdi>USER</bdi>")),
    ("/throttled", Shows("user=USER&all=true", "1 wrong code")),
    ("/user", Shows("user=USER", "Phone of USER")),
    ("/user", Shows("user=USER", "1 wrong code")),
    ("/throttled/free", Changes("handle=HANDLE")),
    ("/factors/pass", Changes("user=USER")),
    ("/factors/pass", Changes("user=USER&end=true")),
    ("/factors/reset", Changes("user=USER")),
];

const SOCKET_ROUTES: &[(&str, Rule)] = &[
    ("/status", AnyRole),
    ("/factors", Shows("", "Phone of USER")),
    ("/factors", Shows("user=USER", "Phone of USER")),
    ("/refusals", Shows("user=USER", "\"person\":\"USER\"")),
    ("/throttles", Shows("all=true", "HANDLE")),
    ("/throttles", Shows("all=true&user=USER", "HANDLE")),
    ("/throttles", Shows("all=true&handle=HANDLE", "HANDLE")),
    ("/throttles/clear", Changes("handle=HANDLE")),
    ("/throttles/clear", Changes("user=USER")),
    ("/factors/pass", Changes("user=USER")),
    ("/factors/pass", Changes("user=USER&end=true")),
    ("/factors/reset", Changes("user=USER")),
];

/// Which users a role may see or change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Nobody,
    OrdinaryUsers,
    Everybody,
}

impl Reach {
    fn includes(self, user: &str) -> bool {
        self == Self::Everybody || self == Self::OrdinaryUsers && user == ORDINARY_USER
    }
}

/// A user with a factor, a refusal, a wrong password and a wrong code.
struct Target {
    name: &'static str,
    handle: String,
}

impl Target {
    async fn create(node: &TestNode, name: &'static str) -> Self {
        enroll_totp(node, name, &format!("Phone of {name}")).await;
        fail_login(node, name).await;
        let attempt = node.sso.throttle.begin_code_attempt(name).unwrap();
        attempt.record_failure().await;

        let counters = counters(node, name);
        let wrong_codes = counters
            .iter()
            .find(|counter| counter.scope.as_str() == "code");
        let handle = wrong_codes.unwrap().handle.clone();
        Self { name, handle }
    }

    fn fill_in(&self, text: &str) -> String {
        text.replace("USER", self.name)
            .replace("HANDLE", &self.handle)
    }

    /// Returns everything that the help desk's forms can change.
    fn state(&self, node: &TestNode) -> (usize, bool, usize) {
        let record = mfa_record(node, self.name);
        let bypass_code = node.sso.factors.active_bypass_code(&record);
        (
            record.totp.len(),
            bypass_code.is_some(),
            counters(node, self.name).len(),
        )
    }
}

fn counters(node: &TestNode, user: &str) -> Vec<ThrottleCounter> {
    node.sso.throttle.list_counters(&ThrottleFilter {
        user: Some(user.to_owned()),
        ..ThrottleFilter::default()
    })
}

async fn start(admins: &'static str, viewers: &'static str) -> TestCluster {
    let options = ClusterOptions {
        settings: vec![
            ("console.admins", admins),
            ("console.viewers", viewers),
            ("console.help_desk", HELP_DESK.0),
        ],
        ..ClusterOptions::default()
    };
    TestCluster::start(1, options).await
}

/// Creates an ordinary user, a viewer and an administrator, except for the operator.
async fn create_targets(cluster: &TestCluster, operator: &str) -> Vec<Target> {
    let mut targets = Vec::new();
    for name in [ORDINARY_USER, VIEWER.0, ADMIN.0] {
        if name != operator {
            targets.push(Target::create(&cluster.nodes[0], name).await);
        }
    }
    // Wait until the refusals are recorded.
    cluster.audit_events(0);
    targets
}

/// An operator who is logged in to the console.
struct ConsoleUser<'a> {
    node: &'a TestNode,
    name: &'static str,
    browser: Browser,
}

impl<'a> ConsoleUser<'a> {
    async fn log_in(node: &'a TestNode, credentials: (&'static str, &str)) -> Self {
        let mut browser = browser();
        open_as(&mut browser, &[&node.router], "/cas/console", credentials).await;
        let name = credentials.0;
        Self {
            node,
            name,
            browser,
        }
    }

    async fn get(&mut self, path: &str) -> (u16, String) {
        let path = format!("/cas/console{path}");
        let page = self.browser.get(&self.node.router, &path).await;
        (page.status.as_u16(), page.body)
    }

    /// Posts a form with a valid CSRF token, even if no page offers this form to the role.
    async fn post(&mut self, path: &str, form: &str) -> u16 {
        let ring = self.node.handle.keyring();
        let key = ring.current().subkey(KeyPurpose::LoginFlow);
        let mut token =
            blake3::Hasher::new_keyed(&blake3::derive_key("castor 2026 console form v1", key));
        token.update(&self.node.handle.store().sessions_of(self.name)[0].0);
        token.update(format!("/console{path}").as_bytes());
        let token = token.finalize().to_hex();

        let fields = form.split('&').filter_map(|field| field.split_once('='));
        let fields: Vec<_> = fields.chain([("token", token.as_str())]).collect();
        let path = format!("/cas/console{path}");
        self.browser
            .post(&self.node.router, &path, &fields)
            .await
            .status
            .as_u16()
    }
}

#[tokio::test]
async fn every_route_is_in_the_tables() {
    let cluster = start(ADMIN.0, VIEWER.0).await;
    let node = &cluster.nodes[0];
    for (router, prefix, table) in [
        (&node.router, "/cas/console", CONSOLE_ROUTES),
        (&node.operators.help_desk, "", SOCKET_ROUTES),
    ] {
        let paths = route_paths(router);
        let served = paths.iter().filter_map(|path| path.strip_prefix(prefix));
        let served: BTreeSet<&str> = served
            .map(|path| path.trim_start_matches("/admin/v1"))
            .collect();
        assert_eq!(served, table.iter().map(|(path, _)| *path).collect());
    }
}

#[tokio::test]
async fn each_console_role_sees_and_changes_only_its_users() {
    use Reach::{Everybody, Nobody, OrdinaryUsers};
    for (operator, viewers, sees, changes) in [
        (ADMIN, VIEWER.0, Everybody, Everybody),
        (VIEWER, VIEWER.0, Everybody, Nobody),
        (HELP_DESK, VIEWER.0, OrdinaryUsers, OrdinaryUsers),
        (HELP_DESK, "professor,jdoe7", Everybody, OrdinaryUsers),
    ] {
        let cluster = start(ADMIN.0, viewers).await;
        let node = &cluster.nodes[0];
        let mut console = ConsoleUser::log_in(node, operator).await;
        let targets = create_targets(&cluster, operator.0).await;

        for (route, rule) in CONSOLE_ROUTES {
            let case = format!("{route} as {} with viewers {viewers}", operator.0);
            let path = route.replace("{id}", "1").replace("{key}", "web.title");
            match *rule {
                AnyRole => assert_eq!(console.get(&path).await.0, 200, "{case}"),
                ViewersOnly => {
                    let is_refused = matches!(console.get(&path).await.0, 303 | 403);
                    assert_eq!(is_refused, sees != Everybody, "{case}");
                }
                AdminsOnly => {
                    let is_refused = console.post(&path, "").await == 403;
                    assert_eq!(is_refused, changes != Everybody, "{case}");
                }
                Shows(query, text) => {
                    for target in &targets {
                        let (_, page) = console
                            .get(&target.fill_in(&format!("{path}?{query}")))
                            .await;
                        let case = format!("{case}, {query}, {}: {page}", target.name);
                        assert_eq!(
                            page.contains(&target.fill_in(text)),
                            sees.includes(target.name),
                            "{case}"
                        );

                        let has_button = [
                            "name=\"user\" value=\"USER\">",
                            "HANDLE",
                            "user=USER&amp;reset",
                        ]
                        .iter()
                        .any(|part| page.contains(&target.fill_in(part)));
                        let may_have_button = changes.includes(target.name);
                        assert_eq!(has_button, may_have_button && path != "/refusals", "{case}");
                    }
                }
                Changes(form) => {
                    for target in &targets {
                        let before = target.state(node);
                        console.post(&path, &target.fill_in(form)).await;
                        let is_changed = target.state(node) != before;
                        assert_eq!(
                            is_changed,
                            changes.includes(target.name),
                            "{case}, {form}, {}",
                            target.name
                        );
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn each_socket_sees_and_changes_only_its_users() {
    for (caller, admins, viewers, reach) in [
        (AdminCaller::Socket, ADMIN.0, VIEWER.0, Reach::Everybody),
        (
            AdminCaller::HelpDesk,
            ADMIN.0,
            VIEWER.0,
            Reach::OrdinaryUsers,
        ),
        // The ordinary user is disabled, so that its groups and its role are unknown.
        (
            AdminCaller::HelpDesk,
            "memberOf=staff",
            "memberOf=faculty",
            Reach::Nobody,
        ),
    ] {
        let cluster = start(admins, viewers).await;
        let node = &cluster.nodes[0];
        let targets = create_targets(&cluster, "").await;

        for (route, rule) in SOCKET_ROUTES {
            for target in &targets {
                let path = format!("/admin/v1{route}");
                let is_done = match *rule {
                    Shows(query, text) => {
                        let path = target.fill_in(&format!("{path}?{query}"));
                        let (_, body) = node.operators.request(caller, "GET", &path, "").await;
                        body.contains(&target.fill_in(text))
                    }
                    Changes(form) => {
                        let before = target.state(node);
                        node.operators
                            .request(caller, "POST", &path, &target.fill_in(form))
                            .await;
                        target.state(node) != before
                    }
                    AnyRole | ViewersOnly | AdminsOnly => {
                        let (_, body) = node.operators.request(caller, "GET", &path, "").await;
                        assert!(!body.contains(target.name), "{route}: {body}");
                        continue;
                    }
                };
                assert_eq!(
                    is_done,
                    reach.includes(target.name),
                    "{route} as {caller:?}, {admins}, {}",
                    target.name
                );
            }
        }
    }
}

#[tokio::test]
async fn help_desk_cannot_reach_privileged_counters_indirectly() {
    for (admins, viewers) in [(ADMIN.0, VIEWER.0), ("memberOf=staff", "memberOf=faculty")] {
        let cluster = start(admins, viewers).await;
        let node = &cluster.nodes[0];
        let admin = Target::create(node, ADMIN.0).await;
        // No source lists this name, as with the users of a directory.
        let unlisted = Target::create(node, "unlisted").await;
        let before = [admin.state(node), unlisted.state(node)];

        let mask = node.sso.throttle.mask(ADMIN.0);
        for selection in [
            "all=true",
            "user=CASUSER",
            "user=c%C3%A1suser",
            &format!("user={mask}"),
            &format!("handle={}", unlisted.handle),
        ] {
            let operators = &node.operators;
            let path = format!(
                "/admin/v1/throttles?{selection}&{}",
                if selection == "all=true" {
                    ""
                } else {
                    "all=true"
                }
            );
            let (_, listed) = operators
                .request(AdminCaller::HelpDesk, "GET", &path, "")
                .await;
            assert!(
                !listed.contains(&admin.handle) && !listed.contains(&unlisted.handle),
                "{selection}: {listed}"
            );

            operators
                .request(
                    AdminCaller::HelpDesk,
                    "POST",
                    "/admin/v1/throttles/clear",
                    selection,
                )
                .await;
            assert_eq!(
                [admin.state(node), unlisted.state(node)],
                before,
                "{selection}"
            );
        }
    }
}

#[tokio::test]
async fn help_desk_unlocks_unlisted_user_after_searching_by_name() {
    let cluster = start(ADMIN.0, VIEWER.0).await;
    let node = &cluster.nodes[0];
    let mut console = ConsoleUser::log_in(node, HELP_DESK).await;
    let target = Target::create(node, "unlisted").await;

    let (_, page) = console.get("/throttled?user=unlisted&all=true").await;
    assert!(
        page.contains(&target.handle) && page.contains("name=\"user\" value=\"unlisted\">"),
        "{page}"
    );

    console
        .post(
            "/throttled/free",
            &target.fill_in("handle=HANDLE&user=USER"),
        )
        .await;
    assert_eq!(
        counters(node, target.name).len(),
        1,
        "only the wrong password remains"
    );
}

#[tokio::test]
async fn blank_or_misspelled_selector_changes_nothing() {
    let cluster = start(ADMIN.0, VIEWER.0).await;
    let node = &cluster.nodes[0];
    let mut console = ConsoleUser::log_in(node, ADMIN).await;
    ConsoleUser::log_in(node, VIEWER).await;
    let target = Target::create(node, VIEWER.0).await;
    let before = target.state(node);

    for (path, form) in [
        ("/sessions/end", ""),
        ("/sessions/end", "user=professor&handle="),
        ("/sessions/end", "user=professor&handle= "),
        ("/sessions/end", "user=professor&handle=a&handle=b"),
        ("/sessions/end", "user=professor&handel=a"),
        ("/throttled/free", "user=professor&handle="),
        ("/factors/reset", "user= "),
        ("/factors/pass", "user="),
    ] {
        assert_eq!(console.post(path, form).await, 400, "{path} {form}");
    }

    for (method, path, body) in [
        ("POST", "/admin/v1/sessions/end", "service="),
        ("POST", "/admin/v1/sessions/end", "older_than=0&user=+"),
        ("POST", "/admin/v1/sessions/end", "older_than=0&address="),
        ("POST", "/admin/v1/sessions/end", "older_than=0&handle="),
        ("POST", "/admin/v1/sessions/end", "older_than=0&usr=jane"),
        (
            "POST",
            "/admin/v1/sessions/end",
            "older_than=&user=professor",
        ),
        ("POST", "/admin/v1/sessions/end?user=jane", "older_than=0"),
        ("POST", "/admin/v1/throttles/clear", "user="),
        (
            "POST",
            "/admin/v1/throttles/clear",
            "user=professor&address=",
        ),
        ("POST", "/admin/v1/throttles/clear", "all=true&usr=jane"),
        ("POST", "/admin/v1/throttles/clear?user=jane", "all=true"),
        ("POST", "/admin/v1/factors/reset", "user=+&force=true"),
        ("POST", "/admin/v1/factors/pass", "user=+&end=true"),
        ("POST", "/admin/v1/factors/move", "from=+&to=jane"),
        ("POST", "/admin/v1/factors/tokens/take", "serial="),
        ("POST", "/admin/v1/factors/tokens/remove", "serial=+"),
        ("POST", "/admin/v1/members/ban", "node="),
        ("POST", "/admin/v1/keys/remove", "id="),
        ("POST", "/admin/v1/oidc/keys/retire", r#"{"kid": ""}"#),
        ("POST", "/admin/v1/saml/keys/retire", r#"{"id": ""}"#),
        (
            "POST",
            "/admin/v1/documents/services",
            r#"[{"key": " ", "content": null}]"#,
        ),
        ("DELETE", "/cas/actuator/ssoSessions?type=ALL&username=", ""),
        (
            "DELETE",
            "/cas/actuator/ssoSessions?type=ALL&username=%20",
            "",
        ),
        ("DELETE", "/cas/actuator/ssoSessions?type=ALL&user=jane", ""),
        ("DELETE", "/cas/actuator/ssoSessions?type=ALL&count=", ""),
        (
            "DELETE",
            "/cas/actuator/ssoSessions?type=ALL",
            "username=jane",
        ),
        ("DELETE", "/cas/actuator/ssoSessions/", ""),
        ("DELETE", "/cas/actuator/ssoSessions/users/", ""),
        ("DELETE", "/cas/actuator/ssoSessions/users/%20", ""),
        (
            "DELETE",
            "/cas/actuator/ssoSessions/users/professor?service=a",
            "",
        ),
        ("DELETE", "/cas/actuator/throttles?key=", ""),
        ("DELETE", "/cas/actuator/throttles?key=jane", ""),
        ("DELETE", "/cas/actuator/throttles?clear=false", ""),
    ] {
        let (status, text) = node
            .operators
            .request(AdminCaller::Socket, method, path, body)
            .await;
        assert_eq!(status, 400, "{path} {body}: {text}");
    }

    assert_eq!(target.state(node), before);
    assert_eq!(node.handle.store().sessions_of(VIEWER.0).len(), 1);
}
