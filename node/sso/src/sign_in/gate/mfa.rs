//! Who needs a second factor, and when a factor expires.
//!
//! An exemption for a network or a protocol holds only there: [`RequestContext::principal_for_request`] drops it elsewhere.

use std::borrow::Cow;

use castor_proto::ids::WallMs;

use super::GATE_FEATURE;
use crate::factors::record::MAX_LOGIN_AGE_MS;
use crate::factors::tokens;
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::Session;
use castor_config::types::Cidr;
use castor_services::RegisteredService;
use castor_services::duo::DuoOutageMode;
use castor_services::factor_policy::{
    FactorPolicy, MfaContext, MfaReason, MfaRequirement, evaluate_global_rule, is_satisfied,
};
use castor_services::factors::Factor;
use castor_services::rules::is_listed_or_wildcard;
use castor_user::{LoginMethod, User, UserName};

const DAY_MS: u64 = 24 * 3_600_000;

/// When the second factor of a session was verified. Verifying one always begins a session.
pub(in crate::sign_in) fn factor_time(session: &Session) -> WallMs {
    let fallback = if session.offline.is_some() {
        session.tgt.authenticated_at
    } else {
        session.created
    };
    session
        .tgt
        .principal
        .login
        .factor_time()
        .unwrap_or(fallback)
}

/// Removes the factors that are older than `factors.counts_for` at the time `at`.
pub(super) fn expire_factors(
    context: &RequestContext<'_>,
    session: &mut Cow<'_, Session>,
    at: WallMs,
) {
    let (config, tickets) = (context.sso.config.load(), &context.sso.tickets);
    let is_expired = |verified_at: WallMs| {
        config
            .factors
            .is_verification_expired(at.saturating_sub(verified_at))
    };
    // Nothing in a session is older than its first factor.
    if !is_expired(session.tgt.authenticated_at) {
        return;
    }
    // An older node knows only the start of the session, or no age at all. It would send the user back to the service.
    let (login, all_have_gate) = (
        &session.tgt.principal.login,
        tickets.all_support_format(GATE_FEATURE),
    );
    let passkey_expired = all_have_gate && login.has_current_passkey();
    let factor_expired = login.has_factor_or_waiver()
        && match all_have_gate {
            true => is_expired(factor_time(session)),
            false => {
                is_expired(session.created)
                    && tickets.all_support_format(tokens::HARDWARE_TOKENS_FEATURE)
            }
        };
    if factor_expired {
        session.to_mut().tgt.principal.login.clear_factor();
    }
    if passkey_expired {
        session.to_mut().tgt.principal.login.method = LoginMethod::Passkey { is_expired: true };
    }
}

