//! A user who acts at random. The user keeps old cookies, tickets and tokens, and tries them again
//! as a thief would.

mod account;
mod cas;
mod login;
mod oidc;
mod session;

use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::browser::{Browser, Page};
use super::model::{CredentialId, CredentialKind, Promise, Service, Subject, UserId};
use super::totp::{TotpApp, TotpCode};
use super::world::{Phase, World};
use crate::chance::Chance;
use crate::client::SimHttpClient;
use crate::cluster::DIRECTORY_USERS;
use crate::machine::clock;

/// The users who take part from the users file. They come first, and an operator can disable them.
pub const FILE_USERS: usize = 4;
/// All users. Those of the directory can change their passwords.
pub const USERS: usize = FILE_USERS + DIRECTORY_USERS;

/// How many sessions, and how many tokens, a user keeps trying.
const MAX_KEPT: usize = 10;
/// Tickets and codes expire within seconds, so only the last are worth trying.
const MAX_KEPT_PROOFS: usize = 3;
/// How long a user may be unable to log in after the nodes have met. A restarted voter waits for
/// up to 66 s, and a user who has mistyped codes for a few minutes.
const LOGIN_DEADLINE: Duration = Duration::from_secs(300);

/// Returns the login name of a user.
pub fn user_name(user: UserId) -> String {
    match user.checked_sub(FILE_USERS) {
        Some(number) => format!("member{number}"),
        None => format!("user{user}"),
    }
}

/// A cookie or a refresh token.
#[derive(Clone)]
struct Held {
    id: CredentialId,
    secret: String,
    /// For a refresh token: the access token that came with it.
    access_token: String,
}

/// A service ticket or an authorization code, which may have been used.
#[derive(Clone)]
struct Proof {
    session: CredentialId,
    service: Service,
    value: String,
    /// For a code: the token that it asks for.
    kind: CredentialKind,
    /// For a code: the token that it has yielded.
    token: Option<CredentialId>,
    issued_at: Duration,
}

#[derive(Clone, Copy)]
enum Action {
    LogIn,
    ReplayTotpCode,
    ChangePassword,
    Visit,
    Authorize,
    Refresh,
    LogOut,
    RetryProof,
    SignOutElsewhere,
}

/// One user.
pub struct User {
    id: UserId,
    name: String,
    world: Rc<World>,
    browser: Browser,
    sessions: Vec<Held>,
    tokens: Vec<Held>,
    proofs: Vec<Proof>,
    /// The apps whose enrollment was acknowledged, and then those whose enrollment was not. The
    /// newer ones come first.
    apps: Vec<TotpApp>,
    enrolled_apps: usize,
    /// The index of the app that the user tries next.
    current_app: usize,
    last_accepted_code: Option<TotpCode>,
    /// How much more often than usual the user ends the other sessions.
    revocation_rate: usize,
    /// Decides when the client revokes a token instead of using it.
    token_revocations: Chance,
}

impl User {
    pub fn new(seed: u64, id: UserId, world: Rc<World>) -> Self {
        let name = user_name(id);
        let http = SimHttpClient::public(Rc::clone(&world.cluster));
        Self {
            id,
            browser: Browser::new(Rc::clone(&world), http, Chance::new(seed, &name)),
            token_revocations: Chance::new(seed, &format!("tokens of {name}")),
            name,
            world,
            sessions: Vec::new(),
            tokens: Vec::new(),
            proofs: Vec::new(),
            apps: Vec::new(),
            enrolled_apps: 0,
            current_app: 0,
            last_accepted_code: None,
            // In every second run, so that the others keep long-lived sessions.
            revocation_rate: if seed.is_multiple_of(2) { 1 } else { 5 },
        }
    }

    /// Acts until the run closes.
    pub async fn run(mut self) {
        let mut checked_meetings = 0;

        while let Phase::Acting { meetings } = self.world.phase.get() {
            if checked_meetings < meetings {
                checked_meetings = meetings;
                self.try_everything().await;
                self.world.finished_checks.update(|count| count + 1);
            }

            self.act().await;
            sleep(self.browser.chance.milliseconds(300..4_000)).await;
        }
        self.log_in_eventually().await;
    }

