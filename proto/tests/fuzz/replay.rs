//! Runs each fuzz target on its saved inputs. All crates with fuzz targets share this file.

use std::fs::File;
use std::io::Read as _;
use std::panic::catch_unwind;
use std::path::Path;

use crate::targets::Target;

/// The name of an input, and its bytes.
type Input = (String, Vec<u8>);

/// Reads a target's corpus archive, which preserves the coverage that the fuzzer has reached.
fn read_corpus(archive: &Path) -> Vec<Input> {
    let mut archive = tar::Archive::new(File::open(archive).unwrap());
    let entries = archive.entries().unwrap().map(|entry| {
        let mut entry = entry.unwrap();
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).unwrap();
        (entry.path().unwrap().display().to_string(), bytes)
    });
    entries.collect()
}

/// Reads the inputs that once failed, sorted by name. The directory is optional.
fn read_regressions(folder: &Path) -> Vec<Input> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    let mut files: Vec<Input> = entries
        .map(|entry| {
            let path = entry.unwrap().path();
            (path.display().to_string(), std::fs::read(&path).unwrap())
        })
        .collect();
    files.sort();
    files
}

/// Replays the inputs of all `targets`. Panics if one fails, or if a target has no corpus.
pub fn all(targets: &[(&str, Target)], package: &Path) {
    let fuzz = package.join("fuzz");
    let mut failed = Vec::new();
    for (name, target) in targets {
        let corpus = read_corpus(&fuzz.join("corpus").join(format!("{name}.tar")));
        assert!(!corpus.is_empty(), "{name} has no corpus");
        let regressions = read_regressions(&fuzz.join("regress").join(name));
        println!(
            "{name}: {} inputs, {} regressions",
            corpus.len(),
            regressions.len()
        );
        target(&[]);
        for (input, bytes) in corpus.iter().chain(&regressions) {
            if catch_unwind(|| target(bytes)).is_err() {
                failed.push(format!("{name}: {input}"));
            }
        }
    }
    assert!(failed.is_empty(), "these inputs fail: {failed:#?}");
}
