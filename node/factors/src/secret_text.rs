//! Text that only one person may see.

use std::fmt;
use std::ops::Deref;

use zeroize::Zeroizing;

/// A secret as text for a page. It is wiped when dropped, and `Debug` does not print it.
#[derive(Clone)]
pub struct SecretText(Zeroizing<String>);

impl SecretText {
    /// Builds a text of at most this many bytes: a buffer that has to grow leaves behind a copy that is not wiped.
    pub(crate) fn build(max_bytes: usize, write: impl FnOnce(&mut String)) -> Self {
        let mut text = Zeroizing::new(String::with_capacity(max_bytes));
        write(&mut text);
        debug_assert!(text.len() <= max_bytes, "the buffer has grown");
        Self(text)
    }
}

impl Deref for SecretText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText")
    }
}
