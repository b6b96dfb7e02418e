//! All versions of all documents that a node knows.
//!
//! The latest version of a document is in force; the others are its history. Promises: two nodes that have met
//! the same versions keep the same ones, in whatever order they met them; a deletion is never forgotten; an edit that another one has
//! overtaken, made without knowledge of each other, stays in the history and is found by [`Versions::conflict`].

use std::collections::BTreeMap;

use crate::stamp::Stamp;
use crate::version::{Id, Version};

/// How many versions of a document are kept, by its kind.
pub type Limits = fn(kind: &str) -> usize;

/// What became of a version that was joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Joined {
    /// It is there already, or there are so many later ones that it is not kept.
    Known,
    /// It is new. With the version that had to make room for it.
    New {
        /// Whether it is now the one in force.
        in_force: bool,
        /// The version that is no longer kept.
        dropped: Option<Version>,
    },
}

/// Documents of which two nodes have different versions, with the digests of the other node.
pub type Difference = Vec<(Id, u128)>;

/// The versions of all documents, sorted, the latest last.
#[derive(Clone, Debug)]
pub struct Versions {
    documents: BTreeMap<Id, Vec<Version>>,
    limits: Limits,
    digest: u128,
    /// The same for each kind of document.
    kinds: BTreeMap<String, u128>,
    epoch: u32,
}

impl Versions {
    /// No version of any document.
    pub fn new(limits: Limits) -> Self {
        Self {
            documents: BTreeMap::new(),
            limits,
            digest: 0,
            kinds: BTreeMap::new(),
            epoch: 0,
        }
    }

    /// What joining this version would do.
    pub fn judge(&self, version: &Version) -> Joined {
        let known = self.history(version.id());
        let Err(place) = known.binary_search_by(|other| other.place().cmp(&version.place())) else {
            return Joined::Known;
        };
        let is_full = known.len() >= (self.limits)(&version.id().kind).max(1);
        if is_full && place == 0 {
            return Joined::Known;
        }
        Joined::New {
            in_force: place == known.len(),
            dropped: known.first().filter(|_| is_full).cloned(),
        }
    }

    /// Adds a version.
    pub fn join(&mut self, version: Version) -> Joined {
        let joined = self.judge(&version);
        let Joined::New { dropped, .. } = &joined else {
            return joined;
        };
        let mut changed = u128::from_le_bytes(version.digest());
        let versions = self.documents.entry(version.id().clone()).or_default();
        if let Some(dropped) = dropped {
            versions.retain(|other| other != dropped);
            changed ^= u128::from_le_bytes(dropped.digest());
        }
        self.digest ^= changed;
        *self.kinds.entry(version.id().kind.clone()).or_default() ^= changed;
        self.epoch = self.epoch.max(version.stamp().epoch);
        let place = versions.partition_point(|other| other.place() < version.place());
        versions.insert(place, version);
        joined
    }

    /// The version in force, also if it is a deletion.
    pub fn latest(&self, id: &Id) -> Option<&Version> {
        self.history(id).last()
    }

    /// All versions of a document, the latest last.
    pub fn history(&self, id: &Id) -> &[Version] {
        self.documents.get(id).map_or(&[], Vec::as_slice)
    }

    /// The documents of a kind that are not deleted, by key.
    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Version> {
        let all = self.all_of_kind(kind);
        all.filter(|version| !version.is_deletion())
    }

    /// The same with those that are deleted.
    pub fn all_of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Version> {
        let from = self.documents.range(Id::new(kind, "")..);
        from.take_while(move |(id, _)| id.kind == kind)
            .filter_map(|(_, versions)| versions.last())
    }

    /// The edit that the version in force has overtaken although its author did not know it: both were made from the same
    /// version. Later edits of the winner settle the matter.
    pub fn conflict(&self, id: &Id) -> Option<&Version> {
        let (latest, earlier) = self.history(id).split_last()?;
        let mut lost = earlier.iter().rev();
        lost.find(|other| {
            let is_between = latest.based_on().is_none_or(|base| other.stamp() > base);
            is_between && other.content_once() != latest.content_once()
        })
    }

