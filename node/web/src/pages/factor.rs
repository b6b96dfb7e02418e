//! The pages that ask for a second factor, or set one up.

use http::StatusCode;
use minijinja::context;
use minijinja::value::{Kwargs, Value};

use super::{DuoFailure, flow_fields};
use crate::messages::{self, LocalizedMessages};

/// Asks for a second factor.
#[derive(Debug, Clone, Default)]
pub struct FactorPage {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// Address of the form: `login` with the original query.
    pub action: String,
    /// Value of the hidden field `attempt`: the sign-in that waits.
    pub attempt: String,
    /// Name of the person.
    pub username: String,
    /// Name of the application that wants it.
    pub service: Option<String>,
    /// What the page needs for each kind of factor; nothing for those that the person can neither show nor set up.
    pub views: Vec<(&'static str, FactorView)>,
    /// Whether the person has recovery codes.
    pub recovery: bool,
    /// Whether the person has a pass for a day.
    pub has_bypass_code: bool,
    /// Whether the person needs the pass of the help desk instead of a code.
    pub needs_enrollment_code: bool,
    /// Whether there is no pass that is good, so that the person has to ask for one.
    pub enrollment_code_expired: bool,
    /// For how many days the browser can be remembered.
    pub remember_days: Option<u64>,
    /// Recovery codes for a person who has no factor yet and sets one up.
    pub setup: Option<NewRecoveryCodes>,
    /// Whether the person can go on without a factor.
    pub can_skip: bool,
    /// Link to the page of the institution about second factors.
    pub help: Option<String>,
    /// Why the previous attempt was refused.
    pub failure: Option<FactorFailure>,
    /// The field in which it was typed.
    pub failed_field: FactorField,
}

/// What a page needs for one kind of factor. It may be secret.
#[derive(Clone)]
pub struct FactorView(pub Value);

impl Default for FactorView {
    fn default() -> Self {
        Self(().into())
    }
}

impl std::fmt::Debug for FactorView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FactorView")
    }
}

/// Codes for the time when the phone or key is lost.
#[derive(Clone)]
pub struct NewRecoveryCodes(pub Vec<String>);

impl std::fmt::Debug for NewRecoveryCodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NewRecoveryCodes")
    }
}

/// The fields of the page in which people type codes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FactorField {
    /// A code of an app or token, or the pass for the next factor. Own templates may have only this one.
    #[default]
    Code,
    /// The pass for a day.
    BypassCode,
    /// A recovery code.
    Recovery,
}

impl FactorField {
    /// The hidden field that says which it was.
    pub const NAME: &'static str = "typed";

    /// Reads the value of the hidden field.
    pub fn parse(value: &str) -> Self {
        match value {
            "day_pass" => Self::BypassCode,
            "recovery" => Self::Recovery,
            _ => Self::Code,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Code => "code",
            Self::BypassCode => "day_pass",
            Self::Recovery => "recovery",
        }
    }
}

/// Why a second factor was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FactorFailure {
    /// The code of an app is wrong, or was used before.
    Wrong,
    /// The same for a hardware token.
    WrongToken,
    /// The answer of a security key is wrong.
    WrongKey,
    /// It is no recovery code of the person, or was used before.
    WrongRecovery,
    /// It is no pass of the help desk for the person, or has ended.
    WrongPass,
    /// The clock of the phone is wrong by so many minutes.
    ClockOff(u64),
    /// Too many codes were wrong; try again after these seconds.
    Throttled(u64),
    /// Too many codes were wrong for too long.
    Off,
    /// No decision was possible.
    NotNow,
    /// Duo has not confirmed the person.
    Duo(DuoFailure),
}

impl FactorFailure {
    fn text(self, texts: &LocalizedMessages) -> String {
        let (key, number) = match self {
            Self::Wrong => ("factor_wrong", 0),
            Self::WrongToken => ("factor_token_wrong", 0),
            Self::WrongKey => ("factor_key_failed", 0),
            Self::WrongRecovery => ("factor_recovery_wrong", 0),
            Self::WrongPass => ("factor_day_pass_wrong", 0),
            Self::ClockOff(minutes) => ("factor_clock", minutes),
            Self::Throttled(seconds) => ("factor_throttled", seconds),
            Self::Off => ("factor_off", 0),
            Self::NotNow => ("factor_not_now", 0),
            Self::Duo(failure) => (failure.message_key(), 0),
        };
        messages::text_with_count(texts, key, number)
    }
}

