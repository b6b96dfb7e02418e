//! Slows down clients whose sign-ins fail (rule 25).
//!
//! Failures are counted for the whole cluster in two ways: for a user name from an address, and for an address alone.
//! Above the limit, sign-ins are refused for a while without a check of the password, whether it is right or wrong and
//! whether the user exists or not. Refused attempts do not count. The pause grows with each failure.
//!
//! A successful sign-in, or an operator, clears the failures of that user from that address. Those of the address alone
//! stay, because otherwise an attacker with one account could guess the passwords of others.
//!
//! Wrong codes of second factors count for the person alone, whatever the address, and apart from passwords. They always
//! count, also where those of passwords do not. Wrong secrets of applications count for the application and the address.
//!
//! Names are stored as keyed digests, because users sometimes type a password into the field for the name. Failures on
//! a peer arrive a moment later. Until then, a node limits the attempts that run at the same time, for each user from
//! one address and for each address, to the number that may fail.

mod clients;
mod devices;
mod list;
mod names;
mod rule;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use castor_proto::failures::FailureKey;
use castor_proto::ids::WallMs;
use castor_proto::seal::keyring::{KeyEntry, Purpose};
use castor_replication::driver::Handle;
use castor_replication::engine::Tally;
use prometheus::{IntCounter, IntCounterVec, Opts, Registry};

use super::{Authenticator, InForce};
use castor_config::{AuthnThrottle, Live};
use castor_user::name::to_skeleton;
use castor_util::boxed;
use rule::Rule;

pub use list::{Counted, PartlyCleared, Which};
pub use names::is_mask;

/// How long a failure waits for a place in the queue of a busy replica before it is lost. Until then its attempt counts
/// as running.
const QUEUE_WAIT: Duration = Duration::from_millis(500);

/// What the failures were counted for when an attempt is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum By {
    /// The user name from this address.
    User,
    /// The address, for all user names.
    Address,
    /// The codes of a person, from everywhere.
    Code,
    /// The secret of an application, from this address.
    Client,
    /// Devices from this address: wrong codes of them, or how many begin.
    Device,
}

impl By {
    /// The word for metrics, audit record and lists.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Address => "address",
            Self::Code => "code",
            Self::Client => "client",
            Self::Device => "device",
        }
    }

    fn of(key: &FailureKey) -> Self {
        match key.user {
            None => Self::Address,
            Some(_) if key.address == CODES => Self::Code,
            Some(_) if clients::unmarked(&key.address).is_some() => Self::Client,
            Some(_) => Self::User,
        }
    }
}

/// An attempt that is refused without a check of the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Throttled {
    /// Which counter is over its limit.
    pub by: By,
    /// Seconds until sign-ins are accepted again, if no other one fails.
    pub seconds: u64,
}

struct Inner {
    handle: Handle,
    config: Live,
    people: InForce<dyn Authenticator>,
    names: names::Names,
    begun: devices::Begun,
    under_way: Mutex<UnderWay>,
    refused: IntCounterVec,
    /// Failures that could not be counted.
    lost: IntCounter,
}

/// Number of attempts that this node is checking, by counter. Each is a request, so the limit on connections applies.
type UnderWay = HashMap<FailureKey, u64>;

/// Counts failures and refuses attempts; cheap to clone.
#[derive(Clone)]
pub struct Throttle(Arc<Inner>);

impl std::fmt::Debug for Throttle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Throttle")
    }
}

/// An attempt that may go on; the caller reports how it ended.
#[derive(Debug)]
#[must_use = "an attempt is counted only if its outcome is reported"]
pub struct Attempt {
    /// `None` if failures are not counted.
    counted: Option<(Throttle, Keys)>,
}

#[derive(Debug, Clone, Copy)]
struct Keys {
    user: FailureKey,
    /// `None` if the address is unknown or shared by many users.
    address: Option<FailureKey>,
}

impl Keys {
    fn each(&self) -> impl Iterator<Item = FailureKey> {
        [Some(self.user), self.address].into_iter().flatten()
    }
}

