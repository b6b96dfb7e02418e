//! Faults of a simulated world: starts, crashes, stopped processes, cut links.

use std::sync::Arc;

use castor_engine::{Config, Engine, Input, Stats, TicketKeys, TicketStore};
use castor_proto::ids::{Incarnation, Member};

use super::{DIGEST_KEY, LinkChange, MS, SimEvent, SimNode, World};

/// The minimum silence after which a link goes down.
const LINK_TIMEOUT: u64 = 1_000 * MS;

impl World {
    /// Starts a process with an empty memory and a new incarnation.
    ///
    /// # Panics
    /// If the node is already running.
    pub fn start(&mut self, i: usize) {
        let incarnation = Incarnation(self.random.fill());
        self.start_as(i, incarnation);
    }

    /// Starts a node with a given incarnation. Reusing one simulates a rollback, as when a machine
    /// is restored from a snapshot.
    pub fn start_as(&mut self, i: usize, incarnation: Incarnation) {
        self.start_with(
            i,
            incarnation,
            Arc::new(TicketStore::new(DIGEST_KEY)),
            false,
        );
    }

    /// Starts the engine again in its process, as the driver does. It keeps its tickets and has no vote.
    pub fn restart_engine(&mut self, i: usize) {
        let store = Arc::clone(&self.node(i).store);
        // Only a journal depends on this. Without one, the node faces rule 40 again.
        let has_served = self.node(i).has_served && self.node(i).has_journal;
        self.stop_engine(i);
        let incarnation = Incarnation(self.random.fill());
        self.start_with(i, incarnation, store, has_served);
    }

    /// Starts a process that has its tickets in this store.
    pub fn start_with_store(&mut self, i: usize, store: Arc<TicketStore>) {
        let incarnation = Incarnation(self.random.fill());
        self.start_with(i, incarnation, store, false);
    }

    fn start_with(
        &mut self,
        i: usize,
        incarnation: Incarnation,
        store: Arc<TicketStore>,
        has_served: bool,
    ) {
        self.trace.log(self.now, || {
            format!(
                "start {i} as {incarnation:?}, clock {:+} ms",
                self.skew_ms[i]
            )
        });
        assert!(self.nodes[i].is_none(), "node {i} is already running");
        self.last_process += 1;
        self.disks[i].delete_if_disabled();
        let mut config = self.configure(i, incarnation);
        config.may_start_alone |= has_served;
        let stats = Arc::new(Stats::default());
        self.stats.push(Arc::clone(&stats));
        let keys = TicketKeys {
            key_id: 1,
            check: [1; 32],
            tag: [2; 32],
        };
        let engine = Engine::new(
            config,
            keys,
            Arc::clone(&store),
            Arc::clone(&stats),
            &self.random.fill(),
            self.nodes.len() - 1,
            self.clock(i),
        );
        let mut node = SimNode::new(engine, store, stats, self.last_process);
        node.started_at = self.now;
        node.has_served = has_served;
        node.wire = self.wire[i];
        self.process_ids.insert(node.member.clone(), node.process);
        self.nodes[i] = Some(node);
        self.frozen.remove(&i);
        self.input(i, Input::Tick);
        self.fetch_vote_reports_later(i, self.last_process);
        if self.voter_disks[i].is_some() {
            self.schedule_voters(i, 0, super::voters::VoterRoundEvent::Poll);
        }
        if self.silent_seeds_refuse {
            self.report_seeds(i);
        }
        for other in 0..self.nodes.len() {
            self.relink(i, other);
            self.relink(other, i);
        }
        self.schedule_gossip(50 * MS);
        self.disturb_node(i, self.now);
    }

