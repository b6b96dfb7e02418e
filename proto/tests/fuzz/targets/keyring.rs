//! Fuzzes the key ring parser.

use castor_proto::seal::KeyRing;

/// Parses `bytes` as a key file.
pub fn keyring(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    match super::with_memory_limit(8 * bytes.len() + 16_384, || KeyRing::parse(text)) {
        Ok(ring) => {
            let formatted = ring.format();
            let reparsed = KeyRing::parse(&formatted).expect("a formatted key ring parses");
            assert!(ring.has_same_keys(&reparsed));
        }
        Err(error) => {
            let long_words = text.split_whitespace().filter(|word| word.len() > 20);
            for word in long_words.filter(|word| word.is_ascii()) {
                assert!(
                    !error.to_string().contains(word),
                    "errors must not quote the input"
                );
            }
        }
    }
}
