//! All versions of all documents that a node knows.
//!
//! The latest version of a document is in force; the others are its history. Promises: two nodes that have met
//! the same versions keep the same ones, in whatever order they met them; a deletion is never forgotten; an edit that another one has
//! overtaken, made without knowledge of each other, stays in the history and is found by [`VersionSet::conflict`].

use std::collections::BTreeMap;

use crate::stamp::VersionStamp;
use crate::version::{DocumentId, DocumentVersion};

/// How many versions of a document are kept, by its kind.
pub type HistoryLimit = fn(kind: &str) -> usize;

/// What became of a version that was joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// It is there already, or there are so many later ones that it is not kept.
    Ignored,
    /// It is new. With the version that had to make room for it.
    New {
        /// Whether it is now the one in force.
        is_latest: bool,
        /// The version that is no longer kept.
        pruned: Option<DocumentVersion>,
    },
}

/// Documents of which two nodes have different versions, with the digests of the other node.
pub type DocumentDigests = Vec<(DocumentId, u128)>;

/// The versions of all documents, sorted, the latest last.
#[derive(Clone, Debug)]
pub struct VersionSet {
    documents: BTreeMap<DocumentId, Vec<DocumentVersion>>,
    history_limit: HistoryLimit,
    digest: u128,
    /// The same for each kind of document.
    kind_digests: BTreeMap<String, u128>,
    epoch: u32,
}

impl VersionSet {
    /// No version of any document.
    pub fn new(history_limit: HistoryLimit) -> Self {
        Self {
            documents: BTreeMap::new(),
            history_limit,
            digest: 0,
            kind_digests: BTreeMap::new(),
            epoch: 0,
        }
    }

    /// What joining this version would do.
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

    /// The version in force, also if it is a deletion.
    pub fn latest(&self, id: &DocumentId) -> Option<&DocumentVersion> {
        self.history(id).last()
    }

    /// All versions of a document, the latest last.
    pub fn history(&self, id: &DocumentId) -> &[DocumentVersion] {
        self.documents.get(id).map_or(&[], Vec::as_slice)
    }

    /// The documents of a kind that are not deleted, by key.
    pub fn by_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a DocumentVersion> {
        let latest = self.by_kind_with_deleted(kind);
        latest.filter(|version| !version.is_deletion())
    }

    /// The same with those that are deleted.
    pub fn by_kind_with_deleted<'a>(
        &'a self,
        kind: &'a str,
    ) -> impl Iterator<Item = &'a DocumentVersion> {
        let range = self.documents.range(DocumentId::new(kind, "")..);
        range
            .take_while(move |(id, _)| id.kind == kind)
            .filter_map(|(_, versions)| versions.last())
    }

    /// The edit that the version in force has overtaken although its author did not know it: both were made from the same
    /// version. Later edits of the winner settle the matter.
    pub fn conflict(&self, id: &DocumentId) -> Option<&DocumentVersion> {
        let (latest, earlier) = self.history(id).split_last()?;
        let mut candidates = earlier.iter().rev();
        candidates.find(|other| {
            let is_between = latest.based_on().is_none_or(|base| other.stamp() > base);
            is_between && other.content_uncached() != latest.content_uncached()
        })
    }

    /// The stamp of a new version of this document.
    pub fn next_stamp(
        &self,
        id: &DocumentId,
        now_ms: u64,
        node: &castor_proto::ids::NodeName,
    ) -> VersionStamp {
        let newest = self.latest(id).map(DocumentVersion::stamp);
        VersionStamp::after(newest, self.epoch(), now_ms, node)
    }

    /// The highest epoch of all versions.
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    /// The same for two nodes with the same versions.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// The digest of each document.
    pub fn summary(&self) -> impl Iterator<Item = (&DocumentId, u128)> {
        let documents = self.documents.iter();
        documents.map(|(id, versions)| (id, history_digest(versions)))
    }

    /// The digest of all documents of the other kinds.
    pub fn digest_without(&self, kinds: &[&str]) -> u128 {
        let others = self.kind_digests.iter();
        let others = others.filter(|(kind, _)| !kinds.contains(&kind.as_str()));
        others.fold(0, |combined, (_, digest)| combined ^ digest)
    }

    /// The documents of which another node, with this summary, has other versions.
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

    /// Every version.
    pub fn iter(&self) -> impl Iterator<Item = &DocumentVersion> {
        self.documents.values().flatten()
    }

    /// The number of documents, deleted ones included.
    pub fn len(&self) -> usize {
        self.documents.len()
    }

    /// Whether there are none.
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

    pub(crate) fn version(key: u8, ms: u64, by: u8, content: Option<&str>) -> DocumentVersion {
        let stamp = VersionStamp {
            epoch: 0,
            ms,
            counter: 0,
            node: node(by),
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
        (0_u8..3, 0_u64..6, 0_u8..3, prop::option::of("[ab]"))
            .prop_map(|(key, ms, by, content)| version(key, ms, by, content.as_deref()))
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
            let (one, other) = (stored(&versions), stored(&shuffled));
            prop_assert_eq!(texts(&one), texts(&other));
            prop_assert_eq!(one.digest(), other.digest());
            prop_assert!(one.differing(other.summary()).is_empty());
        }

        #[test]
        fn summaries_locate_differences(
            versions in prop::collection::vec(any_version(), 1..20), more in any_version()
        ) {
            let one = stored(&versions);
            let mut other = one.clone();
            let joined = other.join(more.clone());
            let differing = one.differing(other.summary());
            let expected: Vec<DocumentId> = matches!(joined, JoinOutcome::New { .. }).then(|| more.id().clone()).into_iter().collect();
            prop_assert_eq!(differing, expected);
            prop_assert_eq!(one.digest() == other.digest(), joined == JoinOutcome::Ignored);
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
        let edit = |versions: &VersionSet, by: u8, now: u64, content: &str| {
            let stamp = versions.next_stamp(&id, now, &node(by));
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
        // The clock of this node is behind, and its edit counts all the same.
        let resolution = edit(&versions, 1, 5, "both");
        versions.join(resolution.clone());
        assert_eq!(versions.latest(&id), Some(&resolution));
        assert_eq!(versions.conflict(&id), None);
    }
}
