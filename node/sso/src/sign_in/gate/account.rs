//! What a session keeps of an account, and whether the account is still valid later.

use std::time::Duration;

use tokio::time::timeout;

use super::Denial;
use crate::sign_in::Sso;
use crate::sign_in::hand_back::ExternalDependency;
use crate::sign_in::request::RequestContext;
use castor_authn::{AccountState, ActiveAccount};
use castor_cluster::tickets::Session;
use castor_services::rules;
use castor_user::attributes;
use castor_user::{AccountId, UnknownAttribute, UnknownCause, User};

/// How long a check waits for a source if it can do without.
pub(super) const OPTIONAL_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The user of an account: its attributes, its stable id, and which attributes are unknown.
pub fn to_principal(account: ActiveAccount) -> User {
    let mut user = User::from(account.principal);
    let mut unknown = Vec::new();
    for source in &account.incomplete_sources {
        let cause = if source.is_truncated {
            UnknownCause::Truncated
        } else {
            UnknownCause::SourceDown
        };
        let wildcard = if source.changes_values {
            UnknownAttribute::ALL
        } else {
            UnknownAttribute::ABSENT
        };
        let could_set = |name: &&str| {
            source.changes_values
                || source.is_truncated
                || attributes::get(&user.attributes, name).is_none()
        };
        let listed = source
            .attributes
            .iter()
            .map(String::as_str)
            .filter(could_set);
        unknown.extend(
            listed
                .chain(source.attributes.is_empty().then_some(wildcard))
                .map(|name| UnknownAttribute::new(name, cause)),
        );
    }
    user.login.account_id = account.details.account_id;
    for attribute in unknown {
        user.attributes.add_unknown(attribute);
    }
    user
}

/// Removes the attributes that do not fit into a session, after all rules have seen them.
pub fn fit_into_session(sso: &Sso, user: &mut User) {
    let (config, services) = (sso.config.load(), sso.services.snapshot());
    let service_conditions = services.iter().flat_map(|service| service.conditions());
    rules::fit_into_session(
        user,
        rules::configured_conditions(&config).chain(service_conditions),
    );
}

/// The account of a user who has logged in before; `None` if its source can never be asked, so that the login stands.
pub(super) async fn check_account(
    context: &RequestContext<'_>,
    user: &User,
    handler: &str,
) -> Result<Option<ActiveAccount>, Denial> {
    if context.has_failed(ExternalDependency::Account) {
        return Err(Denial::SourceDown);
    }
    match context.sso.authn.account_state(&user.name, handler).await {
        AccountState::Active(account) => match account.details.account_id.id() {
            Some(id) if user.login.account_id.conflicts_with(id) => Err(Denial::OtherOwner),
            _ => Ok(Some(*account)),
        },
        AccountState::Inactive(rejection) => Err(Denial::AccountEnded(rejection)),
        AccountState::Unavailable => {
            context.record_failure(ExternalDependency::Account).await;
            Err(Denial::SourceDown)
        }
        AccountState::LookupUnsupported => Ok(None),
    }
}

/// Gives the user of a session the attributes of today. Returns whether an optional source did not answer.
///
/// A browser's session falls back to its own attributes during an outage, because the browser gets those too.
pub(super) async fn reload_attributes(
    context: &RequestContext<'_>,
    session: &mut Session,
) -> Result<bool, Denial> {
    let loaded = match session.offline {
        Some(_) => load_account(context, session).await?,
        None => match timeout(OPTIONAL_CHECK_TIMEOUT, load_account(context, session)).await {
            Ok(Err(Denial::SourceDown)) | Err(_) => None,
            Ok(loaded) => loaded?.filter(|account| !has_unavailable_source(account)),
        },
    };
    let Some(account) = loaded else {
        return Ok(false);
    };
    let is_incomplete = has_unavailable_source(&account);
    session.tgt.principal.refresh(to_principal(account));
    fit_into_session(context.sso, &mut session.tgt.principal);
    Ok(is_incomplete)
}

async fn load_account(
    context: &RequestContext<'_>,
    session: &Session,
) -> Result<Option<ActiveAccount>, Denial> {
    let user = &session.tgt.principal;
    let Some(account) = check_account(context, user, &session.tgt.handler).await? else {
        return Ok(None);
    };
    // Without the id, these may be the attributes of the next owner of the name.
    if account.details.account_id == AccountId::Unknown && user.login.account_id.id().is_some() {
        return Err(Denial::SourceDown);
    }
    let account = context.sso.authn.add_attributes(account).await;
    if account.is_none() {
        context.record_failure(ExternalDependency::Account).await;
    }
    account.map(Some).ok_or(Denial::SourceDown)
}

/// Whether two records of a user agree, apart from what the login has added.
pub(super) fn has_same_attributes(a: &User, b: &User) -> bool {
    let is_subset = |user: &User, superset: &User| {
        let mut entries = user.attributes.iter();
        entries.all(|(name, values)| attributes::get(&superset.attributes, name) == Some(values))
    };
    is_subset(a, b) && is_subset(b, a)
}

fn has_unavailable_source(account: &ActiveAccount) -> bool {
    account
        .incomplete_sources
        .iter()
        .any(|source| !source.is_truncated)
}

impl RequestContext<'_> {
    /// The stable id of a user. The name is looked up only if the login did not record one.
    pub async fn identify(&self, user: &User) -> AccountId {
        match user.login.account_id.id() {
            Some(id) => AccountId::Known(id.to_owned()),
            None => self.sso.authn.account_id(&user.name).await,
        }
    }
}
