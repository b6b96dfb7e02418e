//! Sessions and tokens: which must work, and which must not.

use std::time::Duration;

use super::rules::APPLY_DELAY;
use super::timeline::{Call, Episode, Incident, Store, Time, Timeline};
use super::verdict::{Exception, Promise, Verdict};
use super::{CredentialId, LoginId, NODES, UserId};

/// How long the nodes may take to end the sessions of a user whom the users file disables.
pub(super) const DEPROVISIONING_DELAY: Duration = Duration::from_secs(8);
/// How long the nodes may take to finish the password change of a node that has failed.
const TAKEOVER_DELAY: Duration = Duration::from_secs(12);
/// How long the journal may lack a new session.
const JOURNAL_DELAY: Duration = Duration::from_secs(2);
/// How long after it is settled a revocation may still end newer sessions.
const REVOCATION_AFTERMATH: Duration = Duration::from_secs(10);

/// A completed login.
#[derive(Clone, Debug)]
pub struct Login {
    pub user: UserId,
    pub call: Call,
    /// Whether the user has presented a second factor.
    pub has_factor: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialKind {
    /// The cookie of an SSO session.
    Session,
    /// A refresh token, which ends with its session.
    RefreshToken,
    /// A refresh token with `offline_access`.
    OfflineToken,
}

/// Something that a user has obtained from a login.
#[derive(Clone, Debug)]
pub(super) struct Credential {
    id: CredentialId,
    pub(super) login: LoginId,
    pub(super) kind: CredentialKind,
    issued: Call,
    /// The calm times at which it has worked.
    worked_at: Vec<Time>,
}

/// What a revocation ends.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    /// The session of a login, and its tokens except for offline tokens.
    Logout(LoginId),
    /// Everything from the user's earlier logins.
    User(UserId),
    /// The same, except for one login's session, its tokens and its later offline tokens.
    Others(LoginId),
    /// The same as `Others`, after a password change that has had no answer.
    OthersAfterCrash(LoginId),
    /// The same as `User`, because the users file disables the user.
    DisabledUser(UserId),
    /// All earlier tokens, because their client is disabled.
    Client,
    /// The tokens of a login. The replay of one of its authorization codes may end them.
    Tokens(LoginId),
    /// This token, because the client revokes it or replays its authorization code.
    Token(CredentialId),
}

/// An attempt to end access.
#[derive(Clone, Debug)]
struct Revocation {
    scope: Scope,
    call: Call,
    is_acknowledged: bool,
    /// Whether it has certainly had no effect.
    is_void: bool,
}

/// All logins, credentials and revocations.
#[derive(Debug, Default)]
pub(super) struct Credentials {
    pub(super) logins: Vec<Login>,
    pub(super) credentials: Vec<Credential>,
    revocations: Vec<Revocation>,
}

impl Credentials {
    pub(super) fn issue(
        &mut self,
        login: LoginId,
        kind: CredentialKind,
        call: &Call,
    ) -> CredentialId {
        self.credentials.push(Credential {
            id: self.credentials.len(),
            login,
            kind,
            issued: call.clone(),
            worked_at: Vec::new(),
        });
        self.credentials.len() - 1
    }

    /// Records that a revocation is under way, and returns its index.
    pub(super) fn begin_revocation(&mut self, scope: Scope, now: Time) -> usize {
        self.revocations.push(Revocation {
            scope,
            call: Call {
                started: now,
                ended: Time::MAX - 2 * REVOCATION_AFTERMATH,
                nodes: Vec::new(),
            },
            is_acknowledged: false,
            is_void: false,
        });
        self.revocations.len() - 1
    }

    pub(super) fn end_revocation(&mut self, index: usize, call: &Call, is_acknowledged: bool) {
        let revocation = &mut self.revocations[index];
        revocation.call = call.clone();
        revocation.is_acknowledged = is_acknowledged;
        revocation.is_void = !is_acknowledged && call.nodes.is_empty();
    }

    pub(super) fn change_scope(&mut self, index: usize, scope: Scope) {
        self.revocations[index].scope = scope;
    }

    pub(super) fn cancel_revocation(&mut self, index: usize) {
        self.revocations[index].is_void = true;
    }

    /// Records that a credential has worked.
    pub(super) fn record_use(&mut self, id: CredentialId, call: &Call, timeline: &Timeline) {
        if timeline.is_calm(call) {
            self.credentials[id].worked_at.push(call.started);
        }
    }

