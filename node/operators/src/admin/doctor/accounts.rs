//! What `castor doctor` reports about accounts.

use std::collections::BTreeMap;
use std::time::Duration;

use castor_config::upstream::Account;
use castor_config::{Config, Operator};
use castor_services::Registry;
use castor_services::oidc::{Grant, Subject};
use castor_user::User;

use crate::admin::Admin;
use crate::admin::sessions::{Filter, Pick};

/// The search for name conflicts is limited in sessions, time and results.
const SESSIONS_MAX: usize = 100;
const SEARCH_TIME: Duration = Duration::from_secs(2);
const CONFLICTS_MAX: usize = 10;

/// Looks up the names of logged conflicts, of operators and of the most recent sessions in all sources.
pub(super) async fn find_name_conflicts(admin: &Admin) -> BTreeMap<String, Vec<String>> {
    let mut conflicts = BTreeMap::new();
    let Some(chain) = admin
        .chain
        .as_ref()
        .filter(|chain| chain.handlers().len() > 1)
    else {
        return conflicts;
    };
    let logged = chain.recent_conflicts().into_iter();
    let mut names: Vec<(String, _)> = logged
        .map(|(user, source)| (user.into(), Some(source)))
        .collect();
    let config = admin.config.load_full();
    let console = &config.console;
    for entry in [&console.admins, &console.viewers, &console.help_desk]
        .into_iter()
        .flatten()
    {
        if let Operator::Named(name) = entry {
            names.push((name.clone(), None));
        }
    }
    let recent = Filter {
        limit: Some(SESSIONS_MAX),
        ..Filter::default()
    };
    if let Ok(found) = admin.find_sessions(&recent, Pick::LastUsed).await {
        names.extend(found.sessions.into_iter().map(|one| {
            (
                one.tgt.principal.name.into(),
                chain.handler(&one.tgt.handler),
            )
        }));
    }
    let search = async {
        for (name, login_source) in names {
            let mut sources = chain.find_sources(&name, None).await;
            // Only the login shows that a source which cannot be searched has the name.
            sources.extend(
                chain
                    .handlers()
                    .iter()
                    .filter(|one| Some(one.name()) == login_source && !one.finds_names())
                    .map(|one| one.name()),
            );
            if sources.len() > 1 && conflicts.len() < CONFLICTS_MAX {
                conflicts.insert(name, sources.into_iter().map(str::to_owned).collect());
            }
        }
    };
    let _ = tokio::time::timeout(SEARCH_TIME, search).await;
    conflicts
}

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
    let (snapshot, nobody) = (services.snapshot(), User::default());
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
