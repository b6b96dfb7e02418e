//! Revocation records: replicated facts that end what was obtained from earlier logins.
//!
//! A record belongs to a [`RevocationSubject`], and has a "not before" time for each kind of credential. The
//! times are joined by their maximum, so a record works whenever and in whatever order it arrives.
//! Each session carries the [`LoginStamp`] of its login, and is compared with the records at every
//! use. `docs/internals/revocation.md` has the rules and the format.
//!
//! | module | subject |
//! |---|---|
//! | `subject` | whom a record is about, and its key |
//! | `record` | the times in a record, and what they end |
//! | `idp_logout` | the logouts at external IdPs that may concern a missing session |
//! | `intent` | durable notes about operations that may need a revocation |
//! | `legacy` | the markers that release 0.3 reads and writes |

mod idp_logout;
mod intent;
mod legacy;
mod record;
mod subject;

use std::sync::atomic::Ordering::Relaxed;

use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;
use castor_user::User;
use tokio::task::JoinSet;

use super::tombstone::MAX_TOMBSTONE_LIFETIME_MS;
use super::{Replica, Session, TicketError, Tickets};
use record::{MAX_CLOCK_ERROR_MS, Record, TimeSource};

pub use idp_logout::IdpLogoutKind;
pub use intent::Intent;
pub use legacy::REVOCATION_FEATURE;
pub use record::{CLOCK_SKEW_MS, CredentialKind, LoginStamp};
pub use subject::RevocationSubject;

/// How many records are written concurrently. Each waits for every peer.
const MAX_CONCURRENT_WRITES: usize = 256;

/// What an operation revokes.
#[derive(Clone, Debug, Default)]
pub struct Revocation {
    subjects: Vec<(RevocationSubject, Vec<CredentialKind>)>,
    /// `None` stands for the time of the write.
    time: Option<TicketTime>,
}

/// A revocation that is in force on this node.
#[derive(Clone, Copy, Debug)]
pub struct WrittenRevocation {
    time: TicketTime,
    source: TimeSource,
    /// Whether every node has it, and no restore can undo it.
    pub is_confirmed: bool,
    /// Whether it is not safely on disk, while a journal may have what it ends.
    pub may_be_undone: bool,
}

/// The result of comparing all sessions with the records.
#[derive(Debug, Default)]
pub struct RevocationScan {
    /// The revoked sessions that have no tombstone yet.
    pub revoked: Vec<TicketKey>,
    /// How many entries were read.
    pub entries: usize,
}

impl Revocation {
    /// Adds credentials of a subject. A subject may be added only once.
    pub fn add(&mut self, subject: RevocationSubject, credentials: Vec<CredentialKind>) {
        self.subjects.push((subject, credentials));
    }

    /// Limits the revocation to the logins that began by `time`. Writing it again then changes
    /// nothing.
    pub fn backdate(&mut self, time: TicketTime) {
        self.time = Some(time.saturating_sub(CLOCK_SKEW_MS));
    }

    /// Returns whether nothing is revoked.
    pub fn is_empty(&self) -> bool {
        self.subjects.is_empty()
    }
}

impl WrittenRevocation {
    /// Returns whether the login of a session began on a node that already had this revocation.
    pub fn is_seen_by(self, stamp: Option<LoginStamp>) -> bool {
        stamp.is_some_and(|stamp| stamp.has_seen(self.time, self.source))
    }
}

impl Replica {
    /// Writes a revocation, and keeps it for at least `lifetime_ms`. Returns when every node has
    /// confirmed it, or after a second or two.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable. A part of the revocation
    /// may then be in force.
    pub async fn revoke(
        &self,
        revocation: &Revocation,
        lifetime_ms: u64,
    ) -> Result<WrittenRevocation, TicketError> {
        let source = self.time_source();
        let subjects = revocation.subjects.iter().map(|(subject, _)| subject);
        let seen = subjects.map(|subject| self.find_latest_affecting(subject, source));
        let next = self.now().max(seen.max().unwrap_or_default() + 1);
        let time = revocation.time.unwrap_or(next);

        let expiry = self.record_expiry(lifetime_ms);

        let mut is_confirmed = true;
        let mut may_be_undone = false;
        for batch in revocation.subjects.chunks(MAX_CONCURRENT_WRITES) {
            let mut writes = JoinSet::new();
            for (subject, credentials) in batch {
                let record = Record::new(credentials, time, source);
                let entry = record.into_entry(subject.key(), expiry);
                // A marker cannot be backdated.
                let markers = match revocation.time {
                    None => self.list_legacy_markers(subject, credentials),
                    Some(_) => [None; 2],
                };

                let replica = self.clone();
                writes.spawn(async move {
                    let (written, marked) = tokio::join!(
                        replica.handle.write_revocation(entry),
                        replica.advance_legacy_markers(markers)
                    );
                    marked?;
                    Ok::<_, TicketError>(written?)
                });
            }
            for result in writes.join_all().await {
                let written = result?;
                is_confirmed &= written.missing == 0;
                may_be_undone |= self.may_be_undone(&written);
            }
        }

        Ok(WrittenRevocation {
            time,
            source,
            is_confirmed: is_confirmed && self.is_fully_connected(),
            may_be_undone,
        })
    }

    /// Returns the stamp of a login whose first factor was presented at `began`.
    pub fn stamp_login(&self, user: &User, began: TicketTime) -> LoginStamp {
        // A revocation that arrived while the factor was verified came after the login began.
        let index = self.handle.store().revocations();
        let is_unchanged =
            !index.may_have_changed(&RevocationSubject::tags_of(user), began, self.now());
        let records: Vec<Record> = self.find_records(user).filter(|_| is_unchanged).collect();
        let find_seen = |source| {
            let times = records.iter().map(|record| record.latest(source));
            times.max().unwrap_or_default()
        };

        let uncertainty_ms = match self.time_source() {
            TimeSource::Cluster => 0,
            TimeSource::LoneNode => MAX_CLOCK_ERROR_MS,
        };
        LoginStamp {
            time: began.saturating_sub(uncertainty_ms),
            seen: find_seen(TimeSource::Cluster),
            seen_lone: find_seen(TimeSource::LoneNode),
        }
    }

