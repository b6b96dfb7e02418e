//! Finds and ends sessions, for every interface of operators.
//!
//! The replica of this node has all sessions. Those of a person, or with a handle, are found at once; any other search
//! walks through the store. People never see a ticket id: a session is named by its handle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::seal::keyring::{KeyRing, Purpose};
use castor_proto::ticket::{Payload, TicketBody, TicketKey, TicketKind};
use castor_replication::driver::Handle;
use castor_replication::engine::Destroyed;
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::access::Actor;
use super::find;
use super::find::handle_of;
use super::{Admin, Hindrance};

use castor_cluster::tickets::{Offline, TicketError, Tickets};
use castor_ops::audit::{self, Action};
use castor_sso::gate::Revocation;
use castor_sso::slo::{By, Reason, SessionEnd};
use castor_user::name::is_equivalent;
use castor_user::{SessionData, UserKey, UserName};

/// Sessions in one answer: the default, then the maximum.
const LIMIT_DEFAULT: usize = 100;
pub const LIMIT_MAX: usize = 10_000;
/// Sessions that are ended at the same time; each waits for every other node.
const END_AT_ONCE: usize = 32;
/// How long a walk through the store waits for others.
const SCAN_WAIT: Duration = Duration::from_secs(2);

/// Selects sessions; a session must match every given field.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// Handle of the session.
    pub handle: Option<String>,
    /// Name of the person, in any form of Unicode.
    pub user: Option<String>,
    /// The name of the person without differences in spelling and case. Set only by the program.
    #[serde(skip)]
    pub folded: Option<UserKey>,
    /// The session must belong to exactly this user. Set only by the program.
    #[serde(skip)]
    pub owner: Option<UserName>,
    /// The session must belong to one of these people. Set only by the program.
    #[serde(skip)]
    pub users: Option<Arc<BTreeSet<String>>>,
    /// The same by user name and stable id. Set only by the program.
    #[serde(skip)]
    pub accounts: Option<Arc<BTreeSet<(String, String)>>>,
    /// The handler that authenticated the person. Set only by the program.
    #[serde(skip)]
    pub handler: Option<String>,
    /// The key that the session began under was removed. Set only by the program.
    #[serde(skip)]
    pub without_key: bool,
    /// The session began with a pass for a day. Set only by the program.
    #[serde(skip)]
    pub by_day_pass: bool,
    /// Not this session. Set only by the program.
    #[serde(skip)]
    pub except: Option<TicketKey>,
    /// Part of the URL of a visited application.
    pub service: Option<String>,
    /// Exact address at sign-in.
    pub address: Option<String>,
    /// Signed in at least this many seconds ago.
    pub older_than: Option<u64>,
    /// Most sessions in the answer.
    pub limit: Option<usize>,
}

impl Filter {
    /// Selects the sessions of one user, and of no other with a similar name.
    pub(crate) fn of_user(user: &UserName) -> Self {
        Self {
            user: Some(user.to_string()),
            owner: Some(user.clone()),
            ..Self::default()
        }
    }

    /// Whether it selects every session.
    pub(crate) fn is_empty(&self) -> bool {
        self.handle.is_none()
            && self.user.is_none()
            && self.service.is_none()
            && self.address.is_none()
            && self.older_than.is_none()
    }

    /// The pending logins that end with these sessions: those of every user who loses all sessions, or all but the current one.
    fn revocations(&self) -> Vec<Revocation> {
        // A login of a name's previous owner fails at the account check, and must not end that of the new owner.
        let is_partial = self.accounts.is_some()
            || self.handle.is_some()
            || self.service.is_some()
            || self.address.is_some()
            || self.older_than.is_some_and(|age| age > 0)
            || self.without_key
            || self.by_day_pass;
        match (
            self.user
                .as_deref()
                .or(self.folded.as_ref().map(UserKey::as_str)),
            &self.users,
        ) {
            _ if is_partial => Vec::new(),
            // The name is that of the session that stays.
            (Some(user), _) if self.except.is_some() => vec![Revocation::of_user(user)],
            (Some(typed), _) => vec![Revocation::of_typed_name(typed)],
            (None, Some(users)) => users.iter().map(|user| Revocation::of_user(user)).collect(),
            (None, None) => vec![Revocation::of_all()],
        }
    }

