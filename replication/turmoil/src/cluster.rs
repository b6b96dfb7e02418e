//! Three machines on turmoil's network, and the faults that can strike them.
//!
//! A scenario is an async function on the clients' host. It acts through a [`ClusterHandle`], and
//! [`SimCluster`] applies its faults between two ticks.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use castor_node::app::AppError;
use castor_ops::lifecycle::NodeSignal;
use castor_proto::delta::Entry;
use castor_replication::driver::{Readiness, ReplicationHandle};
use castor_replication::engine::Connectivity;
use turmoil::Sim;

use crate::BoxError;
use crate::chance::Chance;
use crate::directory::Directory;
use crate::files::{CLUSTER_PORT, ConfigFiles, PASSWORD};
use crate::machine::disk::{Disk, DiskImage};
use crate::machine::disk_errors::DiskError;
use crate::machine::listener::Ports;
use crate::machine::process::{ProcessEnvironment, SimulatedNetwork};
use crate::machine::{Machine, clock, socket};
use crate::planted::PlantedDefect;
use crate::trace;

/// The number of nodes in the cluster.
pub const NODES: usize = 3;
/// The number of users in the directory, named `member0` and so on.
pub const DIRECTORY_USERS: usize = 3;

/// A scenario that takes longer has a bug.
const MAX_DURATION: Duration = Duration::from_secs(4 * 3_600);
/// How often the health of the nodes is read.
const HEALTH_INTERVAL_MS: u128 = 20;

/// Returns a node's name, which is also that of its host.
pub fn node_name(index: usize) -> String {
    format!("n{index}")
}

/// Something that happens to the cluster. The numbers are node indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Datagrams from the first node to the second are lost.
    CutOneWay(usize, usize),
    /// The link between two nodes is down.
    CutLink(usize, usize),
    /// The node reaches no other, in either direction.
    Isolate(usize),
    /// All links work again.
    Heal,
    Pause(usize),
    Resume(usize),
    /// SIGTERM.
    Stop(usize),
    /// SIGKILL.
    Kill(usize),
    PowerOff(usize),
    /// The power fails during one of the next syncs of the disk, or after a second without one.
    PowerOffDuringSync(usize),
    /// Starts the node. A process that is still stopping is killed first.
    Boot(usize, BootDisk),
    /// Sets the wall clock this many seconds ahead of the correct time.
    SetClock(usize, i64),
}

/// The disk with which a node starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootDisk {
    Intact,
    /// Empty, because it was replaced or is not mounted.
    New,
    /// Reset to an earlier snapshot.
    Reverted,
    /// The header of this file is overwritten.
    Damaged(&'static str),
    /// This file was deleted.
    Missing(&'static str),
    /// Intact, but failing until the next boot.
    Failing(DiskError),
}

/// What the cluster reports to the scenario.
#[derive(Clone, Debug)]
pub enum ClusterEvent {
    /// A fault was applied. For a reverted disk, this has the time of the snapshot.
    Applied(Fault, Option<Duration>),
    /// A process has exited by itself, with this error.
    Exited(usize, Option<String>),
    /// For each pair of nodes, whether both serve and reach each other.
    Linked([[bool; NODES]; NODES]),
}

impl fmt::Display for ClusterEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Applied(fault, None) => write!(f, "{fault:?}"),
            Self::Applied(fault, Some(taken_at)) => write!(f, "{fault:?} to {taken_at:.1?}"),
            Self::Exited(node, None) => write!(f, "n{node} has stopped"),
            Self::Exited(node, Some(error)) => write!(f, "n{node} has exited: {error}"),
            Self::Linked(links) => write!(f, "linked: {links:?}"),
        }
    }
}

/// What a health check sees of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeHealth {
    #[default]
    Down,
    NotReady,
    /// Ready, but without a link to some peer.
    Ready,
    Connected,
}

type Observer = Box<dyn Fn(&ClusterEvent)>;

