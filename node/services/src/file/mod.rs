//! Loads a folder of service definitions.
//!
//! JSON files and YAML definitions are read recursively, with limits on their number, size and
//! depth. Symbolic links are followed only to files, which rules out cycles.
//!
//! An error affects only its own definition, whose URLs are refused, and is reported with file,
//! line and key. If the URLs of a broken file cannot be determined, those of its last valid version
//! are used. Without such a version, all definitions that match more than one host are disabled. A
//! definition stays active if its file is unreadable, or vanishes together with many others; see
//! [`super::history`].

mod cache;
mod compare;
mod folder;

use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::definition::{
    self, DefinitionDiagnostic, DefinitionOutline, DefinitionReport, DefinitionStatus,
    RegisteredService,
};
use super::history::{DefinitionsByPath, FolderHistory};
use super::json;
use super::key::{MAX_KEY_BYTES, ServiceKeyError, ServicePublicKey};
use super::mistakes::find_warnings;
use super::names::ConfiguredNames;
use super::registry::RegistrySnapshot;
use super::stored::StoredDefinitions;
use super::yaml;
pub(crate) use cache::ParseCache;
use castor_oidc::jwk;
use castor_util::{files, text};
pub use folder::ServiceFolder;

/// The maximum number of definitions in a folder.
pub const MAX_FILES: usize = 10_000;
/// The maximum nesting of subfolders.
pub const MAX_DEPTH: usize = 8;
/// The highest `evaluationOrder`. A file with this order is a default for a cluster without other
/// definitions, so a stored definition with the same id overrides it.
pub const FALLBACK_ORDER: i32 = i32::MAX;
const MAX_IGNORED_LISTED: usize = 20;

/// An error or warning in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileDiagnostic {
    /// The file or folder concerned.
    pub path: PathBuf,
    /// The problem. Its line is 0 if it concerns the whole file.
    pub diagnostic: DefinitionDiagnostic,
}

impl fmt::Display for FileDiagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.diagnostic)
    }
}

/// The errors in a definitions folder, sorted by file name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct DefinitionLoadError {
    /// Never empty.
    pub problems: Vec<FileDiagnostic>,
}

impl fmt::Display for DefinitionLoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}

