//! A string type for secrets.

use std::fmt;
use std::ops::Deref;

use zeroize::Zeroizing;

/// A secret that is displayed to its owner. It is zeroized on drop, and `Debug` does not print it.
#[derive(Clone)]
pub struct SecretText(Zeroizing<String>);

impl SecretText {
    /// Builds a string of at most `max_bytes`. The buffer is allocated once, because growing it
    /// would leave a copy behind.
    pub(crate) fn build(max_bytes: usize, write: impl FnOnce(&mut String)) -> Self {
        let mut text = Zeroizing::new(String::with_capacity(max_bytes));
        write(&mut text);
        debug_assert!(
            text.len() <= max_bytes,
            "the secret exceeded its preallocated buffer"
        );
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
