//! `castor config import`: makes a castor.toml from the properties or YAML file of Apereo CAS, and reports the
//! result for each property.
//!
//! It never guesses: a property without a counterpart is reported, and one that may keep people out makes
//! the command fail. The values of such properties are never shown, because they may be secrets. The
//! printed castor.toml has passed the loader of `castor serve`.

mod claims;
mod databases;
mod directories;
mod duo;
mod group;
mod hook;
mod jdbc;
mod judge;
mod old_names;
mod order;
mod properties;
mod report;
mod rest;
mod rules;
mod sign_in;
mod sources;
mod transformation;
mod upstream;
mod values;
mod yaml;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;

use super::table::harmless;
use super::{Done, Failure, print, print_json, say};
use castor_util::files;
use castor_util::text::{NotText, decode};
use properties::{Looks, Property};
use report::{as_json, as_text, open_decisions};

/// Largest file that is read, in bytes.
const FILE_MAX: u64 = 1 << 20;

#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// Apereo CAS configuration file, such as /etc/cas/config/cas.properties.
    file: PathBuf,
    /// Writes castor.toml to this file instead of standard output.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Adds missing settings to this configuration file. Existing settings are kept, and the
    /// original is saved as FILE.before.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["out", "force"])]
    into: Option<PathBuf>,
    /// Overwrites the file given with --out.
    #[arg(long)]
    force: bool,
    /// Prints everything as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ImportArgs) -> Done {
    if let Some(out) = &args.out {
        files::must_be_new(&[out], args.force)?;
    }
    let import = match &args.into {
        Some(own) => judge::import_beside(found(&args.file)?, has_accounts(&read(own)?))?,
        None => judge::import(found(&args.file)?)?,
    };
    if !import.is_of_cas() {
        let shown = args.file.display();
        return Err(anyhow::anyhow!(
            "{shown} contains no Apereo CAS properties: is it the right file?"
        )
        .into());
    }
    let name = args.file.file_name().unwrap_or_default().to_string_lossy();
    let toml = import.toml(&harmless(&name));
    if let Some(out) = &args.out {
        files::write(out, toml.as_bytes(), files::PUBLIC)?;
    }
    if let Some(own) = &args.into {
        add_to(own, &import)?;
    }
    match (args.json, args.out.as_ref().or(args.into.as_ref())) {
        (true, _) => print_json(&as_json(&import, &toml))?,
        (false, Some(_)) => print(&as_text(&import))?,
        (false, None) => {
            print(&toml)?;
            // To standard error, so that `> castor.toml` gets only the configuration.
            eprint(&as_text(&import));
        }
    }
    match open_decisions(&import) {
        None => Ok(()),
        Some(says) => Err(anyhow::anyhow!("{says}: see the top of the table").into()),
    }
}

/// Whether a configuration has a users file or a directory.
fn has_accounts(text: &str) -> bool {
    let table = text.parse::<toml::Table>().unwrap_or_default();
    let has = |source| table.get("authn").and_then(|all| all.get(source)).is_some();
    has("file") || has("ldap")
}

/// Adds the keys that a configuration lacks. Its owner and its mode stay, because the service has to read it.
fn add_to(path: &Path, import: &judge::Import) -> Done {
    let shown = path.display();
    let own = read(path)?;
    let (text, kept) = import
        .added_to(&own)
        .map_err(|says| anyhow::anyhow!("{shown} was not changed: {says}"))?;
    // The text from before the first import stays when a second one has nothing to add.
    if text != own {
        let mut before = path.as_os_str().to_owned();
        before.push(".before");
        std::fs::copy(path, &before).with_context(|| format!("cannot write {shown}.before"))?;
        std::fs::write(path, text).with_context(|| format!("cannot write {shown}"))?;
    }
    if !kept.is_empty() {
        say(&format!("{shown} keeps its own {}", kept.join(", ")));
    }
    Ok(())
}

/// The properties of a file, which is YAML when its name or its contents say so.
fn found(path: &Path) -> Result<Vec<Property>, Failure> {
    let (shown, text) = (path.display(), read(path)?);
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    match properties::looks(&text) {
        Looks::Nothing => Err(anyhow::anyhow!(
            "{shown} contains no properties: expected lines of the form NAME=VALUE"
        )
        .into()),
        Looks::Properties if extension != "yml" && extension != "yaml" => {
            Ok(properties::parse(&text))
        }
        Looks::Properties | Looks::Yaml => {
            yaml::parse(&text).map_err(|says| anyhow::anyhow!("{shown} is YAML; {says}").into())
        }
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    let shown = path.display();
    let bytes = files::read_whole(path, FILE_MAX);
    let bytes = bytes.with_context(|| format!("cannot read {shown}"))?;
    let text = properties::text_of(&bytes);
    if let (Ok(_), Err(NotText::CodePage { line })) = (&text, decode(&bytes)) {
        say(&format!(
            "{shown}: line {line} is not UTF-8, so the file is read as Latin-1, as Java does; save it as UTF-8 if \
             letters come out wrong"
        ));
    }
    text.map_err(|error| anyhow::anyhow!("{shown}: {error}").into())
}

fn eprint(text: &str) {
    use std::io::Write as _;
    // It does not matter when standard error is closed.
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests;
