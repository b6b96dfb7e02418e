//! A replica, and processes that keep its journal in temporary folders.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use castor_ops::testing::{TestReplica, start_replica};
use castor_proto::archive::{ArchiveState, ArchivedJournal, JournalArchive};
use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::ids::{Incarnation, Member, NodeName};
use castor_proto::journal::{JournalContents, JournalHeader};
use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
use castor_proto::ticket::{Payload, Principal, Tgt, TicketKey, TicketKind};
use castor_proto::time::{TicketTime, WallMs};
use castor_replication::driver::{Readiness, ReplicationHandle};
use castor_replication::engine::{
    FoundJournal, JournalRequest, JournalResponse, JournalSection, NewReusableTicket,
    StoredJournal, WriteOutcome, WriteScope,
};
use castor_util::clock::Rng;
use castor_util::panics::PanicRelay;
use tempfile::TempDir;

use crate::worker::{NodeState, Worker};

pub(super) const USER: &str = "ada.lovelace";
/// The writer in [`header`].
pub(super) const WRITER: Incarnation = Incarnation([1; 16]);
pub(super) const STAMP: &str = "sessions.taken";

pub(super) fn name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

pub(super) fn ring(id: u8) -> Arc<KeyRing> {
    let key = ClusterKey::new(KeyId(id.into()), [id; 32].into(), WallMs::ZERO);
    Arc::new(KeyRing::new(None, key, None).unwrap())
}

