//! Ticket lifetimes and session limits.

use castor_config as config;
use castor_config::types::SessionLimitPolicy;

/// The lifetimes and limits from `[tickets]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TicketPolicy {
    /// The lifetime of an ordinary session.
    pub session: SessionLifetime,
    /// The lifetime of a remember-me session, if these are enabled.
    pub remember_me: Option<SessionLifetime>,
    /// The lifetime of a service ticket.
    pub service_ticket_ms: u64,
    /// The lifetime of a proxy ticket.
    pub proxy_ticket_ms: u64,
    /// The per-user session limit, if any.
    pub per_user: Option<SessionLimit>,
}

/// The limit on one user's sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionLimit {
    /// At least 1.
    pub max_sessions: usize,
    /// What happens when a login exceeds the limit.
    pub on_excess: SessionLimitPolicy,
}

/// Lifetime and idle time of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionLifetime {
    /// The session ends this long after its start.
    pub max_ms: u64,
    /// The session ends when it has not been used for this long.
    pub idle_ms: u64,
}

impl From<&config::TicketsConfig> for TicketPolicy {
    fn from(config: &config::TicketsConfig) -> Self {
        let remembered = SessionLifetime {
            max_ms: config.remember_me.max_life.as_millis(),
            idle_ms: config.remember_me.idle.as_millis(),
        };
        Self {
            session: SessionLifetime {
                max_ms: config.tgt.max_life.as_millis(),
                idle_ms: config.tgt.idle.as_millis(),
            },
            remember_me: config.remember_me.enabled.then_some(remembered),
            service_ticket_ms: config.st.life.as_millis(),
            proxy_ticket_ms: config.pt.life.as_millis(),
            per_user: (config.max_sessions_per_user > 0).then_some(SessionLimit {
                max_sessions: config.max_sessions_per_user,
                on_excess: config.at_user_limit,
            }),
        }
    }
}

impl TicketPolicy {
    /// Returns the lifetime of a new session, and whether remember-me applies to it.
    pub fn session_lifetime(&self, remember_me: bool) -> (SessionLifetime, bool) {
        match self.remember_me {
            Some(remembered) if remember_me => (remembered, true),
            _ => (self.session, false),
        }
    }

    /// Returns the lifetime of a service ticket, which a service definition may override.
    pub fn service_ticket_lifetime_ms(&self, override_secs: Option<u32>) -> u64 {
        override_secs.map_or(self.service_ticket_ms, |s| u64::from(s) * 1000)
    }

    /// Returns the lifetime of a proxy ticket, which a service definition may override.
    pub fn proxy_ticket_lifetime_ms(&self, override_secs: Option<u32>) -> u64 {
        override_secs.map_or(self.proxy_ticket_ms, |s| u64::from(s) * 1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_lifetimes_match_cas() {
        let mut config = config::Config::defaults().unwrap().tickets;
        let policy = TicketPolicy::from(&config);
        assert_eq!(
            policy.session_lifetime(true),
            (policy.session, false),
            "remember-me is disabled by default"
        );
        assert_eq!(policy.session.max_ms, 8 * 3_600_000);
        assert_eq!(policy.session.idle_ms, 2 * 3_600_000);
        assert_eq!(policy.service_ticket_lifetime_ms(None), 10_000);
        assert_eq!(policy.service_ticket_lifetime_ms(Some(5)), 5_000);
        config.remember_me.enabled = true;
        let (lifetime, remembered) = TicketPolicy::from(&config).session_lifetime(true);
        assert!(remembered);
        assert_eq!(lifetime.max_ms, 14 * 86_400_000);
    }
}
