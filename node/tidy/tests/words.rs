//! Finds markers of unfinished work, machine-specific paths, and lint exceptions without a reason.

use crate::source::Repository;

/// Built with `concat!` so that this file does not match itself.
const UNFINISHED_MARKERS: [&str; 6] = [
    concat!("FIX", "ME"),
    concat!("XX", "X:"),
    concat!("TO", "DO"),
    concat!("todo", "!("),
    concat!("unimplemented", "!("),
    concat!("dbg", "!("),
];
const LOCAL_PATH_PREFIXES: [&str; 4] = [
    concat!("/wo", "rk/"),
    concat!("/ho", "me/"),
    concat!("/Us", "ers/"),
    concat!("/ro", "ot/"),
];

pub(crate) fn check(repository: &Repository) -> Vec<String> {
    let mut findings = Vec::new();
    for file in repository.files(|_| true) {
        for (index, line) in file.text.lines().enumerate() {
            let mut report = |reason: &str| {
                findings.push(format!("{}:{}: {reason}", file.path, index + 1));
            };
            for word in UNFINISHED_MARKERS {
                if line.contains(word) {
                    report(&format!("unfinished: {word}"));
                }
            }
            for word in LOCAL_PATH_PREFIXES {
                if contains_absolute_path(line, word) {
                    report(&format!("machine-specific path: {word}"));
                }
            }
            if line.contains("#[allow(") && !line.contains("reason") {
                report("a lint exception needs a reason: #[expect(lint, reason = \"…\")]");
            }
        }
    }
    findings
}

/// Returns whether `line` has an absolute path that starts with `path`. The path of a URL does not
/// match.
fn contains_absolute_path(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(offset, _)| {
        let before = line[..offset].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | '}'))
    })
}

#[test]
fn url_path_is_not_a_local_path() {
    let path = concat!("/ho", "me/");
    assert!(
        contains_absolute_path(&format!("see {path}me"), path)
            && contains_absolute_path(path, path)
    );
    assert!(!contains_absolute_path(
        &format!("https://example.org{path}me"),
        path
    ));
}
