//! Serialization. This is the only module that names the serializer.
//!
//! The format is bincode 2 "standard": little-endian varints, length-prefixed sequences, enum tags
//! in declaration order, and no field names. `wincode` implements it (decision 0001). Golden files
//! in `testdata/` pin the format, and a test compares it with bincode itself, so the implementation
//! can be replaced without changing the wire.
//!
//! [`decode`] never panics, rejects trailing bytes, reads at most [`MAX_DECODE_BYTES`] bytes, and
//! allocates no more than that for any encoded length. Both limits are part of the configuration
//! type, so callers cannot forget them. There is no schema evolution: changing a type needs a new
//! wire version. Later releases add data to ticket bodies with [`crate::fields`].
//!
//! Types in this crate import and derive `crate::codec::{SchemaRead, SchemaWrite}`. The derived
//! code refers to the serializer by its absolute path.

use wincode::ReadError;
use wincode::config::{Configuration, deserialize_exact, serialize};
use wincode::int_encoding::{LittleEndian, VarInt};
use wincode::len::BincodeLen;

pub use wincode::{SchemaRead, SchemaWrite};

use crate::error::DecodeError;
use crate::limits::MAX_DECODE_BYTES;

/// The configuration for reading, with both limits.
pub type ReadConfig =
    Configuration<true, MAX_DECODE_BYTES, BincodeLen, LittleEndian, VarInt, u32, MAX_DECODE_BYTES>;

/// The configuration for writing. It has no limits and so cannot fail; callers must keep values
/// small enough.
pub type WriteConfig =
    Configuration<true, { usize::MAX }, BincodeLen, LittleEndian, VarInt, u32, { usize::MAX }>;

/// A type that can be encoded. Derived, never implemented by hand.
pub trait Encode: SchemaWrite<WriteConfig, Src = Self> {}
impl<T: SchemaWrite<WriteConfig, Src = T>> Encode for T {}

/// A type that can be decoded. Derived, never implemented by hand.
pub trait Decode: for<'de> SchemaRead<'de, ReadConfig, Dst = Self> {}
impl<T: for<'de> SchemaRead<'de, ReadConfig, Dst = T>> Decode for T {}

/// Encodes a value.
///
/// This cannot fail: limits are disabled, lengths and tags fit in 64 and 32 bits, and the output
/// vector grows. If it failed anyway, the result would be empty, which is not a valid message.
#[must_use]
pub fn encode<T: Encode>(value: &T) -> Vec<u8> {
    let result = serialize(value, WriteConfig::new());
    debug_assert!(result.is_ok(), "encoding without limits cannot fail");
    result.unwrap_or_default()
}

/// Returns the length prefix of a list. Followed by the encoded elements, it equals the output of
/// [`encode`].
#[must_use]
pub fn list_prefix(elements: usize) -> Vec<u8> {
    encode(&(elements as u64))
}

/// A type that can be decoded without copying its strings.
pub trait DecodeBorrowed<'a>: SchemaRead<'a, ReadConfig, Dst = Self> {}
impl<'a, T: SchemaRead<'a, ReadConfig, Dst = T>> DecodeBorrowed<'a> for T {}

/// Like [`decode`], but borrows strings from `bytes`.
///
/// # Errors
///
/// See [`decode`].
pub fn decode_borrowed<'a, T: DecodeBorrowed<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    if bytes.len() > MAX_DECODE_BYTES {
        return Err(DecodeError::TooLarge);
    }
    deserialize_exact::<T, ReadConfig>(bytes, ReadConfig::new()).map_err(to_decode_error)
}

/// Like [`decode_borrowed`], but allows trailing bytes and returns them.
///
/// # Errors
///
/// See [`decode`]. [`DecodeError::Trailing`] does not occur.
pub fn decode_first<'a, T: DecodeBorrowed<'a>>(
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), DecodeError> {
    if bytes.len() > MAX_DECODE_BYTES {
        return Err(DecodeError::TooLarge);
    }
    let mut rest = bytes;
    let value = <T as SchemaRead<'a, ReadConfig>>::get(&mut rest).map_err(to_decode_error)?;
    Ok((value, rest))
}

