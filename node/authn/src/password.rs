//! Argon2id password hashes, verified on dedicated threads.
//!
//! At the default cost, one check takes tens of milliseconds of CPU time and 19 MiB of memory. On
//! the request threads, a flood of logins would delay ticket validations. A fixed number of
//! low-priority threads therefore does the work, behind a queue that sheds checks under overload.
//! A check is skipped if its caller was canceled.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::Builder;

use argon2::password_hash::phc::PasswordHash;
use argon2::{Algorithm, Argon2, Block, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prometheus::Counter;
use subtle::ConstantTimeEq as _;
use tokio::sync::oneshot;
use zeroize::Zeroizing;

use crate::PasswordVersion;
use crate::hash_memory::HashMemoryLimiter;
use castor_util::clock::{self, Rng};
use castor_util::panics::PanicRelay;
use castor_util::shedding::{QueueLimits, SheddingMetrics, SheddingQueue};

/// Default cost: 19 MiB, 2 passes, 1 lane.
pub const DEFAULT_COST: Argon2Cost = Argon2Cost {
    memory_kib: 19 * 1024,
    passes: 2,
    lanes: 1,
};

/// The memory limit of one hash, so that a users file cannot exhaust the node.
pub const MAX_MEMORY_KIB: u32 = 256 * 1024;
/// The maximum number of passes.
pub const MAX_PASSES: u32 = 16;
/// The maximum number of lanes.
pub const MAX_LANES: u32 = 8;
/// Gives the request threads priority over the workers.
const WORKER_NICE: i32 = 10;
/// Matches the range of `authn.password.threads`.
const MAX_THREADS: usize = 64;
const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;

/// The cost of an Argon2id hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Argon2Cost {
    /// Memory in KiB.
    pub memory_kib: u32,
    /// Passes over the memory.
    pub passes: u32,
    /// The degree of parallelism.
    pub lanes: u32,
}

impl Argon2Cost {
    pub(super) fn is_too_high(self) -> bool {
        self.memory_kib > MAX_MEMORY_KIB || self.passes > MAX_PASSES || self.lanes > MAX_LANES
    }
}

/// Why a stored hash is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// Not a PHC string.
    #[error("is not a password hash; make one with `castor password hash`")]
    Malformed,
    /// Another algorithm or version.
    #[error("is not an argon2id hash of version 19; make one with `castor password hash`")]
    UnsupportedAlgorithm,
    /// The cost is above the limits.
    #[error(
        "has cost parameters that are too high: the limits are m={MAX_MEMORY_KIB}, \
         t={MAX_PASSES}, p={MAX_LANES}"
    )]
    CostTooHigh,
}

/// A hash that the threads of a [`HashPool`] can check.
pub trait PasswordVerifier: Send + Sync + 'static {
    /// Returns whether a password matches. `memory` is a reusable buffer for Argon2, and may
    /// contain old data.
    fn verify_with_memory(&self, password: &[u8], memory: &mut Vec<Block>) -> bool;

    /// Returns the memory that one check needs.
    fn memory_kib(&self) -> u64;
}

/// A stored hash, parsed and checked.
#[derive(Clone)]
pub struct StoredHash {
    cost: Argon2Cost,
    salt: Vec<u8>,
    hash: Vec<u8>,
}

impl std::fmt::Debug for StoredHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoredHash({:?})", self.cost)
    }
}

impl StoredHash {
    /// Returns a version that changes whenever the hash does.
    pub(crate) fn version(&self) -> PasswordVersion {
        PasswordVersion::from_values([&self.hash])
    }

