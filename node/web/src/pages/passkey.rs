//! The part of the login page that asks for a passkey.

use minijinja::context;
use minijinja::value::Value;

use super::{LoginPage, Page};
use crate::PageRenderer;
use crate::language::LanguagePreferences;

/// The template values of the passkey prompt.
#[derive(Debug, Clone, Default)]
pub struct PasskeyPrompt {
    /// The WebAuthn request options, as JSON that is safe to embed in a `script` element.
    pub options: String,
    /// When and for which nodes the challenge was issued. The form sends this back.
    pub challenge_params: String,
    /// Whether the browser offers passkeys in the field for the user name, too.
    pub autofills: bool,
}

/// Why a passkey login failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasskeyFailure {
    /// The key is unknown or was removed, or the assertion is invalid. All have the same message.
    Unknown,
    /// It was registered as a second factor only.
    SecondFactorOnly,
    /// The password is needed.
    PasswordRequired,
    /// The passkey cannot be verified at the moment.
    Unavailable,
}

impl PasskeyFailure {
    pub(super) fn message_key(self) -> &'static str {
        match self {
            Self::Unknown => "failed_passkey",
            Self::SecondFactorOnly => "failed_passkey_second",
            Self::PasswordRequired => "failed_passkey_password",
            Self::Unavailable => "failed_passkey_not_now",
        }
    }
}

impl PasskeyPrompt {
    pub(super) fn context(&self) -> Value {
        context! {
            options => Value::from_safe_string(self.options.clone()),
            date => self.challenge_params.as_str(),
            autofills => self.autofills,
        }
    }
}

pub(super) fn sample(without_password: bool) -> Page {
    Page::Login(Box::new(LoginPage {
        passkey: Some(PasskeyPrompt::default()),
        without_password,
        ..LoginPage::default()
    }))
}

impl PageRenderer {
    /// Returns a warning if a custom login page lacks the passkey prompt. The page still works
    /// without it.
    pub fn passkey_template_warning(&self) -> Option<&'static str> {
        let languages = LanguagePreferences {
            locale: None,
            accept_language: None,
        };
        let has_prompt = self
            .render(&sample(false), &languages)
            .contains("id=\"passkey\"");
        (!has_prompt).then_some(
            "login.html does not ask for passkeys; add {% include \"passkey.html\" %} to its form, and the word webauthn to \
             the autocomplete of the user name",
        )
    }
}
