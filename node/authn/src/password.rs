//! Argon2id hashes, checked on dedicated threads.
//!
//! At the default cost one check takes tens of milliseconds of processor time and 19 MiB of memory. On the request
//! threads, a flood of sign-ins would hold up validations. So a fixed number of threads with a lower priority does the
//! work, behind a bounded queue; if the queue is full, the caller gets an error at once.
//!
//! A check is skipped if its caller has gone away. A sign-in, however, goes on after its client has disconnected, so an
//! attacker can fill the queue without waiting for answers. It is free again when the threads have done these checks,
//! 64 by default.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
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
use crate::hash_memory::HashMemory;
use castor_util::clock::{self, Rng};

/// Default cost: 19 MiB, 2 passes, 1 lane.
pub const DEFAULT_COST: Cost = Cost {
    memory_kib: 19 * 1024,
    passes: 2,
    lanes: 1,
};

/// Most memory for one hash, in KiB: a users file must not be able to exhaust the node.
pub const MEMORY_KIB_MAX: u32 = 256 * 1024;
/// Most passes.
pub const PASSES_MAX: u32 = 16;
/// Most lanes.
pub const LANES_MAX: u32 = 8;
/// Nice value of the threads, so that threads that serve requests come first.
const NICE: i32 = 10;
/// Most threads; `authn.password.threads` has the same range.
const THREADS_MAX: usize = 64;
/// Most checks that can ever wait; `authn.password.queue` has the same range.
const QUEUE_MAX: usize = 10_000;
const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;

/// The cost of an Argon2id hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cost {
    /// Memory in KiB.
    pub memory_kib: u32,
    /// Passes over the memory.
    pub passes: u32,
    /// Lanes.
    pub lanes: u32,
}

impl Cost {
    pub(super) fn is_too_high(self) -> bool {
        self.memory_kib > MEMORY_KIB_MAX || self.passes > PASSES_MAX || self.lanes > LANES_MAX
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
    Algorithm,
    /// The cost is above the limits.
    #[error(
        "has cost parameters that are too high: the limits are m={MEMORY_KIB_MAX}, \
         t={PASSES_MAX}, p={LANES_MAX}"
    )]
    Cost,
}

/// A hash that the threads of a [`HashPool`] can check.
pub trait Verifier: Send + Sync + 'static {
    /// Whether a password matches. `memory` is for Argon2, and may contain old data.
    fn verify_in(&self, password: &[u8], memory: &mut Vec<Block>) -> bool;

    /// The memory of one check, in KiB.
    fn memory_kib(&self) -> u64;
}

/// A stored hash, parsed and checked.
#[derive(Clone)]
pub struct StoredHash {
    cost: Cost,
    salt: Vec<u8>,
    hash: Vec<u8>,
}

impl std::fmt::Debug for StoredHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoredHash({:?})", self.cost)
    }
}

impl StoredHash {
    /// Changes with the hash.
    pub(crate) fn version(&self) -> PasswordVersion {
        PasswordVersion::of([&self.hash])
    }

