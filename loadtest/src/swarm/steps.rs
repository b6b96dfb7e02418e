//! The steps of users at a server, one function each: sends a request, waits for the answer, judges
//! it, counts it.
//!
//! Promises: every answer is judged. Latencies count from the moment a step was due, so that a delay caused
//! by the previous answer is not hidden; a validation is due when its ticket is there, and counts from then.
//! Does not: decide about the steps.

use std::collections::BTreeMap;

use super::model::SIGN_IN_REQUESTS;
use super::seen::{Old, Seen};
use super::world::World;
use crate::cas;
use crate::cas::TicketAnswer;
use crate::cas::validation::{Attributes, Validation};
use crate::clock;
use crate::judge::{self, Mistake};
use crate::person::Person;

/// One life: a browser with its cookies.
pub(super) struct Life {
    person: Person,
    account: usize,
    /// The attributes released to each application; they must not change within a session.
    released: BTreeMap<usize, Attributes>,
}

/// Whether the session is gone.
pub(super) struct Lost;

/// A new life, if the sign-in was acknowledged.
pub(super) async fn sign_in(
    world: &World,
    index: u32,
    at: f64,
    account: usize,
    wrong: bool,
) -> Option<Life> {
    let due = world.due(at);
    let number = account % world.target.accounts.len().max(1);
    let account = world.target.accounts.get(number)?;
    let mut person = world.target.browser(index);
    let front = &world.target.lab.cluster.front;
    let answer = person
        .sign_in(front, &account.user, &account.password(wrong))
        .await;
    let took = clock::since(due);
    let right = world.judged(|seen| {
        seen.sign_in.record(took);
        let right = if wrong {
            judge::refusal(&mut seen.tally, answer)
        } else {
            judge::sign_in(&mut seen.tally, answer)
        };
        world.count(seen, SIGN_IN_REQUESTS, |counts| {
            counts.sign_ins = u64::from(right && !wrong);
            counts.refused = u64::from(right && wrong);
        });
        right
    });
    (right && !wrong).then(|| Life {
        person,
        account: number,
        released: BTreeMap::new(),
    })
}

/// Requests a ticket and has it validated, unless it is to stay unused; returns the ticket if it was used
/// correctly.
pub(super) async fn visit(
    world: &World,
    life: &mut Life,
    at: f64,
    service: usize,
    left: bool,
) -> Result<Option<Old>, Lost> {
    let ticket = ask(world, life, at, service).await?;
    let Some(ticket) = ticket.filter(|_| !left) else {
        return Ok(None);
    };
    let right = validate(world, life, &ticket, service).await;
    Ok(right.then_some(Old { ticket, service }))
}

/// Requests a ticket; `None` after an error.
async fn ask(
    world: &World,
    life: &mut Life,
    at: f64,
    service: usize,
) -> Result<Option<String>, Lost> {
    let due = world.due(at);
    let front = &world.target.lab.cluster.front;
    let Some(application) = world.applications.get(service) else {
        return Ok(None);
    };
    let answer = life.person.ticket(front, &application.service).await;
    let lost = matches!(answer, TicketAnswer::Form);
    let took = clock::since(due);
    let mut ticket = None;
    world.judged(|seen| {
        seen.ticket.record(took);
        seen.lately.ticket.record(took);
        ticket = judge::ticket(&mut seen.tally, answer);
        world.count(seen, 1, |counts| {
            counts.tickets = u64::from(ticket.is_some())
        });
        if let Some(ticket) = &ticket
            && !seen.issued.is_new(ticket)
        {
            seen.tally
                .mistake(Mistake::IssuedTwice, || cas::mask(ticket));
        }
        ticket.is_some()
    });
    match lost {
        true => Err(Lost),
        false => Ok(ticket),
    }
}

