//! Starts local processes, and reads their CPU time and memory from `/proc`.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;

use anyhow::Context;
use tokio::process::Command;

use crate::run::build::as_f64;

/// The resource usage of a process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ProcessUsage {
    /// CPU seconds since the process started.
    pub cpu_s: f64,
    /// Resident bytes.
    pub resident: f64,
}

/// Returns a command that appends its output to `log`. It runs in its own process group, so that
/// an interrupt of this program does not reach it.
pub(crate) fn background_command(program: &Path, log: &Path) -> anyhow::Result<Command> {
    let output = File::options().create(true).append(true).open(log);
    let output = output.with_context(|| format!("cannot write {}", log.display()))?;
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).process_group(0);
    command.stdout(output.try_clone()?).stderr(output);
    Ok(command)
}

/// Returns `None` if the process does not exist or its `stat` file cannot be parsed.
pub fn read_usage(pid: u32) -> Option<ProcessUsage> {
    if pid == 0 {
        return None;
    }
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let [ticks, pages] = parse_stat(&stat)?;
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    Some(ProcessUsage {
        cpu_s: as_f64(ticks) / as_f64(per_second),
        resident: as_f64(pages) * as_f64(rustix::param::page_size() as u64),
    })
}

/// Returns `utime + stime` and `rss`: fields 14, 15 and 24 in proc(5). The name in parentheses may
/// contain any character.
fn parse_stat(stat: &str) -> Option<[u64; 2]> {
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
    Some([number(11)?.checked_add(number(12)?)?, number(21)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_parsed_despite_parentheses_in_the_name() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 4 0 5 1000 77 184";
        assert_eq!(parse_stat(stat), Some([300, 77]));
        assert_eq!(parse_stat("7 (a"), None);
    }

    #[test]
    fn reads_own_process() {
        let usage = read_usage(std::process::id()).unwrap();
        assert!(usage.resident > 1e5, "{usage:?}");
        assert_eq!(read_usage(0), None);
    }
}