    fn limit(&self) -> usize {
        self.limit.unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX)
    }

    /// Describes the search for the audit record.
    pub(crate) fn words(&self) -> String {
        let texts = [
            ("handle", &self.handle),
            ("user", &self.user),
            ("service", &self.service),
            ("address", &self.address),
        ];
        let mut words: Vec<String> = texts
            .into_iter()
            .filter_map(|(name, text)| Some(format!("{name}={}", text.as_ref()?)))
            .collect();
        words.extend(self.older_than.map(|age| format!("older_than={age}s")));
        if words.is_empty() {
            "all sessions".to_owned()
        } else {
            words.join(" ")
        }
    }
}

/// A session of the replica.
pub struct Session {
    pub(crate) entry: Entry,
    pub(crate) body: TicketBody,
    pub(crate) tgt: SessionData,
}

impl Session {
    fn read(entry: Entry) -> Option<Self> {
        let body = TicketBody::decode(entry.body.as_ref()?).ok()?;
        let Payload::Tgt(tgt) = body.payload.clone() else {
            return None;
        };
        Some(Self {
            entry,
            body,
            tgt: SessionData::decode(tgt),
        })
    }

    fn is_live(&self, now: u64) -> bool {
        is_live(&self.entry, &self.body, now)
    }

    fn matches(&self, filter: &Filter, ring: &KeyRing, now: u64) -> bool {
        let same = |wanted: &Option<String>, is: &str| wanted.as_deref().is_none_or(|w| w == is);
        let is_person = |user: &str| is_equivalent(user, self.tgt.principal.name.as_str());
        let age = now.saturating_sub(self.tgt.authenticated_at) / 1000;
        let id = &self.body.id;
        let has_key = || {
            ring.iter()
                .any(|key| id.is_genuine(key.subkey(Purpose::TicketCheck)))
        };
        self.is_live(now)
            && (!filter.without_key || !has_key())
            && filter.except != Some(self.entry.key)
            && (!filter.by_day_pass || self.tgt.principal.login.bypass_code_end().is_some())
            && filter.user.as_deref().is_none_or(is_person)
            && filter
                .owner
                .as_ref()
                .is_none_or(|owner| *owner == self.tgt.principal.name)
            && (filter.folded.as_ref()).is_none_or(|name| *name == self.tgt.principal.name.key())
            && filter
                .users
                .as_ref()
                .is_none_or(|users| users.contains(self.tgt.principal.name.as_str()))
            && filter.accounts.as_ref().is_none_or(|accounts| {
                let (user, id) = (
                    &self.tgt.principal.name,
                    self.tgt.principal.login.account_id.id(),
                );
                id.is_some_and(|id| accounts.contains(&(user.to_string(), id.to_owned())))
            })
            && same(&filter.handler, &self.tgt.handler)
            && same(&filter.address, &self.tgt.client_address)
            && filter.older_than.is_none_or(|least| age >= least)
            && filter.service.as_deref().is_none_or(|part| {
                let mut services = self.entry.services.iter();
                let offline = Offline::of(&self.body.fields);
                services.any(|(_, visited)| visited.url.contains(part))
                    || offline.is_some_and(|offline| offline.application.contains(part))
            })
    }
}

fn is_live(entry: &Entry, body: &TicketBody, now: u64) -> bool {
    let idle = body.idle_ms > 0 && now.saturating_sub(entry.last_used) > body.idle_ms;
    entry.destroyed.is_none() && now < body.hard_expiry && !idle
}

/// The result of a search.
pub(crate) struct Found {
    pub(crate) sessions: Vec<Session>,
    /// How many sessions match; with [`Pick::Any`] only as many as were needed.
    pub(crate) total: usize,
    /// More sessions match than the limit allows.
    pub(crate) more: bool,
}

/// How many people are signed in, and how many of them signed in lately.
#[derive(Clone, Debug)]
pub struct Activity {
    pub(crate) sessions: usize,
    /// Sign-ins of each of the last minutes, the present one first. Sessions that have ended are missing.
    pub(crate) minutes: [usize; 60],
}

/// Which sessions the result has when more match than the limit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    /// The most recently used; the search goes through all sessions.
    LastUsed,
    /// The first that are found.
    Any,
}

