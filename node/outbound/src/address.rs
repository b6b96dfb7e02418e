//! Resolves host names, and decides which addresses may be called.
//!
//! The connection uses the same address that was checked, so DNS rebinding has no effect.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::{CallError, CallTarget, NetworkScope};
use castor_config::Cidr;

/// The maximum number of addresses that are tried for one name.
pub(super) const MAX_ADDRESSES: usize = 4;

/// The system resolver can block its thread indefinitely, even after the caller has given up.
const MAX_CONCURRENT_LOOKUPS: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressClass {
    Public,
    /// Private, shared, loopback or link-local address.
    Private,
    /// An address to which no connection is possible.
    Unroutable,
}

/// Looks up addresses.
#[derive(Clone, Debug)]
pub(super) struct Resolver {
    permits: Arc<Semaphore>,
}

impl Resolver {
    pub(super) fn new() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS)),
        }
    }

    pub(super) async fn resolve(
        &self,
        host: &str,
        port: u16,
        timeout: Duration,
    ) -> Result<Vec<SocketAddr>, CallError> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let dns_error = || CallError::Dns(host.to_owned());
        let lookup = async {
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            let permit = permit.map_err(|_| CallError::Busy)?;
            let name = host.to_owned();
            let resolved = castor_util::blocking::spawn(move || {
                // The thread holds the permit, because the caller may have given up long before the look-up ends.
                let _permit = permit;
                (name.as_str(), port)
                    .to_socket_addrs()
                    .map(|resolved| resolved.take(64).collect::<Vec<_>>())
            });
            match resolved.await {
                Ok(Ok(resolved)) if !resolved.is_empty() => Ok(resolved),
                _ => Err(dns_error()),
            }
        };
        let resolved = tokio::time::timeout(timeout, lookup).await;
        resolved.unwrap_or_else(|_| Err(dns_error()))
    }
}

/// Keeps the addresses that may be called, at most [`MAX_ADDRESSES`].
pub(super) fn filter_allowed(
    target: &CallTarget,
    resolved: Vec<SocketAddr>,
    scope: NetworkScope,
    allowed_networks: &[Cidr],
) -> Result<Vec<SocketAddr>, CallError> {
    let is_allowed = |address: &SocketAddr| may_call(address.ip(), scope, allowed_networks);
    let allowed: Vec<_> = resolved
        .into_iter()
        .filter(is_allowed)
        .take(MAX_ADDRESSES)
        .collect();
    if allowed.is_empty() {
        return Err(CallError::PrivateAddress(target.host.clone()));
    }
    Ok(allowed)
}

pub(super) fn may_call(ip: IpAddr, scope: NetworkScope, allowed_networks: &[Cidr]) -> bool {
    match classify_address(ip) {
        AddressClass::Public => true,
        AddressClass::Private => {
            scope == NetworkScope::AllowPrivate
                || allowed_networks
                    .iter()
                    .any(|net| net.contains(canonical(ip)))
        }
        AddressClass::Unroutable => false,
    }
}

/// The syntactic form of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostKind {
    /// An address, in any notation.
    Address(IpAddr),
    /// It ends in a number but is not a valid address, so other software may interpret it
    /// differently.
    Ambiguous,
    Name,
}

/// Parses a host as browsers and the system resolver do (the IPv4 parser of the WHATWG URL
/// Standard): `127.1`, `0x7f.1` and `2130706433` are addresses too.
pub(super) fn classify_host(host: &str) -> HostKind {
    if let Ok(ip) = host.parse() {
        return HostKind::Address(ip);
    }
    let last = host.rsplit('.').next().unwrap_or_default();
    let is_number = !last.is_empty()
        && (last.bytes().all(|b| b.is_ascii_digit()) || parse_ipv4_number(last).is_some());
    if !is_number {
        return HostKind::Name;
    }
    let numbers: Option<Vec<u64>> = host.split('.').map(parse_ipv4_number).collect();
    let address = numbers.and_then(|numbers| {
        let (last, first) = numbers.split_last()?;
        let shift = 8 * first.len().min(4);
        let fits = first.len() < 4
            && first.iter().all(|part| *part < 256)
            && *last < (1 << (32 - shift.min(32)));
        let high = first
            .iter()
            .enumerate()
            .map(|(index, part)| part << (24 - 8 * index.min(3)))
            .sum::<u64>();
        fits.then(|| u32::try_from(high + last).ok()).flatten()
    });
    address.map_or(HostKind::Ambiguous, |bits| {
        HostKind::Address(IpAddr::V4(Ipv4Addr::from_bits(bits)))
    })
}

