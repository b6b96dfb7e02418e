//! Decides whether a user needs a second factor, and by which rule. All logins and dry runs use
//! this code.

use std::fmt;

use super::duo::DuoPolicy;
use super::factors::Factor;
use super::pattern::Pattern;
use super::rules::{AttributeCondition, Truth, is_listed_or_wildcard};
use castor_config as config;
use castor_config::types::AccessProtocol;
use castor_proto::time::WallMs;
use castor_user::attributes;
use castor_user::{AttributeOrigin, FactorProof, User};
use castor_util::clock;

/// The factors that a user needs, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MfaRequirement {
    /// Any of these is enough; empty if none is needed.
    pub factors: Vec<Factor>,
    /// The rule that decided.
    pub reason: MfaReason,
}

/// Why a second factor is or is not required.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MfaReason {
    /// The service definition requires it.
    Definition,
    /// `factors.required_for` matches the user.
    GlobalRule,
    /// The definition bypasses MFA for all users, overriding other rules.
    ServiceBypass,
    /// The definition exempts the user by an attribute.
    ExemptUser,
    /// `factors.required_for` matches the user, but applies only from this time.
    RequiredFrom(WallMs),
    /// The client's network is exempt from `factors.required_for`.
    ExemptNetwork,
    /// The protocol is exempt from `factors.required_for`.
    ExemptProtocol,
    /// No rule matches the user.
    NoRule,
}

/// The circumstances of a login that the global MFA rule depends on.
#[derive(Clone, Copy, Debug)]
pub struct MfaContext {
    /// The current time.
    pub now: WallMs,
    /// Whether the client is in one of `factors.exempt_networks`.
    pub is_exempt_network: bool,
    /// `None` for Castor's own pages.
    pub protocol: Option<AccessProtocol>,
}

/// Evaluates `factors.required_for` and its exemptions.
pub fn evaluate_global_rule(
    rules: &config::MfaConfig,
    user: &User,
    context: &MfaContext,
) -> MfaRequirement {
    let protocol = context.protocol.as_ref();
    let reason = if !is_listed_or_wildcard(&rules.demanded_of, user).is_possible() {
        MfaReason::NoRule
    } else if rules.ms_until_enforced(context.now) > 0 {
        rules
            .demanded_from
            .map_or(MfaReason::NoRule, |from| MfaReason::RequiredFrom(from.0))
    } else if context.is_exempt_network {
        MfaReason::ExemptNetwork
    } else if protocol.is_some_and(|protocol| rules.exempt_protocols.contains(protocol)) {
        MfaReason::ExemptProtocol
    } else {
        return MfaRequirement {
            factors: Factor::accepted_by_global_rule(rules),
            reason: MfaReason::GlobalRule,
        };
    };
    MfaRequirement::none(reason)
}

impl MfaRequirement {
    /// Returns the result for a user who needs no second factor.
    pub fn none(reason: MfaReason) -> Self {
        Self {
            factors: Vec::new(),
            reason,
        }
    }
}

impl MfaReason {
    /// Returns a machine-readable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Definition => "definition",
            Self::GlobalRule => "demanded_of",
            Self::ServiceBypass => "bypass",
            Self::ExemptUser => "let_off",
            Self::RequiredFrom(_) => "demanded_from",
            Self::ExemptNetwork => "exempt_networks",
            Self::ExemptProtocol => "exempt_protocols",
            Self::NoRule => "no_rule",
        }
    }
}

impl fmt::Display for MfaRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<&str> = self.factors.iter().map(|factor| factor.id()).collect();
        match ids.as_slice() {
            [] => f.write_str("none, because ")?,
            ids => write!(f, "{}, because ", ids.join(" or "))?,
        }
        match self.reason {
            MfaReason::Definition => f.write_str("the definition requires it"),
            MfaReason::GlobalRule => f.write_str("factors.required_for matches this user"),
            MfaReason::ServiceBypass => {
                f.write_str("the definition bypasses MFA for all users (bypassEnabled)")
            }
            MfaReason::ExemptUser => {
                f.write_str("the definition exempts this user (bypassPrincipalAttributeName)")
            }
            MfaReason::RequiredFrom(from) => write!(
                f,
                "factors.required_for applies from {} (factors.required_from)",
                clock::format_timestamp(from)
            ),
            MfaReason::ExemptNetwork => f.write_str("the IP address is in factors.exempt_networks"),
            MfaReason::ExemptProtocol => f.write_str("the protocol is in factors.exempt_protocols"),
            MfaReason::NoRule => f.write_str("no rule matches this user"),
        }
    }
}

