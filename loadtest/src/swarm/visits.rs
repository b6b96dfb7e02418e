//! Runs a day against a server: every visit begins at its time, however many there are already.
//!
//! Promises: at most [`AT_ONCE_MAX`] visits at the same time; further ones wait, which shows as delay.
//! Does not: choose the visits ([`super::day`]).

use std::sync::Arc;

use super::day::{Day, Fate, Kind, PlannedVisit, Ticket};
use super::steps::{self, Life};
use super::world::World;

/// Most visits at the same time.
const AT_ONCE_MAX: usize = 20_000;

/// All visits of the day.
pub(super) async fn all(world: Arc<World>, day: Day) {
    let mut visits = tokio::task::JoinSet::new();
    for (index, visit) in (0..).zip(day.plan(world.seed)) {
        if !world.wait(visit.at).await {
            break;
        }
        while visits.try_join_next().is_some() {}
        if visits.len() >= AT_ONCE_MAX {
            visits.join_next().await;
        }
        visits.spawn(one(Arc::clone(&world), visit, index));
    }
    while visits.join_next().await.is_some() {}
}

async fn one(world: Arc<World>, visit: PlannedVisit, index: u32) {
    match visit.kind {
        Kind::Wrong => {
            steps::sign_in(&world, index, visit.at, visit.account, true).await;
        }
        Kind::Check => steps::check(&world, visit.at, visit.account).await,
        Kind::Session { tickets, signs_out } => {
            let life = steps::sign_in(&world, index, visit.at, visit.account, false).await;
            let Some(mut life) = life else {
                return world.note(|seen| seen.cut_short += 1);
            };
            for ticket in tickets {
                if !world.wait(ticket.at).await {
                    return;
                }
                if !turn(&world, &mut life, &ticket).await {
                    return world.note(|seen| seen.cut_short += 1);
                }
            }
            if let Some(at) = signs_out
                && world.wait(at).await
            {
                steps::sign_out(&world, &life, at).await;
            }
        }
    }
}

/// Requests a ticket and does with it what the plan says; returns false when the session is gone.
async fn turn(world: &World, life: &mut Life, ticket: &Ticket) -> bool {
    let service = ticket.service;
    if ticket.fate == Fate::Refused {
        steps::ask_in_vain(world, life, ticket.at, &world.target.refused).await;
        return true;
    }
    let left = ticket.fate == Fate::Left;
    let Ok(used) = steps::visit(world, life, ticket.at, service, left).await else {
        return false;
    };
    if let Some(used) = used.filter(|_| ticket.fate == Fate::Again) {
        steps::replay(world, &used).await;
    }
    true
}
