//! Starts whole nodes in this process, for the tests and the fuzz targets.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use castor_config::{ConfigSources, ListenAddress};
use castor_node::app::App;
use castor_node::app::host::{Host, HostNetwork, ReplicationStart};
use castor_ops::logging;
use castor_preflight::NodeInputs;
use castor_preflight::problem;
use castor_proto::ids::NodeName;
use castor_replication::driver::memory::MemoryNet;
use castor_replication::driver::pki::CertificateAuthority;
use castor_replication::driver::tls::NodeIdentity;
use castor_replication::driver::{self, Cluster, EventLoopParts, NetworkConfig};
use castor_server::{AcceptFuture, BindError, Listener, SimulatedListener};
use castor_util::clock::{Clock, Rng};
use tempfile::TempDir;

/// The bearer token of the operations listener.
pub(crate) const TOKEN: &str = "0123456789abcdef-token";

const MAIL_RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(20); 3];
/// Long enough to cause no expiry warning.
const CERTIFICATE_LIFETIME_DAYS: u64 = 365;
const CLUSTER: &str = "test";
/// A node syncs its state folder many times, which costs nothing here.
const RAM_DISK: &str = "/dev/shm";
const KEY_RING: &str = "castor-key-v1 current 00c0ffee 1795000000000 \
                    AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA";

/// A temporary folder with the files of all nodes of a cluster.
pub(crate) struct ClusterFiles {
    folder: TempDir,
    ca: CertificateAuthority,
}

impl ClusterFiles {
    /// Writes the files that all nodes share, with these users and service definitions.
    pub(crate) fn write(users_toml: &str, services: &[&str]) -> Self {
        let folder = tempfile::tempdir_in(RAM_DISK).or_else(|_| tempfile::tempdir());
        let folder = folder.unwrap();
        let write = |name: &str, text: &str| write_file(folder.path(), name, text);

        let now = Clock::system().wall_ms();
        let ca = CertificateAuthority::create(CLUSTER, now, CERTIFICATE_LIFETIME_DAYS).unwrap();
        write("authority.pem", ca.certificate_pem());
        write("keyring", KEY_RING);
        write("users.toml", users_toml);

        std::fs::create_dir(folder.path().join("services")).unwrap();
        for (index, text) in services.iter().enumerate() {
            write(&format!("services/service-{index}.json"), text);
        }
        Self { folder, ca }
    }

    /// Writes, loads and validates the configuration of a node. `extra_toml` is appended to its
    /// `castor.toml`, inside the `ops` table. `set` has `section.key=value` overrides, as on the
    /// command line.
    pub(crate) fn load_node_config(
        &self,
        name: &str,
        extra_toml: &str,
        set: Vec<String>,
    ) -> NodeInputs {
        let write = |name: String, text: &str| write_file(self.folder.path(), &name, text);
        let clock = Clock::system();

        let node = NodeName::parse(name).unwrap();
        let pem = self
            .ca
            .issue_node(&node, clock.wall_ms(), CERTIFICATE_LIFETIME_DAYS);
        let pem = pem.unwrap();
        write(format!("{name}.pem"), &pem.certificate);
        write(format!("{name}.key"), &pem.key);

        let config = format!(
            "[node]\nname = \"{name}\"\nstate_folder = \"state-{name}\"\n\
             [cluster]\nname = \"{CLUSTER}\"\nca_file = \"authority.pem\"\ncertificate = \"{name}.pem\"\n\
             key = \"{name}.key\"\nkeyring_file = \"keyring\"\n\
             [authn.file]\npath = \"users.toml\"\n[services]\nfolder = \"services\"\n\
             [audit]\noutput = \"file\"\nfile = \"audit-{name}.log\"\n\
             [ops]\nadmin_socket = \"admin-{name}\"\n{extra_toml}"
        );
        let sources = ConfigSources {
            file: Some(write(format!("{name}.toml"), &config)),
            set,
            ..ConfigSources::default()
        };

        let loaded = castor_config::load(&sources).unwrap();
        let preflight = castor_preflight::check(loaded, &clock, &Rng::system());
        preflight.unwrap_or_else(|problems| panic!("{}", problem::format_lines(&problems)))
    }
}

/// Starts a node on the current runtime, as `castor serve` does. Its listeners get no connections,
/// because tests call the routers.
pub(crate) async fn start_node(
    inputs: NodeInputs,
    start_replication: impl Fn(NetworkConfig, Arc<NodeIdentity>, EventLoopParts) -> ReplicationStart
    + Send
    + Sync
    + 'static,
) -> App {
    let host = Host {
        clock: Clock::system(),
        rng: Rng::system(),
        network: Arc::new(TestNetwork(Box::new(start_replication))),
        logging: logging::detached(&inputs.loaded.config.log).unwrap(),
        mail_retry_delays: &MAIL_RETRY_DELAYS,
    };
    App::start(inputs, host).await.unwrap()
}

/// Starts replication on an in-memory network. It follows the runtime's clock, so that a test can
/// pause it.
pub(crate) fn join_in_memory(net: &MemoryNet, parts: EventLoopParts) -> ReplicationStart {
    let clock = driver::Clock::simulated(driver::wall_ms());
    Box::pin(std::future::ready(Cluster::run_in_memory(
        net, parts, clock,
    )))
}

type StartReplication =
    dyn Fn(NetworkConfig, Arc<NodeIdentity>, EventLoopParts) -> ReplicationStart + Send + Sync;

struct TestNetwork(Box<StartReplication>);

impl std::fmt::Debug for TestNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TestNetwork")
    }
}

impl HostNetwork for TestNetwork {
    fn listen(&self, address: &ListenAddress, _: Option<u32>) -> Result<Listener, BindError> {
        let address = match address {
            ListenAddress::Tcp(address) => *address,
            _ => SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        };
        Ok(Listener::simulated(Box::new(IdleListener), address))
    }

    fn start_replication(
        &self,
        config: NetworkConfig,
        identity: Arc<NodeIdentity>,
        parts: EventLoopParts,
    ) -> ReplicationStart {
        self.0(config, identity, parts)
    }
}

#[derive(Debug)]
struct IdleListener;

impl SimulatedListener for IdleListener {
    fn accept(&self) -> AcceptFuture<'_> {
        Box::pin(std::future::pending())
    }
}

fn write_file(folder: &Path, name: &str, text: &str) -> PathBuf {
    let path = folder.join(name);
    std::fs::write(&path, text).unwrap();
    path
}
