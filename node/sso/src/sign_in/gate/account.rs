//! What a session keeps of an account, and whether the account is still valid later.

use std::time::Duration;

use tokio::time::timeout;

use super::Denial;
use crate::sign_in::Sso;
use crate::sign_in::hand_back::Dependency;
use crate::sign_in::request::RequestContext;
use castor_authn::{AccountState, Admitted};
use castor_cluster::tickets::Session;
use castor_services::rules;
use castor_user::attributes;
use castor_user::{AccountId, UnknownAttribute, UnknownCause, User};

/// How long a check waits for a source if it can do without.
pub(super) const OPTIONAL_CHECK: Duration = Duration::from_secs(1);

/// The user of an account: its attributes, its stable id, and which attributes are unknown.
pub fn to_principal(account: Admitted) -> User {
    let mut user = User::from(account.principal);
    let mut unknown = Vec::new();
    for source in &account.without {
        let cause = if source.is_truncated {
            UnknownCause::Truncated
        } else {
            UnknownCause::SourceDown
        };
        let any = if source.changes_values {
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
                .chain(source.attributes.is_empty().then_some(any))
                .map(|name| UnknownAttribute::new(name, cause)),
        );
    }
    user.login.account_id = account.details.identity;
    for attribute in unknown {
        user.attributes.add_unknown(attribute);
    }
    user
}

/// Removes the attributes that do not fit into a session, after all rules have seen them.
pub fn fit_into_session(sso: &Sso, user: &mut User) {
    let (config, services) = (sso.config.load(), sso.services.snapshot());
    let of_services = services.iter().flat_map(|service| service.conditions());
    rules::fit_into_session(user, rules::conditions_of(&config).chain(of_services));
}

/// The account of a user who has logged in before; `None` if its source can never be asked, so that the login stands.
pub(super) async fn check_account(
    context: &RequestContext<'_>,
    user: &User,
    handler: &str,
) -> Result<Option<Admitted>, Denial> {
    if context.has_failed(Dependency::Account) {
        return Err(Denial::SourceDown);
    }
    match context.sso.authn.check_account(&user.name, handler).await {
        AccountState::Active(account) => match account.details.identity.id() {
            Some(id) if user.login.account_id.conflicts_with(id) => Err(Denial::OtherOwner),
            _ => Ok(Some(*account)),
        },
        AccountState::Ended(rejection) => Err(Denial::AccountEnded(rejection)),
        AccountState::Unavailable => {
            context.record_failure(Dependency::Account).await;
            Err(Denial::SourceDown)
        }
        AccountState::CannotBeAsked => Ok(None),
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
        None => match timeout(OPTIONAL_CHECK, load_account(context, session)).await {
            Ok(Err(Denial::SourceDown)) | Err(_) => None,
            Ok(loaded) => loaded?.filter(|account| !has_silent_source(account)),
        },
    };
    let Some(account) = loaded else {
        return Ok(false);
    };
    let is_incomplete = has_silent_source(&account);
    session.tgt.principal.refresh(to_principal(account));
    fit_into_session(context.sso, &mut session.tgt.principal);
    Ok(is_incomplete)
}

async fn load_account(
    context: &RequestContext<'_>,
    session: &Session,
) -> Result<Option<Admitted>, Denial> {
    let user = &session.tgt.principal;
    let Some(account) = check_account(context, user, &session.tgt.handler).await? else {
        return Ok(None);
    };
    // Without the id, these may be the attributes of the next owner of the name.
    if account.details.identity == AccountId::Unknown && user.login.account_id.id().is_some() {
        return Err(Denial::SourceDown);
    }
    let account = context.sso.authn.add_attributes(account).await;
    if account.is_none() {
        context.record_failure(Dependency::Account).await;
    }
    account.map(Some).ok_or(Denial::SourceDown)
}

/// Whether two records of a user agree, apart from what the login has added.
pub(super) fn has_same_attributes(one: &User, other: &User) -> bool {
    let is_in = |user: &User, all: &User| {
        let mut own = user.attributes.iter();
        own.all(|(name, values)| attributes::get(&all.attributes, name) == Some(values))
    };
    is_in(one, other) && is_in(other, one)
}

fn has_silent_source(account: &Admitted) -> bool {
    account.without.iter().any(|source| !source.is_truncated)
}

impl RequestContext<'_> {
    /// The stable id of a user. The name is looked up only if the login did not record one.
    pub async fn identify(&self, user: &User) -> AccountId {
        match user.login.account_id.id() {
            Some(id) => AccountId::Known(id.to_owned()),
            None => self.sso.authn.identify(&user.name).await,
        }
    }
}
