//! Tests how the active definitions or a draft would treat a service URL and a user.

use std::net::IpAddr;
use std::sync::Arc;

use minijinja::{Value, context};

use crate::admin::saml::preview_saml_response;
use crate::console::SignedInRequest;
use castor_api::decisions::ReleaseDecision;
use castor_audit::AuditAction;
use castor_proto::time::WallMs;
use castor_services::RegisteredService;
use castor_services::base_url::{extract_base_url, find_shadowing, parse_literal};
use castor_services::definition::{ServiceProtocol, mask_secrets};
use castor_services::dry_run::{self, DryRunDenial, DryRunResult, DryRunUrl, DryRunUser};
use castor_services::duplicates::ServiceIdentity;
use castor_services::factor_policy::{MfaReason, MfaRequirement};
use castor_services::factors::Factor;
use castor_services::oidc::claim_mapping;
use castor_services::registry::{RegistrySnapshot, ServiceLookupError};
use castor_services::release::ReleasedAttributes;
use castor_services::service_url::ServiceUrl;
use castor_user::User;
use castor_web::form::Form;

/// How many other matching definitions are listed.
const MAX_OTHER_MATCHES: usize = 2;

/// The input of a trial.
#[derive(Clone, Debug, Default)]
pub(super) struct TrialForm {
    url: String,
    user: String,
    /// The user's IP address.
    client_address: String,
    /// Whether the operator pressed the button, possibly with empty fields.
    is_submitted: bool,
}

impl TrialForm {
    /// Reads the fields `url`, `person` and `from`.
    pub(super) fn from_form(form: &Form) -> Self {
        let text = |name| form.single(name).ok().flatten().unwrap_or_default().trim();
        Self {
            url: text("url").to_owned(),
            user: text("person").to_owned(),
            client_address: text("from").to_owned(),
            is_submitted: text("do") == "try",
        }
    }

    pub(super) fn is_requested(&self) -> bool {
        self.is_submitted || !self.url.is_empty() || !self.user.is_empty()
    }

    /// Guesses whether the input is the entity id of a SAML SP or a CAS service URL.
    pub(super) fn guess_protocol(&self, snapshot: &RegistrySnapshot) -> ServiceProtocol {
        let is_entity_id = snapshot
            .service_provider(&self.url, &[])
            .is_ok_and(|service| {
                // A definition for a whole federation matches nearly every URL.
                ServiceIdentity::from_service(service).is_some()
                    || snapshot.definition_for(&self.url, None).is_err()
            });
        if is_entity_id {
            ServiceProtocol::Saml
        } else {
            ServiceProtocol::Cas
        }
    }

    /// Builds the template context with the input but no result.
    pub(super) fn empty_context(&self) -> Value {
        self.context_with(Value::from(()))
    }

    fn context_with(&self, result: Value) -> Value {
        context! {
            url => self.url.as_str(),
            person => self.user.as_str(),
            from => self.client_address.as_str(),
            result,
        }
    }

    /// Tests one definition. Without a URL, it uses one from the definition.
    pub(super) async fn run_for_service(
        &self,
        request: &SignedInRequest,
        snapshot: Arc<RegistrySnapshot>,
        service: &RegisteredService,
    ) -> Value {
        if !self.is_requested() {
            return self.empty_context();
        }
        let url = match service.client_id() {
            Some(_)
                if service.oidc.is_some()
                    && !self.url.is_empty()
                    && !service.allows_redirect_uri(&self.url) =>
            {
                return self.context_with(context! { why => "redirect" });
            }
            Some(client_id) => Some(client_id.to_owned()),
            None if !self.url.is_empty() => Some(self.url.clone()),
            None => (service.entity_id().map(str::to_owned))
                .or_else(|| extract_base_url(&service.service_id).map(|url| url + "/"))
                .or_else(|| parse_literal(&service.service_id)),
        };
        let Some(url) = url else {
            return self.context_with(context! { why => "no_url" });
        };
        let trial = Self {
            url,
            ..self.clone()
        };
        let result = trial.run(request, snapshot, service.protocol).await;
        context! { url => self.url.as_str(), service => service.id, ..result }
    }

