//! Fuzzes the decoding of gossip messages from a connected peer.

use std::sync::Once;

use castor_proto::limits::MAX_GOSSIP_BYTES;
use castor_replication::driver::gossip_wire::{LocalProcess, MAX_CONTENT_BYTES, decode};

/// The input is one message.
pub fn gossip(bytes: &[u8]) {
    // The caller catches the panics of the library's decoder. libFuzzer would stop at their messages, so these are
    // suppressed. Any other panic still stops it.
    static INSTALL_PANIC_HOOK: Once = Once::new();
    INSTALL_PANIC_HOOK.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let is_outside_library = info
                .location()
                .is_none_or(|location| !location.file().contains("chitchat"));
            if is_outside_library {
                default_hook(info);
            }
        }));
    });
    let local_node = LocalProcess {
        node: "n1",
        generation: 1,
        address: ([127, 0, 0, 1], 8_445).into(),
        max_version: 3,
    };
    // The content is held twice while it is assembled. In the library's representation, the
    // smallest change (9 bytes) takes up to 16 times its wire size.
    let max_bytes = 18 * MAX_CONTENT_BYTES + 16 * bytes.len();
    let message = super::with_memory_limit(max_bytes, || decode(bytes, local_node));
    assert!(message.is_none() || bytes.len() <= MAX_GOSSIP_BYTES);
}
