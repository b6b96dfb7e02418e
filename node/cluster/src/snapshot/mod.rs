//! Stops the whole cluster together, and keeps its sessions meanwhile.
//!
//! `castor shutdown` tells all nodes to stop. Each finishes what was begun, closes its listeners, and says so. When all
//! have, nothing can change any more: each writes what it has to its disk, and the file counts only when all have written.
//! At the next start the nodes take the sessions back when more than half of the stopped ones are there with their files, and
//! each puts its file away before any of them serves. So no file is used twice, and a session that somebody has ended since
//! does not come back. Service tickets and votes are never kept.
//!
//! Promises: a step that fails costs the sessions, never their correctness; the log says why, and the node starts all the
//! same.

mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use castor_proto::ids::{Member, NodeName};
use castor_proto::message::Phase;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use castor_replication::driver::{Handle, Notes, RequestError, of_part};
use castor_replication::engine::{PeerStatus, Upgrade};
use tokio::time::{Instant, timeout, timeout_at};

use castor_config::Config;
use castor_config::types::Snapshot;
use castor_ops::lifecycle;
use castor_util::clock::{Rng, timer_now};
use file::{Head, Reader};

/// The note that stops all nodes: the processes that it is for.
const ALL: &str = "stop-all";
/// The note that says how far a node has come, and in which stop.
const STEP: &str = "stop-step";
/// How long the nodes may need to finish what was begun, beyond `cluster.drain_timeout`.
const CLOSING: Duration = Duration::from_secs(10);
/// How long the slowest disk may take.
const WRITING: Duration = Duration::from_secs(300);
/// How long a node stays for the others to learn that it has finished: gossip needs half a second.
const FAREWELL: Duration = Duration::from_secs(2);
/// How long a node without a file waits to hear of others that have one.
const HEARSAY: Duration = Duration::from_secs(2);
/// Pause before a busy replica is asked again.
const RETRY: Duration = Duration::from_millis(100);
/// Tickets end by ticket time. When that was set anew by more than this, they would end at a wrong time.
const AHEAD_MAX_MS: u64 = 60_000;

/// How far a node has come. Each step includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// It takes no requests any more.
    Closed,
    /// Its file is written.
    Written,
    /// Its file counts.
    Kept,
    /// It has started again, and has the file.
    Held,
    /// It will not use the file again.
    Taken,
}

impl Step {
    const ALL: [(Self, &'static str); 5] = [
        (Self::Closed, "closed"),
        (Self::Written, "written"),
        (Self::Kept, "kept"),
        (Self::Held, "held"),
        (Self::Taken, "taken"),
    ];

    fn word(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|(step, _)| *step == self)
            .map_or("", |(_, word)| word)
    }

    fn parse(word: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(_, known)| *known == word)
            .map(|(step, _)| *step)
    }
}

/// Knows how a node stops and starts together with the others; cheap to clone.
#[derive(Clone, Debug)]
pub struct Snapshots {
    handle: Handle,
    rng: Rng,
    path: PathBuf,
    wanted: bool,
    wait: Duration,
    drain: Duration,
}

impl Snapshots {
    /// For a node with this configuration.
    pub fn new(config: &Config, handle: Handle, rng: Rng) -> Self {
        Self {
            handle,
            rng,
            path: config.node.state_folder.join("sessions"),
            wanted: config.tickets.snapshot == Snapshot::OnStop,
            wait: config.tickets.snapshot_wait.0,
            drain: config.cluster.drain_timeout.0,
        }
    }

    // ---- stopping ----------------------------------------------------------------------------

    /// Tells all nodes to stop. Returns their names.
    ///
    /// # Errors
    /// Some node cannot be told, or replication cannot answer.
    pub async fn ask_all(&self) -> anyhow::Result<Vec<NodeName>> {
        let status = self.handle.status().await?;
        ensure!(
            status.upgrade != Upgrade::Open,
            "an upgrade is not finished, and nodes of the older release do not support this \
             command: stop the services on all hosts"
        );
        let away: Vec<&str> = status
            .peers
            .iter()
            .filter(|peer| !(peer.there && peer.link))
            .map(|peer| peer.node.as_str())
            .collect();
        ensure!(
            away.is_empty(),
            "{} cannot be reached: start it, or run castor members remove if it is gone for good",
            away.join(", ")
        );
        let members = members(status.me, &status.peers);
        let list: Vec<String> = members
            .iter()
            .map(|member| member.incarnation.to_string())
            .collect();
        self.tell(ALL, &list.join(" "))?;
        Ok(members.into_iter().map(|member| member.node).collect())
    }

