//! The requests of simulated users. Each function sends one kind, verifies the response and updates
//! the statistics.
//!
//! Latency is measured from the scheduled time, so it includes delays caused by earlier responses.
//! A validation is measured from the arrival of its ticket.

use std::collections::BTreeMap;

use super::context::SwarmContext;
use super::model::LOGIN_REQUESTS;
use super::stats::{SwarmStats, UsedTicket};
use crate::cas;
use crate::cas::TicketResponse;
use crate::cas::validation::{Attributes, ValidationResponse};
use crate::clock;
use crate::verify::{self, FailureKind};
use crate::virtual_user::VirtualUser;

/// A logged-in browser.
pub(super) struct UserSession {
    browser: VirtualUser,
    account: usize,
    /// The attributes released to each service. They must not change within a session.
    released: BTreeMap<usize, Attributes>,
}

/// The server no longer recognizes the session.
pub(super) struct SessionLost;

/// Returns the session if the login succeeded.
pub(super) async fn login(
    context: &SwarmContext,
    index: u32,
    at: f64,
    account: usize,
    wrong_password: bool,
) -> Option<UserSession> {
    let due = context.begin_step(at);
    let account_index = account % context.target.accounts.len().max(1);
    let account = context.target.accounts.get(account_index)?;
    let mut browser = context.target.new_browser(index);
    let proxy_url = &context.target.harness.cluster.proxy_url;
    let response = browser
        .login(proxy_url, &account.user, &account.password(wrong_password))
        .await;
    let latency = clock::since(due);
    let is_correct = context.record_response(|stats| {
        stats.login.record(latency);
        let is_correct = if wrong_password {
            verify::wrong_password(&mut stats.tally, response)
        } else {
            verify::login(&mut stats.tally, response)
        };
        context.count_events(stats, LOGIN_REQUESTS, |counts| {
            counts.logins = u64::from(is_correct && !wrong_password);
            counts.failed_logins = u64::from(is_correct && wrong_password);
        });
        is_correct
    });
    (is_correct && !wrong_password).then(|| UserSession {
        browser,
        account: account_index,
        released: BTreeMap::new(),
    })
}

/// Requests a ticket and validates it unless `leave_unused` is set. Returns the ticket if the
/// validation was correct.
pub(super) async fn visit(
    context: &SwarmContext,
    session: &mut UserSession,
    at: f64,
    service: usize,
    leave_unused: bool,
) -> Result<Option<UsedTicket>, SessionLost> {
    let ticket = request_ticket(context, session, at, service).await?;
    let Some(ticket) = ticket.filter(|_| !leave_unused) else {
        return Ok(None);
    };
    let is_correct = validate(context, session, &ticket, service).await;
    Ok(is_correct.then_some(UsedTicket { ticket, service }))
}

/// Requests a ticket; `None` after an error.
async fn request_ticket(
    context: &SwarmContext,
    session: &mut UserSession,
    at: f64,
    service: usize,
) -> Result<Option<String>, SessionLost> {
    let due = context.begin_step(at);
    let proxy_url = &context.target.harness.cluster.proxy_url;
    let Some(client) = context.services.get(service) else {
        return Ok(None);
    };
    let response = session
        .browser
        .request_ticket(proxy_url, &client.service)
        .await;
    let lost = matches!(response, TicketResponse::LoginForm);
    let latency = clock::since(due);
    let mut ticket = None;
    context.record_response(|stats| {
        stats.ticket.record(latency);
        stats.current_slice.ticket.record(latency);
        ticket = verify::unique_ticket(&mut stats.tally, response, &stats.issued);
        context.count_events(stats, 1, |counts| {
            counts.tickets = u64::from(ticket.is_some())
        });
        ticket.is_some()
    });
    if lost { Err(SessionLost) } else { Ok(ticket) }
}

/// Requests a ticket for a service that must deny access.
pub(super) async fn request_denied_ticket(
    context: &SwarmContext,
    session: &mut UserSession,
    at: f64,
    service: &str,
) {
    let due = context.begin_step(at);
    let proxy_url = &context.target.harness.cluster.proxy_url;
    let response = session.browser.request_ticket(proxy_url, service).await;
    let latency = clock::since(due);
    context.record_response(|stats| {
        stats.ticket.record(latency);
        stats.current_slice.ticket.record(latency);
        let refused = response.is_denial();
        if refused {
            stats.tally.record_correct();
        } else if let TicketResponse::Ticket(_) = response {
            stats.tally.record_failure(FailureKind::Malformed, || {
                format!(
                    "{service} must be registered and deny all accounts, but a ticket was issued"
                )
            });
        } else {
            verify::ticket(&mut stats.tally, response);
        }
        context.count_events(stats, 1, |counts| {
            counts.denied_tickets = u64::from(refused)
        });
        refused
    });
}

