//! The state that a demo folder keeps between runs: node names, ports and passwords (`demo.json`,
//! mode 0600).
//!
//! The file is written atomically. It also marks the folder as a demo's: `--fill` works nowhere
//! else, and a non-empty folder without it is refused. The number of nodes is the only argument
//! that is remembered.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, bail};
use castor_util::files;
use serde::{Deserialize, Serialize};

pub(super) use castor_commands::setup::create_private_dir;
use castor_commands::setup::random_password;
use castor_util::clock::Rng;

pub(super) const STATE_FILE: &str = "demo.json";
/// The ordinary demo user.
pub(super) const USERNAME: &str = "casuser";
/// The console administrator.
pub(super) const ADMIN: &str = "casadmin";
/// The user with the help desk role, who has the same password as [`ADMIN`].
pub(super) const HELP_DESK: &str = "cashelp";
/// The password of a demo on loopback.
pub(super) const LOCAL_PASSWORD: &str = "Mellon";
const VERSION: u32 = 1;
/// The preferred ports, which match the documentation.
const PROXY_PORT: u16 = 8443;
const START_PAGE_PORT: u16 = 8480;
const APP_PORTS: [u16; 2] = [8481, 8482];
const SAML_APP_PORT: u16 = 8483;
const OIDC_APP_PORT: u16 = 8484;
const NODE_PORT: u16 = 8501;
/// Node ports are allocated in blocks of this size: HTTP, operations, cluster, and then the same
/// for the next nodes.
const PORT_BLOCK_SIZE: u16 = 20;
/// The offset from a node's HTTP port to its primary port.
const PRIMARY_OFFSET: u16 = 200;
const DEFAULT_NODE_COUNT: usize = 3;

/// The content of `demo.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DemoState {
    version: u32,
    /// Password of [`USERNAME`].
    pub(super) password: String,
    /// Password of [`ADMIN`].
    #[serde(default = "local_password")]
    pub(super) admin_password: String,
    /// Port of nginx.
    pub(super) front_port: u16,
    /// The ports of the two CAS applications.
    pub(super) app_ports: [u16; 2],
    /// 0 until it is allocated.
    #[serde(default)]
    pub(super) saml_app_port: u16,
    /// 0 until it is allocated.
    #[serde(default)]
    pub(super) oidc_app_port: u16,
    /// 0 until it is allocated.
    #[serde(default)]
    start_page_port: u16,
    /// The nodes, in order; a run may use fewer.
    pub(super) nodes: Vec<NodeState>,
    /// The number of nodes in the latest run. 0 in files of earlier versions.
    #[serde(default)]
    pub(super) started: usize,
    /// Whether the journal is on unless `--set` says otherwise. False in files of earlier versions.
    #[serde(default)]
    pub(super) journal: bool,
    /// Set after the first successful start, because users may rely on the ports from then on.
    #[serde(rename = "up", default = "default_true")]
    ports_are_final: bool,
}

/// The default for files of earlier versions.
fn default_true() -> bool {
    true
}

/// Also the default for files of versions without a console.
fn local_password() -> String {
    LOCAL_PASSWORD.to_owned()
}

/// One node's name and ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeState {
    pub(super) name: String,
    pub(super) http_port: u16,
    /// 0 until it is allocated.
    #[serde(default)]
    pub(super) primary_port: u16,
    pub(super) ops_port: u16,
    pub(super) cluster_port: u16,
}

/// The ports of the start page and the sample applications.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppPorts {
    pub(super) start: u16,
    pub(super) library: u16,
    pub(super) wiki: u16,
    pub(super) laboratory: u16,
    pub(super) observatory: u16,
}

