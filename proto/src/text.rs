//! Vectorized helpers for short strings on the request path.

/// Returns whether every byte passes `test`. Unlike [`Iterator::all`] it does not stop early, so
/// the compiler can vectorize it.
#[inline]
pub fn all_bytes(text: &str, test: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(true, |all, byte| all & test(byte))
}

/// A faster equivalent of [`slice::split`], which tests one byte at a time.
pub fn split_bytes(bytes: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    let ends = memchr::memchr_iter(separator, bytes).chain([bytes.len()]);
    ends.map(move |end| &bytes[std::mem::replace(&mut start, end + 1)..end])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn split_bytes_matches_slice_split(text in "[a;]{0,80}") {
            let expected = text.as_bytes().split(|byte| *byte == b';');
            prop_assert!(super::split_bytes(text.as_bytes(), b';').eq(expected));
        }
    }
}
