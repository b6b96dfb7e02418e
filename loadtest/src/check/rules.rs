//! The second pass over a history: checks each response against the index.
//!
//! Each violation is reported with the lines that demonstrate it. A call without a response is
//! never a violation.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::bail;

use super::index::{HistoryIndex, Symbol};
use super::verdict::{BoundedRuleStats, CheckVerdict, FaultValidations, SafetyRule};
use super::{CheckLimits, micros};
use crate::history::{CallOp, CallOutcome, HistoryLine, PROXY_ENDPOINT, RecordedCall};

const NO_FAULT_LABEL: &str = "no fault";

struct BoundsMicros {
    tolerance: u64,
    visible: u64,
    logout: u64,
    healed: u64,
}

/// Responses to ticket requests after a logout started, as pairs of time and line number.
#[derive(Clone, Copy)]
struct PostLogoutResponses {
    /// End of the first refusal.
    first_refusal: (u64, u64),
    /// Start of the last request that returned a ticket.
    last_ticket: Option<(u64, u64)>,
}

impl Default for PostLogoutResponses {
    fn default() -> Self {
        Self {
            first_refusal: (u64::MAX, 0),
            last_ticket: None,
        }
    }
}

pub(super) struct RuleChecker {
    index: HistoryIndex,
    limits: CheckLimits,
    bounds: BoundsMicros,
    verdict: CheckVerdict,
    /// When each process finished its last call. `None` after an unknown outcome, when it must not
    /// call again.
    processes: HashMap<u64, Option<u64>>,
    /// First digest of attributes for each session and service, with its line.
    attributes: HashMap<(Symbol, Symbol), (String, u64)>,
    /// Keyed by session and node.
    post_logout: HashMap<(Symbol, String), PostLogoutResponses>,
    /// Sessions that were refused when they should have been known, with the end of the refusal and
    /// the line.
    missing_sessions: HashMap<Symbol, (u64, u64)>,
}

impl RuleChecker {
    pub(super) fn new(index: HistoryIndex, limits: &CheckLimits) -> Self {
        Self {
            index,
            bounds: BoundsMicros {
                tolerance: micros(limits.clock_tolerance),
                visible: micros(limits.visible_within),
                logout: micros(limits.logout_within),
                healed: micros(limits.healed_within),
            },
            limits: limits.clone(),
            verdict: CheckVerdict::default(),
            processes: HashMap::new(),
            attributes: HashMap::new(),
            post_logout: HashMap::new(),
            missing_sessions: HashMap::new(),
        }
    }

    /// Checks one line.
    ///
    /// # Errors
    /// Fails if the line contradicts earlier lines.
    pub(super) fn check(&mut self, number: u64, line: &HistoryLine) -> anyhow::Result<()> {
        let HistoryLine::Call(call) = line else {
            return Ok(());
        };
        self.check_process_order(call)?;
        self.verdict.record_call(call);
        match &call.op {
            CallOp::Issue { session, .. } => self.check_issue(number, call, session),
            CallOp::Validate { ticket, service } => {
                self.check_validation(number, call, ticket, service)
            }
            CallOp::Login { .. } | CallOp::Logout { .. } | CallOp::Probe => {}
        }
        Ok(())
    }

    fn check_process_order(&mut self, call: &RecordedCall) -> anyhow::Result<()> {
        let last_end = self.processes.entry(call.process).or_insert(Some(0));
        match *last_end {
            None => bail!(
                "process {} calls again after an unknown outcome",
                call.process
            ),
            Some(last_end) if call.started < last_end => bail!(
                "process {} begins at {} before its last call ended at {last_end}",
                call.process,
                call.started
            ),
            Some(_) => {
                *last_end = call.ended;
                Ok(())
            }
        }
    }

    fn check_issue(&mut self, number: u64, call: &RecordedCall, name: &str) {
        let Some(id) = self.index.session_ids.get(name) else {
            return;
        };
        let (Some(session), Some(ended)) = (self.index.sessions.get(id as usize), call.ended)
        else {
            return;
        };
        if ended > session.logout_started {
            let responses = self
                .post_logout
                .entry((id, call.endpoint.clone()))
                .or_default();
            // If a logout got no response, a refusal proves that it took effect. This does not hold
            // during a fault: a node that loses all peers while bootstrapping starts alone, without
            // sessions.
            let confirms_logout = ended > session.logout_acknowledged
                || self
                    .index
                    .windows
                    .active_at(ended, self.bounds.healed)
                    .is_none();
            match call.outcome {
                CallOutcome::Ok(_) => {
                    responses.last_ticket = responses.last_ticket.max(Some((call.started, number)))
                }
                _ if confirms_logout => {
                    responses.first_refusal = responses.first_refusal.min((ended, number))
                }
                _ => {}
            }
        }
        // Count the requests that could reveal a late logout (B2) or a session that has not
        // replicated yet (B1).
        if call.started > session.logout_acknowledged {
            self.verdict.b2.record_check();
        } else if ended > session.acknowledged && ended <= session.logout_started {
            self.verdict.b1.record_check();
        }
        match &call.outcome {
            CallOutcome::Ok(_) => {
                let expiry = session
                    .acknowledged
                    .saturating_add(self.index.session_lifetime)
                    .saturating_add(self.bounds.tolerance);
                if call.started > expiry {
                    let message = || format!("line {number}: a ticket of an expired session");
                    self.verdict.record_violation(SafetyRule::S3, message);
                }
                let (logged_out, bounds) = (session.logout_acknowledged, &self.bounds);
                let windows = &self.index.windows;
                if call.started > logged_out
                    && !windows.bound_elapsed(
                        logged_out,
                        call.started,
                        bounds.logout,
                        bounds.healed,
                    )
                {
                    self.verdict
                        .b2
                        .record_within_bound(call.started - logged_out);
                }
            }
            CallOutcome::Fail(_) if ended <= session.logout_started => {
                self.check_unknown_session(number, call.started, ended, id);
            }
            _ => {}
        }
    }

