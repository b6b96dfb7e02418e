//! `[tickets]`: lifetime and number of tickets.

use super::schema::{Reader, section};
use super::types::{AtUserLimit, Period, Snapshot};

section! {
    /// Ticket lifetimes and limits of the ticket registry.
    pub struct Tickets("tickets") {
        /// Maximum number of SSO sessions in the cluster. At the limit, Castor rejects new logins
        /// and keeps the existing sessions. The same limit applies separately to proxy-granting
        /// tickets. A node's memory limit may [allow
        /// fewer](../operating/capacity.md#the-memory-limit).
        max_sessions: usize = "2000000" in "100"..="100000000", Shared;
        /// Maximum number of SSO sessions per user in the cluster. 0 means no limit.
        max_sessions_per_user: usize = "0" in "0"..="10000", Shared;
        /// What happens when a user who has reached `tickets.max_sessions_per_user` logs in again:
        /// `end_oldest` ends the oldest session and notifies its services, and `refuse` rejects the
        /// login.
        at_user_limit: AtUserLimit = "end_oldest", Shared;
        /// With `on-stop`, the nodes save all sessions to disk, encrypted, when `castor shutdown`
        /// stops the whole cluster, and restore them at the next start.
        snapshot: Snapshot = "off", Restart;
        /// How long a node that starts with a session snapshot waits for its peers. It then serves
        /// without them.
        snapshot_wait: Period = "1m" in "1s"..="1h", Restart;
    }
    sections {
        /// SSO sessions.
        tgt: TicketsTgt,
        /// Remember-me sessions, for users who select "Keep me signed in".
        remember_me: TicketsRememberMe,
        /// Service tickets.
        st: TicketsSt,
        /// Proxy tickets.
        pt: TicketsPt,
    }
}

section! {
    /// SSO sessions (ticket-granting tickets, TGT).
    pub struct TicketsTgt("tickets.tgt") {
        /// Maximum lifetime of an SSO session, measured from login. The session ends even if it is
        /// in use.
        max_life: Period = "8h" in "1m"..="90d", Shared;
        /// Idle timeout: an SSO session ends when it has not been used for this long.
        idle: Period = "2h" in "1m"..="90d", Shared;
    }
}

section! {
    /// Remember-me sessions, for users who select "Keep me signed in".
    pub struct TicketsRememberMe("tickets.remember_me") {
        /// Whether the login page shows the remember-me checkbox.
        enabled: bool = "false", Shared;
        /// Maximum lifetime of a remember-me session, measured from login.
        max_life: Period = "14d" in "1h"..="90d", Shared;
        /// Idle timeout: a remember-me session ends when it has not been used for this long.
        idle: Period = "14d" in "1h"..="90d", Shared;
    }
}

section! {
    /// Service tickets.
    pub struct TicketsSt("tickets.st") {
        /// Lifetime of a service ticket. It can be validated once within this time.
        life: Period = "10s" in "1s"..="5m", Shared;
    }
}

section! {
    /// Proxy tickets.
    pub struct TicketsPt("tickets.pt") {
        /// Lifetime of a proxy ticket. It can be validated once within this time.
        life: Period = "10s" in "1s"..="5m", Shared;
    }
}

impl Tickets {
    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        if self.tgt.idle > self.tgt.max_life {
            reader.note_key(
                "tickets.tgt.idle",
                "is longer than tickets.tgt.max_life; reduce it",
            );
        }
        if self.remember_me.idle > self.remember_me.max_life {
            reader.note_key(
                "tickets.remember_me.idle",
                "is longer than tickets.remember_me.max_life; reduce it",
            );
        }
    }
}