    /// The stamp of a new version of this document.
    pub fn next_stamp(&self, id: &Id, now_ms: u64, node: &castor_proto::ids::NodeName) -> Stamp {
        let newest = self.latest(id).map(Version::stamp);
        Stamp::after(newest, self.epoch(), now_ms, node)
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
    pub fn summary(&self) -> impl Iterator<Item = (&Id, u128)> {
        let documents = self.documents.iter();
        documents.map(|(id, versions)| (id, digest_of(versions)))
    }

    /// The digest of all documents of the other kinds.
    pub fn digest_without(&self, kinds: &[&str]) -> u128 {
        let others = self.kinds.iter();
        let others = others.filter(|(kind, _)| !kinds.contains(&kind.as_str()));
        others.fold(0, |all, (_, digest)| all ^ digest)
    }

    /// The documents of which another node, with this summary, has other versions.
    pub fn differing<'a>(&self, summary: impl Iterator<Item = (&'a Id, u128)>) -> Vec<Id> {
        let differs = |(id, digest): &(&Id, u128)| {
            let own = self.documents.get(id).map(|versions| digest_of(versions));
            own != Some(*digest)
        };
        summary.filter(differs).map(|(id, _)| id.clone()).collect()
    }

    /// Every version.
    pub fn iter(&self) -> impl Iterator<Item = &Version> {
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

fn digest_of(versions: &[Version]) -> u128 {
    let digests = versions.iter().map(Version::digest);
    digests.fold(0, |all, one| all ^ u128::from_le_bytes(one))
}

#[cfg(test)]
pub(crate) mod tests {
    use castor_proto::ids::NodeName;
    use proptest::prelude::*;

    use super::*;

    fn node(number: u8) -> NodeName {
        NodeName::parse(&format!("n{number}")).unwrap()
    }

    pub(crate) fn version(key: u8, ms: u64, by: u8, content: Option<&str>) -> Version {
        let stamp = Stamp {
            epoch: 0,
            ms,
            counter: 0,
            node: node(by),
        };
        let content = content.map(str::to_owned);
        Version::new(
            Id::new("service", key.to_string()),
            stamp,
            None,
            "jane",
            content,
        )
        .unwrap()
    }

    fn any_version() -> impl Strategy<Value = Version> {
        (0_u8..3, 0_u64..6, 0_u8..3, prop::option::of("[ab]"))
            .prop_map(|(key, ms, by, content)| version(key, ms, by, content.as_deref()))
    }

    fn stored(versions: &[Version]) -> Versions {
        let mut stored = Versions::new(|_| 3);
        for version in versions {
            let judged = stored.judge(version);
            assert_eq!(stored.join(version.clone()), judged);
        }
        stored
    }

    fn texts(versions: &Versions) -> Vec<&str> {
        versions.iter().map(Version::text).collect()
    }

    proptest! {
        #[test]
        fn the_order_of_versions_does_not_matter(
            (versions, shuffled) in prop::collection::vec(any_version(), 0..30)
                .prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle()))
        ) {
            let (one, other) = (stored(&versions), stored(&shuffled));
            prop_assert_eq!(texts(&one), texts(&other));
            prop_assert_eq!(one.digest(), other.digest());
            prop_assert!(one.differing(other.summary()).is_empty());
        }

        #[test]
        fn nodes_that_differ_find_out_where(
            versions in prop::collection::vec(any_version(), 1..20), more in any_version()
        ) {
            let one = stored(&versions);
            let mut other = one.clone();
            let joined = other.join(more.clone());
            let differing = one.differing(other.summary());
            let expected: Vec<Id> = matches!(joined, Joined::New { .. }).then(|| more.id().clone()).into_iter().collect();
            prop_assert_eq!(differing, expected);
            prop_assert_eq!(one.digest() == other.digest(), joined == Joined::Known);
        }
    }

    #[test]
    fn a_deleted_document_stays_deleted() {
        let mut versions = stored(&[version(1, 1, 1, Some("a")), version(1, 5, 1, None)]);
        versions.join(version(1, 3, 2, Some("late")));
        assert_eq!(versions.of_kind("service").count(), 0);
        assert_eq!(versions.all_of_kind("service").count(), 1);
    }

    #[test]
    fn an_edit_that_lost_unseen_is_a_conflict_until_the_next_edit() {
        let mut versions = Versions::new(|_| 50);
        let id = Id::new("service", "1");
        let edit = |versions: &Versions, by: u8, now: u64, content: &str| {
            let stamp = versions.next_stamp(&id, now, &node(by));
            let base = versions.latest(&id).map(|version| version.stamp().clone());
            Version::new(id.clone(), stamp, base, "jane", Some(content.to_owned())).unwrap()
        };
        let first = edit(&versions, 1, 10, "first");
        versions.join(first);
        assert_eq!(versions.conflict(&id), None);
        let (here, there) = (
            edit(&versions, 1, 20, "here"),
            edit(&versions, 2, 30, "there"),
        );
        versions.join(there.clone());
        versions.join(here.clone());
        assert_eq!(versions.latest(&id), Some(&there));
        assert_eq!(versions.conflict(&id), Some(&here));
        // The clock of this node is behind, and its edit counts all the same.
        let settled = edit(&versions, 1, 5, "both");
        versions.join(settled.clone());
        assert_eq!(versions.latest(&id), Some(&settled));
        assert_eq!(versions.conflict(&id), None);
    }
}
