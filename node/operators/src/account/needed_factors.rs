//! What demands second factors of somebody, and which of theirs they cannot do without.

use super::SignedInRequest;
use castor_services::access::Access;
use castor_services::definition::Standing;
use castor_services::factors::Factor;
use castor_services::rules::is_selected;

/// A demand for a second factor.
pub(super) struct Demand {
    /// The name of the application that demands it; `None` for the configuration, which does so for every application.
    pub(super) by: Option<String>,
    /// Any of these is enough.
    pub(super) wanted: Vec<Factor>,
}

impl Demand {
    /// The factor that alone is enough, if no other one is.
    pub(super) fn only(&self) -> Option<Factor> {
        let all = Factor::OWN.into_iter();
        let mut wanted = all.filter(|factor| self.wanted.contains(factor));
        wanted.next().filter(|_| wanted.next().is_none())
    }

    fn is_met(&self, factors: &[Factor]) -> bool {
        factors.iter().any(|factor| self.wanted.contains(factor))
    }
}

impl SignedInRequest {
    /// What demands second factors of the person: for each choice of factors the first that does. An application counts if the
    /// person may use it.
    pub(super) fn demands(&self) -> Vec<Demand> {
        let tgt = &self.session.tgt;
        let sso = &self.site.sso;
        let mut demands = Vec::new();
        // Nobody needs a factor of their own where Duo does as well.
        let has_duo = self.context().has_duo();
        if !has_duo
            && is_selected(&sso.config.load().factors.demanded_of, &tgt.principal).is_possible()
        {
            demands.push(Demand {
                by: None,
                wanted: Factor::OWN.to_vec(),
            });
        }
        let (snapshot, context) = (sso.services.snapshot(), self.context());
        let asking = context.access_request();
        for service in snapshot.iter() {
            let mut wanted = service.factors.wanted(&tgt.principal, false);
            if has_duo && wanted.contains(&Factor::Duo) {
                continue;
            }
            wanted.retain(|factor| *factor != Factor::Duo);
            let is_same = |demand: &Demand| {
                let mut all = Factor::OWN.iter();
                all.all(|factor| demand.wanted.contains(factor) == wanted.contains(factor))
            };
            if service.standing == Standing::Good
                && !wanted.is_empty()
                && !demands.iter().any(is_same)
                && service.access(&tgt.principal, &tgt.handler, &asking) != Access::Refused
            {
                let by = Some(service.name.clone());
                demands.push(Demand { by, wanted });
            }
        }
        demands
    }
}

/// Whether something demands what somebody gives up who had factors of some kinds, and keeps those of others. Whoever has none
/// left could set up the next one with the password alone, so the last one stays even if it was of no use for a demand.
pub(super) fn is_missed(demands: &[Demand], had: &[Factor], left: &[Factor]) -> bool {
    let mut demands = demands.iter();
    demands.any(|demand| !demand.is_met(left) && (left.is_empty() || demand.is_met(had)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_demand_accepts_replaces_a_factor() {
        use Factor::{Code, Key};
        let any = vec![Code, Key];
        for (wanted, had, left, expected) in [
            (vec![], &any, vec![], false),
            (vec![&any], &any, vec![Key], false),
            (vec![&any], &vec![Key], vec![], true),
            (vec![&vec![Code]], &any, vec![Key], true),
            (vec![&vec![Code]], &any, vec![Code], false),
            (vec![&vec![Code]], &vec![Code], vec![Code], false),
            (vec![&vec![Code]], &vec![Key], vec![Key], false),
            (vec![&vec![Code]], &vec![Key], vec![], true),
            (vec![&any, &vec![Key]], &any, vec![Code], true),
        ] {
            let demands = wanted.iter().map(|wanted| Demand {
                by: None,
                wanted: (*wanted).clone(),
            });
            let demands: Vec<_> = demands.collect();
            let told = is_missed(&demands, had, &left);
            assert_eq!(told, expected, "{wanted:?} {had:?} {left:?}");
        }
    }
}
