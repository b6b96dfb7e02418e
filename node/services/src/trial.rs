//! Tries a URL or a SAML 2 service provider, and a person there: which definition counts, whether they get in, and what the
//! application learns. Uses the code of sign-ins and validations, but issues no ticket.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use castor_proto::ids::WallMs;
use http::HeaderMap;

use super::RegisteredService;
use super::access::{Access, Asking};
use super::definition::{Protocol, Standing};
use super::factor_policy::{Demand, Entry, Why, general};
use super::factors::Factor;
use super::registry::{Snapshot, Uncovered};
use super::release::{AttributeRelease, Choice, Condition, Released};
use super::rules::fit_into_session;
use crate::oidc::Subject;
use castor_api::saml::{NameId, SamlTrial};
use castor_config as config;
use castor_oidc::claims::Names;
use castor_user::{AccountId, User};

const ONLY_IDPS: &str = "it allows only external IdPs, not passwords (`exclusive` in its delegatedAuthenticationPolicy)";

/// The URL of an application; see `ServiceUrl` for its two spellings.
#[derive(Clone, Copy, Debug)]
pub struct TrialAddress<'a> {
    /// As definitions are matched with it.
    pub url: &'a str,
    /// As servers read it, if that differs.
    pub plain: Option<&'a str>,
}

/// The person in question, with their details if a handler knows them.
#[derive(Clone, Debug)]
pub struct TrialPerson {
    /// The name as typed.
    pub name: String,
    /// The person, and the handler that knows them.
    pub known: Option<(User, &'static str)>,
    /// From where they come, if that matters.
    pub address: Option<IpAddr>,
    /// What all applications demand of second factors.
    pub factors: config::Factors,
}

/// The result for a URL.
#[derive(Debug)]
pub struct Found {
    /// All definitions that cover it, in the order in which they are tried.
    pub covering: Vec<Arc<RegisteredService>>,
    /// The definition that applies.
    pub definition: Result<Arc<RegisteredService>, Uncovered>,
    /// The result for the person, if a definition applies.
    pub person: Option<Person>,
    /// Why the SAML metadata of the application cannot be used, if somebody has looked.
    pub problem: Option<String>,
}

/// The result for a person there.
#[derive(Debug)]
pub struct Person {
    /// The user name.
    pub name: String,
    /// Why they are refused; `None` when they are admitted.
    pub refused: Option<TrialRefusal>,
    /// What the application learns; `None` if the person is unknown or has no user name there.
    pub released: Option<Released>,
    /// The second factor that they need; `None` if they are refused.
    pub demand: Option<Demand>,
    /// The name that a SAML application gets, if somebody has looked.
    pub name_id: Option<NameId>,
    /// Why a SAML assertion is not encrypted although the service has a key.
    pub warning: Option<String>,
}

/// Why nobody, or somebody, gets in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrialRefusal {
    /// The definition has a mistake.
    Broken,
    /// The definition is switched off.
    Disabled,
    /// It has expired, or is closed at this time or to a request without address and headers.
    Closed,
    /// No handler knows the person.
    Unknown,
    /// People of this handler are not admitted.
    Handler(String),
    /// Only people who sign in at another provider are admitted.
    Password,
    /// People who sign in at this provider are not admitted.
    Provider(String),
    /// The person does not meet these rules.
    Rules(Vec<String>),
}

