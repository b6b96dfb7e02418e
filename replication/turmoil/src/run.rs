//! One run: a cluster, load, faults, a quiet phase, and the check. Everything in it follows from
//! the seed.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use castor_loadtest::history::Phase;
use turmoil::Sim;

use crate::files::Files;
use crate::node::{Fault, NODES, Node, name, pause};
use crate::work::{self, CALLERS, Caller, SharedLedger};
use crate::{chance, clock, socket, trace};

/// Load and faults end at this simulated time.
const PEACE: Duration = Duration::from_secs(25);
/// By this time everything has healed, and the run asks for every session.
const ASKING: Duration = Duration::from_secs(35);
/// This long after the last answer all nodes must have the same state.
const QUIET: Duration = Duration::from_secs(2);
/// How often a node reports its state, in simulated milliseconds.
const LOOK: u64 = 5;
/// The longest duration of a run.
const END: Duration = Duration::from_secs(60);

/// The result of a run.
pub struct Outcome {
    pub events: String,
    pub datagrams: String,
    pub counts: trace::Counts,
    /// Duration in simulated milliseconds.
    pub simulated: u64,
    pub calls: u64,
    pub valid: u64,
    pub refused: u64,
    pub unanswered: u64,
    pub violations: Vec<String>,
}

/// A fault, or its end, at a moment of simulated time.
#[derive(Clone, Copy, Debug)]
enum Blow {
    /// Cuts a node off from the others, or only from the messages that they send to it.
    Cut(usize, bool),
    Heal(usize),
    /// Power off.
    Crash(usize),
    Bounce(usize),
}

/// The faults of a run, in order of time: two, one after the other, each with its end.
fn blows() -> Vec<(Duration, Blow)> {
    let at = |milliseconds: u64| Duration::from_millis(milliseconds);
    let mut blows = Vec::new();
    let mut time = 5_000 + chance::below(1_500);
    for _ in 0..2 {
        let victim = chance::below(NODES as u64) as usize;
        let length = 1_000 + chance::below(6_000);
        let (blow, mending) = match chance::below(4) {
            0 => (Blow::Cut(victim, false), Blow::Heal(victim)),
            1 => (Blow::Cut(victim, true), Blow::Heal(victim)),
            _ => (Blow::Crash(victim), Blow::Bounce(victim)),
        };
        blows.push((at(time), blow));
        blows.push((at(time + length), mending));
        time += length + 1_000 + chance::below(2_000);
    }
    blows
}

/// How many service tickets may be refused. While a node was away or cut off, the issuers had too few other
/// nodes to share a ticket with. A node that is powered off within a ticket's life after that takes its own
/// tickets along: no more than one node issues here in 10 s.
fn may_go(blows: &[(Duration, Blow)]) -> u64 {
    let struck: Vec<Blow> = blows.iter().map(|(_, blow)| *blow).collect();
    match struck.as_slice() {
        [Blow::Crash(first), _, Blow::Crash(second), _] if first == second => 0,
        [_, _, Blow::Crash(_), _] => 500,
        _ => 0,
    }
}

fn strike(sim: &mut Sim<'_>, blow: Blow, ledger: &SharedLedger) {
    tell(sim, &format!("{blow:?}"));
    let others = |victim: usize| (0..NODES).filter(move |other| *other != victim);
    match blow {
        Blow::Cut(victim, one_way) => {
            for other in others(victim) {
                if one_way {
                    sim.partition_oneway(name(other), name(victim));
                } else {
                    sim.partition(name(other), name(victim));
                }
            }
        }
        Blow::Heal(victim) => {
            for other in others(victim) {
                sim.repair(name(other), name(victim));
            }
        }
        Blow::Crash(victim) => {
            ledger.borrow_mut().nodes[victim] = None;
            ledger.borrow_mut().standing[victim] = None;
            sim.crash(name(victim));
        }
        Blow::Bounce(victim) => sim.bounce(name(victim)),
    }
}

/// Writes the faults into the history: a fault ends when, after its removal, all nodes are ready
/// and linked.
#[derive(Default)]
struct Faults {
    count: u64,
    open: Vec<String>,
    /// No fault is active at the moment.
    mended: bool,
}

impl Faults {
    fn struck(&mut self, blow: Blow, at: u64, ledger: &SharedLedger) {
        self.mended = matches!(blow, Blow::Heal(_) | Blow::Bounce(_));
        if self.mended {
            return;
        }
        self.count += 1;
        let name = format!("{} {blow:?}", self.count);
        ledger.borrow_mut().story.nemesis(&name, Phase::Begin, at);
        self.open.push(name);
    }

