//! An operator who acts at random, through the administration API and the users file.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use castor_loadtest::http::HttpRequest;
use http::{HeaderValue, Method, header};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::browser::{Browser, describe_unexpected};
use super::model::{Document, Promise, Receipt, Rule, Scope, Service, Subject, UserId, Write};
use super::user::{FILE_USERS, USERS, user_name};
use super::world::{Phase, World};
use crate::chance::Chance;
use crate::client::SimHttpClient;
use crate::cluster::{NODES, NodeHealth, node_name};
use crate::files::ADMIN_TOKEN;
use crate::machine::clock;

pub const WIKI_URL: &str = "https://wiki.example.org/in";
pub const NOTES_URL: &str = "https://notes.example.org/cb";
pub const NOTES_SECRET: &str = "Notes4711Secret";

const API: &str = "http://localhost/admin/v1";
const SIGNING_KEY: &str = include_str!("../../../../node/saml/testdata/idp.key");
const STORED_DOCUMENTS: [Document; 3] = [
    Document::MfaSetting,
    Document::Definition(Service::Wiki),
    Document::Definition(Service::Notes),
];
/// The cluster keeps 50 versions of a document, and the model expects to find all.
const MAX_WRITES: usize = 45;
/// How long a user stays disabled after every node has seen it.
const MIN_DISABLED_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
enum Action {
    EndSessions,
    ToggleMfa,
    ToggleService(Service),
    ToggleUser,
    Post(&'static str),
    RemoveMember,
}

/// Why a call of the administration API has not succeeded.
enum AdminCallError {
    NoAnswer,
    /// The node is still starting, and has done nothing.
    NoSessionsYet,
    /// The status and the body of any other error.
    Refused(u16, String),
}

impl fmt::Display for AdminCallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnswer => f.write_str("no answer"),
            Self::NoSessionsYet => f.write_str("503, the node has no sessions yet"),
            Self::Refused(status, body) => write!(f, "{status} {body}"),
        }
    }
}

/// The operator.
pub struct Operator {
    world: Rc<World>,
    browser: Browser,
    /// The rules as the operator has last tried to set them.
    rules: Vec<Rule>,
    writes: Vec<Document>,
    users_file_written_at: Duration,
}

impl Operator {
    pub fn new(seed: u64, world: Rc<World>) -> Self {
        let http = SimHttpClient::operator(Rc::clone(&world.cluster));
        Self {
            browser: Browser::new(Rc::clone(&world), http, Chance::new(seed, "operator")),
            world,
            rules: (0..USERS).step_by(2).map(Rule::MfaRequired).collect(),
            writes: Vec::new(),
            users_file_written_at: Duration::ZERO,
        }
    }

    /// Stores the signing key, the services and the MFA rule of a new cluster.
    pub async fn set_up(&mut self) {
        let key = json!({ "kid": "first", "private_key": SIGNING_KEY });
        let mut is_done = self.call(None, post_json("/oidc/keys", &key)).await.is_ok();
        is_done &= self
            .call(
                None,
                post_json("/oidc/keys/activate", &json!({ "kid": "first" })),
            )
            .await
            .is_ok();
        for document in STORED_DOCUMENTS {
            is_done &= self.write(document).await;
        }

        if !is_done {
            let text = "the new cluster cannot be set up".to_owned();
            self.world
                .model()
                .violate(Promise::Recovery, text, Subject::Cluster);
        }
    }

