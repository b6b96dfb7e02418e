//! Divides the memory limit of this process among everything that grows with the load.

use castor_config::Config;
use castor_replication::engine::DEFAULT_MAX_BYTES;

use super::machine;

const MIB: u64 = 1 << 20;
/// The memory of an idle node without tickets.
const BASE_BYTES: u64 = 48 * MIB;
/// The memory of one password check at the default cost.
const PASSWORD_CHECK_BYTES: u64 = 19 * MIB;
/// The buffers of HTTP and TLS with the longest request head, and the state of a request.
const CONNECTION_BYTES: u64 = 128 << 10;
const MIN_CONNECTIONS: u64 = 64;
/// Each thread has its own heap, which keeps some free memory. So a small limit gets few threads.
const LIMIT_PER_THREAD: u64 = 64 * MIB;
/// Enough for a few thousand sessions. A node with less memory cannot check a password either.
const MIN_STORE_BYTES: u64 = 2 * MIB;

/// The memory budget of one process. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// Threads that serve requests.
    pub request_threads: usize,
    /// Threads that check passwords.
    pub password_threads: usize,
    /// The memory for all concurrent password checks.
    pub password_bytes: u64,
    /// Open connections of users and services, on all listeners.
    pub connections: usize,
    /// The memory for all large request bodies.
    pub body_bytes: u64,
    /// The size of the ticket store at which logins are refused.
    pub store_bytes: u64,
}

impl MemoryBudget {
    /// Computes the budget from the limit of this process's control group, or else from the host's
    /// memory.
    pub fn for_process(config: &Config) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self::divide(machine::memory_limit().unwrap_or(u64::MAX), cpus, config)
    }

    fn divide(limit: u64, cpus: usize, config: &Config) -> Self {
        let usable = limit.saturating_sub(BASE_BYTES);
        let at_most = |requested: usize, allowed: u64| {
            requested.min(usize::try_from(allowed).unwrap_or(usize::MAX))
        };
        let password_bytes = (usable / 5).max(PASSWORD_CHECK_BYTES);
        let password_threads = at_most(
            config.authn.password.threads.unwrap_or(cpus),
            password_bytes / PASSWORD_CHECK_BYTES,
        );
        let listeners = 1 + usize::from(config.http.primary_listen.is_some());
        let connections = at_most(
            listeners * config.http.max_connections,
            (usable / 5 / CONNECTION_BYTES).max(MIN_CONNECTIONS),
        );
        let body_bytes = (usable / 20).clamp(2 * MIB, 1_024 * MIB);
        let reserved = (password_threads as u64 * PASSWORD_CHECK_BYTES).max(password_bytes / 4)
            + connections as u64 * CONNECTION_BYTES
            + body_bytes;
        Self {
            request_threads: config
                .node
                .threads
                .unwrap_or_else(|| at_most(cpus, (limit / LIMIT_PER_THREAD).max(2))),
            password_threads,
            password_bytes,
            connections,
            body_bytes,
            // The rest is for service tickets, the latest changes, maps that grow, and peers that bootstrap from this node.
            store_bytes: (usable.saturating_sub(reserved) / 5 * 3)
                .clamp(MIN_STORE_BYTES, DEFAULT_MAX_BYTES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_shares_fit_into_the_limit_on_any_number_of_cpus() {
        let config = Config::defaults().unwrap();
        for limit in [96, 128, 512, 1_024, 4_096, 65_536].map(|mib| mib * MIB) {
            for cpus in [1, 2, 48, 256] {
                let budget = MemoryBudget::divide(limit, cpus, &config);
                let sum = BASE_BYTES
                    + budget.password_bytes
                    + budget.connections as u64 * CONNECTION_BYTES
                    + budget.body_bytes
                    + budget.store_bytes / 4 * 5;
                assert!(sum <= limit, "{limit} {cpus} {budget:?}");
            }
        }
    }

    #[test]
    fn only_a_small_limit_reduces_threads_and_connections() {
        let config = Config::defaults().unwrap();
        let shares = |limit| {
            let budget = MemoryBudget::divide(limit, 48, &config);
            (
                budget.request_threads,
                budget.password_threads,
                budget.connections,
                budget.store_bytes / MIB,
            )
        };
        assert_eq!(shares(512 * MIB), (8, 4, 742, 163));
        assert_eq!(shares(u64::MAX), (48, 48, 10_000, DEFAULT_MAX_BYTES / MIB));
    }
}
