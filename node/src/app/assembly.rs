//! Puts a node together around a running replica, without sockets and signals. The program, the tests, the fuzz targets and
//! the simulated network all do it here.

use std::sync::Arc;

use tokio::task::JoinHandle;

use super::parts::{Base, Shared};
use super::routers::Routers;
use super::saml::Sources;
use super::{AppError, absent, directories, documents, generations, leavers, reloads};
use castor_cluster::vote_recovery;
use castor_ops::reload::Reloader;
use castor_preflight::Checked;
use castor_util::clock;

/// A node that nobody can reach yet.
#[derive(Debug)]
pub struct Assembly {
    /// The parts that several modules share.
    pub shared: Shared,
    /// The router of each listener.
    pub routers: Routers,
    /// Everything that can change without a restart.
    pub(super) reloader: Arc<Reloader>,
}

impl Assembly {
    /// Connects the modules.
    ///
    /// # Errors
    ///
    /// A metric is registered already.
    pub fn new(checked: &Checked, base: Base) -> Result<Self, AppError> {
        let shared = Shared::new(checked, base)?;
        if shared.documents.is_some() {
            let folder = &checked.loaded.config.node.state_folder;
            shared.lists.remember_in(folder);
        } else {
            let tickets = shared.tickets.clone();
            checked
                .services
                .registry()
                .watch_generations(move || tickets.now());
        }
        Ok(Self {
            reloader: Arc::new(reloads::reloader(checked, &shared)),
            routers: Routers::build(checked, &shared)?,
            shared,
        })
    }

    /// Answers the other nodes, and starts the tasks that end the sessions of users who have left, tell the other nodes about
    /// this one, take back the sessions that were kept over a stop, put changed documents in force, and keep its peaks.
    pub fn start_tasks(&self, checked: &Checked) -> Vec<JoinHandle<()>> {
        let Self {
            shared,
            routers,
            reloader,
        } = self;
        let votes = start_voting(shared);
        let (handle, operators) = (&shared.handle, &routers.operators);
        let changes = shared.people.directories.changes();
        let troubles = directories::Troubles::new(&shared.metrics.degraded);
        let of_databases =
            absent::follow_databases(&checked.databases, operators, handle, &troubles);
        let absent = absent::follow_all(changes, operators.clone(), handle.clone(), troubles);
        let leavers = leavers::follow(
            &checked.users,
            (operators.clone(), routers.sso.factors.clone()),
            handle,
        );
        let doctor = tokio::spawn(shared.doctor.clone().follow());
        let kept = tokio::spawn(shared.snapshots.clone().take_back());
        let saml = Sources::new(shared, checked.services.registry());
        let follows = tokio::spawn(saml.clone().follow());
        let documents = shared.documents.clone().into_iter();
        let documents = documents.map(|documents| {
            tokio::spawn(documents::follow(
                documents,
                shared.live.clone(),
                handle.clone(),
                Arc::clone(reloader),
                saml.clone(),
                checked.services.registry(),
            ))
        });
        let generations = shared.documents.clone().map(|documents| {
            tokio::spawn(generations::follow(
                documents,
                checked.services.registry(),
                shared.rng.clone(),
            ))
        });
        let tickets = shared.tickets.clone();
        let now = move || clock::timestamp(tickets.date_now());
        let upstreams = tokio::spawn(
            shared
                .upstreams
                .clone()
                .follow(shared.outbound.clone(), now),
        );
        let others = [absent, leavers, doctor, kept, follows, upstreams];
        let peaks = shared
            .recorder
            .clone()
            .map(|recorder| tokio::spawn(recorder.follow()));
        let advice = tokio::spawn(operators.clone().follow_capacity());
        documents
            .chain(others)
            .chain(of_databases)
            .chain(generations)
            .chain(peaks)
            .chain(votes)
            .chain([advice])
            .collect()
    }
}

/// Answers the peers from now on, and starts the tasks of a voter.
fn start_voting(shared: &Shared) -> Vec<JoinHandle<()>> {
    let Some(questions) = shared.questions.clone() else {
        return Vec::new();
    };
    vote_recovery::answer(&questions, &shared.handle);
    castor_cluster::leave::answer(&questions, &shared.handle);
    questions.open();
    let mut tasks = vec![tokio::spawn(vote_recovery::follow(
        questions,
        shared.handle.clone(),
    ))];
    tasks.extend(
        shared
            .voters
            .clone()
            .map(|voters| tokio::spawn(voters.follow())),
    );
    tasks
}
