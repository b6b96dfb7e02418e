//! Generates continuous logins and validations while a test injects a fault, and counts the errors.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::client::{UserAgent, login_url, validate_url};
use super::demo::{DemoCluster, START_TIMEOUT};
use super::response::BufferedResponse;
use super::wait;

/// The file to pass to the demo as `--users`. Its hashes are cheap, so that a busy machine does not
/// look like a failed node.
pub(crate) const USERS_FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../loadtest/scenarios/castor_users.toml"
);
const NAME: &str = "load1";
const PASSWORD: &str = "locust-1";
const CONCURRENT_USERS: usize = 4;
const TICKETS_PER_SESSION: usize = 10;
const TICKET_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct LoadStats {
    pub(crate) requests: usize,
    /// Requests with no response or an unusable one.
    pub(crate) failed: usize,
    /// The failed requests that contained a password. No proxy retries those.
    pub(crate) failed_logins: usize,
    /// Sessions for which a node showed the login form again.
    pub(crate) lost_sessions: usize,
    /// Tickets that were accepted twice.
    pub(crate) double_validations: usize,
}

/// Runs `work` under load. The load validates some tickets before and after it, however short it is.
pub(crate) fn run_under_load(
    demo: &mut DemoCluster,
    front: &str,
    app: &str,
    work: impl FnOnce(&mut DemoCluster),
) -> LoadStats {
    let (done, validated) = (AtomicBool::new(false), AtomicUsize::new(0));
    let wait_for_validations = || {
        let target = validated.load(Ordering::Relaxed) + 3 * CONCURRENT_USERS;
        wait::until("tickets are validated", START_TIMEOUT, || {
            (validated.load(Ordering::Relaxed) >= target).then_some(())
        });
    };
    let users: Vec<SimulatedUser<'_>> = (0..CONCURRENT_USERS)
        .map(|_| SimulatedUser {
            browser: demo.client(),
            validator: demo.client(),
            front,
            app,
            done: &done,
            validated: &validated,
            stats: LoadStats::default(),
        })
        .collect();
    std::thread::scope(|scope| {
        let all: Vec<_> = users
            .into_iter()
            .map(|user| scope.spawn(|| user.run()))
            .collect();
        // Stop the threads even after a panic.
        let _stop_guard = SetOnDrop(&done);
        wait_for_validations();
        work(demo);
        wait_for_validations();
        done.store(true, Ordering::Relaxed);
        let stats = all
            .into_iter()
            .map(|worker| worker.join().expect("the load thread did not panic"));
        stats.fold(LoadStats::default(), |all, worker| LoadStats {
            requests: all.requests + worker.requests,
            failed: all.failed + worker.failed,
            failed_logins: all.failed_logins + worker.failed_logins,
            lost_sessions: all.lost_sessions + worker.lost_sessions,
            double_validations: all.double_validations + worker.double_validations,
        })
    })
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A user, together with the service that validates the user's tickets.
struct SimulatedUser<'a> {
    browser: UserAgent,
    validator: UserAgent,
    front: &'a str,
    app: &'a str,
    done: &'a AtomicBool,
    validated: &'a AtomicUsize,
    stats: LoadStats,
}

impl SimulatedUser<'_> {
    fn run(mut self) -> LoadStats {
        while !self.wait_or_stop() {
            self.browser.cookies.clear();
            if let Some(ticket) = self.log_in() {
                self.validate(&ticket);
                (1..TICKETS_PER_SESSION)
                    .take_while(|_| self.visit_service())
                    .count();
            }
        }
        self.stats
    }

    /// Waits until the next request is due. Returns `true` if the load should stop.
    fn wait_or_stop(&self) -> bool {
        let done = || self.done.load(Ordering::Relaxed).then_some(());
        wait::poll(TICKET_INTERVAL, done).is_some()
    }

    /// Counts a request, and a failure unless its response is as expected.
    fn record(
        &mut self,
        label: &str,
        response: Result<BufferedResponse, ureq::Error>,
        is_expected: impl Fn(&BufferedResponse) -> bool,
    ) -> Option<BufferedResponse> {
        self.stats.requests += 1;
        match response {
            Ok(response) if is_expected(&response) => return Some(response),
            Ok(response) => println!("{label}: {} {:.80}", response.status, response.body),
            Err(error) => println!("{label}: {error}"),
        }
        self.stats.failed += 1;
        None
    }

    /// Returns the first ticket.
    fn log_in(&mut self) -> Option<String> {
        let url = login_url(self.front, self.app);
        let page = self.browser.try_get(&url);
        let page = self.record("form", page, BufferedResponse::is_login_form)?;
        let mut fields = page.hidden_fields();
        fields.push(("username".to_owned(), NAME.to_owned()));
        fields.push(("password".to_owned(), PASSWORD.to_owned()));
        let response = self.browser.try_post(&url, &fields);
        let response = self.record("login", response, |response| response.status == 302);
        self.stats.failed_logins += usize::from(response.is_none());
        response.map(|response| response.ticket())
    }

    /// Obtains and validates another ticket. Returns `false` if the session is lost or the load
    /// should stop.
    fn visit_service(&mut self) -> bool {
        let response = self.browser.try_get(&login_url(self.front, self.app));
        let is_expected =
            |response: &BufferedResponse| response.status == 302 || response.is_login_form();
        if let Some(response) = self.record("ticket", response, is_expected) {
            if response.status != 302 {
                self.stats.lost_sessions += 1;
                return false;
            }
            self.validate(&response.ticket());
        }
        !self.wait_or_stop()
    }

    /// Validates a ticket twice. At most one validation may succeed.
    fn validate(&mut self, ticket: &str) {
        let url = validate_url(self.front, self.app, ticket);
        let response = self.validator.try_get(&url);
        let first = self.record("validation", response, |response| {
            response.validation_result().is_ok()
        });
        let response = self.validator.try_get(&url);
        let second = self.record("second validation", response, |response| {
            response.status == 200
        });
        let is_valid_twice =
            first.is_some() && second.is_some_and(|response| response.validation_result().is_ok());
        self.stats.double_validations += usize::from(is_valid_twice);
        self.validated
            .fetch_add(usize::from(first.is_some()), Ordering::Relaxed);
    }
}
