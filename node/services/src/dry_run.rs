//! Simulates a login for operators: which definition applies, whether a user is granted access, and
//! what is released. It runs the same code as a real login, but issues no ticket.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderMap;

use super::RegisteredService;
use super::access::{AccessDecision, AccessRequest};
use super::definition::{DefinitionStatus, ServiceProtocol};
use super::factor_policy::{MfaContext, MfaReason, MfaRequirement, evaluate_global_rule};
use super::factors::Factor;
use super::registry::{RegistrySnapshot, ServiceLookupError};
use super::release::{AttributeRelease, AttributeSelection, ReleasedAttributes, SpCondition};
use super::rules::fit_into_session;
use crate::connect::DEFAULT_SCOPES;
use crate::oidc::SubjectType;
use castor_api::saml::{NameIdPreview, SamlPreview};
use castor_config as config;
use castor_oidc::claims::ClaimMapping;
use castor_proto::time::WallMs;
use castor_user::{AccountId, User};

const IDP_ONLY_MESSAGE: &str = "it allows only external IdPs, not passwords (`exclusive` in its delegatedAuthenticationPolicy)";

/// The service URL to test. See `ServiceUrl` for its two forms.
#[derive(Clone, Copy, Debug)]
pub struct DryRunUrl<'a> {
    /// The URL that definitions are matched against.
    pub url: &'a str,
    /// The normalized form, if it differs.
    pub normalized: Option<&'a str>,
}

/// The user to test.
#[derive(Clone, Debug)]
pub struct DryRunUser {
    /// The name as typed.
    pub name: String,
    /// The account and its authentication handler, if one was found.
    pub account: Option<(User, &'static str)>,
    /// The client address to simulate.
    pub address: Option<IpAddr>,
    /// The global MFA settings.
    pub factors: config::MfaConfig,
}

/// The result of a dry run.
#[derive(Debug)]
pub struct DryRunResult {
    /// All matching definitions, in evaluation order.
    pub matching: Vec<Arc<RegisteredService>>,
    /// The definition that applies.
    pub definition: Result<Arc<RegisteredService>, ServiceLookupError>,
    /// The result for the user, if a definition applies.
    pub user: Option<DryRunUserResult>,
    /// Why the SP's metadata is unusable, if it was checked.
    pub metadata_error: Option<String>,
}

/// The result of a dry run for one user.
#[derive(Debug)]
pub struct DryRunUserResult {
    /// The user name.
    pub name: String,
    /// Why access is denied, or `None` if it is granted.
    pub denial: Option<DryRunDenial>,
    /// What the service receives. `None` if the user is unknown, or has no name at the service.
    pub released: Option<ReleasedAttributes>,
    /// The MFA requirement. `None` if access is denied.
    pub mfa: Option<MfaRequirement>,
    /// The `NameID` that an SP receives, if a node has computed it.
    pub name_id: Option<NameIdPreview>,
    /// A warning that the SAML assertion is not encrypted although the service has a key.
    pub warning: Option<String>,
}

/// Why a dry run denies access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DryRunDenial {
    /// The definition has errors.
    InvalidDefinition,
    /// The definition is disabled.
    Disabled,
    /// The definition has expired, or its time or request rules do not match.
    Closed,
    /// No handler knows the user.
    UnknownUser,
    /// Users of this handler are not allowed.
    Handler(String),
    /// Only logins at an external IdP are allowed.
    Password,
    /// Logins at this external IdP are not allowed.
    Provider(String),
    /// The user fails these rules.
    Rules(Vec<String>),
}

impl fmt::Display for DryRunDenial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidDefinition => f.write_str(
                "its definition is invalid, so no user can log in: run `castor services check`",
            ),
            Self::Disabled => f.write_str("it is disabled"),
            Self::Closed => f.write_str(
                "it is closed at this time, or restricted to certain IP addresses or headers",
            ),
            Self::UnknownUser => f.write_str(
                "no user of this name in the users file can log in; `castor accounts test NAME \
                 --service URL` also searches directories",
            ),
            Self::Handler(handler) => {
                write!(f, "it does not allow users of the handler {handler}")
            }
            Self::Password => write!(
                f,
                "{IDP_ONLY_MESSAGE}; try `castor accounts test --upstream NAME --service URL`"
            ),
            Self::Provider(name) => {
                write!(
                    f,
                    "its delegatedAuthenticationPolicy does not allow the IdP {name}"
                )
            }
            Self::Rules(rules) => f.write_str(&rules.join("; ")),
        }
    }
}

