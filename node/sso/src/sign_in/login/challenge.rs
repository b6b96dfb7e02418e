//! The WebAuthn challenge of a login page. No node stores it: it follows from what the page sends back.

use castor_factors::webauthn::Challenge;
use castor_proto::codec;
use castor_proto::seal::base64url;

use castor_cluster::tickets::{Deciders, Tickets};

/// What nodes tell each other that can read deciders in a page.
pub(in crate::sign_in) const KNOWN_AS: &str = "challenge-deciders";
/// Longest text of the deciders: three members with the longest names.
const DECIDERS_MAX: usize = 256;

/// When a challenge was issued, and who decides whether it was used (rule 42).
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Issued {
    pub(super) date: u64,
    pub(super) deciders: Deciders,
}

impl Issued {
    pub(super) fn now(tickets: &Tickets) -> Self {
        let deciders = match tickets.available_deciders() {
            Deciders::Members(_) if !tickets.is_read_by_all(KNOWN_AS) => Deciders::Voters,
            deciders => deciders,
        };
        let date = tickets.date_now();
        Self { date, deciders }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let (date, deciders) = match text.split_once('-') {
            Some((_, members)) if members.len() > DECIDERS_MAX => return None,
            Some((date, members)) => {
                let members = codec::decode(&base64url::decode(members)?).ok()?;
                (date, Deciders::Members(members))
            }
            None => (text, Deciders::Voters),
        };
        let date = date.parse().ok()?;
        Some(Self { date, deciders })
    }

    /// The text in the page.
    pub(super) fn encode(&self) -> String {
        match &self.deciders {
            Deciders::Voters => self.date.to_string(),
            Deciders::Members(members) => {
                format!(
                    "{}-{}",
                    self.date,
                    base64url::encode(&codec::encode(members))
                )
            }
        }
    }

    /// *Security*: the key signs date and deciders, too. So one answer always makes the same claim before the same
    /// nodes, and that claim lasts as long as the answer is valid.
    pub(super) fn challenge(&self, execution: &str) -> Challenge {
        let mut hasher = match &self.deciders {
            Deciders::Voters => {
                blake3::Hasher::new_derive_key("castor 2026 challenge of a login page v1")
            }
            Deciders::Members(members) => {
                let mut hasher =
                    blake3::Hasher::new_derive_key("castor 2026 challenge with deciders v1");
                hasher.update(&codec::encode(members));
                hasher
            }
        };
        hasher
            .update(&self.date.to_be_bytes())
            .update(execution.as_bytes());
        hasher.finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::{Incarnation, Member, NodeName};

    use super::*;

    #[test]
    fn other_deciders_make_another_challenge() {
        let by = |incarnation| {
            let member = Member {
                node: NodeName::parse(&"n".repeat(NodeName::MAX)).unwrap(),
                incarnation: Incarnation([incarnation; 16]),
            };
            Deciders::Members(vec![member; 3])
        };
        let all = [Deciders::Voters, by(1), by(2)].map(|deciders| Issued { date: 7, deciders });
        for issued in &all {
            assert_eq!(Issued::decode(&issued.encode()).as_ref(), Some(issued));
        }
        let [first, second, third] = all.map(|issued| issued.challenge("e"));
        assert!(first != second && second != third);
        for text in ["", "x", "7-", "7-!", "-7"] {
            assert_eq!(Issued::decode(text), None, "{text:?}");
        }
    }
}
