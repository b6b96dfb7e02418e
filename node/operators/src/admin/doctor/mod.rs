//! What a node tells `castor doctor`: about itself, about the other nodes, and about a request that came through the proxy.
//!
//! Each node writes digests of what must be the same on all nodes, and some figures of its host, into its note
//! ([`castor_replication::driver::Board`]). So one node can tell of all, and none has to be asked over the network. There is no
//! secret and no personal data in a note. This file collects; [`castor_api::doctor`] judges.

mod accounts;
mod alike;
mod container;
mod duo;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use castor_proto::ids::NodeName;
use castor_proto::seal::keyring::Purpose;
use castor_replication::driver::reach::Reach;
use castor_replication::driver::{Handle, Notes, of_part};
use castor_web::routing::get;
use http::{HeaderMap, StatusCode};
use rustix::process::Resource;
use serde::Deserialize;

use super::api::refusal;
use super::sessions::{Filter, Pick};
use super::{Admin, Hindrance};
use alike::{Alike, Exact, differing_notes};
use castor_cluster::documents::SECOND_FACTOR;
use castor_cluster::questions::Questions;
use castor_config::types::SignInProtocol;
use castor_config::{Config, Live};
use castor_ops::degraded::Degraded;
use castor_ops::health::Health;
use castor_ops::metrics::{VERSION, build, revision};
use castor_ops::server::{OnPrimaryPort, Peer};
use castor_services::address::overshadowing;
use castor_services::factors::Factor;
use castor_services::file::ServiceFolder;
use castor_util::clock::monotonic;
use castor_util::words::count_of;
use castor_web::client_ip::{self, Connection};

use castor_api::doctor::{
    About, Arrived, Certificates, Difference, Lacking, Picture, ProxyChoice, Said, Settings,
    SignIns, What,
};

/// The part of the program that writes the note.
const PART: &str = "about";
/// The subject of the questions of one node to the others.
const ABOUT: &str = "doctor";
/// How long the other nodes may take to read their files.
const PATIENCE: Duration = Duration::from_secs(2);
/// After a change of the key ring, all nodes have told of it within this time.
const SETTLES: Duration = Duration::from_secs(3);
/// How often a node writes its note anew, besides at each reload: free space changes without one.
const REFRESH: Duration = Duration::from_secs(600);
/// How long a token for [`Doctor::route`] is valid, in milliseconds.
const TOKEN_MS: u64 = 30_000;
/// Sessions whose addresses are counted.
const SESSIONS_MAX: usize = 2_000;
/// Free space is told in steps, and not beyond this, so that a note rarely changes. In MiB.
const ROOM: (u64, u64) = (128, 1_024);

/// Collects what this node knows. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Doctor {
    live: Live,
    handle: Handle,
    degraded: Degraded,
    services: Option<Arc<ServiceFolder>>,
    questions: Option<Questions>,
}

impl Doctor {
    /// For a node with this configuration.
    pub fn new(live: &Live, handle: &Handle, degraded: &Degraded) -> Self {
        Self {
            live: live.clone(),
            handle: handle.clone(),
            degraded: degraded.clone(),
            services: None,
            questions: None,
        }
    }

    /// Looks for files that replace stored definitions.
    #[must_use]
    pub fn with_services(mut self, services: &Arc<ServiceFolder>) -> Self {
        self.services = Some(Arc::clone(services));
        self
    }

    /// Asks the other nodes for the names of what differs, and answers them.
    #[must_use]
    pub fn with_questions(mut self, questions: &Questions) -> Self {
        self.questions = Some(questions.clone());
        let doctor = self.clone();
        questions.answer(ABOUT, move |_, (): ()| {
            let doctor = doctor.clone();
            async move {
                let silent = doctor.silent().await;
                let exact = tokio::task::spawn_blocking(move || doctor.exact()).await;
                let mut exact = exact.unwrap_or_default();
                exact.silent = silent;
                exact
            }
        });
        self
    }

    /// How many seconds this node does not vote on one-time codes yet, because it has just started.
    async fn silent(&self) -> u64 {
        let status = self.handle.status().await;
        let silent = status.ok().and_then(|status| status.votes_in_ms);
        silent.unwrap_or_default().div_ceil(1000)
    }

