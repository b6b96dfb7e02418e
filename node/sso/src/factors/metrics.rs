//! Metrics for MFA prompts, verifications and enrollments.

use prometheus::{IntCounterVec, Opts, Registry};

use super::CodeVerification;
use castor_cluster::documents::DocumentChangeError;
use castor_services::factors::Factor;

/// Values of the `kind` label, in addition to the names of the factors.
pub(super) const RECOVERY: &str = "recovery";
pub(super) const PASSKEY: &str = "passkey";
pub(super) const ENROLLMENT_CODE: &str = "pass";
pub(super) const BYPASS_CODE: &str = "day_pass";

/// How a login that requires a second factor proceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MfaPromptOutcome {
    /// The user is prompted for a factor.
    Prompted,
    /// The prompt is skipped, because the browser is trusted.
    TrustedBrowser,
    /// The user has to enroll a first factor.
    Enrollment,
    /// The user cannot continue, and sees an error page.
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

/// A step of a Duo login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuoOutcome {
    /// The browser is redirected to Duo.
    Redirected,
    /// Duo authenticated the user.
    Allowed,
    /// Duo or the user denied the login.
    Denied,
    /// Duo was unavailable, and the login was refused.
    Down,
    /// Duo was unavailable, and the failure mode allowed the login.
    Bypassed,
    /// The request could not be sent or was rejected, or the response was invalid.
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

/// The values of the `outcome` label of verifications.
const OUTCOMES: [&str; 6] = ["right", "wrong", "clock", "throttled", "off", "undecided"];

fn outcome_label(verification: CodeVerification) -> &'static str {
    match verification {
        CodeVerification::Valid
        | CodeVerification::EnrollmentCode
        | CodeVerification::BypassCode { .. } => "right",
        CodeVerification::Invalid => "wrong",
        CodeVerification::ClockSkew(_) => "clock",
        CodeVerification::Throttled(_) => "throttled",
        CodeVerification::LockedOut => "off",
        CodeVerification::Unavailable => "undecided",
    }
}

/// Cheap to clone.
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
        // Start every series at zero. Otherwise its first event would not appear in a rate.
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
    use castor_proto::time::WallMs;

    use super::*;

    #[test]
    fn all_series_are_initialized() {
        let registry = Registry::new();
        let metrics = MfaMetrics::register(&registry).unwrap();
        let count_series = || {
            let families = registry.gather();
            let counts = families.iter().map(|family| family.get_metric().len());
            counts.sum::<usize>()
        };
        let before = count_series();
        for verification in [
            CodeVerification::Valid,
            CodeVerification::EnrollmentCode,
            CodeVerification::BypassCode {
                until: WallMs::from_millis(1),
            },
            CodeVerification::Invalid,
            CodeVerification::ClockSkew(-2),
            CodeVerification::Throttled(1),
            CodeVerification::LockedOut,
            CodeVerification::Unavailable,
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
        assert_eq!(count_series(), before);
    }
}
