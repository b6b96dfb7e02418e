//! Finishes a password write: ends reset links, pending logins, trusted browsers and sessions.

use std::collections::BTreeSet;
use std::time::Duration;

use castor_proto::time::TicketTime;
use tokio::task::JoinSet;

use super::record::{PasswordWrite, WriteKind, WriteOutcome, WriteStage};
use crate::mail::{AccountEvent, Notification, NotificationOrigin};
use crate::sign_in::Sso;
use crate::sign_in::gate::revocation::{CLOCK_SKEW_MS, LoginRevocation};
use crate::slo::{LogoutOrigin, SessionEnd, SessionEndReason};
use castor_audit::{AuditAction, AuditEvent};
use castor_cluster::tickets::{EndedSession, Marker, Session};
use castor_util::boxed;

/// How many sessions are ended concurrently. Each waits for every peer.
const MAX_CONCURRENT_LOGOUTS: usize = 32;
const MAX_MARKER_ATTEMPTS: u32 = 3;
const MARKER_PAUSE: Duration = Duration::from_millis(500);

/// What is known after a write. The nodes retry the revocations that are incomplete.
#[derive(Debug, Clone, Copy)]
pub struct FinishedWrite {
    /// Whether the source has confirmed the write.
    pub outcome: WriteOutcome,
    /// Whether a node may still have a session that must end.
    pub may_have_sessions: bool,
    /// Whether a browser may still be trusted.
    pub may_have_browsers: bool,
}

impl PasswordWrite {
    /// Records that nothing was written.
    pub(in crate::sign_in) async fn cancel(&self, sso: &Sso) {
        advance(sso, self.marker(WriteStage::Finished)).await;
    }

    /// Records the outcome, and ends what the old password has opened. It may be repeated.
    #[boxed]
    pub(in crate::sign_in) async fn finish(
        &self,
        sso: &Sso,
        outcome: WriteOutcome,
    ) -> FinishedWrite {
        let name = self.user.as_str();
        let logins = match self.kind {
            WriteKind::LoginPageByName => LoginRevocation::for_typed_name(name),
            _ => LoginRevocation::for_user(name),
        };
        let recorded = self
            .find_outcome(&sso.replica)
            .and_then(|(found, time)| (found == outcome).then_some(time));
        // A repetition must not end a login with the new password.
        let advance_once = async |marker| {
            let times = sso.replica.read_marker(marker).zip(recorded);
            times.is_some_and(|(time, recorded)| time + CLOCK_SKEW_MS >= recorded)
                || advance(sso, marker).await
        };
        let (is_recorded, has_ended_logins, _) = tokio::join!(
            advance_once(self.marker(WriteStage::Written(outcome))),
            advance_once(logins.marker()),
            advance_once(LoginRevocation::for_reset_links(name).marker()),
        );
        let mut finished = self
            .revoke(sso, outcome, recorded.unwrap_or_else(|| sso.replica.now()))
            .await;
        finished.may_have_sessions |= !has_ended_logins;
        // Otherwise a watcher takes over.
        if is_recorded && has_ended_logins {
            advance(sso, self.marker(WriteStage::Finished)).await;
        }
        finished
    }

    /// Ends the sessions and trusted browsers from before the write.
    #[boxed]
    pub(in crate::sign_in) async fn revoke(
        &self,
        sso: &Sso,
        outcome: WriteOutcome,
        written_at: TicketTime,
    ) -> FinishedWrite {
        let until = written_at + CLOCK_SKEW_MS;
        let mut may_have_sessions = false;
        if self.ends_sessions(outcome) {
            // A partitioned node may have sessions that this one has never seen.
            may_have_sessions = !sso.replica.is_fully_connected();
            // A session may open an offline session during the first pass.
            for _ in 0..2 {
                may_have_sessions |= !self.end_sessions(sso, until).await;
            }
        }
        FinishedWrite {
            outcome,
            may_have_sessions,
            may_have_browsers: !self.revoke_browsers(sso, until).await,
        }
    }

    /// Finishes a write whose request has not, for example because its node has failed.
    #[boxed]
    pub(in crate::sign_in) async fn take_over(&self, sso: &Sso) -> FinishedWrite {
        // The node that recorded the outcome also reports it.
        if let Some((outcome, _)) = self.find_outcome(&sso.replica) {
            return self.finish(sso, outcome).await;
        }
        self.audit(
            sso,
            AuditAction::ChangePasswordUnconfirmed,
            self.kind.audit_text(),
        );
        let finished = self.finish(sso, WriteOutcome::Unconfirmed).await;
        self.notify_unconfirmed(sso).await;
        finished
    }

