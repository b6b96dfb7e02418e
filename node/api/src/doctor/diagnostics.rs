//! What nodes tell `castor doctor`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::oidc::OidcProvider;
use crate::status::NodeStatus;
use crate::upstream::UpstreamState;

/// What a node writes about itself. The names are short because a note is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    #[serde(rename = "v")]
    pub version: String,
    #[serde(rename = "r")]
    pub revision: String,
    /// `profiled` or `plain`, which is no difference between releases.
    #[serde(rename = "p", default)]
    pub build: Option<String>,
    /// Digests of the files in `services.folder`.
    #[serde(rename = "d")]
    pub definitions: String,
    /// Digests of the settings that must be the same on all nodes.
    #[serde(rename = "s")]
    pub settings: String,
    /// Digest of the users file.
    #[serde(rename = "u")]
    pub users: String,
    /// When the certificate of the node ends, in seconds since the Unix epoch.
    #[serde(rename = "e")]
    pub expires: Option<i64>,
    /// Whether the receive buffer of the cluster port is smaller than it should be.
    #[serde(rename = "b")]
    pub small_buffer: bool,
    /// Files that the process may open; absent if there is no limit.
    #[serde(rename = "f")]
    pub open_file_limit: Option<u64>,
    /// `http.max_connections`.
    #[serde(rename = "c")]
    pub max_connections: u64,
    /// MiB that are free for logs, counted up to 1,024; absent if this is unknown.
    #[serde(rename = "m")]
    pub free_space_mib: Option<u64>,
    /// Files, or parts of them, that were left out because of a mistake.
    #[serde(rename = "l")]
    pub skipped_files: usize,
    /// Stored definitions of which a file gets all requests.
    #[serde(rename = "h", default)]
    pub overridden_definitions: usize,
    /// Whether `node.state_folder` ends with the container.
    #[serde(rename = "x", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ephemeral: bool,
    /// Whether the server can read a join token.
    #[serde(rename = "t", default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_token: bool,
}

/// What one node says.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// The current key and a digest of the key ring.
    pub keys: String,
    /// Its links, each with the largest datagram that passes; 0 while this is not known.
    pub links: BTreeMap<String, u16>,
    /// Absent if its release writes something else.
    #[serde(rename = "about")]
    pub info: Option<NodeInfo>,
}

/// Something that is not the same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDifference {
    #[serde(rename = "what")]
    pub kind: DifferenceKind,
    /// Where to look: names of files or keys. Empty if the asked node has nothing of the kind.
    pub names: Vec<String>,
    /// The nodes that differ from the asked one.
    pub nodes: Vec<String>,
}

/// A setting that some nodes have, and others do not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingSetting {
    pub key: String,
    /// The nodes without it.
    #[serde(rename = "without")]
    pub missing_on: Vec<String>,
    /// The nodes that have it.
    #[serde(rename = "with")]
    pub present_on: Vec<String>,
}

/// What differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DifferenceKind {
    Definitions,
    Settings,
    Users,
}

impl DifferenceKind {
    /// What nodes have of it.
    pub fn label(self) -> &'static str {
        match self {
            Self::Definitions => "service definitions",
            Self::Settings => "settings",
            Self::Users => "users",
        }
    }
}

/// A file with certificates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CertificateFile {
    pub key: String,
    pub path: PathBuf,
    /// When the first of them ends, in seconds since the Unix epoch.
    pub expires: i64,
}

/// Settings that the command needs; times in milliseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DiagnosticSettings {
    pub public_url: Option<String>,
    pub request_id_header: Option<String>,
    /// `outbound.ca_file`.
    pub ca_file: Option<PathBuf>,
    pub idle_timeout: u64,
    pub request_timeout: u64,
    pub drain_timeout: u64,
    /// The protocols of programs at which people need no second factor although a rule demands one.
    #[serde(rename = "exempt_programs", default)]
    pub exempt_protocols: Vec<String>,
}

/// Where people sign in from.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LoginAddressStats {
    pub sessions: usize,
    /// The most frequent address, and the number of its sessions.
    pub address: String,
    #[serde(rename = "most")]
    pub address_sessions: usize,
}

/// What one node knows of the other providers at which people sign in.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeUpstreams {
    pub providers: Vec<UpstreamState>,
    /// What its own templates lack for them, one sentence each.
    pub templates: Vec<String>,
}

