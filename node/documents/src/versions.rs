//! The versions of all documents on a node.
//!
//! The latest version of a document is current, and the others are its history. Nodes that have
//! joined the same versions, in any order, keep the same ones. A deleted document keeps its
//! tombstone forever. Of two concurrent edits, the loser stays in the history and is reported by
//! [`VersionSet::conflict`].

use std::collections::BTreeMap;

use castor_proto::time::WallMs;

use crate::stamp::VersionStamp;
use crate::version::{DocumentId, DocumentVersion};

/// Returns how many versions to keep for a kind of document.
pub type HistoryLimit = fn(kind: &str) -> usize;

/// The result of joining a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The version is already present, or is too old for the history.
    Ignored,
    /// The version was added.
    New {
        /// Whether it is now the document's latest version.
        is_latest: bool,
        /// The version that was pruned to make room.
        pruned: Option<DocumentVersion>,
    },
}

/// The versions of all documents, each history sorted from oldest to latest.
#[derive(Clone, Debug)]
pub struct VersionSet {
    documents: BTreeMap<DocumentId, Vec<DocumentVersion>>,
    history_limit: HistoryLimit,
    digest: u128,
    kind_digests: BTreeMap<String, u128>,
    epoch: u32,
}

impl VersionSet {
    /// Creates an empty set.
    pub fn new(history_limit: HistoryLimit) -> Self {
        Self {
            documents: BTreeMap::new(),
            history_limit,
            digest: 0,
            kind_digests: BTreeMap::new(),
            epoch: 0,
        }
    }

    /// Returns the result that joining `version` would have.
    pub fn preview_join(&self, version: &DocumentVersion) -> JoinOutcome {
        let history = self.history(version.id());
        let Err(position) =
            history.binary_search_by(|other| other.sort_key().cmp(&version.sort_key()))
        else {
            return JoinOutcome::Ignored;
        };
        let is_full = history.len() >= (self.history_limit)(&version.id().kind).max(1);
        if is_full && position == 0 {
            return JoinOutcome::Ignored;
        }
        JoinOutcome::New {
            is_latest: position == history.len(),
            pruned: history.first().filter(|_| is_full).cloned(),
        }
    }

    /// Adds a version.
    pub fn join(&mut self, version: DocumentVersion) -> JoinOutcome {
        let joined = self.preview_join(&version);
        let JoinOutcome::New { pruned, .. } = &joined else {
            return joined;
        };
        let mut delta = u128::from_le_bytes(version.digest());
        let versions = self.documents.entry(version.id().clone()).or_default();
        if let Some(dropped) = pruned {
            versions.retain(|other| other != dropped);
            delta ^= u128::from_le_bytes(dropped.digest());
        }
        self.digest ^= delta;
        *self
            .kind_digests
            .entry(version.id().kind.clone())
            .or_default() ^= delta;
        self.epoch = self.epoch.max(version.stamp().epoch);
        let position = versions.partition_point(|other| other.sort_key() < version.sort_key());
        versions.insert(position, version);
        joined
    }

    /// Returns a document's latest version, which may be a deletion.
    pub fn latest(&self, id: &DocumentId) -> Option<&DocumentVersion> {
        self.history(id).last()
    }

    /// Returns a document's versions from oldest to latest.
    pub fn history(&self, id: &DocumentId) -> &[DocumentVersion] {
        self.documents.get(id).map_or(&[], Vec::as_slice)
    }

    /// Returns the latest version of each existing document of a kind, sorted by key.
    pub fn by_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a DocumentVersion> {
        let latest = self.by_kind_with_deleted(kind);
        latest.filter(|version| !version.is_deletion())
    }

    /// Like `by_kind`, but includes deletions.
    pub fn by_kind_with_deleted<'a>(
        &'a self,
        kind: &'a str,
    ) -> impl Iterator<Item = &'a DocumentVersion> {
        let range = self.documents.range(DocumentId::new(kind, "")..);
        range
            .take_while(move |(id, _)| id.kind == kind)
            .filter_map(|(_, versions)| versions.last())
    }

    /// Returns a concurrent edit that lost to the latest version. The next edit resolves the
    /// conflict.
    pub fn conflict(&self, id: &DocumentId) -> Option<&DocumentVersion> {
        let (latest, earlier) = self.history(id).split_last()?;
        let mut candidates = earlier.iter().rev();
        candidates.find(|other| {
            let is_between = latest.based_on().is_none_or(|base| other.stamp() > base);
            is_between && other.content_uncached() != latest.content_uncached()
        })
    }

    /// Returns the stamp for a new version of a document.
    pub fn next_stamp(
        &self,
        id: &DocumentId,
        now_ms: WallMs,
        node: &castor_proto::ids::NodeName,
    ) -> VersionStamp {
        let newest = self.latest(id).map(DocumentVersion::stamp);
        VersionStamp::after(newest, self.epoch(), now_ms, node)
    }

    /// Returns the highest epoch of any version.
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Returns a digest that is equal on nodes with the same versions.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// Returns the digest of each document's history.
    pub fn summary(&self) -> impl Iterator<Item = (&DocumentId, u128)> {
        let documents = self.documents.iter();
        documents.map(|(id, versions)| (id, history_digest(versions)))
    }

    /// Returns the digest of all documents except those of `kinds`.
    pub fn digest_without(&self, kinds: &[&str]) -> u128 {
        let others = self.kind_digests.iter();
        let others = others.filter(|(kind, _)| !kinds.contains(&kind.as_str()));
        others.fold(0, |combined, (_, digest)| combined ^ digest)
    }

    /// Returns the documents in a peer's summary whose digests differ from the local ones.
    pub fn differing<'a>(
        &self,
        summary: impl Iterator<Item = (&'a DocumentId, u128)>,
    ) -> Vec<DocumentId> {
        let differs = |(id, digest): &(&DocumentId, u128)| {
            let local = self
                .documents
                .get(id)
                .map(|versions| history_digest(versions));
            local != Some(*digest)
        };
        summary.filter(differs).map(|(id, _)| id.clone()).collect()
    }

    /// Iterates over all versions of all documents.
    pub fn iter(&self) -> impl Iterator<Item = &DocumentVersion> {
        self.documents.values().flatten()
    }

    /// Returns the number of documents, including deleted ones.
    pub fn len(&self) -> usize {
        self.documents.len()
    }

    /// Returns whether there are no documents.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }
}

