//! cgroup v2: a single hierarchy, in which each level enables controllers for its children.
//!
//! Source: Linux `Documentation/admin-guide/cgroup-v2.rst`; conversions as in runc and crun.

use std::fs;
use std::os::fd::AsFd;
use std::path::{Component, Path, PathBuf};

use super::{
    CgroupEntry, FreezerState, flat_keyed, flat_keyed_value, if_present, number, read_text,
};
use crate::device;
use crate::device::DeviceRule;
use crate::oci::{
    LinuxBlockIo, LinuxCpu, LinuxDeviceCgroup, LinuxMemory, LinuxPids, LinuxResources,
};
use crate::runtime_error::{ErrorContext, ReadError, RuntimeError};
use crate::{Stats, Throttling};

const CONTROLLERS: [&str; 6] = ["cpu", "cpuset", "io", "memory", "pids", "hugetlb"];

pub(super) fn create(
    mount: &Path,
    path: &Path,
    resources: &LinuxResources,
) -> Result<Vec<String>, RuntimeError> {
    let mut directory = mount.to_owned();
    for name in path.iter() {
        enable_controllers(&directory);
        directory.push(name);
        match fs::create_dir(&directory) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                return Err(error).context("create cgroup", directory);
            }
            _ => {}
        }
    }
    let mut limits = Limits {
        directory,
        warnings: Vec::new(),
    };
    limits.all(resources)?;
    Ok(limits.warnings)
}

/// Enables all available controllers for the children of a cgroup. If that fails, setting a limit that
/// needs the controller reports the error.
fn enable_controllers(directory: &Path) {
    let available = fs::read_to_string(directory.join("cgroup.controllers")).unwrap_or_default();
    let file = directory.join("cgroup.subtree_control");
    let enabled = fs::read_to_string(&file).unwrap_or_default();
    let has = |list: &str, name: &str| list.split_ascii_whitespace().any(|known| known == name);
    for controller in CONTROLLERS {
        if has(&available, controller) && !has(&enabled, controller) {
            let _ = fs::write(&file, format!("+{controller}"));
        }
    }
}

/// Opens the directory of this cgroup, in which clone3(2) creates a new process.
pub(super) fn entry(directory: &Path) -> Result<CgroupEntry, RuntimeError> {
    let file = fs::File::open(directory).context("open", directory)?;
    Ok(CgroupEntry::V2(file.into()))
}

/// Returns whether a cgroup has enabled controllers for its children, in which case it cannot hold
/// processes itself.
///
/// Source: `cgroup-v2.rst`, "No Internal Process Constraint".
fn has_subtree_control(directory: &Path) -> bool {
    fs::read_to_string(directory.join("cgroup.subtree_control"))
        .is_ok_and(|controllers| !controllers.trim().is_empty())
}

/// Returns the cgroup that an exec joins. `path` is the container's cgroup, and `init` is the
/// contents of `/proc/PID/cgroup` for its first process.
///
/// Source: cgroups(7), "/proc files".
pub(super) fn exec_cgroup(mount: &Path, path: &Path, init: &str) -> PathBuf {
    let own = mount.join(path);
    if !has_subtree_control(&own) {
        return own;
    }
    let of_init = init.lines().find_map(|line| line.strip_prefix("0::/"));
    // The container's limits would not apply outside its own cgroup.
    let has_no_dots = |path: &Path| !path.components().any(|part| part == Component::ParentDir);
    match of_init.map(Path::new) {
        Some(child) if child.starts_with(path) && has_no_dots(child) => mount.join(child),
        _ => own,
    }
}

struct Limits {
    directory: PathBuf,
    warnings: Vec<String>,
}

impl Limits {
    fn all(&mut self, resources: &LinuxResources) -> Result<(), RuntimeError> {
        self.memory(&resources.memory)?;
        self.cpu(&resources.cpu)?;
        if let Some(pids) = resources.pids {
            self.pids(pids)?;
        }
        self.io(&resources.block_io)?;
        for (file, value) in &resources.unified {
            if file.contains('/') {
                return Err(RuntimeError::new(
                    "write",
                    file,
                    "not the name of a cgroup file",
                ));
            }
            self.set(file, value)?;
        }
        if resources.devices.is_empty() {
            return Ok(());
        }
        self.devices(&resources.devices)
    }

