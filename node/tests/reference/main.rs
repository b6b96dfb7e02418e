//! Compares the reference pages with the source: a page lists everything that the program has, and nothing else.
//!
//! These tests only read text. The program itself writes the pages about configuration and commands. `proto/tests/tidy`
//! generates the other lists and checks links, and the tests of `castor-loadtest` generate the tables of its options.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod package;
mod readme;
mod version;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The repository.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Every page below these files and folders, with its path from the root.
fn pages(below: &[String]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut left: Vec<PathBuf> = below.iter().map(PathBuf::from).collect();
    while let Some(path) = left.pop() {
        let whole = root().join(&path);
        if whole.is_dir() {
            let entries = std::fs::read_dir(whole).unwrap();
            left.extend(entries.map(|entry| path.join(entry.unwrap().file_name())));
        } else if path.extension().is_some_and(|end| end == "md") {
            found.push((path, std::fs::read_to_string(whole).unwrap()));
        }
    }
    assert!(!found.is_empty(), "no page below {below:?}");
    found
}

/// Each text between `before` and the next `after`.
fn between<'a>(text: &'a str, before: &str, after: &str) -> Vec<&'a str> {
    let pieces = text.split(before).skip(1);
    let found: Vec<&str> = pieces
        .filter_map(|piece| Some(piece.split_once(after)?.0))
        .collect();
    assert!(!found.is_empty(), "nothing stands after {before}");
    found
}

/// The part of a page below a heading, up to the next one of the same level.
fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page
        .split_once(heading)
        .unwrap_or_else(|| panic!("no {heading}"));
    let level = heading.trim_start().split(' ').next().unwrap();
    rest.split(&format!("\n{level} ")).next().unwrap()
}

/// The words in code style in the first cells of all tables.
fn first_cells(text: &str) -> BTreeSet<String> {
    let rows = text.lines().filter(|line| line.starts_with("| "));
    let cells = rows.filter_map(|row| row.split(" | ").next());
    let words = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    words.map(str::to_owned).collect()
}

fn paths(text: &str) -> BTreeSet<String> {
    let cells = first_cells(text).into_iter();
    cells.filter(|cell| cell.starts_with('/')).collect()
}

#[track_caller]
fn same(what: &str, program: &BTreeSet<String>, page: &BTreeSet<String>) {
    let undocumented: Vec<_> = program.difference(page).collect();
    let unknown: Vec<_> = page.difference(program).collect();
    assert!(
        undocumented.is_empty() && unknown.is_empty(),
        "{what}: not on the page: {undocumented:?}; not in the program: {unknown:?}"
    );
}

fn owned(words: impl IntoIterator<Item = impl ToString>) -> BTreeSet<String> {
    words.into_iter().map(|word| word.to_string()).collect()
}

#[test]
fn every_endpoint_for_applications_is_documented() {
    let page = read("docs/reference/http.md");
    let table = page.split("\n## ").next().unwrap();
    let source = read("node/web/src/paths.rs");
    let mut served = owned(between(&source, ": &str = \"", "\""));
    let health = read("node/ops/src/health.rs");
    served.extend(owned(between(&health, "\"{prefix}", "\"")));
    served.insert("/".to_owned());
    served.insert("/console".to_owned());
    same("http.md", &served, &paths(table));
    let is_of_oidc = |path: &&str| path.starts_with("/oidc") || path.starts_with("/oauth2.0");
    let served = owned(source.split('"').filter(is_of_oidc));
    let page = paths(section(&page, "\n## OpenID Connect"));
    same("OpenID Connect", &served, &page);
}

#[test]
fn every_endpoint_for_operators_is_documented() {
    let page = read("docs/reference/actuator.md");
    let health = read("node/ops/src/health.rs");
    let state = owned(between(&health, ".route(\"", "\""));
    same(
        "state",
        &state,
        &paths(section(&page, "\n## State of the node")),
    );

    let admin = ["mod", "outage", "owners", "upstreams"]
        .map(|file| read(&format!("node/operators/src/admin/{file}.rs")));
    let admin = admin.concat();
    let served = owned(between(&admin, "\"/admin/v1", "\""));
    same(
        "administration",
        &served,
        &paths(section(&page, "\n## Administration")),
    );

    let actuator = read("node/operators/src/actuator/mod.rs");
    let mut served = owned(between(&actuator, "at(\"", "\""));
    served.extend(owned(between(&admin, "{}/actuator", "\"")));
    served.remove("");
    // The program refuses it in the same way as every other change of a definition, without a route of its own.
    served.insert("/registeredServices/import".to_owned());
    same("actuator", &served, &paths(section(&page, "\n## Actuator")));
}

/// The first cells of the table of exit codes.
fn exit_codes(page: &str) -> BTreeSet<String> {
    let table = between(page, "| exit code | meaning |\n|---|---|\n", "\n\n");
    let rows = table.into_iter().flat_map(str::lines);
    owned(rows.filter_map(|row| row.split("| ").nth(1)).map(str::trim))
}

#[test]
fn every_exit_code_is_documented() {
    let source = read("node/commands/src/lib.rs");
    let mut codes = owned(between(&source, "ExitCode::from(", ")"));
    codes.insert("0".to_owned());
    same(
        "cli.md",
        &codes,
        &exit_codes(&read("docs/reference/cli.md")),
    );

    let source = read("loadtest/src/cli/mod.rs");
    let of_errors = between(&source, "fn code_of(", "\n}\n").concat();
    let mut codes = owned(
        of_errors
            .lines()
            .filter_map(|line| line.trim().parse::<u8>().ok()),
    );
    codes.extend(owned(between(
        &read("loadtest/src/stop.rs"),
        "const SECOND: i32 = ",
        ";",
    )));
    codes.insert("0".to_owned());
    same(
        "loadtest.md",
        &codes,
        &exit_codes(&read("docs/reference/loadtest.md")),
    );
}

/// Names that look like keys and are files.
const FILES: [&str; 6] = [".css", ".json", ".key", ".log", ".pem", ".toml"];

#[test]
fn every_key_that_a_page_names_exists() {
    let keys = first_cells(&read("docs/reference/configuration.md"));
    let sections: BTreeSet<&str> = keys
        .iter()
        .filter_map(|key| key.split('.').next())
        .collect();
    assert!(sections.len() > 10, "{sections:?}");
    // The keys within the table of a provider have their own page.
    let of_providers = first_cells(&read("docs/reference/authentication.md"));
    let exists = |name: &str| {
        let in_file = name.strip_suffix("_file").unwrap_or(name);
        let mut all = keys.iter().chain(&of_providers);
        all.any(|key| key == name || key == in_file || key.starts_with(&format!("{name}.")))
    };
    let mut seen = 0;
    for (path, text) in pages(&["docs".to_owned()]) {
        // Every second part is code: blocks between fences in a page, and spans in a line.
        let prose = text.split("\n```").step_by(2);
        for code in prose.flat_map(|prose| prose.split('`').skip(1).step_by(2)) {
            let name = code.split(" = ").next().unwrap();
            let is_plain = |c: char| c.is_ascii_lowercase() || matches!(c, '.' | '_');
            let is_key = name.contains('.')
                && name.chars().all(is_plain)
                && sections.contains(name.split('.').next().unwrap())
                && !FILES
                    .iter()
                    .any(|end| name.ends_with(end) && !keys.contains(name));
            if is_key {
                seen += 1;
                assert!(exists(name), "{}: there is no key {name}", path.display());
            }
        }
    }
    assert!(seen > 100, "only {seen} keys found in the pages");
}
