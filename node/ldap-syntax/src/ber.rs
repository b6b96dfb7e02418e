//! BER as LDAP uses it: tags of one byte and definite lengths (RFC 4511 5.1).

use zeroize::Zeroizing;

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const OCTETS: u8 = 0x04;
pub const ENUMERATED: u8 = 0x0a;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

/// Longest length field that is accepted: four bytes.
const LENGTH_BYTES_MAX: usize = 4;

/// The bytes are not valid LDAP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// The number of bytes of tag and length, and the length of the contents; `None` when more bytes
/// are needed.
pub fn head(bytes: &[u8]) -> Result<Option<(usize, usize)>, Malformed> {
    let Some([tag, first]) = bytes.first_chunk::<2>() else {
        return Ok(None);
    };
    if tag & 0x1f == 0x1f {
        return Err(Malformed);
    }
    let more = usize::from(first & 0x7f);
    if first & 0x80 == 0 {
        return Ok(Some((2, more)));
    }
    if !(1..=LENGTH_BYTES_MAX).contains(&more) {
        return Err(Malformed);
    }
    let length = bytes.get(2..2 + more).map(|bytes| {
        let add = |sum: usize, byte: &u8| sum << 8 | usize::from(*byte);
        (2 + more, bytes.iter().fold(0, add))
    });
    Ok(length)
}

/// Reads element after element.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next element: its tag and its contents.
    pub fn next_element(&mut self) -> Result<(u8, &'a [u8]), Malformed> {
        let (head, length) = head(self.0)?.ok_or(Malformed)?;
        let tag = *self.0.first().ok_or(Malformed)?;
        let rest = self.0.get(head..).ok_or(Malformed)?;
        let (value, rest) = rest.split_at_checked(length).ok_or(Malformed)?;
        self.0 = rest;
        Ok((tag, value))
    }

    /// The next element, which must have this tag.
    pub fn element(&mut self, tag: u8) -> Result<&'a [u8], Malformed> {
        match self.next_element()? {
            (found, value) if found == tag => Ok(value),
            _ => Err(Malformed),
        }
    }

    /// The same, as a reader of its contents.
    pub fn inside(&mut self, tag: u8) -> Result<Self, Malformed> {
        self.element(tag).map(Self)
    }

    /// The next element if it has this tag.
    pub fn optional(&mut self, tag: u8) -> Result<Option<&'a [u8]>, Malformed> {
        if self.0.first() == Some(&tag) {
            self.element(tag).map(Some)
        } else {
            Ok(None)
        }
    }

    pub fn integer(&mut self, tag: u8) -> Result<i64, Malformed> {
        integer(self.element(tag)?)
    }

    /// Text; bytes that are not UTF-8 are replaced.
    pub fn text(&mut self, tag: u8) -> Result<String, Malformed> {
        Ok(String::from_utf8_lossy(self.element(tag)?).into_owned())
    }
}

pub fn integer(bytes: &[u8]) -> Result<i64, Malformed> {
    let (first, rest) = bytes.split_first().ok_or(Malformed)?;
    if rest.len() > 7 {
        return Err(Malformed);
    }
    let signed = i64::from(i8::from_ne_bytes([*first]));
    Ok(rest
        .iter()
        .fold(signed, |sum, byte| sum << 8 | i64::from(*byte)))
}

/// Writes elements; the buffer is wiped when dropped, because it may contain a password.
#[derive(Debug)]
pub struct Writer(Zeroizing<Vec<u8>>);

impl Writer {
    /// With space for this many bytes: a buffer that has to grow leaves behind a copy that is not
    /// wiped.
    pub fn with_room(bytes: usize) -> Self {
        Self(Zeroizing::new(Vec::with_capacity(bytes)))
    }

    pub fn finish(self) -> Zeroizing<Vec<u8>> {
        self.0
    }

    pub fn put(&mut self, tag: u8, value: &[u8]) {
        self.nested(tag, |inside| inside.0.extend_from_slice(value));
    }

    pub fn integer(&mut self, tag: u8, number: i64) {
        let bytes = number.to_be_bytes();
        // The shortest form that keeps the sign.
        let is_spare = |pair: &[u8]| matches!(pair, [0, next] if next & 0x80 == 0);
        let is_negative_spare = |pair: &[u8]| matches!(pair, [0xff, next] if next & 0x80 != 0);
        let spare = bytes
            .windows(2)
            .take_while(|pair| is_spare(pair) || is_negative_spare(pair))
            .count();
        self.put(tag, bytes.get(spare..).unwrap_or(&bytes));
    }

    pub fn boolean(&mut self, value: bool) {
        self.put(BOOLEAN, &[if value { 0xff } else { 0 }]);
    }

    /// An element with others inside.
    pub fn nested(&mut self, tag: u8, inside: impl FnOnce(&mut Self)) {
        self.0.push(tag);
        let begin = self.0.len();
        inside(self);
        let length = self.0.len() - begin;
        let bytes = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        let shown = bytes.iter().skip_while(|byte| **byte == 0).copied();
        let shown: Vec<u8> = shown.collect();
        let length: Vec<u8> = match shown.as_slice() {
            [] => vec![0],
            [short] if *short < 0x80 => vec![*short],
            long => std::iter::once(0x80 | long.len() as u8)
                .chain(long.iter().copied())
                .collect(),
        };
        self.0.splice(begin..begin, length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_lengths_come_back_as_they_went() {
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
            let mut writer = Writer::with_room(16);
            writer.integer(INTEGER, number);
            let bytes = writer.finish();
            assert_eq!(Reader::new(&bytes).integer(INTEGER), Ok(number));
        }
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let mut writer = Writer::with_room(16);
            writer.nested(SEQUENCE, |inside| inside.put(OCTETS, &vec![7; length]));
            let bytes = writer.finish();
            let mut reader = Reader::new(&bytes);
            let value = reader.inside(SEQUENCE).unwrap().element(OCTETS).unwrap();
            assert_eq!((value.len(), reader.is_empty()), (length, true));
        }
    }

    #[test]
    fn what_claims_more_than_there_is_ends() {
        for bytes in [
            &[0x04][..],
            &[0x04, 5, 1],
            &[0x04, 0x80],
            &[0x04, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[0x04, 0x85, 0, 0, 0, 0, 1, 0],
            &[0x1f, 1, 0],
        ] {
            assert_eq!(
                Reader::new(bytes).next_element(),
                Err(Malformed),
                "{bytes:?}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let mut reader = Reader::new(&bytes);
            while let Ok((_, inside)) = reader.next_element() {
                let _ = integer(inside);
            }
        }
    }
}
