//! The constant load during faults: pairs and sign-ins through the front door.
//!
//! Promises: open loop at a fixed rate; every acknowledged sign-in is remembered and checked later;
//! the results of clients are collected per interval ([`Load::window`]). Does not: keep more than
//! [`SESSIONS_MAX`] sessions.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::task::JoinSet;

use super::Plan;
use super::course::Course;
use crate::cas::{self, TicketAnswer};
use crate::clock;
use crate::histogram::Latencies;
use crate::history::Phase;
use crate::impact::{Effect, Event, Exchange, Protocol, Reply, Step};
use crate::issued::Issued;
use crate::judge::{self, Mistake, Tally};
use crate::lab::Lab;
use crate::lock::lock;
use crate::person::{Person, validate};
use crate::probes::{self, Probes};
use crate::schedule::{Schedule, Turn};

/// Most sessions remembered; further sign-ins are judged but not checked later.
const SESSIONS_MAX: usize = 100_000;
/// Workers of each kind: enough to keep the rate even when each request takes its whole time-out.
const PAIR_WORKERS: usize = 256;
const SIGN_IN_WORKERS: usize = 64;

/// Rate of attempts at what must not work. They are made only when a history is written, because
/// only there they are judged.
const PROBES_PER_SECOND: f64 = 2.0;
/// Time after which a ticket has certainly expired: ten seconds, the tolerance of clocks, and a
/// little more.
const PROBE_LATE: Duration = Duration::from_millis(12_500);

/// A running load.
pub struct Load {
    shared: Arc<Shared>,
    workers: JoinSet<()>,
    probes: Option<Probes>,
}

struct Shared {
    lab: Lab,
    sessions: Mutex<Vec<Person>>,
    seen: Mutex<Window>,
    issued: Issued,
    pairs: Schedule,
    sign_ins: Schedule,
    course: Arc<Course>,
}

/// The results of clients in one interval.
#[derive(Debug, Default, Serialize)]
pub struct Window {
    /// Judged answers.
    pub tally: Tally,
    /// Pairs with right answers.
    pub pairs: u64,
    /// Successful sign-ins.
    pub sign_ins: u64,
    /// Time of a pair, from the moment it was due.
    pub pair_time: Latencies,
    /// Times at which failed sign-ins began.
    #[serde(skip)]
    pub failed_sign_ins: Vec<Instant>,
    /// What users noticed, and when.
    #[serde(skip)]
    pub events: Vec<Event>,
}

impl Window {
    /// Adds the results at another front door.
    pub fn merge(&mut self, other: Self) {
        self.tally.merge(other.tally);
        self.pairs += other.pairs;
        self.sign_ins += other.sign_ins;
        self.pair_time.merge(&other.pair_time);
        self.failed_sign_ins.extend(other.failed_sign_ins);
        self.events.extend(other.events);
    }
}

impl Load {
    /// Starts the load over these sessions.
    pub fn start(lab: &Lab, plan: &Plan, sessions: Vec<Person>) -> Self {
        let shared = Arc::new(Shared {
            lab: lab.clone(),
            sessions: Mutex::new(sessions),
            seen: Mutex::default(),
            issued: Issued::default(),
            pairs: Schedule::new(u64::MAX, Some(plan.pairs_per_second)),
            sign_ins: Schedule::new(u64::MAX, Some(plan.sign_ins_per_second)),
            course: Arc::default(),
        });
        let mut workers = JoinSet::new();
        for _ in 0..PAIR_WORKERS {
            let shared = Arc::clone(&shared);
            workers.spawn(async move {
                while let Some(turn) = shared.pairs.turn().await {
                    let right = shared.pair(turn).await;
                    let took = clock::since(turn.due);
                    shared.course.pair(right, took);
                }
            });
        }
        for _ in 0..SIGN_IN_WORKERS {
            let shared = Arc::clone(&shared);
            workers.spawn(async move {
                while shared.sign_ins.turn().await.is_some() {
                    shared.sign_in().await;
                }
            });
        }
        let probes = lab.history.is_on().then(|| {
            let plan = probes::Plan {
                per_second: PROBES_PER_SECOND,
                late_after: PROBE_LATE,
                seed: plan.seed,
            };
            Probes::start(lab, plan, u64::MAX)
        });
        Self {
            shared,
            workers,
            probes,
        }
    }

