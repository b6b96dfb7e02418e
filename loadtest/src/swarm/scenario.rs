//! Reads and validates scenario files.
//!
//! The range checks guarantee that the simulation of a scenario terminates.

use std::path::Path;

use anyhow::{Context, bail};
use serde::Deserialize;

use super::day::{DAY_SECS, DayScenario};

/// The built-in scenarios.
pub const BUILT_IN: [(&str, &str); 3] = [
    ("lafayette", include_str!("../../scenarios/lafayette.toml")),
    ("ha_guide", include_str!("../../scenarios/ha_guide.toml")),
    (
        "new_school",
        include_str!("../../scenarios/new_school.toml"),
    ),
];
const MAX_FILE_BYTES: u64 = 1 << 20;
/// A step that is delayed by more than this share of the shortest think time reduces the load.
const MAX_DELAY_SHARE: f64 = 0.1;
/// The maximum number of concurrent users.
pub const MAX_USERS: u32 = 20_000;
/// The maximum simulated duration.
pub const MAX_MINUTES: u32 = 100_000;

/// The behavior to simulate.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SwarmScenario {
    /// A fixed number of users.
    Population(Population),
    /// A day with fixed event counts, distributed along an hourly curve.
    Day(DayScenario),
}

/// Users who repeatedly log in, visit services and leave.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Population {
    /// A one-sentence description.
    pub about: String,
    /// Concurrent users.
    pub users: u32,
    /// Users started per second during the ramp-up.
    pub hatch_rate: f64,
    /// Simulated duration.
    pub minutes: f64,
    /// Number of accounts that are used.
    pub accounts: u16,
    /// Number of services that are used.
    pub services: u16,
    /// Shortest and longest time from one ticket to the next, in seconds.
    pub wait: [f64; 2],
    /// Session lengths vary uniformly by this share of their mean.
    pub life_spread: f64,
    /// Share of sessions that end with a logout.
    pub log_out: f64,
    /// Share of logins with a wrong password.
    pub wrong_password: f64,
    #[serde(rename = "class")]
    pub classes: Vec<UserClass>,
    #[serde(default)]
    pub expect: Option<PublishedRates>,
}

/// A group of users with the same mean session length.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserClass {
    pub name: String,
    /// Share of the users, in proportion to the other classes.
    pub share: f64,
    /// The mean session length.
    #[serde(rename = "life")]
    pub session_secs: f64,
}

/// The rates reported by the publication that a scenario reproduces.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublishedRates {
    /// HTTP requests in each second.
    pub requests_per_second: f64,
    /// Tickets that were requested and validated, in each hour.
    pub authentications_per_hour: f64,
}

impl SwarmScenario {
    /// Loads the built-in scenario or the file called `name`.
    ///
    /// # Errors
    /// Fails if neither exists or a value is out of range.
    pub fn load(name: &str) -> anyhow::Result<Self> {
        if let Some((_, text)) = BUILT_IN.iter().find(|(built_in, _)| *built_in == name) {
            return Self::parse(text).with_context(|| format!("scenario {name}"));
        }
        let names = BUILT_IN.map(|(name, _)| name).join(", ");
        let text = read_limited(Path::new(name), MAX_FILE_BYTES)
            .with_context(|| format!("scenario {name:?}: neither a file nor one of {names}"))?;
        Self::parse(&text).with_context(|| format!("scenario {name}"))
    }

    /// Unwraps a population scenario.
    ///
    /// # Errors
    /// Fails for a day scenario.
    pub fn into_population(self) -> anyhow::Result<Population> {
        match self {
            Self::Population(population) => Ok(population),
            Self::Day(_) => bail!("the scenario is a day, not a number of users"),
        }
    }

    /// Returns the simulated duration.
    pub fn minutes(&self) -> f64 {
        match self {
            Self::Population(population) => population.minutes,
            Self::Day(_) => DAY_SECS / 60.0,
        }
    }

    /// Accounts that users draw from.
    pub fn accounts(&self) -> u16 {
        match self {
            Self::Population(population) => population.accounts,
            Self::Day(day) => day.accounts,
        }
    }

    /// Returns the number of services that are visited.
    pub fn services(&self) -> u16 {
        match self {
            Self::Population(population) => population.services,
            Self::Day(day) => day.services,
        }
    }