/// The scenario's access to the cluster.
pub struct ClusterHandle {
    pub ports: [Ports; NODES],
    pub files: ConfigFiles,
    pub directory: Arc<Directory>,
    health: Cell<[NodeHealth; NODES]>,
    pending_faults: RefCell<Vec<Fault>>,
    is_reload_pending: Cell<bool>,
    is_snapshot_pending: Cell<bool>,
    observer: RefCell<Option<Observer>>,
}

impl ClusterHandle {
    /// Applies a fault at the end of this tick.
    pub fn inject(&self, fault: Fault) {
        self.pending_faults.borrow_mut().push(fault);
    }

    /// Sends SIGHUP to all nodes.
    pub fn reload(&self) {
        self.is_reload_pending.set(true);
    }

    /// Takes a snapshot of each disk, to which it may be reverted later.
    pub fn take_snapshots(&self) {
        self.is_snapshot_pending.set(true);
    }

    /// Returns the health of each node. A paused node keeps its last one.
    pub fn health(&self) -> [NodeHealth; NODES] {
        self.health.get()
    }

    /// Returns whether all nodes are ready and linked with each other.
    pub fn is_connected(&self) -> bool {
        self.health() == [NodeHealth::Connected; NODES]
    }

    /// Reports all events to `observer`, before any client can see their effects.
    pub fn observe(&self, observer: impl Fn(&ClusterEvent) + 'static) {
        self.observer.replace(Some(Box::new(observer)));
    }
}

/// The simulated cluster.
pub struct SimCluster {
    sim: Sim<'static>,
    machines: Vec<Machine>,
    /// The earlier states of each disk, with their times.
    snapshots: [Vec<(Duration, DiskImage)>; NODES],
    handle: Rc<ClusterHandle>,
    /// For each pair of nodes, whether datagrams from the first to the second are lost.
    cuts: [[bool; NODES]; NODES],
    links: [[bool; NODES]; NODES],
    tick: Duration,
    chance: Chance,
    planted: Option<PlantedDefect>,
}

impl SimCluster {
    /// Creates the machines, and starts their nodes. Time advances in steps of `tick`.
    pub fn start(
        seed: u64,
        tick: Duration,
        planted: Option<PlantedDefect>,
    ) -> Result<Self, BoxError> {
        let mut chance = Chance::new(seed, "cluster");
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(MAX_DURATION)
            .tick_duration(tick)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(chance.milliseconds(2..42))
            .udp_capacity(4_096)
            .build();

        let addresses: Vec<IpAddr> = (0..NODES).map(|node| sim.lookup(node_name(node))).collect();
        let members = (0..DIRECTORY_USERS).map(|number| format!("member{number}"));
        let handle = Rc::new(ClusterHandle {
            ports: Default::default(),
            files: ConfigFiles::write(&addresses)?,
            directory: Arc::new(Directory::new(members, PASSWORD)),
            health: Cell::default(),
            pending_faults: RefCell::default(),
            is_reload_pending: Cell::default(),
            is_snapshot_pending: Cell::default(),
            observer: RefCell::default(),
        });

        let mut machines = Vec::new();
        for node in 0..NODES {
            let (cluster_port, driver) = socket::open(CLUSTER_PORT);
            let driver = Cell::new(Some(driver));
            sim.host(node_name(node), move || {
                driver.take().expect("the host starts once").run()
            });

            let ports = handle.ports[node].clone();
            let environment = ProcessEnvironment {
                config: ConfigFiles::sources(node),
                network: Arc::new(SimulatedNetwork {
                    ports,
                    cluster_port,
                }),
                directory: Arc::clone(&handle.directory) as _,
            };
            let disk = Disk::create(&ConfigFiles::state_folder(node))?;
            let mut machine = Machine::new(disk, environment);
            machine.start()?;
            machines.push(machine);
        }

        Ok(Self {
            sim,
            machines,
            snapshots: Default::default(),
            cuts: Default::default(),
            links: Default::default(),
            handle,
            tick,
            chance,
            planted,
        })
    }