    fn configure(&self, i: usize, incarnation: Incarnation) -> Config {
        let member = Member {
            node: Self::name(i),
            incarnation,
        };
        let mut config = Config::new(member, DIGEST_KEY);
        (self.tune)(&mut config);
        config.wire = self.wire[i];
        config.zone.clone_from(&self.zones[i]);
        let stored = self.voter_disks[i]
            .as_ref()
            .and_then(|record| record.list.clone());
        config.voters = stored.map_or_else(
            || self.voters[i].iter().cloned().collect(),
            |list| list.names,
        );
        config.has_fixed_voters = self.voter_disks[i].is_none();
        config.step_ms = self.step_ms;
        if self.expects_all {
            config.expected_nodes = self.nodes.len();
        }
        config.refresh_grace_ms = self.refresh_grace_ms;
        config.has_journal = self.disks[i].keeps_journal;
        config
    }

    /// Kills a process, which loses its state. Messages that it has sent still arrive.
    pub fn crash(&mut self, i: usize) {
        self.stop_engine(i);
        self.stop_disk_worker(i);
    }

    fn stop_engine(&mut self, i: usize) {
        self.trace.log(self.now, || format!("crash {i}"));
        if self.nodes[i].take().is_some() {
            for other in 0..self.nodes.len() {
                let delay = 100 * MS + self.random_below(900 * MS);
                self.schedule_link_change(other, i, LinkChange::Down, delay);
            }
            self.schedule_gossip(1_500 * MS);
            self.disturb_node(i, self.now);
        }
    }

    /// Delivers the current member list to a node immediately.
    pub fn gossip_now(&mut self, at: usize) {
        self.gossip(at, false);
    }

    /// Stops a process for a while, like SIGSTOP. Its clock keeps running.
    pub fn freeze(&mut self, i: usize, micros: u64) {
        self.trace
            .log(self.now, || format!("stop {i} for {} ms", micros / MS));
        let until = self.now + micros;
        self.frozen.insert(i, (self.now, until));
        self.disturb_node(i, until);
    }

    /// Stops a process. If this takes long enough, its links time out and gossip declares it dead. When it
    /// continues, it first finds all others gone, and then meets them again.
    pub fn pause(&mut self, i: usize, micros: u64) {
        self.freeze(i, micros);
        for other in (0..self.nodes.len()).filter(|other| *other != i) {
            let (Some(paused), Some(peer)) = (&self.nodes[i], &self.nodes[other]) else {
                continue;
            };
            let (paused, peer) = (paused.process, peer.process);
            let delay = LINK_TIMEOUT + self.random_below(500 * MS);
            if delay < micros {
                self.schedule_link_change(other, i, LinkChange::Break(paused), delay);
                let detected = micros + self.random_below(100 * MS);
                self.schedule_link_change(i, other, LinkChange::Break(peer), detected);
                for (a, b) in [(i, other), (other, i)] {
                    let relink = micros + 100 * MS + self.random_below(700 * MS);
                    self.schedule_link_change(a, b, LinkChange::Up, relink);
                }
            }
        }
        self.schedule_gossip(1_800 * MS);
        if micros > 2_000 * MS && self.random_below(2) == 0 {
            let at = self.now + micros + self.random_below(100 * MS);
            self.schedule(
                at,
                SimEvent::Gossip {
                    node: i,
                    alone: true,
                },
            );
        }
        self.schedule_gossip(micros + 900 * MS);
        self.disturb_node(i, self.now + micros + 1_000 * MS);
    }

    /// Freezes a machine together with its clocks, as a hypervisor can. Its wall clock stays behind
    /// afterwards.
    pub fn freeze_machine(&mut self, i: usize, micros: u64) {
        self.pause(i, micros);
        self.frozen_micros[i] += micros;
        self.skew_ms[i] -= (micros / MS) as i64;
    }

    /// When the last stopped process continues.
    pub fn frozen_until(&self) -> u64 {
        let ends = self.frozen.values().map(|(_, until)| *until);
        ends.max().unwrap_or(0)
    }

    /// Takes a link down at one end, runs the world for `micros`, and brings the link up again.
    pub fn flap_link(&mut self, at: usize, to: usize, micros: u64) {
        let member = self.node(to).member.clone();
        self.input(at, Input::LinkDown(member.clone()));
        self.run_for(micros);
        self.input(at, Input::LinkUp(member));
    }

