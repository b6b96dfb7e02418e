//! Tries a URL or a SAML 2 service provider, and a person there: which definition counts, whether they get in, and what the
//! application learns. Uses the code of sign-ins and validations, but issues no ticket.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use castor_proto::ids::WallMs;
use http::HeaderMap;

use super::RegisteredService;
use super::access::{AccessDecision, AccessRequest};
use super::definition::{DefinitionStatus, ServiceProtocol};
use super::factor_policy::{MfaContext, MfaReason, MfaRequirement, evaluate_global_rule};
use super::factors::Factor;
use super::registry::{RegistrySnapshot, ServiceLookupError};
use super::release::{AttributeRelease, AttributeSelection, ReleasedAttributes, SpCondition};
use super::rules::fit_into_session;
use crate::oidc::SubjectType;
use castor_api::saml::{NameIdPreview, SamlPreview};
use castor_config as config;
use castor_oidc::claims::ClaimMapping;
use castor_user::{AccountId, User};

const IDP_ONLY_MESSAGE: &str = "it allows only external IdPs, not passwords (`exclusive` in its delegatedAuthenticationPolicy)";

/// The URL of an application; see `ServiceUrl` for its two spellings.
#[derive(Clone, Copy, Debug)]
pub struct DryRunUrl<'a> {
    /// As definitions are matched with it.
    pub url: &'a str,
    /// As servers read it, if that differs.
    pub normalized: Option<&'a str>,
}

/// The person in question, with their details if a handler knows them.
#[derive(Clone, Debug)]
pub struct DryRunUser {
    /// The name as typed.
    pub name: String,
    /// The person, and the handler that knows them.
    pub account: Option<(User, &'static str)>,
    /// From where they come, if that matters.
    pub address: Option<IpAddr>,
    /// What all applications demand of second factors.
    pub factors: config::MfaConfig,
}

/// The result for a URL.
#[derive(Debug)]
pub struct DryRunResult {
    /// All definitions that cover it, in the order in which they are tried.
    pub matching: Vec<Arc<RegisteredService>>,
    /// The definition that applies.
    pub definition: Result<Arc<RegisteredService>, ServiceLookupError>,
    /// The result for the person, if a definition applies.
    pub user: Option<DryRunUserResult>,
    /// Why the SAML metadata of the application cannot be used, if somebody has looked.
    pub metadata_error: Option<String>,
}

/// The result for a person there.
#[derive(Debug)]
pub struct DryRunUserResult {
    /// The user name.
    pub name: String,
    /// Why they are refused; `None` when they are admitted.
    pub denial: Option<DryRunDenial>,
    /// What the application learns; `None` if the person is unknown or has no user name there.
    pub released: Option<ReleasedAttributes>,
    /// The second factor that they need; `None` if they are refused.
    pub mfa: Option<MfaRequirement>,
    /// The name that a SAML application gets, if somebody has looked.
    pub name_id: Option<NameIdPreview>,
    /// Why a SAML assertion is not encrypted although the service has a key.
    pub warning: Option<String>,
}

/// Why nobody, or somebody, gets in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DryRunDenial {
    /// The definition has a mistake.
    InvalidDefinition,
    /// The definition is switched off.
    Disabled,
    /// It has expired, or is closed at this time or to a request without address and headers.
    Closed,
    /// No handler knows the person.
    UnknownUser,
    /// People of this handler are not admitted.
    Handler(String),
    /// Only people who sign in at another provider are admitted.
    Password,
    /// People who sign in at this provider are not admitted.
    Provider(String),
    /// The person does not meet these rules.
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

/// Tries a URL with these definitions, and a person there. It may be the redirect URI of a client.
pub fn for_url(
    snapshot: &RegistrySnapshot,
    (target, mapping): (DryRunUrl<'_>, &ClaimMapping),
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
            return for_client(snapshot, (id, mapping), user, now);
        }
    }
    build_result(
        snapshot,
        (target.url, ServiceProtocol::Cas),
        definition,
        user,
        now,
    )
}