    async fn act(&mut self) {
        let chance = &mut self.browser.chance;
        let action = chance.weighted(&[
            (16, Action::LogIn),
            (2, Action::ReplayTotpCode),
            (
                if self.id < FILE_USERS {
                    0
                } else {
                    2 * self.revocation_rate
                },
                Action::ChangePassword,
            ),
            (20, Action::Visit),
            (20, Action::Authorize),
            (20, Action::Refresh),
            (5, Action::LogOut),
            (14, Action::RetryProof),
            (self.revocation_rate, Action::SignOutElsewhere),
        ]);
        let service = chance.weighted(&[(3, Service::Portal), (1, Service::Wiki)]);
        let session = pick_recent(chance, &self.sessions);
        let token = pick_recent(chance, &self.tokens);

        match (action, session, token) {
            (Action::ReplayTotpCode, ..) => self.replay_totp_code().await,
            (Action::ChangePassword, ..) => self.change_password().await,
            (Action::SignOutElsewhere, ..) => self.sign_out_elsewhere().await,
            (Action::RetryProof, ..) => self.retry_proof().await,
            (Action::Visit, Some(session), _) => self.visit(&session, service).await,
            (Action::Authorize, Some(session), _) => self.authorize(&session).await,
            (Action::Refresh, _, Some(token)) => {
                self.call_userinfo(&token).await;
                if self.token_revocations.percent(10) {
                    self.revoke(&token).await;
                } else {
                    self.refresh(&token).await;
                }
            }
            (Action::LogOut, Some(session), _) => self.log_out(&session).await,
            _ => drop(self.log_in(service).await),
        }

        for kept in [&mut self.sessions, &mut self.tokens] {
            if kept.len() > MAX_KEPT {
                kept.remove(self.browser.chance.below(MAX_KEPT / 2));
            }
        }
    }

    /// Presents one of the last tickets or codes, whether it was used or not.
    async fn retry_proof(&mut self) {
        self.proofs
            .drain(..self.proofs.len().saturating_sub(MAX_KEPT_PROOFS));
        let index = self.browser.chance.below(self.proofs.len());

        match self.proofs.get(index).map(|proof| proof.service) {
            Some(Service::Notes) => drop(self.redeem_code(index).await),
            Some(_) => drop(self.validate(index).await),
            None => {}
        }
    }

    /// Keeps a ticket or a code, and returns its index.
    fn keep_proof(&mut self, session: CredentialId, service: Service, value: String) -> usize {
        self.proofs.push(Proof {
            session,
            service,
            value,
            kind: CredentialKind::Session,
            token: None,
            issued_at: clock::elapsed(),
        });
        self.proofs.len() - 1
    }

    /// Logs in, and uses the stored CAS service and the OIDC client. Returns whether all has worked.
    async fn use_all_services(&mut self) -> bool {
        if !self.log_in(Service::Wiki).await {
            return false;
        }

        let session = self
            .sessions
            .last()
            .cloned()
            .expect("the login has a session");
        let Some(code) = self.request_code(&session).await else {
            return false;
        };
        match self.redeem_code(code).await {
            Some(token) => self.refresh(&token).await,
            None => self.world.model().excuse_refused_code(),
        }
    }

    async fn try_everything(&mut self) {
        for session in self.sessions.clone() {
            self.visit(&session, Service::Portal).await;
        }
        for token in self.tokens.clone() {
            self.refresh(&token).await;
        }
    }

    async fn log_in_eventually(&mut self) {
        let deadline = clock::elapsed() + LOGIN_DEADLINE;

        while !self.use_all_services().await {
            if clock::elapsed() > deadline {
                let text = format!("{} cannot log in to all services", self.name);
                return self.world.model().violate(
                    Promise::Recovery,
                    text,
                    Subject::Attempts(self.id),
                );
            }
            sleep(Duration::from_secs(10)).await;
        }
    }

    /// Adds the current call and its outcome to the history.
    fn note(&self, subject: Subject, action: &str, outcome: &str) {
        let nodes = self.browser.call().nodes;
        let text = format!("{} {action} at {nodes:?}: {outcome}", self.name);
        self.world.note(subject, &text);
    }

    /// Like `note`, and reports a page that the protocol does not allow.
    fn note_page(&self, subject: Subject, action: &str, page: &Page) {
        self.note(subject, action, &page.describe());
        if let Page::Unexpected(text) = page {
            self.report_unexpected(subject, text);
        }
    }

    fn report_unexpected(&self, subject: Subject, text: &str) {
        let text = format!("{}: {text}", self.name);
        self.world
            .model()
            .violate(Promise::OrderlyBehavior, text, subject);
    }
}

/// Picks one of the two newest items in half of the calls, and otherwise any.
fn pick_recent(chance: &mut Chance, items: &[Held]) -> Option<Held> {
    let from = if chance.percent(50) {
        items.len().saturating_sub(2)
    } else {
        0
    };
    chance.pick(&items[from..])
}
