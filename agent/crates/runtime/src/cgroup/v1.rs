//! cgroup v1: one hierarchy per controller.
//!
//! Source: Linux `Documentation/admin-guide/cgroup-v1/`.

use std::fs;
use std::path::{Path, PathBuf};

use super::{
    CgroupEntry, FreezerState, Hierarchy, flat_keyed, flat_keyed_value, number, read_text,
};
use crate::device::{DeviceAccess, DeviceRule};
use crate::oci::{
    LinuxBlockIo, LinuxCpu, LinuxDeviceCgroup, LinuxMemory, LinuxPids, LinuxResources,
};
use crate::runtime_error::{ErrorContext, ReadError, RuntimeError};
use crate::{Stats, Throttling};

pub(super) fn create(
    hierarchies: &[Hierarchy],
    path: &Path,
    resources: &LinuxResources,
) -> Result<Vec<String>, RuntimeError> {
    let mut warnings = Vec::new();
    for hierarchy in hierarchies {
        let directory = hierarchy.mount.join(path);
        fs::create_dir_all(&directory).context("create cgroup", &directory)?;
        if hierarchy.has("cpuset") {
            inherit_cpuset(&hierarchy.mount, path)?;
        }
        let mut limits = Limits {
            directory,
            warnings: &mut warnings,
        };
        if hierarchy.has("memory") {
            limits.memory(&resources.memory)?;
        }
        limits.cpu(&resources.cpu, hierarchy)?;
        if let Some(pids) = resources.pids.filter(|_| hierarchy.has("pids")) {
            limits.pids(pids)?;
        }
        if hierarchy.has("blkio") {
            limits.io(&resources.block_io)?;
        }
        if hierarchy.has("devices") {
            for rule in &resources.devices {
                limits.device(rule)?;
            }
        }
    }
    Ok(warnings)
}

/// Opens the files through which a new process enters this cgroup.
pub(super) fn entry(hierarchies: &[Hierarchy], path: &Path) -> Result<CgroupEntry, RuntimeError> {
    let open = |hierarchy: &Hierarchy| {
        let file = hierarchy.mount.join(path).join("tasks");
        let opened = fs::OpenOptions::new().write(true).open(&file);
        opened.context("open", &file)
    };
    let files: Result<_, _> = hierarchies.iter().map(open).collect();
    files.map(CgroupEntry::V1)
}

/// Writes limits into one directory of a cgroup.
struct Limits<'a> {
    directory: PathBuf,
    warnings: &'a mut Vec<String>,
}

