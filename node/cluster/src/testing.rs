//! Real nodes without HTTP, for the tests of this crate and its dependents.
//!
//! This module is always compiled, because a test feature would make every build compile the crate
//! twice.

#![expect(clippy::panic, clippy::unwrap_used, reason = "test helpers may panic")]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::keyring::{ClusterKey, KeyId, KeyRing};
use castor_proto::version::VersionRange;
use castor_replication::driver::pki::CertificateAuthority;
use castor_replication::driver::tls::{IdentityPem, NodeIdentity};
use castor_replication::driver::{
    Cluster, GossipNotes, Readiness, ReplicationSettings, notes_in_namespace,
};
use prometheus::Registry;
use zeroize::Zeroizing;

use crate::documents::{self, DocumentChange, Documents, SAML_KEY};
use crate::keys::{self, KeyManager, StoredClusterKeys};
use crate::peer_query::PeerQueries;
use castor_config::{Config, LiveConfig};
use castor_util::clock::{Clock, Rng};

/// Starts the nodes of one test cluster.
pub struct TestCluster {
    name: &'static str,
    ca: CertificateAuthority,
    ring: KeyRing,
    pub(crate) seeds: Vec<String>,
    pub(crate) voters: Vec<NodeName>,
}

/// A node without HTTP.
pub struct TestClusterNode {
    pub cluster: Cluster,
    pub documents: Documents,
    pub key_manager: KeyManager,
    pub queries: PeerQueries,
}

impl TestCluster {
    pub fn new(name: &'static str, key: u32) -> Self {
        let now = Clock::system().wall_ms();
        let key = ClusterKey::new(KeyId(key), Zeroizing::new([key as u8; 32]), now);
        Self {
            name,
            ca: CertificateAuthority::create(name, now, 1).unwrap(),
            ring: KeyRing::new(None, key, None).unwrap(),
            seeds: Vec::new(),
            voters: Vec::new(),
        }
    }

    /// Starts a node whose state is in a subfolder of `folder`.
    pub async fn start(&mut self, name: &str, folder: &Path) -> TestClusterNode {
        let node = NodeName::parse(name).unwrap();
        let now = Clock::system().wall_ms();
        let pem = self.ca.issue_node(&node, now, 1).unwrap();
        let pem = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: self.ca.certificate_pem().as_bytes(),
        };
        let mut config = Config::defaults().unwrap();
        config.node.state_folder = folder.join(name);
        config.factors.voters.clone_from(&self.voters);
        let keys = StoredClusterKeys::open(
            &config,
            &self.ring,
            &castor_proto::seal::KeyLineage::default(),
        )
        .unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], 0));
        let registry = Registry::new();
        let voters = self.voters.iter().cloned().collect();
        let cluster = Cluster::start(ReplicationSettings {
            identity: Arc::new(NodeIdentity::from_pem(&pem, self.name, &node, now).unwrap()),
            node,
            listen: address,
            advertise: address,
            seeds: self.seeds.clone(),
            keyring: Arc::clone(keys.ring()),
            wire: VersionRange::capped(None),
            registry: registry.clone(),
            tune: Box::new(move |engine| engine.voters = voters),
        });
        let cluster = cluster.await.unwrap();
        self.seeds.push(cluster.advertise().to_string());
        let handle = cluster.handle().clone();
        let queries = PeerQueries::new(handle.clone(), Arc::clone(cluster.network()));
        let state = &config.node.state_folder;
        let stored = documents::LocalDocuments::open(state, self.name, now, false).unwrap();
        let live = LiveConfig::new(config);
        let deps = documents::DocumentsDeps {
            stored,
            config: live.clone(),
            handle: handle.clone(),
            queries: queries.clone(),
            rng: Rng::system(),
            transition_check: Arc::new(|_| documents::ServiceTransitions::new()),
        };
        let documents = Documents::new(deps, &registry).unwrap();
        documents.set_validator(SAML_KEY, Arc::new(validate_plaintext));
        let deps = keys::KeyManagerDeps {
            handle,
            live,
            rng: Rng::system(),
            documents: documents.clone(),
            has_had_peers: false,
        };
        let key_manager = KeyManager::new(keys, deps, &registry).unwrap();

        tokio::spawn(queries.clone().serve());
        tokio::spawn(documents.clone().run_anti_entropy());
        tokio::spawn(documents.clone().finish_refill());
        tokio::spawn(key_manager.clone().run());
        TestClusterNode {
            cluster,
            documents,
            key_manager,
            queries,
        }
    }
}

/// Checks that validators receive the plaintext.
fn validate_plaintext(changes: &[DocumentChange]) -> Result<Vec<String>, castor_util::BoxError> {
    let is_plain = |change: &DocumentChange| {
        change
            .content
            .as_deref()
            .is_none_or(|c| c.contains("PRIVATE"))
    };
    if changes.iter().all(is_plain) {
        Ok(Vec::new())
    } else {
        Err("this is no private key".into())
    }
}

pub async fn wait_until(description: &str, done: impl Fn() -> bool) {
    let wait = async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(30), wait).await;
    result.unwrap_or_else(|_| panic!("timed out waiting until {description}"));
}

impl TestClusterNode {
    pub async fn wait_until_ready(&self) {
        let handle = self.cluster.handle();
        wait_until("the node is ready", || {
            handle.readiness() == Readiness::Ready && self.documents.is_caught_up()
        })
        .await;
    }

    /// Returns whether gossip shows a peer that replicates documents.
    pub fn has_document_peer(&self) -> bool {
        let peer_notes = self.cluster.handle().board().peer_notes();
        let peer_notes = peer_notes.borrow();
        let has_documents = |notes: &GossipNotes| {
            notes_in_namespace(notes, "answers").any(|(topic, _)| topic == "documents")
        };
        peer_notes.values().any(has_documents)
    }
}
