//! Finds and clears the counters of failed logins, for the admin API, the actuator and the console.

use serde::Deserialize;

use super::accounts::AccountLookup;
use super::user_access::{UserAccess, UserAccessError, UserAction};
use super::{Admin, AdminError};
use castor_api::selector::Selector;
use castor_audit::AuditAction;
use castor_authn::throttle::{PartialClearError, ThrottleCounter, ThrottleFilter};

/// A search for counters; a counter must match every given field.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ThrottleQuery {
    /// The handle of the counter.
    pub(crate) handle: Option<String>,
    pub(crate) user: Option<String>,
    /// The client address of the failed logins.
    pub(crate) address: Option<String>,
    /// Includes counters that block no login yet.
    #[serde(default)]
    pub(crate) all: bool,
    /// The maximum number of results.
    pub(crate) limit: Option<usize>,
}

/// Selects the counters to clear; a counter must match every given field.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ThrottleSelection {
    pub(crate) handle: Option<Selector>,
    pub(crate) user: Option<Selector>,
    pub(crate) address: Option<Selector>,
    /// Selects all counters.
    #[serde(default)]
    pub(crate) all: bool,
}

/// The result of a search.
pub(crate) struct ThrottleMatches {
    /// The first counters that the operator may see, with the latest failure first.
    pub(crate) counters: Vec<ThrottleCounter>,
    /// The number of matches, except those that were found to be hidden.
    pub(crate) total: usize,
}

impl ThrottleSelection {
    /// Returns whether a handle, user or address is given.
    pub(crate) fn has_selector(&self) -> bool {
        self.handle.is_some() || self.user.is_some() || self.address.is_some()
    }

    fn into_query(self) -> ThrottleQuery {
        ThrottleQuery {
            handle: self.handle.map(Into::into),
            user: self.user.map(Into::into),
            address: self.address.map(Into::into),
            all: self.all,
            limit: None,
        }
    }
}

impl ThrottleQuery {
    fn to_filter(&self, only_blocked: bool) -> ThrottleFilter {
        ThrottleFilter {
            handle: self.handle.clone(),
            user: self.user.clone(),
            address: self.address.clone(),
            only_blocked,
            clients: Vec::new(),
        }
    }

    /// Describes the selection for the audit record.
    fn describe(&self) -> String {
        let fields = [
            ("handle", &self.handle),
            ("user", &self.user),
            ("address", &self.address),
        ];
        let criteria: Vec<String> = fields
            .into_iter()
            .filter_map(|(name, text)| Some(format!("{name}={}", text.as_ref()?)))
            .collect();
        match criteria.as_slice() {
            [] if self.all => "all".to_owned(),
            [] => "refused".to_owned(),
            criteria => criteria.join(" "),
        }
    }
}

async fn describe_throttle_query(accounts: &AccountLookup, query: &ThrottleQuery) -> String {
    let redacted = ThrottleQuery {
        user: accounts.optional_audit_name(query.user.as_ref()).await,
        ..query.clone()
    };
    redacted.describe()
}

/// Audits a search, and returns up to `limit` counters. Without `all`, it finds only those that
/// currently block logins.
pub(crate) async fn find_throttles(
    access: &mut UserAccess<'_>,
    query: &ThrottleQuery,
    limit: usize,
) -> Result<ThrottleMatches, AdminError> {
    let admin = access.admin;
    let criteria = describe_throttle_query(&admin.accounts, query).await;
    admin.audit_action(access.actor(), AuditAction::ThrottlesListed, criteria);
    if let Some(user) = &query.user {
        access.check(UserAction::View, user).await?;
    }

    let mut found = scan_throttles(admin, query.to_filter(!query.all))
        .await?
        .into_iter();
    let mut counters = Vec::new();
    while counters.len() < limit
        && let Some(counter) = found.next()
    {
        if access
            .check_counter(UserAction::View, &counter)
            .await
            .is_ok()
        {
            counters.push(counter);
        }
    }
    Ok(ThrottleMatches {
        total: counters.len() + found.len(),
        counters,
    })
}

/// Returns the number of counters that currently block logins.
pub(crate) async fn count_blocked(admin: &Admin) -> Result<usize, AdminError> {
    let filter = ThrottleQuery::default().to_filter(true);
    Ok(scan_throttles(admin, filter).await?.len())
}

/// Clears the selected counters that the operator may clear, and returns their number.
///
/// # Errors
/// Fails with [`AdminError::Forbidden`] if a handle or a user name selects a counter that the
/// operator may not clear. A wider selection skips such counters.
pub(crate) async fn clear_throttles(
    access: &mut UserAccess<'_>,
    selection: ThrottleSelection,
) -> Result<usize, AdminError> {
    let admin = access.admin;
    let query = selection.into_query();
    // The response must not reveal whether a hidden user has failed attempts.
    if let Some(user) = &query.user {
        access.check(UserAction::View, user).await?;
    }

    let mut counters = Vec::new();
    for counter in scan_throttles(admin, query.to_filter(false)).await? {
        match access
            .check_counter(UserAction::ClearThrottle, &counter)
            .await
        {
            Ok(()) => counters.push(counter),
            Err(error) if query.user.is_some() => return Err(error.into()),
            // The other errors would name the user.
            Err(_) if query.handle.is_some() => return Err(UserAccessError::Unidentified.into()),
            Err(_) => {}
        }
    }

    let actor = access.actor();
    let criteria = describe_throttle_query(&admin.accounts, &query).await;
    let total = counters.len();
    match admin.throttle.clear(&counters).await {
        Ok(()) => {
            let resource = format!("{criteria}: {total} cleared");
            admin.audit_action(actor, AuditAction::ThrottlesCleared, resource);
            Ok(total)
        }
        Err(PartialClearError { cleared, error }) => {
            let resource = format!("{criteria}: {cleared} of {total} cleared: {error}");
            admin.audit_action(actor, AuditAction::ThrottlesCleared, resource);
            Err(AdminError::Replication(error))
        }
    }
}

/// Searches the counters on a blocking thread.
async fn scan_throttles(
    admin: &Admin,
    mut filter: ThrottleFilter,
) -> Result<Vec<ThrottleCounter>, AdminError> {
    let services = admin.services.snapshot();
    let clients = services.iter().filter_map(|service| service.oidc.as_ref());
    filter.clients = clients.map(|client| client.client_id.clone()).collect();
    let throttle = admin.throttle.clone();
    admin
        .scanner
        .run_scan(move |_| throttle.list_counters(&filter))
        .await
}
