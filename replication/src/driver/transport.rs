//! The interface below the event loop, which delivers messages and reports links and members.

use std::sync::Arc;

use castor_proto::ids::Member;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::seal::KeyRing;
use castor_proto::version::WireVersion;

use crate::engine::{GossipMember, HostClock, SeedStatus, UpgradeState};

/// An event that a transport reports to the event loop.
#[derive(Debug)]
pub enum NetEvent {
    /// The link to this member has completed its hello.
    LinkUp(Member),
    /// The agreed wire version of the link that has just come up.
    WireNegotiated(Member, WireVersion),
    /// The link to this member is gone.
    LinkDown(Member),
    /// Authenticated messages from a member.
    Messages(Member, Vec<PeerMessage>),
    /// The whole list of other nodes that gossip knows.
    Gossip(Vec<GossipMember>),
    /// So many envelopes of this member were refused for this reason that it must be fenced.
    Violation(Member, &'static str),
    /// Another node reports that an operator has removed this member.
    Removed(Member),
    /// The current state of the configured seeds.
    Seeds(SeedStatus),
    /// The transport cannot continue; the process must exit with this message.
    Fatal(String),
}

/// Delivers messages to peers on a best-effort basis.
pub trait Transport: Send + 'static {
    /// Queues messages on their lanes without blocking. If a queue is full, the message is dropped
    /// and counted, and the engine retries where necessary.
    fn send(&mut self, to: &Member, messages: Vec<PeerMessage>);

    /// Reports that the engine refused a message of this member.
    fn report_rejection(&mut self, from: &Member, reason: &'static str);

    /// Sets the phase to announce in hellos and gossip.
    fn set_phase(&mut self, phase: Phase);

    /// Sets what gossip publishes about this node's time from now on.
    fn set_clock(&mut self, clock: HostClock);

    /// Sets what gossip publishes about the cluster's upgrade from now on; once it is finished, older releases
    /// are refused.
    fn set_upgrade(&mut self, upgrade: UpgradeState);

    /// Announces to the other nodes that an operator has removed this member.
    fn announce_removal(&mut self, member: &Member);

    /// Sets the keys for everything that is sealed and opened from now on. A transport within one process seals nothing.
    fn set_ring(&mut self, _ring: Arc<KeyRing>) {}
}
