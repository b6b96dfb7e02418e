//! Judges what people type for a second factor, and counts guesses.

use castor_factors::recovery::CodeHash;

use super::kinds::Judged;
use super::metrics::{DAY_PASS, PASS, RECOVERY};
use super::{Factors, Record, Shown, without_quorum};
use castor_cluster::tickets::Deciders;
use castor_ops::audit::Action;
use castor_services::factors::Factor;
use castor_util::boxed;

impl Factors {
    /// Judges a code from an app, or a recovery code. `attempt` is the id of the sign-in: the same request, sent again,
    /// gets the same answer.
    #[boxed]
    pub async fn check(&self, record: &Record, typed: &str, attempt: &str) -> Judged {
        let deciders = self.without_quorum.deciders();
        let key = self.recovery_key(record.hashed_for());
        let recovery = record.recovery_code(typed, &key);
        let is_recovery = recovery.is_some();
        let shown = self
            .judge(record, (typed, recovery), attempt, &deciders)
            .await;
        let code = Factor::Code.names().shown;
        let what = match shown {
            Shown::DayPass { .. } => DAY_PASS,
            // Whoever has a pass has nothing else.
            _ if record.pass.is_some() => PASS,
            // *Security*: nobody may learn whether a code was right that was not judged.
            Shown::Throttled(_) => code,
            _ if is_recovery => RECOVERY,
            _ => code,
        };
        self.count_shown(what, shown);
        let noted = (shown == Shown::Right && deciders != Deciders::Voters).then(|| {
            self.without_quorum.count_accepted(&record.person);
            (Action::AcceptedWithoutQuorum, without_quorum::NOTE)
        });
        Judged { shown, noted }
    }

    async fn judge(
        &self,
        record: &Record,
        (typed, recovery): (&str, Option<CodeHash>),
        attempt: &str,
        deciders: &Deciders,
    ) -> Shown {
        let admitted = match self.throttle.admit_code(record.person.as_str()) {
            Ok(admitted) => admitted,
            Err(throttled) => return Shown::Throttled(throttled.seconds),
        };
        let has_quorum = *deciders == Deciders::Voters;
        if !has_quorum && !self.without_quorum.take_guess(&record.person) {
            return Shown::NotNow;
        }
        let key = self.recovery_key(record.hashed_for());
        let shown = match recovery {
            _ if record.is_pass(typed, &key, self.tickets.date_now()) => Shown::Pass,
            Some(code) => self.check_recovery(record, code, attempt).await,
            None => match self.check_day_pass(record, typed).await {
                Some(shown) => shown,
                None if record.is_off() => Shown::Off,
                None => {
                    self.check_code(&record.apps, typed, attempt, deciders)
                        .await
                }
            },
        };
        match shown {
            Shown::Right | Shown::DayPass { .. } => {
                admitted.accepted().await;
                self.forget_wrong(record).await;
            }
            // It is used up when the factor is registered.
            Shown::Pass => {
                admitted.accepted().await;
                self.forget_wrong(record).await;
            }
            Shown::Wrong | Shown::ClockOff(_) => {
                // Without factors there is nothing to guess.
                let is_counted =
                    !record.is_guarded() || !has_quorum || self.count_wrong(&record.person).await;
                admitted.failed().await;
                if !is_counted {
                    // *Security*: whoever learns that a code was wrong has made a guess.
                    return Shown::NotNow;
                }
            }
            Shown::Throttled(_) | Shown::Off | Shown::NotNow => {}
        }
        shown
    }
}
