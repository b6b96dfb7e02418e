//! Slow DNS for the nodes: a first name server that never answers, and a second one that does.
//!
//! Both are sockets of this program on hosts of the site. The second one knows only the names of the nodes, and forwards nothing.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::PathBuf;

use tokio::task::JoinSet;

use super::files::{CLUSTER_PORT, SiteFiles, node_name};
use super::hosts::{CLIENT_HOST, FIRST_NODE_HOST, PROXY_HOST, VirtualHosts, address};

const DNS_PORT: u16 = 53;
const HEADER_BYTES: usize = 12;
const TYPE_A: [u8; 2] = [0, 1];
const NXDOMAIN: u8 = 3;

/// The two name servers, which end when this is dropped.
pub(super) struct NameServers {
    /// Bound but never read. With a closed port, the kernel would reject queries immediately.
    silent: UdpSocket,
    etc: PathBuf,
    nodes: usize,
    _responder: JoinSet<()>,
}

impl NameServers {
    /// Starts both servers for a cluster of `nodes`, and writes the files for the resolver.
    pub(super) fn start(
        hosts: &VirtualHosts,
        files: &SiteFiles,
        nodes: usize,
    ) -> anyhow::Result<Self> {
        let (first, second) = (address(PROXY_HOST), address(CLIENT_HOST));
        files.create_dir("etc")?;
        files.write(
            "etc/resolv.conf",
            &format!("nameserver {first}\nnameserver {second}\n"),
        )?;
        // Other sources, such as systemd-resolved, would ask the name servers of the machine.
        files.write("etc/nsswitch.conf", "hosts: files dns\n")?;
        let socket = tokio::net::UdpSocket::from_std(hosts.bind_udp(CLIENT_HOST, DNS_PORT)?)?;
        let mut responder = JoinSet::new();
        responder.spawn(async move {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query).await {
                if let Some(response) = respond(&query[..length], nodes) {
                    // The resolver asks again if a response is lost.
                    let _ = socket.send_to(&response, client).await;
                }
            }
        });
        Ok(Self {
            silent: hosts.bind_udp(PROXY_HOST, DNS_PORT)?,
            etc: files.dir.join("etc"),
            nodes,
            _responder: responder,
        })
    }

    /// The folder with the files that a node must see in `/etc`.
    pub(super) fn etc(&self) -> PathBuf {
        self.etc.clone()
    }

    /// `cluster.seeds` with the names of all nodes.
    pub(super) fn seeds_setting(&self) -> String {
        let seeds = (0..self.nodes).map(|index| format!("{}:{CLUSTER_PORT}", host_name(index)));
        format!("cluster.seeds={}", seeds.collect::<Vec<_>>().join(","))
    }

    /// Whether the silent server has received a query.
    pub(super) fn has_ignored_query(&self) -> bool {
        self.silent.peek_from(&mut [0]).is_ok()
    }
}

fn host_name(index: usize) -> String {
    format!("{}.castor.test", node_name(index))
}

/// The response to a query with one question (RFC 1035, 4.1).
fn respond(query: &[u8], nodes: usize) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    let mut offset = HEADER_BYTES;
    while let length @ 1.. = usize::from(*query.get(offset)?) {
        labels.push(String::from_utf8_lossy(
            query.get(offset + 1..=offset + length)?,
        ));
        offset += length + 1;
    }
    // The root label, the type and the class end the question.
    let question = query.get(HEADER_BYTES..offset + 5)?;
    let name = labels.join(".");
    let node = (0..nodes).find(|index| host_name(*index).eq_ignore_ascii_case(&name));
    let record: Option<Ipv4Addr> = node
        .filter(|_| query[offset + 1..offset + 3] == TYPE_A)
        .map(|index| address(FIRST_NODE_HOST + index));
    let code = if node.is_some() { 0 } else { NXDOMAIN };
    let answer_count = u8::from(record.is_some());
    // The id of the query, the flags QR, AA, RD and RA, and the numbers of records.
    let mut response = vec![
        query[0],
        query[1],
        0x85,
        0x80 | code,
        0,
        1,
        0,
        answer_count,
        0,
        0,
        0,
        0,
    ];
    response.extend(question);
    if let Some(address) = record {
        // A pointer to the name in the question, type A, class IN, a TTL of 0, and the length of the address.
        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        response.extend(address.octets());
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x05node2\x06castor\x04test\0\0\x01\0\x01";

    #[test]
    fn only_names_of_nodes_are_resolved() {
        let response = respond(QUERY, 3).unwrap();
        assert!(response.starts_with(b"id"));
        assert!(response.ends_with(&address(FIRST_NODE_HOST + 1).octets()));
        assert_eq!(respond(QUERY, 1).unwrap()[3] & 0xf, NXDOMAIN);
    }

    #[test]
    fn truncated_query_gets_no_response() {
        for length in 0..QUERY.len() {
            assert_eq!(respond(&QUERY[..length], 3), None);
        }
    }
}
