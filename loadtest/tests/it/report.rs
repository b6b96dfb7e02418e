//! Tests records and reports: that a hostile record cannot change a page, and how a run gets to its
//! files.

use std::collections::BTreeSet;
use std::path::Path;

use castor_loadtest::environment::Environment;
use castor_loadtest::report;
use castor_loadtest::run::{Ended, Kind, Latency, Mark, Plot, Run, Style, Table};
use quick_xml::Reader;
use quick_xml::events::Event;

use crate::fake_cas::Defect;
use crate::setup::{Setup, each, finish, interrupt, program, run, until_there};

/// The allowed elements of a page; none of them loads or runs anything.
const ELEMENTS: &str = "a b body caption circle code dd details div dl dt figcaption figure footer g h1 h2 head \
    header html li line main meta ol p path rect section small span style summary svg table \
    tbody td text th thead title tr ul";
const ATTRIBUTES: &str = "aria-hidden aria-label charset class content cx cy d data-of height href http-equiv id \
    lang name preserveAspectRatio r role scope viewBox width x x1 x2 y y1 y2";

/// A record in which every text is `text`.
fn full(text: &str) -> Run {
    let environment = Environment {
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
    let mut run = Run::new(Kind::Faults, text, environment);
    run.figure_with(text, 1.5, text, text)
        .sampled(text, text, vec![(0.0, 1.0), (1.0, 3.0)])
        .sampled_in(text, text, text, vec![(0.5, 2.0)])
        .note(text)
        .failed(text);
    run.marks = vec![Mark::at(0.2, text), Mark::at(0.4, text)];
    run.marks[1].until = Some(0.9);
    let mut table = Table::new(text, &[text, text]);
    table.row([text.into(), 1.0.into()]);
    run.tables.push(table);
    let mut plot = Plot::new(text, text, text);
    plot.line(text, Style::Dots, vec![(1.0, 2.0)]).line(
        text,
        Style::Dashed,
        vec![(0.0, 0.0), (1.0, 2.0)],
    );
    plot.marks = run.marks.clone();
    run.plots.push(plot);
    run.latencies.push(Latency {
        name: text.to_owned(),
        count: 1_000,
        unit: text.to_owned(),
        percentiles: vec![(50.0, 1.0), (99.0, 30.0), (100.0, 50.0)],
    });
    run.verdict.judged = 10;
    run.verdict.wrong = 1;
    run.verdict.kinds = vec![(text.to_owned(), 1)];
    run.verdict.examples = vec![text.to_owned()];
    run.ended = Ended::Interrupted;
    run
}

/// Elements, attributes and values of a page, which must be well-formed.
fn parts(page: &str) -> (BTreeSet<String>, BTreeSet<String>, Vec<String>) {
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
            Event::Comment(_) | Event::CData(_) | Event::PI(_) => panic!("not ours"),
            _ => {}
        }
    }
}

#[test]
fn no_text_of_a_record_becomes_markup() {
    for hostile in [
        "<script>alert(1)</script>",
        "\"><img src=x onerror=alert(1)>",
        "' onmouseover='alert(1)",
        "</title></style></svg><script src=//example.org/x></script>",
        "]]><!-- & &lt;script&gt; -->",
        "\u{1b}[2J\u{0}\u{202e}<iframe>",
        "javascript:alert(1)",
    ] {
        let run = full(hostile);
        let page = report::page(&[run.clone(), run.clone()]);
        let (elements, attributes, values) = parts(&page);
        let known = |list: &str, found: &BTreeSet<String>| {
            let listed = |one: &&String| list.split(' ').any(|known| known == one.as_str());
            let unknown: Vec<_> = found.iter().filter(|one| !listed(one)).collect();
            assert!(unknown.is_empty(), "{hostile:?} gave {unknown:?}");
        };
        known(ELEMENTS, &elements);
        known(ATTRIBUTES, &attributes);
        assert!(values.iter().all(|value| !value.contains(['<', '\u{1b}'])));
        assert!(page.contains("default-src 'none'") && !page.contains("url("));
        assert!(!page.contains("href=\"j") && !page.contains('\u{202e}'));
        let summary = report::markdown(&[run]);
        assert!(!summary.contains('\u{1b}') && !summary.contains('\u{202e}'));
        for line in summary.lines() {
            // The command is a code span, in which only the closing backtick is markup.
            let code = line.starts_with('`') && line.matches('`').count() == 2;
            assert!(code || !line.contains('<'), "{line}");
        }
    }
    // Checks the list itself: a plain record uses most of it.
    let (elements, ..) = parts(&report::page(&[full("plain"), full("plain")]));
    assert_eq!(elements.len(), ELEMENTS.split(' ').count(), "{elements:?}");
}

#[test]
fn empty_and_odd_records_are_drawn() {
    let mut runs = vec![Run::new(Kind::Bench, "nothing", Environment::default())];
    let mut odd = full("odd");
    for points in [
        vec![],
        vec![(0.0, 0.0)],
        vec![(-5.0, -1e300), (1e300, 1e300)],
        vec![(3.0, 1.0), (1.0, 2.0), (2.0, 1e-300)],
    ] {
        odd.sampled("s", "", points.clone());
        let mut plot = Plot::new("p", "s", "");
        plot.line("l", Style::Line, points.clone());
        odd.plots.push(plot.clone());
        odd.plots
            .push(plot.with_log(castor_loadtest::run::Log::Both));
        odd.latencies.push(Latency {
            name: "l".to_owned(),
            count: 0,
            unit: "ms".to_owned(),
            percentiles: points,
        });
    }
    runs.push(odd);
    let page = report::page(&runs);
    parts(&page);
    assert!(!page.contains("NaN") && !page.contains("inf"), "{page}");
    assert!(page.contains("No response was checked") && !report::markdown(&runs).is_empty());
}