    /// Judges a call in which a credential has worked. Returns `None` if it is not revoked.
    pub(super) fn judge_use(
        &self,
        id: CredentialId,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        let credential = &self.credentials[id];
        let applicable = self.revocations.iter().filter(|revocation| {
            revocation.is_acknowledged
                && revocation.call.ended <= call.started
                && self.must_end(revocation, credential)
        });
        applicable
            .map(|revocation| revocation.judge_survivor(credential, call, timeline))
            .max()
    }

    /// Judges a call in which a credential was refused. Returns `None` if it need not have worked.
    pub(super) fn judge_refusal(
        &self,
        id: CredentialId,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        if !timeline.is_calm(call) {
            return None;
        }

        let credential = &self.credentials[id];
        let is_journaled = |time: &&Time| {
            let mut episodes = timeline.episodes(**time, **time + JOURNAL_DELAY);
            episodes.next().is_none()
        };
        let worked_at = *credential.worked_at.iter().rfind(is_journaled)?;

        let may_have_ended_it = |revocation: &Revocation| {
            let over_at = timeline.settled_at(revocation.call.ended, REVOCATION_AFTERMATH);
            let is_in_doubt = self.concerns(revocation, credential)
                && over_at.is_none_or(|at| at > worked_at)
                && !revocation.is_known_to(&self.logins[credential.login].call, timeline);
            self.must_end(revocation, credential) || is_in_doubt
        };
        let mut made = self
            .revocations
            .iter()
            .filter(|revocation| !revocation.is_void);
        if made.any(may_have_ended_it) {
            return None;
        }

        let episodes = timeline.episodes(worked_at, call.started);
        let mut outages = episodes.filter(|episode| episode.has_lost_all_memory);
        let excuse = outages.find_map(|episode| excuse_loss_in_outage(episode, timeline));
        Some(excuse.map_or(Verdict::Violation(Promise::SessionsLast), Verdict::Excused))
    }

    /// Judges a client that cannot redeem a fresh code, although it is enabled.
    pub(super) fn judge_refused_code(&self, timeline: &Timeline) -> Option<Verdict> {
        let is_in_future = |revocation: &Revocation| {
            let mut episodes = timeline.episodes(revocation.call.started, revocation.call.ended);
            matches!(revocation.scope, Scope::Client) && episodes.any(Episode::has_wrong_clock)
        };

        let is_excused = self.revocations.iter().any(is_in_future);
        is_excused.then_some(Verdict::Excused(Exception::ServiceDisabledInTheFuture))
    }

    /// Judges a login that has ended at the login form, although the password was right.
    pub(super) fn judge_refused_login(
        &self,
        user: UserId,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        let is_about_user = |revocation: &&Revocation| match revocation.scope {
            Scope::User(other) | Scope::DisabledUser(other) => other == user,
            Scope::Others(kept) | Scope::OthersAfterCrash(kept) => self.logins[kept].user == user,
            _ => false,
        };
        let is_over = |revocation: &Revocation| {
            let over_at = timeline.settled_at(revocation.call.ended, REVOCATION_AFTERMATH);
            revocation.is_void
                || revocation.is_known_to(call, timeline)
                || over_at.is_some_and(|at| at <= call.started)
        };

        let mut revocations = self.revocations.iter().filter(is_about_user);
        (timeline.is_calm(call) && revocations.all(is_over))
            .then_some(Verdict::Violation(Promise::NewLoginsLast))
    }

    /// Returns whether a revocation is about this credential, whenever it was issued.
    fn concerns(&self, revocation: &Revocation, credential: &Credential) -> bool {
        let is_token = credential.kind != CredentialKind::Session;
        match &revocation.scope {
            Scope::Logout(login) => {
                credential.login == *login && credential.kind != CredentialKind::OfflineToken
            }
            Scope::User(user) | Scope::DisabledUser(user) => {
                self.logins[credential.login].user == *user
            }
            Scope::Others(kept) | Scope::OthersAfterCrash(kept) if credential.login == *kept => {
                let is_later = matches!(revocation.scope, Scope::Others(_))
                    && revocation.has_ended_before(credential.issued.started);
                credential.kind == CredentialKind::OfflineToken && !is_later
            }
            Scope::Others(kept) | Scope::OthersAfterCrash(kept) => {
                self.logins[credential.login].user == self.logins[*kept].user
            }
            Scope::Client => is_token,
            Scope::Tokens(login) => is_token && credential.login == *login,
            Scope::Token(token) => credential.id == *token,
        }
    }

