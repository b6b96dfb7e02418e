//! Maintains the member list: turns gossip's results into events, and dials the addresses that it
//! reports.
//!
//! The library forgets dead nodes within a minute. Here a dead node stays a member until it has
//! been gone for `forget_after`, or an operator removes it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use castor_proto::ids::{Incarnation, Member, NodeName, ZoneName};
use castor_proto::limits::MAX_MEMBERS;
use chitchat::{Chitchat, ChitchatHandle, ChitchatId, NodeState};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use super::failure_detector::{FailureDetector, Observation};
use super::gossip_keys::{
    JOURNAL_WITH_ARCHIVE, KEY_CLOCK, KEY_HEARD, KEY_INCARNATION, KEY_JOURNAL, KEY_PHASE,
    KEY_UPGRADE, KEY_WIRE, KEY_ZONE, parse_clock, parse_phase, parse_upgrade,
};
use super::gossip_rounds::{ExtraRounds, ROUND_INTERVAL};
use super::shared::{MemberInfo, NetworkState};
use super::transport::NetEvent;
use super::{clock, removals};
use crate::engine::{GossipMember, UpgradeState};

/// How often the addresses of known members are marked as in use.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);

/// All current and former peers.
pub(super) struct MemberTracker {
    shared: Arc<NetworkState>,
    /// Addresses to gossip with at once.
    gossip_targets: mpsc::Receiver<SocketAddr>,
    members: BTreeMap<NodeName, MemberInfo>,
    /// When each node was last found alive, accurate to [`REVIEW_INTERVAL`].
    alive_at: BTreeMap<NodeName, Instant>,
    detector: FailureDetector,
    extra_rounds: ExtraRounds,
    /// The gossip state of the live processes, including this one.
    live: LiveNodes,
    /// Members that operators have removed on other nodes.
    removed: BTreeSet<Member>,
    /// Members that were banned.
    banned: BTreeSet<Member>,
}

type LiveNodes = BTreeMap<ChitchatId, NodeState>;

impl MemberTracker {
    pub(super) fn new(
        shared: Arc<NetworkState>,
        gossip_targets: mpsc::Receiver<SocketAddr>,
    ) -> Self {
        Self {
            extra_rounds: ExtraRounds::new(shared.me.incarnation.0[0]),
            shared,
            gossip_targets,
            members: BTreeMap::new(),
            alive_at: BTreeMap::new(),
            detector: FailureDetector::default(),
            live: LiveNodes::new(),
            removed: BTreeSet::new(),
            banned: BTreeSet::new(),
        }
    }

