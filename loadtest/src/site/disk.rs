//! A disk that can lose power: ext4 on a loop device.
//!
//! The image file has only what the file system has sent to the device. A copy of it therefore
//! lacks the dirty pages, which `kill -9` alone would leave intact.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::fs::{major, minor};
use rustix::mount::{UnmountFlags, unmount};

use crate::clock;
use crate::progress::print_status;

const IMAGE_BYTES: u64 = 256 << 20;
/// The periodic commit would hide a missing sync, and so would the flush after a rename.
const MOUNT_OPTIONS: &str = "loop,commit=600,noauto_da_alloc,noinit_itable";
/// A file that proves that an unsynced write is lost.
const CANARY: &str = "canary";
const SYNCED_TEXT: &[u8] = b"synced";
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

/// A mounted disk. It is unmounted on drop, which also frees its loop device.
pub(crate) struct LoopDisk {
    folder: PathBuf,
    image: PathBuf,
}

impl LoopDisk {
    /// Creates `folder` and mounts an empty disk on it.
    pub(super) fn create(folder: PathBuf) -> anyhow::Result<Self> {
        let image = folder.with_extension("img");
        fs::create_dir(&folder)?;
        File::create_new(&image)?.set_len(IMAGE_BYTES)?;
        run(Command::new("mkfs.ext4")
            .args(["-q", "-b", "4096"])
            .arg(&image))?;
        mount_image(&image, &folder)?;
        let disk = Self { folder, image };
        fs::set_permissions(&disk.folder, fs::Permissions::from_mode(0o700))?;
        fs::write(disk.folder.join(CANARY), SYNCED_TEXT)?;
        rustix::fs::syncfs(File::open(&disk.folder)?)?;
        Ok(disk)
    }

    /// Discards all unsynced writes, and returns the names of the files that had some. The
    /// processes that use the disk must have exited.
    pub(crate) async fn cut_power(&self) -> anyhow::Result<Vec<String>> {
        let copy = self.image.with_extension("copy");
        let deadline = clock::monotonic() + COPY_TIMEOUT;
        clock::retry_until(deadline, || async { self.copy_image(&copy) }).await?;
        let mut cached = self.read_files()?;
        unmount(&self.folder, UnmountFlags::DETACH).context("cannot unmount the disk")?;
        fs::rename(&copy, &self.image)?;
        mount_image(&self.image, &self.folder)?;
        let durable = self.read_files()?;
        cached.retain(|name, bytes| durable.get(name) != Some(bytes));
        ensure!(
            cached.contains_key(CANARY),
            "an unsynced write survived: nothing was tested"
        );
        ensure!(
            durable.get(CANARY).is_some_and(|text| text == SYNCED_TEXT),
            "the test's disk lost a synced write"
        );
        Ok(cached.into_keys().collect())
    }

    /// Copies the image while the canary is dirty. Fails if the kernel wrote to the device
    /// meanwhile, because the copy could be a state that the disk never had.
    fn copy_image(&self, copy: &Path) -> anyhow::Result<()> {
        let canary = File::options().write(true).open(self.folder.join(CANARY))?;
        // An earlier attempt may have been written back.
        if fs::read(self.folder.join(CANARY))? != SYNCED_TEXT {
            canary.write_all_at(SYNCED_TEXT, 0)?;
            canary.sync_data()?;
        }
        let writes = self.count_writes()?;
        canary.write_all_at(b"cached", 0)?;
        run(Command::new("cp")
            .arg("--sparse=always")
            .args([&self.image, copy]))?;
        ensure!(self.count_writes()? == writes, "the disk is not idle");
        Ok(())
    }

    /// Returns the number of completed writes. Fails while a request is in flight.
    fn count_writes(&self) -> anyhow::Result<u64> {
        let device = fs::metadata(&self.folder)?.dev();
        let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
        let text = fs::read_to_string(&path).context(path)?;
        let field = |index| text.split_whitespace().nth(index).unwrap_or_default();
        let (writes, in_flight) = (field(4), field(8));
        ensure!(in_flight == "0", "the disk is not idle");
        Ok(writes.parse()?)
    }

    fn read_files(&self) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                let name = entry.file_name().to_string_lossy().into_owned();
                files.insert(name, fs::read(entry.path())?);
            }
        }
        Ok(files)
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if let Err(error) = unmount(&self.folder, UnmountFlags::DETACH) {
            print_status(&format!(
                "cannot unmount {}: {error}",
                self.folder.display()
            ));
        }
    }
}

fn mount_image(image: &Path, folder: &Path) -> anyhow::Result<()> {
    run(Command::new("mount")
        .args(["-t", "ext4", "-o", MOUNT_OPTIONS])
        .args([image, folder]))
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}", stderr.trim());
    Ok(())
}
