//! Reads the resource usage of this process, and the limits of its machine and control groups.
//!
//! Values that Linux does not report are `None`.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use castor_api::capacity::{MachineLimits, ResourceLimit};
use castor_util::files;

const MAX_FILE_BYTES: u64 = 64 * 1024;

/// Returns the resident memory of this process, in bytes.
pub fn resident_memory() -> Option<u64> {
    parse_kb_field(&read_text("/proc/self/status"), "VmRSS:")
}

/// Returns the available memory of the machine, in bytes.
pub fn available_memory() -> Option<u64> {
    parse_kb_field(&read_text("/proc/meminfo"), "MemAvailable:")
}

/// Returns the tightest memory limit of this process, in bytes.
pub fn memory_limit() -> Option<u64> {
    let limits = read_limits("").memory.into_iter();
    limits.map(|limit| u64::from(limit.amount) << 20).min()
}

/// Returns the CPU time that this process has used so far.
pub(super) fn cpu_time() -> Option<Duration> {
    let stat = read_text("/proc/self/stat");
    // The command name is in parentheses and may contain spaces.
    let fields = stat.rsplit_once(')')?.1.split_whitespace();
    let ticks = fields
        .skip(11)
        .take(2)
        .map(|ticks| ticks.parse::<u64>().ok());
    let ms = ticks.sum::<Option<u64>>()?.checked_mul(1000)?;
    let ms = ms.checked_div(rustix::param::clock_ticks_per_second())?;
    Some(Duration::from_millis(ms))
}

/// Returns the limits of this process. Without a boot id, the machine is assumed to host only
/// `node`.
pub(super) fn read_limits(node: &str) -> MachineLimits {
    read_limits_under(Path::new("/"), node)
}

fn read_limits_under(root: &Path, node: &str) -> MachineLimits {
    let boot = read_text(root.join("proc/sys/kernel/random/boot_id"));
    let id = boot.split_whitespace().next().unwrap_or(node).to_owned();
    let limit = |name: &str, amount: Option<u64>| {
        Some(ResourceLimit {
            id: format!("{id} {name}"),
            // cgroup v1 represents "no limit" as a huge number.
            amount: u32::try_from(amount?).ok()?,
        })
    };
    let status = read_text(root.join("proc/self/status"));
    let allowed = field_value(&status, "Cpus_allowed_list:").unwrap_or_default();
    let count = count_cpu_list(allowed).or_else(|| {
        let count = std::thread::available_parallelism().ok()?;
        u64::try_from(count.get()).ok()
    });
    let total = parse_kb_field(&read_text(root.join("proc/meminfo")), "MemTotal:");
    let mut processors = Vec::from_iter(limit(allowed, count.map(|count| count * 1000)));
    let mut memory = Vec::from_iter(limit("all", total.map(|bytes| bytes >> 20)));
    for group in cgroup_dirs(root) {
        // Identify a group by its inode, because different containers see their groups at the same
        // path.
        let Ok(name) = group
            .metadata()
            .map(|metadata| format!("group {}", metadata.ino()))
        else {
            continue;
        };
        let read = |file: &str| read_text(group.join(file));
        let v1 = || read("cpu.cfs_quota_us") + " " + &read("cpu.cfs_period_us");
        processors.extend(limit(
            &name,
            parse_cpu_quota(&read("cpu.max")).or_else(|| parse_cpu_quota(&v1())),
        ));
        let bytes = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        let bytes = bytes
            .iter()
            .filter_map(|file| read(file).trim().parse::<u64>().ok());
        memory.extend(limit(&name, bytes.min().map(|bytes| bytes >> 20)));
    }
    MachineLimits {
        id,
        processors,
        memory,
        ..MachineLimits::default()
    }
}

