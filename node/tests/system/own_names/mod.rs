//! Tests hosts with Debian's default setup, in which each host's own name resolves to 127.0.1.1.

use std::process::Command;

#[test]
fn nodes_connect_when_own_hostname_resolves_to_loopback() {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/system/own_names/three.sh"
    );
    let folder = tempfile::tempdir().expect("create a folder");
    let output = Command::new(script)
        .arg(env!("CARGO_BIN_EXE_castor"))
        .arg(folder.path())
        .output()
        .expect("bash runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    println!("{stdout}");
    assert!(output.status.success(), "{stdout}\n{stderr}");
}
