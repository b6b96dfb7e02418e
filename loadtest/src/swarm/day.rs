//! Plans a day of visits from given event counts.
//!
//! The counts are exact for any seed, and start times follow an hourly curve. Visits are generated
//! lazily in chronological order.

use anyhow::bail;
use serde::Deserialize;

use super::scenario::check_range;
use crate::rng::SplitMix64;
use crate::run::build::as_f64;

pub const HOURS: usize = 24;
const HOUR_SECS: f64 = 3600.0;
pub const DAY_SECS: f64 = 86_400.0;
/// The limit for each kind of event.
const MAX_EVENTS: u64 = 10_000_000;

/// A scenario that reproduces the event counts of one day.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DayScenario {
    /// A one-sentence description.
    pub about: String,
    /// Number of accounts that are used.
    pub accounts: u16,
    /// Number of services that are used.
    pub services: u16,
    /// Share of the sessions that begin in each hour.
    pub curve: Vec<f64>,
    /// Minutes during which a session requests its tickets.
    pub session_minutes: f64,
    /// Events of the day.
    pub events: AuditEventCounts,
}

/// Counts of the nine CAS audit events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditEventCounts {
    /// AUTHENTICATION_EVENT_TRIGGERED.
    pub authentication_triggered: u64,
    /// AUTHENTICATION_SUCCESS.
    pub authentication_success: u64,
    /// AUTHENTICATION_FAILED.
    pub authentication_failed: u64,
    /// SERVICE_TICKET_CREATED.
    pub service_ticket_created: u64,
    /// SERVICE_TICKET_NOT_CREATED.
    pub service_ticket_not_created: u64,
    /// SERVICE_TICKET_VALIDATED.
    pub service_ticket_validated: u64,
    /// SERVICE_TICKET_VALIDATE_FAILED.
    pub service_ticket_validate_failed: u64,
    /// TICKET_GRANTING_TICKET_CREATED.
    pub ticket_granting_ticket_created: u64,
    /// TICKET_GRANTING_TICKET_DESTROYED.
    pub ticket_granting_ticket_destroyed: u64,
}

impl AuditEventCounts {
    /// Returns each event's audit name and count, in the order of the publication.
    pub fn rows(&self) -> [(&'static str, u64); 9] {
        [
            (
                "AUTHENTICATION_EVENT_TRIGGERED",
                self.authentication_triggered,
            ),
            ("AUTHENTICATION_SUCCESS", self.authentication_success),
            ("AUTHENTICATION_FAILED", self.authentication_failed),
            ("SERVICE_TICKET_CREATED", self.service_ticket_created),
            (
                "SERVICE_TICKET_NOT_CREATED",
                self.service_ticket_not_created,
            ),
            ("SERVICE_TICKET_VALIDATED", self.service_ticket_validated),
            (
                "SERVICE_TICKET_VALIDATE_FAILED",
                self.service_ticket_validate_failed,
            ),
            (
                "TICKET_GRANTING_TICKET_CREATED",
                self.ticket_granting_ticket_created,
            ),
            (
                "TICKET_GRANTING_TICKET_DESTROYED",
                self.ticket_granting_ticket_destroyed,
            ),
        ]
    }
}

/// What happens to a requested ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TicketUse {
    /// It is never validated.
    Unused,
    /// It is validated.
    Validated,
    /// It is validated twice.
    Replayed,
    /// No ticket is issued, because the user may not access the service.
    Denied,
}

/// A ticket of a session.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PlannedTicket {
    /// Seconds since midnight.
    pub at: f64,
    /// Index of the service.
    pub service: usize,
    pub usage: TicketUse,
}

/// One visit by a user or an API client.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedVisit {
    /// Seconds since midnight.
    pub at: f64,
    /// Index of the account.
    pub account: usize,
    pub kind: VisitKind,
}

/// The kinds of visits.
#[derive(Debug, Clone, PartialEq)]
pub enum VisitKind {
    /// A login with a wrong password.
    WrongPassword,
    /// An API client checks a password without creating a session.
    PasswordCheck,
    /// A login, followed by ticket requests.
    Session {
        /// The tickets, in the order in which they are requested.
        tickets: Vec<PlannedTicket>,
        logout_at: Option<f64>,
    },
}

