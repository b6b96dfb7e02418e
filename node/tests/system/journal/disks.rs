//! Tests a node whose state folder is full, frozen, read-only, or in use by another process.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::fixture::{APP, JournalCluster, Logout};
use super::late_restores::wait_until_restored;
use super::oauth::MOBILE;
use crate::support::client::{UserAgent, encode, validate_url};
use crate::support::program::free_ports;

/// The node with the bad disk. The OAuth clients use it too.
const NODE: usize = 2;

/// A file system on a loop device. Drop it before the cluster, because a process that writes to a
/// frozen disk cannot be killed.
struct SmallDisk(Child);

#[test]
fn bad_disk_costs_only_persistence() {
    let mut cluster = JournalCluster::start(3, &[]);
    let folder = cluster.state_folder(NODE);
    cluster.crash(0..3);
    let mut disk = SmallDisk::mount(&folder);
    cluster.start_nodes(0..3);
    let [mut active, left_frozen, left_full, left_later] =
        ["ann", "bob", "cat", "dan"].map(|user| cluster.log_in(0, user));
    // This is the limit, so each further grant evicts one.
    for _ in 0..20 {
        MOBILE.obtain_tokens(&cluster, &active);
    }
    cluster.wait_until_written(0..3);

    disk.run("freeze");
    let came_frozen = check_degraded_service(&cluster, &left_frozen);
    let repeated = cluster.log_out(NODE, &left_frozen);
    assert_eq!(repeated, Logout::Partial);
    assert_eq!(count_disk_waits(&cluster, &mut active), 0.0);
    disk.run("unfreeze");
    cluster.wait_for_metric(NODE, "castor_degraded", 0.0);
    cluster.wait_until_written(0..3);

    let filler = folder.join("filler");
    fill_disk(&filler);
    let came_full = check_degraded_service(&cluster, &left_full);
    fs::remove_file(filler).expect("free the space");
    cluster.wait_for_metric(NODE, "castor_degraded", 0.0);
    cluster.wait_until_written(0..3);

    assert_eq!(cluster.log_out(NODE, &left_later), Logout::Complete);
    cluster.crash(0..3);
    cluster.start_nodes(0..3);
    let is_logged_in = |browser| cluster.is_logged_in(&browser);
    assert_eq!(
        [active, came_frozen, came_full].map(is_logged_in),
        [true; 3]
    );
    assert_eq!(
        [left_frozen, left_full, left_later].map(is_logged_in),
        [false; 3]
    );
}

#[test]
fn logout_on_full_disk_is_not_undone() {
    let mut cluster = JournalCluster::start(1, &[]);
    let browser = cluster.log_in(0, "ann");
    cluster.crash_when_written();
    let _disk = SmallDisk::mount(&cluster.state_folder(0));
    cluster.start_nodes(0..1);
    assert!(cluster.is_logged_in(&browser));

    fill_disk(&cluster.state_folder(0).join("filler"));
    assert_eq!(cluster.log_out(0, &browser), Logout::Partial);
    cluster.crash(0..1);
    cluster.start_nodes(0..1);

    assert!(!cluster.is_logged_in(&browser));
    assert!(cluster.is_logged_in(&cluster.log_in(0, "bob")));
}

#[test]
fn journal_outlasts_a_start_on_a_full_or_read_only_disk() {
    let mut cluster = JournalCluster::start(1, &[]);
    let [active, ended] = ["ann", "bob"].map(|user| cluster.log_in(0, user));
    cluster.demo.stop(0);
    let mut disk = SmallDisk::mount(&cluster.state_folder(0));

    let filler = cluster.state_folder(0).join("filler");
    fill_disk(&filler);
    for _ in 0..2 {
        cluster.start_nodes(0..1);
        wait_until_restored(&cluster, 0..1, &active);
        cluster.wait_for_metric(0, "castor_journal_disk_faulty", 1.0);
        cluster.crash(0..1);
    }
    fs::remove_file(filler).expect("free the space");

    disk.run("ro");
    cluster.start_nodes(0..1);
    cluster.wait_for_status(0, "Make the file system writable");
    let output = cluster.demo.admin(0, &["sessions", "end", "--user", "bob"]);
    assert!(!output.status.success(), "{output:?}");

    disk.run("rw");
    wait_until_restored(&cluster, 0..1, &active);
    cluster.crash_when_written();
    cluster.start_nodes(0..1);
    assert!(cluster.is_logged_in(&active));
    assert!(!cluster.is_logged_in(&ended));
}

