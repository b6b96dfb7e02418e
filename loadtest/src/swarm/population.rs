//! One user of a population: a state machine that decides the next step and its time.
//!
//! Promises: no clock, no network: the behaviour of a user depends on the seed, the number, and the
//! failures that the caller reports. Times are seconds since the population began. No step waits for an
//! answer: it is due at its time however long the previous one took, so that slow answers do not reduce
//! the load, and faster population time does not distort it. Does not: send requests.

use super::scenario::Population;
use crate::rng::SplitMix64;

/// The kinds of steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserAction {
    /// A life begins: sign in.
    Login {
        /// The account.
        account: usize,
        /// Whether the password is wrong; the life then ends at once.
        wrong_password: bool,
    },
    /// Ask for a ticket; the application validates it.
    Ticket {
        /// The application.
        service: usize,
    },
    /// The life ends.
    EndSession {
        /// Whether the user signs out.
        log_out: bool,
    },
}

/// A step and its time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct UserStep {
    /// Seconds since the population began.
    pub at: f64,
    /// The step.
    pub action: UserAction,
}

/// One user in all lives.
#[derive(Debug, Clone)]
pub struct UserModel {
    rng: SplitMix64,
    /// Number of the class, the same in all lives.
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
    /// User number `index` of the population with this seed.
    pub fn new(population: &Population, seed: u64, index: u32) -> Self {
        // Users with neighbouring numbers must not have similar random numbers.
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

    /// The next step; never earlier than the previous one.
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

    /// The last step failed unexpectedly: the life ends there, and the next one begins after a pause,
    /// so that a server that answers nothing does not get endless requests.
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
                        assert!(wait.abs() < 1e-9, "born again at once, not after {wait} s");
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
