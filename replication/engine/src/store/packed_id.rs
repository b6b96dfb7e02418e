//! Packs ticket ids into two thirds of their size, because the store keeps one for every visited
//! service.
//!
//! A standard id is packed as its kind, its sequence number, and six bits for each other character.
//! Any other text is stored verbatim, so packing is lossless. The format exists only in memory, and
//! any release may change it.

use castor_proto::text::all_bytes;
use castor_proto::ticket::TicketKind;

/// The character for each value of six bits. The last two do not occur.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789??";

/// Number of random and check characters.
const MIDDLE_LEN: usize = 35;

/// Number of characters in the tag of a node.
const TAG_LEN: usize = 4;

/// The middle part and five tags, rounded up to a multiple of four.
const MAX_CHARACTERS: usize = (MIDDLE_LEN + 5 * TAG_LEN).next_multiple_of(4);
const SEQUENCE_BYTES: usize = 3;

/// The parts of a standard id.
struct ParsedId<'a> {
    kind: u8,
    tags: u8,
    sequence: u32,
    characters: [&'a str; 2],
}

impl<'a> ParsedId<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split('-');
        let prefix = parts.next()?;
        let (digits, middle, tags) = (parts.next()?, parts.next()?, parts.next()?);
        let kind = TicketKind::ALL.iter().position(|k| k.prefix() == prefix)?;
        let is_numeric = digits.bytes().all(|b| b.is_ascii_digit());
        let canonical = is_numeric && (digits == "0" || !digits.starts_with('0'));
        let sequence = digits.parse::<u32>().ok()?;
        let is_alphanumeric = |text| all_bytes(text, |b| b.is_ascii_alphanumeric());
        let is_standard = parts.next().is_none()
            && canonical
            && sequence < 1 << (8 * SEQUENCE_BYTES)
            && middle.len() == MIDDLE_LEN
            && (TAG_LEN..=5 * TAG_LEN).contains(&tags.len())
            && tags.len() % TAG_LEN == 0
            && is_alphanumeric(middle)
            && is_alphanumeric(tags);
        is_standard.then_some(Self {
            kind: kind as u8,
            tags: (tags.len() / TAG_LEN) as u8,
            sequence,
            characters: [middle, tags],
        })
    }
}

fn encode_character(character: u8) -> u8 {
    let code = match character {
        b'A'..=b'Z' => character - b'A',
        b'a'..=b'z' => character - b'a' + 26,
        _ => character.wrapping_sub(b'0').wrapping_add(52),
    };
    code & 63
}

