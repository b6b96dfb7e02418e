//! The file format of a session snapshot.
//!
//! Version 1 is the line `castor-sessions-v1`, followed by blocks: length (4 bytes, little-endian),
//! key id (4), nonce (24), ciphertext and tag. The first block holds the [`SnapshotHeader`], the
//! others hold lists of entries, and an empty list ends the file. Each block is bound to its index
//! and the stop id, so blocks cannot be reordered, dropped or copied from another snapshot.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use castor_proto::codec;
use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::seal::aead::{NONCE_BYTES, Nonce, TAG_BYTES, open_in_place, seal_in_place};
use castor_proto::seal::{KeyId, KeyPurpose, KeyRing};
use castor_replication::engine::TicketStore;
use zeroize::Zeroizing;

use castor_util::clock::Rng;
use castor_util::files::PRIVATE;

const MAGIC: &[u8] = b"castor-sessions-v1\n";
/// A block ends when it has this many bytes or entries.
const BLOCK_BYTES: usize = 512 << 10;
const BLOCK_ENTRIES: usize = 2_000;
/// A block can exceed `BLOCK_BYTES` by one entry, which has up to 64 KiB plus its visited services.
const MAX_BLOCK_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SnapshotHeader {
    /// Identifies the shutdown.
    pub(super) stop_id: String,
    /// The members that were stopped.
    pub(super) members: Vec<Member>,
    /// Ticket time minus wall-clock time, in milliseconds, when the node was stopped.
    pub(super) clock_offset_ms: i64,
}

struct SnapshotWriter<'a> {
    file: BufWriter<File>,
    ring: &'a KeyRing,
    rng: &'a Rng,
    stop_id: &'a str,
    block_index: u64,
}

impl SnapshotWriter<'_> {
    fn write_block(&mut self, plain: Vec<u8>) -> anyhow::Result<()> {
        let mut bytes = Zeroizing::new(plain);
        let (key, nonce) = (self.ring.current(), self.rng.bytes::<NONCE_BYTES>());
        let aad = associated_data(self.stop_id, self.block_index);
        let tag = seal_in_place(key.subkey(KeyPurpose::Snapshot), &nonce, &aad, &mut bytes)?;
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
        self.block_index += 1;
        Ok(())
    }
}

/// The header is not bound to the stop id, which is unknown until the header is read.
fn associated_data(stop_id: &str, block_index: u64) -> Vec<u8> {
    let stop_id = if block_index == 0 { "" } else { stop_id };
    [&block_index.to_le_bytes()[..], stop_id.as_bytes()].concat()
}

/// Writes all sessions, PGTs and their tombstones, and returns the number of entries.
///
/// # Errors
/// Fails if the file cannot be written.
pub(super) fn write(
    path: &Path,
    header: &SnapshotHeader,
    store: &TicketStore,
    ring: &KeyRing,
    rng: &Rng,
) -> anyhow::Result<u64> {
    let context = || format!("cannot write {}", path.display());
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).with_context(context)?;
    }
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(PRIVATE)
        .open(path);
    let mut writer = SnapshotWriter {
        file: BufWriter::new(file.with_context(context)?),
        ring,
        rng,
        stop_id: &header.stop_id,
        block_index: 0,
    };
    writer.file.write_all(MAGIC).with_context(context)?;
    let fields = (
        header.stop_id.clone(),
        header.members.clone(),
        header.clock_offset_ms,
    );
    writer
        .write_block(codec::encode(&fields))
        .with_context(context)?;
    let (mut block, mut bytes, mut count) = (Vec::new(), 0, 0);
    let mut written = Ok(());
    store.visit_all(&mut |entry| {
        bytes += codec::encode(&entry).len();
        block.push(entry);
        count += 1;
        if bytes >= BLOCK_BYTES || block.len() >= BLOCK_ENTRIES {
            written = writer.write_block(codec::encode(&std::mem::take(&mut block)));
            bytes = 0;
        }
        written.is_ok()
    });
    written.with_context(context)?;
    if !block.is_empty() {
        writer
            .write_block(codec::encode(&block))
            .with_context(context)?;
    }
    writer
        .write_block(codec::encode(&Vec::<Entry>::new()))
        .with_context(context)?;
    let file = writer.file.into_inner().with_context(context)?;
    file.sync_all().with_context(context)?;
    Ok(count)
}

pub(super) struct SnapshotReader<'a> {
    file: BufReader<File>,
    ring: &'a KeyRing,
    block_index: u64,
    pub(super) header: SnapshotHeader,
}

