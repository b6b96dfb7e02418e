//! Every maximum of the wire, with its unit and its reason.
//!
//! Promises: a peer that keeps these limits is never refused for its size, and one that does not is refused
//! before memory is allocated. The compiler checks how the limits depend on each other. Time limits and the
//! sizes of queues are not here, but in the code that uses them.

/// Maximum payload of one frame, bytes (4 MiB): what a receiver may have to hold for each open stream. With 3
/// lanes and 29 peers this limits the frame buffers to 348 MiB in the worst case. In practice they need a
/// fraction of it, because senders stop gathering at [`MAX_BATCH_BYTES`].
pub const MAX_FRAME_BYTES: usize = 4 << 20;

/// Maximum payload of a hello or its answer, bytes: a name, an address and a few numbers.
pub const MAX_HELLO_BYTES: usize = 4 << 10;

/// Maximum payload of a gossip frame, bytes. This is the gossip library's own limit, one UDP datagram.
pub const MAX_GOSSIP_BYTES: usize = 65_507;

/// What an envelope adds to its payload at most, bytes: fixed header fields (71), two names with their
/// lengths (2 x 33), authentication tag (16) and signature (64), rounded up.
pub const MAX_ENVELOPE_OVERHEAD: usize = 256;

/// Largest value that is ever decoded, bytes: what fits into an envelope. Also the most memory that one
/// encoded length may ask for (number of elements times their size in memory).
pub const MAX_DECODE_BYTES: usize = MAX_FRAME_BYTES - MAX_ENVELOPE_OVERHEAD;

/// Most bytes of entries in one message. A sender also stops gathering messages for an envelope here (512
/// KiB). That is about 1,500 changes of sessions, far more than are needed to make batches efficient (about 8
/// for each write). One entry of the largest size still fits above it.
pub const MAX_BATCH_BYTES: usize = 512 << 10;

/// Most messages in one envelope. Small messages, such as acknowledgements, would otherwise reach the memory
/// limit for one decoded collection before they reach [`MAX_BATCH_BYTES`].
pub const MAX_BATCH_MESSAGES: usize = 1_024;

/// Most entries in one message.
pub const MAX_BATCH_DELTAS: usize = 8_192;

/// Largest encoded ticket body, bytes. A principal with a hundred long attributes fits.
pub const MAX_TICKET_BODY_BYTES: usize = 64 << 10;

/// Longest service URL, bytes. Browsers and proxies have lower limits.
pub const MAX_SERVICE_URL_BYTES: usize = 8 << 10;

/// Most applications remembered per session (rule 13).
pub const MAX_VISITED_SERVICES: usize = 200;

/// Most members in a view (rule 2).
pub const MAX_VIEW_SIZE: usize = 5;

/// Longest chain of ancestors from a proxy ticket up to its session.
pub const MAX_ANCESTORS: usize = 16;

/// Most buckets that one message compares.
pub const MAX_COMPARE_BUCKETS: usize = 4_096;

/// Most shards or buckets named in one message of a digest round.
pub const MAX_DIGEST_PARTS: usize = 256;

/// Most digests of buckets in one message of a digest round: about 350 KiB.
pub const MAX_DIGEST_BUCKETS: usize = 16_384;

/// Most pairs of key and digest in one message of a digest round: about 540 KiB.
pub const MAX_DIGEST_PAIRS: usize = 16_384;

/// Most tickets that one message of a digest round asks about by key: 64 KiB.
pub const MAX_DIGEST_KEYS: usize = 4_096;

/// Most counters of failed sign-ins in one message: about 70 KiB.
pub const MAX_FAILURE_COUNTERS: usize = 1_024;

/// Most nodes of a cluster (rule 26).
pub const MAX_NODES: usize = 30;

/// Most names that a node knows: those of all nodes, and as many that were replaced within a day.
pub const MAX_MEMBERS: usize = 64;

/// Longest advertised address, bytes: a DNS name (253), a colon, a port (5), rounded up.
pub const MAX_ADDRESS_BYTES: usize = 260;

/// Most keys in a ring. With a change every three days, this covers sessions that are remembered for 90 days.
pub const MAX_RING_KEYS: usize = 32;

/// Largest sealed value (cookie, sign-in form), bytes before base64 (16 KiB): the longest service URL and
/// what belongs to it.
pub const MAX_SEALED_VALUE_BYTES: usize = 16 << 10;

/// Longest key-ring file, bytes: three lines of less than 120 bytes and room for comments.
pub const MAX_KEY_FILE_BYTES: usize = 16 << 10;

/// Largest entry, bytes: its body, and the most applications with the longest URLs.
pub const MAX_ENTRY_BYTES: usize =
    MAX_TICKET_BODY_BYTES + MAX_VISITED_SERVICES * (MAX_SERVICE_URL_BYTES + 256);

const _: () = assert!(
    MAX_FRAME_BYTES <= u32::MAX as usize,
    "the length field has 32 bits"
);
const _: () = assert!(
    MAX_BATCH_BYTES + MAX_ENTRY_BYTES <= MAX_DECODE_BYTES,
    "a batch that was overshot by one largest entry still fits an envelope"
);
const _: () = assert!(
    MAX_BATCH_DELTAS * size_of::<crate::delta::Entry>() <= MAX_DECODE_BYTES,
    "as many entries as a message may have pass the decoder's memory limit"
);
const _: () = assert!(
    MAX_BATCH_MESSAGES * size_of::<crate::message::PeerMessage>() <= MAX_DECODE_BYTES,
    "as many messages as an envelope may have pass the decoder's memory limit"
);
const _: () = assert!(
    MAX_FAILURE_COUNTERS * size_of::<crate::failures::FailureCounter>() < MAX_BATCH_BYTES,
    "counters of failed sign-ins fit a batch"
);
const _: () = assert!(
    MAX_TICKET_BODY_BYTES < MAX_BATCH_BYTES,
    "a ticket fits a batch"
);
const _: () = assert!(
    MAX_SERVICE_URL_BYTES < MAX_TICKET_BODY_BYTES,
    "a service URL fits a ticket"
);
const _: () = assert!(
    MAX_SERVICE_URL_BYTES < MAX_SEALED_VALUE_BYTES,
    "and fits the login flow"
);
const _: () = assert!(
    crate::ids::NodeName::MAX <= u8::MAX as usize,
    "names carry an 8-bit length"
);
const _: () = assert!(2 * MAX_NODES <= MAX_MEMBERS);
const _: () = assert!(MAX_HELLO_BYTES < MAX_FRAME_BYTES && MAX_GOSSIP_BYTES < MAX_FRAME_BYTES);

/// Latest time that is accepted, milliseconds since the Unix epoch: the year 2527. The sum of two such times
/// never overflows.
pub const MAX_WALL_MS: u64 = 1 << 44;

/// Highest sequence of a stream.
pub const MAX_SEQUENCE: u64 = 1 << 62;

/// Highest round of a fallback ballot. The time limit of a claim allows a few dozen.
pub const MAX_BALLOT_ROUND: u32 = 1 << 20;
