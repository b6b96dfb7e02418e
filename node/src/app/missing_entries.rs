//! Reports mass removals from the users file and the definitions folder, and lets an operator
//! confirm that they were intended.
//!
//! Each node watches its own files. A confirmation applies only on nodes where exactly the same
//! entries are missing, because on other nodes the files may really be damaged.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use super::components::NodeComponents;
use castor_api::missing::{
    ClusterMissingEntries, DEFINITIONS, MissingEntries, NodeMissingEntries, USERS,
};
use castor_api::status::node_sort_key;
use castor_audit::AuditAction;
use castor_authn::file::FileAuthenticator;
use castor_cluster::peer_query::PeerQueries;
use castor_operators::admin::{Actor, Admin, AdminAccess, authorize};
use castor_ops::degraded::DegradedState;
use castor_preflight::NodeInputs;
use castor_services::backup::BACKUP_FOLDER;
use castor_services::file::ServiceFolder;

const TOPIC: &str = "missing";
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_NAMES_LISTED: usize = 20;
const REMEDY: &str = "repair it, or run castor config confirm if they were removed on purpose";

/// Tracks the entries that are missing on this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MissingEntryMonitor {
    users: Arc<FileAuthenticator>,
    services: Arc<ServiceFolder>,
    degraded: DegradedState,
    /// The last message logged.
    logged: Arc<Mutex<Option<String>>>,
}

/// Summarizes the missing entries of one kind, or returns `None` if there are none.
fn summarize(
    kind: &str,
    location: String,
    names: &BTreeSet<String>,
    total: usize,
) -> Option<MissingEntries> {
    let mut hasher = blake3::Hasher::new();
    hasher.update(kind.as_bytes());
    for name in names {
        hasher.update(b"\0").update(name.as_bytes());
    }
    (!names.is_empty()).then(|| MissingEntries {
        kind: kind.to_owned(),
        path: location,
        missing: names.len(),
        total,
        names: names.iter().take(MAX_NAMES_LISTED).cloned().collect(),
        fingerprint: hasher.finalize().to_hex().to_string(),
    })
}

/// Formats a status message, without the names.
fn describe(missing: &MissingEntries) -> String {
    let MissingEntries {
        kind,
        path: location,
        missing,
        total,
        ..
    } = missing;
    let effect = match kind.as_str() {
        USERS => "they cannot log in, and their sessions continue",
        _ => "the last good ones stay in force",
    };
    // Log reference: files/missing | The file or folder is truncated, empty or not mounted | Repair it. If the removal was intended, run
    // `castor config confirm`
    format!("{missing} of {total} {kind} are missing from {location} at once: {effect}; {REMEDY}")
}

impl MissingEntryMonitor {
    /// Creates a monitor that reports to `degraded`. It saves the known entries in the state folder,
    /// so that a mass removal is still detected after a restart. Blocking.
    pub(super) fn new(inputs: &NodeInputs, degraded: &DegradedState) -> Self {
        let NodeInputs {
            users, services, ..
        } = inputs;
        let state_folder = &inputs.loaded.config.node.state_folder;
        users.persist_state_in(state_folder.join("people"));
        services.enable_backup(&state_folder.join(BACKUP_FOLDER));

        let monitor = Self {
            users: Arc::clone(users),
            services: Arc::clone(services),
            degraded: degraded.clone(),
            logged: Arc::default(),
        };
        monitor.report();
        monitor
    }

    fn missing(&self) -> Vec<MissingEntries> {
        let (accounts, definitions) = (self.users.missing_users(), self.services.missing());
        let (users_file, folder) = (self.users.path(), self.services.path());
        let file = |path: &PathBuf| {
            let relative = path.strip_prefix(folder).unwrap_or(path);
            relative.display().to_string()
        };
        let files = definitions.files.iter().map(file).collect();
        let missing_users = summarize(
            USERS,
            users_file.display().to_string(),
            &accounts.names,
            accounts.total,
        );
        let location = folder.display().to_string();
        let missing_definitions = summarize(DEFINITIONS, location, &files, definitions.total);
        missing_users
            .into_iter()
            .chain(missing_definitions)
            .collect()
    }

