//! `castor-loadtest faults NAME...`: its arguments, and the creation and removal of the hosts.
//!
//! Promises: hosts are created before the first thread starts and removed after the last one has
//! ended, even after an interrupt. Does not: inject faults ([`crate::nemesis`]).

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, ValueEnum as _};

use super::output::Output;
use crate::clock;
use crate::environment::Environment;
use crate::nemesis::report::Report;
use crate::nemesis::{Nemesis, Plan, run};
use crate::report::closing;
use crate::run::Ended;
use crate::site::{Hosts, leftovers};
use crate::stop::Stop;

#[derive(Debug, Args)]
pub(super) struct SiteArgs {
    /// Names of faults from the list below, or all
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    plan: Plan,
}

impl SiteArgs {
    fn plan(&self) -> anyhow::Result<Plan> {
        let mut plan = self.plan.clone();
        for name in &self.names {
            match Nemesis::from_str(name, false) {
                Ok(nemesis) => plan.names.push(nemesis),
                Err(_) if name == "all" => plan.names.extend(Nemesis::value_variants()),
                Err(_) => {
                    let all = Nemesis::value_variants().iter().map(|one| one.name());
                    let all = all.collect::<Vec<_>>().join(", ");
                    bail!("there is no fault {name:?}; there are all, {all}");
                }
            }
        }
        let castor = std::path::absolute(&plan.castor)?;
        if plan.castor.components().count() > 1 || castor.exists() {
            plan.castor = castor;
        }
        plan.seed.get_or_insert_with(clock::fresh_seed);
        super::positive("rate", plan.rate)?;
        plan.races
            .map(|rate| super::positive("races", rate))
            .transpose()?;
        Ok(plan)
    }
}

/// Runs it outside any async runtime: a new thread is in the network namespace of the thread that
/// started it.
pub(super) fn run(arguments: &SiteArgs, output: &Output) -> anyhow::Result<bool> {
    let plan = arguments.plan().map_err(super::Usage)?;
    let seed = plan.seed.unwrap_or_default();
    let environment = Environment::find(seed);
    let dir = Folder::make()?;
    let hosts = Hosts::make(plan.nodes + 1, seed)?;
    hosts.enter()?;
    let runtime = tokio::runtime::Runtime::new().context("no runtime")?;
    let began = clock::monotonic();
    let report = Mutex::new(Report::new(environment));
    let ended = runtime.block_on(async {
        let stop = Stop::on_signals()?;
        tokio::select! {
            done = run::all(&hosts, &plan, &dir.0, &report) => done?,
            () = stop.wait() => {}
        }
        anyhow::Ok(stop.ended())
    });
    let lasted = clock::since(began);
    drop(runtime);
    drop(hosts);
    drop(dir);
    let mut report = report.into_inner().unwrap_or_else(PoisonError::into_inner);
    report.ended = ended.as_ref().copied().unwrap_or(Ended::Interrupted);
    show(&report, ended, lasted, output)
}

/// The results so far are shown even when the run was not completed.
fn show(
    report: &Report,
    ended: anyhow::Result<Ended>,
    lasted: Duration,
    output: &Output,
) -> anyhow::Result<bool> {
    if report.outcomes.is_empty() {
        match ended? {
            Ended::Whole => bail!("nothing was run"),
            Ended::Interrupted => bail!("interrupted; the cluster and its files are removed"),
        }
    }
    let record = report.record(lasted);
    if output.prints_json() {
        println!("{}", serde_json::to_string_pretty(report)?);
    } else {
        for outcome in &report.outcomes {
            print!("{}", outcome.text());
        }
        print!("{}", closing(&record));
        println!("{}", report.last_line());
    }
    output.write(&record)?;
    ended?;
    Ok(report.passed)
}

/// The folder of this run.
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn make() -> anyhow::Result<Self> {
        let path = leftovers::folder(std::process::id());
        std::fs::create_dir(&path).with_context(|| format!("cannot make {}", path.display()))?;
        private(&path)?;
        Ok(Self(path))
    }
}

/// nginx's workers run as `nobody` and must be able to enter the folder; keys have their own modes.
fn private(path: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    let mode = std::fs::Permissions::from_mode(0o711);
    std::fs::set_permissions(path, mode).with_context(|| path.display().to_string())
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            crate::progress::say(&format!("cannot remove {}: {error}", self.0.display()));
        }
    }
}
