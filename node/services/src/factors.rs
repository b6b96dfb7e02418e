//! Second factors: what they are called, and which a session has.
//!
//! A session carries its factors among the attributes of the person, under the name that Apereo CAS gives to applications.
//! Sources of attributes cannot set it ([`without_marks`]).

use castor_proto::ticket::Principal;

use super::attributes::{self, Attributes};
use super::duo::EXCUSED;
use super::upstream;

/// The attribute that has the ids of the factors.
pub const CONTEXT: &str = castor_config::Factors::CONTEXT;
/// The attribute of a session that was let off.
pub const BYPASSED: &str = "bypassMultifactorAuthentication";
/// The attribute of a session whose factor was an earlier one in the same browser.
pub const REMEMBERED: &str = castor_config::Factors::REMEMBERED;

/// The attribute of a session that began with the pass for a day: when that ends, in milliseconds since 1970. Such a session also
/// has [`REMEMBERED`], so that a node of an older release lets nobody change factors with it. No application gets it.
pub const DAY_PASS: &str = "castorDayPass";

/// What the audit log has in place of a factor if the pass for a day stood for it.
pub const BY_DAY_PASS: &str = "mfa-gauth, by a pass for a day";

/// The attribute of a session that began with a passkey, and without a password. No application gets it.
pub const PASSKEY: &str = "castorPasskey";

const MARKS: [&str; 6] = [CONTEXT, BYPASSED, REMEMBERED, DAY_PASS, EXCUSED, PASSKEY];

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

/// Whether the person showed a factor when the session began.
pub fn is_shown(principal: &Principal) -> bool {
    !values(principal, CONTEXT).is_empty() && !is_remembered(principal)
}

pub(super) fn is_remembered(principal: &Principal) -> bool {
    let says = values(principal, REMEMBERED);
    day_pass_end(principal).is_none() && says.iter().any(|value| value == "true")
}

/// When the pass for a day ends that the person showed in place of a factor.
pub fn day_pass_end(principal: &Principal) -> Option<u64> {
    values(principal, DAY_PASS).first()?.parse().ok()
}

pub(super) fn values<'p>(principal: &'p Principal, name: &str) -> &'p [String] {
    attributes::get(&principal.attributes, name).unwrap_or_default()
}

fn is_mark(name: &str) -> bool {
    MARKS.iter().any(|mark| mark.eq_ignore_ascii_case(name))
}

/// Notes among the attributes of a session which factor was shown.
pub fn note(principal: &mut Principal, factor: &str, is_remembered: bool) {
    let attributes = &mut principal.attributes;
    let outdated = [CONTEXT, REMEMBERED, DAY_PASS, EXCUSED];
    attributes.retain(|(name, _)| !outdated.contains(&name.as_str()));
    attributes.push((CONTEXT.to_owned(), vec![factor.to_owned()]));
    if is_remembered {
        attributes.push((REMEMBERED.to_owned(), vec!["true".to_owned()]));
    }
}

/// Notes that the pass for a day stood for this factor. It ends at this moment, in milliseconds since 1970.
pub fn note_day_pass(principal: &mut Principal, factor: &str, end: u64) {
    note(principal, factor, true);
    let mark = (DAY_PASS.to_owned(), vec![end.to_string()]);
    principal.attributes.push(mark);
}

/// Notes that a passkey stood for the password.
pub fn note_passkey(principal: &mut Principal) {
    attributes::set(
        &mut principal.attributes,
        PASSKEY.to_owned(),
        vec!["true".to_owned()],
    );
}

/// Whether a passkey stood for the password.
pub fn is_by_passkey(principal: &Principal) -> bool {
    !values(principal, PASSKEY).is_empty()
}

/// What a sign-in noted about its factors, for applications.
pub fn marks(attributes: &[(String, Vec<String>)]) -> impl Iterator<Item = &(String, Vec<String>)> {
    attributes
        .iter()
        .filter(|(name, _)| is_mark(name) && !is_hidden(name))
}

/// Whether an attribute is a mark that no application gets.
pub fn is_hidden(name: &str) -> bool {
    [DAY_PASS, EXCUSED, PASSKEY].contains(&name)
}

/// The attributes of a person without those that only a sign-in may set.
pub fn without_marks(mut attributes: Attributes) -> Attributes {
    attributes.retain(|(name, _)| !is_mark(name) && !upstream::is_mark(name));
    attributes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn person(attributes: &[(&str, &str)]) -> Principal {
        let attributes = attributes.iter();
        let attributes =
            attributes.map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]));
        Principal {
            id: "jane".to_owned(),
            attributes: attributes.collect(),
        }
    }

    #[test]
    fn a_session_says_which_factor_was_shown_and_applications_learn_it() {
        let with_code = person(&[(CONTEXT, "mfa-gauth")]);
        let remembered = person(&[(CONTEXT, "mfa-gauth"), (REMEMBERED, "true")]);
        let let_off = person(&[(BYPASSED, "true")]);
        assert!(is_shown(&with_code) && !is_shown(&remembered) && !is_shown(&let_off));
        let mut lent = person(&[(CONTEXT, "mfa-webauthn")]);
        note_day_pass(&mut lent, "mfa-gauth", 7);
        assert!(is_shown(&lent));
        assert_eq!(day_pass_end(&lent), Some(7));
        assert!(marks(&lent.attributes).all(|(name, _)| name != DAY_PASS));
        note(&mut lent, "mfa-gauth", false);
        assert_eq!(lent, with_code, "the factor itself counts more");
        let sent = vec![("AuthnContextClass".to_owned(), vec!["mfa-gauth".to_owned()])];
        assert!(
            without_marks(sent).is_empty(),
            "a directory cannot claim a factor"
        );
    }
}
