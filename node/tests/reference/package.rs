//! Checks the links between pages in an unpacked release, for which `node/package/build-packages` copies
//! only part of the repository.

use std::path::{Path, PathBuf};

use crate::{read, read_pages};

/// Returns the repository paths that the package contains.
fn packaged_paths() -> Vec<String> {
    let script = read("node/package/build-packages").replace("\\\n", " ");
    let copies = script
        .lines()
        .filter(|line| line.trim().starts_with("cp -r --parents "));
    let words = copies.flat_map(|line| line.split_whitespace().skip(1));
    let names = words.filter(|word| !word.starts_with(['-', '"', '$']));
    names
        .map(|name| name.trim_end_matches('/').to_owned())
        .collect()
}

/// Returns the targets of the relative links outside code blocks.
fn links(text: &str) -> Vec<&str> {
    let prose = text.split("\n```").step_by(2);
    let pieces = prose.flat_map(|prose| prose.split("](").skip(1));
    let targets = pieces.filter_map(|piece| piece.split([')', ' ', '#']).next());
    targets
        .filter(|target| !target.is_empty() && !target.contains(':') && !target.contains('`'))
        .collect()
}

fn resolve(page: &Path, target: &str) -> PathBuf {
    let mut path = page.parent().unwrap().to_owned();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(path.pop()),
            name => path.push(name),
        }
    }
    path
}

#[test]
fn links_resolve_within_package() {
    let packaged = packaged_paths();
    assert!(packaged.iter().any(|name| name == "docs"), "{packaged:?}");
    let mut missing = std::collections::BTreeSet::new();
    for (page, text) in read_pages(&packaged) {
        for target in links(&text) {
            let resolved = resolve(&page, target);
            if !packaged.iter().any(|name| resolved.starts_with(name)) {
                missing.insert(format!(
                    "{} (linked in {})",
                    resolved.display(),
                    page.display()
                ));
            }
        }
    }
    assert!(
        missing.is_empty(),
        "node/package/build-packages does not copy {missing:#?}"
    );
}