    /// What must be the same on all nodes, as it is here. Blocks while files are read.
    fn exact(&self) -> Exact {
        let mut exact = self.alike().exact(VERSION);
        exact.hidden = self.hidden();
        exact
    }

    /// The stored definitions of which a file gets all requests here, each with the name of the file: one with the same id, or
    /// one that comes first and covers the same address.
    fn hidden(&self) -> BTreeMap<String, String> {
        let Some(services) = &self.services else {
            return BTreeMap::new();
        };
        let name = |path: &Path| {
            let name = path.strip_prefix(services.path()).unwrap_or(path);
            name.display().to_string()
        };
        let hidden = services.hidden().into_iter();
        let mut hidden: BTreeMap<String, String> =
            hidden.map(|(id, path)| (id, name(&path))).collect();
        if services.files().is_empty() {
            return hidden;
        }
        let snapshot = services.registry().snapshot();
        let stored = snapshot
            .iter()
            .filter(|one| snapshot.file_of(one.id).is_none());
        hidden.extend(stored.filter_map(|one| {
            let first = overshadowing(&snapshot, one)?;
            Some((one.id.to_string(), name(snapshot.file_of(first.id)?)))
        }));
        hidden
    }

    /// Whether an application wants a code or a key of somebody.
    fn is_factor_demanded(&self) -> bool {
        self.services.as_ref().is_some_and(|services| {
            let snapshot = services.registry().snapshot();
            let mut wanted = snapshot.iter().flat_map(|one| &one.factors.factors);
            wanted.any(|factor| Factor::OWN.contains(factor))
        })
    }

    /// What the other nodes answer, by node.
    async fn ask(&self) -> BTreeMap<String, Exact> {
        let Some(questions) = &self.questions else {
            return BTreeMap::new();
        };
        let answers = questions.ask_all::<Exact>(ABOUT, &(), PATIENCE).await;
        let answers = answers.into_iter();
        answers
            .filter_map(|(node, answer)| Some((node.to_string(), answer.ok()?)))
            .collect()
    }