/// Simulates a login to a CAS service URL or a client's redirect URI.
pub fn for_url(
    snapshot: &RegistrySnapshot,
    target: DryRunUrl<'_>,
    mapping: &ClaimMapping,
    user: Option<DryRunUser>,
    now: WallMs,
) -> DryRunResult {
    let definition = snapshot
        .definition_for(target.url, target.normalized)
        .cloned();
    if definition.is_err() {
        let uri = target.normalized.unwrap_or(target.url);
        let mut clients = snapshot
            .iter()
            .filter(|service| service.allows_redirect_uri(uri));
        if let Some(id) = clients.find_map(|service| service.client_id()) {
            return for_client(snapshot, id, mapping, user, now);
        }
    }
    build_result(
        snapshot,
        target.url,
        ServiceProtocol::Cas,
        definition,
        user,
        now,
    )
}

/// Simulates a login to a SAML 2 SP. The metadata is not read here; `node_result` comes from a node
/// that has it.
pub fn for_sp(
    snapshot: &RegistrySnapshot,
    entity_id: &str,
    node_result: SamlPreview,
    user: Option<DryRunUser>,
    now: WallMs,
) -> DryRunResult {
    let definition = snapshot
        .service_provider(entity_id, &node_result.skipped_definitions)
        .cloned();
    let mut result = build_result(
        snapshot,
        entity_id,
        ServiceProtocol::Saml,
        definition,
        user,
        now,
    );
    let definition = result.definition.as_ref();
    let needs_metadata = definition.is_ok_and(|service| service.release.depends_on_sp());
    if let Some(outcome) = result.user.as_mut().filter(|_| needs_metadata)
        && node_result.attributes.is_none()
    {
        // Without the metadata, even the user name would differ from that of a real login.
        let text = "no running node has both this SP's metadata and a signing key: check the \
                    entity id, and run `castor saml list`";
        outcome
            .denial
            .get_or_insert_with(|| DryRunDenial::Rules(vec![text.to_owned()]));
        (outcome.released, outcome.mfa) = (None, None);
    }
    if let Some(outcome) = &mut result.user
        && let (Some(released), Some(attributes)) = (&mut outcome.released, node_result.attributes)
    {
        outcome.name_id = node_result.name_id;
        outcome.warning = node_result.warning;
        released.attributes = attributes;
        released.decisions = node_result.decisions;
    }
    result
}

/// Simulates a login to an OIDC or OAuth 2 client that requests all of its scopes.
pub fn for_client(
    snapshot: &RegistrySnapshot,
    client_id: &str,
    mapping: &ClaimMapping,
    user: Option<DryRunUser>,
    now: WallMs,
) -> DryRunResult {
    let account = user.as_ref().and_then(|user| user.account.clone());
    let definition = snapshot.client(client_id).cloned();
    let tested_user = match (&definition, user) {
        (Some(service), Some(user)) => Some(evaluate_user(service, client_id, user, now)),
        _ => None,
    };
    let release = definition
        .as_ref()
        .zip(account)
        .and_then(|(service, (tested_user, _))| {
            let (client, mut user) = (
                service.oidc.as_ref()?,
                without_oversized_attributes(&tested_user),
            );
            // A command has the account's attributes, but not its id.
            let lacks_id = user.login.account_id == AccountId::Unknown;
            if lacks_id {
                user.login.account_id = AccountId::NotSupported;
            }
            // A definition need not list `openid`, and permits all scopes if it lists none.
            let scopes = [
                client.scopes.clone(),
                DEFAULT_SCOPES.map(str::to_owned).to_vec(),
            ]
            .concat();
            let mut release = service.release_claims(&user, &scopes, mapping)?;
            if lacks_id && matches!(client.subject, SubjectType::Stable) {
                release.claims.insert(
                    "sub".to_owned(),
                    "(a hash of the account's id, if it has one)".into(),
                );
            }
            let claims = release.claims.into_iter().map(|(name, value)| {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                (name, vec![text])
            });
            Some(ReleasedAttributes {
                user: release.subject,
                attributes: claims.collect(),
                authentication: false,
                decisions: Vec::new(),
            })
        });
    DryRunResult {
        matching: definition.iter().cloned().collect(),
        definition: definition.ok_or(ServiceLookupError::NotRegistered),
        user: tested_user.map(|tested_user| DryRunUserResult {
            released: release,
            ..tested_user
        }),
        metadata_error: None,
    }
}

