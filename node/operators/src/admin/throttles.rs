//! Finds and clears the counters of failed logins, for the admin API, the actuator and the console.

use serde::Deserialize;

use super::access::Actor;
use super::accounts::AccountLookup;
use super::{Admin, AdminError};
use castor_audit::{Audit, AuditAction};
use castor_authn::throttle::{PartialClearError, ThrottleCounter, ThrottleFilter};

/// Selects counters; a counter must match every given field.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ThrottleQuery {
    /// The handle of the counter.
    pub(crate) handle: Option<String>,
    pub(crate) user: Option<String>,
    /// The client address of the failed logins.
    pub(crate) address: Option<String>,
    /// In a search, includes counters that block no login yet. When clearing, selects all counters.
    #[serde(default)]
    pub(crate) all: bool,
    /// The maximum number of results.
    pub(crate) limit: Option<usize>,
}

impl ThrottleQuery {
    /// Returns whether a handle, user or address is given.
    pub(crate) fn has_selector(&self) -> bool {
        self.handle.is_some() || self.user.is_some() || self.address.is_some()
    }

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

pub(crate) async fn audit_throttle_search(
    accounts: &AccountLookup,
    audit: &Audit,
    actor: &Actor,
    query: &ThrottleQuery,
) {
    let criteria = describe_throttle_query(accounts, query).await;
    actor.audit(audit, AuditAction::ThrottlesListed, criteria);
}

async fn describe_throttle_query(accounts: &AccountLookup, query: &ThrottleQuery) -> String {
    let redacted = ThrottleQuery {
        user: accounts.optional_audit_name(query.user.as_ref()).await,
        ..query.clone()
    };
    redacted.describe()
}

/// Returns the matching counters. Without `all`, only those that currently block logins.
pub(crate) async fn find_throttles(
    admin: &Admin,
    query: &ThrottleQuery,
) -> Result<Vec<ThrottleCounter>, AdminError> {
    scan_throttles(admin, query.to_filter(!query.all)).await
}

/// Clears every counter that matches, and returns their number.
pub(crate) async fn clear_throttles(
    admin: &Admin,
    actor: &Actor,
    query: &ThrottleQuery,
) -> Result<usize, AdminError> {
    let counters = scan_throttles(admin, query.to_filter(false)).await?;
    let (criteria, total) = (
        describe_throttle_query(&admin.accounts, query).await,
        counters.len(),
    );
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