/// Tries the SAML 2 service provider with this entity id. Its metadata is not looked at here: `told` is what a node says that
/// has it.
pub fn for_sp(
    snapshot: &RegistrySnapshot,
    (entity_id, node_result): (&str, SamlPreview),
    user: Option<DryRunUser>,
    now: WallMs,
) -> DryRunResult {
    let definition = snapshot
        .service_provider(entity_id, &node_result.skipped_definitions)
        .cloned();
    let mut result = build_result(
        snapshot,
        (entity_id, ServiceProtocol::Saml),
        definition,
        user,
        now,
    );
    let definition = result.definition.as_ref();
    let needs_metadata = definition.is_ok_and(|service| service.release.depends_on_sp());
    if let Some(outcome) = result.user.as_mut().filter(|_| needs_metadata)
        && node_result.attributes.is_none()
    {
        // Without the metadata, even the name would be another one than at a sign-in.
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

/// Tries the client of OpenID Connect or OAuth 2 with this id. It learns what it may ask for.
pub fn for_client(
    snapshot: &RegistrySnapshot,
    (client_id, mapping): (&str, &ClaimMapping),
    user: Option<DryRunUser>,
    now: WallMs,
) -> DryRunResult {
    let account = user.as_ref().and_then(|user| user.account.clone());
    let definition = snapshot.client(client_id).cloned();
    let subject = match (&definition, user) {
        (Some(service), Some(user)) => Some(evaluate_user(service, client_id, user, now)),
        _ => None,
    };
    let release = definition
        .as_ref()
        .zip(account)
        .and_then(|(service, (subject, _))| {
            let (client, mut user) = (
                service.oidc.as_ref()?,
                without_oversized_attributes(&subject),
            );
            // A trial has the attributes of an account, but not its id.
            user.login.account_id = AccountId::NotSupported;
            let mut release = service.release_claims(&user, &client.scopes, mapping)?;
            if matches!(client.subject, SubjectType::Stable) {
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
        user: subject.map(|subject| DryRunUserResult {
            released: release,
            ..subject
        }),
        metadata_error: None,
    }
}

fn build_result(
    snapshot: &RegistrySnapshot,
    (name, protocol): (&str, ServiceProtocol),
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

/// The user without the attributes that no session could release.
pub fn without_oversized_attributes(user: &User) -> User {
    let mut user = user.clone();
    fit_into_session(&mut user, std::iter::empty());
    user
}

/// The second factor that a person needs at an application, with a request that asks for none itself.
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
    if mfa.reason != MfaReason::Definition && !user.factors.duo.is_enabled() {
        mfa.factors.retain(|factor| *factor != Factor::Duo);
    }
    mfa
}

/// Why a person is refused at an application, for a request without headers.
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

/// The rule by which a service has refused a user, in the words of a trial. It has none of the user's values.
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

/// Why a definition admits nobody, whatever the request is.
pub fn inactive_reason(service: &RegisteredService) -> Option<DryRunDenial> {
    if service.status != DefinitionStatus::Valid {
        Some(DryRunDenial::InvalidDefinition)
    } else {
        (!service.access.is_enabled()).then_some(DryRunDenial::Disabled)
    }
}

/// Which attributes an application may learn, in words; empty if it learns none.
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
        AttributeSelection::AllExcept(mapping) if mapping.is_empty() => {
            "every attribute".to_owned()
        }
        AttributeSelection::AllExcept(mapping) => {
            format!("every attribute but {}", mapping.join(", "))
        }
        AttributeSelection::Allowed(mapping) => mapping.join(", "),
        AttributeSelection::Encrypted(mapping) => format!("{}, encrypted", mapping.join(", ")),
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
            let mapping = rules.iter().map(|rule| rule.attribute.as_str());
            mapping.collect::<Vec<_>>().join(", ")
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