/// Why a definition file, or a key file that it names, cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionFileError {
    #[error("cannot read the file: {0}")]
    Unreadable(std::io::Error),
    #[error("is not a file")]
    NotAFile,
    #[error(transparent)]
    Encoding(#[from] text::TextDecodeError),
    #[error(transparent)]
    Syntax(#[from] json::JsonError),
    #[error(transparent)]
    PublicKey(#[from] ServiceKeyError),
    #[error(transparent)]
    Jwks(#[from] jwk::JwksError),
}

/// The result of loading a folder.
#[derive(Debug, Default)]
pub struct LoadedDefinitions {
    /// The services, unsorted, including placeholders for unusable definitions.
    pub services: Vec<Arc<RegisteredService>>,
    /// The errors.
    pub problems: Vec<FileDiagnostic>,
    /// The warnings.
    pub warnings: Vec<FileDiagnostic>,
    /// Whether the URLs of some definition are unknown.
    pub has_unknown_urls: bool,
    /// The file of each definition by id, excluding stored definitions.
    pub files: HashMap<i64, PathBuf>,
}

impl LoadedDefinitions {
    /// Adds the services with their names resolved. This includes those whose files are missing or
    /// unreadable, because the configuration may have changed since they were read.
    fn add_services(&mut self, definitions: &DefinitionsByPath, names: &ConfiguredNames) {
        let mut definitions: Vec<_> = definitions.iter().collect();
        definitions.sort_unstable_by_key(|(path, _)| *path);

        for (path, service) in definitions {
            let mut service = Arc::clone(service);
            let mut report = DefinitionReport::default();
            names.resolve(&mut service, &mut report);

            let in_file = |diagnostic| FileDiagnostic {
                path: path.clone(),
                diagnostic,
            };
            self.problems.extend(report.errors.into_iter().map(in_file));
            self.warnings
                .extend(report.warnings.into_iter().map(in_file));
            self.services.push(service);
        }
    }

    /// Builds a registry snapshot.
    pub fn into_snapshot(self) -> RegistrySnapshot {
        let snapshot = RegistrySnapshot::from_shared(self.services).with_files(self.files);
        if self.has_unknown_urls {
            snapshot.with_unknown_urls()
        } else {
            snapshot
        }
    }
}

/// The result of parsing one definition file.
#[derive(Clone, Debug)]
pub struct DefinitionFile {
    /// The file.
    pub path: PathBuf,
    /// The errors and warnings.
    pub report: DefinitionReport,
    /// The identifying fields, as far as they could be read.
    pub outline: DefinitionOutline,
    /// The definition or its placeholder. `None` if its URLs cannot be determined.
    pub service: Option<Arc<RegisteredService>>,
    /// Whether reading the file failed, as opposed to parsing it.
    pub is_unreadable: bool,
}

impl DefinitionFile {
    /// Resolves the names in the definition, and reports those that match nothing.
    pub fn resolve_names(&mut self, names: &ConfiguredNames) {
        if let Some(service) = &mut self.service {
            names.resolve(service, &mut self.report);
        }
    }

    /// Adds the warnings about likely mistakes, which a node does not log at every reload.
    pub fn add_mistakes(&mut self) {
        for warning in self
            .service
            .iter()
            .flat_map(|service| find_warnings(service))
        {
            if !self.report.warnings.contains(&warning) {
                self.report.warnings.push(warning);
            }
        }
    }
}

/// Files that were ignored because they are neither JSON nor YAML definitions. Hidden files and
/// READMEs are not reported.
#[derive(Debug, Default)]
pub struct IgnoredFiles {
    /// The first few files.
    pub files: Vec<PathBuf>,
    /// The total number.
    pub count: usize,
}

impl IgnoredFiles {
    fn add(&mut self, path: PathBuf) {
        let name = path.file_name().map(std::ffi::OsStr::to_string_lossy);
        if name.is_some_and(|name| name.to_ascii_uppercase().starts_with("README")) {
            return;
        }
        self.count += 1;
        if self.files.len() < MAX_IGNORED_LISTED {
            self.files.push(path);
        }
    }
}

/// The parsed contents of a definitions folder.
#[derive(Debug)]
pub struct FolderScan {
    /// Every definition, in the order of the file names.
    pub files: Vec<DefinitionFile>,
    /// Errors of the folder itself or of a subfolder.
    pub problems: Vec<FileDiagnostic>,
    /// Whether too little could be read for the result to be used.
    pub is_incomplete: bool,
    /// Files in the folder that were not read.
    pub ignored: IgnoredFiles,
}

impl FolderScan {
    /// Returns whether there are no errors.
    pub fn is_valid(&self) -> bool {
        self.problems.is_empty() && self.files.iter().all(|f| f.report.errors.is_empty())
    }
}

/// Lists the definition files in a folder and its subfolders.
///
/// # Errors
/// Fails if a folder cannot be read or exceeds a limit.
pub fn list_definitions(folder: &Path) -> Result<Vec<PathBuf>, DefinitionLoadError> {
    let mut listing = FolderListing::default();
    collect_files(folder, 0, &mut listing);
    listing.files.sort();
    let problems = listing.problems;
    if problems.is_empty() {
        Ok(listing.files)
    } else {
        Err(DefinitionLoadError { problems })
    }
}

/// Reads every definition of a folder, and the key files that they name. Blocking: do not call it
/// on a thread that serves requests.
pub fn scan_folder(folder: &Path) -> FolderScan {
    scan_with_stored(
        folder,
        &mut StoredDefinitions::default(),
        &mut ParseCache::default(),
    )
}

/// Like `scan_folder`, but includes the definitions stored in the cluster.
fn scan_with_stored(
    folder: &Path,
    stored: &mut StoredDefinitions,
    cache: &mut ParseCache,
) -> FolderScan {
    let mut listing = FolderListing::default();
    collect_files(folder, 0, &mut listing);
    listing.files.sort();
    listing.ignored.files.sort();
    let mut files = cache.parse_files(listing.files);
    files.retain(|file| {
        let id = file
            .outline
            .id
            .filter(|_| file.outline.order == Some(FALLBACK_ORDER.into()));
        id.is_none_or(|id| !stored.contains(&id.to_string()))
    });
    files.extend(stored.parse_unless_overridden(&files));
    compare::check_duplicates(&mut files);
    FolderScan {
        files,
        problems: listing.problems,
        is_incomplete: listing.is_incomplete,
        ignored: listing.ignored,
    }
}

fn is_yaml(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    ["yml", "yaml"]
        .iter()
        .any(|yaml| extension.eq_ignore_ascii_case(yaml))
}

/// Returns whether a YAML file is a definition, since YAML is also used for unrelated files.
fn has_yaml_definition(path: &Path) -> bool {
    let bytes = read_bounded(path, json::MAX_DEFINITION_BYTES).unwrap_or_default();
    let text = text::decode(&bytes);
    yaml::is_definition(&text.unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Reads and parses one definition file. Blocking.
pub fn parse_file(path: PathBuf) -> DefinitionFile {
    let bytes = read_bounded(&path, json::MAX_DEFINITION_BYTES);
    parse_bytes(path, &bytes)
}

fn parse_bytes(path: PathBuf, bytes: &Result<Vec<u8>, DefinitionFileError>) -> DefinitionFile {
    let mut report = DefinitionReport::default();
    let mut outline = DefinitionOutline::default();
    let is_unreadable = bytes.is_err();
    let mut service = match bytes.as_deref().map(text::decode) {
        Ok(Ok(text)) => {
            let parsed = if is_yaml(&path) {
                yaml::parse(&text)
            } else {
                json::parse(&text)
            };
            outline = parsed
                .as_ref()
                .map(DefinitionOutline::from_node)
                .unwrap_or_default();
            parse_and_load_keys(&text, &parsed, &mut report)
        }
        Ok(Err(error)) => {
            report.error(0, "", &error.to_string());
            let bytes = bytes.as_deref().unwrap_or_default();
            RegisteredService::from_malformed(&String::from_utf8_lossy(bytes))
        }
        Err(error) => {
            report.error(0, "", &error.to_string());
            None
        }
    };
    if let Some(service) = &mut service {
        let file_name_id = id_from_file_name(&path);
        if service.status == DefinitionStatus::Valid
            && file_name_id.is_some_and(|file_name_id| file_name_id != service.id)
        {
            let message = format!(
                "the number in the file name differs from the id, {}",
                service.id
            );
            report.warn(0, "", &message);
        }
    }
    DefinitionFile {
        path,
        report,
        outline,
        service: service.map(Arc::new),
        is_unreadable,
    }
}

/// Reads a definition file as JSON, including its secrets. Blocking.
///
/// # Errors
/// Fails if the file cannot be read or parsed.
pub fn read_document(path: &Path) -> Result<serde_json::Value, DefinitionFileError> {
    let bytes = read_bounded(path, json::MAX_DEFINITION_BYTES)?;
    let text = text::decode(&bytes)?;
    let parsed = if is_yaml(path) {
        yaml::parse(&text)
    } else {
        json::parse(&text)
    };
    Ok(definition::to_json_with_secrets(&parsed?))
}

/// Builds a definition from parsed text, and loads the key files that it refers to.
pub(super) fn parse_and_load_keys(
    text: &str,
    parsed: &Result<json::JsonNode, json::JsonError>,
    report: &mut DefinitionReport,
) -> Option<RegisteredService> {
    let mut service = RegisteredService::from_parse_result(text, parsed, report)?;
    if let Some(location) = service.required_key().cloned() {
        let key = read_bounded(Path::new(&location.path), MAX_KEY_BYTES);
        match key.and_then(|bytes| Ok(ServicePublicKey::parse(&bytes)?)) {
            Ok(key) => service.set_key(key),
            Err(error) => {
                let message = format!("{}: {error}", location.path);
                report.error(location.line, "publicKey.location", &message);
                service.status = DefinitionStatus::Rejected;
            }
        }
    }
    if let Some(location) = service.jwks_location().cloned() {
        let text = read_bounded(Path::new(&location.path), jwk::MAX_JWKS_BYTES);
        let text = text.and_then(|bytes| Ok(text::decode(&bytes)?));
        match text.and_then(|text| Ok(jwk::parse_jwks(&text)?)) {
            Ok(keys) => service.set_client_keys(keys),
            Err(error) => {
                let message = format!("{}: {error}", location.path);
                report.error(location.line, "jwks", &message);
                service.status = DefinitionStatus::Rejected;
            }
        }
    }
    Some(service)
}

/// Returns the number at the end of a file name. Apereo CAS puts the id there.
fn id_from_file_name(path: &Path) -> Option<i64> {
    let stem = path.file_stem()?.to_str()?;
    stem.rsplit_once('-')?.1.parse().ok()
}

/// Loads a folder. Blocking: do not call it on a thread that serves requests.
///
/// # Errors
/// Fails if the folder cannot be read or has too many files. Errors in individual files are part of
/// the result.
pub fn load(
    folder: &Path,
    names: &ConfiguredNames,
) -> Result<LoadedDefinitions, DefinitionLoadError> {
    load_with_history(
        folder,
        &mut StoredDefinitions::default(),
        &mut FolderHistory::default(),
        names,
    )
}

/// Loads a folder, falls back on `history` for broken or missing files, and updates it.
pub(super) fn load_with_history(
    folder: &Path,
    stored: &mut StoredDefinitions,
    history: &mut FolderHistory,
    names: &ConfiguredNames,
) -> Result<LoadedDefinitions, DefinitionLoadError> {
    let scan = scan_with_stored(folder, stored, &mut history.cache);
    if scan.is_incomplete {
        let problems = scan.problems;
        return Err(DefinitionLoadError { problems });
    }
    let mut loaded = LoadedDefinitions {
        problems: scan.problems,
        ..LoadedDefinitions::default()
    };
    let mut definitions = HashMap::new();
    for problem in &loaded.problems {
        // A subfolder that has never been read could contain any definition.
        loaded.has_unknown_urls |= !history.has_definitions_in(&problem.path);
        definitions.extend(history.take_below(&problem.path));
    }
    for file in scan.files {
        let in_file = |diagnostic: DefinitionDiagnostic| FileDiagnostic {
            path: file.path.clone(),
            diagnostic,
        };
        let errors = file.report.errors.into_iter().map(in_file);
        loaded.problems.extend(errors);
        let warnings = file.report.warnings.into_iter().map(in_file);
        loaded.warnings.extend(warnings);
        let previous = || {
            let previous = history.definitions.get(&file.path).cloned()?;
            Some(if file.is_unreadable {
                previous
            } else {
                mark_rejected(previous)
            })
        };
        let service = file.service.or_else(previous);
        match service {
            Some(service) => drop(definitions.insert(file.path, service)),
            None => {
                loaded
                    .problems
                    .push(file_diagnostic(&file.path, UNKNOWN_URLS_MESSAGE));
                loaded.has_unknown_urls = true;
            }
        }
    }
    history.retain_missing(folder, &mut definitions);
    let in_folder = definitions
        .iter()
        .filter(|(path, _)| path.starts_with(folder));
    let files = in_folder.map(|(path, service)| (service.id, path.clone()));
    loaded.files = files.collect();
    loaded.add_services(&definitions, names);
    history.definitions = definitions;
    Ok(loaded)
}

/// The message about a file whose URLs are unknown.
pub const UNKNOWN_URLS_MESSAGE: &str = "Castor cannot tell which URLs it matches, so all definitions for more \
    than one host are disabled until you repair or remove this file";

fn mark_rejected(mut service: Arc<RegisteredService>) -> Arc<RegisteredService> {
    if service.status == DefinitionStatus::Valid {
        Arc::make_mut(&mut service).status = DefinitionStatus::Rejected;
    }
    service
}

fn file_diagnostic(path: &Path, message: &str) -> FileDiagnostic {
    FileDiagnostic {
        path: path.to_owned(),
        diagnostic: DefinitionDiagnostic {
            line: 0,
            key: String::new(),
            message: message.to_owned(),
        },
    }
}

/// The files in a folder and its sub-folders.
#[derive(Default)]
struct FolderListing {
    files: Vec<PathBuf>,
    ignored: IgnoredFiles,
    problems: Vec<FileDiagnostic>,
    is_incomplete: bool,
}

fn collect_files(folder: &Path, depth: usize, listing: &mut FolderListing) {
    if depth > MAX_DEPTH {
        let message = format!("more than {MAX_DEPTH} folders deep");
        listing.problems.push(file_diagnostic(folder, &message));
        return;
    }
    let entries = std::fs::read_dir(folder).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = entries.unwrap_or_else(|e| {
        let message = format!("cannot read the folder: {e}");
        listing.problems.push(file_diagnostic(folder, &message));
        listing.is_incomplete |= depth == 0;
        Vec::new()
    });
    for entry in entries {
        let path = entry.path();
        let hidden = entry.file_name().to_string_lossy().starts_with('.');
        let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if hidden {
            // Skip hidden entries, which belong to editors and version control.
        } else if is_folder {
            collect_files(&path, depth + 1, listing);
        } else if path
            .extension()
            .is_some_and(|e| e.eq_ignore_ascii_case("json"))
            || (is_yaml(&path) && has_yaml_definition(&path))
        {
            if listing.files.len() >= MAX_FILES {
                let message = format!("more than {MAX_FILES} definitions");
                listing.problems.push(file_diagnostic(folder, &message));
                listing.is_incomplete = true;
                return;
            }
            listing.files.push(path);
        } else {
            listing.ignored.add(path);
        }
    }
}

/// Reads at most `max + 1` bytes, so that the caller can detect an oversized file.
fn read_bounded(path: &Path, max: usize) -> Result<Vec<u8>, DefinitionFileError> {
    // Checked first, because opening a FIFO would block until it has a writer.
    if !std::fs::metadata(path)
        .map_err(DefinitionFileError::Unreadable)?
        .is_file()
    {
        return Err(DefinitionFileError::NotAFile);
    }
    files::read_up_to(path, max as u64).map_err(DefinitionFileError::Unreadable)
}

#[cfg(test)]
mod tests;