    /// Reads `$argon2id$v=19$m=..,t=..,p=..$salt$hash`.
    ///
    /// # Errors
    /// The text is malformed, names another algorithm, or has a cost above the limits.
    pub fn parse(text: &str) -> Result<Self, HashError> {
        let phc = PasswordHash::new(text).map_err(|_| HashError::Malformed)?;
        if phc.algorithm.as_str() != "argon2id" || phc.version != Some(19) {
            return Err(HashError::Algorithm);
        }
        let params = Params::try_from(&phc).map_err(|_| HashError::Malformed)?;
        let cost = Cost {
            memory_kib: params.m_cost(),
            passes: params.t_cost(),
            lanes: params.p_cost(),
        };
        if cost.is_too_high() {
            return Err(HashError::Cost);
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

    /// A hash that no password matches, at a given cost; passwords of unknown users are compared with it.
    pub fn dummy(cost: Cost, rng: &Rng) -> Self {
        Self {
            cost,
            salt: rng.bytes::<SALT_BYTES>().to_vec(),
            hash: rng.bytes::<HASH_BYTES>().to_vec(),
        }
    }

    /// Its cost.
    pub fn cost(&self) -> Cost {
        self.cost
    }

    /// Whether a password matches this hash. Slow; see [`HashPool`].
    pub fn verify(&self, password: &[u8]) -> bool {
        self.verify_in(password, &mut Vec::new())
    }
}

impl Verifier for StoredHash {
    fn memory_kib(&self) -> u64 {
        self.cost.memory_kib.into()
    }

    fn verify_in(&self, password: &[u8], memory: &mut Vec<Block>) -> bool {
        let mut out = Zeroizing::new(vec![0u8; self.hash.len()]);
        compute(self.cost, password, &self.salt, &mut out, memory).is_ok()
            && bool::from(out.ct_eq(&self.hash))
    }
}

fn compute(
    cost: Cost,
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

/// A key that only this passphrase gives.
pub fn key_of(passphrase: &str, salt: &[u8]) -> Option<Zeroizing<[u8; HASH_BYTES]>> {
    let mut key = Zeroizing::new([0; HASH_BYTES]);
    let cost = Cost {
        memory_kib: 64 << 10,
        passes: 3,
        lanes: 1,
    };
    let made = compute(
        cost,
        passphrase.as_bytes(),
        salt,
        key.as_mut_slice(),
        &mut Vec::new(),
    );
    made.ok().map(|()| key)
}

/// Hashes a password for the users file, as a PHC string.
///
/// # Errors
/// Argon2 does not allow the cost.
pub fn hash(password: &str, cost: Cost, rng: &Rng) -> Result<String, HashError> {
    let salt = rng.bytes::<SALT_BYTES>();
    let mut out = [0u8; HASH_BYTES];
    compute(cost, password.as_bytes(), &salt, &mut out, &mut Vec::new())
        .map_err(|_| HashError::Cost)?;
    Ok(format!(
        "$argon2id$v=19$m={},t={},p={}${}${}",
        cost.memory_kib,
        cost.passes,
        cost.lanes,
        STANDARD_NO_PAD.encode(salt),
        STANDARD_NO_PAD.encode(out)
    ))
}

struct Job {
    stored: Arc<dyn Verifier>,
    password: Zeroizing<String>,
    answer: oneshot::Sender<bool>,
}

/// The queue is full, or the threads are gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many logins are waiting for a password check")]
pub struct Busy;

/// The threads that check passwords.
pub struct HashPool {
    /// The queue to the threads; `None` if the calling thread does the work.
    queue: Option<SyncSender<Job>>,
    /// Checks that wait for a thread, and how many may.
    waiting: Arc<AtomicUsize>,
    waiting_max: AtomicUsize,
    /// Processor time of all hashes, in seconds.
    spent: Counter,
}

impl std::fmt::Debug for HashPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HashPool")
    }
}

impl HashPool {
    /// Starts `threads` threads behind a queue for `queue` waiting checks. They end when the pool is
    /// dropped.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub fn start(threads: usize, queue: usize) -> std::io::Result<Self> {
        Self::start_within(threads, queue, u64::MAX)
    }

    /// The same, with a limit on the memory of all concurrent checks, in bytes.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub fn start_within(threads: usize, queue: usize, memory: u64) -> std::io::Result<Self> {
        let budget = Arc::new(HashMemory::new(memory));
        let (sender, receiver) = sync_channel(QUEUE_MAX);
        let waiting = Arc::new(AtomicUsize::new(0));
        let spent = spent();
        let receiver = Arc::new(Mutex::new(receiver));
        for index in 0..threads.clamp(1, THREADS_MAX) {
            let (receiver, spent) = (Arc::clone(&receiver), spent.clone());
            let (waiting, budget) = (Arc::clone(&waiting), Arc::clone(&budget));
            Builder::new()
                .name(format!("password-{index}"))
                .spawn(move || work(&receiver, &waiting, &spent, &budget))?;
        }
        Ok(Self {
            queue: Some(sender),
            waiting,
            waiting_max: AtomicUsize::new(queue),
            spent,
        })
    }

    /// Checks on the calling thread and blocks it. For simulations, whose clock would not wait for another thread.
    pub fn in_place() -> Self {
        Self {
            queue: None,
            waiting: Arc::default(),
            waiting_max: AtomicUsize::new(0),
            spent: spent(),
        }
    }

    /// Lets this many checks wait for a thread from now on.
    pub fn set_queue(&self, queue: usize) {
        self.waiting_max.store(queue, Ordering::Relaxed);
    }

    /// Processor time of all hashes, in seconds: `castor_authn_hash_cpu_seconds_total`.
    pub fn spent(&self) -> &Counter {
        &self.spent
    }

    /// Whether a password matches a hash.
    ///
    /// # Errors
    /// [`Busy`] at once if the queue is full.
    pub async fn verify(
        &self,
        stored: Arc<impl Verifier>,
        password: Zeroizing<String>,
    ) -> Result<bool, Busy> {
        let Some(queue) = &self.queue else {
            let password = password.as_bytes();
            return Ok(measured(&self.spent, || {
                stored.verify_in(password, &mut Vec::new())
            }));
        };
        let (answer, answered) = oneshot::channel();
        let job = Job {
            stored,
            password,
            answer,
        };
        let most = self.waiting_max.load(Ordering::Relaxed);
        let before = self.waiting.fetch_add(1, Ordering::Relaxed);
        if before >= most || queue.try_send(job).is_err() {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            return Err(Busy);
        }
        answered.await.map_err(|_| Busy)
    }
}

