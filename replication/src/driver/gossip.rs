//! Finds out who is a member: runs the gossip library over our own authenticated links.
//!
//! [`super::carrier`] carries its messages, and [`super::members`] evaluates what it finds. Promises: a node that stops
//! answering is found dead within two seconds; a library that panics is started again. "Alive" can come from a third node and
//! says nothing about this node's own link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use tokio::sync::mpsc;

use super::carrier::Carrier;
use super::config::GossipSettings;
use super::contain::{Pauses, contained};
use super::gossip_keys::{
    KEY_CLOCK, KEY_INCARNATION, KEY_PHASE, KEY_UPGRADE, KEY_WIRE, KEY_ZONE, clock_word, phase_word,
    upgrade_word,
};
use super::members::{Members, say};
use super::shared::{Received, Shared};
use super::{board, clock, reach};
use crate::engine::Upgrade;

/// Addresses waiting for a first gossip message.
pub(super) const GREETINGS_MAX: usize = 64;
/// How long the library remembers a dead process; for half of that time it tells other nodes about it. Each start of
/// a node counts as a process of its own, and all of them must fit into one message however often a node starts. The
/// list of members is kept by this program, not by the library.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Heartbeat intervals that the failure detector averages over.
const SAMPLES: usize = 1_000;

/// Runs the protocol until the network stops. When the library ends, by a panic or otherwise, it is started again;
/// tickets and links are not affected.
pub(super) async fn run(
    shared: Arc<Shared>,
    received: mpsc::Receiver<Received>,
    greetings: mpsc::Receiver<SocketAddr>,
) {
    let carrier = Carrier::new(Arc::clone(&shared), received);
    let mut members = Members::new(Arc::clone(&shared), greetings);
    let mut pauses = Pauses::default();
    while !shared.is_stopping() {
        let began = clock::instant();
        let ended = contained(live(&shared, &carrier, &mut members)).await;
        if shared.is_stopping() {
            return;
        }
        if let Err(why) = ended.and_then(|ended| ended) {
            let pause = pauses.after(began);
            // Log reference: cluster/fault
            tracing::error!(why, ?pause, "gossip has ended and starts again");
            shared.metrics.restarted("gossip");
            tokio::time::sleep(pause).await;
        }
        // To the library, a process that has forgotten what it published is a new process.
        shared.said.store(0, Ordering::Relaxed);
        shared.generation.fetch_add(1, Ordering::Relaxed);
    }
}

/// One run of the library: until the network stops, or this node's address changes.
///
/// # Errors
/// Why it ended earlier.
async fn live(shared: &Shared, carrier: &Carrier, members: &mut Members) -> Result<(), String> {
    let mut advertise = shared.advertise.subscribe();
    let facts = [
        (KEY_INCARNATION, shared.me.incarnation.to_string()),
        (KEY_PHASE, phase_word(*shared.phase.borrow()).to_owned()),
        (KEY_WIRE, shared.config.wire.to_string()),
    ];
    let zone = shared.config.zone.iter();
    let facts = facts
        .into_iter()
        .chain(zone.map(|zone| (KEY_ZONE, zone.to_string())));
    let facts = facts.map(|(key, value)| (key.to_owned(), value)).collect();
    let library = spawn_chitchat(library_config(shared), facts, carrier).await;
    let library = library.map_err(|error| error.to_string())?;
    let removals = shared.removals.borrow().clone();
    say(shared, &library, |own| removals.publish(own)).await;
    tokio::select! {
        () = shared.stopping() => Ok(()),
        // The library identifies a process by its address, too.
        _ = advertise.changed() => Ok(()),
        ended = library.termination_watcher() => match ended {
            Ok(()) => Err("without a reason".to_owned()),
            Err(error) => Err(error.to_string()),
        },
        () = publish(shared, &library) => Err("nobody tells the phase".to_owned()),
        () = reach::run(shared) => Err("nobody tells the links".to_owned()),
        () = members.run(&library) => Err("nobody tells of changes".to_owned()),
    }
}

