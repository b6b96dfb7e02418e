//! The errors of changes to keys and bans.

use castor_proto::ids::NodeName;
use castor_replication::driver::ReplicationError;

/// Why a change of keys or members was refused, or not finished.
#[derive(Debug, thiserror::Error)]
pub enum KeyChangeError {
    /// Replication is unavailable.
    #[error(transparent)]
    Unavailable(#[from] ReplicationError),
    /// Another change is under way.
    #[error(
        "another change of keys is under way on this node; wait for it, then look at castor keys list"
    )]
    Busy,
    /// A node may still be rolled back to a release that does not support new keys.
    #[error(
        "a rollback is still possible, and the older release does not support new keys: run \
         castor upgrade finish first"
    )]
    UpgradePending,
    /// This node lacks the documents, so it cannot know which keys their secrets need.
    #[error("no key was changed: this node lacks the cluster's documents; see castor status")]
    MissingDocuments,
    /// These nodes do not respond, so the change was not begun.
    #[error("no key was changed: {} cannot be reached. Start all nodes, or run castor members remove for one that will not return", join_names(.0))]
    Unreachable(Vec<NodeName>),
    /// This node has not met most of its cluster since it started, so it cannot name the missing nodes.
    #[error(
        "no key was changed: this node reaches no majority of its seeds. Start all nodes, or remove \
         those that will not return from cluster.seeds; castor status names them"
    )]
    UnknownPeers,
    /// These nodes have not stored the change.
    #[error("{} not applied the change yet. Start {}, or run castor members remove for a node that is \
         gone for good. If the node is running, its log gives the cause. Then run the same \
         command again", list_with_verb(.0), join_names(.0))]
    NotPropagated(Vec<NodeName>),
    /// There are too many keys.
    #[error("the key ring is full: its old keys are needed until {}; raise cluster.rotate_keys_after, \
         or shorten the session lifetime", .0)]
    RingFull(String),
    /// The key is unknown.
    #[error("there is no such key; castor keys list shows all")]
    UnknownKey,
    /// The current key cannot be removed.
    #[error("this is the current key: run castor keys rotate first")]
    CurrentKey,
    /// There is no installed key to promote.
    #[error("no key is installed that could be used: run castor keys install first")]
    NoNextKey,
    /// Sessions that began under the key may still exist.
    #[error(
        "sessions that use this key may last until {0}, and would end; use --force to remove it \
         anyway"
    )]
    InUse(String),
    /// A journal that has not been restored, or its sessions, may need the key.
    #[error(
        "a journal that is waiting to be restored, or is kept for a day after a long outage, may need this key; use --force to remove it anyway"
    )]
    RestorePending,
    /// The node is not banned.
    #[error("{0} is not banned; castor members list shows the banned nodes")]
    NotBanned(NodeName),
    /// A node cannot ban itself.
    #[error("{0} is this node: run the command on another one")]
    OwnNode(NodeName),
    /// Secret documents still depend on the key.
    #[error(
        "secrets of the cluster still need the old key, because they cannot be stored under the new one: {0}"
    )]
    Secrets(String),
    /// The file cannot be written.
    #[error("{0}; the service must be able to write there: see node.state_folder")]
    Store(String),
}

fn list_with_verb(nodes: &[NodeName]) -> String {
    format!(
        "{} {}",
        join_names(nodes),
        if nodes.len() == 1 { "has" } else { "have" }
    )
}

fn join_names(nodes: &[NodeName]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    names.join(", ")
}