impl DemoState {
    /// Loads or creates the state of `dir`, with at least `nodes` nodes.
    ///
    /// # Errors
    /// Fails if the folder has foreign content, or no port is free.
    pub(super) fn load_or_create(
        dir: &Path,
        nodes: Option<u8>,
        local: bool,
        rng: &Rng,
    ) -> anyhow::Result<Self> {
        let mut ports = PortAllocator::default();
        let mut state = match std::fs::read_to_string(dir.join(STATE_FILE)) {
            Ok(text) => Self::parse(&text).with_context(|| {
                format!(
                    "{} does not belong to a demo",
                    dir.join(STATE_FILE).display()
                )
            })?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                require_empty_folder(dir)?;
                Self {
                    version: VERSION,
                    password: local_password(),
                    admin_password: local_password(),
                    front_port: ports.tcp(PROXY_PORT)?,
                    app_ports: [ports.tcp(APP_PORTS[0])?, ports.tcp(APP_PORTS[1])?],
                    saml_app_port: 0,
                    oidc_app_port: 0,
                    start_page_port: 0,
                    nodes: Vec::new(),
                    started: 0,
                    journal: true,
                    ports_are_final: false,
                }
            }
            Err(error) => {
                return Err(error)
                    .with_context(|| format!("cannot read {}", dir.join(STATE_FILE).display()));
            }
        };
        if !state.ports_are_final {
            state.replace_taken_ports(&mut ports)?;
        }
        ports.used.extend(state.ports());
        if state.saml_app_port == 0 {
            state.saml_app_port = ports.tcp(SAML_APP_PORT)?;
        }
        if state.oidc_app_port == 0 {
            state.oidc_app_port = ports.tcp(OIDC_APP_PORT)?;
        }
        if state.start_page_port == 0 {
            state.start_page_port = ports.tcp(START_PAGE_PORT)?;
        }
        state.started = match (nodes, state.started, state.nodes.len()) {
            (Some(requested), ..) => usize::from(requested),
            (None, 0, 0) => DEFAULT_NODE_COUNT,
            (None, 0, existing) => existing,
            (None, previous, existing) => previous.min(existing),
        };
        while state.nodes.len() < state.started {
            let node = ports.node(state.nodes.len() + 1)?;
            state.nodes.push(node);
        }
        for node in state.nodes.iter_mut().filter(|node| node.primary_port == 0) {
            node.primary_port = ports.primary(node.http_port)?;
        }
        // A demo that is reachable from other machines must not use the well-known password.
        for password in [&mut state.password, &mut state.admin_password] {
            if !local && password == LOCAL_PASSWORD {
                *password = random_password(rng);
            }
        }
        state.save(dir)?;
        Ok(state)
    }

    /// Two demos that start simultaneously pick the same ports, and one of them fails. Its ports
    /// were never announced, so the next start may replace those that are taken.
    fn replace_taken_ports(&mut self, ports: &mut PortAllocator) -> anyhow::Result<()> {
        ports.used.extend(self.ports());
        let others = [
            &mut self.saml_app_port,
            &mut self.oidc_app_port,
            &mut self.start_page_port,
            &mut self.front_port,
        ];
        let tcp = self.app_ports.iter_mut().chain(others);
        let nodes = self.nodes.iter_mut();
        let (node_ports, udp): (Vec<_>, Vec<_>) = nodes
            .map(|n| {
                (
                    [&mut n.http_port, &mut n.primary_port, &mut n.ops_port],
                    &mut n.cluster_port,
                )
            })
            .unzip();
        for port in tcp.chain(node_ports.into_iter().flatten()) {
            if bind_tcp(*port).is_err() {
                *port = ports.tcp(0)?;
            }
        }
        for port in udp {
            if bind_udp(*port).is_err() {
                *port = ports.udp(0)?;
            }
        }
        Ok(())
    }

    pub(super) fn apps(&self) -> AppPorts {
        AppPorts {
            start: self.start_page_port,
            library: self.app_ports[0],
            wiki: self.app_ports[1],
            laboratory: self.saml_app_port,
            observatory: self.oidc_app_port,
        }
    }

    /// Records a successful start, after which the ports no longer change.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(super) fn finalize_ports(&mut self, dir: &Path) -> anyhow::Result<()> {
        if self.ports_are_final {
            return Ok(());
        }
        self.ports_are_final = true;
        self.save(dir)
    }

    /// Checks that the TCP ports of the first `nodes` nodes, the applications and nginx are free.
    ///
    /// # Errors
    /// Fails if a port is in use. The message names the port.
    pub(super) fn check_ports(&self, nodes: usize, nginx: bool) -> anyhow::Result<()> {
        let [first, second] = self.app_ports;
        let apps = [first, second, self.saml_app_port, self.oidc_app_port];
        let mut tcp: Vec<(u16, &str)> = apps.map(|port| (port, "an application")).into();
        tcp.push((self.start_page_port, "the start page"));
        if nginx {
            tcp.push((self.front_port, "the login page"));
        }
        let nodes = self.nodes.iter().take(nodes);
        tcp.extend(
            nodes.flat_map(|n| {
                [n.http_port, n.primary_port, n.ops_port].map(|port| (port, &*n.name))
            }),
        );
        for (port, owner) in tcp {
            if let Err(error) = bind_tcp(port) {
                bail!(
                    "port {port}, used for {owner}, is not available: {error}; stop the process \
                     that listens on it, or use another --dir"
                );
            }
        }
        Ok(())
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let state: Self = serde_json::from_str(text)?;
        if state.version != VERSION {
            bail!("created by another version of the demo; remove the folder to start over");
        }
        Ok(state)
    }

    fn ports(&self) -> Vec<u16> {
        let nodes = self
            .nodes
            .iter()
            .flat_map(|n| [n.http_port, n.primary_port, n.ops_port, n.cluster_port]);
        nodes
            .chain(self.app_ports)
            .chain([self.saml_app_port, self.oidc_app_port, self.front_port])
            .chain([self.start_page_port])
            .collect()
    }

    fn save(&self, dir: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(self)?;
        write_private(&dir.join(STATE_FILE), text.as_bytes())
    }
}

