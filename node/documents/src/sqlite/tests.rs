//! Tests of the store on real files.

use proptest::prelude::*;
use rusqlite::Connection;

use super::*;
use crate::store::DocumentStore;
use crate::versions::tests::version;

fn disk(folder: &Path) -> SqliteDisk {
    SqliteDisk::new(folder, "blue", WallMs::from_millis(7))
}

fn open(disk: SqliteDisk) -> Result<DocumentStore, DiskError> {
    DocumentStore::open(Box::new(disk), |_| 50)
}

/// Returns a store with `count` commits. Dropping it is like a crash.
fn fill(disk: SqliteDisk, count: u8) -> DocumentStore {
    let mut store = open(disk).unwrap();
    store.complete(Vec::new()).unwrap();

    for key in 0..count {
        let text = "ä'\"\n".repeat(100);
        store.write(vec![version(key, 1, 1, Some(&text))]).unwrap();
    }
    store
}

fn digest(store: &DocumentStore) -> u128 {
    store.versions().read().digest()
}

fn find_gap(folder: &Path) -> Option<StoreGap> {
    open(disk(folder)).unwrap().gap().cloned()
}

fn execute(folder: &Path, statements: &str) {
    let connection = Connection::open(folder.join("documents")).unwrap();
    connection.execute_batch(statements).unwrap();
}

#[test]
fn writes_survive_a_crash_and_a_second_process_only_reads() {
    let folder = tempfile::tempdir().unwrap();
    let store = fill(disk(folder.path()), 9);
    let expected = digest(&store);

    let second = open(disk(folder.path())).unwrap();
    let in_use = DiskError::InUse(folder.path().join("documents"));
    assert_eq!(second.write_error(), Some(&in_use));
    assert_eq!((digest(&second), second.gap()), (expected, None));

    drop(store);
    let store = open(disk(folder.path())).unwrap();
    assert_eq!((digest(&store), store.gap()), (expected, None));
}

#[test]
fn clean_stop_leaves_one_complete_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = fill(disk(folder.path()), 9);

    store.close().unwrap();
    assert!(!folder.path().join("documents-wal").exists());
    assert_eq!(
        store.write(vec![version(1, 2, 1, None)]),
        Err(DiskError::Closed)
    );

    let other = tempfile::tempdir().unwrap();
    std::fs::copy(
        folder.path().join("documents"),
        other.path().join("documents"),
    )
    .unwrap();
    let moved = open(disk(other.path())).unwrap();
    assert_eq!((digest(&moved), moved.gap()), (digest(&store), None));
}

#[test]
fn main_file_alone_is_not_trusted_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    drop(fill(disk(folder.path()), 9));

    let other = tempfile::tempdir().unwrap();
    let copy = other.path().join("documents");
    std::fs::copy(folder.path().join("documents"), &copy).unwrap();

    assert_eq!(find_gap(other.path()), Some(StoreGap::Unverified(copy)));
}

#[test]
fn lost_log_is_noticed_and_can_be_put_back() {
    let folder = tempfile::tempdir().unwrap();
    let expected = digest(&fill(disk(folder.path()), 9));
    let log = folder.path().join("documents-wal");
    let bytes = std::fs::read(&log).unwrap();

    std::fs::remove_file(&log).unwrap();
    let mut store = open(disk(folder.path())).unwrap();
    assert!(matches!(store.gap(), Some(StoreGap::Outdated(_))));
    store.close().unwrap();
    drop(store);

    std::fs::write(&log, bytes).unwrap();
    let store = open(disk(folder.path())).unwrap();
    assert_eq!((digest(&store), store.gap()), (expected, None));
}

#[test]
fn partial_copy_never_reaches_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(disk(folder.path())).unwrap();

    store.write(vec![version(1, 1, 1, Some("a"))]).unwrap();
    drop(store);

    assert_eq!(find_gap(folder.path()), Some(StoreGap::New));
}