#[test]
fn journal_that_is_locked_or_from_a_later_release_is_untouched() {
    let mut cluster = JournalCluster::start(1, &[]);
    let browser = cluster.log_in(0, "ann");
    let folder = cluster.state_folder(0);
    let read_files = || ["journal", "journal-wal"].map(|name| fs::read(folder.join(name)).ok());
    cluster.crash_when_written();

    let client = connect(&folder);
    client
        .execute_batch("SELECT * FROM manifest")
        .expect("read the journal");
    cluster.start_nodes(0..1);
    cluster.wait_for_status(0, "Close the program");
    let newcomer = cluster.log_in(0, "bob");
    drop(client);
    wait_until_restored(&cluster, 0..1, &browser);
    assert!(cluster.is_logged_in(&newcomer));

    cluster.crash_when_written();
    set_format_version(&folder, 2);
    let before = read_files();
    cluster.start_nodes(0..1);
    cluster.wait_for_status(0, "Install the release that wrote it");
    cluster.demo.stop(0);
    assert!(read_files() == before, "a file has changed");

    set_format_version(&folder, 1);
    cluster.start_nodes(0..1);
    assert!(cluster.is_logged_in(&browser));
}

#[test]
fn second_process_on_a_state_folder_exits() {
    let mut cluster = JournalCluster::start(1, &[]);
    let browser = cluster.log_in(0, "ann");
    let assert_refused = |cluster: &JournalCluster, setting: &str| {
        let output = cluster.demo.admin(0, &["serve", "--set", setting]);
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(message.contains("another process uses"), "{message}");
    };

    // Without a journal, it would delete that of the first process.
    assert_refused(&cluster, "tickets.snapshot=journal");
    assert_refused(&cluster, "tickets.snapshot=off");
    cluster.crash_when_written();
    cluster.start_nodes(0..1);
    assert!(cluster.is_logged_in(&browser));

    cluster.crash(0..1);
    cluster.configure(0, "tickets.snapshot", "off");
    cluster.start_nodes(0..1);
    assert_refused(&cluster, "tickets.snapshot=journal");
}

fn connect(folder: &Path) -> rusqlite::Connection {
    rusqlite::Connection::open(folder.join("journal")).expect("open the journal")
}

fn set_format_version(folder: &Path, version: u32) {
    let updated = connect(folder).pragma_update(None, "user_version", version);
    updated.expect("set the version");
}

/// Logs one user out and another in, whose browser it returns.
fn check_degraded_service(cluster: &JournalCluster, leaving: &UserAgent) -> UserAgent {
    assert_eq!(cluster.log_out(NODE, leaving), Logout::Partial);
    cluster.wait_for_metric(NODE, "castor_journal_disk_faulty", 1.0);
    cluster.wait_for_metric(NODE, "castor_degraded", 1.0);
    cluster.wait_for_metric(0, "castor_journal_survives_crash", 0.0);
    assert!(cluster.demo.is_ready(NODE));
    assert!(!cluster.is_logged_in(leaving));
    let mut browser = cluster.log_in(NODE, "eve");
    let ticket = browser.next_ticket(cluster.url(NODE), APP);
    let response = browser.get(&validate_url(cluster.url(NODE), APP, &ticket));
    assert_eq!(response.validation_result().as_deref(), Ok("eve"));
    let elsewhere = cluster.log_out(0, &cluster.log_in(0, "fay"));
    assert_eq!(elsewhere, Logout::Complete, "one good disk is enough");
    browser
}

/// Sends a token request and a validation that each destroy a ticket. If that needs the faulty
/// disk, it counts as a partial logout.
fn count_disk_waits(cluster: &JournalCluster, browser: &mut UserAgent) -> f64 {
    let count = || cluster.demo.metric(NODE, "castor_logout_partial_total");
    let before = count();
    MOBILE.obtain_tokens(cluster, browser);
    let [closed_port] = free_ports();
    let callback = encode(&format!("https://localhost:{closed_port}/pgt"));
    let ticket = browser.next_ticket(cluster.url(NODE), APP);
    let url = validate_url(cluster.url(NODE), APP, &ticket);
    let response = browser.get(&format!("{url}&pgtUrl={callback}"));
    assert_eq!(
        response.validation_result(),
        Err("INVALID_PROXY_CALLBACK".to_owned())
    );
    count() - before
}

/// Keeps the disk full until the file `filler` is removed.
fn fill_disk(filler: &Path) {
    let mut file = File::create(filler).expect("create a file");
    let error = (0..1 << 16).find_map(|_| file.write_all(&[0; 1024]).err());
    assert_eq!(
        error.map(|error| error.kind()),
        Some(io::ErrorKind::StorageFull)
    );
}

impl SmallDisk {
    fn mount(folder: &Path) -> Self {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/journal/disk.sh");
        let child = Command::new(script)
            .arg(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // It must outlive a signal that kills the test.
            .process_group(0)
            .spawn();
        let mut disk = Self(child.expect("run disk.sh"));
        disk.wait_for_step();
        disk
    }

    fn run(&mut self, step: &str) {
        writeln!(self.0.stdin.as_mut().expect("a pipe"), "{step}").expect("disk.sh runs");
        self.wait_for_step();
    }

    fn wait_for_step(&mut self) {
        let output = self.0.stdout.as_mut().expect("a pipe");
        output
            .read_exact(&mut [0; "ok\n".len()])
            .expect("disk.sh succeeds");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.0.wait();
    }
}
