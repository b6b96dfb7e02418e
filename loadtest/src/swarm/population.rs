//! A state machine that chooses a simulated user's next action and its time.
//!
//! It does no I/O and depends only on the seed, the user's index and reported failures. Times are
//! simulated seconds. They do not depend on response times, so neither a slow server nor compressed
//! time changes the load.

use super::scenario::Population;
use crate::rng::SplitMix64;

/// What a user does in one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserAction {
    /// Start a session.
    Login {
        /// Index of the account.
        account: usize,
        /// If set, the login fails and no session starts.
        wrong_password: bool,
    },
    /// Request a ticket, which the service validates.
    Ticket {
        /// Index of the service.
        service: usize,
    },
    /// Stop using the session.
    EndSession {
        /// Whether the user logs out.
        log_out: bool,
    },
}

/// An action and its time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct UserStep {
    /// Simulated seconds since the start.
    pub at: f64,
    pub action: UserAction,
}

/// The behavior of one user across successive sessions.
#[derive(Debug, Clone)]
pub struct UserModel {
    rng: SplitMix64,
    /// Index of the user's class, which never changes.
    class: usize,
    state: UserState,
    /// Time of the last step.
    now: f64,
}

#[derive(Debug, Clone, Copy)]
enum UserState {
    LoggedOut {
        at: f64,
    },
    LoggedIn {
        next_ticket: f64,
        ends_at: f64,
        log_out: bool,
    },
}

impl UserModel {
    /// Creates the model for user `index` of the population.
    pub fn new(population: &Population, seed: u64, index: u32) -> Self {
        // Reseed so that adjacent indices get unrelated sequences.
        let mut rng = SplitMix64::new(SplitMix64::new(seed).next_u64() ^ u64::from(index));
        let mut rng = SplitMix64::new(rng.next_u64());
        Self {
            class: draw_class(population, &mut rng),
            rng,
            state: UserState::LoggedOut {
                at: f64::from(index) / population.hatch_rate,
            },
            now: 0.0,
        }
    }

    /// Returns the next step, which is never earlier than the previous one.
    pub fn next_step(&mut self, population: &Population) -> UserStep {
        let step = match self.state {
            UserState::LoggedOut { at } => self.start_session(population, at),
            UserState::LoggedIn {
                next_ticket,
                ends_at,
                log_out,
            } if next_ticket < ends_at => {
                self.state = UserState::LoggedIn {
                    next_ticket: next_ticket + self.think_time(population),
                    ends_at,
                    log_out,
                };
                UserStep {
                    at: next_ticket,
                    action: UserAction::Ticket {
                        service: self.rng.below(usize::from(population.services)),
                    },
                }
            }
            UserState::LoggedIn {
                ends_at, log_out, ..
            } => {
                self.state = UserState::LoggedOut { at: ends_at };
                UserStep {
                    at: ends_at,
                    action: UserAction::EndSession { log_out },
                }
            }
        };
        self.now = step.at;
        step
    }

    /// Abandons the session after a failure. The next login follows a pause, so that a failing
    /// server is not flooded.
    pub fn abort_session(&mut self, population: &Population) {
        self.state = UserState::LoggedOut {
            at: self.now + self.think_time(population),
        };
    }

    fn start_session(&mut self, population: &Population, at: f64) -> UserStep {
        let account = self.rng.below(usize::from(population.accounts));
        let wrong_password = self.rng.next_f64() < population.wrong_password;
        if !wrong_password {
            let spread = population.life_spread;
            let lifetime = population
                .classes
                .get(self.class)
                .map_or(1.0, |c| c.session_secs);
            let lifetime = lifetime * self.rng.between(1.0 - spread, 1.0 + spread);
            self.state = UserState::LoggedIn {
                next_ticket: at + self.think_time(population),
                ends_at: at + lifetime,
                log_out: self.rng.next_f64() < population.log_out,
            };
        }
        UserStep {
            at,
            action: UserAction::Login {
                account,
                wrong_password,
            },
        }
    }

    fn think_time(&mut self, population: &Population) -> f64 {
        let [min, max] = population.wait;
        self.rng.between(min, max)
    }
}

fn draw_class(population: &Population, rng: &mut SplitMix64) -> usize {
    let total: f64 = population.classes.iter().map(|class| class.share).sum();
    let mut remaining = rng.between(0.0, total);
    for (number, class) in population.classes.iter().enumerate() {
        remaining -= class.share;
        if remaining < 0.0 {
            return number;
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::scenario::SwarmScenario;

    fn lafayette() -> Population {
        SwarmScenario::load("lafayette")
            .unwrap()
            .into_population()
            .unwrap()
    }

    fn steps(population: &Population, seed: u64, index: u32, count: usize) -> Vec<UserStep> {
        let mut user = UserModel::new(population, seed, index);
        (0..count).map(|_| user.next_step(population)).collect()
    }

    #[test]
    fn same_seed_gives_same_steps() {
        let population = lafayette();
        let first = steps(&population, 7, 3, 500);
        assert_eq!(first, steps(&population, 7, 3, 500));
        assert_ne!(first, steps(&population, 8, 3, 500));
        assert_ne!(first, steps(&population, 7, 4, 500));
    }

    #[test]
    fn session_is_a_login_then_tickets_then_an_end() {
        let population = lafayette();
        for index in 0..200 {
            let steps = steps(&population, 11, index, 400);
            assert!((steps[0].at - f64::from(index) / 10.0).abs() < 1e-9);
            for pair in steps.windows(2) {
                let wait = pair[1].at - pair[0].at;
                match (pair[0].action, pair[1].action) {
                    (
                        UserAction::Login {
                            wrong_password: true,
                            ..
                        }
                        | UserAction::EndSession { .. },
                        UserAction::Login { account, .. },
                    ) => {
                        assert!(account < 9);
                        assert!(
                            wait.abs() < 1e-9,
                            "must be replaced immediately, not after {wait} s"
                        );
                    }
                    (
                        UserAction::Login {
                            wrong_password: false,
                            ..
                        }
                        | UserAction::Ticket { .. },
                        UserAction::Ticket { service },
                    ) => {
                        assert!((5.0..15.0).contains(&wait) && service < 3, "{wait}");
                    }
                    (UserAction::Ticket { .. }, UserAction::EndSession { .. }) => {
                        assert!((0.0..15.0).contains(&wait))
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    #[test]
    fn session_lengths_match_the_user_class() {
        let population = lafayette();
        for index in 0..50 {
            let mut user = UserModel::new(&population, 5, index);
            let mean = population.classes[user.class].session_secs;
            let mut logged_in_at = 0.0;
            for _ in 0..3000 {
                let step = user.next_step(&population);
                match step.action {
                    UserAction::Login { .. } => logged_in_at = step.at,
                    UserAction::EndSession { .. } => {
                        let share = (step.at - logged_in_at) / mean;
                        assert!((0.85..1.15).contains(&share), "{share}");
                    }
                    UserAction::Ticket { .. } => {}
                }
            }
        }
    }

    #[test]
    fn failed_user_logs_in_again_after_a_pause() {
        let population = lafayette();
        let mut user = UserModel::new(&population, 1, 0);
        let first = user.next_step(&population);
        user.abort_session(&population);
        let second = user.next_step(&population);
        assert!(matches!(second.action, UserAction::Login { .. }));
        assert!((5.0..15.0).contains(&(second.at - first.at)));
    }
}
