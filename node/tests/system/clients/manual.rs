//! Reads the examples in docs/operating/applications.md and docs/reference/cas-clients.md for the tests to run.
//!
//! A test runs exactly what the manual prints, with its own addresses in place of the examples. It fails if an example
//! address is left over.

use std::fs;
use std::path::Path;

use crate::support::demo::DemoCluster;
use crate::support::program::client_file;

const CLIENTS: &str = include_str!("../../../../docs/reference/cas-clients.md");
const APPLICATIONS: &str = include_str!("../../../../docs/operating/applications.md");

/// Returns the code blocks of `language` in a client's section, in order. Panics unless there are
/// exactly `N`.
pub(crate) fn manual_blocks<const N: usize>(client: &str, language: &str) -> [&'static str; N] {
    let blocks: Vec<&str> = code_blocks(section(client), language).collect();
    let count = blocks.len();
    let blocks = blocks.try_into();
    blocks.unwrap_or_else(|_| panic!("{client}: {count} blocks of {language}, not {N}"))
}

/// Asserts that the client's section contains `text`, and returns it.
pub(crate) fn assert_documented<'a>(client: &str, text: &'a str) -> &'a str {
    let is_present = strip_whitespace(section(client)).contains(&strip_whitespace(text));
    assert!(is_present, "{client}: the manual does not contain {text:?}");
    text
}

fn section(client: &str) -> &'static str {
    let found = sections().find(|(title, _)| *title == client);
    found.unwrap_or_else(|| panic!("no section {client:?}")).1
}

/// Applies `replacements` in order, and then replaces the manual's server URL and CA file with
/// those of the demo.
pub(crate) fn fill_placeholders(
    text: &str,
    demo: &DemoCluster,
    replacements: &[(&str, &str)],
) -> String {
    let ca_file = demo.cluster.ca_file.display().to_string();
    let common = [
        ("https://sso.example.org/cas", demo.cluster.front.as_str()),
        ("/etc/ssl/certs/ca-certificates.crt", ca_file.as_str()),
    ];
    let text = replacements
        .iter()
        .chain(&common)
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    assert!(
        !text.contains("example.org"),
        "an example address was not replaced:\n{text}"
    );
    text
}

/// Writes the manual's service definition into `folder`, for a service at `origin`.
pub(crate) fn write_definition(folder: &Path, origin: &str) {
    let mut definitions = code_blocks(APPLICATIONS, "json");
    let definition = definitions.next().expect("a definition");
    let example_url = r"https://wiki\\.example\\.org";
    assert!(definition.contains(example_url), "{definition}");
    let definition = definition.replace(example_url, &origin.replace('.', r"\\."));
    fs::write(folder.join("Wiki-1001.json"), definition).expect("a definition");
}

/// Title and text of each section of both pages.
fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let pages = [APPLICATIONS, CLIENTS].into_iter();
    let parts = pages.flat_map(|page| page.split("\n## ").skip(1));
    parts.filter_map(|part| part.split_once('\n'))
}

fn code_blocks<'a>(text: &'a str, language: &str) -> impl Iterator<Item = &'a str> {
    let fence = format!("```{language}\n");
    let starts: Vec<usize> = text
        .match_indices(&fence)
        .map(|(offset, _)| offset)
        .collect();
    let length = fence.len();
    starts
        .into_iter()
        .filter_map(move |offset| text[offset + length..].split("```").next())
}

fn strip_whitespace(text: &str) -> String {
    text.split_whitespace().collect()
}

#[test]
fn manual_installs_the_tested_versions() {
    let read = |name: &str| fs::read_to_string(client_file(name)).expect("a list of packages");
    let (python, node, java) = (
        read("requirements.txt"),
        read("package.json"),
        read("java/pom.xml"),
    );
    for (title, text) in sections() {
        for command in code_blocks(text, "sh") {
            let mut words = command.split_whitespace();
            let program = words.next().unwrap_or_default();
            for package in words.filter(|word| word.contains(['=', '@'])) {
                let is_present = match program {
                    "pip" => python.lines().any(|line| line == package),
                    "npm" => {
                        let (name, version) = package.split_once('@').unwrap_or_default();
                        node.contains(&format!("\"{name}\": \"{version}\""))
                    }
                    _ => continue,
                };
                assert!(
                    is_present,
                    "{title}: {package} is not what the tests install"
                );
            }
        }
        for dependency in code_blocks(text, "xml").filter(|xml| xml.starts_with("<dependency>")) {
            let is_present = strip_whitespace(&java).contains(&strip_whitespace(dependency));
            assert!(
                is_present,
                "{title}: java/pom.xml differs from the manual's\n{dependency}"
            );
        }
    }
}