/// Atomically writes a file that only its owner can read.
pub(super) fn write_private(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    files::write(path, bytes, files::PRIVATE)
}

fn require_empty_folder(dir: &Path) -> anyhow::Result<()> {
    let foreign = std::fs::read_dir(dir)
        .with_context(|| format!("cannot read {}", dir.display()))?
        .filter_map(Result::ok)
        .find(|entry| entry.file_name() != super::LOCK_FILE);
    match foreign {
        None => Ok(()),
        Some(entry) => bail!(
            "{} contains {} and was not created by the demo; specify an empty folder with --dir",
            dir.display(),
            entry.file_name().to_string_lossy()
        ),
    }
}

/// Tests a port by binding it with `SO_REUSEADDR`, as the servers do, so that a port in `TIME_WAIT`
/// is considered free.
fn bind_tcp(port: u16) -> std::io::Result<u16> {
    use socket2::{Domain, Socket, Type};
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
    socket.listen(1)?;
    let address = socket.local_addr()?.as_socket();
    Ok(address.map_or(port, |address| address.port()))
}

fn bind_udp(port: u16) -> std::io::Result<u16> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok(socket.local_addr()?.port())
}

/// Allocates free ports, each at most once.
#[derive(Default)]
struct PortAllocator {
    used: Vec<u16>,
}

impl PortAllocator {
    fn node(&mut self, number: usize) -> anyhow::Result<NodeState> {
        let index = u16::try_from(number - 1).unwrap_or(0);
        let first =
            NODE_PORT + index / PORT_BLOCK_SIZE * 3 * PORT_BLOCK_SIZE + index % PORT_BLOCK_SIZE;
        Ok(NodeState {
            name: format!("node{number}"),
            http_port: self.tcp(first)?,
            primary_port: 0,
            ops_port: self.tcp(first + PORT_BLOCK_SIZE)?,
            cluster_port: self.udp(first + 2 * PORT_BLOCK_SIZE)?,
        })
    }

    /// Another demo's primary port may be closed and appear free. A default primary port is
    /// therefore used only together with its default HTTP port.
    fn primary(&mut self, http_port: u16) -> anyhow::Result<u16> {
        let is_default = (NODE_PORT..NODE_PORT + PRIMARY_OFFSET).contains(&http_port);
        self.tcp(if is_default {
            http_port + PRIMARY_OFFSET
        } else {
            0
        })
    }

    fn tcp(&mut self, preferred: u16) -> anyhow::Result<u16> {
        self.allocate(preferred, bind_tcp)
    }

    fn udp(&mut self, preferred: u16) -> anyhow::Result<u16> {
        self.allocate(preferred, bind_udp)
    }

    /// Returns `preferred` if it is free, and otherwise an ephemeral port.
    fn allocate(
        &mut self,
        preferred: u16,
        bind: impl Fn(u16) -> std::io::Result<u16>,
    ) -> anyhow::Result<u16> {
        for port in std::iter::once(preferred).chain(std::iter::repeat_n(0, 50)) {
            if let Ok(port) = bind(port)
                && !self.used.contains(&port)
            {
                self.used.push(port);
                return Ok(port);
            }
        }
        bail!("no free port on 127.0.0.1")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::{Mutex, MutexGuard, PoisonError};

    use super::*;

    /// Serializes the tests, because they probe the same ports.
    fn lock_ports() -> MutexGuard<'static, ()> {
        static PORT_LOCK: Mutex<()> = Mutex::new(());
        PORT_LOCK.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn load(dir: &Path, nodes: Option<u8>, local: bool) -> anyhow::Result<DemoState> {
        DemoState::load_or_create(dir, nodes, local, &Rng::seeded(1))
    }

    #[test]
    fn second_run_keeps_ports_names_and_password() {
        let _guard = lock_ports();
        let dir = tempfile::tempdir().unwrap();
        let first = load(dir.path(), None, true).unwrap();
        assert_eq!(first.nodes.len(), 3);
        assert_eq!(load(dir.path(), None, true).unwrap(), first);
        let more = load(dir.path(), Some(5), true).unwrap();
        assert_eq!(more.nodes[..3], first.nodes[..]);
        assert_eq!(load(dir.path(), None, true).unwrap().nodes.len(), 5);
        assert_eq!(
            load(dir.path(), Some(2), true).unwrap().nodes.len(),
            5,
            "a smaller count does not remove nodes"
        );
        let mut ports = more.ports();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 6 + 5 * 4, "all ports must be distinct");
    }

