//! Simulates users and services over HTTP.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use castor_loadtest::cas::validation::{self, ValidationResponse};
use castor_loadtest::cas::{self, TicketResponse, form};
use castor_loadtest::history::{CallOp, CallOutcome};
use castor_loadtest::http::{CallError, HttpRequest, HttpResponse};
use http::header;

use super::history::RunHistory;
use crate::client::{BASE_URL, SimHttpClient};
use crate::cluster::{ClusterHandle, NODES};
use crate::files::{PASSWORD, SERVICES, USERS, service_url};
use crate::machine::random;
use crate::trace::event;

pub const CONCURRENT_USERS: usize = 24;

/// A session that was acknowledged.
#[derive(Clone)]
struct Session {
    /// Its name in the history.
    name: String,
    /// The cookie that the browser sends.
    cookie: String,
}

/// An issued service ticket.
#[derive(Clone)]
struct Ticket {
    id: String,
    service: String,
}

/// The shared state of a run.
#[derive(Default)]
pub struct RunState {
    sessions: Vec<Session>,
    tickets: Vec<Ticket>,
    pub history: RunHistory,
    /// Whether the load continues.
    pub load_active: bool,
    /// Whether the final phase has begun, in which every session is tried on every node.
    pub verifying: bool,
    /// The next pair of session and node to verify.
    verify_cursor: usize,
    pub violations: Vec<String>,
}

pub type SharedRunState = Rc<RefCell<RunState>>;

impl RunState {
    pub fn record_violation(&mut self, text: String) {
        event(&format!("VIOLATION {text}"));
        self.violations.push(text);
    }

    fn random_session(&self) -> Option<Session> {
        let index = random::below(self.sessions.len() as u64);
        self.sessions.get(index as usize).cloned()
    }

    /// Picks a recent ticket, or occasionally an old one.
    fn random_ticket(&self) -> Option<Ticket> {
        let total = self.tickets.len() as u64;
        let window = if random::below(10) == 0 {
            total
        } else {
            total.min(8)
        };
        let offset = random::below(window) + 1;
        self.tickets
            .get((total - offset.min(total)) as usize)
            .cloned()
    }

    fn record_ticket(&mut self, id: &str, service: &str) {
        self.tickets.push(Ticket {
            id: id.to_owned(),
            service: service.to_owned(),
        });
    }

    /// Returns whether every session was tried on every node.
    pub fn has_verified_all(&self) -> bool {
        self.verify_cursor >= self.sessions.len() * NODES
    }
}

/// Logs in, visits services, validates tickets and logs out until the load ends. Then helps to
/// verify the sessions.
pub struct SimUser {
    client: SimHttpClient,
    state: SharedRunState,
}

impl SimUser {
    pub fn new(cluster: Rc<ClusterHandle>, state: SharedRunState) -> Self {
        Self {
            client: SimHttpClient::public(cluster),
            state,
        }
    }

    pub async fn run(mut self) {
        while self.state.borrow().load_active {
            sleep_ms(20 + random::below(200)).await;
            let node = random::below(NODES as u64) as usize;
            match random::below(100) {
                0..12 => self.log_in(node).await,
                12..50 => self.visit(node).await,
                50..90 => self.validate(node).await,
                90..93 => self.log_out(node).await,
                _ => self.probe(node).await,
            }
        }
        while !self.state.borrow().verifying {
            sleep_ms(50).await;
        }
        while let Some((session, node)) = self.next_to_verify() {
            self.issue(node, session, service_url(0)).await;
        }
    }

    /// Returns the next session to verify, and the node to use.
    fn next_to_verify(&self) -> Option<(Session, usize)> {
        let mut state = self.state.borrow_mut();
        let next = state.verify_cursor;
        state.verify_cursor += 1;
        let session = state.sessions.get(next / NODES)?;
        Some((session.clone(), next % NODES))
    }

    /// Logs in through the form, sometimes with a `service` parameter.
    async fn log_in(&mut self, node: usize) {
        let user = format!("user{}", random::below(USERS as u64));
        let target = service_url(random::below(SERVICES));
        let has_service = random::below(3) == 0;
        let url = if has_service {
            cas::login_url(BASE_URL, &target)
        } else {
            format!("{BASE_URL}/login")
        };
        let is_wrong_password = random::below(20) == 0;
        let password = if is_wrong_password { "wrong" } else { PASSWORD };
        let login = CallOp::Login { user: user.clone() };
        let pending = self.state.borrow_mut().history.begin(node, login);
        let response = self.submit_login_form(node, &url, &user, password).await;
        let mut state = self.state.borrow_mut();
        let (status, cookie) = match &response {
            Ok(response) => (response.status.as_u16(), session_cookie(response)),
            Err(_) => (0, None),
        };
        let Some(cookie) = cookie.filter(|_| matches!(status, 200 | 302 | 303)) else {
            let outcome = match status {
                401 if is_wrong_password => CallOutcome::Fail("401".to_owned()),
                0 | 500..=599 => CallOutcome::Unknown,
                other => {
                    state.record_violation(format!("login returned status {other}"));
                    CallOutcome::Unknown
                }
            };
            state.history.end(pending, outcome, None);
            return;
        };
        if is_wrong_password {
            state.record_violation(format!("{user} logged in with a wrong password"));
        }
        let name = state.history.new_session();
        state
            .history
            .end(pending, CallOutcome::Ok(name.clone()), None);
        state.sessions.push(Session {
            name: name.clone(),
            cookie,
        });
        if !has_service {
            return;
        }
        match cas::parse_ticket_response(response, &target) {
            TicketResponse::Ticket(id) => {
                let issue = CallOp::Issue {
                    session: name,
                    service: target.clone(),
                };
                let pending = state.history.begin(node, issue);
                state
                    .history
                    .end(pending, CallOutcome::Ok(id.clone()), None);
                state.record_ticket(&id, &target);
            }
            other => event(&format!("n{node} no ticket after signing in: {other:?}")),
        }
    }

