//! Tests report rendering, including hostile records, and the files that a run writes.

use std::collections::BTreeSet;
use std::path::Path;

use castor_loadtest::environment::RunEnvironment;
use castor_loadtest::report;
use castor_loadtest::run::{
    LatencySummary, LineStyle, Plot, PlotMark, ReportTable, RunCompletion, RunKind, RunRecord,
};
use quick_xml::Reader;
use quick_xml::events::Event;

use crate::fake_cas::ServerDefect;
use crate::setup::{
    FakeCluster, for_each_case, interrupt, loadtest_command, run, wait_for_files, wait_for_output,
};

/// The allowed elements of a page; none of them loads or runs anything.
const ELEMENTS: &str = "a b body caption circle code dd details div dl dt figcaption figure footer g h1 h2 head \
    header html li line main meta ol p path rect section small span style summary svg table \
    tbody td text th thead title tr ul";
const ATTRIBUTES: &str = "aria-hidden aria-label charset class content cx cy d data-of height href http-equiv id \
    lang name preserveAspectRatio r role scope viewBox width x x1 x2 y y1 y2";

/// A record in which every text is `text`.
fn record_with_text(text: &str) -> RunRecord {
    let environment = RunEnvironment {
        time: text.to_owned(),
        command: text.to_owned(),
        commit: text.to_owned(),
        version: text.to_owned(),
        processor: text.to_owned(),
        processors: 2,
        memory_mib: 4_000,
        system: text.to_owned(),
        seed: 7,
    };
    let mut run = RunRecord::new(RunKind::Faults, text, environment);
    run.add_figure_with_note(text, 1.5, text, text)
        .add_series(text, text, vec![(0.0, 1.0), (1.0, 3.0)])
        .add_panel_series(text, text, text, vec![(0.5, 2.0)])
        .add_note(text)
        .fail(text);
    run.marks = vec![PlotMark::new(0.2, text), PlotMark::new(0.4, text)];
    run.marks[1].until = Some(0.9);
    let mut table = ReportTable::new(text, &[text, text]);
    table.add_row([text.into(), 1.0.into()]);
    run.tables.push(table);
    let mut plot = Plot::new(text, text, text);
    plot.add_line(text, LineStyle::Dots, vec![(1.0, 2.0)])
        .add_line(text, LineStyle::Dashed, vec![(0.0, 0.0), (1.0, 2.0)]);
    plot.marks = run.marks.clone();
    run.plots.push(plot);
    run.latencies.push(LatencySummary {
        name: text.to_owned(),
        count: 1_000,
        unit: text.to_owned(),
        percentiles: vec![(50.0, 1.0), (99.0, 30.0), (100.0, 50.0)],
    });
    run.verdict.verified = 10;
    run.verdict.wrong = 1;
    run.verdict.kinds = vec![(text.to_owned(), 1)];
    run.verdict.examples = vec![text.to_owned()];
    run.ended = RunCompletion::Interrupted;
    run
}

/// Elements, attributes and values of a page, which must be well-formed.
fn parse_page(page: &str) -> (BTreeSet<String>, BTreeSet<String>, Vec<String>) {
    let (mut elements, mut attributes, mut values) = (BTreeSet::new(), BTreeSet::new(), vec![]);
    let mut reader = Reader::from_str(page);
    loop {
        match reader.read_event().expect("well-formed") {
            Event::Start(tag) | Event::Empty(tag) => {
                elements.insert(tag.name().as_ref().to_owned());
                for attribute in tag.attributes() {
                    let attribute = attribute.expect("well-formed");
                    attributes.insert(attribute.key.as_ref().to_owned());
                    values.push(attribute.value.into_owned());
                }
            }
            Event::Eof => return (elements, attributes, values),
            Event::Comment(_) | Event::CData(_) | Event::PI(_) => {
                panic!("unexpected comment, CDATA or processing instruction")
            }
            _ => {}
        }
    }
}

