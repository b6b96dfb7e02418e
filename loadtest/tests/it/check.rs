//! Tests the history checker with recorded, handwritten and malformed histories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use castor_loadtest::bench::{pairs, race};
use castor_loadtest::check::verdict::SafetyRule;
use castor_loadtest::check::{self, CheckLimits, CheckVerdict};
use castor_loadtest::history::{FaultPhase, HistoryHeader, HistoryLine, HistoryRecorder};
use castor_loadtest::probes::{NegativeProbes, ProbePlan};

use crate::fake_cas::{SHORT_LIFETIME, ServerDefect};
use crate::setup::{FakeCluster, environment, for_each_case};

const TOLERANCE: Duration = Duration::from_millis(100);

fn limits() -> CheckLimits {
    CheckLimits {
        clock_tolerance: TOLERANCE,
        visible_within: Duration::from_millis(1),
        logout_within: Duration::from_millis(1),
        ..CheckLimits::default()
    }
}

/// The history of pairs, races and probes against a fake server.
struct RecordedRun {
    /// The folder of the history, deleted with this value.
    _setup: FakeCluster,
    file: PathBuf,
}

impl RecordedRun {
    async fn new(defects: &[ServerDefect], probing: bool) -> Self {
        let setup = FakeCluster::with_ticket_lifetime(defects, SHORT_LIFETIME).await;
        let file = setup.folder.path().join("history.jsonl");
        let mut harness = setup.harness();
        let lifetimes = HistoryHeader {
            ticket_life_ms: u64::try_from(SHORT_LIFETIME.as_millis()).ok(),
            ..HistoryHeader::default()
        };
        let recorder = HistoryRecorder::create(&file, &harness.cluster, lifetimes).unwrap();
        harness.history = recorder.history();
        let plan = pairs::PairsOptions {
            count: 60,
            concurrency: 4,
            front: false,
            nodes: true,
            rate: Some(100.0),
            replay_every: 3,
        };
        pairs::run(&harness, &plan, environment()).await.unwrap();
        if probing {
            race::run(&harness, 20, 1, environment()).await.unwrap();
            let plan = ProbePlan {
                per_second: 200.0,
                expired_after: SHORT_LIFETIME + 3 * TOLERANCE,
                seed: 7,
            };
            NegativeProbes::start(&harness, plan, 60)
                .finish()
                .await
                .unwrap();
        }
        recorder.close().unwrap();
        Self {
            _setup: setup,
            file,
        }
    }

    fn check(&self) -> CheckVerdict {
        check::run(&self.file, &limits()).unwrap()
    }
}