    /// Waits until all nodes tell of the same key ring, or for as long as they may take to tell of a change.
    async fn settle(&self) {
        let began = monotonic();
        let are_alike = || {
            let notes = self.handle.notes().into_values();
            let keys = notes.filter_map(|notes| Some(Reach::find(&notes)?.keys));
            let keys: BTreeSet<String> = keys.filter(|keys| !keys.is_empty()).collect();
            keys.len() < 2
        };
        while !are_alike() && began.elapsed() < SETTLES {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// What each node tells about itself.
    pub(super) fn abouts(&self) -> BTreeMap<NodeName, About> {
        let notes = self.handle.notes().into_iter();
        notes
            .filter_map(|(node, notes)| {
                let (_, text) = of_part(&notes, PART).next()?;
                Some((node, serde_json::from_str(text).ok()?))
            })
            .collect()
    }

    /// What the nodes tell about themselves that an operator should know, a line for each. Reads no file.
    pub(super) fn notices(&self) -> Vec<String> {
        let abouts = self.abouts();
        let here = self.handle.node();
        let mut lines = Vec::new();
        for (node, about) in &abouts {
            let own = abouts.get(here).filter(|_| node != here);
            let differing = own.map_or(Vec::new(), |own| differing_notes(own, about));
            if !differing.is_empty() {
                let differing: Vec<&str> = differing.into_iter().map(What::noun).collect();
                let differing = differing.join(" and ");
                lines.push(format!(
                    "{node} and {here} have different {differing}; castor doctor names them"
                ));
            }
            if about.hidden > 0 {
                let stored = count_of(about.hidden, "stored definition", "stored definitions");
                lines.push(format!(
                    "{node} uses files instead of {stored}; castor doctor names them"
                ));
            }
        }
        lines
    }

    /// Writes this node's note anew; blocks while files are read.
    pub fn write(&self) {
        let text = serde_json::to_string(&self.about(&self.alike()));
        let notes = Notes::from([("now".to_owned(), text.unwrap_or_default())]);
        if let Err(error) = self.handle.board().publish(PART, &notes) {
            tracing::error!(%error, "cannot publish this node's details to its peers");
        }
    }

    /// Writes the note now and from time to time, until it is aborted.
    pub async fn follow(self) {
        let mut ticks = tokio::time::interval(REFRESH);
        loop {
            ticks.tick().await;
            let doctor = self.clone();
            // An error is a panic, which has been logged; the next turn tries again.
            let _ = tokio::task::spawn_blocking(move || doctor.write()).await;
        }
    }

    /// The path on the listener for browsers that shows how a request arrived. It answers only with a token of the cluster,
    /// which `castor doctor` gets over the administration socket.
    pub fn route(&self, prefix: &str, health: &Health) -> Router {
        Router::new()
            .route(&format!("{prefix}/doctor"), get(arrived))
            .with_state((self.clone(), health.clone()))
    }

    fn alike(&self) -> Alike {
        Alike::read(&self.live)
    }

    fn about(&self, alike: &Alike) -> About {
        let config = self.live.load();
        let limit = rustix::process::getrlimit(Resource::Nofile).current;
        let mut about = About {
            version: VERSION.to_owned(),
            revision: revision().chars().take(20).collect(),
            build: Some(build().to_owned()),
            expires: first_end(&config.cluster.certificate),
            small_buffer: self.handle.advice().is_some(),
            files: limit,
            connections: config.http.max_connections as u64,
            room: room(&log_folder(&config)),
            left_out: self.degraded.lines().len(),
            hidden: self.hidden().len(),
            is_ephemeral: container::is_ephemeral(&config.node.state_folder),
            reads_token: container::can_read_token(),
            ..About::default()
        };
        alike.describe(&mut about);
        about
    }

    /// A token for each key of the ring, that of the current one first.
    fn tokens(&self, until: u64) -> Vec<String> {
        let ring = self.handle.keyring();
        let tokens = ring.iter().map(|key| {
            let secret = key.subkey(Purpose::SessionHandle);
            let secret = blake3::derive_key("castor 2026 doctor v1", secret);
            let proof = blake3::keyed_hash(&secret, &until.to_le_bytes());
            (key.id() != ring.current().id(), format!("{until}-{proof}"))
        });
        let mut tokens: Vec<(bool, String)> = tokens.collect();
        tokens.sort();
        tokens.into_iter().map(|(_, token)| token).collect()
    }

    fn is_valid(&self, token: &str) -> bool {
        let until = token.split('-').next().and_then(|until| until.parse().ok());
        let now = self.handle.now();
        let given = blake3::hash(token.as_bytes());
        until.is_some_and(|until: u64| {
            // Compares digests, which takes the same time whatever differs.
            (now..=now + 2 * TOKEN_MS).contains(&until)
                && self
                    .tokens(until)
                    .iter()
                    .any(|right| blake3::hash(right.as_bytes()) == given)
        })
    }

    /// All but the status and the sign-ins, with what the other nodes have `answered`. Blocks while files are read.
    fn picture(&self, answered: BTreeMap<String, Exact>) -> Picture {
        let alike = self.alike();
        let own = self.about(&alike);
        let said = |(node, notes): (NodeName, Notes)| {
            let reach = Reach::find(&notes).unwrap_or_default();
            let about = of_part(&notes, PART).next();
            let said = Said {
                keys: reach.keys,
                links: reach.links,
                about: about.and_then(|(_, text)| serde_json::from_str(text).ok()),
            };
            (node.to_string(), said)
        };
        let mut nodes: BTreeMap<String, Said> = self.handle.notes().into_iter().map(said).collect();
        let here = nodes.entry(self.handle.node().to_string()).or_default();
        here.about = Some(own.clone());
        let config = self.live.load();
        Picture {
            differences: alike.compare(&own, &nodes, &answered),
            lacking: alike.missing_factors(self.handle.node().as_str(), VERSION, &answered),
            hidden: {
                let answered = answered.into_iter();
                let others = answered.map(|(node, exact)| (node, exact.hidden));
                hidden_by(others.chain([(self.handle.node().to_string(), self.hidden())]))
            },
            nodes,
            certificates: certificates(&config),
            settings: Settings {
                public_url: config.http.public_url.as_ref().map(|url| url.0.clone()),
                request_id_header: (config.http.request_id_header.as_ref())
                    .map(|header| header.0.to_string()),
                ca_file: config.outbound.ca_file.clone(),
                idle_timeout: config.http.idle_timeout.as_millis(),
                request_timeout: config.http.request_timeout.as_millis(),
                drain_timeout: config.cluster.drain_timeout.as_millis(),
                exempt_programs: exempt_programs(&config),
            },
            log_folder: log_folder(&config),
            token: self
                .tokens(self.handle.now() + TOKEN_MS)
                .into_iter()
                .next()
                .unwrap_or_default(),
            ..Picture::default()
        }
    }
}

/// The protocols of programs that make a password enough for people who need a second factor elsewhere.
fn exempt_programs(config: &Config) -> Vec<String> {
    let rules = &config.factors;
    let protocols = rules.exempt_protocols.iter();
    let protocols = protocols.filter(|protocol| match protocol {
        SignInProtocol::Rest => config.http.rest,
        SignInProtocol::Ecp => true,
        SignInProtocol::Cas | SignInProtocol::Saml | SignInProtocol::Oidc => false,
    });
    let is_demanded = !rules.demanded_of.is_empty();
    let protocols = protocols.filter(|_| is_demanded);
    protocols.map(|one| one.as_str().to_owned()).collect()
}

/// The stored definitions that files replace, with the nodes that have the files.
fn hidden_by(
    nodes: impl Iterator<Item = (String, BTreeMap<String, String>)>,
) -> BTreeMap<String, Vec<String>> {
    let mut hidden: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (node, files) in nodes {
        for (id, file) in files {
            let nodes = hidden.entry(format!("{id} ({file})")).or_default();
            nodes.push(node.clone());
        }
    }
    hidden.values_mut().for_each(|nodes| nodes.sort());
    hidden
}

/// When the first certificate in a file ends.
fn first_end(path: &Path) -> Option<i64> {
    let certificates = castor_config::pem::read_certificates(path).ok()?;
    let ends = certificates.into_iter().filter_map(|certificate| {
        let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).ok()?;
        Some(parsed.validity().not_after.timestamp())
    });
    ends.min()
}

fn certificates(config: &Config) -> Vec<Certificates> {
    let files = [
        ("cluster.certificate", Some(&config.cluster.certificate)),
        ("cluster.ca_file", Some(&config.cluster.ca_file)),
        ("http.tls.certificate", config.http.tls.certificate.as_ref()),
        ("outbound.ca_file", config.outbound.ca_file.as_ref()),
    ];
    let files = files.into_iter().filter_map(|(key, path)| {
        Some(Certificates {
            key: key.to_owned(),
            path: path?.clone(),
            expires: first_end(path?)?,
        })
    });
    files.collect()
}

/// Where this host keeps its logs.
fn log_folder(config: &Config) -> PathBuf {
    let audit = config.audit.file.as_deref().and_then(Path::parent);
    audit.unwrap_or(Path::new("/var/log")).to_owned()
}

fn room(folder: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    let (step, most) = ROOM;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize) >> 20;
    Some(free.min(most) / step * step)
}

