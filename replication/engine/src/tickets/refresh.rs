//! The refresh tokens of one grant (rule 37).
//!
//! A client presents a refresh token to get new access tokens, and gets the next refresh token with them. The tokens of a
//! grant are numbered, and any node can make the one with a number, so two nodes that replace a token at the same time give the
//! same answer. The grant is a proxy-granting ticket. Its [`Entry::refresh_state`] has the
//! number of its newest token and the moment when that became the newest. Both only grow.
//!
//! Guarantees: an answer that got lost is repeated for [`Config::refresh_grace_ms`](crate::Config::refresh_grace_ms). Whoever shows a token
//! later than that after it was replaced ends the grant, because two have it. Does not: make tokens, or check who shows them.

use castor_proto::delta::RefreshState;
use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::ids::TicketTime;
use castor_proto::ticket::{TicketBody, TicketKey};

use crate::{Config, Engine, Reply, TokenRotation};

/// The number of the first token.
const FIRST_TOKEN: u64 = 1;

/// The newest token of a grant that this node knows of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CurrentToken {
    number: u64,
    since: TicketTime,
}

impl CurrentToken {
    /// What the entry says.
    fn from_entry(entry: &Entry) -> Option<Self> {
        let body = entry.body.as_ref()?;
        let state = entry.refresh_state();
        Some(Self {
            number: state.number.max(FIRST_TOKEN),
            since: state.since.max(TicketBody::decode(body).ok()?.created),
        })
    }

    /// What is the newest token after one was shown; `None` if the shown one was replaced too long ago.
    fn rotate(self, presented: u64, ticket_time: TicketTime, config: &Config) -> Option<Self> {
        // Tokens cannot be made up. So another node has made this one, and this node has not heard of it.
        if presented > self.number {
            return Some(Self {
                number: presented,
                since: ticket_time,
            });
        }
        let age = ticket_time.saturating_sub(self.since);
        match self.number - presented {
            // A token is replaced only when no answer with it is repeated any more, on any clock. So the one before the last was
            // replaced long ago, and this node need not remember when.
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
    /// Records a use. Nobody waits for the peers: a node asks them before it refuses a ticket as idle.
    pub(crate) fn touch(&mut self, command_id: u64, key: TicketKey) {
        if let Some(outline) = self.store.outline(&key) {
            let mut delta = Entry::bottom(key, outline.kind, outline.hard_expiry);
            delta.last_used = self.ticket_time();
            self.publish_use(delta);
        }
        self.reply(command_id, Reply::Done);
    }

    /// Answers which token follows the one that was shown, or ends the grant.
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
            let reason = DestroyReason::Replaced;
            return self.destroy(command_id, key, entry.kind, entry.hard_expiry, reason);
        };
        if next != current {
            let mut delta = Entry::bottom(key, entry.kind, entry.hard_expiry);
            delta.set_refresh_state(RefreshState {
                number: next.number,
                since: next.since,
            });
            // Nobody waits for the others to know it, because they learn it from the next token, too.
            self.publish_use(delta);
        }
        self.reply(
            command_id,
            Reply::Refreshed(TokenRotation::Next(next.number)),
        );
    }
}
