//! Passes the commit of the checkout to the compiler as `CASTOR_COMMIT`, so that a plain `cargo build` has a revision.
//!
//! Without git, or outside a checkout, the variable stays unset. `CASTOR_REVISION` takes precedence in `main.rs`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=CASTOR_REVISION");

    // The commit would not be used, and watching it would rebuild the crate and its tests after each commit.
    if std::env::var_os("CASTOR_REVISION").is_some() {
        return;
    }

    // A source archive may be unpacked inside another repository, whose commit is not ours.
    if !Path::new("../.git").exists() {
        return;
    }
    let Some(commit) = run_git(&["rev-parse", "--short=12", "HEAD"]) else {
        return;
    };
    println!("cargo::rustc-env=CASTOR_COMMIT={commit}");
    // A checkout changes HEAD; a commit appends to its reflog.
    for name in ["HEAD", "logs/HEAD"] {
        let file = run_git(&["rev-parse", "--git-path", name]);
        // Cargo treats a missing file as changed, and would rebuild every time.
        if let Some(file) = file.filter(|file| Path::new(file).exists()) {
            println!("cargo::rerun-if-changed={file}");
        }
    }
}

fn run_git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
