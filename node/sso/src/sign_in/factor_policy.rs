//! Who needs a second factor: one answer for every way to a ticket.
//!
//! It is asked for where tickets are made, and again where they are validated. Whoever is let off in a network, or as a
//! program, is let off there only: [`RequestContext::seen_from_here`] forgets it elsewhere.

use std::borrow::Cow;

use castor_proto::ticket::Principal;

use super::request::RequestContext;
use castor_config::Factors;
use castor_config::types::Cidr;
use castor_services::RegisteredService;
use castor_services::factor_policy::{Entry, FactorPolicy, Why, general, is_satisfied};
use castor_services::factors::{BYPASSED, Factor};

const DAY_MS: u64 = 24 * 3_600_000;

impl RequestContext<'_> {
    /// The factors of which a person lacks one for an application, or for a session without one.
    pub(crate) fn lacking(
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
        let wanted = policy.judge(principal, rule).wanted;
        match is_satisfied(principal, &wanted, policy) {
            true => Vec::new(),
            false => wanted,
        }
    }

    /// Whether a person has a factor, or a pass for one.
    pub(crate) fn is_guarded(&self, person: &str) -> bool {
        let factors = self.sso.factors.as_ref();
        factors.is_some_and(|factors| factors.guard(person))
    }

    /// Notes whether a person who signs in does so where the general rule does not count.
    pub(crate) fn let_off(&self, principal: &mut Principal) {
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
    pub(crate) fn seen_from_here<'p>(&self, principal: &'p Principal) -> Cow<'p, Principal> {
        let config = self.sso.config.load();
        if !is_let_off(principal) || self.is_exempt(&config.factors) {
            return Cow::Borrowed(principal);
        }
        let mut here = principal.clone();
        here.attributes.retain(|(name, _)| name != BYPASSED);
        Cow::Owned(here)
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
        let is_meant = left > 0 && config.factors.is_demanded_of(principal);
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

    fn is_within(&self, networks: &[Cidr]) -> bool {
        let address = self.client.client.address;
        address.is_some_and(|address| networks.iter().any(|one| one.contains(address)))
    }
}

fn is_let_off(principal: &Principal) -> bool {
    let mut attributes = principal.attributes.iter();
    attributes.any(|(name, _)| name == BYPASSED)
}
