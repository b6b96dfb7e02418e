//! Helpers for the engine benchmarks: a single node without a network, and a sample session.
//!
//! Benchmarks of whole nodes include [`session`] and `cluster.rs` by their paths.

mod session;

use std::sync::Arc;

use castor_proto::delta::{ServiceKey, ServiceUse};
use castor_proto::ids::{Incarnation, Member, NodeName};
use castor_proto::ticket::TicketKey;
use castor_proto::time::{TicketTime, WallMs};
use castor_replication::engine::{
    Command, Config, Engine, Input, NewReusableTicket, Now, Output, Reply, Stats, TicketKeys,
    TicketStore,
};

#[allow(unused_imports, reason = "not used by every benchmark")]
pub(crate) use session::{session, user_name};

/// One node's engine, its store and its clock.
pub(crate) struct SingleNode {
    pub(crate) engine: Engine,
    pub(crate) store: Arc<TicketStore>,
    /// Monotonic, microseconds.
    pub(crate) mono: u64,
    commands: u64,
}

impl SingleNode {
    /// Starts a node and runs it until it is ready.
    pub(crate) fn start() -> Self {
        let member = Member {
            node: NodeName::parse("n1").unwrap(),
            incarnation: Incarnation([1; 16]),
        };
        let keys = TicketKeys {
            key_id: 1,
            check: [1; 32],
            tag: [2; 32],
        };
        let config = Config::new(member, [3; 32]);
        let store = Arc::new(TicketStore::new([3; 32]));
        let stats = Arc::new(Stats::default());
        let mono = 3_600_000_000;
        let engine = Engine::new(
            config,
            keys,
            Arc::clone(&store),
            stats,
            &[4; 32],
            0,
            now_at(mono),
        );
        let mut node = Self {
            engine,
            store,
            mono,
            commands: 0,
        };
        while !node.engine.is_ready() {
            node.mono += 100_000;
            node.engine.handle(now_at(node.mono), Input::Tick);
            while node.engine.poll().is_some() {}
        }
        node
    }

    /// Runs a command; a single node answers at once.
    pub(crate) fn execute(&mut self, command: Command) -> Reply {
        self.commands += 1;
        self.mono += 20;
        let input = Input::Command(self.commands, command);
        self.engine.handle(now_at(self.mono), input);
        let mut result = None;
        while let Some(output) = self.engine.poll() {
            if let Output::Reply(_, reply) = output {
                result = Some(reply);
            }
        }
        result.expect("a single node replies immediately")
    }

    pub(crate) fn create(&mut self, request: NewReusableTicket) -> TicketKey {
        let Reply::Created(Ok(created)) = self.execute(Command::Create(Box::new(request))) else {
            panic!("not created");
        };
        created.body.key()
    }
}

pub(crate) fn now_at(mono: u64) -> Now {
    let wall = 1_800_000_000_000 + mono / 1_000;
    Now {
        mono,
        wall: WallMs::from_millis(wall),
    }
}

/// Records visits to a range of services. The ticket ids have the form used in a three-node
/// cluster.
#[allow(dead_code, reason = "not used by every benchmark")]
pub(crate) fn visit(node: &mut SingleNode, key: TicketKey, range: std::ops::Range<u64>) {
    let service_use = |index: u64| {
        let url = format!("https://app{index}.example.org/login/cas");
        let used = ServiceUse {
            stamp: TicketTime::from_millis(1_800_000_000_000 + index),
            ticket: format!(
                "ST-{}-AbCdEfGhIjKlMnOpQrStUvWxYz012345678-abcdefghijkl",
                1_234_567 + index
            ),
            url: url.clone(),
        };
        (ServiceKey::new(index as i64, &url), used)
    };
    let services = range.map(service_use).collect();
    assert!(matches!(
        node.execute(Command::AdoptServices { key, services }),
        Reply::Done
    ));
}

pub(crate) fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages = status.split_whitespace().nth(1).unwrap();
    pages.parse::<u64>().unwrap() * 4096
}
