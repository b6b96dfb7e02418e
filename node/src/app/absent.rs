//! Ends the sessions of people who are disabled in their directory or database, or missing from it.
//!
//! Each node checks its share of the signed-in people, all of them within `absent_after`. A missing person stays signed in
//! while the directory does not answer, returns nobody, or misses many people at once, because then the directory itself
//! has a problem. After it has refused the account of the node, nobody is looked for, because that could lock the account.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use castor_ldap::state::is_disabled;
use castor_proto::message::Phase;
use castor_proto::ticket::{Payload, TicketBody, TicketKind};
use castor_replication::driver::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::directories::{Trouble, Troubles};
use castor_authn::ldap::LdapAuthenticator;
use castor_authn::sql::SqlAuthenticator;
use castor_authn::{Authenticator as _, Rejection, Verdict};
use castor_operators::admin::{Actor, Admin, Filter, LIMIT_MAX};
use castor_user::{AccountId, User};
use castor_util::lists::are_few;

/// Longest time before the second look for a missing user.
const AGAIN_MAX: Duration = Duration::from_secs(30);
/// Look-ups that may fail before the directory counts as silent.
const FAILURES_MAX: usize = 5;

/// The names of logged-in users, each with the account ids that its sessions have recorded.
type Users = BTreeMap<String, BTreeSet<String>>;

/// A source whose logged-in users are checked.
#[derive(Clone, Copy)]
enum Source<'a> {
    Directory(&'a LdapAuthenticator),
    Database(&'a SqlAuthenticator),
}

/// What a source says of one user.
enum Presence {
    Active(AccountId),
    Disabled,
    Missing,
}

impl Source<'_> {
    fn name(self) -> &'static str {
        match self {
            Self::Directory(one) => one.name(),
            Self::Database(one) => one.name(),
        }
    }

    async fn find(self, name: &str) -> Result<Presence, String> {
        match self {
            // By the attribute `user_name`, because the name that users type may be another attribute.
            Self::Directory(one) => match one
                .directory()
                .find_by_attribute(one.user_name(), Some(name))
                .await
                .map_err(|error| error.to_string())?
                .as_slice()
            {
                [] => Ok(Presence::Missing),
                [entry] if is_disabled(entry) => Ok(Presence::Disabled),
                [entry] => Ok(Presence::Active(one.identity(entry))),
                _ => Ok(Presence::Active(AccountId::Unknown)),
            },
            Self::Database(one) => match one.admit(name).await {
                Verdict::Accepted(_, details) => Ok(Presence::Active(details.identity)),
                Verdict::Rejected(Rejection::UnknownUser) => Ok(Presence::Missing),
                Verdict::Rejected(Rejection::Disabled) => Ok(Presence::Disabled),
                Verdict::Unavailable(error) => Err(error),
                _ => Ok(Presence::Active(AccountId::Unknown)),
            },
        }
    }

    /// Whether it has any user. The query of a database cannot ask that, so a table that is being reloaded logs nobody out.
    async fn has_users(self) -> bool {
        let Self::Directory(one) = self else {
            return false;
        };
        let some = one
            .directory()
            .find_by_attribute(one.user_name(), None::<&str>)
            .await;
        some.is_ok_and(|some| !some.is_empty())
    }
}

/// Checks the users of each database as long as the node runs.
pub(super) fn follow_databases(
    databases: &[Arc<SqlAuthenticator>],
    admin: &Admin,
    handle: &Handle,
    troubles: &Troubles,
) -> Vec<JoinHandle<()>> {
    let follow = |one: &Arc<SqlAuthenticator>| {
        follow_database(
            Arc::clone(one),
            admin.clone(),
            handle.clone(),
            troubles.clone(),
        )
    };
    databases.iter().map(follow).map(tokio::spawn).collect()
}

async fn follow_database(
    database: Arc<SqlAuthenticator>,
    admin: Admin,
    handle: Handle,
    troubles: Troubles,
) {
    let (trouble, within) = (troubles.of_one(), database.absent_after());
    loop {
        sleep(within / 5 * 4).await;
        end_absent_once(
            Source::Database(&database),
            within,
            &admin,
            &handle,
            &trouble,
        )
        .await;
    }
}

