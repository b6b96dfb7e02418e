//! UDP relays that delay or drop the traffic between nodes, separately in each direction.
//!
//! Every node advertises the address of its relay, which forwards datagrams to it after the
//! configured delay. A relay has a separate socket for each sender.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, spawn};
use std::time::{Duration, Instant};

use super::wait;

/// How long a read on a socket waits before the relay checks whether the test has ended.
const READ_TIMEOUT: Duration = Duration::from_millis(100);

const MAX_DATAGRAM_BYTES: usize = 65_536;

/// The capacity of each delivery queue.
const MAX_QUEUED_DATAGRAMS: usize = 16_384;

/// The faults and counters that all relays share. Delays are in milliseconds, keyed by the
/// listening addresses of sender and receiver.
#[derive(Default)]
struct RelayState {
    delays: Mutex<HashMap<(SocketAddr, SocketAddr), u64>>,
    stopped: AtomicBool,
    cut: AtomicBool,
    isolated: Mutex<Option<SocketAddr>>,
    forwarded: AtomicU64,
}

/// The relays of a cluster.
pub(crate) struct Relays {
    state: Arc<RelayState>,
    pub(crate) addresses: Vec<SocketAddr>,
    threads: Vec<JoinHandle<()>>,
}

struct QueuedDatagram {
    due: Instant,
    /// The listening addresses of the two nodes.
    endpoints: [SocketAddr; 2],
    bytes: Vec<u8>,
    socket: Arc<UdpSocket>,
    to: SocketAddr,
}

impl Relays {
    /// Starts one relay for each node address.
    pub(crate) fn start(nodes: &[SocketAddr]) -> Self {
        let state = Arc::new(RelayState::default());
        let mut relays = Self {
            state: Arc::clone(&state),
            addresses: Vec::new(),
            threads: Vec::new(),
        };
        for node in nodes {
            let socket = bind_socket();
            relays
                .addresses
                .push(socket.local_addr().expect("a bound socket"));
            let (state, node) = (Arc::clone(&state), *node);
            relays.threads.push(spawn(move || {
                forward_to_node(&state, &Arc::new(socket), node)
            }));
        }
        relays
    }

    /// Delays all data from the first node to the second, from now on.
    pub(crate) fn delay(&self, from: SocketAddr, to: SocketAddr, millis: u64) {
        let mut delays = self.state.delays.lock().expect("no relay panicked");
        delays.insert((from, to), millis);
    }

    /// Starts or stops dropping all datagrams.
    pub(crate) fn set_cut(&self, cut: bool) {
        self.state.cut.store(cut, Relaxed);
    }

    /// Drops all datagrams from and to the node that listens at this address. `None` ends the
    /// isolation.
    pub(crate) fn isolate(&self, node: Option<SocketAddr>) {
        *self.state.isolated.lock().expect("no relay panicked") = node;
    }

    /// Number of datagrams that were forwarded.
    pub(crate) fn forwarded(&self) -> u64 {
        self.state.forwarded.load(Relaxed)
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.state.stopped.store(true, Relaxed);
        for thread in self.threads.drain(..) {
            let result = thread.join();
            assert!(
                result.is_ok() || std::thread::panicking(),
                "a relay panicked"
            );
        }
    }
}

impl RelayState {
    fn delivery_time(&self, from: SocketAddr, to: SocketAddr) -> Instant {
        let delays = self.delays.lock().expect("no relay panicked");
        let millis = delays.get(&(from, to)).copied().unwrap_or_default();
        wait::now() + Duration::from_millis(millis)
    }

    fn should_drop(&self, datagram: &QueuedDatagram) -> bool {
        let isolated = *self.isolated.lock().expect("no relay panicked");
        self.cut.load(Relaxed) || isolated.is_some_and(|node| datagram.endpoints.contains(&node))
    }

    fn is_stopped(&self) -> bool {
        self.stopped.load(Relaxed)
    }
}

fn bind_socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let result = socket.set_read_timeout(Some(READ_TIMEOUT));
    result.expect("set the read timeout");
    socket
}

/// Forwards datagrams from a relay to its node, and starts a thread for the replies to each sender.
fn forward_to_node(state: &Arc<RelayState>, public: &Arc<UdpSocket>, node: SocketAddr) {
    let (queue, datagrams) = sync_channel(MAX_QUEUED_DATAGRAMS);
    let mut threads = vec![spawn_delivery(state, datagrams)];
    let mut senders: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    while !state.is_stopped() {
        let Ok((length, sender)) = public.recv_from(&mut buffer) else {
            continue;
        };
        let outbound = senders.entry(sender).or_insert_with(|| {
            let outbound = Arc::new(bind_socket());
            let (state, public, upstream) =
                (Arc::clone(state), Arc::clone(public), Arc::clone(&outbound));
            threads.push(spawn(move || {
                forward_to_sender(&state, &upstream, &public, (node, sender));
            }));
            outbound
        });
        let datagram = QueuedDatagram {
            due: state.delivery_time(sender, node),
            endpoints: [sender, node],
            bytes: buffer[..length].to_vec(),
            socket: Arc::clone(outbound),
            to: node,
        };
        // If the queue is full, the datagram is lost, as in a real network.
        queue.try_send(datagram).ok();
    }
    drop(queue);
    for thread in threads {
        thread.join().expect("a relay's thread ends");
    }
}

fn forward_to_sender(
    state: &Arc<RelayState>,
    upstream: &UdpSocket,
    public: &Arc<UdpSocket>,
    (node, sender): (SocketAddr, SocketAddr),
) {
    let (queue, datagrams) = sync_channel(MAX_QUEUED_DATAGRAMS);
    let thread = spawn_delivery(state, datagrams);
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    while !state.is_stopped() {
        let Ok((length, _)) = upstream.recv_from(&mut buffer) else {
            continue;
        };
        let datagram = QueuedDatagram {
            due: state.delivery_time(node, sender),
            endpoints: [node, sender],
            bytes: buffer[..length].to_vec(),
            socket: Arc::clone(public),
            to: sender,
        };
        // If the queue is full, the datagram is lost, as in a real network.
        queue.try_send(datagram).ok();
    }
    drop(queue);
    thread.join().expect("a relay's thread ends");
}

/// Sends each datagram when it is due, in the order of arrival.
fn spawn_delivery(state: &Arc<RelayState>, datagrams: Receiver<QueuedDatagram>) -> JoinHandle<()> {
    let state = Arc::clone(state);
    // Nothing is ever sent on this channel. A receive with a timeout serves as a timer.
    let (timer_sender, timer): (SyncSender<()>, Receiver<()>) = sync_channel(1);
    spawn(move || {
        for datagram in datagrams {
            let remaining = datagram.due.saturating_duration_since(wait::now());
            if !remaining.is_zero() {
                let result = timer.recv_timeout(remaining);
                assert_eq!(result, Err(RecvTimeoutError::Timeout));
            }
            // Datagrams to a node that is down are lost, as in a real network.
            if state.should_drop(&datagram) {
                continue;
            }
            if datagram
                .socket
                .send_to(&datagram.bytes, datagram.to)
                .is_ok()
            {
                state.forwarded.fetch_add(1, Relaxed);
            }
        }
        drop(timer_sender);
    })
}
