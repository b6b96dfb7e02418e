//! Tries an address, and a person there, with the definitions in force or with a draft.

use std::net::IpAddr;
use std::sync::Arc;

use minijinja::{Value, context};

use crate::console::SignedInRequest;
use castor_api::decisions::Decision;
use castor_ops::audit::Action;
use castor_services::RegisteredService;
use castor_services::address::overshadowing;
use castor_services::definition::{Protocol, hide_secrets};
use castor_services::factor_policy::{Demand, Why};
use castor_services::factors::Factor;
use castor_services::oidc::names;
use castor_services::registry::{Snapshot, Uncovered};
use castor_services::release::Released;
use castor_services::service_url::ServiceUrl;
use castor_services::trial::{self, Found, TrialAddress, TrialPerson, TrialRefusal};
use castor_services::twins::Single;
use castor_web::form::Form;

/// Definitions that are named beside the one that counts.
const OTHERS: usize = 2;

/// What somebody wants to try.
#[derive(Clone, Debug, Default)]
pub(super) struct Trial {
    url: String,
    person: String,
    /// From where the person comes.
    address: String,
}

impl Trial {
    /// Reads the fields `url`, `person` and `from`.
    pub(super) fn of(form: &Form) -> Self {
        let text = |name| form.one(name).ok().flatten().unwrap_or_default().trim();
        Self {
            url: text("url").to_owned(),
            person: text("person").to_owned(),
            address: text("from").to_owned(),
        }
    }

    /// Tries this address if none was named.
    pub(super) fn at(&mut self, address: &str) {
        if self.url.is_empty() {
            address.clone_into(&mut self.url);
        }
    }

    pub(super) fn is_wanted(&self) -> bool {
        !self.url.is_empty() || !self.person.is_empty()
    }

    /// Whether somebody means the entity id of a SAML application, or the address of another one.
    pub(super) fn protocol(&self, snapshot: &Snapshot) -> Protocol {
        let is_entity_id = snapshot
            .service_provider(&self.url, &[])
            .is_ok_and(|service| {
                // A definition for a whole federation covers nearly every address.
                Single::of_service(service).is_some()
                    || snapshot.definition_for(&self.url, None).is_err()
            });
        if is_entity_id {
            Protocol::Saml
        } else {
            Protocol::Cas
        }
    }

    /// The fields as typed, without a result.
    pub(super) fn typed(&self) -> Value {
        self.with(Value::from(()))
    }

    fn with(&self, result: Value) -> Value {
        context! {
            url => self.url.as_str(),
            person => self.person.as_str(),
            from => self.address.as_str(),
            result,
        }
    }

    /// The fields as typed, and the result if there is anything to try.
    pub(super) async fn run(
        &self,
        request: &SignedInRequest,
        snapshot: Arc<Snapshot>,
        protocol: Protocol,
    ) -> Value {
        let url = self.url.as_str();
        if url.is_empty() {
            return self.typed();
        }
        if !self.address.is_empty() && self.address.parse::<IpAddr>().is_err() {
            return self.with(context! { why => "address" });
        }
        let now = request.site.sso.replica.date_now();
        let names = names(&request.site.sso.config.load().oidc);
        if protocol == Protocol::Saml {
            let (user, entity_id) = (self.look_up(request, url).await, url.to_owned());
            let (today, admin) = (request.today(), request.site.admin.clone());
            let trying = tokio::task::spawn_blocking(move || {
                let known = user.as_ref().and_then(|user| user.known.as_ref());
                let told =
                    known.and_then(|(known, _)| admin.saml_trial(&snapshot, &entity_id, known));
                let mut found = trial::at_provider(
                    &snapshot,
                    (&entity_id, told.unwrap_or_default()),
                    user,
                    now,
                );
                if let Ok(service) = &found.definition {
                    found.problem = castor_metadata::problem(service, &entity_id, today);
                }
                found
            });
            let Ok(found) = trying.await else {
                return self.typed();
            };
            let warning = found.person.as_ref().and_then(|one| one.warning.as_deref());
            let problem = found.problem.as_deref().or(warning);
            return self.with(context! { is_saml => true, problem, ..outcome(&found) });
        }
        if protocol.has_clients() {
            let user = self.look_up(request, url).await;
            return self.with(outcome(&trial::at_client(
                &snapshot,
                (url, &names),
                user,
                now,
            )));
        }
        let address = match url.contains("://") {
            true => url.to_owned(),
            false => format!("https://{url}"),
        };
        let parsed = match ServiceUrl::parse(&address) {
            Ok(parsed) => parsed,
            Err(error) => {
                return self.with(context! { why => "url", says => error.to_string() });
            }
        };
        let user = self.look_up(request, &address).await;
        // Each definition is compared with the address.
        let trying = tokio::task::spawn_blocking(move || {
            let (matchable, plain) = (parsed.matchable(), parsed.plain());
            let place = TrialAddress {
                url: &matchable,
                plain: plain.as_deref(),
            };
            trial::at(&snapshot, (place, &names), user, now)
        });
        self.with(
            trying
                .await
                .map(|found| outcome(&found))
                .unwrap_or_default(),
        )
    }

