//! Predicts a population's load without a server, assuming that all responses are correct and
//! immediate.
//!
//! It uses the same [`super::population::UserModel`] as a real run.

use super::counts::{EventCounts, MinuteCounts};
use super::population::{UserAction, UserModel};
use super::scenario::Population;

/// A login fetches the page and posts the form.
pub(super) const LOGIN_REQUESTS: u64 = 2;

/// Returns the predicted events for each minute.
pub fn predict(population: &Population, seed: u64) -> MinuteCounts {
    let end = population.minutes * 60.0;
    let mut minutes = MinuteCounts::default();
    for index in 0..population.users {
        let mut user = UserModel::new(population, seed, index);
        loop {
            let step = user.next_step(population);
            if step.at >= end {
                break;
            }
            minutes.record(step.at, action_counts(step.action));
        }
    }
    minutes
}

fn action_counts(action: UserAction) -> EventCounts {
    let zero = EventCounts::default();
    match action {
        UserAction::Login { wrong_password, .. } => EventCounts {
            logins: u64::from(!wrong_password),
            failed_logins: u64::from(wrong_password),
            requests: LOGIN_REQUESTS,
            ..zero
        },
        UserAction::Ticket { .. } => EventCounts {
            tickets: 1,
            validations: 1,
            requests: 2,
            ..zero
        },
        UserAction::EndSession { log_out } => EventCounts {
            logouts: u64::from(log_out),
            requests: u64::from(log_out),
            ..zero
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::build::rate_over;
    use crate::swarm::scenario::SwarmScenario;

    fn population(name: &str) -> Population {
        SwarmScenario::load(name)
            .unwrap()
            .into_population()
            .unwrap()
    }

    #[test]
    fn lafayette_has_the_rates_of_its_description() {
        let mut lafayette = population("lafayette");
        lafayette.users = 2000;
        lafayette.hatch_rate = 10_000.0;
        lafayette.minutes = 240.0;
        let counts = predict(&lafayette, 1).total();
        let user_minutes = f64::from(lafayette.users) * lafayette.minutes;
        let events = rate_over(counts.events(), user_minutes);
        // The publication shows 11.98 per user and minute.
        assert!((12.03..12.09).contains(&events), "{events}");
        let net = counts.net_sessions() / user_minutes;
        assert!((0.53..0.58).contains(&net), "{net}");
        let wrong = rate_over(counts.failed_logins, rate_over(counts.logins, 1.0));
        assert!((0.009..0.0115).contains(&wrong), "{wrong}");
    }

    #[test]
    fn ha_guide_matches_its_published_rates() {
        let guide = population("ha_guide");
        let expect = guide.expect.unwrap();
        let counts = predict(&guide, 1).total();
        let seconds = guide.minutes * 60.0;
        let requests = rate_over(counts.requests, seconds) / expect.requests_per_second;
        assert!((0.99..1.01).contains(&requests), "{requests}");
        let hourly = rate_over(counts.validations, guide.minutes / 60.0);
        let hourly = hourly / expect.authentications_per_hour;
        assert!((0.99..1.01).contains(&hourly), "{hourly}");
    }

    #[test]
    fn users_ramp_up_and_wait_before_the_first_ticket() {
        let mut lafayette = population("lafayette");
        lafayette.users = 600;
        lafayette.minutes = 5.0;
        lafayette.classes.retain(|class| class.name == "long");
        let minutes = predict(&lafayette, 1);
        let logins: Vec<u64> = minutes.as_slice().iter().map(|m| m.logins).collect();
        assert!(logins[0] > 580 && logins[1..].iter().all(|count| *count < 20));
        lafayette.users = 1;
        lafayette.minutes = 4.9 / 60.0;
        assert_eq!(predict(&lafayette, 1).total().tickets, 0);
    }
}
