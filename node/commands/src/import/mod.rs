//! `castor config import`: converts the properties or YAML file of Apereo CAS to a castor.toml, and
//! reports the result for each property.
//!
//! The importer never guesses. A property without an equivalent is reported, and makes the command
//! fail if it might restrict access. The values of such properties are never shown, because they
//! may be secrets. The output is validated with the loader of `castor serve`.

mod attribute_sources;
mod claims;
mod convert;
mod databases;
mod defaults;
mod directories;
mod duo;
mod group;
mod hook;
mod jdbc;
mod mfa;
mod old_names;
mod order;
mod password_management;
mod properties;
mod report;
mod rest;
mod rule;
mod rules;
mod transformation;
mod upstream;
mod values;
mod yaml;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;

use super::table::sanitize;
use super::{CommandError, CommandResult, print, print_json, print_stderr, print_verbatim};
use castor_util::files;
use castor_util::text::{TextDecodeError, decode};
use properties::{DetectedFormat, Property};
use report::{attention_summary, render_json, render_text};

const MAX_FILE_BYTES: u64 = 1 << 20;

#[derive(Debug, Args)]
pub(super) struct ImportConfigArgs {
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

pub(super) fn run(args: &ImportConfigArgs) -> CommandResult {
    if let Some(out) = &args.out {
        files::ensure_absent(&[out], args.force)?;
    }
    let import = match &args.into {
        Some(existing) => convert::import_with_accounts(
            read_properties(&args.file)?,
            has_account_source(&read_text(existing)?),
        )?,
        None => convert::import(read_properties(&args.file)?)?,
    };
    if !import.has_known_properties() {
        let file_name = args.file.display();
        return Err(anyhow::anyhow!(
            "{file_name} contains no Apereo CAS properties: is it the right file?"
        )
        .into());
    }
    let name = args.file.file_name().unwrap_or_default().to_string_lossy();
    let toml = import.to_toml(&sanitize(&name));
    if let Some(out) = &args.out {
        files::write(out, toml.as_bytes(), files::PUBLIC)?;
    }
    if let Some(existing) = &args.into {
        merge_into(existing, &import)?;
    }
    match (args.json, args.out.as_ref().or(args.into.as_ref())) {
        (true, _) => print_json(&render_json(&import, &toml))?,
        (false, Some(_)) => print(&render_text(&import))?,
        (false, None) => {
            print_verbatim(&toml)?;
            // To standard error, so that `> castor.toml` gets only the configuration.
            write_stderr(&render_text(&import));
        }
    }
    match attention_summary(&import) {
        None => Ok(()),
        Some(message) => Err(anyhow::anyhow!("{message}: see the top of the table").into()),
    }
}

/// Returns whether a configuration has a users file or a directory.
fn has_account_source(text: &str) -> bool {
    let table = text.parse::<toml::Table>().unwrap_or_default();
    let has = |source| {
        table
            .get("authn")
            .and_then(|authn| authn.get(source))
            .is_some()
    };
    has("file") || has("ldap")
}

/// Adds the missing settings to an existing file. It is written in place to keep its owner and
/// mode, which the server needs to read it.
fn merge_into(path: &Path, import: &convert::ConfigImport) -> CommandResult {
    let file_name = path.display();
    let existing = read_text(path)?;
    let (text, kept) = import
        .merge_into(&existing)
        .map_err(|message| anyhow::anyhow!("{file_name} was not changed: {message}"))?;
    // A second import that adds nothing must not overwrite the backup from the first.
    if text != existing {
        let mut backup = path.as_os_str().to_owned();
        backup.push(".before");
        std::fs::copy(path, &backup).with_context(|| format!("cannot write {file_name}.before"))?;
        std::fs::write(path, text).with_context(|| format!("cannot write {file_name}"))?;
    }
    if !kept.is_empty() {
        print_stderr(&format!("{file_name} keeps its own {}", kept.join(", ")));
    }
    Ok(())
}

/// Parses the file as YAML if its extension or contents indicate that, and otherwise as properties.
fn read_properties(path: &Path) -> Result<Vec<Property>, CommandError> {
    let (file_name, text) = (path.display(), read_text(path)?);
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    match properties::detect_format(&text) {
        DetectedFormat::Unrecognized => Err(anyhow::anyhow!(
            "{file_name} contains no properties: expected lines of the form NAME=VALUE"
        )
        .into()),
        DetectedFormat::Properties if extension != "yml" && extension != "yaml" => {
            Ok(properties::parse(&text))
        }
        DetectedFormat::Properties | DetectedFormat::Yaml => yaml::parse(&text)
            .map_err(|message| anyhow::anyhow!("{file_name} is YAML; {message}").into()),
    }
}

fn read_text(path: &Path) -> Result<String, CommandError> {
    let file_name = path.display();
    let bytes = files::read_whole(path, MAX_FILE_BYTES);
    let bytes = bytes.with_context(|| format!("cannot read {file_name}"))?;
    let text = properties::decode_text(&bytes);
    if let (Ok(_), Err(TextDecodeError::NotUtf8 { line })) = (&text, decode(&bytes)) {
        print_stderr(&format!(
            "{file_name}: line {line} is not UTF-8, so the file is read as Latin-1, as Java does; save it as UTF-8 if \
             letters come out wrong"
        ));
    }
    text.map_err(|error| anyhow::anyhow!("{file_name}: {error}").into())
}

fn write_stderr(text: &str) {
    use std::io::Write as _;
    // Ignore a closed standard error.
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests;
