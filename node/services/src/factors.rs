//! The kinds of second factors, and their names.

/// What the audit log has in place of a factor if the pass for a day stood for it.
pub const BY_DAY_PASS: &str = "mfa-gauth, by a pass for a day";

/// A kind of second factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Factor {
    /// A security key or passkey.
    Key,
    /// A code from an app.
    Code,
    /// Duo's Universal Prompt. Duo keeps what people have registered.
    Duo,
}

/// What a kind of second factor is called. Others know these words, so they stay.
#[derive(Debug)]
pub struct Names {
    /// The id that Apereo CAS has for it: in definitions, and for applications.
    pub id: &'static str,
    /// Older ids that mean the same in definitions.
    pub older: &'static [&'static str],
    /// What people show: in metrics and in the console.
    pub shown: &'static str,
    /// The field of a form in which they show it.
    pub field: &'static str,
    /// The thing that they register: in addresses, and in the keys of texts.
    pub thing: &'static str,
    /// All that they have registered, in the administration interface.
    pub things: &'static str,
    /// The thing in the audit log.
    pub recorded: &'static str,
}

impl Factor {
    /// All, the safest first.
    pub const ALL: [Self; 3] = [Self::Key, Self::Code, Self::Duo];
    /// Those that people register at Castor.
    pub const OWN: [Self; 2] = [Self::Key, Self::Code];

    /// What it is called.
    pub fn names(self) -> &'static Names {
        match self {
            Self::Key => &Names {
                id: "mfa-webauthn",
                // The older protocol for keys is served by the newer one.
                older: &["mfa-u2f"],
                shown: "key",
                field: "answer",
                thing: "key",
                things: "keys",
                recorded: "a security key",
            },
            Self::Code => &Names {
                id: "mfa-gauth",
                older: &[],
                shown: "code",
                field: "code",
                thing: "app",
                things: "apps",
                recorded: "an app that shows codes",
            },
            Self::Duo => &Names {
                id: castor_config::FactorsDuo::ID,
                older: &[],
                shown: "duo",
                field: "duo",
                thing: "duo",
                things: "duo",
                recorded: "Duo",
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
            names.id == id || names.older.contains(&id)
        })
    }
}
