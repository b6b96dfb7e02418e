//! Logs in with TOTP codes as the demo's enrolled user.

use std::time::Duration;

use castor_factors::totp::{STEP_SECONDS, TotpSecret};

use super::demo::DemoCluster;
use super::response::BufferedResponse;
use super::wait;

pub(crate) fn current_step() -> u64 {
    (wait::wall_ms() / 1_000.0) as u64 / STEP_SECONDS
}

pub(crate) fn wait_for_step_after(step: u64) {
    let limit = Duration::from_secs(3 * STEP_SECONDS);
    wait::until("the next TOTP step begins", limit, || {
        (current_step() > step).then_some(())
    });
}

/// Logs in over REST with the code of `step`. The demo must have `http.rest` enabled.
pub(crate) fn log_in(demo: &DemoCluster, node: usize, step: u64) -> BufferedResponse {
    let user = demo
        .cluster
        .factors
        .clone()
        .expect("the demo has a TOTP user");
    let secret = TotpSecret::from_base32(&user.totp_secret).expect("a valid TOTP secret");
    let fields = [
        ("username", user.username),
        ("password", user.password),
        ("gauthotp", secret.code(step).to_string()),
    ];
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    let url = format!("{}/v1/tickets", demo.cluster.nodes[node].url);
    demo.client().post(&url, &fields)
}