/// The `multifactorPolicy` of a definition.
#[derive(Debug, Clone, Default)]
pub struct FactorPolicy {
    /// The accepted factors. If empty, the definition does not require MFA.
    pub factors: Vec<Factor>,
    /// Limits the requirement to users with a matching attribute.
    pub trigger: Option<AttributeTrigger>,
    /// Exempts all users, even from the global rule.
    pub bypass_all: bool,
    /// Exempts users with a matching attribute.
    pub bypass: Option<AttributeTrigger>,
    /// Also exempts users who lack the attribute of `bypass`.
    pub bypass_if_missing: bool,
    /// Requires a new login, even if the session has the factor.
    pub force_login: bool,
    /// A trusted browser does not replace the second factor.
    pub ignore_trusted_browser: bool,
    /// Requires MFA of every user who has enrolled a factor. Definitions cannot set this. It is
    /// used for Castor's own pages and for SPs that prefer MFA.
    pub require_if_enrolled: bool,
    /// The factors that the service's request asks for. Not set by definitions.
    pub requested: Vec<Factor>,
    /// Whether Castor asserts MFA to the service. See [`FactorPolicy::with_asserted_factors`].
    pub asserts_mfa: bool,
    /// The Duo settings.
    pub duo: DuoPolicy,
}

/// Selects users by their attributes.
#[derive(Debug, Clone)]
pub struct AttributeTrigger {
    /// The attributes to test. One match is enough.
    pub names: Vec<String>,
    /// The pattern to search for in their values.
    pub value: Pattern,
}

impl AttributeTrigger {
    pub(crate) fn conditions(&self) -> impl Iterator<Item = AttributeCondition<'_>> {
        self.names
            .iter()
            .map(|name| AttributeCondition::matches(name, &self.value))
    }

    fn evaluate(&self, principal: &User) -> Truth {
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
    /// Adapts the policy for a service to which Castor asserts one of `factors`. Every user must
    /// then present one, even in a trusted browser. Exempt users are still not prompted, and MFA
    /// must not be asserted for them.
    #[must_use]
    pub fn with_asserted_factors(mut self, factors: &[Factor]) -> Self {
        self.requested = intersect_or_first(self.requested, factors);
        self.ignore_trusted_browser = true;
        self.asserts_mfa = true;
        self
    }

    /// Returns the factors of which this policy alone requires one. The list is empty if it does
    /// not require MFA.
    pub fn required_factors(&self, principal: &User) -> Vec<Factor> {
        let global = MfaRequirement::none(MfaReason::NoRule);
        self.evaluate(principal, global).factors
    }

    /// Returns the user's MFA requirement. `global` is the result of the global rule.
    pub fn evaluate(&self, principal: &User, global: MfaRequirement) -> MfaRequirement {
        let is_exempt = |bypass: &AttributeTrigger| {
            let applies = |user: &User| {
                bypass.evaluate(user).is_certain()
                    || (self.bypass_if_missing && bypass.is_missing(user))
            };
            applies(principal) && applies(&principal.without_origin(AttributeOrigin::Hook))
        };
        if self.bypass_all {
            return MfaRequirement::none(MfaReason::ServiceBypass);
        }
        if self.bypass.as_ref().is_some_and(is_exempt) {
            return MfaRequirement::none(MfaReason::ExemptUser);
        }
        let is_triggered = match &self.trigger {
            _ if self.factors.is_empty() => false,
            None => true,
            Some(trigger) => trigger.evaluate(principal).is_possible(),
        };
        let required = if is_triggered {
            // A session has one factor, so the definition decides if no factor satisfies both.
            MfaRequirement {
                factors: intersect_or_first(self.factors.clone(), &global.factors),
                reason: MfaReason::Definition,
            }
        } else {
            global
        };

        MfaRequirement {
            factors: intersect_or_first(required.factors, &self.requested),
            reason: required.reason,
        }
    }
}