impl Limits<'_> {
    fn memory(&mut self, memory: &LinuxMemory) -> Result<(), RuntimeError> {
        if let Some(limit) = memory.limit {
            // The memory limit must not exceed the combined memory and swap limit, so raise the
            // combined limit first.
            let both = number(&self.directory.join("memory.memsw.limit_in_bytes"))?;
            if both.is_some_and(|both| both < limit.cast_unsigned())
                && let Some(swap) = memory.swap
            {
                self.set("memory.memsw.limit_in_bytes", &swap.to_string())?;
            }
            self.set("memory.limit_in_bytes", &limit.to_string())?;
        }
        if let Some(swap) = memory.swap {
            self.set_if_supported(
                "memory.memsw.limit_in_bytes",
                &swap.to_string(),
                "swap limit",
            );
        }
        if let Some(reservation) = memory.reservation {
            self.set("memory.soft_limit_in_bytes", &reservation.to_string())?;
        }
        if let Some(swappiness) = memory.swappiness {
            self.set_if_supported("memory.swappiness", &swappiness.to_string(), "swappiness");
        }
        if memory.disable_oom_killer {
            self.set_if_supported("memory.oom_control", "1", "disabling the OOM killer");
        }
        Ok(())
    }

    fn cpu(&mut self, cpu: &LinuxCpu, hierarchy: &Hierarchy) -> Result<(), RuntimeError> {
        if hierarchy.has("cpu") {
            if let Some(shares) = cpu.shares {
                self.set("cpu.shares", &shares.to_string())?;
            }
            if let Some(period) = cpu.period {
                self.set("cpu.cfs_period_us", &period.to_string())?;
            }
            if let Some(quota) = cpu.quota {
                self.set("cpu.cfs_quota_us", &quota.to_string())?;
            }
            if cpu.realtime_period.is_some() || cpu.realtime_runtime.is_some() {
                self.real_time(cpu, &hierarchy.mount)?;
            }
        }
        if hierarchy.has("cpuset") {
            if let Some(cpus) = &cpu.cpus {
                self.set("cpuset.cpus", cpus)?;
            }
            if let Some(mems) = &cpu.mems {
                self.set("cpuset.mems", mems)?;
            }
        }
        Ok(())
    }

    /// Sets the real-time limits. A new cgroup has no real-time budget, and a child cannot get more
    /// than its parent has, so each ancestor gets as much as the root has available.
    ///
    /// Source: `Documentation/scheduler/sched-rt-group.rst`.
    fn real_time(&mut self, cpu: &LinuxCpu, root: &Path) -> Result<(), RuntimeError> {
        const RUNTIME: &str = "cpu.rt_runtime_us";
        let read =
            |directory: &Path| number(&directory.join(RUNTIME)).map(Option::unwrap_or_default);
        let runtime = cpu.realtime_runtime.unwrap_or(0);
        let ancestors: Vec<PathBuf> = self
            .directory
            .ancestors()
            .skip(1)
            .take_while(|directory| *directory != root)
            .map(Path::to_owned)
            .collect();
        for directory in ancestors.iter().rev() {
            let current = read(directory)?;
            let needed = current.saturating_add(u64::try_from(runtime).unwrap_or(0));
            // This fails if sibling cgroups have taken a share. In that case, take only as much as
            // is needed.
            if fs::write(directory.join(RUNTIME), read(root)?.to_string()).is_err() {
                let _ = fs::write(directory.join(RUNTIME), needed.to_string());
            }
        }
        if let Some(period) = cpu.realtime_period {
            self.set("cpu.rt_period_us", &period.to_string())?;
        }
        self.set(RUNTIME, &runtime.to_string())
    }

    fn pids(&mut self, pids: LinuxPids) -> Result<(), RuntimeError> {
        let limit = pids.limit;
        let text = if limit > 0 {
            limit.to_string()
        } else {
            "max".to_owned()
        };
        self.set("pids.max", &text)
    }

    fn io(&mut self, io: &LinuxBlockIo) -> Result<(), RuntimeError> {
        if let Some(weight) = io.weight {
            self.weight("weight", &weight.to_string(), "block I/O weight");
        }
        for device in &io.weight_device {
            let line = format!("{}:{} {}", device.major, device.minor, device.weight);
            self.weight("weight_device", &line, "per-device block I/O weight");
        }
        for (list, file) in [
            (
                &io.throttle_read_bps_device,
                "blkio.throttle.read_bps_device",
            ),
            (
                &io.throttle_write_bps_device,
                "blkio.throttle.write_bps_device",
            ),
            (
                &io.throttle_read_iops_device,
                "blkio.throttle.read_iops_device",
            ),
            (
                &io.throttle_write_iops_device,
                "blkio.throttle.write_iops_device",
            ),
        ] {
            for limit in list {
                let line = format!("{}:{} {}", limit.major, limit.minor, limit.rate);
                self.set(file, &line)?;
            }
        }
        Ok(())
    }

    /// Sets an I/O weight. The file name depends on the I/O scheduler, since BFQ has its own.
    fn weight(&mut self, name: &str, value: &str, feature: &str) {
        if fs::write(self.directory.join(format!("blkio.bfq.{name}")), value).is_err() {
            self.set_if_supported(&format!("blkio.{name}"), value, feature);
        }
    }

    fn device(&mut self, rule: &LinuxDeviceCgroup) -> Result<(), RuntimeError> {
        let rule = DeviceRule::from_oci(rule)
            .map_err(|error| RuntimeError::new("use device rule", "", error.to_string()))?;
        let file = match rule.access {
            DeviceAccess::Allow => "devices.allow",
            DeviceAccess::Deny => "devices.deny",
        };
        self.set(file, &rule.v1_line())
    }

    fn set(&mut self, file: &str, value: &str) -> Result<(), RuntimeError> {
        let file = self.directory.join(file);
        fs::write(&file, value).context(&format!("write `{value}` to"), file)
    }

    /// Sets a limit that not every kernel supports; if it fails, adds a warning.
    fn set_if_supported(&mut self, file: &str, value: &str, feature: &str) {
        if let Err(error) = fs::write(self.directory.join(file), value) {
            self.warnings.push(format!(
                "{feature} is not supported by this kernel: {error}"
            ));
        }
    }
}