    /// Like `flap_link`, but only schedules the events.
    pub fn schedule_link_flap(&mut self, at: usize, to: usize, micros: u64) {
        if let Some(node) = &self.nodes[to] {
            let process = node.process;
            self.schedule_link_change(at, to, LinkChange::Break(process), 0);
            self.schedule_link_change(at, to, LinkChange::Up, micros);
        }
        self.disturb(at, to, self.now + micros);
    }

    /// Cuts the link between two nodes in both directions.
    pub fn cut(&mut self, a: usize, b: usize) {
        self.trace.log(self.now, || format!("cut {a} {b}"));
        self.cut.insert((a, b));
        self.cut.insert((b, a));
        for (at, to) in [(a, b), (b, a)] {
            let delay = LINK_TIMEOUT + self.random_below(500 * MS);
            self.schedule_link_change(at, to, LinkChange::Down, delay);
        }
        self.schedule_gossip(1_500 * MS);
        self.disturb(a, b, self.now);
    }

    /// Drops all messages from `a` to `b`. The node that receives nothing notices this soon; the
    /// other one may never notice.
    pub fn cut_one_way(&mut self, a: usize, b: usize) {
        self.trace.log(self.now, || format!("cut {a} to {b}"));
        self.cut.insert((a, b));
        let delay = LINK_TIMEOUT + self.random_below(500 * MS);
        self.schedule_link_change(b, a, LinkChange::Down, delay);
        if self.random_below(4) > 0 {
            let delay = LINK_TIMEOUT + self.random_below(1_500 * MS);
            self.schedule_link_change(a, b, LinkChange::Down, delay);
        }
        self.schedule_gossip(1_500 * MS);
        self.disturb(a, b, self.now);
    }

    /// Restores the link between two nodes.
    pub fn reconnect(&mut self, a: usize, b: usize) {
        self.trace.log(self.now, || format!("mend {a} {b}"));
        self.cut.remove(&(a, b));
        self.cut.remove(&(b, a));
        self.relink(a, b);
        self.relink(b, a);
        self.schedule_gossip(500 * MS);
        self.disturb(a, b, self.now);
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.trace.log(self.now, || "heal".into());
        let cuts: Vec<_> = std::mem::take(&mut self.cut).into_iter().collect();
        for (a, b) in cuts {
            self.disturb(a, b, self.now);
        }
        for a in 0..self.nodes.len() {
            for b in 0..self.nodes.len() {
                self.relink(a, b);
            }
        }
        self.schedule_gossip(500 * MS);
    }

    // ---- disturbance tracking ----

    fn disturb(&mut self, a: usize, b: usize, until: u64) {
        for (a, b) in [(a, b), (b, a)] {
            let last = &mut self.disturbed[a][b];
            *last = (*last).max(until);
        }
    }

    fn disturb_node(&mut self, i: usize, until: u64) {
        for other in 0..self.nodes.len() {
            self.disturb(i, other, until);
        }
    }

    /// Records that the link between two nodes was disturbed until now.
    pub fn disturb_pair(&mut self, a: usize, b: usize) {
        self.disturb(a, b, self.now);
    }

    /// Records that everything was disturbed until now, as by a storm.
    pub fn disturb_all(&mut self) {
        for i in 0..self.nodes.len() {
            self.disturb_node(i, self.now);
        }
    }

    /// Returns the time since one of a node's links was cut or restored, or any node started or
    /// stopped.
    pub fn unchanged_for(&self, i: usize) -> u64 {
        let last = self.disturbed[i].iter().max();
        self.now.saturating_sub(last.copied().unwrap_or(0))
    }

    /// Returns the time since the last fault that affected two nodes or their link, or 0 during
    /// one.
    pub fn quiet_between(&self, a: usize, b: usize) -> u64 {
        let is_lossy = self.network.loss > 0
            || self.degraded_paths.contains_key(&(a, b))
            || self.degraded_paths.contains_key(&(b, a));
        let both_run = self.nodes[a].is_some() && self.nodes[b].is_some();
        if is_lossy || !both_run || !self.is_connected(a, b) {
            return 0;
        }
        self.now.saturating_sub(self.disturbed[a][b])
    }
}