impl Throttle {
    /// Counts on the replica behind `handle`. The handlers in `people` tell the user names when an operator lists the
    /// counters.
    ///
    /// # Errors
    /// A metric is registered already.
    pub fn new(
        handle: Handle,
        config: Live,
        people: impl Into<InForce<dyn Authenticator>>,
        metrics: &Registry,
    ) -> Result<Self, prometheus::Error> {
        let refused = IntCounterVec::new(
            Opts::new(
                "castor_authn_throttled_total",
                "Throttled logins; `by` is the rate limit.",
            ),
            &["by"],
        )?;
        metrics.register(Box::new(refused.clone()))?;
        for by in [By::User, By::Address, By::Code, By::Client, By::Device] {
            refused.with_label_values(&[by.as_str()]);
        }
        let lost = IntCounter::new(
            "castor_authn_failures_lost_total",
            "Failed logins not counted because replication was stopped or busy for 0.5 s.",
        )?;
        metrics.register(Box::new(lost.clone()))?;
        Ok(Self(Arc::new(Inner {
            handle,
            config,
            people: people.into(),
            names: names::Names::new(),
            begun: devices::Begun::new(),
            under_way: Mutex::default(),
            refused,
            lost,
        })))
    }

    /// Allows an attempt of this user name from this address, or refuses it.
    ///
    /// # Errors
    /// Too many attempts have failed.
    pub fn admit(&self, username: &str, client: Option<IpAddr>) -> Result<Attempt, Throttled> {
        let config = self.0.config.load();
        let limits = &config.authn.throttle;
        if !limits.enabled {
            return Ok(Attempt { counted: None });
        }
        let meant = config.authn.parse_typed_name(username);
        let meant = meant.as_str();
        self.admit_keys(limits, self.keys(limits, meant, client))
    }

    /// Allows a code of a second factor of this person, or refuses it.
    ///
    /// # Errors
    /// Too many were wrong.
    pub fn admit_code(&self, person: &str) -> Result<Attempt, Throttled> {
        let config = self.0.config.load();
        self.admit_keys(&config.authn.throttle, self.code_keys(person))
    }

    fn admit_keys(&self, limits: &AuthnThrottle, keys: Keys) -> Result<Attempt, Throttled> {
        let now = self.0.handle.now();
        {
            // One lock covers the check and the entry. Otherwise two threads could both take the last place. A failure
            // is counted before its attempt is removed here, so it is never missing in both.
            let mut under_way = self.under_way();
            if let Some(throttled) = self.refusal(limits, &keys, now, &under_way) {
                return Err(self.refused(throttled));
            }
            for key in keys.each() {
                *under_way.entry(key).or_default() += 1;
            }
        }
        Ok(Attempt {
            counted: Some((self.clone(), keys)),
        })
    }

    fn refused(&self, throttled: Throttled) -> Throttled {
        let by = throttled.by.as_str();
        self.0.refused.with_label_values(&[by]).inc();
        throttled
    }

    /// Forgets the wrong codes of a person.
    #[boxed]
    pub async fn forgive_codes(&self, person: &str) {
        let key = self.code_keys(person).user;
        if let Err(error) = self.0.handle.forgive(vec![key]).await {
            tracing::warn!(%error, "cannot reset the count of failures");
        }
    }

    fn refusal(
        &self,
        limits: &AuthnThrottle,
        keys: &Keys,
        now: WallMs,
        under_way: &UnderWay,
    ) -> Option<Throttled> {
        let refused = |key: &FailureKey| {
            let by = By::of(key);
            let tally = self.tally(limits, key, now);
            let rule = rule_of(limits, by);
            let until = rule.until(&tally, now).or_else(|| {
                // One attempt at a time is always allowed; otherwise nobody could sign in any more.
                let others = under_way.get(key).copied().unwrap_or(0);
                let may_all_fail = others == 0 || tally.failures + others < rule.free;
                (!may_all_fail).then(|| now + rule.first_ms)
            })?;
            let seconds = until.saturating_sub(now).div_ceil(1_000);
            Some(Throttled { by, seconds })
        };
        refused(&keys.user).or_else(|| refused(keys.address.as_ref()?))
    }

    fn tally(&self, limits: &AuthnThrottle, key: &FailureKey, now: WallMs) -> Tally {
        let since = now.saturating_sub(limits.window.as_millis());
        self.0.handle.store().failures().of(key, since, now)
    }