impl RequestContext<'_> {
    /// The factors of which a person lacks one for an application, or for a session without one.
    pub(in crate::sign_in) fn missing_factors(
        &self,
        service: Option<&RegisteredService>,
        principal: &User,
    ) -> Vec<Factor> {
        let default_policy = FactorPolicy::default();
        let policy = service.map_or(&default_policy, |service| &service.factors);
        let config = self.sso.config.load();
        let facts = MfaContext {
            now: self.arrival_date(),
            is_exempt_network: principal.login.is_mfa_exempt,
            protocol: self
                .client
                .api_protocol
                .or(service.and_then(RegisteredService::login_protocol)),
        };
        let mut rule = evaluate_global_rule(&config.factors, principal, &facts);
        // An older node would take unknown attributes for absent ones, and skip an MFA trigger.
        let may_be_misread = || {
            principal.attributes.has_source_outage()
                && !self.sso.tickets.all_support_format(GATE_FEATURE)
        };
        if (policy.require_if_enrolled || may_be_misread())
            && self.is_mfa_protected(&principal.name)
        {
            rule = MfaReason::GlobalRule;
        }
        let MfaRequirement {
            factors: mut required,
            reason,
        } = policy.evaluate(principal, rule);
        if required.is_empty()
            && principal
                .login
                .is_mfa_required_by_hook(service.map(|service| service.id))
        {
            required = Factor::ALL.to_vec();
        }
        // *Security*: a thief of the password may enrol at Duo in the name of somebody who has never been there. Only a
        // definition can mean that, since anybody can write `authn_method`.
        let duo = &config.factors.duo;
        let distrusts_duo =
            service.is_some_and(is_site) || (duo.is_enabled() && duo.self_enrolment);
        if required.contains(&Factor::Duo)
            && distrusts_duo
            && reason != MfaReason::Definition
            && self.is_mfa_protected(&principal.name)
        {
            required = without_duo(&required);
        }
        let is_waived = required.contains(&Factor::Duo)
            && service.is_some_and(|service| principal.login.has_duo_waiver(service.id))
            && self.duo_fails_open(service);
        match is_waived || is_satisfied(principal, &required, policy) {
            true => Vec::new(),
            false => required,
        }
    }

    /// The factors that an application means with `authn_method`. With an unknown one, any factor is better than none. The
    /// application learns which it was.
    pub(in crate::sign_in) fn requested_factors(&self, id: &str) -> Vec<Factor> {
        let duo = &self.sso.config.load().factors.duo;
        match Factor::parse(id).or((id == duo.id).then_some(Factor::Duo)) {
            Some(factor) if factor != Factor::Duo || duo.is_enabled() => vec![factor],
            _ => Factor::ALL.to_vec(),
        }
    }

    /// Whether Duo is set up.
    pub fn has_duo(&self) -> bool {
        self.sso.config.load().factors.duo.is_enabled()
    }

    /// Whether the failure mode lets people in while Duo is down: never at Castor's own sites, and never where an application
    /// insists on being told of a factor.
    pub(in crate::sign_in) fn duo_fails_open(&self, service: Option<&RegisteredService>) -> bool {
        let default_policy = FactorPolicy::default();
        let policy = service.map_or(&default_policy, |service| &service.factors);
        let mode = policy
            .duo
            .effective_failure_mode(&self.sso.config.load().factors.duo);
        matches!(mode, DuoOutageMode::Open | DuoOutageMode::Phantom)
            && !service.is_some_and(is_site)
            && !policy.asserts_mfa
    }

    /// Whether a person has a factor, or a pass for one.
    pub(in crate::sign_in) fn is_mfa_protected(&self, user: &UserName) -> bool {
        let factors = self.sso.factors.as_ref();
        factors.is_some_and(|factors| factors.is_protected(user))
    }

    /// Records whether a user logs in from where `factors.demanded_of` does not apply.
    pub(in crate::sign_in) fn mark_exemption(&self, user: &mut User) {
        let is_exempt = self.is_exempt()
            && is_listed_or_wildcard(&self.sso.config.load().factors.demanded_of, user)
                .is_possible();
        user.login.is_mfa_exempt = is_exempt;
    }

    /// The user of a session, without the exemptions that do not hold for this request of their browser or program.
    pub(in crate::sign_in) fn principal_for_request<'p>(
        &self,
        principal: &'p User,
    ) -> Cow<'p, User> {
        let (login, mut user) = (&principal.login, Cow::Borrowed(principal));
        // Duo may be back.
        let cutoff = || self.sso.tickets.now().saturating_sub(MAX_LOGIN_AGE_MS);
        if login.duo_waivers().any(|(_, time)| time < cutoff()) {
            user.to_mut().login.expire_duo_waivers(cutoff());
        }
        if login.is_mfa_exempt && !self.is_exempt() {
            user.to_mut().login.is_mfa_exempt = false;
        }
        user
    }

    /// Whether somebody can set up a factor with the password alone from here.
    pub fn may_enroll(&self) -> bool {
        let config = self.sso.config.load();
        let networks = &config.factors.setup_networks;
        networks.is_empty() || self.is_from_network(networks)
    }

    /// In how many whole days a person who has no factor will need one; `None` if there is nothing to say.
    pub(in crate::sign_in) fn days_until_mfa_required(&self, principal: &User) -> Option<u64> {
        let config = self.sso.config.load();
        let remaining_ms = config
            .factors
            .ms_until_enforced(self.sso.tickets.date_now());
        // Duo enrols people itself.
        let is_affected = remaining_ms > 0
            && !self.has_duo()
            && is_listed_or_wildcard(&config.factors.demanded_of, principal).is_certain();
        let factors = self.sso.factors.as_ref().filter(|_| is_affected)?;
        (!factors.is_protected(&principal.name)).then_some(remaining_ms / DAY_MS)
    }

    /// Whether this request comes from an exempt network, or from a program with an exempt protocol. Browsers can use several
    /// protocols in one session, so theirs is judged for each application.
    pub(super) fn is_exempt(&self) -> bool {
        let rules = &self.sso.config.load().factors;
        let protocol = self.client.api_protocol.as_ref();
        self.is_from_network(&rules.exempt_networks)
            || protocol.is_some_and(|protocol| rules.exempt_protocols.contains(protocol))
    }

    pub(in crate::sign_in) fn is_from_network(&self, networks: &[Cidr]) -> bool {
        let address = self.client.client.address;
        address.is_some_and(|address| networks.iter().any(|network| network.contains(address)))
    }
}

/// Castor's own sites. Definitions have ids from 0 upwards.
pub(in crate::sign_in) fn is_site(service: &RegisteredService) -> bool {
    service.id < 0
}

/// A demand without Duo. A request for Duo alone becomes one for any factor.
fn without_duo(required: &[Factor]) -> Vec<Factor> {
    let built_in = required
        .iter()
        .copied()
        .filter(|factor| *factor != Factor::Duo);
    let built_in: Vec<Factor> = built_in.collect();
    if built_in.is_empty() {
        Factor::BUILT_IN.to_vec()
    } else {
        built_in
    }
}
