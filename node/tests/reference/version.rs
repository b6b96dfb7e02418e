//! Each release has its own version number, and the manual uses the current one.

use crate::{between, pages, read};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHANGELOG_LINES_MAX: usize = 120;

fn parse_version(text: &str) -> Vec<u32> {
    text.split('.').map(|part| part.parse().unwrap()).collect()
}

#[test]
fn the_version_is_above_every_release() {
    let script = read(".ci/build-releases");
    let releases = between(&script, "\nreleases='\n", "'").concat();
    for release in releases.lines() {
        let (version, _commit) = release.split_once(' ').unwrap();
        assert!(
            parse_version(version) < parse_version(VERSION),
            "{release} is released: raise the version in Cargo.toml"
        );
    }
}

#[test]
fn the_changelog_is_short_and_starts_with_this_version() {
    let changelog = read("CHANGELOG.md");
    assert_eq!(between(&changelog, "\n## ", "\n")[0], VERSION);
    let lines = changelog.lines().count();
    assert!(lines <= CHANGELOG_LINES_MAX, "{lines} lines");
}

#[test]
fn the_manual_and_the_ansible_collection_name_this_version() {
    let galaxy = read("ansible/galaxy.yml");
    assert_eq!(between(&galaxy, "\nversion: ", "\n"), [VERSION]);

    let name = regex::Regex::new(r"castor[-_ ](\d+\.\d+\.\d+)").unwrap();
    let mut seen = 0;
    for (path, text) in pages(&["README.md".to_owned(), "docs".to_owned()]) {
        for found in name.captures_iter(&text) {
            assert_eq!(&found[1], VERSION, "{}", path.display());
            seen += 1;
        }
    }
    assert!(seen > 0, "no page names an archive");
}
