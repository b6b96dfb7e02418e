//! The kinds of second factors, and their names.

/// What the audit log has in place of a factor if the pass for a day stood for it.
pub const BYPASS_CODE_AUDIT_NAME: &str = "mfa-gauth, by a pass for a day";

/// A kind of second factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Factor {
    /// A security key or passkey.
    SecurityKey,
    /// A code from an app.
    Totp,
    /// Duo's Universal Prompt. Duo keeps what people have registered.
    Duo,
}

/// What a kind of second factor is called. Others know these words, so they stay.
#[derive(Debug)]
pub struct FactorNames {
    /// The id that Apereo CAS has for it: in definitions, and for applications.
    pub id: &'static str,
    /// Older ids that mean the same in definitions.
    pub legacy_ids: &'static [&'static str],
    /// What people show: in metrics and in the console.
    pub label: &'static str,
    /// The field of a form in which they show it.
    pub form_field: &'static str,
    /// The thing that they register: in addresses, and in the keys of texts.
    pub slug: &'static str,
    /// All that they have registered, in the administration interface.
    pub api_field: &'static str,
    /// The thing in the audit log.
    pub audit_name: &'static str,
}

impl Factor {
    /// All, the safest first.
    pub const ALL: [Self; 3] = [Self::SecurityKey, Self::Totp, Self::Duo];
    /// Those that people register at Castor.
    pub const BUILT_IN: [Self; 2] = [Self::SecurityKey, Self::Totp];

    /// What it is called.
    pub fn names(self) -> &'static FactorNames {
        match self {
            Self::SecurityKey => &FactorNames {
                id: "mfa-webauthn",
                // The older protocol for keys is served by the newer one.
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

    /// The id that Apereo CAS has for it.
    pub fn id(self) -> &'static str {
        self.names().id
    }

    /// The factor that Apereo CAS means.
    pub fn parse(id: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|factor| {
            let names = factor.names();
            names.id == id || names.legacy_ids.contains(&id)
        })
    }
}
