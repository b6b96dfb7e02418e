//! Sends the logout requests of one session, repeats failed ones, and records which applications have been told.

use std::sync::Arc;
use std::time::Duration;

use castor_proto::delta::ServiceKey;
use castor_proto::ids::WallMs;
use castor_proto::limits::SERVICES_MAX;
use http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::JoinSet;

use super::answer::{ANSWER_MAX, refusal};
use super::message::Message;
use super::recipients::{Notice, Plan, Unwritten};
use super::untold::{self, Untold};
use super::{Carrier, FrontNotice, SessionEnd, Shared};
use castor_ops::audit::{Action, Event, masked};
use castor_ops::outbound::{CallError, OutboundRequest, Posted, Purpose, Target};
use castor_util::clock;

/// Pause before the second attempt; each further pause is five times as long.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// If some nodes did not learn in time that a session had ended, they may know further applications. After these
/// pauses, this node looks for them.
const SECOND_LOOKS: [Duration; 3] = [
    Duration::from_secs(5),
    Duration::from_secs(60),
    Duration::from_secs(300),
];

/// The result of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The application has the request.
    Told,
    /// The application answered that it does not accept the request; another attempt would not help.
    Refused,
    /// The attempt failed, but another one may succeed.
    Passing,
    /// The URL cannot be called.
    Never,
}

/// The logout requests of one session.
pub(super) struct Job {
    shared: Arc<Shared>,
    end: SessionEnd,
    /// Applications to record as settled with the next attempt: the browser tells them, or they need no request.
    settled: Vec<(ServiceKey, WallMs)>,
    left: Vec<Notice>,
    /// Applications whose requests cannot be written yet.
    later: Vec<Unwritten>,
    told: usize,
    front: usize,
    /// Whether a browser carries the front-channel requests.
    browser: bool,
    /// Applications that could not be told.
    failed: Vec<Untold>,
    /// Returned when every known application has been told or given up.
    place: Option<(OwnedSemaphorePermit, Waiting)>,
    /// Learns whether the first attempt has told everybody.
    receipt: Option<oneshot::Sender<bool>>,
}

/// Counts as waiting until it is dropped.
struct Waiting(prometheus::IntGauge);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Shared {
    /// The URLs that the browser fetches.
    pub(super) fn front_notices(&self, end: &SessionEnd, plan: &Plan) -> Vec<FrontNotice> {
        let notices = plan.front.iter();
        let front = notices.map(|notice| FrontNotice {
            name: notice.name.clone(),
            url: match &notice.letter {
                Some(letter) => letter.url.clone(),
                None => self.with_message(end, notice, |message| message.front_url(&notice.url)),
            },
            errand: match notice.letter.as_ref().map(|letter| &letter.carrier) {
                Some(Carrier::Browser(errand)) => Some(errand.clone()),
                _ => None,
            },
            framed: matches!(&notice.letter, Some(letter) if letter.carrier == Carrier::Frame),
        });
        front.collect()
    }

    fn with_message<T>(
        &self,
        end: &SessionEnd,
        notice: &Notice,
        make: impl FnOnce(&Message<'_>) -> T,
    ) -> T {
        let id = self
            .parts
            .tickets
            .logout_request_id(&end.key, &notice.ticket);
        make(&Message {
            id: &id,
            now: clock::timestamp(self.parts.tickets.date_now()),
            user: notice.user.as_deref(),
            ticket: &notice.ticket,
        })
    }

    /// Makes one attempt. Returns the result and its description.
    async fn send(&self, notice: &Notice, posted: Posted) -> (Outcome, String) {
        let sent = async {
            let call = OutboundRequest {
                purpose: Purpose::Logout,
                target: Target::parse(&notice.url)?,
                reach: notice.reach,
                plain: true,
                posted: Some(posted),
                // A CAS application has the request, whatever it answers.
                answer_max: notice.letter.as_ref().map_or(0, |_| ANSWER_MAX),
            };
            self.parts.outbound.call(call).await
        };
        let result = sent.await;
        let refused = result
            .as_ref()
            .ok()
            .and_then(|answer| refusal(&answer.body));
        match &result {
            Ok(answer) => tracing::debug!(
                application = notice.name,
                status = answer.status.as_u16(),
                "logout request delivered"
            ),
            Err(error) => {
                tracing::debug!(application = notice.name, %error, "logout request not delivered")
            }
        }
        let result = result.map(|answer| answer.status);
        let why = match &result {
            Ok(status) => format!("status {}", status.as_u16()),
            Err(error) => error.reason(),
        };
        match (judge(&result), refused) {
            (Outcome::Told, Some(why)) => (Outcome::Refused, why),
            (outcome, _) => (outcome, why),
        }
    }
}

fn judge(result: &Result<StatusCode, CallError>) -> Outcome {
    match result {
        Ok(status) if status.is_server_error() => Outcome::Passing,
        Ok(StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) => Outcome::Passing,
        // To follow a redirect means to send a GET without the logout request, so it counts as a refusal.
        Ok(status) if status.is_client_error() || status.is_redirection() => Outcome::Refused,
        Ok(_) => Outcome::Told,
        Err(error) if error.is_passing() => Outcome::Passing,
        Err(_) => Outcome::Never,
    }
}

impl Job {
    pub(super) fn new(
        shared: Arc<Shared>,
        end: SessionEnd,
        plan: Plan,
        (place, browser): (OwnedSemaphorePermit, bool),
    ) -> Self {
        let metrics = &shared.parts.metrics;
        metrics.waiting.inc();
        if !end.visited.is_empty() {
            let sessions = &metrics.sessions;
            sessions.with_label_values(&[end.reason.as_str()]).inc();
        }
        let waiting = Waiting(metrics.waiting.clone());
        // They are on the page that the browser shows. Nothing reports whether the browser fetched them.
        let front = plan.front.iter().map(|notice| (notice.key, notice.stamp));
        let gone = plan.unreachable.iter().map(|n| (n.key, n.stamp));
        let settled = front.chain(gone).chain(plan.nobody).collect();
        Self {
            shared,
            end,
            settled,
            left: plan.back,
            later: plan.later,
            told: 0,
            front: plan.front.len(),
            browser,
            failed: plan.unreachable.iter().map(Untold::by_no_browser).collect(),
            place: Some((place, waiting)),
            receipt: None,
        }
    }

