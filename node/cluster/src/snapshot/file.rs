//! The file in which a node keeps the sessions while the whole cluster is stopped.
//!
//! Version 1: the line `castor-sessions-v1`, then blocks: length (4 bytes, little-endian), key id (4), nonce (24),
//! ciphertext and tag. The first block has the [`Head`], the others lists of entries, the last one an empty list. Each
//! block is bound to its place, so none can be moved, left out or taken from another file.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use castor_proto::codec;
use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::seal::aead::{NONCE_BYTES, Nonce, TAG_BYTES, open_in_place, seal_in_place};
use castor_proto::seal::{KeyId, KeyRing, Purpose};
use castor_replication::engine::Store;
use zeroize::Zeroizing;

use castor_util::clock::Rng;
use castor_util::files::PRIVATE;

const FIRST_LINE: &[u8] = b"castor-sessions-v1\n";
/// A block ends when it has this many bytes or entries.
const BLOCK_BYTES: usize = 512 << 10;
const BLOCK_ENTRIES: usize = 2_000;
/// No block is larger: the last entry of a block may have 64 KiB and a list of applications.
const BLOCK_MAX: usize = 4 << 20;

/// What the file is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Head {
    /// The stop that all these members agreed on.
    pub(super) stop: String,
    /// The nodes that were stopped, each with the process that ended.
    pub(super) members: Vec<Member>,
    /// Ticket time minus the date, in milliseconds, when the node was stopped.
    pub(super) ahead_ms: i64,
}

struct Writer<'a> {
    file: BufWriter<File>,
    ring: &'a KeyRing,
    rng: &'a Rng,
    stop: &'a str,
    place: u64,
}

impl Writer<'_> {
    fn block(&mut self, plain: Vec<u8>) -> anyhow::Result<()> {
        let mut bytes = Zeroizing::new(plain);
        let (key, nonce) = (self.ring.current(), self.rng.bytes::<NONCE_BYTES>());
        let bound = bound(self.stop, self.place);
        let tag = seal_in_place(key.subkey(Purpose::Snapshot), &nonce, &bound, &mut bytes)?;
        let length = u32::try_from(bytes.len() + TAG_BYTES)?;
        for part in [
            &length.to_le_bytes()[..],
            &key.id().0.to_le_bytes(),
            &nonce,
            &bytes,
            &tag,
        ] {
            self.file.write_all(part)?;
        }
        self.place += 1;
        Ok(())
    }
}

/// The head is read before its stop is known.
fn bound(stop: &str, place: u64) -> Vec<u8> {
    let stop = if place == 0 { "" } else { stop };
    [&place.to_le_bytes()[..], stop.as_bytes()].concat()
}

/// Writes all sessions and proxy-granting tickets, and the marks of ended ones; returns how many.
///
/// # Errors
/// The file cannot be written.
pub(super) fn write(
    path: &Path,
    head: &Head,
    store: &Store,
    ring: &KeyRing,
    rng: &Rng,
) -> anyhow::Result<u64> {
    let shown = || format!("cannot write {}", path.display());
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).with_context(shown)?;
    }
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(PRIVATE)
        .open(path);
    let mut writer = Writer {
        file: BufWriter::new(file.with_context(shown)?),
        ring,
        rng,
        stop: &head.stop,
        place: 0,
    };
    writer.file.write_all(FIRST_LINE).with_context(shown)?;
    let words = (head.stop.clone(), head.members.clone(), head.ahead_ms);
    writer.block(codec::encode(&words)).with_context(shown)?;
    let (mut block, mut bytes, mut count) = (Vec::new(), 0, 0);
    let mut written = Ok(());
    store.visit_all(&mut |entry| {
        bytes += codec::encode(&entry).len();
        block.push(entry);
        count += 1;
        if bytes >= BLOCK_BYTES || block.len() >= BLOCK_ENTRIES {
            written = writer.block(codec::encode(&std::mem::take(&mut block)));
            bytes = 0;
        }
        written.is_ok()
    });
    written.with_context(shown)?;
    if !block.is_empty() {
        writer.block(codec::encode(&block)).with_context(shown)?;
    }
    writer
        .block(codec::encode(&Vec::<Entry>::new()))
        .with_context(shown)?;
    let file = writer.file.into_inner().with_context(shown)?;
    file.sync_all().with_context(shown)?;
    Ok(count)
}

/// A file that is being read.
pub(super) struct Reader<'a> {
    file: BufReader<File>,
    ring: &'a KeyRing,
    place: u64,
    pub(super) head: Head,
}