/// Returns whether the user and attributes were correct.
async fn validate(
    context: &SwarmContext,
    session: &mut UserSession,
    ticket: &str,
    service: usize,
) -> bool {
    let started = clock::monotonic();
    let Some(client) = context.services.get(service) else {
        return false;
    };
    let proxy_url = &context.target.harness.cluster.proxy_url;
    let response = client.validate(proxy_url, ticket).await;
    let latency = clock::since(started);
    context.record_response(|stats| {
        stats.validate.record(latency);
        stats.current_slice.validate.record(latency);
        if let Some(quarter) = stats.quarters.histogram_at(context.now() / context.ends_at) {
            quarter.record(latency);
        }
        let is_correct = verify_validation(context, session, stats, &response, ticket, service);
        context.count_events(stats, 1, |counts| {
            counts.validations = u64::from(is_correct)
        });
        is_correct
    })
}

fn verify_validation(
    context: &SwarmContext,
    session: &mut UserSession,
    stats: &mut SwarmStats,
    response: &ValidationResponse,
    ticket: &str,
    service: usize,
) -> bool {
    let Some(account) = context.target.accounts.get(session.account) else {
        return false;
    };
    if !verify::validation(&mut stats.tally, response, ticket, account.principal()) {
        return false;
    }
    let ValidationResponse::Success { attributes, .. } = response else {
        return false;
    };
    let mut attributes = attributes.clone();
    attributes.sort();
    let mismatch = match account.find_mismatched_attribute(&attributes) {
        Some(name) => Some(format!("{name} differs from the accounts file")),
        None => match session.released.get(&service) {
            Some(previous) if *previous != attributes => {
                Some("the attributes changed during the session".to_owned())
            }
            _ => None,
        },
    };
    session.released.entry(service).or_insert(attributes);
    match mismatch {
        Some(mismatch) => {
            stats.tally.reclassify(FailureKind::WrongAttributes, || {
                format!("{}: {mismatch}", cas::mask(ticket))
            });
            false
        }
        None => true,
    }
}

/// Replays a used ticket at the next node.
pub(super) async fn replay(context: &SwarmContext, used: &UsedTicket) {
    let (Some(client), Some(base_url)) =
        (context.services.get(used.service), context.next_node_url())
    else {
        return;
    };
    let response = client.validate(base_url, &used.ticket).await;
    context.with_stats(|stats| {
        let failures_before = stats.tally.failure_count();
        verify::replay(&mut stats.tally, &response, &used.ticket);
        stats.replayed += 1;
        let refused = stats.tally.failure_count() == failures_before;
        context.count_events(stats, 0, |counts| counts.replays = u64::from(refused));
    });
}

pub(super) async fn logout(context: &SwarmContext, session: &UserSession, at: f64) {
    let due = context.begin_step(at);
    let response = session
        .browser
        .logout(&context.target.harness.cluster.proxy_url)
        .await;
    let latency = clock::since(due);
    context.record_response(|stats| {
        stats.logout.record(latency);
        let is_correct = verify::logout(&mut stats.tally, response);
        context.count_events(stats, 1, |counts| counts.logouts = u64::from(is_correct));
        is_correct
    });
}

/// Checks a password with `POST /v1/users`, which creates no session.
pub(super) async fn check_password(context: &SwarmContext, at: f64, account: usize) {
    let due = context.begin_step(at);
    let account_index = account % context.target.accounts.len().max(1);
    let (Some(account), Some(base_url), Some(client)) = (
        context.target.accounts.get(account_index),
        context.next_node_url(),
        context.services.first(),
    ) else {
        return;
    };
    let response = client
        .check_password(base_url, &account.user, &account.password(false))
        .await;
    let latency = clock::since(due);
    context.record_response(|stats| {
        stats.login.record(latency);
        let is_correct = verify::login(&mut stats.tally, response);
        context.count_events(stats, 1, |counts| {
            counts.password_checks = u64::from(is_correct)
        });
        is_correct
    });
}
