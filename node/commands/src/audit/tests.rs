//! Tests of `castor audit`, using files in the format that nodes write.

use std::io::Write as _;

use super::*;
use lines::AuditLine;

const DAY: &str = "2018-10-01";

fn event_line(action: &str, when: &str, node: &str) -> String {
    format!(
        r#"{{"who":"jane","what":"ST-12-*****aaa","action":"{action}","application":"CAS","when":"{when}","clientIpAddress":"198.51.100.7","serverIpAddress":"192.0.2.1","node":"{node}"}}"#
    )
}

fn new_tally(from: &str, to: &str, nodes: &[&str]) -> AuditTally {
    let nodes: Vec<String> = nodes.iter().map(|n| (*n).to_owned()).collect();
    AuditTally::new(ReportInterval::parse(from, to).unwrap(), &nodes).unwrap()
}

fn feed_line(tally: &mut AuditTally, line: &str) {
    tally.add_line(AuditLine::Complete(line.as_bytes()));
}

#[test]
fn interval_accepts_days_and_exact_times() {
    let days = |from, to| ReportInterval::parse(from, to).map(ReportInterval::format_days);
    for (from, to, expected) in [
        (DAY, DAY, "1"),
        (DAY, "2018-10-15", "15"),
        ("2018-10-01T00:00:00Z", "2018-10-15", "15"),
        ("2018-10-01T08:00:00Z", "2018-10-01T20:00:00Z", "0.5"),
        ("2018-10-01T02:00:00+02:00", DAY, "1"),
    ] {
        assert_eq!(days(from, to).unwrap(), expected, "{from} {to}");
    }
    for (from, to) in [
        ("2018-10-02", DAY),
        ("2018-13-01", "2018-13-02"),
        ("yesterday", DAY),
        ("", ""),
        ("2018-10-01T08:00:00Z", "2018-10-01T08:00:00Z"),
        (DAY, "+009999-12-31"),
        ("9999-12-31", "9999-12-31"),
    ] {
        assert!(days(from, to).is_err(), "{from} {to}");
    }
    let interval = ReportInterval::parse(DAY, DAY).unwrap();
    let noon = interval.from_ms + 12 * 3_600_000;
    let (half, is_truncated) = interval.truncate_at(noon);
    assert_eq!(
        (half.unwrap().format_days().as_str(), is_truncated),
        ("0.5", true)
    );
    assert_eq!(interval.truncate_at(i64::MAX), (Some(interval), false));
    assert_eq!(interval.truncate_at(0), (None, true));
}

#[test]
fn omitted_dates_default_to_today() {
    let now = "2026-10-03T15:00:00Z".parse().unwrap();
    let parse = |from, to| ReportInterval::from_args(from, to, now);
    let (today, yesterday) = ("2026-10-03", "2026-10-02");
    for (from, to, expected) in [
        (None, None, (today, today)),
        (Some(yesterday), None, (yesterday, today)),
        (None, Some(yesterday), (yesterday, yesterday)),
        (
            None,
            Some("2026-10-03T01:00:00+02:00"),
            (yesterday, "2026-10-02T23:00:00Z"),
        ),
    ] {
        assert_eq!(
            parse(from, to).unwrap(),
            ReportInterval::parse(expected.0, expected.1).unwrap(),
            "{from:?} {to:?}"
        );
    }
    assert!(
        parse(None, Some("soon"))
            .unwrap_err()
            .to_string()
            .contains("soon")
    );
    assert!(parse(Some("2026-10-04"), None).is_err());
}

/// The averages that a university published for the first half of October 2018.
const PUBLISHED_AVERAGES: [(AuditAction, u64, &str); 9] = [
    (AuditAction::AuthenticationEventTriggered, 67_183, "67,183"),
    (AuditAction::AuthenticationSuccess, 21_905, "21,905"),
    (AuditAction::AuthenticationFailed, 2_126, "2,126"),
    (AuditAction::ServiceTicketCreated, 32_612, "32,612"),
    (AuditAction::ServiceTicketNotCreated, 15, "15"),
    (AuditAction::ServiceTicketValidated, 22_224, "22,224"),
    (AuditAction::ServiceTicketValidateFailed, 509, "509"),
    (AuditAction::TicketGrantingTicketCreated, 21_457, "21,457"),
    (AuditAction::TicketGrantingTicketDestroyed, 10_109, "10,109"),
];

