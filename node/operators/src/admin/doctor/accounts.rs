//! The limits of a setup that an operator should know, and that are no faults.

use castor_config::Config;
use castor_config::upstream::Account;
use castor_proto::ticket::Principal;
use castor_services::Registry;
use castor_services::oidc::{Grant, Subject};

/// The directories and the REST service that find a user only with the password.
pub(super) fn unchecked_directories(config: &Config) -> Vec<String> {
    let unchecked = config
        .authn
        .ldap
        .0
        .iter()
        .filter(|one| one.bind_as.is_some() && one.bind_dn.is_none());
    let rest = config
        .authn
        .rest
        .url
        .as_ref()
        .map(|_| castor_config::REST_HANDLER.to_owned());
    unchecked.map(|one| one.name.clone()).chain(rest).collect()
}

/// The IdPs whose users have no account.
pub(super) fn unchecked_providers(config: &Config) -> Vec<String> {
    let unchecked = config
        .authn
        .upstream
        .0
        .iter()
        .filter(|one| one.account == Account::None);
    unchecked.map(|one| one.name.clone()).collect()
}

/// The OIDC clients whose `sub` is the user name.
pub(super) fn clients_with_names(services: &Registry) -> Vec<String> {
    let (snapshot, nobody) = (services.snapshot(), Principal::default());
    let by_name = snapshot
        .iter()
        .filter(|service| !service.username.lacks_source(&nobody));
    let clients = by_name.filter_map(|service| service.oidc.as_ref());
    let of_users =
        clients.filter(|terms| terms.has_openid && terms.grants != [Grant::ClientCredentials]);
    of_users
        .filter(|terms| matches!(terms.subject, Subject::Public))
        .map(|terms| terms.client_id.clone())
        .collect()
}

/// A variable that names a proxy, if logins need outbound calls and `outbound.proxy` is not set.
pub(super) fn ignored_proxy_variable(config: &Config) -> Option<String> {
    let calls_out = !config.authn.upstream.0.is_empty() || config.factors.duo.is_set_up();
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let found = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"]
        .into_iter()
        .find(is_set);
    found
        .filter(|_| calls_out && config.outbound.proxy.is_none())
        .map(str::to_owned)
}
