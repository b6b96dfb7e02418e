//! The UDP socket below QUIC, with a count of datagrams that do not belong to this cluster.
//!
//! QUIC silently drops datagrams that it cannot attribute to a connection. This wrapper looks at the
//! unencrypted first bytes of each datagram and counts those that no peer sends: not QUIC, another
//! QUIC version, or a connection id that this node never made. It changes and drops nothing itself.

use std::collections::HashSet;
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, PoisonError, RwLock};
use std::task::{Context, Poll};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_proto::{ConnectionId, ConnectionIdGenerator, HashedConnectionIdGenerator};

use crate::driver::link_metrics::LinkMetrics;

/// Converts an IPv4-mapped IPv6 address, as a dual-stack socket reports it, to plain IPv4.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The addresses of peers. Their datagrams are not counted, because a stateless reset looks like
/// junk.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownAddresses(Arc<RwLock<HashSet<SocketAddr>>>);

impl KnownAddresses {
    pub(super) fn insert(&self, address: SocketAddr) {
        self.0
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(canonical(address));
    }

    pub(super) fn remove(&self, address: &SocketAddr) {
        self.0
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&canonical(*address));
    }

    pub(super) fn contains(&self, address: &SocketAddr) -> bool {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .contains(&canonical(*address))
    }
}

pub(super) struct CountingSocket {
    inner: Arc<dyn AsyncUdpSocket>,
    ids: HashedConnectionIdGenerator,
    known_addresses: KnownAddresses,
    metrics: LinkMetrics,
}

impl CountingSocket {
    pub(super) fn new(
        inner: Arc<dyn AsyncUdpSocket>,
        id_key: u64,
        known_addresses: KnownAddresses,
        metrics: LinkMetrics,
    ) -> Self {
        let ids = HashedConnectionIdGenerator::from_key(id_key);
        Self {
            inner,
            ids,
            known_addresses,
            metrics,
        }
    }

    fn count_if_junk(&self, from: SocketAddr, datagram: &[u8]) {
        if self.is_junk(datagram) && !self.known_addresses.contains(&from) {
            self.metrics.record_rejection("junk");
        }
    }

    fn is_junk(&self, datagram: &[u8]) -> bool {
        let [first, rest @ ..] = datagram else {
            return true;
        };
        if first & FIXED_BIT == 0 {
            return true;
        }
        if first & LONG_HEADER != 0 {
            return rest.first_chunk::<4>() != Some(&QUIC_V1);
        }
        match rest.first_chunk::<CONNECTION_ID_BYTES>() {
            Some(id) => self.ids.validate(&ConnectionId::new(id)).is_err(),
            None => true,
        }
    }
}

const LONG_HEADER: u8 = 0x80;
const FIXED_BIT: u8 = 0x40;
const QUIC_V1: [u8; 4] = [0, 0, 0, 1];
const CONNECTION_ID_BYTES: usize = 8;

impl fmt::Debug for CountingSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CountingSocket")
    }
}

impl AsyncUdpSocket for CountingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.inner).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.inner.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let received = self.inner.poll_recv(cx, bufs, meta);
        if let Poll::Ready(Ok(count)) = &received {
            for (buf, meta) in bufs.iter().zip(meta.iter()).take(*count) {
                let filled = buf.get(..meta.len).unwrap_or_default();
                // One buffer may hold several datagrams of one size.
                for datagram in filled.chunks(meta.stride.max(1)) {
                    self.count_if_junk(meta.addr, datagram);
                }
            }
        }
        received
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}
