//! Keeps the list of members: turns what gossip reports into events, and its addresses into calls.
//!
//! The list outlives the library's memory, which forgets dead nodes within a minute: a dead node stays a member until it
//! has been gone for `forget_after`, or an operator removes it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use castor_proto::ids::{Incarnation, Member, NodeName, ZoneName};
use castor_proto::limits::MEMBERS_MAX;
use chitchat::{ChitchatHandle, ChitchatId, NodeState};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::gossip_keys::{
    KEY_CLOCK, KEY_INCARNATION, KEY_PHASE, KEY_UPGRADE, KEY_WIRE, KEY_ZONE, clock_of, phase_of,
    upgrade_of,
};
use super::shared::{MemberInfo, Shared};
use super::transport::NetEvent;
use super::{clock, removals};
use crate::engine::{GossipMember, Upgrade};

/// How often the addresses of known members are marked as in use, and split clusters are looked
/// for.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);

/// All nodes that are there, or were.
pub(super) struct Members {
    shared: Arc<Shared>,
    /// Addresses to gossip with at once.
    greetings: mpsc::Receiver<SocketAddr>,
    seen: BTreeMap<NodeName, MemberInfo>,
    /// When each node was last found alive, accurate to [`REVIEW_INTERVAL`].
    alive_at: BTreeMap<NodeName, Instant>,
    /// When to check again a member that the library has given up after too short a silence.
    doubtful_until: Option<Instant>,
    /// Members that operators have removed on other nodes.
    removed: BTreeSet<Member>,
    /// Members that were banned.
    banned: BTreeSet<Member>,
}

type Live = BTreeMap<ChitchatId, NodeState>;

impl Members {
    pub(super) fn new(shared: Arc<Shared>, greetings: mpsc::Receiver<SocketAddr>) -> Self {
        Self {
            shared,
            greetings,
            seen: BTreeMap::new(),
            alive_at: BTreeMap::new(),
            doubtful_until: None,
            removed: BTreeSet::new(),
            banned: BTreeSet::new(),
        }
    }