impl<'a> Reader<'a> {
    /// Reads the head; `None` if there is no file.
    ///
    /// # Errors
    /// It cannot be read, is of another version, or was changed.
    pub(super) fn open(path: &Path, ring: &'a KeyRing) -> anyhow::Result<Option<Self>> {
        let file = match File::open(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let head = Head {
            stop: String::new(),
            members: Vec::new(),
            ahead_ms: 0,
        };
        let mut reader = Self {
            file: BufReader::new(file),
            ring,
            place: 0,
            head,
        };
        let mut first = [0; FIRST_LINE.len()];
        reader.file.read_exact(&mut first)?;
        ensure!(first == FIRST_LINE, "a later release has written it");
        let (stop, members, ahead_ms) = codec::decode(&reader.block()?)?;
        reader.head = Head {
            stop,
            members,
            ahead_ms,
        };
        Ok(Some(reader))
    }

    /// The next entries; none at the end of the file.
    ///
    /// # Errors
    /// The file was changed, or is cut off.
    pub(super) fn entries(&mut self) -> anyhow::Result<Vec<Entry>> {
        let entries: Vec<Entry> = codec::decode(&self.block()?)?;
        ensure!(
            entries.iter().all(Entry::check),
            "an entry is beyond its limits"
        );
        Ok(entries)
    }

    fn block(&mut self) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let mut number = || {
            let mut bytes = [0; 4];
            self.file
                .read_exact(&mut bytes)
                .map(|()| u32::from_le_bytes(bytes))
        };
        let (length, key) = (number()? as usize, KeyId(number()?));
        ensure!((TAG_BYTES..=BLOCK_MAX).contains(&length), "it was changed");
        let mut nonce: Nonce = [0; NONCE_BYTES];
        self.file.read_exact(&mut nonce)?;
        let mut bytes = Zeroizing::new(vec![0; length]);
        self.file.read_exact(&mut bytes)?;
        let (plain, tag) = bytes
            .split_last_chunk_mut::<TAG_BYTES>()
            .context("it was changed")?;
        let Some(key) = self.ring.get(key) else {
            bail!("this node does not have the key {key}");
        };
        let bound = bound(&self.head.stop, self.place);
        let tag = *tag;
        ensure!(
            open_in_place(key.subkey(Purpose::Snapshot), &nonce, &bound, plain, &tag),
            "it was changed"
        );
        self.place += 1;
        let length = bytes.len() - TAG_BYTES;
        bytes.truncate(length);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::{Incarnation, NodeName};
    use castor_proto::ticket::TicketKind;
    use castor_replication::engine::NewReusable;

    use super::*;
    use castor_ops::testing;

    #[tokio::test]
    async fn sessions_survive_the_file_and_nothing_else_opens() {
        let node = testing::node(0);
        node.until(castor_replication::driver::Readiness::Ready)
            .await;
        for _ in 0..3 {
            let principal = castor_proto::ticket::Principal {
                id: "ada".into(),
                attributes: Vec::new(),
            };
            let tgt = castor_proto::ticket::Tgt {
                principal,
                authenticated_at: 1,
                handler: "test".into(),
                remember_me: false,
                client_address: String::new(),
            };
            let new = NewReusable {
                id: None,
                life_ms: 60_000,
                idle_ms: 0,
                ancestors: Vec::new(),
                payload: castor_proto::ticket::Payload::Tgt(tgt),
                key_id: None,
                fields: castor_proto::fields::Fields::default(),
            };
            node.handle.create(new).await.unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state/sessions");
        let ring = node.handle.keyring();
        let me = Member {
            node: NodeName::parse("cas1").unwrap(),
            incarnation: Incarnation([7; 16]),
        };
        let head = Head {
            stop: "abc".into(),
            members: vec![me],
            ahead_ms: -5,
        };
        let rng = Rng::system();
        assert!(Reader::open(&path, &ring).unwrap().is_none());
        assert_eq!(
            write(&path, &head, node.handle.store(), &ring, &rng).unwrap(),
            3
        );
        let mut reader = Reader::open(&path, &ring).unwrap().unwrap();
        assert_eq!(reader.head, head);
        let entries = reader.entries().unwrap();
        assert!(entries.len() == 3 && entries.iter().all(|entry| entry.kind == TicketKind::Tgt));
        assert_eq!(reader.entries().unwrap(), []);

        let whole = std::fs::read(&path).unwrap();
        let text = String::from_utf8_lossy(&whole);
        assert!(!text.contains("ada"), "the file is encrypted");
        let readable = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let mut reader = Reader::open(&path, &ring).ok().flatten()?;
            while !reader.entries().ok()?.is_empty() {}
            Some(())
        };
        assert!(readable(&whole).is_some());
        for at in [3, 30, whole.len() / 2, whole.len() - 1] {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert!(readable(&changed).is_none(), "changed at {at}");
            assert!(readable(&whole[..at]).is_none(), "cut off at {at}");
        }
    }
}
