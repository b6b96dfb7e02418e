//! A folder with certificates and files, nodes as processes, and a minimal HTTP client.

use std::cell::RefCell;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use castor_util::clock::monotonic;

/// Time limit for every step, long enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Polling without a pause would take a core from the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const PASSWORD: &str = "secret horse";

#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CommandOutput {
    /// The error lines of the command, without log lines.
    pub(crate) fn errors(&self) -> Vec<String> {
        let strip_prefix = |line: &str| line.strip_prefix("castor: ").map(str::to_owned);
        self.stderr.lines().filter_map(strip_prefix).collect()
    }
}

pub(crate) fn castor(args: &[&str]) -> CommandOutput {
    castor_with_input(args, "")
}

pub(crate) fn castor_with_input(args: &[&str], input: &str) -> CommandOutput {
    let mut child = Command::new(env!("CARGO_BIN_EXE_castor"))
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The write fails if the command ends without reading its input.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Returns a group of this machine that this process is not a member of.
pub(crate) fn other_group() -> String {
    let membership = rustix::process::getgroups().unwrap();
    let membership = |gid: u32| gid == 0 || membership.iter().any(|group| group.as_raw() == gid);
    let groups = std::fs::read_to_string("/etc/group").unwrap();
    let other = groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (!membership(fields.nth(1)?.parse().ok()?)).then_some(name)
    });
    other.unwrap().to_owned()
}

/// A temporary folder with a CA, users and service definitions.
pub(crate) struct ClusterDir {
    dir: tempfile::TempDir,
}

impl ClusterDir {
    pub(crate) fn new() -> Self {
        let dir = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        let output = castor(&[
            "pki",
            "init",
            "--cluster",
            "test",
            "--dir",
            &dir.path_string("pki"),
        ]);
        assert_eq!(output.code, 0, "{}", output.stderr);
        let hash = castor_with_input(&["password", "hash"], PASSWORD).stdout;
        let users = format!(
            "[[user]]\nname = \"casuser\"\npassword = \"{}\"\n",
            hash.trim()
        );
        dir.write("users.toml", &users);
        std::fs::create_dir(dir.path("services")).unwrap();
        dir
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    pub(crate) fn path_string(&self, path: &str) -> String {
        self.path(path).to_str().unwrap().to_owned()
    }

    pub(crate) fn read(&self, path: &str) -> String {
        std::fs::read_to_string(self.path(path)).unwrap()
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        std::fs::write(self.path(path), text).unwrap();
    }

    /// Prepares a node. The first call for a name issues its certificate and writes its
    /// configuration.
    pub(crate) fn node(&self, name: &str) -> NodeBuilder {
        let folder = self.path_string(name);
        if !self.path(name).exists() {
            let pki = self.path_string("pki");
            let output = castor(&["pki", "issue", name, "--dir", &pki, "--out", &folder]);
            assert_eq!(output.code, 0, "{}", output.stderr);
            let text = format!(
                "[node]\nname = \"{name}\"\nstate_folder = \"state\"\n\
                 [http]\nlisten = \"127.0.0.1:0\"\n\
                 [ops]\nlisten = \"127.0.0.1:0\"\nadmin_socket = \"admin.sock\"\n\
                 [cluster]\nname = \"test\"\nlisten = \"127.0.0.1:0\"\n\
                 ca_file = \"../pki/ca.pem\"\ncertificate = \"node.pem\"\nkey = \"node.key\"\n\
                 keyring_file = \"../pki/keyring\"\n\
                 [authn.file]\npath = \"../users.toml\"\n\
                 [services]\nfolder = \"../services\"\n\
                 [audit]\noutput = \"file\"\nfile = \"audit.log\"\n"
            );
            self.write(&format!("{name}/castor.toml"), &text);
        }
        self.existing_node(name)
    }

    /// Prepares a node whose folder already has a configuration.
    pub(crate) fn existing_node(&self, name: &str) -> NodeBuilder {
        let folder = self.path_string(name);
        NodeBuilder {
            config: format!("{folder}/castor.toml"),
            log: format!(
                "{folder}/log-{}",
                std::fs::read_dir(&folder).unwrap().count()
            ),
            settings: Vec::new(),
            unprivileged: false,
            socket: format!("{folder}/admin.sock"),
        }
    }
}

/// A node that has not been started yet.
pub(crate) struct NodeBuilder {
    config: String,
    log: String,
    settings: Vec<String>,
    unprivileged: bool,
    socket: String,
}

impl NodeBuilder {
    /// Drops all privileges of root, as the systemd unit does.
    pub(crate) fn unprivileged(mut self) -> Self {
        self.unprivileged = true;
        self
    }

    pub(crate) fn set(mut self, assignment: &str) -> Self {
        self.settings.push(assignment.to_owned());
        self
    }

    pub(crate) fn config(&self) -> &str {
        &self.config
    }

    /// Runs the node with a setting that is expected to prevent its start.
    pub(crate) fn run_until_exit(&self, setting: &str) -> CommandOutput {
        castor(&["serve", "--config", &self.config, "--set", setting])
    }