impl<'a> SnapshotReader<'a> {
    /// Opens a snapshot and reads its header. Returns `None` if there is no file.
    ///
    /// # Errors
    /// Fails if the file is unreadable, corrupt or of another version.
    pub(super) fn open(path: &Path, ring: &'a KeyRing) -> anyhow::Result<Option<Self>> {
        let file = match File::open(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let header = SnapshotHeader {
            stop_id: String::new(),
            members: Vec::new(),
            clock_offset_ms: 0,
        };
        let mut reader = Self {
            file: BufReader::new(file),
            ring,
            block_index: 0,
            header,
        };
        let mut magic = [0; MAGIC.len()];
        reader.file.read_exact(&mut magic)?;
        ensure!(magic == MAGIC, "a later release has written it");
        let (stop_id, members, clock_offset_ms) = codec::decode(&reader.read_block()?)?;
        reader.header = SnapshotHeader {
            stop_id,
            members,
            clock_offset_ms,
        };
        Ok(Some(reader))
    }

    /// Reads the next block of entries. An empty list marks the end.
    ///
    /// # Errors
    /// Fails if the file is corrupt or truncated.
    pub(super) fn next_entries(&mut self) -> anyhow::Result<Vec<Entry>> {
        let entries: Vec<Entry> = codec::decode(&self.read_block()?)?;
        ensure!(
            entries.iter().all(Entry::is_valid),
            "an entry is beyond its limits"
        );
        Ok(entries)
    }

    fn read_block(&mut self) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let mut read_u32 = || {
            let mut bytes = [0; 4];
            self.file
                .read_exact(&mut bytes)
                .map(|()| u32::from_le_bytes(bytes))
        };
        let (length, key) = (read_u32()? as usize, KeyId(read_u32()?));
        ensure!(
            (TAG_BYTES..=MAX_BLOCK_BYTES).contains(&length),
            "it was changed"
        );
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
        let aad = associated_data(&self.header.stop_id, self.block_index);
        let tag = *tag;
        ensure!(
            open_in_place(key.subkey(KeyPurpose::Snapshot), &nonce, &aad, plain, &tag),
            "it was changed"
        );
        self.block_index += 1;
        let length = bytes.len() - TAG_BYTES;
        bytes.truncate(length);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::{Incarnation, NodeName};
    use castor_proto::ticket::TicketKind;
    use castor_proto::time::TicketTime;
    use castor_replication::engine::NewReusableTicket;

    use super::*;
    use castor_ops::testing;

    #[tokio::test]
    async fn snapshot_round_trips_and_detects_tampering() {
        let node = testing::start_replica(0);
        node.wait_for(castor_replication::driver::Readiness::Ready)
            .await;
        for _ in 0..3 {
            let principal = castor_proto::ticket::Principal {
                id: "ada".into(),
                attributes: Vec::new(),
            };
            let tgt = castor_proto::ticket::Tgt {
                principal,
                authenticated_at: TicketTime::from_millis(1),
                handler: "test".into(),
                remember_me: false,
                client_address: String::new(),
            };
            let new = NewReusableTicket {
                id: None,
                lifetime_ms: 60_000,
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
        let header = SnapshotHeader {
            stop_id: "abc".into(),
            members: vec![me],
            clock_offset_ms: -5,
        };
        let rng = Rng::system();
        assert!(SnapshotReader::open(&path, &ring).unwrap().is_none());
        assert_eq!(
            write(&path, &header, node.handle.store(), &ring, &rng).unwrap(),
            3
        );
        let mut reader = SnapshotReader::open(&path, &ring).unwrap().unwrap();
        assert_eq!(reader.header, header);
        let entries = reader.next_entries().unwrap();
        assert!(entries.len() == 3 && entries.iter().all(|entry| entry.kind == TicketKind::Tgt));
        assert_eq!(reader.next_entries().unwrap(), []);

        let original = std::fs::read(&path).unwrap();
        let text = String::from_utf8_lossy(&original);
        assert!(!text.contains("ada"), "the file is encrypted");
        let try_read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let mut reader = SnapshotReader::open(&path, &ring).ok().flatten()?;
            while !reader.next_entries().ok()?.is_empty() {}
            Some(())
        };
        assert!(try_read(&original).is_some());
        for offset in [3, 30, original.len() / 2, original.len() - 1] {
            let mut changed = original.clone();
            changed[offset] ^= 1;
            assert!(
                try_read(&changed).is_none(),
                "undetected bit flip at {offset}"
            );
            assert!(
                try_read(&original[..offset]).is_none(),
                "undetected truncation at {offset}"
            );
        }
    }
}
