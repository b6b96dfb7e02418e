//! What a node says of itself and of its peers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// `GET /status` and `GET /admin/v1/status`. A node that is overloaded leaves out most of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    pub node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<Option<String>>,
    /// A number that changes at every start of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// `profiled` or `plain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wire: Option<u16>,
    pub state: String,
    /// Whether all members are ready and have the same join token, and all seeds have answered.
    pub healthy: bool,
    /// `complete`, `majority`, `minority` or `isolated`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connectivity: Option<String>,
    /// Whether the reverse proxy should prefer this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<bool>,
    /// The seeds that have never answered this node, or not for a long time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeds: Option<Vec<UnreachableSeedInfo>>,
    /// The nodes that each node reaches. A node that cannot be heard, not even through others, is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reaches: Option<BTreeMap<String, Vec<String>>>,
    /// Whether the node reaches the MFA quorum; absent without voters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mfa_quorum: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<VoterListStatus>,
    /// The nodes with each join token, if they differ.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tokens: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fenced: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<String>,
    /// `null` on a node that never votes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub votes_on_codes_in_seconds: Option<Option<u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_ok: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_offset_seconds: Option<f64>,
    /// How many there are of each kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tickets: Option<Map<String, Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_bytes: Option<i64>,
    /// The value of `store_bytes` at which logins are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_limit_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head: Option<StreamPosition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapInfo>,
    /// Why the node cannot say more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The other nodes.
    pub members: Vec<MemberStatus>,
    /// What the node does without, because of a mistake in a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded: Option<Vec<String>>,
    /// What differs between the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub differences: Option<Vec<String>>,
}

impl NodeStatus {
    /// [`Self::tokens`] as a sentence.
    pub fn describe_tokens(&self) -> Option<String> {
        let groups: Vec<String> = self
            .tokens
            .iter()
            .map(|(token, nodes)| format!("{token} on {}", nodes.join(", ")))
            .collect();
        (!groups.is_empty()).then(|| {
            format!(
                "The nodes have different join tokens: {}.",
                groups.join("; ")
            )
        })
    }

    /// The asked node among the members.
    pub fn local_member(&self) -> MemberStatus {
        MemberStatus {
            node: self.node.clone(),
            incarnation: Some(self.incarnation.clone()),
            state: self.state.clone(),
            is_self: Some(true),
            ..MemberStatus::default()
        }
    }

    /// The members that this node does not reach. If it knows none, the seeds that have not answered.
    pub fn unreachable_peers(&self) -> Vec<&str> {
        let members = self.members.iter().filter(|peer| peer.link == Some(false));
        let members: Vec<&str> = members.map(|peer| peer.node.as_str()).collect();
        let seeds = self.seeds.iter().flatten().map(|peer| peer.seed.as_str());
        if members.is_empty() {
            seeds.collect()
        } else {
            members
        }
    }

    /// Who reaches whom: a row for each node, with a cell for each node in the same order.
    pub fn link_matrix(&self) -> Vec<(&str, Vec<LinkStatus>)> {
        let peers = self.members.iter().map(|entry| entry.node.as_str());
        let mut nodes: Vec<&str> = peers.chain([self.node.as_str()]).collect();
        nodes.sort_by_key(|node| node_sort_key(node));
        let link =
            |from: &str, to: &str| match self.reaches.as_ref().and_then(|entry| entry.get(from)) {
                _ if from == to => LinkStatus::Same,
                Some(reached) if reached.iter().any(|node| node == to) => LinkStatus::Up,
                Some(_) => LinkStatus::Down,
                None => LinkStatus::Unknown,
            };
        let row = |from| nodes.iter().map(|to| link(from, to)).collect();
        nodes.iter().map(|from| (*from, row(from))).collect()
    }
}

/// `GET /admin/v1/voters` and `POST /admin/v1/voters/recover`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VoterListStatus {
    /// The list in force.
    pub names: Vec<String>,
    /// `null` while the node has no list.
    pub epoch: Option<u64>,
    /// The node's `factors.voters`.
    pub target: Vec<String>,
    pub blocked: Option<BlockedChange>,
}

impl VoterListStatus {
    /// Whether the node has a target, and it is not the list in force.
    pub fn differs_from_target(&self) -> bool {
        !self.target.is_empty() && self.target != self.names
    }

    /// Whether an operator has to wait or to act.
    pub fn is_pending(&self) -> bool {
        self.differs_from_target() || self.blocked.is_some()
    }
}

/// Why the voter list cannot change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockedChange {
    /// `targets_differ`, `old_release`, `not_ready`, `not_stored`, `no_quorum` or `minority`.
    pub reason: String,
    pub detail: String,
    pub remedy: String,
}

/// A cell of [`NodeStatus::link_matrix`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkStatus {
    /// Both are the same node.
    Same,
    Up,
    Down,
    /// The node of this row cannot be heard.
    Unknown,
}

/// A seed that has not answered.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UnreachableSeedInfo {
    /// As it is configured.
    pub seed: String,
    /// `silent`, `unresolved` or `refused`.
    pub problem: String,
    /// The same as a sentence.
    pub detail: String,
}

/// How far a node has got that fills itself from its peers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BootstrapInfo {
    pub done: bool,
    pub shards: usize,
    pub entries: u64,
    pub shards_total: usize,
    pub seconds: f64,
    pub seconds_left: Option<f64>,
    /// `refused`, `no_majority`, `memory` or `unreached_nodes`. Only the last ends with a timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
}

impl BootstrapInfo {
    /// What ends the wait of [`Self::blocked`].
    pub fn remedy(&self) -> &'static str {
        match self.blocked.as_deref() {
            Some("memory") => "Raise the limit, and restart the node",
            _ => {
                "Start or reconnect the other nodes. If they are permanently lost, run `castor start-alone`"
            }
        }
    }

    /// [`Self::blocked`] as a sentence.
    pub fn explain_block(&self) -> Option<&'static str> {
        Some(match self.blocked.as_deref()? {
            "refused" => "a peer has refused it, so a cluster exists already",
            "memory" => "the sessions do not fit into its memory limit",
            "unreached_nodes" => {
                "the seeds and members that it has not reached may have the sessions, so it gives them a minute"
            }
            _ => "it has reached neither a ready node nor a majority of cluster.expect",
        })
    }
}

/// A position in a stream, and when it was reached, in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamPosition {
    pub sequence: u64,
    pub at_ms: Option<u64>,
}

/// A node, as another one sees it. Of itself and of a banned node, a node says less.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberStatus {
    pub node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<Option<String>>,
    pub state: String,
    /// Whether it is the asked node.
    #[serde(rename = "self", skip_serializing_if = "Option::is_none")]
    pub is_self: Option<bool>,
    /// `profiled` or `plain`; absent if it has not told, as a dead node or an older release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wire: Option<Option<u16>>,
    /// Age of the oldest change that it has not acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<f64>,
    /// How many changes it has not acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog_deltas: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<StreamPosition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<StreamPosition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head_known: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_offset_seconds: Option<Option<f64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_seconds: Option<Option<f64>>,
}

/// Sorts names of nodes as people count: `cas2` comes before `cas10`.
pub fn node_sort_key(node: &str) -> (&str, usize, &str) {
    let stem = node.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem, node.len(), node)
}

/// The status at the socket of the help desk, and what every status begins with.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BriefStatus {
    pub node: Option<String>,
    /// What the socket serves, if it is not everything.
    #[serde(rename = "only", skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
}