#[test]
fn report_reproduces_published_table() {
    let mut tally = new_tally(DAY, "2018-10-15", &[]);
    for (action, per_day, _) in PUBLISHED_AVERAGES {
        let index = AuditAction::ALL
            .iter()
            .position(|(a, _)| *a == action)
            .unwrap();
        tally.totals[index] = per_day * 15;
    }
    for node in ["cas3", "cas1", "cas2"] {
        feed_line(
            &mut tally,
            &event_line("SESSIONS_LISTED", "2018-10-07T01:00:00Z", node),
        );
    }
    let text = report::render_text(&tally);
    let rows: Vec<&str> = text.lines().skip(3).take(9).collect();
    for ((action, per_day, formatted), row) in PUBLISHED_AVERAGES.iter().zip(&rows) {
        assert_eq!(tally.total(*action), per_day * 15);
        assert!(row.ends_with(&format!(" {formatted}")), "{row}");
    }
    assert!(rows[0].ends_with(" 1,007,745   67,183"), "{text}");
    let listed = text
        .lines()
        .find(|l| l.starts_with("Sessions Listed"))
        .unwrap();
    assert!(listed.ends_with(" 3       <1"), "{listed}");
    assert_eq!(tally.event_count(), 178_140 * 15 + 3);
    assert_eq!(report::collect_warnings(&tally), Vec::<String>::new());
    let json = report::render_json(&tally);
    assert_eq!(
        json["events"][8]["name"],
        "Ticket Granting Ticket Destroyed"
    );
    assert_eq!(json["events"][8]["per_day"], 10_109.0);
    assert_eq!(json["nodes"][2]["node"], "cas3");
    assert_eq!(json["other_events"][0]["per_day"], 0.2);
}

#[test]
fn malformed_and_out_of_range_lines_are_counted_separately() {
    let good = event_line("AUTHENTICATION_FAILED", "2018-10-01T12:00:00Z", "cas1");
    let mut tally = new_tally(DAY, DAY, &[]);
    for text in [
        good.clone(),
        String::new(),
        "  ".to_owned(),
        event_line("AUTHENTICATION_FAILED", "2018-10-02T00:00:00Z", "cas1"),
        event_line("AUTHENTICATION_FAILED", "2018-09-30T23:59:59.999Z", "cas1"),
        event_line("SOMETHING_NEW", "2018-10-01T12:00:00Z", "cas1"),
        event_line("LOGOUT_FAILED", "2018-10-01T00:00:00.000Z", "cas1"),
        // The remaining lines are malformed.
        good[..good.len() / 2].to_owned(),
        "[]".to_owned(),
        "\u{0}".to_owned(),
        event_line("AUTHENTICATION_FAILED", "noon", "cas1"),
        event_line("AUTHENTICATION_FAILED", "2018-10-01T12:00:00Z", "No Node"),
        r#"{"level":"INFO","message":"a line of the log"}"#.to_owned(),
    ] {
        feed_line(&mut tally, &text);
    }
    tally.add_line(AuditLine::TooLong);
    tally.add_line(AuditLine::Complete(b"\xff\xfe"));
    assert_eq!(
        (tally.event_count(), tally.out_of_range, tally.malformed),
        (3, 2, 8)
    );
    assert_eq!(tally.unknown["SOMETHING_NEW"], 1);
    let text = report::render_text(&tally);
    assert!(text.contains(" (1 day), 1 node\n"), "{text}");
    assert!(text.contains("unknown: SOMETHING_NEW"), "{text}");
    assert!(text.contains("Logout Failed"), "{text}");
    assert!(
        text.contains("2 lines outside the interval, 8 broken"),
        "{text}"
    );
    let warnings = report::collect_warnings(&tally).join("\n");
    assert_eq!(
        warnings,
        "8 lines are not events\n1 event has an unknown action"
    );
}

#[test]
fn node_and_action_names_are_bounded() {
    let mut tally = new_tally(DAY, DAY, &[]);
    for n in 0..100 {
        let node = format!("cas{n}");
        let action = format!("NEW_{n}{}", "X".repeat(10_000));
        feed_line(
            &mut tally,
            &event_line(&action, "2018-10-01T12:00:00Z", &node),
        );
    }
    assert_eq!((tally.nodes.len(), tally.node_overflow), (64, 36));
    assert_eq!((tally.unknown.len(), tally.unknown_overflow), (20, 80));
    assert!(tally.unknown.keys().all(|name| name.len() <= 64));
    assert_eq!(tally.event_count(), 100);
    assert!(AuditTally::new(tally.interval, &["No Node".to_owned()]).is_err());
}