    async fn notify_unconfirmed(&self, sso: &Sso) {
        if sso.config.load().mail.server.is_none() {
            return;
        }
        let found = sso.authn.look_up_user(self.user.as_str()).await;
        let Some((account, handler)) = found.filter(|(account, _)| account.name == self.user)
        else {
            return self.audit_missing_mail(sso);
        };
        let address = sso.authn.recovery_address(&self.user, handler).await;
        let notification = Notification {
            event: AccountEvent::PasswordUnconfirmed,
            user: account.name,
            attributes: account.attributes.to_vec(),
            origin: Some(NotificationOrigin {
                address: self.client,
                user_agent: String::new(),
                languages: Vec::new(),
                request_id: self.request_id.clone(),
            }),
        };
        sso.factors
            .mail()
            .notify_password_change(notification, address);
    }

    pub(in crate::sign_in) fn audit_missing_mail(&self, sso: &Sso) {
        if sso.config.load().mail.server.is_some() {
            self.audit(
                sso,
                AuditAction::PasswordMailFailed,
                "the account cannot be looked up",
            );
        }
    }

    /// Returns whether no browser is left that became trusted by `until`.
    pub(super) async fn revoke_browsers(&self, sso: &Sso, until: TicketTime) -> bool {
        let until = sso.replica.to_wall_time(until);
        sso.factors.revoke_trusted_browsers(&self.user, until).await
    }

    /// Ends the sessions of logins up to `until`. Returns whether every peer has confirmed that.
    #[boxed]
    pub(super) async fn end_sessions(&self, sso: &Sso, until: TicketTime) -> bool {
        let mut sessions = self.find_sessions(sso);
        sessions.retain(|session| login_time(session) <= until && !self.keeps(session, until));
        let (mut logouts, mut is_complete) = (JoinSet::new(), true);
        loop {
            while logouts.len() < MAX_CONCURRENT_LOGOUTS
                && let Some(session) = sessions.pop()
            {
                let tickets = sso.tickets.clone();
                logouts.spawn(async move { (tickets.revoke_session(&session.id).await, session) });
            }
            match logouts.join_next().await {
                Some(Ok((Ok(ended), session))) => {
                    is_complete &= ended.unacknowledged == 0;
                    if ended.existed {
                        self.report_logout(sso, session, ended);
                    }
                }
                Some(_) => is_complete = false,
                None => return is_complete,
            }
        }
    }

    fn find_sessions(&self, sso: &Sso) -> Vec<Session> {
        let mut sessions: Vec<_> = sso.tickets.user_sessions(&self.user).collect();
        if self.kind != WriteKind::LoginPageByName {
            return sessions;
        }
        // A directory ignores case. In another source, such a name may belong to someone else.
        let record = sso.factors.load_record(&self.user).ok();
        let mut spellings = BTreeSet::from([self.user.as_str().to_lowercase()]);
        spellings.extend(record.map(|record| record.user.to_string()));
        spellings.remove(self.user.as_str());
        let has_direct_bind = |session: &Session| {
            let mut handlers = sso.authn.handlers().iter();
            handlers
                .any(|handler| handler.name() == session.tgt.handler && !handler.supports_lookup())
        };
        for name in &spellings {
            sessions.extend(sso.tickets.sessions_by_name(name).filter(has_direct_bind));
        }
        sessions
    }

    fn report_logout(&self, sso: &Sso, session: Session, ended: EndedSession) {
        let masked_id = session.id.masked();
        self.audit(sso, AuditAction::TicketGrantingTicketDestroyed, &masked_id);
        sso.slo.notify(SessionEnd {
            key: session.key(),
            masked_id,
            principal: Some(session.tgt.principal),
            visited: ended.visited,
            partial: ended.unacknowledged > 0,
            reason: SessionEndReason::Operator,
            origin: LogoutOrigin {
                actor: None,
                client: self.client,
                request: Some(self.request_id.clone()),
            },
            requester: None,
        });
    }

    fn audit(&self, sso: &Sso, action: AuditAction, what: &str) {
        sso.audit.record(&AuditEvent {
            action,
            who: Some(self.user.as_str()),
            what,
            client: self.client,
            request: Some(&self.request_id),
        });
    }
}

fn login_time(session: &Session) -> TicketTime {
    match session.tgt.principal.login.provider() {
        // A new session may carry the time of an earlier authentication at the IdP.
        Some(_) => session.created,
        None => session.tgt.authenticated_at,
    }
}

/// Returns false if replication stays unavailable.
async fn advance(sso: &Sso, marker: Marker) -> bool {
    for _ in 0..MAX_MARKER_ATTEMPTS {
        if sso.replica.advance_marker(marker).await.is_ok() {
            return true;
        }
        tokio::time::sleep(MARKER_PAUSE).await;
    }
    // Log reference: tickets/session-end
    tracing::warn!("pending logins could not be ended after a password change");
    false
}
