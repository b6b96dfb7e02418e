//! Every maximum of the wire, with its unit and its reason.
//!
//! Promises: a peer that keeps these limits is never refused for its size, and one that does not is refused
//! before memory is allocated. The compiler checks how the limits depend on each other. Time limits and the
//! sizes of queues are not here, but in the code that uses them.

/// Maximum payload of one frame, bytes (4 MiB): what a receiver may have to hold for each open stream. With 3
/// lanes and 29 peers this limits the frame buffers to 348 MiB in the worst case. In practice they need a
/// fraction of it, because senders stop gathering at [`BATCH_BYTES_MAX`].
pub const FRAME_MAX: usize = 4 << 20;

/// Maximum payload of a hello or its answer, bytes: a name, an address and a few numbers.
pub const HELLO_MAX: usize = 4 << 10;

/// Maximum payload of a gossip frame, bytes. This is the gossip library's own limit, one UDP datagram.
pub const GOSSIP_MAX: usize = 65_507;

/// What an envelope adds to its payload at most, bytes: fixed header fields (71), two names with their
/// lengths (2 x 33), authentication tag (16) and signature (64), rounded up.
pub const ENVELOPE_OVERHEAD_MAX: usize = 256;

/// Largest value that is ever decoded, bytes: what fits into an envelope. Also the most memory that one
/// encoded length may ask for (number of elements times their size in memory).
pub const DECODE_MAX: usize = FRAME_MAX - ENVELOPE_OVERHEAD_MAX;

/// Most bytes of entries in one message. A sender also stops gathering messages for an envelope here (512
/// KiB). That is about 1,500 changes of sessions, far more than are needed to make batches efficient (about 8
/// for each write). One entry of the largest size still fits above it.
pub const BATCH_BYTES_MAX: usize = 512 << 10;

/// Most messages in one envelope. Small messages, such as acknowledgements, would otherwise reach the memory
/// limit for one decoded collection before they reach [`BATCH_BYTES_MAX`].
pub const BATCH_MESSAGES_MAX: usize = 1_024;

/// Most entries in one message.
pub const BATCH_DELTAS_MAX: usize = 8_192;

/// Largest encoded ticket body, bytes. A principal with a hundred long attributes fits.
pub const TICKET_BODY_MAX: usize = 64 << 10;

/// Longest service URL, bytes. Browsers and proxies have lower limits.
pub const SERVICE_URL_MAX: usize = 8 << 10;

/// Most applications remembered per session (rule 13).
pub const SERVICES_MAX: usize = 200;

/// Most members in a view (rule 2).
pub const VIEW_MAX: usize = 5;

/// Longest chain of ancestors from a proxy ticket up to its session.
pub const ANCESTORS_MAX: usize = 16;

/// Most buckets that one message compares.
pub const COMPARE_BUCKETS_MAX: usize = 4_096;

/// Most shards or buckets named in one message of a digest round.
pub const DIGEST_PARTS_MAX: usize = 256;

/// Most digests of buckets in one message of a digest round: about 350 KiB.
pub const DIGEST_BUCKETS_MAX: usize = 16_384;

/// Most pairs of key and digest in one message of a digest round: about 540 KiB.
pub const DIGEST_PAIRS_MAX: usize = 16_384;

/// Most tickets that one message of a digest round asks about by key: 64 KiB.
pub const DIGEST_KEYS_MAX: usize = 4_096;

/// Most counters of failed sign-ins in one message: about 70 KiB.
pub const FAILURES_MAX: usize = 1_024;

/// Most nodes of a cluster (rule 26).
pub const NODES_MAX: usize = 30;

/// Most names that a node knows: those of all nodes, and as many that were replaced within a day.
pub const MEMBERS_MAX: usize = 64;

/// Longest advertised address, bytes: a DNS name (253), a colon, a port (5), rounded up.
pub const ADDRESS_MAX: usize = 260;

/// Most keys in a ring. With a change every three days, this covers sessions that are remembered for 90 days.
pub const KEYS_MAX: usize = 32;

/// Largest sealed value (cookie, sign-in form), bytes before base64 (16 KiB): the longest service URL and
/// what belongs to it.
pub const SEALED_VALUE_MAX: usize = 16 << 10;

/// Longest key-ring file, bytes: three lines of less than 120 bytes and room for comments.
pub const KEY_FILE_MAX: usize = 16 << 10;

/// Largest entry, bytes: its body, and the most applications with the longest URLs.
pub const ENTRY_MAX: usize = TICKET_BODY_MAX + SERVICES_MAX * (SERVICE_URL_MAX + 256);

const _: () = assert!(
    FRAME_MAX <= u32::MAX as usize,
    "the length field has 32 bits"
);
const _: () = assert!(
    BATCH_BYTES_MAX + ENTRY_MAX <= DECODE_MAX,
    "a batch that was overshot by one largest entry still fits an envelope"
);
const _: () = assert!(
    BATCH_DELTAS_MAX * size_of::<crate::delta::Entry>() <= DECODE_MAX,
    "as many entries as a message may have pass the decoder's memory limit"
);
const _: () = assert!(
    BATCH_MESSAGES_MAX * size_of::<crate::message::PeerMessage>() <= DECODE_MAX,
    "as many messages as an envelope may have pass the decoder's memory limit"
);
const _: () = assert!(
    FAILURES_MAX * size_of::<crate::failures::Counter>() < BATCH_BYTES_MAX,
    "counters of failed sign-ins fit a batch"
);
const _: () = assert!(TICKET_BODY_MAX < BATCH_BYTES_MAX, "a ticket fits a batch");
const _: () = assert!(
    SERVICE_URL_MAX < TICKET_BODY_MAX,
    "a service URL fits a ticket"
);
const _: () = assert!(
    SERVICE_URL_MAX < SEALED_VALUE_MAX,
    "and fits the login flow"
);
const _: () = assert!(
    crate::ids::NodeName::MAX <= u8::MAX as usize,
    "names carry an 8-bit length"
);
const _: () = assert!(2 * NODES_MAX <= MEMBERS_MAX);
const _: () = assert!(HELLO_MAX < FRAME_MAX && GOSSIP_MAX < FRAME_MAX);

/// Latest time that is accepted, milliseconds since the Unix epoch: the year 2527. The sum of two such times
/// never overflows.
pub const WALL_MAX: u64 = 1 << 44;

/// Highest sequence of a stream.
pub const SEQUENCE_MAX: u64 = 1 << 62;

/// Highest round of a fallback ballot. The time limit of a claim allows a few dozen.
pub const ROUND_MAX: u32 = 1 << 20;
