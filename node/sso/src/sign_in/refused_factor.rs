//! Why a second factor was refused, for the person and for the help desk. Each cause has its own advice.

use castor_factors::recovery::RecoveryCode;

use crate::factors::{CodeVerification, MfaManager, MfaRecord};
use castor_ops::audit::RefusalReason;
use castor_services::factors::Factor;
use castor_web::pages::{DuoFailure, FactorFailure, FactorField};

/// What somebody has shown.
#[derive(Clone, Copy)]
pub(crate) struct SubmittedFactor<'a> {
    pub(crate) text: &'a str,
    pub(crate) factor: Factor,
    pub(crate) field: FactorField,
    /// Whether they are setting this factor up.
    pub(crate) is_enrollment: bool,
}

/// Why it was refused.
pub(crate) fn classify_failure(
    factors: &MfaManager,
    record: &MfaRecord,
    input: SubmittedFactor<'_>,
    verification: CodeVerification,
) -> FactorFailure {
    match verification {
        CodeVerification::ClockOff(minutes) => FactorFailure::ClockOff(minutes.unsigned_abs()),
        CodeVerification::Throttled(seconds) => FactorFailure::Throttled(seconds),
        CodeVerification::Off => FactorFailure::Off,
        // The others are no refusals.
        CodeVerification::NotNow
        | CodeVerification::Valid
        | CodeVerification::Pass
        | CodeVerification::BypassCode { .. } => FactorFailure::NotNow,
        CodeVerification::Wrong if input.factor == Factor::SecurityKey => FactorFailure::WrongKey,
        CodeVerification::Wrong if input.is_enrollment => FactorFailure::Wrong,
        CodeVerification::Wrong if record.enrollment_code.is_some() => FactorFailure::WrongPass,
        CodeVerification::Wrong => classify_invalid_code(factors, record, input),
    }
}

/// What a wrong code was meant to be.
fn classify_invalid_code(
    factors: &MfaManager,
    record: &MfaRecord,
    input: SubmittedFactor<'_>,
) -> FactorFailure {
    // Passes and recovery codes look the same.
    let is_long = RecoveryCode::parse(input.text).is_some();
    let may_be_bypass_code =
        || record.recovery.is_empty() || factors.active_bypass_code(record).is_some();
    match input.field {
        FactorField::BypassCode => FactorFailure::WrongPass,
        FactorField::Recovery => FactorFailure::WrongRecovery,
        FactorField::Code if is_long && may_be_bypass_code() => FactorFailure::WrongPass,
        FactorField::Code if is_long => FactorFailure::WrongRecovery,
        FactorField::Code if record.has_only_tokens() => FactorFailure::WrongToken,
        FactorField::Code => FactorFailure::Wrong,
    }
}

/// The same for the help desk.
pub(crate) fn audit_reason(failure: FactorFailure) -> RefusalReason {
    match failure {
        FactorFailure::Wrong => RefusalReason::WrongFactor,
        FactorFailure::WrongToken => RefusalReason::WrongToken,
        FactorFailure::WrongKey => RefusalReason::WrongKey,
        FactorFailure::WrongRecovery => RefusalReason::WrongRecovery,
        FactorFailure::WrongPass => RefusalReason::WrongBypassCode,
        FactorFailure::ClockOff(_) => RefusalReason::PhoneClock,
        FactorFailure::Throttled(_) => RefusalReason::FactorThrottled,
        FactorFailure::Off => RefusalReason::CodesLocked,
        FactorFailure::NotNow => RefusalReason::FactorUnavailable,
        FactorFailure::Duo(DuoFailure::Denied) => RefusalReason::DuoDenied,
        FactorFailure::Duo(DuoFailure::Down) => RefusalReason::DuoDown,
        FactorFailure::Duo(DuoFailure::Broken) => RefusalReason::DuoBroken,
        FactorFailure::Duo(DuoFailure::Nameless) => RefusalReason::DuoNameMissing,
    }
}

/// The same for a code that a program has sent.
pub(crate) fn api_audit_reason(
    factors: &MfaManager,
    record: &MfaRecord,
    text: &str,
    verification: CodeVerification,
) -> RefusalReason {
    let input = SubmittedFactor {
        text,
        factor: Factor::Totp,
        field: FactorField::Code,
        is_enrollment: false,
    };
    match verification {
        // It leads to the next factor, which no program can set up.
        CodeVerification::Pass => RefusalReason::NoFactor,
        _ => audit_reason(classify_failure(factors, record, input, verification)),
    }
}