    pub(super) fn with_receipt(self, receipt: oneshot::Sender<bool>) -> Self {
        Self {
            receipt: Some(receipt),
            ..self
        }
    }

    pub(super) async fn run(mut self) {
        self.tell().await;
        self.place = None;
        if !self.end.partial {
            return;
        }
        let shared = Arc::clone(&self.shared);
        let Ok(_again) = shared.again.try_acquire() else {
            return;
        };
        for pause in SECOND_LOOKS {
            tokio::time::sleep(pause).await;
            self.look_again();
            self.tell().await;
        }
    }

    /// Adds applications that were not known before.
    fn look_again(&mut self) {
        let parts = &self.shared.parts;
        let known = &self.end.visited;
        let is_known = |key: &ServiceKey, stamp: WallMs| {
            let mut known = known.iter();
            known.any(|(other, used)| other == key && used.stamp >= stamp)
        };
        let mut late = parts.tickets.untold(&self.end.key);
        late.retain(|(key, used)| !is_known(key, used.stamp));
        let plan = self.shared.plan(&self.end, &late);
        self.end.visited.extend(late);
        (self.told, self.front) = (0, 0);
        self.failed.clear();
        self.add(plan);
    }

    /// Adds requests after the browser has gone.
    fn add(&mut self, plan: Plan) {
        for _ in &plan.front {
            self.shared.parts.metrics.count("front", "no_browser");
        }
        self.settled.extend(plan.nobody);
        self.left.extend(plan.back);
        self.later.extend(plan.later);
        for notice in plan.front.into_iter().chain(plan.unreachable) {
            self.settled.push((notice.key, notice.stamp));
            self.failed.push(Untold::by_no_browser(&notice));
        }
    }

    /// Writes the requests that could not be written before.
    fn write_again(&mut self, is_last: bool) {
        let later = std::mem::take(&mut self.later);
        if later.is_empty() {
            return;
        }
        let visits = later.into_iter().map(|one| one.visit).collect();
        let plan = self.shared.plan(&self.end, &visits);
        self.add(plan);
        if is_last {
            for one in std::mem::take(&mut self.later) {
                self.shared.parts.metrics.count("back", "failed");
                self.give_up(Untold::unwritten(&one));
            }
        }
    }

    /// Another node may take over an application that could not be told.
    fn give_up(&mut self, untold: Untold) {
        // Log reference: tickets/slo-failed | A logout request failed. The field `why` has the reason | See
        // [Single logout](../operating/sessions.md#single-logout)
        tracing::warn!(
            application = untold.name,
            url = masked(&untold.place),
            why = untold.why,
            session = self.end.masked,
            "an application could not be told of a logout"
        );
        self.failed.push(untold);
    }

