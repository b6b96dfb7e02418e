//! Replay protection: accepts a one-time code or another externally generated value only once in
//! the cluster (rule 23 in `docs/internals/claims.md`).
//!
//! The caller must first verify the code and its time step.

use std::time::Duration;

use castor_proto::ids::ClaimId;
use castor_proto::time::WallMs;
use castor_replication::engine::{
    AcceptorSet, ClaimOutcome, Code, MfaQuorum, OneTimeToken, OneTimeValue,
};
use castor_util::clock::timer_now;

use super::Replica;

/// The maximum validity period of a single-use value.
pub const MAX_VALUE_LIFETIME_MS: u64 = OneTimeValue::MAX_LIFETIME_MS;

/// How long a claim is retried while the voters change.
const RECONFIGURATION_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The result of using a one-time code or value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SingleUseOutcome {
    /// This attempt used the code. A retry within a few seconds gets the same result.
    Accepted,
    /// Another attempt used this code or a later one of the same credential, or the code is too
    /// old. Report it as a wrong code.
    Rejected,
    /// There is no quorum, so the code may be unused. The user should try again with the next one.
    Undecided,
}

impl Replica {
    /// Returns whether voters are active or configured.
    pub fn has_voters(&self) -> bool {
        self.handle.reachability().quorum != MfaQuorum::NoVoters
            || !self.config.load().target_voters().is_empty()
    }

    /// Returns the voters if they have a quorum, and otherwise the live nodes (rule 42 in
    /// `docs/internals/claims.md`).
    pub fn available_deciders(&self) -> AcceptorSet {
        let reachability = self.handle.reachability();
        match reachability.quorum {
            MfaQuorum::Lost => AcceptorSet::Members(reachability.live.clone()),
            MfaQuorum::Present | MfaQuorum::NoVoters => AcceptorSet::Voters,
        }
    }

    /// Returns `factors.accept_without_quorum`.
    pub fn accepts_without_quorum(&self) -> bool {
        self.config.load().factors.accept_without_quorum
    }

    /// Marks a verified code as used. `credential` must be unique in the cluster. `step` is the
    /// number of 30-second periods since the Unix epoch, and must be within one step of
    /// [`Replica::wall_now`]. `attempt` identifies the login, and stays the same across retries.
    ///
    /// # Security
    /// Any request with the same `attempt` also succeeds, so it must be hard to guess.
    pub async fn use_code_once(
        &self,
        credential: &[u8],
        step: u64,
        attempt: &str,
        deciders: &AcceptorSet,
    ) -> SingleUseOutcome {
        let digest = u128::from_le_bytes(digest_128(credential));
        self.decide_once(
            OneTimeToken::Code(Code { of: digest, step }),
            attempt,
            deciders,
        )
        .await
    }

    /// Marks a time-limited value as used, such as the id of a signed message. `value` must be
    /// unique in the cluster. `since` and `until` bound its validity in wall-clock time. They must
    /// be at most an hour apart, and the same every time the value is presented. `attempt`
    /// identifies the attempt and the browser, and stays the same across retries.
    ///
    /// # Security
    /// See [`Replica::use_code_once`].
    pub async fn use_value_once(
        &self,
        value: &[u8],
        (since, until): (WallMs, WallMs),
        attempt: &str,
        deciders: &AcceptorSet,
    ) -> SingleUseOutcome {
        let digest = u128::from_le_bytes(digest_128(value));
        self.decide_once(
            OneTimeToken::Value(OneTimeValue {
                digest,
                since,
                until,
            }),
            attempt,
            deciders,
        )
        .await
    }

    async fn decide_once(
        &self,
        token: OneTimeToken,
        attempt: &str,
        deciders: &AcceptorSet,
    ) -> SingleUseOutcome {
        let claim = ClaimId(digest_128(attempt.as_bytes()));
        let (started, mut is_retry) = (timer_now(), false);
        let outcome = loop {
            let outcome = self.handle.use_once(token, deciders.clone(), claim).await;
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
            // The voter handover may have reported this attempt itself as an earlier use.
            ClaimOutcome::Expired if is_retry => SingleUseOutcome::Undecided,
            ClaimOutcome::Lost | ClaimOutcome::Expired => SingleUseOutcome::Rejected,
            ClaimOutcome::NoQuorum | ClaimOutcome::Unknown | ClaimOutcome::Destroyed => {
                SingleUseOutcome::Undecided
            }
        }
    }
}

fn digest_128(text: &[u8]) -> [u8; 16] {
    let mut digest = [0; 16];
    blake3::Hasher::new()
        .update(text)
        .finalize_xof()
        .fill(&mut digest);
    digest
}