    /// Starts and waits until the listeners are bound.
    pub(crate) fn start(self) -> NodeProcess {
        self.try_start()
            .unwrap_or_else(|exit| panic!("the node has exited:\n{}", exit.log))
    }

    /// Like `start`, but returns the log if the node refuses to start.
    pub(crate) fn try_start(self) -> Result<NodeProcess, EarlyExitError> {
        let castor = env!("CARGO_BIN_EXE_castor");
        let mut command = Command::new(castor);
        if self.unprivileged && rustix::process::geteuid().is_root() {
            command = Command::new("setpriv");
            command.args(["--bounding-set=-all", "--inh-caps=-all", castor]);
        }
        command.args(["serve", "--config", &self.config]);
        for assignment in &self.settings {
            command.args(["--set", assignment]);
        }
        let log = std::fs::File::create(&self.log).unwrap();
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let mut node = NodeProcess {
            child: RefCell::new(child),
            log: self.log,
            socket: self.socket,
            http: String::new(),
            ops: String::new(),
            cluster: String::new(),
        };

        let started = monotonic();
        while !node.log().contains("\"listening\"")
            && node.child.get_mut().try_wait().unwrap().is_none()
        {
            assert!(
                started.elapsed() < TIMEOUT,
                "not listening:\n{}",
                node.log()
            );
            std::thread::park_timeout(POLL_INTERVAL);
        }

        let log = node.log();
        let Some(line) = log.lines().find(|line| line.contains("\"listening\"")) else {
            return Err(EarlyExitError { log });
        };
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let address = |key: &str| line[key].as_str().unwrap().to_owned();
        (node.http, node.ops, node.cluster) = (address("http"), address("ops"), address("cluster"));
        Ok(node)
    }
}

/// A node has exited before it listened.
pub(crate) struct EarlyExitError {
    log: String,
}

pub(crate) struct NodeProcess {
    child: RefCell<Child>,
    log: String,
    socket: String,
    pub(crate) http: String,
    pub(crate) ops: String,
    pub(crate) cluster: String,
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _ = self.child.get_mut().kill();
        let _ = self.child.get_mut().wait();
    }
}

impl NodeProcess {
    pub(crate) fn socket(&self) -> &str {
        &self.socket
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until the condition holds; fails if the process ends.
    pub(crate) fn wait_until(&self, description: &str, condition: impl Fn() -> bool) {
        let started = monotonic();
        while !condition() {
            let exit_status = self.child.borrow_mut().try_wait().unwrap();
            assert!(
                exit_status.is_none() && started.elapsed() < TIMEOUT,
                "timed out or exited while waiting for: {description}: {exit_status:?}\n{}",
                self.log()
            );
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    pub(crate) fn wait_ready(&self) {
        self.wait_until("ready", || get(&self.ops, "/ready").0 == 200);
    }

    pub(crate) fn signal(&self, name: &str) {
        let pid = self.child.borrow().id().to_string();
        let status = Command::new("kill").args(["-s", name, &pid]).status();
        assert!(status.unwrap().success());
    }

    pub(crate) fn exit_code(&mut self) -> i32 {
        let started = monotonic();
        loop {
            if let Some(status) = self.child.get_mut().try_wait().unwrap() {
                return status.code().unwrap_or(-1);
            }
            assert!(
                started.elapsed() < TIMEOUT,
                "still running:\n{}",
                self.log()
            );
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }
}

/// Sends a GET request and returns status and body.
pub(crate) fn get(address: &str, path: &str) -> (u16, String) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
    fetch(address, &request)
}

/// Sends a request with a bearer token and a JSON body, and returns status and body.
pub(crate) fn send(address: &str, token: &str, request_line: &str, json: &str) -> (u16, String) {
    let request = format!(
        "{request_line} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{json}",
        json.len()
    );
    fetch(address, &request)
}

/// Sends a raw request. Returns the raw response, or an empty string on failure.
pub(crate) fn exchange(address: &str, request: &str) -> String {
    let mut response = String::new();
    let result = TcpStream::connect(address).and_then(|mut stream| {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)
    });
    result.map(|_| response).unwrap_or_default()
}

fn fetch(address: &str, request: &str) -> (u16, String) {
    let response = exchange(address, request);
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    (code.unwrap_or(0), body.to_owned())
}

/// Logs in as `casuser`.
pub(crate) fn log_in(node: &NodeProcess) {
    let (code, page) = try_login(node);
    assert_eq!(code, 200, "{page}");
}

/// Tries to log in as `casuser`, and returns status and body.
pub(crate) fn try_login(node: &NodeProcess) -> (u16, String) {
    fetch(&node.http, &build_login_request(node))
}

/// Gets the login form, and returns the request that submits it for `casuser`.
pub(crate) fn build_login_request(node: &NodeProcess) -> String {
    let (_, page) = get(&node.http, "/cas/login");
    let execution = page
        .split("name=\"execution\" value=\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next())
        .unwrap_or_else(|| panic!("no execution in {page}"));
    let form = format!(
        "username=casuser&password={}&execution={execution}&_eventId=submit",
        PASSWORD.replace(' ', "+")
    );
    format!(
        "POST /cas/login HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    )
}