    /// Reads `$argon2id$v=19$m=..,t=..,p=..$salt$hash`.
    ///
    /// # Errors
    /// Fails if the text is malformed, names another algorithm, or has a cost above the limits.
    pub fn parse(text: &str) -> Result<Self, HashError> {
        let phc = PasswordHash::new(text).map_err(|_| HashError::Malformed)?;
        if phc.algorithm.as_str() != "argon2id" || phc.version != Some(19) {
            return Err(HashError::UnsupportedAlgorithm);
        }
        let params = Params::try_from(&phc).map_err(|_| HashError::Malformed)?;
        let cost = Argon2Cost {
            memory_kib: params.m_cost(),
            passes: params.t_cost(),
            lanes: params.p_cost(),
        };
        if cost.is_too_high() {
            return Err(HashError::CostTooHigh);
        }
        let (Some(salt), Some(hash)) = (phc.salt, phc.hash) else {
            return Err(HashError::Malformed);
        };
        if hash.as_bytes().len() < 16 {
            return Err(HashError::Malformed);
        }
        Ok(Self {
            cost,
            salt: salt.as_ref().to_vec(),
            hash: hash.as_bytes().to_vec(),
        })
    }

    /// Creates a hash that no password matches, to be verified for unknown users.
    pub fn dummy(cost: Argon2Cost, rng: &Rng) -> Self {
        Self {
            cost,
            salt: rng.bytes::<SALT_BYTES>().to_vec(),
            hash: rng.bytes::<HASH_BYTES>().to_vec(),
        }
    }

    /// Returns the cost parameters.
    pub fn cost(&self) -> Argon2Cost {
        self.cost
    }

    /// Returns whether a password matches. This is slow, so requests should use [`HashPool`].
    pub fn verify(&self, password: &[u8]) -> bool {
        self.verify_with_memory(password, &mut Vec::new())
    }
}

impl PasswordVerifier for StoredHash {
    fn memory_kib(&self) -> u64 {
        self.cost.memory_kib.into()
    }

    fn verify_with_memory(&self, password: &[u8], memory: &mut Vec<Block>) -> bool {
        let mut out = Zeroizing::new(vec![0u8; self.hash.len()]);
        compute(self.cost, password, &self.salt, &mut out, memory).is_ok()
            && bool::from(out.ct_eq(&self.hash))
    }
}

fn compute(
    cost: Argon2Cost,
    password: &[u8],
    salt: &[u8],
    out: &mut [u8],
    memory: &mut Vec<Block>,
) -> argon2::Result<()> {
    let params = Params::new(cost.memory_kib, cost.passes, cost.lanes, Some(out.len()))?;
    memory.resize(params.block_count(), Block::default());
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into_with_memory(password, salt, out, memory)
}

/// Derives a key from a passphrase.
pub fn derive_key(passphrase: &str, salt: &[u8]) -> Option<Zeroizing<[u8; HASH_BYTES]>> {
    let mut key = Zeroizing::new([0; HASH_BYTES]);
    let cost = Argon2Cost {
        memory_kib: 64 << 10,
        passes: 3,
        lanes: 1,
    };
    let result = compute(
        cost,
        passphrase.as_bytes(),
        salt,
        key.as_mut_slice(),
        &mut Vec::new(),
    );
    result.ok().map(|()| key)
}

/// Hashes a password for the users file, as a PHC string.
///
/// # Errors
/// Fails if Argon2 rejects the cost parameters.
pub fn hash(password: &str, cost: Argon2Cost, rng: &Rng) -> Result<String, HashError> {
    let salt = rng.bytes::<SALT_BYTES>();
    let mut out = [0u8; HASH_BYTES];
    compute(cost, password.as_bytes(), &salt, &mut out, &mut Vec::new())
        .map_err(|_| HashError::CostTooHigh)?;
    Ok(format!(
        "$argon2id$v=19$m={},t={},p={}${}${}",
        cost.memory_kib,
        cost.passes,
        cost.lanes,
        STANDARD_NO_PAD.encode(salt),
        STANDARD_NO_PAD.encode(out)
    ))
}

struct HashJob {
    stored: Arc<dyn PasswordVerifier>,
    password: Zeroizing<String>,
    reply: oneshot::Sender<bool>,
}