    /// Returns when an operator stops all nodes, this one included.
    pub async fn asked(&self) {
        let board = self.handle.board();
        let (mut own, mut others) = (board.own(), board.others());
        loop {
            own.mark_unchanged();
            others.mark_unchanged();
            if self.is_asked().await {
                return;
            }
            let changed = tokio::select! {
                changed = own.changed() => changed,
                changed = others.changed() => changed,
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Whether an operator has stopped all nodes while this process was one of them.
    pub async fn is_asked(&self) -> bool {
        let Ok(status) = self.handle.status().await else {
            return false;
        };
        let me = status.me.incarnation.to_string();
        let told = self.open_notes(&self.handle.notes(), ALL);
        told.values()
            .any(|list| list.split(' ').any(|incarnation| incarnation == me))
    }

    /// When an operator stops the whole cluster: waits until all nodes know it, and keeps the sessions if that is wanted. Call
    /// it when this node takes no requests any more, and the others can still be reached.
    pub async fn keep(&self) {
        let part = self.path.with_extension("part");
        match self.write_together(&part).await {
            Ok(Some(count)) => tracing::info!(
                count,
                "the sessions are kept until the cluster is started again"
            ),
            Ok(None) => {}
            Err(error) if self.wanted => {
                tracing::warn!(error = format!("{error:#}"), "the sessions are not kept");
            }
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "some nodes may still be running"
            ),
        }
        // Whatever is left did not count.
        let _ = std::fs::remove_file(&part);
    }

    /// Returns how many entries were written; `None` if other nodes go on.
    async fn write_together(&self, part: &Path) -> anyhow::Result<Option<u64>> {
        let status = self.handle.status().await?;
        if !self.is_asked().await {
            return Ok(None);
        }
        let all = members(status.me, &status.peers);
        let stop = name_of(&all);
        lifecycle::extend(self.drain + CLOSING + WRITING + FAREWELL);
        self.until(&all, all.len(), (Step::Closed, &stop), self.drain + CLOSING)
            .await
            .context("not every node has stopped")?;
        // A node that has not started yet has nothing new, and may still have the file of the last stop.
        if !self.wanted || !self.handle.progress().borrow().bootstrapped {
            return Ok(None);
        }
        let (now, date) = (self.handle.now(), self.handle.date_now());
        let head = Head {
            stop: stop.clone(),
            members: all.clone(),
            ahead_ms: now.cast_signed() - date.cast_signed(),
        };
        let (path, handle, rng) = (part.to_owned(), self.handle.clone(), self.rng.clone());
        let writing = move || file::write(&path, &head, handle.store(), &handle.keyring(), &rng);
        let count = tokio::task::spawn_blocking(writing).await??;
        self.until(&all, all.len(), (Step::Written, &stop), WRITING)
            .await
            .context("not every node has written its file")?;
        std::fs::rename(part, &self.path).with_context(|| self.path.display().to_string())?;
        // Who does not hear of it in time does without its file: more than half are enough.
        let _ = self
            .until(&all, all.len(), (Step::Kept, &stop), FAREWELL)
            .await;
        Ok(Some(count))
    }

    // ---- starting ----------------------------------------------------------------------------

    /// Takes the sessions back that the cluster kept when it was stopped, and lets the node start.
    pub async fn take_back(self) {
        let taken = self.path.with_extension("taken");
        match self.read_together(&taken).await {
            Ok(Some(count)) => tracing::info!(count, "restored the sessions from before the stop"),
            Ok(None) => {}
            Err(error) => {
                let aside = self.path.with_extension("unused");
                let _ = std::fs::rename(&self.path, &aside);
                tracing::warn!(
                    error = format!("{error:#}"),
                    file = %aside.display(),
                    "the sessions that were kept before the stop are not used"
                );
            }
        }
        let _ = std::fs::remove_file(&taken);
        // Others must not count on a file that is gone.
        let _ = self.handle.board().publish(STEP, &Notes::new());
        while let Err(RequestError::Busy) = self.handle.restore(Vec::new(), true).await {
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn read_together(&self, taken: &Path) -> anyhow::Result<Option<u64>> {
        let ring = self.handle.keyring();
        let Some(reader) =
            Reader::open(&self.path, &ring).with_context(|| self.path.display().to_string())?
        else {
            self.hear_of_others().await;
            return Ok(None);
        };
        ensure!(self.wanted, "tickets.snapshot is not `on-stop` any more");
        let Head {
            stop,
            members,
            ahead_ms,
        } = reader.head.clone();
        drop(reader);
        let half = members.len() / 2 + 1;
        tracing::info!(
            nodes = half,
            of = members.len(),
            within = ?self.wait,
            "there are sessions from before the stop: waiting until enough nodes are back"
        );
        let mut progress = self.handle.progress();
        let company = async {
            self.until(&members, half, (Step::Held, &stop), self.wait)
                .await
                .context("too few of the stopped nodes are back")?;
            // One that is missing may serve already, and sessions may have been ended there.
            let _ = self
                .until(&members, members.len(), (Step::Held, &stop), HEARSAY)
                .await;
            anyhow::Ok(())
        };
        tokio::select! {
            biased;
            _ = progress.wait_for(|progress| progress.bootstrapped) => bail!("the cluster has been started without them"),
            company = company => company?,
        }
        let peers = self.handle.status().await?.peers;
        ensure!(
            !peers.iter().any(serves),
            "the cluster has been started without them"
        );
        let ahead = self.handle.now().cast_signed() - self.handle.date_now().cast_signed();
        ensure!(
            ahead.abs_diff(ahead_ms) <= AHEAD_MAX_MS,
            "the clocks of the hosts were changed in the meantime"
        );
        std::fs::rename(&self.path, taken).with_context(|| self.path.display().to_string())?;
        std::fs::File::open(taken.parent().unwrap_or(taken))?.sync_all()?;
        tokio::select! {
            biased;
            gone_on = self.until(&members, half, (Step::Taken, &stop), self.wait) => {
                gone_on.context("too few of the stopped nodes are resuming their sessions")?;
            }
            // The others were faster, and have given this node the sessions already.
            _ = progress.wait_for(|progress| progress.bootstrapped) => return Ok(None),
        }
        let mut reader = Reader::open(taken, &ring)?.context("the file is gone")?;
        let mut count = 0;
        loop {
            let entries = reader.entries()?;
            if entries.is_empty() {
                return Ok(Some(count));
            }
            count += entries.len() as u64;
            self.handle.restore(entries, false).await?;
        }
    }

    /// A node that has no file, because its disk is new, does not start an empty cluster beside others that have one.
    async fn hear_of_others(&self) {
        if !self.wanted {
            return;
        }
        let mut notes = self.handle.board().others();
        let holds = |notes: &BTreeMap<NodeName, Notes>| {
            self.steps(notes)
                .values()
                .any(|(step, _)| *step >= Step::Held)
        };
        if timeout(HEARSAY, notes.wait_for(holds)).await.is_ok() {
            let mut progress = self.handle.progress();
            let _ = timeout(
                self.wait,
                progress.wait_for(|progress| progress.bootstrapped),
            )
            .await;
        }
    }

    // ---- what the nodes tell each other ------------------------------------------------------

    /// Says that this node has come so far, and waits until `enough` of the members have, too.
    async fn until(
        &self,
        members: &[Member],
        enough: usize,
        step: (Step, &str),
        limit: Duration,
    ) -> anyhow::Result<()> {
        self.tell(STEP, &format!("{} {}", step.0.word(), step.1))?;
        let others: BTreeSet<&NodeName> = members
            .iter()
            .map(|member| &member.node)
            .filter(|node| *node != self.handle.node())
            .collect();
        let mut notes = self.handle.board().others();
        let end: Instant = timer_now() + limit;
        loop {
            let steps = self.steps(&notes.borrow_and_update().clone());
            let is_there = |node: &&&NodeName| {
                steps
                    .get(**node)
                    .is_some_and(|(at, stop)| *at >= step.0 && stop == step.1)
            };
            let there = others.iter().filter(is_there).count() + 1;
            if there >= enough {
                return Ok(());
            }
            if !matches!(timeout_at(end, notes.changed()).await, Ok(Ok(()))) {
                bail!("{there} of {} after {} s", members.len(), limit.as_secs());
            }
        }
    }

    /// Sealed, so that only a node with the cluster's keys can say it.
    fn tell(&self, what: &str, text: &str) -> anyhow::Result<()> {
        let ring = self.handle.keyring();
        let nonce = self.rng.bytes();
        let sealed = SealedValue::seal(
            &ring,
            Purpose::KeyExchange,
            what.as_bytes(),
            nonce,
            text.as_bytes(),
        )?;
        let notes = Notes::from([("now".to_owned(), sealed.to_text())]);
        self.handle.board().publish(what, &notes)?;
        Ok(())
    }

    fn open_notes(
        &self,
        notes: &BTreeMap<NodeName, Notes>,
        what: &str,
    ) -> BTreeMap<NodeName, String> {
        let ring = self.handle.keyring();
        let open = |notes: &Notes| {
            let (_, text) = of_part(notes, what).next()?;
            let sealed = SealedValue::from_text(text).ok()?;
            let opened = sealed
                .open(&ring, Purpose::KeyExchange, what.as_bytes())
                .ok()?;
            String::from_utf8(opened.plaintext.to_vec()).ok()
        };
        let told = notes
            .iter()
            .filter_map(|(node, notes)| Some((node.clone(), open(notes)?)));
        told.collect()
    }

    fn steps(&self, notes: &BTreeMap<NodeName, Notes>) -> BTreeMap<NodeName, (Step, String)> {
        let parse = |text: String| {
            let (step, stop) = text.split_once(' ')?;
            Some((Step::parse(step)?, stop.to_owned()))
        };
        let told = self.open_notes(notes, STEP).into_iter();
        told.filter_map(|(node, text)| Some((node, parse(text)?)))
            .collect()
    }
}

fn serves(peer: &PeerStatus) -> bool {
    peer.there && matches!(peer.phase, Some(Phase::Ready | Phase::Draining))
}

/// All members, in the same order on every node.
fn members(me: Member, peers: &[PeerStatus]) -> Vec<Member> {
    let peers = peers.iter().filter_map(|peer| peer.member.clone());
    let mut all: Vec<Member> = peers.chain([me]).collect();
    all.sort();
    all
}

/// The name of a stop: the processes that end with it.
fn name_of(members: &[Member]) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 stop v1");
    for member in members {
        hasher.update(&member.incarnation.0);
    }
    let digest = hasher.finalize().to_hex();
    digest.as_str().chars().take(32).collect()
}
