//! Guards against accidental format changes. Every message has a golden file in `testdata`, under
//! the wire version that introduced it.
//!
//! A changed or missing file fails the test. Files of a released version must never be regenerated.
//! To create the file for a new message, run `CASTOR_BLESS=1 cargo test -p castor-proto --test it
//! golden`; this also rewrites changed files, so review the diff.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;

use castor_proto::codec::{self, Decode, Encode};
use castor_proto::error::DecodeError;
use castor_proto::frame::{self, FrameDecoder, FrameKind};
use castor_proto::hello::{ClusterTag, Hello, HelloResponse};
use castor_proto::ids::Incarnation;
use castor_proto::message::{Lane, PeerMessage};
use castor_proto::seal::aead::SealedValue;
use castor_proto::seal::{
    ExpectedHeader, KeyPurpose, KeyRing, NodeSigner, OutgoingEnvelope, open_envelope, seal_envelope,
};
use castor_proto::ticket::TicketBody;
use castor_proto::version::WireVersion;

use crate::samples;

const RING: &str = "castor-key-v1 current 00c0ffee 1795000000000 \
                    AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA";

/// Version 1 is no longer supported, but its directory holds the formats that have not changed
/// since.
const V1: u16 = 1;

fn golden_dir(version: u16) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/v{version}"))
}

fn assert_golden(version: u16, name: &str, bytes: &[u8]) {
    let path = golden_dir(version).join(format!("{name}.bin"));
    if std::env::var_os("CASTOR_BLESS").is_some() {
        std::fs::write(&path, bytes).unwrap();
    }
    let golden = std::fs::read(&path).unwrap_or_else(|error| {
        panic!(
            "{}: {error}; new messages get their file with CASTOR_BLESS=1",
            path.display()
        )
    });
    assert_eq!(
        bytes, golden,
        "{name}: the encoding differs from the golden bytes"
    );
}

/// Asserts that the value round-trips through its golden bytes, and that no prefix of them decodes.
fn assert_golden_value<T: Encode + Decode + PartialEq + Debug>(name: &str, value: &T) {
    assert_golden_value_since(V1, name, value);
}

fn assert_golden_value_since<T: Encode + Decode + PartialEq + Debug>(
    version: u16,
    name: &str,
    value: &T,
) {
    let bytes = codec::encode(value);
    assert_golden(version, name, &bytes);
    assert_eq!(codec::decode::<T>(&bytes).as_ref(), Ok(value), "{name}");
    for cut in 0..bytes.len() {
        assert!(
            codec::decode::<T>(&bytes[..cut]).is_err(),
            "{name} cut at {cut}"
        );
    }
}

#[test]
fn ticket_bodies_match_golden_files() {
    for (name, body) in samples::bodies() {
        assert_golden_value(&format!("ticket_{name}"), &body);
        assert_eq!(
            TicketBody::decode(&body.encode()).as_ref(),
            Ok(&body),
            "{name}"
        );
    }
}

#[test]
fn messages_match_golden_files() {
    for (version, messages) in [
        (V1, samples::messages()),
        (2, samples::messages_v2()),
        (4, samples::messages_v4()),
    ] {
        for (name, message) in messages {
            assert_golden_value_since(version, &format!("message_{name}"), &message);
            assert!(message.is_valid(), "{name} must be within the limits");
        }
    }
}

#[test]
fn body_with_fields_matches_golden_file() {
    let body = samples::body_with_fields();
    let bytes = body.encode();
    assert_golden(3, "ticket_with_fields", &bytes);
    assert_eq!(TicketBody::decode(&bytes), Ok(body));
    assert!((0..bytes.len()).all(|cut| {
        let decoded = TicketBody::decode(&bytes[..cut]);
        // The only valid prefix is the ticket without its fields.
        decoded.is_ok_and(|body| body.fields.is_empty())
            == (cut == codec::encode(&samples::body_with_fields()).len())
    }));
}

#[test]
fn hellos_match_golden_files() {
    assert_golden_value("hello", &samples::hello());
    assert!(samples::hello().is_bounded());
    for (name, response) in samples::hello_responses() {
        assert_golden_value(&format!("hello_answer_{name}"), &response);
    }
}

/// Counts the variants of an enum by trying to decode every single-byte tag.
fn count_known_variants<T: Decode>() -> usize {
    let unknown = DecodeError::Invalid("an unknown variant");
    (0..250u8)
        .filter(|tag| codec::decode::<T>(&[*tag]).err() != Some(unknown.clone()))
        .count()
}

fn count_sampled_variants<'a, T: Encode + 'a>(values: impl Iterator<Item = &'a T>) -> usize {
    values
        .map(|value| codec::encode(value)[0])
        .collect::<BTreeSet<_>>()
        .len()
}

