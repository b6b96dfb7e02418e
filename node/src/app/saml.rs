//! Keeps the SAML and OIDC signing keys and the SP metadata up to date.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use castor_documents::DocumentVersion;
use castor_replication::driver::Readiness;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::task::JoinSet;
use zeroize::Zeroizing;

use super::components::NodeComponents;
use castor_cluster::documents::{Documents, OIDC_KEY, SAML_KEY};
use castor_cluster::tickets::Tickets;
use castor_oidc_provider::OidcServer;
use castor_ops::metrics::Metrics;
use castor_saml_idp::SamlIdp;
use castor_services::ServiceRegistry;
use castor_util::panics::{self, PanicRelay};
use castor_util::{blocking, clock};

/// How often metadata files are checked and due downloads are started.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Reloads signing keys and metadata. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct IdpRefresher {
    oidc: OidcServer,
    saml: SamlIdp,
    services: Arc<ServiceRegistry>,
    documents: Documents,
    tickets: Tickets,
    metrics: Metrics,
    /// The digest of the loaded keys. It is locked for a whole refresh, so that older state cannot
    /// overwrite newer.
    keys_digest: Arc<Mutex<Option<blake3::Hash>>>,
    panics: PanicRelay,
}

impl IdpRefresher {
    pub(super) fn new(components: &NodeComponents, services: Arc<ServiceRegistry>) -> Self {
        Self {
            oidc: components.oidc.clone(),
            saml: components.saml.clone(),
            services,
            documents: components.documents.clone(),
            tickets: components.tickets.clone(),
            metrics: components.metrics.clone(),
            keys_digest: Arc::default(),
            panics: PanicRelay::default(),
        }
    }

    /// Reloads keys and metadata, and updates the expiry and failure metrics.
    ///
    /// A panic fails [`Self::run`], whose restart refreshes again. It does not fail the caller,
    /// because the metadata of one service must not keep all nodes from starting.
    pub(super) async fn refresh(&self) {
        let this = self.clone();
        blocking::run(move || this.panics.catch(|| this.refresh_blocking())).await;
    }

    fn refresh_blocking(&self) {
        let mut loaded = self
            .keys_digest
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (oidc, saml) = (self.decrypt_keys(OIDC_KEY), self.decrypt_keys(SAML_KEY));
        let mut hasher = blake3::Hasher::new();
        for key in oidc.iter().chain(&saml) {
            hasher.update(key.as_bytes());
        }
        let digest = hasher.finalize();
        // Parsing an RSA key costs as much CPU time as twenty tickets, so skip unchanged keys.
        if *loaded != Some(digest) {
            self.oidc.set_keys(&oidc);
            self.saml.set_keys(&saml);
            *loaded = Some(digest);
        }
        let now = clock::timestamp(self.tickets.wall_now());
        self.saml.refresh(&self.services, now);
        let (health, metrics) = (self.saml.health(now), &self.metrics);
        let seconds = |end: Option<Timestamp>| end.map(|end| end.as_second() as f64);
        if let Some(end) = seconds(health.certificate_expires_at) {
            let expiry = &metrics.certificate_expiry;
            expiry.with_label_values(&["saml"]).set(end);
        }
        let metadata = [
            (&metrics.saml_metadata_expiry, health.metadata_expires_at),
            (&metrics.saml_metadata_fetched, health.oldest_metadata_fetch),
        ];
        for (gauge, time) in metadata {
            gauge.set(seconds(time).unwrap_or(0.0));
        }
        metrics
            .saml_metadata_failing
            .set(health.failing_sources as f64);
        metrics.degraded.set("saml", health.problems);
    }

    /// Returns the keys of a document kind that this node can decrypt.
    fn decrypt_keys(&self, kind: &str) -> Vec<Zeroizing<String>> {
        let stored = self.documents.versions().read();
        let versions: Vec<DocumentVersion> = stored.by_kind(kind).cloned().collect();
        drop(stored);
        let mut keys = Vec::new();
        for version in versions {
            match self.documents.plaintext(&version) {
                Ok(key) => keys.extend(key),
                Err(error) => tracing::error!(%error, kind, "a key cannot be decrypted"),
            }
        }
        keys
    }

    /// Watches definitions, metadata files and metadata URLs. An unresponsive server delays nothing
    /// else.
    pub(super) async fn run(self) {
        let refresh_loop = async {
            let mut definitions = self.services.subscribe();
            loop {
                self.refresh().await;
                if !wait_for_change(&mut definitions).await {
                    return;
                }
            }
        };
        let download_loop = async {
            let mut definitions = self.services.subscribe();
            let mut downloads = JoinSet::new();
            loop {
                while let Some(joined) = downloads.try_join_next() {
                    panics::propagate(joined);
                }
                // The node cannot store downloaded metadata until it is ready.
                if self.tickets.readiness() == Readiness::Ready {
                    let now = clock::timestamp(self.tickets.wall_now());
                    let (saml, services) = (self.saml.clone(), Arc::clone(&self.services));
                    // A download may take an hour, so each task waits only for the downloads that
                    // it starts.
                    downloads.spawn(async move { saml.fetch_due(&services, now).await });
                }
                if !wait_for_change(&mut definitions).await {
                    return;
                }
            }
        };

        tokio::select! {
            biased;
            () = self.panics.clone().forward() => {}
            () = refresh_loop => {}
            () = download_loop => {}
        }
    }
}

/// Waits for a registry change or the poll interval. Returns false if the registry is gone.
async fn wait_for_change(definitions: &mut watch::Receiver<()>) -> bool {
    tokio::select! {
        changed = definitions.changed() => changed.is_ok(),
        () = tokio::time::sleep(POLL_INTERVAL) => true,
    }
}
