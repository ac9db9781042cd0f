//! A container's resource limits, for its cgroup, its processes and its devices.

use wharfie_model::container::{BlockLimitKind, ContainerSpec, Resources, Ulimit};

use super::{DiskLimit, SpecError, SpecInput};
use crate::device;
use crate::device::{DeviceAccess, DeviceRule};
use crate::oci::{
    LinuxBlockIo, LinuxCpu, LinuxMemory, LinuxPids, LinuxResources, LinuxThrottleDevice,
    LinuxWeightDevice, PosixRlimit,
};
use crate::rlimit;

/// Docker's minimum memory limit. With less, no process could start.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// The kernel's default period, and its smallest quota.
const DEFAULT_CPU_PERIOD_MICROS: u64 = 100_000;
const MIN_CPU_QUOTA_MICROS: u64 = 1000;

/// The hard limit that systemd sets for services. A higher limit slows down programs that close all
/// possible descriptors.
const MAX_DEFAULT_OPEN_FILES: i64 = 524_288;
/// `RLIM_INFINITY` in a [`Ulimit`].
const UNLIMITED: i64 = -1;

/// Returns each process's rlimits: the user's settings, with defaults for `core` and `nofile`.
pub(super) fn limits(
    container: &ContainerSpec,
    host_open_files: u64,
    host_core_size: u64,
) -> Result<Vec<PosixRlimit>, SpecError> {
    let hard = i64::try_from(host_open_files).map_or(MAX_DEFAULT_OPEN_FILES, |host| {
        host.min(MAX_DEFAULT_OPEN_FILES)
    });
    let mut limits = container.ulimits.clone();
    // A program may enable core dumps for itself, as with `ulimit -c unlimited`.
    limits.entry("core".to_owned()).or_insert(Ulimit {
        soft: 0,
        hard: i64::try_from(host_core_size).unwrap_or(UNLIMITED),
    });
    limits.entry("nofile".to_owned()).or_insert(Ulimit {
        soft: hard.min(1024),
        hard,
    });
    limits
        .iter()
        .map(|(name, limit)| rlimit(name, *limit))
        .collect()
}

fn rlimit(name: &str, limit: Ulimit) -> Result<PosixRlimit, SpecError> {
    let Some(kind) = rlimit::oci_name(name) else {
        return Err(SpecError::UlimitName {
            name: name.to_owned(),
        });
    };
    // -1 is RLIM_INFINITY.
    let value = |number: i64| {
        if number < 0 {
            u64::MAX
        } else {
            number.cast_unsigned()
        }
    };
    let (soft, hard) = (value(limit.soft), value(limit.hard));
    if soft > hard {
        let (soft, hard) = (limit.soft, limit.hard);
        return Err(SpecError::Ulimit {
            name: name.to_owned(),
            soft,
            hard,
        });
    }
    Ok(PosixRlimit { kind, soft, hard })
}

/// Returns the container's OOM score adjustment. The default is 0, never the agent's own value.
pub(super) fn oom_score_adj(container: &ContainerSpec) -> Result<i32, SpecError> {
    let score = container.oom_score_adj.unwrap_or(0);
    if !(-1000..=1000).contains(&score) {
        return Err(invalid(
            "oom_score_adj",
            score,
            "it must be between -1000 and 1000",
        ));
    }
    Ok(score)
}

/// Returns the limits for the container's cgroup.
pub(super) fn resources(
    input: &SpecInput<'_>,
    warnings: &mut Vec<String>,
) -> Result<LinuxResources, SpecError> {
    let rules = device_rules(input)?;
    Ok(LinuxResources {
        devices: rules.iter().map(|rule| rule.to_oci()).collect(),
        ..changeable_limits(input.container, &input.disks, warnings)?
    })
}

/// Returns the limits that can be changed while the container is running.
pub fn changeable_limits(
    container: &ContainerSpec,
    disks: &[DiskLimit],
    warnings: &mut Vec<String>,
) -> Result<LinuxResources, SpecError> {
    let limits = &container.resources;
    let pids = limits.pids_limit.filter(|limit| *limit > 0).unwrap_or(-1);
    Ok(LinuxResources {
        memory: memory(container)?,
        cpu: cpu(limits, warnings)?,
        pids: Some(LinuxPids { limit: pids }),
        block_io: block_io(limits, disks)?,
        ..LinuxResources::default()
    })
}

