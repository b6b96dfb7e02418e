//! Tests that only damage makes a journal unusable, and that damage hides no revocation.

use std::fs;
use std::path::Path;

use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::journal::JournalHeader;
use castor_proto::ticket::{Payload, TicketBody, TicketKind};
use castor_replication::engine::JournalSection::{Revocations, Sessions};
use castor_replication::engine::{FoundJournal, JournalRequest, JournalResponse, WriteScope};

use super::fixture::{
    Fixture, Process, STAMP, USER, WRITER, archive_of, copy_files, header, read_files, ring,
};
use crate::JournalFolder;

/// Checks that neither opening nor writing changes a file.
#[track_caller]
fn assert_unreadable(process: &mut Process, reason: &str) {
    let before = read_files(&process.folder);

    let found = process.open();
    assert!(
        matches!(&found, FoundJournal::Unreadable(text) if text.contains(reason)),
        "{found:?}"
    );
    assert!(process.write(WriteScope::Rewrite(Vec::new())).is_err());

    assert!(read_files(&process.folder) == before, "a file has changed");
}

#[track_caller]
fn assert_intact(process: &mut Process) {
    assert!(process.open_journal().is_complete);
    assert_eq!(process.load(Revocations).expect_loaded().len(), 1);
}

fn load_testdata(process: &Process, name: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
    copy_files(&folder.join(name), &process.folder);
}

#[tokio::test]
async fn journal_of_another_format_node_or_key_is_untouched() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;

    for pragma in ["user_version = 2", "application_id = 7"] {
        let mut next = process.crash();
        next.execute(&format!("PRAGMA {pragma}"));
        assert_unreadable(&mut next, "a later release");

        fs::remove_file(next.path(STAMP)).unwrap();
        assert_unreadable(&mut next, "a later release");
    }

    let mut renamed = process.crash_and_rename("cas2");
    assert_unreadable(&mut renamed, "belongs to the node cas1");
    assert_intact(&mut renamed.crash());

    let mut next = process.crash();
    next.ring = ring(2);
    assert_unreadable(&mut next, "does not have the key");
    next.ring = ring(1);
    assert_intact(&mut next);
}

#[tokio::test]
async fn revocations_outlast_a_restart_while_the_journal_cannot_be_opened() {
    let fixture = Fixture::new().await;
    let (process, [live, _]) = fixture.start_with_logout().await;
    let mut renamed = process.crash_and_rename("cas2");
    fixture.forget(&[live]);
    let revoked = fixture
        .handle()
        .destroy_key(live, TicketKind::Tgt, DestroyReason::Logout);
    revoked.await.unwrap();
    assert!(matches!(renamed.open(), FoundJournal::Unreadable(_)));
    let has_revocation = |process: &mut Process| {
        let entries = process.load(Revocations).expect_loaded();
        entries.iter().any(|entry| entry.key == live)
    };

    let mut repaired = renamed.crash();
    repaired.open_journal();
    assert!(has_revocation(&mut repaired));
    repaired.write_changes(&[]);
    assert!(!repaired.path("journal.revocations").exists());

    let mut next = repaired.crash();
    next.open_journal();
    assert!(has_revocation(&mut next));
}

#[tokio::test]
async fn locked_or_inaccessible_journal_opens_after_the_repair() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;

    let mut next = process.crash();
    let lock = JournalFolder::lock(&next.folder).unwrap();
    assert_unreadable(&mut next, "another process");
    drop(lock);

    let client = next.connect();
    client.execute_batch("SELECT * FROM manifest").unwrap();
    assert_unreadable(&mut next, "Close the program");
    drop(client);
    assert_intact(&mut next);

    // Unlike permissions, this also stops root.
    for file in ["journal", "journal-wal", STAMP] {
        let mut next = process.crash();
        let volume = next.folder.with_file_name("volume");
        fs::rename(next.path(file), next.path("moved")).unwrap();
        std::os::unix::fs::symlink(volume, next.path(file)).unwrap();
        assert_unreadable(&mut next, file);

        fs::rename(next.path("moved"), next.path(file)).unwrap();
        assert_intact(&mut next);
    }
}

