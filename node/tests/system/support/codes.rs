//! Signs in with one-time codes, as the person of the demo who has an authenticator app.

use std::time::Duration;

use castor_factors::totp::{STEP_SECONDS, TotpSecret};

use super::demo::DemoCluster;
use super::response::BufferedResponse;
use super::wait;

/// The present step of one-time codes.
pub(crate) fn current_step() -> u64 {
    (wait::wall_ms() / 1_000.0) as u64 / STEP_SECONDS
}

/// Waits until the app shows another code than at `step`.
pub(crate) fn wait_for_step_after(step: u64) {
    let limit = Duration::from_secs(3 * STEP_SECONDS);
    wait::until("another code is shown", limit, || {
        (self::current_step() > step).then_some(())
    });
}

/// Signs in by REST with the code of this step. The demo must have `http.rest`.
pub(crate) fn log_in(demo: &DemoCluster, node: usize, step: u64) -> BufferedResponse {
    let user = demo.cluster.factors.clone().expect("a user with an app");
    let secret = TotpSecret::from_base32(&user.totp_secret).expect("a secret");
    let fields = [
        ("username", user.username),
        ("password", user.password),
        ("gauthotp", secret.code(step).to_string()),
    ];
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    let url = format!("{}/v1/tickets", demo.cluster.nodes[node].url);
    demo.client().post(&url, &fields)
}
