//! Registers everything that can be reloaded without a restart.

use std::path::PathBuf;
use std::sync::Arc;

use castor_proto::ids::NodeName;
use castor_replication::driver::tls::NodeIdentity;

use super::account_sources;
use super::components::NodeComponents;
use super::documents::load_definitions;
use super::replica::tuning;
use castor_config::LoadedConfig;
use castor_ops::metrics::Metrics;
use castor_ops::reload::Reloader;
use castor_outbound::OutboundTrust;
use castor_preflight::{self as preflight, NodeInputs};
use castor_server::tls::TlsIdentity;
use castor_services::names::ConfiguredNames;

/// Builds the reloader. The configuration is reloaded first, because the rest depends on it.
pub(super) fn build_reloader(inputs: &NodeInputs, components: &NodeComponents) -> Reloader {
    let mut reloader = Reloader::new(&components.metrics);
    add_configuration(&mut reloader, &inputs.loaded, components);
    add_replication(&mut reloader, components);
    let (audit, live) = (components.audit.clone(), components.config.clone());
    reloader.add("audit", [], move || {
        Ok(audit.reconfigure(&live.load().audit)?)
    });
    add_http_certificate(&mut reloader, components);
    add_cluster_certificate(&mut reloader, inputs.node.clone(), components);
    let (keys, join_keys) = (
        components.keys.clone(),
        components.config.load().cluster.join_keyring_file(),
    );
    reloader.add("join keys", [join_keys], move || {
        keys.reload_join_keys()
            .map_err(|error| format!("{error:#}").into())
    });
    add_outbound_trust(&mut reloader, components);
    add_upstreams(&mut reloader, components);

    for (name, message) in inputs.skipped_entries() {
        reloader.report_error(name, message);
    }
    add_account_sources(&mut reloader, inputs, components);
    let (services, documents) = (Arc::clone(&inputs.services), components.documents.clone());
    let monitor = components.missing_entries.clone();
    let live = components.config.clone();
    reloader.add("services", [services.path().to_owned()], move || {
        services.set_names(ConfiguredNames::new(&live.load()));
        load_definitions(&documents.versions().read(), &services);
        let reloaded = services.reload();
        monitor.report();
        reloaded?;
        Ok(())
    });
    let (web, live) = (Arc::clone(&inputs.web), components.config.clone());
    let folders: Vec<PathBuf> = {
        let config = live.load();
        let folders = [&config.web.template_folder, &config.web.asset_folder];
        folders.into_iter().flatten().cloned().collect()
    };
    reloader.add("web", folders, move || Ok(web.reload(&live.load().web)?));
    // Run last, because it reports the results of the other steps to the peers.
    let doctor = components.doctor.clone();
    reloader.add("doctor", [], move || {
        doctor.publish();
        Ok(())
    });
    reloader
}

fn add_configuration(reloader: &mut Reloader, loaded: &LoadedConfig, components: &NodeComponents) {
    let (live, logging) = (components.config.clone(), components.logging.clone());
    let degraded = components.metrics.degraded.clone();
    let files: Vec<PathBuf> = loaded
        .sources
        .file
        .iter()
        .cloned()
        .chain(loaded.sources.override_file())
        .collect();
    reloader.add("configuration", files, move || {
        let need_restart = live.reload()?;
        if !need_restart.is_empty() {
            // Log reference: files/restart | These settings cannot be reloaded | Restart the nodes one at a time
            tracing::warn!(
                keys = need_restart.join(", "),
                "changed keys take effect after a restart"
            );
        }
        let ignored = live.rejected_settings().join("\n");
        if !ignored.is_empty() {
            tracing::error!("settings of the cluster are not in force on this node: {ignored}");
        }
        degraded.set("settings", (!ignored.is_empty()).then_some(ignored));
        Ok(logging.set_level(&live.load().log.level)?)
    });
}

/// Passes changed lifetimes and limits to the engine.
fn add_replication(reloader: &mut Reloader, components: &NodeComponents) {
    let (live, handle) = (components.config.clone(), components.handle.clone());
    reloader.add("replication", [], move || {
        handle.tune(tuning(&live.load()));
        Ok(())
    });
}

