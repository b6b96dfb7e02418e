//! The envelope around everything that the engines of two nodes send to each other.
//!
//! ```text
//! version u16 | lane u8 | cluster 16 | incarnation 16 | sequence u64 | key id u32 | nonce 24
//! | sender u8 + bytes | receiver u8 + bytes                 clear, authenticated (little-endian)
//! | ciphertext | tag 16                                     XChaCha20-Poly1305, header as AAD
//! | signature 64                                            up to version 2: Ed25519 over BLAKE3 of all before it
//! ```
//!
//! Since version 3, the associated data includes a secret of the link. An envelope therefore opens
//! only on the link that it was made for, whose handshake has authenticated both ends. The
//! plaintext is then either the byte 0 and the payload, or the byte 1, a 64-byte signature and the
//! payload.
//!
//! [`open_envelope`] never panics. It checks the header against the link, and rejects an envelope
//! with any changed, missing or added byte. It does not detect replays: pass the sequence of each
//! opened envelope to a [`ReplayGuard`].

use std::fmt;
use std::ops::{Deref, Range};

use zeroize::Zeroizing;

use crate::error::{OpenError, SealError};
use crate::hello::ClusterTag;
use crate::ids::{Incarnation, NodeName};
use crate::limits::{MAX_DECODE_BYTES, MAX_ENVELOPE_OVERHEAD, MAX_FRAME_BYTES};
use crate::message::{FAST_LANE_STREAMS, Lane};
use crate::seal::aead::{self, NONCE_BYTES, Nonce, TAG_BYTES};
use crate::seal::keyring::{KeyId, KeyPurpose, KeyRing};
use crate::seal::sign::{self, NodeSigner, PublicKey, SIGNATURE_BYTES, SignatureDomain};
use crate::version::WireVersion;

/// Length of the header fields of fixed size, in bytes.
const FIXED_BYTES: usize = 2 + 1 + 16 + 16 + 8 + 4 + NONCE_BYTES;

const _: () = assert!(
    FIXED_BYTES + 2 * (1 + NodeName::MAX) + TAG_BYTES + SIGNATURE_BYTES <= MAX_ENVELOPE_OVERHEAD,
    "the envelope overhead must fit MAX_ENVELOPE_OVERHEAD"
);

/// A secret that only the two ends of a link know, from its handshake.
pub type LinkSecret = [u8; 32];

/// The parameters for sealing an envelope.
#[derive(Clone, Copy, Debug)]
pub struct OutgoingEnvelope<'a> {
    /// Layout of the payload, as agreed in the hello.
    pub version: WireVersion,
    /// The sender's cluster.
    pub cluster: ClusterTag,
    /// The sender's node name.
    pub sender: &'a NodeName,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The receiver's node name.
    pub receiver: &'a NodeName,
    /// The lane that it travels on.
    pub lane: Lane,
    /// Increases with every envelope from this incarnation to this receiver on this lane.
    pub sequence: u64,
    /// 24 random bytes, new for each envelope.
    pub nonce: Nonce,
    /// The secret of the link that it travels on.
    pub link: &'a LinkSecret,
    /// Whether to sign the payload. Up to version 2 everything is signed.
    pub signed: bool,
}

/// The header values that an envelope must have, given the link that it arrived on.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedHeader<'a> {
    /// Our cluster.
    pub cluster: ClusterTag,
    /// Name of the peer, verified by its certificate.
    pub sender: &'a NodeName,
    /// Incarnation of the peer, from its hello.
    pub incarnation: Incarnation,
    /// Our own name.
    pub receiver: &'a NodeName,
    /// The lane of the stream it came in on.
    pub lane: Lane,
    /// The secret of the link that it came from.
    pub link: &'a LinkSecret,
}

