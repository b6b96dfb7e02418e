//! Tests of the files, with a real store.

use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use castor_cluster::tickets::MARKER_LIFETIME_MS;
use castor_ops::testing::{TestReplica, start_replica};
use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::ids::{Incarnation, Member, NodeName};
use castor_proto::journal::{JournalContents, JournalHeader};
use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
use castor_proto::ticket::{Payload, Principal, Tgt, TicketBody, TicketKey, TicketKind};
use castor_proto::time::{TicketTime, WallMs};
use castor_replication::driver::Readiness;
use castor_replication::engine::JournalSection::{self, Revocations, Sessions};
use castor_replication::engine::{NewReusableTicket, WriteOutcome, WriteScope};
use castor_util::clock::Rng;
use tempfile::TempDir;

use crate::journal::{Journal, WriteSource};
use crate::{JournalError, JournalFolder};

const USER: &str = "ada.lovelace";

fn name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

fn ring(id: u8) -> Arc<KeyRing> {
    let key = ClusterKey::new(KeyId(id.into()), [id; 32].into(), WallMs::ZERO);
    Arc::new(KeyRing::new(None, key, None).unwrap())
}

fn header() -> JournalHeader {
    JournalHeader {
        contents: Some(JournalContents {
            writer: Incarnation([1; 16]),
            roster: vec![Member {
                node: name("cas2"),
                incarnation: Incarnation([2; 16]),
            }],
            written_at: TicketTime::from_millis(2_000),
            written_wall: WallMs::from_millis(3_000),
        }),
        never_served: vec![Incarnation([3; 16])],
        serving_since: TicketTime::from_millis(1_000),
        members: vec![name("cas2"), name("cas3")],
    }
}

fn copy_folder(from: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }
    copy
}

fn load(
    path: &Path,
    ring: Arc<KeyRing>,
    section: JournalSection,
) -> Result<Vec<Entry>, JournalError> {
    let folder = JournalFolder::lock(path)?;
    let (journal, found) = Journal::open(&folder, &name("cas1"), ring)?.unwrap();
    assert_eq!(found, header());
    let mut all = Vec::new();
    journal.read(section, |entries, _| {
        all.extend(entries);
        ControlFlow::Continue(())
    })?;
    Ok(all)
}

struct Fixture {
    node: TestReplica,
    journal: Journal,
    folder: JournalFolder,
    dir: TempDir,
    ring: Arc<KeyRing>,
}

impl Fixture {
    async fn new() -> Self {
        let (node, dir) = (start_replica(0), tempfile::tempdir().unwrap());
        node.wait_for(Readiness::Ready).await;
        let folder = JournalFolder::lock(dir.path()).unwrap();
        let journal = Journal::create(&folder, &name("cas1"), ring(1), &Rng::system()).unwrap();
        Self {
            node,
            journal,
            folder,
            dir,
            ring: ring(1),
        }
    }

    /// Creates sessions of about 8 KB.
    async fn log_in(&self, count: usize) -> Vec<TicketKey> {
        let attributes = vec![("groups".into(), vec!["g".repeat(1_000); 8])];
        let session = NewReusableTicket {
            id: None,
            lifetime_ms: 3_600_000,
            idle_ms: 0,
            ancestors: Vec::new(),
            payload: Payload::Tgt(Tgt {
                principal: Principal {
                    id: USER.into(),
                    attributes,
                },
                authenticated_at: TicketTime::from_millis(1),
                handler: "test".into(),
                remember_me: false,
                client_address: String::new(),
            }),
            key_id: None,
            fields: Default::default(),
        };
        let mut keys = Vec::new();
        for _ in 0..count {
            keys.push(
                self.node
                    .handle
                    .create(session.clone())
                    .await
                    .unwrap()
                    .body
                    .key(),
            );
        }
        keys
    }

    async fn log_out(&self, key: TicketKey) {
        let destroyed = self
            .node
            .handle
            .destroy_key(key, TicketKind::Tgt, DestroyReason::Logout);
        destroyed.await.unwrap();
    }

    fn write(&mut self, scope: WriteScope) -> Result<WriteOutcome, JournalError> {
        let handle = &self.node.handle;
        let source = WriteSource {
            store: handle.store(),
            ring: &self.ring,
            rng: &Rng::system(),
            now: handle.now(),
        };
        self.journal.write(&self.folder, header(), scope, &source)
    }

