//! Decides who needs a second factor, and when a factor expires.
//!
//! An exemption applies only to its network or protocol. [`principal_for_request`]
//! removes it from other requests.

use std::borrow::Cow;

use super::GATE_FEATURE;
use crate::factors::record::MAX_LOGIN_AGE_MS;
use crate::factors::tokens;
use crate::sign_in::Sso;
use crate::sign_in::request::{ClientInfo, RequestContext};
use crate::sign_in::sites::ACCOUNT;
use castor_cluster::tickets::Session;
use castor_config::Config;
use castor_proto::time::TicketTime;
use castor_services::RegisteredService;
use castor_services::duo::DuoOutageMode;
use castor_services::factor_policy::{
    FactorPolicy, MfaContext, MfaReason, MfaRequirement, evaluate_global_rule, is_satisfied,
};
use castor_services::factors::Factor;
use castor_services::rules::is_listed_or_wildcard;
use castor_user::{LoginMethod, User};

const DAY_MS: u64 = 24 * 3_600_000;

/// Returns when the second factor of a session was verified. Verifying a factor always creates a
/// new session.
pub(in crate::sign_in) fn factor_time(session: &Session) -> TicketTime {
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
    at: TicketTime,
) {
    let (config, tickets) = (context.sso.config.load(), &context.sso.tickets);
    let is_expired = |verified_at: TicketTime| {
        config
            .factors
            .is_verification_expired(at.millis_since(verified_at))
    };
    // Nothing in a session is older than its first factor.
    if !is_expired(session.tgt.authenticated_at) {
        return;
    }
    // Older nodes measure a factor's age from the start of the session, or never expire it. All
    // nodes must agree, or an older one would send the user back to the service without a prompt.
    let (login, all_have_gate) = (
        &session.tgt.principal.login,
        tickets.all_support_format(GATE_FEATURE),
    );
    let passkey_expired = all_have_gate && login.has_current_passkey();
    let factor_expired = login.has_factor_or_waiver()
        && if all_have_gate {
            is_expired(factor_time(session))
        } else {
            is_expired(session.created)
                && tickets.all_support_format(tokens::HARDWARE_TOKENS_FEATURE)
        };
    if factor_expired {
        session.to_mut().tgt.principal.login.clear_factor();
    }
    if passkey_expired {
        session.to_mut().tgt.principal.login.method = LoginMethod::Passkey { is_expired: true };
    }
}

/// Returns the factors that would satisfy an unmet MFA requirement of the service, or of a login
/// without a service. Any one of them is enough.
pub(in crate::sign_in) fn missing_factors(
    context: &RequestContext<'_>,
    service: Option<&RegisteredService>,
    principal: &User,
) -> Vec<Factor> {
    let config = context.sso.config.load();
    let policy = match service {
        Some(service) => &service.factors,
        None => &FactorPolicy {
            requested: requested_factors(&config, context.client),
            ..FactorPolicy::default()
        },
    };

    let mut rule = global_requirement(context, service, principal);
    let rule_names_duo = !rule.factors.is_empty()
        && config
            .factors
            .required_providers
            .contains(&Factor::Duo.provider());
    // An older node would treat unknown attributes as absent, and skip an MFA trigger.
    let may_be_misread = || {
        principal.attributes.has_source_outage()
            && !context.sso.tickets.all_support_format(GATE_FEATURE)
    };
    if rule.factors.is_empty()
        && (policy.require_if_enrolled || may_be_misread())
        && context.sso.factors.is_protected(&principal.name)
    {
        rule = MfaRequirement {
            factors: Factor::ALL.to_vec(),
            reason: MfaReason::GlobalRule,
        };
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

    // *Security*: an attacker with the password could enroll at Duo in place of a user who
    // never has. Only a rule that names Duo may accept that risk, because any client can set
    // `authn_method`. No rule can on the account page, where the user's other factors are changed.
    let duo = &config.factors.duo;
    let distrusts_duo = if rule_names_duo {
        service.is_some_and(is_account_page)
    } else {
        service.is_some_and(is_site) || (duo.is_enabled() && duo.self_enrolment)
    };
    if required.contains(&Factor::Duo)
        && distrusts_duo
        && reason != MfaReason::Definition
        && context.sso.factors.is_protected(&principal.name)
    {
        required = without_duo(&required);
    }

    let is_waived = required.contains(&Factor::Duo)
        && service.is_some_and(|service| principal.login.has_duo_waiver(service.id))
        && duo_fails_open(&context.sso.config.load(), service);
    if is_waived || is_satisfied(principal, &required, policy) {
        Vec::new()
    } else {
        required
    }
}

/// Evaluates `factors.required_for` for a service, or for a login without one.
fn global_requirement(
    context: &RequestContext<'_>,
    service: Option<&RegisteredService>,
    principal: &User,
) -> MfaRequirement {
    let config = context.sso.config.load();
    let facts = MfaContext {
        now: context.arrival_date(),
        is_exempt_network: principal.login.is_mfa_exempt,
        protocol: context
            .client
            .api_protocol
            .or(service.and_then(RegisteredService::login_protocol)),
    };
    let mut rule = evaluate_global_rule(&config.factors, principal, &facts);

    // Where Duo is configured, users enroll their first factor on the account page, after Duo.
    if !rule.factors.is_empty()
        && !rule.factors.contains(&Factor::Duo)
        && has_duo(&config)
        && service.is_some_and(is_account_page)
        && !context.sso.factors.is_protected(&principal.name)
    {
        rule.factors.push(Factor::Duo);
    }
    rule
}

/// Returns whether a user who has enrolled these factors can reach the account page to add another.
pub(in crate::sign_in) fn can_add_factor(
    context: &RequestContext<'_>,
    principal: &User,
    enrolled: &[Factor],
) -> bool {
    let mut accepted = global_requirement(context, None, principal).factors;
    accepted.retain(|factor| *factor != Factor::Duo);
    enrolled.is_empty()
        || accepted.is_empty()
        || enrolled.iter().any(|factor| accepted.contains(factor))
}

/// Returns the factors that the client requests with `authn_method`. An unknown value accepts any
/// factor, which is safer than none. The service is informed which one was used.
pub(in crate::sign_in) fn requested_factors(config: &Config, client: &ClientInfo) -> Vec<Factor> {
    let Some(id) = client.authn_method.as_deref() else {
        return Vec::new();
    };

    let duo = &config.factors.duo;
    match Factor::parse(id).or((id == duo.id).then_some(Factor::Duo)) {
        Some(factor) if factor != Factor::Duo || duo.is_enabled() => vec![factor],
        _ => Factor::ALL.to_vec(),
    }
}

/// Returns whether Duo is configured.
pub fn has_duo(config: &Config) -> bool {
    config.factors.duo.is_enabled()
}

/// Returns whether the failure mode allows a login while Duo is down. It never does for
/// Castor's own sites, or if the service insists on a verified factor.
pub(in crate::sign_in) fn duo_fails_open(
    config: &Config,
    service: Option<&RegisteredService>,
) -> bool {
    let default_policy = FactorPolicy::default();
    let policy = service.map_or(&default_policy, |service| &service.factors);
    let mode = policy.duo.effective_failure_mode(&config.factors.duo);
    matches!(mode, DuoOutageMode::Open | DuoOutageMode::Phantom)
        && !service.is_some_and(is_site)
        && !policy.asserts_mfa
}

/// Records whether the login is exempt from `factors.demanded_of`.
pub(in crate::sign_in) fn mark_exemption(context: &RequestContext<'_>, user: &mut User) {
    let is_exempt = is_exempt(context)
        && is_listed_or_wildcard(&context.sso.config.load().factors.demanded_of, user)
            .is_possible();
    user.login.is_mfa_exempt = is_exempt;
}

/// Returns the principal without the exemptions and Duo waivers that do not apply to this
/// request.
pub(in crate::sign_in) fn principal_for_request<'p>(
    context: &RequestContext<'_>,
    principal: &'p User,
) -> Cow<'p, User> {
    let (login, mut user) = (&principal.login, Cow::Borrowed(principal));
    // Waivers expire, because Duo may have recovered.
    let cutoff = || context.sso.tickets.now().saturating_sub(MAX_LOGIN_AGE_MS);
    if login.duo_waivers().any(|(_, time)| time < cutoff()) {
        user.to_mut().login.expire_duo_waivers(cutoff());
    }
    if login.is_mfa_exempt && !is_exempt(context) {
        user.to_mut().login.is_mfa_exempt = false;
    }
    user
}

