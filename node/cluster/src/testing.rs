//! Real nodes without HTTP, for the tests of this crate and of those above it.
//!
//! It is always compiled: with a feature for tests, every build would have this crate twice.

#![expect(clippy::panic, clippy::unwrap_used, reason = "only tests use it")]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::keyring::{ClusterKey, KeyId, KeyRing};
use castor_proto::version::VersionRange;
use castor_replication::driver::pki::Authority;
use castor_replication::driver::tls::{IdentityPem, NodeIdentity};
use castor_replication::driver::{Cluster, Notes, Readiness, Settings, of_part};
use prometheus::Registry;
use zeroize::Zeroizing;

use crate::documents::{self, Change, Documents, SAML_KEY};
use crate::keys::{self, Keeper, Stored};
use crate::questions::Questions;
use castor_config::{Config, Live};
use castor_util::clock::{Clock, Rng};

/// The nodes of one cluster.
pub struct Site {
    name: &'static str,
    authority: Authority,
    ring: KeyRing,
    pub(crate) seeds: Vec<String>,
}

/// A node without HTTP.
pub struct Node {
    pub cluster: Cluster,
    pub documents: Documents,
    pub keeper: Keeper,
    pub questions: Questions,
}

impl Site {
    pub fn new(name: &'static str, key: u32) -> Self {
        let now = Clock::system().wall_ms();
        let key = ClusterKey::new(KeyId(key), Zeroizing::new([key as u8; 32]), now);
        Self {
            name,
            authority: Authority::create(name, now, 1).unwrap(),
            ring: KeyRing::new(None, key, None).unwrap(),
            seeds: Vec::new(),
        }
    }

    /// Starts a node with what its folder has.
    pub async fn start(&mut self, name: &str, folder: &Path) -> Node {
        let node = NodeName::parse(name).unwrap();
        let now = Clock::system().wall_ms();
        let pem = self.authority.issue_node(&node, now, 1).unwrap();
        let pem = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            authority: self.authority.certificate_pem().as_bytes(),
        };
        let mut config = Config::defaults().unwrap();
        config.node.state_folder = folder.join(name);
        let keys =
            Stored::open(&config, &self.ring, &castor_proto::seal::Lineage::default()).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], 0));
        let registry = Registry::new();
        let cluster = Cluster::start(Settings {
            identity: Arc::new(NodeIdentity::from_pem(&pem, self.name, &node, now).unwrap()),
            node,
            listen: address,
            advertise: address,
            seeds: self.seeds.clone(),
            keyring: Arc::clone(keys.ring()),
            wire: VersionRange::capped(None),
            registry: registry.clone(),
            tune: Box::new(|_| {}),
        });
        let cluster = cluster.await.unwrap();
        self.seeds.push(cluster.advertise().to_string());
        let handle = cluster.handle().clone();
        let questions = Questions::new(handle.clone(), Some(Arc::clone(cluster.present())));
        let state = &config.node.state_folder;
        let stored = documents::Stored::open(state, self.name, now).unwrap();
        let parts = documents::Parts {
            stored,
            handle: handle.clone(),
            questions: questions.clone(),
            rng: Rng::system(),
            transition_check: Arc::new(|_| documents::Transitions::new()),
        };
        let documents = Documents::start(parts, &registry).unwrap();
        documents.judge_by(SAML_KEY, Arc::new(judge));
        questions.open();
        let parts = keys::Parts {
            handle,
            live: Live::new(config),
            rng: Rng::system(),
            documents: Some(documents.clone()),
        };
        let keeper = Keeper::start(keys, parts, &registry).unwrap();
        Node {
            cluster,
            documents,
            keeper,
            questions,
        }
    }
}

/// It sees what the author wrote.
fn judge(changes: &[Change]) -> Result<Vec<String>, String> {
    let is_plain = |change: &Change| {
        change
            .content
            .as_deref()
            .is_none_or(|c| c.contains("PRIVATE"))
    };
    if changes.iter().all(is_plain) {
        Ok(Vec::new())
    } else {
        Err("this is no private key".to_owned())
    }
}

pub async fn until(what: &str, done: impl Fn() -> bool) {
    let wait = async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), wait).await;
    waited.unwrap_or_else(|_| panic!("{what}"));
}

impl Node {
    pub async fn is_ready(&self) {
        let handle = self.cluster.handle();
        until("ready", || handle.readiness() == Readiness::Ready).await;
        self.documents.caught_up().await;
    }

    /// Whether it has learnt that another node keeps documents.
    pub fn knows_another(&self) -> bool {
        let others = self.cluster.handle().board().others();
        let others = others.borrow();
        let keeps =
            |notes: &Notes| of_part(notes, "answers").any(|(about, _)| about == "documents");
        others.values().any(keeps)
    }
}
