//! Each release has its own version number, and the manual uses the current one.

use crate::{all_between, read, read_pages};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn parse_version(text: &str) -> Vec<u32> {
    text.split('.').map(|part| part.parse().unwrap()).collect()
}

#[test]
fn version_is_newer_than_every_release() {
    let script = read(".ci/build-releases");
    let releases = all_between(&script, "\nreleases='\n", "'").concat();
    for release in releases.lines() {
        let (version, _commit) = release.split_once(' ').unwrap();
        assert!(
            parse_version(version) < parse_version(VERSION),
            "{release} is released: raise the version in Cargo.toml"
        );
    }
}

#[test]
fn changelog_starts_with_this_version() {
    let changelog = read("CHANGELOG.md");
    assert_eq!(all_between(&changelog, "\n## ", "\n")[0], VERSION);
}

#[test]
fn manual_and_ansible_collection_use_this_version() {
    let galaxy = read("ansible/galaxy.yml");
    assert_eq!(all_between(&galaxy, "\nversion: ", "\n"), [VERSION]);

    let name = regex::Regex::new(r"castor[-_ ](\d+\.\d+\.\d+)").unwrap();
    let mut count = 0;
    for (path, text) in read_pages(&["README.md".to_owned(), "docs".to_owned()]) {
        for captures in name.captures_iter(&text) {
            assert_eq!(&captures[1], VERSION, "{}", path.display());
            count += 1;
        }
    }
    assert!(count > 0, "no page names an archive");
}
