//! Refresh token rotation (rule 37).
//!
//! The tokens of a grant are numbered, and any node can derive the token for a number, so two nodes
//! that rotate a token at the same time give the same response. The grant is a proxy-granting
//! ticket. Its [`Entry::refresh_state`] holds the number of the current token and the time when it
//! became current. Both only increase.
//!
//! In case a response was lost, the previous token is still accepted for
//! [`Config::refresh_grace_ms`](crate::Config::refresh_grace_ms). Later reuse means that two
//! parties hold the token, and destroys the grant. The caller creates the tokens and authenticates
//! the client.

use castor_proto::delta::RefreshState;
use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::ticket::{TicketBody, TicketKey};
use castor_proto::time::TicketTime;

use crate::{Config, Durability, Engine, Reply, TokenRotation};

/// The number of the first token.
const FIRST_TOKEN: u64 = 1;

/// The newest token of a grant that this node knows of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CurrentToken {
    number: u64,
    since: TicketTime,
}

impl CurrentToken {
    fn from_entry(entry: &Entry) -> Option<Self> {
        let body = entry.body.as_ref()?;
        let state = entry.refresh_state();
        Some(Self {
            number: state.number.max(FIRST_TOKEN),
            since: state.since.max(TicketBody::decode(body).ok()?.created),
        })
    }

    /// Returns the current token after `presented` is used, or `None` if `presented` was replaced
    /// too long ago.
    fn rotate(self, presented: u64, ticket_time: TicketTime, config: &Config) -> Option<Self> {
        // Tokens cannot be forged, so another node issued this one and its delta has not arrived
        // yet.
        if presented > self.number {
            return Some(Self {
                number: presented,
                since: ticket_time,
            });
        }
        let age = ticket_time.millis_since(self.since);
        match self.number - presented {
            // Rotate only after the previous token's grace period has ended on every clock. Any
            // older token was then replaced long ago, and its time need not be stored.
            0 if age > config.refresh_grace_ms + 2 * config.tolerance_ms => Some(Self {
                number: self.number + 1,
                since: ticket_time,
            }),
            0 => Some(self),
            1 if age <= config.refresh_grace_ms + config.tolerance_ms => Some(self),
            _ => None,
        }
    }
}

impl Engine {
    /// Records a use without waiting for acknowledgments. A node queries its peers before it
    /// rejects a ticket as idle.
    pub(crate) fn touch(&mut self, command_id: u64, key: TicketKey) {
        if let Some(outline) = self.store.outline(&key) {
            let mut delta = Entry::bottom(key, outline.kind, outline.hard_expiry);
            delta.last_used = self.ticket_time();
            self.publish_use(delta);
        }
        self.reply(command_id, Reply::Done);
    }

    /// Replies with the successor of the presented token, or destroys the grant on reuse.
    pub(crate) fn refresh(&mut self, command_id: u64, key: TicketKey, presented: u64) {
        let ticket_time = self.ticket_time();
        let entry = self.store.entry(&key);
        let is_live = |entry: &Entry| entry.destroyed.is_none() && entry.hard_expiry > ticket_time;
        let Some(entry) = entry.filter(is_live) else {
            return self.reply(command_id, Reply::Refreshed(TokenRotation::Ended));
        };
        let Some(current) = CurrentToken::from_entry(&entry) else {
            return self.reply(command_id, Reply::Refreshed(TokenRotation::Ended));
        };
        let Some(next) = current.rotate(presented, ticket_time, &self.config) else {
            let (reason, durability) = (DestroyReason::Replaced, Durability::Journaled);
            return self.destroy(
                command_id,
                key,
                entry.kind,
                entry.hard_expiry,
                reason,
                durability,
            );
        };
        if next != current {
            let mut delta = Entry::bottom(key, entry.kind, entry.hard_expiry);
            delta.set_refresh_state(RefreshState {
                number: next.number,
                since: next.since,
            });
            // No need to wait for the peers, since the next token also reveals the new number.
            self.publish_use(delta);
        }
        self.reply(
            command_id,
            Reply::Refreshed(TokenRotation::Next(next.number)),
        );
    }
}
