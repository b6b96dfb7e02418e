//! Reads scenario files in TOML, which describe a population.
//!
//! Promises: the values of a scenario are in range, so that a model of it ends; an error names file
//! and key. Does not: run anything.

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
/// Largest scenario file, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// A step that is later than this share of the shortest wait reduces the load.
const MAX_DELAY_SHARE: f64 = 0.1;
/// Most users at the same time.
pub const MAX_USERS: u32 = 20_000;
/// Longest run, in minutes of the population.
pub const MAX_MINUTES: u32 = 100_000;

/// A scenario.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SwarmScenario {
    /// Users who sign in, leave and start again.
    Population(Population),
    /// A day with given counts of events, along a curve.
    Day(DayScenario),
}

/// Users who sign in, leave and start again.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Population {
    /// Its description, in a sentence.
    pub about: String,
    /// Users at the same time.
    pub users: u32,
    /// Users who begin in each second.
    pub hatch_rate: f64,
    /// Its duration.
    pub minutes: f64,
    /// Number of accounts that are used.
    pub accounts: u16,
    /// Number of applications that are used.
    pub services: u16,
    /// Shortest and longest time from one ticket to the next, in seconds.
    pub wait: [f64; 2],
    /// Deviation of lives from their mean, as a share; uniform.
    pub life_spread: f64,
    /// Share of users who sign out at the end.
    pub log_out: f64,
    /// Share of sign-ins with a wrong password.
    pub wrong_password: f64,
    /// The classes of lives.
    #[serde(rename = "class")]
    pub classes: Vec<UserClass>,
    /// The results in the scenario's source.
    #[serde(default)]
    pub expect: Option<PublishedRates>,
}

/// One class of lives.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserClass {
    /// Name for people.
    pub name: String,
    /// Share of the users, in proportion to the other classes.
    pub share: f64,
    /// Mean life in seconds.
    #[serde(rename = "life")]
    pub session_secs: f64,
}

/// The results in the source of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublishedRates {
    /// HTTP requests in each second.
    pub requests_per_second: f64,
    /// Tickets that were requested and validated, in each hour.
    pub authentications_per_hour: f64,
}

impl SwarmScenario {
    /// The built-in scenario of this name, or else the file.
    ///
    /// # Errors
    /// When there is neither, or a value is out of range.
    pub fn load(name: &str) -> anyhow::Result<Self> {
        if let Some((_, text)) = BUILT_IN.iter().find(|(built_in, _)| *built_in == name) {
            return Self::parse(text).with_context(|| format!("scenario {name}"));
        }
        let names = BUILT_IN.map(|(name, _)| name).join(", ");
        let text = read_limited(Path::new(name), MAX_FILE_BYTES)
            .with_context(|| format!("scenario {name:?}: neither a file nor one of {names}"))?;
        Self::parse(&text).with_context(|| format!("scenario {name}"))
    }

    /// The population that this scenario is.
    ///
    /// # Errors
    /// When it is a day.
    pub fn into_population(self) -> anyhow::Result<Population> {
        match self {
            Self::Population(population) => Ok(population),
            Self::Day(_) => bail!("the scenario is a day, not a number of users"),
        }
    }

    /// Its duration, in minutes of its own time.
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

    /// Applications that are visited.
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

    /// Reads the text of a scenario.
    ///
    /// # Errors
    /// The mistake in it.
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
    /// Whether every value is in range.
    ///
    /// # Errors
    /// The first mistake.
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
        // A user who fails starts again at once: with 1, no user would ever get further.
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

/// The name of a scenario: a built-in one, or that of a file without folder and extension.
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

/// Reads a text file of at most `bytes`.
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
