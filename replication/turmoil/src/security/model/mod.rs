//! The reference model: what Castor promises, written down without any of its code.
//!
//! Users and operators report what they have asked and what they were answered. The model compares
//! that with the faults so far, and records a [`Finding`] for each answer that the ideal server
//! would not have given. It uses nothing but the standard library.

mod credentials;
mod enrollments;
mod links;
mod rules;
#[cfg(test)]
mod tests;
mod timeline;
mod verdict;

use std::collections::BTreeSet;

pub use credentials::{CredentialKind, Login, Scope};
use credentials::{Credentials, DEPROVISIONING_DELAY};
use enrollments::Enrollments;
use rules::Rules;
pub use rules::{Document, Receipt, Rule, Write};
pub use timeline::{Call, Incident, Store, Time, Timeline};
pub use verdict::{Finding, Promise, Subject, Verdict};

const NODES: usize = 3;

pub type UserId = usize;
pub type LoginId = usize;
pub type CredentialId = usize;

/// A service for which users log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A CAS service that is defined in a file.
    Portal,
    /// A CAS service that is stored in the cluster.
    Wiki,
    /// An OIDC client that is stored in the cluster.
    Notes,
}

/// A revocation that has not been answered yet.
pub struct OpenRevocation(usize);

/// The state of the model.
#[derive(Debug, Default)]
pub struct Model {
    pub timeline: Timeline,
    pub findings: Vec<Finding>,
    rules: Rules,
    credentials: Credentials,
    enrollments: Enrollments,
    spent: BTreeSet<String>,
}

impl Model {
    /// Records a login, and returns its session.
    pub fn log_in(&mut self, login: Login) -> CredentialId {
        let user = login.user;
        let call = login.call.clone();
        self.credentials.logins.push(login);
        let login = self.credentials.logins.len() - 1;

        self.pass(Rule::UserDisabled(user), login, &call);
        self.credentials
            .issue(login, CredentialKind::Session, &call)
    }

    /// Returns the number that the next login gets.
    pub fn next_login(&self) -> LoginId {
        self.credentials.logins.len()
    }

    /// Records a token that was obtained with a session.
    pub fn issue_token(
        &mut self,
        session: CredentialId,
        kind: CredentialKind,
        call: &Call,
    ) -> CredentialId {
        self.credentials.issue(self.login_of(session), kind, call)
    }

    /// Returns the login from which a credential stems.
    pub fn login_of(&self, credential: CredentialId) -> LoginId {
        self.credentials.credentials[credential].login
    }

    /// Checks that a credential may have given access to a service.
    pub fn grant(&mut self, credential: CredentialId, service: Service, call: &Call) {
        self.credentials
            .record_use(credential, call, &self.timeline);
        self.authorize(credential, service, call);
    }

    /// Like `grant`, for the access token that came with a refresh token. It can outlast the loss of
    /// the refresh token, because only that has an entry on the nodes.
    pub fn authorize(&mut self, credential: CredentialId, service: Service, call: &Call) {
        let login = self.login_of(credential);
        let Login {
            user, has_factor, ..
        } = self.credentials.logins[login];

        self.pass(Rule::ServiceDisabled(service), login, call);
        if !has_factor {
            self.pass(Rule::MfaRequired(user), login, call);
        }

        let deprovisioned = Call {
            started: call.started.saturating_sub(DEPROVISIONING_DELAY),
            ..call.clone()
        };
        self.pass(Rule::UserDisabled(user), login, &deprovisioned);

        self.redeem(credential, call);
    }

    /// Checks that a credential is not revoked, after something that stems from it has worked.
    pub fn redeem(&mut self, credential: CredentialId, call: &Call) {
        let login = self.login_of(credential);
        let kind = self.credentials.credentials[credential].kind;

        let verdict = self.credentials.judge_use(credential, call, &self.timeline);
        let text = format!("the revoked {kind:?} of login {login} works");
        self.record(verdict, text, self.subjects_of(credential));
    }

    /// Checks that a credential may have ended.
    pub fn refuse(&mut self, credential: CredentialId, call: &Call) {
        let kind = self.credentials.credentials[credential].kind;
        let login = &self.credentials.logins[self.login_of(credential)];

        // A session that lacks a required factor leads to a prompt, but a token can only be refused.
        let may_lack_factor =
            !login.has_factor && self.rules.may_exist(Rule::MfaRequired(login.user));
        if kind != CredentialKind::Session && may_lack_factor {
            return;
        }

        let verdict = self
            .credentials
            .judge_refusal(credential, call, &self.timeline);

        let text = format!(
            "the {kind:?} of login {} is lost",
            self.login_of(credential)
        );
        self.record(verdict, text, self.subjects_of(credential));
    }

