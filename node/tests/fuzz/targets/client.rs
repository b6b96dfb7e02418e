//! Fuzzes proxy headers (forwarded addresses, scheme, request id) and the form origin check.

use std::net::IpAddr;
use std::path::Path;

use castor_config::Cidr;
use castor_config::value::SettingValue as _;
use castor_web::client_ip::{self, PeerConnection};
use castor_web::origin;
use http::{HeaderMap, HeaderName, HeaderValue};

const HEADER_NAMES: [&str; 7] = [
    "x-forwarded-for",
    "x-forwarded-proto",
    "castor-request-id",
    "host",
    "origin",
    "referer",
    "sec-fetch-site",
];

/// Each input line is a header value, preceded by a byte that selects the header name.
pub fn client(bytes: &[u8]) {
    let mut headers = HeaderMap::new();
    for line in bytes.split(|byte| *byte == b'\n').take(64) {
        let Some((selector, value)) = line.split_first() else {
            continue;
        };
        if let Ok(value) = HeaderValue::from_bytes(value) {
            let name = HEADER_NAMES[usize::from(*selector) % HEADER_NAMES.len()];
            headers.append(HeaderName::from_static(name), value);
        }
    }
    let range = toml::Value::String("10.0.0.0/8".to_owned());
    let trusted = [Cidr::from_toml(&range, Path::new("/")).expect("valid CIDR range")];
    let id_header = HeaderName::from_static("castor-request-id");
    let max_bytes = 8 * bytes.len() + 16_384;
    let proxy: IpAddr = "10.0.0.1".parse().expect("valid IP address");
    let untrusted: IpAddr = "192.0.2.1".parse().expect("valid IP address");
    for peer in [None, Some(proxy), Some(untrusted)] {
        let connection = PeerConnection { peer, tls: false };
        let client = super::with_memory_limit(max_bytes, || {
            client_ip::resolve_client(connection, &headers, &trusted, Some(&id_header))
        });
        if peer == Some(untrusted) {
            assert_eq!(
                (client.address, client.https),
                (peer, false),
                "forwarding headers must be ignored"
            );
            assert_eq!(client.request_id, None);
        }
        let is_valid_id = |id: &String| {
            (8..=128).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic())
        };
        assert!(client.request_id.as_ref().is_none_or(is_valid_id));
        let is_ipv4_mapped = |address: IpAddr| address.to_canonical() != address;
        assert!(
            !client.address.is_some_and(is_ipv4_mapped),
            "addresses must be canonical"
        );
        let _ = client.address_text();
    }
    for https in [false, true] {
        let _ = origin::check_form(&headers, Some("sso.example.edu"), https);
    }
}
