//! Compares the codec with bincode 2 "standard" on real tickets and entries.
//!
//! The mirror types repeat the wire types with bincode's own derives. Both implementations must
//! write the same bytes. For every mutation of those, both must either decode the same value or
//! fail.

use bincode::{Decode, Encode, config};
use castor_proto::codec;
use castor_proto::delta::Entry;
use castor_proto::limits::MAX_DECODE_BYTES;
use castor_proto::ticket::{BodySummary, TicketBody};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::samples;

#[derive(Debug, PartialEq, Encode, Decode)]
struct MirrorBody {
    id: String,
    created: u64,
    hard_expiry: u64,
    idle_ms: u64,
    ancestors: Vec<[u8; 16]>,
    view: Vec<(String, [u8; 16])>,
    key_id: u32,
    payload: MirrorPayload,
}

#[derive(Debug, PartialEq, Encode, Decode)]
struct MirrorPrincipal {
    id: String,
    attributes: Vec<(String, Vec<String>)>,
}

#[derive(Debug, PartialEq, Encode, Decode)]
enum MirrorPayload {
    Tgt {
        principal: MirrorPrincipal,
        authenticated_at: u64,
        handler: String,
        remember_me: bool,
        client_address: String,
    },
    St {
        service: String,
        registered_service: i64,
        from_new_login: bool,
    },
    Pt {
        service: String,
        registered_service: i64,
        from_new_login: bool,
        proxies: Vec<String>,
    },
    Pgt {
        principal: MirrorPrincipal,
        callback: String,
        proxies: Vec<String>,
    },
    Tst {
        subject: String,
        properties: Vec<(String, String)>,
    },
}

#[derive(Debug, PartialEq, Encode, Decode)]
struct MirrorEntry {
    key: [u8; 16],
    kind: MirrorKind,
    hard_expiry: u64,
    body: Option<Vec<u8>>,
    last_used: u64,
    services: Vec<(u64, (u64, String, String))>,
    watermarks: Vec<(u64, u64)>,
    destroyed: Option<MirrorReason>,
    decided: Option<[u8; 16]>,
}

#[derive(Debug, PartialEq, Encode, Decode)]
enum MirrorKind {
    Tgt,
    St,
    Pt,
    Pgt,
    PgtIou,
    Tst,
}

#[derive(Debug, PartialEq, Encode, Decode)]
enum MirrorReason {
    Logout,
    Operator,
    Replaced,
}

/// Decodes with bincode under our rules: the same limit, and no trailing bytes.
fn oracle_decode<T: Decode<()>>(bytes: &[u8]) -> Option<T> {
    let limited = config::standard().with_limit::<MAX_DECODE_BYTES>();
    match bincode::decode_from_slice(bytes, limited) {
        Ok((value, used)) if used == bytes.len() => Some(value),
        _ => None,
    }
}

fn oracle_encode<T: Encode>(value: &T) -> Vec<u8> {
    bincode::encode_to_vec(value, config::standard()).unwrap()
}

/// Asserts that both decoders fail, or that their results encode to the same bytes.
fn assert_decoders_agree<T, M>(bytes: &[u8])
where
    T: codec::Encode + codec::Decode + std::fmt::Debug,
    M: Encode + Decode<()> + std::fmt::Debug,
{
    match (codec::decode::<T>(bytes), oracle_decode::<M>(bytes)) {
        (Ok(ours), Some(theirs)) => {
            assert_eq!(
                codec::encode(&ours),
                oracle_encode(&theirs),
                "{ours:?} {theirs:?}"
            );
        }
        (Err(_), None) => {}
        (ours, theirs) => panic!("ours: {ours:?}\nbincode: {theirs:?}\nbytes: {bytes:?}"),
    }
}

#[test]
fn encoding_matches_bincode() {
    for (name, body) in samples::bodies() {
        let bytes = body.encode();
        let mirror = oracle_decode::<MirrorBody>(&bytes).unwrap_or_else(|| panic!("{name}"));
        assert_eq!(oracle_encode(&mirror), bytes, "{name}");
        assert_eq!(mirror.id, body.id.as_str());
        assert_eq!(
            (mirror.created, mirror.key_id),
            (body.created.as_millis(), body.key_id)
        );
    }
    for entry in samples::entries() {
        let bytes = codec::encode(&entry);
        let mirror = oracle_decode::<MirrorEntry>(&bytes).unwrap();
        assert_eq!(oracle_encode(&mirror), bytes);
        assert_eq!(mirror.body.as_deref(), entry.body.as_deref());
    }
}

/// Applies bit flips, overwrites, truncations, insertions and deletions.
fn mutate(bytes: &[u8], edits: &[(Index, u8, u8)]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (position, operation, value) in edits {
        if bytes.is_empty() {
            break;
        }
        let position = position.index(bytes.len());
        match operation % 5 {
            0 => bytes[position] ^= value,
            1 => bytes[position] = *value,
            2 => bytes.truncate(position),
            3 => bytes.insert(position, *value),
            _ => {
                bytes.remove(position);
            }
        }
    }
    bytes
}

fn edits() -> impl Strategy<Value = Vec<(Index, u8, u8)>> {
    prop::collection::vec(any::<(Index, u8, u8)>(), 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn decoders_agree_on_mutated_tickets(index in 0usize..5, edits in edits()) {
        let (_, body) = samples::bodies().swap_remove(index);
        assert_decoders_agree::<TicketBody, MirrorBody>(&mutate(&body.encode(), &edits));
    }

    #[test]
    fn body_summary_matches_full_decode(index in 0usize..5, edits in edits()) {
        let (_, body) = samples::bodies().swap_remove(index);
        let bytes = mutate(&body.encode(), &edits);
        let expected = TicketBody::decode(&bytes).map(|body| BodySummary {
            key: body.key(),
            kind: body.kind(),
            hard_expiry: body.hard_expiry,
            idle_ms: body.idle_ms,
        });
        if let Ok(expected) = &expected {
            prop_assert_eq!(BodySummary::peek_hard_expiry(&bytes), Some(expected.hard_expiry));
        }
        prop_assert_eq!(BodySummary::decode(&bytes), expected);
    }

    #[test]
    fn decoders_agree_on_mutated_entries(index in 0usize..2, edits in edits()) {
        let entry = samples::entries().swap_remove(index);
        assert_decoders_agree::<Entry, MirrorEntry>(&mutate(&codec::encode(&entry), &edits));
    }

    #[test]
    fn decoders_agree_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        assert_decoders_agree::<Entry, MirrorEntry>(&bytes);
        assert_decoders_agree::<TicketBody, MirrorBody>(&bytes);
    }
}