/// Parses one part of an address: decimal, hexadecimal after `0x`, or octal after `0`.
fn parse_ipv4_number(text: &str) -> Option<u64> {
    let (digits, radix) = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some("") => return Some(0),
        Some(digits) => (digits, 16),
        None => match text.strip_prefix('0') {
            Some(digits) if !digits.is_empty() => (digits, 8),
            _ => (text, 10),
        },
    };
    let valid = digits.bytes().all(|b| b.is_ascii_hexdigit());
    let value = u64::from_str_radix(digits, radix).ok().filter(|_| valid)?;
    // Larger numbers are never valid, and without them the sums cannot overflow.
    (value <= u64::from(u32::MAX)).then_some(value)
}

/// Returns whether a name always refers to the machine that resolves it.
pub(super) fn is_local_name(host: &str) -> bool {
    host == "localhost" || host.ends_with(".localhost")
}

fn canonical(ip: IpAddr) -> IpAddr {
    ip.to_canonical()
}

pub(super) fn classify_address(ip: IpAddr) -> AddressClass {
    match canonical(ip) {
        IpAddr::V4(ip) => classify_v4(ip),
        IpAddr::V6(ip) => classify_v6(ip),
    }
}

fn classify_v4(ip: Ipv4Addr) -> AddressClass {
    let [a, b, c, _] = ip.octets();
    match (a, b, c) {
        (0 | 224..=255, _, _) => AddressClass::Unroutable,
        (10 | 127, _, _)
        | (172, 16..=31, _)
        | (192, 168, _)
        | (169, 254, _)
        | (100, 64..=127, _)
        | (198, 18..=19, _)
        | (192, 0, 0 | 2)
        | (198, 51, 100)
        | (203, 0, 113) => AddressClass::Private,
        _ => AddressClass::Public,
    }
}

