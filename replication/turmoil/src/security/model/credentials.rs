//! Sessions and tokens: which must work, and which must not.

use std::time::Duration;

use super::rules::APPLY_DELAY;
use super::timeline::{Call, Episode, Time, Timeline};
use super::verdict::{Exception, KnownDefect, Promise, Verdict};
use super::{CredentialId, LoginId, NODES, UserId};

/// How long the nodes may take to end the sessions of a user whom the users file disables.
const DEPROVISIONING_DELAY: Duration = Duration::from_secs(8);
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
    /// The same, because the users file disables the user.
    DisabledUser(UserId),
    /// All earlier tokens, because their client is disabled.
    Client,
    /// The tokens of a login, because one of its authorization codes was replayed.
    Tokens(LoginId),
}

/// An attempt to end access.
#[derive(Clone, Debug)]
struct Revocation {
    scope: Scope,
    call: Call,
    is_acknowledged: bool,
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
        });
        self.revocations.len() - 1
    }

    pub(super) fn end_revocation(&mut self, index: usize, call: &Call, is_acknowledged: bool) {
        let revocation = &mut self.revocations[index];
        revocation.call = call.clone();
        revocation.is_acknowledged = is_acknowledged;
    }

    /// Judges a call in which a credential has worked. Returns `None` if it is not revoked.
    pub(super) fn judge_use(
        &mut self,
        id: CredentialId,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        if timeline.is_calm(call) {
            self.credentials[id].worked_at.push(call.started);
        }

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
            self.must_end(revocation, credential)
                || (self.concerns(revocation, credential)
                    && over_at.is_none_or(|at| at > worked_at))
        };
        if self.revocations.iter().any(may_have_ended_it) {
            return None;
        }

        let episodes = timeline.episodes(worked_at, call.started);
        let outages = episodes.filter(|episode| episode.have_all_restarted());
        let mildest = outages.map(judge_loss_in_outage).min();
        Some(mildest.unwrap_or(Verdict::Violation(Promise::SessionsLast)))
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
            Scope::Client => is_token,
            Scope::Tokens(login) => is_token && credential.login == *login,
        }
    }

    /// Returns whether a revocation that succeeds must end this credential.
    fn must_end(&self, revocation: &Revocation, credential: &Credential) -> bool {
        let origin = match revocation.scope {
            Scope::Logout(_) | Scope::User(_) | Scope::DisabledUser(_) => {
                &self.logins[credential.login].call
            }
            Scope::Client | Scope::Tokens(_) => &credential.issued,
        };
        self.concerns(revocation, credential) && origin.ended <= revocation.call.started
    }
}

impl Revocation {
    /// Judges a call in which a credential has worked that this revocation should have ended.
    fn judge_survivor(&self, credential: &Credential, call: &Call, timeline: &Timeline) -> Verdict {
        let delay = match self.scope {
            Scope::Logout(_) | Scope::User(_) | Scope::Tokens(_) => Duration::ZERO,
            Scope::DisabledUser(_) => DEPROVISIONING_DELAY,
            Scope::Client => APPLY_DELAY,
        };
        let settled_at = timeline.settled_at(self.call.ended, delay);
        let Some(settled_at) = settled_at.filter(|time| *time <= call.started) else {
            return Verdict::Excused(Exception::NotYetReplicated);
        };

        let uses_old_disk = timeline.may_use_old_disk(call, settled_at);
        let until_settled = || timeline.episodes(self.call.started, settled_at);
        let until_now = || timeline.episodes(self.call.started, call.ended);

        // The last request of the call is the one that revokes.
        let revoker = self.call.nodes.last().copied();
        let has_revoker = |suffered: fn(&Episode, usize) -> bool| {
            revoker.is_some_and(|node| until_settled().any(|episode| suffered(episode, node)))
        };
        if has_revoker(Episode::has_unsound_disk) {
            return Verdict::Excused(Exception::LostWithItsDisks);
        }

        if matches!(self.scope, Scope::Client) {
            let mut since_issue = timeline.episodes(credential.issued.started, settled_at);
            return if uses_old_disk {
                Verdict::Excused(Exception::OldDiskHasOldDocuments)
            } else if since_issue.any(Episode::has_wrong_clock) {
                Verdict::Excused(Exception::TicketTimesDiffer)
            } else {
                Verdict::Violation(Promise::RevocationsLast)
            };
        }

        if uses_old_disk {
            return Verdict::Excused(Exception::OldDiskHasOldSessions);
        }

        let could_miss_it =
            until_settled().next().is_some() || credential.issued.ended > self.call.started;
        if matches!(self.scope, Scope::User(_)) && could_miss_it {
            return Verdict::Known(KnownDefect::RevocationMissesSessions);
        }

        let has_older_journal_won = until_now().any(Episode::have_all_restarted)
            && until_now().any(|episode| episode.has_snapshot_before(settled_at));
        if has_revoker(Episode::has_restarted) || has_older_journal_won {
            return Verdict::Known(KnownDefect::JournalsRevocationsIgnored);
        }

        Verdict::Violation(Promise::RevocationsLast)
    }
}

/// Judges the loss of a session in an episode in which all nodes have restarted.
fn judge_loss_in_outage(episode: &Episode) -> Verdict {
    let lost_disks: Vec<usize> = (0..NODES)
        .filter(|node| episode.has_lost_disk(*node))
        .collect();

    match lost_disks[..] {
        [] if episode.is_simple_outage() => Verdict::Violation(Promise::SessionsLast),
        [] => Verdict::Known(KnownDefect::RestoreAbandoned),
        [node] if episode.was_gone_before_the_others(node) => {
            Verdict::Known(KnownDefect::OlderStateReplacesNewer)
        }
        _ => Verdict::Excused(Exception::RestoreLacksADisk),
    }
}
