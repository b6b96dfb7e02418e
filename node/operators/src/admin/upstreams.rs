//! The other providers at which people sign in: what the nodes have seen of them, and the results of trials.
//!
//! The browser of a trial returns to any node, so the asked one asks the others.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use castor_api::doctor::{NodeUpstreams, UnfitDefinition, Upstreams};
use castor_api::upstream::{TrialAnswer, UpstreamList, UpstreamState, UpstreamTrial};
use castor_config::upstream::Account;
use castor_ops::audit::Action;
use castor_services::{RegisteredService, trial};
use castor_sso::sign_in::Sso;
use castor_util::clock;
use castor_web::routing::{get, post};

/// The subjects of the questions of one node to the others.
const STATES: &str = "upstreams";
const TRIAL: &str = "upstream-trial";
/// How long the other nodes may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// What stands in the link of a trial.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TrialId {
    id: String,
}

impl Admin {
    /// Shows the other providers, also to the other nodes. Call it after [`Self::with_questions`].
    #[must_use]
    pub fn with_upstreams(mut self, sso: &Arc<Sso>) -> Self {
        if let Some(questions) = &self.questions {
            let own = Arc::clone(sso);
            questions.answer(STATES, move |_, (): ()| std::future::ready(of_node(&own)));
            let upstreams = sso.upstreams.clone();
            questions.answer(TRIAL, move |_, id: String| {
                std::future::ready(upstreams.take_trial(&id))
            });
        }
        self.sso = Some(Arc::clone(sso));
        self
    }

    pub(super) fn upstream_routes() -> Router<Self> {
        Router::new()
            .route("/admin/v1/upstreams", get(list))
            .route("/admin/v1/upstreams/trial", post(trial_result))
    }

    /// What `castor doctor` judges.
    pub(super) async fn upstreams(&self) -> Upstreams {
        let Some(sso) = &self.sso else {
            return Upstreams::default();
        };
        let mut all = Upstreams::default();
        all.nodes
            .insert(self.handle.node().to_string(), of_node(sso));
        if let Some(questions) = &self.questions {
            let answers = questions.ask_all(STATES, &(), PATIENCE).await.into_iter();
            let answers =
                answers.filter_map(|(node, answer)| Some((node.to_string(), answer.ok()?)));
            all.nodes.extend(answers);
        }
        let snapshot = self.services.snapshot();
        all.definitions = snapshot.iter().filter_map(|one| unfit(sso, one)).collect();
        let unsearchable = self.people.iter().filter(|source| !source.finds_names());
        all.unsearchable = unsearchable
            .map(|source| source.name().to_owned())
            .collect();
        let config = self.config.load();
        let tables = config.authn.upstream.0.iter();
        let tables = tables.filter(|one| one.account == Account::None);
        all.without_accounts = tables.map(|one| one.name.clone()).collect();
        all
    }

    /// Whether a provider may give this name to somebody without an account. No source of accounts knows such people.
    pub(super) fn is_of_provider(&self, name: &str) -> bool {
        self.config.load().authn.upstream.owner_of(name).is_some()
    }

    /// The result of a trial, from whichever node has it. Each is handed out once.
    async fn take_trial(&self, id: String) -> Option<UpstreamTrial> {
        if let Some(trial) = self.sso.as_ref()?.upstreams.take_trial(&id) {
            return Some(trial);
        }
        let questions = self.questions.as_ref()?;
        let answers = questions.ask_all::<Option<UpstreamTrial>>(TRIAL, &id, PATIENCE);
        let mut answers = answers.await.into_values();
        answers.find_map(|answer| answer.ok().flatten())
    }
}

/// `GET /admin/v1/upstreams`
async fn list(State(admin): State<Admin>) -> Response {
    let mut older = Vec::new();
    if let Some(questions) = &admin.questions {
        older = questions.older(TRIAL).await;
    }
    let config = admin.config.load();
    let public_url = config.http.public_url.as_ref();
    Json(UpstreamList {
        providers: admin.sso.as_deref().map(states).unwrap_or_default(),
        public_url: public_url.map(|url| url.0.clone()).unwrap_or_default(),
        older_nodes: older.iter().map(ToString::to_string).collect(),
    })
    .into_response()
}

/// `POST /admin/v1/upstreams/trial`
async fn trial_result(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(TrialId { id }): Json<TrialId>,
) -> Response {
    let trial = admin.take_trial(id).await;
    if let Some(trial) = &trial {
        let user = trial.user.as_deref().unwrap_or("somebody");
        let what = format!("{user}: in a trial of another provider");
        admin.record(&actor, Action::AttributesShown, what);
    }
    Json(TrialAnswer { trial }).into_response()
}

fn states(sso: &Sso) -> Vec<UpstreamState> {
    let now = clock::timestamp(sso.replica.date_now());
    sso.upstreams.states(&sso.config.load(), now)
}

fn of_node(sso: &Sso) -> NodeUpstreams {
    let providers = states(sso);
    let mut templates = match providers.is_empty() {
        true => Vec::new(),
        false => sso.web.look().lacks_for_upstreams(),
    };
    if sso.config.load().passkeys.is_on() {
        templates.extend(sso.web.look().lacks_for_passkeys());
    }
    NodeUpstreams {
        providers,
        templates: templates.into_iter().map(str::to_owned).collect(),
    }
}

/// What keeps a definition from working with the providers that there are.
fn unfit(sso: &Sso, service: &RegisteredService) -> Option<UnfitDefinition> {
    let mut unknown = service.access.named_providers();
    unknown.retain(|name| sso.upstreams.find(name).is_none());
    let has_provider = sso.upstreams.all().iter().any(|one| {
        service.takes_way(Some(one.name())) && (one.can_force() || service.access.sso_enabled())
    });
    let is_shut = !service.takes_way(None) && !has_provider;
    let is_unfit = (is_shut || !unknown.is_empty()) && trial::closed(service).is_none();
    is_unfit.then(|| UnfitDefinition {
        id: service.id,
        name: service.name.clone(),
        unknown: unknown.into_iter().map(str::to_owned).collect(),
        is_shut,
    })
}
