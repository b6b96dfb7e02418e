//! Uses a one-time code, or another value that nobody has issued, once in the whole cluster (rule 23).
//!
//! Does not: compute codes, or judge which steps are present ones. The caller does both before.

use std::time::Duration;

use castor_proto::ids::{ClaimId, WallMs};
use castor_replication::engine::{AcceptorSet, ClaimOutcome, Code, MfaQuorum, OneTimeToken, Value};
use castor_util::clock::timer_now;

use super::Replica;

/// The longest life of a value that is used once, in milliseconds.
pub const MAX_VALUE_LIFETIME_MS: u64 = Value::MAX_LIFETIME_MS;

/// How long a claim is retried while the voters change.
const RECONFIGURATION_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The result of using a one-time code or value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SingleUseOutcome {
    /// This attempt has used the code. It gets the same answer when it is sent again within some seconds.
    Accepted,
    /// Another attempt has used this code or a later one of the same credential, or it is too old. For people this is a
    /// wrong code.
    Rejected,
    /// Nobody can decide now, so the code may be unused. The person should try again with the next one.
    Undecided,
}

impl Replica {
    /// Whether the cluster has voters, or is to have some.
    pub fn has_voters(&self) -> bool {
        self.handle.reachability().quorum != MfaQuorum::NoVoters
            || !self.config.load().target_voters().is_empty()
    }

    /// The voters if they have a quorum, otherwise the live nodes (rule 42).
    pub fn available_deciders(&self) -> AcceptorSet {
        let reachability = self.handle.reachability();
        match reachability.quorum {
            MfaQuorum::Lost => AcceptorSet::Members(reachability.live.clone()),
            MfaQuorum::Present | MfaQuorum::NoVoters => AcceptorSet::Voters,
        }
    }

    /// `factors.accept_without_quorum`.
    pub fn accepts_without_quorum(&self) -> bool {
        self.config.load().factors.accept_without_quorum
    }

    /// Uses the code of a credential for a step, after it was found to be right. `what` identifies the credential in the
    /// cluster. `step` counts 30 seconds from the Unix epoch: the present one by [`Replica::date_now`], the one before or the
    /// one after. `attempt` identifies the sign-in, also when its request is sent again.
    ///
    /// # Security
    /// Whoever comes with the same `attempt` wins, too, so it must be hard to guess.
    pub async fn use_code_once(
        &self,
        credential: &[u8],
        step: u64,
        attempt: &str,
        deciders: &AcceptorSet,
    ) -> SingleUseOutcome {
        let of = u128::from_le_bytes(digest_128(credential));
        self.decide_once(OneTimeToken::Code(Code { of, step }), attempt, deciders)
            .await
    }

    /// Uses a value that can be used until a given time, such as the id of a message that somebody has signed. `what` identifies
    /// it in the cluster. `since` and `until` are dates, at most an hour apart, and the same whenever the value is shown: nobody
    /// can have used it before, and the caller accepts it no longer. `attempt` names the attempt and the browser, also when its
    /// request is sent again.
    ///
    /// # Security
    /// As for [`Replica::use_code_once`].
    pub async fn use_value_once(
        &self,
        value: &[u8],
        (since, until): (WallMs, WallMs),
        attempt: &str,
        deciders: &AcceptorSet,
    ) -> SingleUseOutcome {
        let of = u128::from_le_bytes(digest_128(value));
        self.decide_once(
            OneTimeToken::Value(Value { of, since, until }),
            attempt,
            deciders,
        )
        .await
    }

    async fn decide_once(
        &self,
        once: OneTimeToken,
        attempt: &str,
        deciders: &AcceptorSet,
    ) -> SingleUseOutcome {
        let claim = ClaimId(digest_128(attempt.as_bytes()));
        let (started, mut is_retry) = (timer_now(), false);
        let outcome = loop {
            let outcome = self.handle.use_once(once, deciders.clone(), claim).await;
            let may_retry = matches!(outcome, ClaimOutcome::NoQuorum)
                && self.handle.reachability().voters.is_changing;
            if !may_retry || started.elapsed() > RECONFIGURATION_TIMEOUT {
                break outcome;
            }
            is_retry = true;
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        match outcome {
            ClaimOutcome::Won(_) | ClaimOutcome::Replayed(_) => SingleUseOutcome::Accepted,
            // The handover may have reported this very attempt as a use.
            ClaimOutcome::Expired if is_retry => SingleUseOutcome::Undecided,
            ClaimOutcome::Lost | ClaimOutcome::Expired => SingleUseOutcome::Rejected,
            ClaimOutcome::NoQuorum | ClaimOutcome::Unknown | ClaimOutcome::Destroyed => {
                SingleUseOutcome::Undecided
            }
        }
    }
}

/// The first half of a digest.
fn digest_128(text: &[u8]) -> [u8; 16] {
    let mut digest = [0; 16];
    blake3::Hasher::new()
        .update(text)
        .finalize_xof()
        .fill(&mut digest);
    digest
}