fn classify_v6(ip: Ipv6Addr) -> AddressClass {
    let segments = ip.segments();
    let [a, b, c, ..] = segments;
    let [.., y, z] = segments;
    let embedded = |high: u16, low: u16| {
        let [one, two] = high.to_be_bytes();
        let [three, four] = low.to_be_bytes();
        classify_v4(Ipv4Addr::new(one, two, three, four))
    };
    match (a, b) {
        _ if ip.is_unspecified() => AddressClass::Unroutable,
        _ if ip.is_loopback() => AddressClass::Private,
        (0xff00..=0xffff, _) => AddressClass::Unroutable,
        // Unique local, link-local, and the former site-local addresses.
        (0xfc00..=0xfdff | 0xfe80..=0xfeff, _) => AddressClass::Private,
        // Translated and tunneled addresses are classified by the embedded IPv4 address.
        (0x64, 0xff9b) if c == 0 => embedded(y, z),
        (0x2002, high) => embedded(high, c),
        (0x2001, 0..=0x1ff | 0xdb8) | (0x64, 0xff9b) | (0, _) | (0x3fff, _) => {
            AddressClass::Private
        }
        (0x2000..=0x3fff, _) => AddressClass::Public,
        _ => AddressClass::Unroutable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_addresses() {
        use AddressClass::{Private, Public, Unroutable};
        for (text, expected) in [
            ("8.8.8.8", Public),
            ("172.15.0.1", Public),
            ("172.16.0.1", Private),
            ("172.31.255.255", Private),
            ("172.32.0.1", Public),
            ("10.1.2.3", Private),
            ("127.9.9.9", Private),
            ("192.168.0.1", Private),
            ("169.254.169.254", Private),
            ("100.64.0.1", Private),
            ("100.128.0.1", Public),
            ("192.0.2.1", Private),
            ("192.0.1.1", Public),
            ("0.0.0.0", Unroutable),
            ("0.1.2.3", Unroutable),
            ("224.0.0.1", Unroutable),
            ("255.255.255.255", Unroutable),
            ("2a00:1450::1", Public),
            ("::1", Private),
            ("::", Unroutable),
            ("fe80::1", Private),
            ("fd00::1", Private),
            ("ff02::1", Unroutable),
            ("::ffff:127.0.0.1", Private),
            ("::ffff:8.8.8.8", Public),
            ("::127.0.0.1", Private),
            ("64:ff9b::a00:1", Private),
            ("64:ff9b::808:808", Public),
            ("64:ff9b:1::1", Private),
            ("2002:7f00:1::", Private),
            ("2002:808:808::", Public),
            ("2001::1", Private),
            ("2001:db8::1", Private),
            ("4000::1", Unroutable),
        ] {
            assert_eq!(classify_address(text.parse().unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn private_addresses_need_permission() {
        let internal: IpAddr = "10.1.2.3".parse().unwrap();
        let mapped: IpAddr = "::ffff:10.1.2.3".parse().unwrap();
        let unroutable: IpAddr = "0.0.0.0".parse().unwrap();
        let campus = [parse_cidr("10.0.0.0/8")];
        assert!(!may_call(internal, NetworkScope::Public, &[]));
        assert!(may_call(internal, NetworkScope::AllowPrivate, &[]));
        assert!(may_call(internal, NetworkScope::Public, &campus));
        assert!(may_call(mapped, NetworkScope::Public, &campus));
        assert!(!may_call(
            "127.0.0.1".parse().unwrap(),
            NetworkScope::Public,
            &campus
        ));
        assert!(!may_call(
            unroutable,
            NetworkScope::AllowPrivate,
            &[parse_cidr("0.0.0.0/0")]
        ));
    }

    fn parse_cidr(text: &str) -> Cidr {
        use castor_config::value::SettingValue as _;
        let text = toml::Value::String(text.to_owned());
        Cidr::from_toml(&text, std::path::Path::new("")).unwrap()
    }

    #[test]
    fn mixed_dns_results_are_filtered() {
        let target = CallTarget::parse("https://a.example/").unwrap();
        let resolved = || {
            vec![
                "10.0.0.1:443".parse().unwrap(),
                "8.8.8.8:443".parse().unwrap(),
            ]
        };
        let public = filter_allowed(&target, resolved(), NetworkScope::Public, &[]).unwrap();
        assert_eq!(public, ["8.8.8.8:443".parse().unwrap()]);
        let all = filter_allowed(&target, resolved(), NetworkScope::AllowPrivate, &[]).unwrap();
        assert_eq!(all.len(), 2);
        let internal = vec!["10.0.0.1:443".parse().unwrap()];
        let refused = filter_allowed(&target, internal, NetworkScope::Public, &[]);
        assert_eq!(refused, Err(CallError::PrivateAddress("a.example".into())));
    }

    #[test]
    fn recognizes_all_address_notations() {
        for (text, address) in [
            ("127.0.0.1", "127.0.0.1"),
            ("127.1", "127.0.0.1"),
            ("2130706433", "127.0.0.1"),
            ("0x7f000001", "127.0.0.1"),
            ("0x7f.1", "127.0.0.1"),
            ("0177.0.1", "127.0.0.1"),
            ("10.0.258", "10.0.1.2"),
            ("0", "0.0.0.0"),
            ("0x", "0.0.0.0"),
            ("::1", "::1"),
        ] {
            let address = HostKind::Address(address.parse().unwrap());
            assert_eq!(classify_host(text), address, "{text}");
        }
        for host in [
            "1.2.3.4.5",
            "256.1",
            "1.2.3.256",
            "a.1",
            "4294967296",
            "99999999999999999999",
            "09.1",
            "1..1",
            "127.0.0.08",
        ] {
            assert_eq!(classify_host(host), HostKind::Ambiguous, "{host}");
        }
        for name in ["a.example", "1.example", "0xg", "x1", "1e3", "a"] {
            assert_eq!(classify_host(name), HostKind::Name, "{name}");
        }
    }

    #[tokio::test]
    async fn alternative_notations_do_not_bypass_check() {
        let resolver = Resolver::new();
        let timeout = Duration::from_secs(5);
        // The system resolver either fails, or parses the host as an address, which must then be
        // rejected.
        for host in ["127.1", "0x7f000001", "2130706433"] {
            if let Ok(resolved) = resolver.resolve(host, 443, timeout).await {
                let target = CallTarget::parse(&format!("https://{host}/")).unwrap();
                assert!(
                    filter_allowed(&target, resolved, NetworkScope::Public, &[]).is_err(),
                    "{host}"
                );
            }
        }
        let local = resolver.resolve("localhost", 443, timeout).await.unwrap();
        assert!(local.iter().all(|address| address.ip().is_loopback()));
    }
}