fn build_result(
    snapshot: &RegistrySnapshot,
    name: &str,
    protocol: ServiceProtocol,
    definition: Result<Arc<RegisteredService>, ServiceLookupError>,
    user: Option<DryRunUser>,
    now: WallMs,
) -> DryRunResult {
    let matches = |service: &&Arc<RegisteredService>| {
        service.status_for(protocol).is_some() && service.matches(name) == Ok(true)
    };
    let outcome = match (&definition, user) {
        (Ok(service), Some(user)) => Some(evaluate_user(service, name, user, now)),
        _ => None,
    };
    DryRunResult {
        matching: snapshot.iter().filter(matches).cloned().collect(),
        definition,
        user: outcome,
        metadata_error: None,
    }
}

fn evaluate_user(
    service: &RegisteredService,
    url: &str,
    user: DryRunUser,
    now: WallMs,
) -> DryRunUserResult {
    let Some((principal, handler)) = &user.account else {
        return DryRunUserResult {
            name: user.name,
            denial: Some(DryRunDenial::UnknownUser),
            released: None,
            mfa: None,
            name_id: None,
            warning: None,
        };
    };
    let request = AccessRequest {
        now,
        address: user.address,
        headers: &HeaderMap::new(),
    };
    let denial = check_access(service, principal, handler, &request);
    let mfa = || mfa_requirement(service, principal, &user, now);
    DryRunUserResult {
        released: service.release(&without_oversized_attributes(principal), url),
        mfa: denial.is_none().then(mfa),
        name: principal.name.to_string(),
        name_id: None,
        warning: None,
        denial,
    }
}

/// Returns a copy of the user without the attributes that do not fit in a session.
pub fn without_oversized_attributes(user: &User) -> User {
    let mut user = user.clone();
    fit_into_session(&mut user, std::iter::empty());
    user
}

/// Evaluates the MFA requirement for a request that does not itself ask for MFA.
fn mfa_requirement(
    service: &RegisteredService,
    principal: &User,
    user: &DryRunUser,
    now: WallMs,
) -> MfaRequirement {
    let exempt = &user.factors.exempt_networks;
    let is_exempt_address =
        |address: IpAddr| exempt.iter().any(|network| network.contains(address));
    let context = MfaContext {
        now,
        is_exempt_network: user.address.is_some_and(is_exempt_address),
        protocol: service.login_protocol(),
    };
    let rule = evaluate_global_rule(&user.factors, principal, &context);
    let mut mfa = service.factors.evaluate(principal, rule);
    let has_alternative = mfa.reason != MfaReason::Definition && mfa.factors != [Factor::Duo];
    if has_alternative && !user.factors.duo.is_enabled() {
        mfa.factors.retain(|factor| *factor != Factor::Duo);
    }
    mfa
}

/// Returns why access is denied, or `None` if it is granted.
fn check_access(
    service: &RegisteredService,
    principal: &User,
    handler: &'static str,
    request: &AccessRequest<'_>,
) -> Option<DryRunDenial> {
    match service.check_access(principal, handler, request) {
        AccessDecision::Granted => None,
        AccessDecision::Closed => Some(inactive_reason(service).unwrap_or(DryRunDenial::Closed)),
        AccessDecision::Denied => Some(denial_reason(service, principal, handler)),
        AccessDecision::Unknown => Some(DryRunDenial::Rules(
            service.access.denial_reasons(principal),
        )),
    }
}

