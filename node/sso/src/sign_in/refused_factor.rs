//! Why a second factor was refused, for the person and for the help desk. Each cause has its own advice.

use castor_factors::recovery::Code;

use crate::factors::{Factors, Record, Shown};
use castor_ops::audit::Reason;
use castor_services::factors::Factor;
use castor_web::pages::{DuoFailure, FactorFailure, FactorField};

/// What somebody has shown.
#[derive(Clone, Copy)]
pub(crate) struct ShownFactor<'a> {
    pub(crate) text: &'a str,
    pub(crate) factor: Factor,
    pub(crate) field: FactorField,
    /// Whether they are setting this factor up.
    pub(crate) is_new: bool,
}

/// Why it was refused.
pub(crate) fn failure(
    factors: &Factors,
    record: &Record,
    typed: ShownFactor<'_>,
    shown: Shown,
) -> FactorFailure {
    match shown {
        Shown::ClockOff(minutes) => FactorFailure::ClockOff(minutes.unsigned_abs()),
        Shown::Throttled(seconds) => FactorFailure::Throttled(seconds),
        Shown::Off => FactorFailure::Off,
        // The others are no refusals.
        Shown::NotNow | Shown::Right | Shown::Pass | Shown::DayPass { .. } => FactorFailure::NotNow,
        Shown::Wrong if typed.factor == Factor::Key => FactorFailure::WrongKey,
        Shown::Wrong if typed.is_new => FactorFailure::Wrong,
        Shown::Wrong if record.pass.is_some() => FactorFailure::WrongPass,
        Shown::Wrong => wrong(factors, record, typed),
    }
}

/// What a wrong code was meant to be.
fn wrong(factors: &Factors, record: &Record, typed: ShownFactor<'_>) -> FactorFailure {
    // Passes and recovery codes look the same.
    let is_long = Code::read(typed.text).is_some();
    let may_be_pass = || record.recovery.is_empty() || factors.day_pass(record).is_some();
    match typed.field {
        FactorField::DayPass => FactorFailure::WrongPass,
        FactorField::Recovery => FactorFailure::WrongRecovery,
        FactorField::Code if is_long && may_be_pass() => FactorFailure::WrongPass,
        FactorField::Code if is_long => FactorFailure::WrongRecovery,
        FactorField::Code if record.has_only_tokens() => FactorFailure::WrongToken,
        FactorField::Code => FactorFailure::Wrong,
    }
}

/// The same for the help desk.
pub(crate) fn reason(failure: FactorFailure) -> Reason {
    match failure {
        FactorFailure::Wrong => Reason::WrongFactor,
        FactorFailure::WrongToken => Reason::WrongToken,
        FactorFailure::WrongKey => Reason::WrongKey,
        FactorFailure::WrongRecovery => Reason::WrongRecovery,
        FactorFailure::WrongPass => Reason::WrongPass,
        FactorFailure::ClockOff(_) => Reason::PhoneClock,
        FactorFailure::Throttled(_) => Reason::FactorThrottled,
        FactorFailure::Off => Reason::FactorOff,
        FactorFailure::NotNow => Reason::FactorNotNow,
        FactorFailure::Duo(DuoFailure::Denied) => Reason::DuoDenied,
        FactorFailure::Duo(DuoFailure::Down) => Reason::DuoDown,
        FactorFailure::Duo(DuoFailure::Broken) => Reason::DuoBroken,
        FactorFailure::Duo(DuoFailure::Nameless) => Reason::DuoNameless,
    }
}

/// The same for a code that a program has sent.
pub(crate) fn reason_for_program(
    factors: &Factors,
    record: &Record,
    text: &str,
    shown: Shown,
) -> Reason {
    let typed = ShownFactor {
        text,
        factor: Factor::Code,
        field: FactorField::Code,
        is_new: false,
    };
    match shown {
        // It leads to the next factor, which no program can set up.
        Shown::Pass => Reason::NoFactor,
        _ => reason(failure(factors, record, typed, shown)),
    }
}
