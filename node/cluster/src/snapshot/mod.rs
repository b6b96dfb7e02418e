//! Coordinates a shutdown of the whole cluster, and preserves its sessions.
//!
//! After `castor shutdown`, each node finishes its requests, closes its listeners and announces
//! that. Once all have, the state is frozen and each node writes a snapshot. The snapshots are
//! committed only after all are written.
//!
//! At the next start, the sessions are restored if a majority of the stopped nodes return with
//! their snapshots. Each marks its file as consumed before any of them serves, so a snapshot is
//! never used twice and cannot revive a session that has ended since. Service tickets and votes are
//! not saved.
//!
//! If a step fails, the sessions are lost, the reason is logged, and the node still starts.
//!
//! A node with a journal writes no snapshot, but restores one that it finds.

mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use castor_proto::ids::{Member, NodeName};
use castor_proto::message::Phase;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_replication::driver::{
    GossipNotes, ReplicationError, ReplicationHandle, notes_in_namespace,
};
use castor_replication::engine::{PeerStatus, UpgradeState};
use tokio::time::{Instant, timeout, timeout_at};

use castor_config::Config;
use castor_config::types::SnapshotMode;
use castor_ops::lifecycle;
use castor_util::clock::{Rng, timer_now};
use castor_util::files;
use file::{SnapshotHeader, SnapshotReader};

/// The gossip prefix of the shutdown request. Its value lists the incarnations to stop.
const SHUTDOWN_PREFIX: &str = "stop-all";
/// The gossip prefix of a node's current step and stop id.
const STEP_PREFIX: &str = "stop-step";
/// How long nodes may take to close, in addition to `cluster.drain_timeout`.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the slowest disk may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a node stays up so that its peers see its commit. Gossip takes about half a second.
const COMMIT_LINGER: Duration = Duration::from_secs(2);
/// How long to wait for peers to announce their snapshots.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before retrying a busy replica.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// If ticket time has shifted relative to wall-clock time by more than this, restored tickets would
/// expire at the wrong time.
const MAX_CLOCK_SHIFT_MS: u64 = 60_000;

/// A node's progress in saving and restoring a snapshot. Each step implies the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SnapshotStep {
    /// The node accepts no more requests.
    Closed,
    /// Its temporary file is written.
    Written,
    /// The file has its final name.
    Committed,
    /// The node has restarted and found the file.
    Restarted,
    /// The node will not use the file again.
    Consumed,
}

impl SnapshotStep {
    const ALL: [(Self, &'static str); 5] = [
        (Self::Closed, "closed"),
        (Self::Written, "written"),
        (Self::Committed, "kept"),
        (Self::Restarted, "held"),
        (Self::Consumed, "taken"),
    ];

    fn as_str(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|(step, _)| *step == self)
            .map_or("", |(_, name)| name)
    }

    fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(_, other)| *other == name)
            .map(|(step, _)| *step)
    }
}

/// Coordinates cluster shutdown and session restore. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SessionSnapshots {
    handle: ReplicationHandle,
    rng: Rng,
    path: PathBuf,
    mode: SnapshotMode,
    restore_timeout: Duration,
    drain_timeout: Duration,
}

impl SessionSnapshots {
    /// Creates the coordinator for this node.
    pub fn new(config: &Config, handle: ReplicationHandle, rng: Rng) -> Self {
        Self {
            handle,
            rng,
            path: config.node.state_folder.join("sessions"),
            mode: config.tickets.snapshot,
            restore_timeout: config.tickets.snapshot_wait.0,
            drain_timeout: config.cluster.drain_timeout.0,
        }
    }

    /// Requests all nodes to stop, and returns their names.
    ///
    /// # Errors
    /// Fails during an upgrade, or if a node or replication is unavailable.
    pub async fn request_shutdown(&self) -> anyhow::Result<Vec<NodeName>> {
        let status = self.handle.status().await?;
        ensure!(
            status.upgrade != UpgradeState::Open,
            "an upgrade is not finished, and nodes of the older release do not support this \
             command: stop the services on all hosts"
        );
        let unreachable: Vec<&str> = status
            .peers
            .iter()
            .filter(|peer| !(peer.present && peer.link))
            .map(|peer| peer.node.as_str())
            .collect();
        ensure!(
            unreachable.is_empty(),
            "{} cannot be reached: start it, or run castor members remove if it is gone for good",
            unreachable.join(", ")
        );
        let members = sorted_members(status.me, &status.peers);
        let list: Vec<String> = members
            .iter()
            .map(|member| member.incarnation.to_string())
            .collect();
        self.publish_sealed(SHUTDOWN_PREFIX, &list.join(" "))?;
        Ok(members.into_iter().map(|member| member.node).collect())
    }