fn library_config(shared: &Shared) -> ChitchatConfig {
    let settings = &shared.config.gossip;
    let node = shared.me.node.as_str().to_owned();
    ChitchatConfig {
        chitchat_id: ChitchatId::new(
            node,
            shared.generation.load(Ordering::Relaxed),
            shared.advertise(),
        ),
        cluster_id: shared.cluster.clone(),
        gossip_interval: settings.interval,
        listen_addr: shared.advertise(),
        // The dialling tasks call the seeds, and each link that comes up triggers a gossip message.
        seed_nodes: Vec::new(),
        failure_detector_config: failure_detector(settings),
        marked_for_deletion_grace_period: settings.forget_after,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

fn failure_detector(settings: &GossipSettings) -> FailureDetectorConfig {
    FailureDetectorConfig {
        phi_threshold: settings.phi,
        sampling_window_size: SAMPLES,
        max_interval: settings.max_interval,
        initial_interval: settings.initial_interval,
        dead_node_grace_period: REMEMBERED,
    }
}

/// Publishes what changes about this node.
async fn publish(shared: &Shared, library: &ChitchatHandle) {
    let (mut phases, mut clocks) = (shared.phase.subscribe(), shared.clock.subscribe());
    let mut upgrades = shared.upgrade.subscribe();
    let mut notes = shared.config.board.own();
    loop {
        let word = phase_word(*phases.borrow_and_update());
        let clock = *clocks.borrow_and_update();
        let upgrade = *upgrades.borrow_and_update();
        let noted = notes.borrow_and_update().clone();
        say(shared, library, |own| {
            own.set(KEY_PHASE, word);
            if let Some(clock) = clock {
                own.set(KEY_CLOCK, clock_word(&clock));
            }
            if upgrade != Upgrade::None {
                own.set(KEY_UPGRADE, upgrade_word(upgrade));
            }
            board::write(&noted, own);
        })
        .await;
        let changed = tokio::select! {
            changed = phases.changed() => changed,
            changed = clocks.changed() => changed,
            changed = upgrades.changed() => changed,
            changed = notes.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use chitchat::transport::ChannelTransport;

    use super::*;

    async fn process(
        net: &ChannelTransport,
        name: &str,
        generation: u64,
        port: u16,
    ) -> ChitchatHandle {
        let settings = GossipSettings::default();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(name, generation, address),
            cluster_id: "blue".into(),
            gossip_interval: settings.interval,
            listen_addr: address,
            seed_nodes: vec!["127.0.0.1:1".into()],
            failure_detector_config: failure_detector(&settings),
            marked_for_deletion_grace_period: settings.forget_after,
            catchup_callback: None,
            extra_liveness_predicate: None,
        };
        let facts = vec![(KEY_PHASE.to_owned(), "empty".to_owned())];
        spawn_chitchat(config, facts, net).await.unwrap()
    }

    /// When the library remembered dead processes for a day, 768 starts of one node stopped both others: all
    /// the names were in one message.
    #[tokio::test(start_paused = true)]
    async fn a_node_that_starts_again_and_again_is_soon_forgotten_each_time() {
        let net = ChannelTransport::default();
        let long_name = "n".repeat(32);
        let others = [
            process(&net, "n1", 1, 1).await,
            process(&net, "n2", 1, 2).await,
        ];
        let mut most = 0;
        for generation in 0..150 {
            let crashing = process(&net, &long_name, generation, 3).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            crashing.shutdown().await.unwrap();
            for other in &others {
                let known = other
                    .with_chitchat(|gossip| gossip.node_states().len())
                    .await;
                most = most.max(known);
            }
        }
        for other in &others {
            let live = other
                .with_chitchat(|gossip| gossip.live_nodes().count())
                .await;
            assert!(live >= 2, "they see each other");
        }
        assert!((50..100).contains(&most), "{most}");
    }
}
