//! The README repeats some figures of the performance page. They must be the same.

use crate::{read, section};

/// Returns the cells of each table row, skipping the delimiter rows.
fn parse_rows(text: &str) -> Vec<Vec<&str>> {
    let rows = text.lines().filter_map(|line| line.strip_prefix("| "));
    rows.map(|row| row.split('|').map(str::trim).collect())
        .collect()
}

/// Finds numbers such as `2,405`, `43.5` and `6.6.12`.
fn find_numbers(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_ascii_digit() && !matches!(c, '.' | ','));
    let numbers = words.map(|word| word.trim_matches(['.', ',']));
    numbers.filter(|number| !number.is_empty()).collect()
}

#[test]
fn comparison_matches_performance_page() {
    let (readme, page) = (read("README.md"), read("docs/reference/performance.md"));
    let comparison = section(&readme, "\n## Beside Apereo CAS");
    let source = section(&page, "\n## Beside Apereo CAS");
    let measured = parse_rows(source);

    let rows = parse_rows(comparison);
    assert!(rows.len() > 3, "the README has no comparison: {rows:?}");
    for row in &rows[1..] {
        let is_measured = measured
            .iter()
            .any(|source_row| source_row.get(..3) == row.get(..3));
        assert!(is_measured, "performance.md has no row {row:?}");
    }
    let source_numbers = find_numbers(source);
    for number in find_numbers(comparison) {
        assert!(
            source_numbers.contains(&number),
            "performance.md has no {number}"
        );
    }
}

#[test]
fn readme_has_no_figures_outside_comparison() {
    let readme = read("README.md");
    let rest = readme.replace(section(&readme, "\n## Beside Apereo CAS"), "");
    let figure = r"\d ?(%|ms\b|s\b|[KMG]i?B\b|times\b)|\d[\w ]* (a|per) second";
    let figure = regex::Regex::new(figure).unwrap();
    let unchecked: Vec<&str> = rest.lines().filter(|line| figure.is_match(line)).collect();
    assert!(
        unchecked.is_empty(),
        "no test checks these figures: {unchecked:#?}"
    );
}
