//! Determines which second factors a user is required to have, and therefore cannot remove.

use super::SignedInRequest;
use castor_services::access::AccessDecision;
use castor_services::definition::DefinitionStatus;
use castor_services::factors::Factor;
use castor_sso::gate::{factors_to_enroll, has_duo};

/// A rule that requires a second factor.
pub(super) struct FactorRequirement {
    /// The name of the service that has the rule, or `None` if the configuration requires MFA for
    /// all services.
    pub(super) service: Option<String>,
    /// Any of these is enough.
    pub(super) accepted: Vec<Factor>,
}

impl FactorRequirement {
    /// Returns the accepted factor if there is exactly one.
    pub(super) fn sole_factor(&self) -> Option<Factor> {
        let factors = Factor::BUILT_IN.into_iter();
        let mut accepted = factors.filter(|factor| self.accepted.contains(factor));
        accepted.next().filter(|_| accepted.next().is_none())
    }

    fn is_met(&self, factors: &[Factor]) -> bool {
        factors.iter().any(|factor| self.accepted.contains(factor))
    }
}

impl SignedInRequest {
    /// Returns the first requirement for each distinct set of accepted factors. Services that the
    /// user may not access are ignored.
    pub(super) fn factor_requirements(&self) -> Vec<FactorRequirement> {
        let tgt = &self.session.tgt;
        let sso = &self.site.sso;
        let mut requirements = Vec::new();
        let accepted = factors_to_enroll(&sso.config.load(), &tgt.principal);
        if !accepted.is_empty() {
            requirements.push(FactorRequirement {
                service: None,
                accepted,
            });
        }

        // A user needs no built-in factor where Duo is accepted.
        let has_duo = has_duo(&sso.config.load());
        let (snapshot, context) = (sso.services.snapshot(), self.context());
        let access_request = context.access_request();
        for service in snapshot.iter() {
            let mut accepted = service.factors.required_factors(&tgt.principal);
            if has_duo && accepted.contains(&Factor::Duo) {
                continue;
            }
            accepted.retain(|factor| *factor != Factor::Duo);
            let is_same = |requirement: &FactorRequirement| {
                let mut factors = Factor::BUILT_IN.iter();
                factors.all(|factor| {
                    requirement.accepted.contains(factor) == accepted.contains(factor)
                })
            };
            if service.status == DefinitionStatus::Valid
                && !accepted.is_empty()
                && !requirements.iter().any(is_same)
                && service.check_access(&tgt.principal, &tgt.handler, &access_request)
                    != AccessDecision::Denied
            {
                let name = Some(service.name.clone());
                requirements.push(FactorRequirement {
                    service: name,
                    accepted,
                });
            }
        }
        requirements
    }
}

/// Returns whether a requirement forbids reducing a user's factors from `before` to `after`.
///
/// A user without factors could enroll one with only the password, so the last factor must stay
/// even if it does not meet the requirement.
pub(super) fn is_removal_blocked(
    requirements: &[FactorRequirement],
    before: &[Factor],
    after: &[Factor],
) -> bool {
    let mut requirements = requirements.iter();
    requirements.any(|requirement| {
        !requirement.is_met(after) && (after.is_empty() || requirement.is_met(before))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn factor_is_replaced_only_by_accepted_one() {
        use Factor::{SecurityKey, Totp};
        let any = vec![Totp, SecurityKey];
        for (accepted, before, after, expected) in [
            (vec![], &any, vec![], false),
            (vec![&any], &any, vec![SecurityKey], false),
            (vec![&any], &vec![SecurityKey], vec![], true),
            (vec![&vec![Totp]], &any, vec![SecurityKey], true),
            (vec![&vec![Totp]], &any, vec![Totp], false),
            (vec![&vec![Totp]], &vec![Totp], vec![Totp], false),
            (
                vec![&vec![Totp]],
                &vec![SecurityKey],
                vec![SecurityKey],
                false,
            ),
            (vec![&vec![Totp]], &vec![SecurityKey], vec![], true),
            (vec![&any, &vec![SecurityKey]], &any, vec![Totp], true),
        ] {
            let requirements = accepted.iter().map(|accepted| FactorRequirement {
                service: None,
                accepted: (*accepted).clone(),
            });
            let requirements: Vec<_> = requirements.collect();
            let blocked = is_removal_blocked(&requirements, before, &after);
            assert_eq!(blocked, expected, "{accepted:?} {before:?} {after:?}");
        }
    }
}
