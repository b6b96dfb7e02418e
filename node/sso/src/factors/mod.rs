//! Second factors of people: what they have registered, and whether what they show is right.
//!
//! Each person has one document, which the cluster seals. Promises: a code is accepted once in the whole cluster; nobody
//! is let in because a document cannot be read; guesses are counted for the person over all nodes and addresses.
//!
//! | file | subject |
//! |---|---|
//! | [`kinds`] | the kinds of factors, each with all that it needs |
//! | [`recovery`] | recovery codes, and the pass of the help desk |
//! | [`code_entry`] | judges what people type, and counts guesses |
//! | [`record`], [`mod@store`] | what is stored, and how it changes |
//! | [`mod@owners`] | whose factors a record has, when names change hands |
//! | [`passkeys`] | keys that work without a password |
//! | [`mod@guesses`] | the count of wrong codes |
//! | [`operators`] | what operators do: look, reset, import |
//! | [`day_pass`] | the pass for a day |
//! | [`tokens`] | the list of hardware tokens |
//! | [`upstream_roles`] | operators whom the help desk may not act on |
//! | [`without_quorum`] | codes and passkeys while the MFA quorum is lost |
//! | [`metrics`], [`mails`] | what is counted; mails to people |

mod code_entry;
pub mod day_pass;
mod guesses;
pub mod kinds;
mod mails;
pub mod metrics;
mod namesakes;
pub mod operators;
mod owners;
mod passkeys;
pub mod record;
mod recovery;
mod store;
pub mod tokens;
pub mod upstream_roles;
pub mod without_quorum;

use std::sync::Arc;

use castor_documents::Id;
use prometheus::Registry;
use tokio::sync::Semaphore;

use crate::mail::Mail;
use castor_authn::Throttle;
use castor_cluster::documents::{ChangeRefusal, Documents, SECOND_FACTOR};
use castor_cluster::tickets::Tickets;
use castor_services::factors::Factor;
use castor_user::UserName;
use castor_util::boxed;
use castor_util::clock::Rng;
use kinds::duo::calls::HealthChecks;
use metrics::{Counters, DuoOutcome, Met};
use owners::{BINDING_MAX, Renumbered};
use without_quorum::WithoutQuorum;

pub use owners::source_of;
pub use owners::{NotMoved, Whose};
pub use record::{Browser, Pass, Record};

/// The factors of all people; cheap to clone.
#[derive(Clone, Debug)]
pub struct Factors {
    documents: Documents,
    tickets: Tickets,
    throttle: Throttle,
    rng: Rng,
    counters: Counters,
    mail: Option<Mail>,
    renumbered: Renumbered,
    handles: passkeys::Handles,
    /// Turns of those whose owners are being noted.
    binding: Arc<Semaphore>,
    duo_checks: Arc<HealthChecks>,
    without_quorum: WithoutQuorum,
}

/// Why nothing can be said about a person's factors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// This node has yet to learn what the others know.
    #[error("this node has not synchronized with its peers yet")]
    NotReady,
    /// The document is sealed with a key that this node does not have, or damaged.
    #[error("the record of the second factors cannot be decrypted")]
    Closed,
}

/// What became of a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// It is right, and was not used before.
    Right,
    /// It is the pass of the help desk: the person can set up a factor.
    Pass,
    /// It is the pass for a day, which stands for a factor until then, in milliseconds since 1970.
    DayPass { until: u64 },
    /// It is wrong, or was used before.
    Wrong,
    /// The clock of the phone is wrong by so many minutes; ahead if positive.
    ClockOff(i64),
    /// Too many were wrong. Try again after these seconds.
    Throttled(u64),
    /// Too many were wrong for too long; the help desk can help.
    Off,
    /// No decision is possible now.
    NotNow,
}

impl Shown {
    /// When the bypass code ends, if it was one.
    pub(crate) fn bypass_code_end(self) -> Option<u64> {
        match self {
            Self::DayPass { until } => Some(until),
            _ => None,
        }
    }
}

/// The author of changes that nobody has asked for.
const CASTOR: &str = "castor";

/// Where a person's record is. The name itself stays out of the place, which is not sealed.
fn place(person: &UserName) -> Id {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 second factor record v1");
    hasher.update(person.key().as_bytes());
    Id::new(SECOND_FACTOR, hasher.finalize().to_hex().as_str())
}