impl Admin {
    /// Does work that takes long, such as a walk through the store, on a blocking thread. Refuses it while others do.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Handle) -> T + Send + 'static,
    ) -> Result<T, Hindrance> {
        let place = timeout(SCAN_WAIT, Arc::clone(&self.scans).acquire_owned());
        let Ok(Ok(place)) = place.await else {
            return Err(Hindrance::Searching);
        };
        self.aside(place, work).await
    }

    /// Looks up something on a blocking thread that takes only a moment, such as the sessions of a person.
    pub(crate) async fn look_up<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Handle) -> T + Send + 'static,
    ) -> Result<T, Hindrance> {
        let place = Arc::clone(&self.look_ups).acquire_owned().await;
        let place = place.map_err(|closed| Hindrance::Failed(closed.to_string()))?;
        self.aside(place, work).await
    }

    async fn aside<T: Send + 'static>(
        &self,
        place: OwnedSemaphorePermit,
        work: impl FnOnce(&Handle) -> T + Send + 'static,
    ) -> Result<T, Hindrance> {
        let handle = self.handle.clone();
        let looked = tokio::task::spawn_blocking(move || {
            let _place = place;
            work(&handle)
        });
        looked
            .await
            .map_err(|error| Hindrance::Failed(error.to_string()))
    }

    /// Finds sessions, the most recently used first.
    pub(crate) async fn find_sessions(
        &self,
        filter: &Filter,
        pick: Pick,
    ) -> Result<Found, Hindrance> {
        let wanted = filter.clone();
        let found = self.look_up(move |handle| {
            let keys = find::candidates(handle, &wanted)?;
            Some(search(handle, &wanted, pick, Some(keys)))
        });
        if let Some(found) = found.await? {
            return Ok(found);
        }
        let wanted = filter.clone();
        self.look(move |handle| search(handle, &wanted, pick, None))
            .await
    }

    /// Counts the sessions of the whole cluster.
    pub(crate) async fn activity(&self) -> Result<Activity, Hindrance> {
        self.look(|handle| {
            let now = handle.now();
            let mut activity = Activity {
                sessions: 0,
                minutes: [0; 60],
            };
            handle.store().visit(TicketKind::Tgt, &mut |entry| {
                let body = entry.body.as_ref();
                let body = body.and_then(|body| TicketBody::decode(body).ok());
                if let Some(body) = body.filter(|body| is_live(&entry, body, now))
                    && let Payload::Tgt(tgt) = &body.payload
                {
                    activity.sessions += 1;
                    let minute = now.saturating_sub(tgt.authenticated_at) / 60_000;
                    let minute = usize::try_from(minute).unwrap_or(usize::MAX);
                    if let Some(count) = activity.minutes.get_mut(minute) {
                        *count += 1;
                    }
                }
                true
            });
            activity
        })
        .await
    }

    /// Ends every session that the filter finds, up to its limit, and sends the logout requests. Goes on to the end
    /// after the client has disconnected. If the filter selects all sessions of a user, the user's pending logins end too.
    pub async fn end_sessions(&self, actor: &Actor, filter: &Filter) -> Result<Ended, Hindrance> {
        let Ok(place) = Arc::clone(&self.endings).try_acquire_owned() else {
            return Err(Hindrance::Ending);
        };
        let (admin, actor, filter) = (self.clone(), actor.clone(), filter.clone());
        let work = async move {
            let _place = place;
            let revoked = revoke_logins(&admin, &filter).await;
            let found = admin.find_sessions(&filter, Pick::Any).await?;
            let mut ended = end_all(&admin, &actor, found).await;
            ended.failure = ended
                .failure
                .or(revoked.err().map(|error| error.to_string()));
            Ok(ended)
        };
        let ended = tokio::spawn(work).await;
        ended.unwrap_or_else(|error| Err(Hindrance::Failed(error.to_string())))
    }
}

async fn revoke_logins(admin: &Admin, filter: &Filter) -> Result<(), TicketError> {
    let tickets = Tickets::new(admin.handle.clone(), admin.config.clone());
    for batch in filter.revocations().chunks(END_AT_ONCE) {
        let mut writes = JoinSet::new();
        for &revocation in batch {
            let tickets = tickets.clone();
            writes.spawn(async move { revocation.publish(&tickets).await });
        }
        for written in writes.join_all().await {
            written?;
        }
    }
    Ok(())
}

