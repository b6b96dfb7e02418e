//! Checks that sibling modules have no import cycles, so that they can be read bottom-up. The
//! parent `lib.rs` or `mod.rs` is exempt.

use std::collections::{BTreeMap, BTreeSet};

use crate::module_layers::expand_paths;
use crate::source::{BlankMode, Repository, SourceFile, blank};

/// The directories to check, each with its module path.
const ROOTS: [(&str, &str); 4] = [
    ("replication/engine/src/", "crate::"),
    ("replication/src/driver/", "crate::driver::"),
    ("node/authn/src/", "crate::"),
    ("node/sso/src/sign_in/login/", "crate::sign_in::login::"),
];

type ImportGraph = BTreeMap<String, BTreeSet<String>>;

pub(crate) fn check(repository: &Repository) -> Vec<String> {
    let check_root = |root: (&str, &str)| {
        let files = repository.files(|f| f.path.starts_with(root.0) && f.path.ends_with(".rs"));
        find_cycles(root.0, import_graph(root, &files))
    };
    ROOTS.into_iter().flat_map(check_root).collect()
}

/// The engine's directories are algorithms that depend on each other, so its files are checked
/// individually.
const PER_FILE_ROOT: &str = "replication/engine/src/";

/// Returns the top-level module under `root` that a file belongs to.
fn module_of<'a>(root: &str, path: &'a str) -> &'a str {
    let mut relative = path.trim_start_matches(root);
    if root == PER_FILE_ROOT {
        relative = relative.split_once('/').map_or(relative, |(_, file)| file);
    }
    let first = relative.split('/').next().unwrap_or(relative);
    first.trim_end_matches(".rs")
}

fn import_graph((root, path): (&str, &str), files: &[&SourceFile]) -> ImportGraph {
    let modules: BTreeSet<&str> = files
        .iter()
        .map(|file| module_of(root, &file.path))
        .collect();
    let mut graph = ImportGraph::new();
    for file in files {
        let module = module_of(root, &file.path);
        // Parent modules and tests may import anything.
        if matches!(module, "lib" | "mod" | "races") {
            continue;
        }
        let code = blank(file.production_text(), BlankMode::CommentsAndStrings);
        let paths = ["super::", path].into_iter().flat_map(|prefix| {
            let occurrences = code.match_indices(prefix);
            occurrences
                .flat_map(|(offset, _)| expand_paths(code[offset + prefix.len()..].trim_start()))
        });
        let targets = paths.filter_map(|path| {
            let target = path.split("::").find(|part| modules.contains(part))?;
            (target != module).then(|| target.to_owned())
        });
        graph.entry(module.to_owned()).or_default().extend(targets);
    }
    graph
}

/// Repeatedly removes modules that import none of the remaining ones. What is left is in a cycle or
/// depends on one.
fn find_cycles(root: &str, mut imports: ImportGraph) -> Vec<String> {
    loop {
        let remaining: BTreeSet<String> = imports.keys().cloned().collect();
        imports.retain(|_, targets| !targets.is_disjoint(&remaining));
        if imports.len() == remaining.len() {
            break;
        }
    }
    let cyclic = imports.iter();
    cyclic
        .map(|(module, targets)| {
            format!("{root}{module}: reaches an import cycle through {targets:?}")
        })
        .collect()
}

#[test]
fn cycle_is_reported_but_chain_is_not() {
    let file = |name: &str, text: &str| SourceFile {
        path: format!("src/{name}.rs"),
        text: format!("//! x\n{text}\n"),
    };
    let a = file("a", "use super::{Engine, b};");
    let b = file("b", "use super::c::C;");
    let (chain, back_edge) = (
        file("c", "use super::Engine;"),
        file("c", "use crate::a::A;"),
    );
    let cycles_in =
        |files: &[&SourceFile]| find_cycles("src/", import_graph(("src/", "crate::"), files));
    assert!(cycles_in(&[&a, &b, &chain]).is_empty());
    assert_eq!(cycles_in(&[&a, &b, &back_edge]).len(), 3);
}
