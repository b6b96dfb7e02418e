//! Runs a third-party program as a child process.
//!
//! `start` returns when the program accepts connections. Dropping it ends the program and its
//! children and, after a failure, prints its output. It also ends when the tests are interrupted.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::wait;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the path of a file in `tests/system/clients`.
pub(crate) fn client_file(name: &str) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/clients");
    tests.join(name)
}

/// Returns the path of a file that `.ci/install-tools test` installs under `target/`. Panics if it
/// is missing.
pub(crate) fn installed_path(path: &str) -> PathBuf {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target");
    let file = target.join(path);
    let display = file.display();
    assert!(
        file.exists(),
        "{display} is missing; run `.ci/install-tools test`"
    );
    file
}

/// Returns distinct ports that are currently free.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    let sockets = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    sockets.map(|socket| socket.local_addr().expect("an address").port())
}

/// Returns a command that runs `program` for at most two minutes.
pub(crate) fn command_with_timeout(program: &Path) -> Command {
    let mut command = Command::new("timeout");
    command.arg("120").arg(program).stdin(Stdio::null());
    command
}

pub(crate) struct ExternalProcess {
    child: Child,
    log: PathBuf,
}

impl ExternalProcess {
    /// Starts `command` and waits until it listens on `port` of loopback. Its output goes to a file in `folder`.
    pub(crate) fn start(command: &Command, folder: &Path, port: u16) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        Self::start_until(command, folder, || TcpStream::connect(address).is_ok())
    }

    /// Starts `command` and waits until `is_ready` returns `true`.
    pub(crate) fn start_until(
        command: &Command,
        folder: &Path,
        is_ready: impl Fn() -> bool,
    ) -> Self {
        // Ctrl-C ends the tests without running destructors, so let the kernel end the program.
        let mut wrapper = Command::new("setpriv");
        wrapper
            .args(["--pdeathsig", "TERM", "--"])
            .arg(command.get_program())
            .args(command.get_args());
        for (name, value) in command.get_envs() {
            wrapper.env(name, value.unwrap_or_default());
        }
        let log = folder.join("output.log");
        let output = File::create(&log).expect("a log file");
        let stderr = output.try_clone().expect("clone the log handle");
        wrapper.stdin(Stdio::null()).stdout(output).stderr(stderr);
        // A process group of its own, so that its children can be ended with it.
        let child = wrapper.process_group(0).spawn();
        let child = child.unwrap_or_else(|error| {
            panic!("{wrapper:?}: {error}; .ci/install-tools test installs it");
        });
        let mut program = Self { child, log };
        let exit_status = wait::until("the program is ready", START_TIMEOUT, || {
            let exit_status = program
                .child
                .try_wait()
                .expect("wait for the child process");
            (is_ready() || exit_status.is_some()).then_some(exit_status)
        });
        assert!(
            exit_status.is_none(),
            "{wrapper:?} ended: {exit_status:?}; .ci/install-tools test installs what it needs"
        );
        program
    }

    /// Sends a signal by name to the program and its children.
    pub(crate) fn signal_group(&self, name: &str) {
        let id = self.child.id();
        // PostgreSQL's children have their own process groups.
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
        // Fails if the program has already ended, which is fine.
        let _ = Command::new("kill")
            .args([&format!("-{name}"), "--", &format!("-{id}")])
            .args(children.unwrap_or_default().split_whitespace())
            .stderr(Stdio::null())
            .status();
    }
}

impl Drop for ExternalProcess {
    fn drop(&mut self) {
        self.signal_group("TERM");
        let child = &mut self.child;
        wait::poll(STOP_TIMEOUT, || child.try_wait().ok().flatten());
        self.signal_group("KILL");
        let _ = self.child.wait();
        if std::thread::panicking() {
            let text = fs::read_to_string(&self.log).unwrap_or_default();
            eprintln!("--- {}\n{text}", self.log.display());
        }
    }
}
