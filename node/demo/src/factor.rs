//! The user who has a second factor from the start, so that scripts can try codes.
//!
//! The demo goes the way of people: it opens the page that needs a second factor, and sets up an app there.
//!
//! Promises: the secret is on disk before Castor knows it, so no interrupted start loses it; a node that cannot answer for a
//! moment does no harm. Does not: change a factor that is there.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use castor_factors::totp::{STEP_SECONDS, Secret};
use serde::Serialize;

use super::app::encode;
use super::fetch::Fetch;
use super::login::{Person, text};
use super::state::write_private;
use castor_util::clock::Clock;

/// The user.
pub(super) const FACTOR_USER: &str = "casfactor";
/// File with the secret.
const FILE: &str = "casfactor.secret";
/// How often it is tried, and the pause before the next time.
const TRIES: usize = 5;
const PAUSE: Duration = Duration::from_millis(500);

/// What `cluster.json` says of the user.
#[derive(Clone, Serialize)]
pub(super) struct Factors {
    pub(super) username: &'static str,
    pub(super) password: String,
    /// Base32, for any program that makes codes.
    pub(super) totp_secret: String,
}

/// Without secrets.
impl std::fmt::Debug for Factors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Factors({})", self.username)
    }
}

/// Sets up an app for the user unless there is one. `service` is an address that needs it.
///
/// # Errors
/// When a step does not go as a person's would, again and again.
pub(super) async fn register(
    fetch: &Fetch,
    front: &str,
    dir: &Path,
    person: (&str, &str),
) -> anyhow::Result<Factors> {
    for _ in 1..TRIES {
        if let Ok(factors) = try_to_register(fetch, front, dir, person).await {
            return Ok(factors);
        }
        tokio::time::sleep(PAUSE).await;
    }
    try_to_register(fetch, front, dir, person).await
}

async fn try_to_register(
    fetch: &Fetch,
    front: &str,
    dir: &Path,
    (password, service): (&str, &str),
) -> anyhow::Result<Factors> {
    let file = dir.join(FILE);
    let factors = |secret: &Secret| Factors {
        username: FACTOR_USER,
        password: password.to_owned(),
        totp_secret: secret.base32().to_string(),
    };
    let url = format!("{front}/login?service={}", encode(service));
    let mut person = Person::new(fetch);
    let answer = person.sign_in(&url, (FACTOR_USER, password)).await?;
    let page = text(&answer);
    let Some(secret) = offered(&page) else {
        if !page.contains("name=\"code\"") {
            bail!("no code was asked for ({})", answer.status);
        }
        let kept = std::fs::read_to_string(&file);
        let kept = kept.with_context(|| format!("cannot read {}", file.display()))?;
        let secret = Secret::read(kept.trim());
        return Ok(factors(
            &secret.with_context(|| file.display().to_string())?,
        ));
    };
    write_private(&file, secret.base32().as_bytes())?;
    let code = secret.code(Clock::system().wall_ms() / 1000 / STEP_SECONDS);
    let answer = person.send(&url, &page, &[("code", &code)]).await?;
    if !person.is_signed_in() {
        bail!("the first code was refused ({})", answer.status);
    }
    person.open(&format!("{front}/logout")).await?;
    Ok(factors(&secret))
}

/// The secret on the page that sets up an app.
fn offered(page: &str) -> Option<Secret> {
    let (_, rest) = page.split_once("<code class=\"secret\">")?;
    Secret::read(rest.split('<').next()?).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use axum::Router;
    use axum::routing::get;
    use http::StatusCode;

    use super::super::web_ca::WebCa;
    use super::*;
    use castor_config::Listen;
    use castor_ops::server::{self, Limits, Options, ServerMetrics};

    const SECRET: &str = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP";

    /// A front door that registers the app, and then cannot give a ticket.
    fn front() -> (server::Running, String) {
        let registered = Arc::new(AtomicBool::new(false));
        let answer = async move |body: String| {
            if body.contains("&code=") || body.starts_with("code=") {
                registered.store(true, Ordering::SeqCst);
                return (StatusCode::SERVICE_UNAVAILABLE, String::new());
            }
            let page = if registered.load(Ordering::SeqCst) {
                "<input name=\"code\">".to_owned()
            } else {
                format!("<code class=\"secret\">{SECRET}</code><input name=\"code\">")
            };
            (StatusCode::OK, page)
        };
        let page = get(async || "<input name=\"password\">").post(answer);
        let listener = server::bind(&Listen::Tcp(([127, 0, 0, 1], 0).into()), None).unwrap();
        let Listen::Tcp(address) = listener.listen().clone() else {
            panic!("TCP")
        };
        let time = Duration::from_secs(10);
        let options = Options {
            name: "test",
            limits: Limits {
                connections: 9,
                head: time,
                request: time,
                idle: time,
            },
            tls: None,
            closing: Arc::new(|| false),
            admission: None,
            turns_away: None,
            extra_time: None,
            metrics: ServerMetrics::register(&prometheus::Registry::new()).unwrap(),
        };
        let running = server::run(listener, Router::new().route("/login", page), options);
        (running, format!("http://{address}"))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_that_fails_after_the_registration_does_no_harm() {
        let dir = tempfile::tempdir().unwrap();
        let ca = WebCa::open(dir.path(), &Clock::system()).unwrap();
        let fetch = Fetch::new(&ca.certificate).unwrap();
        let (_running, front) = front();
        let person = ("p", "http://127.0.0.1:1/secret");
        let first = try_to_register(&fetch, &front, dir.path(), person).await;
        assert!(first.is_err(), "there was no session");
        let factors = register(&fetch, &front, dir.path(), person).await.unwrap();
        assert_eq!(factors.totp_secret, SECRET);
    }
}