/// Checks the people of all directories as long as the node runs, also of those that a reload brings. Notes in `troubles` what is
/// wrong with a directory.
pub(super) fn follow_all(
    mut directories: watch::Receiver<Arc<[Arc<LdapAuthenticator>]>>,
    admin: Admin,
    handle: Handle,
    troubles: Troubles,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        // Dropping a set ends its task.
        let mut followed: Vec<(Arc<LdapAuthenticator>, JoinSet<()>)> = Vec::new();
        loop {
            let now = Arc::clone(&directories.borrow_and_update());
            followed.retain(|(one, _)| now.iter().any(|other| Arc::ptr_eq(one, other)));
            for directory in now.iter() {
                if !followed.iter().any(|(one, _)| Arc::ptr_eq(one, directory)) {
                    let mut task = JoinSet::new();
                    let (of, troubles) = (Arc::clone(directory), troubles.clone());
                    task.spawn(follow(of, admin.clone(), handle.clone(), troubles));
                    followed.push((Arc::clone(directory), task));
                }
            }
            if directories.changed().await.is_err() {
                return;
            }
        }
    })
}

async fn follow(
    directory: Arc<LdapAuthenticator>,
    admin: Admin,
    handle: Handle,
    troubles: Troubles,
) {
    let (usable, complete) = (troubles.of_one(), troubles.of_one());
    // A directory may find single people, and refuse to show just anybody.
    tokio::join!(
        usable.until_it_answers(&directory),
        end_absent(&directory, &admin, &handle, &complete)
    );
}

async fn end_absent(
    directory: &LdapAuthenticator,
    admin: &Admin,
    handle: &Handle,
    trouble: &Trouble,
) {
    // The two looks take time as well, so the pause is shorter than `absent_after`.
    let pause = directory.absent_after() / 5 * 4;
    // Where only people themselves can read their entries, the node cannot look for them later.
    while directory.directory().can_search() {
        sleep(pause).await;
        if directory.may_ask() {
            let within = directory.absent_after();
            end_absent_once(Source::Directory(directory), within, admin, handle, trouble).await;
        }
    }
}

async fn end_absent_once(
    source: Source<'_>,
    within: Duration,
    admin: &Admin,
    handle: &Handle,
    trouble: &Trouble,
) {
    let users = signed_in(handle, source.name()).await;
    let absent = absent(source, &users, (within / 10).min(AGAIN_MAX), trouble).await;
    end(admin, source.name(), absent).await;
}

