//! Counts who is asked for a second factor, and what becomes of it.

use prometheus::{IntCounterVec, Opts, Registry};

use super::Shown;
use castor_cluster::documents::ChangeRefusal;
use castor_services::factors::Factor;

/// What people show in place of a factor, beside the names of the factors.
pub(super) const RECOVERY: &str = "recovery";
pub(super) const PASSKEY: &str = "passkey";
pub(super) const PASS: &str = "pass";
pub(super) const DAY_PASS: &str = "day_pass";

/// What a person meets at a sign-in that needs a second factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Met {
    /// The page that asks for it.
    Asked,
    /// Nothing, because the browser is remembered.
    Remembered,
    /// The page that sets up the first one.
    SetUp,
    /// A page that says why they cannot go on.
    Stuck,
}

impl Met {
    const ALL: [Self; 4] = [Self::Asked, Self::Remembered, Self::SetUp, Self::Stuck];

    fn as_str(self) -> &'static str {
        match self {
            Self::Asked => "asked",
            Self::Remembered => "remembered",
            Self::SetUp => "set_up",
            Self::Stuck => "stuck",
        }
    }
}

/// A step of a sign-in with Duo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuoOutcome {
    /// The browser goes to Duo.
    Sent,
    /// Duo has confirmed the person.
    Allowed,
    /// Duo or the person said no.
    Denied,
    /// Duo did not answer, and the person was not let in.
    Down,
    /// Duo did not answer, and the failure mode let the person in.
    Bypassed,
    /// Duo could not be asked, did not take the request, or its answer did not count.
    Failed,
}

impl DuoOutcome {
    const ALL: [Self; 6] = [
        Self::Sent,
        Self::Allowed,
        Self::Denied,
        Self::Down,
        Self::Bypassed,
        Self::Failed,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::Down => "down",
            Self::Bypassed => "bypassed",
            Self::Failed => "failed",
        }
    }
}

/// All outcomes of a check.
const OUTCOMES: [&str; 6] = ["right", "wrong", "clock", "throttled", "off", "undecided"];

fn outcome(shown: Shown) -> &'static str {
    match shown {
        Shown::Right | Shown::Pass | Shown::DayPass { .. } => "right",
        Shown::Wrong => "wrong",
        Shown::ClockOff(_) => "clock",
        Shown::Throttled(_) => "throttled",
        Shown::Off => "off",
        Shown::NotNow => "undecided",
    }
}

/// The counters; cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Counters {
    asked: IntCounterVec,
    checks: IntCounterVec,
    registered: IntCounterVec,
    changes: IntCounterVec,
    duo: IntCounterVec,
}

impl Counters {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter = |name, help, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            prometheus::Result::Ok(counter)
        };
        let counters = Self {
            asked: counter(
                "castor_factors_asked_total",
                "Browser logins that required a second factor.",
                &["outcome"],
            )?,
            checks: counter(
                "castor_factors_checks_total",
                "Factor checks, including REST.",
                &["kind", "outcome"],
            )?,
            registered: counter(
                "castor_factors_registered_total",
                "Enrolled TOTP apps (`code`) and security keys (`key`), excluding imports.",
                &["kind"],
            )?,
            changes: counter(
                "castor_factors_changes_total",
                "Updates to a user's factors or wrong-code count.",
                &["outcome"],
            )?,
            duo: counter(
                "castor_factors_duo_total",
                "Steps of Duo logins.",
                &["outcome"],
            )?,
        };
        // A counter that begins with its first event has no rate for it.
        for met in Met::ALL {
            counters.asked.with_label_values(&[met.as_str()]);
        }
        for outcome in DuoOutcome::ALL {
            counters.duo.with_label_values(&[outcome.as_str()]);
        }
        let factors = Factor::OWN.map(|factor| factor.names().shown);
        for what in factors
            .into_iter()
            .chain([RECOVERY, PASS, DAY_PASS, PASSKEY])
        {
            for outcome in OUTCOMES {
                counters.checks.with_label_values(&[what, outcome]);
            }
        }
        for factor in factors {
            counters.registered.with_label_values(&[factor]);
        }
        for outcome in ["saved", "no_quorum", "refused"] {
            counters.changes.with_label_values(&[outcome]);
        }
        Ok(counters)
    }

    pub(super) fn met(&self, met: Met) {
        self.asked.with_label_values(&[met.as_str()]).inc();
    }

    pub(super) fn duo(&self, outcome: DuoOutcome) {
        self.duo.with_label_values(&[outcome.as_str()]).inc();
    }

    pub(super) fn checked(&self, what: &str, shown: Shown) {
        self.checks.with_label_values(&[what, outcome(shown)]).inc();
    }

    pub(super) fn registered(&self, factor: &str, number: usize) {
        let counter = self.registered.with_label_values(&[factor]);
        counter.inc_by(number as u64);
    }

    pub(super) fn changed(&self, result: Result<(), &ChangeRefusal>) {
        let outcome = match result {
            Ok(()) => "saved",
            Err(ChangeRefusal::NotReady) => "no_quorum",
            Err(_) => "refused",
        };
        self.changes.with_label_values(&[outcome]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_is_there_before_its_first_event() {
        let registry = Registry::new();
        let counters = Counters::register(&registry).unwrap();
        let series = || {
            let families = registry.gather();
            let all = families.iter().map(|family| family.get_metric().len());
            all.sum::<usize>()
        };
        let before = series();
        for shown in [
            Shown::Right,
            Shown::Pass,
            Shown::DayPass { until: 1 },
            Shown::Wrong,
            Shown::ClockOff(-2),
            Shown::Throttled(1),
            Shown::Off,
            Shown::NotNow,
        ] {
            for what in ["code", "key", RECOVERY, PASS, DAY_PASS] {
                counters.checked(what, shown);
            }
        }
        for factor in ["code", "key"] {
            counters.registered(factor, 1);
        }
        for result in [
            Ok(()),
            Err(&ChangeRefusal::NotReady),
            Err(&ChangeRefusal::Gone),
        ] {
            counters.changed(result);
        }
        assert_eq!(series(), before);
    }
}
