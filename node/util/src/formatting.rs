//! Formats counts and bytes.

/// Formats a count with its noun: `1 session`, `2 sessions`.
pub fn pluralize(count: impl TryInto<u64>, singular: &str, plural: &str) -> String {
    // A number that is too large for `u64` needs the plural as well.
    let count = count.try_into().unwrap_or(u64::MAX);
    format!("{count} {}", if count == 1 { singular } else { plural })
}

/// Formats bytes as lowercase hex.
pub fn to_hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Returns whether a byte must be escaped in a JSON string.
#[inline]
pub fn needs_json_escape(byte: u8) -> bool {
    (byte < b' ') | (byte == b'"') | (byte == b'\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        for (count, expected) in [(0_u64, "0 nodes"), (1, "1 node"), (2, "2 nodes")] {
            assert_eq!(pluralize(count, "node", "nodes"), expected);
        }
    }
}