impl DayScenario {
    /// Checks that all values are in range and the counts are consistent.
    ///
    /// # Errors
    /// Reports the first invalid value.
    pub fn validate(&self) -> anyhow::Result<()> {
        if self.accounts == 0 || self.services == 0 {
            bail!("accounts and services must be at least 1");
        }
        if self.curve.len() != HOURS {
            bail!(
                "curve must have {HOURS} numbers, it has {}",
                self.curve.len()
            );
        }
        for share in &self.curve {
            check_range("curve", *share, 0.0, 1e6)?;
        }
        if self.curve.iter().sum::<f64>() <= 0.0 {
            bail!("curve: at least one share must be above 0");
        }
        check_range("session_minutes", self.session_minutes, 0.0, 24.0 * 60.0)?;
        let events = &self.events;
        for (name, count) in events.rows() {
            if count > MAX_EVENTS {
                bail!("{name} is {count}, at most {MAX_EVENTS}");
            }
        }
        let sessions = events.ticket_granting_ticket_created;
        let tickets = events.service_ticket_created;
        for (relation, part, whole) in [
            (
                "sessions than logins",
                sessions,
                events.authentication_success,
            ),
            (
                "logouts than sessions",
                events.ticket_granting_ticket_destroyed,
                sessions,
            ),
            (
                "validations than tickets",
                events.service_ticket_validated,
                tickets,
            ),
            (
                "used tickets validated again than validations",
                events.service_ticket_validate_failed,
                events.service_ticket_validated,
            ),
        ] {
            if part > whole {
                bail!("events: there cannot be more {relation}");
            }
        }
        if sessions == 0 && tickets + events.service_ticket_not_created > 0 {
            bail!("events: tickets need sessions");
        }
        Ok(())
    }

    pub fn visit_count(&self) -> u64 {
        self.events.authentication_success + self.events.authentication_failed
    }

    /// The visits, in the order in which they begin.
    pub fn plan(&self, seed: u64) -> impl Iterator<Item = PlannedVisit> + '_ {
        let mut rng = SplitMix64::new(seed);
        let total = self.visit_count();
        (0..total).map(move |number| {
            // Stratified sampling: each visit gets a random position within its own share of the
            // curve.
            let at = self.start_time((as_f64(number) + rng.next_f64()) / as_f64(total));
            let account = rng.below(usize::from(self.accounts));
            let kind = self.plan_visit(number, at, &mut rng);
            PlannedVisit { at, account, kind }
        })
    }

    fn plan_visit(&self, number: u64, at: f64, rng: &mut SplitMix64) -> VisitKind {
        let events = &self.events;
        let (total, sessions) = (self.visit_count(), events.ticket_granting_ticket_created);
        let Some(session) = selection_index(number, sessions, total) else {
            let others = number - selected_before(number, sessions, total);
            let wrong = selection_index(others, events.authentication_failed, total - sessions);
            return if wrong.is_some() {
                VisitKind::WrongPassword
            } else {
                VisitKind::PasswordCheck
            };
        };
        let span = self.session_minutes * 60.0;
        // Shorten late sessions, so that they end by midnight.
        let span = span.min(DAY_SECS - at);
        let requested = events.service_ticket_created + events.service_ticket_not_created;
        let first = selected_before(session, requested, sessions);
        let last = selected_before(session + 1, requested, sessions);
        let mut times: Vec<f64> = (first..last).map(|_| at + span * rng.next_f64()).collect();
        times.sort_by(f64::total_cmp);
        let tickets = (first..last).zip(times).map(|(ticket, at)| PlannedTicket {
            at,
            service: rng.below(usize::from(self.services)),
            usage: self.ticket_use(ticket, requested),
        });
        let tickets = tickets.collect();
        let logout = selection_index(session, events.ticket_granting_ticket_destroyed, sessions);
        VisitKind::Session {
            tickets,
            logout_at: logout.map(|_| at + span),
        }
    }

    fn ticket_use(&self, ticket: u64, requested: u64) -> TicketUse {
        let events = &self.events;
        let created = events.service_ticket_created;
        let Some(created_number) = selection_index(ticket, created, requested) else {
            return TicketUse::Denied;
        };
        let validated = events.service_ticket_validated;
        let Some(validated_number) = selection_index(created_number, validated, created) else {
            return TicketUse::Unused;
        };
        match selection_index(
            validated_number,
            events.service_ticket_validate_failed,
            validated,
        ) {
            Some(_) => TicketUse::Replayed,
            None => TicketUse::Validated,
        }
    }

    /// The second of the day before which this share of the sessions has begun.
    fn start_time(&self, share: f64) -> f64 {
        let total: f64 = self.curve.iter().sum();
        let mut remaining = share * total;
        let mut hour = 0.0;
        for part in &self.curve {
            if remaining < *part {
                return (hour + remaining / part) * HOUR_SECS;
            }
            remaining -= part;
            hour += 1.0;
        }
        DAY_SECS
    }
}