    fn memory(&mut self, memory: &LinuxMemory) -> Result<(), RuntimeError> {
        if let Some(limit) = memory.limit {
            self.set("memory.max", &or_max(limit))?;
        }
        if let Some(swap) = swap_max(memory.limit, memory.swap)? {
            self.set_if_supported("memory.swap.max", &swap, "swap limit");
        }
        if let Some(reservation) = memory.reservation {
            self.set("memory.low", &or_max(reservation))?;
        }
        if memory.swappiness.is_some() {
            self.warn_unsupported("per-container swappiness");
        }
        if memory.disable_oom_killer {
            self.warn_unsupported("disabling the OOM killer");
        }
        Ok(())
    }

    fn cpu(&mut self, cpu: &LinuxCpu) -> Result<(), RuntimeError> {
        if cpu.realtime_period.is_some() || cpu.realtime_runtime.is_some() {
            let reason = "cgroup v2 does not support real-time CPU limits";
            return Err(RuntimeError::new("set", "cpu_rt_runtime", reason));
        }
        if let Some(shares) = cpu.shares.filter(|shares| *shares > 0) {
            self.set("cpu.weight", &weight_from_shares(shares).to_string())?;
        }
        if cpu.quota.is_some() || cpu.period.is_some() {
            let quota = cpu.quota.map_or_else(|| "max".to_owned(), or_max);
            self.set(
                "cpu.max",
                &format!(
                    "{quota} {}",
                    cpu.period.filter(|period| *period > 0).unwrap_or(100_000)
                ),
            )?;
        }
        if let Some(cpus) = &cpu.cpus {
            self.set("cpuset.cpus", cpus)?;
        }
        if let Some(mems) = &cpu.mems {
            self.set("cpuset.mems", mems)?;
        }
        Ok(())
    }

    fn pids(&mut self, pids: LinuxPids) -> Result<(), RuntimeError> {
        let limit = pids.limit;
        self.set("pids.max", &or_max(if limit > 0 { limit } else { -1 }))
    }

    fn io(&mut self, io: &LinuxBlockIo) -> Result<(), RuntimeError> {
        if let Some(weight) = io.weight.filter(|weight| *weight > 0) {
            self.weight("default", weight, "block I/O weight");
        }
        for device in &io.weight_device {
            let name = format!("{}:{}", device.major, device.minor);
            self.weight(&name, device.weight, "per-device block I/O weight");
        }
        // Write one key per line. The device's other keys keep their values.
        for (list, key) in [
            (&io.throttle_read_bps_device, "rbps"),
            (&io.throttle_write_bps_device, "wbps"),
            (&io.throttle_read_iops_device, "riops"),
            (&io.throttle_write_iops_device, "wiops"),
        ] {
            for limit in list {
                let line = format!("{}:{} {key}={}", limit.major, limit.minor, limit.rate);
                self.set("io.max", &line)?;
            }
        }
        Ok(())
    }

    fn weight(&mut self, of: &str, weight: u16, feature: &str) {
        let bfq = format!("{of} {weight}");
        if fs::write(self.directory.join("io.bfq.weight"), bfq).is_err() {
            // Converts the range 10..1000 to 1..10000.
            let weight = 1 + (u64::from(weight).saturating_sub(10)) * 9999 / 990;
            self.set_if_supported("io.weight", &format!("{of} {weight}"), feature);
        }
    }

    /// Attaches the device filter. A failure is an error: without a filter the container could use all devices.
    fn devices(&self, rules: &[LinuxDeviceCgroup]) -> Result<(), RuntimeError> {
        let rules = rules
            .iter()
            .map(DeviceRule::from_oci)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| RuntimeError::new("use device rule", "", error.to_string()))?;
        let filter =
            device::load_v2(&device::v2_program(&rules)).context("load device filter", "")?;
        let directory = fs::File::open(&self.directory).context("open", &self.directory)?;
        device::attach_v2(directory.as_fd(), filter.as_fd())
            .context("attach device filter to", &self.directory)
    }

    fn set(&self, file: &str, value: &str) -> Result<(), RuntimeError> {
        let file = self.directory.join(file);
        fs::write(&file, value).context(&format!("write `{value}` to"), file)
    }

    fn warn_unsupported(&mut self, feature: &str) {
        let warning = format!("{feature} is not supported by cgroup v2");
        self.warnings.push(warning);
    }

    fn set_if_supported(&mut self, file: &str, value: &str, feature: &str) {
        if let Err(error) = fs::write(self.directory.join(file), value) {
            self.warnings.push(format!(
                "{feature} is not supported by this kernel: {error}"
            ));
        }
    }
}

