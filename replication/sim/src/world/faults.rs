//! Faults of a simulated world: starts, crashes, stopped processes, cut links.

use std::sync::Arc;

use castor_engine::{Config, Engine, Input, Stats, Store, TicketKeys};
use castor_proto::ids::{Incarnation, Member};

use super::{Change, DIGEST_KEY, Happening, MS, Node, World};

/// A link is given up after at least this long without a message.
const LINK_PATIENCE: u64 = 1_000 * MS;

impl World {
    /// Starts a process with an empty memory and a new incarnation.
    ///
    /// # Panics
    /// If the node is already running.
    pub fn start(&mut self, i: usize) {
        let incarnation = Incarnation(self.random.fill());
        self.start_as(i, incarnation);
    }

    /// Starts a node with a given incarnation. If it was used before, this is a process whose memory went
    /// back, like that of a machine that was restored from a snapshot.
    pub fn start_as(&mut self, i: usize, incarnation: Incarnation) {
        self.start_with(i, incarnation, Arc::new(Store::new(DIGEST_KEY)));
    }

    /// Starts the engine again in its process, as the driver does. It keeps its tickets and has no vote.
    pub(super) fn begin_anew(&mut self, i: usize) {
        let store = Arc::clone(&self.node(i).store);
        self.crash(i);
        self.start_in(i, store);
    }

    /// Starts a process that has its tickets in this store.
    pub fn start_in(&mut self, i: usize, store: Arc<Store>) {
        let incarnation = Incarnation(self.random.fill());
        self.start_with(i, incarnation, store);
    }

    fn start_with(&mut self, i: usize, incarnation: Incarnation, store: Arc<Store>) {
        self.story.line(self.now, || format!("start {i}"));
        assert!(self.nodes[i].is_none(), "node {i} runs already");
        self.lives += 1;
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
            config.expect = self.nodes.len();
        }
        config.repeated_ms = self.repeated_ms;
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
        let mut node = Node::new(engine, store, stats, self.lives);
        node.started = self.now;

