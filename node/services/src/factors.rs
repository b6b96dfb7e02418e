//! The kinds of second factors, and their names.

use castor_config::MfaConfig;
use castor_config::types::MfaProvider;

/// The factor name in the audit log when a bypass code was used.
pub const BYPASS_CODE_AUDIT_NAME: &str = "mfa-gauth, by a pass for a day";

/// A kind of second factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Factor {
    /// A security key or passkey.
    SecurityKey,
    /// A code from a TOTP authenticator.
    Totp,
    /// Duo's Universal Prompt. Duo stores the enrollments.
    Duo,
}

/// The names of a kind of factor. They are visible externally, and must not change.
#[derive(Debug)]
pub struct FactorNames {
    /// The provider id of Apereo CAS, used in definitions and reported to services.
    pub id: &'static str,
    /// Older ids that definitions may still use.
    pub legacy_ids: &'static [&'static str],
    /// The name in metrics and in the console.
    pub label: &'static str,
    /// The form field that carries the user's response.
    pub form_field: &'static str,
    /// The name in URL paths and message keys.
    pub slug: &'static str,
    /// The field of the administration API that lists a user's factors of this kind.
    pub api_field: &'static str,
    /// The description in the audit log.
    pub audit_name: &'static str,
}

impl Factor {
    /// All kinds, strongest first.
    pub const ALL: [Self; 3] = [Self::SecurityKey, Self::Totp, Self::Duo];
    /// The kinds that users enroll at Castor.
    pub const BUILT_IN: [Self; 2] = [Self::SecurityKey, Self::Totp];

    /// Returns the kinds that satisfy `factors.required_for`, strongest first.
    pub fn accepted_by_global_rule(config: &MfaConfig) -> Vec<Self> {
        let named = &config.required_providers;
        let is_accepted = |factor: &Self| named.is_empty() || named.contains(&factor.provider());
        Self::ALL.into_iter().filter(is_accepted).collect()
    }

    /// Returns the kind as the configuration names it.
    pub fn provider(self) -> MfaProvider {
        match self {
            Self::SecurityKey => MfaProvider::SecurityKey,
            Self::Totp => MfaProvider::Totp,
            Self::Duo => MfaProvider::Duo,
        }
    }

    /// Returns the external names.
    pub fn names(self) -> &'static FactorNames {
        match self {
            Self::SecurityKey => &FactorNames {
                id: "mfa-webauthn",
                // WebAuthn supersedes U2F.
                legacy_ids: &["mfa-u2f"],
                label: "key",
                form_field: "answer",
                slug: "key",
                api_field: "keys",
                audit_name: "a security key",
            },
            Self::Totp => &FactorNames {
                id: "mfa-gauth",
                legacy_ids: &[],
                label: "code",
                form_field: "code",
                slug: "app",
                api_field: "apps",
                audit_name: "an app that shows codes",
            },
            Self::Duo => &FactorNames {
                id: castor_config::DuoConfig::ID,
                legacy_ids: &[],
                label: "duo",
                form_field: "duo",
                slug: "duo",
                api_field: "duo",
                audit_name: "Duo",
            },
        }
    }

    /// Returns the provider id of Apereo CAS.
    pub fn id(self) -> &'static str {
        self.names().id
    }

    /// Parses a current or legacy provider id.
    pub fn parse(id: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|factor| {
            let names = factor.names();
            names.id == id || names.legacy_ids.contains(&id)
        })
    }
}
