//! Writes a cluster's certificates into a folder, and starts its processes.

use std::fs;
use std::path::{Path, PathBuf};

use castor_proto::ids::NodeName;
use castor_replication::driver::pki::CertificateAuthority;
use castor_replication::driver::wall_ms;

use crate::cluster::CLUSTER;
use crate::node::BenchNode;

pub(crate) struct ClusterLauncher {
    ca: CertificateAuthority,
    folder: PathBuf,
    seeds: Vec<String>,
}

impl ClusterLauncher {
    pub(crate) fn new(folder: &Path) -> Self {
        fs::create_dir_all(folder).unwrap();
        Self {
            ca: CertificateAuthority::create(CLUSTER, wall_ms(), 1).unwrap(),
            folder: folder.to_owned(),
            seeds: Vec::new(),
        }
    }

    /// Starts a node process with the earlier nodes as its seeds.
    pub(crate) async fn start(&mut self, name: &str) -> BenchNode {
        let node = NodeName::parse(name).unwrap();
        let pem = self.ca.issue_node(&node, wall_ms(), 1).unwrap();
        let file = |extension: &str| self.folder.join(format!("{name}.{extension}"));
        fs::write(file("crt"), &pem.certificate).unwrap();
        fs::write(file("key"), pem.key.as_bytes()).unwrap();
        fs::write(file("ca"), self.ca.certificate_pem()).unwrap();
        let node = BenchNode::start(&self.folder, name, &self.seeds).await;
        self.seeds.push(node.address().to_owned());
        node
    }

    /// Removes the last started node from the seeds of later ones.
    pub(crate) fn remove_last_seed(&mut self) {
        self.seeds.pop();
    }

    /// Starts three nodes and waits until they are ready and linked.
    pub(crate) async fn start_three(&mut self) -> Vec<BenchNode> {
        let mut nodes = Vec::new();
        for name in ["node-a", "node-b", "node-c"] {
            nodes.push(self.start(name).await);
        }
        for node in &mut nodes {
            node.wait_for_peers(2).await;
        }
        nodes
    }
}
