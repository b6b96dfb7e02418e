//! Ends the sessions of people who were disabled in the users file or removed from it, and the passkeys of the removed ones.
//!
//! Each change is followed by further looks: a sign-in that was accepted just before the change starts its session just
//! after it, and a missing name may come back with the rest of the file. The sessions end on every node.

use std::sync::Arc;
use std::time::Duration;

use castor_replication::driver::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use castor_authn::Authenticator as _;
use castor_authn::file::{FileAuthenticator, REMOVED_AFTER};
use castor_operators::admin::{Actor, Admin, Filter, LIMIT_MAX};
use castor_sso::factors::Factors;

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
    let (users, mut progress) = (Arc::clone(users), handle.progress());
    tokio::spawn(async move {
        // Before the bootstrap is complete, the node does not have all sessions.
        if progress
            .wait_for(|progress| progress.bootstrapped)
            .await
            .is_err()
        {
            return;
        }
        loop {
            users.somebody_left().await;
            end_sessions(&admin, &users).await;
            let mut pauses = PAUSES.iter();
            while let Some(pause) = pauses.next() {
                tokio::select! {
                    () = users.somebody_left() => pauses = PAUSES.iter(),
                    () = sleep(*pause) => {}
                }
                end_sessions(&admin, &users).await;
            }
            end_passkeys(factors.as_ref(), &users).await;
            let users = Arc::clone(&users);
            let forgetting =
                tokio::task::spawn_blocking(move || users.forget_leavers(&users.leavers()));
            // An error is a panic, which has been logged.
            let _ = forgetting.await;
        }
    })
}

/// Where the file has no ids, the passkey of somebody who was removed would open the account of the next one with this name.
async fn end_passkeys(factors: Option<&Factors>, users: &FileAuthenticator) {
    let Some(factors) = factors else {
        return;
    };
    for name in users.leavers() {
        if users.knows(&name).await == Some(false)
            && let Err(error) = factors.end_passkeys(&name).await
        {
            tracing::warn!(%error, "a removed user may still have passkeys; run `castor factors reset` before the name is used again");
        }
    }
}

async fn end_sessions(admin: &Admin, users: &FileAuthenticator) {
    let actor = Actor {
        name: "users file".to_owned(),
        person: "castor".to_owned(),
        client: None,
    };
    let mut ended = 0;
    loop {
        // Read again for each attempt, because a person may be back in the file.
        let leavers = users.leavers();
        if leavers.is_empty() {
            break;
        }
        let filter = Filter {
            users: Some(Arc::new(leavers)),
            handler: Some(users.name().to_owned()),
            limit: Some(LIMIT_MAX),
            ..Filter::default()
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