    /// Follows one run of the library.
    pub(super) async fn run(&mut self, library: &ChitchatHandle) {
        let mut live = library
            .with_chitchat(|gossip| gossip.live_nodes_watcher())
            .await;
        let mut review = tokio::time::interval(REVIEW_INTERVAL);
        let mut removals = self.shared.removals.subscribe();
        let mut banned = self.shared.config.board.banned();
        // It may have changed since the network started.
        banned.mark_changed();
        loop {
            let doubtful = self.doubtful_until;
            tokio::select! {
                changed = live.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.look(&mut live).await;
                }
                () = wait_until(doubtful) => self.look(&mut live).await,
                Ok(()) = removals.changed() => {
                    let wanted = removals.borrow_and_update().clone();
                    say(&self.shared, library, |own| wanted.publish(own)).await;
                    if self.forget_removed().await {
                        self.tell().await;
                    }
                }
                Ok(()) = banned.changed() => {
                    let banned = banned.borrow_and_update().clone();
                    self.shared.registry().set_banned(&banned);
                    self.look(&mut live).await;
                }
                Some(address) = self.greetings.recv() => {
                    greet(library, address);
                    // The new link may be that of the successor of a banned node.
                    if !self.shared.registry().bans().is_empty() {
                        self.look(&mut live).await;
                    }
                }
                _ = review.tick() => {
                    let forgotten = self.forget_gone();
                    if self.forget_removed().await || forgotten {
                        self.tell().await;
                    }
                    self.call_all();
                    self.greet_strangers(library);
                }
            }
        }
    }

    async fn look(&mut self, live: &mut watch::Receiver<Live>) {
        let picture = live.borrow_and_update().clone();
        self.removed = removals::published(picture.values());
        let others = picture.iter().filter_map(|(id, state)| {
            let member = member_of(id, state)?.member;
            self.is_other(&member).then_some((member.node, state))
        });
        self.shared.config.board.hear(others);
        let different = self.update(&picture);
        if self.forget_removed().await || different {
            self.tell().await;
        }
        self.call_all();
    }

    /// Whether this is the process of another node that may be a member.
    fn is_other(&self, member: &Member) -> bool {
        member.node != self.shared.me.node && !self.shared.registry().is_banned(member)
    }

    async fn tell(&self) {
        let members: Vec<MemberInfo> = self.seen.values().cloned().collect();
        let brief = |info: &MemberInfo| GossipMember {
            member: info.member.clone(),
            alive: info.alive,
            clock: info.clock,
            zone: info.zone.clone(),
            wire: info.wire.as_deref().and_then(newest),
            upgrade: info.upgrade,
        };
        let gossip = members.iter().map(brief).collect();
        self.shared.members.send_replace(members);
        self.shared.emit(NetEvent::Gossip(gossip)).await;
    }

    /// Takes in which nodes are alive now. Returns whether anything has changed.
    fn update(&mut self, picture: &Live) -> bool {
        let before = self.seen.clone();
        for member in self.seen.values_mut() {
            member.alive = false;
        }
        for (id, state) in picture {
            let Some(member) = member_of(id, state) else {
                continue;
            };
            if !self.is_other(&member.member) {
                continue;
            }
            let known = self.seen.get(&member.member.node);
            if known.is_none_or(|known| !known.alive || known.generation <= member.generation) {
                self.seen.insert(member.member.node.clone(), member);
            }
        }
        self.doubt(&before);
        while self.seen.len() > MEMBERS_MAX {
            let dead = self.seen.values().filter(|member| !member.alive);
            let Some(oldest) = dead.min_by_key(|member| member.generation) else {
                break;
            };
            let oldest = oldest.member.node.clone();
            self.seen.remove(&oldest);
        }
        self.seen != before
    }

    /// Keeps the nodes alive that were alive before and have not been silent for long.
    fn doubt(&mut self, before: &BTreeMap<NodeName, MemberInfo>) {
        let now = clock::instant();
        self.doubtful_until = None;
        for (node, member) in &mut self.seen {
            if member.alive || !before.get(node).is_some_and(|before| before.alive) {
                continue;
            }
            let long = self.shared.config.gossip.silence;
            let short = self.shared.silence.short_until(&member.member, now, long);
            if let Some(until) = short {
                member.alive = true;
                let next = self.doubtful_until.map_or(until, |next| next.min(until));
                self.doubtful_until = Some(next);
            }
        }
    }

    /// Removes members that have been gone for too long. Returns whether there were any.
    fn forget_gone(&mut self) -> bool {
        let now = clock::instant();
        let forget_after = self.shared.config.gossip.forget_after;
        let before = self.seen.len();
        self.seen.retain(|node, member| {
            let alive_at = self.alive_at.entry(node.clone()).or_insert(now);
            if member.alive {
                *alive_at = now;
            }
            now.duration_since(*alive_at) < forget_after
        });
        self.alive_at.retain(|node, _| self.seen.contains_key(node));
        self.seen.len() != before
    }

    /// Removes members that operators have banned, or removed while they were not alive. Returns whether there were
    /// any.
    ///
    /// The engine is told at every turn, because it keeps a member whose link has not ended yet.
    async fn forget_removed(&mut self) -> bool {
        let alive = || self.seen.values().filter(|member| member.alive);
        self.shared
            .removals
            .send_if_modified(|own| own.take_back(alive().map(|member| &member.member)));
        let own = self.shared.removals.borrow().clone();
        let before = self.seen.len();
        self.seen.retain(|_, member| {
            let removed = self.removed.contains(&member.member) || own.names(&member.member);
            member.alive || !removed
        });
        self.forget_banned();
        let alive: BTreeSet<&Member> = self.seen.values().map(|member| &member.member).collect();
        let gone = self.removed.iter().chain(&self.banned);
        for member in gone.filter(|member| !alive.contains(member)) {
            self.shared.emit(NetEvent::Removed(member.clone())).await;
        }
        self.seen.len() != before
    }

    fn forget_banned(&mut self) {
        let registry = self.shared.registry();
        self.banned.retain(|member| registry.is_banned(member));
        let banned = &mut self.banned;
        self.seen.retain(|_, info| {
            let stays = !registry.is_banned(&info.member);
            if !stays {
                banned.insert(info.member.clone());
            }
            stays
        });
    }

    fn call_all(&self) {
        for member in self.seen.values() {
            self.shared.call(member.address);
        }
    }

    /// Gossips with nodes that are linked but not alive according to gossip: they belong to the
    /// other half of a split.
    fn greet_strangers(&self, library: &ChitchatHandle) {
        for link in self.shared.registry().links() {
            let known = self.seen.get(&link.member.node);
            if !known.is_some_and(|member| member.alive) {
                greet(library, link.address);
            }
        }
    }
}

/// Changes what this process publishes. The library sends under the same lock, so no node learns of a change
/// before the newest version is noted here.
pub(super) async fn say(
    shared: &Shared,
    library: &ChitchatHandle,
    change: impl Fn(&mut NodeState),
) {
    library
        .with_chitchat(|gossip| {
            let own = gossip.self_node_state();
            change(own);
            shared.said.store(own.max_version(), Ordering::Relaxed);
        })
        .await;
}

fn greet(library: &ChitchatHandle, address: SocketAddr) {
    // Refused only when the library has ended, which another task notices.
    let _ = library.gossip(address);
}

/// Returns at that moment; never when there is none.
async fn wait_until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

fn member_of(id: &ChitchatId, state: &NodeState) -> Option<MemberInfo> {
    let node = NodeName::parse(&id.node_id).ok()?;
    let incarnation = Incarnation::parse(state.get(KEY_INCARNATION)?)?;
    Some(MemberInfo {
        member: Member { node, incarnation },
        generation: id.generation_id,
        address: id.gossip_advertise_addr,
        alive: true,
        phase: state.get(KEY_PHASE).and_then(phase_of),
        zone: state
            .get(KEY_ZONE)
            .and_then(|zone| ZoneName::parse(zone).ok()),
        wire: state.get(KEY_WIRE).map(str::to_owned),
        clock: state.get(KEY_CLOCK).and_then(clock_of),
        upgrade: state.get(KEY_UPGRADE).map_or(Upgrade::None, upgrade_of),
    })
}

/// The newest wire version in the range that a member publishes.
fn newest(range: &str) -> Option<u16> {
    range.rsplit('-').next()?.parse().ok()
}