impl FactorPage {
    pub(super) fn context(&self, texts: &LocalizedMessages) -> Value {
        let text = |key: &str| messages::text(texts, key).to_owned();
        let days = self.remember_days;
        let remember = days.map(|days| messages::text_with_count(texts, "factor_remember", days));
        let wanted = self.service.as_ref();
        let wanted = wanted.map(|service| text("factor_wanted").replace("{service}", service));
        let views = self.views.iter();
        let views = views.map(|(kind, view)| (*kind, view.0.clone()));
        let setup = self.setup.as_ref().map(|NewRecoveryCodes(recovery)| {
            views.clone().fold(
                context! { recovery },
                |all, (_, view)| context! { ..all, ..view },
            )
        });
        let failed = match self.failure {
            // Nobody has typed that.
            None | Some(FactorFailure::WrongKey | FactorFailure::Duo(_)) => "",
            Some(_) => self.failed_field.as_str(),
        };
        context! {
            action => self.action.as_str(),
            attempt => self.attempt.as_str(),
            username => self.username.as_str(),
            wanted,
            recovery => self.recovery,
            day_pass => self.has_bypass_code,
            pass => self.needs_enrollment_code,
            lacks_pass => self.enrollment_code_expired,
            remember,
            setup,
            failure => self.failure.map(|failure| match failure {
                FactorFailure::WrongPass if self.needs_enrollment_code => text("factor_pass_wrong"),
                failure => failure.text(texts),
            }),
            failed,
            help => self.help.as_deref(),
            later_fields => self
                .can_skip
                .then(|| Value::from_safe_string(flow_fields(&self.execution, "proceed"))),
            flow_fields => Value::from_safe_string(flow_fields(&self.execution, "factor")),
            ..Value::from(views.collect::<Kwargs>())
        }
    }
}

/// What people should know about their second factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum FactorNotice {
    /// They have none, and will need one.
    #[serde(rename = "Soon")]
    RequiredSoon {
        /// In so many whole days.
        days: u64,
        /// Whether they can set it up where they are.
        can_set_up: bool,
    },
    /// They have used a recovery code.
    #[serde(rename = "Recovered")]
    RecoveryCodeUsed {
        /// So many are left.
        left: usize,
    },
    /// They could sign in with a passkey.
    Passkey,
    /// They need one, and cannot set it up where they are.
    #[serde(rename = "NotHere")]
    EnrollmentNotAllowed,
    /// The application wants another kind than they have.
    OtherKind,
    /// The factors under their name are those of somebody else.
    #[serde(rename = "OtherPerson")]
    OtherOwner,
    /// The application accepts only Duo, which is not set up.
    NoDuo,
}

/// Says something about the second factor, before the browser goes on or because it cannot.
#[derive(Debug, Clone)]
pub struct FactorNoticePage {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// Address of the form: `login` with the original query.
    pub action: String,
    /// What it says.
    pub notice: FactorNotice,
    /// Link to the page of the institution about second factors.
    pub help: Option<String>,
}

impl FactorNotice {
    /// The status of the page.
    pub fn status(self) -> StatusCode {
        match self {
            Self::RequiredSoon { .. } | Self::RecoveryCodeUsed { .. } | Self::Passkey => {
                StatusCode::OK
            }
            Self::EnrollmentNotAllowed | Self::OtherKind | Self::OtherOwner | Self::NoDuo => {
                StatusCode::FORBIDDEN
            }
        }
    }
}

impl FactorNoticePage {
    pub(super) fn context(&self, texts: &LocalizedMessages, account_url: &str) -> Value {
        let (title, body, number) = match self.notice {
            FactorNotice::RequiredSoon { days: 0, .. } => ("soon", "soon_day", 0),
            FactorNotice::RequiredSoon { days, .. } => ("soon", "soon_days", days),
            FactorNotice::RecoveryCodeUsed { left } => ("recovered", "recovered_text", left as u64),
            FactorNotice::Passkey => ("passkey", "passkey_text", 0),
            FactorNotice::EnrollmentNotAllowed => ("not_here", "not_here_text", 0),
            FactorNotice::OtherKind => ("other_kind", "other_kind_text", 0),
            FactorNotice::OtherOwner => ("other_person", "other_person_text", 0),
            FactorNotice::NoDuo => ("no_duo", "no_duo_text", 0),
        };
        let text = |key: &str| messages::text(texts, &format!("factor_{key}")).to_owned();
        let (can_set_up, is_restricted) = match self.notice {
            FactorNotice::RequiredSoon { can_set_up, .. } => (can_set_up, !can_set_up),
            _ => (false, false),
        };
        let is_offer = matches!(self.notice, FactorNotice::Passkey);
        let has_factor = matches!(
            self.notice,
            FactorNotice::RecoveryCodeUsed { .. } | FactorNotice::OtherKind
        );
        let form = |event| Value::from_safe_string(flow_fields(&self.execution, event));
        context! {
            action => self.action.as_str(),
            title => text(title),
            text => messages::text_with_count(texts, &format!("factor_{body}"), number),
            is_offer,
            hint => is_restricted.then(|| text("not_here_text")).or_else(|| is_offer.then(|| text("passkey_hint"))),
            account_url => (has_factor || is_offer).then_some(account_url),
            help => self.help.as_deref(),
            setup_fields => can_set_up.then(|| form("setup")),
            flow_fields => (self.notice.status() == StatusCode::OK).then(|| form("proceed")),
        }
    }
}
