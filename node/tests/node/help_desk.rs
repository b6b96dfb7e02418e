//! Tests when the help desk socket exists, and which commands it allows.

use std::os::unix::fs::PermissionsExt as _;

use super::support::{ClusterDir, castor, other_group};

#[test]
fn help_desk_socket_allows_only_help_desk_commands() {
    let dir = ClusterDir::new();
    let socket = dir.path_string("cas1/help-desk.sock");
    let socket_setting = format!("ops.help_desk_socket={socket}");
    let mut without_group = dir.node("cas1").set(&socket_setting).start();
    without_group.wait_ready();
    assert!(
        !dir.path("cas1/help-desk.sock").exists(),
        "the socket is not configured"
    );
    without_group.signal("TERM");
    assert_eq!(without_group.exit_code(), 0);

    let group = format!("ops.help_desk_group={}", other_group());
    let node = dir.node("cas1").set(&socket_setting).set(&group);
    let node = node.set("console.admins=casuser").unprivileged().start();
    node.wait_ready();
    let mode = std::fs::metadata(&socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o660);
    let run = |line: &str| {
        let args: Vec<&str> = line.split(' ').chain(["--socket", &socket]).collect();
        castor(&args)
    };
    for line in [
        "factors list",
        "factors show jane",
        "throttle list",
        "throttle clear --user jane",
        "audit why --user jane",
    ] {
        let output = run(line);
        assert_eq!(output.code, 0, "{line}: {}", output.stderr);
    }
    let output = run("factors reset casuser --force");
    assert!(
        output.code == 1 && output.stderr.contains("administrator"),
        "{}",
        output.stderr
    );
    for line in [
        "status",
        "sessions list",
        "sessions end --user jane",
        "keys list",
        "drain",
        "factors tokens list",
    ] {
        let output = run(line);
        assert!(
            output.code == 1 && output.stderr.contains("the help desk can use"),
            "{line}: {}",
            output.stderr
        );
    }
}
