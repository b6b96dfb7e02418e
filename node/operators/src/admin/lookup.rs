//! Finds tickets by handle, and sessions by user, without scanning the store.
//!
//! A handle consists of the shard of the ticket's key and a keyed digest of that key. Only one of
//! the 256 shards has to be searched, and the store needs no index for it.
//!
//! User names are accepted in every spelling that the login accepts. An unknown name may be a
//! password that was typed into the wrong field, and that an operator now searches for. It is
//! therefore masked in the audit log.

use std::collections::BTreeSet;
use std::time::Duration;

use castor_proto::seal::keyring::{KeyPurpose, KeyRing};
use castor_proto::ticket::TicketKey;
use castor_replication::driver::ReplicationHandle;

use super::access::Actor;
use super::sessions::{MAX_SESSION_LIMIT, SessionFilter, SessionSelection, TerminationResult};
use super::{Admin, AdminError};
use castor_audit::AuditAction;
use castor_authn::HandlerOutcome;
use castor_user::UserKey;
use castor_user::name::unicode_forms;

/// The time limit for each account source.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Length of a handle in hexadecimal digits: two for the shard, the others for the digest.
const HANDLE_DIGITS: usize = 20;

/// Returns the handle of a ticket, which is the same on every node.
pub fn ticket_handle(ring: &KeyRing, key: &TicketKey) -> String {
    let digest = digest(ring.current().subkey(KeyPurpose::SessionHandle), key);
    format!("{:02x}{:018x}", key.shard(), digest >> 8)
}

/// Returns the first 80 bits of the keyed digest.
fn digest(secret: &[u8; 32], key: &TicketKey) -> u128 {
    let hash = blake3::keyed_hash(secret, &key.0);
    let first = hash.as_bytes().first_chunk().copied().unwrap_or_default();
    u128::from_be_bytes(first) >> 48
}

/// Finds the ticket with this handle. All keys of the ring are tried, because the handle may
/// predate a key rotation.
pub(crate) fn find_by_handle(handle: &ReplicationHandle, text: &str) -> Option<TicketKey> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != HANDLE_DIGITS || !text.bytes().all(is_digit) {
        return None;
    }
    let number = u128::from_str_radix(text, 16).ok()?;
    let (shard, short_digest) = ((number >> 72) as u8, number & ((1 << 72) - 1));
    let (ring, store) = (handle.keyring(), handle.store());
    let secrets: Vec<&[u8; 32]> = (ring.iter())
        .map(|key| key.subkey(KeyPurpose::SessionHandle))
        .collect();
    let search = |shard: u8, is_match: &dyn Fn(u128) -> bool| {
        let mut keys = store.keys_in(shard).into_iter();
        keys.find(|key| secrets.iter().any(|secret| is_match(digest(secret, key))))
    };
    search(shard, &|digest| digest >> 8 == short_digest)
        // Nodes of release 0.1 show handles without the shard. This takes 0.1 s for a million tickets.
        .or_else(|| (0..=u8::MAX).find_map(|shard| search(shard, &|digest| digest == number)))
}

/// Returns a superset of the sessions that match the filter, or `None` if a scan is needed.
pub(super) fn candidate_sessions(
    handle: &ReplicationHandle,
    filter: &SessionFilter,
) -> Option<Vec<TicketKey>> {
    if let Some(text) = &filter.handle {
        return Some(find_by_handle(handle, text).into_iter().collect());
    }
    let sessions_of = |name: &String| handle.store().sessions_of(name);
    if let Some(users) = &filter.users {
        return Some(users.iter().flat_map(sessions_of).collect());
    }
    let user = filter.user.as_ref()?;
    let keys: Vec<TicketKey> = unicode_forms(user).iter().flat_map(sessions_of).collect();
    // Some keyboards mix Unicode normalization forms within a name. Only a scan finds such a name
    // in another form.
    (user.is_ascii() || !keys.is_empty()).then_some(keys)
}

