//! Persists the keys and bans that a node has received since its setup.
//!
//! Version 1 of the file has the line `castor-keys-v1`, then `origin` followed by the ids of the
//! node's initial keys, and then one line per record. Lines that start with `#` are comments. Later
//! releases must be able to read it.

use std::path::Path;

use anyhow::{Context as _, bail};
use castor_proto::seal::{KeyId, KeyLineage, KeyRing};
use zeroize::Zeroizing;

use super::state::{ClusterKeyState, KeyRecord, parse_key_id};
use castor_config::source::read_bounded;
use castor_util::files::{self, PRIVATE};

const HEADER: &str = "castor-keys-v1";

/// The state folder holds keys or secrets that are unrelated to the configured key ring.
#[derive(Debug, thiserror::Error)]
#[error("{} belongs to another join token or key ring, and was left as it is. To use its signing keys, second factors and bans, \
    restore the token or cluster.keyring_file that it was made with. To start without them, move its contents away; on \
    Kubernetes, delete the pod and its PersistentVolumeClaim", .0.display())]
pub struct ForeignStateError(std::path::PathBuf);

impl ForeignStateError {
    pub(super) fn from_file(path: &Path) -> Self {
        Self(path.parent().unwrap_or(path).to_owned())
    }
}

/// Reads the file, and merges it with the configured key ring. Returns `None` if they are
/// unrelated.
///
/// # Errors
/// Fails if the file cannot be read.
pub(super) fn open(
    path: &Path,
    ring: &KeyRing,
    lineage: &KeyLineage,
) -> anyhow::Result<Option<ClusterKeyState>> {
    let initial = ClusterKeyState::from_ring(ring);
    let text = match read_bounded(path) {
        Ok(text) => Zeroizing::new(text),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Some(initial)),
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    };
    let (mut stored, initial_keys) = parse(&text).with_context(|| path.display().to_string())?;
    let is_known = |id| initial_keys.contains(&id) || stored.has_seen(id);
    if !ring
        .iter()
        .map(|entry| entry.id())
        .chain(lineage.former_keys.iter().copied())
        .any(is_known)
    {
        return Ok(None);
    }
    // Do not re-add the initial keys. They may have been removed so long ago that their tombstones
    // are gone.
    let is_new = |record: &KeyRecord| !matches!(record, KeyRecord::Key(entry) if initial_keys.contains(&entry.key.id()));
    for record in initial.records().filter(is_new) {
        stored.merge(record);
    }
    Ok(Some(stored))
}

/// Returns the state and the ids of the initial keys.
fn parse(text: &str) -> anyhow::Result<(ClusterKeyState, Vec<KeyId>)> {
    let mut lines = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    match lines.next() {
        Some((_, HEADER)) => {}
        _ => bail!(
            "this is not a file of version 1: start the node with the release that wrote it, or \
             remove the file to get the keys from the other nodes"
        ),
    }
    let (mut state, mut initial_keys) = (ClusterKeyState::default(), Vec::new());
    for (index, line) in lines {
        if let Some(ids) = line.strip_prefix("origin ") {
            initial_keys.extend(ids.split(' ').filter_map(parse_key_id));
            continue;
        }
        let Some(record) = KeyRecord::parse(line) else {
            bail!(
                "line {}: cannot be parsed; remove the file to get the keys from the other nodes",
                index + 1
            );
        };
        state.merge(record);
    }
    Ok((state, initial_keys))
}