/// Returns the factors that satisfy both requirements. An empty list is no requirement. If the
/// lists are disjoint, the first wins, so that a request cannot weaken a definition.
fn intersect_or_first(first: Vec<Factor>, second: &[Factor]) -> Vec<Factor> {
    if first.is_empty() {
        return second.to_vec();
    }
    let common = first
        .iter()
        .copied()
        .filter(|factor| second.contains(factor));
    let common: Vec<Factor> = common.collect();
    if common.is_empty() { first } else { common }
}

/// Returns whether a session has one of the `required` factors.
pub fn is_satisfied(principal: &User, required: &[Factor], policy: &FactorPolicy) -> bool {
    if required.is_empty() {
        return true;
    }
    let login = &principal.login;
    let presented = login.factor_ids();
    let was_presented = |id: &str| presented.iter().any(|other| other == id);
    let has_factor = |factor: &Factor| match factor {
        Factor::Duo if !policy.duo.ids.is_empty() => {
            policy.duo.ids.iter().any(|id| was_presented(id))
        }
        _ => was_presented(factor.id()),
    };
    let has_required = required.iter().any(has_factor)
        && !(policy.ignore_trusted_browser
            && login.factor_proof() == Some(FactorProof::TrustedBrowser));
    // Check the passkey separately, because a later factor replaces it in the login's factor ids.
    let has_passkey = required.contains(&Factor::SecurityKey) && login.has_current_passkey();
    has_required || has_passkey
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::MatchMode;
    use crate::testing::stored_user;

    const BYPASSED: &str = "bypassMultifactorAuthentication";
    const CONTEXT: &str = "authnContextClass";
    const TRUSTED_BROWSER: &str = "isFromTrustedMultifactorAuthentication";

    fn factors_config(settings: &str) -> config::MfaConfig {
        let text = format!("[factors]\nvoters = [\"a\"]\n{settings}");
        let sources = config::ConfigSources {
            file: Some("castor.toml".into()),
            ..config::ConfigSources::default()
        };
        let loaded = config::load_text(&sources, &text).unwrap();
        loaded.config.factors
    }

    #[test]
    fn global_rule_reports_exemption_reason() {
        let jane = user_with(&[("unit", "it")]);
        let rule = "demanded_of = [\"unit=it\"]\nexempt_protocols = [\"saml\", \"rest\"]";
        let dated = format!("{rule}\ndemanded_from = \"2027-03-01 06:00Z\"");
        let march = 1_803_880_800_000;
        let (cas, saml) = (Some(AccessProtocol::Cas), Some(AccessProtocol::Saml));
        for (settings, now, is_exempt_network, protocol, reason) in [
            ("", 1, false, cas, MfaReason::NoRule),
            ("demanded_of = [\"lee\"]", 1, true, saml, MfaReason::NoRule),
            (rule, 1, false, cas, MfaReason::GlobalRule),
            (rule, 1, true, cas, MfaReason::ExemptNetwork),
            (rule, 1, false, saml, MfaReason::ExemptProtocol),
            (
                rule,
                1,
                false,
                Some(AccessProtocol::Rest),
                MfaReason::ExemptProtocol,
            ),
            (
                rule,
                1,
                false,
                Some(AccessProtocol::Ecp),
                MfaReason::GlobalRule,
            ),
            (rule, 1, false, None, MfaReason::GlobalRule),
            (
                &dated,
                march - 1,
                false,
                cas,
                MfaReason::RequiredFrom(WallMs::from_millis(march)),
            ),
            (&dated, march, false, cas, MfaReason::GlobalRule),
        ] {
            let context = MfaContext {
                now: WallMs::from_millis(now),
                is_exempt_network,
                protocol,
            };
            assert_eq!(
                evaluate_global_rule(&factors_config(settings), &jane, &context).reason,
                reason,
                "{settings} {context:?}"
            );
        }
    }

    /// Evaluates the global rule for jane.
    fn global_result(required_for: &str, providers: &str) -> MfaRequirement {
        let settings =
            format!("required_for = [\"{required_for}\"]\nrequired_providers = [{providers}]");
        let context = MfaContext {
            now: WallMs::ZERO,
            is_exempt_network: false,
            protocol: None,
        };
        evaluate_global_rule(&factors_config(&settings), &user_with(&[]), &context)
    }

    #[test]
    fn only_a_definition_overrides_the_factors_of_the_global_rule() {
        use Factor::{Duo, SecurityKey, Totp};
        for (required_for, defined, requested, expected) in [
            ("*", vec![], vec![], vec![SecurityKey, Duo]),
            ("*", vec![], vec![Totp], vec![SecurityKey, Duo]),
            ("*", vec![], vec![Duo], vec![Duo]),
            ("*", vec![Totp, SecurityKey], vec![], vec![SecurityKey]),
            ("*", vec![Totp, SecurityKey], vec![Totp], vec![SecurityKey]),
            ("*", vec![Totp], vec![], vec![Totp]),
            ("lee", vec![Totp, Duo], vec![], vec![Totp, Duo]),
            ("lee", vec![], vec![], vec![]),
        ] {
            let policy = FactorPolicy {
                factors: defined,
                requested,
                ..FactorPolicy::default()
            };
            let global = global_result(required_for, r#""mfa-duo", "mfa-webauthn""#);

            let required = policy.evaluate(&user_with(&[]), global);

            assert_eq!(required.factors, expected, "{required_for} {policy:?}");
        }
    }

    fn user_with(attributes: &[(&str, &str)]) -> User {
        let attributes = attributes.iter();
        let attributes =
            attributes.map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]));
        stored_user("jane", attributes.collect())
    }

    fn trigger(name: &str, value: &str) -> AttributeTrigger {
        AttributeTrigger {
            names: vec![name.to_owned()],
            value: Pattern::compile(value, MatchMode::Partial, false).unwrap(),
        }
    }

    #[test]
    fn triggers_and_bypasses_select_users() {
        let none = FactorPolicy::default();
        let totp_only = FactorPolicy {
            factors: vec![Factor::Totp],
            ..FactorPolicy::default()
        };
        let any_factor = FactorPolicy {
            factors: Factor::ALL.to_vec(),
            ..FactorPolicy::default()
        };
        let staff = FactorPolicy {
            trigger: Some(trigger("memberOf", "staff")),
            ..totp_only.clone()
        };
        let guests = FactorPolicy {
            bypass: Some(trigger("memberOf", "guest")),
            ..totp_only.clone()
        };
        let bypassed = FactorPolicy {
            bypass_all: true,
            ..totp_only.clone()
        };
        let lenient = FactorPolicy {
            bypass_if_missing: true,
            ..guests.clone()
        };
        let staff_lenient = FactorPolicy {
            bypass_if_missing: true,
            ..staff.clone()
        };
        let [requests_key, any_factor_requesting_key] =
            [&none, &any_factor].map(|policy| FactorPolicy {
                requested: vec![Factor::SecurityKey],
                ..policy.clone()
            });
        let (staff_user, guest_user, plain_user) = (
            user_with(&[("memberOf", "staff")]),
            user_with(&[("memberOf", "guest")]),
            user_with(&[]),
        );
        let any = Factor::ALL.to_vec();
        let totp = vec![Factor::Totp];
        let key = vec![Factor::SecurityKey];
        let totp_requesting_key = FactorPolicy {
            requested: vec![Factor::SecurityKey],
            ..totp_only.clone()
        };
        for (policy, user, required_globally, required) in [
            (&totp_only, &staff_user, false, &totp),
            (&staff, &staff_user, false, &totp),
            (&staff, &guest_user, false, &vec![]),
            (&staff, &plain_user, false, &vec![]),
            (&staff, &plain_user, true, &any),
            (&guests, &guest_user, true, &vec![]),
            (&guests, &staff_user, false, &totp),
            (&bypassed, &staff_user, true, &vec![]),
            (&none, &staff_user, false, &vec![]),
            (&none, &staff_user, true, &any),
            (&lenient, &staff_user, false, &totp),
            (&lenient, &plain_user, true, &vec![]),
            (&staff_lenient, &plain_user, true, &any),
            (&requests_key, &staff_user, false, &key),
            (&requests_key, &staff_user, true, &key),
            (&any_factor_requesting_key, &staff_user, false, &key),
            (&totp_requesting_key, &staff_user, false, &totp),
        ] {
            let global = global_result(if required_globally { "*" } else { "lee" }, "");
            assert_eq!(
                &policy.evaluate(user, global).factors,
                required,
                "{policy:?} {user:?}"
            );
        }
    }

    #[test]
    fn asserted_factors_never_weaken_policy() {
        let (key, totp) = (vec![Factor::SecurityKey], vec![Factor::Totp]);
        let policy_with = |factors: &[Factor]| FactorPolicy {
            factors: factors.to_vec(),
            trigger: Some(trigger("memberOf", "staff")),
            bypass: Some(trigger("memberOf", "guest")),
            ..FactorPolicy::default()
        };
        let (staff, student) = (user_with(&[("memberOf", "staff")]), user_with(&[]));
        for (configured, asserted, user, required) in [
            (&key, &Factor::ALL[..], &staff, &key),
            (&key, &Factor::ALL[..], &student, &Factor::ALL.to_vec()),
            (&key, &totp[..], &staff, &key),
            (&key, &totp[..], &student, &totp),
            (&vec![], &totp[..], &staff, &totp),
            (
                &key,
                &totp[..],
                &user_with(&[("memberOf", "guest")]),
                &vec![],
            ),
        ] {
            let policy = policy_with(configured).with_asserted_factors(asserted);
            assert_eq!(
                &policy.required_factors(user),
                required,
                "{policy:?} {user:?}"
            );
        }
        let trusted = user_with(&[(CONTEXT, "mfa-gauth"), (TRUSTED_BROWSER, "true")]);
        let policy = FactorPolicy::default().with_asserted_factors(&totp);
        assert!(!is_satisfied(&trusted, &totp, &policy));
    }

    #[test]
    fn session_needs_one_required_factor() {
        let policy = FactorPolicy::default();
        let strict = FactorPolicy {
            ignore_trusted_browser: true,
            ..FactorPolicy::default()
        };
        let with_code = user_with(&[(CONTEXT, "mfa-gauth")]);
        let trusted = user_with(&[(CONTEXT, "mfa-gauth"), (TRUSTED_BROWSER, "true")]);
        let exempt = user_with(&[(BYPASSED, "true")]);
        assert!(is_satisfied(&user_with(&[]), &[], &policy));
        assert!(!is_satisfied(&user_with(&[]), &[Factor::Totp], &policy));
        assert!(is_satisfied(&with_code, &Factor::ALL, &policy));
        assert!(!is_satisfied(&with_code, &[Factor::SecurityKey], &policy));
        assert!(is_satisfied(&trusted, &[Factor::Totp], &policy));
        assert!(!is_satisfied(&trusted, &[Factor::Totp], &strict));
        assert!(
            !is_satisfied(&exempt, &[Factor::SecurityKey], &policy),
            "an earlier MFA bypass does not satisfy a required factor"
        );
        let mut with_bypass_code = user_with(&[]);
        with_bypass_code.login.set_factor(
            "mfa-gauth",
            FactorProof::BypassCode {
                expires_at: WallMs::from_millis(7),
            },
        );
        assert!(is_satisfied(&with_bypass_code, &[Factor::Totp], &strict));
    }
}
