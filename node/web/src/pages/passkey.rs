//! The part of the login page that asks for a passkey.

use minijinja::context;
use minijinja::value::Value;

use super::{LoginPage, Page};
use crate::Look;
use crate::language::LanguageWishes;

/// What the page needs to ask for a passkey.
#[derive(Debug, Clone, Default)]
pub struct PasskeyPart {
    /// For the browser: JSON in which no text ends a `script` element.
    pub options: String,
    /// When and for which nodes the challenge was issued. It comes back with the answer.
    pub date: String,
    /// Whether the browser offers passkeys in the field for the user name, too.
    pub autofills: bool,
}

/// Why a passkey has signed nobody in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasskeyFailure {
    /// It is unknown, was removed, or its answer is wrong; all have the same text.
    Unknown,
    /// It was registered as a second factor only.
    SecondFactor,
    /// The password is needed.
    Password,
    /// Nobody can decide now.
    NotNow,
}

impl PasskeyFailure {
    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Unknown => "failed_passkey",
            Self::SecondFactor => "failed_passkey_second",
            Self::Password => "failed_passkey_password",
            Self::NotNow => "failed_passkey_not_now",
        }
    }
}

impl PasskeyPart {
    pub(super) fn context(&self) -> Value {
        context! {
            options => Value::from_safe_string(self.options.clone()),
            date => self.date.as_str(),
            autofills => self.autofills,
        }
    }
}

pub(super) fn sample(without_password: bool) -> Page {
    Page::Login(Box::new(LoginPage {
        passkey: Some(PasskeyPart::default()),
        without_password,
        ..LoginPage::default()
    }))
}

impl Look {
    /// What an institution's own login page lacks for passkeys. It works all the same.
    pub fn lacks_for_passkeys(&self) -> Option<&'static str> {
        let wanted = LanguageWishes {
            locale: None,
            accept_language: None,
        };
        let has_part = self
            .render(&sample(false), &wanted)
            .contains("id=\"passkey\"");
        (!has_part).then_some(
            "login.html does not ask for passkeys; add {% include \"passkey.html\" %} to its form, and the word webauthn to \
             the autocomplete of the user name",
        )
    }
}