    /// The results since the last call.
    pub fn window(&self) -> Window {
        std::mem::take(&mut *lock(&self.shared.seen))
    }

    /// The course of the run so far.
    pub fn course(&self) -> Arc<Course> {
        Arc::clone(&self.shared.course)
    }

    /// Notes the beginning or end of a fault in the history and in the course.
    pub fn nemesis(&self, what: &str, phase: Phase) {
        self.shared.lab.history.nemesis(what, phase);
        self.shared.course.mark(what, phase);
    }

    /// The sessions acknowledged so far.
    pub fn sessions(&self) -> Vec<Person> {
        lock(&self.shared.sessions).clone()
    }

    /// Sends no further requests.
    pub fn end(&self) {
        self.shared.pairs.stop();
        self.shared.sign_ins.stop();
    }

    /// Ends the load; requests under way are finished.
    pub async fn stop(mut self) -> Window {
        self.end();
        if let Some(probes) = self.probes.take() {
            probes.stop().await;
        }
        while self.workers.join_next().await.is_some() {}
        self.shared.course.end();
        self.window()
    }
}

impl Shared {
    fn pick(&self, index: u64) -> Option<Person> {
        let sessions = lock(&self.sessions);
        let count = u64::try_from(sessions.len()).ok()?;
        let at = usize::try_from(index.checked_rem(count)?).ok()?;
        sessions.get(at).cloned()
    }

    /// Whether a ticket was issued and validated.
    async fn pair(&self, turn: Turn) -> bool {
        let Some(mut person) = self.pick(turn.index) else {
            return false;
        };
        let front = &self.lab.cluster.front;
        let service = self.lab.service(turn.index);
        let answer = person.ticket(front, &service).await;
        if !person.has_session_cookie() {
            self.record(person.last_exchange(), Effect::LostCookie);
        }
        match answer {
            TicketAnswer::Ticket(_) => {}
            TicketAnswer::Form => self.record(person.last_exchange(), Effect::LoginAgain),
            _ => self.record(person.last_exchange(), Effect::Failed(Step::Authorization)),
        }
        let Some(ticket) = judge::ticket(&mut lock(&self.seen).tally, answer) else {
            return false;
        };
        if !self.issued.is_new(&ticket) {
            lock(&self.seen)
                .tally
                .mistake(Mistake::IssuedTwice, || cas::mask(&ticket));
        }
        let mut exchange = Exchange::begin(false);
        let answer = validate(&self.lab, front, &service, &ticket).await;
        exchange.reply = Reply::of_validation(&answer);
        let took = clock::since(turn.due);
        let mut seen = lock(&self.seen);
        seen.pair_time.record(took);
        let user = self.lab.cluster.principal();
        let right = judge::validation(&mut seen.tally, &answer, &ticket, user);
        seen.pairs += u64::from(right);
        let effect = match right {
            true => Effect::Served,
            false => Effect::Failed(Step::Validation),
        };
        seen.events
            .push(Event::new(Protocol::Cas, exchange, effect));
        right
    }

    fn record(&self, exchange: Exchange, effect: Effect) {
        let event = Event::new(Protocol::Cas, exchange, effect);
        lock(&self.seen).events.push(event);
    }

    async fn sign_in(&self) {
        let began = clock::monotonic();
        let mut person = Person::new(&self.lab);
        let answer = self.lab.try_sign_in(&mut person).await;
        let mut seen = lock(&self.seen);
        if judge::sign_in(&mut seen.tally, answer) {
            seen.sign_ins += 1;
            self.course.sign_in();
            let mut sessions = lock(&self.sessions);
            if sessions.len() < SESSIONS_MAX {
                sessions.push(person);
            }
        } else {
            seen.failed_sign_ins.push(began);
            let exchange = person.last_exchange();
            let step = match exchange.is_post {
                true => Step::Password,
                false => Step::Authorization,
            };
            let event = Event::new(Protocol::Cas, exchange, Effect::Failed(step));
            seen.events.push(event);
        }
    }
}