/// Converts only the limits that not all kernels support.
pub(crate) fn kernel_dependent_resources(
    limits: &Resources,
    disks: &[DiskLimit],
) -> Result<LinuxResources, SpecError> {
    Ok(LinuxResources {
        cpu: cpu(limits, &mut Vec::new())?,
        block_io: block_io(limits, disks)?,
        ..LinuxResources::default()
    })
}

fn device_rules(input: &SpecInput<'_>) -> Result<Vec<DeviceRule>, SpecError> {
    if input.container.privileged {
        return Ok(vec![DeviceRule::all(DeviceAccess::Allow)]);
    }
    let mut rules = device::default_rules();
    rules.extend(input.devices.iter().map(device::GrantedDevice::rule));
    for text in &input.container.device_cgroup_rules {
        rules.push(DeviceRule::parse(text)?);
    }
    Ok(rules)
}

/// Source of the rules for these values: moby `daemon/daemon_unix.go`, `verifyPlatformContainerResources`.
fn memory(container: &ContainerSpec) -> Result<LinuxMemory, SpecError> {
    let limits = &container.resources;
    let limit = bytes("memory limit", limits.memory_limit)?;
    let reservation = bytes("memory reservation", limits.memory_soft_limit)?;
    if limit.is_some_and(|limit| limit < MIN_MEMORY_BYTES.cast_signed()) {
        let value = limits.memory_limit.unwrap_or(0);
        return Err(invalid("memory limit", value, "it must be at least 6 MiB"));
    }
    if let (Some(limit), Some(reservation)) = (limit, reservation)
        && reservation > limit
    {
        return Err(invalid(
            "memory reservation",
            reservation,
            "it exceeds the limit",
        ));
    }
    let swap = match (limit, limits.memory_swap.filter(|swap| *swap != 0)) {
        (None, None) => None,
        (None, Some(-1)) => Some(-1),
        (None, Some(swap)) => {
            return Err(invalid(
                "memory and swap limit",
                swap,
                "it needs a memory limit",
            ));
        }
        // The default is as much swap as memory.
        (Some(limit), None) => Some(limit.saturating_mul(2)),
        (Some(limit), Some(swap)) if swap != -1 && swap < limit => {
            return Err(invalid(
                "memory and swap limit",
                swap,
                "it is less than the memory limit",
            ));
        }
        (Some(_), Some(swap)) => Some(swap),
    };
    if limits
        .memory_swappiness
        .is_some_and(|swappiness| swappiness > 100)
    {
        let value = limits.memory_swappiness.unwrap_or(0);
        return Err(invalid(
            "memory swappiness",
            value,
            "it must be between 0 and 100",
        ));
    }
    Ok(LinuxMemory {
        limit,
        reservation,
        swap,
        swappiness: limits.memory_swappiness,
        disable_oom_killer: container.oom_kill_disable,
    })
}

/// The hard limit of open files that this process has, which is the most that a container can get.
///
/// # Errors
///
/// The error of getrlimit(2).
pub fn own_open_files() -> nix::Result<u64> {
    let (_, hard) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE)?;
    Ok(hard)
}

/// The hard limit on the size of core dumps that this process has, which is the most that a container can get.
///
/// # Errors
///
/// The error of getrlimit(2).
pub fn own_core_size() -> nix::Result<u64> {
    let (_, hard) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_CORE)?;
    Ok(hard)
}

/// As in Docker, zero means that the limit is not set.
fn bytes(name: &'static str, number: Option<u64>) -> Result<Option<i64>, SpecError> {
    match number.filter(|number| *number != 0) {
        None => Ok(None),
        Some(number) => match i64::try_from(number) {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(invalid(name, number, "it does not fit in 63 bits")),
        },
    }
}

