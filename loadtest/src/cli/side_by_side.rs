//! `castor-loadtest side-by-side`: compares two servers before a migration.
//!
//! Exits with 1 if a service would notice a difference.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;

use super::UsageError;
use crate::harness::Harness;
use crate::server::{ServerArgs, ServerSelection};
use crate::side_by_side::{VisitComparison, compare};
use crate::swarm::accounts::TestAccount;
use crate::swarm::scenario::read_limited;

const MAX_LIST_BYTES: u64 = 1 << 20;
const MAX_SERVICES: usize = 10_000;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  castor-loadtest side-by-side --old https://sso.example.org/cas \\
      --new https://new.example.org/cas --accounts accounts.toml --service https://wiki.example.org/
  castor-loadtest side-by-side --old https://sso.example.org/cas \\
      --new https://new.example.org/cas --accounts accounts.toml --services applications.txt --json

Logs each account in at both servers, gets a ticket for every service from both, and validates
it. It does not call the services. Give URLs of services, not the patterns of definitions.
The accounts file has a table [[account]] with user and password for each account.
Exits with 1 if something differs and with 3 if an account cannot log in.")]
pub(super) struct SideBySideArgs {
    /// URL of the current server, with its context path
    #[arg(long, value_name = "URL")]
    old: String,
    /// URL of the server that will replace it
    #[arg(long, value_name = "URL")]
    new: String,
    /// TOML file with the accounts for both servers
    #[arg(long, value_name = "FILE")]
    accounts: PathBuf,
    /// URL of a service. Can be repeated
    #[arg(long, value_name = "URL")]
    service: Vec<String>,
    /// File with service URLs, one per line
    #[arg(long, value_name = "FILE")]
    services: Option<PathBuf>,
    /// PEM file with the CAs to trust for the old server. Defaults to the system's
    #[arg(long, value_name = "FILE")]
    old_ca: Option<PathBuf>,
    /// The same for the new server
    #[arg(long, value_name = "FILE")]
    new_ca: Option<PathBuf>,
    /// Request timeout
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=600))]
    timeout: u64,
    /// Print everything as JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(arguments: &SideBySideArgs) -> anyhow::Result<bool> {
    let services = arguments.all_services().map_err(UsageError)?;
    let (old, accounts) = arguments
        .open(&arguments.old, arguments.old_ca.as_ref())
        .map_err(UsageError)?;
    let (new, _) = arguments
        .open(&arguments.new, arguments.new_ca.as_ref())
        .map_err(UsageError)?;
    let mut comparisons = Vec::new();
    for account in &accounts {
        comparisons.extend(compare(&old, &new, account, &services).await?);
    }
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&comparisons)?);
    } else {
        print!("{}", format_comparisons(&comparisons));
    }
    Ok(comparisons
        .iter()
        .all(|comparison| comparison.differences.is_empty()))
}

impl SideBySideArgs {
    fn open(&self, url: &str, ca: Option<&PathBuf>) -> anyhow::Result<(Harness, Vec<TestAccount>)> {
        let selection = ServerSelection {
            overrides: ServerArgs {
                url: Some(url.to_owned()),
                ca: ca.cloned(),
                accounts: Some(self.accounts.clone()),
            },
            // Sequential requests cause no significant load, so no confirmation is needed.
            ownership_confirmed: true,
            ..ServerSelection::default()
        };
        let (cluster, accounts) = selection.resolve()?;
        let harness = Harness::new(cluster, Duration::from_secs(self.timeout), "", 1)?;
        Ok((harness, accounts))
    }

    fn all_services(&self) -> anyhow::Result<Vec<String>> {
        let mut services = self.service.clone();
        if let Some(file) = &self.services {
            services.extend(read_service_list(file)?);
        }
        if services.is_empty() || services.len() > MAX_SERVICES {
            bail!("name 1 to {MAX_SERVICES} services, with --service URL or --services FILE");
        }
        for service in &services {
            let is_pattern =
                service.starts_with('^') || service.contains(".*") || service.contains('\\');
            if is_pattern || !service.contains(':') {
                bail!(
                    "{service:?} is not a service URL: give a URL that the definition matches, \
                     not its pattern"
                );
            }
        }
        Ok(services)
    }
}

fn read_service_list(file: &Path) -> anyhow::Result<Vec<String>> {
    let text = read_limited(file, MAX_LIST_BYTES).context("--services")?;
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    Ok(lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect())
}

fn format_comparisons(comparisons: &[VisitComparison]) -> String {
    let mut text = String::new();
    for comparison in comparisons {
        let verdict = if comparison.differences.is_empty() {
            "same"
        } else {
            "DIFFERENT"
        };
        text.push_str(&format!(
            "{verdict:9}  {}  {}  {}\n",
            comparison.service, comparison.user, comparison.new.outcome
        ));
        for difference in &comparison.differences {
            let (subject, old, new) = (&difference.subject, &difference.old, &difference.new);
            text.push_str(&format!(
                "    {subject}\n        old: {old}\n        new: {new}\n"
            ));
        }
    }
    let same = comparisons
        .iter()
        .filter(|comparison| comparison.differences.is_empty())
        .count();
    text.push_str(&format!("{same} of {} the same\n", comparisons.len()));
    // Most of this text comes from the servers and must not control the terminal.
    let sanitize = |c: char| {
        if c.is_control() && c != '\n' {
            char::REPLACEMENT_CHARACTER
        } else {
            c
        }
    };
    text.chars().map(sanitize).collect()
}
