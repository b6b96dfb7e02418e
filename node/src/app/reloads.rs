//! The list of everything that a reload can change without a restart.

use std::path::PathBuf;
use std::sync::Arc;

use castor_proto::ids::NodeName;
use castor_replication::driver::tls::NodeIdentity;

use super::documents::load_definitions;
use super::parts::Shared;
use super::people;
use super::replica::tuning;
use castor_config::Loaded;
use castor_ops::metrics::Metrics;
use castor_ops::outbound::Trust;
use castor_ops::reload::Reloader;
use castor_ops::server::tls::Identity;
use castor_preflight::{self as preflight, Checked};

/// Registers everything that can be reloaded. The configuration comes first, because the rest uses it.
pub(super) fn reloader(checked: &Checked, shared: &Shared) -> Reloader {
    let mut reloader = Reloader::new(&shared.metrics);
    configuration(&mut reloader, &checked.loaded, shared);
    replication(&mut reloader, shared);
    let (audit, live) = (shared.audit.clone(), shared.live.clone());
    reloader.add("audit", [], move || {
        let changed = audit.change(&live.load().audit);
        changed.map_err(|error| error.to_string())
    });
    http_certificate(&mut reloader, shared);
    cluster_certificate(&mut reloader, checked.node.clone(), shared);
    let (keys, join_keys) = (
        shared.keys.clone(),
        shared.live.load().cluster.join_keyring_file(),
    );
    reloader.add("join keys", [join_keys], move || {
        keys.reload_join_keys()
            .map_err(|error| format!("{error:#}"))
    });
    outbound_trust(&mut reloader, shared);
    upstreams(&mut reloader, shared);

    for (name, says) in checked.left_out() {
        reloader.note(name, says);
    }
    let (users, live) = (Arc::clone(&checked.users), shared.live.clone());
    let lists = shared.lists.clone();
    reloader.add("users", [users.path().to_owned()], move || {
        users.adjust(&live.load().authn);
        let reloaded = users.reload();
        lists.show();
        reloaded.map(|_| ()).map_err(|error| error.to_string())
    });
    let (people, live) = (shared.people.clone(), shared.live.clone());
    // One mistake in a directory or source keeps all of them as they were.
    reloader.add("authn", [], move || people.reload(&live.load().authn));
    let sources = shared.people.sources.clone();
    reloader.add("attributes", [], move || {
        castor_authn::attributes::Source::problems(&sources.load()).map_or(Ok(()), Err)
    });
    let live = shared.live.clone();
    reloader.watch_also(move || people::files(&live.load().authn));
    let (services, documents) = (Arc::clone(&checked.services), shared.documents.clone());
    let lists = shared.lists.clone();
    reloader.add("services", [services.path().to_owned()], move || {
        if let Some(documents) = &documents {
            load_definitions(&documents.versions().read(), &services);
        }
        let reloaded = services.reload();
        lists.show();
        reloaded.map(|_| ()).map_err(|error| error.to_string())
    });
    let (web, live) = (Arc::clone(&checked.web), shared.live.clone());
    let folders: Vec<PathBuf> = {
        let config = live.load();
        let folders = [&config.web.template_folder, &config.web.asset_folder];
        folders.into_iter().flatten().cloned().collect()
    };
    reloader.add("web", folders, move || {
        web.reload(&live.load().web)
            .map_err(|error| error.to_string())
    });
    // Last, because it tells the other nodes of what the others have taken.
    let doctor = shared.doctor.clone();
    reloader.add("doctor", [], move || {
        doctor.write();
        Ok(())
    });
    reloader
}

fn configuration(reloader: &mut Reloader, loaded: &Loaded, shared: &Shared) {
    let (live, logging) = (shared.live.clone(), shared.logging.clone());
    let degraded = shared.metrics.degraded.clone();
    let files: Vec<PathBuf> = loaded
        .sources
        .file
        .iter()
        .cloned()
        .chain(loaded.sources.override_file())
        .collect();
    reloader.add("configuration", files, move || {
        let waiting = live.reload().map_err(|error| error.to_string())?;
        if !waiting.is_empty() {
            // Log reference: files/restart | These settings cannot be reloaded | Restart the nodes one at a time
            tracing::warn!(
                keys = waiting.join(", "),
                "changed keys take effect after a restart"
            );
        }
        let left_out = live.left_out().join("\n");
        if !left_out.is_empty() {
            tracing::error!("settings of the cluster are not in force on this node: {left_out}");
        }
        degraded.set("settings", (!left_out.is_empty()).then_some(left_out));
        match &logging {
            Some(logging) => logging
                .set_level(&live.load().log.level)
                .map_err(|error| error.to_string()),
            None => Ok(()),
        }
    });
}

