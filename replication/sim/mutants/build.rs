//! Copies the source of the engine and adds the defects of `defects.txt` to the copy, each behind a switch.

mod patch;

use std::path::{Path, PathBuf};
use std::{env, fs};

use patch::DefectList;

const ENGINE: &str = "../../engine/src";
const DEFECTS: &str = "defects.txt";

fn main() {
    println!("cargo::rerun-if-changed={ENGINE}");
    println!("cargo::rerun-if-changed={DEFECTS}");
    if let Err(error) = generate() {
        println!("cargo::error={error}");
    }
}

fn generate() -> Result<(), String> {
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let list = DefectList::parse(&read(Path::new(DEFECTS))?)?;
    write(&out.join("all.rs"), &list.to_rust_table())?;
    let copy = out.join("engine");
    // Removes files that the engine no longer has.
    if copy.exists() {
        fs::remove_dir_all(&copy).map_err(|error| format!("{}: {error}", copy.display()))?;
    }
    let mut names = Vec::new();
    collect_sources(Path::new(ENGINE), "", &mut names)
        .map_err(|error| format!("{ENGINE}: {error}"))?;
    list.validate(&names)?;
    for name in &names {
        let mut source = read(&Path::new(ENGINE).join(name))?;
        if name == "lib.rs" {
            // Attributes and documentation of the whole crate are not allowed in an included file.
            let is_crate_level = |line: &&str| line.starts_with("//!") || line.starts_with("#![");
            let lines = source.lines().filter(|line| !is_crate_level(line));
            source = lines.flat_map(|line| [line, "\n"]).collect();
        }
        write(&copy.join(name), &list.apply(name, &source)?)?;
    }
    Ok(())
}

/// The source files in a folder, with paths relative to the engine's source.
fn collect_sources(engine: &Path, folder: &str, names: &mut Vec<String>) -> std::io::Result<()> {
    for entry in fs::read_dir(engine.join(folder))? {
        let entry = entry?;
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            collect_sources(engine, &format!("{name}/"), names)?;
        } else if name.ends_with(".rs") {
            names.push(name);
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    let folder = path.parent().unwrap_or(path);
    let result = fs::create_dir_all(folder).and_then(|()| fs::write(path, text));
    result.map_err(|error| format!("{}: {error}", path.display()))
}
