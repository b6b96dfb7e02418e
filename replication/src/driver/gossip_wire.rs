//! Validates a gossip message before the library decodes it and acts on it.
//!
//! The library trusts its peers: 65 KB may decompress to gigabytes, a decreasing version fails an
//! assertion in its task, and it accepts updates to this process's own entry. The message is
//! therefore scanned here first. A valid message decompresses to at most [`MAX_CONTENT_BYTES`],
//! contains only what Castor nodes publish, and has nothing new about this process. The layout is
//! that of chitchat 0.11; decision 0002 explains why the version is pinned.
//!
//! An honest peer can echo a process's own state, because it responds to a digest with everything
//! newer. Each message has its own stream, so an old digest may arrive after a later change,
//! especially after a pause. Such an echo ends at a version that this process has reached. The
//! library skips it, and the link stays up.
//!
//! No peer can know a version, garbage collection version or start version that this process has
//! never reached, or know this process at another address. Either the peer is lying or this
//! process's state was rolled back (rule 1). The library would accept the update, so the message is
//! rejected and the link is closed. Only versions need checking: an earlier process of this node
//! has a different start time, and the library ignores its own heartbeat in digests.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use castor_proto::ids::NodeName;
use castor_proto::limits::{MAX_GOSSIP_BYTES, MAX_SEQUENCE};
use chitchat::{ChitchatMessage, Deserializable};

use super::gossip_filter::ProcessFilter;
use super::{clock, gossip_keys};

/// The limit on a message's decompressed deltas (1 MiB). It fits the states of a few thousand
/// processes, many times more than an uncompressed message can hold.
pub const MAX_CONTENT_BYTES: usize = 1 << 20;
/// The library's own limit on a decompressed block.
const MAX_BLOCK_BYTES: usize = u16::MAX as usize;

const HEADER: [u8; 3] = [0x53, 0xb0, 0];
/// The position of a digest's process count, after the header and the message kind.
const DIGEST_COUNT_FIELD: Range<usize> = 4..6;
const SYN: u8 = 0;
const SYN_ACK: u8 = 1;
const ACK: u8 = 2;
const BAD_CLUSTER: u8 = 3;

const END: u8 = 0;
const COMPRESSED: u8 = 1;
const PLAIN: u8 = 2;

const NODE: u8 = 0;
const KEY_VALUE: u8 = 1;
const MAX_VERSION: u8 = 2;

/// This process's gossip identity and latest version, beyond which no peer may report its state.
#[derive(Clone, Copy, Debug)]
pub struct LocalProcess<'a> {
    /// Node name.
    pub node: &'a str,
    /// Start time.
    pub generation: u64,
    /// The advertised address.
    pub address: SocketAddr,
    /// The latest version that it has published.
    pub max_version: u64,
}

impl LocalProcess<'_> {
    /// Returns the highest version that a peer may report for `process`, or `None` if that process
    /// cannot exist.
    fn max_version_of(&self, process: &GossipProcess<'_>) -> Option<u64> {
        if (process.name, process.generation) != (self.node, self.generation) {
            return Some(MAX_SEQUENCE);
        }
        let address = (self.address.ip(), self.address.port());
        (process.address == address).then_some(self.max_version)
    }
}

/// The identity of a process in a gossip message.
struct GossipProcess<'a> {
    name: &'a str,
    generation: u64,
    address: (IpAddr, u16),
}

/// Decodes a message from a linked peer; `None` when it must be refused.
#[must_use]
pub fn decode(bytes: &[u8], local: LocalProcess<'_>) -> Option<ChitchatMessage> {
    decode_filtered(bytes, local, &mut ProcessFilter::default())
}

/// Like `decode`, but removes the processes that `filter` does not admit.
///
/// Panics from assertions in the library's decoder are caught.
pub(super) fn decode_filtered(
    bytes: &[u8],
    local: LocalProcess<'_>,
    filter: &mut ProcessFilter,
) -> Option<ChitchatMessage> {
    if bytes.len() > MAX_GOSSIP_BYTES {
        return None;
    }
    filter.prune(clock::instant());
    let rejected = MessageValidator { rest: bytes }.message(local, filter)?;
    let bytes = remove_processes(bytes, &rejected)?;
    let decoded = catch_unwind(AssertUnwindSafe(|| {
        let mut rest = &*bytes;
        let message = ChitchatMessage::deserialize(&mut rest).ok()?;
        rest.is_empty().then_some(message)
    }));
    decoded.ok().flatten()
}

