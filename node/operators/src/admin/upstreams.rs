//! Reports the state of the external IdPs on all nodes, and the results of test logins.
//!
//! After a test login the browser may return to any node, so the result is fetched by a peer query.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use castor_api::doctor::{MisconfiguredDefinition, NodeUpstreams, UpstreamDiagnostics};
use castor_api::upstream::{UpstreamList, UpstreamState, UpstreamTrial, UpstreamTrialResponse};
use castor_audit::AuditAction;
use castor_cluster::peer_query::PeerQueries;
use castor_config::upstream::LocalAccountPolicy;
use castor_services::{RegisteredService, dry_run};
use castor_sso::sign_in::Sso;
use castor_util::clock;
use castor_web::routing::{get, post};

const STATES_TOPIC: &str = "upstreams";
const TRIAL_TOPIC: &str = "upstream-trial";
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The id from the link of a test login.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TrialResultRequest {
    id: String,
}

pub(super) fn serve_upstream_queries(queries: &PeerQueries, sso: &Arc<Sso>) {
    let local = Arc::clone(sso);
    queries.register(STATES_TOPIC, move |_, (): ()| {
        std::future::ready(local_upstreams(&local))
    });
    let upstreams = sso.upstreams.clone();
    queries.register(TRIAL_TOPIC, move |_, id: String| {
        std::future::ready(upstreams.take_trial(&id))
    });
}

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/admin/v1/upstreams", get(list))
        .route("/admin/v1/upstreams/trial", post(trial_result))
}

/// Collects the data on external IdPs for `castor doctor`.
pub(super) async fn upstream_diagnostics(admin: &Admin) -> UpstreamDiagnostics {
    let sso = &admin.sso;
    let mut diagnostics = UpstreamDiagnostics::default();
    diagnostics
        .nodes
        .insert(admin.replication.node().to_string(), local_upstreams(sso));
    let responses = admin
        .peer_queries
        .query_all(STATES_TOPIC, &(), QUERY_TIMEOUT)
        .await
        .into_iter();
    let responses =
        responses.filter_map(|(node, response)| Some((node.to_string(), response.ok()?)));
    diagnostics.nodes.extend(responses);

    let snapshot = admin.services.snapshot();
    diagnostics.definitions = snapshot
        .iter()
        .filter_map(|item| check_definition(sso, item))
        .collect();
    let unsearchable = admin
        .accounts
        .sources
        .iter()
        .filter(|source| !source.supports_lookup());
    diagnostics.unsearchable = unsearchable
        .map(|source| source.name().to_owned())
        .collect();
    let config = admin.config.load();
    let providers = config.authn.upstream.0.iter();
    let providers = providers.filter(|item| item.account == LocalAccountPolicy::None);
    diagnostics.without_accounts = providers.map(|item| item.name.clone()).collect();
    diagnostics
}

/// Takes the result of a test login from whichever node has it. Each result is returned once.
async fn take_trial(admin: &Admin, id: String) -> Option<UpstreamTrial> {
    if let Some(trial) = admin.sso.upstreams.take_trial(&id) {
        return Some(trial);
    }
    let queries = &admin.peer_queries;
    let responses = queries.query_all::<Option<UpstreamTrial>>(TRIAL_TOPIC, &id, QUERY_TIMEOUT);
    let mut responses = responses.await.into_values();
    responses.find_map(|response| response.ok().flatten())
}

/// `GET /admin/v1/upstreams`
async fn list(State(admin): State<Admin>) -> Response {
    let older = admin.peer_queries.peers_lacking(TRIAL_TOPIC).await;
    let config = admin.config.load();
    let public_url = config.http.public_url.as_ref();
    Json(UpstreamList {
        providers: upstream_states(&admin.sso),
        public_url: public_url.map(|url| url.0.clone()).unwrap_or_default(),
        older_nodes: older.iter().map(ToString::to_string).collect(),
    })
    .into_response()
}

/// `POST /admin/v1/upstreams/trial`
async fn trial_result(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(TrialResultRequest { id }): Json<TrialResultRequest>,
) -> Response {
    let trial = take_trial(&admin, id).await;
    if let Some(trial) = &trial {
        let user = trial.user.as_deref().unwrap_or("somebody");
        let resource = format!("{user}: in a trial of another provider");
        admin.audit_action(&actor, AuditAction::AttributesShown, resource);
    }
    Json(UpstreamTrialResponse { trial }).into_response()
}

fn upstream_states(sso: &Sso) -> Vec<UpstreamState> {
    let now = clock::timestamp(sso.replica.wall_now());
    sso.upstreams.states(&sso.config.load(), now)
}

fn local_upstreams(sso: &Sso) -> NodeUpstreams {
    let providers = upstream_states(sso);
    let mut templates = if providers.is_empty() {
        Vec::new()
    } else {
        sso.web.renderer().upstream_template_warnings()
    };
    if sso.config.load().passkeys.is_enabled() {
        templates.extend(sso.web.renderer().passkey_template_warning());
    }
    NodeUpstreams {
        providers,
        templates: templates.into_iter().map(str::to_owned).collect(),
    }
}

/// Reports a definition that does not work with the configured IdPs.
fn check_definition(sso: &Sso, service: &RegisteredService) -> Option<MisconfiguredDefinition> {
    let mut unknown = service.access.allowed_providers();
    unknown.retain(|name| sso.upstreams.find(name).is_none());
    let has_provider = sso.upstreams.all().iter().any(|provider| {
        service.allows_login_method(Some(provider.name()))
            && (provider.can_force_authn() || service.access.sso_enabled())
    });
    let blocks_all_logins = !service.allows_login_method(None) && !has_provider;
    let is_misconfigured =
        (blocks_all_logins || !unknown.is_empty()) && dry_run::inactive_reason(service).is_none();
    is_misconfigured.then(|| MisconfiguredDefinition {
        id: service.id,
        name: service.name.clone(),
        unknown: unknown.into_iter().map(str::to_owned).collect(),
        blocks_all_logins,
    })
}
