//! One `castor serve` process. It runs the node that ships, with a simulated [`Host`].

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use castor_authn::Authenticator;
use castor_config::{ConfigSources, ListenAddress};
use castor_node::app::host::{Host, HostNetwork, ReplicationStart};
use castor_node::app::{App, AppError};
use castor_ops::lifecycle::{NodeSignal, Signals};
use castor_preflight::problem;
use castor_replication::driver::environment::NetworkEnvironment;
use castor_replication::driver::tls::NodeIdentity;
use castor_replication::driver::{
    Clock, Cluster, EventLoopParts, NetworkConfig, ReplicationHandle,
};
use castor_server::{BindError, Listener};
use castor_util::clock::timer_now;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::Instant;

use super::listener::Ports;
use super::socket::ClusterPort;
use super::{clock, provider};

/// What a process takes from its machine.
#[derive(Clone)]
pub struct ProcessEnvironment {
    pub config: ConfigSources,
    pub network: Arc<SimulatedNetwork>,
    /// The directory server, which all nodes share.
    pub directory: Arc<dyn Authenticator>,
}

/// A running process. Dropping it kills the node.
pub struct Process {
    runtime: Runtime,
    /// Runs `main`, which is not `Send`.
    local: LocalSet,
    main: JoinHandle<Result<(), AppError>>,
    signals: mpsc::Sender<NodeSignal>,
    /// Set when the node has started.
    handle: Arc<Mutex<Option<ReplicationHandle>>>,
    /// The runtime's clock, and the simulated time, when the process started.
    origin: (Instant, Duration),
}

impl Process {
    /// Creates a process. It runs only inside [`Self::run_for`].
    pub fn spawn(environment: ProcessEnvironment) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // By default, the order of tasks would depend on how often the runtime has been idle.
            .global_queue_interval(1)
            .event_interval(u32::MAX)
            .build()?;
        let origin = (runtime.block_on(async { timer_now() }), clock::elapsed());

        let (signals, receiver) = mpsc::channel(8);
        let handle = Arc::default();
        let local = LocalSet::new();
        let main = local.spawn_local(serve(environment, receiver, Arc::clone(&handle)));
        Ok(Self {
            runtime,
            local,
            main,
            signals,
            handle,
            origin,
        })
    }

    /// Runs the node for one tick. Returns its result if it has exited.
    pub fn run_for(&mut self, tick: Duration) -> Option<Result<(), AppError>> {
        let now = self.origin.0 + (clock::elapsed() - self.origin.1);

        self.local.block_on(&self.runtime, async {
            // After a pause, all timers that have expired meanwhile fire together.
            let missed = now.saturating_duration_since(timer_now());
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            tokio::time::sleep_until(now + tick).await;

            if !self.main.is_finished() {
                return None;
            }
            let result = (&mut self.main).await;
            Some(result.unwrap_or_else(|panic| Err(AppError::Failed(panic.to_string()))))
        })
    }

    /// Sends a signal, which a paused process receives when it resumes.
    pub fn signal(&self, signal: NodeSignal) {
        // The kernel merges pending signals, too.
        let _ = self.signals.try_send(signal);
    }

    /// Reads the state of the replica. Returns `None` while the node starts.
    pub fn inspect<T>(&self, read: impl FnOnce(&ReplicationHandle) -> T) -> Option<T> {
        // Outside its runtime, the node would compare its timestamps with another clock.
        let _context = self.runtime.enter();
        self.handle.lock().expect("not poisoned").as_ref().map(read)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The node's destructors expect their runtime.
        let _context = self.runtime.enter();
        drop(std::mem::take(&mut self.local));
    }
}

/// Does what `castor serve` does.
async fn serve(
    environment: ProcessEnvironment,
    signals: mpsc::Receiver<NodeSignal>,
    handle: Arc<Mutex<Option<ReplicationHandle>>>,
) -> Result<(), AppError> {
    let invalid = |message: String| AppError::Configuration(vec![message]);
    let loaded = castor_config::load(&environment.config);
    let loaded = loaded.map_err(|error| invalid(error.to_string()))?;
    let logging = castor_ops::logging::detached(&loaded.config.log);
    let host = Host {
        network: environment.network,
        ..Host::system(logging.map_err(|error| invalid(error.to_string()))?)
    };

    let inputs = castor_preflight::check(loaded, &host.clock, &host.rng);
    let inputs = inputs.map_err(|problems| invalid(problem::format_lines(&problems)))?;
    let app = App::start(inputs, host).await?;

    let handlers = app.routers().sso.authn.handlers();
    handlers.replace(handlers.iter().chain([environment.directory]).collect());
    *handle.lock().expect("not poisoned") = Some(app.components().handle.clone());

    app.run(Signals::from_channel(signals)).await
}

/// The sockets of a machine.
#[derive(Debug)]
pub struct SimulatedNetwork {
    pub ports: Ports,
    pub cluster_port: Arc<ClusterPort>,
}

impl HostNetwork for SimulatedNetwork {
    fn listen(&self, address: &ListenAddress, _: Option<u32>) -> Result<Listener, BindError> {
        Ok(self.ports.listen(match address {
            ListenAddress::Tcp(address) => *address,
            // Operators use the same routes on the operations port, so nobody connects to this.
            ListenAddress::Unix(_) => SocketAddr::from(([127, 0, 0, 1], 0)),
        }))
    }

    fn start_replication(
        &self,
        mut config: NetworkConfig,
        identity: Arc<NodeIdentity>,
        parts: EventLoopParts,
    ) -> ReplicationStart {
        let port = Arc::clone(&self.cluster_port);
        config.environment = NetworkEnvironment {
            bind: Arc::new(move |_| {
                port.discard_queued();
                Ok(Arc::clone(&port) as _)
            }),
            provider: provider::provider(),
            clock: Clock::from_runtime(),
            allow_threads: false,
            receive_buffer_bytes: Arc::default(),
        };
        Box::pin(Cluster::run(config, identity, parts))
    }
}