/// Searches these sessions; all of them without `keys`.
fn search(handle: &Handle, filter: &Filter, pick: Pick, keys: Option<Vec<TicketKey>>) -> Found {
    let ring = handle.keyring();
    let now = handle.now();
    let limit = filter.limit();
    let mut latest = BTreeMap::new();
    let (mut total, mut more) = (0, false);
    let mut visit = |entry: Entry| {
        let session = Session::read(entry).filter(|s| s.matches(filter, &ring, now));
        if let Some(session) = session {
            total += 1;
            more |= latest.len() == limit;
            latest.insert((session.entry.last_used, session.entry.key), session);
            // Keeps memory within the limit: the session with the oldest use makes room.
            if latest.len() > limit {
                latest.pop_first();
            }
        }
        !(more && pick == Pick::Any)
    };
    let store = handle.store();
    match keys {
        Some(keys) => {
            let mut entries = keys.iter().filter_map(|key| store.entry(key));
            let _ = entries.all(visit);
        }
        None => store.visit(TicketKind::Tgt, &mut visit),
    }
    Found {
        sessions: latest.into_values().rev().collect(),
        total,
        more,
    }
}

async fn end_all(admin: &Admin, actor: &Actor, found: Found) -> Ended {
    let mut done = Ended {
        more: found.more,
        ..Ended::default()
    };
    let ring = admin.handle.keyring();
    let mut under_way = JoinSet::new();
    let mut sessions = found.sessions.into_iter();
    loop {
        // After a failure no further session is ended, but those already begun are awaited and counted.
        while done.failure.is_none() && under_way.len() < END_AT_ONCE {
            let Some(session) = sessions.next() else {
                break;
            };
            let handle = admin.handle.clone();
            under_way.spawn(async move {
                let key = session.entry.key;
                let reason = DestroyReason::Operator;
                let destroyed = handle.destroy_key(key, TicketKind::Tgt, reason).await;
                (session, destroyed)
            });
        }
        match under_way.join_next().await {
            Some(Ok((session, Ok(destroyed)))) => {
                done.unconfirmed += usize::from(destroyed.missing > 0);
                let id = session.body.id.masked();
                let what = format!("{id} of {}", session.tgt.principal.name);
                admin.record(actor, Action::TicketGrantingTicketDestroyed, what);
                let handle = handle_of(&ring, &session.entry.key);
                let applications = tell(admin, actor, session, destroyed);
                done.sessions.push(EndedSession {
                    handle,
                    applications,
                });
            }
            Some(Ok((_, Err(error)))) => done.failure = Some(error.to_string()),
            Some(Err(error)) => done.failure = Some(error.to_string()),
            None => break,
        }
    }
    done
}

/// Sends the logout requests of an ended session, without waiting for the applications. Returns the URLs of those that get one.
fn tell(admin: &Admin, actor: &Actor, session: Session, destroyed: Destroyed) -> Vec<String> {
    // The request that ended the session first has sent the logout requests.
    if destroyed.already {
        return Vec::new();
    }
    let visited = destroyed.services.clone();
    let told = admin.slo.tell(SessionEnd {
        key: session.entry.key,
        masked: session.body.id.masked(),
        principal: Some(session.tgt.principal),
        partial: destroyed.missing > 0,
        visited: destroyed.services,
        reason: Reason::Operator,
        by: By {
            actor: Some(actor.name.clone()),
            client: actor.client,
            request: None,
        },
        asked_by: None,
    });
    let told = visited.iter().filter(|(key, _)| told.contains(key));
    told.map(|(_, visited)| audit::masked(&visited.url))
        .collect()
}

/// A session that was ended.
#[derive(Debug)]
pub struct EndedSession {
    pub(crate) handle: String,
    /// URLs of the applications that get a logout request.
    pub(crate) applications: Vec<String>,
}

/// The result of ending sessions.
#[derive(Debug, Default)]
pub struct Ended {
    pub sessions: Vec<EndedSession>,
    /// How many of these not every node has confirmed.
    pub(crate) unconfirmed: usize,
    /// More sessions match than the limit allows.
    pub more: bool,
    failure: Option<String>,
}

impl Ended {
    /// Why not all sessions could be ended.
    pub fn failure(&self) -> Option<String> {
        let error = self.failure.as_ref()?;
        Some(match self.sessions.len() {
            1 => format!("{error}; 1 session was ended before"),
            ended => format!("{error}; {ended} sessions were ended before"),
        })
    }
}
