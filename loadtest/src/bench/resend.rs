//! `bench resend`: checks that a client cannot forge the request id that the proxy sets.
//!
//! Each ticket is validated twice through the proxy with the same forged `Castor-Request-Id`,
//! alternately in parallel and in sequence. Exactly one request must succeed, because the proxy
//! overwrites the header.
//!
//! As a control, such pairs are also sent directly to two nodes, which trust the loopback address.
//! If both requests succeed there, the main test really exercises the proxy. The control never
//! fails the run, because a cluster may have the header disabled.

use std::fmt;

use http::{HeaderName, HeaderValue};
use serde::Serialize;

use super::BenchOutcome;
use crate::cas::validation::ValidationResponse;
use crate::clock;
use crate::environment::RunEnvironment;
use crate::harness::Harness;
use crate::progress::ProgressReporter;
use crate::rng::SplitMix64;
use crate::run::RunRecord;
use crate::verify::{self, ResponseTally};
use crate::virtual_user::{VirtualUser, validate_on_connection};

/// Results of `bench resend`.
#[derive(Debug, Serialize)]
pub struct ResendDetails {
    header: String,
    tickets: u64,
    one_success: u64,
    control_tickets: u64,
    control_both_succeed: u64,
}

/// Sends `count` forged pairs through the proxy and `control` pairs directly to two nodes.
///
/// # Errors
/// Fails if the header name is invalid or the cluster is unhealthy at the start.
pub async fn run(
    harness: &Harness,
    header: &str,
    count: u64,
    control: u64,
    environment: RunEnvironment,
) -> anyhow::Result<BenchOutcome<ResendDetails>> {
    let name: HeaderName = header.parse()?;
    harness.preflight().await?;
    let mut users = harness.create_sessions(1).await?;
    let mut rng = SplitMix64::new(environment.seed);
    let mut tally = ResponseTally::default();
    let (mut one_success, mut both_succeeded) = (0, 0);
    let started = clock::monotonic();
    let progress = ProgressReporter::new("forged pairs", count + control);
    let proxy = [
        harness.cluster.proxy_url.as_str(),
        harness.cluster.proxy_url.as_str(),
    ];
    let nodes = [
        harness.cluster.node(0).url.as_str(),
        harness.cluster.node(1).url.as_str(),
    ];
    for user in &mut users {
        for index in 0..count + control {
            if harness.stop.is_set() {
                break;
            }
            let urls = if index < count { proxy } else { nodes };
            let request_id = HeaderValue::from_str(&rng.request_id())?;
            let pair = ForgedPair {
                harness,
                header: &name,
                request_id,
                concurrent: index % 2 == 0,
            };
            let sent = pair.send(user, urls, index, &mut tally).await;
            if let Some((ticket, responses)) = sent {
                if index < count {
                    let principal = harness.cluster.principal();
                    one_success += u64::from(
                        verify::race(&mut tally, &responses, &ticket, principal).is_some(),
                    );
                } else {
                    let succeeded = |response: &ValidationResponse| {
                        matches!(response, ValidationResponse::Success { .. })
                    };
                    both_succeeded += u64::from(responses.iter().all(succeeded));
                }
            }
            progress.tick();
        }
    }
    progress.finish();
    Ok(BenchOutcome {
        bench: "resend",
        passed: tally.failure_count() == 0 && (one_success == count || harness.stop.is_set()),
        ended: harness.stop.completion(),
        seconds: clock::since(started).as_secs_f64(),
        details: ResendDetails {
            header: header.to_owned(),
            tickets: count,
            one_success,
            control_tickets: control,
            control_both_succeed: both_succeeded,
        },
        tally,
        environment,
    })
}

struct ForgedPair<'a> {
    harness: &'a Harness,
    header: &'a HeaderName,
    request_id: HeaderValue,
    concurrent: bool,
}

impl ForgedPair<'_> {
    /// Issues a ticket and validates it at both URLs with the same forged id.
    async fn send(
        &self,
        user: &mut VirtualUser,
        urls: [&str; 2],
        index: u64,
        tally: &mut ResponseTally,
    ) -> Option<(String, [ValidationResponse; 2])> {
        let service = self.harness.service(index);
        let response = user.request_ticket(urls[0], &service).await;
        let ticket = verify::ticket(tally, response)?;
        let first = self.validate(urls[0], &service, &ticket);
        let second = self.validate(urls[1], &service, &ticket);
        let responses = if self.concurrent {
            let (first, second) = tokio::join!(first, second);
            [first, second]
        } else {
            [first.await, second.await]
        };
        Some((ticket, responses))
    }

    async fn validate(&self, base: &str, service: &str, ticket: &str) -> ValidationResponse {
        let lease = match self.harness.client.lease(base).await {
            Ok(lease) => lease,
            Err(error) => return ValidationResponse::Failed(error),
        };
        let forged_header = Some((self.header.clone(), self.request_id.clone()));
        validate_on_connection(self.harness, lease, base, service, ticket, forged_header).await
    }
}

impl super::BenchDetails for ResendDetails {
    fn title(&self) -> String {
        format!("One forged {} twice through the reverse proxy", self.header)
    }

    fn add_to_record(&self, run: &mut RunRecord) {
        run.add_count("tickets", self.tickets)
            .add_count("with_one_success", self.one_success)
            .add_count("control_tickets", self.control_tickets)
            .add_count("control_both_succeed", self.control_both_succeed);
    }
}

impl fmt::Display for ResendDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} tickets, each validated twice through the reverse proxy under one forged {}: \
             exactly one success for {}",
            self.tickets, self.header, self.one_success
        )?;
        if self.control_tickets == 0 {
            return Ok(());
        }
        writeln!(
            f,
            "  control   straight at two nodes, which believe the header from loopback: \
             both succeed for {} of {}",
            self.control_both_succeed, self.control_tickets
        )
    }
}
