//! `[tickets]`: ticket lifetimes and session limits.

use super::schema::{SettingReader, section};
use super::types::{ConfigDuration, SessionLimitPolicy, SnapshotMode};

section! {
    /// Ticket lifetimes and limits of the ticket registry.
    pub struct TicketsConfig("tickets") {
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
        at_user_limit: SessionLimitPolicy = "end_oldest", Shared;
        /// With `journal`, each node keeps an encrypted copy of the sessions on disk, and they
        /// survive a crash or a stop of all nodes. With `on-stop`, they survive only
        /// `castor shutdown`.
        snapshot: SnapshotMode = "off", Restart;
        /// How long a node that starts with a journal or a snapshot waits for its peers. It then
        /// serves without them, and sets its journal aside until they return. Unless this is set, a
        /// majority of nodes with journals waits only 8 seconds.
        snapshot_wait: ConfigDuration = "1m" in "1s"..="1h", Restart;
    }
    sections {
        /// SSO sessions.
        tgt: TgtConfig,
        /// Remember-me sessions, for users who select "Keep me signed in".
        remember_me: RememberMeConfig,
        /// Service tickets.
        st: ServiceTicketConfig,
        /// Proxy tickets.
        pt: ProxyTicketConfig,
    }
}

section! {
    /// SSO sessions (ticket-granting tickets, TGT).
    pub struct TgtConfig("tickets.tgt") {
        /// Maximum lifetime of an SSO session, measured from login. The session ends even if it is
        /// in use.
        max_life: ConfigDuration = "8h" in "1m"..="90d", Shared;
        /// Idle timeout: an SSO session ends when it has not been used for this long.
        idle: ConfigDuration = "2h" in "1m"..="90d", Shared;
    }
}

section! {
    /// Remember-me sessions, for users who select "Keep me signed in".
    pub struct RememberMeConfig("tickets.remember_me") {
        /// Whether the login page shows the remember-me checkbox.
        enabled: bool = "false", Shared;
        /// Maximum lifetime of a remember-me session, measured from login.
        max_life: ConfigDuration = "14d" in "1h"..="90d", Shared;
        /// Idle timeout: a remember-me session ends when it has not been used for this long.
        idle: ConfigDuration = "14d" in "1h"..="90d", Shared;
    }
}

section! {
    /// Service tickets.
    pub struct ServiceTicketConfig("tickets.st") {
        /// Lifetime of a service ticket. It can be validated once within this time.
        life: ConfigDuration = "10s" in "1s"..="5m", Shared;
    }
}

section! {
    /// Proxy tickets.
    pub struct ProxyTicketConfig("tickets.pt") {
        /// Lifetime of a proxy ticket. It can be validated once within this time.
        life: ConfigDuration = "10s" in "1s"..="5m", Shared;
    }
}

impl TicketsConfig {
    pub(super) fn validate(&self, reader: &mut SettingReader<'_>) {
        if self.tgt.idle > self.tgt.max_life {
            reader.report(
                "tickets.tgt.idle",
                "is longer than tickets.tgt.max_life; reduce it",
            );
        }
        if self.remember_me.idle > self.remember_me.max_life {
            reader.report(
                "tickets.remember_me.idle",
                "is longer than tickets.remember_me.max_life; reduce it",
            );
        }
    }
}

impl TicketsConfig {
    /// Returns whether the node keeps a session journal.
    pub fn has_journal(&self) -> bool {
        self.snapshot == SnapshotMode::Journal
    }
}