impl Admin {
    /// Replaces the user name in the filter with the canonical one that sessions have. Account
    /// sources resolve aliases and other spellings. A deleted user is found through the remaining
    /// sessions.
    ///
    /// # Errors
    /// Fails if too many scans are running.
    pub(crate) async fn resolve_filter(
        &self,
        filter: SessionFilter,
    ) -> Result<SessionFilter, AdminError> {
        let Some(typed) = filter.user.as_deref() else {
            return Ok(filter);
        };
        let config = self.config.load_full();
        let typed = config.authn.parse_typed_name(typed);
        let typed = typed.as_str();
        let exact = SessionFilter {
            user: Some(typed.to_owned()),
            limit: Some(1),
            ..SessionFilter::default()
        };
        let user = if self
            .find_sessions(&exact, SessionSelection::Any)
            .await?
            .total
            > 0
        {
            typed.to_owned()
        } else {
            match self.find_account_name(typed).await {
                Some(name) => name,
                None => {
                    let session_user = self.find_session_user(typed).await?;
                    session_user.unwrap_or_else(|| typed.to_owned())
                }
            }
        };
        Ok(SessionFilter {
            user: Some(user),
            ..filter
        })
    }

    /// Resolves the user name, ends the matching sessions, and returns them with the resolved
    /// filter. Both steps continue if the client disconnects.
    ///
    /// # Errors
    /// As for [`Admin::end_sessions`].
    pub(crate) async fn resolve_and_end_sessions(
        &self,
        actor: &Actor,
        filter: SessionFilter,
    ) -> Result<(TerminationResult, SessionFilter), AdminError> {
        let (admin, actor) = (self.clone(), actor.clone());
        let work = async move {
            let filter = admin.resolve_filter(filter).await?;
            let ended = admin.end_sessions(&actor, &filter).await?;
            Ok((ended, filter))
        };
        let ended = tokio::spawn(work).await;
        ended.unwrap_or_else(|error| Err(AdminError::Internal(error.to_string())))
    }

    async fn find_account_name(&self, typed: &str) -> Option<String> {
        for source in &self.account_sources {
            let verdict = tokio::time::timeout(LOOKUP_TIMEOUT, source.check_account(typed)).await;
            if let Ok(HandlerOutcome::Accepted(user, _)) = verdict {
                return Some(user.name.into());
            }
        }
        None
    }

    /// Returns the user with a session whose name equals `typed` after normalization, if there is
    /// exactly one.
    async fn find_session_user(&self, typed: &str) -> Result<Option<String>, AdminError> {
        let filter = SessionFilter {
            user_key: Some(UserKey::new(typed)),
            limit: Some(MAX_SESSION_LIMIT),
            ..SessionFilter::default()
        };
        let found = self.find_sessions(&filter, SessionSelection::Any).await?;
        let users = found
            .sessions
            .into_iter()
            .map(|session| session.tgt.principal.name.into());
        let mut users: BTreeSet<String> = users.collect();
        Ok(users.pop_first().filter(|_| users.is_empty()))
    }

    /// Returns whether a session or an account source has this name.
    pub(crate) async fn user_exists(&self, name: &str) -> bool {
        !self.handle.store().sessions_of(name).is_empty() || self.throttle.user_exists(name).await
    }

    /// Returns the name for the audit log, masked if no such user exists.
    pub(crate) async fn audit_name(&self, name: &str) -> String {
        if self.user_exists(name).await {
            name.to_owned()
        } else {
            self.throttle.mask(name)
        }
    }

    pub(crate) async fn optional_audit_name(&self, name: Option<&String>) -> Option<String> {
        match name {
            Some(name) => Some(self.audit_name(name).await),
            None => None,
        }
    }

    pub(crate) async fn audit_session_search(&self, actor: &Actor, filter: &SessionFilter) {
        let user = self.optional_audit_name(filter.user.as_ref()).await;
        let redacted = SessionFilter {
            user,
            ..filter.clone()
        };
        self.audit_action(actor, AuditAction::SessionsListed, redacted.describe());
    }
}