/// Replaces the file atomically.
///
/// # Errors
/// Fails if it cannot be written. The old file is then intact.
pub(super) fn write(
    path: &Path,
    state: &ClusterKeyState,
    initial_keys: &[KeyId],
) -> anyhow::Result<()> {
    let mut text = Zeroizing::new(String::with_capacity(8 << 10));
    text.push_str("# The keys of the cluster and its banned nodes, written by the node. Secret.\n");
    text.push_str(HEADER);
    text.push_str("\norigin");
    for id in initial_keys {
        text.push_str(&format!(" {id}"));
    }
    text.push('\n');
    for record in state.records() {
        text.push_str(&record.to_line());
        text.push('\n');
    }
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
    }
    files::write(path, text.as_bytes(), PRIVATE)
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::NodeName;
    use castor_proto::time::WallMs;

    use super::super::state::BanEntry;
    use super::super::state::tests::test_key;
    use super::*;

    fn open(path: &Path, ring: &KeyRing) -> anyhow::Result<ClusterKeyState> {
        super::open(path, ring, &KeyLineage::default()).map(Option::unwrap)
    }

    fn ring(id: u32) -> KeyRing {
        KeyRing::new(None, test_key(id, None).key, None).unwrap()
    }

    #[test]
    fn version_1_file_stays_readable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        std::fs::write(
            &path,
            "# comment\ncastor-keys-v1\norigin 00000001\n\
             key 00000001 1 1 AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI\n\
             key 00000002 2 50 AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM\n\
             key 00000003 3 - BAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQ\n\
             removed 00000009 40\nbanned n3 44\nallowed n4 45\n",
        )
        .unwrap();
        let state = open(&path, &ring(1)).unwrap();
        let loaded = state.ring().unwrap();
        assert_eq!(loaded.current().id(), KeyId(2));
        assert_eq!(loaded.get(KeyId(3)).unwrap().key().secret(), &[4; 32]);
        assert!(state.has_seen(KeyId(9)));
        assert_eq!(
            state.banned().map(NodeName::as_str).collect::<Vec<_>>(),
            ["n3"]
        );
        write(&path, &state, &[KeyId(1)]).unwrap();
        let reloaded = open(&path, &ring(1)).unwrap();
        assert!(
            reloaded
                .records()
                .map(|record| record.to_line())
                .eq(state.records().map(|record| record.to_line()))
        );
    }

    #[test]
    fn unrelated_ring_is_rejected_and_descendant_keeps_state() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let mut state = ClusterKeyState::from_ring(&ring(1));
        state.merge(KeyRecord::Key(test_key(2, Some(50))));
        let ban = BanEntry {
            since: WallMs::from_millis(1),
            banned: true,
        };
        state.merge(KeyRecord::Ban(NodeName::parse("n3").unwrap(), ban));
        write(&path, &state, &[KeyId(1)]).unwrap();
        assert!(
            super::open(&path, &ring(5), &KeyLineage::default())
                .unwrap()
                .is_none()
        );
        let descendant = super::open(
            &path,
            &ring(5),
            &KeyLineage::parse("# former keys: 00000002 00000004"),
        )
        .unwrap()
        .unwrap();
        assert_eq!(
            (descendant.sorted_keys().len(), descendant.banned().count()),
            (3, 1)
        );
        assert_eq!(open(&path, &ring(1)).unwrap().sorted_keys().len(), 2);
    }

    #[test]
    fn initial_key_stays_removed_after_many_rotations() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let mut state = ClusterKeyState::from_ring(&ring(1));
        for id in 2..300 {
            state.merge(KeyRecord::Key(test_key(id, Some(u64::from(id)))));
            state.merge(KeyRecord::Removed(
                KeyId(id - 1),
                WallMs::from_millis(u64::from(id)),
            ));
        }
        assert!(
            !state.has_seen(KeyId(1)),
            "precondition: the removal is forgotten"
        );
        write(&path, &state, &[KeyId(1)]).unwrap();
        let loaded = open(&path, &ring(1)).unwrap().ring().unwrap();
        assert_eq!(
            loaded.iter().map(|entry| entry.id()).collect::<Vec<_>>(),
            [KeyId(299)]
        );
    }

    #[test]
    fn malformed_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        for (text, expected) in [
            ("", "version 1"),
            ("castor-keys-v2\n", "version 1"),
            ("castor-keys-v1\nkey x\n", "line 2"),
        ] {
            std::fs::write(&path, text).unwrap();
            let error = format!("{:#}", open(&path, &ring(1)).unwrap_err());
            assert!(
                error.contains(expected) && !error.contains("key x"),
                "{error}"
            );
        }
    }
}
