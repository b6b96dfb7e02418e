//! The results in "CAS 5.1.x Load Tests by Lafayette College" (Carl Waldbieser, 2017).
//!
//! The publication has two inconsistencies. The text of trial 02 gives events per second, but its
//! table and its 50 users imply events per minute. Trial 06 is labeled 20 minutes, but ran from
//! 16:35 to 16:50.

/// The parameters and results of one trial.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PublishedTrial {
    /// The trial's number.
    pub name: &'static str,
    /// Concurrent users.
    pub users: u32,
    pub minutes: f64,
    /// Events per minute.
    pub events: f64,
    /// Logins minus logouts per minute.
    pub net_sessions: f64,
}

pub const TRIALS: [PublishedTrial; 6] = [
    trial("01", 150, 434.0, 1800.11, 73.5),
    trial("02", 50, 480.0, 600.46, 27.4),
    trial("03", 175, 28.0, 2095.36, 82.9),
    trial("04", 200, 41.0, 2395.12, 93.0),
    trial("05", 125, 37.0, 1496.84, 64.0),
    trial("06", 250, 15.0, 2996.53, 124.6),
];

const fn trial(
    name: &'static str,
    users: u32,
    minutes: f64,
    events: f64,
    net: f64,
) -> PublishedTrial {
    PublishedTrial {
        name,
        users,
        minutes,
        events,
        net_sessions: net,
    }
}

/// Users, and the events per minute that the publication predicts by its regression.
pub const PREDICTED: [(u32, f64); 15] = [
    (0, 1.09),
    (25, 300.51),
    (50, 599.93),
    (75, 899.35),
    (100, 1198.76),
    (125, 1498.18),
    (150, 1797.60),
    (175, 2097.02),
    (200, 2396.43),
    (225, 2695.85),
    (250, 2995.27),
    (275, 3294.69),
    (300, 3594.10),
    (325, 3893.52),
    (350, 4192.94),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trials::regression::RegressionLine;

    #[test]
    fn published_prediction_fits_the_published_rates() {
        let points = TRIALS.map(|trial| (f64::from(trial.users), trial.events));
        let line = RegressionLine::fit(&points).unwrap();
        for (users, predicted) in PREDICTED {
            let fitted = line.predict(f64::from(users));
            assert!((fitted - predicted).abs() < 0.02, "{users}: {fitted}");
        }
    }
}
