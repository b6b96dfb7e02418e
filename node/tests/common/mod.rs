//! Nodes in this process, around replicas in a simulated network, for the tests and the fuzz targets.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use castor_config::Sources;
use castor_node::app::assembly::Assembly;
use castor_node::app::parts::Base;
use castor_node::app::routers::open_audit;
use castor_node::app::{documents, replica};
use castor_ops::metrics::Metrics;
use castor_preflight::Checked;
use castor_preflight::problem;
use castor_proto::ids::{Member, NodeName};
use castor_replication::driver::memory::MemoryNet;
use castor_replication::driver::pki::Authority;
use castor_replication::driver::{self, Handle, NetEvent, Parts, Present};
use castor_util::clock::{Clock, Rng};
use tokio::sync::mpsc;

/// The token of operators.
pub(crate) const TOKEN: &str = "0123456789abcdef-token";

const MAIL_PAUSES: [Duration; 3] = [Duration::from_millis(20); 3];
/// The certificates last so long that nobody is warned of their end.
const DAYS: u64 = 365;
const CLUSTER: &str = "test";
const RING: &str = "castor-key-v1 current 00c0ffee 1795000000000 \
                    AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA";

/// A folder with the files of all nodes of a cluster.
pub(crate) struct Files {
    folder: PathBuf,
    authority: Authority,
}

impl Files {
    /// Writes what all nodes have, except `users.toml` and the folder `services`.
    pub(crate) fn write(folder: &Path) -> Self {
        let now = Clock::system().wall_ms();
        let authority = Authority::create(CLUSTER, now, DAYS).unwrap();
        std::fs::write(folder.join("authority.pem"), authority.certificate_pem()).unwrap();
        std::fs::write(folder.join("keyring"), RING).unwrap();
        let folder = folder.to_owned();
        Self { folder, authority }
    }

    /// Reads and checks the files of a node. `more` ends its `castor.toml`, beginning in the table `ops`; `set` is
    /// `section.key=value`, as on the command line.
    pub(crate) fn check(&self, name: &str, more: &str, set: Vec<String>) -> Checked {
        let (clock, node) = (Clock::system(), NodeName::parse(name).unwrap());
        let pem = self.authority.issue_node(&node, clock.wall_ms(), DAYS);
        let pem = pem.unwrap();
        let put = |name: String, text: &str| {
            let path = self.folder.join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        put(format!("{name}.pem"), &pem.certificate);
        put(format!("{name}.key"), &pem.key);
        let config = format!(
            "[node]\nname = \"{name}\"\nstate_folder = \"state-{name}\"\n\
             [cluster]\nname = \"{CLUSTER}\"\nca_file = \"authority.pem\"\ncertificate = \"{name}.pem\"\n\
             key = \"{name}.key\"\nkeyring_file = \"keyring\"\n\
             [authn.file]\npath = \"users.toml\"\n[services]\nfolder = \"services\"\n\
             [audit]\noutput = \"file\"\nfile = \"audit-{name}.log\"\n\
             [ops]\nadmin_socket = \"admin-{name}\"\n{more}"
        );
        let sources = Sources {
            file: Some(put(format!("{name}.toml"), &config)),
            set,
            ..Sources::default()
        };
        let loaded = castor_config::load(&sources).unwrap();
        let checked = castor_preflight::check(loaded, &clock, &Rng::system());
        checked.unwrap_or_else(|problems| panic!("{}", problem::lines(&problems)))
    }
}

/// Starts a node on the present runtime. Only one with `documents` has the tasks of a whole node. Returns also a place for
/// events that the network does not have.
pub(crate) fn start(
    checked: &Checked,
    net: &MemoryNet,
    documents: bool,
    adjust: impl FnOnce(&mut Parts),
) -> (Assembly, Member, mpsc::Sender<NetEvent>) {
    let metrics = Metrics::new(1).unwrap();
    let config = &checked.loaded.config;
    let planned = replica::plan(checked, config.cluster.listen, metrics.registry());
    let (network, mut parts) = planned.unwrap();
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
    let assembly = assemble(checked, handle, None, metrics, documents);
    (assembly, network.me, inject)
}

/// Puts a node together around a running replica. `present` is absent in the simulated network.
pub(crate) fn assemble(
    checked: &Checked,
    handle: Handle,
    present: Option<Arc<Present>>,
    metrics: Metrics,
    documents: bool,
) -> Assembly {
    let (clock, config) = (Clock::system(), &checked.loaded.config);
    let base = Base {
        voter_file: None,
        handle,
        present,
        stored: documents.then(|| documents::open(checked, &clock, &metrics).unwrap()),
        audit: open_audit(checked, &config.http.listen, &clock, &metrics).unwrap(),
        metrics,
        clock,
        rng: Rng::system(),
        logging: None,
        mail_pauses: &MAIL_PAUSES,
    };
    let assembly = Assembly::new(checked, base).unwrap();
    if documents {
        assembly.start_tasks(checked);
    }
    assembly
}