#[tokio::test]
async fn unreadable_journal_is_deleted_on_request() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;
    let mut renamed = process.crash_and_rename("cas2");

    let response = renamed.request(JournalRequest::Delete).end;

    assert!(matches!(
        response,
        JournalResponse::Opened(FoundJournal::Nothing)
    ));
    assert!(read_files(&renamed.folder).is_empty());
    assert!(renamed.rewrite().is_complete);
}

#[tokio::test]
async fn journal_without_its_stamp_is_outdated() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;
    let mut next = process.crash();
    fs::remove_file(next.path(STAMP)).unwrap();

    assert_eq!(next.open(), FoundJournal::Nothing);
    assert!(read_files(&next.folder).is_empty());
}

#[tokio::test]
async fn discard_order_lasts_until_a_rewrite() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start().crash();
    let folder = JournalFolder::lock(&process.folder).unwrap();
    folder.order_discard().unwrap();
    drop(folder);
    assert_eq!(process.open(), FoundJournal::DiscardOrder);
    process.write(WriteScope::HeaderOnly).unwrap();

    let mut next = process.crash();
    assert_eq!(next.open(), FoundJournal::DiscardOrder);
    next.rewrite();

    assert!(next.crash().open_journal().is_complete);
}

#[tokio::test]
async fn damage_never_hides_a_revocation() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;

    let mut refused = 0;
    for (file, intact) in read_files(&process.folder) {
        for at in (0..intact.len()).step_by(intact.len() / 23) {
            let mut flipped = intact.clone();
            flipped[at] ^= 0x11;
            for bytes in [&flipped[..], &intact[..at]] {
                let mut next = process.crash();
                fs::write(next.folder.join(&file), bytes).unwrap();

                let found = next.open();
                let section = next.load(Revocations);
                if matches!(found, FoundJournal::Journal(stored) if stored.is_complete)
                    && matches!(section.end, JournalResponse::Loaded)
                {
                    assert_eq!(section.entries.len(), 1, "{file:?} at {at}");
                } else {
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 46, "{refused}");

    for sql in [
        "DELETE FROM revocations",
        "UPDATE revocations SET record = (SELECT record FROM sessions)",
    ] {
        let mut next = process.crash();
        next.execute(sql);
        next.open_journal();
        assert_eq!(next.load(Revocations).expect_damaged(), []);
    }
}

#[tokio::test]
async fn damaged_block_is_skipped_among_revocations_and_ends_the_sessions() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    for _ in 0..3 {
        let keys = fixture.log_in(2).await;
        fixture.log_out(keys[0]).await;
        process.write_changes(&keys);
    }
    let mut next = process.crash();
    next.damage_record("revocations", 1);
    next.damage_record("sessions", 1);
    next.edit_record("sessions", 2, |key_id| *key_id.last_mut().unwrap() ^= 1);
    let before = read_files(&next.folder);

    next.open_journal();
    assert_eq!(next.load(Revocations).expect_damaged().len(), 2);
    assert_eq!(next.load(Sessions).expect_damaged().len(), 1);

    let after = read_files(&next.folder);
    assert!(before.iter().all(|(file, bytes)| after[file] == *bytes));
}

#[tokio::test]
async fn damaged_manifest_still_offers_the_revocations() {
    let fixture = Fixture::new().await;
    let (process, [_, ended]) = fixture.start_with_logout().await;
    let mut next = process.crash();
    next.damage_record("manifest", 0);

    let stored = next.open_journal();
    assert_eq!(stored.header, JournalHeader::default());
    assert!(stored.has_entries && !stored.is_complete);

    next.archive = archive_of(&[WRITER]);
    next.rewrite();
    next.settle();
    let revocations = next.restart().load_archived(WRITER, Revocations);
    assert_eq!(revocations.expect_loaded()[0].key, ended);
}

#[tokio::test]
async fn journal_with_nothing_of_use_is_deleted() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    process.write_changes(&[]);
    let process = process.stop();
    let kinds_of_damage: [fn(&Process); 5] = [
        |next| next.damage_record("manifest", 0),
        |next| next.execute("DELETE FROM manifest"),
        |next| fs::write(next.path("journal"), [0x55; 8192]).unwrap(),
        |next| fs::write(next.path("journal"), []).unwrap(),
        |next| fs::remove_file(next.path("journal")).unwrap(),
    ];

    for (index, damage) in kinds_of_damage.into_iter().enumerate() {
        let mut next = process.crash();
        damage(&next);

        assert_eq!(next.open(), FoundJournal::Damaged, "{index}");
        assert!(!JournalFolder::has_files(&next.folder));
        assert!(next.rewrite().is_complete);
    }
}