    /// Updates the log, the status and the metrics. Call this after each reload.
    pub(super) fn report(&self) {
        let lines: Vec<String> = self.missing().iter().map(describe).collect();
        let message = (!lines.is_empty()).then(|| lines.join("\n"));
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if *logged != message {
            lines.iter().for_each(|line| tracing::error!("{line}"));
            logged.clone_from(&message);
        }
        self.degraded.set(TOPIC, message);
    }

    /// Accepts the removals whose digest is in `digests`, and returns whether there were any.
    /// Blocking.
    fn confirm(&self, digests: &[String]) -> bool {
        let missing = self.missing();
        let confirmed = missing
            .iter()
            .filter(|entry| digests.contains(&entry.fingerprint));
        let mut any_confirmed = false;
        for entry in confirmed {
            any_confirmed = true;
            if entry.kind == USERS {
                self.users.confirm_missing_users();
            } else if let Err(error) = self.services.forget_missing() {
                // The next reload also reports this error.
                tracing::warn!(%error, "the folder of definitions was read again");
            }
        }
        self.report();
        any_confirmed
    }
}

/// A peer query that confirms the given removals, and then lists the entries that are still
/// missing.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct MissingEntriesQuery {
    /// The digests of the removals that the operator has confirmed.
    confirmed: Vec<String>,
}

/// The state of the administration endpoints.
#[derive(Clone)]
pub(super) struct MissingEntriesApi {
    monitor: MissingEntryMonitor,
    admin: Admin,
    node: String,
    queries: PeerQueries,
}

impl MissingEntriesApi {
    /// Creates the state, and registers its handler for peer queries.
    pub(super) fn new(components: &NodeComponents, admin: &Admin) -> Self {
        let api = Self {
            monitor: components.missing_entries.clone(),
            admin: admin.clone(),
            node: components.handle.node().to_string(),
            queries: components.queries.clone(),
        };

        let served = api.clone();
        api.queries
            .register(TOPIC, move |_, query: MissingEntriesQuery| {
                let api = served.clone();
                async move { api.query_local(query).await }
            });
        api
    }

    /// Returns the endpoints for `castor config confirm`, guarded by `access`.
    pub(super) fn router(&self, access: AdminAccess) -> Router {
        Router::new()
            .route("/admin/v1/missing", get(list))
            .route("/admin/v1/missing/confirm", post(confirm))
            .with_state(self.clone())
            .layer(from_fn_with_state(Arc::new(access), authorize))
    }

    async fn query_local(&self, query: MissingEntriesQuery) -> Option<NodeMissingEntries> {
        let (monitor, node) = (self.monitor.clone(), self.node.clone());
        let task = castor_util::blocking::spawn(move || NodeMissingEntries {
            node,
            confirmed: monitor.confirm(&query.confirmed),
            missing: monitor.missing(),
        });
        task.await.ok()
    }

    async fn query_cluster(&self, confirmed: Vec<String>) -> Response {
        let query = MissingEntriesQuery { confirmed };
        let responses =
            self.queries
                .query_all::<Option<NodeMissingEntries>>(TOPIC, &query, PEER_TIMEOUT);

        let mut nodes = Vec::new();
        let mut unresponsive = Vec::new();
        for (node, response) in responses.await {
            match response {
                Ok(Some(response)) => nodes.push(response),
                _ => unresponsive.push(node.to_string()),
            }
        }

        nodes.extend(self.query_local(query).await);
        nodes.sort_by(|entry, other| node_sort_key(&entry.node).cmp(&node_sort_key(&other.node)));
        Json(ClusterMissingEntries {
            nodes,
            silent_nodes: unresponsive,
        })
        .into_response()
    }
}

/// `GET /admin/v1/missing`: lists the missing entries on all nodes.
async fn list(State(api): State<MissingEntriesApi>) -> Response {
    api.query_cluster(Vec::new()).await
}

/// The digests of the removals that the operator has reviewed.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfirmRemovalRequest {
    marks: Vec<String>,
    /// A summary for the audit log.
    #[serde(rename = "says")]
    description: String,
}

/// `POST /admin/v1/missing/confirm`: confirms that entries were removed on purpose.
async fn confirm(
    State(api): State<MissingEntriesApi>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<ConfirmRemovalRequest>,
) -> Response {
    let message = format!("confirmed as removed: {}", request.description);
    api.admin
        .audit_action(&actor, AuditAction::SettingChanged, message);
    api.query_cluster(request.marks).await
}
