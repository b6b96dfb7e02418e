//! Fuzzes the decoding and joining of two entries of one ticket.

use castor_proto::codec;
use castor_proto::delta::Entry;
use castor_proto::limits::MAX_DECODE_BYTES;
use castor_proto::time::TicketTime;

/// The first byte gives the start of the second entry, in sixteenths of the remaining input.
pub fn entry(bytes: &[u8]) {
    let Some((split, rest)) = bytes.split_first() else {
        return;
    };
    let (first, second) = rest.split_at(rest.len() * usize::from(split % 17) / 16);
    let max_bytes = 3 * MAX_DECODE_BYTES + 64 * bytes.len();
    let decode =
        |bytes: &[u8]| super::with_memory_limit(max_bytes, || codec::decode::<Entry>(bytes)).ok();
    let (first, second) = (decode(first), decode(second));
    for entry in [&first, &second].into_iter().flatten() {
        let encoded = codec::encode(entry);
        assert_eq!(codec::decode::<Entry>(&encoded).as_ref(), Ok(entry));
        let _ = (format!("{entry:?}"), entry.weight());
    }
    let if_valid = |entry: Option<Entry>| entry.filter(Entry::is_valid);
    let Some(first) = if_valid(first) else { return };
    let second = if_valid(second)
        .unwrap_or_else(|| Entry::bottom(first.key, first.kind, TicketTime::from_millis(1)));
    assert_join_laws(
        &first,
        &Entry {
            key: first.key,
            ..second
        },
    );
}

/// Checks rule 13 for any valid entries.
fn assert_join_laws(first: &Entry, second: &Entry) {
    let mut forward = first.clone();
    forward.join(second);
    let mut backward = second.clone();
    backward.join(first);
    assert_eq!(forward, backward, "join must be commutative");
    assert!(
        forward.is_valid(),
        "the joined entry must be within the limits"
    );
    for repeated in [first, second, &backward] {
        assert!(!forward.join(repeated).changed, "join must be idempotent");
    }
    assert_eq!(forward, backward);
}
