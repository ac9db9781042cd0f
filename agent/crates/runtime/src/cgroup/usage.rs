//! Repeatedly reads cgroup counters for all containers on the host.
//!
//! The files are kept open, because opening one takes longer than reading it. They do not prevent
//! the cgroup from being removed, after which [`UsageReader::read`] returns `None`.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use super::{Cgroup, CgroupLayout, flat_keyed_value, if_present, v1, v2};
use crate::runtime_error::ReadError;

/// Read buffer size. The longest file, `memory.stat`, is two to four kilobytes. Anything beyond the
/// buffer is truncated.
const BUFFER_BYTES: usize = 16 * 1024;

/// A container's cumulative resource usage since it started, and its current usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub cpu_nanos: u64,
    /// Time spent throttled by the CPU limit.
    pub throttled_nanos: u64,
    /// Memory in bytes, excluding immediately reclaimable page cache, as `docker stats` shows it.
    pub memory: u64,
    pub io_read: u64,
    pub io_written: u64,
    pub processes: u64,
}

/// The open files of one cgroup. Files of missing controllers are `None`, and count as zero.
#[derive(Debug)]
pub struct UsageReader {
    version: Version,
    cpu: File,
    /// Only on v1. On v2, throttling is part of `cpu`.
    throttling: Option<File>,
    memory: Option<File>,
    memory_details: Option<File>,
    io: Option<File>,
    processes: Option<File>,
}

#[derive(Clone, Copy, Debug)]
enum Version {
    V1,
    V2,
}

/// A buffer that is reused to read one file after another.
pub struct UsageBuffer(Box<[u8]>);

impl Default for UsageBuffer {
    fn default() -> Self {
        Self(vec![0; BUFFER_BYTES].into())
    }
}

impl UsageBuffer {
    /// Reads a file. Returns `None` if its cgroup has been removed.
    fn read(&mut self, file: &File) -> Option<&str> {
        let len = file.read_at(&mut self.0, 0).ok()?;
        std::str::from_utf8(self.0.get(..len)?).ok()
    }

    fn text(&mut self, file: Option<&File>) -> &str {
        match file {
            Some(file) => self.read(file).unwrap_or_default(),
            None => "",
        }
    }

    fn number(&mut self, file: Option<&File>) -> u64 {
        self.text(file).trim().parse().unwrap_or_default()
    }
}

impl UsageReader {
    /// Opens the cgroup's files. Returns `None` if the cgroup does not exist.
    pub(crate) fn open(cgroup: &Cgroup) -> Result<Option<Self>, ReadError> {
        let open = |path: PathBuf| if_present(&path, File::open(&path));
        match &*cgroup.layout {
            CgroupLayout::V1(hierarchies) => {
                let file = |controller, name| {
                    let directory = v1::directory(hierarchies, controller, &cgroup.path);
                    directory.map_or(Ok(None), |directory| open(directory.join(name)))
                };
                let Some(cpu) = file("cpuacct", "cpuacct.usage")? else {
                    return Ok(None);
                };
                Ok(Some(Self {
                    version: Version::V1,
                    cpu,
                    throttling: file("cpu", "cpu.stat")?,
                    memory: file("memory", "memory.usage_in_bytes")?,
                    memory_details: file("memory", "memory.stat")?,
                    io: file("blkio", "blkio.throttle.io_service_bytes")?,
                    processes: file("pids", "pids.current")?,
                }))
            }
            CgroupLayout::V2(mount) => {
                let file = |name| open(mount.join(&cgroup.path).join(name));
                let Some(cpu) = file("cpu.stat")? else {
                    return Ok(None);
                };
                Ok(Some(Self {
                    version: Version::V2,
                    cpu,
                    throttling: None,
                    memory: file("memory.current")?,
                    memory_details: file("memory.stat")?,
                    io: file("io.stat")?,
                    processes: file("pids.current")?,
                }))
            }
        }
    }