    async fn look_up(&self, request: &SignedInRequest, url: &str) -> Option<TrialPerson> {
        let name = Some(&self.person).filter(|name| !name.is_empty())?;
        let config = request.site.sso.config.load_full();
        let meant = config.authn.parse_typed_name(name);
        let meant = meant.as_str();
        let known = request.site.sso.authn.look_up(meant).await;
        let what = format!("{name} for {url}: in the console");
        request
            .site
            .admin
            .record(&request.actor(), Action::AttributesShown, what);
        Some(TrialPerson {
            name: name.clone(),
            known: known.map(|(account, handler)| (account.into(), handler)),
            address: self.address.parse().ok(),
            factors: config.factors.clone(),
        })
    }
}

fn outcome(found: &Found) -> Value {
    let service = match &found.definition {
        Ok(service) => service,
        Err(Uncovered::Unknown) => return context! { why => "uncovered" },
        Err(why) => return context! { why => "undecided", says => why.to_string() },
    };
    let others = found.covering.iter().filter(|other| other.id != service.id);
    let others: Vec<Value> = others.take(OTHERS).map(|other| named(other)).collect();
    let closed = trial::closed(service);
    let person = found.person.as_ref().map(|person| {
        let (why, says) = person.refused.as_ref().map(refused).unwrap_or_default();
        let released = person.released.as_ref().filter(|_| why.is_empty());
        context! {
            name => person.name.as_str(),
            why,
            says,
            demand => person.demand.as_ref().map(demanded),
            user => released.map(|released| released.user.as_str()),
            name_id => person.name_id.as_ref().filter(|_| released.is_some()).map(|name| {
                let format = name.short_format();
                context! { format, value => name.value.as_deref(), stored => name.stored.as_deref() }
            }),
            attributes => released.map(|released| {
                let attributes = released.attributes.iter();
                let attributes = attributes.map(|(name, values)| {
                    let reasons = decided(released, |one| one.released && one.attribute == *name);
                    context! { name => name.as_str(), values => values.join(", "), reasons }
                });
                attributes.collect::<Vec<_>>()
            }),
            held_back => released.map(|released| decided(released, |one| !one.released)),
        }
    });
    context! {
        found => named(service),
        others,
        closed => closed.as_ref().map(|why| refused(why).0),
        takes_password => service.takes_way(None),
        releases => trial::releases(&service.release),
        person,
    }
}

/// Some decisions about attributes, each with the end of the key of its text, `decided_`.
fn decided(released: &Released, is_meant: impl Fn(&&Decision) -> bool) -> Vec<Value> {
    let shown = |one: &Decision| {
        context! { name => one.attribute.as_str(), rule => one.rule.name(), detail => one.detail.as_str() }
    };
    released
        .decisions
        .iter()
        .filter(is_meant)
        .map(shown)
        .collect()
}

/// The texts `factor_` and `rule_` and these.
fn demanded(demand: &Demand) -> Value {
    let factor = match demand.wanted.as_slice() {
        [] => "none",
        [factor] => factor.names().shown,
        several if several.contains(&Factor::Duo) => "all",
        _ => "any",
    };
    let from = match demand.why {
        Why::Later(from) => Some(from),
        _ => None,
    };
    context! { factor, rule => demand.why.as_str(), from }
}

/// The text `refused_` and this, and what it is about.
fn refused(why: &TrialRefusal) -> (&'static str, String) {
    match why {
        TrialRefusal::Broken => ("broken", String::new()),
        TrialRefusal::Disabled => ("disabled", String::new()),
        TrialRefusal::Closed => ("closed", String::new()),
        TrialRefusal::Unknown => ("unknown", String::new()),
        TrialRefusal::Handler(handler) => ("handler", handler.clone()),
        TrialRefusal::Password => ("password", String::new()),
        TrialRefusal::Provider(name) => ("handler", name.clone()),
        TrialRefusal::Rules(rules) => ("rules", rules.join("; ")),
    }
}

fn named(service: &RegisteredService) -> Value {
    context! { id => service.id, name => service.name.as_str(), order => service.evaluation_order }
}

/// What a draft would be among the definitions in force: warnings of its reader, and the definition that is tried before it.
pub(super) fn beside(snapshot: &Snapshot, draft: &RegisteredService) -> Option<Value> {
    overshadowing(snapshot, draft).map(|other| named(&other))
}

/// A definition for people who may not see its secrets.
pub(super) fn harmless(document: &serde_json::Value) -> serde_json::Value {
    let mut document = document.clone();
    hide_secrets(&mut document);
    document
}
