//! `[cluster]`: membership and replication.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::schema::{SettingReader, section};
use super::types::{ConfigDuration, HostPort};

section! {
    /// Cluster membership and replication.
    pub struct ClusterConfig("cluster") {
        /// Name of the cluster. It must be the same on every node; nodes of another cluster are
        /// rejected.
        name: String = "castor", Restart;
        /// UDP address for replication and gossip. `[::]` also accepts IPv4.
        listen: SocketAddr = "0.0.0.0:8445", Restart;
        /// Address at which peers reach this node. Defaults to `cluster.listen`, or, if that is
        /// 0.0.0.0 or ::, to the local address that leads to the seeds. It may be a host name whose
        /// IP address changes. If the name resolves only to a local address, such as 127.0.1.1, the
        /// node advertises the source address of its traffic to the peers instead.
        advertise: Option<HostPort> = "", Restart;
        /// Nodes to contact in order to join the cluster. All nodes can use the same list, even if
        /// it includes their own address, or a single DNS name that resolves to all nodes. With an
        /// empty list, the node forms a single-node cluster until another node contacts it. If its disk is
        /// new, it first waits for any other nodes in `factors.voters`.
        seeds: Vec<HostPort> = "", Restart;
        /// PEM file with the certificate of the cluster CA. It may contain several CA certificates.
        /// The node also reads `join-ca.pem` and `join-keyring` from the same directory if they
        /// exist; `castor join` writes them.
        ca_file: PathBuf = "/etc/castor/pki/ca.pem", Restart;
        /// PEM file with this node's certificate. Changes to the file take effect without a
        /// restart.
        certificate: PathBuf = "/etc/castor/pki/node.pem", Restart;
        /// PEM file with this node's private key. Changes to the file take effect without a
        /// restart.
        key: PathBuf = "/etc/castor/pki/node.key", Restart;
        /// File with the cluster key ring.
        keyring_file: PathBuf = "/etc/castor/pki/keyring", Restart;
        /// Age of the current cluster key at which the nodes rotate it automatically. If unset,
        /// only `castor keys rotate` rotates it.
        rotate_keys_after: Option<ConfigDuration> = "" in "1m"..="3650d", Shared;
        /// How long a starting node waits for unreachable seeds. It then serves without them,
        /// unless a peer has rejected it, `cluster.expect` is set, or it lacks the cluster's documents.
        bootstrap_wait: ConfigDuration = "5s" in "0s"..="10m", Restart;
        /// Expected number of nodes, for orchestrators such as Kubernetes. If set, an empty node
        /// becomes ready only after its initial sync from a ready node, or after it has reached this
        /// number and all nodes that it knows of. After a minute, a majority of this number is enough.
        /// `castor start-alone` ends the wait.
        expect: Option<usize> = "" in "1"..="30", Reload;
        /// Whether the cluster has had stored settings, definitions, keys or second factors. If set, nodes with empty
        /// disks never start a new cluster, but wait for a peer that has these documents or for `castor backup restore`.
        /// Set it for a disaster recovery. It may stay set afterwards, except for a rollback to 0.3.
        expect_documents: bool = "false", Restart;
        /// How long a stopping node may take to finish open requests and replicate its last
        /// changes.
        drain_timeout: ConfigDuration = "15s" in "1s"..="10m", Restart;
        /// How long a drained node keeps running while the cluster needs its vote or its sessions. Set it if an
        /// orchestrator may stop several nodes at once. If no other node is starting or serving, it waits at most 30 s.
        handover_timeout: ConfigDuration = "0s" in "0s"..="10m", Reload;
        /// Whether the node leaves the cluster when it stops, as if
        /// `castor members remove` had been run. It rejoins when it starts again. Set it on nodes
        /// that autoscaling removes. A voter stays a member until it is no longer a voter.
        leave_on_stop: bool = "false", Reload;
        /// How long a node may be unreachable before it is removed from the member list.
        forget_after: ConfigDuration = "24h" in "1m"..="30d", Restart;
        /// Number of nodes, including the issuer, that store a service ticket and decide by quorum
        /// whether it is still unused. Must be odd.
        view_size: usize = "3" in "1"..="5", Restart;
        /// Highest wire format version that this node uses. Defaults to the newest. Set it to the
        /// old version during a rolling upgrade across more than one minor version. A value of 1 is
        /// treated as 2.
        wire_max: Option<u16> = "" in "1"..="65535", Restart;
    }
}

/// The name of the CA file that `castor join` writes next to `cluster.ca_file`.
pub const JOIN_CA: &str = "join-ca.pem";
/// The name of the key ring file that `castor join` writes next to `cluster.ca_file`.
pub const JOIN_KEYRING: &str = "join-keyring";

impl ClusterConfig {
    /// Returns the path of the join token's CAs. They have their own file, so that reinstalling
    /// `ca_file` does not cut off joined nodes.
    pub fn join_ca_file(&self) -> PathBuf {
        self.ca_file.with_file_name(JOIN_CA)
    }

    /// Returns the path of the join key ring.
    pub fn join_keyring_file(&self) -> PathBuf {
        self.ca_file.with_file_name(JOIN_KEYRING)
    }

    pub(super) fn validate(&self, reader: &mut SettingReader<'_>) {
        if !castor_proto::ids::is_cluster_name(&self.name) {
            reader.report(
                "cluster.name",
                "must be 1 to 40 characters a-z, 0-9 and -, beginning and ending with a letter or \
                 digit",
            );
        }
        if self.view_size.is_multiple_of(2) {
            reader.report(
                "cluster.view_size",
                "must be odd, so that there is always a majority; use 1, 3 or 5",
            );
        }
    }
}
