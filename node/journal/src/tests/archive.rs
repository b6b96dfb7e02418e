//! Tests the journals that are set aside.

use castor_proto::archive::JournalArchive;
use castor_proto::ids::Incarnation;
use castor_replication::engine::JournalSection::{Revocations, Sessions};
use castor_replication::engine::{JournalRequest, JournalResponse, WriteScope};

use super::fixture::{Fixture, Process, WRITER, archive_of, ring};

const NEXT_WRITER: Incarnation = Incarnation([9; 16]);

/// Returns a process that has inherited a journal with this many sessions.
async fn inherit(fixture: &Fixture, sessions: usize) -> Process {
    let mut process = fixture.start();
    let keys = fixture.log_in(sessions).await;
    process.write_changes(&keys);
    fixture.forget(&keys);
    process.restart()
}

#[track_caller]
fn count_archived(process: &mut Process, writer: Incarnation) -> usize {
    process
        .load_archived(writer, Sessions)
        .expect_loaded()
        .len()
}

#[tokio::test]
async fn archived_journals_outlast_compactions_until_they_are_dropped() {
    let fixture = Fixture::new().await;
    let mut second = inherit(&fixture, 2).await;
    assert_eq!(count_archived(&mut second, WRITER), 2);
    second.archive = archive_of(&[WRITER]);
    second.write(WriteScope::HeaderOnly).unwrap();
    assert!(!second.crash().open_journal().has_entries);
    let keys = fixture.log_in(3).await;
    second.rewrite();
    second.rewrite();
    fixture.forget(&keys);

    let mut third = second.restart();
    third.archive = archive_of(&[WRITER, NEXT_WRITER]);
    fixture.log_in(1).await;
    third.rewrite();
    third.settle();

    let mut fourth = third.crash();
    assert_eq!(fourth.open_journal().archive, Some(third.archive));
    assert_eq!(count_archived(&mut fourth, WRITER), 2);
    assert_eq!(count_archived(&mut fourth, NEXT_WRITER), 3);
    assert_eq!(fourth.load(Sessions).expect_loaded().len(), 1);

    fourth.archive.journals[0].has_entries = false;
    fourth.settle();
    assert_eq!(fourth.load_archived(WRITER, Sessions).expect_damaged(), []);
    assert_eq!(count_archived(&mut fourth, NEXT_WRITER), 3);
    let stopped = fourth.stop();
    let count = "SELECT count(*) FROM sessions";
    assert_eq!(
        stopped.connect().query_row(count, [], |row| row.get(0)),
        Ok(2)
    );
}

#[tokio::test]
async fn empty_journal_is_told_from_one_without_blocks() {
    let fixture = Fixture::new().await;
    let mut process = inherit(&fixture, 0).await;
    process.archive = archive_of(&[WRITER]);
    process.rewrite();
    process.archive = archive_of(&[WRITER, NEXT_WRITER]);
    process.write_changes(&fixture.log_in(1).await);

    let mut next = process.restart();

    assert_eq!(count_archived(&mut next, WRITER), 0);
    assert_eq!(
        next.load_archived(NEXT_WRITER, Sessions).expect_damaged(),
        []
    );
}

#[tokio::test]
async fn read_pauses_and_continues_after_the_entries_are_set_aside() {
    let fixture = Fixture::new().await;
    let mut process = inherit(&fixture, 200).await;

    let first = process.request(JournalRequest::LoadArchived(WRITER, Sessions));
    assert!(matches!(first.end, JournalResponse::Paused));
    process.archive = archive_of(&[WRITER]);
    fixture.log_in(1).await;
    process.rewrite();
    let rest = process.request(JournalRequest::ContinueLoad);

    assert_eq!(first.entries.len() + rest.expect_loaded().len(), 200);
}

#[tokio::test]
async fn write_by_a_release_without_an_archive_makes_it_stale() {
    let fixture = Fixture::new().await;
    let mut process = inherit(&fixture, 2).await;
    process.archive = archive_of(&[WRITER]);
    process.rewrite();
    let mut stale = Vec::new();
    let before = process.crash();
    before.edit_record("manifest", 1, |record| stale.clone_from(record));
    process.write(WriteScope::HeaderOnly).unwrap();

    let mut next = process.crash();
    next.edit_record("manifest", 1, |record| *record = stale);

    let stored = next.open_journal();
    assert!(stored.archive.is_none() && stored.is_complete);
    next.archive = JournalArchive::default();
    next.write_changes(&[]);
    assert_eq!(next.load_archived(WRITER, Sessions).expect_damaged(), []);
}

#[tokio::test]
async fn damaged_archive_is_reported_if_it_had_sessions() {
    for writers in [&[WRITER][..], &[]] {
        let fixture = Fixture::new().await;
        let mut process = inherit(&fixture, 2).await;
        process.archive = archive_of(writers);
        process.rewrite();
        process.settle();

        let mut next = process.crash();
        next.damage_record("manifest", 1);

        assert_eq!(next.open_journal().has_lost_archive, !writers.is_empty());
    }
}

#[tokio::test]
async fn key_rotation_encrypts_archived_journals_again_in_steps() {
    let fixture = Fixture::new().await;
    let mut process = inherit(&fixture, 600).await;
    process.archive = archive_of(&[WRITER]);
    process.rewrite();
    process.settle();

    // The former key leaves the ring at once.
    process.ring = ring(2);
    for _ in 0..2 {
        assert!(process.write_changes(&[]).has_more_work);
    }
    let unfinished = process.restart().load_archived(WRITER, Sessions);
    assert!(matches!(
        unfinished.end,
        JournalResponse::Failed {
            is_invalidated: false
        }
    ));
    assert_eq!(count_archived(&mut process, WRITER), 600);
    process.settle();

    let mut next = process.restart();
    assert_eq!(count_archived(&mut next, WRITER), 600);
    assert_eq!(next.load_archived(WRITER, Revocations).expect_loaded(), []);
}