#[test]
fn record_text_is_always_escaped() {
    for hostile in [
        "<script>alert(1)</script>",
        "\"><img src=x onerror=alert(1)>",
        "' onmouseover='alert(1)",
        "</title></style></svg><script src=//example.org/x></script>",
        "]]><!-- & &lt;script&gt; -->",
        "\u{1b}[2J\u{0}\u{202e}<iframe>",
        "javascript:alert(1)",
    ] {
        let run = record_with_text(hostile);
        let page = report::render_page(&[run.clone(), run.clone()]);
        let (elements, attributes, values) = parse_page(&page);
        let allowed = |list: &str, found: &BTreeSet<String>| {
            let is_listed =
                |name: &&String| list.split(' ').any(|allowed| allowed == name.as_str());
            let unknown: Vec<_> = found.iter().filter(|name| !is_listed(name)).collect();
            assert!(unknown.is_empty(), "{hostile:?} gave {unknown:?}");
        };
        allowed(ELEMENTS, &elements);
        allowed(ATTRIBUTES, &attributes);
        assert!(values.iter().all(|value| !value.contains(['<', '\u{1b}'])));
        assert!(page.contains("default-src 'none'") && !page.contains("url("));
        assert!(!page.contains("href=\"j") && !page.contains('\u{202e}'));
        let summary = report::render_markdown(&[run]);
        assert!(!summary.contains('\u{1b}') && !summary.contains('\u{202e}'));
        for line in summary.lines() {
            // The command is a code span, in which only the closing backtick is markup.
            let code = line.starts_with('`') && line.matches('`').count() == 2;
            assert!(code || !line.contains('<'), "{line}");
        }
    }
    // Keep the allowlist minimal: a page of ordinary records must use every element in it.
    let (elements, ..) = parse_page(&report::render_page(&[
        record_with_text("plain"),
        record_with_text("plain"),
    ]));
    assert_eq!(elements.len(), ELEMENTS.split(' ').count(), "{elements:?}");
}

#[test]
fn empty_and_extreme_records_render() {
    let mut runs = vec![RunRecord::new(
        RunKind::Bench,
        "nothing",
        RunEnvironment::default(),
    )];
    let mut extreme = record_with_text("odd");
    for points in [
        vec![],
        vec![(0.0, 0.0)],
        vec![(-5.0, -1e300), (1e300, 1e300)],
        vec![(3.0, 1.0), (1.0, 2.0), (2.0, 1e-300)],
    ] {
        extreme.add_series("s", "", points.clone());
        let mut plot = Plot::new("p", "s", "");
        plot.add_line("l", LineStyle::Line, points.clone());
        extreme.plots.push(plot.clone());
        extreme
            .plots
            .push(plot.with_log(castor_loadtest::run::LogAxes::Both));
        extreme.latencies.push(LatencySummary {
            name: "l".to_owned(),
            count: 0,
            unit: "ms".to_owned(),
            percentiles: points,
        });
    }
    runs.push(extreme);
    let page = report::render_page(&runs);
    parse_page(&page);
    assert!(!page.contains("NaN") && !page.contains("inf"), "{page}");
    assert!(page.contains("No response was checked") && !report::render_markdown(&runs).is_empty());
}

#[test]
fn empty_section_has_no_heading() {
    let mut run = RunRecord::new(RunKind::Bench, "nothing to draw", RunEnvironment::default());
    let mut plot = Plot::new("p", "x", "y");
    plot.add_line("l", LineStyle::Line, Vec::new());
    run.plots.push(plot);
    run.add_series("s", "1/s", Vec::new());
    let page = report::render_page(&[run]);
    for heading in ["Plots", "Latency", "Over time"] {
        assert!(!page.contains(&format!("<h2>{heading}</h2>")), "{heading}");
    }
    assert!(report::render_page(&[record_with_text("all")]).contains("<h2>Plots</h2>"));
}