/// Appends the packed form to `out`. It contains its own length.
pub(crate) fn pack(text: &str, out: &mut Vec<u8>) {
    let Some(parts) = ParsedId::parse(text) else {
        let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
        out.push(0);
        out.extend(length.to_le_bytes());
        out.extend(text.bytes().take(usize::from(length)));
        return;
    };
    out.push(parts.tags | parts.kind << 3);
    out.extend(
        parts
            .sequence
            .to_le_bytes()
            .into_iter()
            .take(SEQUENCE_BYTES),
    );
    let [middle, tags] = parts.characters;
    let mut characters = [ALPHABET[0]; MAX_CHARACTERS];
    characters[..MIDDLE_LEN].copy_from_slice(middle.as_bytes());
    characters[MIDDLE_LEN..][..tags.len()].copy_from_slice(tags.as_bytes());
    let codes = characters.map(encode_character);
    // Four characters are three bytes.
    let mut packed = [[0; 3]; MAX_CHARACTERS / 4];
    for (group, [a, b, c, d]) in packed.iter_mut().zip(codes.as_chunks().0) {
        *group = [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
    }
    out.extend_from_slice(&packed.as_flattened()[..((MIDDLE_LEN + tags.len()) * 6).div_ceil(8)]);
}

/// The length of the packed id at the start of these bytes; `None` if there is none.
pub(crate) fn packed_len(bytes: &[u8]) -> Option<usize> {
    match bytes {
        [0, low, high, ..] => Some(3 + usize::from(u16::from_le_bytes([*low, *high]))),
        [head, ..] => Some(1 + SEQUENCE_BYTES + (character_count(*head) * 6).div_ceil(8)),
        [] => None,
    }
}

fn character_count(head: u8) -> usize {
    MIDDLE_LEN + TAG_LEN * usize::from(head & 7)
}

/// Appends the text of a packed id to `out`.
pub(crate) fn unpack(bytes: &[u8], out: &mut String) {
    let (head, rest) = match bytes {
        [0, _, _, text @ ..] => return out.push_str(std::str::from_utf8(text).unwrap_or_default()),
        [head, rest @ ..] => (*head, rest),
        [] => return,
    };
    let Some((sequence, packed)) = rest.split_first_chunk::<SEQUENCE_BYTES>() else {
        return;
    };
    let kind = TicketKind::ALL.get(usize::from(head >> 3));
    let [a, b, c] = *sequence;
    out.push_str(kind.map_or("", |kind| kind.prefix()));
    out.push('-');
    push_number(u32::from_le_bytes([a, b, c, 0]), out);
    out.push('-');
    let mut bytes = [0; MAX_CHARACTERS / 4 * 3];
    let length = packed.len().min(bytes.len());
    bytes[..length].copy_from_slice(&packed[..length]);
    let mut characters = [[0; 4]; MAX_CHARACTERS / 4];
    for (group, [a, b, c]) in characters.iter_mut().zip(bytes.as_chunks().0) {
        let codes = [*a, a >> 6 | b << 2, b >> 4 | c << 4, c >> 2];
        *group = codes.map(|code| ALPHABET[usize::from(code & 63)]);
    }
    let text = std::str::from_utf8(characters.as_flattened()).unwrap_or_default();
    out.push_str(text.get(..MIDDLE_LEN).unwrap_or_default());
    out.push('-');
    let tags = text.get(MIDDLE_LEN..character_count(head));
    out.push_str(tags.unwrap_or_default());
}

fn push_number(number: u32, out: &mut String) {
    let mut unit = 1;
    while number / unit >= 10 {
        unit *= 10;
    }
    while unit > 0 {
        out.push(char::from(b'0' + (number / unit % 10) as u8));
        unit /= 10;
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use castor_proto::ids::NodeName;
    use castor_proto::ticket::{IdKeys, IdParts, TicketId};
    use proptest::prelude::*;

    use super::*;

    fn assert_round_trip(text: &str) -> usize {
        let mut bytes = Vec::new();
        pack(text, &mut bytes);
        bytes.push(9);
        let length = packed_len(&bytes).unwrap();
        assert_eq!(length, bytes.len() - 1, "{text:?}");
        let mut unpacked = String::new();
        unpack(&bytes[..length], &mut unpacked);
        assert_eq!(unpacked, text);
        length
    }

    fn id(kind: TicketKind, sequence: u64, random: &str, nodes: usize) -> String {
        let keys = IdKeys {
            check: &[1; 32],
            tag: &[2; 32],
        };
        let names: Vec<NodeName> = (0..nodes)
            .map(|n| NodeName::parse(&format!("n{n}")).unwrap())
            .collect();
        let parts = IdParts {
            kind,
            sequence,
            random,
            nodes: &names.iter().collect::<Vec<_>>(),
        };
        TicketId::build(&parts, &keys).as_str().to_owned()
    }

    proptest! {
        #[test]
        fn generated_id_packs_to_two_thirds(
            kind in 0..6_usize,
            sequence in any::<u64>(),
            random in "[A-Za-z0-9]{27}",
            nodes in 1..6_usize,
        ) {
            let text = id(TicketKind::ALL[kind], sequence, &random, nodes);
            let packed = assert_round_trip(&text);
            prop_assert!(packed <= 4 + (35 + 4 * nodes) * 3 / 4 + 1);
        }

        #[test]
        fn arbitrary_text_round_trips(text in ".{0,90}") {
            assert_round_trip(&text);
        }

        #[test]
        fn malformed_id_round_trips(text in "(ST|PT|TGT|XX)-[+0-9]{1,9}-[A-Za-z0-9]{34,36}-[A-Za-z0-9_é]{3,9}(-a)?") {
            assert_round_trip(&text);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let mut text = String::new();
            unpack(&bytes, &mut text);
            packed_len(&bytes);
        }
    }

    #[test]
    fn sequence_formatting_is_preserved() {
        let rest = format!("{}-abcd", "x".repeat(35));
        for sequence in [
            "0", "7", "10", "9999999", "007", "16777215", "16777216", "+5",
        ] {
            assert_round_trip(&format!("ST-{sequence}-{rest}"));
        }
    }
}
