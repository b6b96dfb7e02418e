//! A demo cluster with journals. Requests go directly to the nodes, so that no proxy hides a failure.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use castor_factors::totp::TotpSecret;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::oauth;
use crate::support::client::{UserAgent, encode, login_url};
use crate::support::demo::{DemoCluster, READY_TIMEOUT, signal};
use crate::support::listener::LogoutListener;
use crate::support::response::{BufferedResponse, unescape_html};
use crate::support::{codes, wait};

/// This service gets no logout requests, and may act as a proxy.
pub(super) const APP: &str = "http://127.0.0.1:8001/journal";
/// The demo requires MFA for this service.
pub(super) const MFA_APP: &str = "http://127.0.0.1:8001/secret";
pub(super) const PASSWORD: &str = "Mellon";
pub(super) const PASSWORD_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$VwUz59GwwrZ2w5WQX9+8UA$TiU7WtHcppuTRESA6RQUZNL4nuTi38c++nP+vKPj4ZQ";
const USERS: [&str; 8] = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "hal"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Logout {
    Complete,
    Partial,
}

pub(super) struct JournalCluster {
    pub(super) demo: DemoCluster,
}

impl JournalCluster {
    pub(super) fn start(nodes: usize, settings: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("create a folder");
        let (users, services) = (folder.path().join("users"), folder.path().join("services"));
        let entry = |name| format!("[[user]]\nname = '{name}'\npassword = '{PASSWORD_HASH}'\n");
        fs::write(&users, USERS.map(entry).concat()).expect("write the users");
        fs::create_dir(&services).expect("create a folder");
        let app = json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "id": 1, "name": "app", "serviceId": APP, "evaluationOrder": 0, "logoutType": "NONE",
            "proxyPolicy": {
                "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
                "pattern": "^https://localhost:\\d+/pgt$",
            },
        });
        fs::write(services.join("app-1.json"), app.to_string()).expect("write a definition");
        for client in oauth::CLIENTS {
            client.write_definition(&services, true);
        }
        let mut arguments = vec![
            format!("--nodes={nodes}"),
            format!("--users={}", users.display()),
            format!("--services={}", services.display()),
            "--set=tickets.snapshot=journal".to_owned(),
        ];
        arguments.extend(settings.iter().map(|setting| format!("--set={setting}")));
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let demo = DemoCluster::start_trusting_demo_ca(&arguments);
        let cluster = Self { demo };
        cluster.wait_until_written(0..nodes);
        cluster
    }

    pub(super) fn nodes(&self) -> Range<usize> {
        0..self.demo.cluster.nodes.len()
    }

    pub(super) fn url(&self, node: usize) -> &str {
        &self.demo.cluster.nodes[node].url
    }

    pub(super) fn state_folder(&self, node: usize) -> PathBuf {
        self.demo.cluster.nodes[node].config.with_file_name("state")
    }

    /// Changes a setting in the configuration of a stopped node.
    pub(super) fn configure(&self, node: usize, setting: &str, value: &str) {
        let (section, key) = setting.split_once('.').expect("section.key");
        let mut config = self.demo.config(node);
        let section = config[section].as_table_mut().expect("a section");
        section.insert(key.to_owned(), value.into());
        let path = &self.demo.cluster.nodes[node].config;
        fs::write(path, config.to_string()).expect("write the configuration");
    }

    /// Runs a command that must succeed, and returns its JSON.
    #[track_caller]
    pub(super) fn run(&self, node: usize, command: &[&str]) -> Value {
        let output = self.demo.admin(node, &[command, &["--json"]].concat());
        assert!(output.status.success(), "{command:?}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    pub(super) fn wait_for_status(&self, node: usize, text: &str) {
        wait::until(text, READY_TIMEOUT, || {
            let output = self.demo.admin(node, &["status"]);
            String::from_utf8_lossy(&output.stdout).find(text)
        });
    }

    pub(super) fn wait_for_metric(&self, node: usize, name: &str, value: f64) {
        wait::until(&format!("{name} is {value}"), READY_TIMEOUT, || {
            (self.demo.metric(node, name) == value).then_some(())
        });
    }

    pub(super) fn wait_until_written(&self, nodes: Range<usize>) {
        for node in nodes {
            self.wait_for_metric(node, "castor_journal_survives_crash", 1.0);
            self.wait_for_metric(node, "castor_journal_lag_seconds", 0.0);
        }
    }

    /// Waits until the journals no longer depend on a node that has crashed. Gossip may report its
    /// death while it still counts as reached, and the journals that name it as current.
    pub(super) fn wait_until_outlived(&self, survivors: Range<usize>, crashed: &str) {
        let reachable = format!("castor_cluster_peer_reachable{{peer=\"{crashed}\"}}");
        for node in survivors.clone() {
            self.wait_for_status(node, "dead");
            self.wait_for_metric(node, &reachable, 0.0);
        }
        self.wait_until_written(survivors);
    }

    /// Kills the nodes. It suspends them first, so that none sees another fail.
    pub(super) fn crash(&mut self, nodes: Range<usize>) {
        for node in &self.demo.cluster.nodes[nodes.clone()] {
            signal("STOP", node.pid);
        }
        nodes.for_each(|node| self.demo.kill(node));
    }

    pub(super) fn crash_when_written(&mut self) {
        self.wait_until_written(self.nodes());
        self.crash(self.nodes());
    }

    pub(super) fn start_nodes(&mut self, nodes: Range<usize>) {
        nodes.clone().for_each(|node| self.demo.restart(node));
        nodes.for_each(|node| self.demo.wait_ready(node));
    }

    pub(super) fn log_in(&self, node: usize, user: &str) -> UserAgent {
        let mut browser = self.demo.client();
        browser
            .log_in_as(self.url(node), APP, user, PASSWORD)
            .ticket();
        browser
    }

    /// Enters the password of the demo's TOTP user, and returns the prompt for the code.
    pub(super) fn begin_mfa_login(&self, browser: &mut UserAgent) -> BufferedResponse {
        let prompt = browser.log_in_as(self.url(0), MFA_APP, "casfactor", PASSWORD);
        assert!(is_mfa_prompt(&prompt), "{prompt:?}");
        prompt
    }

    pub(super) fn enter_code(
        &self,
        browser: &mut UserAgent,
        prompt: &BufferedResponse,
    ) -> BufferedResponse {
        let user = self.demo.cluster.factors.as_ref().expect("a TOTP user");
        let secret = TotpSecret::from_base32(&user.totp_secret).expect("a TOTP secret");
        let (_, mut fields) = find_form(prompt, "id=\"code\"");
        // The demo may have used the current code to enroll the user.
        fields.push((
            "code".to_owned(),
            secret.code(codes::current_step() + 1).to_string(),
        ));
        browser.post(&login_url(self.url(0), MFA_APP), &fields)
    }

    /// Logs out with a copy of the browser, so that `browser` keeps its cookie.
    pub(super) fn log_out(&self, node: usize, browser: &UserAgent) -> Logout {
        let page = browser.clone().get(&format!("{}/logout", self.url(node)));
        assert_eq!(page.status, 200, "{}", page.body);
        if page.body.contains("Some servers could not be reached") {
            Logout::Partial
        } else {
            Logout::Complete
        }
    }

    /// Returns whether the browser has a session. All nodes must agree.
    #[track_caller]
    pub(super) fn is_logged_in(&self, browser: &UserAgent) -> bool {
        let expected = self.is_logged_in_at(0, browser);
        for node in self.nodes().skip(1) {
            assert_eq!(self.is_logged_in_at(node, browser), expected, "at {node}");
        }
        expected
    }

    #[track_caller]
    pub(super) fn is_logged_in_at(&self, node: usize, browser: &UserAgent) -> bool {
        let response = browser.clone().get(&login_url(self.url(node), APP));
        let has_ticket = response.header("location").contains("ticket=");
        assert!(has_ticket || response.is_login_form(), "{response:?}");
        has_ticket
    }

    /// Opens a path at the first node, and follows the redirects within Castor.
    pub(super) fn open(&self, browser: &mut UserAgent, path: &str) -> BufferedResponse {
        let response = browser.get(&format!("{}{path}", self.url(0)));
        self.follow(browser, response)
    }

    pub(super) fn follow(
        &self,
        browser: &mut UserAgent,
        response: BufferedResponse,
    ) -> BufferedResponse {
        let location = response.header("location");
        let next = location.strip_prefix(&self.demo.cluster.front);
        match next.or(location.strip_prefix("/cas")) {
            Some(next) => self.open(browser, next),
            None => response,
        }
    }

    /// Submits the first form of `page` that contains `text` to the first node.
    pub(super) fn submit(
        &self,
        browser: &mut UserAgent,
        page: &BufferedResponse,
        text: &str,
    ) -> BufferedResponse {
        let (action, fields) = find_form(page, text);
        let (_, path) = action.split_once("/cas").expect("a path of Castor");
        let pairs = fields
            .iter()
            .map(|(name, value)| format!("{name}={}", encode(value)));
        let cookies = browser.cookie_header().unwrap_or_default();
        let headers = [
            ("content-type", "application/x-www-form-urlencoded"),
            ("sec-fetch-site", "same-origin"),
            ("cookie", &cookies),
        ];
        let body = pairs.collect::<Vec<_>>().join("&");
        browser.post_text(&format!("{}{path}", self.url(0)), &headers, &body)
    }
}

pub(super) fn is_mfa_prompt(page: &BufferedResponse) -> bool {
    page.body.contains("one-time-code")
}

pub(super) fn wait_for_logout_request(listener: &LogoutListener, ticket: &str) {
    wait::until("the service gets a logout request", READY_TIMEOUT, || {
        let mut requests = listener.requests("POST ").into_iter();
        requests.find(|(text, _)| {
            percent_decode_str(text)
                .decode_utf8_lossy()
                .contains(ticket)
        })
    });
}

/// Returns the action and the hidden fields of the first form that contains `text`.
fn find_form(page: &BufferedResponse, text: &str) -> (String, Vec<(String, String)>) {
    let form = page
        .body
        .split("<form")
        .skip(1)
        .find(|form| form.contains(text));
    let form = form.unwrap_or_else(|| panic!("no form has {text}: {page:?}"));
    let (_, action) = form.split_once("action=\"").expect("an action");
    let (action, _) = action.split_once('"').expect("a closing quote");
    let form = BufferedResponse {
        status: page.status,
        headers: page.headers.clone(),
        body: form.to_owned(),
    };
    (unescape_html(action), form.hidden_fields())
}
