//! Notifies users of MFA events by email. The cluster sends one message per event.

use super::{CodePurpose, MfaManager};
use crate::mail::{Mailer, Notification};
use castor_cluster::tickets::SingleUseOutcome;

impl MfaManager {
    /// Returns the mailer.
    pub fn mail(&self) -> &Mailer {
        &self.mail
    }

    /// Queues a notification. `event_id` must stay the same when the request is retried, possibly
    /// on another node.
    pub fn notify(&self, notification: Notification, event_id: &str) {
        let factors = self.clone();
        let event_id = format!("mail {} {event_id}", notification.user);
        let should_send = async move {
            let claim_id = format!("{:032x}", u128::from_be_bytes(factors.rng.bytes()));
            // Without a quorum, a duplicate message is better than none.
            factors.claim_once(event_id.as_bytes(), &claim_id).await != SingleUseOutcome::Rejected
        };
        self.mail.notify(notification, should_send);
    }

    /// Queues a warning about invalid codes, if one is due.
    pub(crate) fn notify_failed_attempts(&self, notification: Notification, purpose: CodePurpose) {
        let (factors, user) = (self.clone(), notification.user.clone());
        self.mail.notify(notification, async move {
            factors.claim_failure_warning(&user, purpose).await
        });
    }
}
