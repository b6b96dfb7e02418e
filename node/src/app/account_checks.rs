//! Ends the sessions of users who were disabled in, or removed from, their directory or database.
//!
//! Each node checks its share of the logged-in users within `absent_after`. A missing user stays
//! logged in if the source is down, returns no users or loses many users at once, because that
//! indicates a fault in the source. Checks pause after a directory has rejected the service
//! account, because retries could lock it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use castor_ldap::state::is_disabled;
use castor_proto::message::Phase;
use castor_proto::ticket::{Payload, TicketBody, TicketKind};
use castor_replication::driver::ReplicationHandle;
use castor_replication::engine::RestoreStatus;
use tokio::sync::watch;
use tokio::time::sleep;

use super::directories::{ProblemSlot, SourceProblems};
use castor_authn::ldap::LdapAuthenticator;
use castor_authn::sql::SqlAuthenticator;
use castor_authn::{Authenticator as _, AuthnRejection, HandlerOutcome};
use castor_operators::admin::{Actor, Admin, MAX_SESSION_LIMIT, SessionFilter};
use castor_ops::tasks::{ScopedTask, Supervisor, Task, TaskRun};
use castor_user::{AccountId, User};
use castor_util::mass_removal::is_plausible_removal;

/// The longest delay before a missing user is looked up again.
const MAX_RECHECK_DELAY: Duration = Duration::from_secs(30);
/// After this long, the restored nodes see each other as ready, and so agree on their shares.
const RESTORE_SETTLE_TIME: Duration = Duration::from_secs(3);
/// After more failures, the source is considered down.
const MAX_LOOKUP_FAILURES: usize = 5;

/// The names of logged-in users, each with the account ids that its sessions have recorded.
type LoggedInUsers = BTreeMap<String, BTreeSet<String>>;

/// A source whose logged-in users are checked.
#[derive(Clone, Copy)]
enum AccountSource<'a> {
    Directory(&'a LdapAuthenticator),
    Database(&'a SqlAuthenticator),
}

/// Why an account cannot be looked up.
#[derive(Debug, thiserror::Error)]
enum AccountLookupError {
    #[error(transparent)]
    Directory(#[from] castor_ldap::LdapError),
    #[error("{0}")]
    Database(String),
}

/// The state of one user in a source.
enum AccountPresence {
    Active(AccountId),
    Disabled,
    Missing,
}

impl AccountSource<'_> {
    fn name(self) -> &'static str {
        match self {
            Self::Directory(handler) => handler.name(),
            Self::Database(handler) => handler.name(),
        }
    }

    async fn find(self, name: &str) -> Result<AccountPresence, AccountLookupError> {
        match self {
            // Search by the `user_name` attribute, because users may log in with a different one.
            Self::Directory(handler) => match handler
                .directory()
                .find_by_attribute(handler.name_attribute(), Some(name))
                .await?
                .as_slice()
            {
                [] => Ok(AccountPresence::Missing),
                [entry] if is_disabled(entry) => Ok(AccountPresence::Disabled),
                [entry] => Ok(AccountPresence::Active(handler.account_id(entry))),
                _ => Ok(AccountPresence::Active(AccountId::Unknown)),
            },
            Self::Database(handler) => match handler.check_account(name).await {
                HandlerOutcome::Accepted(_, details) => {
                    Ok(AccountPresence::Active(details.account_id))
                }
                HandlerOutcome::Rejected(AuthnRejection::UnknownUser) => {
                    Ok(AccountPresence::Missing)
                }
                HandlerOutcome::Rejected(AuthnRejection::Disabled) => Ok(AccountPresence::Disabled),
                HandlerOutcome::Unavailable(cause) => Err(AccountLookupError::Database(cause)),
                _ => Ok(AccountPresence::Active(AccountId::Unknown)),
            },
        }
    }

    /// Returns whether the source has any user. Always false for a database, whose query cannot
    /// determine this. A table that is empty during a reload therefore ends no sessions.
    async fn has_users(self) -> bool {
        let Self::Directory(handler) = self else {
            return false;
        };
        let entries = handler
            .directory()
            .find_by_attribute(handler.name_attribute(), None::<&str>)
            .await;
        entries.is_ok_and(|entries| !entries.is_empty())
    }
}

/// Checks the logged-in users of directories and databases. Cheap to clone.
#[derive(Clone)]
pub(super) struct AccountChecker {
    pub(super) admin: Admin,
    pub(super) handle: ReplicationHandle,
    pub(super) problems: SourceProblems,
    pub(super) tasks: Supervisor,
}