    /// Checks a response in which a node did not recognize a live session.
    fn check_unknown_session(&mut self, number: u64, started: u64, ended: u64, id: Symbol) {
        let session = &self.index.sessions[id as usize];
        let alive_until = session
            .acknowledged
            .saturating_add(self.index.session_lifetime)
            .saturating_sub(self.bounds.tolerance);
        if ended <= session.acknowledged || ended >= alive_until {
            return;
        }
        let windows = &self.index.windows;
        let (visible, healed) = (self.bounds.visible, self.bounds.healed);
        if !windows.bound_elapsed(session.acknowledged, started, visible, healed) {
            let delay = started.saturating_sub(session.acknowledged);
            self.verdict.b1.record_within_bound(delay);
            return;
        }
        if session.last_ticket.is_some_and(|last| last > ended) {
            let message = || {
                let name = self.index.session_name(id);
                format!("line {number}: session {name} is not known here, and later it is")
            };
            self.verdict.b1.record_violation(message);
            return;
        }
        let last = self.missing_sessions.entry(id).or_insert((ended, number));
        if ended > last.0 {
            *last = (ended, number);
        }
    }

    fn check_validation(&mut self, number: u64, call: &RecordedCall, name: &str, service: &str) {
        let label = self
            .index
            .windows
            .active_at(call.started, self.bounds.healed);
        let label = label.unwrap_or(NO_FAULT_LABEL).to_owned();
        let Some(id) = self.index.ticket_ids.get(name) else {
            if let CallOutcome::Ok(_) = call.outcome {
                let message = || format!("line {number}: ticket {name} was never issued");
                self.verdict.record_violation(SafetyRule::S2, message);
            }
            return;
        };
        let service_id = self.index.strings.get(service);
        let ticket = &mut self.index.tickets[id as usize];
        let service_matches = service_id == Some(ticket.service);
        let alive_until = ticket.started.saturating_add(self.index.ticket_lifetime);
        let alive_until = alive_until.saturating_sub(self.bounds.tolerance);
        let session = &self.index.sessions[ticket.session as usize];
        let is_valid_at = |at: u64| at < alive_until && at <= session.logout_started;
        let stats = self.verdict.b4.entry(label).or_default();
        match (&call.outcome, call.ended) {
            (CallOutcome::Ok(user), Some(ended)) => {
                stats.validations += 1;
                ticket.single_use.record_success(call.started);
                let previous_line = std::mem::replace(&mut ticket.success_line, number);
                self.check_successful_validation(number, call, id, user, ended);
                if previous_line > 0 {
                    let message = || {
                        let name = self.index.ticket_name(id);
                        format!(
                            "lines {previous_line} and {number}: ticket {name} was validated twice"
                        )
                    };
                    self.verdict.record_violation(SafetyRule::S1, message);
                } else if !service_matches {
                    let message = || format!("line {number}: validated for another service");
                    self.verdict.record_violation(SafetyRule::S2, message);
                }
            }
            (CallOutcome::Fail(_), Some(ended)) if service_matches => {
                stats.validations += 1;
                if is_valid_at(ended) {
                    ticket.single_use.record_refusal(ended);
                }
            }
            (CallOutcome::Unknown, _) => {
                stats.validations += 1;
                stats.unanswered += 1;
                ticket.single_use.record_possible_use(call.started);
            }
            // A validation for the wrong service consumes the ticket.
            _ => ticket.single_use.record_possible_use(call.started),
        }
    }