/// The checks that wait for a worker.
struct JobQueue {
    /// `None` after the pool was dropped.
    jobs: Mutex<Option<SheddingQueue<HashJob>>>,
    changed: Condvar,
}

impl JobQueue {
    fn lock(&self) -> MutexGuard<'_, Option<SheddingQueue<HashJob>>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn try_pop(&self) -> Option<HashJob> {
        self.lock().as_mut()?.pop(clock::monotonic())
    }

    /// Waits for a job. Returns `None` if the worker should exit.
    fn pop(&self) -> Option<HashJob> {
        let mut jobs = self.lock();
        loop {
            if let Some(job) = jobs.as_mut()?.pop(clock::monotonic()) {
                return Some(job);
            }
            jobs = self
                .changed
                .wait(jobs)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// The check was shed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many logins are waiting for a password check")]
pub struct HashPoolBusyError;

/// The threads that check passwords.
pub struct HashPool {
    /// `None` if checks run on the calling thread.
    queue: Option<Arc<JobQueue>>,
    cpu_time: Counter,
    panics: PanicRelay,
}

impl Drop for HashPool {
    fn drop(&mut self) {
        if let Some(queue) = &self.queue {
            queue.lock().take();
            queue.changed.notify_all();
        }
    }
}

impl std::fmt::Debug for HashPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HashPool")
    }
}

impl HashPool {
    /// Starts `threads` workers, with room for `queue` waiting checks. The workers exit when the
    /// pool is dropped.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start(threads: usize, queue: usize) -> std::io::Result<Self> {
        Self::start_with_memory_limit(threads, queue, u64::MAX)
    }

    /// Like `start`, but limits the total memory of concurrent checks to `memory` bytes.
    ///
    /// # Errors
    ///
    /// Fails if a thread cannot be started.
    pub fn start_with_memory_limit(
        threads: usize,
        queue: usize,
        memory: u64,
    ) -> std::io::Result<Self> {
        if castor_util::blocking::is_simulated() {
            return Ok(Self::inline());
        }

        let budget = Arc::new(HashMemoryLimiter::new(memory));
        let threads = threads.clamp(1, MAX_THREADS);
        let limits = QueueLimits {
            min_len: 2 * threads,
            min_overload_len: 16,
            max_len: queue,
        };
        let queue = Arc::new(JobQueue {
            jobs: Mutex::new(Some(SheddingQueue::new(limits))),
            changed: Condvar::new(),
        });
        let pool = Self {
            queue: Some(Arc::clone(&queue)),
            cpu_time: new_cpu_counter(),
            panics: PanicRelay::default(),
        };
        for index in 0..threads {
            let (queue, budget) = (Arc::clone(&queue), Arc::clone(&budget));
            let cpu_time = pool.cpu_time.clone();
            let panics = pool.panics.clone();
            let work = move || run_worker(&queue, &cpu_time, &budget);
            Builder::new()
                .name(format!("password-{index}"))
                .spawn(move || panics.restart_on_panic(work))?;
        }
        Ok(pool)
    }

    /// Creates a pool that blocks the calling thread. This is for simulations, whose clock would
    /// not wait for another thread.
    pub fn inline() -> Self {
        Self {
            queue: None,
            cpu_time: new_cpu_counter(),
            panics: PanicRelay::default(),
        }
    }

    /// Changes how many checks may be queued.
    pub fn set_queue_limit(&self, limit: usize) {
        self.update_queue(|jobs| jobs.set_max_len(limit));
    }

    /// Records the delay of the queue and the shed checks from now on.
    pub fn set_metrics(&self, metrics: &SheddingMetrics) {
        self.update_queue(|jobs| jobs.set_metrics(metrics.for_queue("password")));
    }

    fn update_queue(&self, update: impl FnOnce(&mut SheddingQueue<HashJob>)) {
        if let Some(queue) = &self.queue
            && let Some(jobs) = queue.lock().as_mut()
        {
            update(jobs);
        }
    }

    /// Returns the panics of the workers. The affected check fails as under overload, and the
    /// worker continues with the next.
    pub fn panics(&self) -> &PanicRelay {
        &self.panics
    }

    /// Returns the counter `castor_authn_hash_cpu_seconds_total`.
    pub fn cpu_time(&self) -> &Counter {
        &self.cpu_time
    }

    /// Returns whether a password matches a hash.
    ///
    /// # Errors
    ///
    /// [`HashPoolBusyError`] under overload.
    pub async fn verify(
        &self,
        stored: Arc<impl PasswordVerifier>,
        password: Zeroizing<String>,
    ) -> Result<bool, HashPoolBusyError> {
        let Some(queue) = &self.queue else {
            // The CPU time is not counted, because it would differ between two runs of a seed.
            return Ok(stored.verify_with_memory(password.as_bytes(), &mut Vec::new()));
        };
        let (reply, result) = oneshot::channel();
        let job = HashJob {
            stored,
            password,
            reply,
        };
        self.update_queue(|jobs| jobs.push(job, clock::monotonic()));
        queue.changed.notify_one();
        result.await.map_err(|_| HashPoolBusyError)
    }
}

