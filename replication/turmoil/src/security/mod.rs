//! The scenario for the security promises: the whole product under long and compound faults.
//!
//! Seven users and an operator act at random throughout the run. The run has three episodes of
//! faults. After each, the nodes must meet, and everybody tries all that they hold. The [`model`]
//! judges every answer.

mod browser;
mod model;
mod operator;
mod plan;
mod totp;
mod user;
mod world;

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::BoxError;
use crate::chance::Chance;
use crate::cluster::{BootDisk, Fault, NodeHealth, SimCluster};
use crate::machine::{clock, socket};
use crate::planted::PlantedDefect;
use crate::report::RunReport;
use model::{Promise, Subject};
use operator::Operator;
use user::{USERS, User};
use world::{Phase, World};

/// Coarser than in the scenario for tickets, because a run lasts minutes.
const TICK: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Nodes that have been ready and linked for this long must agree.
const MEETING_TIME: Duration = Duration::from_secs(10);
/// The time that the nodes may take to become ready and linked after the last repair.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(150);
/// How long the voters accept no one-time codes after all of them have started.
const VOTER_START_TIME: Duration = Duration::from_secs(66);
/// How long an episode waits for a user to change a password.
const PASSWORD_WRITE_DEADLINE: Duration = Duration::from_secs(90);
/// How long a service manager waits before it starts a node again.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// Runs a seed, up to the first violation.
pub fn run(seed: u64, planted: Option<PlantedDefect>) -> Result<RunReport, BoxError> {
    let mut cluster = SimCluster::start(seed, TICK, planted)?;
    let world = World::new(cluster.handle());

    let directed = Rc::clone(&world);
    cluster.run(async move {
        let finding = wait_until(|| directed.has_violation());
        tokio::select! {
            biased;
            () = finding => {}
            () = direct(seed, &directed) => {}
        }
    })?;
    Ok(world.take_report())
}

async fn direct(seed: u64, world: &Rc<World>) {
    let mut chance = Chance::new(seed, "director");
    let mut operator = Operator::new(seed, Rc::clone(world));
    wait_for_meeting(world, Duration::from_secs(1)).await;
    operator.set_up().await;
    sleep(VOTER_START_TIME).await;

    let mut actors = JoinSet::new();
    actors.spawn_local(operator.run());
    for user in 0..USERS {
        actors.spawn_local(User::new(seed, user, Rc::clone(world)).run());
    }

    for (index, steps) in plan::plan_episodes(seed).into_iter().enumerate() {
        // Only a long pause after an outage lets the next episode begin with working codes.
        let pause = chance.weighted(&[(2, 2_000..8_000), (1, 40_000..60_000)]);
        sleep(chance.milliseconds(pause)).await;
        world.cluster.take_snapshots();
        sleep(chance.milliseconds(4_000..10_000)).await;

        if plan::interrupts_password_writes(seed) {
            wait_for_password_write(world).await;
        }

        let loss = chance.below(3) as u64 * 10;
        for (fault, wait) in steps {
            world.cluster.inject(fault);
            world.count("faults");
            socket::FAULTS_PER_MILLE.store(loss, Relaxed);
            sleep(wait).await;
        }
        socket::FAULTS_PER_MILLE.store(0, Relaxed);
        wait_for_meeting(world, MEETING_TIME).await;

        world.finished_checks.set(0);
        world.phase.set(Phase::Acting {
            meetings: index + 1,
        });
        wait_until(|| world.finished_checks.get() == actors.len()).await;
    }

    world.phase.set(Phase::Closing);
    actors.join_all().await;
}

/// Waits until the nodes have been ready and linked for `duration`, and starts those that exit.
async fn wait_for_meeting(world: &World, duration: Duration) {
    let mut disconnected_at = clock::elapsed();
    let mut restart_at = disconnected_at + RESTART_DELAY;
    let deadline = disconnected_at + RECOVERY_DEADLINE;

    while clock::elapsed() < disconnected_at + duration {
        sleep(POLL_INTERVAL).await;
        let health = world.cluster.health();
        if world.cluster.is_connected() {
            continue;
        }

        disconnected_at = clock::elapsed();
        if disconnected_at > deadline {
            let text = format!("the nodes do not meet: {health:?}");
            world
                .model()
                .violate(Promise::Recovery, text, Subject::Cluster);
            return std::future::pending().await;
        }
        if disconnected_at > restart_at
            && let Some(node) = health.iter().position(|health| *health == NodeHealth::Down)
        {
            world.cluster.inject(Fault::Boot(node, BootDisk::Intact));
            restart_at = disconnected_at + RESTART_DELAY;
        }
    }

    world.note(Subject::Cluster, "the nodes have met");
    world.model().timeline.meet(clock::elapsed());
}

async fn wait_for_password_write(world: &World) {
    let directory = &world.cluster.directory;
    let writes = directory.count_writes();
    let deadline = clock::elapsed() + PASSWORD_WRITE_DEADLINE;

    wait_until(|| directory.count_writes() > writes || clock::elapsed() > deadline).await;
}

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}