fn cpu(limits: &Resources, warnings: &mut Vec<String>) -> Result<LinuxCpu, SpecError> {
    let period = limits.cpu_period.filter(|period| *period != 0);
    let limit = limits.cpu_limit_millis.filter(|limit| *limit != 0);
    let quota = limits.cpu_quota.filter(|quota| *quota != 0);
    if period.is_some_and(|period| !(1000..=1_000_000).contains(&period)) {
        let value = limits.cpu_period.unwrap_or(0);
        return Err(invalid(
            "CPU period",
            value,
            "it must be between 1 ms and 1 s",
        ));
    }
    if let (Some(_), Some(quota)) = (limit, quota) {
        return Err(invalid(
            "CPU quota",
            quota,
            "a number of CPUs is also specified",
        ));
    }
    if quota.is_some_and(|quota| quota > 0 && quota.cast_unsigned() < MIN_CPU_QUOTA_MICROS) {
        return Err(invalid(
            "CPU quota",
            limits.cpu_quota.unwrap_or(0),
            "it must be at least 1 ms",
        ));
    }
    if let (Some(runtime), Some(period)) = (limits.cpu_rt_runtime, limits.cpu_rt_period)
        && u64::try_from(runtime).is_ok_and(|runtime| runtime > period)
    {
        return Err(invalid("real-time CPU", runtime, "it exceeds its period"));
    }
    let mut cpu = LinuxCpu {
        realtime_period: limits.cpu_rt_period.filter(|period| *period != 0),
        realtime_runtime: limits.cpu_rt_runtime.filter(|runtime| *runtime != 0),
        shares: limits.cpu_shares.filter(|shares| *shares != 0),
        period,
        quota,
        cpus: limits.cpuset.clone().filter(|list| !list.is_empty()),
        mems: limits.cpuset_mems.clone().filter(|list| !list.is_empty()),
    };
    if let Some(millis) = limit {
        let period = period.unwrap_or(DEFAULT_CPU_PERIOD_MICROS);
        let mut quota = millis.saturating_mul(period) / 1000;
        if quota < MIN_CPU_QUOTA_MICROS {
            quota = MIN_CPU_QUOTA_MICROS;
            warnings.push(
                "the CPU limit was raised to the kernel's minimum of 1 ms per period".to_owned(),
            );
        }
        cpu.period = Some(period);
        cpu.quota = Some(i64::try_from(quota).unwrap_or(i64::MAX));
    }
    Ok(cpu)
}

fn block_io(limits: &Resources, disks: &[DiskLimit]) -> Result<LinuxBlockIo, SpecError> {
    let weight = limits.blkio_weight.filter(|weight| *weight != 0);
    if let Some(weight) = weight.filter(|weight| !(10..=1000).contains(weight)) {
        return Err(invalid(
            "block I/O weight",
            weight,
            "it must be between 10 and 1000",
        ));
    }
    let disks_of = |kind: BlockLimitKind| disks.iter().filter(move |disk| disk.kind == kind);
    let throttles = |kind| disks_of(kind).map(throttle).collect();
    Ok(LinuxBlockIo {
        weight,
        weight_device: disks_of(BlockLimitKind::Weight).map(weight_of).collect(),
        throttle_read_bps_device: throttles(BlockLimitKind::ReadBytes),
        throttle_write_bps_device: throttles(BlockLimitKind::WriteBytes),
        throttle_read_iops_device: throttles(BlockLimitKind::ReadOperations),
        throttle_write_iops_device: throttles(BlockLimitKind::WriteOperations),
    })
}

fn throttle(disk: &DiskLimit) -> LinuxThrottleDevice {
    LinuxThrottleDevice {
        major: disk.major,
        minor: disk.minor,
        rate: disk.amount,
    }
}

fn weight_of(disk: &DiskLimit) -> LinuxWeightDevice {
    LinuxWeightDevice {
        major: disk.major,
        minor: disk.minor,
        // The Compose parser has checked the range 10 to 1000.
        weight: u16::try_from(disk.amount).unwrap_or(u16::MAX),
    }
}

fn invalid(name: &'static str, value: impl ToString, reason: &'static str) -> SpecError {
    SpecError::Resource {
        name,
        value: value.to_string(),
        reason,
    }
}
