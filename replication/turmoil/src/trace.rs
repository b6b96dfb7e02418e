//! Records a run as digests: two runs of one seed must have the same ones.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;

use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::BoxError;
use crate::cluster::node_name;
use crate::machine::clock;

struct Trace {
    events: blake3::Hasher,
    datagrams: blake3::Hasher,
    print: bool,
}

thread_local! {
    static TRACE: RefCell<Option<Trace>> = const { RefCell::new(None) };
    static NODE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Begins the trace of this thread's run.
pub fn begin(print: bool) {
    TRACE.set(Some(Trace {
        events: blake3::Hasher::new(),
        datagrams: blake3::Hasher::new(),
        print,
    }));
}

/// Prints the log of the nodes between the events, with filter directives as in `log.level`.
pub fn print_node_log(directives: &str) -> Result<(), BoxError> {
    let write_prefix: fn(&mut Writer<'_>) -> fmt::Result = |line| {
        let node = NODE.get().map(node_name).unwrap_or_default();
        write!(line, "{:>9.3} {node}", clock::elapsed().as_secs_f64())
    };

    let layer = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_timer(write_prefix)
        .with_filter(directives.parse::<Targets>()?);
    Ok(tracing_subscriber::registry().with(layer).try_init()?)
}

/// Sets the node to which log lines belong.
pub fn set_node(node: Option<usize>) {
    NODE.set(node);
}

/// Returns the simulated time in microseconds.
pub fn now() -> u64 {
    u64::try_from(clock::elapsed().as_micros()).unwrap_or(u64::MAX)
}

fn with_trace(record: impl FnOnce(&mut Trace)) {
    TRACE.with_borrow_mut(|trace| {
        if let Some(trace) = trace {
            record(trace);
        }
    });
}

/// Records an event at the current simulated time.
pub fn event(text: &str) {
    let line = format!("{:>9.3} {text}\n", clock::elapsed().as_secs_f64());
    with_trace(|trace| {
        trace.events.update(line.as_bytes());
        if trace.print {
            print!("{line}");
        }
    });
}

/// Records a datagram that is sent, with every byte of it.
pub fn datagram(to: SocketAddr, contents: &[u8]) {
    let head = format!("{} {to} {}\n", now(), contents.len());
    with_trace(|trace| {
        trace.datagrams.update(head.as_bytes());
        trace.datagrams.update(contents);
    });
}

/// Ends the trace. Returns the digests of the events and of the datagrams.
pub fn end() -> String {
    let trace = TRACE.take().expect("the trace was started");
    let short = |hasher: &blake3::Hasher| hasher.finalize().to_hex()[..16].to_owned();
    format!("{}-{}", short(&trace.events), short(&trace.datagrams))
}
