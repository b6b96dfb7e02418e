//! Documents: links lead somewhere, pages are reachable, decisions are complete, metrics are true.

use std::collections::BTreeSet;

use crate::metrics;
use crate::source::{File, Repository};

fn pages(repository: &Repository) -> Vec<&File> {
    repository.files(|f| f.path.ends_with(".md"))
}

pub(crate) fn links(repository: &Repository) -> Vec<String> {
    let mut findings = Vec::new();
    let mut seen = 0;
    for page in pages(repository) {
        for (line, target) in links_of(&page.text) {
            seen += 1;
            if let Err(why) = follow(repository, page, &target) {
                findings.push(format!("{}:{line}: {target}: {why}", page.path));
            }
        }
    }
    assert!(seen > 0, "no link found in any page");
    findings
}

pub(crate) fn orphans(repository: &Repository) -> Vec<String> {
    let mut linked = BTreeSet::new();
    for page in pages(repository) {
        for (_, target) in links_of(&page.text) {
            let (path, _) = target.split_once('#').unwrap_or((&target, ""));
            linked.insert(resolve(&page.path, path));
        }
    }
    let docs = repository.files(|f| f.path.starts_with("docs/") && f.path.ends_with(".md"));
    let lost = docs
        .iter()
        .filter(|f| f.path != "docs/README.md" && !linked.contains(&f.path));
    lost.map(|f| format!("{}: no page links to it", f.path))
        .collect()
}

/// Line and target of each relative link outside code.
fn links_of(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut fenced = false;
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
            continue;
        }
        if fenced {
            continue;
        }
        // Every second piece between back-ticks is code.
        let prose: String = line.split('`').step_by(2).collect::<Vec<_>>().join("_");
        for piece in prose.split("](").skip(1) {
            let target = piece.split([')', ' ']).next().unwrap_or_default();
            if !target.contains("://") && !target.starts_with("mailto:") {
                found.push((index + 1, target.to_owned()));
            }
        }
    }
    found
}

fn resolve(page: &str, target: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            other => parts.push(other),
        }
    }
    parts.join("/")
}

fn follow(repository: &Repository, page: &File, target: &str) -> Result<(), String> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let goal = if path.is_empty() {
        page.path.clone()
    } else {
        resolve(&page.path, path)
    };
    if !repository.exists(&goal) {
        return Err("not there".to_owned());
    }
    if anchor.is_empty() {
        return Ok(());
    }
    match repository.get(&goal) {
        Some(file) if file.text.lines().filter_map(slug).any(|s| s == anchor) => Ok(()),
        Some(_) => Err(format!("no heading makes #{anchor}")),
        None => Err("an anchor needs a page".to_owned()),
    }
}

/// The anchor a heading gets.
fn slug(line: &str) -> Option<String> {
    let title = line
        .strip_prefix('#')?
        .trim_start_matches('#')
        .strip_prefix(' ')?;
    let kept = title.trim().to_lowercase();
    let kept = kept
        .chars()
        .filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    Some(kept.map(|c| if c == ' ' { '-' } else { c }).collect())
}

const DECISION_SECTIONS: [&str; 4] = [
    "## Context",
    "## Decision",
    "## Rejected",
    "## Consequences",
];

pub(crate) fn decisions(repository: &Repository) -> Vec<String> {
    let found = repository.files(|f| f.path.starts_with("docs/decisions/"));
    let mut findings = Vec::new();
    for (index, page) in found.iter().enumerate() {
        let number = format!("docs/decisions/{index:04}-");
        if !page.path.starts_with(&number) {
            findings.push(format!("{}: expected the number {index:04}", page.path));
        }
        for section in DECISION_SECTIONS {
            if !page.text.lines().any(|l| l == section) {
                findings.push(format!("{}: lacks the section `{section}`", page.path));
            }
        }
    }
    assert!(found.len() > 1, "no decision beside the template");
    findings
}

/// Metrics in the rules and the dashboard that the program lacks, and runbooks that no heading makes.
pub(crate) fn monitoring(repository: &Repository) -> Vec<String> {
    let declared = metrics::declared(repository);
    let is_known = |name: &str| declared.contains_key(name);
    let files = repository.files(|f| f.path.starts_with("monitoring/"));
    let mut findings = Vec::new();
    let mut seen = 0;
    for file in &files {
        for name in queried(&file.text) {
            seen += 1;
            let of_histogram = ["_bucket", "_count", "_sum"].iter();
            let mut family = of_histogram.filter_map(|end| name.strip_suffix(end));
            if !is_known(name) && !family.any(is_known) {
                findings.push(format!("{}: there is no metric {name}", file.path));
            }
        }
    }
    assert!(seen > 0, "monitoring/ names no metric");
    // A runbook is named from the root, where this page is.
    let readme = repository.get("README.md").expect("the first page");
    let lines = files.iter().flat_map(|file| file.text.lines());
    let runbooks: Vec<&str> = lines
        .filter_map(|line| Some(line.split_once("runbook_url: ")?.1))
        .collect();
    assert!(!runbooks.is_empty(), "no alert has a runbook");
    for target in runbooks {
        if let Err(why) = follow(repository, readme, target) {
            findings.push(format!("{target}: {why}"));
        }
    }
    findings
}

/// Names of metrics in queries. Recorded ones have a colon and are no metrics of the program.
fn queried(text: &str) -> impl Iterator<Item = &str> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
    let words = text.split(move |c| !is_name(c));
    words.filter(|word| word.starts_with("castor_") && !word.contains(':'))
}

#[test]
fn links_headings_and_metrics_are_read_as_meant() {
    let text = "see [a](b.md#c-d) `[x](y)`\n```\n[z](w)\n```\n[e](https://example.org)\n";
    assert_eq!(links_of(text), [(1, "b.md#c-d".to_owned())]);
    assert_eq!(
        resolve("docs/concepts/sso.md", "../glossary.md"),
        "docs/glossary.md"
    );
    assert_eq!(
        slug("## What `castor` does, and not").as_deref(),
        Some("what-castor-does-and-not")
    );
    let query = "sum(rate(castor_a_total[5m])) / job:castor_b:rate5m";
    assert_eq!(queried(query).collect::<Vec<_>>(), ["castor_a_total"]);
}
