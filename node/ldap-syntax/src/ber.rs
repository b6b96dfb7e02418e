//! BER as LDAP uses it: tags of one byte and definite lengths (RFC 4511 5.1).

use zeroize::Zeroizing;

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const OCTET_STRING: u8 = 0x04;
pub const ENUMERATED: u8 = 0x0a;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

const MAX_LENGTH_BYTES: usize = 4;

/// The bytes are not valid LDAP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecodeError;

/// Returns the lengths of the header and of the contents, or `None` if the header is incomplete.
pub fn decode_header(bytes: &[u8]) -> Result<Option<(usize, usize)>, DecodeError> {
    let Some([tag, first]) = bytes.first_chunk::<2>() else {
        return Ok(None);
    };
    if tag & 0x1f == 0x1f {
        return Err(DecodeError);
    }
    let count = usize::from(first & 0x7f);
    if first & 0x80 == 0 {
        return Ok(Some((2, count)));
    }
    if !(1..=MAX_LENGTH_BYTES).contains(&count) {
        return Err(DecodeError);
    }
    let length = bytes.get(2..2 + count).map(|bytes| {
        let add = |sum: usize, byte: &u8| sum << 8 | usize::from(*byte);
        (2 + count, bytes.iter().fold(0, add))
    });
    Ok(length)
}

/// A cursor over a sequence of BER elements.
#[derive(Debug, Clone, Copy)]
pub struct BerReader<'a>(&'a [u8]);

impl<'a> BerReader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next element: its tag and its contents.
    pub fn next_element(&mut self) -> Result<(u8, &'a [u8]), DecodeError> {
        let (header_length, length) = decode_header(self.0)?.ok_or(DecodeError)?;
        let tag = *self.0.first().ok_or(DecodeError)?;
        let rest = self.0.get(header_length..).ok_or(DecodeError)?;
        let (value, rest) = rest.split_at_checked(length).ok_or(DecodeError)?;
        self.0 = rest;
        Ok((tag, value))
    }

    /// The next element, which must have this tag.
    pub fn element(&mut self, tag: u8) -> Result<&'a [u8], DecodeError> {
        match self.next_element()? {
            (found, value) if found == tag => Ok(value),
            _ => Err(DecodeError),
        }
    }

    /// Returns a reader for the contents of the next element, which must have this tag.
    pub fn constructed(&mut self, tag: u8) -> Result<Self, DecodeError> {
        self.element(tag).map(Self)
    }

    /// The next element if it has this tag.
    pub fn optional(&mut self, tag: u8) -> Result<Option<&'a [u8]>, DecodeError> {
        if self.0.first() == Some(&tag) {
            self.element(tag).map(Some)
        } else {
            Ok(None)
        }
    }

    pub fn integer(&mut self, tag: u8) -> Result<i64, DecodeError> {
        integer(self.element(tag)?)
    }

    /// Reads a string, and replaces invalid UTF-8.
    pub fn text(&mut self, tag: u8) -> Result<String, DecodeError> {
        Ok(String::from_utf8_lossy(self.element(tag)?).into_owned())
    }
}

pub fn integer(bytes: &[u8]) -> Result<i64, DecodeError> {
    let (first, rest) = bytes.split_first().ok_or(DecodeError)?;
    if rest.len() > 7 {
        return Err(DecodeError);
    }
    let signed = i64::from(i8::from_ne_bytes([*first]));
    Ok(rest
        .iter()
        .fold(signed, |sum, byte| sum << 8 | i64::from(*byte)))
}

/// Writes elements; the buffer is wiped when dropped, because it may contain a password.
#[derive(Debug)]
pub struct BerWriter(Zeroizing<Vec<u8>>);

impl BerWriter {
    /// Reserve enough for the whole message: a reallocation leaves a copy that is not wiped.
    pub fn with_capacity(bytes: usize) -> Self {
        Self(Zeroizing::new(Vec::with_capacity(bytes)))
    }

    pub fn finish(self) -> Zeroizing<Vec<u8>> {
        self.0
    }

    pub fn put(&mut self, tag: u8, value: &[u8]) {
        self.constructed(tag, |contents| contents.0.extend_from_slice(value));
    }

    pub fn integer(&mut self, tag: u8, number: i64) {
        let bytes = number.to_be_bytes();
        // The shortest form that keeps the sign.
        let is_zero_padding = |pair: &[u8]| matches!(pair, [0, next] if next & 0x80 == 0);
        let is_sign_padding = |pair: &[u8]| matches!(pair, [0xff, next] if next & 0x80 != 0);
        let padding = bytes
            .windows(2)
            .take_while(|pair| is_zero_padding(pair) || is_sign_padding(pair))
            .count();
        self.put(tag, bytes.get(padding..).unwrap_or(&bytes));
    }

    pub fn boolean(&mut self, value: bool) {
        self.put(BOOLEAN, &[if value { 0xff } else { 0 }]);
    }

    /// Writes an element whose length is known only after its contents are written.
    pub fn constructed(&mut self, tag: u8, write_contents: impl FnOnce(&mut Self)) {
        self.0.push(tag);
        let start = self.0.len();
        write_contents(self);
        let length = self.0.len() - start;
        let bytes = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        let significant = bytes.iter().skip_while(|byte| **byte == 0).copied();
        let significant: Vec<u8> = significant.collect();
        let length: Vec<u8> = match significant.as_slice() {
            [] => vec![0],
            [short] if *short < 0x80 => vec![*short],
            long => std::iter::once(0x80 | long.len() as u8)
                .chain(long.iter().copied())
                .collect(),
        };
        self.0.splice(start..start, length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_and_lengths_round_trip() {
        for number in [
            0,
            1,
            127,
            128,
            255,
            256,
            65_535,
            -1,
            -128,
            -129,
            i64::MAX,
            i64::MIN,
        ] {
            let mut writer = BerWriter::with_capacity(16);
            writer.integer(INTEGER, number);
            let bytes = writer.finish();
            assert_eq!(BerReader::new(&bytes).integer(INTEGER), Ok(number));
        }
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let mut writer = BerWriter::with_capacity(16);
            writer.constructed(SEQUENCE, |contents| {
                contents.put(OCTET_STRING, &vec![7; length])
            });
            let bytes = writer.finish();
            let mut reader = BerReader::new(&bytes);
            let value = reader
                .constructed(SEQUENCE)
                .unwrap()
                .element(OCTET_STRING)
                .unwrap();
            assert_eq!((value.len(), reader.is_empty()), (length, true));
        }
    }

    #[test]
    fn truncated_or_unsupported_elements_are_rejected() {
        for bytes in [
            &[0x04][..],
            &[0x04, 5, 1],
            &[0x04, 0x80],
            &[0x04, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[0x04, 0x85, 0, 0, 0, 0, 1, 0],
            &[0x1f, 1, 0],
        ] {
            assert_eq!(
                BerReader::new(bytes).next_element(),
                Err(DecodeError),
                "{bytes:?}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn decoding_never_panics(bytes: Vec<u8>) {
            let mut reader = BerReader::new(&bytes);
            while let Ok((_, contents)) = reader.next_element() {
                let _ = integer(contents);
            }
        }
    }
}