/// Decodes exactly one value from all of `bytes`.
///
/// # Errors
///
/// Fails on any invalid input, without panicking or allocating much memory. The caller should count
/// the error and drop the message.
pub fn decode<T: Decode>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_borrowed(bytes)
}

/// Keeps the serializer's error type out of this crate's interface.
fn to_decode_error(error: ReadError) -> DecodeError {
    match error {
        ReadError::Io(_) => DecodeError::Truncated,
        ReadError::TrailingBytes => DecodeError::Trailing,
        ReadError::PreallocationSizeLimit { .. } | ReadError::LengthEncodingOverflow(_) => {
            DecodeError::LengthBeyondLimit
        }
        ReadError::InvalidUtf8Encoding(_)
        | ReadError::InvalidUtf8Code(_)
        | ReadError::InvalidCharLead(_) => DecodeError::Invalid("text that is not UTF-8"),
        ReadError::InvalidTagEncoding(_) | ReadError::TagEncodingOverflow(_) => {
            DecodeError::Invalid("an unknown variant")
        }
        ReadError::InvalidBoolEncoding(_) => DecodeError::Invalid("a bool beyond 1"),
        ReadError::PointerSizedReadError => DecodeError::Invalid("a number beyond 64 bits"),
        ReadError::InvalidValue(detail) | ReadError::Custom(detail) => DecodeError::Invalid(detail),
        ReadError::UnalignedPointerRead => DecodeError::Invalid("an unaligned view"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Debug, PartialEq, SchemaRead, SchemaWrite)]
    enum Sample {
        Nothing,
        Text(String),
        Many { numbers: Vec<u64>, flag: bool },
        Wide(u128, [u8; 16], Option<u32>),
    }

    fn samples() -> Vec<Sample> {
        vec![
            Sample::Nothing,
            Sample::Text("Zwölf".into()),
            Sample::Many {
                numbers: vec![0, 250, 251, 65_536, u64::MAX],
                flag: true,
            },
            Sample::Wide(u128::MAX, [7; 16], Some(9)),
        ]
    }

    #[test]
    fn values_round_trip() {
        for sample in samples() {
            assert_eq!(decode::<Sample>(&encode(&sample)), Ok(sample));
        }
    }

    #[test]
    fn list_prefix_plus_elements_equals_encoded_list() {
        for count in [0, 1, 4, 250, 251, 70_000] {
            let list: Vec<Sample> = samples().into_iter().cycle().take(count).collect();
            let elements: Vec<Vec<u8>> = list.iter().map(encode).collect();
            let bytes = [list_prefix(elements.len()), elements.concat()].concat();
            assert_eq!(bytes, encode(&list));
        }
    }

    #[test]
    fn truncated_and_trailing_bytes_are_rejected() {
        for sample in samples() {
            let mut bytes = encode(&sample);
            for cut in 0..bytes.len() {
                assert!(
                    decode::<Sample>(&bytes[..cut]).is_err(),
                    "{sample:?} cut at {cut}"
                );
            }
            bytes.push(0);
            assert_eq!(decode::<Sample>(&bytes), Err(DecodeError::Trailing));
        }
    }

    #[test]
    fn huge_length_is_rejected_before_allocation() {
        // Tag 1 (Text), then a length as a 64-bit varint (marker 253).
        for length in [u64::MAX, 1 << 40, MAX_DECODE_BYTES as u64 + 1] {
            let mut bytes = vec![1, 253];
            bytes.extend_from_slice(&length.to_le_bytes());
            assert_eq!(
                decode::<Sample>(&bytes),
                Err(DecodeError::LengthBeyondLimit)
            );
        }
    }

    #[test]
    fn oversized_input_is_rejected_without_parsing() {
        let bytes = vec![0; MAX_DECODE_BYTES + 1];
        assert_eq!(decode::<Sample>(&bytes), Err(DecodeError::TooLarge));
    }
}