/// Describes the rule that denied a user access. The text contains none of the user's attribute
/// values.
pub fn describe_denial(service: &RegisteredService, principal: &User, handler: &str) -> String {
    match denial_reason(service, principal, handler) {
        DryRunDenial::Password => IDP_ONLY_MESSAGE.to_owned(),
        other => other.to_string(),
    }
}

fn denial_reason(service: &RegisteredService, principal: &User, handler: &str) -> DryRunDenial {
    if !service.handlers.allows(handler) {
        return DryRunDenial::Handler(handler.to_owned());
    }
    match principal.login.provider() {
        provider if service.allows_login_method(provider) => {
            DryRunDenial::Rules(service.access.denial_reasons(principal))
        }
        None => DryRunDenial::Password,
        Some(name) => DryRunDenial::Provider(name.to_owned()),
    }
}

/// Returns why a definition denies all requests, if it does.
pub fn inactive_reason(service: &RegisteredService) -> Option<DryRunDenial> {
    if service.status != DefinitionStatus::Valid {
        Some(DryRunDenial::InvalidDefinition)
    } else {
        (!service.access.is_enabled()).then_some(DryRunDenial::Disabled)
    }
}

/// Describes the attributes that a service may receive. Returns an empty string if there are none.
pub fn describe_release(release: &AttributeRelease) -> String {
    let describe_mapping = |map: &[(String, Vec<String>)]| {
        let entries = map
            .iter()
            .map(|(from, to)| format!("{from} as {}", to.join(" and ")));
        entries.collect::<Vec<_>>().join(", ")
    };
    let keys = |map: &[(String, Vec<String>)]| {
        map.iter()
            .map(|(name, _)| name.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let describe = |selection: &AttributeSelection| match selection {
        AttributeSelection::None => String::new(),
        AttributeSelection::AllExcept(names) if names.is_empty() => "every attribute".to_owned(),
        AttributeSelection::AllExcept(names) => {
            format!("every attribute but {}", names.join(", "))
        }
        AttributeSelection::Allowed(names) => names.join(", "),
        AttributeSelection::Encrypted(names) => format!("{}, encrypted", names.join(", ")),
        AttributeSelection::Mapped(map) => describe_mapping(map),
        AttributeSelection::Linked(map) | AttributeSelection::Static(map) => keys(map),
        AttributeSelection::Pseudonym(name, _) => name.clone(),
        AttributeSelection::Scope(scope) if scope.claims.is_empty() => {
            format!(
                "the claims of {}",
                scope.scope.as_deref().unwrap_or_default()
            )
        }
        AttributeSelection::Scope(scope) => scope.claims.join(", "),
        AttributeSelection::Federation(federation) => federation.describe(),
        AttributeSelection::Requested { allowed, .. } if allowed.is_empty() => {
            "what its metadata requests".to_owned()
        }
        AttributeSelection::Requested { allowed, .. } => {
            format!("what its metadata requests of {}", allowed.join(", "))
        }
        AttributeSelection::Extracted(rules) => {
            let names = rules.iter().map(|rule| rule.attribute.as_str());
            names.collect::<Vec<_>>().join(", ")
        }
    };
    let policies = release.policies.iter().map(|policy| {
        let text = describe(&policy.selection);
        match &policy.condition {
            None | Some(SpCondition::EntityIds(_)) => text,
            Some(SpCondition::EntityAttribute { values, .. }) => {
                format!("{text} (with {})", values.join(" and "))
            }
            Some(SpCondition::Registrar(pattern)) => {
                format!("{text} (registered by {})", pattern.as_str())
            }
            Some(SpCondition::Requester(pattern)) => {
                format!("{text} (on behalf of {})", pattern.as_str())
            }
        }
    });
    let descriptions: Vec<String> = policies.filter(|text| !text.is_empty()).collect();
    descriptions.join(", ")
}
