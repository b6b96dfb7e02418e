//! Decides which certificates a ban applies to.
//!
//! An orchestrator reuses the name of a deleted pod. A certificate issued through a join token is
//! therefore refused only if it predates the ban. Any other certificate is refused by its name
//! alone.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;

/// The banned names, each with the time of its ban.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BanList(BTreeMap<NodeName, WallMs>);

impl BanList {
    /// Returns whether a certificate for `node` is banned. `joined_at` is its issue time if it came
    /// from a join token.
    #[must_use]
    pub fn refuses(&self, node: &NodeName, joined_at: Option<WallMs>) -> bool {
        self.0
            .get(node)
            .is_some_and(|banned_at| joined_at <= Some(*banned_at))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(NodeName, WallMs)> for BanList {
    fn from_iter<T: IntoIterator<Item = (NodeName, WallMs)>>(bans: T) -> Self {
        Self(bans.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_certificate_issued_by_token_after_ban_is_admitted() {
        let [banned, other] = ["cas1", "cas2"].map(|name| NodeName::parse(name).unwrap());
        let bans: BanList = [(banned.clone(), WallMs::from_millis(10))]
            .into_iter()
            .collect();
        let refused = [None, Some(9), Some(10), Some(11)]
            .map(|at| bans.refuses(&banned, at.map(WallMs::from_millis)));
        assert_eq!(refused, [true, true, true, false]);
        assert!(!bans.refuses(&other, None));
    }
}