/// An envelope that has passed all checks.
#[derive(Debug)]
pub struct OpenedEnvelope {
    /// Layout of the payload.
    pub version: WireVersion,
    /// Its sequence on its lane.
    pub sequence: u64,
    /// Whether the sender has signed it.
    pub signed: bool,
    /// The decrypted payload. Erased when dropped, because it may contain ticket ids.
    pub payload: Plaintext,
}

/// A payload in the buffer of its envelope.
pub struct Plaintext {
    envelope: Zeroizing<Vec<u8>>,
    range: Range<usize>,
}

impl Deref for Plaintext {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.envelope.get(self.range.clone()).unwrap_or_default()
    }
}

impl fmt::Debug for Plaintext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Plaintext({} bytes)", self.range.len())
    }
}

/// Encrypts a payload, and signs it if requested.
///
/// # Errors
///
/// Fails if the payload or a node name is too long.
pub fn seal_envelope(
    ring: &KeyRing,
    signer: &NodeSigner,
    outgoing: &OutgoingEnvelope<'_>,
    payload: &[u8],
) -> Result<Vec<u8>, SealError> {
    seal_pieces(ring, signer, outgoing, &[payload])
}

/// Like [`seal_envelope`], for a payload in several pieces. Each byte is copied once.
///
/// # Errors
///
/// See [`seal_envelope`].
pub fn seal_pieces(
    ring: &KeyRing,
    signer: &NodeSigner,
    outgoing: &OutgoingEnvelope<'_>,
    pieces: &[&[u8]],
) -> Result<Vec<u8>, SealError> {
    let len = pieces.iter().map(|piece| piece.len()).sum();
    let is_link_bound = outgoing.version >= WireVersion::V3;
    if len > MAX_DECODE_BYTES {
        return Err(SealError::TooLarge {
            len,
            max: MAX_DECODE_BYTES,
        });
    }
    let entry = ring.current();
    let mut bytes = Vec::with_capacity(len + MAX_ENVELOPE_OVERHEAD);
    bytes.extend_from_slice(&outgoing.version.number().to_le_bytes());
    bytes.push(outgoing.lane as u8);
    bytes.extend_from_slice(&outgoing.cluster.0);
    bytes.extend_from_slice(&outgoing.incarnation.0);
    bytes.extend_from_slice(&outgoing.sequence.to_le_bytes());
    bytes.extend_from_slice(&entry.id().0.to_le_bytes());
    bytes.extend_from_slice(&outgoing.nonce);
    for name in [outgoing.sender.as_str(), outgoing.receiver.as_str()] {
        let len = u8::try_from(name.len())
            .ok()
            .filter(|len| usize::from(*len) <= NodeName::MAX);
        bytes.push(len.ok_or(SealError::Name)?);
        bytes.extend_from_slice(name.as_bytes());
    }
    let (aad, header_len) = (
        associated_data(&bytes, is_link_bound.then_some(outgoing.link)),
        bytes.len(),
    );
    if is_link_bound {
        bytes.push(u8::from(outgoing.signed));
        if outgoing.signed {
            let digest = payload_digest(&outgoing.cluster.0, &outgoing.incarnation.0, pieces);
            bytes.extend_from_slice(&signer.sign_payload(&digest)?);
        }
    }
    for piece in pieces {
        bytes.extend_from_slice(piece);
    }
    let (_, body) = bytes.split_at_mut(header_len);
    let tag = aead::seal_in_place(entry.subkey(KeyPurpose::Batch), &outgoing.nonce, &aad, body)?;
    bytes.extend_from_slice(&tag);
    if is_link_bound {
        return Ok(bytes);
    }
    let signature = signer.sign(SignatureDomain::Envelope, &digest(&bytes))?;
    bytes.extend_from_slice(&signature);
    Ok(bytes)
}