        node.wire = self.wire[i];
        self.known.insert(node.member.clone(), node.life);
        self.nodes[i] = Some(node);
        self.frozen.remove(&i);
        self.input(i, Input::Tick);
        self.fetch_vote_reports_later(i, self.lives);
        if self.voter_disks[i].is_some() {
            self.schedule_voters(i, 0, super::voters::VoterHappening::Poll);
        }
        if self.silent_seeds_refuse {
            self.count_seeds(i);
        }
        for other in 0..self.nodes.len() {
            self.relink(i, other);
            self.relink(other, i);
        }
        self.regossip(50 * MS);
        self.disturb_node(i, self.now);
    }

    /// Ends a process and its memory. Messages that it has sent still arrive.
    pub fn crash(&mut self, i: usize) {
        self.story.line(self.now, || format!("crash {i}"));
        if self.nodes[i].take().is_some() {
            for other in 0..self.nodes.len() {
                let after = 100 * MS + self.below(900 * MS);
                self.link_later(other, i, Change::Down, after);
            }
            self.regossip(1_500 * MS);
            self.disturb_node(i, self.now);
        }
    }

    /// Gossip tells a node at once who is alive.
    pub fn notice(&mut self, at: usize) {
        self.gossip(at, false);
    }

    /// Stops a process for a while, like SIGSTOP. Its clock goes on.
    pub fn freeze(&mut self, i: usize, micros: u64) {
        self.story
            .line(self.now, || format!("stop {i} for {} ms", micros / MS));
        let until = self.now + micros;
        self.frozen.insert(i, (self.now, until));
        self.disturb_node(i, until);
    }

    /// Stops a process. If this takes long enough, its links time out and gossip declares it dead. When it
    /// continues, it first finds all others gone, and then meets them again.
    pub fn pause(&mut self, i: usize, micros: u64) {
        self.freeze(i, micros);
        for other in (0..self.nodes.len()).filter(|other| *other != i) {
            let (Some(here), Some(there)) = (&self.nodes[i], &self.nodes[other]) else {
                continue;
            };
            let (here, there) = (here.life, there.life);
            let after = LINK_PATIENCE + self.below(500 * MS);
            if after < micros {
                self.link_later(other, i, Change::Break(here), after);
                let notices = micros + self.below(100 * MS);
                self.link_later(i, other, Change::Break(there), notices);
                for (a, b) in [(i, other), (other, i)] {
                    let again = micros + 100 * MS + self.below(700 * MS);
                    self.link_later(a, b, Change::Up, again);
                }
            }
        }
        self.regossip(1_800 * MS);
        if micros > 2_000 * MS && self.below(2) == 0 {
            let at = self.now + micros + self.below(100 * MS);
            self.schedule(at, Happening::Gossip { at: i, alone: true });
        }
        self.regossip(micros + 900 * MS);
        self.disturb_node(i, self.now + micros + 1_000 * MS);
    }

    /// Stops a machine without its noticing, as its host can do. Its clocks stand still, too, and the wall
    /// clock stays behind until somebody sets it.
    pub fn stand_still(&mut self, i: usize, micros: u64) {
        self.pause(i, micros);
        self.still[i] += micros;
        self.skew_ms[i] -= (micros / MS) as i64;
    }

    /// When the last stopped process continues.
    pub fn frozen_until(&self) -> u64 {
        let ends = self.frozen.values().map(|(_, until)| *until);
        ends.max().unwrap_or(0)
    }

    /// A link goes down for one of its ends and comes up again at once.
    pub fn blink(&mut self, at: usize, to: usize, micros: u64) {
        let member = self.node(to).member.clone();
        self.input(at, Input::LinkDown(member.clone()));
        self.run_for(micros);
        self.input(at, Input::LinkUp(member));
    }

    /// The same, but while time goes on.
    pub fn blink_later(&mut self, at: usize, to: usize, micros: u64) {
        if let Some(node) = &self.nodes[to] {
            let life = node.life;
            self.link_later(at, to, Change::Break(life), 0);
            self.link_later(at, to, Change::Up, micros);
        }
        self.disturb(at, to, self.now + micros);
    }

    /// Cuts the link between two nodes in both directions.
    pub fn cut(&mut self, a: usize, b: usize) {
        self.story.line(self.now, || format!("cut {a} {b}"));
        self.cut.insert((a, b));
        self.cut.insert((b, a));
        for (at, to) in [(a, b), (b, a)] {
            let after = LINK_PATIENCE + self.below(500 * MS);
            self.link_later(at, to, Change::Down, after);
        }
        self.regossip(1_500 * MS);
        self.disturb(a, b, self.now);
    }

    /// Nothing gets from `a` to `b`. The node that receives nothing notices this soon; the other one may
    /// never notice.
    pub fn cut_one_way(&mut self, a: usize, b: usize) {
        self.story.line(self.now, || format!("cut {a} to {b}"));
        self.cut.insert((a, b));
        let after = LINK_PATIENCE + self.below(500 * MS);
        self.link_later(b, a, Change::Down, after);
        if self.below(4) > 0 {
            let after = LINK_PATIENCE + self.below(1_500 * MS);
            self.link_later(a, b, Change::Down, after);
        }
        self.regossip(1_500 * MS);
        self.disturb(a, b, self.now);
    }

    /// Restores the link between two nodes.
    pub fn mend(&mut self, a: usize, b: usize) {
        self.story.line(self.now, || format!("mend {a} {b}"));
        self.cut.remove(&(a, b));
        self.cut.remove(&(b, a));
        self.relink(a, b);
        self.relink(b, a);
        self.regossip(500 * MS);
        self.disturb(a, b, self.now);
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.story.line(self.now, || "heal".into());
        let was: Vec<_> = std::mem::take(&mut self.cut).into_iter().collect();
        for (a, b) in was {
            self.disturb(a, b, self.now);
        }
        for a in 0..self.nodes.len() {
            for b in 0..self.nodes.len() {
                self.relink(a, b);
            }
        }
        self.regossip(500 * MS);
    }

    // ---- since when it is quiet ---------------------------------------------------------------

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

    /// How long no link of a node has been cut or mended, and no node has started or stopped.
    pub fn unchanged_for(&self, i: usize) -> u64 {
        let last = self.disturbed[i].iter().max();
        self.now.saturating_sub(last.copied().unwrap_or(0))
    }

    /// How long nothing has disturbed two nodes and their link; 0 while something does.
    pub fn quiet_between(&self, a: usize, b: usize) -> u64 {
        let rough = self.weather.loss > 0
            || self.rough.contains_key(&(a, b))
            || self.rough.contains_key(&(b, a));
        let runs = self.nodes[a].is_some() && self.nodes[b].is_some();
        if rough || !runs || !self.passes(a, b) {
            return 0;
        }
        self.now.saturating_sub(self.disturbed[a][b])
    }
}