    /// Returns the scenario's access to the cluster.
    pub fn handle(&self) -> Rc<ClusterHandle> {
        Rc::clone(&self.handle)
    }

    /// Advances time until the scenario has ended.
    pub fn run(&mut self, scenario: impl Future<Output = ()> + 'static) -> Result<(), BoxError> {
        self.sim.client("clients", async {
            scenario.await;
            Ok(())
        });

        while !self.sim.step()? {
            for fault in self.handle.pending_faults.take() {
                let snapshot_time = self.apply(fault)?;
                self.report(&ClusterEvent::Applied(fault, snapshot_time));
            }
            if self.handle.is_reload_pending.take() {
                (0..NODES).for_each(|node| self.signal(node, NodeSignal::Reload));
            }
            if self.handle.is_snapshot_pending.take() {
                for (machine, snapshots) in self.machines.iter().zip(&mut self.snapshots) {
                    snapshots.push((clock::elapsed(), machine.disk.read()?));
                }
            }

            self.run_machines()?;
            if clock::elapsed()
                .as_millis()
                .is_multiple_of(HEALTH_INTERVAL_MS)
            {
                self.check_health();
                self.check_links();
            }
            clock::set_elapsed(self.sim.elapsed());
        }
        Ok(())
    }

    /// Returns the entries in a node's memory, or `None` if it does not run.
    pub fn entries(&self, node: usize) -> Option<Vec<Entry>> {
        self.machines[node].process()?.inspect(|replica| {
            let mut entries = Vec::new();
            replica.store().visit_all(&mut |entry| {
                entries.push(entry);
                true
            });
            entries.sort_by_key(|entry| entry.key);
            entries
        })
    }

    fn run_machines(&mut self) -> Result<(), BoxError> {
        for node in 0..NODES {
            trace::set_node(Some(node));
            let exit = self.machines[node].run_for(self.tick)?;
            trace::set_node(None);

            if let Some(result) = exit {
                let error = result.as_ref().err().map(AppError::to_string);
                self.report(&ClusterEvent::Exited(node, error));
            }
        }
        Ok(())
    }

    fn check_health(&self) {
        let classify = |replica: &ReplicationHandle| {
            let reachability = replica.reachability();
            if replica.readiness() != Readiness::Ready {
                NodeHealth::NotReady
            } else if reachability.connectivity == Connectivity::Complete
                && reachability.live.len() == NODES
            {
                NodeHealth::Connected
            } else {
                NodeHealth::Ready
            }
        };

        let mut health = self.handle.health();
        for (node, machine) in self.machines.iter().enumerate() {
            let current = match machine.process() {
                None => NodeHealth::Down,
                Some(_) if machine.is_paused => continue,
                Some(process) => process.inspect(classify).unwrap_or(NodeHealth::NotReady),
            };
            if std::mem::replace(&mut health[node], current) != current {
                trace::event(&format!("n{node} is {current:?}"));
            }
        }
        self.handle.health.set(health);
    }

    fn check_links(&mut self) {
        let peers_of = |node: usize| -> Vec<String> {
            let machine = &self.machines[node];
            let is_serving = self.handle.health()[node] >= NodeHealth::Ready
                && !machine.is_paused
                && !machine.is_stopping;
            let live = machine
                .process()
                .filter(|_| is_serving)
                .and_then(|process| process.inspect(|replica| replica.reachability().live.clone()));
            live.iter()
                .flatten()
                .map(|member| member.node.to_string())
                .collect()
        };
        let peers: [Vec<String>; NODES] = std::array::from_fn(peers_of);
        let reaches = |a: usize, b: usize| !self.cuts[a][b] && peers[a].contains(&node_name(b));

        let links =
            std::array::from_fn(|a| std::array::from_fn(|b| reaches(a, b) && reaches(b, a)));
        if std::mem::replace(&mut self.links, links) != links {
            self.notify(&ClusterEvent::Linked(links));
        }
    }