/// With `selected` items spread evenly among `total`, returns how many are among the first
/// `number`.
fn selected_before(number: u64, selected: u64, total: u64) -> u64 {
    let wide = u128::from(number) * u128::from(selected) / u128::from(total.max(1));
    u64::try_from(wide).unwrap_or(u64::MAX)
}

/// With `selected` items spread evenly among `total`, returns the rank of item `number` if it is
/// one of them.
fn selection_index(number: u64, selected: u64, total: u64) -> Option<u64> {
    let before = selected_before(number, selected, total);
    (selected_before(number + 1, selected, total) > before).then_some(before)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::scenario::SwarmScenario;

    fn new_school() -> DayScenario {
        match SwarmScenario::load("new_school").unwrap() {
            SwarmScenario::Day(day) => day,
            SwarmScenario::Population(_) => panic!("expected a day scenario"),
        }
    }

    /// The numbers of events in the plan, counted as a server would.
    fn count_events(day: &DayScenario, seed: u64) -> AuditEventCounts {
        let mut counts = AuditEventCounts::default();
        for visit in day.plan(seed) {
            match visit.kind {
                VisitKind::WrongPassword => counts.authentication_failed += 1,
                VisitKind::PasswordCheck => counts.authentication_success += 1,
                VisitKind::Session {
                    tickets,
                    logout_at: logout,
                } => {
                    counts.authentication_success += 1;
                    counts.ticket_granting_ticket_created += 1;
                    counts.ticket_granting_ticket_destroyed += u64::from(logout.is_some());
                    for ticket in tickets {
                        match ticket.usage {
                            TicketUse::Denied => counts.service_ticket_not_created += 1,
                            usage => {
                                counts.service_ticket_created += 1;
                                counts.service_ticket_validated +=
                                    u64::from(usage != TicketUse::Unused);
                                counts.service_ticket_validate_failed +=
                                    u64::from(usage == TicketUse::Replayed);
                            }
                        }
                    }
                }
            }
        }
        counts
    }

    #[test]
    fn published_counts_are_exact_for_any_seed() {
        let day = new_school();
        for seed in [1, 2] {
            let counts = count_events(&day, seed);
            let expected = AuditEventCounts {
                authentication_triggered: 0,
                ..day.events
            };
            assert_eq!(counts, expected);
        }
    }

    #[test]
    fn visits_are_ordered_and_follow_the_curve() {
        let day = new_school();
        let mut hours = [0.0; HOURS];
        let mut previous_start = 0.0;
        for visit in day.plan(3) {
            assert!(visit.at >= previous_start && visit.at < DAY_SECS);
            previous_start = visit.at;
            let hour = (0..HOURS).rfind(|hour| visit.at >= *hour as f64 * HOUR_SECS);
            hours[hour.unwrap()] += 1.0;
            if let VisitKind::Session {
                tickets,
                logout_at: logout,
            } = visit.kind
            {
                let times = tickets.iter().map(|ticket| ticket.at);
                let times: Vec<f64> = [visit.at].into_iter().chain(times).chain(logout).collect();
                assert!(times.is_sorted() && times.iter().all(|at| *at <= DAY_SECS));
                assert!(times.last().unwrap() - visit.at <= day.session_minutes * 60.0 + 1e-6);
            }
        }
        let (total, sum): (f64, f64) = (as_f64(day.visit_count()), day.curve.iter().sum());
        for (hour, share) in hours.iter().zip(&day.curve) {
            assert!((hour / total - share / sum).abs() < 0.001);
        }
    }

    #[test]
    fn inconsistent_counts_are_rejected() {
        let mut day = new_school();
        day.events.service_ticket_validated = day.events.service_ticket_created + 1;
        let error = day.validate().unwrap_err().to_string();
        assert!(error.contains("validations than tickets"), "{error}");
        day = new_school();
        day.curve.pop();
        assert!(day.validate().unwrap_err().to_string().contains("24"));
    }
}