/// Removes these byte ranges from the message's digest, and adjusts its count.
fn remove_processes<'a>(bytes: &'a [u8], rejected: &[Range<usize>]) -> Option<Cow<'a, [u8]>> {
    if rejected.is_empty() {
        return Some(Cow::Borrowed(bytes));
    }
    let count = u16::from_le_bytes(bytes.get(DIGEST_COUNT_FIELD)?.try_into().ok()?);
    let count = count.checked_sub(u16::try_from(rejected.len()).ok()?)?;
    let mut output = bytes.get(..DIGEST_COUNT_FIELD.start)?.to_vec();
    output.extend(count.to_le_bytes());
    let mut from = DIGEST_COUNT_FIELD.end;
    for range in rejected {
        output.extend(bytes.get(from..range.start)?);
        from = range.end;
    }
    output.extend(bytes.get(from..)?);
    Some(Cow::Owned(output))
}

/// Scans a message. Each method returns `None` at the first error.
struct MessageValidator<'a> {
    rest: &'a [u8],
}

impl<'a> MessageValidator<'a> {
    /// Validates the message, and returns the byte ranges of the processes that are not admitted.
    fn message(
        mut self,
        local: LocalProcess<'_>,
        filter: &mut ProcessFilter,
    ) -> Option<Vec<Range<usize>>> {
        let header = self.array()?;
        if header != HEADER {
            return None;
        }
        let mut rejected = Vec::new();
        match self.u8()? {
            SYN => {
                rejected = self.digest(filter)?;
                self.text()?;
            }
            SYN_ACK => {
                rejected = self.digest(filter)?;
                self.delta(local)?;
            }
            ACK => self.delta(local)?,
            BAD_CLUSTER => {}
            _ => return None,
        }
        self.rest.is_empty().then_some(rejected)
    }

    fn digest(&mut self, filter: &mut ProcessFilter) -> Option<Vec<Range<usize>>> {
        let now = clock::instant();
        let end = DIGEST_COUNT_FIELD.start + self.rest.len();
        let mut rejected = Vec::new();
        for _ in 0..self.u16()? {
            let start = end - self.rest.len();
            let process = self.process()?;
            let heartbeat = self.u64()?;
            let _gc_version = self.version(MAX_SEQUENCE)?;
            let _newest = self.version(MAX_SEQUENCE)?;
            let name = (process.name.to_owned(), process.generation, process.address);
            if !filter.admit(name, heartbeat, now) {
                rejected.push(start..end - self.rest.len());
            }
        }
        Some(rejected)
    }

    fn delta(&mut self, local: LocalProcess<'_>) -> Option<()> {
        let content = self.unpack()?;
        let mut reader = MessageValidator { rest: &content };
        // The highest version seen so far for the current process, and the highest allowed.
        let (mut newest, mut max): (Option<u64>, u64) = (None, 0);
        while !reader.rest.is_empty() {
            match reader.u8()? {
                NODE => {
                    max = local.max_version_of(&reader.process()?)?;
                    let _gc_version = reader.version(max)?;
                    let _from = reader.version(max)?;
                    newest = Some(0);
                }
                KEY_VALUE => {
                    let (key, value) = (reader.text()?, reader.text()?);
                    let version = reader.version(max)?;
                    let known_status = reader.u8()? <= 2;
                    let is_valid = gossip_keys::validate(key, value).is_ok();
                    if !is_valid || !known_status || version <= newest? {
                        return None;
                    }
                    newest = Some(version);
                }
                MAX_VERSION => {
                    let version = reader.version(max)?;
                    if version < newest? {
                        return None;
                    }
                    newest = Some(version);
                }
                _ => return None,
            }
        }
        Some(())
    }

