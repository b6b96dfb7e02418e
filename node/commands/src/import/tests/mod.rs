//! Tests of the import.

mod authn_cases;
mod cases;
mod databases;
mod differences;
mod directories;
mod duo;
mod files;
mod hook;
mod syntax;
mod upstream;
mod verdicts;
mod yaml;

use super::judge::{self, Import, Outcome};
use super::{Failure, properties};
use castor_config::{self as config, Sources};

/// Imports a text in the properties format.
fn import(text: &str) -> Result<Import, Failure> {
    judge::import(properties::parse(text))
}

/// The result for the first property whose name ends like this.
fn row<'a>(import: &'a Import, name: &str) -> &'a Outcome {
    let mut rows = import.outcomes.iter();
    rows.find(|row| row.name.ends_with(name)).unwrap()
}

/// The configuration that `castor serve` would load from it.
fn loaded(toml: &str) -> config::Config {
    let sources = Sources {
        file: Some("castor.toml".into()),
        set: vec!["node.name=cas1".to_owned()],
        ..Default::default()
    };
    config::load_text(&sources, toml)
        .unwrap_or_else(|error| panic!("{toml}\n{error}"))
        .config
}
