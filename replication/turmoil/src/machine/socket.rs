//! The cluster port of a machine. It loses and duplicates datagrams independently.
//!
//! A process has a runtime of its own, so that it can be paused. It therefore exchanges datagrams
//! through two queues with its turmoil host, which plays the part of the kernel.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use castor_replication::driver::environment::{AsyncUdpSocket, RecvMeta, Transmit, UdpPoller};
use tokio::sync::mpsc;
use turmoil::net::UdpSocket;

use super::random;
use crate::trace;

/// Of 1,000 datagrams, this many are lost, and as many are sent twice.
pub static FAULTS_PER_MILLE: AtomicU64 = AtomicU64::new(0);

/// The size of the socket's buffers. Further datagrams are lost.
const MAX_QUEUED_DATAGRAMS: usize = 1_024;

type Datagram = (SocketAddr, Vec<u8>);

/// The process's end of the port, with the interface that QUIC needs.
#[derive(Debug)]
pub struct ClusterPort {
    address: SocketAddr,
    outgoing: mpsc::Sender<Datagram>,
    incoming: Mutex<mpsc::Receiver<Datagram>>,
}

/// The host's end of the port.
pub struct PortDriver {
    address: SocketAddr,
    outgoing: mpsc::Receiver<Datagram>,
    incoming: mpsc::Sender<Datagram>,
}

/// Creates both ends of a port.
pub fn open(port: u16) -> (Arc<ClusterPort>, PortDriver) {
    let address = SocketAddr::from(([0, 0, 0, 0], port));
    let (outgoing_sender, outgoing) = mpsc::channel(MAX_QUEUED_DATAGRAMS);
    let (incoming, incoming_receiver) = mpsc::channel(MAX_QUEUED_DATAGRAMS);

    let port = ClusterPort {
        address,
        outgoing: outgoing_sender,
        incoming: Mutex::new(incoming_receiver),
    };
    let driver = PortDriver {
        address,
        outgoing,
        incoming,
    };
    (Arc::new(port), driver)
}

impl PortDriver {
    /// Moves datagrams between the queues and the network of the turmoil host that calls this.
    pub async fn run(mut self) -> turmoil::Result {
        let socket = UdpSocket::bind(self.address).await?;
        let mut buffer = vec![0; 1 << 16];

        loop {
            tokio::select! {
                biased;
                Some((to, contents)) = self.outgoing.recv() => {
                    // A cut link drops the datagram, as a network does.
                    let _ = socket.try_send_to(&contents, to);
                }
                received = socket.recv_from(&mut buffer) => {
                    let (length, from) = received?;
                    let _ = self.incoming.try_send((from, buffer[..length].to_vec()));
                }
            }
        }
    }
}

impl ClusterPort {
    /// Discards what has arrived while no process had the port open.
    pub fn discard_queued(&self) {
        let mut incoming = self.incoming.lock().expect("not poisoned");
        while incoming.try_recv().is_ok() {}
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncUdpSocket for ClusterPort {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if super::disk::is_power_off() {
            return Ok(());
        }
        trace::datagram(transmit.destination, transmit.contents);

        let rate = FAULTS_PER_MILLE.load(Relaxed);
        let copies = match random::below(1_000) {
            roll if roll < rate => 0,
            roll if roll < 2 * rate => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let datagram = (transmit.destination, transmit.contents.to_vec());
            let _ = self.outgoing.try_send(datagram);
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let (Some(buffer), Some(meta)) = (buffers.first_mut(), meta.first_mut()) else {
            return Poll::Ready(Ok(0));
        };
        let mut incoming = self.incoming.lock().expect("not poisoned");
        let Some((addr, contents)) = ready!(incoming.poll_recv(cx)) else {
            return Poll::Pending;
        };

        let len = contents.len().min(buffer.len());
        buffer[..len].copy_from_slice(&contents[..len]);
        *meta = RecvMeta {
            addr,
            len,
            stride: len,
            ecn: None,
            dst_ip: None,
        };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn may_fragment(&self) -> bool {
        false
    }
}