    fn write_changes(&mut self, keys: &[TicketKey]) -> WriteOutcome {
        self.write(WriteScope::Changes(keys.to_vec())).unwrap()
    }

    /// Writes until no compaction is left, and returns the size on disk.
    fn settle(&mut self) -> u64 {
        let mut outcomes = (0..100).map(|_| self.write_changes(&[])).skip(1);
        outcomes
            .find(|outcome| !outcome.has_more_work)
            .unwrap()
            .bytes
    }

    /// Returns the files as a killed process leaves them.
    fn crash(&self) -> TempDir {
        copy_folder(self.dir.path())
    }

    fn load(&self, section: JournalSection) -> Vec<Entry> {
        load(self.crash().path(), Arc::clone(&self.ring), section).unwrap()
    }
}

#[tokio::test]
async fn newest_state_is_loaded_from_private_encrypted_files() {
    let mut fixture = Fixture::new().await;
    let keys = fixture.log_in(1).await;
    fixture.write_changes(&keys);
    let mut entry = fixture.node.handle.store().entry(&keys[0]).unwrap();
    entry.last_used = entry.last_used + 1;
    fixture
        .node
        .handle
        .restore(vec![entry.clone()], false)
        .await
        .unwrap();
    fixture.write_changes(&keys);
    assert_eq!(fixture.load(Sessions), [entry.clone()]);
    fixture.log_out(entry.key).await;
    fixture.write_changes(&keys);
    entry.destroyed = Some(DestroyReason::Logout);
    assert_eq!(fixture.load(Revocations), [entry]);
    for file in fs::read_dir(fixture.dir.path())
        .unwrap()
        .map(Result::unwrap)
    {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!String::from_utf8_lossy(&fs::read(file.path()).unwrap()).contains(USER));
    }
}

#[tokio::test]
async fn markers_are_not_written_but_tombstones_of_unknown_grants_are() {
    let mut fixture = Fixture::new().await;
    let [marker, grant] = [DestroyReason::Operator, DestroyReason::Logout].map(|reason| {
        let expiry = fixture.node.handle.now() + MARKER_LIFETIME_MS;
        let mut entry = Entry::bottom(TicketKey([reason as u8; 16]), TicketKind::Pgt, expiry);
        entry.destroyed = Some(reason);
        entry
    });
    let keys = [marker.key, grant.key];
    fixture
        .node
        .handle
        .restore(vec![marker, grant.clone()], false)
        .await
        .unwrap();
    fixture.write_changes(&keys);
    assert_eq!(fixture.load(Revocations), [grant]);
}

#[tokio::test]
async fn size_follows_the_live_sessions_and_compaction_loses_none() {
    let mut fixture = Fixture::new().await;
    let keys = fixture.log_in(1_100).await;
    assert!(
        !fixture
            .write(WriteScope::Rewrite(Vec::new()))
            .unwrap()
            .is_complete
    );
    let initial = fixture.settle();
    for (round, used) in keys.chunks(100).cycle().take(66).enumerate() {
        let bytes = fixture.write_changes(used).bytes;
        assert!(
            bytes < 5 * initial,
            "{bytes} after {round} writes, {initial} at first"
        );
        if round % 7 == 0 {
            assert_eq!(fixture.load(Sessions).len(), keys.len());
        }
    }
    for key in &keys[1..] {
        fixture.node.handle.store().inject_loss(key);
    }
    fixture.settle();
    let bytes = fixture.settle();
    assert!(bytes < initial * 2 / 3, "{bytes}, {initial} at first");
    assert_eq!(fixture.load(Sessions).len(), 1);
}

#[tokio::test]
async fn rewrite_drops_the_old_entries_at_once() {
    let mut fixture = Fixture::new().await;
    let old = fixture.log_in(1).await;
    fixture.write_changes(&old);
    fixture.node.handle.store().inject_loss(&old[0]);
    fixture.log_in(400).await;
    assert!(
        !fixture
            .write(WriteScope::Rewrite(Vec::new()))
            .unwrap()
            .is_complete
    );
    assert!(
        fixture
            .load(Sessions)
            .iter()
            .all(|entry| entry.key != old[0])
    );
}

