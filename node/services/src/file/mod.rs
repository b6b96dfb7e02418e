//! Reads a folder of service definitions.
//!
//! Reads sub-folders, too, but only `.json` files and definitions in YAML, with limits for number, size and depth. A mistake
//! affects only its own definition: the URLs that it covers are refused, all other definitions are taken, and every problem is
//! reported with file, line and key. When the URLs of a broken file cannot be found out, its last good version decides them;
//! without one, all definitions for more than one host are switched off. What cannot be read stays as it was, and so do many
//! definitions that are gone at once ([`super::before`]). Symbolic links are followed only to files, so that a folder cannot
//! contain itself.

mod cache;
mod compare;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::before::{Before, Missing};
use super::copies::Copies;
use super::definition::{self, Finding, Outline, RegisteredService, Report, Standing};
use super::json;
use super::key::{EncryptingKey, KEY_MAX};
use super::registry::{Registry, Snapshot};
use super::stored::{Stored, StoredDefinition};
use super::yaml;
pub(crate) use cache::Cache;
use castor_oidc::jwk;
use castor_util::{files, text};

/// Most definitions in a folder.
pub const FILES_MAX: usize = 10_000;
/// Deepest sub-folder that is read.
pub const DEPTH_MAX: usize = 8;
/// The last place among definitions. A file there is for a cluster that has nothing else: it also gives way to a stored
/// definition with its id.
pub const LAST: i32 = i32::MAX;
/// Most files that are listed although they are not read.
const IGNORED_MAX: usize = 20;

/// A finding in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileFinding {
    /// The file, or the folder when it is about the folder.
    pub path: PathBuf,
    /// What was found; line 0 when it is about the whole file.
    pub finding: Finding,
}

impl fmt::Display for FileFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.finding.line == 0 {
            write!(f, "{}: {}", self.path.display(), self.finding.says)
        } else {
            write!(f, "{}: {}", self.path.display(), self.finding)
        }
    }
}

/// The mistakes in a folder, in the order of the file names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct LoadError {
    /// At least one.
    pub problems: Vec<FileFinding>,
}

impl fmt::Display for LoadError {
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

/// A folder that was taken, except for its mistakes.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The services, not sorted yet, including those that only keep other definitions from their
    /// URLs.
    pub services: Vec<Arc<RegisteredService>>,
    /// The findings that led to a refusal.
    pub problems: Vec<FileFinding>,
    /// The warnings for the authors.
    pub warnings: Vec<FileFinding>,
    /// Whether the URLs of some definition are unknown.
    pub is_blind: bool,
    /// The files of those that are not stored ones, by id.
    pub files: HashMap<i64, PathBuf>,
}

impl Loaded {
    /// Sorts them.
    pub fn into_snapshot(self) -> Snapshot {
        let snapshot = Snapshot::of(self.services).from_files(self.files);
        if self.is_blind {
            snapshot.blind()
        } else {
            snapshot
        }
    }
}

/// One file of a folder, read.
#[derive(Clone, Debug)]
pub struct Examined {
    /// The file.
    pub path: PathBuf,
    /// What was found in it.
    pub report: Report,
    /// What identifies the definition, as far as it can be read.
    pub outline: Outline,
    /// The definition or its replacement; `None` when the URLs that it covers cannot be found out.
    pub service: Option<Arc<RegisteredService>>,
    /// Whether the system did not let it be read. That is no mistake in the definition.
    pub is_unread: bool,
}

/// Files that are not read, because they neither end in `.json` nor are definitions in YAML. Hidden files and a README are not
/// listed: nobody expects them to be read.
#[derive(Debug, Default)]
pub struct Ignored {
    /// Some of them.
    pub files: Vec<PathBuf>,
    /// How many there are.
    pub count: usize,
}

impl Ignored {
    fn add(&mut self, path: PathBuf) {
        let name = path.file_name().map(std::ffi::OsStr::to_string_lossy);
        if name.is_some_and(|name| name.to_ascii_uppercase().starts_with("README")) {
            return;
        }
        self.count += 1;
        if self.files.len() < IGNORED_MAX {
            self.files.push(path);
        }
    }
}