/// `GET /admin/v1/doctor`.
pub(super) async fn picture(State(admin): State<Admin>) -> Response {
    // The console shows the rest on each refresh, which must not search the directories.
    let name_conflicts = accounts::find_name_conflicts(&admin).await;
    match admin.picture().await {
        Ok(Some(picture)) => Json(Picture {
            name_conflicts,
            ..picture
        })
        .into_response(),
        Ok(None) => refusal(StatusCode::NOT_FOUND, "this node has no diagnostic data"),
        Err(hindrance) => hindrance.answer(),
    }
}

impl Admin {
    /// The nodes that have had other documents than this one for some seconds.
    fn behind(&self) -> Vec<String> {
        let documents = self.documents.iter();
        let nodes = documents.flat_map(castor_cluster::documents::Documents::differing);
        nodes.map(|node| node.to_string()).collect()
    }

    /// Whether somebody has registered a second factor.
    fn has_factors(&self) -> bool {
        let documents = self.documents.as_ref();
        documents.is_some_and(|documents| {
            let versions = documents.versions().read();
            versions.of_kind(SECOND_FACTOR).next().is_some()
        })
    }

    /// What differs between the nodes, a line for each.
    pub(super) fn notices(&self) -> Vec<String> {
        let behind = self.behind().into_iter().map(|node| {
            format!(
                "{node} has different stored definitions or settings, for longer than replication \
                 should take; see its log"
            )
        });
        let doctor = self.doctor.iter();
        behind.chain(doctor.flat_map(Doctor::notices)).collect()
    }