#[expect(
    clippy::expect_used,
    reason = "a constant name that the library accepts"
)]
fn spent() -> Counter {
    Counter::new(
        "castor_authn_hash_cpu_seconds_total",
        "CPU time for password hashing; part of `process_cpu_seconds_total`.",
    )
    .expect("a valid name")
}

/// Adds the processor time of `work` on this thread, without the time for which the thread waits.
fn measured<T>(spent: &Counter, work: impl FnOnce() -> T) -> T {
    let before = clock::thread_cpu();
    let done = work();
    spent.inc_by(clock::thread_cpu().saturating_sub(before).as_secs_f64());
    done
}

fn work(jobs: &Mutex<Receiver<Job>>, waiting: &AtomicUsize, spent: &Counter, budget: &HashMemory) {
    // On Linux each thread has its own nice value. If it cannot be lowered, only fairness suffers.
    if let Err(error) = rustix::process::setpriority_process(None, NICE) {
        // Log reference: logins/priority | The system does not allow a lower priority | None. Validations may be slower during a login peak
        tracing::warn!(%error, "password threads run at normal priority");
    }
    // The system has to clear fresh memory for each check, which takes time. So the thread keeps its memory while more
    // checks wait, and returns it when there are none.
    let mut memory = Vec::new();
    loop {
        let next = match jobs.try_lock() {
            Ok(jobs) => jobs.try_recv().ok(),
            Err(_) => None,
        };
        let job = match next {
            Some(job) => Ok(job),
            None => {
                memory = Vec::new();
                jobs.lock().unwrap_or_else(PoisonError::into_inner).recv()
            }
        };
        let Ok(job) = job else { return };
        waiting.fetch_sub(1, Ordering::Relaxed);
        if !job.answer.is_closed() {
            let bytes = job.stored.memory_kib() << 10;
            let lease = budget.try_lease(bytes);
            if lease.is_none() || (memory.len() * Block::SIZE) as u64 != bytes {
                memory = Vec::new();
            }
            let _lease = lease.unwrap_or_else(|| budget.lease(bytes));
            let password = job.password.as_bytes();
            let fits = measured(spent, || job.stored.verify_in(password, &mut memory));
            // The next thread may allocate as soon as the lease ends.
            if memory.len() > DEFAULT_COST.memory_kib as usize {
                memory = Vec::new();
            }
            // The caller may have gone away and need no answer.
            let _ = job.answer.send(fits);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A cost that is low enough for tests.
    pub(crate) const CHEAP: Cost = Cost {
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
    fn a_hash_of_the_reference_implementation_verifies() {
        // argon2 (reference C implementation): password "password", salt "somesalt", m=65536, t=2.
        let text = "$argon2id$v=19$m=65536,t=2,p=1$c29tZXNhbHQ$\
                    CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc";
        let stored = StoredHash::parse(text).unwrap();
        assert!(stored.verify(b"password"));
        assert!(!stored.verify(b"Password"));
    }

    #[test]
    fn other_hashes_are_refused() {
        let good = hash("x", CHEAP, &Rng::seeded(1)).unwrap();
        for (text, error) in [
            ("plain".to_owned(), HashError::Malformed),
            (
                "$2y$10$abcdefghijklmnopqrstuv".to_owned(),
                HashError::Malformed,
            ),
            (good.replace("argon2id", "argon2i"), HashError::Algorithm),
            (good.replace("v=19", "v=16"), HashError::Algorithm),
            (good.replace("m=64", "m=99999999"), HashError::Cost),
            (good.replace("t=1", "t=99"), HashError::Cost),
            (
                good.rsplit_once('$').unwrap().0.to_owned(),
                HashError::Malformed,
            ),
        ] {
            assert_eq!(StoredHash::parse(&text).unwrap_err(), error, "{text}");
        }
    }

    #[tokio::test]
    async fn a_full_queue_is_told_at_once_and_the_rest_is_answered() {
        let pool = Arc::new(HashPool::start(1, 1).unwrap());
        let slow = Cost {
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
                Ok(fits) => {
                    assert!(!fits);
                    answered += 1;
                }
                Err(Busy) => busy += 1,
            }
        }
        assert!(
            busy >= 1 && answered >= 1,
            "{busy} busy, {answered} answered"
        );
    }

    #[test]
    fn threads_run_at_low_priority() {
        let (sender, receiver) = sync_channel::<Job>(1);
        let handle = std::thread::spawn(move || {
            work(
                &Mutex::new(receiver),
                &AtomicUsize::new(1),
                &spent(),
                &HashMemory::new(u64::MAX),
            );
            rustix::process::getpriority_process(None).unwrap()
        });
        drop(sender);
        assert_eq!(handle.join().unwrap(), NICE);
    }
}