/// Requests a ticket for an application that this person may not use: it must be refused.
pub(super) async fn ask_in_vain(world: &World, life: &mut Life, at: f64, service: &str) {
    let due = world.due(at);
    let front = &world.target.lab.cluster.front;
    let answer = life.person.ticket(front, service).await;
    let took = clock::since(due);
    world.judged(|seen| {
        seen.ticket.record(took);
        seen.lately.ticket.record(took);
        let refused = matches!(&answer, TicketAnswer::Odd(_));
        if refused {
            seen.tally.right();
        } else if let TicketAnswer::Ticket(_) = answer {
            seen.tally.mistake(Mistake::Malformed, || {
                format!(
                    "{service} must be registered and deny all accounts, but a ticket was issued"
                )
            });
        } else {
            judge::ticket(&mut seen.tally, answer);
        }
        world.count(seen, 1, |counts| counts.not_created = u64::from(refused));
        refused
    });
}

/// The application validates a ticket; returns whether user and attributes are right.
async fn validate(world: &World, life: &mut Life, ticket: &str, service: usize) -> bool {
    let asked = clock::monotonic();
    let Some(application) = world.applications.get(service) else {
        return false;
    };
    let front = &world.target.lab.cluster.front;
    let answer = application.validate(front, ticket).await;
    let took = clock::since(asked);
    world.judged(|seen| {
        seen.validate.record(took);
        seen.lately.validate.record(took);
        if let Some(quarter) = seen.quarters.at(world.now() / world.ends_at) {
            quarter.record(took);
        }
        let right = judge_validation(world, life, seen, &answer, ticket, service);
        world.count(seen, 1, |counts| counts.validations = u64::from(right));
        right
    })
}

/// Whether the ticket was validated for the right user with the right attributes.
fn judge_validation(
    world: &World,
    life: &mut Life,
    seen: &mut Seen,
    answer: &Validation,
    ticket: &str,
    service: usize,
) -> bool {
    let Some(account) = world.target.accounts.get(life.account) else {
        return false;
    };
    if !judge::validation(&mut seen.tally, answer, ticket, account.principal()) {
        return false;
    }
    let Validation::Success { attributes, .. } = answer else {
        return false;
    };
    let mut attributes = attributes.clone();
    attributes.sort();
    let wrong = match account.missing(&attributes) {
        Some(name) => Some(format!("{name} differs from the accounts file")),
        None => match life.released.get(&service) {
            Some(before) if *before != attributes => {
                Some("the attributes changed during the session".to_owned())
            }
            _ => None,
        },
    };
    life.released.entry(service).or_insert(attributes);
    match wrong {
        Some(wrong) => {
            seen.tally.mistake(Mistake::WrongAttributes, || {
                format!("{}: {wrong}", cas::mask(ticket))
            });
            false
        }
        None => true,
    }
}

/// Tries a used ticket once more, at the next node.
pub(super) async fn replay(world: &World, old: &Old) {
    let (Some(application), Some(door)) = (world.applications.get(old.service), world.next_door())
    else {
        return;
    };
    let answer = application.validate(door, &old.ticket).await;
    world.note(|seen| {
        let before = seen.tally.wrong();
        judge::replay(&mut seen.tally, &answer, &old.ticket);
        seen.replayed += 1;
        let refused = seen.tally.wrong() == before;
        world.count(seen, 0, |counts| counts.replays = u64::from(refused));
    });
}

/// Signs out.
pub(super) async fn sign_out(world: &World, life: &Life, at: f64) {
    let due = world.due(at);
    let answer = life.person.sign_out(&world.target.lab.cluster.front).await;
    let took = clock::since(due);
    world.judged(|seen| {
        seen.sign_out.record(took);
        let right = judge::sign_out(&mut seen.tally, answer);
        world.count(seen, 1, |counts| counts.sign_outs = u64::from(right));
        right
    });
}

/// A program checks a password by `POST /v1/users`, where no session begins.
pub(super) async fn check(world: &World, at: f64, account: usize) {
    let due = world.due(at);
    let number = account % world.target.accounts.len().max(1);
    let (Some(account), Some(door), Some(application)) = (
        world.target.accounts.get(number),
        world.next_door(),
        world.applications.first(),
    ) else {
        return;
    };
    let answer = application
        .check(door, &account.user, &account.password(false))
        .await;
    let took = clock::since(due);
    world.judged(|seen| {
        seen.sign_in.record(took);
        let right = judge::sign_in(&mut seen.tally, answer);
        world.count(seen, 1, |counts| counts.checks = u64::from(right));
        right
    });
}