/// Returns whether this client's network allows enrollment with only a password.
pub fn may_enroll(context: &RequestContext<'_>) -> bool {
    let config = context.sso.config.load();
    let networks = &config.factors.setup_networks;
    networks.is_empty() || context.is_from_network(networks)
}

/// Returns the number of whole days until a user needs a factor that they lack, or `None` if no
/// reminder is due.
pub(in crate::sign_in) fn days_until_mfa_required(sso: &Sso, principal: &User) -> Option<u64> {
    let config = sso.config.load();
    let remaining_ms = config.factors.ms_until_enforced(sso.tickets.wall_now());
    if remaining_ms == 0
        || !is_listed_or_wildcard(&config.factors.demanded_of, principal).is_certain()
    {
        return None;
    }

    let accepted = factors_to_enroll(&config, principal);
    let record = sso.factors.load_record(&principal.name).ok()?;
    (!accepted.is_empty() && !record.can_satisfy(&accepted)).then_some(remaining_ms / DAY_MS)
}

/// Returns the built-in factors of which `factors.required_for` requires one from this user, now or
/// after the grace period. The list is empty if Duo is enough, because Duo enrolls users itself.
pub fn factors_to_enroll(config: &Config, principal: &User) -> Vec<Factor> {
    let mut accepted = Factor::accepted_by_global_rule(&config.factors);
    if !is_listed_or_wildcard(&config.factors.demanded_of, principal).is_possible()
        || (has_duo(config) && accepted.contains(&Factor::Duo))
    {
        return Vec::new();
    }

    accepted.retain(|factor| *factor != Factor::Duo);
    accepted
}

/// Returns whether this request comes from an exempt network, or from an API client with an
/// exempt protocol. A browser can use several protocols in one session, so its protocol is
/// evaluated per service.
pub(super) fn is_exempt(context: &RequestContext<'_>) -> bool {
    let rules = &context.sso.config.load().factors;
    let protocol = context.client.api_protocol.as_ref();
    context.is_from_network(&rules.exempt_networks)
        || protocol.is_some_and(|protocol| rules.exempt_protocols.contains(protocol))
}

/// Returns whether this is one of Castor's own sites. Service definitions have non-negative ids.
pub(in crate::sign_in) fn is_site(service: &RegisteredService) -> bool {
    service.id < 0
}

fn is_account_page(service: &RegisteredService) -> bool {
    service.id == ACCOUNT.id
}

/// Removes Duo from a requirement. If only Duo was required, any built-in factor is accepted
/// instead.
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