fn or_max(value: i64) -> String {
    if value > 0 {
        value.to_string()
    } else {
        "max".to_owned()
    }
}

/// Converts the combined OCI memory and swap limit to `memory.swap.max`, which limits swap alone.
///
/// Returns `None` if no limit was set. 0 means "unset" in OCI, but "no swap" in cgroup v2.
///
/// Source: runc `libcontainer/cgroups/utils.go`, `ConvertMemorySwapToCgroupV2Value`.
pub(super) fn swap_max(
    memory: Option<i64>,
    both: Option<i64>,
) -> Result<Option<String>, RuntimeError> {
    let memory = memory.unwrap_or(0);
    match both.unwrap_or(0) {
        // Without a memory limit, swap is not limited either.
        0 => Ok((memory == -1).then(|| "max".to_owned())),
        both if both < 0 => Ok(Some("max".to_owned())),
        both if memory <= 0 || both < memory => Err(RuntimeError::new(
            "limit memory and swap to",
            both.to_string(),
            "it must be at least the memory limit",
        )),
        both => Ok(Some((both - memory).to_string())),
    }
}

/// Converts CPU shares 2..262144 to a weight 1..10000.
pub(super) fn weight_from_shares(shares: u64) -> u64 {
    1 + shares.clamp(2, 262_144).saturating_sub(2) * 9999 / 262_142
}

pub(super) fn request_freeze(directory: &Path, target: FreezerState) -> Result<(), RuntimeError> {
    let file = directory.join("cgroup.freeze");
    let text = match target {
        FreezerState::Frozen => "1",
        FreezerState::Thawed => "0",
    };
    fs::write(&file, text).context("write", file)
}

pub(super) fn freeze_state(directory: &Path) -> Result<Option<FreezerState>, ReadError> {
    let file = directory.join("cgroup.events");
    let events = if_present(&file, fs::read_to_string(&file))?;
    Ok(
        events.map(|events| match flat_keyed_value(&events, "frozen") {
            1 => FreezerState::Frozen,
            _ => FreezerState::Thawed,
        }),
    )
}

pub(super) fn oom_kills(directory: &Path) -> Result<u64, ReadError> {
    let text = read_text(&directory.join("memory.events"))?;
    Ok(flat_keyed_value(&text, "oom_kill"))
}

pub(super) fn stats(directory: &Path) -> Result<Stats, ReadError> {
    let text = |name: &str| read_text(&directory.join(name));
    let (cpu, memory, io) = (text("cpu.stat")?, text("memory.stat")?, text("io.stat")?);
    let nanos = |key| flat_keyed_value(&cpu, key).saturating_mul(1000);
    Ok(Stats {
        cpu_nanos: nanos("usage_usec"),
        cpu_user_nanos: nanos("user_usec"),
        cpu_system_nanos: nanos("system_usec"),
        cpu_nanos_each: Vec::new(),
        throttling: Throttling {
            periods: flat_keyed_value(&cpu, "nr_periods"),
            throttled_periods: flat_keyed_value(&cpu, "nr_throttled"),
            throttled_nanos: nanos("throttled_usec"),
        },
        memory: number(&directory.join("memory.current"))?.unwrap_or(0),
        memory_inactive_file: flat_keyed_value(&memory, "inactive_file"),
        memory_max: None,
        memory_details: flat_keyed(&memory),
        memory_limit: number(&directory.join("memory.max"))?,
        pids: number(&directory.join("pids.current"))?.unwrap_or(0),
        pids_limit: number(&directory.join("pids.max"))?,
        io_read: device_sum(&io, "rbytes="),
        io_written: device_sum(&io, "wbytes="),
    })
}

/// Sums one field across the `MAJOR:MINOR rbytes=N wbytes=N …` lines.
pub(super) fn device_sum(text: &str, field: &str) -> u64 {
    text.split_ascii_whitespace()
        .filter_map(|word| word.strip_prefix(field)?.parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
mod tests;
