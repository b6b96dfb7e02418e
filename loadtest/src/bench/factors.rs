//! `bench factors`: compares a sign-in with a one-time code with one by password alone.
//!
//! A code works once, so everybody signs in once. The bench starts a cluster of its own with all these people, and
//! registers the app of each as an export of Apereo CAS.
//!
//! Promises: both kinds of sign-in take turns; their passwords cost next to nothing to check, so that hashing hides no
//! difference; every ticket is validated, outside the measured time. Does not: measure security keys.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{Args, value_parser};
use tokio::process::Command;

use super::demo::Demo;
use super::folder::Own;
use super::saturate::round;
use super::{Goal, compare, ended, want};
use crate::clock;
use crate::environment::Environment;
use crate::faults::visits::Visits;
use crate::judge::Tally;
use crate::lab::Lab;
use crate::person::Person;
use crate::progress::Progress;
use crate::run::{Kind, Run};
use crate::stop::Stop;
use crate::totp::{self, PASSWORD, apps_file, users_file};

const NODES: usize = 3;
/// How many times as long a sign-in with a code may take.
const LONGER: f64 = 1.667;

/// What to do.
#[derive(Debug, Args)]
pub struct Settings {
    /// Binary for castor demo
    #[arg(long, value_name = "FILE", default_value = "target/release/castor")]
    pub castor: PathBuf,
    /// Logins of each kind
    #[arg(long, value_name = "N", default_value_t = 400, value_parser = value_parser!(u64).range(2..=10_000))]
    pub count: u64,
    /// Parent of the temporary directory
    #[arg(long, value_name = "DIR", default_value = "castor-factors")]
    pub folder: PathBuf,
}

/// Sign-ins of each kind.
#[derive(Default)]
struct Kinds {
    password: Visits,
    code: Visits,
}

/// Runs it.
///
/// # Errors
/// When the cluster does not start, is not healthy or does not take the apps.
pub async fn run(
    settings: &Settings,
    stop: &Stop,
    environment: Environment,
) -> anyhow::Result<Run> {
    let castor = std::path::absolute(&settings.castor)?;
    let folder = Own::make(&std::path::absolute(&settings.folder)?, "factors")?;
    let write = |name: &str, text: String| {
        let file = folder.path().join(name);
        let written = std::fs::write(&file, text);
        written.with_context(|| file.display().to_string())?;
        anyhow::Ok(file)
    };
    let users = write("users.toml", users_file(settings.count))?;
    let apps = write("apps.json", apps_file(settings.count))?;
    let additional = [
        "--users".as_ref(),
        users.as_os_str(),
        "--set".as_ref(),
        totp::DEMAND.as_ref(),
    ];
    let demo = Demo::start(&castor, folder.path().join("cluster"), NODES, &additional).await?;
    let began = clock::monotonic();
    let measured = async {
        let lab = demo.lab(stop)?;
        lab.preflight().await?;
        import(&castor, &apps, &lab).await?;
        anyhow::Ok(measure(&lab, settings.count).await)
    };
    let measured = measured.await;
    let mut run = Run::new(Kind::Bench, "Logins with a second factor", environment);
    ended(&mut run, began, stop);
    demo.stop().await;
    describe(&mut run, &measured?);
    Ok(run)
}

async fn import(castor: &Path, apps: &Path, lab: &Lab) -> anyhow::Result<()> {
    let config = lab.cluster.node(0).config.as_ref();
    let config = config.context("the cluster names no configuration file")?;
    let mut command = Command::new(castor);
    command.args(["factors", "import"]).arg(apps);
    command.arg("--config").arg(config).kill_on_drop(true);
    let done = command.output().await.context("castor factors import")?;
    if !done.status.success() {
        let said = String::from_utf8_lossy(&done.stderr);
        bail!("castor factors import: {}", said.trim());
    }
    Ok(())
}

async fn measure(lab: &Lab, count: u64) -> Kinds {
    let mut kinds = Kinds::default();
    let progress = Progress::new("logging in", count);
    for number in 0..count {
        if lab.stop.is_set() {
            break;
        }
        let service = lab.service(number);
        let of = |kind| lab.with_user(format!("{kind}{number}"), PASSWORD);
        kinds.password.visit(&of("password"), &service).await;
        let lab = of("code");
        let began = clock::monotonic();
        let answer = Person::new(&lab)
            .sign_in_with_code(&lab.cluster.front, &service, totp::current_code)
            .await;
        kinds.code.arrive(&lab, &service, began, answer).await;
        progress.tick();
    }
    progress.finish();
    kinds
}

fn describe(run: &mut Run, kinds: &Kinds) {
    let mut tally = Tally::default();
    for visits in [&kinds.password, &kinds.code] {
        tally.merge(visits.tally.clone());
    }
    run.verdict = (&tally).into();
    let [password, code] =
        [&kinds.password, &kinds.code].map(|visits| visits.sign_in.percentile_ms(50.0));
    run.figure("sign_in_with_password", round(password, 1), "ms");
    let name = "sign_in_with_code";
    compare(run, (name, "ms"), code, code / password);
    want(run, name, code / password, Goal::AtMost(LONGER));
    run.latency("login, password alone", &kinds.password.sign_in);
    run.latency("login, password and code", &kinds.code.sign_in);
}
