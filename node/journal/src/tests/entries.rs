//! Tests what is written and read back, and the size of the files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use castor_cluster::tickets::MARKER_LIFETIME_MS;
use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_replication::engine::JournalSection::{Revocations, Sessions};

use super::fixture::{Fixture, USER, ring};

#[tokio::test]
async fn newest_state_is_loaded_from_private_encrypted_files() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    let keys = fixture.log_in(1).await;
    process.write_changes(&keys);

    let mut entry = fixture.handle().store().entry(&keys[0]).unwrap();
    entry.last_used = entry.last_used + 1;
    let restored = fixture.handle().restore(vec![entry.clone()], false);
    restored.await.unwrap();
    process.write_changes(&keys);
    let sessions = process.restart().load(Sessions).expect_loaded();
    assert_eq!(sessions, [entry.clone()]);

    fixture.log_out(entry.key).await;
    process.write_changes(&keys);
    entry.destroyed = Some(DestroyReason::Logout);
    assert_eq!(process.restart().load(Revocations).expect_loaded(), [entry]);

    for file in fs::read_dir(&process.folder).unwrap().map(Result::unwrap) {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!String::from_utf8_lossy(&fs::read(file.path()).unwrap()).contains(USER));
    }
}

#[tokio::test]
async fn markers_are_not_written_but_tombstones_of_unknown_grants_are() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    let [marker, grant] = [DestroyReason::Operator, DestroyReason::Logout].map(|reason| {
        let expiry = fixture.handle().now() + MARKER_LIFETIME_MS;
        let mut entry = Entry::bottom(TicketKey([reason as u8; 16]), TicketKind::Pgt, expiry);
        entry.destroyed = Some(reason);
        entry
    });
    let keys = [marker.key, grant.key];
    let restored = fixture.handle().restore(vec![marker, grant.clone()], false);
    restored.await.unwrap();

    process.write_changes(&keys);

    assert_eq!(process.restart().load(Revocations).expect_loaded(), [grant]);
}

#[tokio::test]
async fn size_follows_the_live_sessions_and_compaction_loses_none() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    let keys = fixture.log_in(1_100).await;
    assert!(!process.rewrite().is_complete);
    let initial = process.settle();

    for (round, used) in keys.chunks(100).cycle().take(66).enumerate() {
        let bytes = process.write_changes(used).bytes;
        assert!(
            bytes < 5 * initial,
            "{bytes} after {round} writes, {initial} at first"
        );
        if round % 7 == 0 {
            let sessions = process.restart().load(Sessions).expect_loaded();
            assert_eq!(sessions.len(), keys.len());
        }
    }

    fixture.forget(&keys[1..]);
    process.settle();
    let bytes = process.settle();
    assert!(bytes < initial * 2 / 3, "{bytes}, {initial} at first");
    assert_eq!(process.restart().load(Sessions).expect_loaded().len(), 1);
}

#[tokio::test]
async fn rewrite_drops_the_old_entries_at_once() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    let old = fixture.log_in(1).await;
    process.write_changes(&old);
    fixture.forget(&old);
    fixture.log_in(400).await;

    assert!(!process.rewrite().is_complete);

    let sessions = process.restart().load(Sessions).expect_loaded();
    assert!(sessions.iter().all(|entry| entry.key != old[0]));
}

#[tokio::test]
async fn key_rotation_encrypts_everything_again() {
    let fixture = Fixture::new().await;
    let mut process = fixture.start();
    process.write_changes(&fixture.log_in(3).await);

    process.ring = ring(2);
    process.settle();

    assert_eq!(process.restart().load(Sessions).expect_loaded().len(), 3);
}

#[tokio::test]
async fn clean_stop_leaves_all_commits_in_the_main_file() {
    let fixture = Fixture::new().await;
    let (process, _) = fixture.start_with_logout().await;

    let mut next = process.stop();
    fs::remove_file(next.path("journal-wal")).unwrap();

    assert!(next.open_journal().is_complete);
    assert_eq!(next.load(Revocations).expect_loaded().len(), 1);
}
