//! Reads the examples in docs/operating/applications.md and docs/reference/cas-clients.md for the tests to run.
//!
//! A test runs exactly what the manual prints, with its own addresses in place of the examples. It fails if an example
//! address is left over.

use std::fs;
use std::path::Path;

use crate::support::demo::Demo;
use crate::support::program::client_file;

const CLIENTS: &str = include_str!("../../../../docs/reference/cas-clients.md");
const APPLICATIONS: &str = include_str!("../../../../docs/operating/applications.md");

/// The code blocks in one language in the section of a client, in order. Fails unless there are exactly `N`.
pub(crate) fn blocks<const N: usize>(client: &str, language: &str) -> [&'static str; N] {
    let found: Vec<&str> = code(section(client), language).collect();
    let count = found.len();
    let found = found.try_into();
    found.unwrap_or_else(|_| panic!("{client}: {count} blocks of {language}, not {N}"))
}

/// Returns `text`, a variant of the settings. Fails if the section of the client does not contain it.
pub(crate) fn printed<'a>(client: &str, text: &'a str) -> &'a str {
    let is_there = dense(section(client)).contains(&dense(text));
    assert!(is_there, "{client}: the page does not say {text:?}");
    text
}

fn section(client: &str) -> &'static str {
    let found = sections().find(|(title, _)| *title == client);
    found.unwrap_or_else(|| panic!("no section {client:?}")).1
}

/// Applies the pairs in `names`, in order, and then replaces the server of the manual by the demo.
pub(crate) fn filled(text: &str, demo: &Demo, names: &[(&str, &str)]) -> String {
    let authority = demo.cluster.ca_file.display().to_string();
    let everywhere = [
        ("https://sso.example.org/cas", demo.cluster.front.as_str()),
        ("/etc/ssl/certs/ca-certificates.crt", authority.as_str()),
    ];
    let text = names
        .iter()
        .chain(&everywhere)
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    assert!(!text.contains("example.org"), "left over:\n{text}");
    text
}

/// Writes the service definition from the manual into `folder`, for an application at `origin`.
pub(crate) fn write_definition(folder: &Path, origin: &str) {
    let mut definitions = code(APPLICATIONS, "json");
    let definition = definitions.next().expect("a definition");
    let written = r"https://wiki\\.example\\.org";
    assert!(definition.contains(written), "{definition}");
    let definition = definition.replace(written, &origin.replace('.', r"\\."));
    fs::write(folder.join("Wiki-1001.json"), definition).expect("a definition");
}

/// Title and text of each section of both pages.
fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let pages = [APPLICATIONS, CLIENTS].into_iter();
    let parts = pages.flat_map(|page| page.split("\n## ").skip(1));
    parts.filter_map(|part| part.split_once('\n'))
}

fn code<'a>(text: &'a str, language: &str) -> impl Iterator<Item = &'a str> {
    let fence = format!("```{language}\n");
    let starts: Vec<usize> = text.match_indices(&fence).map(|(at, _)| at).collect();
    let length = fence.len();
    starts
        .into_iter()
        .filter_map(move |at| text[at + length..].split("```").next())
}

/// The text without white space.
fn dense(text: &str) -> String {
    text.split_whitespace().collect()
}

#[test]
fn the_page_installs_what_the_tests_run() {
    let read = |name: &str| fs::read_to_string(client_file(name)).expect("a list of packages");
    let (python, node, java) = (
        read("requirements.txt"),
        read("package.json"),
        read("java/pom.xml"),
    );
    for (title, text) in sections() {
        for command in code(text, "sh") {
            let mut words = command.split_whitespace();
            let program = words.next().unwrap_or_default();
            for package in words.filter(|word| word.contains(['=', '@'])) {
                let is_there = match program {
                    "pip" => python.lines().any(|line| line == package),
                    "npm" => {
                        let (name, version) = package.split_once('@').unwrap_or_default();
                        node.contains(&format!("\"{name}\": \"{version}\""))
                    }
                    _ => continue,
                };
                assert!(is_there, "{title}: {package} is not what the tests install");
            }
        }
        for dependency in code(text, "xml").filter(|xml| xml.starts_with("<dependency>")) {
            let is_there = dense(&java).contains(&dense(dependency));
            assert!(
                is_there,
                "{title}: java/pom.xml has another version than\n{dependency}"
            );
        }
    }
}
