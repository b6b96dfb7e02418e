//! Checks that acknowledged sessions still yield service tickets.
//!
//! Each node is queried directly, because the proxy could let one node respond for another. A login
//! form means that the session is lost. Errors are retried for up to [`RETRY_TIMEOUT`], after which
//! the session is reported as unsettled.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::cas::TicketResponse;
use crate::cluster::NodeInfo;
use crate::harness::Harness;
use crate::virtual_user::VirtualUser;
use crate::{clock, concurrent};

/// How long a request is retried while the node returns errors.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENCY: usize = 16;

/// The result of checking all sessions.
#[derive(Debug, Clone, Default, Serialize)]
pub struct SessionCheck {
    /// Names of the nodes that were checked.
    pub nodes: Vec<String>,
    /// Sessions checked.
    pub sessions: usize,
    /// Requests that returned a ticket. Ideally sessions times nodes.
    pub alive: usize,
    /// Requests that returned the login form.
    pub lost: usize,
    /// Neither a ticket nor the form within [`RETRY_TIMEOUT`].
    pub unsettled: usize,
}

impl SessionCheck {
    /// Whether every session is alive on every node.
    pub fn all_alive(&self) -> bool {
        self.lost == 0 && self.unsettled == 0 && self.alive == self.sessions * self.nodes.len()
    }

    /// The sessions that are lost, and those whose state is unknown.
    pub fn missing(&self) -> u64 {
        (self.lost + self.unsettled) as u64
    }
}

enum SessionStatus {
    Alive,
    Lost,
    Unsettled,
}

/// Checks every session at each of `nodes`.
pub async fn check(
    harness: &Harness,
    sessions: Vec<VirtualUser>,
    nodes: &[&NodeInfo],
) -> SessionCheck {
    let mut result = SessionCheck {
        nodes: nodes.iter().map(|node| node.name.clone()).collect(),
        sessions: sessions.len(),
        ..SessionCheck::default()
    };
    let urls: Arc<[String]> = nodes.iter().map(|node| node.url.clone()).collect();
    let states = concurrent::try_map(CONCURRENCY, sessions, |user| {
        let (harness, urls) = (harness.clone(), Arc::clone(&urls));
        async move {
            let mut states = Vec::with_capacity(urls.len());
            for url in urls.iter() {
                states.push(probe_session(&harness, user.clone(), url).await);
            }
            Ok(states)
        }
    });
    // If a task fails, no session is counted as alive, so the check fails.
    for state in states.await.unwrap_or_default().into_iter().flatten() {
        match state {
            SessionStatus::Alive => result.alive += 1,
            SessionStatus::Lost => result.lost += 1,
            SessionStatus::Unsettled => result.unsettled += 1,
        }
    }
    result
}

async fn probe_session(harness: &Harness, mut user: VirtualUser, url: &str) -> SessionStatus {
    let deadline = clock::monotonic() + RETRY_TIMEOUT;
    loop {
        match user.request_ticket(url, &harness.service(0)).await {
            TicketResponse::Ticket(_) => return SessionStatus::Alive,
            TicketResponse::LoginForm => return SessionStatus::Lost,
            _ if clock::monotonic() >= deadline => return SessionStatus::Unsettled,
            _ => clock::sleep(clock::POLL_INTERVAL).await,
        }
    }
}
