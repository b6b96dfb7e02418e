//! `[tickets]`: lifetime and number of tickets.

use super::schema::{Reader, section};
use super::types::{AtUserLimit, Period, Snapshot};

section! {
    /// Lifetime and number of tickets.
    pub struct Tickets("tickets") {
        /// Largest number of sessions in the whole cluster. At the limit Castor refuses new
        /// sign-ins and keeps the existing sessions. The same limit applies to proxy-granting
        /// tickets, which are counted separately. The memory limit of a node may
        /// [allow fewer](../operating/capacity.md#the-memory-limit).
        max_sessions: usize = "2000000" in "100"..="100000000", Shared;
        /// Largest number of sessions of one person in the whole cluster; 0 means no limit.
        max_sessions_per_user: usize = "0" in "0"..="10000", Shared;
        /// What happens when a person at that limit signs in again: `end_oldest` ends the session
        /// that began first and tells its applications, `refuse` refuses the sign-in.
        at_user_limit: AtUserLimit = "end_oldest", Shared;
        /// With `on-stop` the nodes keep all sessions on their disks, encrypted, when `castor shutdown`
        /// stops the whole cluster, and take them back when it is started again.
        snapshot: Snapshot = "off", Restart;
        /// How long a node that has kept sessions waits for the others after its start. After that it
        /// serves without them.
        snapshot_wait: Period = "1m" in "1s"..="1h", Restart;
    }
    sections {
        /// Sessions.
        tgt: TicketsTgt,
        /// Sessions of people who ticked "Keep me signed in".
        remember_me: TicketsRememberMe,
        /// Service tickets.
        st: TicketsSt,
        /// Proxy tickets.
        pt: TicketsPt,
    }
}

section! {
    /// Sessions (ticket-granting tickets).
    pub struct TicketsTgt("tickets.tgt") {
        /// A session ends this long after the sign-in, even if it is in use.
        max_life: Period = "8h" in "1m"..="90d", Shared;
        /// A session ends when it has not been used for this long.
        idle: Period = "2h" in "1m"..="90d", Shared;
    }
}

section! {
    /// Sessions of people who ticked "Keep me signed in".
    pub struct TicketsRememberMe("tickets.remember_me") {
        /// Whether the login page has that box.
        enabled: bool = "false", Shared;
        /// Such a session ends this long after the sign-in.
        max_life: Period = "14d" in "1h"..="90d", Shared;
        /// Such a session ends when it has not been used for this long.
        idle: Period = "14d" in "1h"..="90d", Shared;
    }
}

section! {
    /// Service tickets.
    pub struct TicketsSt("tickets.st") {
        /// A service ticket can be validated once, within this time.
        life: Period = "10s" in "1s"..="5m", Shared;
    }
}

section! {
    /// Proxy tickets.
    pub struct TicketsPt("tickets.pt") {
        /// A proxy ticket can be validated once, within this time.
        life: Period = "10s" in "1s"..="5m", Shared;
    }
}

impl Tickets {
    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        if self.tgt.idle > self.tgt.max_life {
            reader.note_key(
                "tickets.tgt.idle",
                "is longer than tickets.tgt.max_life; make it at most as long",
            );
        }
        if self.remember_me.idle > self.remember_me.max_life {
            reader.note_key(
                "tickets.remember_me.idle",
                "is longer than tickets.remember_me.max_life; make it at most as long",
            );
        }
    }
}