#[test]
fn every_variant_has_golden_bytes() {
    let mut messages = samples::messages();
    messages.extend(samples::messages_v2());
    messages.extend(samples::messages_v4());
    let sampled = count_sampled_variants(messages.iter().map(|(_, message)| message));
    assert_eq!(
        sampled,
        count_known_variants::<PeerMessage>(),
        "a message without a sample"
    );

    let responses = samples::hello_responses();
    let sampled = count_sampled_variants(responses.iter().map(|(_, response)| response));
    assert_eq!(sampled, count_known_variants::<HelloResponse>());
    let refusals: Vec<_> = responses
        .iter()
        .filter_map(|(_, response)| match response {
            HelloResponse::Refused(refusal) => Some(refusal.clone()),
            HelloResponse::Accepted(_) => None,
        })
        .collect();
    let known = count_known_variants::<castor_proto::hello::HelloRefusal>();
    assert_eq!(
        count_sampled_variants(refusals.iter()),
        known,
        "a refusal without a sample"
    );
}

#[test]
fn every_golden_file_has_a_test() {
    let mut expected: BTreeSet<String> =
        ["hello", "frame", "sealed_cookie"].map(String::from).into();
    expected.extend(
        samples::bodies()
            .iter()
            .map(|(name, _)| format!("ticket_{name}")),
    );
    expected.extend(
        samples::messages()
            .iter()
            .map(|(name, _)| format!("message_{name}")),
    );
    expected.extend(
        samples::hello_responses()
            .iter()
            .map(|(name, _)| format!("hello_answer_{name}")),
    );
    assert_eq!(golden_file_names(V1), expected);
    let v2_names = samples::messages_v2();
    let v2_names = v2_names.iter().map(|(name, _)| format!("message_{name}"));
    let v2_names = v2_names.chain(std::iter::once("envelope".to_owned()));
    assert_eq!(golden_file_names(2), v2_names.collect());
    let v3_names = ["envelope", "ticket_with_fields"].map(String::from);
    assert_eq!(golden_file_names(3), v3_names.into());
    let v4_names = samples::messages_v4()
        .into_iter()
        .map(|(name, _)| format!("message_{name}"));
    assert_eq!(golden_file_names(4), v4_names.collect());
}

fn golden_file_names(version: u16) -> BTreeSet<String> {
    let stem = |path: PathBuf| path.file_stem().unwrap().to_str().unwrap().to_owned();
    let files = std::fs::read_dir(golden_dir(version)).unwrap();
    files.map(|entry| stem(entry.unwrap().path())).collect()
}

#[test]
fn envelopes_match_golden_files() {
    let ring = KeyRing::parse(RING).unwrap();
    let signer = NodeSigner::from_seed(&[7; 32]).unwrap();
    let (sender, receiver) = (samples::node(1), samples::node(2));
    let messages: Vec<PeerMessage> = samples::messages()
        .into_iter()
        .map(|(_, message)| message)
        .collect();
    let payload = codec::encode(&messages);
    for version in [WireVersion::V2, WireVersion::V3] {
        let outgoing = OutgoingEnvelope {
            version,
            cluster: ClusterTag::from_name("demo"),
            sender: &sender,
            incarnation: Incarnation([1; 16]),
            receiver: &receiver,
            lane: Lane::Stream,
            sequence: 258,
            nonce: std::array::from_fn(|index| index as u8),
            link: &[9; 32],
            signed: true,
        };
        let bytes = seal_envelope(&ring, &signer, &outgoing, &payload).unwrap();
        assert_golden(version.number(), "envelope", &bytes);
        let expected = ExpectedHeader {
            cluster: outgoing.cluster,
            sender: &sender,
            incarnation: outgoing.incarnation,
            receiver: &receiver,
            lane: Lane::Stream,
            link: &[9; 32],
        };
        let opened = open_envelope(bytes.clone(), &ring, &signer.public_key(), &expected).unwrap();
        assert_eq!(
            codec::decode::<Vec<PeerMessage>>(&opened.payload).unwrap(),
            messages
        );
    }
}

#[test]
fn messages_with_entries_are_signed_and_detected_by_tag() {
    for (name, message) in samples::messages()
        .into_iter()
        .chain(samples::messages_v2())
        .chain(samples::messages_v4())
    {
        let is_signed_by_tag = castor_proto::message::is_signed(&codec::encode(&message));
        assert_eq!(is_signed_by_tag, message.is_signed(), "{name}");
        let with_entries = [
            "deltas",
            "entries",
            "found",
            "found_nothing",
            "shard_part",
            "shard_part_not_yet",
        ];
        assert_eq!(message.is_signed(), with_entries.contains(&name), "{name}");
    }
}

#[test]
fn frame_matches_golden_file() {
    let hello = codec::encode(&samples::hello());
    let bytes = frame::encode(FrameKind::Hello, &hello).unwrap();
    assert_golden(V1, "frame", &bytes);
    let mut decoder = FrameDecoder::new();
    decoder.push(&bytes);
    let frame = decoder.next_frame().unwrap().unwrap();
    assert_eq!(
        codec::decode::<Hello>(&frame.payload).unwrap(),
        samples::hello()
    );
}

#[test]
fn sealed_cookie_matches_golden_file() {
    let ring = KeyRing::parse(RING).unwrap();
    let value =
        SealedValue::seal(&ring, KeyPurpose::Cookie, b"context", [3; 24], b"TGT-1").unwrap();
    assert_golden(V1, "sealed_cookie", &value.to_bytes());
    let opened = value.open(&ring, KeyPurpose::Cookie, b"context").unwrap();
    assert_eq!(opened.plaintext.as_slice(), b"TGT-1");
}