    #[test]
    fn later_run_keeps_node_count() {
        let _guard = lock_ports();
        let dir = tempfile::tempdir().unwrap();
        for count in [1, 30, 2] {
            load(dir.path(), Some(count), true).unwrap();
            let again = load(dir.path(), None, true).unwrap();
            assert_eq!(again.started, usize::from(count));
        }
    }

    #[test]
    fn port_in_use_is_not_allocated() {
        let _guard = lock_ports();
        let dir = tempfile::tempdir().unwrap();
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut ports = PortAllocator::default();
        assert_ne!(ports.tcp(port).unwrap(), port);
        let mut state = load(dir.path(), Some(1), true).unwrap();
        state.check_ports(1, true).unwrap();
        state.nodes[0].ops_port = port;
        let error = state.check_ports(1, true).unwrap_err().to_string();
        assert!(
            error.contains(&port.to_string()) && error.contains("node1"),
            "{error}"
        );
    }

    #[test]
    fn taken_ports_are_replaced_until_first_successful_start() {
        let _guard = lock_ports();
        let dir = tempfile::tempdir().unwrap();
        let mut first = load(dir.path(), None, true).unwrap();
        let tcp = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let taken = tcp.local_addr().unwrap().port();
        first.nodes[1].http_port = taken;
        first.nodes[2].cluster_port = udp.local_addr().unwrap().port();
        first.save(dir.path()).unwrap();
        let mut second = load(dir.path(), None, true).unwrap();
        second.check_ports(3, true).unwrap();
        assert_ne!(second.nodes[1].http_port, taken);
        assert_ne!(second.nodes[2].cluster_port, first.nodes[2].cluster_port);
        let mut ports = second.ports();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 6 + 3 * 4, "all ports must be distinct");

        second.nodes[1].http_port = taken;
        second.finalize_ports(dir.path()).unwrap();
        let kept = load(dir.path(), None, true).unwrap();
        assert_eq!(kept, second, "the ports must not change");
        let legacy_json: String = std::fs::read_to_string(dir.path().join(STATE_FILE))
            .unwrap()
            .replace(",\n  \"up\": true", "");
        assert!(!legacy_json.contains("\"up\""), "{legacy_json}");
        assert!(
            DemoState::parse(&legacy_json).unwrap().ports_are_final,
            "ports in an older state file are final"
        );
    }

    #[test]
    fn public_demo_has_random_persistent_password() {
        let _guard = lock_ports();
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(
            load(dir.path(), None, true).unwrap().password,
            LOCAL_PASSWORD
        );
        let password = load(dir.path(), None, false).unwrap().password;
        assert_ne!(password, LOCAL_PASSWORD);
        assert_eq!(password.len(), 19);
        assert_eq!(load(dir.path(), None, false).unwrap().password, password);
    }

    #[test]
    fn foreign_folder_is_refused() {
        let _guard = lock_ports();
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("thesis.txt"), "").unwrap();
        let error = load(dir.path(), None, true).unwrap_err().to_string();
        assert!(error.contains("thesis.txt"), "{error}");
        std::fs::write(dir.path().join(STATE_FILE), "{}").unwrap();
        assert!(load(dir.path(), None, true).is_err());
    }

    #[test]
    fn private_files_are_written_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        std::fs::write(&path, "old").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        write_private(&path, b"new").unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(
            (mode & 0o777, std::fs::read(&path).unwrap()),
            (0o600, b"new".to_vec())
        );
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            1,
            "no temporary file remains"
        );
        assert!(write_private(&dir.path().join("no/such/folder"), b"").is_err());
    }
}