/// Simulates a day with one event every `period_secs` on each node, except where `is_silent`
/// returns true.
fn warnings_for_day(is_silent: impl Fn(&str, i64) -> bool, period_secs: i64) -> Vec<String> {
    let mut tally = new_tally(DAY, DAY, &["cas1", "cas2", "cas3", "cas4"]);
    for n in 0..86_400 / period_secs {
        let second = n * period_secs;
        let when = interval::format_time(tally.interval.from_ms + second * 1000);
        for node in ["cas1", "cas2", "cas3"] {
            if !is_silent(node, second) {
                feed_line(
                    &mut tally,
                    &event_line("SERVICE_TICKET_CREATED", &when, node),
                );
            }
        }
    }
    report::collect_warnings(&tally)
}

#[test]
fn gaps_in_node_logs_are_reported() {
    let hour = 3600;
    let missing = "cas4 has no lines in the interval";
    for (name, is_silent, period_secs, expected) in [
        (
            "no gaps",
            Box::new(|_: &str, _| false) as Box<dyn Fn(&str, i64) -> bool>,
            30,
            vec![],
        ),
        (
            "stops",
            Box::new(move |node, s| node == "cas2" && s >= 20 * hour),
            30,
            vec!["cas2 stops at 2018-10-01T19:59:30Z while the other nodes recorded 960 events"],
        ),
        (
            "begins late",
            Box::new(move |node, s| node == "cas3" && s < hour),
            30,
            vec!["cas3 begins at 2018-10-01T01:00:00Z while the other nodes recorded 240 events"],
        ),
        (
            "a gap",
            Box::new(move |node, s| node == "cas1" && (hour..3 * hour).contains(&s)),
            30,
            vec![
                "cas1 is silent from 2018-10-01T01:00:00Z to 2018-10-01T03:00:00Z while the other nodes recorded 480 events",
            ],
        ),
        // A gap is not reported if the other nodes were nearly idle.
        (
            "quiet night",
            Box::new(move |node, s| node == "cas1" && (hour..3 * hour).contains(&s)),
            600,
            vec![],
        ),
    ] {
        let mut warnings = warnings_for_day(is_silent, period_secs);
        assert_eq!(warnings.pop().as_deref(), Some(missing), "{name}");
        assert_eq!(warnings, expected, "{name}");
    }
}