    fn keys(&self, limits: &AuthnThrottle, username: &str, client: Option<IpAddr>) -> Keys {
        let ring = self.0.handle.keyring();
        let address = client.map_or(UNKNOWN, network);
        let shared = |client: IpAddr| {
            let mut ranges = limits.shared_addresses.iter();
            ranges.any(|range| range.contains(client))
        };
        Keys {
            user: FailureKey {
                address,
                user: Some(digest(ring.current(), username)),
            },
            address: client
                .filter(|client| !shared(*client))
                .map(|_| FailureKey {
                    address,
                    user: None,
                }),
        }
    }

    fn code_keys(&self, person: &str) -> Keys {
        let ring = self.0.handle.keyring();
        Keys {
            user: FailureKey {
                address: CODES,
                user: Some(digest(ring.current(), person)),
            },
            address: None,
        }
    }

    /// Forgets failures before a success.
    async fn forget(&self, key: FailureKey) {
        let now = self.0.handle.now();
        let tally = self.tally(&self.0.config.load().authn.throttle, &key, now);
        if tally.failures == 0 {
            return;
        }
        if let Err(error) = self.0.handle.forgive(vec![key]).await {
            // Log reference: logins/throttle
            tracing::warn!(%error, "failures before a success are not forgotten");
        }
    }

    fn under_way(&self) -> MutexGuard<'_, UnderWay> {
        // Each number changes in one step, so the map is consistent even after a panic.
        let lock = self.0.under_way.lock();
        lock.unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    /// The credential was refused. Returns when this node has counted the failure; the others follow a moment later.
    #[boxed]
    pub async fn failed(self) {
        let Some((throttle, keys)) = &self.counted else {
            return;
        };
        let handle = &throttle.0.handle;
        if let Err(error) = handle.failed(keys.each().collect(), QUEUE_WAIT).await {
            throttle.0.lost.inc();
            // Log reference: logins/throttle | The node is overloaded | Check the
            // [rate limit metrics](authentication.md#rate-limit-metrics)
            tracing::warn!(%error, "a failed sign-in is not counted");
        }
    }

    /// The credential was accepted.
    #[boxed]
    pub async fn accepted(self) {
        if let Some((throttle, keys)) = &self.counted {
            throttle.forget(keys.user).await;
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Some((throttle, keys)) = &self.counted else {
            return;
        };
        let mut under_way = throttle.under_way();
        for key in keys.each() {
            if let Some(count) = under_way.get_mut(&key) {
                *count = count.saturating_sub(1);
                if *count == 0 {
                    under_way.remove(&key);
                }
            }
        }
    }
}

fn rule_of(limits: &AuthnThrottle, by: By) -> Rule {
    let free = match by {
        By::User => limits.user_failures,
        By::Address => limits.address_failures,
        By::Code => WRONG_CODES,
        By::Client | By::Device => WRONG_SECRETS,
    };
    let longest_ms = match by {
        By::Client | By::Device => SECRET_PAUSE_MS,
        By::User | By::Address | By::Code => u64::MAX,
    };
    Rule {
        free: free as u64,
        first_ms: limits.first_delay.as_millis(),
        longest_ms: limits.max_delay.as_millis().min(longest_ms),
    }
}

/// Stands for an address that the proxy did not report.
const UNKNOWN: [u8; 16] = [0; 16];
/// Stands for all addresses in the counters of codes. No client has it.
const CODES: [u8; 16] = [0xff; 16];
/// Wrong codes that start a pause.
const WRONG_CODES: usize = 5;
/// Wrong secrets that start a pause. Some clients send each one twice, in the header and in the body.
const WRONG_SECRETS: usize = 10;
/// The longest pause of an application. It goes on asking with the old secret until an operator has corrected it, and should
/// work soon after that.
const SECRET_PAUSE_MS: u64 = 60_000;

/// The part of an address that is counted: the first 64 bits of IPv6, because the client can choose the rest.
fn network(client: IpAddr) -> [u8; 16] {
    match client.to_canonical() {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).octets(),
    }
}

/// The digest of a user name, the same for every spelling. Otherwise each spelling would have its own free attempts.
fn digest(key: &KeyEntry, username: &str) -> [u8; 16] {
    let name = to_skeleton(username);
    let hash = blake3::keyed_hash(key.subkey(Purpose::FailedName), name.as_bytes());
    let mut digest = [0; 16];
    for (to, from) in digest.iter_mut().zip(hash.as_bytes()) {
        *to = *from;
    }
    digest
}
