//! Extension fields that later releases append to ticket bodies, login forms and cookies.
//!
//! The layout of the value itself never changes, and a value without fields has no extra bytes. A
//! release that does not know a field preserves it and passes it on. If the unknown field is marked
//! as essential, that release must not use the value.

use crate::codec::{self, SchemaRead, SchemaWrite};
use crate::error::DecodeError;

/// Maximum number of fields in one value.
pub const MAX_FIELDS: usize = 32;

/// Maximum length of a field's content, in bytes.
pub const MAX_FIELD_BYTES: usize = 4 << 10;

/// The byte that precedes the fields. Version 1 is a value without fields.
const VERSION: u8 = 2;

/// Marks an `offline_access` session. It holds the key of the session in which the user granted
/// access, followed by the client id. It is not essential: an older release treats the session as a
/// browser session.
pub const OFFLINE: u16 = 1;

/// The numbers of the fields that this release knows.
pub const KNOWN: &[u16] = &[OFFLINE];

/// A numbered extension field.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ExtensionField {
    /// Numbers are never reused.
    pub number: u16,
    /// Whether a release that does not know this field must reject the value.
    pub essential: bool,
    /// Its data.
    pub content: Vec<u8>,
}

/// The fields of one value, sorted by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields(Vec<ExtensionField>);

/// An invalid set of extension fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// More than [`MAX_FIELDS`].
    #[error("more than {MAX_FIELDS} fields")]
    TooMany,
    /// A field is longer than [`MAX_FIELD_BYTES`].
    #[error("field {0} is longer than {MAX_FIELD_BYTES} bytes")]
    TooLong(u16),
    /// Two fields have the same number.
    #[error("field {0} is there twice")]
    Repeated(u16),
    /// Some node may still run a release that does not know fields.
    #[error("no field can be added before the upgrade is finished: see `castor upgrade`")]
    TooEarly,
    /// An essential field is unknown to this release.
    #[error("a field that must be understood is not known to this release")]
    NotUnderstood,
}

impl Fields {
    /// Creates the fields from a list in any order.
    ///
    /// # Errors
    /// Returns [`FieldError::TooMany`], [`FieldError::TooLong`] or [`FieldError::Repeated`].
    pub fn new(mut fields: Vec<ExtensionField>) -> Result<Self, FieldError> {
        fields.sort_by_key(|field| field.number);
        let fields = Self(fields);
        fields.validate()?;
        Ok(fields)
    }

    /// Returns whether there are no fields.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the content of a field.
    #[must_use]
    pub fn get(&self, number: u16) -> Option<&[u8]> {
        let index = self.0.binary_search_by_key(&number, |field| field.number);
        index
            .ok()
            .and_then(|index| self.0.get(index))
            .map(|field| field.content.as_slice())
    }

    /// Returns whether `known` contains all essential fields.
    #[must_use]
    pub fn are_understood(&self, known: &[u16]) -> bool {
        let is_unknown_essential =
            |field: &&ExtensionField| field.essential && !known.contains(&field.number);
        !self.0.iter().any(|field| is_unknown_essential(&field))
    }

    /// Returns the bytes to append to the value, which are empty if there are no fields.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut bytes = vec![VERSION];
        bytes.extend(codec::encode(&self.0));
        bytes
    }

    /// Decodes the bytes that follow a value.
    ///
    /// # Errors
    ///
    /// Fails unless they are in the format of [`Fields::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let Some((version, bytes)) = bytes.split_first() else {
            return Ok(Self::default());
        };
        if *version != VERSION {
            return Err(DecodeError::Trailing);
        }
        let fields = Self(codec::decode(bytes)?);
        match fields.validate() {
            Ok(()) if !fields.is_empty() => Ok(fields),
            _ => Err(DecodeError::Constraint),
        }
    }

    fn validate(&self) -> Result<(), FieldError> {
        if self.0.len() > MAX_FIELDS {
            return Err(FieldError::TooMany);
        }
        if let Some(long) = self
            .0
            .iter()
            .find(|field| field.content.len() > MAX_FIELD_BYTES)
        {
            return Err(FieldError::TooLong(long.number));
        }
        let mut pairs = self.0.windows(2);
        let out_of_order = pairs.find_map(|pair| match pair {
            [a, b] if a.number >= b.number => Some(b.number),
            _ => None,
        });
        out_of_order.map_or(Ok(()), |number| Err(FieldError::Repeated(number)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(number: u16, essential: bool, content: &[u8]) -> ExtensionField {
        ExtensionField {
            number,
            essential,
            content: content.to_vec(),
        }
    }

    #[test]
    fn fields_round_trip_and_empty_set_encodes_to_nothing() {
        let fields = Fields::new(vec![field(9, false, b"nine"), field(2, true, b"")]).unwrap();
        assert_eq!(Fields::decode(&fields.encode()), Ok(fields.clone()));
        assert_eq!(fields.get(9), Some(&b"nine"[..]));
        assert_eq!(fields.get(3), None);
        assert!(Fields::default().encode().is_empty());
        assert_eq!(Fields::decode(&[]), Ok(Fields::default()));
    }

    #[test]
    fn only_unknown_essential_fields_are_rejected() {
        let optional = Fields::new(vec![field(9, false, b"")]).unwrap();
        let essential = Fields::new(vec![field(2, true, b""), field(9, false, b"")]).unwrap();
        assert!(optional.are_understood(&[]));
        assert!(!essential.are_understood(&[9]));
        assert!(essential.are_understood(&[2]));
    }

    #[test]
    fn limits_are_enforced_on_creation_and_decoding() {
        let numbered = |number| field(number, false, b"x");
        let many: Vec<ExtensionField> = (0..=MAX_FIELDS as u16).map(numbered).collect();
        let long = vec![field(7, false, &vec![0; MAX_FIELD_BYTES + 1])];
        let duplicates = vec![numbered(4), numbered(1), numbered(4)];
        let bad = [
            (many, FieldError::TooMany),
            (long, FieldError::TooLong(7)),
            (duplicates, FieldError::Repeated(4)),
        ];
        for (fields, error) in bad {
            assert_eq!(Fields::new(fields.clone()), Err(error));
            assert_eq!(
                Fields::decode(&Fields(fields).encode()),
                Err(DecodeError::Constraint)
            );
        }
        let unsorted = Fields(vec![numbered(2), numbered(1)]);
        assert!(Fields::decode(&unsorted.encode()).is_err());
        let empty_list = [vec![VERSION], codec::encode(&Vec::<ExtensionField>::new())].concat();
        for bytes in [&empty_list[..], &[VERSION], &[1, 0], &[3, 1, 1, 0, 0]] {
            assert!(Fields::decode(bytes).is_err(), "{bytes:?}");
        }
    }
}
