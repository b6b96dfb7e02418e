//! Finds tickets by their handles, and the sessions of a person, without a walk through the store.
//!
//! Operators name a ticket by its handle: the shard of its key, followed by a digest of the key under a key of the
//! cluster. So only one shard of 256 has to be searched, and the store keeps nothing for it.
//!
//! Names of people are taken in every spelling that the sign-in takes. A name that nobody has may be a password that somebody
//! typed into the wrong field, and that an operator now searches for. So the audit record has its mask.

use std::collections::BTreeSet;
use std::time::Duration;

use castor_proto::seal::keyring::{KeyRing, Purpose};
use castor_proto::ticket::TicketKey;
use castor_replication::driver::Handle;

use super::access::Actor;
use super::sessions::{Ended, Filter, LIMIT_MAX, Pick};
use super::{Admin, Hindrance};
use castor_authn::Verdict;
use castor_ops::audit::Action;
use castor_user::UserKey;
use castor_user::name::unicode_forms;

/// Time for one source of accounts to find a name.
const PATIENCE: Duration = Duration::from_secs(3);

/// Length of a handle in hexadecimal digits: two for the shard, the others for the digest.
const HANDLE_DIGITS: usize = 20;

/// The handle of a ticket, the same on every node.
pub fn handle_of(ring: &KeyRing, key: &TicketKey) -> String {
    let digest = digest(ring.current().subkey(Purpose::SessionHandle), key);
    format!("{:02x}{:018x}", key.shard(), digest >> 8)
}

/// The first 80 bits of the digest.
fn digest(secret: &[u8; 32], key: &TicketKey) -> u128 {
    let hash = blake3::keyed_hash(secret, &key.0);
    let first = hash.as_bytes().first_chunk().copied().unwrap_or_default();
    u128::from_be_bytes(first) >> 48
}

/// The ticket with this handle under any key of the ring, because an operator may have noted it before the last change
/// of keys.
pub(crate) fn by_handle(handle: &Handle, named: &str) -> Option<TicketKey> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if named.len() != HANDLE_DIGITS || !named.bytes().all(is_digit) {
        return None;
    }
    let number = u128::from_str_radix(named, 16).ok()?;
    let (shard, rest) = ((number >> 72) as u8, number & ((1 << 72) - 1));
    let (ring, store) = (handle.keyring(), handle.store());
    let secrets: Vec<&[u8; 32]> = (ring.iter())
        .map(|key| key.subkey(Purpose::SessionHandle))
        .collect();
    let look = |shard: u8, fits: &dyn Fn(u128) -> bool| {
        let mut keys = store.keys_in(shard).into_iter();
        keys.find(|key| secrets.iter().any(|secret| fits(digest(secret, key))))
    };
    look(shard, &|digest| digest >> 8 == rest)
        // Nodes of release 0.1 show handles without the shard. This takes 0.1 s for a million tickets.
        .or_else(|| (0..=u8::MAX).find_map(|shard| look(shard, &|digest| digest == number)))
}

/// The sessions among which those of the filter are; `None` if only a walk finds them.
pub(super) fn candidates(handle: &Handle, filter: &Filter) -> Option<Vec<TicketKey>> {
    if let Some(named) = &filter.handle {
        return Some(by_handle(handle, named).into_iter().collect());
    }
    let sessions_of = |name: &String| handle.store().sessions_of(name);
    if let Some(users) = &filter.users {
        return Some(users.iter().flat_map(sessions_of).collect());
    }
    let user = filter.user.as_ref()?;
    let found: Vec<TicketKey> = unicode_forms(user).iter().flat_map(sessions_of).collect();
    // A name can mix the forms of Unicode, as some keyboards do, and only a walk finds it in another form.
    (user.is_ascii() || !found.is_empty()).then_some(found)
}

impl Admin {
    /// The same search with the name that sessions have. Sources know other names of a person, and other spellings. Somebody
    /// who is no longer there is found by the sessions that are left.
    ///
    /// # Errors
    /// Too many searches are under way.
    pub(crate) async fn meaning(&self, filter: Filter) -> Result<Filter, Hindrance> {
        let Some(typed) = filter.user.as_deref() else {
            return Ok(filter);
        };
        let config = self.config.load_full();
        let typed = config.authn.parse_typed_name(typed);
        let typed = typed.as_str();
        let exact = Filter {
            user: Some(typed.to_owned()),
            limit: Some(1),
            ..Filter::default()
        };
        let user = if self.find_sessions(&exact, Pick::Any).await?.total > 0 {
            typed.to_owned()
        } else {
            match self.found_by_sources(typed).await {
                Some(name) => name,
                None => {
                    let left = self.signed_in_as(typed).await?;
                    left.unwrap_or_else(|| typed.to_owned())
                }
            }
        };
        Ok(Filter {
            user: Some(user),
            ..filter
        })
    }

    /// Ends the sessions of whom an operator means, and returns the search that found them. Goes on to the end after the client
    /// has disconnected, so the search for the name is part of the task, too.
    ///
    /// # Errors
    /// As for [`Admin::end_sessions`].
    pub(crate) async fn end_meant(
        &self,
        actor: &Actor,
        filter: Filter,
    ) -> Result<(Ended, Filter), Hindrance> {
        let (admin, actor) = (self.clone(), actor.clone());
        let work = async move {
            let filter = admin.meaning(filter).await?;
            let ended = admin.end_sessions(&actor, &filter).await?;
            Ok((ended, filter))
        };
        let ended = tokio::spawn(work).await;
        ended.unwrap_or_else(|error| Err(Hindrance::Failed(error.to_string())))
    }

    async fn found_by_sources(&self, typed: &str) -> Option<String> {
        for source in &self.people {
            let found = tokio::time::timeout(PATIENCE, source.admit(typed)).await;
            if let Ok(Verdict::Accepted(person, _)) = found {
                return Some(person.name.into());
            }
        }
        None
    }

    /// The only person with a session whose name differs in nothing but spelling and case.
    async fn signed_in_as(&self, typed: &str) -> Result<Option<String>, Hindrance> {
        let alike = Filter {
            folded: Some(UserKey::of(typed)),
            limit: Some(LIMIT_MAX),
            ..Filter::default()
        };
        let found = self.find_sessions(&alike, Pick::Any).await?;
        let people = found
            .sessions
            .into_iter()
            .map(|one| one.tgt.principal.name.into());
        let mut people: BTreeSet<String> = people.collect();
        Ok(people.pop_first().filter(|_| people.is_empty()))
    }

    /// Whether somebody has this name: a source of accounts, or a session.
    pub(crate) async fn is_somebody(&self, name: &str) -> bool {
        !self.handle.store().sessions_of(name).is_empty() || self.throttle.finds(name).await
    }

    /// A name for the record.
    pub(crate) async fn named(&self, name: &str) -> String {
        match self.is_somebody(name).await {
            true => name.to_owned(),
            false => self.throttle.mask(name),
        }
    }

    /// The same for a search, which may have no name.
    pub(crate) async fn named_if_any(&self, name: Option<&String>) -> Option<String> {
        match name {
            Some(name) => Some(self.named(name).await),
            None => None,
        }
    }

    /// Records that somebody looked for sessions.
    pub(crate) async fn record_search(&self, actor: &Actor, filter: &Filter) {
        let user = self.named_if_any(filter.user.as_ref()).await;
        let shown = Filter {
            user,
            ..filter.clone()
        };
        self.record(actor, Action::SessionsListed, shown.words());
    }
}
