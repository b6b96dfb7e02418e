//! Who needs a second factor, and which rule says so: one judgement for every sign-in, and for trials.

use std::fmt;

use castor_proto::ids::WallMs;

use super::duo::DuoPolicy;
use super::factors::Factor;
use super::pattern::Pattern;
use super::rules::{Condition, Truth, is_selected};
use castor_config as config;
use castor_config::types::SignInProtocol;
use castor_user::attributes;
use castor_user::{AttributeOrigin, FactorProof, User};
use castor_util::clock;

/// The factors that somebody needs, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand {
    /// Any of these is enough; empty if none is needed.
    pub wanted: Vec<Factor>,
    /// The rule that decided.
    pub why: Why,
}

/// Why somebody needs a second factor, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// The definition of the application demands one.
    Definition,
    /// `factors.demanded_of` means the person.
    General,
    /// The definition asks nobody, whatever other rules say.
    Bypass,
    /// The definition lets people with such attributes off.
    LetOff,
    /// `factors.demanded_of` means the person from this moment on, in milliseconds since 1970.
    Later(WallMs),
    /// `factors.demanded_of` does not count in this network.
    Network,
    /// `factors.demanded_of` does not count at this protocol.
    Protocol,
    /// No rule means the person.
    Nothing,
}

/// How somebody comes in.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The date.
    pub now: WallMs,
    /// Whether it is from one of `factors.exempt_networks`.
    pub is_exempt: bool,
    /// `None` for Castor's own pages.
    pub protocol: Option<SignInProtocol>,
}

/// What `factors.demanded_of` and its exceptions say about somebody: [`Why::General`] if they need a factor.
pub fn general(rules: &config::Factors, person: &User, entry: &Entry) -> Why {
    let protocol = entry.protocol.as_ref();
    if !is_selected(&rules.demanded_of, person).is_possible() {
        Why::Nothing
    } else if rules.begins_in(entry.now) > 0 {
        rules
            .demanded_from
            .map_or(Why::Nothing, |from| Why::Later(from.0))
    } else if entry.is_exempt {
        Why::Network
    } else if protocol.is_some_and(|protocol| rules.exempt_protocols.contains(protocol)) {
        Why::Protocol
    } else {
        Why::General
    }
}

impl Why {
    /// The reason in one word, for programs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Definition => "definition",
            Self::General => "demanded_of",
            Self::Bypass => "bypass",
            Self::LetOff => "let_off",
            Self::Later(_) => "demanded_from",
            Self::Network => "exempt_networks",
            Self::Protocol => "exempt_protocols",
            Self::Nothing => "no_rule",
        }
    }
}

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<&str> = self.wanted.iter().map(|factor| factor.id()).collect();
        match ids.as_slice() {
            [] => f.write_str("none, because ")?,
            ids => write!(f, "{}, because ", ids.join(" or "))?,
        }
        match self.why {
            Why::Definition => f.write_str("the definition requires it"),
            Why::General => f.write_str("factors.demanded_of matches this user"),
            Why::Bypass => f.write_str("the definition bypasses MFA for all users (bypassEnabled)"),
            Why::LetOff => {
                f.write_str("the definition exempts this user (bypassPrincipalAttributeName)")
            }
            Why::Later(from) => write!(
                f,
                "factors.demanded_of applies from {} (factors.demanded_from)",
                clock::stamp(from)
            ),
            Why::Network => f.write_str("the IP address is in factors.exempt_networks"),
            Why::Protocol => f.write_str("the protocol is in factors.exempt_protocols"),
            Why::Nothing => f.write_str("no rule matches this user"),
        }
    }
}