    fn report(&mut self, event: &ClusterEvent) {
        trace::event(&event.to_string());
        self.check_health();
        self.check_links();
        self.notify(event);
    }

    fn notify(&self, event: &ClusterEvent) {
        if let Some(observer) = &*self.handle.observer.borrow() {
            observer(event);
        }
    }

    fn signal(&self, node: usize, signal: NodeSignal) {
        if let Some(process) = self.machines[node].process() {
            process.signal(signal);
        }
    }

    /// Applies a fault. For a reverted disk, returns the time of the snapshot.
    fn apply(&mut self, fault: Fault) -> Result<Option<Duration>, BoxError> {
        match fault {
            Fault::CutOneWay(from, to) => self.cut(from, to),
            Fault::CutLink(a, b) => {
                self.cut(a, b);
                self.cut(b, a);
            }
            Fault::Isolate(node) => {
                for other in (0..NODES).filter(|other| *other != node) {
                    self.apply(Fault::CutLink(node, other))?;
                }
            }
            Fault::Heal => {
                self.cuts = Default::default();
                for a in 0..NODES {
                    (0..a).for_each(|b| self.sim.repair(node_name(a), node_name(b)));
                }
            }
            Fault::Pause(node) => self.machines[node].is_paused = true,
            Fault::Resume(node) => self.machines[node].is_paused = false,
            Fault::Stop(node) => {
                self.machines[node].is_stopping = true;
                self.signal(node, NodeSignal::Stop);
            }
            Fault::PowerOffDuringSync(node) => {
                let syncs = self.chance.below(4);
                self.machines[node].power_off_during_sync(syncs);
            }
            Fault::Kill(node) => self.machines[node].kill()?,
            Fault::PowerOff(node) => {
                // The three cases are that nothing, something or everything unsynced is lost.
                let percent = self.chance.weighted(&[(2, 0), (2, 50), (1, 100)]);
                self.machines[node].power_off(&mut || self.chance.percent(percent))?;
            }
            Fault::Boot(node, disk) => return self.boot(node, disk),
            Fault::SetClock(node, seconds) => self.machines[node].clock_error_seconds = seconds,
        }
        Ok(None)
    }

    fn cut(&mut self, from: usize, to: usize) {
        self.cuts[from][to] = true;
        self.sim.partition_oneway(node_name(from), node_name(to));
    }

    fn boot(&mut self, node: usize, disk: BootDisk) -> Result<Option<Duration>, BoxError> {
        let machine = &mut self.machines[node];
        machine.kill()?;
        machine.disk_error = None;

        let mut image = machine.disk.read()?;
        let earlier = self.chance.pick(&self.snapshots[node]);
        self.snapshots[node].push((clock::elapsed(), image.clone()));

        let mut snapshot_time = None;
        match disk {
            BootDisk::Intact => {}
            BootDisk::Failing(error) => machine.disk_error = Some(error),
            BootDisk::New => machine.disk.write(&DiskImage::default())?,
            BootDisk::Reverted => {
                let (taken_at, snapshot) = earlier.ok_or("the disk has no snapshot")?;
                machine.disk.write(&snapshot)?;
                snapshot_time = Some(taken_at);
            }
            BootDisk::Damaged(name) => {
                let contents = image.0.get_mut(Path::new(name)).into_iter().flatten();
                contents.take(16).for_each(|byte| *byte ^= 0x55);
                machine.disk.write(&image)?;
            }
            BootDisk::Missing(name) => {
                image.0.remove(Path::new(name));
                machine.disk.write(&image)?;
            }
        }

        if let Some(defect) = self.planted {
            defect.prepare_disk(machine.disk.root())?;
        }
        machine.start()?;
        Ok(snapshot_time)
    }
}
