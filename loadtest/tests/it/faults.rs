//! Tests fault runs with fake nodes that are real processes, which are killed, stopped and started.
//!
//! Each node is this test binary, running [`a_node`] with its settings; a script replaces `castor
//! serve --config FILE`.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use castor_loadtest::check::{self, CheckLimits, CheckVerdict};
use castor_loadtest::faults::{self, FaultLimits, FaultOptions, FaultTest, report::FaultReport};
use castor_loadtest::history::{HistoryHeader, HistoryRecorder};
use castor_loadtest::http::HttpClient;
use castor_loadtest::run::RunRecord;
use castor_loadtest::verify::FailureKind;
use serde_json::json;

use crate::fake_cas::{FakeCasConfig, PASSWORD, ServerDefect, TICKET_LIFETIME, start};
use crate::setup::{DEADLINE, environment, open_harness, write_cluster};

const CONFIG_ENV: &str = "FAKE_CAS_SETTINGS";

/// Not a test, but the entry point of a node process.
#[test]
#[ignore = "run as a subprocess by the fault tests"]
fn a_node() {
    let Ok(file) = std::env::var(CONFIG_ENV) else {
        return;
    };
    let settings = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        start(settings).await;
        std::future::pending::<()>().await;
    });
}

struct ProcessCluster {
    folder: tempfile::TempDir,
    file: PathBuf,
    castor: PathBuf,
    children: Vec<Child>,
}

impl ProcessCluster {
    /// Starts three node processes and an in-process proxy that share one state directory.
    async fn start(defects: &[ServerDefect], ready_needs_peers: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let castor = folder.path().join("castor");
        let test = std::env::current_exe().unwrap();
        let script = format!(
            "#!/bin/sh\n# serve --config FILE\nexport {CONFIG_ENV}=\"$3\"\n\
             exec {} a_node --ignored \"$3\"\n",
            test.display()
        );
        std::fs::write(&castor, script).unwrap();
        std::fs::set_permissions(&castor, std::fs::Permissions::from_mode(0o755)).unwrap();
        let addresses: Vec<SocketAddr> = {
            let listeners: Vec<_> = (0..3)
                .map(|_| TcpListener::bind("127.0.0.1:0").unwrap())
                .collect();
            listeners
                .iter()
                .map(|listener| listener.local_addr().unwrap())
                .collect()
        };
        let mut cluster = Self {
            file: folder.path().join("cluster.json"),
            castor,
            children: Vec::new(),
            folder,
        };
        let mut nodes = Vec::new();
        for (index, address) in addresses.iter().enumerate() {
            let peers = (0..addresses.len()).filter(|peer| *peer != index);
            let dependencies: Vec<_> = peers.map(|peer| format!("nod{peer}")).collect();
            let settings = FakeCasConfig {
                tag: format!("nod{index}"),
                address: *address,
                state: cluster.folder.path().join("state"),
                defects: defects.to_vec(),
                trusts_proxy: true,
                readiness_dependencies: if ready_needs_peers {
                    dependencies
                } else {
                    Vec::new()
                },
                ticket_lifetime: TICKET_LIFETIME,
            };
            nodes.push(cluster.spawn_node(&settings));
        }
        // The proxy shares the state, but does not lose sessions when the nodes do.
        let proxy_defects = [ServerDefect::Unavailable, ServerDefect::NeverValidates];
        let proxy = start(FakeCasConfig {
            tag: "ffff".into(),
            address: "127.0.0.1:0".parse().unwrap(),
            state: cluster.folder.path().join("state"),
            defects: defects
                .iter()
                .copied()
                .filter(|defect| proxy_defects.contains(defect))
                .collect(),
            trusts_proxy: false,
            readiness_dependencies: Vec::new(),
            ticket_lifetime: TICKET_LIFETIME,
        })
        .await;
        write_cluster(
            &cluster.file,
            &format!("http://{proxy}/cas"),
            PASSWORD,
            &nodes,
        );
        wait_ready(&addresses).await;
        cluster
    }

