//! Counts who is asked for a second factor, and what becomes of it.

use prometheus::{IntCounterVec, Opts, Registry};

use super::CodeVerification;
use castor_cluster::documents::DocumentChangeError;
use castor_services::factors::Factor;

/// What people show in place of a factor, beside the names of the factors.
pub(super) const RECOVERY: &str = "recovery";
pub(super) const PASSKEY: &str = "passkey";
pub(super) const ENROLLMENT_CODE: &str = "pass";
pub(super) const BYPASS_CODE: &str = "day_pass";

/// What a person meets at a sign-in that needs a second factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MfaPromptOutcome {
    /// The page that asks for it.
    Prompted,
    /// Nothing, because the browser is remembered.
    TrustedBrowser,
    /// The page that sets up the first one.
    Enrollment,
    /// A page that says why they cannot go on.
    Blocked,
}

impl MfaPromptOutcome {
    const ALL: [Self; 4] = [
        Self::Prompted,
        Self::TrustedBrowser,
        Self::Enrollment,
        Self::Blocked,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Prompted => "asked",
            Self::TrustedBrowser => "remembered",
            Self::Enrollment => "set_up",
            Self::Blocked => "stuck",
        }
    }
}

/// A step of a sign-in with Duo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuoOutcome {
    /// The browser goes to Duo.
    Redirected,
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
        Self::Redirected,
        Self::Allowed,
        Self::Denied,
        Self::Down,
        Self::Bypassed,
        Self::Failed,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Redirected => "sent",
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

fn outcome_label(verification: CodeVerification) -> &'static str {
    match verification {
        CodeVerification::Valid | CodeVerification::Pass | CodeVerification::BypassCode { .. } => {
            "right"
        }
        CodeVerification::Wrong => "wrong",
        CodeVerification::ClockOff(_) => "clock",
        CodeVerification::Throttled(_) => "throttled",
        CodeVerification::Off => "off",
        CodeVerification::NotNow => "undecided",
    }
}

/// The counters; cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct MfaMetrics {
    prompts: IntCounterVec,
    checks: IntCounterVec,
    enrollments: IntCounterVec,
    updates: IntCounterVec,
    duo: IntCounterVec,
}

impl MfaMetrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter = |name, help, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            prometheus::Result::Ok(counter)
        };
        let metrics = Self {
            prompts: counter(
                "castor_factors_asked_total",
                "Browser logins that required a second factor.",
                &["outcome"],
            )?,
            checks: counter(
                "castor_factors_checks_total",
                "Factor checks, including REST.",
                &["kind", "outcome"],
            )?,
            enrollments: counter(
                "castor_factors_registered_total",
                "Enrolled TOTP apps (`code`) and security keys (`key`), excluding imports.",
                &["kind"],
            )?,
            updates: counter(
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
        for outcome in MfaPromptOutcome::ALL {
            metrics.prompts.with_label_values(&[outcome.as_str()]);
        }
        for outcome in DuoOutcome::ALL {
            metrics.duo.with_label_values(&[outcome.as_str()]);
        }
        let factors = Factor::BUILT_IN.map(|factor| factor.names().label);
        for kind in factors
            .into_iter()
            .chain([RECOVERY, ENROLLMENT_CODE, BYPASS_CODE, PASSKEY])
        {
            for outcome in OUTCOMES {
                metrics.checks.with_label_values(&[kind, outcome]);
            }
        }
        for factor in factors {
            metrics.enrollments.with_label_values(&[factor]);
        }
        for outcome in ["saved", "no_quorum", "refused"] {
            metrics.updates.with_label_values(&[outcome]);
        }
        Ok(metrics)
    }

    pub(super) fn count_prompt(&self, outcome: MfaPromptOutcome) {
        self.prompts.with_label_values(&[outcome.as_str()]).inc();
    }

    pub(super) fn count_duo(&self, outcome: DuoOutcome) {
        self.duo.with_label_values(&[outcome.as_str()]).inc();
    }

    pub(super) fn count_verification(&self, kind: &str, verification: CodeVerification) {
        self.checks
            .with_label_values(&[kind, outcome_label(verification)])
            .inc();
    }

    pub(super) fn count_enrollments(&self, factor: &str, count: usize) {
        let counter = self.enrollments.with_label_values(&[factor]);
        counter.inc_by(count as u64);
    }

    pub(super) fn count_update(&self, result: Result<(), &DocumentChangeError>) {
        let outcome = match result {
            Ok(()) => "saved",
            Err(DocumentChangeError::NotReady) => "no_quorum",
            Err(_) => "refused",
        };
        self.updates.with_label_values(&[outcome]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_series_are_initialized() {
        let registry = Registry::new();
        let metrics = MfaMetrics::register(&registry).unwrap();
        let series = || {
            let families = registry.gather();
            let all = families.iter().map(|family| family.get_metric().len());
            all.sum::<usize>()
        };
        let before = series();
        for verification in [
            CodeVerification::Valid,
            CodeVerification::Pass,
            CodeVerification::BypassCode { until: 1 },
            CodeVerification::Wrong,
            CodeVerification::ClockOff(-2),
            CodeVerification::Throttled(1),
            CodeVerification::Off,
            CodeVerification::NotNow,
        ] {
            for kind in ["code", "key", RECOVERY, ENROLLMENT_CODE, BYPASS_CODE] {
                metrics.count_verification(kind, verification);
            }
        }
        for factor in ["code", "key"] {
            metrics.count_enrollments(factor, 1);
        }
        for result in [
            Ok(()),
            Err(&DocumentChangeError::NotReady),
            Err(&DocumentChangeError::NotFound),
        ] {
            metrics.count_update(result);
        }
        assert_eq!(series(), before);
    }
}