    /// Checks that a login with the right password may have ended at the login form.
    pub fn refuse_login(&mut self, user: UserId, call: &Call) {
        let verdict = self
            .credentials
            .judge_refused_login(user, call, &self.timeline);

        let text = "a new login is refused".to_owned();
        self.record(
            verdict,
            text,
            vec![Subject::User(user), Subject::Attempts(user)],
        );
    }

    /// Returns whether an exception explains that the client cannot redeem a fresh code.
    pub fn excuse_refused_code(&mut self) -> bool {
        let verdict = self.credentials.judge_refused_code(&self.timeline);
        self.record(verdict, "a fresh code is refused".to_owned(), Vec::new());
        verdict.is_some()
    }

    /// Checks that a ticket or code that was accepted had not been accepted before.
    pub fn spend(&mut self, value: String, subject: Subject) {
        let text = format!("{value} was accepted twice");
        let is_repeat = !self.spent.insert(value);

        let verdict = is_repeat.then_some(Verdict::Violation(Promise::SingleUse));
        self.record(verdict, text, vec![subject]);
    }

    /// Checks that the user had no second factor before enrolling one with the password alone.
    pub fn enroll(&mut self, user: UserId, call: &Call) {
        let verdict = self
            .enrollments
            .judge_enrollment(user, call, &self.timeline);
        self.enrollments.add(user, call);

        let text = "the password alone has enrolled another app".to_owned();
        self.record(
            verdict,
            text,
            vec![Subject::User(user), Subject::Attempts(user)],
        );
    }

    /// Checks a session that has opened the account page. A login with the password alone does that
    /// only for a user who has no factor.
    pub fn open_account(&mut self, session: CredentialId, call: &Call) {
        self.redeem(session, call);

        let Login {
            user, has_factor, ..
        } = self.credentials.logins[self.login_of(session)];
        if has_factor {
            return;
        }

        let verdict = self
            .enrollments
            .judge_account_access(user, call, &self.timeline);

        let text = "the password alone has opened the account page".to_owned();
        self.record(verdict, text, vec![Subject::User(user)]);
    }

    /// Records that a revocation is sent. From now on it may take effect.
    pub fn begin_revocation(&mut self, scope: Scope, now: Time) -> OpenRevocation {
        OpenRevocation(self.credentials.begin_revocation(scope, now))
    }

    /// Records the answer to a revocation. Only an acknowledged one must take effect.
    pub fn end_revocation(&mut self, open: OpenRevocation, call: &Call, is_acknowledged: bool) {
        self.credentials
            .end_revocation(open.0, call, is_acknowledged);
    }

    /// Records that a password change has had no answer, although the directory has the new password.
    pub fn abandon_password_change(&mut self, open: OpenRevocation, kept: LoginId, call: &Call) {
        self.credentials
            .change_scope(open.0, Scope::OthersAfterCrash(kept));
        self.credentials.end_revocation(open.0, call, true);
    }

    /// Records that a revocation was refused before it could have any effect.
    pub fn cancel_revocation(&mut self, open: OpenRevocation) {
        self.credentials.cancel_revocation(open.0);
    }

    /// Records that a write is sent. From now on the document's rules may be lifted.
    pub fn begin_write(&mut self, document: Document, rules: &[Rule]) {
        self.rules.begin_write(document, rules);
    }

    /// Records the answer to a write.
    pub fn end_write(&mut self, write: Write) {
        self.rules.end_write(write);
    }

    /// Checks the history of a document, newest first, that all nodes have after they have met.
    pub fn read_history(&mut self, document: Document, versions: &[String], now: Time) {
        for (version, verdict) in self.rules.read(document, versions, now, &self.timeline) {
            let text = format!("{document:?} lacks the acknowledged version {version}");
            self.record(Some(verdict), text, vec![Subject::Document(document)]);
        }
    }

    /// Records a violation that needs no judgment.
    pub fn violate(&mut self, promise: Promise, text: String, subject: Subject) {
        self.record(Some(Verdict::Violation(promise)), text, vec![subject]);
    }

    fn pass(&mut self, rule: Rule, login: LoginId, call: &Call) {
        let verdict = self.rules.judge_pass(rule, call, &self.timeline);
        let subjects = vec![Subject::Login(login), Subject::Document(rule.document())];
        self.record(
            verdict,
            format!("login {login} has passed {rule:?}"),
            subjects,
        );
    }

    fn subjects_of(&self, credential: CredentialId) -> Vec<Subject> {
        let login = self.login_of(credential);
        let user = self.credentials.logins[login].user;

        let mut subjects = vec![
            Subject::Login(login),
            Subject::Revocation(login),
            Subject::User(user),
        ];
        if self.credentials.credentials[credential].kind != CredentialKind::Session {
            subjects.push(Subject::Document(Document::Definition(Service::Notes)));
        }
        subjects
    }

    fn record(&mut self, verdict: Option<Verdict>, text: String, subjects: Vec<Subject>) {
        if let Some(verdict) = verdict {
            self.findings.push(Finding {
                verdict,
                text,
                subjects,
            });
        }
    }
}
