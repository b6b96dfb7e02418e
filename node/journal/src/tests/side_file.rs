//! Tests that the side file loses no revocation unnoticed.

use std::fs;

use castor_proto::delta::Entry;
use castor_proto::ticket::TicketKey;
use castor_replication::engine::JournalSection::Revocations;
use castor_replication::engine::{FoundJournal, JournalResponse};

use super::fixture::{Fixture, Process, WRITER, archive_of, ring};

const FILE: &str = "journal.revocations";

#[tokio::test]
async fn damage_is_reported_until_the_archive_has_recorded_it() {
    let damages: [fn(&mut Vec<u8>); 2] = [|bytes| bytes[4] ^= 1, |bytes| bytes.truncate(10)];
    for damage in damages {
        let fixture = Fixture::new().await;
        let (process, [lost, journaled]) = fixture.start_with_logout().await;
        let mut renamed = process.crash_and_rename("cas2");
        log_out_unopened(&fixture, &mut renamed, lost).await;

        let mut bytes = fs::read(renamed.path(FILE)).unwrap();
        damage(&mut bytes);
        fs::write(renamed.path(FILE), bytes).unwrap();
        let later = fixture.log_in(1).await[0];
        log_out_unopened(&fixture, &mut renamed, later).await;

        let mut next = renamed.restart();
        next.archive = archive_of(&[WRITER]);
        next.rewrite();
        let entries = next.load_archived(WRITER, Revocations).expect_damaged();
        assert!(contains(&entries, later) && contains(&entries, journaled));

        next.archive.journals[0].is_complete = false;
        next.settle();
        assert!(contains(
            &next.restart().load(Revocations).expect_loaded(),
            later
        ));
    }
}

#[tokio::test]
async fn record_with_an_unknown_key_waits_for_that_key() {
    let fixture = Fixture::new().await;
    let (process, [first, _]) = fixture.start_with_logout().await;
    let mut renamed = process.crash_and_rename("cas2");
    renamed.ring = ring(2);
    log_out_unopened(&fixture, &mut renamed, first).await;

    let mut renamed = renamed.crash_and_rename("cas2");
    renamed.ring = ring(1);
    let second = fixture.log_in(1).await[0];
    log_out_unopened(&fixture, &mut renamed, second).await;

    let mut next = renamed.restart();
    let read = next.load(Revocations);
    assert!(matches!(read.end, JournalResponse::Failed { .. }));
    assert!(contains(&read.entries, second));

    next.ring = ring(2);
    assert!(contains(&next.load(Revocations).expect_loaded(), first));
}

#[tokio::test]
async fn file_stays_readable_while_the_archive_keeps_entries() {
    let fixture = Fixture::new().await;
    let (process, [key, _]) = fixture.start_with_logout().await;
    let mut renamed = process.crash_and_rename("cas2");
    log_out_unopened(&fixture, &mut renamed, key).await;

    // The store does not take the tombstone, as if it had expired.
    let mut next = renamed.restart();
    next.load(Revocations).expect_loaded();
    next.archive = archive_of(&[WRITER]);
    next.rewrite();
    next.ring = ring(2);
    next.settle();

    let mut last = next.restart();
    let entries = last.load_archived(WRITER, Revocations).expect_loaded();
    assert!(contains(&entries, key));

    last.settle();
    last.archive = archive_of(&[]);
    last.settle();
    assert!(!last.path(FILE).exists());
}

/// Leaves a tombstone only in the side file.
async fn log_out_unopened(fixture: &Fixture, process: &mut Process, key: TicketKey) {
    fixture.forget(&[key]);
    fixture.log_out(key).await;

    assert!(matches!(process.open(), FoundJournal::Unreadable(_)));
    fixture.forget(&[key]);
}

fn contains(entries: &[Entry], key: TicketKey) -> bool {
    entries.iter().any(|entry| entry.key == key)
}