    /// Runs the trial if a URL is given, and builds the template context.
    pub(super) async fn run(
        &self,
        request: &SignedInRequest,
        snapshot: Arc<RegistrySnapshot>,
        protocol: ServiceProtocol,
    ) -> Value {
        let url = self.url.as_str();
        if url.is_empty() {
            return self.empty_context();
        }
        if !self.client_address.is_empty() && self.client_address.parse::<IpAddr>().is_err() {
            return self.context_with(context! { why => "address" });
        }
        let now = request.site.sso.replica.wall_now();
        let names = claim_mapping(&request.site.sso.config.load().oidc);
        if protocol == ServiceProtocol::Saml {
            return self.run_for_sp(request, snapshot, now).await;
        }
        if protocol.has_clients() {
            let user = self.resolve_user(request, url).await;
            return self.context_with(result_context(&dry_run::for_client(
                &snapshot, url, &names, user, now,
            )));
        }
        let address = if url.contains("://") {
            url.to_owned()
        } else {
            format!("https://{url}")
        };
        let parsed = match ServiceUrl::parse(&address) {
            Ok(parsed) => parsed,
            Err(error) => {
                return self.context_with(context! { why => "url", says => error.to_string() });
            }
        };
        let user = self.resolve_user(request, &address).await;
        // The URL is matched against every definition.
        let job = castor_util::blocking::spawn(move || {
            let (matchable, normalized_url) = (parsed.matchable(), parsed.normalized());
            let target = DryRunUrl {
                url: &matchable,
                normalized: normalized_url.as_deref(),
            };
            dry_run::for_url(&snapshot, target, &names, user, now)
        });
        self.context_with(
            job.await
                .map(|result| result_context(&result))
                .unwrap_or_default(),
        )
    }

    async fn run_for_sp(
        &self,
        request: &SignedInRequest,
        snapshot: Arc<RegistrySnapshot>,
        now: WallMs,
    ) -> Value {
        let url = self.url.as_str();
        let (user, entity_id) = (self.resolve_user(request, url).await, url.to_owned());
        let time = request.current_time();
        let admin = request.site.admin.clone();
        let job = castor_util::blocking::spawn(move || {
            let account = user.as_ref().and_then(|user| user.account.as_ref());
            let preview = account.and_then(|(account, _)| {
                preview_saml_response(&admin, &snapshot, &entity_id, account)
            });
            let mut result = dry_run::for_sp(
                &snapshot,
                &entity_id,
                preview.unwrap_or_default(),
                user,
                now,
            );
            if let Ok(service) = &result.definition {
                result.metadata_error = castor_metadata::check_metadata(service, &entity_id, time);
            }
            result
        });
        let Ok(result) = job.await else {
            return self.empty_context();
        };
        let warning = result
            .user
            .as_ref()
            .and_then(|subject| subject.warning.as_deref());
        let problem = result.metadata_error.as_deref().or(warning);
        self.context_with(context! { is_saml => true, problem, ..result_context(&result) })
    }

    async fn resolve_user(&self, request: &SignedInRequest, url: &str) -> Option<DryRunUser> {
        let name = Some(&self.user).filter(|name| !name.is_empty())?;
        let config = request.site.sso.config.load_full();
        let normalized = config.authn.parse_typed_name(name);
        let normalized = normalized.as_str();
        let lookup = request.site.sso.authn.look_up_user(normalized).await;
        let resource = format!("{name} for {url}: in the console");
        request
            .site
            .admin
            .audit_action(&request.actor(), AuditAction::AttributesShown, resource);
        let mut account = lookup.map(|(account, handler)| (User::from(account), handler));
        if let Some((user, _)) = &mut account {
            // The subject at an OIDC client is derived from it.
            user.login.account_id = request.site.sso.authn.account_id(&user.name).await;
        }
        Some(DryRunUser {
            name: name.clone(),
            account,
            address: self.client_address.parse().ok(),
            factors: config.factors.clone(),
        })
    }
}