/// Lifetimes and limits that replication has to know.
fn replication(reloader: &mut Reloader, shared: &Shared) {
    let (live, handle) = (shared.live.clone(), shared.handle.clone());
    reloader.add("replication", [], move || {
        handle.tune(tuning(&live.load()));
        Ok(())
    });
}

fn http_certificate(reloader: &mut Reloader, shared: &Shared) {
    let Some(acceptor) = shared.tls.clone() else {
        return;
    };
    let (live, clock, metrics) = (
        shared.live.clone(),
        shared.clock.clone(),
        shared.metrics.clone(),
    );
    let files: Vec<PathBuf> = {
        let tls = &live.load().http.tls;
        [&tls.certificate, &tls.key]
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    };
    reloader.add("http.tls", files, move || {
        let loaded = preflight::http_identity(&live.load(), &clock);
        if let Some(identity) = loaded.map_err(|error| error.to_string())? {
            acceptor.replace(&identity);
            show_http_expiry(&metrics, &identity);
        }
        Ok(())
    });
}

fn cluster_certificate(reloader: &mut Reloader, node: NodeName, shared: &Shared) {
    let Some(network) = shared.present.clone() else {
        return;
    };
    let (live, clock, metrics) = (
        shared.live.clone(),
        shared.clock.clone(),
        shared.metrics.clone(),
    );
    let files = {
        let cluster = &live.load().cluster;
        [
            &cluster.certificate,
            &cluster.key,
            &cluster.ca_file,
            &cluster.join_ca_file(),
        ]
        .map(PathBuf::clone)
    };
    let inputs = files.clone();
    // A new identity makes the node reconnect to its peers, so the same one is not set again.
    let taken = std::sync::Mutex::new(fingerprint(&inputs));
    reloader.add("cluster certificate", files, move || {
        let identity = preflight::cluster_identity(&live.load().cluster, &node, &clock)?;
        let identity = Arc::new(identity);
        let now = fingerprint(&inputs);
        let mut taken = taken
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if *taken != now {
            network
                .set_identity(Arc::clone(&identity))
                .map_err(|error| format!("cluster.certificate: {error}"))?;
            *taken = now;
            tracing::info!("connecting to the other nodes again, with the new certificate");
        }
        show_cluster_expiry(&metrics, &identity);
        Ok(())
    });
}

fn outbound_trust(reloader: &mut Reloader, shared: &Shared) {
    let (live, outbound) = (shared.live.clone(), shared.outbound.clone());
    let settings = live.load().outbound.clone();
    let files: Vec<PathBuf> = settings
        .ca_file
        .into_iter()
        .chain(settings.proxy_credentials_file)
        .collect();
    reloader.add("outbound", files, move || {
        let trust = Trust::from_settings(&live.load().outbound);
        outbound.set_trust(trust.map_err(|error| error.to_string())?);
        Ok(())
    });
}

fn upstreams(reloader: &mut Reloader, shared: &Shared) {
    let (upstreams, live) = (shared.upstreams.clone(), shared.live.clone());
    reloader.add("upstream", [], move || upstreams.reload(&live.load().authn));
    let live = shared.live.clone();
    reloader.watch_also(move || castor_upstream::files(&live.load().authn));
}

pub(super) fn fingerprint(files: &[PathBuf]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for file in files {
        let bytes = zeroize::Zeroizing::new(std::fs::read(file).unwrap_or_default());
        hasher.update(&(bytes.len() as u64).to_le_bytes());
        hasher.update(&bytes);
    }
    hasher.finalize()
}

/// Shows in the metrics when the certificate of the listener expires.
pub(super) fn show_http_expiry(metrics: &Metrics, identity: &Identity) {
    let expiry = metrics.certificate_expiry.with_label_values(&["http"]);
    expiry.set(identity.expires as f64);
}

/// Shows in the metrics when the certificate of the node expires.
pub(super) fn show_cluster_expiry(metrics: &Metrics, identity: &NodeIdentity) {
    let expiry = metrics.certificate_expiry.with_label_values(&["cluster"]);
    expiry.set(identity.not_after() as f64 / 1000.0);
}
