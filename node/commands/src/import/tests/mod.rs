//! Tests of `castor config import`.

mod authn_cases;
mod cases;
mod databases;
mod differences;
mod directories;
mod duo;
mod files;
mod hook;
mod meaning;
mod password_management;
mod statuses;
mod syntax;
mod upstream;
mod yaml;

use super::convert::{self, ConfigImport, PropertyOutcome};
use super::{CommandError, properties};
use castor_config::{self as config, ConfigSources};

/// Imports a text in the properties format.
fn import(text: &str) -> Result<ConfigImport, CommandError> {
    convert::import(properties::parse(text))
}

/// Returns the outcome of the first property whose name ends in `name`.
fn outcome_for<'a>(import: &'a ConfigImport, name: &str) -> &'a PropertyOutcome {
    let mut rows = import.outcomes.iter();
    rows.find(|row| row.name.ends_with(name)).unwrap()
}

/// Loads the output as `castor serve` would.
fn load_config(toml: &str) -> config::Config {
    let sources = ConfigSources {
        file: Some("castor.toml".into()),
        set: vec!["node.name=cas1".to_owned()],
        ..Default::default()
    };
    config::load_text(&sources, toml)
        .unwrap_or_else(|error| panic!("{toml}\n{error}"))
        .config
}
