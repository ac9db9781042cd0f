//! The use of this host's resources, and those of the node's own process.
//!
//! Values that cannot be read are zero.

use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::statvfs::statvfs;
use nix::sys::time::TimeValLike as _;

/// Since the host's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HostUsage {
    /// The time that all CPUs together were busy.
    pub(super) cpu_nanos: u64,
    /// Bytes that no program can have without taking them from another one.
    pub(super) memory: u64,
    pub(super) memory_capacity: u64,
}

impl HostUsage {
    pub(super) fn read() -> Self {
        let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Self::parse(&text("/proc/stat"), &text("/proc/meminfo"))
    }

    /// Source: proc_stat(5), proc_meminfo(5).
    fn parse(stat: &str, meminfo: &str) -> Self {
        let mut ticks = [0; 7];
        let first = stat.lines().next().unwrap_or_default();
        for (tick, number) in ticks.iter_mut().zip(first.split_ascii_whitespace().skip(1)) {
            *tick = number.parse().unwrap_or_default();
        }
        let [user, nice, system, _idle, _iowait, irq, softirq]: [u64; 7] = ticks;
        let memory_capacity = kibibytes(meminfo, "MemTotal:");
        Self {
            // A tick is 10 ms.
            cpu_nanos: (user + nice + system + irq + softirq) * 10_000_000,
            memory: memory_capacity.saturating_sub(kibibytes(meminfo, "MemAvailable:")),
            memory_capacity,
        }
    }
}

/// The value of a line `NAME 123 kB`, in bytes.
fn kibibytes(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|rest| rest.split_ascii_whitespace().next());
    number.map_or(0, |number| number.parse::<u64>().unwrap_or(0) * 1024)
}

/// The node's own process, without those that serve names and host names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProcessUsage {
    pub(super) cpu: Duration,
    pub(super) resident_memory: u64,
    pub(super) virtual_memory: u64,
    pub(super) open_files: u64,
    pub(super) max_open_files: u64,
}

impl ProcessUsage {
    pub(super) fn read() -> Self {
        let cpu = getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| {
            (usage.user_time() + usage.system_time()).num_microseconds()
        });
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        Self {
            cpu: Duration::from_micros(cpu.unsigned_abs()),
            resident_memory: kibibytes(&status, "VmRSS:"),
            virtual_memory: kibibytes(&status, "VmSize:"),
            open_files: open_files(),
            max_open_files: getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft),
        }
    }
}

/// Since Linux 6.2 the size of the directory is the number of its files, which may be thousands.
fn open_files() -> u64 {
    let directory = Path::new("/proc/self/fd");
    match fs::metadata(directory).map_or(0, |metadata| metadata.len()) {
        0 => fs::read_dir(directory).map_or(0, |files| files.count() as u64),
        count => count,
    }
}

/// The file system of a directory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DiskUsage {
    pub(super) free: u64,
    pub(super) capacity: u64,
}

impl DiskUsage {
    pub(super) fn read(directory: &Path) -> Self {
        let Ok(status) = statvfs(directory) else {
            return Self::default();
        };
        Self {
            free: status.blocks_available() * status.fragment_size(),
            capacity: status.blocks() * status.fragment_size(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_free_memory_are_not_used() {
        let stat = "cpu  10 1 5 1000 200 2 3 0 0 0\ncpu0 1 1 1\n";
        let meminfo = "MemTotal: 100 kB\nMemFree: 10 kB\nMemAvailable: 60 kB\n";
        let usage = HostUsage::parse(stat, meminfo);
        assert_eq!(usage.cpu_nanos, 210_000_000);
        assert_eq!(
            (usage.memory, usage.memory_capacity),
            (40 * 1024, 100 * 1024)
        );
        assert_eq!(HostUsage::parse("", "x"), HostUsage::default());
    }

    #[test]
    fn the_own_process_uses_memory_and_files() {
        let _file = fs::File::open("/proc/self/status").unwrap();
        let usage = ProcessUsage::read();
        assert!(usage.resident_memory > 1 << 20 && usage.virtual_memory >= usage.resident_memory);
        assert!(usage.open_files > 3 && usage.open_files < usage.max_open_files);
    }
}
