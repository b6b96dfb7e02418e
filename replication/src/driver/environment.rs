//! The system interfaces that the network uses, so that a simulation can replace them.
//!
//! QUIC, TLS, gossip, lanes and the engine run unchanged under simulation. Randomness is not here,
//! because the driver gets it through `clock.rs`.

use std::fmt;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

pub use quinn::udp::{RecvMeta, Transmit};
pub use quinn::{AsyncUdpSocket, UdpPoller};
use quinn::{Runtime as _, TokioRuntime};
use rustls::crypto::CryptoProvider;
use socket2::{Domain, Protocol, Socket, Type};

use super::{Clock, tls};

/// Kernel buffers, in bytes: enough for bursts of 64 full batches. The kernel may give less
/// (net.core.rmem_max).
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// Opens the peer port; a second call returns the same socket, so that the network can restart.
pub type BindFn = Arc<dyn Fn(SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> + Send + Sync>;

/// The socket, the crypto provider and the clock that replication uses.
#[derive(Clone)]
pub struct NetworkEnvironment {
    /// Opens the peer port.
    pub bind: BindFn,
    /// The TLS crypto provider.
    pub provider: Arc<CryptoProvider>,
    /// The engine's clock.
    pub clock: Clock,
    /// Whether work may be done on other threads; a deterministic simulation must disable this.
    pub allow_threads: bool,
    /// The size of the socket's receive buffer, or 0 if unknown.
    pub receive_buffer_bytes: Arc<AtomicUsize>,
}

impl NetworkEnvironment {
    /// What an operator should do about a receive buffer that is too small.
    pub(super) fn advice(&self) -> Option<String> {
        advice(self.receive_buffer_bytes.load(Relaxed))
    }
}

fn advice(bytes: usize) -> Option<String> {
    (1..SOCKET_BUFFER_BYTES).contains(&bytes).then(|| {
        format!(
            // Log reference: cluster/receive-buffer | `net.core.rmem_max` is too small | Run the command in the message
            "the receive buffer of the cluster port has {bytes} bytes instead of {SOCKET_BUFFER_BYTES}, so bursts between \
             nodes may be lost and sent again: run `sysctl -w net.core.rmem_max={SOCKET_BUFFER_BYTES}`, put \
             net.core.rmem_max={SOCKET_BUFFER_BYTES} into a file in /etc/sysctl.d, and restart this node"
        )
    })
}

impl Default for NetworkEnvironment {
    /// Returns the real system's interfaces.
    fn default() -> Self {
        let receive_buffer_bytes = Arc::new(AtomicUsize::new(0));
        Self {
            bind: bind_udp(Arc::clone(&receive_buffer_bytes)),
            provider: tls::provider(),
            clock: Clock::new(),
            allow_threads: true,
            receive_buffer_bytes,
        }
    }
}

impl fmt::Debug for NetworkEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NetworkEnvironment")
    }
}

/// Keeps the socket open, so that the node holds on to its port while the network restarts.
fn bind_udp(receive_buffer: Arc<AtomicUsize>) -> BindFn {
    let cached: Mutex<Option<UdpSocket>> = Mutex::default();
    Arc::new(move |listen| {
        let mut cached = cached.lock().unwrap_or_else(PoisonError::into_inner);
        let socket = match cached.take() {
            Some(socket) => socket,
            None => {
                let socket = udp_socket(listen)?;
                // The kernel doubles the requested size for its own bookkeeping, and reports the double.
                receive_buffer.store(socket.recv_buffer_size()? / 2, Relaxed);
                socket.into()
            }
        };
        let socket = cached.insert(socket).try_clone()?;
        TokioRuntime.wrap_udp_socket(socket)
    })
}

fn udp_socket(listen: SocketAddr) -> io::Result<Socket> {
    let domain = Domain::for_address(listen);
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    if listen.is_ipv6() {
        // Set explicitly, whatever the machine's default is: `[::]` accepts IPv4, too.
        socket.set_only_v6(false)?;
    }
    // The kernel caps both silently, and a smaller buffer only costs throughput.
    socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_nonblocking(true)?;
    socket.bind(&listen.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_receive_buffer_produces_advice() {
        assert_eq!(advice(0), None);
        assert_eq!(advice(SOCKET_BUFFER_BYTES), None);
        let advice = advice(212_992).unwrap();
        assert!(
            advice.contains("212992") && advice.contains("sysctl -w net.core.rmem_max=4194304")
        );
    }

    #[tokio::test]
    async fn ipv6_socket_is_dual_stack_and_survives_restart() {
        let environment = NetworkEnvironment::default();
        let Ok(first) = (environment.bind)("[::]:0".parse().unwrap()) else {
            return; // A machine without IPv6.
        };
        let address = first.local_addr().unwrap();
        drop(first);
        let second = (environment.bind)("[::]:0".parse().unwrap()).unwrap();
        assert_eq!(second.local_addr().unwrap(), address);
        assert!(environment.receive_buffer_bytes.load(Relaxed) > 0);
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        sender
            .send_to(b"hello", ("127.0.0.1", address.port()))
            .unwrap();
        let (mut bytes, mut meta) = ([0; 64], [RecvMeta::default()]);
        let received = std::future::poll_fn(|cx| {
            second.poll_recv(cx, &mut [io::IoSliceMut::new(&mut bytes)], &mut meta)
        });
        assert_eq!(received.await.unwrap(), 1);
        let [meta] = meta;
        assert_eq!(
            meta.addr.ip().to_canonical(),
            sender.local_addr().unwrap().ip()
        );
    }
}
