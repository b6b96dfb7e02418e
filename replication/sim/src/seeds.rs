//! Seeds that have found a defect. They are always run first.

const KNOWN: &str = include_str!("../seeds.txt");

/// All known seeds, in the order of the file.
pub(crate) fn known() -> Vec<u64> {
    parse(KNOWN)
}

/// Each line has a seed and what it found. `#` starts a comment.
fn parse(text: &str) -> Vec<u64> {
    let lines = text.lines().map(str::trim);
    lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .filter_map(|line| line.split_whitespace().next()?.parse().ok())
        .collect()
}

#[test]
fn every_line_has_seed_and_description() {
    assert_eq!(parse("# a remark\n\n 7 something\n12 more\n"), [7, 12]);
    let lines = KNOWN
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty());
    for line in lines.clone() {
        assert!(
            line.split_whitespace().count() > 1,
            "the seed has no description: {line}"
        );
    }
    assert_eq!(known().len(), lines.count());
}