    /// Tracks members for one run of the library.
    pub(super) async fn run(&mut self, handle: &ChitchatHandle) {
        let mut review = tokio::time::interval(REVIEW_INTERVAL);
        let mut rounds = tokio::time::interval(ROUND_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut removals = self.shared.removals.subscribe();
        let mut banned = self.shared.config.board.banned();
        // The ban list may have changed since the network started.
        banned.mark_changed();
        loop {
            tokio::select! {
                _ = rounds.tick() => self.run_round(handle).await,
                Ok(()) = removals.changed() => {
                    let current = removals.borrow_and_update().clone();
                    update_own_state(&self.shared, handle, |own| current.publish(own)).await;
                    if self.forget_removed().await {
                        self.publish_members().await;
                    }
                }
                Ok(()) = banned.changed() => {
                    let banned = banned.borrow_and_update().clone();
                    self.shared.registry().set_banned(&banned);
                    self.refresh().await;
                }
                Some(address) = self.gossip_targets.recv() => {
                    gossip_with(handle, address);
                    // The new link may belong to a node that has rejoined under a banned name.
                    if !self.shared.registry().bans().is_empty() {
                        self.refresh().await;
                    }
                }
                _ = review.tick() => {
                    let forgotten = self.forget_expired();
                    if self.forget_removed().await || forgotten {
                        self.publish_members().await;
                    }
                    self.dial_all();
                }
            }
        }
    }

    async fn run_round(&mut self, handle: &ChitchatHandle) {
        let has_news = handle.with_chitchat(|gossip| self.check(gossip)).await;
        if has_news || self.detector.has_older_witness() {
            self.extra_rounds.request();
        }

        // A peer without heartbeats is heard only through gossip, for example while it lacks a key.
        let now = clock::instant();
        let links = self.shared.registry().links();
        let targets = self.extra_rounds.next_targets(links, |link| {
            self.shared.last_heartbeat.is_overdue(&link.member, now)
                || !self.detector.is_alive(&link.member)
        });
        for link in targets {
            gossip_with(handle, link.address);
        }

        if has_news {
            self.refresh().await;
        }
    }

    /// Runs the failure detector. Returns whether the live processes or their states have changed.
    fn check(&mut self, gossip: &mut Chitchat) -> bool {
        // A restarted library knows no peer yet, and its peers still know its earlier generation.
        // In both cases the newest state of a process comes last.
        let mut processes = BTreeMap::new();
        for (id, state) in self.live.iter().chain(gossip.node_states()) {
            if let Some(member) = parse_process(id, state) {
                processes.insert(member, state);
            }
        }
        processes.remove(&self.shared.me);

        let observations: Vec<Observation<'_>> = processes
            .iter()
            .map(|(member, state)| self.observe(member, state))
            .collect();
        self.detector.check(&observations, clock::instant());

        processes.retain(|member, _| self.detector.is_alive(member));
        let mut live: Vec<ChitchatId> = processes
            .values()
            .map(|state| state.chitchat_id().clone())
            .collect();
        live.push(gossip.self_chitchat_id().clone());

        let heard = self.detector.list_heard();
        change_own_state(&self.shared, gossip, |own| own.set(KEY_HEARD, &heard));
        self.copy_states(gossip, live)
    }

    fn observe<'a>(&self, member: &Member, state: &'a NodeState) -> Observation<'a> {
        let heartbeat_at = self.shared.last_heartbeat.get(member);
        Observation {
            member: member.clone(),
            heard_at: heartbeat_at.max(self.shared.last_gossip.get(member)),
            gossip_count: state.heartbeat().into(),
            heard_list: state.get(KEY_HEARD),
        }
    }

    /// Updates [`Self::live`], and returns whether it has changed.
    fn copy_states(&mut self, gossip: &Chitchat, live: Vec<ChitchatId>) -> bool {
        let count = self.live.len();
        self.live.retain(|id, _| live.contains(id));
        let mut has_changed = self.live.len() < count;

        for id in live {
            if let Some(state) = gossip.node_state(&id)
                && self.live.get(&id).map(NodeState::max_version) < Some(state.max_version())
            {
                self.live.insert(id, state.clone());
                has_changed = true;
            }
        }
        has_changed
    }

    async fn refresh(&mut self) {
        self.removed = removals::read_all(self.live.values());
        let others = self.live.iter().filter_map(|(id, state)| {
            let member = parse_process(id, state)?;
            self.is_valid_peer(&member).then_some((member.node, state))
        });
        self.shared.config.board.update_peer_notes(others);
        let changed = self.update();
        if self.forget_removed().await || changed {
            self.publish_members().await;
        }
        self.dial_all();
    }

    /// Returns whether `member` is another node and is not banned.
    fn is_valid_peer(&self, member: &Member) -> bool {
        member.node != self.shared.me.node && !self.shared.registry().is_banned(member)
    }

    async fn publish_members(&self) {
        let members: Vec<MemberInfo> = self.members.values().cloned().collect();
        let summarize = |info: &MemberInfo| GossipMember {
            member: info.member.clone(),
            alive: info.alive,
            clock: info.clock,
            zone: info.zone.clone(),
            wire: info.wire.as_deref().and_then(parse_max_version),
            upgrade: info.upgrade,
            has_journal: info.has_journal,
            has_archive: info.has_archive,
        };
        let gossip = members.iter().map(summarize).collect();
        self.shared.members.send_replace(members);
        self.shared.emit(NetEvent::Gossip(gossip)).await;
    }

    /// Applies the states of the live nodes, and returns whether anything changed.
    fn update(&mut self) -> bool {
        let before = self.members.clone();
        for member in self.members.values_mut() {
            member.alive = false;
        }
        for (id, state) in &self.live {
            let Some(member) = parse_member(id, state) else {
                continue;
            };
            if !self.is_valid_peer(&member.member) {
                continue;
            }
            let existing = self.members.get(&member.member.node);
            if existing
                .is_none_or(|existing| !existing.alive || existing.generation <= member.generation)
            {
                self.members.insert(member.member.node.clone(), member);
            }
        }

        while self.members.len() > MAX_MEMBERS {
            let dead = self.members.values().filter(|member| !member.alive);
            let Some(oldest) = dead.min_by_key(|member| member.generation) else {
                break;
            };
            let oldest = oldest.member.node.clone();
            self.members.remove(&oldest);
        }
        self.members != before
    }

    /// Removes members that have been gone for too long. Returns whether there were any.
    fn forget_expired(&mut self) -> bool {
        let now = clock::instant();
        let forget_after = self.shared.config.gossip.forget_after;
        let before = self.members.len();
        self.members.retain(|node, member| {
            let alive_at = self.alive_at.entry(node.clone()).or_insert(now);
            if member.alive {
                *alive_at = now;
            }
            now.duration_since(*alive_at) < forget_after
        });
        self.alive_at
            .retain(|node, _| self.members.contains_key(node));
        self.members.len() != before
    }

    /// Drops members that operators have banned, or have removed while they were dead. Returns
    /// whether there were any.
    ///
    /// The removals are reported on every call, because the engine keeps a member until its link
    /// has ended.
    async fn forget_removed(&mut self) -> bool {
        let alive = || self.members.values().filter(|member| member.alive);
        self.shared
            .removals
            .send_if_modified(|own| own.withdraw(alive().map(|member| &member.member)));
        let own = self.shared.removals.borrow().clone();
        let before = self.members.len();
        self.members.retain(|_, member| {
            let removed = self.removed.contains(&member.member) || own.contains(&member.member);
            member.alive || !removed
        });
        self.forget_banned();
        let alive: BTreeSet<&Member> = self.members.values().map(|member| &member.member).collect();
        let gone = self.removed.iter().chain(&self.banned);
        for member in gone.filter(|member| !alive.contains(member)) {
            self.shared.emit(NetEvent::Removed(member.clone())).await;
        }
        self.members.len() != before
    }

    fn forget_banned(&mut self) {
        let registry = self.shared.registry();
        self.banned.retain(|member| registry.is_banned(member));
        let banned = &mut self.banned;
        self.members.retain(|_, info| {
            let stays = !registry.is_banned(&info.member);
            if !stays {
                banned.insert(info.member.clone());
            }
            stays
        });
    }

    fn dial_all(&self) {
        for member in self.members.values() {
            self.shared.dial(member.address);
        }
    }
}

