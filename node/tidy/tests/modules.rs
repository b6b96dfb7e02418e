//! Checks that every Rust file has a module doc, is reachable from a crate root, and follows the
//! `mod.rs` layout.

use std::collections::BTreeSet;

use crate::source::{BlankMode, Repository, SourceFile, blank, line_of, words};

pub(crate) fn check_headers(repository: &Repository) -> Vec<String> {
    let lacks_header = |file: &&&SourceFile| !file.text.starts_with("//! ");
    let rust = repository.rust_files();
    let to_finding =
        |file: &&SourceFile| format!("{}:1: does not start with a `//!` module doc", file.path);
    rust.iter().filter(lacks_header).map(to_finding).collect()
}

pub(crate) fn check_reachable(repository: &Repository) -> Vec<String> {
    let mut findings = Vec::new();
    let mut reached = BTreeSet::new();
    let mut queue: Vec<String> = repository
        .rust_files()
        .iter()
        .filter(|f| is_crate_root(f))
        .map(|f| f.path.clone())
        .collect();
    assert!(queue.len() >= 4, "fewer crate roots than crates: {queue:?}");
    while let Some(path) = queue.pop() {
        let Some(file) = repository.get(&path) else {
            continue;
        };
        if !reached.insert(path.clone()) {
            continue;
        }
        for (name, line, explicit_path) in mod_declarations(&file.text) {
            let located = match explicit_path {
                Some(to) => resolve_relative(&path, &to),
                None => locate_module(repository, file, &name),
            };
            match located {
                Ok(child) => queue.push(child),
                Err(reason) => findings.push(format!("{path}:{line}: mod {name}: {reason}")),
            }
        }
    }
    for file in repository.rust_files() {
        if !reached.contains(&file.path) {
            findings.push(format!(
                "{}: no `mod` declaration refers to this file",
                file.path
            ));
        }
    }
    findings
}

/// Returns whether Cargo discovers the file as a target.
fn is_crate_root(file: &SourceFile) -> bool {
    let parts: Vec<&str> = file.path.split('/').collect();
    let tail = |n: usize| parts.len().checked_sub(n).map(|i| parts[i]);
    let last = tail(1).unwrap_or_default();
    let folders = ["tests", "benches", "examples", "bin", "fuzz_targets"];
    match tail(2) {
        Some("src") => matches!(last, "lib.rs" | "main.rs"),
        Some(folder) if folders.contains(&folder) => !file.path.contains("/src/tests/"),
        _ if last == "build.rs" => true,
        _ => last == "main.rs" && tail(3).is_some_and(|f| folders.contains(&f)),
    }
}

/// Returns the name, line and `#[path]` value of each `mod name;` declaration.
fn mod_declarations(source: &str) -> Vec<(String, usize, Option<String>)> {
    let code = blank(source, BlankMode::CommentsAndStrings);
    let mut declarations = Vec::new();
    let mut after_mod = false;
    for (offset, word) in words(&code) {
        if after_mod && code[offset + word.len()..].trim_start().starts_with(';') {
            let line = line_of(&code, offset);
            let above = source
                .lines()
                .nth(line.saturating_sub(2))
                .unwrap_or_default();
            let path = above.strip_prefix("#[path = \"");
            let path = path.and_then(|rest| rest.strip_suffix("\"]"));
            declarations.push((word.to_owned(), line, path.map(str::to_owned)));
        }
        after_mod = word == "mod";
    }
    declarations
}

/// Resolves a `#[path]` value relative to the file `from`.
fn resolve_relative(from: &str, to: &str) -> Result<String, String> {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in to.split('/') {
        match part {
            ".." => drop(parts.pop().ok_or("the path is outside the repository")?),
            part => parts.push(part),
        }
    }
    Ok(parts.join("/"))
}

/// Returns the file for `mod name;`. Only crate roots and `mod.rs` may have child modules other
/// than `tests`.
fn locate_module(repository: &Repository, file: &SourceFile, name: &str) -> Result<String, String> {
    let (folder, last) = file.path.rsplit_once('/').unwrap_or(("", &file.path));
    let stem = last.trim_end_matches(".rs");
    let owns_directory = is_crate_root(file) || last == "mod.rs";
    if !owns_directory {
        let tests = format!("{folder}/{stem}/{name}.rs");
        return if name == "tests" && repository.get(&tests).is_some() {
            Ok(tests)
        } else {
            Err(format!(
                "a file with submodules must be named {stem}/mod.rs, not {last}"
            ))
        };
    }
    let leaf = format!("{folder}/{name}.rs");
    let directory = format!("{folder}/{name}/mod.rs");
    match (repository.get(&leaf), repository.get(&directory)) {
        (Some(_), None) => Ok(leaf),
        (None, Some(_)) => Ok(directory),
        (Some(_), Some(_)) => {
            Err("exists both as a file and as a directory with mod.rs".to_owned())
        }
        (None, None) => Err(format!("neither {leaf} nor {directory} exists")),
    }
}

#[test]
fn module_declarations_are_found_in_code_only() {
    let source = "// mod gone;\npub(crate) mod a;\n#[cfg(test)]\nmod tests;\nmod inline { }\n\
                  #[path = \"../b/c.rs\"]\nmod c;\n";
    let explicit_path = Some("../b/c.rs".to_owned());
    assert_eq!(
        mod_declarations(source),
        [
            ("a".to_owned(), 2, None),
            ("tests".to_owned(), 4, None),
            ("c".to_owned(), 7, explicit_path)
        ]
    );
    let resolved = resolve_relative("x/fuzz/src/lib.rs", "../../tests/mod.rs");
    assert_eq!(resolved.as_deref(), Ok("x/tests/mod.rs"));
}
