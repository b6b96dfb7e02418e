//! Runs the gossip library (chitchat) over the authenticated links to discover members.
//!
//! [`super::gossip_transport`] carries its messages, and [`super::members`] processes its results.
//! A node that stops responding is declared dead within two seconds. The library is restarted if it
//! panics. Liveness may be relayed by a third node, so it says nothing about this node's own link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use tokio::sync::mpsc;

use super::config::GossipSettings;
use super::gossip_keys::{
    JOURNAL_WITH_ARCHIVE, KEY_CLOCK, KEY_HEARD, KEY_INCARNATION, KEY_JOURNAL, KEY_PHASE,
    KEY_UPGRADE, KEY_WIRE, KEY_ZONE, format_clock, format_phase, format_upgrade,
};
use super::gossip_transport::GossipTransport;
use super::members::{MemberTracker, update_own_state};
use super::panic_guard::{PanicError, RestartBackoff, catch_panic};
use super::shared::{NetworkState, ReceivedGossip};
use super::{board, clock, link_report};
use crate::engine::UpgradeState;

/// Addresses waiting for a first gossip message.
pub(super) const MAX_GOSSIP_TARGETS: usize = 64;
/// How long the library remembers a dead process. It gossips about it for half that time. Each
/// start of a node is a separate process, and all of them must fit into one message even during a
/// crash loop. Castor keeps its own member list.
const DEAD_NODE_GRACE: Duration = Duration::from_secs(60);

