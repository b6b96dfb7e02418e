//! Checks of short texts that every request makes.

/// Whether every byte passes a test. Unlike [`Iterator::all`] it does not stop early, so the compiler can test many bytes
/// with one instruction.
#[inline]
pub fn all_bytes(text: &str, test: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(true, |all, byte| all & test(byte))
}
