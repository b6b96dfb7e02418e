//! Fuzzes the opening of envelopes, which parses unauthenticated input.

use castor_proto::hello::ClusterTag;
use castor_proto::ids::{Incarnation, NodeName};
use castor_proto::message::Lane;
use castor_proto::seal::{
    ExpectedHeader, KeyRing, NodeSigner, OutgoingEnvelope, open_envelope, seal_envelope,
};
use castor_proto::version::WireVersion;

/// The golden envelope, which is the only valid one for these keys that the fuzzer can know.
const GENUINE: &[u8] = include_bytes!("../../../testdata/v2/envelope.bin");
const RING: &str = "castor-key-v1 current 00c0ffee 1795000000000 \
                    AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA";

/// Asserts that only the golden envelope opens, and that any payload survives a round trip.
pub fn envelope(bytes: &[u8]) {
    let ring = KeyRing::parse(RING).expect("valid key ring");
    let signer = NodeSigner::from_seed(&[7; 32]).expect("valid seed");
    let sender = NodeName::parse("node-1").expect("valid node name");
    let receiver = NodeName::parse("node-2").expect("valid node name");
    let expected = ExpectedHeader {
        cluster: ClusterTag::from_name("demo"),
        sender: &sender,
        incarnation: Incarnation([1; 16]),
        receiver: &receiver,
        lane: Lane::Stream,
        link: &[0; 32],
    };
    let key = signer.public_key();
    let opened = super::with_memory_limit(2 * bytes.len() + 4_096, || {
        open_envelope(bytes.to_vec(), &ring, &key, &expected)
    });
    assert_eq!(opened.is_ok(), bytes == GENUINE, "{opened:?}");

    let outgoing = OutgoingEnvelope {
        version: WireVersion::V2,
        cluster: expected.cluster,
        sender: &sender,
        incarnation: expected.incarnation,
        receiver: &receiver,
        lane: Lane::Stream,
        sequence: bytes.len() as u64,
        nonce: [9; 24],
        link: &[0; 32],
        signed: true,
    };
    let mut sealed =
        seal_envelope(&ring, &signer, &outgoing, bytes).expect("the payload is within the limit");
    let opened = open_envelope(sealed.clone(), &ring, &key, &expected)
        .expect("a freshly sealed envelope opens");
    assert_eq!(&*opened.payload, bytes);
    let flip_offset = bytes.iter().map(|byte| usize::from(*byte)).sum::<usize>() % sealed.len();
    sealed[flip_offset] ^= 1;
    assert!(open_envelope(sealed.clone(), &ring, &key, &expected).is_err());
}
