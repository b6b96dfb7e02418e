//! Tells people by mail what has happened to their factors: one mail for one event in the whole cluster.

use std::time::Duration;

use super::MfaManager;
use crate::mail::{Mailer, MfaNotification};
use castor_cluster::tickets::SingleUseOutcome;

impl MfaManager {
    /// Tells people by mail.
    #[must_use]
    pub fn with_mail(mut self, mail: Mailer) -> Self {
        self.mail = Some(mail);
        self
    }

    /// What sends the mail.
    pub fn mail(&self) -> Option<&Mailer> {
        self.mail.as_ref()
    }

    /// Tells a person, and does not wait. `event` is the same when a request is sent again, perhaps to another node.
    pub fn notify(&self, notice: MfaNotification, event_id: &str) {
        let Some(mail) = &self.mail else { return };
        let factors = self.clone();
        let event_id = format!("mail {} {event_id}", notice.user);
        let should_send = async move {
            let author = format!("{:032x}", u128::from_be_bytes(factors.rng.bytes()));
            // If nobody can decide, two mails are better than none.
            factors.claim_once(event_id.as_bytes(), &author).await != SingleUseOutcome::Rejected
        };
        mail.notify(notice, should_send);
    }

    /// Tells a person that somebody knows the password and guesses codes, if that is so. Does not wait.
    pub(crate) fn notify_failed_attempts(&self, notice: MfaNotification) {
        let Some(mail) = &self.mail else { return };
        let (factors, user) = (self.clone(), notice.user.clone());
        mail.notify(
            notice,
            async move { factors.claim_failure_warning(&user).await },
        );
    }

    /// Waits at most `limit` for the mails that are left.
    pub async fn drain_mail(&self, timeout: Duration) {
        if let Some(mail) = &self.mail {
            mail.drain(timeout).await;
        }
    }
}
