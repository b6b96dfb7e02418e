//! Modules that import each other in one direction: none of those that a module imports comes back to it. So a reader can say
//! which of two is lower. The root, `lib.rs` or `mod.rs`, stands above them all.

use std::collections::{BTreeMap, BTreeSet};

use crate::rooms::heads;
use crate::source::{File, Hide, Repository, blank};

/// Folders of such modules, each with its path in the crate.
const ROOTS: [(&str, &str); 4] = [
    ("replication/engine/src/", "crate::"),
    ("replication/src/driver/", "crate::driver::"),
    ("node/authn/src/", "crate::"),
    ("node/sso/src/sign_in/login/", "crate::sign_in::login::"),
];

type Imports = BTreeMap<String, BTreeSet<String>>;

pub(crate) fn check(repository: &Repository) -> Vec<String> {
    let of_one = |root: (&str, &str)| {
        let files = repository.files(|f| f.path.starts_with(root.0) && f.path.ends_with(".rs"));
        circles(root.0, imports(root, &files))
    };
    ROOTS.into_iter().flat_map(of_one).collect()
}

/// The folders of the engine are algorithms that use each other, so there the order is between their files.
const BY_FILE: &str = "replication/engine/src/";

/// The module of a file: its folder, or its own name.
fn module_of<'a>(root: &str, path: &'a str) -> &'a str {
    let mut inside = path.trim_start_matches(root);
    if root == BY_FILE {
        inside = inside.split_once('/').map_or(inside, |(_, file)| file);
    }
    let first = inside.split('/').next().unwrap_or(inside);
    first.trim_end_matches(".rs")
}

fn imports((root, path): (&str, &str), files: &[&File]) -> Imports {
    let modules: BTreeSet<&str> = files
        .iter()
        .map(|file| module_of(root, &file.path))
        .collect();
    let mut all = Imports::new();
    for file in files {
        let module = module_of(root, &file.path);
        // Tests see everything.
        if matches!(module, "lib" | "mod" | "races") {
            continue;
        }
        let code = blank(file.production_text(), Hide::CommentsAndStrings);
        let named = ["super::", path].into_iter().flat_map(|prefix| {
            let places = code.match_indices(prefix);
            places.flat_map(|(at, _)| heads(code[at + prefix.len()..].trim_start()))
        });
        let targets = named.filter_map(|path| {
            let target = path.split("::").find(|part| modules.contains(part))?;
            (target != module).then(|| target.to_owned())
        });
        all.entry(module.to_owned()).or_default().extend(targets);
    }
    all
}

/// Takes away, again and again, whoever imports none of those that are left.
fn circles(root: &str, mut imports: Imports) -> Vec<String> {
    loop {
        let left: BTreeSet<String> = imports.keys().cloned().collect();
        imports.retain(|_, targets| !targets.is_disjoint(&left));
        if imports.len() == left.len() {
            break;
        }
    }
    let found = imports.iter();
    found
        .map(|(module, targets)| format!("{root}{module}: comes back to itself by {targets:?}"))
        .collect()
}

#[test]
fn a_circle_is_found_and_a_chain_is_none() {
    let file = |name: &str, text: &str| File {
        path: format!("src/{name}.rs"),
        text: format!("//! x\n{text}\n"),
    };
    let a = file("a", "use super::{Engine, b};");
    let b = file("b", "use super::c::C;");
    let (chain, back) = (
        file("c", "use super::Engine;"),
        file("c", "use crate::a::A;"),
    );
    let found = |files: &[&File]| circles("src/", imports(("src/", "crate::"), files));
    assert!(found(&[&a, &b, &chain]).is_empty());
    assert_eq!(found(&[&a, &b, &back]).len(), 3);
}