    fn check_successful_validation(
        &mut self,
        number: u64,
        call: &RecordedCall,
        id: Symbol,
        user: &str,
        ended: u64,
    ) {
        let ticket = &self.index.tickets[id as usize];
        if ticket.started > ended {
            let message = || format!("line {number}: validated before it was issued");
            self.verdict.record_violation(SafetyRule::S2, message);
        }
        let expiry = ticket
            .ended
            .saturating_add(self.index.ticket_lifetime)
            .saturating_add(self.bounds.tolerance);
        if call.started > expiry {
            let delay = call.started.saturating_sub(ticket.ended) / 1000;
            let message = || {
                format!(
                    "line {number}: validated {delay} ms after line {}",
                    ticket.line
                )
            };
            self.verdict.record_violation(SafetyRule::S3, message);
        }
        let session = &self.index.sessions[ticket.session as usize];
        if self.index.strings.get(user) != session.user {
            let message = || {
                let name = self.index.session_name(ticket.session);
                format!("line {number}: a ticket of session {name} names {user}")
            };
            self.verdict.record_violation(SafetyRule::S5, message);
        }
        if let Some(digest) = &call.attributes {
            let key = (ticket.session, ticket.service);
            let first = self
                .attributes
                .entry(key)
                .or_insert_with(|| (digest.clone(), number));
            if first.0 != *digest {
                let message = || format!("lines {} and {number}: other attributes", first.1);
                self.verdict.record_violation(SafetyRule::S5, message);
            }
        }
    }

    /// Evaluates the rules that need the whole history.
    pub(super) fn finish(mut self, file: &Path) -> CheckVerdict {
        for (number, id) in std::mem::take(&mut self.index.issued_twice) {
            let line = self.index.tickets[id as usize].line;
            let message = || format!("lines {line} and {number}: the same ticket was issued twice");
            self.verdict.record_violation(SafetyRule::S2, message);
        }
        self.check_logouts();
        let mut missing: Vec<_> = std::mem::take(&mut self.missing_sessions)
            .into_iter()
            .collect();
        let never_used =
            |(id, _): &&(Symbol, _)| self.index.sessions[*id as usize].last_ticket.is_none();
        let lost = missing.iter().filter(never_used).count();
        let used = self.index.sessions.iter();
        let used = used.filter(|session| session.last_ticket.is_some());
        self.verdict.b3.checked = u64::try_from(used.count() + lost).unwrap_or(u64::MAX);
        missing.sort_unstable();
        for (id, (_, number)) in missing {
            let message = || {
                let name = self.index.session_name(id);
                format!("line {number}: session {name} was lost without a logout")
            };
            self.verdict.b3.record_violation(message);
        }
        self.check_false_refusals();
        self.verdict.tickets = self.index.ticket_ids.len();
        self.verdict.sessions = self.index.session_ids.len();
        self.verdict.finalize(file, &self.limits);
        self.verdict
    }

    /// After a logout, a node must not issue a ticket once it has refused one. Other nodes may do
    /// so only within the bound.
    fn check_logouts(&mut self) {
        let mut by_session: BTreeMap<Symbol, PostLogoutResponses> = BTreeMap::new();
        for ((id, endpoint), responses) in &self.post_logout {
            let merged = by_session.entry(*id).or_default();
            merged.first_refusal = merged.first_refusal.min(responses.first_refusal);
            merged.last_ticket = merged.last_ticket.max(responses.last_ticket);
            // The proxy is exempt, because it may pick a node that has not received the logout yet.
            if let Some((started, line)) =
                responses.last_ticket.filter(|_| endpoint != PROXY_ENDPOINT)
                && started > responses.first_refusal.0
            {
                let first = responses.first_refusal.1;
                let message = || format!("lines {first} and {line}: {endpoint} undid a logout");
                self.verdict.record_violation(SafetyRule::S4, message);
            }
        }
        for (id, responses) in by_session {
            let session = &self.index.sessions[id as usize];
            let since = session.logout_acknowledged.min(responses.first_refusal.0);
            let (windows, bound, healed) =
                (&self.index.windows, self.bounds.logout, self.bounds.healed);
            let late_ticket = responses.last_ticket.filter(|(started, _)| {
                *started > since && windows.bound_elapsed(since, *started, bound, healed)
            });
            if let Some((started, line)) = late_ticket {
                let ms = (started - since) / 1000;
                let name = self.index.session_name(id);
                let message =
                    || format!("line {line}: session {name} works {ms} ms after its logout");
                self.verdict.b2.beyond += 1;
                self.verdict.record_violation(SafetyRule::S4, message);
            }
        }
    }

    fn check_false_refusals(&mut self) {
        for (index, ticket) in self.index.tickets.iter().enumerate() {
            let Some(at) = ticket.single_use.false_refusal_time() else {
                continue;
            };
            let label = self.index.windows.active_at(at, self.bounds.healed);
            let fault = self
                .verdict
                .b4
                .entry(label.unwrap_or(NO_FAULT_LABEL).to_owned());
            let fault: &mut FaultValidations = fault.or_default();
            fault.refused += 1;
            fault.fault_free = label.is_none();
            if self.verdict.refused_examples.len() < BoundedRuleStats::MAX_EXAMPLES {
                let id = Symbol::try_from(index).unwrap_or(Symbol::MAX);
                let name = self.index.ticket_name(id);
                let message = format!("line {}: ticket {name} was refused unused", ticket.line);
                self.verdict.refused_examples.push(message);
            }
        }
    }
}
