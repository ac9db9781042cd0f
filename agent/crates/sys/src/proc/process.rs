//! The processes of the host and their state.
//!
//! Source: proc_pid_stat(5).

use std::io;
use std::ops::Range;

use nix::errno::Errno;

/// The fields of `/proc/PID/stat` that the node uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessStat {
    /// The process has exited, but its parent has not reaped it yet.
    pub is_zombie: bool,
    /// The start time, in clock ticks since the host booted.
    pub start_ticks: u64,
    /// The addresses of the command line in the memory of the process. Empty if the reader may not trace the process.
    pub arguments: Range<usize>,
}

impl ProcessStat {
    /// Reads the state of a process. Fails if there is no such process.
    pub fn of(pid: u32) -> io::Result<Self> {
        super::read(&format!("/proc/{pid}/stat"), Self::parse)
    }

    /// Reads the state of this process, even if `/proc` belongs to another PID namespace.
    pub fn of_self() -> io::Result<Self> {
        super::read("/proc/self/stat", Self::parse)
    }

    fn parse(stat: &str) -> Option<Self> {
        // The second field is the name, which may contain spaces and parentheses.
        let after_name: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        // Fields are numbered from 1, as in the manual page.
        let field = |number: usize| after_name.get(number - 3).copied();
        Some(Self {
            is_zombie: field(3)? == "Z",
            start_ticks: field(22)?.parse().ok()?,
            arguments: field(48)?.parse().ok()?..field(49)?.parse().ok()?,
        })
    }
}

/// Returns `None` if access to a file under `/proc/PID` failed because the process has exited.
///
/// The error code depends on the file and on how far the exit has progressed. Access is denied to the links of a
/// process that is exiting, and to another user's process that has reused the PID.
///
/// # Errors
///
/// Returns any other error unchanged. `EMFILE`, for example, says nothing about the process.
pub fn if_running<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    let errno = result.as_ref().err().and_then(io::Error::raw_os_error);
    match errno.map(Errno::from_raw) {
        Some(Errno::ENOENT | Errno::ESRCH | Errno::ENXIO | Errno::EACCES | Errno::EPERM) => {
            Ok(None)
        }
        _ => result.map(Some),
    }
}

/// Returns the PIDs of all processes.
pub fn process_ids() -> impl Iterator<Item = u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_cannot_shift_the_fields() {
        let numbers: Vec<String> = (4..=52).map(|number: u8| number.to_string()).collect();
        let stat = format!("7 (a) S (b) Z {}\n", numbers.join(" "));
        let expected = ProcessStat {
            is_zombie: true,
            start_ticks: 22,
            arguments: 48..49,
        };
        assert_eq!(ProcessStat::parse(&stat), Some(expected));
    }

    #[test]
    fn this_process_is_alive_and_has_arguments() {
        let stat = ProcessStat::of_self().unwrap();
        assert!(!stat.is_zombie && !stat.arguments.is_empty());
    }

    #[test]
    fn a_lack_of_descriptors_is_not_an_exit() {
        assert_eq!(if_running(ProcessStat::of(u32::MAX)).unwrap(), None);
        assert!(if_running::<()>(Err(Errno::EMFILE.into())).is_err());
    }
}
