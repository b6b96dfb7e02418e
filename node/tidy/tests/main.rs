//! Repository-wide checks of lengths, headers, modules, layers, links and names.
//!
//! They enforce the rules of docs/style.md that can be automated and that clippy and rustfmt do not
//! cover. Each finding names a file and line, and a check fails if it finds nothing to inspect. The
//! checks need no network or external programs, and write only the generated lists, with
//! `CASTOR_BLESS=1`.

#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod cycles;
mod docs;
mod generated;
mod layers;
mod lengths;
mod metrics;
mod module_layers;
mod modules;
mod source;
mod spawning;
mod users;
mod words;

use source::Repository;

/// Fails with one finding per line.
fn assert_no_findings(rule: &str, findings: &[String]) {
    assert!(
        findings.is_empty(),
        "{rule}: {} findings\n{}",
        findings.len(),
        findings.join("\n")
    );
}

#[test]
fn files_and_functions_stay_short() {
    let repository = Repository::open();
    assert_no_findings("length", &lengths::check(&repository));
}

#[test]
fn every_file_has_a_module_doc() {
    let repository = Repository::open();
    assert_no_findings("header", &modules::check_headers(&repository));
}

#[test]
fn every_file_is_a_module_of_its_crate() {
    let repository = Repository::open();
    assert_no_findings("modules", &modules::check_reachable(&repository));
}

#[test]
fn crates_depend_only_downwards() {
    let repository = Repository::open();
    assert_no_findings("layers", &layers::check(&repository));
}

#[test]
fn only_sources_and_codecs_create_users() {
    assert_no_findings("users", &users::check(&Repository::open()));
}

#[test]
fn tasks_are_supervised_and_blocking_work_can_be_simulated() {
    assert_no_findings("spawning", &spawning::check(&Repository::open()));
}

#[test]
fn module_imports_have_no_cycles() {
    let repository = Repository::open();
    assert_no_findings("import cycles", &cycles::check(&repository));
}

#[test]
fn modules_import_only_lower_layers() {
    let repository = Repository::open();
    assert_no_findings("module layers", &module_layers::check(&repository));
}

#[test]
fn no_unfinished_markers_or_local_paths() {
    let repository = Repository::open();
    assert_no_findings("forbidden text", &words::check(&repository));
}

#[test]
fn alerts_and_dashboard_use_existing_metrics() {
    let repository = Repository::open();
    assert_no_findings("monitoring", &docs::check_monitoring(&repository));
}

#[test]
fn doc_links_resolve() {
    let repository = Repository::open();
    assert_no_findings("links", &docs::check_links(&repository));
}

#[test]
fn source_files_named_in_docs_exist() {
    let repository = Repository::open();
    assert_no_findings("source paths", &docs::check_source_paths(&repository));
}

#[test]
fn every_doc_page_is_linked() {
    let repository = Repository::open();
    assert_no_findings("orphan pages", &docs::check_orphans(&repository));
}

#[test]
fn decision_records_are_complete() {
    let repository = Repository::open();
    assert_no_findings("decisions", &docs::check_decisions(&repository));
}

#[test]
fn generated_reference_lists_are_current() {
    let repository = Repository::open();
    assert_no_findings("generated lists", &generated::check(&repository));
}