pub(super) fn header() -> JournalHeader {
    JournalHeader {
        contents: Some(JournalContents {
            writer: WRITER,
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

/// Returns an archive that keeps the entries of these writers.
pub(super) fn archive_of(writers: &[Incarnation]) -> JournalArchive {
    let describe = |writer: &Incarnation| ArchivedJournal {
        contents: JournalContents {
            writer: *writer,
            ..header().contents.unwrap()
        },
        stop: Vec::new(),
        state: ArchiveState::Pending,
        has_entries: true,
        is_complete: true,
        is_exposed: false,
        set_aside_at: TicketTime::from_millis(4_000),
    };
    JournalArchive {
        journals: writers.iter().map(describe).collect(),
        ..JournalArchive::default()
    }
}

pub(super) fn read_files(folder: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let files = fs::read_dir(folder).unwrap().map(Result::unwrap);
    files
        .filter_map(|file| Some((file.file_name(), fs::read(file.path()).ok()?)))
        .collect()
}

pub(super) fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for (name, contents) in read_files(from) {
        fs::write(to.join(name), contents).unwrap();
    }
}

pub(super) struct Fixture(TestReplica);

impl Fixture {
    pub(super) async fn new() -> Self {
        let replica = start_replica(0);
        replica.wait_for(Readiness::Ready).await;
        Self(replica)
    }

    pub(super) fn handle(&self) -> &ReplicationHandle {
        &self.0.handle
    }

    /// Returns a process that has found an empty folder.
    pub(super) fn start(&self) -> Process {
        let mut process = Process::new(self.handle(), "cas1");
        assert_eq!(process.open(), FoundJournal::Nothing);
        process
    }

    /// Returns a process whose journal has one session and one logout, and their keys.
    pub(super) async fn start_with_logout(&self) -> (Process, [TicketKey; 2]) {
        let mut process = self.start();
        let keys = self.log_in(2).await;
        process.write_changes(&keys);

        self.log_out(keys[1]).await;
        process.write_changes(&keys[1..]);
        (process, keys.try_into().unwrap())
    }

    /// Creates sessions of about 8 KB.
    pub(super) async fn log_in(&self, count: usize) -> Vec<TicketKey> {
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
            let created = self.handle().create(session.clone()).await.unwrap();
            keys.push(created.body.key());
        }
        keys
    }

    pub(super) async fn log_out(&self, key: TicketKey) {
        let handle = self.handle();
        let destroyed = handle.destroy_key(key, TicketKind::Tgt, DestroyReason::Logout);
        destroyed.await.unwrap();
    }

    /// Empties the store of these tickets, as a restart does.
    pub(super) fn forget(&self, keys: &[TicketKey]) {
        for key in keys {
            self.handle().store().inject_loss(key);
        }
    }
}

/// The entries of a section, and whether the read has ended with `Loaded`, `Damaged` or `Failed`.
pub(super) struct Section {
    pub(super) entries: Vec<Entry>,
    pub(super) end: JournalResponse,
}

impl Section {
    #[track_caller]
    pub(super) fn expect_loaded(self) -> Vec<Entry> {
        assert!(
            matches!(self.end, JournalResponse::Loaded),
            "{:?}",
            self.end
        );
        self.entries
    }

    #[track_caller]
    pub(super) fn expect_damaged(self) -> Vec<Entry> {
        assert!(
            matches!(self.end, JournalResponse::Damaged),
            "{:?}",
            self.end
        );
        self.entries
    }
}

/// The journal's part of a process. Its fields are what the next requests use.
pub(super) struct Process {
    worker: Worker,
    handle: ReplicationHandle,
    pub(super) ring: Arc<KeyRing>,
    pub(super) header: JournalHeader,
    pub(super) archive: JournalArchive,
    pub(super) folder: PathBuf,
    _parent: TempDir,
}

impl Process {
    fn new(handle: &ReplicationHandle, node: &str) -> Self {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("state");
        fs::create_dir(&folder).unwrap();

        let panics = PanicRelay::default();
        Self {
            worker: Worker::new(folder.clone(), None, name(node), Rng::system(), panics),
            handle: handle.clone(),
            ring: ring(1),
            header: header(),
            archive: JournalArchive::default(),
            folder,
            _parent: parent,
        }
    }

    /// Returns the next process, with a copy of the files as a crash would leave them.
    pub(super) fn crash(&self) -> Self {
        self.crash_and_rename("cas1")
    }

    pub(super) fn crash_and_rename(&self, node: &str) -> Self {
        let mut next = Self::new(&self.handle, node);
        copy_files(&self.folder, &next.folder);
        next.ring = Arc::clone(&self.ring);
        next.archive = self.archive.clone();
        next
    }

    /// Crashes, and opens the journal in the next process.
    #[track_caller]
    pub(super) fn restart(&self) -> Self {
        let mut next = self.crash();
        next.open_journal();
        next
    }

    /// Stops cleanly, and returns the next process.
    pub(super) fn stop(mut self) -> Self {
        let panics = PanicRelay::default();
        let next = Worker::new(
            self.folder.clone(),
            None,
            name("cas1"),
            Rng::system(),
            panics,
        );
        std::mem::replace(&mut self.worker, next).close();
        self
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.folder.join(file)
    }

    /// Opens the database as another program would.
    pub(super) fn connect(&self) -> rusqlite::Connection {
        rusqlite::Connection::open(self.path("journal")).unwrap()
    }

    pub(super) fn execute(&self, sql: &str) {
        self.connect().execute_batch(sql).unwrap();
    }

    /// Flips a bit at the start of a record.
    pub(super) fn damage_record(&self, table: &str, number: i64) {
        self.edit_record(table, number, |record| record[0] ^= 1);
    }

    pub(super) fn edit_record(&self, table: &str, number: i64, edit: impl FnOnce(&mut Vec<u8>)) {
        let connection = self.connect();
        let select = format!("SELECT record FROM {table} WHERE number = {number}");
        let mut record = connection.query_row(&select, [], |row| row.get(0)).unwrap();
        edit(&mut record);

        let update = format!("UPDATE {table} SET record = ?1 WHERE number = {number}");
        connection.execute(&update, [record]).unwrap();
    }

    pub(super) fn request(&mut self, request: JournalRequest) -> Section {
        let node = NodeState {
            store: self.handle.store(),
            ring: Arc::clone(&self.ring),
            now: self.handle.now(),
            is_restore_pending: true,
        };
        let mut all = Vec::new();
        let mut end = None;
        self.worker.run(request, &node, |response| {
            match response {
                JournalResponse::Entries { entries, .. } => all.extend(entries),
                response => end = Some(response),
            }
            ControlFlow::Continue(())
        });

        Section {
            entries: all,
            end: end.unwrap(),
        }
    }

    #[track_caller]
    pub(super) fn open(&mut self) -> FoundJournal {
        match self.request(JournalRequest::Open).end {
            JournalResponse::Opened(found) => found,
            response => panic!("{response:?}"),
        }
    }

    #[track_caller]
    pub(super) fn open_journal(&mut self) -> StoredJournal {
        match self.open() {
            FoundJournal::Journal(stored) => *stored,
            found => panic!("{found:?}"),
        }
    }

    pub(super) fn load(&mut self, section: JournalSection) -> Section {
        self.request(JournalRequest::Load(section))
    }

    pub(super) fn load_archived(
        &mut self,
        writer: Incarnation,
        section: JournalSection,
    ) -> Section {
        let mut read = self.request(JournalRequest::LoadArchived(writer, section));
        while matches!(read.end, JournalResponse::Paused) {
            let next = self.request(JournalRequest::ContinueLoad);
            read.entries.extend(next.entries);
            read.end = next.end;
        }
        read
    }

    /// The error is whether the journal has been invalidated.
    #[track_caller]
    pub(super) fn write(&mut self, scope: WriteScope) -> Result<WriteOutcome, bool> {
        let request = JournalRequest::Write(self.header.clone(), self.archive.clone(), scope);
        match self.request(request).end {
            JournalResponse::Written(outcome) => Ok(outcome),
            JournalResponse::Failed { is_invalidated } => Err(is_invalidated),
            JournalResponse::Replaced => Err(false),
            response => panic!("{response:?}"),
        }
    }

    #[track_caller]
    pub(super) fn write_changes(&mut self, keys: &[TicketKey]) -> WriteOutcome {
        self.write(WriteScope::Changes(keys.to_vec())).unwrap()
    }

    #[track_caller]
    pub(super) fn rewrite(&mut self) -> WriteOutcome {
        self.write(WriteScope::Rewrite(Vec::new())).unwrap()
    }

    /// Writes until no work is left, and returns the size on disk.
    pub(super) fn settle(&mut self) -> u64 {
        let mut outcomes = (0..100).map(|_| self.write_changes(&[])).skip(1);
        let last = outcomes.find(|outcome| !outcome.has_more_work);
        last.unwrap().bytes
    }
}
