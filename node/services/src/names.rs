//! Resolves the names in a definition against the configuration: sources of users, external IdPs,
//! Duo, and the attributes behind OIDC claims.
//!
//! A name that matches nothing is always reported. It disables the service only if ignoring it
//! would admit more users. Definitions are parsed without the configuration, and their names are
//! resolved again at every reload, because the settings may have changed.

use std::sync::Arc;

use castor_config::{Config, DuoConfig};
use castor_oidc::claims::ClaimMapping;

use crate::RegisteredService;
use crate::definition::{DefinitionReport, DefinitionStatus};
use crate::factors::Factor;
use crate::handlers::{AccountSources, HandlerList, is_always_excludable};
use crate::oidc::claim_mapping;

const REQUIRED_HANDLERS: &str = "authenticationPolicy.requiredAuthenticationHandlers";
const EXCLUDED_HANDLERS: &str = "authenticationPolicy.excludedAuthenticationHandlers";
const ALLOWED_PROVIDERS: &str = "accessStrategy.delegatedAuthenticationPolicy.allowedProviders";
const MFA_PROVIDERS: &str = "multifactorPolicy.multifactorAuthenticationProviders";

/// What definitions can refer to in one configuration.
#[derive(Debug)]
pub struct ConfiguredNames {
    sources: Arc<AccountSources>,
    idps: Vec<String>,
    /// The ids of Duo. Empty if it is not configured.
    duo_ids: Vec<String>,
    claims: ClaimMapping,
}

impl ConfiguredNames {
    /// Collects the names of a configuration.
    pub fn new(config: &Config) -> Self {
        let idps = config.authn.upstream.0.iter();
        let duo = &config.factors.duo;
        let duo_ids = [DuoConfig::ID, &duo.id]
            .into_iter()
            .filter(|_| duo.is_enabled());

        Self {
            sources: Arc::new(AccountSources::new(&config.authn)),
            idps: idps.map(|idp| idp.name.clone()).collect(),
            duo_ids: duo_ids.map(str::to_owned).collect(),
            claims: claim_mapping(&config.oidc),
        }
    }

    /// Binds a valid definition to the configuration, and reports the names that match nothing. An
    /// error rejects the definition.
    pub fn resolve(&self, service: &mut Arc<RegisteredService>, report: &mut DefinitionReport) {
        // A disabled service admits nobody anyway, and must stay valid for its tokens to be revoked.
        if service.status != DefinitionStatus::Valid || !service.access.is_enabled() {
            return;
        }

        let mut found = DefinitionReport::default();
        self.check_handlers(service, &mut found);
        self.check_idps(service, &mut found);
        self.check_duo(service, &mut found);

        // The doctor has checks of its own for IdPs, and for services that accept only Duo.
        let is_duo_only = service.factors.factors == [Factor::Duo];
        let mut mistakes = found.warnings.clone();
        mistakes.retain(|warning| match warning.key.as_str() {
            ALLOWED_PROVIDERS => false,
            MFA_PROVIDERS => !is_duo_only,
            _ => true,
        });

        // Most definitions have no names, and stay shared with the parse cache.
        if !mistakes.is_empty() {
            Arc::make_mut(service).name_warnings = mistakes;
        }
        if service.handlers.names().next().is_some() {
            Arc::make_mut(service).handlers.sources = Some(Arc::clone(&self.sources));
        }
        let has_mapped_claims = service.oidc.is_some() && !self.claims.attributes.is_empty();
        if has_mapped_claims && !service.access.conditions().is_empty() {
            Arc::make_mut(service).derive_rule_attributes(&self.claims);
        }
        if !found.errors.is_empty() {
            Arc::make_mut(service).status = DefinitionStatus::Rejected;
        }

        report.errors.append(&mut found.errors);
        report.warnings.append(&mut found.warnings);
    }