fn violated_rules(verdict: &CheckVerdict) -> BTreeSet<String> {
    let safety = verdict.safety.iter().filter(|(_, count)| **count > 0);
    let mut violated: BTreeSet<String> = safety.map(|(rule, _)| format!("{rule:?}")).collect();
    let bounded = [
        ("B1", verdict.b1.beyond),
        ("B3", verdict.b3.beyond),
        ("B4", verdict.false_refusals()),
    ];
    let beyond = bounded.iter().filter(|(_, count)| *count > 0);
    violated.extend(beyond.map(|(name, _)| (*name).to_owned()));
    assert_eq!(verdict.passed, violated.is_empty(), "{}", verdict.to_text());
    violated
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn correct_history_passes() {
    let run = RecordedRun::new(&[], true).await;
    let verdict = run.check();
    assert!(violated_rules(&verdict).is_empty(), "{}", verdict.to_text());
    for op in ["login", "issue", "validate", "logout"] {
        assert!(verdict.calls[op] >= 10, "{op}: {}", verdict.to_text());
    }
    assert_eq!(verdict.unknown, 0);
    let text = std::fs::read_to_string(&run.file).unwrap();
    assert!(
        !text.contains(&format!("p{}x", std::process::id())),
        "an unmasked ticket"
    );
    assert!(!text.contains("TGT-"), "the history contains a TGT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_defect_violates_exactly_one_rule() {
    let cases = [
        (ServerDefect::ValidatesTwice, "S1", true),
        (ServerDefect::WrongService, "S2", true),
        (ServerDefect::TicketsNeverExpire, "S3", true),
        (ServerDefect::Resurrects, "S4", true),
        (ServerDefect::IgnoresLogout, "S4", true),
        (ServerDefect::WrongUser, "S5", true),
        (ServerDefect::WrongAttributes, "S5", true),
        (ServerDefect::DelayedSessions, "B1", false),
        (ServerDefect::ForgetsSessions, "B3", false),
        (ServerDefect::RefusesLiveTickets, "B4", true),
    ];
    for_each_case(cases, |(defect, rule, probing)| async move {
        let verdict = RecordedRun::new(&[defect], probing).await.check();
        let expected = BTreeSet::from([rule.to_owned()]);
        assert_eq!(
            violated_rules(&verdict),
            expected,
            "{defect:?}: {}",
            verdict.to_text()
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_response_is_not_a_violation() {
    let verdict = RecordedRun::new(&[ServerDefect::Unavailable], true)
        .await
        .check();
    assert!(
        verdict.passed && verdict.unknown > 10,
        "{}",
        verdict.to_text()
    );
}

/// Writes the lines with numbers, a header and an end marker.
fn write_history(folder: &Path, lines: &[&str]) -> PathBuf {
    let file = folder.join("by-hand.jsonl");
    let mut text = r#"{"i":1,"history":1,"about":{"doors":["n1","n2"]}}"#.to_owned();
    text.push('\n');
    for (line, number) in lines.iter().zip(2..) {
        text.push_str(&format!("{{\"i\":{number},{line}}}\n"));
    }
    text.push_str(&format!("{{\"i\":{},\"end\":true}}\n", lines.len() + 2));
    std::fs::write(&file, text).unwrap();
    file
}

const LOGIN: &str =
    r#""proc":1,"node":"n1","f":"login","in":{"user":"a"},"t0":0,"t1":1000,"out":"ok:s1""#;

fn issue_line(process: u32, node: &str, t0: u64, outcome: &str) -> String {
    format!(
        r#""proc":{process},"node":"{node}","f":"issue","in":{{"session":"s1","service":"x"}},"t0":{t0},"t1":{},"out":"{outcome}""#,
        t0 + 1000
    )
}

fn logout_line(t0: u64) -> String {
    format!(
        r#""proc":8,"node":"n1","f":"logout","in":{{"session":"s1"}},"t0":{t0},"t1":{},"out":"ok""#,
        t0 + 1000
    )
}

fn check_lines(lines: &[&str]) -> CheckVerdict {
    let folder = tempfile::tempdir().unwrap();
    check::run(
        &write_history(folder.path(), lines),
        &CheckLimits::default(),
    )
    .unwrap()
}

#[test]
fn untested_rule_is_not_reported_as_within_bounds() {
    let second = 1_000_000;
    let json = |verdict: &CheckVerdict| serde_json::to_value(verdict).unwrap();
    let login_only = check_lines(&[LOGIN]);
    for rule in ["b1", "b2", "b3"] {
        let bounded = &json(&login_only)[rule];
        assert_eq!(bounded["looked_at"], 0, "{rule}");
        assert!(bounded["within"].is_null() && bounded["longest_us"].is_null());
    }
    assert!(
        login_only
            .to_text()
            .contains("nothing was asked that could show it")
    );
    // A ticket and a logout at 2 s, followed by either a timely refusal or a much later ticket.
    let before = issue_line(2, "n1", second, "ok:t1");
    let logged_out = logout_line(2 * second);
    let refusal = issue_line(2, "n1", 3 * second, "fail:form");
    let timely = json(&check_lines(&[LOGIN, &before, &logged_out, &refusal]));
    let expect = |rule: &str,
                  checked: u64,
                  within: Option<u64>,
                  beyond: u64,
                  verdict: &serde_json::Value| {
        let stats = &verdict[rule];
        assert_eq!(stats["looked_at"], checked, "{rule}: {stats}");
        assert_eq!(
            stats["within"],
            serde_json::json!(within),
            "{rule}: {stats}"
        );
        assert_eq!(stats["beyond"], beyond, "{rule}: {stats}");
    };
    expect("b1", 1, Some(0), 0, &timely);
    expect("b2", 1, Some(0), 0, &timely);
    expect("b3", 1, None, 0, &timely);
    let late = issue_line(2, "n2", 9 * second, "ok:t2");
    let late = json(&check_lines(&[LOGIN, &before, &logged_out, &late]));
    expect("b2", 1, Some(0), 1, &late);
}

#[test]
fn fault_relaxes_only_the_bounded_rules() {
    let second = 1_000_000;
    let begin = r#""nemesis":"cut n2","phase":"begin","t":1500000"#;
    let end = r#""nemesis":"cut n2","phase":"end","t":4000000"#;
    // After a logout at 2 s, the partitioned n2 still issues tickets at 3 s and 10 s.
    let logged_out = logout_line(2 * second);
    let cut_off = issue_line(2, "n2", 3 * second, "ok:t1");
    let healed = issue_line(2, "n2", 10 * second, "ok:t2");
    let tolerated = check_lines(&[LOGIN, begin, &logged_out, &cut_off, end]);
    assert!(
        tolerated.passed && tolerated.b2.within == Some(1),
        "{}",
        tolerated.to_text()
    );
    let late = check_lines(&[LOGIN, begin, &logged_out, &cut_off, end, &healed]);
    assert_eq!(
        late.violation_count(SafetyRule::S4),
        1,
        "{}",
        late.to_text()
    );
    // A session that n2 itself has refused must never work there again, cut off or not.
    let refusal = issue_line(2, "n2", 2 * second + 500_000, "fail:form");
    let revived = check_lines(&[LOGIN, begin, &logged_out, &refusal, &cut_off, end]);
    assert_eq!(
        revived.violation_count(SafetyRule::S4),
        1,
        "{}",
        revived.to_text()
    );
    // A refusal confirms an unacknowledged logout only outside a fault. During one, the node may
    // have started alone without sessions.
    let unanswered = logged_out.replace(r#""t1":2001000,"out":"ok""#, r#""out":"unknown""#);
    assert_ne!(unanswered, logged_out);
    let lines = [LOGIN, begin, &unanswered, &refusal, &cut_off, end];
    let unconfirmed = check_lines(&lines);
    assert!(unconfirmed.passed, "{}", unconfirmed.to_text());
    let confirmed = check_lines(&[LOGIN, &unanswered, &refusal, &cut_off]);
    assert_eq!(
        confirmed.violation_count(SafetyRule::S4),
        1,
        "{}",
        confirmed.to_text()
    );
    // A ticket that is refused during a fault is counted separately, with its own limit.
    let ticket = issue_line(2, "n1", 2 * second, "ok:t3");
    let refused = r#""proc":4,"node":"n2","f":"validate","in":{"ticket":"t3","service":"x"},"t0":2100000,"t1":2200000,"out":"fail:INVALID_TICKET""#;
    let lines = [LOGIN, begin, ticket.as_str(), refused, end];
    let verdict = check_lines(&lines);
    assert_eq!(verdict.b4["cut n2"].refused, 1, "{}", verdict.to_text());
    assert!(!verdict.passed);
    let folder = tempfile::tempdir().unwrap();
    let lenient = CheckLimits {
        refused_max: 1,
        ..CheckLimits::default()
    };
    assert!(
        check::run(&write_history(folder.path(), &lines), &lenient)
            .unwrap()
            .passed
    );
}

#[test]
fn malformed_history_error_has_line_and_reason() {
    let folder = tempfile::tempdir().unwrap();
    let error_for =
        |file: &Path, limits: &CheckLimits| check::run(file, limits).unwrap_err().to_string();
    let limits = CheckLimits::default();
    let orphan = issue_line(2, "n1", 5, "ok:t1");
    let unknown = r#""proc":2,"node":"n1","f":"probe","t0":5,"out":"unknown""#;
    let again = r#""proc":2,"node":"n1","f":"probe","t0":9,"t1":10,"out":"ok""#;
    let overlap = r#""proc":1,"node":"n1","f":"probe","t0":9,"t1":10,"out":"ok""#;
    let unmatched_end = r#""nemesis":"cut","phase":"end","t":5"#;
    for (lines, line, expected) in [
        (vec![orphan.as_str()], 2, "login is not in the history"),
        (vec![LOGIN, unknown, again], 4, "process 2 calls again"),
        (vec![LOGIN, overlap], 3, "before its last call ended"),
        (vec![LOGIN, LOGIN], 3, "was logged in before"),
        (vec![unmatched_end], 2, "ends without having begun"),
        (vec![LOGIN, "\"f\":\"jump\""], 3, "\"f\" is \"jump\""),
    ] {
        let file = write_history(folder.path(), &lines);
        let error = error_for(&file, &limits);
        let location = format!("{}:{line}: ", file.display());
        assert!(
            error.starts_with(&location) && error.contains(expected),
            "{error}"
        );
    }
    let file = write_history(folder.path(), &[LOGIN, again]);
    let text = std::fs::read_to_string(&file).unwrap();
    let error_for_text = |text: &str| {
        std::fs::write(&file, text).unwrap();
        error_for(&file, &limits)
    };
    let lines: Vec<&str> = text.lines().collect();
    assert!(error_for_text(&text[..text.len() - 15]).contains(":4: the file ends within"));
    assert!(
        error_for_text(&format!("{}\n", lines[..3].join("\n"))).contains("without its last line")
    );
    assert!(
        error_for_text(&format!("{}\n{}\n{}\n", lines[0], lines[2], lines[3]))
            .contains("lines are missing")
    );
    assert!(error_for_text(&lines[1].repeat(900)).contains("longer than"));
    assert!(error_for_text("").contains("empty"));
    let tiny = CheckLimits {
        entries_max: 0,
        ..CheckLimits::default()
    };
    assert!(error_for(&write_history(folder.path(), &[LOGIN]), &tiny).contains("--entries-max"));
    assert!(error_for(&folder.path().join("none"), &limits).contains("none"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recorder_reports_write_errors() {
    let setup = FakeCluster::new(&[]).await;
    let harness = setup.harness();
    let recorder = HistoryRecorder::create(
        Path::new("/dev/full"),
        &harness.cluster,
        HistoryHeader::default(),
    );
    let recorder = recorder.unwrap();
    recorder.history().mark_fault("none", FaultPhase::Begin);
    let error = format!("{:#}", recorder.close().unwrap_err());
    assert!(error.contains("/dev/full"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_queue_blocks_without_losing_lines() {
    let setup = FakeCluster::new(&[]).await;
    let harness = setup.harness();
    let file = setup.folder.path().join("many.jsonl");
    let recorder =
        HistoryRecorder::create(&file, &harness.cluster, HistoryHeader::default()).unwrap();
    let history = recorder.history();
    let writers: Vec<_> = (0..4)
        .map(|_| {
            let history = history.clone();
            std::thread::spawn(move || {
                for _ in 0..100_000 {
                    history.mark_fault("x", FaultPhase::Begin);
                }
            })
        })
        .collect();
    for writer in writers {
        writer.join().unwrap();
    }
    let stats = recorder.close().unwrap();
    assert_eq!(stats.lines, 400_002);
    assert!(stats.stalls > 0, "{stats:?}: the queue was never full");
    let text = std::fs::read_to_string(&file).unwrap();
    let last = text.lines().last().unwrap();
    assert_eq!(
        HistoryLine::parse(last).unwrap(),
        (400_002, HistoryLine::End)
    );
}
