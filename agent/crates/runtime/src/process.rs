//! Identifies a host process in a way that is safe against PID reuse.

use std::os::fd::OwnedFd;
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use wharfie_sys::if_exists;
use wharfie_sys::proc::process::{ProcessStat, if_running, process_ids};

use super::kernel;
use super::runtime_error::ReadError;

/// A PID together with the boot ID and the process's start time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProcessId {
    pub(super) pid: u32,
    /// Clock ticks since boot; field 22 of `/proc/PID/stat`.
    start: u64,
    boot: String,
}

impl ProcessId {
    /// Identifies a process that is alive (or a child that has not been reaped). Returns `None` if it is gone.
    pub(super) fn of(pid: Pid) -> Result<Option<Self>, ReadError> {
        let pid = pid.as_raw().cast_unsigned();
        let Some(stat) = stat(pid)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            pid,
            start: stat.start_ticks,
            boot: boot_id()?.to_owned(),
        }))
    }

    /// Opens a pidfd. Returns `None` if the process has exited.
    pub(super) fn open(&self) -> Result<Option<OwnedFd>, ReadError> {
        if self.boot != boot_id()? {
            return Ok(None);
        }
        let pidfd = match kernel::pidfd_open(Pid::from_raw(self.pid.cast_signed())) {
            Ok(pidfd) => pidfd,
            // If a thread has reused the PID, the error is EINVAL or ENOENT, depending on the kernel.
            Err(Errno::ESRCH | Errno::EINVAL | Errno::ENOENT) => return Ok(None),
            Err(errno) => return Err(ReadError::new(format!("/proc/{}", self.pid), errno.into())),
        };
        // Checked after opening the pidfd: if the start time matches now, the pidfd refers to the same process.
        let is_same = stat(self.pid)?.is_some_and(|stat| stat.start_ticks == self.start);
        Ok(is_same.then_some(pidfd))
    }

    /// Sends a signal. Does nothing if the process has exited.
    pub(super) fn signal(&self, signal: i32) -> Result<(), ReadError> {
        if let Some(pidfd) = self.open()? {
            // Fails only if the process has just exited.
            let _ = kernel::pidfd_signal(&pidfd, signal);
        }
        Ok(())
    }

    /// Returns the processes in this process's mount namespace, which are the processes of a
    /// container that has no cgroup.
    pub(super) fn sharing_mounts(&self) -> Vec<u32> {
        let namespace = |pid: u32| std::fs::read_link(format!("/proc/{pid}/ns/mnt")).ok();
        let Some(own) = namespace(self.pid) else {
            return Vec::new();
        };
        (process_ids().filter(|pid| namespace(*pid).as_ref() == Some(&own))).collect()
    }

    /// Returns whether the process is running and not a zombie.
    pub(super) fn is_alive(&self) -> Result<bool, ReadError> {
        let exists = (self.open()?).is_some_and(|pidfd| kernel::pidfd_signal(&pidfd, 0).is_ok());
        Ok(exists && stat(self.pid)?.is_some_and(|stat| !stat.is_zombie))
    }
}

/// Returns the kernel's ID for the current boot. The ID is empty if the kernel has none.
pub(super) fn boot_id() -> Result<&'static str, ReadError> {
    const PATH: &str = "/proc/sys/kernel/random/boot_id";
    static BOOT: OnceLock<String> = OnceLock::new();
    if let Some(boot) = BOOT.get() {
        return Ok(boot);
    }
    let text = if_exists::text(PATH).map_err(|error| ReadError::new(PATH, error))?;
    Ok(BOOT.get_or_init(|| text.trim().to_owned()))
}

/// Returns `None` if there is no such process.
fn stat(pid: u32) -> Result<Option<ProcessStat>, ReadError> {
    if_running(ProcessStat::of(pid))
        .map_err(|error| ReadError::new(format!("/proc/{pid}/stat"), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exited_process_or_a_reused_pid_is_not_an_error() {
        let own = ProcessId::of(Pid::this()).unwrap().unwrap();
        assert!(own.is_alive().unwrap());
        let reused = ProcessId {
            start: own.start + 1,
            ..own.clone()
        };
        // No PID is above 2^22.
        let exited = ProcessId {
            pid: 1 << 23,
            ..own
        };
        for process in [reused, exited] {
            assert!(process.open().unwrap().is_none());
            assert!(!process.is_alive().unwrap());
        }
    }
}