    /// Acts until the run closes.
    pub async fn run(mut self) {
        let mut checked_meetings = 0;

        while let Phase::Acting { meetings } = self.world.phase.get() {
            if checked_meetings < meetings {
                checked_meetings = meetings;
                for document in STORED_DOCUMENTS {
                    self.compare_histories(document).await;
                }
                self.world.finished_checks.update(|count| count + 1);
            }

            self.act().await;
            sleep(self.browser.chance.milliseconds(500..7_000)).await;
        }

        self.rules
            .retain(|rule| !matches!(rule, Rule::ServiceDisabled(_)));
        for document in STORED_DOCUMENTS {
            self.write(document).await;
        }
        while !self.enable_users() {
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn act(&mut self) {
        // Disabled services and users do little, so they are soon enabled again.
        let is_notes_disabled = self.rules.contains(&Rule::ServiceDisabled(Service::Notes));
        let has_disabled_user = self
            .rules
            .iter()
            .any(|rule| matches!(rule, Rule::UserDisabled(_)));
        let user = self.browser.chance.below(USERS);

        match self.browser.chance.weighted(&[
            (24, Action::EndSessions),
            (12, Action::ToggleMfa),
            (10, Action::ToggleService(Service::Wiki)),
            (
                if is_notes_disabled { 40 } else { 3 },
                Action::ToggleService(Service::Notes),
            ),
            (if has_disabled_user { 30 } else { 6 }, Action::ToggleUser),
            (5, Action::Post("/keys/rotate")),
            (2, Action::Post("/keys/rotate-data-key")),
            (6, Action::RemoveMember),
        ]) {
            Action::EndSessions => self.end_sessions(user).await,
            Action::ToggleMfa => self.toggle(Rule::MfaRequired(user)).await,
            Action::ToggleService(service) => self.toggle(Rule::ServiceDisabled(service)).await,
            Action::ToggleUser if has_disabled_user => drop(self.enable_users()),
            Action::ToggleUser => self.disable_user(user % FILE_USERS),
            Action::Post(path) => self.change_cluster(path, &[]).await,
            Action::RemoveMember => {
                let health = self.world.cluster.health();
                if let Some(node) = health.iter().position(|health| *health == NodeHealth::Down) {
                    self.change_cluster("/members/remove", &[("node", &node_name(node))])
                        .await;
                }
            }
        }
    }

    async fn end_sessions(&mut self, user: UserId) {
        let name = user_name(user);
        let open = self
            .world
            .model()
            .begin_revocation(Scope::User(user), clock::elapsed());

        let answer = self
            .call(None, post_form("/sessions/end", &[("user", &name)]))
            .await;
        self.note(
            Subject::User(user),
            &format!("ends the sessions of {name}"),
            &answer,
        );

        if matches!(answer, Err(AdminCallError::NoSessionsYet)) {
            return self.world.model().cancel_revocation(open);
        }
        self.world
            .model()
            .end_revocation(open, &self.browser.call(), answer.is_ok());
        if answer.is_ok() {
            self.world.count("revocations by the operator");
        }
    }

    async fn change_cluster(&mut self, path: &str, fields: &[(&str, &str)]) {
        let answer = self.call(None, post_form(path, fields)).await;

        let subject = if answer.is_ok() {
            Subject::Cluster
        } else {
            Subject::Unrelated
        };
        self.note(subject, &format!("posts {path} {fields:?}"), &answer);
        if answer.is_ok() {
            self.world.count(&format!("successful {path}"));
        }
    }

    async fn toggle(&mut self, rule: Rule) {
        let document = rule.document();
        if self
            .writes
            .iter()
            .filter(|written| **written == document)
            .count()
            >= MAX_WRITES
        {
            return;
        }

        match self.rules.iter().position(|other| *other == rule) {
            Some(index) => drop(self.rules.remove(index)),
            None => self.rules.push(rule),
        }
        self.write(document).await;
    }

    /// Stores a document with the current rules. Returns whether that was acknowledged.
    async fn write(&mut self, document: Document) -> bool {
        let rules = self.rules_in(document);
        let (kind, key) = locate(document);
        let change =
            json!([{ "key": key, "content": render(document, &rules, self.writes.len()) }]);
        self.writes.push(document);

        self.world.model().begin_write(document, &rules);
        let revocation = rules
            .contains(&Rule::ServiceDisabled(Service::Notes))
            .then(|| {
                self.world
                    .model()
                    .begin_revocation(Scope::Client, clock::elapsed())
            });

        let answer = self
            .call(None, post_json(&format!("/documents/{kind}"), &change))
            .await;
        let call = self.browser.call();
        let receipt = answer
            .as_ref()
            .ok()
            .and_then(|answer| read_receipt(answer, call.nodes[0]));
        let outcome =
            answer.map(|answer| json!([answer["changed"][0]["version"], answer["nodes"]]));
        self.note(
            Subject::Document(document),
            &format!("writes {document:?} with {rules:?}"),
            &outcome,
        );

        let is_acknowledged = receipt.is_some();
        let mut model = self.world.model();
        if let Some(open) = revocation {
            model.end_revocation(open, &call, is_acknowledged);
        }
        model.end_write(Write {
            document,
            rules,
            call,
            receipt,
        });
        if is_acknowledged {
            self.world.count("documents written");
        }
        is_acknowledged
    }

    fn disable_user(&mut self, user: UserId) {
        self.rules.push(Rule::UserDisabled(user));
        self.world.note(
            Subject::User(user),
            &format!("the operator disables {}", user_name(user)),
        );
        self.world.count("users disabled");
        self.write_users_file();

        let mut model = self.world.model();
        let open = model.begin_revocation(Scope::DisabledUser(user), clock::elapsed());
        model.end_revocation(open, &self.browser.call(), true);
    }

    /// Enables all users, unless some node may not have seen them disabled. Returns whether all are.
    fn enable_users(&mut self) -> bool {
        let disabled = self.rules_in(Document::UsersFile);
        let seen_at = self
            .world
            .model()
            .timeline
            .settled_at(self.users_file_written_at, MIN_DISABLED_TIME);
        if disabled.is_empty() || seen_at.is_none_or(|time| time > clock::elapsed()) {
            return disabled.is_empty();
        }

        self.rules.retain(|rule| !disabled.contains(rule));
        self.write_users_file();
        true
    }

    fn write_users_file(&mut self) {
        let document = Document::UsersFile;
        let rules = self.rules_in(document);
        self.world.note(
            Subject::Document(document),
            &format!("the users file has {rules:?}"),
        );

        let files = &self.world.cluster.files;
        files
            .write_users(&list_users(&rules))
            .expect("the users file can be written");
        self.world.cluster.reload();
        self.users_file_written_at = clock::elapsed();

        self.browser.begin(None);
        let receipt = Receipt {
            version: String::new(),
            holders: (0..NODES).collect(),
        };
        self.world.model().end_write(Write {
            document,
            rules,
            call: self.browser.call(),
            receipt: Some(receipt),
        });
    }

    /// Checks that all nodes have the same versions of a document, and none is missing.
    async fn compare_histories(&mut self, document: Document) {
        let subject = Subject::Document(document);
        let (kind, key) = locate(document);

        let mut histories = Vec::new();
        for node in 0..NODES {
            let request = HttpRequest::get(format!("{API}/documents/{kind}/{key}"));
            let answer = self.call(Some(node), request).await.unwrap_or_default();
            let versions = answer["versions"].as_array().into_iter().flatten();
            let versions = versions.filter_map(|version| version["version"].as_str());
            histories.push(versions.map(str::to_owned).collect::<Vec<_>>());
        }

        let mut model = self.world.model();
        if histories.iter().all(|history| *history == histories[0]) {
            model.read_history(document, &histories[0], clock::elapsed());
        } else {
            let text = format!("the nodes have different histories of {document:?}: {histories:?}");
            model.violate(Promise::DocumentsLast, text, subject);
        }
    }

    fn rules_in(&self, document: Document) -> Vec<Rule> {
        let rules = self.rules.iter().copied();
        rules.filter(|rule| rule.document() == document).collect()
    }

    /// Calls the API of a node, or of any.
    async fn call(
        &mut self,
        node: Option<usize>,
        mut request: HttpRequest,
    ) -> Result<Value, AdminCallError> {
        let token =
            HeaderValue::try_from(format!("Bearer {ADMIN_TOKEN}")).expect("the token is ASCII");
        request.headers.insert(header::AUTHORIZATION, token);

        self.browser.begin(None);
        let response = match node {
            Some(node) => self.browser.send_to(node, request).await,
            None => self.browser.send(request).await,
        };
        let response = response.ok_or(AdminCallError::NoAnswer)?;

        match response.status.as_u16() {
            200..300 => Ok(serde_json::from_slice(&response.body).unwrap_or_default()),
            503 if response.text().contains("does not have the sessions yet") => {
                Err(AdminCallError::NoSessionsYet)
            }
            status @ (404 | 409 | 503) => Err(AdminCallError::Refused(
                status,
                response.text().into_owned(),
            )),
            status @ (500 | 507) if self.has_failing_disk() => Err(AdminCallError::Refused(
                status,
                response.text().into_owned(),
            )),
            _ => {
                let text = describe_unexpected(&response);
                self.world.model().violate(
                    Promise::OrderlyBehavior,
                    text.clone(),
                    Subject::Cluster,
                );
                Err(AdminCallError::Refused(response.status.as_u16(), text))
            }
        }
    }

    /// Returns whether the disk of the node that was called has had an error in this episode.
    fn has_failing_disk(&self) -> bool {
        let model = self.world.model();
        let episode = model.timeline.current_episode();
        episode.is_some_and(|episode| episode.has_disk_error(self.browser.call().nodes[0]))
    }

    fn note(&self, subject: Subject, action: &str, answer: &Result<Value, AdminCallError>) {
        let outcome = answer
            .as_ref()
            .map_or_else(ToString::to_string, Value::to_string);
        let nodes = self.browser.call().nodes;
        self.world.note(
            subject,
            &format!("the operator {action} at {nodes:?}: {outcome}"),
        );
    }
}

/// Returns the kind and the key of a stored document.
fn locate(document: Document) -> (&'static str, &'static str) {
    match document {
        Document::MfaSetting => ("settings", "factors.required_for"),
        Document::Definition(Service::Wiki) => ("services", "2"),
        Document::Definition(Service::Notes) => ("services", "3"),
        Document::Definition(Service::Portal) | Document::UsersFile => {
            unreachable!("{document:?} is a file")
        }
    }
}

/// Returns the content of a document. `serial` makes it differ from all earlier contents, so that
/// each write is a new version.
fn render(document: Document, rules: &[Rule], serial: usize) -> String {
    let access = json!({
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
        "enabled": rules.is_empty(),
    });

    let content = match document {
        Document::Definition(Service::Notes) => json!({
            "@class": "org.apereo.cas.services.OidcRegisteredService",
            "id": 3, "name": "Notes", "description": serial.to_string(), "accessStrategy": access,
            "serviceId": "^https://notes\\.example\\.org/cb$", "logoutType": "NONE",
            "clientId": "notes", "clientSecret": NOTES_SECRET, "scopes": ["openid", "offline_access"],
            "generateRefreshToken": true, "bypassApprovalPrompt": true,
        }),
        Document::Definition(_) => json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "id": 2, "name": "Wiki", "description": serial.to_string(), "accessStrategy": access,
            "serviceId": "^https://wiki\\.example\\.org/.*", "logoutType": "NONE",
        }),
        Document::MfaSetting | Document::UsersFile => {
            let mut names = list_users(rules);
            names.push(format!("nobody{serial}"));
            json!(names)
        }
    };
    content.to_string()
}

fn list_users(rules: &[Rule]) -> Vec<String> {
    let names = rules.iter().filter_map(|rule| match rule {
        Rule::MfaRequired(user) | Rule::UserDisabled(user) => Some(user_name(*user)),
        Rule::ServiceDisabled(_) => None,
    });
    names.collect()
}

fn read_receipt(answer: &Value, author: usize) -> Option<Receipt> {
    let peers = answer["nodes"].as_array()?;
    let has_it = |node: &usize| *node == author || peers.contains(&json!(node_name(*node)));

    Some(Receipt {
        version: answer["changed"][0]["version"].as_str()?.to_owned(),
        holders: (0..NODES).filter(has_it).collect(),
    })
}

fn post_form(path: &str, fields: &[(&str, &str)]) -> HttpRequest {
    let fields = fields
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    HttpRequest::post_form(format!("{API}{path}"), &fields.collect::<Vec<_>>())
}

fn post_json(path: &str, body: &Value) -> HttpRequest {
    let mut request = HttpRequest::get(format!("{API}{path}"));
    request.method = Method::POST;
    request.body = body.to_string().into();
    request.headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    request
}