fn add_http_certificate(reloader: &mut Reloader, components: &NodeComponents) {
    let Some(acceptor) = components.tls.clone() else {
        return;
    };
    let (live, clock, metrics) = (
        components.config.clone(),
        components.clock.clone(),
        components.metrics.clone(),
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
        if let Some(identity) = loaded? {
            acceptor.replace(&identity);
            record_http_expiry(&metrics, &identity);
        }
        Ok(())
    });
}

fn add_cluster_certificate(reloader: &mut Reloader, node: NodeName, components: &NodeComponents) {
    let network = Arc::clone(&components.network);
    let (live, clock, metrics) = (
        components.config.clone(),
        components.clock.clone(),
        components.metrics.clone(),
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
    let paths = files.clone();
    // Setting an identity reconnects all peers, so do it only if the files have changed.
    let applied = std::sync::Mutex::new(fingerprint(&paths));
    reloader.add("cluster certificate", files, move || {
        let identity = preflight::cluster_identity(&live.load().cluster, &node, &clock)?;
        let identity = Arc::new(identity);
        let current = fingerprint(&paths);
        let mut applied = applied
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if *applied != current {
            network
                .set_identity(Arc::clone(&identity))
                .map_err(|error| format!("cluster.certificate: {error}"))?;
            *applied = current;
            tracing::info!("connecting to the other nodes again, with the new certificate");
        }
        record_cluster_expiry(&metrics, &identity);
        Ok(())
    });
}

fn add_outbound_trust(reloader: &mut Reloader, components: &NodeComponents) {
    let (live, outbound) = (components.config.clone(), components.outbound.clone());
    let settings = live.load().outbound.clone();
    let files: Vec<PathBuf> = settings
        .ca_file
        .into_iter()
        .chain(settings.proxy_credentials_file)
        .collect();
    reloader.add("outbound", files, move || {
        let trust = OutboundTrust::from_settings(&live.load().outbound);
        outbound.set_trust(trust?);
        Ok(())
    });
}

fn add_account_sources(reloader: &mut Reloader, inputs: &NodeInputs, components: &NodeComponents) {
    let (users, live) = (Arc::clone(&inputs.users), components.config.clone());
    let monitor = components.missing_entries.clone();
    reloader.add("users", [users.path().to_owned()], move || {
        users.apply_config(&live.load().authn);
        let reloaded = users.reload();
        monitor.report();
        reloaded?;
        Ok(())
    });
    let (accounts, live) = (components.accounts.clone(), components.config.clone());
    // An error in one directory or source leaves all of them unchanged.
    reloader.add(
        "authn",
        [],
        move || Ok(accounts.reload(&live.load().authn)?),
    );
    let sources = components.accounts.attribute_sources.clone();
    reloader.add("attributes", [], move || {
        castor_authn::attributes::AttributeResolver::problems(&sources.load())
            .map_or(Ok(()), |report| Err(report.into()))
    });
    let live = components.config.clone();
    reloader.watch_dynamic(move || account_sources::watched_files(&live.load().authn));
}

fn add_upstreams(reloader: &mut Reloader, components: &NodeComponents) {
    let (upstreams, live) = (components.upstreams.clone(), components.config.clone());
    reloader.add("upstream", [], move || {
        Ok(upstreams.reload(&live.load().authn)?)
    });
    let live = components.config.clone();
    reloader.watch_dynamic(move || castor_upstream::files(&live.load().authn));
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

/// Exports the expiry of the HTTPS certificate as a metric.
pub(super) fn record_http_expiry(metrics: &Metrics, identity: &TlsIdentity) {
    let expiry = metrics.certificate_expiry.with_label_values(&["http"]);
    expiry.set(identity.expires as f64);
}

/// Exports the expiry of the node's cluster certificate as a metric.
pub(super) fn record_cluster_expiry(metrics: &Metrics, identity: &NodeIdentity) {
    let expiry = metrics.certificate_expiry.with_label_values(&["cluster"]);
    expiry.set(identity.not_after().as_millis() as f64 / 1000.0);
}
