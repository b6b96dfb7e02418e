//! Who needs a second factor, and when a factor expires.
//!
//! An exemption for a network or a protocol holds only there: [`RequestContext::principal_for_request`] drops it elsewhere.

use std::borrow::Cow;

use castor_proto::ids::WallMs;

use super::KNOWN_AS;
use crate::factors::record::FRESH_MS;
use crate::factors::tokens;
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::Session;
use castor_config::types::Cidr;
use castor_services::RegisteredService;
use castor_services::duo::FailureMode;
use castor_services::factor_policy::{Demand, Entry, FactorPolicy, Why, general, is_satisfied};
use castor_services::factors::Factor;
use castor_services::rules::is_selected;
use castor_user::{LoginMethod, User, UserName};

const DAY_MS: u64 = 24 * 3_600_000;

/// When the second factor of a session was verified. Verifying one always begins a session.
pub(in crate::sign_in) fn factor_time(session: &Session) -> WallMs {
    let usual = if session.offline.is_some() {
        session.tgt.authenticated_at
    } else {
        session.created
    };
    session.tgt.principal.login.factor_time().unwrap_or(usual)
}

/// Removes the factors that are older than `factors.counts_for` at the time `at`.
pub(super) fn expire_factors(
    context: &RequestContext<'_>,
    session: &mut Cow<'_, Session>,
    at: WallMs,
) {
    let (config, tickets) = (context.sso.config.load(), &context.sso.tickets);
    let is_old = |verified: WallMs| config.factors.are_old(at.saturating_sub(verified));
    // Nothing in a session is older than its first factor.
    if !is_old(session.tgt.authenticated_at) {
        return;
    }
    // An older node knows only the start of the session, or no age at all. It would send the user back to the service.
    let (login, is_known) = (
        &session.tgt.principal.login,
        tickets.is_read_by_all(KNOWN_AS),
    );
    let has_old_passkey = is_known && login.has_current_passkey();
    let has_old_factor = login.has_factor_or_waiver()
        && match is_known {
            true => is_old(factor_time(session)),
            false => is_old(session.created) && tickets.is_read_by_all(tokens::KNOWN_AS),
        };
    if has_old_factor {
        session.to_mut().tgt.principal.login.forget_factor();
    }
    if has_old_passkey {
        session.to_mut().tgt.principal.login.method = LoginMethod::Passkey { is_expired: true };
    }
}