impl AccountChecker {
    pub(super) async fn watch_database(self, database: Arc<SqlAuthenticator>, run: TaskRun) {
        let problem = self.problems.new_slot();
        let interval = database.absent_after();
        let mut pauses = wait_for_first_check(&self.handle, interval / 5 * 4, run).await;

        loop {
            let source = AccountSource::Database(&database);
            self.check_once(source, interval, &problem).await;
            sleep(pauses.advance()).await;
        }
    }

    /// Runs one task for each directory, including those added by a reload.
    pub(super) async fn watch_directories(
        self,
        mut directories: watch::Receiver<Arc<[Arc<LdapAuthenticator>]>>,
        mut run: TaskRun,
    ) {
        let mut watched: Vec<(Arc<LdapAuthenticator>, ScopedTask)> = Vec::new();

        loop {
            let current = Arc::clone(&directories.borrow_and_update());
            watched.retain(|(handler, _)| current.iter().any(|other| Arc::ptr_eq(handler, other)));
            for directory in current.iter() {
                if !watched
                    .iter()
                    .any(|(handler, _)| Arc::ptr_eq(handler, directory))
                {
                    let task = self.spawn_directory_checks(Arc::clone(directory), run);
                    watched.push((Arc::clone(directory), task));
                }
            }

            run = TaskRun::First;
            if directories.changed().await.is_err() {
                return;
            }
        }
    }

    /// The checks end with the task that has spawned them, so they catch up after its restart too.
    fn spawn_directory_checks(
        &self,
        directory: Arc<LdapAuthenticator>,
        parent_run: TaskRun,
    ) -> ScopedTask {
        let checker = self.clone();
        let task = Task::new("directory_checks").finite();

        self.tasks.spawn_scoped(task, move |run| {
            let run = if run == TaskRun::First {
                parent_run
            } else {
                run
            };
            checker.clone().watch_directory(Arc::clone(&directory), run)
        })
    }

    async fn watch_directory(self, directory: Arc<LdapAuthenticator>, run: TaskRun) {
        let connection_problem = self.problems.new_slot();
        let accounts_problem = self.problems.new_slot();

        // Run both concurrently, because a directory may find individual users but refuse the
        // probe's wildcard search.
        tokio::join!(
            connection_problem.wait_until_usable(&directory),
            self.poll_directory(&directory, &accounts_problem, run)
        );
    }

    async fn poll_directory(
        &self,
        directory: &LdapAuthenticator,
        problem: &ProblemSlot,
        run: TaskRun,
    ) {
        // The two scans also take time, so the pause is shorter than `absent_after`.
        let interval = directory.absent_after();
        let mut pauses = wait_for_first_check(&self.handle, interval / 5 * 4, run).await;

        // Accounts cannot be checked if the directory lets users read only their own entries.
        while directory.directory().can_search() {
            if directory.may_poll() {
                let source = AccountSource::Directory(directory);
                self.check_once(source, interval, problem).await;
            }
            sleep(pauses.advance()).await;
        }
    }

    async fn check_once(
        &self,
        source: AccountSource<'_>,
        interval: Duration,
        problem: &ProblemSlot,
    ) {
        let users = local_share_of_users(&self.handle, source.name()).await;
        let recheck_delay = (interval / 10).min(MAX_RECHECK_DELAY);
        let removed = find_deprovisioned(source, &users, recheck_delay, problem).await;
        end_sessions(&self.admin, source.name(), removed).await;
    }
}

/// The pauses between checks. They double until they reach the regular one.
struct CheckPauses {
    next: Duration,
    regular: Duration,
}

impl CheckPauses {
    fn advance(&mut self) -> Duration {
        let pause = self.next.min(self.regular);
        self.next = pause * 2;
        pause
    }
}

/// Skips the pause after a restore or a restart of the task, because nobody has checked the accounts
/// in the meantime. The next pauses are short, since the source may still be down itself.
async fn wait_for_first_check(
    handle: &ReplicationHandle,
    regular: Duration,
    run: TaskRun,
) -> CheckPauses {
    wait_until_started(handle).await;
    let (first, next) = if run == TaskRun::Restart || has_restored_journal(handle).await {
        (RESTORE_SETTLE_TIME, MAX_RECHECK_DELAY)
    } else {
        (regular, regular)
    };
    sleep(first.min(regular)).await;
    CheckPauses { next, regular }
}

