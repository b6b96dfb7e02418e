//! `[cluster]`: the other nodes.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::schema::{Reader, section};
use super::types::{HostPort, Period};

section! {
    /// The other nodes, and how this one reaches them.
    pub struct Cluster("cluster") {
        /// Name of the cluster, the same on every node. Nodes refuse those of another cluster.
        name: String = "castor", Restart;
        /// UDP address for replication and gossip. `[::]` accepts IPv4 as well.
        listen: SocketAddr = "0.0.0.0:8445", Restart;
        /// Address at which the other nodes reach this one. Needed when `cluster.seeds` is set and
        /// `cluster.listen` is 0.0.0.0 or ::. It may be a host name whose address changes. If the
        /// name leads to this host alone, such as 127.0.1.1, the others are told the address from
        /// which this node reaches them.
        advertise: Option<HostPort> = "", Restart;
        /// Nodes that this one contacts to find the cluster. The list may be the same on all nodes,
        /// its own address included, or be one name that resolves to all of them. With an empty
        /// list the node is a cluster of its own until another node contacts it.
        seeds: Vec<HostPort> = "", Restart;
        /// PEM file with the certificate of the cluster's certificate authority, or with several.
        ca_file: PathBuf = "/etc/castor/pki/ca.pem", Restart;
        /// PEM file with this node's certificate. A changed file takes effect without a restart.
        certificate: PathBuf = "/etc/castor/pki/node.pem", Restart;
        /// PEM file with this node's private key. A changed file takes effect without a restart.
        key: PathBuf = "/etc/castor/pki/node.key", Restart;
        /// File with the cluster key ring.
        keyring_file: PathBuf = "/etc/castor/pki/keyring", Restart;
        /// When the key that seals is this old, the nodes change to a new one by themselves. If
        /// unset, only `castor keys rotate` changes it.
        rotate_keys_after: Option<Period> = "" in "1m"..="3650d", Shared;
        /// How long a starting node waits for seeds that do not answer. After that it serves
        /// without them, unless a peer has refused it or `cluster.expect` is set.
        bootstrap_wait: Period = "5s" in "0s"..="10m", Restart;
        /// Number of nodes that the cluster should have, for orchestrators such as Kubernetes. An
        /// empty node is then ready only after it has synced from a ready node, or has met a
        /// majority of this number. `castor start-alone` overrides that.
        expect: Option<usize> = "" in "1"..="30", Restart;
        /// How long a stopping node may take to finish requests and to send its last changes to the
        /// others.
        drain_timeout: Period = "15s" in "1s"..="10m", Restart;
        /// A node that has been silent for this long is removed from the list of members.
        forget_after: Period = "24h" in "1m"..="30d", Restart;
        /// Number of nodes that store a service ticket and decide by majority whether it is still
        /// unused, the issuer included. It must be odd.
        view_size: usize = "3" in "1"..="5", Restart;
        /// Highest version of the wire format that this node uses. If unset, the newest. Set it to
        /// the old version while you upgrade a cluster over more than one minor version. 1 is read
        /// as 2.
        wire_max: Option<u16> = "" in "1"..="65535", Restart;
    }
}

impl Cluster {
    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        if !castor_proto::ids::is_cluster_name(&self.name) {
            reader.note_key(
                "cluster.name",
                "must be 1 to 40 characters a-z, 0-9 and -, beginning and ending with a letter or \
                 digit",
            );
        }
        if self.view_size.is_multiple_of(2) {
            reader.note_key(
                "cluster.view_size",
                "must be odd, so that there is always a majority; use 1, 3 or 5",
            );
        }
        if self.advertise.is_none() && self.listen.ip().is_unspecified() && !self.seeds.is_empty() {
            reader.note_key(
                "cluster.advertise",
                &format!(
                    "must be the address at which the other nodes reach this one, because cluster.listen is {}",
                    self.listen
                ),
            );
        }
    }
}
