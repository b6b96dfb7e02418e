//! The mails that wait for the server: how many there may be, and how many to one person.
//!
//! Promises: nobody can take the places of all others, for example by making new recovery codes again and again while the
//! server puts their mail off.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use castor_user::UserKey;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Most mails that wait for the server.
const WAITING_MAX: u32 = 1_000;
/// Most of them to one person.
const TO_ONE_MAX: usize = 5;
/// Most notices of which the nodes decide at the same time whether they become a mail. That takes a moment.
const DECIDING_MAX: u32 = 1_000;

/// Why a mail cannot wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Full {
    /// For anybody.
    #[error("too many mails are waiting for the mail server")]
    Everywhere,
    /// For this person.
    #[error("{TO_ONE_MAX} other mails to this user are waiting for the mail server")]
    ForOne,
}

/// The places.
#[derive(Debug)]
pub(super) struct Queue {
    deciding: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    /// The number of places that somebody has.
    people: Mutex<HashMap<UserKey, usize>>,
}

/// The place of a mail, until it is dropped.
#[derive(Debug)]
pub(super) struct QueuedMail {
    queue: Arc<Queue>,
    person: UserKey,
    _permit: OwnedSemaphorePermit,
}

impl Queue {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            deciding: Arc::new(Semaphore::new(DECIDING_MAX as usize)),
            waiting: Arc::new(Semaphore::new(WAITING_MAX as usize)),
            people: Mutex::default(),
        })
    }

    /// What a notice holds until it is decided whether it becomes a mail.
    pub(super) fn decide(&self) -> Result<OwnedSemaphorePermit, Full> {
        let turn = Arc::clone(&self.deciding).try_acquire_owned();
        turn.map_err(|_| Full::Everywhere)
    }

    /// A place for a mail to this person.
    pub(super) fn enter(self: &Arc<Self>, person: &str) -> Result<QueuedMail, Full> {
        let person = UserKey::of(person);
        let mut people = self.people.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = people.get(&person).copied().unwrap_or_default();
        if taken >= TO_ONE_MAX {
            return Err(Full::ForOne);
        }
        let permit = Arc::clone(&self.waiting).try_acquire_owned();
        let permit = permit.map_err(|_| Full::Everywhere)?;
        people.insert(person.clone(), taken + 1);
        Ok(QueuedMail {
            queue: Arc::clone(self),
            person,
            _permit: permit,
        })
    }

    /// Waits until nothing is left. Returns false if that takes longer than until `end`.
    pub(super) async fn is_empty_by(&self, end: Instant) -> bool {
        let all = async {
            // A notice that becomes a mail has its place before it gives this back.
            drop(self.deciding.acquire_many(DECIDING_MAX).await);
            drop(self.waiting.acquire_many(WAITING_MAX).await);
        };
        tokio::time::timeout_at(end, all).await.is_ok()
    }
}

impl Drop for QueuedMail {
    fn drop(&mut self) {
        let people = self.queue.people.lock();
        let mut people = people.unwrap_or_else(PoisonError::into_inner);
        if let Some(taken) = people.get_mut(&self.person) {
            *taken -= 1;
            if *taken == 0 {
                people.remove(&self.person);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_takes_the_places_of_others() {
        let queue = Queue::new();
        let enter = |person: &str| queue.enter(person);
        let mut places: Vec<QueuedMail> = (0..TO_ONE_MAX).map(|_| enter("jane").unwrap()).collect();
        assert_eq!(enter("Jane").unwrap_err(), Full::ForOne);
        let other = enter("joe").unwrap();
        places.pop();
        places.push(enter("JANE").unwrap());
        assert_eq!(enter("jane").unwrap_err(), Full::ForOne);
        drop((places, other));
        assert!(queue.people.lock().unwrap().is_empty());
    }

    #[test]
    fn the_places_have_an_end() {
        let queue = Queue::new();
        let enter = |number: u32| queue.enter(&format!("user{number}"));
        let places: Vec<QueuedMail> = (0..WAITING_MAX).map(|one| enter(one).unwrap()).collect();
        assert_eq!(enter(WAITING_MAX).unwrap_err(), Full::Everywhere);
        drop(places);
        enter(0).unwrap();
    }
}