#[test]
fn expected_documents_stay_missing_until_they_arrive() {
    let folder = tempfile::tempdir().unwrap();
    let missing = Some(StoreGap::Missing(folder.path().join("documents")));
    assert_eq!(find_gap(folder.path()), Some(StoreGap::New));

    drop(open(disk(folder.path()).expecting_documents(true)).unwrap());
    assert_eq!(find_gap(folder.path()), missing);

    drop(fill(disk(folder.path()), 0));
    assert_eq!(find_gap(folder.path()), None);
}

/// Writes a store as releases before 0.4 leave it, with everything in the log.
fn write_old_store(folder: &Path, version: &DocumentVersion) {
    let connection = Connection::open(folder.join("documents")).unwrap();
    let keep_log = rusqlite::config::DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
    connection.set_db_config(keep_log, true).unwrap();

    let statements = "PRAGMA locking_mode = EXCLUSIVE;
        PRAGMA journal_mode = WAL;
        PRAGMA application_id = 1131627631;
        PRAGMA user_version = 1;
        CREATE TABLE about (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
        CREATE TABLE version (digest BLOB PRIMARY KEY, text TEXT NOT NULL) WITHOUT ROWID;
        INSERT INTO about VALUES ('cluster', 'blue');";
    connection.execute_batch(statements).unwrap();

    let values = rusqlite::params![version.digest(), version.text()];
    connection
        .execute("INSERT INTO version VALUES (?1, ?2)", values)
        .unwrap();
}

#[test]
fn store_of_an_older_release_is_complete_only_with_its_log() {
    let stored = version(1, 1, 1, Some("a"));

    let intact = tempfile::tempdir().unwrap();
    write_old_store(intact.path(), &stored);
    let store = open(disk(intact.path())).unwrap();
    assert_eq!(store.gap(), None);
    assert_eq!(store.versions().read().latest(stored.id()), Some(&stored));

    let without_log = tempfile::tempdir().unwrap();
    write_old_store(without_log.path(), &stored);
    std::fs::remove_file(without_log.path().join("documents-wal")).unwrap();
    assert!(matches!(
        find_gap(without_log.path()),
        Some(StoreGap::Damaged(_))
    ));
}

#[test]
fn store_of_an_older_release_can_be_put_back() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(disk(folder.path()).expecting_documents(true)).unwrap());

    write_old_store(folder.path(), &version(1, 1, 1, Some("a")));

    assert_eq!(find_gap(folder.path()), None);
}

#[test]
fn failed_completion_leaves_nothing_in_memory() {
    let folder = tempfile::tempdir().unwrap();
    let _locking = open(disk(folder.path())).unwrap();
    let mut store = open(disk(folder.path())).unwrap();

    store
        .complete(vec![version(1, 1, 1, Some("a"))])
        .unwrap_err();

    assert!(store.versions().read().is_empty());
    assert_eq!(store.gap(), Some(&StoreGap::New));
}

#[test]
fn full_disk_rejects_writes_and_keeps_data() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = fill(disk(folder.path()).with_max_pages(20), 0);
    let text = "x".repeat(3_000);

    let mut written = 0;
    let error = loop {
        match store.write(vec![version(1, written, 1, Some(&text))]) {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(error, DiskError::Full);
    assert!(written > 5);
    assert_eq!(store.write_error(), None);

    drop(store);
    let store = open(disk(folder.path())).unwrap();
    assert_eq!(store.versions().read().iter().count() as u64, written);
    assert_eq!(store.gap(), None);
}

#[test]
fn foreign_stores_are_rejected() {
    let folder = tempfile::tempdir().unwrap();
    fill(disk(folder.path()), 0).close().unwrap();
    let file = folder.path().join("documents");
    let before = std::fs::read(&file).unwrap();
    let open_error = |disk: SqliteDisk| open(disk).unwrap_err().to_string();

    let green = SqliteDisk::new(folder.path(), "green", WallMs::from_millis(7));
    assert!(open_error(green).contains("the cluster \"blue\""));
    assert_eq!(std::fs::read(&file).unwrap(), before);

    execute(folder.path(), "PRAGMA user_version = 9");
    assert!(open_error(disk(folder.path())).contains("has format 9"));

    execute(folder.path(), "PRAGMA application_id = 9");
    assert!(open_error(disk(folder.path())).contains("another program"));
}

#[test]
fn foreign_database_is_not_modified() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("documents");
    execute(folder.path(), "CREATE TABLE a (b)");
    let before = std::fs::read(&file).unwrap();

    open(disk(folder.path())).unwrap_err();

    assert_eq!(std::fs::read(&file).unwrap(), before);
}

