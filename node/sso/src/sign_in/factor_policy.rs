//! Who needs a second factor: one answer for every way to a ticket.
//!
//! It is asked for where tickets are made, and again where they are validated. Whoever is let off in a network, or as a
//! program, is let off there only: [`RequestContext::principal_for_request`] forgets it elsewhere.

use std::borrow::Cow;

use castor_proto::ticket::Principal;

use super::request::RequestContext;
use crate::factors::record::FRESH_MS;
use castor_config::types::Cidr;
use castor_config::{Factors, Operator};
use castor_services::RegisteredService;
use castor_services::duo::{FailureMode, excused_since, is_excused};
use castor_services::factor_policy::{Demand, Entry, FactorPolicy, Why, general, is_satisfied};
use castor_services::factors::{BYPASSED, Factor};

const DAY_MS: u64 = 24 * 3_600_000;

impl RequestContext<'_> {
    /// The factors of which a person lacks one for an application, or for a session without one.
    pub fn missing_factors(
        &self,
        registered: Option<&RegisteredService>,
        principal: &Principal,
    ) -> Vec<Factor> {
        let none = FactorPolicy::default();
        let policy = registered.map_or(&none, |registered| &registered.factors);
        let config = self.sso.config.load();
        let entry = Entry {
            now: self.sso.tickets.date_now(),
            is_exempt: is_let_off(principal),
            protocol: self
                .client
                .program
                .or(registered.and_then(RegisteredService::sign_in_protocol)),
        };
        let mut rule = general(&config.factors, principal, &entry);
        if policy.of_owners && self.is_guarded(&principal.id) {
            rule = Why::General;
        }
        let Demand { mut wanted, why } = policy.judge(principal, rule);
        // *Security*: a thief of the password may enrol at Duo in the name of somebody who has never been there. Only a
        // definition can mean that, since anybody can write `authn_method`.
        let duo = &config.factors.duo;
        let is_doubted = registered.is_some_and(is_site) || (duo.is_set_up() && duo.self_enrolment);
        if wanted.contains(&Factor::Duo)
            && is_doubted
            && why != Why::Definition
            && self.is_guarded(&principal.id)
        {
            wanted = own_among(&wanted);
        }
        let is_excused = wanted.contains(&Factor::Duo)
            && registered.is_some_and(|registered| is_excused(principal, registered.id))
            && self.opens_without_duo(registered);
        match is_excused || is_satisfied(principal, &wanted, policy) {
            true => Vec::new(),
            false => wanted,
        }
    }

    /// The factors that an application means with `authn_method`. With an unknown one, any factor is better than none. The
    /// application learns which it was.
    pub(super) fn requested(&self, id: &str) -> Vec<Factor> {
        let duo = &self.sso.config.load().factors.duo;
        match Factor::parse(id).or((id == duo.id).then_some(Factor::Duo)) {
            Some(factor) if factor != Factor::Duo || duo.is_set_up() => vec![factor],
            _ => Factor::ALL.to_vec(),
        }
    }

    /// Whether Duo is set up.
    pub fn has_duo(&self) -> bool {
        self.sso.config.load().factors.duo.is_set_up()
    }

    /// Whether the failure mode lets people in while Duo is down: never at Castor's own sites, and never where an application
    /// insists on being told of a factor.
    pub(super) fn opens_without_duo(&self, registered: Option<&RegisteredService>) -> bool {
        let none = FactorPolicy::default();
        let policy = registered.map_or(&none, |registered| &registered.factors);
        let mode = policy.duo.on_failure(&self.sso.config.load().factors.duo);
        matches!(mode, FailureMode::Open | FailureMode::Phantom)
            && !registered.is_some_and(is_site)
            && !policy.insists
    }

    /// Whether attributes decide who needs Duo. Nobody knows then whether it is somebody whose attributes are incomplete.
    pub fn is_duo_demanded_by_attribute(&self) -> bool {
        let config = self.sso.config.load();
        let mut named = config.factors.demanded_of.iter();
        let selects = |policy: &FactorPolicy| {
            policy.factors.contains(&Factor::Duo)
                && (policy.trigger.is_some() || policy.bypass_if_missing)
        };
        self.has_duo()
            && (named.any(|one| matches!(one, Operator::With { .. }))
                || self
                    .sso
                    .services
                    .snapshot()
                    .iter()
                    .any(|one| selects(&one.factors)))
    }

    /// Whether a person has a factor, or a pass for one.
    pub fn is_guarded(&self, person: &str) -> bool {
        let factors = self.sso.factors.as_ref();
        factors.is_some_and(|factors| factors.guard(person))
    }

    /// Notes whether a person who signs in does so where the general rule does not count.
    pub fn let_off(&self, principal: &mut Principal) {
        principal.attributes.retain(|(name, _)| name != BYPASSED);
        let config = self.sso.config.load();
        let factors = &config.factors;
        if self.is_exempt(factors) && factors.is_demanded_of(principal) {
            let mark = (BYPASSED.to_owned(), vec!["true".to_owned()]);
            principal.attributes.push(mark);
        }
    }

    /// The person of a session, for a request of their browser or program. An application that validates has another
    /// address, so there the session counts as it is.
    pub fn principal_for_request<'p>(&self, principal: &'p Principal) -> Cow<'p, Principal> {
        let config = self.sso.config.load();
        // Duo may be back.
        let lately = self.sso.tickets.now().saturating_sub(FRESH_MS);
        let mut here = excused_since(Cow::Borrowed(principal), lately);
        if is_let_off(principal) && !self.is_exempt(&config.factors) {
            let attributes = &mut here.to_mut().attributes;
            attributes.retain(|(name, _)| name != BYPASSED);
        }
        here
    }

    /// Whether somebody can set up a factor with the password alone from here.
    pub fn may_set_up(&self) -> bool {
        let config = self.sso.config.load();
        let networks = &config.factors.setup_networks;
        networks.is_empty() || self.is_within(networks)
    }

    /// In how many whole days a person who has no factor will need one; `None` if there is nothing to say.
    pub(super) fn days_left(&self, principal: &Principal) -> Option<u64> {
        let config = self.sso.config.load();
        let left = config.factors.begins_in(self.sso.tickets.date_now());
        // Duo enrols people itself.
        let is_meant = left > 0 && !self.has_duo() && config.factors.is_demanded_of(principal);
        let record = self.sso.factors.as_ref().filter(|_| is_meant)?;
        (!record.guard(&principal.id)).then_some(left / DAY_MS)
    }

    /// Whether this request comes from an exempt network, or from a program with an exempt protocol. Browsers can use several
    /// protocols in one session, so theirs is judged for each application.
    fn is_exempt(&self, rules: &Factors) -> bool {
        let program = self.client.program.as_ref();
        self.is_within(&rules.exempt_networks)
            || program.is_some_and(|program| rules.exempt_protocols.contains(program))
    }

    pub(super) fn is_within(&self, networks: &[Cidr]) -> bool {
        let address = self.client.client.address;
        address.is_some_and(|address| networks.iter().any(|one| one.contains(address)))
    }
}

/// Castor's own sites. Definitions have ids from 0 upwards.
pub(super) fn is_site(registered: &RegisteredService) -> bool {
    registered.id < 0
}

/// A demand without Duo. A request for Duo alone becomes one for any factor.
fn own_among(wanted: &[Factor]) -> Vec<Factor> {
    let own = wanted.iter().copied().filter(|one| *one != Factor::Duo);
    let own: Vec<Factor> = own.collect();
    if own.is_empty() {
        Factor::OWN.to_vec()
    } else {
        own
    }
}

fn is_let_off(principal: &Principal) -> bool {
    let mut attributes = principal.attributes.iter();
    attributes.any(|(name, _)| name == BYPASSED)
}