    /// Returns the current values, or `None` if the cgroup has been removed.
    pub fn read(&self, buffer: &mut UsageBuffer) -> Option<Usage> {
        let mut usage = Usage::default();
        let cpu = buffer.read(&self.cpu)?;
        let inactive_file = match self.version {
            Version::V1 => {
                usage.cpu_nanos = cpu.trim().parse().unwrap_or_default();
                let throttling = buffer.text(self.throttling.as_ref());
                usage.throttled_nanos = flat_keyed_value(throttling, "throttled_time");
                let io = buffer.text(self.io.as_ref());
                usage.io_read = v1::device_sum(io, "Read");
                usage.io_written = v1::device_sum(io, "Write");
                "total_inactive_file"
            }
            Version::V2 => {
                let nanos = |key| flat_keyed_value(cpu, key).saturating_mul(1000);
                usage.cpu_nanos = nanos("usage_usec");
                usage.throttled_nanos = nanos("throttled_usec");
                let io = buffer.text(self.io.as_ref());
                usage.io_read = v2::device_sum(io, "rbytes=");
                usage.io_written = v2::device_sum(io, "wbytes=");
                "inactive_file"
            }
        };
        let memory = buffer.number(self.memory.as_ref());
        let details = buffer.text(self.memory_details.as_ref());
        usage.memory = memory.saturating_sub(flat_keyed_value(details, inactive_file));
        usage.processes = buffer.number(self.processes.as_ref());
        Some(usage)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use super::super::Hierarchy;
    use super::*;

    /// Writes the `PATH CONTENT` files that the kernel would provide, and reads them.
    #[track_caller]
    fn check(layout: fn(PathBuf) -> CgroupLayout, files: &[(&str, &str)], expected: Usage) {
        let mount = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let path = mount.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let cgroup = Cgroup {
            layout: Arc::new(layout(mount.path().to_owned())),
            path: "w/a".into(),
        };
        let reader = UsageReader::open(&cgroup).unwrap().unwrap();
        let mut buffer = UsageBuffer::default();
        // Shorter contents must not pick up the leftovers of longer contents.
        for _ in 0..2 {
            assert_eq!(reader.read(&mut buffer), Some(expected));
        }
    }

    const EXPECTED: Usage = Usage {
        cpu_nanos: 7_000,
        throttled_nanos: 2_000,
        memory: 900,
        io_read: 30,
        io_written: 5,
        processes: 4,
    };

    #[test]
    fn both_versions_of_cgroups_give_the_same_numbers() {
        let v1 = |mount: PathBuf| {
            let controllers = ["cpuacct", "cpu", "memory", "blkio", "pids"];
            let hierarchies = controllers.map(|controller| Hierarchy {
                controllers: vec![controller.to_owned()],
                mount: mount.join(controller),
            });
            CgroupLayout::V1(hierarchies.into())
        };
        check(
            v1,
            &[
                ("cpuacct/w/a/cpuacct.usage", "7000\n"),
                ("cpu/w/a/cpu.stat", "nr_periods 1\nthrottled_time 2000\n"),
                ("memory/w/a/memory.usage_in_bytes", "1000\n"),
                (
                    "memory/w/a/memory.stat",
                    "inactive_file 1\ntotal_inactive_file 100\n",
                ),
                (
                    "blkio/w/a/blkio.throttle.io_service_bytes",
                    "8:0 Read 10\n8:0 Write 5\n8:16 Read 20\nTotal 35\n",
                ),
                ("pids/w/a/pids.current", "4\n"),
            ],
            EXPECTED,
        );
        check(
            CgroupLayout::V2,
            &[
                (
                    "w/a/cpu.stat",
                    "usage_usec 7\nuser_usec 3\nthrottled_usec 2\n",
                ),
                ("w/a/memory.current", "1000\n"),
                ("w/a/memory.stat", "anon 900\ninactive_file 100\n"),
                (
                    "w/a/io.stat",
                    "8:0 rbytes=10 wbytes=5 rios=1\n8:16 rbytes=20 wbytes=0\n",
                ),
                ("w/a/pids.current", "4\n"),
            ],
            EXPECTED,
        );
    }

    #[test]
    fn missing_controllers_count_as_zero() {
        let expected = Usage {
            cpu_nanos: 1_000,
            ..Usage::default()
        };
        check(
            CgroupLayout::V2,
            &[("w/a/cpu.stat", "usage_usec 1\n")],
            expected,
        );
    }
}