/// A definition that does not fit the providers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MisconfiguredDefinition {
    pub id: i64,
    pub name: String,
    /// The names in its `allowedProviders` that no provider has.
    pub unknown: Vec<String>,
    /// Whether it takes neither a password nor a provider that there is.
    #[serde(rename = "is_shut")]
    pub blocks_all_logins: bool,
}

/// The other providers at which people sign in, and what depends on them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamDiagnostics {
    /// What the nodes have answered, the asked one included.
    pub nodes: BTreeMap<String, NodeUpstreams>,
    pub definitions: Vec<MisconfiguredDefinition>,
    /// The directories that find people only with their password.
    pub unsearchable: Vec<String>,
    /// The providers with `account = "none"`.
    pub without_accounts: Vec<String>,
}

/// Everything that the asked node knows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterDiagnostics {
    /// As `castor status` shows it.
    pub status: NodeStatus,
    /// What each node says, this one included.
    pub nodes: BTreeMap<String, NodeReport>,
    pub differences: Vec<NodeDifference>,
    /// Settings that some nodes lack. They are in [`Self::differences`], too.
    #[serde(rename = "lacking")]
    pub missing_settings: Vec<MissingSetting>,
    /// The stored definitions that files of nodes replace, each as `id (file)`, with the nodes.
    #[serde(rename = "hidden")]
    pub overridden_definitions: BTreeMap<String, Vec<String>>,
    /// The nodes that decide about one-time codes, if somebody needs them.
    pub voters: Option<Vec<String>>,
    /// The nodes that do not vote on one-time codes yet, each with the seconds until it does.
    #[serde(rename = "silent")]
    pub voting_delays: BTreeMap<String, u64>,
    /// The nodes that have had other documents than the asked one for some seconds.
    #[serde(rename = "behind")]
    pub lagging_nodes: Vec<String>,
    /// Definitions for applications that speak OpenID Connect or OAuth 2.
    pub oidc_clients: usize,
    /// What these applications use.
    pub oidc_provider: OidcProvider,
    /// Whether the settings say that the institution is in a federation.
    pub in_federation: bool,
    /// The names of applications that accept only Duo, where it is not set up.
    pub without_duo: Vec<String>,
    /// The directories that cannot be asked about an account without its password.
    #[serde(default)]
    pub unchecked_directories: Vec<String>,
    /// User names that several account sources have, with those sources.
    pub name_conflicts: BTreeMap<String, Vec<String>>,
    /// The IdPs whose users have no account.
    #[serde(default)]
    pub unchecked_providers: Vec<String>,
    /// The OIDC clients whose `sub` is the user name.
    #[serde(default)]
    pub clients_with_names: Vec<String>,
    /// A variable of the node's environment that names a proxy, while `outbound.proxy` is not set.
    #[serde(default)]
    pub ignored_proxy_variable: Option<String>,
    /// Why the health check of Duo has failed at the asked node.
    pub duo_failure: Option<String>,
    pub upstreams: UpstreamDiagnostics,
    pub certificates: Vec<CertificateFile>,
    pub settings: DiagnosticSettings,
    pub log_folder: PathBuf,
    /// Absent while another search runs.
    pub sign_ins: Option<LoginAddressStats>,
    /// Lets the command ask a node through the proxy.
    pub token: String,
}

/// How a request arrived at a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProbeResponse {
    pub node: String,
    /// The other end of the connection; absent for a Unix socket.
    pub peer: Option<IpAddr>,
    /// Whether the connection itself was encrypted.
    pub tls: bool,
    /// Whether the peer is in `http.trusted_proxies`.
    pub trusted: bool,
    /// The address that the node takes for the client's.
    pub client: Option<IpAddr>,
    /// The last address in `X-Forwarded-For`.
    pub forwarded_for: Option<String>,
    /// Whether the node believes that the client uses TLS.
    pub https: bool,
    /// The request id that the node takes from `http.request_id_header`.
    pub request_id: Option<String>,
    /// Absent from an older release, and from a node that is the last resort now.
    #[serde(default)]
    pub proxy_choice: Option<PrimaryRouting>,
}

/// How the reverse proxy learns that a node is only its last resort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PrimaryRouting {
    /// The request came to `http.primary_listen`.
    PrimaryPort,
    /// Something asks the health endpoint for it.
    HealthCheck,
    /// It does not, although `http.primary_listen` is set.
    PortUnused,
    /// It does not.
    #[serde(rename = "blind")]
    Unaware,
}
