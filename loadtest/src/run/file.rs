//! Reads and writes run records.
//!
//! Files are replaced atomically by renaming a temporary file. Symbolic links are followed, and
//! devices and pipes are written directly. There is no locking, so the last writer wins.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use serde::Deserialize;

use super::{RECORD_FORMAT, RunRecord};

pub const MAX_RECORD_BYTES: u64 = 256 * 1024 * 1024;

impl RunRecord {
    /// Writes the record to `file`.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The record is then saved in the temporary directory if
    /// possible, and the error names that path.
    pub fn save(&self, file: &Path) -> anyhow::Result<()> {
        let Err(error) = self.write(file) else {
            return Ok(());
        };
        let name = format!("castor-loadtest-{}.json", std::process::id());
        let fallback = std::env::temp_dir().join(name);
        Err(match self.write(&fallback) {
            Ok(()) => error.context(format!("the record is in {} instead", fallback.display())),
            Err(_) => error,
        })
    }

    fn write(&self, file: &Path) -> anyhow::Result<()> {
        let mut run = self.clone();
        run.enforce_limits();
        let text = serde_json::to_string(&run).context("the record is not JSON")?;
        write_atomically(file, &(text + "\n"))
    }

    /// Reads a record.
    ///
    /// # Errors
    /// Fails if the file is unreadable, too large or not a supported record.
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let name = file.display();
        let input = File::open(file).with_context(|| format!("cannot open {name}"))?;
        let mut text = String::new();
        input
            .take(MAX_RECORD_BYTES + 1)
            .read_to_string(&mut text)
            .with_context(|| format!("cannot read {name}"))?;
        if text.len() as u64 > MAX_RECORD_BYTES {
            bail!(
                "{name} is larger than {} MiB, so it is not the record of a run",
                MAX_RECORD_BYTES >> 20
            );
        }
        Self::parse(&text).with_context(|| format!("{name} is not the record of a run"))
    }

    /// Parses a record.
    ///
    /// # Errors
    /// Fails if the JSON is invalid or has another format version.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct VersionHeader {
            format: Option<u32>,
        }
        let header: VersionHeader = serde_json::from_str(text)?;
        match header.format {
            Some(RECORD_FORMAT) => {}
            Some(other) => bail!(
                "its format is {other}; this program reads {RECORD_FORMAT}. Use the castor-loadtest that wrote it"
            ),
            None => bail!("it has no \"format\""),
        }
        let mut run: Self = serde_json::from_str(text)?;
        run.enforce_limits();
        Ok(run)
    }
}

/// Replaces `file` with `text`, creating its directory if needed.
///
/// # Errors
/// Fails if the file cannot be written. Its previous contents are preserved.
pub fn write_atomically(file: &Path, text: &str) -> anyhow::Result<()> {
    let attempt = || -> std::io::Result<()> {
        let folder = file
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty());
        if let Some(folder) = folder {
            std::fs::create_dir_all(folder)?;
        }
        // A rename would replace a device, or a symbolic link, by a file.
        let target = std::fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
        if std::fs::metadata(&target).is_ok_and(|metadata| !metadata.is_file()) {
            let mut output = File::options().write(true).open(&target)?;
            output.write_all(text.as_bytes())?;
            return output.flush();
        }
        let temp = temp_path(&target);
        let result = write_and_sync(&temp, text).and_then(|()| std::fs::rename(&temp, &target));
        if result.is_err() {
            // The disk may be full, so do not leave a partial file behind.
            let _ = std::fs::remove_file(&temp);
        }
        result
    };
    attempt().map_err(|error| {
        anyhow!(
            "cannot write {}: {error}; the old file is unchanged. Free some space, check the permissions, or name \
             another file",
            file.display()
        )
    })
}

fn write_and_sync(file: &Path, text: &str) -> std::io::Result<()> {
    let mut output = File::create(file)?;
    output.write_all(text.as_bytes())?;
    output.sync_all()
}