    /// Seconds by which a step may be late without reducing the load.
    pub fn max_step_delay(&self) -> f64 {
        match self {
            Self::Population(population) => population.wait[0] * MAX_DELAY_SHARE,
            Self::Day(_) => 60.0,
        }
    }

    /// Parses and validates a scenario.
    ///
    /// # Errors
    /// Fails if the text is invalid. The error names the key.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let scenario: Self = toml::from_str(text)?;
        match &scenario {
            Self::Population(population) => population.validate()?,
            Self::Day(day) => day.validate()?,
        }
        Ok(scenario)
    }
}

impl Population {
    /// Checks that all values are in range.
    ///
    /// # Errors
    /// Fails if a value is out of range. The error names its key.
    pub fn validate(&self) -> anyhow::Result<()> {
        if !(1..=MAX_USERS).contains(&self.users) {
            bail!("users must be 1 to {MAX_USERS}");
        }
        check_range("hatch_rate", self.hatch_rate, 0.001, 100_000.0)?;
        check_range("minutes", self.minutes, 0.01, f64::from(MAX_MINUTES))?;
        if self.accounts == 0 || self.services == 0 {
            bail!("accounts and services must be at least 1");
        }
        let [min, max] = self.wait;
        check_range("wait", min, 0.01, 86_400.0)?;
        check_range("wait", max, min, 86_400.0)?;
        check_range("life_spread", self.life_spread, 0.0, 0.95)?;
        check_range("log_out", self.log_out, 0.0, 1.0)?;
        // A failed login is retried immediately, so a share of 1 would never advance the time.
        check_range("wrong_password", self.wrong_password, 0.0, 0.9)?;
        if self.classes.is_empty() || self.classes.len() > 100 {
            bail!("there must be 1 to 100 classes");
        }
        for class in &self.classes {
            check_range("class.share", class.share, 0.0, 1e6)?;
            check_range("class.life", class.session_secs, 1.0, 1e7)?;
        }
        if self.classes.iter().map(|class| class.share).sum::<f64>() <= 0.0 {
            bail!("class.share: at least one must be above 0");
        }
        Ok(())
    }
}

/// Returns the name of a built-in scenario, or the file stem of a scenario file.
pub fn scenario_name(scenario: &str) -> String {
    let stem = Path::new(scenario).file_stem();
    stem.map_or_else(
        || scenario.to_owned(),
        |stem| stem.to_string_lossy().into_owned(),
    )
}

pub(super) fn check_range(key: &str, value: f64, min: f64, max: f64) -> anyhow::Result<()> {
    if value.is_finite() && (min..=max).contains(&value) {
        return Ok(());
    }
    bail!("{key} is {value}; it must be {min} to {max}")
}

/// Reads a text file, failing if it exceeds `max_bytes`.
pub(crate) fn read_limited(file: &Path, max_bytes: u64) -> anyhow::Result<String> {
    use std::io::Read as _;
    let mut text = String::new();
    let message = || format!("cannot read {}", file.display());
    std::fs::File::open(file)
        .with_context(message)?
        .take(max_bytes + 1)
        .read_to_string(&mut text)
        .with_context(message)?;
    if u64::try_from(text.len()).unwrap_or(u64::MAX) > max_bytes {
        bail!("{} has more than {max_bytes} bytes", file.display());
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_scenarios_parse() {
        for (name, _) in BUILT_IN {
            SwarmScenario::load(name).unwrap();
        }
        let error = format!("{:#}", SwarmScenario::load("nonsense").unwrap_err());
        assert!(error.contains("nonsense") && error.contains("lafayette"));
    }

    #[test]
    fn error_names_the_invalid_key() {
        let text = include_str!("../../scenarios/lafayette.toml");
        for (from, to, key) in [
            ("users = 150", "users = 0", "users"),
            ("wait = [5.0, 15.0]", "wait = [15.0, 5.0]", "wait"),
            (
                "wrong_password = 0.01",
                "wrong_password = 1.0",
                "wrong_password",
            ),
            ("life = 60.0", "life = nan", "class.life"),
            ("services = 3", "servces = 3", "servces"),
        ] {
            let error = SwarmScenario::parse(&text.replace(from, to)).unwrap_err();
            assert!(format!("{error:#}").contains(key), "{error:#}");
        }
    }
}
