//! Tests what a failed write leaves behind. The system tests have the full and the read-only disk.

use std::fs;

use castor_replication::engine::JournalSection::{Revocations, Sessions};
use castor_replication::engine::{FoundJournal, WriteScope};

use super::fixture::{Fixture, Process, STAMP, WRITER, archive_of, copy_files, read_files};

/// Lets a write fail after its commit. Returns whether that has invalidated the journal.
fn fail_write(process: &mut Process, scope: WriteScope) -> bool {
    let moved = process.folder.with_file_name("moved");
    fs::rename(&process.folder, &moved).unwrap();
    let is_invalidated = process.write(scope).unwrap_err();
    fs::rename(&moved, &process.folder).unwrap();
    is_invalidated
}

/// Returns a process that has set a journal with two sessions aside, and has one of its own.
async fn start_with_archive(fixture: &Fixture) -> Process {
    let (process, keys) = fixture.start_with_logout().await;
    fixture.forget(&keys);
    fixture.log_in(1).await;

    let mut next = process.restart();
    next.archive = archive_of(&[WRITER]);
    next.rewrite();
    next
}

#[tokio::test]
async fn failed_write_invalidates_the_journal_and_keeps_all_blocks() {
    let fixture = Fixture::new().await;
    let mut process = start_with_archive(&fixture).await;

    assert!(fail_write(&mut process, WriteScope::Changes(Vec::new())));

    // Release 0.3 needs the prefix, the id and a number.
    let stamp = fs::read_to_string(process.path(STAMP)).unwrap();
    assert_eq!(stamp.split_whitespace().count(), 2, "{stamp}");
    let mut crashed = process.crash();
    assert!(!crashed.open_journal().is_complete);
    assert_eq!(crashed.load(Sessions).expect_loaded().len(), 1);
    assert_eq!(
        process
            .load_archived(WRITER, Sessions)
            .expect_loaded()
            .len(),
        2
    );

    process.write(WriteScope::HeaderOnly).unwrap();
    assert!(!process.crash().open_journal().is_complete);
    process.header.contents = None;
    assert!(process.rewrite().is_complete);

    let mut next = process.crash();
    assert!(next.open_journal().is_complete);
    assert_eq!(
        next.load_archived(WRITER, Sessions).expect_loaded().len(),
        2
    );
}

#[tokio::test]
async fn failed_write_leaves_inherited_entries_valid() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;

    for is_set_aside in [false, true] {
        let mut next = process.restart();
        if is_set_aside {
            next.archive = archive_of(&[WRITER]);
        }
        assert!(!fail_write(&mut next, WriteScope::HeaderOnly));
        assert!(next.crash().open_journal().is_complete);

        next.archive = archive_of(&[WRITER]);
        next.rewrite();
        let revocations = next.restart().load_archived(WRITER, Revocations);
        assert_eq!(revocations.expect_loaded().len(), 1);
    }
}

#[tokio::test]
async fn journal_that_is_gone_is_replaced() {
    let fixture = Fixture::new().await;

    for file in ["journal", STAMP] {
        let mut process = start_with_archive(&fixture).await;
        fs::remove_file(process.path(file)).unwrap();
        assert_eq!(process.write(WriteScope::HeaderOnly), Err(true));
        assert_eq!(process.load_archived(WRITER, Sessions).expect_damaged(), []);

        process.write(WriteScope::HeaderOnly).unwrap();
        assert!(!process.crash().open_journal().is_complete);
        process.rewrite();

        let mut next = process.crash();
        assert!(next.open_journal().is_complete);
        assert_eq!(next.load_archived(WRITER, Sessions).expect_damaged(), []);
    }
}

#[tokio::test]
async fn corrupt_file_is_replaced_by_the_next_rewrite() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;
    let mut process = process.stop();
    let root = "SELECT rootpage FROM sqlite_schema WHERE name = 'sessions'";
    let page: u32 = process
        .connect()
        .query_row(root, [], |row| row.get(0))
        .unwrap();
    let mut bytes = fs::read(process.path("journal")).unwrap();
    bytes[(page as usize - 1) << 14] = 0x55;
    fs::write(process.path("journal"), bytes).unwrap();

    process.open_journal();
    assert_eq!(process.load(Sessions).expect_damaged(), []);
    assert_eq!(process.write(WriteScope::Rewrite(Vec::new())), Err(false));
    assert_eq!(process.load(Revocations).expect_loaded().len(), 1);

    process.rewrite();
    assert_eq!(process.restart().load(Sessions).expect_loaded().len(), 1);
}

#[tokio::test]
async fn failed_write_without_any_journal_counts_as_invalidated() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    fs::remove_dir(&process.folder).unwrap();

    assert_eq!(process.open(), FoundJournal::Nothing);
    assert_eq!(process.write(WriteScope::HeaderOnly), Err(true));

    fs::create_dir(&process.folder).unwrap();
    process.rewrite();
    assert!(process.crash().open_journal().is_complete);
}

#[tokio::test]
async fn journal_that_appears_later_is_not_overwritten() {
    let fixture = Fixture::new().await;
    let (volume, _) = fixture.start_with_logout().await;
    let files = read_files(&volume.folder);

    let mut with_own_journal = fixture.start();
    with_own_journal.rewrite();
    for mut process in [fixture.start(), with_own_journal, volume.restart()] {
        fs::rename(&process.folder, process.folder.with_file_name("hidden")).unwrap();
        copy_files(&volume.folder, &process.folder);

        for _ in 0..3 {
            assert_eq!(process.write(WriteScope::Rewrite(Vec::new())), Err(false));
        }

        let stopped = process.stop();
        assert!(read_files(&stopped.folder) == files, "a file has changed");
    }
}
