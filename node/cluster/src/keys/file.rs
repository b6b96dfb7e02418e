//! Where a node keeps the keys and bans that it has learnt since it was set up.
//!
//! Version 1 of the file: the line `castor-keys-v1`, then `origin` and the ids of the keys that the node was set up with, then
//! one line for each fact; lines that start with `#` are comments. A later version must read it.

use std::path::Path;

use anyhow::{Context as _, bail};
use castor_proto::seal::{KeyId, KeyRing, Lineage};
use zeroize::Zeroizing;

use super::state::{Fact, State, key_id};
use castor_config::source::read_bounded;
use castor_util::files::{self, PRIVATE};

const FIRST_LINE: &str = "castor-keys-v1";

/// The state folder has keys or secrets that the configured key ring does not lead to.
#[derive(Debug, thiserror::Error)]
#[error("{} belongs to another join token or key ring, and was left as it is. To use its signing keys, second factors and bans, \
    restore the token or cluster.keyring_file that it was made with. To start without them, move its contents away; on \
    Kubernetes, delete the pod and its PersistentVolumeClaim", .0.display())]
pub struct ForeignState(std::path::PathBuf);

impl ForeignState {
    pub(super) fn of_file(path: &Path) -> Self {
        Self(path.parent().unwrap_or(path).to_owned())
    }
}

/// Reads the file, and puts it together with the key file that the node was set up with. `None` if they are unrelated.
///
/// # Errors
/// The file cannot be read.
pub(super) fn open(
    path: &Path,
    ring: &KeyRing,
    lineage: &Lineage,
) -> anyhow::Result<Option<State>> {
    let fresh = State::of_ring(ring);
    let text = match read_bounded(path) {
        Ok(text) => Zeroizing::new(text),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Some(fresh)),
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    };
    let (mut stored, origin) = parse(&text).with_context(|| path.display().to_string())?;
    let is_known = |id| origin.contains(&id) || stored.has_met(id);
    if !ring
        .iter()
        .map(|entry| entry.id())
        .chain(lineage.former_keys.iter().copied())
        .any(is_known)
    {
        return Ok(None);
    }
    // What the cluster has removed since, however long ago, stays so.
    let new = |fact: &Fact| !matches!(fact, Fact::Key(held) if origin.contains(&held.key.id()));
    for fact in fresh.facts().filter(new) {
        stored.learn(fact);
    }
    Ok(Some(stored))
}

/// The state, and the keys that the node was set up with.
fn parse(text: &str) -> anyhow::Result<(State, Vec<KeyId>)> {
    let mut lines = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    match lines.next() {
        Some((_, FIRST_LINE)) => {}
        _ => bail!(
            "this is not a file of version 1: start the node with the release that wrote it, or \
             remove the file to get the keys from the other nodes"
        ),
    }
    let (mut state, mut origin) = (State::default(), Vec::new());
    for (index, line) in lines {
        if let Some(ids) = line.strip_prefix("origin ") {
            origin.extend(ids.split(' ').filter_map(key_id));
            continue;
        }
        let Some(fact) = Fact::parse(line) else {
            bail!(
                "line {}: cannot be parsed; remove the file to get the keys from the other nodes",
                index + 1
            );
        };
        state.learn(fact);
    }
    Ok((state, origin))
}

/// Replaces the file.
///
/// # Errors
/// It cannot be written; the old one is still there.
pub(super) fn write(path: &Path, state: &State, origin: &[KeyId]) -> anyhow::Result<()> {
    let mut text = Zeroizing::new(String::with_capacity(8 << 10));
    text.push_str("# The keys of the cluster and its banned nodes, written by the node. Secret.\n");
    text.push_str(FIRST_LINE);
    text.push_str("\norigin");
    for id in origin {
        text.push_str(&format!(" {id}"));
    }
    text.push('\n');
    for fact in state.facts() {
        text.push_str(&fact.line());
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

    use super::super::state::Ban;
    use super::super::state::tests::held;
    use super::*;

    fn open(path: &Path, ring: &KeyRing) -> anyhow::Result<State> {
        super::open(path, ring, &Lineage::default()).map(Option::unwrap)
    }

    fn ring(id: u32) -> KeyRing {
        KeyRing::new(None, held(id, None).key, None).unwrap()
    }

    /// What version 1 of the file looks like, for ever.
    #[test]
    fn a_stored_file_opens_in_every_later_version() {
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
        let found = state.ring().unwrap();
        assert_eq!(found.current().id(), KeyId(2));
        assert_eq!(found.get(KeyId(3)).unwrap().key().secret(), &[4; 32]);
        assert!(state.has_met(KeyId(9)));
        assert_eq!(
            state.banned().map(NodeName::as_str).collect::<Vec<_>>(),
            ["n3"]
        );
        write(&path, &state, &[KeyId(1)]).unwrap();
        let again = open(&path, &ring(1)).unwrap();
        assert!(
            again
                .facts()
                .map(|fact| fact.line())
                .eq(state.facts().map(|fact| fact.line()))
        );
    }

    #[test]
    fn an_unrelated_ring_is_refused_and_a_descendant_keeps_the_state() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let mut state = State::of_ring(&ring(1));
        state.learn(Fact::Key(held(2, Some(50))));
        let ban = Ban {
            since: 1,
            banned: true,
        };
        state.learn(Fact::Ban(NodeName::parse("n3").unwrap(), ban));
        write(&path, &state, &[KeyId(1)]).unwrap();
        assert!(
            super::open(&path, &ring(5), &Lineage::default())
                .unwrap()
                .is_none()
        );
        let later = super::open(
            &path,
            &ring(5),
            &Lineage::parse("# former keys: 00000002 00000004"),
        )
        .unwrap()
        .unwrap();
        assert_eq!((later.in_order().len(), later.banned().count()), (3, 1));
        assert_eq!(open(&path, &ring(1)).unwrap().in_order().len(), 2);
    }

    #[test]
    fn the_first_key_stays_removed_however_often_keys_have_changed_since() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let mut state = State::of_ring(&ring(1));
        for id in 2..300 {
            state.learn(Fact::Key(held(id, Some(u64::from(id)))));
            state.learn(Fact::Removed(KeyId(id - 1), u64::from(id)));
        }
        assert!(
            !state.has_met(KeyId(1)),
            "this is only of use when the removal is forgotten"
        );
        write(&path, &state, &[KeyId(1)]).unwrap();
        let found = open(&path, &ring(1)).unwrap().ring().unwrap();
        assert_eq!(
            found.iter().map(|entry| entry.id()).collect::<Vec<_>>(),
            [KeyId(299)]
        );
    }

    #[test]
    fn a_file_that_is_not_understood_is_an_error_and_not_an_empty_ring() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        for (text, says) in [
            ("", "version 1"),
            ("castor-keys-v2\n", "version 1"),
            ("castor-keys-v1\nkey x\n", "line 2"),
        ] {
            std::fs::write(&path, text).unwrap();
            let error = format!("{:#}", open(&path, &ring(1)).unwrap_err());
            assert!(error.contains(says) && !error.contains("key x"), "{error}");
        }
    }
}
