//! The WebAuthn challenge of a login page. It is derived from values in the form, so no node has to
//! store it.

use castor_factors::webauthn::Challenge;
use castor_proto::codec;
use castor_proto::seal::base64url;
use castor_proto::time::WallMs;

use castor_cluster::tickets::{AcceptorSet, Tickets};

/// The feature that a node advertises if it can decode the deciders in a form.
pub(in crate::sign_in) const CHALLENGE_DECIDERS_FEATURE: &str = "challenge-deciders";
/// Enough to encode three members with names of the maximum length.
const MAX_DECIDERS_BYTES: usize = 256;

/// When a challenge was issued, and which nodes decide whether it was used (rule 42 in
/// `docs/internals/claims.md`).
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ChallengeParams {
    pub(super) issued_at: WallMs,
    pub(super) deciders: AcceptorSet,
}

impl ChallengeParams {
    pub(super) fn now(tickets: &Tickets) -> Self {
        let deciders = match tickets.available_deciders() {
            AcceptorSet::Members(_) if !tickets.all_support_format(CHALLENGE_DECIDERS_FEATURE) => {
                AcceptorSet::Voters
            }
            deciders => deciders,
        };
        let issued_at = tickets.wall_now();
        Self {
            issued_at,
            deciders,
        }
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        let (issued_at, deciders) = match text.split_once('-') {
            Some((_, members)) if members.len() > MAX_DECIDERS_BYTES => return None,
            Some((issued_at, members)) => {
                let members = codec::decode(&base64url::decode(members)?).ok()?;
                (issued_at, AcceptorSet::Members(members))
            }
            None => (text, AcceptorSet::Voters),
        };
        let issued_at = issued_at.parse().ok()?;
        Some(Self {
            issued_at,
            deciders,
        })
    }

    /// Encodes the parameters for the form.
    pub(super) fn encode(&self) -> String {
        match &self.deciders {
            AcceptorSet::Voters => self.issued_at.to_string(),
            AcceptorSet::Members(members) => {
                format!(
                    "{}-{}",
                    self.issued_at,
                    base64url::encode(&codec::encode(members))
                )
            }
        }
    }

    /// Derives the challenge. *Security*: the signature covers the time and the deciders too. An
    /// assertion therefore always results in the same claim at the same nodes, and that claim lasts
    /// as long as the assertion is valid.
    pub(super) fn challenge(&self, execution: &str) -> Challenge {
        let mut hasher = match &self.deciders {
            AcceptorSet::Voters => {
                blake3::Hasher::new_derive_key("castor 2026 challenge of a login page v1")
            }
            AcceptorSet::Members(members) => {
                let mut hasher =
                    blake3::Hasher::new_derive_key("castor 2026 challenge with deciders v1");
                hasher.update(&codec::encode(members));
                hasher
            }
        };
        hasher
            .update(&self.issued_at.as_millis().to_be_bytes())
            .update(execution.as_bytes());
        hasher.finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::{Incarnation, Member, NodeName};

    use super::*;

    #[test]
    fn challenge_depends_on_deciders() {
        let members = |incarnation| {
            let member = Member {
                node: NodeName::parse(&"n".repeat(NodeName::MAX)).unwrap(),
                incarnation: Incarnation([incarnation; 16]),
            };
            AcceptorSet::Members(vec![member; 3])
        };
        let all = [AcceptorSet::Voters, members(1), members(2)].map(|deciders| ChallengeParams {
            issued_at: WallMs::from_millis(7),
            deciders,
        });
        for params in &all {
            assert_eq!(
                ChallengeParams::decode(&params.encode()).as_ref(),
                Some(params)
            );
        }
        let [first, second, third] = all.map(|params| params.challenge("e"));
        assert!(first != second && second != third);
        for text in ["", "x", "7-", "7-!", "-7"] {
            assert_eq!(ChallengeParams::decode(text), None, "{text:?}");
        }
    }
}
