//! Chooses the address that the other nodes are told. No other host is told an address that leads back to itself, such as the one
//! that Debian gives a host's own name.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::shared::Shared;

/// Tells the peers this node's present address, when its name no longer resolves to the address
/// that they know.
pub(super) fn follow(shared: &Shared, addresses: &[SocketAddr]) {
    let before = shared.advertise();
    let now = fitting(shared.config.listen, addresses);
    let is_news =
        |now: &SocketAddr| !addresses.contains(&before) && range(now.ip()) >= range(before.ip());
    let Some(now) = now.filter(is_news) else {
        return;
    };
    tracing::info!(%before, %now, "this node's name resolves to a new address: announcing it to the peers");
    shared.advertise.send_replace(now);
    // The links are replaced one after the other, each with a hello that names the new address.
    shared.credentials.send_modify(|_| {});
}

/// From how far away an address can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Range {
    Host,
    Link,
    Network,
}

fn range(ip: IpAddr) -> Range {
    let ip = ip.to_canonical();
    let is_of_link = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    match (ip.is_loopback() || ip.is_unspecified(), is_of_link) {
        (true, _) => Range::Host,
        (false, true) => Range::Link,
        (false, false) => Range::Network,
    }
}

/// Before this node tells its address to a peer: if that cannot be used from where the peer is, takes the one at which the peer
/// has reached this node, or from which this node reaches the peer.
pub(super) fn show_to(shared: &Shared, peer: SocketAddr, reached_at: Option<IpAddr>) {
    let before = shared.advertise();
    let needed = range(peer.ip());
    if range(before.ip()) >= needed {
        return;
    }
    let listen = shared.config.listen.ip();
    let found = match listen.is_unspecified() {
        true => reached_at.or_else(|| source_for(peer).ok()),
        false => Some(listen),
    };
    let found = found.map(|ip| SocketAddr::new(ip.to_canonical(), before.port()));
    if let Some(now) = found.filter(|now| range(now.ip()) >= needed) {
        // Log reference: clock/loopback | The host resolves its own name to a loopback address | None
        tracing::warn!(
            %before, %now,
            "cluster.advertise leads other hosts to themselves: they are told the address that leads to them"
        );
        shared.advertise.send_replace(now);
    }
}

/// The address from which this host sends to another one. This sends nothing.
///
/// # Errors
/// There is no route.
pub fn source_for(peer: SocketAddr) -> std::io::Result<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

/// The address among these at which other nodes can reach a node that listens there. A node that listens on all
/// addresses of both kinds takes IPv4 first, which nodes without IPv6 understand, too. Addresses that lead back to the host
/// that uses them come last.
#[must_use]
pub fn fitting(listen: SocketAddr, addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let listen = listen.ip().to_canonical();
    let fits = |address: &&SocketAddr| match (listen.is_ipv4(), listen.is_unspecified()) {
        (true, _) => address.is_ipv4(),
        (false, true) => true,
        (false, false) => address.is_ipv6(),
    };
    let fitting = addresses.iter().filter(fits);
    // Of equal ones, the first.
    let order = |address: &&SocketAddr| (Reverse(range(address.ip())), address.is_ipv6());
    fitting.min_by_key(order).copied()
}

#[cfg(test)]
mod tests {
    use super::super::socket::canonical;
    use super::*;

    #[test]
    fn a_node_is_told_by_an_address_that_fits_where_it_listens() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let (four, six) = (at("192.0.2.1:1"), at("[2001:db8::1]:1"));
        let both = [six, four];
        assert_eq!(fitting(at("0.0.0.0:1"), &both), Some(four));
        assert_eq!(fitting(at("[::]:1"), &both), Some(four));
        assert_eq!(fitting(at("[::]:1"), &[six]), Some(six));
        assert_eq!(fitting(at("[2001:db8::1]:1"), &both), Some(six));
        assert_eq!(fitting(at("0.0.0.0:1"), &[six]), None);
        assert_eq!(canonical(at("[::ffff:192.0.2.1]:1")), four);
    }

    #[test]
    fn an_address_that_leads_other_hosts_to_themselves_is_the_last_choice() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let [debian, cable, link, four, six] = [
            "127.0.1.1:1",
            "169.254.7.7:1",
            "[fe80::1]:1",
            "192.0.2.1:1",
            "[2001:db8::1]:1",
        ]
        .map(at);
        let any = at("[::]:1");
        assert_eq!(fitting(any, &[debian, link, cable, six, four]), Some(four));
        assert_eq!(fitting(any, &[debian, link, six]), Some(six));
        assert_eq!(fitting(any, &[debian, link, cable]), Some(cable));
        assert_eq!(
            fitting(any, &[debian]),
            Some(debian),
            "a cluster on one host"
        );
        assert_eq!(fitting(at("0.0.0.0:1"), &[debian, six]), Some(debian));
        assert_eq!(range(at("[::ffff:127.0.0.1]:1").ip()), Range::Host);
        assert_eq!(source_for(debian).unwrap().to_string(), "127.0.0.1");
    }
}
