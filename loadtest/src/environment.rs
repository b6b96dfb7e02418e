//! Describes the machine, commit, command line, time and seed of a run for its report.

use std::process::Command;

use serde::{Deserialize, Serialize};

use crate::clock;

/// The information needed to assess or repeat a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunEnvironment {
    /// Start of the run, UTC.
    pub time: String,
    /// Command line as given, with masked passwords.
    pub command: String,
    /// Commit of the working directory, with `+changes` if it is dirty. Outside a repository, the
    /// commit that this program was built from, if known.
    pub commit: String,
    /// Version of this program.
    pub version: String,
    /// Processor model.
    pub processor: String,
    /// Logical processors.
    pub processors: usize,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Kernel and distribution.
    pub system: String,
    /// Seed of random choices.
    pub seed: u64,
}

impl RunEnvironment {
    /// Inspects the system. Values that cannot be determined are reported as unknown.
    pub fn detect(seed: u64) -> Self {
        let cpuinfo = read_or_unknown("/proc/cpuinfo");
        let kernel = read_or_unknown("/proc/sys/kernel/osrelease");
        let system =
            find_field(&read_or_unknown("/etc/os-release"), "PRETTY_NAME=").replace('"', "");
        Self {
            time: clock::now_rfc3339(),
            command: format_command_line(std::env::args()),
            commit: current_commit(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            processor: find_field(&cpuinfo, "model name")
                .trim_start_matches([' ', '\t', ':'])
                .into(),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            memory_mib: find_field(&read_or_unknown("/proc/meminfo"), "MemTotal:")
                .split_whitespace()
                .next()
                .and_then(|kib| kib.parse::<u64>().ok())
                .map_or(0, |kib| kib / 1024),
            system: format!("{system}, Linux {}", kernel.trim()),
            seed,
        }
    }
}

/// Formats the command line with secrets masked and without the program's directory.
fn format_command_line(arguments: impl Iterator<Item = String>) -> String {
    let mut words: Vec<String> = Vec::new();
    for argument in arguments {
        let follows_secret_flag = words.last().is_some_and(|last| is_secret(last));
        let word = match argument.split_once('=') {
            _ if follows_secret_flag => "***".to_owned(),
            Some((name, _)) if is_secret(name) => format!("{name}=***"),
            _ if words.is_empty() => {
                let name = argument.rsplit('/').next();
                name.unwrap_or("castor-loadtest").to_owned()
            }
            _ if argument.contains(char::is_whitespace) => format!("'{argument}'"),
            _ => argument,
        };
        words.push(word);
    }
    words.join(" ")
}

fn is_secret(option: &str) -> bool {
    let name = option.strip_prefix("--").unwrap_or_default();
    ["password", "token"]
        .iter()
        .any(|suffix| name.ends_with(suffix))
}

fn read_or_unknown(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|_| "unknown".to_owned())
}

fn find_field(text: &str, key: &str) -> String {
    text.lines()
        .find_map(|line| line.strip_prefix(key))
        .map_or_else(|| "unknown".to_owned(), |value| value.trim().to_owned())
}

fn current_commit() -> String {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    let Some(commit) = git(&["rev-parse", "--short=12", "HEAD"]) else {
        return option_env!("CASTOR_REVISION")
            .unwrap_or("unknown")
            .to_owned();
    };
    match git(&["status", "--porcelain", "--untracked-files=no"]) {
        Some(changes) if !changes.is_empty() => format!("{commit}+changes"),
        _ => commit,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_masks_secrets() {
        let line = "/opt/bin/castor-loadtest swarm --password hunter2 --admin-token=abc --seed 7";
        let words = line.split(' ').map(str::to_owned);
        let expected = "castor-loadtest swarm --password *** --admin-token=*** --seed 7";
        assert_eq!(format_command_line(words), expected);
    }
}