    /// Everything that this node knows of the cluster; `None` if it was started without a doctor.
    pub(crate) async fn picture(&self) -> Result<Option<Picture>, Hindrance> {
        let Some(doctor) = self.doctor.clone() else {
            return Ok(None);
        };
        let are_needed = self.has_factors() || doctor.is_factor_demanded();
        let (answered, upstreams, (), duo_failure) = tokio::join!(
            doctor.ask(),
            self.upstreams(),
            doctor.settle(),
            self.duo_failure()
        );
        let silent = answered
            .iter()
            .map(|(node, exact)| (node.clone(), exact.silent));
        let own = (doctor.handle.node().to_string(), doctor.silent().await);
        let silent = silent
            .chain([own])
            .filter(|(_, seconds)| *seconds > 0)
            .collect();
        let picture = tokio::task::spawn_blocking(move || doctor.picture(answered)).await;
        let picture = picture.map_err(|error| Hindrance::Failed(error.to_string()))?;

        Ok(Some(Picture {
            silent,
            voters: are_needed.then(|| self.list_voters()),
            status: self.health.status().await,
            sign_ins: sign_ins(self).await,
            behind: self.behind(),
            oidc_clients: self.oidc_clients().len(),
            oidc_provider: self.oidc_provider(),
            in_federation: self.is_in_federation(),
            without_duo: self.without_duo(),
            unchecked_directories: accounts::unchecked_directories(&self.config.load()),
            clients_with_names: accounts::clients_with_names(&self.services),
            ignored_proxy_variable: accounts::ignored_proxy_variable(&self.config.load()),
            unchecked_providers: accounts::unchecked_providers(&self.config.load()),
            duo_failure,
            upstreams,
            ..picture
        }))
    }
}

async fn sign_ins(admin: &Admin) -> Option<SignIns> {
    let some = Filter {
        limit: Some(SESSIONS_MAX),
        ..Filter::default()
    };
    let found = admin.find_sessions(&some, Pick::Any).await.ok()?;
    let mut addresses: BTreeMap<&str, usize> = BTreeMap::new();
    for session in &found.sessions {
        *addresses.entry(&session.tgt.client_address).or_default() += 1;
    }
    let most = addresses.into_iter().max_by_key(|(_, count)| *count);
    let (address, most) = most.unwrap_or_default();
    Some(SignIns {
        sessions: found.sessions.len(),
        address: address.to_owned(),
        most,
    })
}

#[derive(Deserialize)]
struct Token {
    #[serde(default)]
    token: String,
}

