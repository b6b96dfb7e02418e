//! `castor demo`: a cluster on this machine, behind nginx, with four applications to sign in to.
//!
//! The parts: [`state`] (what a folder remembers), [`web_ca`],
//! [`secrets`] and [`files`] (what the nodes need), [`processes`] (the nodes), [`nginx`] (the front
//! door), [`app`] (the applications), [`signing_keys`] and [`factor`] (what SAML, OpenID Connect and second factors need), [`cluster_json`]
//! (the description for scripts), [`fill`].
//!
//! Promises: everything is in one folder; a second run keeps keys, ports and names; a node that is
//! killed stays down until somebody starts it; Ctrl-C drains and stops everything, a second one
//! stops at once. Does not: share anything with a production installation.

mod app;
mod cluster_json;
mod directory;
mod factor;
mod fetch;
mod files;
mod fill;
mod login;
mod nginx;
mod processes;
mod secrets;
mod signing_keys;
mod state;
mod tell;
mod web_ca;

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use castor_saml::keys::Credential;
use tokio::signal::unix::{Signal, SignalKind, signal};

use castor_commands::demo::DemoArgs;
use castor_commands::{Done, Failure};

use castor_ops::server::Running;
use castor_util::clock::{self, Clock, Rng};
use castor_util::words::count_of;
use castor_web::paths::SAML_METADATA;
use cluster_json::{ClusterFile, ClusterNode};
use directory::{Directory, Slapd};
use factor::Factors;
use fetch::Fetch;
use files::NodeFiles;
use nginx::{Front, Nginx};
use processes::{Change, Fleet, PROBE_TIME};
use state::{ADMIN, State, USERNAME};
use web_ca::WebCa;

/// Held while a demo runs in a folder.
const LOCK: &str = "demo.lock";
/// How long a page may take to be there once all nodes are ready.
const FRONT_TIME: Duration = Duration::from_secs(15);
/// How often nodes that are down are looked at: somebody may have started them.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Why a demo ended otherwise than by Ctrl-C.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    /// Arguments that do not fit: exit 2.
    #[error("{0:#}")]
    Usage(anyhow::Error),
    /// Anything else: exit 1.
    #[error("{0:#}")]
    Failed(#[from] anyhow::Error),
}

/// Runs `castor demo`.
///
/// # Errors
/// What could not be made or started, with the remedy.
pub fn main(args: DemoArgs) -> Done {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let done = runtime.block_on(run(args));
    // A look-up of a name must not hold up the exit.
    runtime.shutdown_background();
    done.map_err(|error| match error {
        DemoError::Usage(error) => Failure::Usage(format!("{error:#}")),
        DemoError::Failed(error) => Failure::Failed(error),
    })
}

/// Runs the demo until it is told to stop.
///
/// # Errors
/// What could not be made or started, with the remedy.
async fn run(args: DemoArgs) -> Result<(), DemoError> {
    args.check().map_err(DemoError::Usage)?;
    let mut stop = StopSignals::listen()?;
    let mut place = DemoFolder::prepare(&args).await?;
    let dir = place.dir.clone();
    let mut parts = Parts::default();
    // What was started is stopped in the same way, however far the start came.
    let started = tokio::select! {
        started = place.start(&args, &mut parts) => Some(started),
        () = stop.next() => None,
    };
    let done = match started {
        Some(Ok(started)) => match place.state.keep_ports(&dir) {
            Ok(()) => {
                let up = Up {
                    place,
                    started,
                    parts: &mut parts,
                };
                up.run(&args, &mut stop).await
            }
            Err(error) => Err(error),
        },
        Some(Err(error)) => Err(error),
        None => Ok(()),
    };
    cluster_json::remove(&dir);
    parts.stop(&mut stop).await;
    Ok(done?)
}

/// A prepared folder: everything on disk, nothing started.
struct DemoFolder {
    dir: PathBuf,
    state: State,
    nodes: Vec<NodeFiles>,
    web_ca: WebCa,
    identity: web_ca::Identity,
    /// What the SAML application signs with.
    credential: Arc<Credential>,
    nginx: Option<PathBuf>,
    directory: Option<Directory>,
    _lock: File,
}