fn result_context(result: &DryRunResult) -> Value {
    let service = match &result.definition {
        Ok(service) => service,
        Err(ServiceLookupError::NotRegistered) => return context! { why => "uncovered" },
        Err(why) => return context! { why => "undecided", says => why.to_string() },
    };
    let others = result
        .matching
        .iter()
        .filter(|other| other.id != service.id);
    let others: Vec<Value> = others
        .take(MAX_OTHER_MATCHES)
        .map(|other| service_summary(other))
        .collect();
    let closed = dry_run::inactive_reason(service);
    let user = result.user.as_ref().map(|user| {
        let (why, says) = user.denial.as_ref().map(denial_message).unwrap_or_default();
        let released = user.released.as_ref().filter(|_| why.is_empty());
        context! {
            name => user.name.as_str(),
            why,
            says,
            demand => user.mfa.as_ref().map(mfa_context),
            user => released.map(|released| released.user.as_str()),
            name_id => user.name_id.as_ref().filter(|_| released.is_some()).map(|name| {
                let format = name.short_format();
                context! { format, value => name.value.as_deref(), stored => name.stored.as_deref() }
            }),
            attributes => released.map(|released| {
                let attributes = released.attributes.iter();
                let attributes = attributes.map(|(name, values)| {
                    let reasons = decision_rows(released, |decision| decision.released && decision.attribute == *name);
                    context! { name => name.as_str(), values => values.join(", "), reasons }
                });
                attributes.collect::<Vec<_>>()
            }),
            has_sub => released.is_some_and(|released| released.attributes.iter().any(|(name, _)| name == "sub")),
            held_back => released.map(|released| decision_rows(released, |decision| !decision.released)),
        }
    });
    context! {
        found => service_summary(service),
        is_client => service.protocol.has_clients(),
        others,
        closed => closed.as_ref().map(|why| denial_message(why).0),
        takes_password => service.allows_login_method(None),
        releases => dry_run::describe_release(&service.release),
        person => user,
    }
}

/// Returns the selected release decisions. `rule` selects the message `decided_{rule}`.
fn decision_rows(
    released: &ReleasedAttributes,
    predicate: impl Fn(&&ReleaseDecision) -> bool,
) -> Vec<Value> {
    let to_row = |decision: &ReleaseDecision| {
        context! { name => decision.attribute.as_str(), rule => decision.rule.name(), detail => decision.detail.as_str() }
    };
    released
        .decisions
        .iter()
        .filter(predicate)
        .map(to_row)
        .collect()
}

/// Selects the messages `factor_{factor}` and `rule_{rule}`.
fn mfa_context(requirement: &MfaRequirement) -> Value {
    let factor = match requirement.factors.as_slice() {
        [] => "none",
        [factor] => factor.names().label,
        several if several.contains(&Factor::Duo) => "all",
        _ => "any",
    };
    let from = match requirement.reason {
        MfaReason::RequiredFrom(from) => Some(from.as_millis()),
        _ => None,
    };
    context! { factor, rule => requirement.reason.as_str(), from }
}

/// Returns the suffix of the message key `refused_…`, and the argument of the message.
fn denial_message(denial: &DryRunDenial) -> (&'static str, String) {
    match denial {
        DryRunDenial::InvalidDefinition => ("broken", String::new()),
        DryRunDenial::Disabled => ("disabled", String::new()),
        DryRunDenial::Closed => ("closed", String::new()),
        DryRunDenial::UnknownUser => ("unknown", String::new()),
        DryRunDenial::Handler(handler) => ("handler", handler.clone()),
        DryRunDenial::Password => ("password", String::new()),
        DryRunDenial::Provider(name) => ("handler", name.clone()),
        DryRunDenial::Rules(rules) => ("rules", rules.join("; ")),
    }
}

fn service_summary(service: &RegisteredService) -> Value {
    context! { id => service.id, name => service.name.as_str(), order => service.evaluation_order }
}

/// Returns the active definition that would take precedence over the draft.
pub(super) fn shadowing_definition(
    snapshot: &RegistrySnapshot,
    draft: &RegisteredService,
) -> Option<Value> {
    find_shadowing(snapshot, draft).map(|other| service_summary(&other))
}

/// Returns a copy of the definition with its secrets masked.
pub(super) fn without_secrets(document: &serde_json::Value) -> serde_json::Value {
    let mut document = document.clone();
    mask_secrets(&mut document);
    document
}
