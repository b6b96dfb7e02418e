//! Runs the visits that [`super::day`] plans, each at its scheduled time.

use std::sync::Arc;

use super::context::SwarmContext;
use super::day::{DayScenario, PlannedTicket, PlannedVisit, TicketUse, VisitKind};
use super::steps::{self, UserSession};

/// Visits beyond this limit wait, which appears as start delay.
const MAX_CONCURRENT_VISITS: usize = 20_000;

pub(super) async fn run_day(context: Arc<SwarmContext>, day: DayScenario) {
    let mut visits = tokio::task::JoinSet::new();
    for (index, visit) in (0..).zip(day.plan(context.seed)) {
        if !context.wait_until(visit.at).await {
            break;
        }
        while visits.try_join_next().is_some() {}
        if visits.len() >= MAX_CONCURRENT_VISITS {
            visits.join_next().await;
        }
        visits.spawn(run_visit(Arc::clone(&context), visit, index));
    }
    while visits.join_next().await.is_some() {}
}

async fn run_visit(context: Arc<SwarmContext>, visit: PlannedVisit, index: u32) {
    match visit.kind {
        VisitKind::WrongPassword => {
            steps::login(&context, index, visit.at, visit.account, true).await;
        }
        VisitKind::PasswordCheck => steps::check_password(&context, visit.at, visit.account).await,
        VisitKind::Session { tickets, logout_at } => {
            let session = steps::login(&context, index, visit.at, visit.account, false).await;
            let Some(mut session) = session else {
                return context.with_stats(|stats| stats.aborted_sessions += 1);
            };
            for ticket in tickets {
                if !context.wait_until(ticket.at).await {
                    return;
                }
                if !use_ticket(&context, &mut session, &ticket).await {
                    return context.with_stats(|stats| stats.aborted_sessions += 1);
                }
            }
            if let Some(at) = logout_at
                && context.wait_until(at).await
            {
                steps::logout(&context, &session, at).await;
            }
        }
    }
}

/// Requests a ticket and uses it as planned. Returns false if the session is gone.
async fn use_ticket(
    context: &SwarmContext,
    session: &mut UserSession,
    ticket: &PlannedTicket,
) -> bool {
    let service = ticket.service;
    if ticket.usage == TicketUse::Denied {
        steps::request_denied_ticket(context, session, ticket.at, &context.target.denied_service)
            .await;
        return true;
    }
    let leave_unused = ticket.usage == TicketUse::Unused;
    let Ok(used) = steps::visit(context, session, ticket.at, service, leave_unused).await else {
        return false;
    };
    if let Some(used) = used.filter(|_| ticket.usage == TicketUse::Replayed) {
        steps::replay(context, &used).await;
    }
    true
}