/// Checks the header, decrypts the payload in place, and verifies any signature.
///
/// # Errors
///
/// Returns the first failure. The caller should count its `reason` and drop the envelope.
pub fn open_envelope(
    mut bytes: Vec<u8>,
    ring: &KeyRing,
    key: &PublicKey,
    expected: &ExpectedHeader<'_>,
) -> Result<OpenedEnvelope, OpenError> {
    let parts = verify_header(&bytes, ring, key, expected)?;
    let (version, sequence) = (parts.version, parts.sequence);
    let entry = ring
        .get(parts.key)
        .ok_or(OpenError::UnknownKey(parts.key.0))?;
    let (nonce, tag) = (*parts.nonce, *parts.tag);
    let mut range = parts.header.len()..parts.header.len() + parts.ciphertext.len();
    let version = WireVersion::from_number(version).ok_or(OpenError::Version(version))?;
    let is_link_bound = version >= WireVersion::V3;
    let aad = associated_data(parts.header, is_link_bound.then_some(expected.link));
    let body = bytes.get_mut(range.clone()).ok_or(OpenError::Truncated)?;
    if !aead::open_in_place(entry.subkey(KeyPurpose::Batch), &nonce, &aad, body, &tag) {
        return Err(OpenError::Aead);
    }
    let mut signed = true;
    if is_link_bound {
        let (flag, payload) = body.split_first().ok_or(OpenError::Truncated)?;
        signed = *flag != 0;
        range.start += 1;
        if signed {
            let (signature, payload) = payload.split_first_chunk().ok_or(OpenError::Truncated)?;
            let digest = payload_digest(&expected.cluster.0, &expected.incarnation.0, &[payload]);
            if !sign::verify(key, SignatureDomain::Payload, &digest, signature) {
                return Err(OpenError::Signature);
            }
            range.start += SIGNATURE_BYTES;
        }
    }
    Ok(OpenedEnvelope {
        version,
        sequence,
        signed,
        payload: Plaintext {
            envelope: Zeroizing::new(bytes),
            range,
        },
    })
}

fn associated_data(header: &[u8], link: Option<&LinkSecret>) -> Vec<u8> {
    [header, link.map_or(&[], |link| link)].concat()
}

/// Returns the digest that the sender signs, which is the same for every receiver.
fn payload_digest(cluster: &[u8; 16], incarnation: &[u8; 16], pieces: &[&[u8]]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(cluster).update(incarnation);
    for piece in pieces {
        hasher.update(piece);
    }
    *hasher.finalize().as_bytes()
}

/// Checks the header against `expected`, and verifies the trailing signature if there is one.
fn verify_header<'a>(
    bytes: &'a [u8],
    ring: &KeyRing,
    key: &PublicKey,
    expected: &ExpectedHeader<'_>,
) -> Result<EnvelopeParts<'a>, OpenError> {
    if bytes.len() > MAX_FRAME_BYTES {
        return Err(OpenError::Oversize);
    }
    let parts = EnvelopeParts::split(bytes).ok_or(OpenError::Truncated)?;
    WireVersion::from_number(parts.version).ok_or(OpenError::Version(parts.version))?;
    if parts.cluster != expected.cluster.0 {
        return Err(OpenError::Cluster);
    }
    if parts.sender != expected.sender.as_str().as_bytes()
        || parts.incarnation != expected.incarnation.0
    {
        return Err(OpenError::Sender);
    }
    if parts.receiver != expected.receiver.as_str().as_bytes() {
        return Err(OpenError::Receiver);
    }
    if parts.lane != expected.lane as u8 {
        return Err(OpenError::Replay);
    }
    ring.get(parts.key)
        .ok_or(OpenError::UnknownKey(parts.key.0))?;
    let is_valid = |signature| {
        sign::verify(
            key,
            SignatureDomain::Envelope,
            &digest(parts.signed),
            signature,
        )
    };
    if !parts.signature.is_none_or(is_valid) {
        return Err(OpenError::Signature);
    }
    Ok(parts)
}

