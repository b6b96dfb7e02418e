//! Starts in-process nodes on a simulated network, for the tests and the fuzz targets.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use castor_cluster::documents::LocalDocuments;
use castor_config::ConfigSources;
use castor_documents::{DocumentStore, SqliteDisk, StoreGap};
use castor_node::app::assembly::Assembly;
use castor_node::app::components::BaseComponents;
use castor_node::app::routers::open_audit;
use castor_node::app::{documents, replica};
use castor_ops::metrics::Metrics;
use castor_preflight::NodeInputs;
use castor_preflight::problem;
use castor_proto::ids::{Member, NodeName};
use castor_replication::driver::memory::MemoryNet;
use castor_replication::driver::pki::CertificateAuthority;
use castor_replication::driver::{
    self, EventLoopParts, NetEvent, NetworkHandle, ReplicationHandle,
};
use castor_util::clock::{Clock, Rng};
use tokio::sync::mpsc;

/// The bearer token of the operations listener.
pub(crate) const TOKEN: &str = "0123456789abcdef-token";

const MAIL_RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(20); 3];
/// Long enough to cause no expiry warning.
const CERTIFICATE_LIFETIME_DAYS: u64 = 365;
const CLUSTER: &str = "test";
const KEY_RING: &str = "castor-key-v1 current 00c0ffee 1795000000000 \
                    AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA";

/// A folder with the files of all nodes of a cluster.
pub(crate) struct ClusterFiles {
    folder: PathBuf,
    ca: CertificateAuthority,
}

impl ClusterFiles {
    /// Writes the files that all nodes share, except `users.toml` and the `services` folder.
    pub(crate) fn write(folder: &Path) -> Self {
        let now = Clock::system().wall_ms();
        let ca = CertificateAuthority::create(CLUSTER, now, CERTIFICATE_LIFETIME_DAYS).unwrap();
        std::fs::write(folder.join("authority.pem"), ca.certificate_pem()).unwrap();
        std::fs::write(folder.join("keyring"), KEY_RING).unwrap();
        let folder = folder.to_owned();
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
        let (clock, node) = (Clock::system(), NodeName::parse(name).unwrap());
        let pem = self
            .ca
            .issue_node(&node, clock.wall_ms(), CERTIFICATE_LIFETIME_DAYS);
        let pem = pem.unwrap();
        let write_file = |name: String, text: &str| {
            let path = self.folder.join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        write_file(format!("{name}.pem"), &pem.certificate);
        write_file(format!("{name}.key"), &pem.key);
        let config = format!(
            "[node]\nname = \"{name}\"\nstate_folder = \"state-{name}\"\n\
             [cluster]\nname = \"{CLUSTER}\"\nca_file = \"authority.pem\"\ncertificate = \"{name}.pem\"\n\
             key = \"{name}.key\"\nkeyring_file = \"keyring\"\n\
             [authn.file]\npath = \"users.toml\"\n[services]\nfolder = \"services\"\n\
             [audit]\noutput = \"file\"\nfile = \"audit-{name}.log\"\n\
             [ops]\nadmin_socket = \"admin-{name}\"\n{extra_toml}"
        );
        let sources = ConfigSources {
            file: Some(write_file(format!("{name}.toml"), &config)),
            set,
            ..ConfigSources::default()
        };
        let loaded = castor_config::load(&sources).unwrap();
        let preflight = castor_preflight::check(loaded, &clock, &Rng::system());
        preflight.unwrap_or_else(|problems| panic!("{}", problem::format_lines(&problems)))
    }
}

/// Starts a node on the current runtime. The background tasks of a full node run only if
/// `with_documents` is set. The returned sender injects network events.
pub(crate) fn start_node(
    preflight: &NodeInputs,
    net: &MemoryNet,
    with_documents: bool,
    adjust: impl FnOnce(&mut EventLoopParts),
) -> (Assembly, Member, mpsc::Sender<NetEvent>) {
    let metrics = Metrics::new(1).unwrap();
    let config = &preflight.loaded.config;
    let plan = replica::build_replica_parts(preflight, config.cluster.listen, metrics.registry());
    let (network, mut parts) = plan.unwrap();
    adjust(&mut parts);
    let (transport, mut from_net) = net.join(&network.me);
    // Events of the network and of the test share one channel.
    let (inject, events) = mpsc::channel(4096);
    let forward = inject.clone();
    tokio::spawn(async move {
        while let Some(event) = from_net.recv().await {
            if forward.send(event).await.is_err() {
                return;
            }
        }
    });
    // The runtime's time, so that a test can pause it.
    let clock = driver::Clock::simulated(driver::wall_ms());
    let assembled = driver::assemble(parts, transport, events, clock);
    let (handle, run) = assembled.unwrap();
    tokio::spawn(run);
    let assembly = assemble_node(preflight, handle, None, metrics, with_documents);
    (assembly, network.me, inject)
}

/// Builds a node around a running replica. `network` is `None` on the simulated network.
pub(crate) fn assemble_node(
    preflight: &NodeInputs,
    handle: ReplicationHandle,
    network: Option<Arc<NetworkHandle>>,
    metrics: Metrics,
    with_documents: bool,
) -> Assembly {
    let (clock, config) = (Clock::system(), &preflight.loaded.config);
    let base = BaseComponents {
        voter_file: None,
        handle,
        network,
        stored: with_documents.then(|| open_documents(config, &clock, &metrics)),
        audit: open_audit(preflight, &config.http.listen, &clock, &metrics).unwrap(),
        metrics,
        clock,
        rng: Rng::system(),
        logging: None,
        mail_retry_delays: &MAIL_RETRY_DELAYS,
    };
    let assembly = Assembly::new(preflight, base).unwrap();
    if with_documents {
        assembly.start_tasks(preflight);
    }
    assembly
}

/// Opens the store of a node whose cluster has been started before. The in-memory network carries
/// no peer queries, so new nodes could never learn that their peers are empty too.
fn open_documents(
    config: &castor_config::Config,
    clock: &Clock,
    metrics: &Metrics,
) -> LocalDocuments {
    let disk = SqliteDisk::new(
        &config.node.state_folder,
        &config.cluster.name,
        clock.wall_ms(),
    );
    let mut store = DocumentStore::open(Box::new(disk), |_| 1).unwrap();
    if store.gap() == Some(&StoreGap::New) && store.write_error().is_none() {
        store.complete(Vec::new()).unwrap();
    }
    drop(store);

    documents::open(config, false, clock, metrics).unwrap()
}