/// Why gossip ended while the network was running.
#[derive(Debug, thiserror::Error)]
enum GossipError {
    #[error(transparent)]
    Panic(#[from] PanicError),
    #[error(transparent)]
    Library(anyhow::Error),
    #[error("without a reason")]
    LibraryStopped,
    #[error("nobody tells the phase")]
    PublisherStopped,
    #[error("nobody tells the links")]
    LinkReportStopped,
    #[error("nobody tells of changes")]
    MemberTrackerStopped,
}

/// Runs the protocol until the network stops. When the library ends, by a panic or otherwise, it is started again;
/// tickets and links are not affected.
pub(super) async fn run(
    shared: Arc<NetworkState>,
    received: mpsc::Receiver<ReceivedGossip>,
    targets: mpsc::Receiver<SocketAddr>,
) {
    let transport = GossipTransport::new(Arc::clone(&shared), received);
    let mut members = MemberTracker::new(Arc::clone(&shared), targets);
    let mut backoff = RestartBackoff::default();
    while !shared.is_stopping() {
        let started_at = clock::instant();
        let result = catch_panic(run_once(&shared, &transport, &mut members)).await;
        if shared.is_stopping() {
            return;
        }
        if let Err(error) = result.unwrap_or_else(|panic| Err(panic.into())) {
            let why = error.to_string();
            let pause = backoff.next_delay(started_at);
            // Log reference: cluster/fault
            tracing::error!(why, ?pause, "gossip stopped; restarting it");
            shared.metrics.record_restart("gossip");
            tokio::time::sleep(pause).await;
        }
        // The restarted library has lost its published state, so it must appear as a new process.
        shared.gossip_version.store(0, Ordering::Relaxed);
        shared.generation.fetch_add(1, Ordering::Relaxed);
    }
}

/// Runs the library until the network stops or this node's address changes.
///
/// # Errors
/// Fails if the library stops for any other reason.
async fn run_once(
    shared: &NetworkState,
    transport: &GossipTransport,
    members: &mut MemberTracker,
) -> Result<(), GossipError> {
    let mut advertise = shared.advertise.subscribe();
    let initial_keys = [
        (KEY_HEARD, String::new()),
        (KEY_INCARNATION, shared.me.incarnation.to_string()),
        (KEY_PHASE, format_phase(*shared.phase.borrow()).to_owned()),
        (KEY_WIRE, shared.config.wire.to_string()),
    ];
    let zone = shared.config.zone.iter();
    // Keys spread in order, so a peer that knows the incarnation also knows about the journal.
    let journal = shared
        .config
        .has_journal
        .then(|| (KEY_JOURNAL, JOURNAL_WITH_ARCHIVE.to_string()));
    let initial_keys = journal
        .into_iter()
        .chain(initial_keys)
        .chain(zone.map(|zone| (KEY_ZONE, zone.to_string())));
    let initial_keys = initial_keys
        .map(|(key, value)| (key.to_owned(), value))
        .collect();
    let handle = spawn_chitchat(chitchat_config(shared), initial_keys, transport).await;
    let handle = handle.map_err(GossipError::Library)?;
    let removals = shared.removals.borrow().clone();
    update_own_state(shared, &handle, |state| removals.publish(state)).await;
    tokio::select! {
        () = shared.stopping() => Ok(()),
        // The library identifies a process by its address, too.
        _ = advertise.changed() => Ok(()),
        result = handle.termination_watcher() => match result {
            Ok(()) => Err(GossipError::LibraryStopped),
            Err(error) => Err(GossipError::Library(error)),
        },
        () = publish(shared, &handle) => Err(GossipError::PublisherStopped),
        () = link_report::run(shared) => Err(GossipError::LinkReportStopped),
        () = members.run(&handle) => Err(GossipError::MemberTrackerStopped),
    }
}

fn chitchat_config(shared: &NetworkState) -> ChitchatConfig {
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
        // The dialers connect to the seeds, and each new link triggers a gossip message.
        seed_nodes: Vec::new(),
        failure_detector_config: failure_detector(settings),
        marked_for_deletion_grace_period: settings.forget_after,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// The library's detector decides only whom it gossips with and whom it forgets. For liveness, see
/// [`super::failure_detector`].
fn failure_detector(settings: &GossipSettings) -> FailureDetectorConfig {
    FailureDetectorConfig {
        initial_interval: settings.interval,
        dead_node_grace_period: DEAD_NODE_GRACE,
        ..FailureDetectorConfig::default()
    }
}

/// Publishes changes of this node's phase, clock, upgrade state and notes.
async fn publish(shared: &NetworkState, handle: &ChitchatHandle) {
    let (mut phases, mut clocks) = (shared.phase.subscribe(), shared.clock.subscribe());
    let mut upgrades = shared.upgrade.subscribe();
    let mut notes = shared.config.board.own_notes();
    loop {
        let phase = format_phase(*phases.borrow_and_update());
        let clock = *clocks.borrow_and_update();
        let upgrade = *upgrades.borrow_and_update();
        let current_notes = notes.borrow_and_update().clone();
        update_own_state(shared, handle, |state| {
            state.set(KEY_PHASE, phase);
            if let Some(clock) = clock {
                state.set(KEY_CLOCK, format_clock(&clock));
            }
            if upgrade != UpgradeState::None {
                state.set(KEY_UPGRADE, format_upgrade(upgrade));
            }
            board::write_notes(&current_notes, state);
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

    async fn spawn_process(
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
        let initial_keys = vec![(KEY_PHASE.to_owned(), "empty".to_owned())];
        spawn_chitchat(config, initial_keys, net).await.unwrap()
    }

    /// All remembered processes go into one message. With a grace period of a day, 768 starts of
    /// one node would crash gossip on the other two.
    #[tokio::test(start_paused = true)]
    async fn crash_looping_node_does_not_accumulate() {
        let net = ChannelTransport::default();
        let long_name = "n".repeat(32);
        let others = [
            spawn_process(&net, "n1", 1, 1).await,
            spawn_process(&net, "n2", 1, 2).await,
        ];
        let mut max_known = 0;
        for generation in 0..150 {
            let crashing = spawn_process(&net, &long_name, generation, 3).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            crashing.shutdown().await.unwrap();
            for other in &others {
                let known = other
                    .with_chitchat(|gossip| gossip.node_states().len())
                    .await;
                max_known = max_known.max(known);
            }
        }
        for other in &others {
            let live = other
                .with_chitchat(|gossip| gossip.live_nodes().count())
                .await;
            assert!(live >= 2, "the healthy nodes still see each other");
        }
        assert!((50..100).contains(&max_known), "{max_known}");
    }
}
