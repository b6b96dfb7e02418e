//! Assembles a node around a running replica, without sockets or signals. The server, the tests,
//! the fuzz targets and the network simulation all use this.

use std::sync::Arc;

use tokio::task::JoinHandle;

use super::components::{BaseComponents, NodeComponents};
use super::routers::Routers;
use super::saml::IdpRefresher;
use super::{
    AppError, account_checks, deprovisioning, directories, documents, generations, reloads,
};
use castor_cluster::vote_recovery;
use castor_operators::admin::run_capacity_updates;
use castor_ops::reload::Reloader;
use castor_preflight::NodeInputs;
use castor_util::clock;

/// A fully wired node that is not listening yet.
#[derive(Debug)]
pub struct Assembly {
    /// The shared components.
    pub components: NodeComponents,
    /// The router of each listener.
    pub routers: Routers,
    /// Applies the changes that need no restart.
    pub(super) reloader: Arc<Reloader>,
}

impl Assembly {
    /// Wires the components together.
    ///
    /// # Errors
    ///
    /// Fails if a metric is already registered.
    pub fn new(inputs: &NodeInputs, base: BaseComponents) -> Result<Self, AppError> {
        let components = NodeComponents::new(inputs, base)?;
        inputs
            .users
            .pool()
            .set_metrics(&components.metrics.shedding);
        if components.documents.is_some() {
            let folder = &inputs.loaded.config.node.state_folder;
            components.missing_entries.persist_in(folder);
        } else {
            let tickets = components.tickets.clone();
            inputs
                .services
                .registry()
                .watch_generations(move || tickets.now());
        }
        Ok(Self {
            reloader: Arc::new(reloads::build_reloader(inputs, &components)),
            routers: Routers::build(inputs, &components)?,
            components,
        })
    }

    /// Starts handling peer queries, and spawns the background tasks: account checks, diagnostics,
    /// session restore, document updates and capacity recording.
    pub fn start_tasks(&self, inputs: &NodeInputs) -> Vec<JoinHandle<()>> {
        let Self {
            components,
            routers,
            reloader,
        } = self;
        let voter_tasks = start_voting(components);
        let (handle, operators) = (&components.handle, &routers.operators);
        let account_checks = self.start_account_checks(inputs);
        let doctor = tokio::spawn(components.doctor.clone().run_publisher());
        let restore = tokio::spawn(components.snapshots.clone().restore());
        let saml = IdpRefresher::new(components, inputs.services.registry());
        let refresh = tokio::spawn(saml.clone().run());
        let documents = components.documents.clone().into_iter();
        let documents = documents.map(|documents| {
            tokio::spawn(documents::apply_changes(
                documents,
                components.config.clone(),
                handle.clone(),
                Arc::clone(reloader),
                saml.clone(),
                inputs.services.registry(),
                deprovisioning::check_restored_sessions(
                    operators.clone(),
                    Arc::clone(&inputs.users),
                    handle.clone(),
                ),
            ))
        });
        let generations = components.documents.clone().map(|documents| {
            tokio::spawn(generations::run(
                documents,
                inputs.services.registry(),
                components.rng.clone(),
            ))
        });
        let document_checks = components.documents.clone().map(|documents| {
            let degraded = components.metrics.degraded.clone();
            tokio::spawn(documents::report_problems(documents, degraded))
        });
        let tickets = components.tickets.clone();
        let now = move || clock::timestamp(tickets.wall_now());
        let upstreams = tokio::spawn(
            components
                .upstreams
                .clone()
                .run_refresh_loop(components.outbound.clone(), now),
        );
        let tasks = [doctor, restore, refresh, upstreams];
        let peak_recording = components
            .recorder
            .clone()
            .map(|recorder| tokio::spawn(recorder.run()));
        let capacity_updates = tokio::spawn(run_capacity_updates(operators.clone()));
        let activity_recording = tokio::spawn(operators.activity.clone().run());
        documents
            .chain(tasks)
            .chain(account_checks)
            .chain(generations)
            .chain(document_checks)
            .chain(peak_recording)
            .chain(voter_tasks)
            .chain([capacity_updates, activity_recording])
            .collect()
    }

    /// Starts the tasks that end the sessions of disabled and removed users.
    fn start_account_checks(&self, inputs: &NodeInputs) -> Vec<JoinHandle<()>> {
        let (components, routers) = (&self.components, &self.routers);
        let (handle, operators) = (&components.handle, &routers.operators);
        let changes = components.accounts.directories.subscribe();
        let problems = directories::SourceProblems::new(&components.metrics.degraded);
        let database_checks =
            account_checks::spawn_database_checks(&inputs.databases, operators, handle, &problems);
        let directory_checks = account_checks::spawn_directory_checks(
            changes,
            operators.clone(),
            handle.clone(),
            problems,
        );
        let file_checks = deprovisioning::spawn(
            &inputs.users,
            operators.clone(),
            routers.sso.factors.clone(),
            handle,
        );
        let mut tasks = vec![directory_checks, file_checks];
        tasks.extend(database_checks);
        tasks
    }
}

/// Starts handling peer queries, and spawns the voter tasks.
fn start_voting(components: &NodeComponents) -> Vec<JoinHandle<()>> {
    let Some(queries) = components.queries.clone() else {
        return Vec::new();
    };
    vote_recovery::register_handler(&queries, &components.handle);
    castor_cluster::leave::register_handlers(&queries, &components.handle);
    queries.start();
    let mut tasks = vec![tokio::spawn(vote_recovery::run(
        queries,
        components.handle.clone(),
    ))];
    tasks.extend(
        components
            .voters
            .clone()
            .map(|voters| tokio::spawn(voters.run())),
    );
    tasks
}
