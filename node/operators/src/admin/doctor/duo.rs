//! Collects diagnostics about Duo.

use crate::admin::Admin;
use castor_config::LiveConfig;
use castor_services::ServiceRegistry;
use castor_services::factors::Factor;

/// Returns the services that accept only Duo, by their definition or by the global rule, although
/// Duo is not configured under their id.
pub(super) fn services_missing_duo(config: &LiveConfig, services: &ServiceRegistry) -> Vec<String> {
    let (config, snapshot) = (config.load(), services.snapshot());
    let rule_needs_duo = !config.factors.demanded_of.is_empty()
        && Factor::accepted_by_global_rule(&config.factors) == [Factor::Duo];

    let blocked = snapshot.iter().filter(|service| {
        let accepted = &service.factors.factors;
        (*accepted == [Factor::Duo] || (accepted.is_empty() && rule_needs_duo))
            && !service.factors.duo.is_configured(&config.factors.duo)
    });
    blocked.map(|service| service.name.clone()).collect()
}

/// Runs the Duo health check and returns its error. Returns `None` if Duo is not configured.
pub(super) async fn duo_failure(admin: &Admin) -> Option<String> {
    let config = admin.config.load_full();
    let client = admin.factors.duo(&config, &admin.sso.outbound)?;
    let failure = client.health_check().await.err();
    failure.map(|error| error.to_string())
}