    async fn submit_login_form(
        &mut self,
        node: usize,
        url: &str,
        user: &str,
        password: &str,
    ) -> Result<HttpResponse, CallError> {
        let page = self.client.call(node, HttpRequest::get(url)).await?;
        let Some(form) = form::find_login(&page.text()) else {
            // A node that does not serve at the moment has no form.
            return Ok(page);
        };
        let mut fields = form.hidden;
        fields.push((form.username_field, user.to_owned()));
        fields.push((form.password_field, password.to_owned()));
        let request = HttpRequest::post_form(form::resolve(url, &form.action), &fields);
        self.client.call(node, request).await
    }

    async fn visit(&mut self, node: usize) {
        let session = self.state.borrow().random_session();
        if let Some(session) = session {
            self.issue(node, session, service_url(random::below(SERVICES)))
                .await;
        }
    }

    async fn issue(&mut self, node: usize, session: Session, service: String) {
        let issue = CallOp::Issue {
            session: session.name,
            service: service.clone(),
        };
        let pending = self.state.borrow_mut().history.begin(node, issue);
        let mut request = HttpRequest::get(cas::login_url(BASE_URL, &service));
        let cookie = session
            .cookie
            .parse()
            .expect("the cookie is a valid header value");
        request.headers.insert(header::COOKIE, cookie);
        let response = self.client.call(node, request).await;
        let mut state = self.state.borrow_mut();
        let outcome = match cas::parse_ticket_response(response, &service) {
            TicketResponse::Ticket(id) => {
                state.record_ticket(&id, &service);
                CallOutcome::Ok(id)
            }
            TicketResponse::LoginForm => CallOutcome::Fail("form".to_owned()),
            TicketResponse::Unavailable(_) | TicketResponse::Failed(_) => CallOutcome::Unknown,
            TicketResponse::Unexpected(problem) => {
                state.record_violation(format!("asking for a ticket: {problem}"));
                CallOutcome::Unknown
            }
        };
        state.history.end(pending, outcome, None);
    }

    async fn validate(&mut self, node: usize) {
        let ticket = self.state.borrow().random_ticket();
        let Some(Ticket { id, service }) = ticket else {
            return;
        };
        let request = HttpRequest::get(cas::validate_url(BASE_URL, &service, &id));
        let validate = CallOp::Validate {
            ticket: id,
            service,
        };
        let pending = self.state.borrow_mut().history.begin(node, validate);
        let response = validation::from_response(self.client.call(node, request).await);
        let mut state = self.state.borrow_mut();
        let (outcome, attributes) = match response {
            ValidationResponse::Success { user, attributes } => {
                let digest = blake3::hash(format!("{attributes:?}").as_bytes());
                (
                    CallOutcome::Ok(user),
                    Some(digest.to_hex()[..16].to_owned()),
                )
            }
            ValidationResponse::Refused { code } => (CallOutcome::Fail(code), None),
            ValidationResponse::Unavailable(_) | ValidationResponse::Failed(_) => {
                (CallOutcome::Unknown, None)
            }
            ValidationResponse::Unexpected(problem) => {
                state.record_violation(format!("validating: {problem}"));
                (CallOutcome::Unknown, None)
            }
        };
        state.history.end(pending, outcome, attributes);
    }

    async fn log_out(&mut self, node: usize) {
        let Some(session) = self.state.borrow().random_session() else {
            return;
        };
        let logout = CallOp::Logout {
            session: session.name,
        };
        let pending = self.state.borrow_mut().history.begin(node, logout);
        let mut request = HttpRequest::get(format!("{BASE_URL}/logout"));
        let cookie = session
            .cookie
            .parse()
            .expect("the cookie is a valid header value");
        request.headers.insert(header::COOKIE, cookie);
        let outcome = match self.client.call(node, request).await {
            Ok(response) if response.status.is_success() => CallOutcome::Ok(String::new()),
            _ => CallOutcome::Unknown,
        };
        self.state.borrow_mut().history.end(pending, outcome, None);
    }

    /// Asks whether a node is ready, as a proxy does.
    async fn probe(&mut self, node: usize) {
        let pending = self.state.borrow_mut().history.begin(node, CallOp::Probe);
        let request = HttpRequest::get(format!("{BASE_URL}/actuator/health/readiness"));
        let outcome = match self.client.call(node, request).await {
            Ok(response) if response.status.is_success() => CallOutcome::Ok(String::new()),
            Ok(response) => CallOutcome::Fail(response.status.as_u16().to_string()),
            Err(_) => CallOutcome::Unknown,
        };
        self.state.borrow_mut().history.end(pending, outcome, None);
    }
}

/// The session's cookie as a browser sends it back.
fn session_cookie(response: &HttpResponse) -> Option<String> {
    let set = response.headers.get_all(header::SET_COOKIE).iter();
    let mut values = set.filter_map(|value| value.to_str().ok()?.split(';').next());
    values
        .find(|pair| pair.starts_with("TGC=") && pair.len() > "TGC=".len())
        .map(str::to_owned)
}

async fn sleep_ms(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}