    fn look(&mut self, at: u64, ledger: &SharedLedger) {
        if !self.mended || self.open.is_empty() || !ledger.borrow().is_whole() {
            return;
        }
        for name in self.open.drain(..) {
            ledger.borrow_mut().story.nemesis(&name, Phase::End, at);
        }
    }
}

fn now(sim: &Sim<'_>) -> u64 {
    u64::try_from(sim.elapsed().as_micros()).unwrap_or(u64::MAX)
}

fn tell(sim: &Sim<'_>, text: &str) {
    trace::event_at(now(sim), text);
}

/// Runs a seed on this thread, which must be new, because hash keys are drawn once per thread.
pub fn run(seed: u64, print: bool) -> Result<Outcome, Fault> {
    chance::seed(seed);
    clock::freeze();
    trace::begin(print);
    socket::DISTURBED.store(chance::below(3) * 10, Relaxed);
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(END + Duration::from_secs(5))
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(2 + chance::below(40)))
        .udp_capacity(4_096)
        .tcp_capacity(1_024)
        .build();
    let ledger = SharedLedger::default();
    ledger.borrow_mut().open = true;
    let addresses: Vec<IpAddr> = (0..NODES).map(|index| sim.lookup(name(index))).collect();
    let files = Rc::new(Files::write(&addresses)?);
    for (index, address) in addresses.into_iter().enumerate() {
        let (ledger, files) = (Rc::clone(&ledger), Rc::clone(&files));
        sim.host(name(index), move || {
            host(index, address, Rc::clone(&ledger), Rc::clone(&files))
        });
    }
    sim.client("people", people(Rc::clone(&ledger)));
    drive(&mut sim, &ledger)?;
    let simulated = u64::try_from(sim.elapsed().as_millis())?;
    work::judge(&ledger)?;
    let (events, datagrams, counts) = trace::end();
    let ledger = ledger.borrow();
    Ok(Outcome {
        events,
        datagrams,
        counts,
        simulated,
        calls: ledger.story.calls,
        valid: ledger.story.valid,
        refused: ledger.story.refused,
        unanswered: ledger.story.unanswered,
        violations: ledger.violations.clone(),
    })
}

/// Advances the time and applies the faults, until all sessions were asked for and nothing more
/// happens.
fn drive(sim: &mut Sim<'_>, ledger: &SharedLedger) -> Result<(), Fault> {
    let blows = blows();
    ledger.borrow_mut().story.may_go = may_go(&blows);
    let mut coming = blows.into_iter().peekable();
    let mut faults = Faults::default();
    let mut quiet = None;
    while sim.elapsed() < quiet.unwrap_or(END) {
        sim.step()?;
        clock::set_elapsed(sim.elapsed());
        while let Some((_, blow)) = coming.next_if(|(at, _)| *at <= sim.elapsed()) {
            strike(sim, blow, ledger);
            faults.struck(blow, now(sim), ledger);
        }
        faults.look(now(sim), ledger);
        if sim.elapsed() >= PEACE && ledger.borrow().open {
            tell(sim, "peace");
            ledger.borrow_mut().open = false;
            socket::DISTURBED.store(0, Relaxed);
        }
        if sim.elapsed() >= ASKING && !ledger.borrow().asking {
            tell(sim, "every session is asked for");
            ledger.borrow_mut().asking = true;
        }
        if quiet.is_none() && ledger.borrow().gone == CALLERS {
            quiet = Some(sim.elapsed() + QUIET);
        }
    }
    Ok(())
}

/// The software of a simulated host.
async fn host(
    index: usize,
    address: IpAddr,
    ledger: SharedLedger,
    files: Rc<Files>,
) -> turmoil::Result {
    let node = Rc::new(Node::start(index, address, files).await?);
    trace::event(&format!("n{index} started"));
    ledger.borrow_mut().nodes[index] = Some(Rc::clone(&node));
    loop {
        // Read here, because a node that is asked outside its host would compare its times with the
        // machine's.
        let standing = (node.handle.readiness(), node.company());
        ledger.borrow_mut().standing[index] = Some(standing);
        pause(LOOK).await;
    }
}

/// All callers, on one host of their own.
async fn people(ledger: SharedLedger) -> turmoil::Result {
    let local = tokio::task::LocalSet::new();
    for _ in 0..CALLERS {
        local.spawn_local(Caller::new(Rc::clone(&ledger)).run());
    }
    local.await;
    std::future::pending().await
}