fn run_report(args: &[&str]) -> CommandResult {
    use clap::Parser as _;
    let argv = ["castor", "audit", "report"].iter().chain(args);
    match super::super::Cli::try_parse_from(argv).unwrap().command {
        super::super::Command::Audit(args) => run(args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn report_distinguishes_usage_errors_from_failures() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &[u8]| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let good = file(
        "a.log",
        event_line("AUTHENTICATION_SUCCESS", "2018-10-01T01:00:00Z", "cas1").as_bytes(),
    );
    let gzip = file("b.log.gz", &[0x1f, 0x8b, 8, 0]);
    let missing = dir.path().join("none").display().to_string();
    let folder = dir.path().display().to_string();
    let write_config = |text: &str| file("castor.toml", text.as_bytes());
    let dates = ["--from", DAY, "--to", DAY];
    let report = |extra: &[&str]| run_report(&[&dates, extra].concat());
    report(&[&good]).unwrap();
    report(&[&good, "--json"]).unwrap();
    let with_file = write_config(&format!(
        "[audit]\noutput=\"file\"\nfile={good:?}\n[node]\nname=\"cas1\""
    ));
    report(&["--config", &with_file]).unwrap();
    for invalid in [vec![gzip.as_str()], vec![&good, &good], vec![&folder]] {
        assert!(
            matches!(report(&invalid), Err(CommandError::Usage(_))),
            "{invalid:?}"
        );
    }
    assert!(matches!(
        report(&[&good, &missing]),
        Err(CommandError::Failed(_))
    ));
    let without_file = write_config("[node]\nname=\"cas1\"");
    assert!(matches!(
        report(&["--config", &without_file]),
        Err(CommandError::Usage(_))
    ));
    let future = run_report(&["--from", "2900-01-01", "--to", "2900-01-02", &good]);
    assert!(matches!(future, Err(CommandError::Usage(_))), "{future:?}");
}

#[test]
fn tail_filters_and_formats_events() {
    let text = event_line("AUTHENTICATION_FAILED", "2018-10-01T12:00:00Z", "cas1");
    let filter = |actions: &[&str], user: Option<&str>| {
        let actions: Vec<String> = actions.iter().map(|a| (*a).to_owned()).collect();
        EventFilter::new(&actions, user.map(str::to_owned)).unwrap()
    };
    let render = |text: &str, filter: &EventFilter| format_line(text.as_bytes(), filter, false);
    let plain = "2018-10-01T12:00:00Z cas1 AUTHENTICATION_FAILED jane 198.51.100.7 ST-12-*****aaa";
    for (filter, is_shown) in [
        (filter(&[], None), true),
        (filter(&["authentication_failed"], Some("jane")), true),
        (
            filter(&["LOGOUT_FAILED", "AUTHENTICATION_FAILED"], None),
            true,
        ),
        (filter(&["LOGOUT_FAILED"], None), false),
        (filter(&[], Some("joe")), false),
    ] {
        let expected = is_shown.then(|| plain.to_owned());
        assert_eq!(render(&text, &filter), expected, "{filter:?}");
    }
    let no_filter = filter(&[], None);
    let malicious = text.replace("jane", "\\u001b[2Jjane\\nroot\\u009b");
    let output = render(&malicious, &no_filter).unwrap();
    assert!(output.contains("\\u{1b}[2Jjane\\nroot\\u{9b}"), "{output}");
    assert_eq!(
        render("no \u{7}event", &no_filter).as_deref(),
        Some("no \\u{7}event")
    );
    assert_eq!(render("no event", &filter(&[], Some("jane"))), None);
    assert_eq!(
        format_line(text.as_bytes(), &no_filter, true),
        Some(text.clone())
    );
    let with_controls = text.replace("jane", "\u{9b}2J\u{7f}");
    assert_eq!(
        format_line(with_controls.as_bytes(), &no_filter, true),
        Some(text.replace("jane", "\\u009b2J\\u007f"))
    );
    assert!(EventFilter::new(&["NONSENSE".to_owned()], None).is_err());
}

fn poll_lines(follower: &mut FileFollower) -> Vec<String> {
    let mut lines = Vec::new();
    let mut on_line = |line: &[u8]| {
        lines.push(String::from_utf8(line.to_vec()).unwrap());
        Ok(())
    };
    follower.poll(&mut on_line).unwrap();
    lines
}

#[test]
fn follower_survives_rotation_and_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    std::fs::write(&path, "one\ntwo\nthree\nfo").unwrap();
    let mut file = std::fs::OpenOptions::new()
        .append(true)
        .open(&path)
        .unwrap();
    let mut follower = FileFollower::open(&path, 2).unwrap();
    assert_eq!(poll_lines(&mut follower), ["two", "three"]);
    file.write_all(b"ur\nfive\n").unwrap();
    assert_eq!(poll_lines(&mut follower), ["four", "five"]);
    std::fs::rename(&path, dir.path().join("audit.log.1")).unwrap();
    file.write_all(b"six\n").unwrap();
    assert_eq!(poll_lines(&mut follower), ["six"]);
    file.write_all(b"seven\n").unwrap();
    std::fs::write(&path, "eight\n").unwrap();
    assert_eq!(poll_lines(&mut follower), ["seven", "eight"]);
    // Truncated and written again in place.
    std::fs::write(&path, "9\n").unwrap();
    assert_eq!(poll_lines(&mut follower), ["9"]);
    let long = format!("{}\nten\n", "x".repeat(lines::MAX_LINE_BYTES + 1));
    std::fs::OpenOptions::new()
        .append(true)
        .open(&path)
        .unwrap()
        .write_all(long.as_bytes())
        .unwrap();
    assert_eq!(poll_lines(&mut follower), ["ten"]);
    for (lines, expected) in [(0, vec![]), (1, vec!["ten"])] {
        assert_eq!(
            poll_lines(&mut FileFollower::open(&path, lines).unwrap()),
            expected
        );
    }
    assert!(FileFollower::open(&dir.path().join("none"), 1).is_err());
}

#[test]
fn wait_returns_when_file_grows() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    std::fs::write(&path, "").unwrap();
    let watcher = follow::watch_parent_directory(&path);
    let mut follower = FileFollower::open(&path, 10).unwrap();
    assert_eq!(poll_lines(&mut follower), Vec::<String>::new());
    std::fs::write(&path, "one\n").unwrap();
    let mut output = Vec::new();
    for _ in 0..30 {
        watcher.wait();
        output.extend(poll_lines(&mut follower));
        if !output.is_empty() {
            break;
        }
    }
    assert_eq!(output, ["one"]);
}