#[test]
fn undersampled_percentile_is_a_dash() {
    let mut run = RunRecord::new(RunKind::Bench, "few", RunEnvironment::default());
    run.latencies.push(LatencySummary {
        name: "validate".to_owned(),
        count: 99,
        unit: "ms".to_owned(),
        percentiles: vec![(50.0, 1.25), (99.0, 7.75), (99.9, 7.75), (100.0, 8.5)],
    });
    for text in [
        report::render_page(&[run.clone()]),
        report::render_markdown(&[run.clone()]),
    ] {
        assert!(text.contains("1.25") && text.contains("8.5"), "{text}");
        assert!(!text.contains("7.75") && text.contains('–'), "{text}");
        assert!(text.contains("p99 needs 100, p99.9 needs 1,000"), "{text}");
    }
    run.latencies[0].count = 1_000;
    assert!(!report::render_markdown(&[run]).contains("too few"));
}

#[test]
fn long_note_does_not_widen_the_figures_table() {
    let mut run = RunRecord::new(RunKind::Bench, "wide", RunEnvironment::default());
    run.add_figure_with_note("knee", 2.0, "1/s", &"a long remark ".repeat(20));
    let text = report::render_markdown(&[run]);
    let rows = text.lines().filter(|line| line.starts_with('|'));
    assert!(rows.clone().all(|row| row.len() < 80), "{text}");
    assert!(text.contains("- knee: a long remark"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saved_records_render_as_reports() {
    let healthy = FakeCluster::new(&[]).await;
    let defective = FakeCluster::new(&[ServerDefect::WrongUser]).await;
    let mut records = Vec::new();
    for (setup, code) in [(&healthy, 0), (&defective, 1)] {
        let (cluster, record) = (setup.path("cluster.json"), setup.path("r.json"));
        let pairs = "bench pairs --count 40 --cluster";
        run(code, pairs, &[&cluster, "--json", &record]).await;
        records.push(record);
    }
    let page = healthy.path("new/page.html");
    run(0, "report", &[&records[0], &records[1], "--html", &page]).await;
    let page = std::fs::read_to_string(page).unwrap();
    parse_page(&page);
    assert!(page.contains("Passed") && page.contains("Failed") && page.contains("wrong user"));
    assert!(page.contains("Side by side") && page.contains("Latency by percentile"));

    let summary = run(0, "report", &[&records[1]]).await.stdout;
    assert!(summary.contains("**Failed.**") && summary.contains("| validate, ms"));

    std::fs::write(&records[0], "{\"format\":1}").unwrap();
    let bad = run(2, "report", &[&records[0]]).await;
    let expected = "r.json is not the record of a run: missing field";
    assert!(bad.stderr.contains(expected), "{bad:?}");

    let full = run(1, "report --html /dev/full/x.html", &[&records[1]]).await;
    assert!(full.stderr.contains("/dev/full/x.html"), "{full:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_run_still_writes_its_record() {
    let cases = [
        ("bench pairs --count 1000000 --rate 200", 5),
        ("bench race --count 1000000", 5),
        ("bench resend --count 1000000", 5),
        // Its first second is not measured.
        ("bench saturate --time 600 --rate 20", 40),
        ("swarm --minutes 6000 --time-scale 60", 20),
    ];
    for_each_case(cases, |(line, tickets)| async move {
        let setup = FakeCluster::new(&[]).await;
        let (cluster, record) = (setup.path("cluster.json"), setup.path("r.json"));
        let extra_args = ["--cluster", &cluster, "--json", &record];
        let child = loadtest_command(line, &extra_args).spawn().unwrap();
        // Tickets are issued only after the measurement has begun.
        wait_for_files(&setup.folder.path().join("state/used"), tickets).await;
        interrupt(&child);
        let output = wait_for_output(child).await;
        assert_eq!(output.code, Some(0), "{output:?}");
        let last = output.stdout.lines().last().unwrap_or_default();
        assert!(last.starts_with("interrupted: "), "{output:?}");
        assert!(!output.stdout.contains("passed"), "{output:?}");
        let run = RunRecord::read(Path::new(&record)).unwrap();
        assert_eq!(run.ended, RunCompletion::Interrupted);
        assert!(run.verdict.verified > 0 && run.verdict.wrong == 0);
    })
    .await;
}
