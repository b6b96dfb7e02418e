//! Ends the sessions of people who were disabled, removed or replaced in the users file, and the passkeys of the removed ones.
//!
//! Each change is followed by further looks: a sign-in that was accepted just before the change starts its session just
//! after it, and a missing name may come back with the rest of the file. The sessions end on every node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use castor_replication::driver::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use castor_authn::Authenticator as _;
use castor_authn::file::{FileAuthenticator, REMOVED_AFTER};
use castor_operators::admin::{Actor, Admin, Filter, LIMIT_MAX};
use castor_proto::ticket::{Payload, TicketBody, TicketKind};
use castor_sso::factors::Factors;
use castor_user::{User, UserName};

/// Pauses between the looks: the first covers the time between a password check and the start of the session, the
/// second the time for which a name may be missing.
const PAUSES: [Duration; 2] = [Duration::from_secs(5), REMOVED_AFTER];
/// Pause before another attempt after sessions could not be ended, or while other requests end sessions.
const PAUSE: Duration = Duration::from_millis(500);

/// Ends these sessions as long as the node runs.
pub(super) fn follow(
    users: &Arc<FileAuthenticator>,
    (admin, factors): (Admin, Option<Factors>),
    handle: &Handle,
) -> JoinHandle<()> {
    let (users, mut progress, handle) = (Arc::clone(users), handle.progress(), handle.clone());
    tokio::spawn(async move {
        // Before the bootstrap is complete, the node does not have all sessions.
        if progress
            .wait_for(|progress| progress.bootstrapped)
            .await
            .is_err()
        {
            return;
        }
        tokio::join!(
            follow_leavers(&admin, factors.as_ref(), &users),
            follow_owners(&admin, &users, &handle)
        );
    })
}

async fn follow_leavers(admin: &Admin, factors: Option<&Factors>, users: &Arc<FileAuthenticator>) {
    // Read again for each attempt, because a user may be back in the file.
    let of_leavers = || {
        let leavers = Some(users.leavers()).filter(|leavers| !leavers.is_empty())?;
        Some(Filter {
            users: Some(Arc::new(leavers)),
            ..Filter::default()
        })
    };
    loop {
        users.somebody_left().await;
        end_sessions(admin, users, of_leavers).await;
        let mut pauses = PAUSES.iter();
        while let Some(pause) = pauses.next() {
            tokio::select! {
                () = users.somebody_left() => pauses = PAUSES.iter(),
                () = sleep(*pause) => {}
            }
            end_sessions(admin, users, of_leavers).await;
        }
        end_passkeys(factors, users).await;
        let users = Arc::clone(users);
        let forgetting =
            tokio::task::spawn_blocking(move || users.forget_leavers(&users.leavers()));
        // An error is a panic, which has been logged.
        let _ = forgetting.await;
    }
}

/// Ends the sessions of users whose name has another `id` now.
async fn follow_owners(admin: &Admin, users: &FileAuthenticator, handle: &Handle) {
    let of_old_owners = || {
        let owners = Some(find_old_owners(handle, users)).filter(|owners| !owners.is_empty())?;
        Some(Filter {
            accounts: Some(Arc::new(owners)),
            ..Filter::default()
        })
    };
    loop {
        users.was_read().await;
        end_sessions(admin, users, of_old_owners).await;
        sleep(PAUSES[0]).await;
        end_sessions(admin, users, of_old_owners).await;
    }
}

/// The names and ids in sessions that do not belong together any more.
fn find_old_owners(handle: &Handle, users: &FileAuthenticator) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    handle.store().visit(TicketKind::Tgt, &mut |entry| {
        let body = entry.body.as_ref().filter(|_| entry.destroyed.is_none());
        if let Some(Ok(body)) = body.map(|body| TicketBody::decode(body))
            && let Payload::Tgt(tgt) = body.payload
            && tgt.handler == users.name()
            && let user = User::decode(tgt.principal)
            && let Some(old) = user.login.account_id.id()
            && users
                .account_id(user.name.as_str())
                .is_some_and(|new| new != old)
        {
            found.insert((user.name.to_string(), old.to_owned()));
        }
        true
    });
    found
}

/// Where the file has no ids, the passkey of somebody who was removed would open the account of the next one with this name.
async fn end_passkeys(factors: Option<&Factors>, users: &FileAuthenticator) {
    let Some(factors) = factors else {
        return;
    };
    for name in users.leavers() {
        if users.knows(&name).await == Some(false)
            && let Err(error) = factors.end_passkeys(&UserName::from_stored(name)).await
        {
            tracing::warn!(%error, "a removed user may still have passkeys; run `castor factors reset` before the name is used again");
        }
    }
}

async fn end_sessions(
    admin: &Admin,
    users: &FileAuthenticator,
    select: impl Fn() -> Option<Filter>,
) {
    let actor = Actor {
        name: "users file".to_owned(),
        person: "castor".to_owned(),
        client: None,
    };
    let mut ended = 0;
    while let Some(selected) = select() {
        let filter = Filter {
            handler: Some(users.name().to_owned()),
            limit: Some(LIMIT_MAX),
            ..selected
        };
        match admin.end_sessions(&actor, &filter).await {
            Ok(done) if done.failure().is_none() => {
                ended += done.sessions.len();
                if !done.more {
                    break;
                }
            }
            Ok(_) | Err(_) => sleep(PAUSE).await,
        }
    }
    if ended > 0 {
        tracing::info!(
            sessions = ended,
            "sessions ended, because their users were disabled or removed"
        );
    }
}