impl Factors {
    /// Keeps them in `documents`. Wrong codes count in `throttle`.
    ///
    /// # Errors
    /// A metric is registered already.
    pub fn new(
        documents: Documents,
        tickets: Tickets,
        throttle: Throttle,
        rng: Rng,
        metrics: &Registry,
    ) -> prometheus::Result<Self> {
        Ok(Self {
            without_quorum: WithoutQuorum::register(tickets.clone(), metrics)?,
            documents,
            tickets,
            throttle,
            rng,
            counters: Counters::register(metrics)?,
            mail: None,
            renumbered: Renumbered::default(),
            handles: passkeys::Handles::default(),
            binding: Arc::new(Semaphore::new(BINDING_MAX)),
            duo_checks: Arc::default(),
        })
    }

    /// Whether this node accepts codes and passkeys without the MFA quorum.
    pub fn without_quorum(&self) -> &WithoutQuorum {
        &self.without_quorum
    }

    /// Counts what a person meets at a sign-in.
    pub fn count_met(&self, met: Met) {
        self.counters.met(met);
    }

    /// Counts a step of a sign-in with Duo.
    pub fn count_duo(&self, outcome: DuoOutcome) {
        self.counters.duo(outcome);
    }

    /// Counts what somebody has shown, and what became of it.
    fn count_shown(&self, what: &str, shown: Shown) {
        self.counters.checked(what, shown);
    }

    /// Whether anybody's factors can change: `factors.voters` names nodes.
    pub fn can_change(&self) -> bool {
        self.tickets.has_voters()
    }

    /// What a person has registered; an empty record for somebody without factors.
    ///
    /// # Errors
    /// [`Unreadable`]: the person may have factors, so do not let them in without.
    pub fn of(&self, person: &UserName) -> Result<Record, Unreadable> {
        let (record, _) = self.read(&place(person))?;
        Ok(record.unwrap_or_else(|| Record::of(person)))
    }

    /// Whether a person needs more than the password to change their factors. So it is if nothing can be said about them.
    pub fn guard(&self, person: &UserName) -> bool {
        self.of(person).map_or(true, |record| record.is_guarded())
    }

    /// Changes a record in the name of `by`. `change` may run several times, and returns false to change nothing.
    /// Returns whether it has changed something.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    pub async fn change(
        &self,
        person: &UserName,
        by: &str,
        change: impl Fn(&mut Record) -> bool,
    ) -> Result<bool, ChangeRefusal> {
        let told = |record: &mut Record| match change(record) {
            true => Ok(()),
            false => Err(()),
        };
        let changed = self.revise(person, by, told).await?;
        Ok(changed.is_ok())
    }

    /// The same for a change that can say why it changes nothing.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    pub async fn revise<T, E>(
        &self,
        person: &UserName,
        by: &str,
        revise: impl Fn(&mut Record) -> Result<T, E>,
    ) -> Result<Result<T, E>, ChangeRefusal> {
        let named = |record: &mut Record| {
            let is_by_user = by == person.as_str();
            let is_free = record.person != *person && !record.is_in_use();
            record.is_self_enrolled &= !is_free;
            if is_by_user || is_free {
                // An operator may have spelt the name in another way, and sessions are found by it.
                person.clone_into(&mut record.person);
            }
            let number =
                |record: &Record| Factor::OWN.map(|one| kinds::of(one).things(record).len());
            let before = number(record);
            let done = revise(record)?;
            let after = number(record);
            record.is_self_enrolled |= is_by_user && after > before;
            Ok((done, before, after))
        };
        let empty = || Record::of(person);
        let revised = self.revise_kept(place(person), by, empty, named).await?;
        Ok(revised.map(|(done, before, after)| {
            for ((factor, before), after) in Factor::OWN.iter().zip(before).zip(after) {
                let number = after.saturating_sub(before);
                self.counters.registered(factor.names().shown, number);
            }
            done
        }))
    }

    /// Forgets the remembered browsers of somebody who has a new password: the old one may have been stolen.
    #[boxed]
    pub async fn forget_browsers(&self, person: &UserName) {
        let forget = |record: &mut Record| !std::mem::take(&mut record.browsers).is_empty();
        let has_none = |record: Record| record.browsers.is_empty();
        if !self.of(person).is_ok_and(has_none)
            && let Err(error) = self.change(person, CASTOR, forget).await
        {
            tracing::warn!(%error, "remembered browsers could not be forgotten");
        }
    }
}