/// The contents of a folder, not evaluated yet.
#[derive(Debug)]
pub struct Examination {
    /// Every definition, in the order of the file names.
    pub files: Vec<Examined>,
    /// Mistakes of the folder itself, or of one below it.
    pub problems: Vec<FileFinding>,
    /// Too little was read to judge the folder.
    pub is_cut: bool,
    /// Files in the folder that were not read.
    pub ignored: Ignored,
}

impl Examination {
    /// Whether nothing is wrong.
    pub fn is_good(&self) -> bool {
        self.problems.is_empty() && self.files.iter().all(|f| f.report.errors.is_empty())
    }
}

/// The files in a folder and its sub-folders that are read as definitions.
///
/// # Errors
/// A folder cannot be read, or contains too much.
pub fn definitions(folder: &Path) -> Result<Vec<PathBuf>, LoadError> {
    let mut found = Collected::default();
    collect(folder, 0, &mut found);
    found.files.sort();
    let problems = found.problems;
    if problems.is_empty() {
        Ok(found.files)
    } else {
        Err(LoadError { problems })
    }
}

/// Reads every definition of a folder, and the key files that they name. Blocking: do not call it
/// on a thread that serves requests.
pub fn examine(folder: &Path) -> Examination {
    examine_with(folder, &mut Stored::default(), &mut Cache::default())
}

/// The same with the stored definitions beside them.
fn examine_with(folder: &Path, stored: &mut Stored, cache: &mut Cache) -> Examination {
    let mut found = Collected::default();
    collect(folder, 0, &mut found);
    found.files.sort();
    found.ignored.files.sort();
    let mut files = cache.examine(found.files);
    files.retain(|file| {
        let id = file
            .outline
            .id
            .filter(|_| file.outline.order == Some(LAST.into()));
        id.is_none_or(|id| !stored.has(&id.to_string()))
    });
    files.extend(stored.beside(&files));
    compare::all(&mut files);
    Examination {
        files,
        problems: found.problems,
        is_cut: found.is_cut,
        ignored: found.ignored,
    }
}

fn is_yaml(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    ["yml", "yaml"]
        .iter()
        .any(|yaml| extension.eq_ignore_ascii_case(yaml))
}