    fn check_handlers(&self, service: &RegisteredService, report: &mut DefinitionReport) {
        let describe_unmatched = |key: &str, name: &str, effect: &str| {
            format!(
                "`{key}` names {name}, which matches no source of users, {effect}; write one of {}, \
                 give a source this name, or remove it",
                self.sources.describe()
            )
        };

        for name in &service.handlers.required {
            if self
                .sources
                .resolve(name, HandlerList::Required)
                .next()
                .is_none()
            {
                let message = describe_unmatched(REQUIRED_HANDLERS, name, "so it admits nobody");
                report.warn(0, REQUIRED_HANDLERS, &message);
            }
        }

        for name in &service.handlers.excluded {
            let matched: Vec<&str> = self.sources.resolve(name, HandlerList::Excluded).collect();
            if matched.is_empty() {
                let effect = "so Castor cannot tell whom to keep out";
                let message = describe_unmatched(EXCLUDED_HANDLERS, name, effect);
                report.error(0, EXCLUDED_HANDLERS, &message);
            } else if matched.len() > 1 {
                let message = format!(
                    "`{EXCLUDED_HANDLERS}` names {name}, which excludes all of {}; in Apereo CAS it \
                     excludes only handlers without a name. Write the names of the sources",
                    matched.join(", ")
                );
                report.warn(0, EXCLUDED_HANDLERS, &message);
            }
        }
    }

    fn check_idps(&self, service: &RegisteredService, report: &mut DefinitionReport) {
        for name in service.access.allowed_providers() {
            if !self.idps.iter().any(|idp| idp.eq_ignore_ascii_case(name)) {
                let message = format!(
                    "`{ALLOWED_PROVIDERS}` names {name}, which is not in authn.upstream, so it admits \
                     nobody; correct the name, or remove it"
                );
                report.warn(0, ALLOWED_PROVIDERS, &message);
            }
        }
    }

    fn check_duo(&self, service: &RegisteredService, report: &mut DefinitionReport) {
        let policy = &service.factors;
        let ids = policy.duo.ids.iter();
        let unmatched: Vec<&String> = ids.filter(|id| !self.duo_ids.contains(id)).collect();

        let is_fatal = depends_on_duo(service) && unmatched.len() == policy.duo.ids.len();

        for id in unmatched {
            let message = format!(
                "`{MFA_PROVIDERS}` names {id}, which is not configured, so no user can present it; set \
                 up factors.duo with this id, or name another provider"
            );
            if is_fatal {
                report.error(0, MFA_PROVIDERS, &message);
            } else {
                report.warn(0, MFA_PROVIDERS, &message);
            }
        }
    }
}

/// Returns whether every user of the service needs Duo.
fn depends_on_duo(service: &RegisteredService) -> bool {
    let policy = &service.factors;
    policy.factors == [Factor::Duo]
        && policy.trigger.is_none()
        && policy.bypass.is_none()
        && !policy.bypass_all
}

/// Warns of the names that disable the service if they match nothing. This is for callers that have
/// no configuration to compare them with.
pub fn warn_of_unchecked_names(service: &RegisteredService, report: &mut DefinitionReport) {
    if service.status != DefinitionStatus::Valid || !service.access.is_enabled() {
        return;
    }

    let excluded = service.handlers.excluded.iter();
    let excluded = excluded
        .filter(|name| !is_always_excludable(name))
        .map(|name| (EXCLUDED_HANDLERS, name));
    let duo_ids = service.factors.duo.ids.iter();
    let duo_ids = duo_ids
        .filter(|_| depends_on_duo(service))
        .map(|id| (MFA_PROVIDERS, id));

    for (key, name) in excluded.chain(duo_ids) {
        let message = format!(
            "`{key}` names {name}, which cannot be checked without a configuration, and a node disables \
             the service if it matches nothing; pass the node's configuration with --config"
        );
        report.warn(0, key, &message);
    }
}

/// Returns the names in a definition that only a configuration can confirm.
pub fn list_references(service: &RegisteredService) -> Vec<&str> {
    let duo_ids = service.factors.duo.ids.iter().map(String::as_str);
    let idps = service.access.allowed_providers();
    service
        .handlers
        .names()
        .chain(idps)
        .chain(duo_ids)
        .collect()
}

#[cfg(test)]
mod tests;