    /// Sends the remaining requests, repeats failed ones, and records the result.
    async fn tell(&mut self) {
        let retries = self.shared.parts.config.load().logout.retries;
        let mut pause = FIRST_PAUSE;
        for attempt in 0..=retries {
            self.write_again(attempt == retries);
            self.attempt(attempt == retries).await;
            if let Some(receipt) = self.receipt.take() {
                let _ = receipt.send(self.left.is_empty() && self.failed.is_empty());
            }
            self.note().await;
            if self.left.is_empty() && self.later.is_empty() {
                break;
            }
            tokio::time::sleep(pause).await;
            pause *= 5;
        }
        self.record();
    }

    /// Sends all remaining requests at the same time; the module `outbound` limits their number.
    async fn attempt(&mut self, is_last: bool) {
        let shared = Arc::clone(&self.shared);
        let _turn = shared.calling.acquire().await;
        let mut calls = JoinSet::new();
        for notice in std::mem::take(&mut self.left) {
            let posted = match notice.letter.as_ref().map(|letter| &letter.carrier) {
                Some(Carrier::Node { posted, .. }) => posted.clone(),
                _ => {
                    shared.with_message(&self.end, &notice, |message| Posted::form(message.body()))
                }
            };
            let shared = Arc::clone(&shared);
            calls.spawn(async move {
                let (outcome, why) = shared.send(&notice, posted).await;
                (notice, outcome, why)
            });
        }
        while let Some(done) = calls.join_next().await {
            let Ok((notice, outcome, why)) = done else {
                continue;
            };
            let count = |label| shared.parts.metrics.count("back", label);
            match outcome {
                Outcome::Told => {
                    count("told");
                    self.told += 1;
                    self.settled.push((notice.key, notice.stamp));
                }
                Outcome::Refused => {
                    count("refused");
                    self.failed.push(Untold::of(&notice, &why));
                    self.settled.push((notice.key, notice.stamp));
                }
                Outcome::Passing if !is_last => {
                    count("retried");
                    self.left.push(notice);
                }
                Outcome::Passing | Outcome::Never => {
                    count("failed");
                    self.give_up(Untold::of(&notice, &why));
                }
            }
        }
    }

    /// Records which applications have been told, so that no other node tells them again. An application with several
    /// URLs counts as told when all of them are done.
    async fn note(&mut self) {
        let left = &self.left;
        let is_left = |key: &ServiceKey| left.iter().any(|notice| notice.key == *key);
        let settled = std::mem::take(&mut self.settled);
        let (later, now): (Vec<_>, Vec<_>) = settled.into_iter().partition(|(key, _)| is_left(key));
        self.settled = later;
        if now.is_empty() {
            return;
        }
        if let Err(error) = self.shared.parts.tickets.mark_told(self.end.key, now).await {
            // Log reference: tickets/slo-peer | A peer was unreachable | None. A service may get the logout request twice, or not at all
            tracing::warn!(%error, "the other nodes could not be informed that applications were told of a logout");
        }
    }

    fn record(&self) {
        let (told, front) = (self.told, self.front);
        if told + front + self.failed.len() == 0 {
            return;
        }
        let mut what = format!("{}: {told} told", self.end.masked);
        match self.browser {
            _ if front == 0 => {}
            true => what.push_str(&format!(", {front} by the browser")),
            false => what.push_str(&format!(", {front} not told without a browser")),
        }
        let is_full = self.end.visited.len() >= SERVICES_MAX;
        if is_full {
            what.push_str(&format!(
                ", not told: those visited before the last {SERVICES_MAX}, which the session no longer lists"
            ));
        }
        if !self.failed.is_empty() {
            what.push_str(&format!(", not told: {}", untold::list(&self.failed)));
        }
        let owner = self.end.principal.as_ref().map(|p| p.name.clone());
        self.shared.parts.audit.record(&Event {
            action: if self.failed.is_empty() && !is_full {
                Action::LogoutSuccess
            } else {
                Action::LogoutFailed
            },
            who: self.end.by.actor.clone().or(owner.map(String::from)),
            what,
            client: self.end.by.client,
            request: self.end.by.request.clone(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_may_go_better_is_tried_again() {
        let status = |code: u16| judge(&Ok(StatusCode::from_u16(code).unwrap()));
        for code in [200, 202, 204] {
            assert_eq!(status(code), Outcome::Told, "{code}");
        }
        for code in [301, 302, 303, 307, 308, 400, 401, 403, 404, 405] {
            assert_eq!(status(code), Outcome::Refused, "{code}");
        }
        for code in [408, 429, 500, 502, 503] {
            assert_eq!(status(code), Outcome::Passing, "{code}");
        }
        let host = || "a.edu".to_owned();
        assert_eq!(judge(&Err(CallError::Timeout(host()))), Outcome::Passing);
        assert_eq!(judge(&Err(CallError::Busy)), Outcome::Passing);
        assert_eq!(judge(&Err(CallError::Private(host()))), Outcome::Never);
    }
}
