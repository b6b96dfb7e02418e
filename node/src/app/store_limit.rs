//! The size of the ticket store at which logins are refused, derived from the memory limit of this process.

use castor_replication::engine::BYTES_MAX;

use castor_config::Config;
use castor_ops::capacity::machine;

const MIB: u64 = 1 << 20;
/// Memory of a node without tickets, and of one password check at the default cost.
const BASE: u64 = 48 * MIB;
const PASSWORD_CHECK: u64 = 19 * MIB;
/// Some thousand sessions. A node that has no room for them cannot check a password either.
const LEAST: u64 = 2 * MIB;

/// The limit for this process, in bytes.
pub(super) fn find(config: &Config) -> u64 {
    let processors = || std::thread::available_parallelism().map_or(1, usize::from);
    let threads = config.authn.password.threads.unwrap_or_else(processors);
    machine::memory_limit().map_or(BYTES_MAX, |memory| compute(memory, threads as u64))
}

/// The rest is for service tickets, the latest changes, maps that grow, and peers that bootstrap from this node.
fn compute(memory: u64, password_threads: u64) -> u64 {
    // On a large host the default is a thread for each processor, whatever the memory limit is.
    let most = (memory / 2).max(BASE + 2 * PASSWORD_CHECK);
    let reserved = (BASE + password_threads * PASSWORD_CHECK).min(most);
    (memory.saturating_sub(reserved) / 5 * 3).clamp(LEAST, BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_leaves_room_in_small_and_large_containers() {
        let mib = |memory, threads| compute(memory * MIB, threads).div_ceil(MIB);
        assert_eq!(mib(96, 2), 6);
        assert_eq!(mib(1_024, 2), 563);
        assert_eq!(mib(1_024, 64), 308);
        assert_eq!(mib(32, 1), 2);
        assert_eq!(compute(u64::MAX, 2), BYTES_MAX);
    }
}