impl DemoFolder {
    async fn prepare(args: &DemoArgs) -> Result<Self, DemoError> {
        let nginx = if args.no_nginx {
            None
        } else {
            Some(nginx::find_program()?)
        };
        let dir = state::make_folder(&args.dir)?;
        if dir
            .to_string_lossy()
            .contains(['"', '$', '\\', '\n', ';', '{', '}'])
        {
            let says = "nginx cannot have these characters in a path: \" $ \\ ; { }";
            return Err(DemoError::Usage(anyhow::anyhow!(
                "--dir {}: {says}",
                dir.display()
            )));
        }
        let lock = lock(&dir)?;
        cluster_json::remove(&dir);
        let (clock, rng) = (Clock::system(), Rng::system());
        let state = State::load_or_create(&dir, args.nodes, args.is_local(), &rng)?;
        let count = state.started;
        let all: Vec<NodeFiles> = state
            .nodes
            .iter()
            .map(|node| NodeFiles::new(&dir, node, args))
            .collect::<Result<_, _>>()?;
        end_leftovers(&dir, &all).await;
        state.check_ports(count, nginx.is_some())?;
        let nodes: Vec<NodeFiles> = all.into_iter().take(count).collect();
        let web_ca = WebCa::open(&dir.join("web"), &clock)?;
        let host = args.host_name();
        let identity = web_ca.identity("front", &[&host, "localhost", "127.0.0.1", "::1"])?;
        secrets::make(&dir, &nodes, &clock, &rng)?;
        files::users(&dir, &state, args, &rng).map_err(DemoError::Usage)?;
        files::services(&dir, args, state.oidc_app_port).map_err(DemoError::Usage)?;
        let credential = app::credential(&web_ca)?;
        files::metadata(&dir, &app::metadata(state.saml_app_port, &credential))?;
        let directory = args
            .ldap
            .then(|| Directory::prepare(&dir, &web_ca, &state.password, &rng))
            .transpose()?;
        let node_identity = args.nodes_speak_tls().then_some(&identity);
        let front = front_url(nginx.is_some(), &state, &nodes, args);
        for node in &nodes {
            files::configuration(
                &dir,
                node,
                &nodes,
                (node_identity, &front),
                directory.as_ref(),
                args,
            )
            .map_err(DemoError::Usage)?;
        }
        Ok(Self {
            dir,
            state,
            nodes,
            web_ca,
            identity,
            credential: Arc::new(credential),
            nginx,
            directory,
            _lock: lock,
        })
    }

    /// Starts everything; what runs is in `parts`, also after an error.
    ///
    /// *Cancel safety*: wherever it is dropped, what runs is in `parts`.
    async fn start(&self, args: &DemoArgs, parts: &mut Parts) -> anyhow::Result<Started> {
        let fetch =
            Fetch::new(&self.web_ca.certificate)?.with_front(&args.host_name(), args.listen);
        let castor = std::env::current_exe().context("cannot find the castor binary")?;
        tell::starting(&self.dir, &self.nodes);
        if let Some(directory) = &self.directory {
            parts.directory = Some(directory.start().await?);
        }
        parts.fleet = Fleet::start(&castor, self.nodes.clone())?;
        parts.fleet.until_ready(&fetch).await?;
        let host = args.host_name();
        if let Some(program) = &self.nginx {
            let nginx = Nginx::start(program, &self.dir, &self.front(&host, args)).await?;
            parts.nginx = Some(nginx);
        }
        let front = self.front_url(args);
        until_answers(&fetch, &format!("{front}/login?choose=password")).await?;
        let (key, factors, nodes_by_tag) = tokio::join!(
            signing_keys::provide(&fetch, &self.nodes),
            self.factors(args, &front, &fetch),
            self.tags(args, &front, &fetch),
        );
        if let Err(error) = key {
            tell::note(&format!(
                "Users cannot log in to the SAML and OIDC applications: {error:#}"
            ));
        }
        if args.is_local() {
            parts.apps = self.applications(&front, &fetch, nodes_by_tag)?;
        }
        if let Some(count) = args.fill {
            fill::run(&fetch, &self.nodes, count).await?;
        }
        Ok(Started {
            castor,
            fetch,
            front,
            factors,
        })
    }

