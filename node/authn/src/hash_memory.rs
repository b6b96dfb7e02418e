//! Limits the memory of concurrent password checks, whose cost differs from hash to hash.

use std::sync::{Condvar, Mutex, PoisonError};

/// A blocking semaphore of bytes.
pub(crate) struct HashMemoryLimiter {
    limit: u64,
    /// Held by the waiting thread, so that cheap checks cannot starve an expensive one.
    queue: Mutex<()>,
    used: Mutex<u64>,
    released: Condvar,
}

/// Releases its bytes when it is dropped.
pub(crate) struct MemoryLease<'a>(&'a HashMemoryLimiter, u64);

impl HashMemoryLimiter {
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            limit,
            queue: Mutex::default(),
            used: Mutex::default(),
            released: Condvar::new(),
        }
    }

    /// Returns `None` instead of waiting.
    pub(crate) fn try_lease(&self, bytes: u64) -> Option<MemoryLease<'_>> {
        let _queue = self.queue.try_lock().ok()?;
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        self.fits(*used, bytes).then(|| {
            *used += bytes;
            MemoryLease(self, bytes)
        })
    }

    pub(crate) fn lease(&self, bytes: u64) -> MemoryLease<'_> {
        let _queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        *self
            .released
            .wait_while(used, |used| !self.fits(*used, bytes))
            .unwrap_or_else(PoisonError::into_inner) += bytes;
        MemoryLease(self, bytes)
    }

    /// A check above the limit runs alone.
    fn fits(&self, used: u64, bytes: u64) -> bool {
        used == 0 || used + bytes <= self.limit
    }
}

impl Drop for MemoryLease<'_> {
    fn drop(&mut self) {
        *self.0.used.lock().unwrap_or_else(PoisonError::into_inner) -= self.1;
        self.0.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_share_the_limit_and_a_larger_one_runs_alone() {
        let memory = HashMemoryLimiter::new(40);
        let held = [memory.lease(19), memory.lease(19)];
        assert!(memory.try_lease(19).is_none());
        std::thread::scope(|scope| {
            let large = scope.spawn(|| memory.lease(64));
            drop(held);
            let _large = large.join().unwrap();
            assert!(memory.try_lease(1).is_none());
        });
        assert!(memory.try_lease(40).is_some());
    }
}