/// Changes this process's published state. The library sends under the same lock, so the new
/// version is recorded before any peer can see it.
pub(super) async fn update_own_state(
    shared: &NetworkState,
    handle: &ChitchatHandle,
    change: impl Fn(&mut NodeState),
) {
    handle
        .with_chitchat(|gossip| change_own_state(shared, gossip, &change))
        .await;
}

fn change_own_state(shared: &NetworkState, gossip: &mut Chitchat, change: impl Fn(&mut NodeState)) {
    let own = gossip.self_node_state();
    change(own);
    shared
        .gossip_version
        .store(own.max_version(), Ordering::Relaxed);
}

fn gossip_with(handle: &ChitchatHandle, address: SocketAddr) {
    // Fails only if the library has ended, which another task handles.
    let _ = handle.gossip(address);
}

fn parse_process(id: &ChitchatId, state: &NodeState) -> Option<Member> {
    Some(Member {
        node: NodeName::parse(&id.node_id).ok()?,
        incarnation: Incarnation::parse(state.get(KEY_INCARNATION)?)?,
    })
}

fn parse_member(id: &ChitchatId, state: &NodeState) -> Option<MemberInfo> {
    Some(MemberInfo {
        member: parse_process(id, state)?,
        generation: id.generation_id,
        address: id.gossip_advertise_addr,
        alive: true,
        phase: state.get(KEY_PHASE).and_then(parse_phase),
        has_journal: state.get(KEY_JOURNAL).is_some(),
        has_archive: state
            .get(KEY_JOURNAL)
            .and_then(|version| version.parse().ok())
            >= Some(JOURNAL_WITH_ARCHIVE),
        zone: state
            .get(KEY_ZONE)
            .and_then(|zone| ZoneName::parse(zone).ok()),
        wire: state.get(KEY_WIRE).map(str::to_owned),
        clock: state.get(KEY_CLOCK).and_then(parse_clock),
        upgrade: state
            .get(KEY_UPGRADE)
            .map_or(UpgradeState::None, parse_upgrade),
    })
}

/// The newest wire version in the range that a member publishes.
fn parse_max_version(range: &str) -> Option<u16> {
    range.rsplit('-').next()?.parse().ok()
}