impl RequestContext<'_> {
    /// The factors of which a person lacks one for an application, or for a session without one.
    pub(in crate::sign_in) fn missing_factors(
        &self,
        registered: Option<&RegisteredService>,
        principal: &User,
    ) -> Vec<Factor> {
        let none = FactorPolicy::default();
        let policy = registered.map_or(&none, |registered| &registered.factors);
        let config = self.sso.config.load();
        let entry = Entry {
            now: self.arrival_date(),
            is_exempt: principal.login.is_exempt,
            protocol: self
                .client
                .program
                .or(registered.and_then(RegisteredService::sign_in_protocol)),
        };
        let mut rule = general(&config.factors, principal, &entry);
        // An older node would take unknown attributes for absent ones, and skip an MFA trigger.
        let is_misread =
            || principal.attributes.lacks_source() && !self.sso.tickets.is_read_by_all(KNOWN_AS);
        if (policy.of_owners || is_misread()) && self.is_guarded(&principal.name) {
            rule = Why::General;
        }
        let Demand { mut wanted, why } = policy.judge(principal, rule);
        if wanted.is_empty()
            && principal
                .login
                .needs_factor_by_hook(registered.map(|one| one.id))
        {
            wanted = Factor::ALL.to_vec();
        }
        // *Security*: a thief of the password may enrol at Duo in the name of somebody who has never been there. Only a
        // definition can mean that, since anybody can write `authn_method`.
        let duo = &config.factors.duo;
        let is_doubted = registered.is_some_and(is_site) || (duo.is_set_up() && duo.self_enrolment);
        if wanted.contains(&Factor::Duo)
            && is_doubted
            && why != Why::Definition
            && self.is_guarded(&principal.name)
        {
            wanted = own_among(&wanted);
        }
        let is_excused = wanted.contains(&Factor::Duo)
            && registered.is_some_and(|registered| principal.login.has_duo_waiver(registered.id))
            && self.opens_without_duo(registered);
        match is_excused || is_satisfied(principal, &wanted, policy) {
            true => Vec::new(),
            false => wanted,
        }
    }

    /// The factors that an application means with `authn_method`. With an unknown one, any factor is better than none. The
    /// application learns which it was.
    pub(in crate::sign_in) fn requested(&self, id: &str) -> Vec<Factor> {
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
    pub(in crate::sign_in) fn opens_without_duo(
        &self,
        registered: Option<&RegisteredService>,
    ) -> bool {
        let none = FactorPolicy::default();
        let policy = registered.map_or(&none, |registered| &registered.factors);
        let mode = policy.duo.on_failure(&self.sso.config.load().factors.duo);
        matches!(mode, FailureMode::Open | FailureMode::Phantom)
            && !registered.is_some_and(is_site)
            && !policy.insists
    }

    /// Whether a person has a factor, or a pass for one.
    pub(in crate::sign_in) fn is_guarded(&self, person: &UserName) -> bool {
        let factors = self.sso.factors.as_ref();
        factors.is_some_and(|factors| factors.guard(person))
    }

    /// Records whether a user logs in from where `factors.demanded_of` does not apply.
    pub(in crate::sign_in) fn mark_exemption(&self, user: &mut User) {
        let is_exempt = self.is_exempt()
            && is_selected(&self.sso.config.load().factors.demanded_of, user).is_possible();
        user.login.is_exempt = is_exempt;
    }

    /// The user of a session, without the exemptions that do not hold for this request of their browser or program.
    pub(in crate::sign_in) fn principal_for_request<'p>(
        &self,
        principal: &'p User,
    ) -> Cow<'p, User> {
        let (login, mut user) = (&principal.login, Cow::Borrowed(principal));
        // Duo may be back.
        let lately = || self.sso.tickets.now().saturating_sub(FRESH_MS);
        if login.duo_waivers().any(|(_, time)| time < lately()) {
            user.to_mut().login.expire_duo_waivers(lately());
        }
        if login.is_exempt && !self.is_exempt() {
            user.to_mut().login.is_exempt = false;
        }
        user
    }

    /// Whether somebody can set up a factor with the password alone from here.
    pub fn may_set_up(&self) -> bool {
        let config = self.sso.config.load();
        let networks = &config.factors.setup_networks;
        networks.is_empty() || self.is_within(networks)
    }

    /// In how many whole days a person who has no factor will need one; `None` if there is nothing to say.
    pub(in crate::sign_in) fn days_left(&self, principal: &User) -> Option<u64> {
        let config = self.sso.config.load();
        let left = config.factors.begins_in(self.sso.tickets.date_now());
        // Duo enrols people itself.
        let is_meant = left > 0
            && !self.has_duo()
            && is_selected(&config.factors.demanded_of, principal).is_certain();
        let record = self.sso.factors.as_ref().filter(|_| is_meant)?;
        (!record.guard(&principal.name)).then_some(left / DAY_MS)
    }

    /// Whether this request comes from an exempt network, or from a program with an exempt protocol. Browsers can use several
    /// protocols in one session, so theirs is judged for each application.
    pub(super) fn is_exempt(&self) -> bool {
        let rules = &self.sso.config.load().factors;
        let program = self.client.program.as_ref();
        self.is_within(&rules.exempt_networks)
            || program.is_some_and(|program| rules.exempt_protocols.contains(program))
    }

    pub(in crate::sign_in) fn is_within(&self, networks: &[Cidr]) -> bool {
        let address = self.client.client.address;
        address.is_some_and(|address| networks.iter().any(|one| one.contains(address)))
    }
}

/// Castor's own sites. Definitions have ids from 0 upwards.
pub(in crate::sign_in) fn is_site(registered: &RegisteredService) -> bool {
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