/// Whether a YAML file is a definition; many other files have this format.
fn has_yaml_definition(path: &Path) -> bool {
    let bytes = read_bounded(path, json::TEXT_MAX).unwrap_or_default();
    let text = text::decode(&bytes);
    yaml::is_definition(&text.unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Reads one file, as it is in a folder of definitions. Blocking.
pub fn examine_file(path: PathBuf) -> Examined {
    let bytes = read_bounded(&path, json::TEXT_MAX);
    examine_bytes(path, &bytes)
}

fn examine_bytes(path: PathBuf, bytes: &Result<Vec<u8>, String>) -> Examined {
    let mut report = Report::default();
    let mut outline = Outline::default();
    let is_unread = bytes.is_err();
    let mut service = match bytes.as_deref().map(text::decode) {
        Ok(Ok(text)) => {
            let parsed = if is_yaml(&path) {
                yaml::parse(&text)
            } else {
                json::parse(&text)
            };
            outline = parsed.as_ref().map(Outline::of).unwrap_or_default();
            judged(&text, &parsed, &mut report)
        }
        Ok(Err(not_text)) => {
            report.error(0, "", &not_text.to_string());
            let bytes = bytes.as_deref().unwrap_or_default();
            RegisteredService::of_broken(&String::from_utf8_lossy(bytes))
        }
        Err(says) => {
            report.error(0, "", says);
            None
        }
    };
    if let Some(service) = &mut service {
        let number = number_of(&path);
        if service.standing == Standing::Good && number.is_some_and(|number| number != service.id) {
            let says = format!(
                "the number in the file name differs from the id, {}",
                service.id
            );
            report.warn(0, "", &says);
        }
    }
    Examined {
        path,
        report,
        outline,
        service: service.map(Arc::new),
        is_unread,
    }
}

/// What a file says, as JSON. Blocking.
///
/// # Errors
/// It cannot be read.
pub fn document_of(path: &Path) -> Result<serde_json::Value, String> {
    let bytes = read_bounded(path, json::TEXT_MAX)?;
    let text = text::decode(&bytes).map_err(|error| error.to_string())?;
    let parsed = if is_yaml(path) {
        yaml::parse(&text)
    } else {
        json::parse(&text)
    };
    let node = parsed.map_err(|error| error.to_string())?;
    Ok(definition::whole(&node))
}

/// The definition in a parsed text, with the key file that it names.
pub(super) fn judged(
    text: &str,
    parsed: &Result<json::Node, json::JsonError>,
    report: &mut Report,
) -> Option<RegisteredService> {
    let mut service = RegisteredService::of_parsed(text, parsed, report)?;
    if let Some(place) = service.wants_key().cloned() {
        let key = read_bounded(Path::new(&place.path), KEY_MAX);
        match key.and_then(|bytes| EncryptingKey::read(&bytes)) {
            Ok(key) => service.set_key(key),
            Err(says) => {
                let says = format!("{}: {says}", place.path);
                report.error(place.line, "publicKey.location", &says);
                service.standing = Standing::Refused;
            }
        }
    }
    if let Some(place) = service.wants_client_keys().cloned() {
        let text = read_bounded(Path::new(&place.path), jwk::SET_MAX);
        let text = text.and_then(|bytes| text::decode(&bytes).map_err(|error| error.to_string()));
        match text.and_then(|text| jwk::read_set(&text).map_err(|error| error.to_string())) {
            Ok(keys) => service.set_client_keys(keys),
            Err(says) => {
                let says = format!("{}: {says}", place.path);
                report.error(place.line, "jwks", &says);
                service.standing = Standing::Refused;
            }
        }
    }
    Some(service)
}

/// The number at the end of a file's name, which Apereo CAS takes from the id.
fn number_of(path: &Path) -> Option<i64> {
    let stem = path.file_stem()?.to_str()?;
    stem.rsplit_once('-')?.1.parse().ok()
}

/// Reads a folder. Blocking: do not call it on a thread that serves requests.
///
/// # Errors
/// The folder cannot be read, or contains too much; mistakes in single files are part of the result.
pub fn load(folder: &Path) -> Result<Loaded, LoadError> {
    load_again(folder, &mut Stored::default(), &mut Before::default())
}

/// Reads a folder; `before` has its definitions as they were last read without a mistake.
pub(super) fn load_again(
    folder: &Path,
    stored: &mut Stored,
    before: &mut Before,
) -> Result<Loaded, LoadError> {
    let examination = examine_with(folder, stored, &mut before.cache);
    if examination.is_cut {
        let problems = examination.problems;
        return Err(LoadError { problems });
    }
    let mut loaded = Loaded {
        problems: examination.problems,
        ..Loaded::default()
    };
    let mut read = HashMap::new();
    for problem in &loaded.problems {
        // Nobody knows what is there.
        loaded.is_blind |= !before.knows(&problem.path);
        read.extend(before.below(&problem.path));
    }
    for file in examination.files {
        let in_file = |finding: Finding| FileFinding {
            path: file.path.clone(),
            finding,
        };
        let errors = file.report.errors.into_iter().map(in_file);
        loaded.problems.extend(errors);
        let warnings = file.report.warnings.into_iter().map(in_file);
        loaded.warnings.extend(warnings);
        let last = || {
            let last = before.known.get(&file.path).cloned()?;
            Some(if file.is_unread { last } else { refused(last) })
        };
        let service = file.service.or_else(last);
        match service {
            Some(service) => drop(read.insert(file.path, service)),
            None => {
                loaded.problems.push(about(&file.path, UNKNOWN));
                loaded.is_blind = true;
            }
        }
    }
    before.keep(folder, &mut read);
    let in_folder = read.iter().filter(|(path, _)| path.starts_with(folder));
    let files = in_folder.map(|(path, service)| (service.id, path.clone()));
    loaded.files = files.collect();
    loaded.services = read.values().cloned().collect();
    before.known = read;
    Ok(loaded)
}

/// The message about a file whose URLs are unknown.
pub const UNKNOWN: &str = "Castor cannot tell which URLs it matches, so all definitions for more \
    than one host are disabled until you repair or remove this file";

/// A definition that could be read before, but not now.
fn refused(mut service: Arc<RegisteredService>) -> Arc<RegisteredService> {
    if service.standing == Standing::Good {
        Arc::make_mut(&mut service).standing = Standing::Refused;
    }
    service
}

fn about(path: &Path, says: &str) -> FileFinding {
    FileFinding {
        path: path.to_owned(),
        finding: Finding {
            line: 0,
            key: String::new(),
            says: says.to_owned(),
        },
    }
}

/// The files in a folder and its sub-folders.
#[derive(Default)]
struct Collected {
    files: Vec<PathBuf>,
    ignored: Ignored,
    problems: Vec<FileFinding>,
    is_cut: bool,
}

fn collect(folder: &Path, depth: usize, found: &mut Collected) {
    if depth > DEPTH_MAX {
        let says = format!("more than {DEPTH_MAX} folders deep");
        found.problems.push(about(folder, &says));
        return;
    }
    let entries = std::fs::read_dir(folder).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = entries.unwrap_or_else(|e| {
        let says = format!("cannot read the folder: {e}");
        found.problems.push(about(folder, &says));
        found.is_cut |= depth == 0;
        Vec::new()
    });
    for entry in entries {
        let path = entry.path();
        let hidden = entry.file_name().to_string_lossy().starts_with('.');
        let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if hidden {
            // Editors and version control keep their own files here.
        } else if is_folder {
            collect(&path, depth + 1, found);
        } else if path
            .extension()
            .is_some_and(|e| e.eq_ignore_ascii_case("json"))
            || (is_yaml(&path) && has_yaml_definition(&path))
        {
            if found.files.len() >= FILES_MAX {
                let says = format!("more than {FILES_MAX} definitions");
                found.problems.push(about(folder, &says));
                found.is_cut = true;
                return;
            }
            found.files.push(path);
        } else {
            found.ignored.add(path);
        }
    }
}

/// The contents of a file; one byte more than `max` when it is larger.
fn read_bounded(path: &Path, max: usize) -> Result<Vec<u8>, String> {
    let cannot = |e: std::io::Error| format!("cannot read the file: {e}");
    // Checked first, because opening a pipe would wait for a writer.
    if !std::fs::metadata(path).map_err(cannot)?.is_file() {
        return Err("is not a file".into());
    }
    files::read_up_to(path, max as u64).map_err(cannot)
}

/// A folder whose definitions go into a registry.
#[derive(Debug)]
pub struct ServiceFolder {
    folder: PathBuf,
    registry: Arc<Registry>,
    before: Mutex<Before>,
    stored: Mutex<Stored>,
    copies: OnceLock<Copies>,
    /// The warnings of the last reading, which are in the log already.
    warned: Mutex<BTreeSet<String>>,
    problems: Vec<FileFinding>,
}

impl ServiceFolder {
    /// Reads the folder for the first time.
    ///
    /// # Errors
    /// The folder cannot be read; there is no last good version yet.
    pub fn open(folder: PathBuf) -> Result<Self, LoadError> {
        let mut this = Self {
            folder,
            registry: Arc::default(),
            before: Mutex::default(),
            stored: Mutex::default(),
            copies: OnceLock::new(),
            warned: Mutex::default(),
            problems: Vec::new(),
        };
        this.problems = this.read_again()?;
        Ok(this)
    }

    /// The registry with these definitions.
    pub fn registry(&self) -> Arc<Registry> {
        Arc::clone(&self.registry)
    }

    /// The folder, for the code that watches it.
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// The files that count more than a stored definition with the same id, by this id.
    pub fn files(&self) -> HashMap<i64, PathBuf> {
        let before = self.before();
        let files = before.known.iter();
        let files = files
            .filter(|(path, one)| path.starts_with(&self.folder) && one.evaluation_order != LAST);
        files
            .map(|(path, service)| (service.id, path.clone()))
            .collect()
    }

    /// The stored definitions that a file replaces, each with the file.
    pub fn hidden(&self) -> BTreeMap<String, PathBuf> {
        let files = self.files().into_iter();
        let mut files: BTreeMap<String, PathBuf> =
            files.map(|(id, path)| (id.to_string(), path)).collect();
        let stored = self.stored();
        files.retain(|id, _| stored.has(id));
        files
    }

    /// The stored definitions, which the next [`Self::reload`] puts in force beside those of the folder.
    pub fn set_stored(&self, definitions: Vec<StoredDefinition>) {
        self.stored().set(definitions);
    }

    fn before(&self) -> MutexGuard<'_, Before> {
        self.before.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps copies of the definitions in `place`, and puts those in force again that have gone while no node ran here.
    /// Blocking.
    pub fn remember_in(&self, place: &Path) {
        let copies = Copies::new(&self.folder, place);
        let gone = {
            let mut before = self.before();
            let gone = copies.gone(&before.known);
            let are_gone = !gone.is_empty();
            let missing = copies.missing().unwrap_or_else(|error| {
                tracing::warn!(place = %place.display(), %error, "cannot read the saved list of missing definitions");
                BTreeSet::new()
            });
            before.remember(gone, missing);
            are_gone
        };
        let copies = self.copies.get_or_init(|| copies);
        if !gone {
            copies.write(&self.before());
        } else if let Err(error) = self.reload() {
            // They were reported at the first reading.
            tracing::debug!(%error, "some definitions have errors");
        }
    }

    /// The definitions that are gone from the folder, and still in force because many were gone at once.
    pub fn missing(&self) -> Missing {
        self.before().missing(&self.folder)
    }

    /// Takes these definitions out of force: an operator says that they were removed on purpose. Blocking.
    ///
    /// # Errors
    /// Those of [`Self::reload`].
    pub fn forget_missing(&self) -> Result<usize, LoadError> {
        self.before().forget_missing();
        self.reload()
    }

    fn stored(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The mistakes of the first reading.
    pub fn problems(&self) -> &[FileFinding] {
        &self.problems
    }

    /// Reads the folder again and puts its definitions in force; logs the warnings that it did not have before. Blocking. Returns
    /// the number of services in force.
    ///
    /// # Errors
    /// All mistakes. Everything else is in force, unless the folder cannot be read: then everything
    /// stays as it was.
    pub fn reload(&self) -> Result<usize, LoadError> {
        let problems = self.read_again()?;
        if problems.is_empty() {
            Ok(self.registry.snapshot().in_force())
        } else {
            Err(LoadError { problems })
        }
    }

    /// Those warnings that the last reading did not have.
    fn not_told(&self, warnings: &[FileFinding]) -> Vec<String> {
        let warnings: BTreeSet<String> = warnings.iter().map(ToString::to_string).collect();
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let news = warnings.difference(&warned).cloned().collect();
        *warned = warnings;
        news
    }

    fn read_again(&self) -> Result<Vec<FileFinding>, LoadError> {
        let mut before = self.before();
        let mut loaded = load_again(&self.folder, &mut self.stored(), &mut before)?;
        for warning in self.not_told(&loaded.warnings) {
            // Log reference: files/definition | The definition was skipped, or behaves differently than in Apereo CAS | Run
            // `castor services check FOLDER`
            tracing::warn!("service definition {warning}");
        }
        let problems = std::mem::take(&mut loaded.problems);
        let snapshot = loaded.into_snapshot();
        if snapshot.in_force() == 0 {
            // Log reference: files/no-definitions | `services.folder` is empty, or is the wrong folder | Put service definitions in it
            tracing::warn!(
                folder = %self.folder.display(),
                "no service definition found: every application is refused"
            );
        }
        self.registry.replace(snapshot);
        if let Some(copies) = self.copies.get() {
            copies.write(&before);
        }
        Ok(problems)
    }
}

#[cfg(test)]
mod tests;