/// The fields of an envelope before any check.
struct EnvelopeParts<'a> {
    version: u16,
    lane: u8,
    cluster: [u8; 16],
    incarnation: [u8; 16],
    sequence: u64,
    key: KeyId,
    nonce: &'a Nonce,
    sender: &'a [u8],
    receiver: &'a [u8],
    header: &'a [u8],
    ciphertext: &'a [u8],
    tag: &'a [u8; TAG_BYTES],
    signed: &'a [u8],
    /// Absent from version 3 on.
    signature: Option<&'a [u8; SIGNATURE_BYTES]>,
}

impl<'a> EnvelopeParts<'a> {
    fn split(bytes: &'a [u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first_chunk()?;
        let (lane, rest) = rest.split_first()?;
        let (cluster, rest) = rest.split_first_chunk()?;
        let (incarnation, rest) = rest.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_first_chunk()?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let (sender, rest) = split_name(rest)?;
        let (receiver, rest) = split_name(rest)?;
        let header = bytes.get(..bytes.len() - rest.len())?;
        let version = u16::from_le_bytes(*version);
        let (signed, signature) = if version >= WireVersion::V3.number() {
            (bytes, None)
        } else {
            let (signed, signature) = bytes.split_last_chunk()?;
            (signed, Some(signature))
        };
        let (ciphertext, tag) = signed.get(header.len()..)?.split_last_chunk()?;
        Some(Self {
            version,
            lane: *lane,
            cluster: *cluster,
            incarnation: *incarnation,
            sequence: u64::from_le_bytes(*sequence),
            key: KeyId(u32::from_le_bytes(*key)),
            nonce,
            sender,
            receiver,
            header,
            ciphertext,
            tag,
            signed,
            signature,
        })
    }
}

fn split_name(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*len))
}

fn digest(bytes: &[u8]) -> [u8; 32] {
    *blake3::hash(bytes).as_bytes()
}

/// Detects replayed envelopes. Each peer incarnation has one guard, with a counter per lane.
///
/// The fast lane has a counter for each of its [`FAST_LANE_STREAMS`] streams, because they are not
/// ordered relative to each other. The stream is the sequence modulo that number.
#[derive(Clone, Debug, Default)]
pub struct ReplayGuard {
    last: [[u64; FAST_LANE_STREAMS]; Lane::ALL.len()],
}

impl ReplayGuard {
    /// Accepts a sequence that is higher than every earlier one of the same counter. 0 is never
    /// accepted.
    ///
    /// # Errors
    /// Returns [`OpenError::Replay`] if the sequence is not higher.
    pub fn accept(&mut self, lane: Lane, sequence: u64) -> Result<(), OpenError> {
        let stream = match lane {
            Lane::Fast => sequence as usize % FAST_LANE_STREAMS,
            Lane::Stream | Lane::Bulk => 0,
        };
        let last = &mut self.last[lane as usize][stream];
        if sequence <= *last {
            return Err(OpenError::Replay);
        }
        *last = sequence;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec;
    use crate::seal::keyring::ClusterKey;
    use crate::time::WallMs;

    const INCARNATION: Incarnation = Incarnation([0x5a; 16]);

    fn name(text: &str) -> &'static NodeName {
        Box::leak(Box::new(NodeName::parse(text).unwrap()))
    }

    fn ring(id: u32, fill: u8) -> KeyRing {
        let key = ClusterKey::new(KeyId(id), Zeroizing::new([fill; 32]), WallMs::ZERO);
        KeyRing::new(None, key, None).unwrap()
    }

    fn signer(fill: u8) -> NodeSigner {
        NodeSigner::from_seed(&[fill; 32]).unwrap()
    }