    /// Waits until an operator requests a cluster shutdown.
    pub async fn wait_for_shutdown(&self) {
        let board = self.handle.board();
        let (mut local, mut others) = (board.own_notes(), board.peer_notes());
        loop {
            local.mark_unchanged();
            others.mark_unchanged();
            if self.is_shutdown_requested().await {
                return;
            }
            let changed = tokio::select! {
                changed = local.changed() => changed,
                changed = others.changed() => changed,
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Returns whether a cluster shutdown that includes this process has been requested.
    pub async fn is_shutdown_requested(&self) -> bool {
        let Ok(status) = self.handle.status().await else {
            return false;
        };
        let me = status.me.incarnation.to_string();
        let values = self.read_sealed(&self.handle.notes(), SHUTDOWN_PREFIX);
        values
            .values()
            .any(|list| list.split(' ').any(|incarnation| incarnation == me))
    }

    /// During a cluster shutdown, waits for all nodes to close, and saves the sessions if snapshots
    /// are enabled. Call this after the listeners are closed, but while the peers are still
    /// reachable.
    pub async fn save(&self) {
        let temp_path = self.path.with_extension("part");
        match self.try_save(&temp_path).await {
            Ok(Some(count)) => tracing::info!(
                count,
                "the sessions are kept until the cluster is started again"
            ),
            Ok(None) => {}
            Err(error) if self.mode == SnapshotMode::OnStop => {
                tracing::warn!(error = format!("{error:#}"), "the sessions are not kept");
            }
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "some nodes may still be running"
            ),
        }
        // Remove an uncommitted snapshot.
        let _ = std::fs::remove_file(&temp_path);
    }

    /// Returns the number of entries written, or `None` if no snapshot is due.
    async fn try_save(&self, temp_path: &Path) -> anyhow::Result<Option<u64>> {
        let status = self.handle.status().await?;
        if !self.is_shutdown_requested().await {
            return Ok(None);
        }
        let participants = sorted_members(status.me, &status.peers);
        let stop_id = compute_stop_id(&participants);
        lifecycle::extend_stop_timeout(
            self.drain_timeout + CLOSE_TIMEOUT + WRITE_TIMEOUT + COMMIT_LINGER,
        );
        self.barrier(
            &participants,
            participants.len(),
            SnapshotStep::Closed,
            &stop_id,
            self.drain_timeout + CLOSE_TIMEOUT,
        )
        .await
        .context("not every node has stopped")?;
        // A node that never bootstrapped has nothing new, and may still have the previous snapshot.
        if self.mode != SnapshotMode::OnStop || !self.handle.progress().borrow().bootstrapped {
            return Ok(None);
        }
        let (now, wall_time) = (self.handle.now(), self.handle.wall_now());
        let header = SnapshotHeader {
            stop_id: stop_id.clone(),
            members: participants.clone(),
            clock_offset_ms: -wall_time.offset_from(now),
        };
        let (path, handle, rng) = (temp_path.to_owned(), self.handle.clone(), self.rng.clone());
        let write = move || file::write(&path, &header, handle.store(), &handle.keyring(), &rng);
        let count = castor_util::blocking::spawn(write).await??;
        self.barrier(
            &participants,
            participants.len(),
            SnapshotStep::Written,
            &stop_id,
            WRITE_TIMEOUT,
        )
        .await
        .context("not every node has written its file")?;
        files::rename(temp_path, &self.path).with_context(|| self.path.display().to_string())?;
        // A peer that misses this loses only its own snapshot. A majority is enough.
        let _ = self
            .barrier(
                &participants,
                participants.len(),
                SnapshotStep::Committed,
                &stop_id,
                COMMIT_LINGER,
            )
            .await;
        Ok(Some(count))
    }

    /// Restores the sessions from a snapshot, if possible, and then lets the node start.
    pub async fn restore(self) {
        let consumed_path = self.path.with_extension("loading");
        match self.try_restore(&consumed_path).await {
            Ok(Some(count)) => tracing::info!(count, "restored the sessions from before the stop"),
            Ok(None) => {}
            Err(error) => {
                let unused_path = self.path.with_extension("unused");
                let _ = files::rename(&self.path, &unused_path);
                tracing::warn!(
                    error = format!("{error:#}"),
                    file = %unused_path.display(),
                    "the sessions that were kept before the stop are not used"
                );
            }
        }
        let _ = std::fs::remove_file(&consumed_path);
        // Withdraw the announcement, because the file is gone.
        let _ = self
            .handle
            .board()
            .publish(STEP_PREFIX, &GossipNotes::new());
        while let Err(ReplicationError::Busy) = self.handle.restore(Vec::new(), true).await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn try_restore(&self, consumed_path: &Path) -> anyhow::Result<Option<u64>> {
        let ring = self.handle.keyring();
        let Some(reader) = SnapshotReader::open(&self.path, &ring)
            .with_context(|| self.path.display().to_string())?
        else {
            self.wait_for_peer_restore().await;
            return Ok(None);
        };
        ensure!(
            self.mode != SnapshotMode::Off,
            "tickets.snapshot is not `on-stop` any more"
        );
        let SnapshotHeader {
            stop_id,
            members,
            clock_offset_ms,
        } = reader.header.clone();
        drop(reader);
        let majority = members.len() / 2 + 1;
        tracing::info!(
            nodes = majority,
            of = members.len(),
            within = ?self.restore_timeout,
            "there are sessions from before the stop: waiting until enough nodes are back"
        );
        let mut progress = self.handle.progress();
        let quorum = self.wait_for_restarts(&members, majority, &stop_id);
        tokio::select! {
            biased;
            _ = progress.wait_for(|progress| progress.bootstrapped) => bail!("the cluster has been started without them"),
            quorum = quorum => quorum?,
        }
        let peers = self.handle.status().await?.peers;
        ensure!(
            !peers.iter().any(is_serving),
            "the cluster has been started without them"
        );
        let now = self.handle.now();
        let offset = -self.handle.wall_now().offset_from(now);
        ensure!(
            offset.abs_diff(clock_offset_ms) <= MAX_CLOCK_SHIFT_MS,
            "the clocks of the hosts were changed in the meantime"
        );
        files::rename(&self.path, consumed_path)
            .with_context(|| self.path.display().to_string())?;
        tokio::select! {
            biased;
            result = self.barrier(&members, majority, SnapshotStep::Consumed, &stop_id, self.restore_timeout) => {
                result.context("too few of the stopped nodes are resuming their sessions")?;
            }
            // The peers were faster, and this node has already bootstrapped from them.
            _ = progress.wait_for(|progress| progress.bootstrapped) => return Ok(None),
        }
        let mut reader = SnapshotReader::open(consumed_path, &ring)?.context("the file is gone")?;
        let mut count = 0;
        loop {
            let entries = reader.next_entries()?;
            if entries.is_empty() {
                return Ok(Some(count));
            }
            count += entries.len() as u64;
            self.handle.restore(entries, false).await?;
        }
    }

    async fn wait_for_restarts(
        &self,
        members: &[Member],
        majority: usize,
        stop_id: &str,
    ) -> anyhow::Result<()> {
        self.barrier(
            members,
            majority,
            SnapshotStep::Restarted,
            stop_id,
            self.restore_timeout,
        )
        .await
        .context("too few of the stopped nodes are back")?;
        // Wait briefly for the rest. One of them may already be serving, and have ended
        // sessions.
        let _ = self
            .barrier(
                members,
                members.len(),
                SnapshotStep::Restarted,
                stop_id,
                DISCOVERY_TIMEOUT,
            )
            .await;
        Ok(())
    }

    /// Keeps a node without a snapshot from starting an empty cluster while its peers restore
    /// theirs.
    async fn wait_for_peer_restore(&self) {
        if self.mode != SnapshotMode::OnStop {
            return;
        }
        let mut notes = self.handle.board().peer_notes();
        let has_snapshot = |notes: &BTreeMap<NodeName, GossipNotes>| {
            self.peer_steps(notes)
                .values()
                .any(|(step, _)| *step >= SnapshotStep::Restarted)
        };
        if timeout(DISCOVERY_TIMEOUT, notes.wait_for(has_snapshot))
            .await
            .is_ok()
        {
            let mut progress = self.handle.progress();
            let _ = timeout(
                self.restore_timeout,
                progress.wait_for(|progress| progress.bootstrapped),
            )
            .await;
        }
    }

    /// Announces a step, and waits until `required` members, including this one, have reached it.
    async fn barrier(
        &self,
        members: &[Member],
        required: usize,
        step: SnapshotStep,
        stop_id: &str,
        limit: Duration,
    ) -> anyhow::Result<()> {
        self.publish_sealed(STEP_PREFIX, &format!("{} {stop_id}", step.as_str()))?;
        let others: BTreeSet<&NodeName> = members
            .iter()
            .map(|member| &member.node)
            .filter(|node| *node != self.handle.node())
            .collect();
        let mut notes = self.handle.board().peer_notes();
        let deadline: Instant = timer_now() + limit;
        loop {
            let steps = self.peer_steps(&notes.borrow_and_update().clone());
            let has_reached = |node: &&&NodeName| {
                steps
                    .get(**node)
                    .is_some_and(|(peer_step, peer_id)| *peer_step >= step && peer_id == stop_id)
            };
            let reached = others.iter().filter(has_reached).count() + 1;
            if reached >= required {
                return Ok(());
            }
            if !matches!(timeout_at(deadline, notes.changed()).await, Ok(Ok(()))) {
                bail!("{reached} of {} after {} s", members.len(), limit.as_secs());
            }
        }
    }

    /// Gossips a sealed value, which only a holder of the cluster's keys can produce.
    fn publish_sealed(&self, prefix: &str, text: &str) -> anyhow::Result<()> {
        let ring = self.handle.keyring();
        let nonce = self.rng.bytes();
        let sealed = SealedValue::seal(
            &ring,
            KeyPurpose::KeyExchange,
            prefix.as_bytes(),
            nonce,
            text.as_bytes(),
        )?;
        let notes = GossipNotes::from([("now".to_owned(), sealed.to_text())]);
        self.handle.board().publish(prefix, &notes)?;
        Ok(())
    }

    fn read_sealed(
        &self,
        notes: &BTreeMap<NodeName, GossipNotes>,
        prefix: &str,
    ) -> BTreeMap<NodeName, String> {
        let ring = self.handle.keyring();
        let open = |notes: &GossipNotes| {
            let (_, text) = notes_in_namespace(notes, prefix).next()?;
            let sealed = SealedValue::from_text(text).ok()?;
            let opened = sealed
                .open(&ring, KeyPurpose::KeyExchange, prefix.as_bytes())
                .ok()?;
            String::from_utf8(opened.plaintext.to_vec()).ok()
        };
        let values = notes
            .iter()
            .filter_map(|(node, notes)| Some((node.clone(), open(notes)?)));
        values.collect()
    }

    fn peer_steps(
        &self,
        notes: &BTreeMap<NodeName, GossipNotes>,
    ) -> BTreeMap<NodeName, (SnapshotStep, String)> {
        let parse = |text: String| {
            let (step, stop_id) = text.split_once(' ')?;
            Some((SnapshotStep::parse(step)?, stop_id.to_owned()))
        };
        let values = self.read_sealed(notes, STEP_PREFIX).into_iter();
        values
            .filter_map(|(node, text)| Some((node, parse(text)?)))
            .collect()
    }
}

fn is_serving(peer: &PeerStatus) -> bool {
    peer.present && matches!(peer.phase, Some(Phase::Ready | Phase::Draining))
}

/// Returns all members, in the same order on every node.
fn sorted_members(me: Member, peers: &[PeerStatus]) -> Vec<Member> {
    let peers = peers.iter().filter_map(|peer| peer.member.clone());
    let mut members: Vec<Member> = peers.chain([me]).collect();
    members.sort();
    members
}

/// Identifies a shutdown by the incarnations that it stops.
fn compute_stop_id(members: &[Member]) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 stop v1");
    for member in members {
        hasher.update(&member.incarnation.0);
    }
    let digest = hasher.finalize().to_hex();
    digest.as_str().chars().take(32).collect()
}
