//! Finds out whether a reusable ticket is valid now: reads the store, and asks the peers where they
//! may know more than this node (rules 14 and 17).

use castor_proto::ticket::{TicketId, TicketKey};

use super::handle::{Handle, Request};
use crate::engine::{Command, Liveness, Reply, Ticket};

/// Most questions to the peers about one ticket: when the ticket is unknown, when its session is
/// unknown, and when it seems idle.
const QUESTIONS_MAX: usize = 3;

/// What a look-up found.
#[derive(Debug, Clone)]
pub enum LookUp {
    /// The ticket can be used now.
    Live(Box<Ticket>),
    /// No node has it. Every member and every seed has said so.
    Unknown,
    /// It is unknown or idle on the nodes that answered, but a dead member or a silent seed may be behind a partition
    /// and have it in use (rule 38).
    Unplaced,
    /// The ticket or an ancestor was logged out, ended by an operator, or replaced.
    Destroyed,
    /// The ticket or an ancestor has expired.
    Expired,
    /// The ticket has not been used for too long.
    Idle,
    /// A node that may know it did not answer, or only a node of a later release can read it.
    Unreachable,
}

impl Handle {
    /// Looks up a reusable ticket. Asks the other nodes when this one does not know the ticket or
    /// its session, or has not seen the session used for long. Each question waits at most 300 ms;
    /// there are at most [`QUESTIONS_MAX`].
    pub async fn look_up(&self, id: &TicketId) -> LookUp {
        // Also a ticket that is here: who removes a key ends what began under it.
        if !self.is_genuine(id) {
            return LookUp::Unknown;
        }
        self.look_up_key(id.key()).await
    }

    /// Like [`Handle::look_up`], for a ticket that an authentic value names.
    pub async fn look_up_key(&self, key: TicketKey) -> LookUp {
        let mut asked = Vec::new();
        let (mut complete, mut unanimous) = (true, true);
        loop {
            let (found, about) = self.judge(&key);
            let everyone = match found {
                LookUp::Unknown => false,
                LookUp::Idle => true,
                _ => return found,
            };
            if asked.len() == QUESTIONS_MAX || asked.contains(&(about, everyone)) {
                return match found {
                    LookUp::Unknown if !complete => LookUp::Unreachable,
                    _ if !unanimous => LookUp::Unplaced,
                    found => found,
                };
            }
            asked.push((about, everyone));
            let command = Command::Find {
                key: about,
                everyone,
            };
            let answer = self.ask(Request::Command(command)).await;
            complete &= matches!(answer, Ok(Reply::Found { complete: true, .. }));
            unanimous &= complete && matches!(answer, Ok(Reply::Found { absent: 0, .. }));
        }
    }

    /// Rule 14: checks the ticket and every ancestor; also returns the ticket that decided the
    /// result.
    fn judge(&self, key: &TicketKey) -> (LookUp, TicketKey) {
        let unknown = |key: &TicketKey| match self.store.is_destroyed(key) {
            true => LookUp::Destroyed,
            false => LookUp::Unknown,
        };
        let now = self.now();
        let Some(ticket) = self.store.find(key) else {
            return (unknown(key), *key);
        };
        for ancestor in &ticket.body.ancestors {
            match self.store.find(ancestor).map(|found| found.liveness(now)) {
                Some(Liveness::Live) => {}
                Some(Liveness::Destroyed) => return (LookUp::Destroyed, *ancestor),
                Some(Liveness::Expired) => return (LookUp::Expired, *ancestor),
                Some(Liveness::Idle) => return (LookUp::Idle, *ancestor),
                Some(Liveness::Foreign) => return (LookUp::Unreachable, *ancestor),
                None => return (unknown(ancestor), *ancestor),
            }
        }
        let found = match ticket.liveness(now) {
            Liveness::Live => LookUp::Live(Box::new(ticket)),
            Liveness::Idle => LookUp::Idle,
            Liveness::Foreign => LookUp::Unreachable,
            Liveness::Expired => LookUp::Expired,
            Liveness::Destroyed => LookUp::Destroyed,
        };
        (found, *key)
    }
}