async fn arrived(
    State((doctor, health)): State<(Doctor, Health)>,
    on_primary_port: Option<Extension<OnPrimaryPort>>,
    Query(Token { token }): Query<Token>,
    peer: Option<Extension<Peer>>,
    headers: HeaderMap,
) -> Response {
    let Some(Extension(peer)) = peer.filter(|_| doctor.is_valid(&token)) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let config = doctor.live.load();
    let http = &config.http;
    let connection = Connection {
        peer: peer.ip(),
        tls: peer.tls,
    };
    let header = http.request_id_header.as_ref().map(|header| &header.0);
    let client = client_ip::client(connection, &headers, &http.trusted_proxies, header);
    let is_trusted = |ip| http.trusted_proxies.iter().any(|range| range.contains(ip));
    let forwarded = headers.get_all("x-forwarded-for").iter().next_back();
    let forwarded = forwarded.and_then(|line| line.to_str().ok()?.rsplit(',').next());
    Json(Arrived {
        node: doctor.handle.node().to_string(),
        peer: peer.ip(),
        tls: peer.tls,
        trusted: peer.ip().is_none_or(is_trusted),
        client: client.address,
        forwarded_for: forwarded.map(|address| address.trim().to_owned()),
        https: client.https,
        request_id: client.request_id,
        proxy_choice: match &http.primary_listen {
            _ if on_primary_port.is_some() => Some(ProxyChoice::PrimaryPort),
            _ if health.is_primary_checked() => Some(ProxyChoice::HealthCheck),
            Some(_) => health.is_primary().then_some(ProxyChoice::PortUnused),
            None => Some(ProxyChoice::Blind),
        },
    })
    .into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use http_body_util::BodyExt as _;
    use tower::ServiceExt as _;

    use super::*;
    use castor_config::{self as config, Operator};
    use castor_ops::server::PeerAddress;

    #[test]
    fn programs_are_exempt_only_where_they_can_sign_in_and_somebody_needs_a_factor() {
        let mut config = config::load(&config::Sources::default()).unwrap().config;
        let rules = &mut config.factors;
        rules.exempt_protocols = vec![SignInProtocol::Saml, SignInProtocol::Rest];
        config.http.rest = true;
        assert_eq!(exempt_programs(&config), [""; 0]);
        config.factors.demanded_of = vec![Operator::Named("*".to_owned())];
        assert_eq!(exempt_programs(&config), ["rest"]);
        config.http.rest = false;
        assert_eq!(exempt_programs(&config), [""; 0]);
    }

    #[test]
    fn the_longest_text_fits_into_a_note() {
        let mut about = About {
            version: "100.100.100".to_owned(),
            revision: "0123456789ab-dirty".to_owned(),
            build: Some("profiled".to_owned()),
            expires: Some(i64::from(u32::MAX)),
            small_buffer: false,
            files: Some(u64::from(u32::MAX)),
            connections: 1_000_000,
            room: Some(1_024),
            left_out: 1_000,
            ..About::default()
        };
        Alike::default().describe(&mut about);
        let text = serde_json::to_string(&about).unwrap();
        assert!(text.len() <= 1_024, "gossip carries {} bytes", text.len());
        assert_eq!(serde_json::from_str::<About>(&text).unwrap(), about);
    }

    #[tokio::test]
    async fn only_a_token_of_the_cluster_shows_how_a_request_arrived() {
        let node = castor_ops::testing::node(0);
        let loaded = config::load(&config::Sources::default()).unwrap();
        let live = Live::start(loaded);
        let doctor = Doctor::new(&live, &node.handle, &node.metrics.degraded);
        let ask = async |token: &str| {
            let uri = format!("/cas/doctor?token={token}");
            let mut request = http::Request::get(uri).body(Body::empty()).unwrap();
            request.extensions_mut().insert(Peer {
                address: PeerAddress::Tcp(([192, 0, 2, 7], 1).into()),
                tls: true,
            });
            let response = doctor
                .route("/cas", &Health::new(node.handle.clone()))
                .oneshot(request)
                .await
                .unwrap();
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            (status, serde_json::from_slice::<Arrived>(&body).ok())
        };
        let token = |until: u64| doctor.tokens(until).swap_remove(0);
        let now = node.handle.now();
        let (status, arrived) = ask(&token(now + TOKEN_MS)).await;
        let arrived = arrived.unwrap();
        assert_eq!((status, arrived.trusted), (200, false));
        assert_eq!(arrived.client, arrived.peer);
        let good = token(now + TOKEN_MS);
        let altered = format!("{good}0");
        let too_long = token(now + 100 * TOKEN_MS);
        for token in ["", "x", "1-", &altered, &token(now - 1), &too_long] {
            assert_eq!(ask(token).await.0, 404, "{token}");
        }
    }
}
