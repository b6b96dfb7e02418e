//! Measures first visits: a login for a service, followed by the validation of its ticket.
//!
//! Visits run sequentially, so latencies include no queueing. They are not recorded in the history.

use std::time::{Duration, Instant};

use serde::Serialize;

use crate::cas::parse_ticket_response;
use crate::clock;
use crate::harness::Harness;
use crate::histogram::LatencyHistogram;
use crate::history::HistoryHandle;
use crate::http::HttpResponse;
use crate::verify::{self, ResponseTally};
use crate::virtual_user::{LoginResponse, VirtualUser, validate};

/// The results of visits.
#[derive(Debug, Clone, Default, Serialize)]
pub struct VisitStats {
    pub tally: ResponseTally,
    /// Time from requesting the login page to receiving the ticket.
    pub sign_in: LatencyHistogram,
    /// Validation of the ticket.
    pub validation: LatencyHistogram,
}

/// Runs visits for `duration`.
pub async fn measure(harness: &Harness, duration: Duration) -> VisitStats {
    let mut harness = harness.clone();
    harness.history = HistoryHandle::default();
    let started = clock::monotonic();
    let mut stats = VisitStats::default();
    let mut index = 0;
    while clock::since(started) < duration && !harness.stop.is_set() {
        stats.visit(&harness, &harness.service(index)).await;
        index += 1;
    }
    stats
}

impl VisitStats {
    /// Logs the test user in for `service` with a password, and validates the ticket.
    pub(crate) async fn visit(&mut self, harness: &Harness, service: &str) {
        let started = clock::monotonic();
        let proxy_url = &harness.cluster.proxy_url;
        let response = VirtualUser::new(harness)
            .login_for_service(proxy_url, service)
            .await;
        self.complete_visit(harness, service, started, response)
            .await;
    }

    /// Records the response to a login that began at `started`, and validates its ticket.
    pub(crate) async fn complete_visit(
        &mut self,
        harness: &Harness,
        service: &str,
        started: Instant,
        response: Result<HttpResponse, LoginResponse>,
    ) {
        let ticket = match response {
            Ok(response) => verify::ticket(
                &mut self.tally,
                parse_ticket_response(Ok(response), service),
            ),
            Err(other) => {
                verify::login(&mut self.tally, other);
                None
            }
        };
        let Some(ticket) = ticket else {
            return;
        };
        self.sign_in.record(clock::since(started));
        let started = clock::monotonic();
        let response = validate(harness, &harness.cluster.proxy_url, service, &ticket).await;
        self.validation.record(clock::since(started));
        let user = harness.cluster.principal();
        verify::validation(&mut self.tally, &response, &ticket, user);
    }
}