    fn outgoing() -> OutgoingEnvelope<'static> {
        OutgoingEnvelope {
            version: WireVersion::V2,
            cluster: ClusterTag::from_name("c"),
            sender: name("n1"),
            incarnation: INCARNATION,
            receiver: name("n2"),
            lane: Lane::Stream,
            sequence: 42,
            nonce: [9; 24],
            link: &[7; 32],
            signed: true,
        }
    }

    fn expected() -> ExpectedHeader<'static> {
        ExpectedHeader {
            cluster: ClusterTag::from_name("c"),
            sender: name("n1"),
            incarnation: INCARNATION,
            receiver: name("n2"),
            lane: Lane::Stream,
            link: &[7; 32],
        }
    }

    fn seal_payload(payload: &[u8]) -> Vec<u8> {
        seal_envelope(&ring(1, 1), &signer(1), &outgoing(), payload).unwrap()
    }

    fn open(bytes: &[u8], expected: &ExpectedHeader<'_>) -> Result<OpenedEnvelope, OpenError> {
        open_envelope(
            bytes.to_vec(),
            &ring(1, 1),
            &signer(1).public_key(),
            expected,
        )
    }

    #[test]
    fn sealing_pieces_equals_sealing_whole_payload() {
        let whole = seal_payload(b"a payload in pieces");
        let pieces: [&[u8]; 3] = [b"a payload", b"", b" in pieces"];
        let pieces = seal_pieces(&ring(1, 1), &signer(1), &outgoing(), &pieces).unwrap();
        assert_eq!(pieces, whole);
    }

    #[test]
    fn payload_does_not_appear_in_clear() {
        let payload = b"TGT-1-secretsecretsecret-alice@example.org";
        let bytes = seal_payload(payload);
        for window in payload.windows(6) {
            assert!(!bytes.windows(6).any(|w| w == window));
        }
    }

    #[test]
    fn each_mismatch_has_its_own_reason() {
        let bytes = seal_payload(b"x");
        let e = expected();
        let cases = [
            (
                ExpectedHeader {
                    cluster: ClusterTag::from_name("other"),
                    ..e
                },
                "cluster",
            ),
            (
                ExpectedHeader {
                    sender: name("n3"),
                    ..e
                },
                "sender",
            ),
            (
                ExpectedHeader {
                    incarnation: Incarnation([1; 16]),
                    ..e
                },
                "sender",
            ),
            (
                ExpectedHeader {
                    receiver: name("n3"),
                    ..e
                },
                "receiver",
            ),
            (
                ExpectedHeader {
                    lane: Lane::Fast,
                    ..e
                },
                "replay",
            ),
        ];
        for (expected, reason) in cases {
            assert_eq!(open(&bytes, &expected).unwrap_err().reason(), reason);
        }
        let key = signer(1).public_key();
        let unknown = open_envelope(bytes.clone(), &ring(2, 1), &key, &e).unwrap_err();
        assert_eq!(unknown, OpenError::UnknownKey(1));
        let other_key = signer(2).public_key();
        let forged = open_envelope(bytes.clone(), &ring(1, 1), &other_key, &e).unwrap_err();
        assert_eq!(forged, OpenError::Signature);
        let same_id = open_envelope(bytes.clone(), &ring(1, 2), &key, &e).unwrap_err();
        assert_eq!(same_id, OpenError::Aead);
        let mut future = bytes;
        future[0] = 9;
        assert_eq!(open(&future, &e).unwrap_err(), OpenError::Version(9));
    }

    #[test]
    fn v3_envelope_is_link_bound_and_optionally_signed() {
        let key = signer(1).public_key();
        for signed in [false, true] {
            let outgoing = OutgoingEnvelope {
                version: WireVersion::V3,
                signed,
                ..outgoing()
            };
            let sealed = |seed| seal_envelope(&ring(1, 1), &signer(seed), &outgoing, b"x").unwrap();
            let opened = open(&sealed(1), &expected()).unwrap();
            assert_eq!((&*opened.payload, opened.signed), (&b"x"[..], signed));
            let other_link = ExpectedHeader {
                link: &[8; 32],
                ..expected()
            };
            assert_eq!(open(&sealed(1), &other_link).unwrap_err(), OpenError::Aead);
            // The link secret and the key ring suffice for unsigned payloads, but cannot forge a
            // signed one.
            let forged = open_envelope(sealed(2), &ring(1, 1), &key, &expected());
            assert_eq!(forged.err(), signed.then_some(OpenError::Signature));
        }
        // Changing the version number invalidates an envelope.
        for (from, to) in [(WireVersion::V2, 3), (WireVersion::V3, 2)] {
            let outgoing = OutgoingEnvelope {
                version: from,
                ..outgoing()
            };
            let mut bytes = seal_envelope(&ring(1, 1), &signer(1), &outgoing, &[0; 99]).unwrap();
            bytes[0] = to;
            assert!(open(&bytes, &expected()).is_err());
        }
    }

    #[test]
    fn oversized_payloads_and_names_are_not_sealed() {
        let name = codec::decode::<NodeName>(&codec::encode(&"n".repeat(33))).unwrap();
        let long = OutgoingEnvelope {
            receiver: &name,
            ..outgoing()
        };
        let result = seal_envelope(&ring(1, 1), &signer(1), &long, b"x");
        assert_eq!(result.unwrap_err(), SealError::Name);
        let payload = vec![0; MAX_DECODE_BYTES + 1];
        assert!(seal_envelope(&ring(1, 1), &signer(1), &outgoing(), &payload).is_err());
        let largest = seal_payload(&payload[1..]);
        assert!(largest.len() <= MAX_FRAME_BYTES);
        assert_eq!(
            open(&largest, &expected()).unwrap().payload.len(),
            MAX_DECODE_BYTES
        );
        assert_eq!(
            open(&vec![0; MAX_FRAME_BYTES + 1], &expected()).unwrap_err(),
            OpenError::Oversize
        );
    }

    #[test]
    fn repeated_or_older_sequence_is_a_replay() {
        let mut guard = ReplayGuard::default();
        for lane in Lane::ALL {
            let streams = FAST_LANE_STREAMS as u64;
            assert_eq!(guard.accept(lane, 0), Err(OpenError::Replay));
            assert_eq!(guard.accept(lane, 2), Ok(()));
            assert_eq!(guard.accept(lane, 2), Err(OpenError::Replay));
            assert_eq!(guard.accept(lane, 2 + 2 * streams), Ok(()));
            assert_eq!(guard.accept(lane, 2 + streams), Err(OpenError::Replay));
        }
    }

    #[test]
    fn fast_lane_streams_may_be_reordered() {
        let mut guard = ReplayGuard::default();
        assert_eq!(guard.accept(Lane::Fast, 35), Ok(()));
        assert_eq!(guard.accept(Lane::Fast, 34), Ok(()));
        assert_eq!(guard.accept(Lane::Fast, 34), Err(OpenError::Replay));
        assert_eq!(guard.accept(Lane::Stream, 35), Ok(()));
        assert_eq!(guard.accept(Lane::Stream, 34), Err(OpenError::Replay));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn envelopes_round_trip(payload in prop::collection::vec(any::<u8>(), 0..600)) {
            let opened = open(&seal_payload(&payload), &expected()).unwrap();
            prop_assert_eq!(&*opened.payload, payload.as_slice());
            prop_assert_eq!(opened.sequence, 42);
        }

        #[test]
        fn arbitrary_bytes_are_rejected_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            prop_assert!(open(&bytes, &expected()).is_err());
        }
    }

    #[test]
    fn bit_flips_truncation_and_extension_are_rejected() {
        let good = seal_payload(b"a payload of some length");
        for offset in 0..good.len() {
            for bit in 0..8 {
                let mut bytes = good.clone();
                bytes[offset] ^= 1 << bit;
                assert!(
                    open(&bytes, &expected()).is_err(),
                    "byte {offset} bit {bit}"
                );
            }
            assert!(
                open(&good[..offset], &expected()).is_err(),
                "cut at {offset}"
            );
        }
        let mut longer = good;
        longer.push(0);
        assert!(open(&longer, &expected()).is_err());
    }
}