fn temp_path(file: &Path) -> PathBuf {
    let mut name = std::ffi::OsString::from(".");
    name.push(file.file_name().unwrap_or_default());
    name.push(format!(".{}.part", std::process::id()));
    file.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::RunEnvironment;
    use crate::run::{LineStyle, Plot, PlotMark, RunKind};

    fn sample() -> RunRecord {
        let mut run = RunRecord::new(RunKind::Bench, "sample", RunEnvironment::default());
        run.add_figure("pairs", 12.5, "1/s");
        let mut plot = Plot::new("p", "s", "1/s");
        plot.add_line("n1", LineStyle::Dashed, vec![(0.0, 1.0)]);
        let until = Some(2.0);
        plot.marks.push(PlotMark {
            until,
            ..PlotMark::new(1.0, "kill n1")
        });
        run.plots.push(plot);
        run
    }

    #[test]
    fn record_round_trips() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("new/run.json");
        sample().save(&file).unwrap();
        assert_eq!(RunRecord::read(&file).unwrap(), sample());
        let entries: Vec<_> = std::fs::read_dir(folder.path().join("new"))
            .unwrap()
            .collect();
        assert_eq!(entries.len(), 1, "{entries:?}");
    }

    #[test]
    fn failed_write_keeps_the_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("run.json");
        std::fs::write(&file, "old").unwrap();
        // Put a directory at the path of the temporary file, so that writing fails as on a full
        // disk.
        std::fs::create_dir(temp_path(&file)).unwrap();
        let error = format!("{:#}", sample().save(&file).unwrap_err());
        assert!(error.contains("run.json") && error.contains("name another file"));
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "old");
        let prefix = error.split(" instead").next().unwrap();
        let fallback = PathBuf::from(prefix.trim_start_matches("the record is in "));
        assert_eq!(RunRecord::read(&fallback).unwrap(), sample());
        std::fs::remove_file(fallback).unwrap();
    }

    #[test]
    fn devices_and_symlinks_are_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let link = |name: &str, to: &Path| {
            let link = folder.path().join(name);
            std::os::unix::fs::symlink(to, &link).unwrap();
            link
        };
        let full = link("full", Path::new("/dev/full"));
        let error = write_atomically(&full, "text").unwrap_err().to_string();
        assert!(error.contains("No space left"), "{error}");
        write_atomically(&link("null", Path::new("/dev/null")), "text").unwrap();
        assert!(!std::fs::metadata(&full).unwrap().is_file());
        let file = folder.path().join("run.json");
        std::fs::write(&file, "old").unwrap();
        let linked = link("latest.json", &file);
        write_atomically(&linked, "new").unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "new");
        assert!(std::fs::symlink_metadata(&linked).unwrap().is_symlink());
    }

    #[test]
    fn invalid_record_is_rejected_with_a_reason() {
        for (text, reason) in [
            ("", "EOF"),
            ("{}", "no \"format\""),
            ("[1]", "invalid"),
            (r#"{"format":2}"#, "format is 2"),
            (r#"{"format":1}"#, "missing field `kind`"),
            (r#"{"format":1,"kind":"dance"}"#, "unknown variant `dance`"),
        ] {
            let error = format!("{:#}", RunRecord::parse(text).unwrap_err());
            assert!(error.contains(reason), "{text}: {error}");
        }
        let folder = tempfile::tempdir().unwrap();
        let error = RunRecord::read(&folder.path().join("none.json")).unwrap_err();
        assert!(format!("{error:#}").contains("none.json"));
    }

    #[test]
    fn optional_fields_default_and_unknown_fields_are_ignored() {
        let text = r#"{"format":1,"kind":"swarm","title":"t","command":"c","seed":1,"began":"b",
            "lasted_s":1,"environment":{},"verdict":{"judged":1,"wrong":0},"later":"ignored"}"#;
        let run = RunRecord::parse(text).unwrap();
        assert!(run.verdict.passed() && run.time_scale == 1.0);
    }
}