    /// Returns whether a revocation that succeeds must end this credential.
    fn must_end(&self, revocation: &Revocation, credential: &Credential) -> bool {
        let origin = match revocation.scope {
            Scope::Others(kept) | Scope::OthersAfterCrash(kept) if credential.login == kept => {
                &credential.issued
            }
            Scope::Client | Scope::Tokens(_) | Scope::Token(_) => &credential.issued,
            _ => &self.logins[credential.login].call,
        };
        self.concerns(revocation, credential) && origin.ended <= revocation.call.started
    }
}

impl Revocation {
    /// Returns whether every node had this revocation of a user when a login began.
    fn is_known_to(&self, login: &Call, timeline: &Timeline) -> bool {
        let until_login = Call {
            ended: login.ended,
            ..self.call.clone()
        };

        matches!(self.scope, Scope::User(_) | Scope::Others(_))
            && self.has_ended_before(login.started)
            && timeline.is_calm(&until_login)
    }

    fn has_ended_before(&self, time: Time) -> bool {
        self.is_acknowledged && self.call.ended <= time
    }

    /// Judges a call in which a credential has worked that this revocation should have ended.
    fn judge_survivor(&self, credential: &Credential, call: &Call, timeline: &Timeline) -> Verdict {
        let (delay, store) = match self.scope {
            Scope::DisabledUser(_) => (DEPROVISIONING_DELAY, Store::Journal),
            Scope::OthersAfterCrash(_) => (TAKEOVER_DELAY, Store::Journal),
            Scope::Client => (APPLY_DELAY, Store::Documents),
            _ => (Duration::ZERO, Store::Journal),
        };
        let settled_at = timeline.settled_at(self.call.ended, delay);
        let settled_at = settled_at.filter(|time| *time <= call.started);
        if settled_at.is_none() && !timeline.is_connected_to(call, &self.call, APPLY_DELAY) {
            return Verdict::Excused(Exception::NotYetReplicated);
        }
        let settled_at = settled_at.unwrap_or(call.started);

        if timeline.may_use_old_disk(call, settled_at, store) {
            return Verdict::Excused(match store {
                Store::Documents => Exception::OldDiskHasOldDocuments,
                Store::Journal => Exception::OldDiskHasOldSessions,
            });
        }

        let has_suffered = |predicate: &dyn Fn(Incident) -> bool| {
            timeline.has_incident(self.call.started, settled_at, predicate)
        };
        let has_restarted =
            |node: &usize| has_suffered(&|incident| incident == Incident::Down(*node));
        let has_lost_it = |node: &usize| {
            let mut episodes = timeline.episodes(self.call.started, settled_at);
            has_suffered(&|incident| incident.destroys(*node, store))
                || (has_restarted(node) && episodes.any(|episode| episode.has_disk_error(*node)))
        };
        let holders = self.find_holders(timeline);
        if holders.iter().all(has_lost_it) {
            return Verdict::Excused(Exception::LostWithItsDisks);
        }

        if matches!(self.scope, Scope::Client) {
            let mut since_issue = timeline.episodes(credential.issued.started, settled_at);
            return if since_issue.any(Episode::has_wrong_clock) {
                Verdict::Excused(Exception::TicketTimesDiffer)
            } else {
                Verdict::Violation(Promise::RevocationsLast)
            };
        }

        let mut since_issue = timeline.episodes(credential.issued.started, settled_at);
        if !matches!(self.scope, Scope::Logout(_))
            && since_issue.any(Episode::has_clock_off_by_days)
        {
            return Verdict::Excused(Exception::ClockOffByDays);
        }

        Verdict::Violation(Promise::RevocationsLast)
    }

    /// Returns the nodes that certainly have the revocation.
    fn find_holders(&self, timeline: &Timeline) -> Vec<usize> {
        // The last request of a call is the one that revokes. The users file is on all nodes.
        let Some(&revoker) = self.call.nodes.last() else {
            return (0..NODES).collect();
        };

        let replicated_at = self.call.ended + APPLY_DELAY;
        let has_it = |node: &usize| {
            *node == revoker
                || timeline
                    .links
                    .stayed_in_sync(revoker, *node, self.call.started, replicated_at)
        };
        (0..NODES).filter(has_it).collect()
    }
}

/// Returns why a session may be lost in an episode in which no node has kept it in memory. If all
/// disks return intact, at any time and in any order, it may not.
fn excuse_loss_in_outage(episode: &Episode, timeline: &Timeline) -> Option<Exception> {
    let may_have_lost_a_logout = |node| {
        episode.has_lost_needed_journal(node)
            || episode.may_have_served_without_journal(node, &timeline.links)
    };
    (0..NODES)
        .any(may_have_lost_a_logout)
        .then_some(Exception::RestoreLacksADisk)
}
