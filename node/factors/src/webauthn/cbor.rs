//! The subset of CBOR that authenticators produce (RFC 8949; CTAP 2, section 8): definite lengths
//! and shallow nesting.

const MAX_INPUT_BYTES: usize = 64 * 1024;

/// Limits the nesting of maps, arrays and tags.
const MAX_DEPTH: u8 = 4;

/// The input is malformed or outside the supported subset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CborError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CborItem<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
    Text(&'a str),
    /// A well-formed item that was skipped.
    Other,
}

pub(super) struct CborReader<'a>(&'a [u8]);

impl<'a> CborReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, CborError> {
        if bytes.len() > MAX_INPUT_BYTES {
            return Err(CborError);
        }
        Ok(Self(bytes))
    }

    /// Returns the unread bytes.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Reads a map and calls `visit` with each key and value.
    pub(super) fn read_map(
        &mut self,
        mut visit: impl FnMut(CborItem<'a>, CborItem<'a>) -> Result<(), CborError>,
    ) -> Result<(), CborError> {
        let (5, pairs) = self.read_head()? else {
            return Err(CborError);
        };
        // An excessive count is harmless, because the loop fails at the end of the input.
        for _ in 0..pairs {
            visit(
                self.read_item(MAX_DEPTH - 1)?,
                self.read_item(MAX_DEPTH - 1)?,
            )?;
        }
        Ok(())
    }

    fn read_item(&mut self, depth_left: u8) -> Result<CborItem<'a>, CborError> {
        let (major_type, value) = self.read_head()?;
        let integer = || i64::try_from(value).map_err(|_| CborError);
        let items = match major_type {
            0 => return integer().map(CborItem::Integer),
            1 => return integer().map(|value| CborItem::Integer(-1 - value)),
            2 => return self.read_bytes(value).map(CborItem::Bytes),
            3 => {
                let text = str::from_utf8(self.read_bytes(value)?);
                return text.map(CborItem::Text).map_err(|_| CborError);
            }
            4 => value,
            5 => value.checked_mul(2).ok_or(CborError)?,
            6 => 1,
            _ => return Ok(CborItem::Other),
        };
        let depth_left = depth_left.checked_sub(1).ok_or(CborError)?;
        for _ in 0..items {
            self.read_item(depth_left)?;
        }
        Ok(CborItem::Other)
    }

    /// Returns the major type and the argument of an item.
    fn read_head(&mut self) -> Result<(u8, u64), CborError> {
        let [first] = *self.read_bytes(1)? else {
            return Err(CborError);
        };
        let value = match first & 0x1f {
            small @ 0..24 => u64::from(small),
            // The argument follows in 1, 2, 4 or 8 bytes.
            size @ 24..28 => {
                let bytes = self.read_bytes(1 << (size - 24))?;
                bytes
                    .iter()
                    .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
            }
            _ => return Err(CborError),
        };
        Ok((first >> 5, value))
    }

    fn read_bytes(&mut self, length: u64) -> Result<&'a [u8], CborError> {
        let length = usize::try_from(length).map_err(|_| CborError)?;
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(CborError)?;
        self.0 = rest;
        Ok(bytes)
    }
}

/// Stores a value, or fails if it is a duplicate.
pub(super) fn set_once<T>(slot: &mut Option<T>, value: T) -> Result<(), CborError> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(CborError),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<CborItem<'_>, CborError> {
        CborReader::new(bytes)?.read_item(MAX_DEPTH)
    }

    #[test]
    fn items_match_rfc_8949() {
        // RFC 8949, appendix A.
        for (bytes, item) in [
            (&[0x17][..], CborItem::Integer(23)),
            (&[0x18, 0x64], CborItem::Integer(100)),
            (
                &[0x1a, 0x00, 0x0f, 0x42, 0x40],
                CborItem::Integer(1_000_000),
            ),
            (&[0x39, 0x03, 0xe7], CborItem::Integer(-1_000)),
            (&[0x44, 1, 2, 3, 4], CborItem::Bytes(&[1, 2, 3, 4])),
            (&[0x62, 0xc3, 0xbc], CborItem::Text("\u{fc}")),
            (&[0xa1, 0x01, 0x82, 0x02, 0x03], CborItem::Other),
            (
                &[0xfb, 0x3f, 0xf1, 0x99, 0x99, 0x99, 0x99, 0x99, 0x9a],
                CborItem::Other,
            ),
            (&[0xc1, 0x1a, 0x51, 0x4b, 0x67, 0xb0], CborItem::Other),
        ] {
            assert_eq!(read(bytes), Ok(item), "{bytes:x?}");
        }
    }

    #[test]
    fn indefinite_deep_or_truncated_input_is_rejected() {
        for bytes in [
            &[][..],
            &[0x5f, 0x41, 0x00, 0xff],
            &[0x9f, 0xff],
            &[0x1c],
            &[0x19, 0x01],
            &[0x43, 1, 2],
            &[0x5b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
            &[0xbb, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
            &[0x1b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
            &[0x61, 0xff],
            &[0x81, 0x81, 0x81, 0x81, 0x80],
        ] {
            assert_eq!(read(bytes), Err(CborError), "{bytes:x?}");
        }
        assert_eq!(read(&[0x81, 0x81, 0x81, 0x80]), Ok(CborItem::Other));
        assert!(CborReader::new(&[0; MAX_INPUT_BYTES + 1]).is_err());
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_input_never_panics(bytes: Vec<u8>) {
            let mut reader = CborReader::new(&bytes).unwrap();
            while reader.read_item(MAX_DEPTH).is_ok() || reader.read_map(|_, _| Ok(())).is_ok() {}
        }
    }
}