    fn front<'a>(&'a self, host: &'a str, args: &'a DemoArgs) -> Front<'a> {
        Front {
            listen: args.listen,
            port: self.state.front_port,
            host,
            prefix: args.prefix(),
            identity: &self.identity,
            ca_file: self.ca_file(),
            nodes: &self.nodes,
        }
    }

    fn ca_file(&self) -> &Path {
        &self.web_ca.certificate
    }

    fn front_url(&self, args: &DemoArgs) -> String {
        front_url(self.nginx.is_some(), &self.state, &self.nodes, args)
    }

    /// The user who has a second factor, on loopback only: beyond it no definition demands one.
    async fn factors(&self, args: &DemoArgs, front: &str, fetch: &Fetch) -> Option<Factors> {
        if !args.is_local() {
            return None;
        }
        let service = format!("{}{}", app::url(self.state.app_ports[0]), app::SECRET);
        let person = (self.state.password.as_str(), service.as_str());
        let registered = factor::register(fetch, front, &self.dir, person).await;
        let tell = |error: &anyhow::Error| {
            let user = factor::FACTOR_USER;
            tell::note(&format!("The user {user} has no second factor: {error:#}"));
        };
        registered.inspect_err(tell).ok()
    }

    /// The names of the nodes by their tags in tickets, for the applications.
    async fn tags(&self, args: &DemoArgs, front: &str, fetch: &Fetch) -> BTreeMap<String, String> {
        if !args.is_local() {
            return BTreeMap::new();
        }
        let urls: Vec<(String, String)> = self
            .nodes
            .iter()
            .map(|node| (node.state.name.clone(), node.url()))
            .collect();
        let user = (USERNAME, self.state.password.as_str());
        let service = app::url(self.state.app_ports[0]);
        let learned = app::learn_tags(fetch, front, user, &urls, &service).await;
        learned.unwrap_or_else(|error| {
            tell::note(&format!(
                "The applications cannot show node names: {error:#}"
            ));
            BTreeMap::new()
        })
    }

    /// Starts the applications. Beyond loopback nobody could reach them.
    fn applications(
        &self,
        front: &str,
        fetch: &Fetch,
        nodes_by_tag: BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<Running>> {
        let ports = self.nodes.iter().flat_map(|n| {
            [n.state.http_port, n.state.primary_port].map(|port| (port, n.state.name.clone()))
        });
        let setup = app::Setup {
            front: front.to_owned(),
            fetch: fetch.clone(),
            nodes_by_port: ports.collect(),
            nodes_by_tag,
            credential: Arc::clone(&self.credential),
            clock: Clock::system(),
            rng: Rng::system(),
        };
        let [first, second] = self.state.app_ports;
        let (saml, oidc) = (self.state.saml_app_port, self.state.oidc_app_port);
        app::serve([first, second, saml, oidc], &setup)
    }
}

/// The URL that people open.
fn front_url(has_nginx: bool, state: &State, nodes: &[NodeFiles], args: &DemoArgs) -> String {
    let (host, port) = (args.host_in_url(), state.front_port);
    match nodes.first() {
        Some(node) if !has_nginx => node.url(),
        _ => format!("https://{host}:{port}{}", args.prefix()),
    }
}

fn lock(dir: &Path) -> anyhow::Result<File> {
    let path = dir.join(LOCK);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .with_context(|| format!("cannot write {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            bail!(
                "a demo is already running in {}; stop it, or use another --dir",
                dir.display()
            )
        }
        Err(TryLockError::Error(error)) => Err(error).context(path.display().to_string()),
    }
}

/// Ends nodes and nginx of an earlier run that was killed: they hold the ports of this one.
async fn end_leftovers(dir: &Path, nodes: &[NodeFiles]) {
    let configs: Vec<PathBuf> = nodes.iter().map(|node| node.config.clone()).collect();
    let count = processes::end_leftovers(&configs).await;
    if count > 0 {
        tell::note(&format!(
            "Stopped {} that an earlier run left behind.",
            count_of(count, "node", "nodes")
        ));
    }
    if nginx::end_leftover(dir).await {
        tell::note("Stopped the nginx that an earlier run left behind.");
    }
}

