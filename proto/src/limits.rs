//! The size limits of the wire protocol, each with its reason.
//!
//! Input within these limits is never rejected for its size, and input beyond them is rejected
//! before memory is allocated. The relations between the limits are asserted at compile time.
//! Timeouts and queue sizes are defined where they are used.

use crate::time::TicketTime;

/// The maximum payload of a frame, which a receiver may have to buffer for each open stream. With 3
/// lanes and 29 peers, that is 348 MiB in the worst case. In practice it is far less, because
/// senders end a batch at [`MAX_BATCH_BYTES`].
pub const MAX_FRAME_BYTES: usize = 4 << 20;

/// The maximum payload of a hello or its response, which hold a name, an address and a few numbers.
pub const MAX_HELLO_BYTES: usize = 4 << 10;

/// The maximum payload of a gossip frame. This is the gossip library's own limit of one UDP
/// datagram.
pub const MAX_GOSSIP_BYTES: usize = 65_507;

/// The maximum number of bytes that an envelope adds to its payload: fixed header fields (71), two
/// length-prefixed names (2 x 33), authentication tag (16) and signature (64), rounded up.
pub const MAX_ENVELOPE_OVERHEAD: usize = 256;

/// The maximum size of a decoded value, which is what fits in an envelope. It also limits the
/// memory that one encoded length may allocate (element count times element size).
pub const MAX_DECODE_BYTES: usize = MAX_FRAME_BYTES - MAX_ENVELOPE_OVERHEAD;

/// The maximum size of the entries in one message, and the size at which a sender ends a batch. It
/// holds about 1,500 session deltas, while batching is already efficient at about 8 per write. An
/// envelope still has room for one more entry of maximum size.
pub const MAX_BATCH_BYTES: usize = 512 << 10;

/// The maximum number of messages in an envelope. Without it, small messages such as
/// acknowledgments would hit the decoder's memory limit before [`MAX_BATCH_BYTES`].
pub const MAX_BATCH_MESSAGES: usize = 1_024;

/// The maximum number of entries in one message.
pub const MAX_BATCH_DELTAS: usize = 8_192;

/// The maximum size of an encoded ticket body. A principal with a hundred long attributes fits.
pub const MAX_TICKET_BODY_BYTES: usize = 64 << 10;

/// The maximum length of a service URL. Browsers and proxies have lower limits.
pub const MAX_SERVICE_URL_BYTES: usize = 8 << 10;

/// The maximum number of visited services recorded per session (rule 13).
pub const MAX_VISITED_SERVICES: usize = 200;

/// The maximum number of members in a view (rule 2).
pub const MAX_VIEW_SIZE: usize = 5;

/// The maximum length of the chain from a proxy ticket up to its session.
pub const MAX_ANCESTORS: usize = 16;

/// The maximum number of buckets compared in one message.
pub const MAX_COMPARE_BUCKETS: usize = 4_096;

/// The maximum number of shards or buckets in one digest round message.
pub const MAX_DIGEST_PARTS: usize = 256;

/// The maximum number of bucket digests in one digest round message: about 350 KiB.
pub const MAX_DIGEST_BUCKETS: usize = 16_384;

/// The maximum number of key and digest pairs in one digest round message: about 540 KiB.
pub const MAX_DIGEST_PAIRS: usize = 16_384;

/// The maximum number of ticket keys in one digest round request: 64 KiB.
pub const MAX_DIGEST_KEYS: usize = 4_096;

/// The maximum number of login failure counters in one message: about 70 KiB.
pub const MAX_FAILURE_COUNTERS: usize = 1_024;

/// The maximum number of nodes in a cluster (rule 26).
pub const MAX_NODES: usize = 30;

/// The maximum number of known node names. It allows for all nodes, plus as many that were replaced
/// within a day.
pub const MAX_MEMBERS: usize = 64;

/// The maximum length of an advertised address: a DNS name (253), a colon and a port (5), rounded
/// up.
pub const MAX_ADDRESS_BYTES: usize = 260;

/// The maximum number of keys in a ring. With a rotation every three days, this covers remember-me
/// sessions of 90 days.
pub const MAX_RING_KEYS: usize = 32;

/// The maximum size of a sealed cookie or login form before base64. It has room for the longest
/// service URL and related data.
pub const MAX_SEALED_VALUE_BYTES: usize = 16 << 10;

/// The maximum size of a key ring file. Each key takes a line of less than 120 bytes, and the rest
/// is room for comments.
pub const MAX_KEY_FILE_BYTES: usize = 16 << 10;

/// The maximum size of an entry: the largest body, and a full list of services with the longest
/// URLs.
pub const MAX_ENTRY_BYTES: usize =
    MAX_TICKET_BODY_BYTES + MAX_VISITED_SERVICES * (MAX_SERVICE_URL_BYTES + 256);

const _: () = assert!(
    MAX_FRAME_BYTES <= u32::MAX as usize,
    "the length field has 32 bits"
);
const _: () = assert!(
    MAX_BATCH_BYTES + MAX_ENTRY_BYTES <= MAX_DECODE_BYTES,
    "a full batch plus one entry of maximum size must fit an envelope"
);
const _: () = assert!(
    MAX_BATCH_DELTAS * size_of::<crate::delta::Entry>() <= MAX_DECODE_BYTES,
    "a full batch of entries must fit the decoder's memory limit"
);
const _: () = assert!(
    MAX_BATCH_MESSAGES * size_of::<crate::message::PeerMessage>() <= MAX_DECODE_BYTES,
    "a full batch of messages must fit the decoder's memory limit"
);
const _: () = assert!(
    MAX_FAILURE_COUNTERS * size_of::<crate::failures::FailureCounter>() < MAX_BATCH_BYTES,
    "counters of failed logins fit a batch"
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
    "a service URL fits the login flow"
);
const _: () = assert!(
    crate::ids::NodeName::MAX <= u8::MAX as usize,
    "names carry an 8-bit length"
);
const _: () = assert!(2 * MAX_NODES <= MAX_MEMBERS);
const _: () = assert!(MAX_HELLO_BYTES < MAX_FRAME_BYTES && MAX_GOSSIP_BYTES < MAX_FRAME_BYTES);

/// The latest accepted time, which is in the year 2527. The sum of two such times cannot overflow.
pub const MAX_TICKET_TIME: TicketTime = TicketTime::from_millis(1 << 44);

/// The highest sequence number of a stream.
pub const MAX_SEQUENCE: u64 = 1 << 62;

/// The highest round of a fallback ballot. A claim times out after a few dozen.
pub const MAX_BALLOT_ROUND: u32 = 1 << 20;
