//! Runs the commands of first-cluster.md and cluster.md in docs/operating, exactly as printed, on bare hosts.
//!
//! This needs root. Without it `make system` skips the test, and says so.

use std::path::Path;
use std::process::{Command, Stdio};

#[test]
fn manual_builds_and_changes_cluster_on_bare_hosts() {
    let crate_folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir().expect("create a folder");
    let output = Command::new(crate_folder.join("tests/system/first_cluster/walk.sh"))
        .arg(env!("CARGO_BIN_EXE_castor"))
        .arg(crate_folder.join("../docs/operating"))
        .arg(folder.path())
        .stdin(Stdio::null())
        .output()
        .expect("bash runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    // `.ci/summary` lists these lines.
    for line in stdout.lines().filter(|line| line.starts_with("SKIPPED")) {
        println!("{line}");
    }
}
