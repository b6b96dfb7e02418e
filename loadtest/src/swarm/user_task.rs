//! Runs one simulated user against a server.
//!
//! [`super::population`] chooses the steps and their times, and [`super::steps`] sends and verifies
//! the requests.

use std::sync::Arc;

use super::context::SwarmContext;
use super::population::{UserAction, UserModel, UserStep};
use super::scenario::Population;
use super::stats::UsedTicket;
use super::steps::{self, UserSession};
use crate::rng::SplitMix64;

/// Runs user `index` until the simulation ends.
pub(super) async fn run_user(context: Arc<SwarmContext>, population: Arc<Population>, index: u32) {
    let mut user = UserModel::new(&population, context.seed, index);
    // A separate generator keeps replays from changing the user's behavior.
    let mut rng = SplitMix64::new(context.seed.rotate_left(32) ^ u64::from(index));
    let mut session: Option<UserSession> = None;
    loop {
        let step = user.next_step(&population);
        if step.at >= context.ends_at || !context.wait_until(step.at).await {
            return;
        }
        if !run_step(&context, index, &step, &mut session, &mut rng).await {
            session = None;
            user.abort_session(&population);
            context.with_stats(|stats| stats.aborted_sessions += 1);
        }
    }
}

/// Returns false if the session cannot continue.
async fn run_step(
    context: &SwarmContext,
    index: u32,
    step: &UserStep,
    session: &mut Option<UserSession>,
    rng: &mut SplitMix64,
) -> bool {
    match step.action {
        UserAction::Login {
            account,
            wrong_password,
        } => {
            *session = steps::login(context, index, step.at, account, wrong_password).await;
            session.is_some() || wrong_password
        }
        UserAction::Ticket { service } => match session {
            Some(session) => visit(context, session, step.at, service, rng).await,
            None => true,
        },
        UserAction::EndSession { log_out } => {
            if let (Some(session), true) = (&session, log_out) {
                steps::logout(context, session, step.at).await;
            }
            *session = None;
            true
        }
    }
}

/// Requests and validates a ticket. Returns false if the session is gone.
async fn visit(
    context: &SwarmContext,
    session: &mut UserSession,
    at: f64,
    service: usize,
    rng: &mut SplitMix64,
) -> bool {
    let Ok(used) = steps::visit(context, session, at, service, false).await else {
        return false;
    };
    if let Some(used) = used {
        maybe_replay(context, used, rng).await;
    }
    true
}

/// Replays a random share of used tickets, half immediately and half much later.
async fn maybe_replay(context: &SwarmContext, ticket: UsedTicket, rng: &mut SplitMix64) {
    if rng.next_f64() >= context.replay_share {
        return;
    }
    let immediately = rng.next_u64() & 1 == 0;
    let ticket = if immediately {
        Some(ticket)
    } else {
        context.with_stats(|stats| stats.retain_ticket(ticket))
    };
    if let Some(ticket) = ticket {
        steps::replay(context, &ticket).await;
    }
}