/// The `multifactorPolicy` of a definition.
#[derive(Debug, Clone, Default)]
pub struct FactorPolicy {
    /// Any of these is enough. None are wanted if it is empty.
    pub factors: Vec<Factor>,
    /// Only people with a matching attribute are asked.
    pub trigger: Option<Trigger>,
    /// Nobody is asked, not even for a rule that holds for all applications.
    pub bypassed: bool,
    /// People with a matching attribute are not asked.
    pub bypass: Option<Trigger>,
    /// People without the attribute of `bypass` are not asked.
    pub bypass_if_missing: bool,
    /// A session is not enough, even with the factor.
    pub force: bool,
    /// An earlier factor in the same browser does not count.
    pub no_remembered: bool,
    /// Whoever has a factor needs it, even if no rule demands one. No definition can say this: it is for Castor's own sites,
    /// and for SAML applications that would like a factor.
    pub of_owners: bool,
    /// The application asks for one of these in its request. No definition can say this.
    pub requested: Vec<Factor>,
    /// The application is told that a factor was shown: see [`FactorPolicy::insisting`].
    pub insists: bool,
    /// What concerns Duo.
    pub duo: DuoPolicy,
}

/// Selects people by their attributes.
#[derive(Debug, Clone)]
pub struct Trigger {
    /// Names of attributes; one is enough.
    pub names: Vec<String>,
    /// Matches a part of one of the values.
    pub value: Pattern,
}

impl Trigger {
    pub(crate) fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        self.names
            .iter()
            .map(|name| Condition::matches(name, &self.value))
    }

    fn selects(&self, principal: &User) -> Truth {
        Truth::any(
            self.conditions()
                .map(|condition| condition.evaluate(principal)),
        )
    }

    fn is_missing(&self, principal: &User) -> bool {
        let may_have = |name: &String| {
            attributes::get(&principal.attributes_for_rule(name), name).is_some()
                || principal.attributes.find_unknown(name).is_some()
        };
        !self.names.iter().any(may_have)
    }
}

impl FactorPolicy {
    /// The policy of an application that is told that one of these factors was shown. Everybody needs one, and a remembered
    /// browser is none. People who are let off are not asked; the application must learn that they showed nothing.
    #[must_use]
    pub fn insisting(mut self, on: &[Factor]) -> Self {
        self.requested = narrowed(self.requested, on);
        self.no_remembered = true;
        self.insists = true;
        self
    }

    /// The factors of which this person needs one; empty if none is needed. `everywhere` says that the person needs one
    /// for every application.
    pub fn wanted(&self, principal: &User, everywhere: bool) -> Vec<Factor> {
        let general = if everywhere {
            Why::General
        } else {
            Why::Nothing
        };
        self.judge(principal, general).wanted
    }

    /// The factors that this person needs, with the reason. `general` is what the rule for all applications says.
    pub fn judge(&self, principal: &User, general: Why) -> Demand {
        let nobody = |why| Demand {
            wanted: Vec::new(),
            why,
        };
        let is_let_off = |bypass: &Trigger| {
            let holds = |user: &User| {
                bypass.selects(user).is_certain()
                    || (self.bypass_if_missing && bypass.is_missing(user))
            };
            holds(principal) && holds(&principal.without(AttributeOrigin::Hook))
        };
        if self.bypassed {
            return nobody(Why::Bypass);
        }
        if self.bypass.as_ref().is_some_and(is_let_off) {
            return nobody(Why::LetOff);
        }
        let is_asked = match &self.trigger {
            _ if self.factors.is_empty() => false,
            None => true,
            Some(trigger) => trigger.selects(principal).is_possible(),
        };
        let (wanted, why) = match general {
            _ if is_asked => (self.factors.clone(), Why::Definition),
            Why::General => (Factor::ALL.to_vec(), general),
            _ => (Vec::new(), general),
        };
        Demand {
            wanted: narrowed(wanted, &self.requested),
            why,
        }
    }
}

/// The factors that satisfy both demands. Where none does, the first demand stays: no request can weaken a definition.
fn narrowed(first: Vec<Factor>, second: &[Factor]) -> Vec<Factor> {
    if first.is_empty() {
        return second.to_vec();
    }
    let both = first.iter().copied().filter(|one| second.contains(one));
    let both: Vec<Factor> = both.collect();
    if both.is_empty() { first } else { both }
}

