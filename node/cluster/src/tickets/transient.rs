//! Keeps the state of a short flow, such as a form that waits until its sender has signed in again. Any node can take it, once.

use std::time::Duration;

use castor_proto::ticket::{Payload, TicketId, TicketKind, Tst};
use castor_replication::driver::{Notes, of_part};
use castor_replication::engine::{ClaimOutcome, NewSingleUse};

use super::{ClaimRequest, Replica, TicketError};

/// The part of the notes in which nodes tell what they read.
const PART: &str = "reads";

impl Replica {
    /// Tells the other nodes that this one reads these kinds of values, which older releases do not know.
    pub fn reads(&self, kinds: &[&str]) {
        let kinds = kinds.iter();
        let notes: Notes = kinds
            .map(|kind| ((*kind).to_owned(), "1".to_owned()))
            .collect();
        if let Err(error) = self.handle.board().publish(PART, &notes) {
            tracing::error!(%error, "cannot announce this node's supported formats to its peers");
        }
    }

    /// Whether every node that is alive reads this kind of value.
    pub fn is_read_by_all(&self, kind: &str) -> bool {
        let others = self.handle.board().others();
        others.borrow().values().all(|notes| is_read(notes, kind))
    }

    /// Keeps a state for a while. Returns when a majority of the ticket's view has it.
    ///
    /// # Errors
    /// [`TicketError::TooLarge`], [`TicketError::Full`] or [`TicketError::NotNow`].
    pub async fn keep(&self, state: Tst, life: Duration) -> Result<TicketId, TicketError> {
        let new = NewSingleUse {
            ancestors: Vec::new(),
            life_ms: u64::try_from(life.as_millis()).unwrap_or(u64::MAX),
            payload: Payload::Tst(state),
        };
        Ok(self.handle.issue(new).await?.body.id.clone())
    }

    /// Consumes a stored state. Returns `None` if it was consumed before or has expired. Requests with the same `claimant`
    /// get the same answer for a few seconds, so a request can be repeated.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: a majority of the ticket's view is unreachable. That lasts if those nodes are down.
    pub async fn take_state(
        &self,
        id: &TicketId,
        claimant: &str,
    ) -> Result<Option<Tst>, TicketError> {
        if id.kind() != Some(TicketKind::Tst) {
            return Ok(None);
        }
        let claim = self.claim_id(&ClaimRequest {
            request_id: "",
            endpoint: "",
            ticket: id,
            service: claimant,
            pgt_url: None,
            renew: false,
            format: None,
        });
        match self.handle.claim(id, claim).await {
            ClaimOutcome::Won(body) | ClaimOutcome::Replayed(body) => Ok(match &body.payload {
                Payload::Tst(state) => Some(state.clone()),
                _ => None,
            }),
            ClaimOutcome::NoQuorum => Err(TicketError::NotNow),
            ClaimOutcome::Lost
            | ClaimOutcome::Destroyed
            | ClaimOutcome::Expired
            | ClaimOutcome::Unknown => Ok(None),
        }
    }
}

/// Whether the node that wrote these notes reads this kind of value.
fn is_read(notes: &Notes, kind: &str) -> bool {
    of_part(notes, PART).any(|(known, _)| known == kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_reads_what_it_has_told_and_nothing_else() {
        let notes = |names: &[&str]| {
            let names = names
                .iter()
                .map(|name| ((*name).to_owned(), "1".to_owned()));
            names.collect::<Notes>()
        };
        assert!(is_read(&notes(&["keys.a", "reads.a"]), "a"));
        assert!(!is_read(&notes(&["keys.a", "reads.b"]), "a"));
        assert!(!is_read(&notes(&[]), "a"), "an earlier release");
    }
}
