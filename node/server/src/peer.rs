//! The other end of a connection.

use std::net::{IpAddr, SocketAddr};
use std::net::{Ipv4Addr, Ipv6Addr};

/// The other end of the connection on which a request came; a request extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its address.
    pub address: PeerAddress,
    /// Whether the connection is encrypted by Castor itself.
    pub tls: bool,
}

/// Marks a request that came to `http.primary_listen`; a request extension.
#[derive(Clone, Copy, Debug)]
pub struct OnPrimaryPort;

/// The address of the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAddress {
    /// An address and port.
    Tcp(SocketAddr),
    /// A process on this machine.
    Unix {
        /// User id.
        uid: u32,
        /// Group id.
        gid: u32,
        /// Process id, if the system reports it.
        pid: Option<i32>,
    },
}

impl Peer {
    /// Returns the IP address in canonical form, or `None` for a Unix socket.
    pub fn ip(&self) -> Option<IpAddr> {
        match self.address {
            PeerAddress::Tcp(address) => Some(address.ip().to_canonical()),
            PeerAddress::Unix { .. } => None,
        }
    }

    /// Returns whether the peer is on this machine. Only `127.0.0.1` and `::1` qualify, because the
    /// sidecar of a service mesh forwards remote requests from other loopback addresses.
    pub fn is_local(&self) -> bool {
        self.ip()
            .is_none_or(|ip| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST)
    }
}