/// Waits until the node has all sessions, and the stored definitions that their logout requests
/// need.
pub(super) async fn wait_until_started(handle: &ReplicationHandle) {
    // This fails only if replication has stopped, which ends the process.
    let _ = handle
        .progress()
        .wait_for(|progress| progress.bootstrapped)
        .await;
    while handle.is_readiness_blocked() {
        // A node that is drained while it starts never becomes ready.
        handle.ready_within(Duration::from_secs(1)).await;
    }
}

pub(super) async fn has_restored_journal(handle: &ReplicationHandle) -> bool {
    let restore = handle
        .status()
        .await
        .ok()
        .and_then(|status| status.journal?.restore);
    matches!(restore, Some(RestoreStatus::Restored { .. }))
}

/// Returns this node's share of the users who logged in through `handler`.
async fn local_share_of_users(handle: &ReplicationHandle, handler: &str) -> LoggedInUsers {
    let Ok(status) = handle.status().await else {
        return LoggedInUsers::new();
    };
    let ready = status
        .peers
        .iter()
        .filter(|peer| peer.phase == Some(Phase::Ready) && peer.present);
    let mut nodes: Vec<String> = ready.map(|peer| peer.node.to_string()).collect();
    nodes.push(handle.node().to_string());
    nodes.sort();
    let position = nodes
        .iter()
        .position(|node| *node == handle.node().to_string());
    let is_local_share = |name: &str| {
        let [a, b, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        Some(usize::from(u16::from_le_bytes([a, b])) % nodes.len()) == position
    };
    let mut users = LoggedInUsers::new();
    handle.store().visit(TicketKind::Tgt, &mut |entry| {
        let body = entry.body.as_ref().filter(|_| entry.destroyed.is_none());
        if let Some(Ok(body)) = body.map(|body| TicketBody::decode(body))
            && let Payload::Tgt(tgt) = body.payload
            && tgt.handler == handler
            && is_local_share(&tgt.principal.id)
        {
            let user = User::decode(tgt.principal);
            let id = user.login.account_id.id().map(str::to_owned);
            users.entry(user.name.into()).or_default().extend(id);
        }
        true
    });
    users
}

/// Returns the users who are disabled or missing in two consecutive scans. Missing users are
/// ignored if there are implausibly many.
async fn find_deprovisioned(
    source: AccountSource<'_>,
    users: &LoggedInUsers,
    pause: Duration,
    problem: &ProblemSlot,
) -> BTreeSet<String> {
    let Some(first) = scan_accounts(source, users).await else {
        return BTreeSet::new();
    };
    let (missing, total) = (first.missing.len(), users.len());
    let is_plausible = first.has_users && is_plausible_removal(missing, total);
    problem.set((missing > 0 && !is_plausible).then(|| {
        if let AccountSource::Database(database) = source {
            return format!(
                "authn.sql: the database {} does not return {missing} of {total} logged-in users that \
                 this node has looked up, so their sessions continue. If they were deleted on \
                 purpose, end their sessions with castor sessions end",
                database.name()
            );
        }
        format!(
            "authn.ldap: the directory {} does not return {missing} of {total} logged-in users that \
             this node has looked up, so their sessions continue; check base and the rights of \
             bind_dn. If they were removed on purpose, end their sessions with castor sessions \
             end",
            source.name(),
        )
    }));
    let mut suspects = first.disabled;
    if is_plausible {
        suspects.extend(first.missing);
    }
    if suspects.is_empty() {
        return suspects;
    }
    // Include an active user, to verify that the source still returns users.
    suspects.extend(first.active_user.clone());
    sleep(pause).await;
    let suspects = users.iter().filter(|(name, _)| suspects.contains(*name));
    let suspects = suspects
        .map(|(name, ids)| (name.clone(), ids.clone()))
        .collect();
    let Some(second) = scan_accounts(source, &suspects).await else {
        return BTreeSet::new();
    };
    let mut removed = second.disabled;
    if second.has_users {
        removed.extend(second.missing);
    }
    removed.retain(|name| Some(name) != first.active_user.as_ref());
    removed
}

/// The result of looking up a set of users.
#[derive(Default)]
struct AccountScan {
    disabled: BTreeSet<String>,
    missing: BTreeSet<String>,
    /// Any one user who was found active.
    active_user: Option<String>,
    /// Whether the source returns users at all. If not, `missing` is meaningless.
    has_users: bool,
}

/// Looks up each user. Returns `None` if the source is down.
async fn scan_accounts(source: AccountSource<'_>, users: &LoggedInUsers) -> Option<AccountScan> {
    let mut scan = AccountScan::default();
    let mut failures = 0;
    for (name, ids) in users {
        match source.find(name).await {
            Ok(AccountPresence::Missing) => drop(scan.missing.insert(name.clone())),
            Ok(AccountPresence::Disabled) => drop(scan.disabled.insert(name.clone())),
            // The name was reassigned to another account.
            Ok(AccountPresence::Active(AccountId::Known(id)))
                if !ids.is_empty() && !ids.contains(&id) =>
            {
                scan.missing.insert(name.clone());
                scan.has_users |= matches!(source, AccountSource::Database(_));
            }
            Ok(AccountPresence::Active(_)) => scan.active_user = Some(name.clone()),
            Err(error) => {
                // Log reference: logins/session-check | Castor cannot tell which users have been removed | Check that the directory
                // responds, and that `bind_dn` can read the users
                tracing::warn!(directory = source.name(), %error, "a session was not checked, because the \
                    directory did not answer");
                failures += 1;
                if failures > MAX_LOOKUP_FAILURES {
                    return None;
                }
            }
        }
    }
    scan.has_users = scan.has_users
        || scan.active_user.is_some()
        || !scan.disabled.is_empty()
        || !scan.missing.is_empty() && source.has_users().await;
    Some(scan)
}

async fn end_sessions(admin: &Admin, directory: &str, users: BTreeSet<String>) {
    if users.is_empty() {
        return;
    }
    let actor = Actor {
        name: format!("directory {directory}"),
        identity: "castor".to_owned(),
        client: None,
    };
    let filter = SessionFilter {
        users: Some(Arc::new(users)),
        handler: Some(directory.to_owned()),
        limit: Some(MAX_SESSION_LIMIT),
        ..SessionFilter::default()
    };
    match admin.sessions.end(&actor, &filter).await {
        Ok(ended) => tracing::info!(
            directory,
            sessions = ended.sessions.len(),
            "sessions ended, because the directory has disabled or removed their users"
        ),
        // Log reference: tickets/session-end
        Err(_) => tracing::warn!(
            directory,
            "sessions could not be ended; Castor will try again"
        ),
    }
}

#[cfg(test)]
mod tests {
    use prometheus::IntGauge;

    use super::*;
    use crate::app::directories::tests::mock_directory;
    use castor_cluster::testing::TestCluster;
    use castor_ops::degraded::DegradedState;

    /// Returns the deprovisioned users and the node's status message.
    async fn run_check(
        users: &[&str],
        respond: impl Fn(&str) -> Result<Option<bool>, u8> + Send + Sync + 'static,
    ) -> (Vec<String>, String) {
        let degraded = DegradedState::new(IntGauge::new("g", "g").unwrap());
        let problem = SourceProblems::new(&degraded).new_slot();
        let directory = mock_directory("", respond).await;
        let users = users
            .iter()
            .map(|&name| (name.to_owned(), BTreeSet::new()))
            .collect();
        let absent = find_deprovisioned(
            AccountSource::Directory(&directory),
            &users,
            Duration::ZERO,
            &problem,
        )
        .await;
        (absent.into_iter().collect(), degraded.lines().join("\n"))
    }

    #[tokio::test]
    async fn first_check_after_a_restart_of_the_task_skips_the_regular_pause() {
        let folder = tempfile::tempdir().unwrap();
        let node = TestCluster::new("test", 1).start("n1", folder.path()).await;
        node.wait_until_ready().await;
        tokio::time::pause();

        let regular = Duration::from_secs(240);
        for (run, is_skipped) in [(TaskRun::First, false), (TaskRun::Restart, true)] {
            let started = castor_util::clock::timer_now();
            wait_for_first_check(node.cluster.handle(), regular, run).await;
            assert_eq!(started.elapsed() < regular, is_skipped, "{run:?}");
        }
    }

    #[tokio::test]
    async fn detects_removed_user_when_listing_is_forbidden() {
        let (absent, status) = run_check(&["gone", "here"], |request| {
            match (request.contains("gone"), request.contains("here")) {
                (true, _) => Ok(None),
                (_, true) => Ok(Some(true)),
                _ => Err(50),
            }
        })
        .await;
        assert_eq!((absent, &*status), (vec!["gone".to_owned()], ""));
    }

    #[tokio::test]
    async fn disabled_user_does_not_hide_mass_removal() {
        let users = ["gone1", "gone2", "gone3", "gone4", "gone5", "gone6", "off"];
        let respond = |request: &str| Ok((!request.contains("gone")).then_some(false));
        let (absent, status) = run_check(&users, respond).await;
        assert_eq!(absent, ["off"]);
        for part in ["6 of 7", "castor sessions end"] {
            assert!(status.contains(part), "{status}");
        }
    }
}