#[tokio::test]
async fn lost_commits_are_told_from_unwritten_ones() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    let keys = fixture.log_in(2).await;
    process.write_changes(&keys[..1]);
    let mut unwritten = process.crash();
    process.write_changes(&keys[1..]);
    let mut lost = process.crash();
    let log = fs::read(process.path("journal-wal")).unwrap();

    for (next, is_complete) in [(&mut unwritten, true), (&mut lost, false)] {
        fs::write(next.path("journal-wal"), &log[..log.len() - 100]).unwrap();
        assert_eq!(next.open_journal().is_complete, is_complete);
        assert_eq!(next.load(Sessions).expect_loaded().len(), 1);
    }

    // Further commits catch up with the stamp's number.
    for _ in 0..3 {
        lost.write(WriteScope::HeaderOnly).unwrap();
        assert!(!lost.crash().open_journal().is_complete);
    }
}

#[tokio::test]
async fn damaged_stamp_makes_the_journal_incomplete() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;
    let other_journal = format!("castor-journal-v1 {} 1\n", "ab".repeat(16));

    for stamp in [other_journal, "x".repeat(100), "x".repeat(1_000)] {
        let mut next = process.crash();
        fs::write(next.path(STAMP), stamp).unwrap();
        assert!(!next.open_journal().is_complete);
        assert_eq!(next.load(Revocations).expect_loaded().len(), 1);

        next.rewrite();
        assert_intact(&mut next.crash());
    }
}

/// Never regenerate the files in `testdata`: every later release must open them.
#[tokio::test]
async fn version_1_opens() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    load_testdata(&process, "v1");

    let stored = process.open_journal();
    assert_eq!(stored.header, header());
    assert!(stored.archive.is_none() && stored.is_complete);
    for (section, destroyed) in [(Sessions, None), (Revocations, Some(DestroyReason::Logout))] {
        let [entry] = <[Entry; 1]>::try_from(process.load(section).expect_loaded()).unwrap();
        assert_eq!(entry.destroyed, destroyed);
        let body = TicketBody::decode(&entry.body.unwrap()).unwrap();
        assert!(matches!(body.payload, Payload::Tgt(session) if session.principal.id == USER));
    }
}

#[tokio::test]
async fn journal_without_a_recorded_name_is_damaged_only_if_a_block_proves_the_name() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    load_testdata(&process, "v1");
    assert_unreadable(&mut process.crash_and_rename("cas2"), "another name");

    process.damage_record("manifest", 0);
    assert!(!process.crash().open_journal().is_complete);
    process.execute("DELETE FROM revocations");
    assert_eq!(process.crash().open(), FoundJournal::Damaged);
    process.execute("DELETE FROM sessions");
    assert_unreadable(&mut process, "another name");
}

#[tokio::test]
async fn archive_version_1_opens() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    load_testdata(&process, "archive-v1");

    assert_eq!(process.open_journal().archive, Some(archive_of(&[WRITER])));
    assert_eq!(
        process
            .load_archived(WRITER, Sessions)
            .expect_loaded()
            .len(),
        2
    );
    assert_eq!(
        process
            .load_archived(WRITER, Revocations)
            .expect_loaded()
            .len(),
        1
    );
    assert_unreadable(&mut process.crash_and_rename("cas2"), "the node cas1");
}