fn history_digest(versions: &[DocumentVersion]) -> u128 {
    let digests = versions.iter().map(DocumentVersion::digest);
    digests.fold(0, |combined, digest| combined ^ u128::from_le_bytes(digest))
}

#[cfg(test)]
pub(crate) mod tests {
    use castor_proto::ids::NodeName;
    use proptest::prelude::*;

    use super::*;

    fn node(number: u8) -> NodeName {
        NodeName::parse(&format!("n{number}")).unwrap()
    }

    pub(crate) fn version(
        key: u8,
        ms: u64,
        node_number: u8,
        content: Option<&str>,
    ) -> DocumentVersion {
        let stamp = VersionStamp {
            epoch: 0,
            ms: WallMs::from_millis(ms),
            counter: 0,
            node: node(node_number),
        };
        let content = content.map(str::to_owned);
        DocumentVersion::new(
            DocumentId::new("service", key.to_string()),
            stamp,
            None,
            "jane",
            content,
        )
        .unwrap()
    }

    fn any_version() -> impl Strategy<Value = DocumentVersion> {
        (0_u8..3, 0_u64..6, 0_u8..3, prop::option::of("[ab]")).prop_map(
            |(key, ms, node_number, content)| version(key, ms, node_number, content.as_deref()),
        )
    }

    fn stored(versions: &[DocumentVersion]) -> VersionSet {
        let mut stored = VersionSet::new(|_| 3);
        for version in versions {
            let expected = stored.preview_join(version);
            assert_eq!(stored.join(version.clone()), expected);
        }
        stored
    }

    fn texts(versions: &VersionSet) -> Vec<&str> {
        versions.iter().map(DocumentVersion::text).collect()
    }

    proptest! {
        #[test]
        fn join_is_order_independent(
            (versions, shuffled) in prop::collection::vec(any_version(), 0..30)
                .prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle()))
        ) {
            let (local, other) = (stored(&versions), stored(&shuffled));
            prop_assert_eq!(texts(&local), texts(&other));
            prop_assert_eq!(local.digest(), other.digest());
            prop_assert!(local.differing(other.summary()).is_empty());
        }

        #[test]
        fn summaries_locate_differences(
            versions in prop::collection::vec(any_version(), 1..20), extra_version in any_version()
        ) {
            let local = stored(&versions);
            let mut other = local.clone();
            let joined = other.join(extra_version.clone());
            let differing = local.differing(other.summary());
            let expected: Vec<DocumentId> = matches!(joined, JoinOutcome::New { .. }).then(|| extra_version.id().clone()).into_iter().collect();
            prop_assert_eq!(differing, expected);
            prop_assert_eq!(local.digest() == other.digest(), joined == JoinOutcome::Ignored);
        }
    }

    #[test]
    fn deletion_wins_over_older_version() {
        let mut versions = stored(&[version(1, 1, 1, Some("a")), version(1, 5, 1, None)]);
        versions.join(version(1, 3, 2, Some("late")));
        assert_eq!(versions.by_kind("service").count(), 0);
        assert_eq!(versions.by_kind_with_deleted("service").count(), 1);
    }

    #[test]
    fn concurrent_edit_is_conflict_until_next_edit() {
        let mut versions = VersionSet::new(|_| 50);
        let id = DocumentId::new("service", "1");
        let edit = |versions: &VersionSet, node_number: u8, now: u64, content: &str| {
            let stamp = versions.next_stamp(&id, WallMs::from_millis(now), &node(node_number));
            let base = versions.latest(&id).map(|version| version.stamp().clone());
            DocumentVersion::new(id.clone(), stamp, base, "jane", Some(content.to_owned())).unwrap()
        };
        let first = edit(&versions, 1, 10, "first");
        versions.join(first);
        assert_eq!(versions.conflict(&id), None);
        let (loser, winner) = (
            edit(&versions, 1, 20, "here"),
            edit(&versions, 2, 30, "there"),
        );
        versions.join(winner.clone());
        versions.join(loser.clone());
        assert_eq!(versions.latest(&id), Some(&winner));
        assert_eq!(versions.conflict(&id), Some(&loser));
        // This node's clock is behind, but its edit still wins.
        let resolution = edit(&versions, 1, 5, "both");
        versions.join(resolution.clone());
        assert_eq!(versions.latest(&id), Some(&resolution));
        assert_eq!(versions.conflict(&id), None);
    }
}