#[test]
fn a_part_without_content_has_no_heading() {
    let mut run = Run::new(Kind::Bench, "nothing to draw", Environment::default());
    let mut plot = Plot::new("p", "x", "y");
    plot.line("l", Style::Line, Vec::new());
    run.plots.push(plot);
    run.sampled("s", "1/s", Vec::new());
    let page = report::page(&[run]);
    for heading in ["Plots", "Latency", "Over time"] {
        assert!(!page.contains(&format!("<h2>{heading}</h2>")), "{heading}");
    }
    assert!(report::page(&[full("all")]).contains("<h2>Plots</h2>"));
}

#[test]
fn a_percentile_of_too_few_answers_is_a_dash_everywhere() {
    let mut run = Run::new(Kind::Bench, "few", Environment::default());
    run.latencies.push(Latency {
        name: "validate".to_owned(),
        count: 99,
        unit: "ms".to_owned(),
        percentiles: vec![(50.0, 1.25), (99.0, 7.75), (99.9, 7.75), (100.0, 8.5)],
    });
    for text in [
        report::page(&[run.clone()]),
        report::markdown(&[run.clone()]),
    ] {
        assert!(text.contains("1.25") && text.contains("8.5"), "{text}");
        assert!(!text.contains("7.75") && text.contains('–'), "{text}");
        assert!(text.contains("p99 needs 100, p99.9 needs 1,000"), "{text}");
    }
    run.latencies[0].count = 1_000;
    assert!(!report::markdown(&[run]).contains("too few"));
}

#[test]
fn a_long_remark_does_not_widen_the_table_of_figures() {
    let mut run = Run::new(Kind::Bench, "wide", Environment::default());
    run.figure_with("knee", 2.0, "1/s", &"a long remark ".repeat(20));
    let text = report::markdown(&[run]);
    let rows = text.lines().filter(|line| line.starts_with('|'));
    assert!(rows.clone().all(|row| row.len() < 80), "{text}");
    assert!(text.contains("- knee: a long remark"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_becomes_a_record_and_a_record_a_page() {
    let honest = Setup::new(&[]).await;
    let defective = Setup::new(&[Defect::WrongUser]).await;
    let mut records = Vec::new();
    for (setup, code) in [(&honest, 0), (&defective, 1)] {
        let (cluster, record) = (setup.path("cluster.json"), setup.path("r.json"));
        let pairs = "bench pairs --count 40 --cluster";
        run(code, pairs, &[&cluster, "--json", &record]).await;
        records.push(record);
    }
    let page = honest.path("new/page.html");
    run(0, "report", &[&records[0], &records[1], "--html", &page]).await;
    let page = std::fs::read_to_string(page).unwrap();
    parts(&page);
    assert!(page.contains("Passed") && page.contains("Failed") && page.contains("wrong user"));
    assert!(page.contains("Side by side") && page.contains("Latency by percentile"));

    let summary = run(0, "report", &[&records[1]]).await.out;
    assert!(summary.contains("**Failed.**") && summary.contains("| validate, ms"));

    std::fs::write(&records[0], "{\"format\":1}").unwrap();
    let bad = run(2, "report", &[&records[0]]).await;
    let says = "r.json is not the record of a run: missing field";
    assert!(bad.err.contains(says), "{bad:?}");

    let full = run(1, "report --html /dev/full/x.html", &[&records[1]]).await;
    assert!(full.err.contains("/dev/full/x.html"), "{full:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_run_says_so_and_still_has_its_report() {
    let cases = [
        ("bench pairs --count 1000000 --rate 200", 5),
        ("bench race --count 1000000", 5),
        ("bench resend --count 1000000", 5),
        // Its first second is not measured.
        ("bench saturate --time 600 --rate 20", 40),
        ("swarm --minutes 6000 --time-scale 60", 20),
    ];
    each(cases, |(line, tickets)| async move {
        let setup = Setup::new(&[]).await;
        let (cluster, record) = (setup.path("cluster.json"), setup.path("r.json"));
        let more = ["--cluster", &cluster, "--json", &record];
        let child = program(line, &more).spawn().unwrap();
        // Tickets are issued only after the measurement has begun.
        until_there(&setup.folder.path().join("state/used"), tickets).await;
        interrupt(&child);
        let done = finish(child).await;
        assert_eq!(done.code, Some(0), "{done:?}");
        let last = done.out.lines().last().unwrap_or_default();
        assert!(last.starts_with("interrupted: "), "{done:?}");
        assert!(!done.out.contains("passed"), "{done:?}");
        let run = Run::read(Path::new(&record)).unwrap();
        assert_eq!(run.ended, Ended::Interrupted);
        assert!(run.verdict.judged > 0 && run.verdict.wrong == 0);
    })
    .await;
}