/// Whether a session satisfies a demand.
pub fn is_satisfied(principal: &User, wanted: &[Factor], policy: &FactorPolicy) -> bool {
    if wanted.is_empty() {
        return true;
    }
    let authentication = &principal.login;
    let shown = authentication.factor_ids();
    let is_shown = |id: &str| shown.iter().any(|one| one == id);
    let has = |factor: &Factor| match factor {
        Factor::Duo if !policy.duo.ids.is_empty() => policy.duo.ids.iter().any(|id| is_shown(id)),
        _ => is_shown(factor.id()),
    };
    let is_good = wanted.iter().any(has)
        && !(policy.no_remembered
            && authentication.factor_proof() == Some(FactorProof::TrustedBrowser));
    // A further factor takes the place of the key in the login facts.
    let has_passkey = wanted.contains(&Factor::Key) && authentication.has_current_passkey();
    is_good || has_passkey
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::Extent;
    use crate::testing::stored_user;

    const BYPASSED: &str = "bypassMultifactorAuthentication";
    const CONTEXT: &str = "authnContextClass";
    const REMEMBERED: &str = "isFromTrustedMultifactorAuthentication";

    fn rules(set: &str) -> config::Factors {
        let text = format!("[factors]\nvoters = [\"a\"]\n{set}");
        let sources = config::Sources {
            file: Some("castor.toml".into()),
            ..config::Sources::default()
        };
        let loaded = config::load_text(&sources, &text).unwrap();
        loaded.config.factors
    }

    #[test]
    fn the_rule_for_all_says_why_it_does_not_count() {
        let jane = person(&[("unit", "it")]);
        let all = "demanded_of = [\"unit=it\"]\nexempt_protocols = [\"saml\", \"rest\"]";
        let dated = format!("{all}\ndemanded_from = \"2027-03-01 06:00Z\"");
        let march = 1_803_880_800_000;
        let (cas, saml) = (Some(SignInProtocol::Cas), Some(SignInProtocol::Saml));
        for (set, now, is_exempt, protocol, why) in [
            ("", 1, false, cas, Why::Nothing),
            ("demanded_of = [\"lee\"]", 1, true, saml, Why::Nothing),
            (all, 1, false, cas, Why::General),
            (all, 1, true, cas, Why::Network),
            (all, 1, false, saml, Why::Protocol),
            (all, 1, false, Some(SignInProtocol::Rest), Why::Protocol),
            (all, 1, false, Some(SignInProtocol::Ecp), Why::General),
            (all, 1, false, None, Why::General),
            (&dated, march - 1, false, cas, Why::Later(march)),
            (&dated, march, false, cas, Why::General),
        ] {
            let entry = Entry {
                now,
                is_exempt,
                protocol,
            };
            assert_eq!(general(&rules(set), &jane, &entry), why, "{set} {entry:?}");
        }
    }

    fn person(attributes: &[(&str, &str)]) -> User {
        let attributes = attributes.iter();
        let attributes =
            attributes.map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]));
        stored_user("jane", attributes.collect())
    }

    fn trigger(name: &str, value: &str) -> Trigger {
        Trigger {
            names: vec![name.to_owned()],
            value: Pattern::compile(value, Extent::Part, false).unwrap(),
        }
    }

    #[test]
    fn only_whom_the_definition_means_is_asked() {
        let none = FactorPolicy::default();
        let code = FactorPolicy {
            factors: vec![Factor::Code],
            ..FactorPolicy::default()
        };
        let both_kinds = FactorPolicy {
            factors: Factor::ALL.to_vec(),
            ..FactorPolicy::default()
        };
        let staff = FactorPolicy {
            trigger: Some(trigger("memberOf", "staff")),
            ..code.clone()
        };
        let guests = FactorPolicy {
            bypass: Some(trigger("memberOf", "guest")),
            ..code.clone()
        };
        let nobody = FactorPolicy {
            bypassed: true,
            ..code.clone()
        };
        let known = FactorPolicy {
            bypass_if_missing: true,
            ..guests.clone()
        };
        let staff_known = FactorPolicy {
            bypass_if_missing: true,
            ..staff.clone()
        };
        let [asks, keys] = [&none, &both_kinds].map(|policy| FactorPolicy {
            requested: vec![Factor::Key],
            ..policy.clone()
        });
        let (a, b, c) = (
            person(&[("memberOf", "staff")]),
            person(&[("memberOf", "guest")]),
            person(&[]),
        );
        let both = Factor::ALL.to_vec();
        let one = vec![Factor::Code];
        let key = vec![Factor::Key];
        let requested = FactorPolicy {
            requested: vec![Factor::Key],
            ..code.clone()
        };
        for (policy, person, everywhere, wanted) in [
            (&code, &a, false, &one),
            (&staff, &a, false, &one),
            (&staff, &b, false, &vec![]),
            (&staff, &c, false, &vec![]),
            (&staff, &c, true, &both),
            (&guests, &b, true, &vec![]),
            (&guests, &a, false, &one),
            (&nobody, &a, true, &vec![]),
            (&none, &a, false, &vec![]),
            (&none, &a, true, &both),
            (&known, &a, false, &one),
            (&known, &c, true, &vec![]),
            (&staff_known, &c, true, &both),
            (&asks, &a, false, &key),
            (&asks, &a, true, &key),
            (&keys, &a, false, &key),
            (&requested, &a, false, &one),
        ] {
            assert_eq!(
                &policy.wanted(person, everywhere),
                wanted,
                "{policy:?} {person:?}"
            );
        }
    }

    #[test]
    fn an_application_that_insists_never_weakens_a_definition() {
        let (key, code) = (vec![Factor::Key], vec![Factor::Code]);
        let of = |factors: &[Factor]| FactorPolicy {
            factors: factors.to_vec(),
            trigger: Some(trigger("memberOf", "staff")),
            bypass: Some(trigger("memberOf", "guest")),
            ..FactorPolicy::default()
        };
        let (staff, student) = (person(&[("memberOf", "staff")]), person(&[]));
        for (own, insisted, person, wanted) in [
            (&key, &Factor::ALL[..], &staff, &key),
            (&key, &Factor::ALL[..], &student, &Factor::ALL.to_vec()),
            (&key, &code[..], &staff, &key),
            (&key, &code[..], &student, &code),
            (&vec![], &code[..], &staff, &code),
            (&key, &code[..], &person(&[("memberOf", "guest")]), &vec![]),
        ] {
            let policy = of(own).insisting(insisted);
            assert_eq!(
                &policy.wanted(person, false),
                wanted,
                "{policy:?} {person:?}"
            );
        }
        let remembered = person(&[(CONTEXT, "mfa-gauth"), (REMEMBERED, "true")]);
        let policy = FactorPolicy::default().insisting(&code);
        assert!(!is_satisfied(&remembered, &code, &policy));
    }

    #[test]
    fn a_session_needs_one_of_the_factors() {
        let policy = FactorPolicy::default();
        let strict = FactorPolicy {
            no_remembered: true,
            ..FactorPolicy::default()
        };
        let with_code = person(&[(CONTEXT, "mfa-gauth")]);
        let remembered = person(&[(CONTEXT, "mfa-gauth"), (REMEMBERED, "true")]);
        let let_off = person(&[(BYPASSED, "true")]);
        assert!(is_satisfied(&person(&[]), &[], &policy));
        assert!(!is_satisfied(&person(&[]), &[Factor::Code], &policy));
        assert!(is_satisfied(&with_code, &Factor::ALL, &policy));
        assert!(!is_satisfied(&with_code, &[Factor::Key], &policy));
        assert!(is_satisfied(&remembered, &[Factor::Code], &policy));
        assert!(!is_satisfied(&remembered, &[Factor::Code], &strict));
        assert!(
            !is_satisfied(&let_off, &[Factor::Key], &policy),
            "only the general rule lets people off"
        );
        let mut lent = person(&[]);
        lent.login
            .set_factor("mfa-gauth", FactorProof::BypassCode { until: 7 });
        assert!(is_satisfied(&lent, &[Factor::Code], &strict));
    }
}
