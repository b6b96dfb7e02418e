//! Classifies startup problems as transient, or as needing an operator.

use std::fs::File;
use std::io::{Error, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use castor_config::ConfigError;

/// A reason why a node cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StartupProblem {
    /// A one-line description.
    pub message: String,
    /// Whether it may resolve itself, because a file or mount appears or the clock is set.
    pub transient: bool,
}

impl StartupProblem {
    /// Creates a problem, which is transient if one of `paths` is not available yet.
    pub(super) fn new<'a>(
        message: impl ToString,
        paths: impl IntoIterator<Item = &'a Path>,
    ) -> Self {
        Self {
            message: message.to_string(),
            transient: paths.into_iter().any(may_appear_later),
        }
    }

    pub(super) fn transient_if(mut self, transient: bool) -> Self {
        self.transient |= transient;
        self
    }
}

/// Converts configuration errors. A missing configuration or secret file is transient.
pub fn from_config_error(error: &ConfigError) -> Vec<StartupProblem> {
    let unreadable_path = |line: &str| {
        let (before, after) = line.split_once("cannot read ")?;
        let path = match after.split_once(": ")? {
            ("the configuration", _) => before.trim_end_matches(": "),
            (path, _) => path,
        };
        Some(PathBuf::from(path))
    };
    let problems = error.problems.iter();
    let problems =
        problems.map(|line| StartupProblem::new(&line.0, unreadable_path(&line.0).as_deref()));
    problems.collect()
}

/// Formats problems, one per line.
pub fn format_lines(problems: &[StartupProblem]) -> String {
    let lines = problems.iter().map(ToString::to_string);
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns whether a path is missing, is an empty file, or has a transient I/O error. A permission
/// error needs an operator.
fn may_appear_later(path: &Path) -> bool {
    let result = std::fs::metadata(path).and_then(|metadata| {
        if metadata.is_dir() {
            std::fs::read_dir(path).map(|_| false)
        } else if metadata.len() == 0 {
            Ok(true)
        } else if metadata.is_file() {
            File::open(path)?.read(&mut [0]).map(|_| false)
        } else {
            // Do not open a FIFO, which would block until it has a writer.
            Ok(false)
        }
    });
    result.unwrap_or_else(|error| is_transient(&error))
}

/// Returns whether a retry may succeed without intervention.
pub fn is_transient(error: &Error) -> bool {
    use ErrorKind::{InvalidFilename, InvalidInput, NotADirectory, PermissionDenied};
    let permanent = [
        InvalidFilename,
        InvalidInput,
        NotADirectory,
        PermissionDenied,
    ];
    !permanent.contains(&error.kind())
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_config::{self as config, ConfigSources};

    #[test]
    fn missing_configuration_and_secrets_are_transient() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("castor.toml");
        let transient = || {
            let sources = ConfigSources {
                file: Some(file.clone()),
                ..ConfigSources::default()
            };
            let problems = from_config_error(&config::load(&sources).unwrap_err());
            problems.iter().all(|problem| problem.transient)
        };
        assert!(transient());
        std::fs::write(&file, "[ops]\ntoken_file = \"token\"\n").unwrap();
        assert!(transient());
        std::fs::write(&file, "[ops]\ntoken_file = 5\n").unwrap();
        assert!(!transient());
    }

    #[test]
    fn missing_files_are_transient_and_permission_errors_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let missing = dir.path().join("missing");
        assert!(may_appear_later(&missing));
        std::fs::write(&file, "").unwrap();
        assert!(
            may_appear_later(&file),
            "an empty file may still be being written"
        );
        std::fs::write(&file, "wrong").unwrap();
        assert!(!may_appear_later(&file) && !may_appear_later(dir.path()));
        assert!(!may_appear_later(&file.join("below a file")));
        std::fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink(&missing, &file).unwrap();
        assert!(
            may_appear_later(&file),
            "the symlink's target may be mounted later"
        );
        assert!(!is_transient(&ErrorKind::PermissionDenied.into()));
    }
}