    /// Returns whether a login that has no session yet is revoked.
    pub fn is_login_revoked(&self, user: &User, stamp: LoginStamp) -> bool {
        self.find_records(user)
            .any(|record| record.ends(CredentialKind::PENDING_LOGINS, stamp))
    }

    /// Returns when these credentials of a user were last revoked, or 0. It is for credentials that
    /// know only the user's name.
    pub fn find_revocation(&self, name: &str, credentials: CredentialKind) -> TicketTime {
        let subjects = RevocationSubject::list_for_name(name).into_iter();
        let records = subjects.filter_map(|subject| self.read_record(&subject));
        let times = records.filter_map(|record| record.time(credentials));
        times.max().unwrap_or_default()
    }

    /// Returns when the sessions of all users were last revoked.
    pub(super) fn find_general_revocation(&self) -> Option<TicketTime> {
        self.read_record(&RevocationSubject::Everybody)?
            .time(CredentialKind::SESSIONS)
    }

    /// Returns a number that grows whenever a stored session may have become revoked. It is 0 until
    /// there is a record.
    pub fn revocation_generation(&self) -> u64 {
        self.handle.store().revocations().generation()
    }

    /// Returns whether this node has shared its ticket time with a majority. Until then, the time
    /// depends on its own clock. Call this regularly, because it remembers a positive answer.
    pub fn has_cluster_time(&self) -> bool {
        if !self.has_met_majority.load(Relaxed) && self.has_sessions() && self.reaches_majority() {
            self.has_met_majority.store(true, Relaxed);
        }
        self.has_met_majority.load(Relaxed)
    }

    fn time_source(&self) -> TimeSource {
        if self.has_cluster_time() {
            TimeSource::Cluster
        } else {
            TimeSource::LoneNode
        }
    }

    /// Returns the latest revocation that a login of the subject may have seen. A new one must be
    /// later, whatever the clock says.
    fn find_latest_affecting(&self, subject: &RevocationSubject, source: TimeSource) -> TicketTime {
        let subjects = match subject {
            RevocationSubject::Everybody => {
                return self.handle.store().revocations().latest_revocation();
            }
            RevocationSubject::Name(name) | RevocationSubject::AnySpelling(name) => {
                RevocationSubject::list_for_name(name)
            }
            RevocationSubject::Account(_) => vec![RevocationSubject::Everybody, subject.clone()],
        };

        let records = subjects.iter().filter_map(|other| self.read_record(other));
        let times = records.map(|record| record.latest(source));
        times.max().unwrap_or_default()
    }

    fn record_expiry(&self, lifetime_ms: u64) -> TicketTime {
        let now = self.now();
        // Sessions keep their lifetime when the setting is lowered.
        let index = self.handle.store().revocations();
        let longest_ms = index.latest_session_expiry().millis_since(now);

        now + lifetime_ms
            .max(longest_ms)
            .saturating_add(MAX_CLOCK_ERROR_MS)
            .min(MAX_TOMBSTONE_LIFETIME_MS)
    }

    fn find_records(&self, user: &User) -> impl Iterator<Item = Record> {
        let index = self.handle.store().revocations();
        let has_records = index
            .find_latest(&RevocationSubject::tags_of(user))
            .is_some();

        let subjects = has_records.then(|| RevocationSubject::list_for_user(user));
        let subjects = subjects.into_iter().flatten();
        subjects.filter_map(|subject| self.read_record(&subject))
    }

    fn read_record(&self, subject: &RevocationSubject) -> Option<Record> {
        let entry = self.handle.store().entry(&subject.key())?;
        Some(Record::from_entry(entry))
    }
}

impl Tickets {
    /// Returns whether a record ends a session, with its tickets and tokens.
    pub fn is_revoked(&self, session: &Session) -> bool {
        if self.has_logged_out_at_idp(session) {
            return true;
        }

        let user = &session.tgt.principal;
        let stamp = session.effective_stamp();

        // Nearly every request ends here, without a cryptographic hash or an allocation.
        let index = self.handle.store().revocations();
        let latest = index.find_latest(&RevocationSubject::tags_of(user));
        if !latest.is_some_and(|time| stamp.may_precede(time, TimeSource::Cluster)) {
            return false;
        }

        self.find_records(user)
            .any(|record| record.ends_session(session, stamp))
    }

    /// Compares all sessions with the records. This takes a few seconds for a million sessions, so
    /// it must not run on a thread that serves requests.
    pub fn scan_for_revoked_sessions(&self) -> RevocationScan {
        let mut scan = RevocationScan::default();

        for shard in 0..=u8::MAX {
            let mut keys = self.handle.store().keys_in(shard);
            scan.entries += keys.len();

            keys.retain(|key| self.find_revoked_session(*key).is_some());
            keys.sort_unstable();
            scan.revoked.append(&mut keys);
        }
        scan
    }

    /// Returns a session if it is revoked, and has neither expired nor a tombstone.
    pub fn find_revoked_session(&self, key: TicketKey) -> Option<Session> {
        let (ticket, attributes) = self.handle.store().find_session(&key)?;
        if ticket.destroyed.is_some() || ticket.body.hard_expiry <= self.now() {
            return None;
        }
        Session::from_stored(key, ticket, attributes).filter(|session| self.is_revoked(session))
    }
}