#[expect(clippy::expect_used, reason = "the metric name is a valid constant")]
fn new_cpu_counter() -> Counter {
    Counter::new(
        "castor_authn_hash_cpu_seconds_total",
        "CPU time for password hashing; part of `process_cpu_seconds_total`.",
    )
    .expect("the metric name is valid")
}

/// Runs `work`, and adds the CPU time that it used on this thread to the counter.
fn measure_cpu<T>(cpu_time: &Counter, work: impl FnOnce() -> T) -> T {
    let start = clock::thread_cpu_time();
    let result = work();
    cpu_time.inc_by(clock::thread_cpu_time().saturating_sub(start).as_secs_f64());
    result
}

fn run_worker(queue: &JobQueue, cpu_time: &Counter, budget: &HashMemoryLimiter) {
    // On Linux the nice value is per thread. A failure to set it affects only fairness.
    if let Err(error) = rustix::process::setpriority_process(None, WORKER_NICE) {
        // Log reference: logins/priority | The system does not allow a lower priority | None. Validations may be slower during a login peak
        tracing::warn!(%error, "password threads run at normal priority");
    }
    // The kernel must zero fresh memory, which takes time. Keep the buffer while checks are queued,
    // and free it when idle.
    let mut memory = Vec::new();
    loop {
        let next = queue.try_pop().or_else(|| {
            memory = Vec::new();
            queue.pop()
        });
        let Some(job) = next else { return };
        if !job.reply.is_closed() {
            let bytes = job.stored.memory_kib() << 10;
            let lease = budget.try_lease(bytes);
            if lease.is_none() || (memory.len() * Block::SIZE) as u64 != bytes {
                memory = Vec::new();
            }
            let _lease = lease.unwrap_or_else(|| budget.lease(bytes));
            let password = job.password.as_bytes();
            let is_valid = measure_cpu(cpu_time, || {
                job.stored.verify_with_memory(password, &mut memory)
            });
            // The next thread may allocate as soon as the lease ends.
            if memory.len() > DEFAULT_COST.memory_kib as usize {
                memory = Vec::new();
            }
            // The caller may have been canceled.
            let _ = job.reply.send(is_valid);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A cost that is low enough for tests.
    pub(crate) const CHEAP: Argon2Cost = Argon2Cost {
        memory_kib: 64,
        passes: 1,
        lanes: 1,
    };

    #[test]
    fn hashes_are_phc_strings_that_verify() {
        let text = hash("correct horse", CHEAP, &Rng::seeded(1)).unwrap();
        let stored = StoredHash::parse(&text).unwrap();
        assert_eq!(stored.cost(), CHEAP);
        assert!(stored.verify(b"correct horse"));
        assert!(!stored.verify(b"correct hors"));
        assert!(!format!("{stored:?}").contains("horse"));
    }

    #[test]
    fn verifies_reference_implementation_hash() {
        // argon2 (reference C implementation): password "password", salt "somesalt", m=65536, t=2.
        let text = "$argon2id$v=19$m=65536,t=2,p=1$c29tZXNhbHQ$\
                    CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc";
        let stored = StoredHash::parse(text).unwrap();
        assert!(stored.verify(b"password"));
        assert!(!stored.verify(b"Password"));
    }

    #[test]
    fn rejects_unsupported_hashes() {
        let valid = hash("x", CHEAP, &Rng::seeded(1)).unwrap();
        for (text, error) in [
            ("plain".to_owned(), HashError::Malformed),
            (
                "$2y$10$abcdefghijklmnopqrstuv".to_owned(),
                HashError::Malformed,
            ),
            (
                valid.replace("argon2id", "argon2i"),
                HashError::UnsupportedAlgorithm,
            ),
            (
                valid.replace("v=19", "v=16"),
                HashError::UnsupportedAlgorithm,
            ),
            (valid.replace("m=64", "m=99999999"), HashError::CostTooHigh),
            (valid.replace("t=1", "t=99"), HashError::CostTooHigh),
            (
                valid.rsplit_once('$').unwrap().0.to_owned(),
                HashError::Malformed,
            ),
        ] {
            assert_eq!(StoredHash::parse(&text).unwrap_err(), error, "{text}");
        }
    }

    #[tokio::test]
    async fn full_queue_fails_fast_and_queued_checks_complete() {
        let pool = Arc::new(HashPool::start(1, 1).unwrap());
        let slow = Argon2Cost {
            memory_kib: 64 * 1024,
            passes: 1,
            lanes: 1,
        };
        let stored = Arc::new(StoredHash::dummy(slow, &Rng::seeded(2)));
        let checks: Vec<_> = (0..8)
            .map(|_| {
                let (pool, stored) = (Arc::clone(&pool), Arc::clone(&stored));
                tokio::spawn(async move { pool.verify(stored, "x".to_owned().into()).await })
            })
            .collect();
        let mut busy = 0;
        let mut answered = 0;
        for check in checks {
            match check.await.unwrap() {
                Ok(is_valid) => {
                    assert!(!is_valid);
                    answered += 1;
                }
                Err(HashPoolBusyError) => busy += 1,
            }
        }
        assert!(
            busy >= 1 && answered >= 1,
            "{busy} busy, {answered} answered"
        );
    }

    struct PanickingVerifier;

    impl PasswordVerifier for PanickingVerifier {
        fn memory_kib(&self) -> u64 {
            64
        }

        fn verify_with_memory(&self, _: &[u8], _: &mut Vec<Block>) -> bool {
            panic!("the check fails")
        }
    }

    #[tokio::test]
    async fn worker_survives_a_panic_and_reports_it() {
        let pool = HashPool::start_with_memory_limit(1, 1, 64 << 10).unwrap();
        let cheap = Argon2Cost {
            memory_kib: 64,
            passes: 1,
            lanes: 1,
        };
        let stored = Arc::new(StoredHash::dummy(cheap, &Rng::seeded(2)));
        let password = || "x".to_owned().into();

        let failed = pool.verify(Arc::new(PanickingVerifier), password()).await;
        let next = pool.verify(stored, password()).await;

        assert!(matches!(
            (failed, next),
            (Err(HashPoolBusyError), Ok(false))
        ));
        assert!(tokio::spawn(pool.panics().clone().forward()).await.is_err());
    }

    #[test]
    fn threads_run_at_low_priority() {
        let closed = JobQueue {
            jobs: Mutex::new(None),
            changed: Condvar::new(),
        };
        let handle = std::thread::spawn(move || {
            run_worker(
                &closed,
                &new_cpu_counter(),
                &HashMemoryLimiter::new(u64::MAX),
            );
            rustix::process::getpriority_process(None).unwrap()
        });
        assert_eq!(handle.join().unwrap(), WORKER_NICE);
    }
}