/// Returns the directories of this process's control groups and their ancestors, for cgroup v1 and
/// v2.
fn cgroup_dirs(root: &Path) -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    for line in read_text(root.join("proc/self/cgroup")).lines() {
        let Some((controllers, path)) = line
            .split_once(':')
            .and_then(|(_, rest)| rest.split_once(":/"))
        else {
            continue;
        };
        if controllers
            .split(',')
            .any(|controller| matches!(controller, "" | "cpu" | "memory"))
        {
            let mount = root.join("sys/fs/cgroup").join(controllers);
            dirs.extend(Path::new(path).ancestors().map(|group| mount.join(group)));
        }
    }
    dirs
}

/// Converts a quota and its period to millicores.
fn parse_cpu_quota(text: &str) -> Option<u64> {
    let mut numbers = text.split_whitespace().map(str::parse::<u64>);
    let (quota, period) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    quota.checked_mul(1000)?.checked_div(period)
}

/// Counts the CPUs in a list such as `0-3,8`.
fn count_cpu_list(list: &str) -> Option<u64> {
    let ranges = list.split(',').map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (first.parse::<u16>().ok()?, last.parse::<u16>().ok()?);
        Some(u64::from(last.checked_sub(first)?) + 1)
    });
    ranges.sum()
}

/// Returns an empty string if the file cannot be read.
fn read_text(path: impl AsRef<Path>) -> String {
    let bytes = files::read_up_to(path.as_ref(), MAX_FILE_BYTES).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

fn field_value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    Some(
        text.lines()
            .find_map(|line| line.strip_prefix(name))?
            .trim(),
    )
}

/// Parses a line such as `VmRSS:   1234 kB`, and returns bytes.
fn parse_kb_field(text: &str, name: &str) -> Option<u64> {
    let value = field_value(text, name)?.strip_suffix("kB")?;
    value.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the CPU and memory limits on a fake machine with 5 CPUs and 4 GiB.
    fn limits(cgroup: &str, groups: &[(&str, &str)]) -> [Vec<u32>; 2] {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("proc/self/status", "Cpus_allowed_list:\t0-3,8\n");
        write("proc/meminfo", "MemTotal:    4194304 kB\nMemFree: 1 kB\n");
        write("proc/self/cgroup", cgroup);
        for (path, text) in groups {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        let machine = read_limits_under(root.path(), "cas1");
        [machine.processors, machine.memory]
            .map(|list| list.iter().map(|limit| limit.amount).collect())
    }

    #[test]
    fn reads_cgroup_v1_and_v2_limits() {
        assert_eq!(limits("", &[]), [[5_000], [4_096]]);
        let unit = [
            ("system.slice/castor.service/cpu.max", "50000 100000\n"),
            ("system.slice/castor.service/memory.max", "max\n"),
            ("system.slice/cpu.max", "max 100000\n"),
            ("system.slice/memory.max", "1073741824\n"),
        ];
        let actual = limits("0::/system.slice/castor.service\n", &unit);
        assert_eq!(actual, [[5_000, 500], [4_096, 1_024]]);
        let container = [
            ("cpu.max", "150000 100000\n"),
            ("memory.high", "536870912\n"),
        ];
        assert_eq!(limits("0::/\n", &container), [[5_000, 1_500], [4_096, 512]]);
        let v1 = [
            ("cpu,cpuacct/cpu.cfs_quota_us", "200000\n"),
            ("cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
            ("memory/a/memory.limit_in_bytes", "268435456\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        let actual = limits("4:memory:/a\n2:cpu,cpuacct:/docker/a\n0::/\n", &v1);
        assert_eq!(actual, [[5_000, 2_000], [4_096, 256]]);
    }

    #[test]
    fn measures_current_process() {
        assert!(resident_memory().is_some_and(|bytes| bytes > 0));
        assert!(memory_limit() >= resident_memory() && available_memory().is_some());
        assert!(cpu_time().is_some());
        assert_eq!(parse_kb_field("MemTotal: x kB", "MemTotal:"), None);
    }
}
