//! `bench factors`: compares logins with a TOTP code to logins with a password alone.
//!
//! A code is valid once, so each user logs in once. The benchmark starts its own cluster with
//! enough users and imports their authenticators in the export format of Apereo CAS.
//!
//! The two kinds of login alternate. Password hashes are very cheap, so that hashing does not mask
//! the difference. Every ticket is validated outside the measured time.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{Args, value_parser};
use tokio::process::Command;

use super::demo::DemoCluster;
use super::saturate::round;
use super::scratch_dir::ScratchDir;
use super::{Threshold, check_threshold, record_end, record_ratio};
use crate::clock;
use crate::environment::RunEnvironment;
use crate::faults::visits::VisitStats;
use crate::harness::Harness;
use crate::progress::ProgressReporter;
use crate::run::{RunKind, RunRecord};
use crate::stop::StopSignal;
use crate::totp::{self, PASSWORD, authenticators_file, users_file};
use crate::verify::ResponseTally;
use crate::virtual_user::VirtualUser;

const NODES: usize = 3;
/// The highest acceptable ratio of login time with a code to login time without one.
const MAX_SLOWDOWN: f64 = 1.667;

/// The options of `bench factors`.
#[derive(Debug, Args)]
pub struct MfaBenchOptions {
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

#[derive(Default)]
struct LoginResults {
    password: VisitStats,
    code: VisitStats,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start, is unhealthy or rejects the import.
pub async fn run(
    options: &MfaBenchOptions,
    stop: &StopSignal,
    environment: RunEnvironment,
) -> anyhow::Result<RunRecord> {
    let castor = std::path::absolute(&options.castor)?;
    let folder = ScratchDir::create(&std::path::absolute(&options.folder)?, "factors")?;
    let write = |name: &str, text: String| {
        let file = folder.path().join(name);
        let result = std::fs::write(&file, text);
        result.with_context(|| file.display().to_string())?;
        anyhow::Ok(file)
    };
    let users = write("users.toml", users_file(options.count))?;
    let authenticators = write("apps.json", authenticators_file(options.count))?;
    let extra_args = [
        "--users".as_ref(),
        users.as_os_str(),
        "--set".as_ref(),
        totp::REQUIRE_MFA_SETTING.as_ref(),
    ];
    let demo =
        DemoCluster::start(&castor, folder.path().join("cluster"), NODES, &extra_args).await?;
    let started = clock::monotonic();
    let result = async {
        let harness = demo.harness(stop)?;
        harness.preflight().await?;
        import_authenticators(&castor, &authenticators, &harness).await?;
        anyhow::Ok(measure(&harness, options.count).await)
    };
    let result = result.await;
    let mut run = RunRecord::new(RunKind::Bench, "Logins with a second factor", environment);
    record_end(&mut run, started, stop);
    demo.stop().await;
    record_results(&mut run, &result?);
    Ok(run)
}

async fn import_authenticators(
    castor: &Path,
    authenticators: &Path,
    harness: &Harness,
) -> anyhow::Result<()> {
    let config = harness.cluster.node(0).config.as_ref();
    let config = config.context("the cluster names no configuration file")?;
    let mut command = Command::new(castor);
    command.args(["factors", "import"]).arg(authenticators);
    command.arg("--config").arg(config).kill_on_drop(true);
    let output = command.output().await.context("castor factors import")?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("castor factors import: {}", stderr.trim());
    }
    Ok(())
}

async fn measure(harness: &Harness, count: u64) -> LoginResults {
    let mut results = LoginResults::default();
    let progress = ProgressReporter::new("logging in", count);
    for number in 0..count {
        if harness.stop.is_set() {
            break;
        }
        let service = harness.service(number);
        let harness_for = |kind| harness.with_user(format!("{kind}{number}"), PASSWORD);
        results
            .password
            .visit(&harness_for("password"), &service)
            .await;
        let harness = harness_for("code");
        let started = clock::monotonic();
        let response = VirtualUser::new(&harness)
            .login_with_code(&harness.cluster.proxy_url, &service, totp::current_code)
            .await;
        results
            .code
            .complete_visit(&harness, &service, started, response)
            .await;
        progress.tick();
    }
    progress.finish();
    results
}

fn record_results(run: &mut RunRecord, results: &LoginResults) {
    let mut tally = ResponseTally::default();
    for visits in [&results.password, &results.code] {
        tally.merge(visits.tally.clone());
    }
    run.verdict = (&tally).into();
    let [password, code] =
        [&results.password, &results.code].map(|visits| visits.sign_in.percentile_ms(50.0));
    run.add_figure("sign_in_with_password", round(password, 1), "ms");
    let name = "sign_in_with_code";
    record_ratio(run, name, "ms", code, code / password);
    check_threshold(run, name, code / password, Threshold::AtMost(MAX_SLOWDOWN));
    run.add_latency("login, password alone", &results.password.sign_in);
    run.add_latency("login, password and code", &results.code.sign_in);
}