#[test]
fn corrupt_store_is_moved_aside_only_for_a_replacement() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("documents");
    std::fs::write(&file, [b'x'; 9_000]).unwrap();

    let mut store = open(disk(folder.path())).unwrap();
    store.write(vec![version(1, 1, 1, Some("a"))]).unwrap();
    assert_eq!(store.gap(), Some(&StoreGap::Damaged(file.clone())));
    assert_eq!(std::fs::read(&file).unwrap(), [b'x'; 9_000]);

    store.complete(Vec::new()).unwrap();
    let quarantined = store.quarantined().unwrap();
    assert_eq!(std::fs::read(quarantined).unwrap(), [b'x'; 9_000]);

    let expected = digest(&store);
    drop(store);
    let store = open(disk(folder.path())).unwrap();
    assert_eq!((digest(&store), store.gap()), (expected, None));
}

#[test]
fn modified_record_is_damage_and_the_others_are_kept() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = fill(disk(folder.path()), 0);
    let versions = vec![version(1, 1, 1, Some("a")), version(2, 1, 1, Some("b"))];
    store.write(versions).unwrap();
    drop(store);

    execute(
        folder.path(),
        "UPDATE version SET text = replace(text, '\"a\"', '\"c\"')",
    );

    let store = open(disk(folder.path())).unwrap();
    assert!(matches!(store.gap(), Some(StoreGap::Damaged(_))));
    assert_eq!(store.versions().read().len(), 1);
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Delete,
    Truncate,
    FlipBit(u8),
    /// Flips a bit near the start of a page, where SQLite has its headers.
    FlipHeaderBit(usize, u8),
    ZeroPage,
}

impl Fault {
    fn apply(self, file: &Path, position: prop::sample::Index) {
        let mut bytes = std::fs::read(file).unwrap_or_default();
        if bytes.is_empty() {
            return;
        }
        let position = position.index(bytes.len());
        let page = position / 4096 * 4096..bytes.len().min(position / 4096 * 4096 + 4096);

        match self {
            Self::Delete => return std::fs::remove_file(file).unwrap(),
            Self::Truncate => bytes.truncate(position),
            Self::FlipBit(bit) => bytes[position] ^= 1 << bit,
            Self::FlipHeaderBit(offset, bit) => bytes[page.start + offset % page.len()] ^= 1 << bit,
            Self::ZeroPage => bytes[page].fill(0),
        }
        std::fs::write(file, bytes).unwrap();
    }
}

fn any_fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        Just(Fault::Delete),
        Just(Fault::Truncate),
        (0_u8..8).prop_map(Fault::FlipBit),
        (0_usize..120, 0_u8..8).prop_map(|(offset, bit)| Fault::FlipHeaderBit(offset, bit)),
        Just(Fault::ZeroPage),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(22),
        ..ProptestConfig::default()
    })]

    #[test]
    fn fault_in_one_file_is_noticed_or_loses_nothing(
        stops_cleanly: bool,
        file in prop::sample::select(vec!["documents", "documents-wal", "last-commit"]),
        fault in any_fault(),
        position: prop::sample::Index,
    ) {
        let folder = tempfile::tempdir().unwrap();
        let mut store = fill(disk(folder.path()), 8);
        let expected = digest(&store);
        if stops_cleanly {
            store.close().unwrap();
        }
        drop(store);

        fault.apply(&folder.path().join(file), position);

        // The second start must not take what the first one left for complete.
        for _ in 0..2 {
            if let Ok(store) = open(disk(folder.path())) {
                prop_assert_ne!(store.gap(), Some(&StoreGap::New));
                prop_assert!(store.gap().is_some() || digest(&store) == expected);
            }
        }
    }
}