/// Copies the parent's cpuset, level by level. A new cpuset is empty, and a process cannot enter an
/// empty cpuset.
fn inherit_cpuset(mount: &Path, path: &Path) -> Result<(), RuntimeError> {
    let mut parent = mount.to_owned();
    for name in path.iter() {
        let directory = parent.join(name);
        for file in ["cpuset.cpus", "cpuset.mems"] {
            let target = directory.join(file);
            let current = fs::read_to_string(&target).context("read", &target)?;
            if current.trim().is_empty() {
                let source = parent.join(file);
                let inherited = fs::read_to_string(&source).context("read", &source)?;
                fs::write(&target, inherited.trim()).context("write", &target)?;
            }
        }
        parent = directory;
    }
    Ok(())
}

pub(super) fn directory(
    hierarchies: &[Hierarchy],
    controller: &str,
    path: &Path,
) -> Option<PathBuf> {
    hierarchies
        .iter()
        .find(|hierarchy| hierarchy.has(controller))
        .map(|hierarchy| hierarchy.mount.join(path))
}

pub(super) fn request_freeze(
    hierarchies: &[Hierarchy],
    path: &Path,
    target: FreezerState,
) -> Result<(), RuntimeError> {
    let Some(directory) = directory(hierarchies, "freezer", path) else {
        return Err(RuntimeError::new(
            "freeze",
            path,
            "this kernel has no freezer controller",
        ));
    };
    let file = directory.join("freezer.state");
    let text = match target {
        FreezerState::Frozen => "FROZEN",
        FreezerState::Thawed => "THAWED",
    };
    fs::write(&file, text).context("write", file)
}

pub(super) fn freeze_state(
    hierarchies: &[Hierarchy],
    path: &Path,
) -> Result<Option<FreezerState>, ReadError> {
    let Some(directory) = directory(hierarchies, "freezer", path) else {
        return Ok(None);
    };
    Ok(match read_text(&directory.join("freezer.state"))?.trim() {
        "FROZEN" => Some(FreezerState::Frozen),
        "THAWED" => Some(FreezerState::Thawed),
        _ => None,
    })
}

pub(super) fn oom_kills(hierarchies: &[Hierarchy], path: &Path) -> Result<u64, ReadError> {
    let Some(directory) = directory(hierarchies, "memory", path) else {
        return Ok(0);
    };
    let text = read_text(&directory.join("memory.oom_control"))?;
    Ok(flat_keyed_value(&text, "oom_kill"))
}

pub(super) fn stats(hierarchies: &[Hierarchy], path: &Path) -> Result<Stats, ReadError> {
    let file = |controller: &str, name: &str| {
        directory(hierarchies, controller, path)
            .map(|directory| directory.join(name))
            .unwrap_or_default()
    };
    let read = |controller, name| number(&file(controller, name));
    let memory = read_text(&file("memory", "memory.stat"))?;
    let cpu = read_text(&file("cpu", "cpu.stat"))?;
    let io = read_text(&file("blkio", "blkio.throttle.io_service_bytes"))?;
    Ok(Stats {
        cpu_nanos: read("cpuacct", "cpuacct.usage")?.unwrap_or(0),
        cpu_user_nanos: read("cpuacct", "cpuacct.usage_user")?.unwrap_or(0),
        cpu_system_nanos: read("cpuacct", "cpuacct.usage_sys")?.unwrap_or(0),
        cpu_nanos_each: read_text(&file("cpuacct", "cpuacct.usage_percpu"))?
            .split_ascii_whitespace()
            .filter_map(|nanos| nanos.parse().ok())
            .collect(),
        throttling: Throttling {
            periods: flat_keyed_value(&cpu, "nr_periods"),
            throttled_periods: flat_keyed_value(&cpu, "nr_throttled"),
            throttled_nanos: flat_keyed_value(&cpu, "throttled_time"),
        },
        memory: read("memory", "memory.usage_in_bytes")?.unwrap_or(0),
        memory_inactive_file: flat_keyed_value(&memory, "total_inactive_file"),
        memory_max: read("memory", "memory.max_usage_in_bytes")?,
        memory_details: flat_keyed(&memory),
        memory_limit: read("memory", "memory.limit_in_bytes")?,
        pids: read("pids", "pids.current")?.unwrap_or(0),
        pids_limit: read("pids", "pids.max")?,
        io_read: device_sum(&io, "Read"),
        io_written: device_sum(&io, "Write"),
    })
}

/// Sums the `MAJOR:MINOR Operation N` lines.
pub(super) fn device_sum(text: &str, operation: &str) -> u64 {
    text.lines()
        .filter_map(|line| {
            let mut fields = line.split(' ');
            let (_device, name) = (fields.next()?, fields.next()?);
            (name == operation).then(|| fields.next()?.parse::<u64>().ok())?
        })
        .sum()
}