    fn spawn_node(&mut self, settings: &FakeCasConfig) -> serde_json::Value {
        let config = self.folder.path().join(format!("{}.json", settings.tag));
        std::fs::write(&config, serde_json::to_vec(settings).unwrap()).unwrap();
        let child = Command::new(&self.castor)
            .args(["serve", "--config"])
            .arg(&config)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let pid = child.id();
        self.children.push(child);
        json!({
            "name": settings.tag, "pid": pid, "config": config,
            "url": format!("http://{}/cas", settings.address),
            "ops_url": format!("http://{}", settings.address),
        })
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        // The nodes that the run restarted are not children of this process; they are found by this
        // folder in their command line.
        let folder = self.folder.path().display().to_string();
        for entry in std::fs::read_dir("/proc").unwrap().flatten() {
            let command = std::fs::read_to_string(entry.path().join("cmdline")).unwrap_or_default();
            let pid = entry.file_name().to_string_lossy().parse::<i32>();
            if let (true, Ok(pid)) = (command.contains(&folder), pid) {
                let pid = rustix::process::Pid::from_raw(pid).unwrap();
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
    }
}

async fn wait_ready(addresses: &[SocketAddr]) {
    let client = HttpClient::new(None, DEADLINE).unwrap();
    for address in addresses {
        let url = format!("http://{address}/ready");
        let ready = async {
            while client.fetch_ok(&url).await.is_none() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(DEADLINE, ready)
            .await
            .expect("the node should become ready");
    }
}

fn fault_options(castor: &Path) -> FaultOptions {
    FaultOptions {
        castor: castor.to_owned(),
        sessions: 10,
        pairs_per_second: 100.0,
        sign_ins_per_second: 10.0,
        observe: Duration::from_millis(300),
        ready_within: DEADLINE,
        seed: 7,
        limits: FaultLimits {
            max_logins: 10,
            max_concurrent_pairs: 4,
            min_responses_per_step: 100,
            max_login_outage: DEADLINE,
        },
    }
}

/// Stops each node for a second.
async fn run_stop(cluster: &ProcessCluster) -> FaultReport {
    let (harness, options) = (open_harness(&cluster.file), fault_options(&cluster.castor));
    let second = Duration::from_secs(1);
    let report = faults::run(&harness, &options, FaultTest::Stop(second), environment());
    report.await.unwrap()
}

/// Runs `faults kill`, and returns its report and the verdict on its history.
async fn kill_with_history(cluster: &ProcessCluster) -> (FaultReport, CheckVerdict) {
    let file = cluster.folder.path().join("history.jsonl");
    let mut harness = open_harness(&cluster.file);
    // On a busy machine the run takes longer than the default ticket lifetime of ten seconds.
    let lifetimes = HistoryHeader {
        ticket_life_ms: u64::try_from(TICKET_LIFETIME.as_millis()).ok(),
        ..HistoryHeader::default()
    };
    let recorder = HistoryRecorder::create(&file, &harness.cluster, lifetimes).unwrap();
    harness.history = recorder.history();
    let options = fault_options(&cluster.castor);
    let report = faults::run(&harness, &options, FaultTest::Kill, environment())
        .await
        .unwrap();
    recorder.close().unwrap();
    let limits = CheckLimits {
        healed_within: Duration::from_millis(100),
        visible_within: Duration::from_millis(100),
        ..CheckLimits::default()
    };
    (report, check::run(&file, &limits).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_passes_a_cluster_that_keeps_its_sessions() {
    let cluster = ProcessCluster::start(&[], false).await;
    let (report, verdict) = kill_with_history(&cluster).await;
    assert!(verdict.passed, "{}", verdict.to_text());
    assert!(
        verdict.b4.contains_key("kill -9 nod0 and nod1"),
        "{}",
        verdict.to_text()
    );
    let names: Vec<&str> = report.steps.iter().map(|step| step.name.as_str()).collect();
    assert!(report.passed, "{}", report.markdown());
    assert_eq!(
        names.len(),
        9,
        "a baseline, and four kills with their restarts: {names:?}"
    );
    let last = &report.steps[8];
    assert_eq!(last.session_check.nodes.len(), 3);
    assert_eq!(
        last.session_check.sessions, 20,
        "logins of the load are checked too"
    );
    assert_eq!(report.steps[7].session_check.nodes, ["nod2"]);
    let prefix = cluster.folder.path().join("reports/kill");
    report.write(&prefix).unwrap();
    let text = std::fs::read_to_string(prefix.with_extension("md")).unwrap();
    assert!(text.contains("| kill -9 nod0 and nod1 "), "{text}");
    assert_eq!(text, report.markdown());
    let record = RunRecord::read(&prefix.with_extension("json")).unwrap();
    let marks: Vec<&str> = record.marks.iter().map(|mark| mark.text.as_str()).collect();
    assert_eq!(marks.len(), 4, "{marks:?}");
    assert!(record.marks.iter().all(|mark| mark.until.is_some()));
    let page = std::fs::read_to_string(prefix.with_extension("html")).unwrap();
    assert!(page.contains("kill -9 nod0 and nod1</b>"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_detects_lost_sessions() {
    let cluster = ProcessCluster::start(&[ServerDefect::ForgetsOnRestart], false).await;
    let (report, verdict) = kill_with_history(&cluster).await;
    // Long after the login, some nodes have the session and others do not.
    assert!(verdict.b1.beyond > 0, "{}", verdict.to_text());
    let safe = verdict.safety.values().all(|count| *count == 0);
    assert!(safe, "{}", verdict.to_text());
    assert!(!report.passed);
    assert!(
        report.steps.iter().any(|step| step.session_check.lost > 0),
        "{}",
        report.markdown()
    );
    // Only the session check sees the loss, because the load goes through the proxy.
    assert!(
        report
            .steps
            .iter()
            .all(|step| step.window.tally.count(FailureKind::SessionLost) == 0)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_that_never_validates_fails_every_step() {
    let cluster = ProcessCluster::start(&[ServerDefect::NeverValidates], false).await;
    let (harness, options) = (open_harness(&cluster.file), fault_options(&cluster.castor));
    let kill_report = faults::run(&harness, &options, FaultTest::Kill, environment())
        .await
        .unwrap();
    let count_failures = |report: &FaultReport, message: &str| {
        let has_failure = |step: &faults::report::FaultStep| {
            step.failures
                .iter()
                .any(|failure| failure.contains(message))
        };
        report.steps.iter().filter(|step| has_failure(step)).count()
    };
    assert!(!kill_report.passed);
    assert_eq!(count_failures(&kill_report, "no pair of ticket"), 9);
    assert!(
        count_failures(&kill_report, "allowed are 0 %") >= 4,
        "{}",
        kill_report.markdown()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_error_in_five_exceeds_the_budget() {
    let cluster = ProcessCluster::start(&[ServerDefect::Unavailable], false).await;
    let report = run_stop(&cluster).await;
    assert!(!report.passed);
    for step in &report.steps {
        assert!(step.window.pairs > 0 && step.failures[0].contains("allowed are 5 %"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_checks_the_readiness_of_other_nodes() {
    let healthy = ProcessCluster::start(&[], false).await;
    let report = run_stop(&healthy).await;
    assert!(report.passed, "{}", report.markdown());
    // Both other nodes are probed at least once; the exact number depends on how busy the machine
    // is.
    assert!(report.steps.iter().all(|step| step.ready_probes >= 2));

    let defective = ProcessCluster::start(&[], true).await;
    let report = run_stop(&defective).await;
    assert!(!report.passed);
    assert!(
        report.steps.iter().all(|step| step.ready_failures > 0),
        "{}",
        report.markdown()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unrelated_process_is_never_signaled() {
    let cluster = ProcessCluster::start(&[], false).await;
    let text = std::fs::read_to_string(&cluster.file).unwrap();
    let mut tampered: serde_json::Value = serde_json::from_str(&text).unwrap();
    tampered["nodes"][0]["pid"] = json!(std::process::id());
    std::fs::write(&cluster.file, tampered.to_string()).unwrap();
    let error = faults::run(
        &open_harness(&cluster.file),
        &fault_options(&cluster.castor),
        FaultTest::Kill,
        environment(),
    )
    .await;
    let error = format!("{:#}", error.unwrap_err());
    assert!(error.contains("does not run"), "{error}");
}
