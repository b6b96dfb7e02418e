//! Copies of the definitions in a folder, in `node.state_folder`.
//!
//! A node that starts while its folder is empty or half there, because a mount is missing or a copy has failed, takes the rest from
//! them. A list beside them names those whose files were missing, so that the node judges them like one that never stopped. Nobody
//! edits all this, and whoever deletes it loses only that.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::before::{Before, KnownDefinitions, Missing};
use super::definition::Standing;
use super::file::{LoadError, Loaded, definitions, examine_file, load_again};
use super::stored::{Stored, StoredDefinition};
use castor_util::files::{self, PRIVATE};

/// The place of the copies in `node.state_folder`.
pub const COPIES: &str = "definitions";
/// The list of missing files, which is no definition. Each name ends with a zero byte.
const LIST: &str = ".missing";

/// Reads a folder as a node has it that keeps copies in `place`: with the definitions that are missing, and still in force. Says
/// which these are, or why it cannot read that. Blocking; changes nothing.
///
/// # Errors
/// Those of [`file::load`](super::file::load).
pub fn load_in_force(
    folder: &Path,
    place: &Path,
    stored: Vec<StoredDefinition>,
) -> Result<(Loaded, io::Result<Missing>), LoadError> {
    let (copies, mut before) = (Copies::new(folder, place), Before::default());
    let missing = copies.missing();
    if let Ok(missing) = &missing
        && !missing.is_empty()
    {
        let mut gone = copies.gone(&KnownDefinitions::new());
        gone.retain(|path, _| missing.contains(path));
        before.remember(gone, missing.clone());
    }
    let mut all = Stored::default();
    all.set(stored);
    let loaded = load_again(folder, &mut all, &mut before)?;
    Ok((loaded, missing.map(|_| before.missing(folder))))
}

/// The copies of one folder.
#[derive(Clone, Debug)]
pub(super) struct Copies {
    of: PathBuf,
    place: PathBuf,
}

impl Copies {
    /// Copies of `folder` below `place`. Another folder gets others: its definitions are not missing from this one.
    pub(super) fn new(folder: &Path, place: &Path) -> Self {
        let name = blake3::hash(folder.as_os_str().as_encoded_bytes()).to_hex();
        Self {
            of: folder.to_owned(),
            place: place.join(&name[..16]),
        }
    }

    /// The definitions that were in the folder, and are not among the `known` ones. Blocking.
    pub(super) fn gone(&self, known: &KnownDefinitions) -> KnownDefinitions {
        let files = definitions(&self.place).unwrap_or_default().into_iter();
        let gone = files.filter_map(|copy| {
            let original = self.of.join(copy.strip_prefix(&self.place).ok()?);
            if known.contains_key(&original) {
                return None;
            }
            let service = examine_file(copy).service?;
            (service.standing == Standing::Good).then_some((original, service))
        });
        gone.collect()
    }

    /// The files that were missing when an earlier process looked last, and whose definitions were in force. Blocking.
    pub(super) fn missing(&self) -> io::Result<BTreeSet<PathBuf>> {
        let names = match std::fs::read(self.place.join(LIST)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        let names = names.split(|byte| *byte == 0);
        let names = names.filter(|name| !name.is_empty());
        let names = names.map(|name| self.of.join(OsStr::from_bytes(name)));
        Ok(names.collect())
    }

    /// Copies what has changed, and removes the copies of definitions that are no longer in force. Blocking.
    pub(super) fn write(&self, before: &Before) {
        let copied = self.try_to_write(&before.known);
        // Also when a copy has failed: it tells what became of all the others.
        let listed = self.list(&before.missing(&self.of).files);
        if let Err(error) = copied.and(listed) {
            tracing::warn!(place = %self.place.display(), %error, "cannot save the list of missing definitions, so this node will lose it at a restart");
        }
    }

    fn list(&self, missing: &[PathBuf]) -> io::Result<()> {
        let inside = missing
            .iter()
            .filter_map(|path| path.strip_prefix(&self.of).ok());
        let names = inside.flat_map(|name| [name.as_os_str().as_bytes(), b"\0"]);
        let names = names.collect::<Vec<_>>().concat();
        let list = self.place.join(LIST);
        if std::fs::read(&list).unwrap_or_default() == names {
            return Ok(());
        }
        files::write(&list, &names, PRIVATE).map_err(io::Error::other)
    }

    fn try_to_write(&self, known: &KnownDefinitions) -> io::Result<()> {
        let mut folders = std::fs::DirBuilder::new();
        folders.recursive(true).mode(0o700);
        folders.create(&self.place)?;
        let in_force = known.keys();
        let in_force = in_force.filter_map(|original| original.strip_prefix(&self.of).ok());
        let in_force: BTreeSet<PathBuf> = in_force.map(|name| self.place.join(name)).collect();
        for copy in definitions(&self.place).unwrap_or_default() {
            if !in_force.contains(&copy) {
                std::fs::remove_file(copy)?;
            }
        }
        for (original, service) in known {
            let Ok(name) = original.strip_prefix(&self.of) else {
                continue;
            };
            let copy = self.place.join(name);
            // The last good version of a file with a mistake stays, and so does that of a file that is gone.
            if service.standing == Standing::Good
                && let Ok(metadata) = std::fs::metadata(original)
                && !std::fs::metadata(&copy).is_ok_and(|copy| is_same(&copy, &metadata))
            {
                copy.parent()
                    .map(|folder| folders.create(folder))
                    .transpose()?;
                let mut copies = File::options();
                copies.write(true).create(true).truncate(true).mode(PRIVATE);
                let mut copy = copies.open(&copy)?;
                io::copy(&mut File::open(original)?, &mut copy)?;
                copy.set_modified(metadata.modified()?)?;
            }
        }
        Ok(())
    }
}

fn is_same(copy: &Metadata, original: &Metadata) -> bool {
    copy.len() == original.len() && copy.modified().ok() == original.modified().ok()
}