impl fmt::Display for TrialRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken => f.write_str(
                "its definition is invalid, so no user can log in: run `castor services check`",
            ),
            Self::Disabled => f.write_str("it is disabled"),
            Self::Closed => f.write_str(
                "it is closed at this time, or restricted to certain IP addresses or headers",
            ),
            Self::Unknown => f.write_str(
                "no user of this name in the users file can log in; `castor accounts test NAME \
                 --service URL` also searches directories",
            ),
            Self::Handler(handler) => {
                write!(f, "it does not allow users of the handler {handler}")
            }
            Self::Password => write!(
                f,
                "{ONLY_IDPS}; try `castor accounts test --upstream NAME --service URL`"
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
pub fn at(
    snapshot: &Snapshot,
    (place, names): (TrialAddress<'_>, &Names),
    user: Option<TrialPerson>,
    now: WallMs,
) -> Found {
    let definition = snapshot.definition_for(place.url, place.plain).cloned();
    if definition.is_err() {
        let uri = place.plain.unwrap_or(place.url);
        let mut clients = snapshot.iter().filter(|one| one.takes_redirect_uri(uri));
        if let Some(id) = clients.find_map(|one| one.client_id()) {
            return at_client(snapshot, (id, names), user, now);
        }
    }
    found(snapshot, (place.url, Protocol::Cas), definition, user, now)
}

/// Tries the SAML 2 service provider with this entity id. Its metadata is not looked at here: `told` is what a node says that
/// has it.
pub fn at_provider(
    snapshot: &Snapshot,
    (entity_id, told): (&str, SamlTrial),
    user: Option<TrialPerson>,
    now: WallMs,
) -> Found {
    let definition = snapshot
        .service_provider(entity_id, &told.passed_over)
        .cloned();
    let mut found = found(snapshot, (entity_id, Protocol::Saml), definition, user, now);
    let definition = found.definition.as_ref();
    let needs_metadata = definition.is_ok_and(|one| one.release.reads_provider());
    if let Some(person) = found.person.as_mut().filter(|_| needs_metadata)
        && told.attributes.is_none()
    {
        // Without the metadata, even the name would be another one than at a sign-in.
        let says = "no running node has both this SP's metadata and a signing key: check the \
                    entity id, and run `castor saml list`";
        person
            .refused
            .get_or_insert_with(|| TrialRefusal::Rules(vec![says.to_owned()]));
        (person.released, person.demand) = (None, None);
    }
    if let Some(person) = &mut found.person
        && let (Some(released), Some(attributes)) = (&mut person.released, told.attributes)
    {
        person.name_id = told.name_id;
        person.warning = told.warning;
        released.attributes = attributes;
        released.decisions = told.decisions;
    }
    found
}

/// Tries the client of OpenID Connect or OAuth 2 with this id. It learns what it may ask for.
pub fn at_client(
    snapshot: &Snapshot,
    (client_id, names): (&str, &Names),
    user: Option<TrialPerson>,
    now: WallMs,
) -> Found {
    let known = user.as_ref().and_then(|user| user.known.clone());
    let definition = snapshot.client(client_id).cloned();
    let person = match (&definition, user) {
        (Some(service), Some(user)) => Some(person(service, client_id, user, now)),
        _ => None,
    };
    let told = definition
        .as_ref()
        .zip(known)
        .and_then(|(service, (person, _))| {
            let (terms, mut user) = (service.oidc.as_ref()?, as_in_session(&person));
            // A trial has the attributes of an account, but not its id.
            user.login.account_id = AccountId::NotSupported;
            let mut told = service.tell(&user, &terms.scopes, names)?;
            if matches!(terms.subject, Subject::Stable) {
                told.claims.insert(
                    "sub".to_owned(),
                    "(a hash of the account's id, if it has one)".into(),
                );
            }
            let claims = told.claims.into_iter().map(|(name, value)| {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                (name, vec![text])
            });
            Some(Released {
                user: told.subject,
                attributes: claims.collect(),
                authentication: false,
                decisions: Vec::new(),
            })
        });
    Found {
        covering: definition.iter().cloned().collect(),
        definition: definition.ok_or(Uncovered::Unknown),
        person: person.map(|person| Person {
            released: told,
            ..person
        }),
        problem: None,
    }
}

fn found(
    snapshot: &Snapshot,
    (name, protocol): (&str, Protocol),
    definition: Result<Arc<RegisteredService>, Uncovered>,
    user: Option<TrialPerson>,
    now: WallMs,
) -> Found {
    let covers = |service: &&Arc<RegisteredService>| {
        service.standing_for(protocol).is_some() && service.covers(name) == Ok(true)
    };
    let person = match (&definition, user) {
        (Ok(service), Some(user)) => Some(person(service, name, user, now)),
        _ => None,
    };
    Found {
        covering: snapshot.iter().filter(covers).cloned().collect(),
        definition,
        person,
        problem: None,
    }
}

fn person(service: &RegisteredService, url: &str, user: TrialPerson, now: WallMs) -> Person {
    let Some((principal, handler)) = &user.known else {
        return Person {
            name: user.name,
            refused: Some(TrialRefusal::Unknown),
            released: None,
            demand: None,
            name_id: None,
            warning: None,
        };
    };
    let asking = Asking {
        now,
        address: user.address,
        headers: &HeaderMap::new(),
    };
    let refused = refused(service, principal, handler, &asking);
    let demand = || factor_needed(service, principal, &user, now);
    Person {
        released: service.release(&as_in_session(principal), url),
        demand: refused.is_none().then(demand),
        name: principal.name.to_string(),
        name_id: None,
        warning: None,
        refused,
    }
}

/// The user without the attributes that no session could release.
pub fn as_in_session(user: &User) -> User {
    let mut user = user.clone();
    fit_into_session(&mut user, std::iter::empty());
    user
}

/// The second factor that a person needs at an application, with a request that asks for none itself.
fn factor_needed(
    service: &RegisteredService,
    principal: &User,
    user: &TrialPerson,
    now: WallMs,
) -> Demand {
    let exempt = &user.factors.exempt_networks;
    let is_within = |address: IpAddr| exempt.iter().any(|network| network.contains(address));
    let entry = Entry {
        now,
        is_exempt: user.address.is_some_and(is_within),
        protocol: service.sign_in_protocol(),
    };
    let rule = general(&user.factors, principal, &entry);
    let mut demand = service.factors.judge(principal, rule);
    if demand.why != Why::Definition && !user.factors.duo.is_set_up() {
        demand.wanted.retain(|factor| *factor != Factor::Duo);
    }
    demand
}

/// Why a person is refused at an application, for a request without headers.
fn refused(
    service: &RegisteredService,
    principal: &User,
    handler: &'static str,
    asking: &Asking<'_>,
) -> Option<TrialRefusal> {
    match service.access(principal, handler, asking) {
        Access::Granted => None,
        Access::Closed => Some(closed(service).unwrap_or(TrialRefusal::Closed)),
        Access::Refused => Some(objection(service, principal, handler)),
        Access::Unknown => Some(TrialRefusal::Rules(service.access.objections(principal))),
    }
}

/// The rule by which a service has refused a user, in the words of a trial. It has none of the user's values.
pub fn describe_rule(service: &RegisteredService, principal: &User, handler: &str) -> String {
    match objection(service, principal, handler) {
        TrialRefusal::Password => ONLY_IDPS.to_owned(),
        other => other.to_string(),
    }
}

fn objection(service: &RegisteredService, principal: &User, handler: &str) -> TrialRefusal {
    if !service.handlers.admit(handler) {
        return TrialRefusal::Handler(handler.to_owned());
    }
    match principal.login.provider() {
        way if service.takes_way(way) => TrialRefusal::Rules(service.access.objections(principal)),
        None => TrialRefusal::Password,
        Some(name) => TrialRefusal::Provider(name.to_owned()),
    }
}

/// Why a definition admits nobody, whatever the request is.
pub fn closed(service: &RegisteredService) -> Option<TrialRefusal> {
    if service.standing != Standing::Good {
        Some(TrialRefusal::Broken)
    } else {
        (!service.access.is_enabled()).then_some(TrialRefusal::Disabled)
    }
}

/// Which attributes an application may learn, in words; empty if it learns none.
pub fn releases(release: &AttributeRelease) -> String {
    let renamed = |map: &[(String, Vec<String>)]| {
        let each = map
            .iter()
            .map(|(from, to)| format!("{from} as {}", to.join(" and ")));
        each.collect::<Vec<_>>().join(", ")
    };
    let keys = |map: &[(String, Vec<String>)]| {
        map.iter()
            .map(|(name, _)| name.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let of = |choice: &Choice| match choice {
        Choice::None => String::new(),
        Choice::AllBut(names) if names.is_empty() => "every attribute".to_owned(),
        Choice::AllBut(names) => format!("every attribute but {}", names.join(", ")),
        Choice::Allowed(names) => names.join(", "),
        Choice::Encrypted(names) => format!("{}, encrypted", names.join(", ")),
        Choice::Mapped(map) => renamed(map),
        Choice::Linked(map) | Choice::Static(map) => keys(map),
        Choice::Pseudonym(name, _) => name.clone(),
        Choice::Scope(own) if own.claims.is_empty() => {
            format!("the claims of {}", own.scope.as_deref().unwrap_or_default())
        }
        Choice::Scope(own) => own.claims.join(", "),
        Choice::Federation(federation) => federation.says(),
        Choice::Requested { allowed, .. } if allowed.is_empty() => {
            "what its metadata requests".to_owned()
        }
        Choice::Requested { allowed, .. } => {
            format!("what its metadata requests of {}", allowed.join(", "))
        }
        Choice::Extracted(rules) => {
            let names = rules.iter().map(|rule| rule.attribute.as_str());
            names.collect::<Vec<_>>().join(", ")
        }
    };
    let policies = release.policies.iter().map(|policy| {
        let says = of(&policy.choice);
        match &policy.condition {
            None | Some(Condition::EntityIds(_)) => says,
            Some(Condition::EntityAttribute { values, .. }) => {
                format!("{says} (with {})", values.join(" and "))
            }
            Some(Condition::Registrar(pattern)) => {
                format!("{says} (registered by {})", pattern.as_str())
            }
            Some(Condition::Requester(pattern)) => {
                format!("{says} (on behalf of {})", pattern.as_str())
            }
        }
    });
    let said: Vec<String> = policies.filter(|says| !says.is_empty()).collect();
    said.join(", ")
}