/// Waits until a page is there.
async fn until_answers(fetch: &Fetch, url: &str) -> anyhow::Result<()> {
    let deadline = clock::timer_now() + FRONT_TIME;
    loop {
        let says = match fetch.get(url, PROBE_TIME).await {
            Ok(answer) if answer.status == 200 => return Ok(()),
            Ok(answer) => format!("{url} says {}", answer.status),
            Err(error) => format!("{url}: {error:#}"),
        };
        if clock::timer_now() >= deadline {
            bail!("a Castor page is not available: {says}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// What a start finds out.
struct Started {
    castor: PathBuf,
    fetch: Fetch,
    front: String,
    factors: Option<Factors>,
}

/// Everything that runs, and must be stopped.
#[derive(Default)]
struct Parts {
    fleet: Fleet,
    nginx: Option<Nginx>,
    directory: Option<Slapd>,
    apps: Vec<Running>,
}

impl Parts {
    /// Drains the nodes, or kills them at a further signal, and stops the rest.
    async fn stop(mut self, stop: &mut StopSignals) {
        tell::note("Draining; Ctrl-C again stops at once.");
        let drained = tokio::select! {
            () = self.fleet.drain() => true,
            () = stop.next() => false,
        };
        if !drained {
            self.fleet.kill();
        }
        for app in self.apps {
            app.stop(Duration::ZERO).await;
        }
        if let Some(nginx) = self.nginx {
            nginx.stop().await;
        }
        if let Some(directory) = self.directory {
            directory.stop().await;
        }
        tell::note(if drained {
            "Stopped."
        } else {
            "Stopped at once."
        });
    }
}

/// A running demo.
struct Up<'a> {
    place: DemoFolder,
    started: Started,
    parts: &'a mut Parts,
}

impl Up<'_> {
    fn write_cluster_file(&self, local: bool) -> anyhow::Result<()> {
        let nodes = self.parts.fleet.nodes.iter().map(|node| ClusterNode {
            name: node.files.state.name.clone(),
            url: node.files.url(),
            primary_url: node.files.url_on(node.files.state.primary_port),
            ops_url: node.files.ops_url(),
            admin_socket: node.files.admin_socket.clone(),
            pid: node.pid(),
            config: node.files.config.clone(),
        });
        let password = &self.place.state.password;
        let file = ClusterFile {
            front: self.started.front.clone(),
            username: USERNAME.to_owned(),
            password: password.clone(),
            wrong_password: format!("not-{password}"),
            console: format!("{}/console", self.started.front),
            admin_username: ADMIN.to_owned(),
            admin_password: self.place.state.admin_password.clone(),
            app: local.then(|| app::url(self.place.state.app_ports[0])),
            saml_app: local.then(|| app::url(self.place.state.saml_app_port)),
            oidc_app: local.then(|| app::url(self.place.state.oidc_app_port)),
            saml_metadata: format!("{}{SAML_METADATA}", self.started.front),
            factors: self.started.factors.clone(),
            ca_file: self.place.ca_file().to_owned(),
            ldap: self.place.directory.as_ref().map(Directory::access),
            nodes: nodes.collect(),
        };
        file.write(&self.place.dir)
    }

    /// Tells where everything is, and watches until told to stop or nginx ends.
    async fn run(mut self, args: &DemoArgs, stop: &mut StopSignals) -> anyhow::Result<()> {
        self.write_cluster_file(args.is_local())?;
        tell::up(&self, args);
        let mut look = tokio::time::interval(LOOK_EVERY);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.next() => return Ok(()),
                (index, status) = self.parts.fleet.next_end() => {
                    if let Some(node) = self.parts.fleet.nodes.get(index) {
                        tell::node_ended(&node.files, &status.to_string(), &self.started.castor);
                    }
                    self.write_cluster_file(!self.parts.apps.is_empty())?;
                }
                says = nginx_ended(&mut self.parts.nginx) => bail!(says),
                _ = look.tick() => self.look_for_changes().await?,
            }
        }
    }

    async fn look_for_changes(&mut self) -> anyhow::Result<()> {
        let changes = self.parts.fleet.look_for_changes(&self.started.fetch).await;
        for change in &changes {
            match *change {
                Change::Returned(index, pid) => {
                    tell::node_returned(&self.parts.fleet.nodes[index].files, pid);
                }
                Change::Ended(index) => {
                    let files = &self.parts.fleet.nodes[index].files;
                    tell::node_ended(files, "started outside the demo", &self.started.castor);
                }
            }
        }
        if changes.is_empty() {
            Ok(())
        } else {
            self.write_cluster_file(!self.parts.apps.is_empty())
        }
    }
}

async fn nginx_ended(nginx: &mut Option<Nginx>) -> String {
    match nginx {
        Some(nginx) => nginx.ended().await,
        None => std::future::pending().await,
    }
}

/// Ctrl-C, SIGTERM, and the terminal's end.
struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl StopSignals {
    fn listen() -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// *Cancel safety*: safe; a signal between two calls is kept.
    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }
}