    /// Decompresses and concatenates the blocks of a delta.
    fn unpack(&mut self) -> Option<Vec<u8>> {
        let mut content = Vec::new();
        loop {
            let kind = self.u8()?;
            if kind == END {
                return Some(content);
            }
            let length = usize::from(self.u16()?);
            let block = self.next_bytes(length)?;
            let block = match kind {
                PLAIN => Cow::Borrowed(block),
                COMPRESSED => Cow::Owned(zstd::bulk::decompress(block, MAX_BLOCK_BYTES).ok()?),
                _ => return None,
            };
            // Empty blocks could be repeated without ever reaching the limit.
            if block.is_empty() || content.len() + block.len() > MAX_CONTENT_BYTES {
                return None;
            }
            content.extend_from_slice(&block);
        }
    }

    fn process(&mut self) -> Option<GossipProcess<'a>> {
        let name = self.text()?;
        NodeName::parse(name).ok()?;
        let generation = self.u64()?;
        let host = match self.u8()? {
            4 => IpAddr::from(self.array::<4>()?),
            6 => IpAddr::from(self.array::<16>()?),
            _ => return None,
        };
        let port = self.u16()?;
        Some(GossipProcess {
            name,
            generation,
            address: (host, port),
        })
    }

    fn version(&mut self, max: u64) -> Option<u64> {
        self.u64().filter(|version| *version <= max)
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = usize::from(self.u16()?);
        std::str::from_utf8(self.next_bytes(length)?).ok()
    }

    fn next_bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*taken)
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::{Mutex, PoisonError};
    use std::time::Duration;

    use async_trait::async_trait;
    use chitchat::transport::{Socket, Transport};
    use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, Serializable, spawn_chitchat};
    use tokio::sync::mpsc;

    use super::*;

    const LOCAL: LocalProcess<'_> = LocalProcess {
        node: "n1",
        generation: 7,
        address: SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8_445),
        max_version: 3,
    };

    fn text(text: &str) -> Vec<u8> {
        let length = u16::try_from(text.len()).unwrap().to_le_bytes();
        [&length, text.as_bytes()].concat()
    }

    /// The operation that starts the description of a process.
    fn node_op(node: &str, generation: u64) -> Vec<u8> {
        node_op_with(node, generation, 8_445, [0, 0])
    }

    /// Like `node_op`, with a port, a garbage collection version and a start version.
    fn node_op_with(node: &str, generation: u64, port: u16, numbers: [u64; 2]) -> Vec<u8> {
        let numbers = numbers.map(u64::to_le_bytes).concat();
        let address = [&[4, 127, 0, 0, 1][..], &port.to_le_bytes()].concat();
        let generation = generation.to_le_bytes();
        [&[NODE][..], &text(node), &generation, &address, &numbers].concat()
    }

    fn set_op(key: &str, value: &str, version: u64) -> Vec<u8> {
        let version = version.to_le_bytes();
        [&[KEY_VALUE][..], &text(key), &text(value), &version, &[0]].concat()
    }

    fn max_version_op(version: u64) -> Vec<u8> {
        [&[MAX_VERSION][..], &version.to_le_bytes()].concat()
    }

    fn ack(operations: &[Vec<u8>]) -> Vec<u8> {
        let content = operations.concat();
        let length = u16::try_from(content.len()).unwrap().to_le_bytes();
        [&HEADER, &[ACK, PLAIN][..], &length, &content, &[END]].concat()
    }

    #[test]
    fn junk_is_rejected() {
        for length in 0..64u8 {
            let bytes: Vec<u8> = (0..length).map(|index| index.wrapping_mul(37)).collect();
            assert!(decode(&bytes, LOCAL).is_none());
        }
    }

    #[test]
    fn newer_version_is_accepted_only_for_other_processes() {
        let change =
            |node, generation| ack(&[node_op(node, generation), set_op("phase", "ready", 4)]);
        assert!(decode(&change("n2", 7), LOCAL).is_some());
        assert!(
            decode(&change("n1", 6), LOCAL).is_some(),
            "an earlier process of this node"
        );
        assert!(decode(&change("n1", 7), LOCAL).is_none());
        assert!(
            decode(&change("N_2", 7), LOCAL).is_none(),
            "invalid node name"
        );
    }

    #[test]
    fn peer_may_only_echo_published_versions() {
        let passes = |operations: &[Vec<u8>]| decode(&ack(operations), LOCAL).is_some();
        let local = || node_op("n1", 7);
        assert!(passes(&[local(), set_op("phase", "ready", 3)]));
        assert!(passes(&[
            local(),
            set_op("phase", "ready", 2),
            max_version_op(3)
        ]));
        assert!(passes(&[
            node_op_with("n1", 7, 8_445, [3, 3]),
            max_version_op(3)
        ]));
        assert!(!passes(&[
            local(),
            set_op("phase", "ready", 3),
            max_version_op(4)
        ]));
        assert!(!passes(&[
            local(),
            set_op("wire", "1", 3),
            set_op("phase", "ready", 4)
        ]));
        let collected = node_op_with("n1", 7, 8_445, [4, 0]);
        assert!(
            !passes(&[collected, max_version_op(3)]),
            "own keys would be forgotten"
        );
        assert!(!passes(&[
            node_op_with("n1", 7, 8_445, [0, 4]),
            max_version_op(3)
        ]));
        let elsewhere = node_op_with("n1", 7, 8_446, [0, 0]);
        assert!(
            !passes(&[elsewhere, max_version_op(3)]),
            "this process never had that address"
        );
        // Other processes in the same message are unaffected.
        assert!(passes(&[
            local(),
            max_version_op(3),
            node_op("n2", 1),
            set_op("a", "b", 9)
        ]));
        assert!(!passes(&[
            node_op("n2", 1),
            set_op("a", "b", 9),
            local(),
            max_version_op(4)
        ]));
    }

    /// A chitchat instance whose messages the test delivers by hand.
    struct GossipProcess {
        address: SocketAddr,
        handle: ChitchatHandle,
        inbound: mpsc::Sender<(SocketAddr, ChitchatMessage)>,
        outbound: mpsc::Receiver<ChitchatMessage>,
    }

    struct TestSocket {
        inbound: mpsc::Receiver<(SocketAddr, ChitchatMessage)>,
        outbound: mpsc::Sender<ChitchatMessage>,
    }

    #[async_trait]
    impl Socket for TestSocket {
        async fn send(&mut self, _to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
            Ok(self.outbound.send(message).await?)
        }

        async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
            let message = self.inbound.recv().await;
            message.ok_or_else(|| anyhow::anyhow!("the test has ended"))
        }
    }

    struct TestTransport(Mutex<Option<TestSocket>>);

    #[async_trait]
    impl Transport for TestTransport {
        async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
            let socket = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
            Ok(Box::new(socket.unwrap()))
        }
    }

    impl GossipProcess {
        async fn start(node: &str, generation: u64, port: u16) -> Self {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            let (inbound_tx, inbound_rx) = mpsc::channel(1);
            let (outbound_tx, outbound_rx) = mpsc::channel(1);
            let config = ChitchatConfig {
                chitchat_id: ChitchatId::new(node, generation, address),
                cluster_id: "blue".into(),
                // After its start it sends only when the test asks it to.
                gossip_interval: Duration::from_secs(86_400),
                listen_addr: address,
                seed_nodes: Vec::new(),
                failure_detector_config: chitchat::FailureDetectorConfig::default(),
                marked_for_deletion_grace_period: Duration::from_secs(86_400),
                catchup_callback: None,
                extra_liveness_predicate: None,
            };
            let transport = TestTransport(Mutex::new(Some(TestSocket {
                inbound: inbound_rx,
                outbound: outbound_tx,
            })));
            Self {
                address,
                handle: spawn_chitchat(config, Vec::new(), &transport)
                    .await
                    .unwrap(),
                inbound: inbound_tx,
                outbound: outbound_rx,
            }
        }

        async fn publish(&self, key: &str, value: &str) {
            let set = |library: &mut chitchat::Chitchat| library.self_node_state().set(key, value);
            self.handle.with_chitchat(set).await;
        }

        /// Returns the process's own key-value pairs and their latest version.
        async fn published_state(&self) -> (String, u64) {
            self.handle
                .with_chitchat(|library| {
                    let local = library.self_node_state();
                    let pairs = local.key_values_including_deleted();
                    (
                        format!("{:?}", pairs.collect::<Vec<_>>()),
                        local.max_version(),
                    )
                })
                .await
        }

        async fn digest(&mut self) -> ChitchatMessage {
            self.handle.gossip(self.address).unwrap();
            self.outbound.recv().await.unwrap()
        }

        async fn deliver(&self, message: ChitchatMessage) {
            self.inbound.send((self.address, message)).await.unwrap();
        }

        async fn exchange(&mut self, message: ChitchatMessage) -> ChitchatMessage {
            self.deliver(message).await;
            loop {
                let response = self.outbound.recv().await.unwrap();
                // The library also sends one message by itself, up to a millisecond after its
                // start.
                if !matches!(response, ChitchatMessage::Syn { .. }) {
                    return response;
                }
            }
        }
    }

    #[tokio::test]
    async fn late_digest_makes_honest_peer_echo_own_state() {
        let mut local = GossipProcess::start("n1", 7, 8_445).await;
        let mut peer = GossipProcess::start("n2", 1, 8_446).await;
        local.publish("phase", "empty").await;
        let late = local.digest().await;
        local.publish("phase", "ready").await;
        let early = local.digest().await;
        let response = peer.exchange(early).await;
        let delta = local.exchange(response).await;
        peer.deliver(delta).await;
        let echo = peer.exchange(late).await.serialize_to_vec();
        let (published, version) = local.published_state().await;
        let local_at = |published| LocalProcess {
            max_version: published,
            ..LOCAL
        };
        assert!(
            decode(&echo, local_at(version - 1)).is_none(),
            "the echo contains this node's latest version"
        );
        let passed = decode(&echo, local_at(version)).expect("an honest echo is accepted");
        local.exchange(passed).await;
        assert_eq!(
            local.published_state().await,
            (published, version),
            "the library ignores it"
        );
    }

    #[test]
    fn versions_that_would_panic_library_are_rejected() {
        let is_accepted = |tail: &[Vec<u8>]| {
            let operations = [&[node_op("n2", 1), set_op("a", "b", 5)], tail].concat();
            decode(&ack(&operations), LOCAL).is_some()
        };
        assert!(
            is_accepted(&[])
                && is_accepted(&[max_version_op(5)])
                && is_accepted(&[set_op("c", "d", 6)])
        );
        assert!(
            !is_accepted(&[max_version_op(4)]),
            "the library asserts that versions never decrease"
        );
        assert!(!is_accepted(&[set_op("c", "d", 5)]));
        assert!(
            !is_accepted(&[max_version_op(u64::MAX)]),
            "the next own version would overflow"
        );
        assert!(!is_accepted(&[set_op(&"k".repeat(65), "", 6)]));
        assert!(
            !is_accepted(&[set_op("\u{e4}", "", 6)]),
            "the library slices keys as ASCII"
        );
        assert!(!is_accepted(&[set_op("k", &"v".repeat(1_025), 6)]));
        assert!(
            decode(&ack(&[max_version_op(4)]), LOCAL).is_none(),
            "an operation without a node"
        );
    }

    #[test]
    fn decompression_bomb_is_rejected() {
        // 64 KiB of one byte, as the compressor writes it.
        let block = zstd::bulk::compress(&[MAX_VERSION; MAX_BLOCK_BYTES], 0).unwrap();
        let length = u16::try_from(block.len()).unwrap().to_le_bytes();
        let block = [&[COMPRESSED], &length[..], &block].concat();
        let repeated = block.repeat(60_000 / block.len());
        let bytes = [&HEADER, &[ACK][..], &repeated, &[END]].concat();
        assert!(bytes.len() <= MAX_GOSSIP_BYTES);
        assert!(decode(&bytes, LOCAL).is_none());
        let unpacked = (MessageValidator { rest: &bytes[4..] }).unpack();
        assert!(unpacked.is_none(), "decompression stops at the limit");
    }
}