/// This node's share of the people who signed in with a directory.
async fn signed_in(handle: &Handle, directory: &str) -> Users {
    let Ok(status) = handle.status().await else {
        return Users::new();
    };
    let ready = status
        .peers
        .iter()
        .filter(|peer| peer.phase == Some(Phase::Ready) && peer.there);
    let mut nodes: Vec<String> = ready.map(|peer| peer.node.to_string()).collect();
    nodes.push(handle.node().to_string());
    nodes.sort();
    let own = nodes
        .iter()
        .position(|node| *node == handle.node().to_string());
    let is_own = |name: &str| {
        let [a, b, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        Some(usize::from(u16::from_le_bytes([a, b])) % nodes.len()) == own
    };
    let mut people = Users::new();
    handle.store().visit(TicketKind::Tgt, &mut |entry| {
        let body = entry.body.as_ref().filter(|_| entry.destroyed.is_none());
        if let Some(Ok(body)) = body.map(|body| TicketBody::decode(body))
            && let Payload::Tgt(tgt) = body.payload
            && tgt.handler == directory
            && is_own(&tgt.principal.id)
        {
            let user = User::decode(tgt.principal);
            let id = user.login.account_id.id().map(str::to_owned);
            people.entry(user.name.into()).or_default().extend(id);
        }
        true
    });
    people
}

/// The people who are disabled or missing in two looks with a pause between them. If more are missing than can have left, the
/// missing ones do not count.
async fn absent(
    directory: Source<'_>,
    people: &Users,
    pause: Duration,
    trouble: &Trouble,
) -> BTreeSet<String> {
    let Some(first) = look(directory, people).await else {
        return BTreeSet::new();
    };
    let (missing, of) = (first.missing.len(), people.len());
    let have_left = first.shows_people && are_few(missing, of);
    trouble.set((missing > 0 && !have_left).then(|| {
        if let Source::Database(database) = directory {
            return format!(
                "authn.sql: the database {} does not return {missing} of {of} logged-in users that \
                 this node has looked up, so their sessions continue. If they were deleted on \
                 purpose, end their sessions with castor sessions end",
                database.name()
            );
        }
        format!(
            "authn.ldap: the directory {} does not return {missing} of {of} logged-in users that \
             this node has looked up, so their sessions continue; check base and the rights of \
             bind_dn. If they were removed on purpose, end their sessions with castor sessions \
             end",
            directory.name(),
        )
    }));
    let mut again = first.disabled;
    if have_left {
        again.extend(first.missing);
    }
    if again.is_empty() {
        return again;
    }
    // Tells whether the directory still shows people.
    again.extend(first.there.clone());
    sleep(pause).await;
    let again = people.iter().filter(|(name, _)| again.contains(*name));
    let again = again
        .map(|(name, ids)| (name.clone(), ids.clone()))
        .collect();
    let Some(second) = look(directory, &again).await else {
        return BTreeSet::new();
    };
    let mut absent = second.disabled;
    if second.shows_people {
        absent.extend(second.missing);
    }
    absent.retain(|name| Some(name) != first.there.as_ref());
    absent
}

/// What a directory has said about some people.
#[derive(Default)]
struct Look {
    disabled: BTreeSet<String>,
    missing: BTreeSet<String>,
    /// One of the others.
    there: Option<String>,
    /// Whether it shows people at all, so that somebody can be missing.
    shows_people: bool,
}

/// Looks for people; `None` if the directory does not answer.
async fn look(directory: Source<'_>, people: &Users) -> Option<Look> {
    let mut look = Look::default();
    let mut failures = 0;
    for (name, ids) in people {
        match directory.find(name).await {
            Ok(Presence::Missing) => drop(look.missing.insert(name.clone())),
            Ok(Presence::Disabled) => drop(look.disabled.insert(name.clone())),
            // The name has a new owner.
            Ok(Presence::Active(AccountId::Known(id))) if !ids.is_empty() && !ids.contains(&id) => {
                look.missing.insert(name.clone());
                look.shows_people |= matches!(directory, Source::Database(_));
            }
            Ok(Presence::Active(_)) => look.there = Some(name.clone()),
            Err(error) => {
                // Log reference: logins/session-check | Castor cannot tell which users have been removed | Check that the directory
                // responds, and that `bind_dn` can read the users
                tracing::warn!(directory = directory.name(), %error, "a session was not checked, because the \
                    directory did not answer");
                failures += 1;
                if failures > FAILURES_MAX {
                    return None;
                }
            }
        }
    }
    look.shows_people = look.shows_people
        || look.there.is_some()
        || !look.disabled.is_empty()
        || !look.missing.is_empty() && directory.has_users().await;
    Some(look)
}

async fn end(admin: &Admin, directory: &str, people: BTreeSet<String>) {
    if people.is_empty() {
        return;
    }
    let actor = Actor {
        name: format!("directory {directory}"),
        person: "castor".to_owned(),
        client: None,
    };
    let filter = Filter {
        users: Some(Arc::new(people)),
        handler: Some(directory.to_owned()),
        limit: Some(LIMIT_MAX),
        ..Filter::default()
    };
    match admin.end_sessions(&actor, &filter).await {
        Ok(done) => tracing::info!(
            directory,
            sessions = done.sessions.len(),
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
    use crate::app::directories::tests::directory;
    use castor_ops::degraded::Degraded;

    /// Looks for people; returns who is absent, and what the status says.
    async fn absent_of(
        people: &[&str],
        answer: impl Fn(&str) -> Result<Option<bool>, u8> + Send + Sync + 'static,
    ) -> (Vec<String>, String) {
        let degraded = Degraded::new(IntGauge::new("g", "g").unwrap());
        let trouble = Troubles::new(&degraded).of_one();
        let directory = directory("", answer).await;
        let people = people
            .iter()
            .map(|&name| (name.to_owned(), BTreeSet::new()))
            .collect();
        let absent = absent(
            Source::Directory(&directory),
            &people,
            Duration::ZERO,
            &trouble,
        )
        .await;
        (absent.into_iter().collect(), degraded.lines().join("\n"))
    }

    #[tokio::test]
    async fn who_was_removed_is_absent_also_where_nobody_may_look_for_everybody() {
        let (absent, says) = absent_of(&["gone", "here"], |request| {
            match (request.contains("gone"), request.contains("here")) {
                (true, _) => Ok(None),
                (_, true) => Ok(Some(true)),
                _ => Err(50),
            }
        })
        .await;
        assert_eq!((absent, &*says), (vec!["gone".to_owned()], ""));
    }

    #[tokio::test]
    async fn somebody_who_is_disabled_does_not_hide_that_many_are_missing() {
        let people = ["gone1", "gone2", "gone3", "gone4", "gone5", "gone6", "off"];
        let answer = |request: &str| Ok((!request.contains("gone")).then_some(false));
        let (absent, says) = absent_of(&people, answer).await;
        assert_eq!(absent, ["off"]);
        for part in ["6 of 7", "castor sessions end"] {
            assert!(says.contains(part), "{says}");
        }
    }
}