#[tokio::test]
async fn key_rotation_encrypts_everything_again() {
    let mut fixture = Fixture::new().await;
    let keys = fixture.log_in(3).await;
    fixture.write_changes(&keys);
    fixture.ring = ring(2);
    fixture.settle();
    assert_eq!(fixture.load(Sessions).len(), 3);
    let with_old_key = load(fixture.crash().path(), ring(1), Sessions);
    assert!(matches!(
        with_old_key,
        Err(JournalError::UnknownKey(KeyId(2)))
    ));
}

#[tokio::test]
async fn damage_never_hides_a_revocation() {
    let mut fixture = Fixture::new().await;
    let keys = fixture.log_in(2).await;
    fixture.write_changes(&keys);
    fixture.log_out(keys[0]).await;
    fixture.write_changes(&keys[..1]);
    let mut refused = 0;
    for file in ["journal", "journal-wal", "sessions.taken"] {
        let intact = fs::read(fixture.dir.path().join(file)).unwrap();
        for at in (0..intact.len()).step_by(intact.len() / 23) {
            let mut flipped = intact.clone();
            flipped[at] ^= 0x11;
            for bytes in [&flipped[..], &intact[..at]] {
                let copy = fixture.crash();
                fs::write(copy.path().join(file), bytes).unwrap();
                match load(copy.path(), ring(1), Revocations) {
                    Ok(entries) => assert_eq!(entries.len(), 1, "{file} at {at}"),
                    Err(_) => refused += 1,
                }
            }
        }
    }
    assert!(refused > 46, "{refused}");
    for sql in [
        "DELETE FROM revocations",
        "UPDATE revocations SET record = (SELECT record FROM sessions)",
    ] {
        let copy = fixture.crash();
        rusqlite::Connection::open(copy.path().join("journal"))
            .unwrap()
            .execute_batch(sql)
            .unwrap();
        assert!(matches!(
            load(copy.path(), ring(1), Revocations),
            Err(JournalError::Damaged)
        ));
    }
}

#[tokio::test]
async fn unwritten_tail_is_not_damage() {
    let mut fixture = Fixture::new().await;
    let keys = fixture.log_in(2).await;
    fixture.write_changes(&keys[..1]);
    let copy = fixture.crash();
    fixture.write_changes(&keys[1..]);
    let log = fs::read(fixture.dir.path().join("journal-wal")).unwrap();
    fs::write(copy.path().join("journal-wal"), &log[..log.len() - 100]).unwrap();
    assert_eq!(load(copy.path(), ring(1), Sessions).unwrap().len(), 1);
}

#[tokio::test]
async fn journal_needs_its_stamp_its_node_and_the_lock() {
    let mut fixture = Fixture::new().await;
    fixture.write_changes(&[]);
    assert!(matches!(
        JournalFolder::lock(fixture.dir.path()),
        Err(JournalError::InUse)
    ));
    let copy = fixture.crash();
    let as_other_node = Journal::open(
        &JournalFolder::lock(copy.path()).unwrap(),
        &name("cas2"),
        ring(1),
    );
    assert!(matches!(as_other_node, Err(JournalError::Damaged)));
    fs::remove_file(fixture.dir.path().join("sessions.taken")).unwrap();
    assert!(matches!(
        load(fixture.crash().path(), ring(1), Sessions),
        Err(JournalError::Outdated)
    ));
    assert!(matches!(
        fixture.write(WriteScope::HeaderOnly),
        Err(JournalError::Removed)
    ));
}

/// Never regenerate these files: every later release must open them.
#[test]
fn version_1_opens() {
    let copy = copy_folder(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1"));
    for (section, destroyed) in [(Sessions, None), (Revocations, Some(DestroyReason::Logout))] {
        let [entry] = <[Entry; 1]>::try_from(load(copy.path(), ring(1), section).unwrap()).unwrap();
        assert_eq!(entry.destroyed, destroyed);
        let body = TicketBody::decode(&entry.body.unwrap()).unwrap();
        assert!(matches!(body.payload, Payload::Tgt(session) if session.principal.id == USER));
    }
}
