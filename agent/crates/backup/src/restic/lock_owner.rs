//! Gives restic's locks an owner that no other machine has.
//!
//! A lock records a host name and a PID. `restic unlock` removes it if that is the caller's host name, and the PID
//! does not exist there. Cloned machines have the same name, and would remove each other's live locks. So restic runs
//! in its own UTS namespace, whose name identifies the only place where its PID has a meaning: this PID namespace
//! during this boot.

use std::io;

use tokio::process::Command;

/// Makes a command run under that name. The command must stay in this PID namespace.
#[cfg(target_os = "linux")]
pub(super) fn name(mut command: Command) -> io::Result<Command> {
    use std::os::unix::fs::MetadataExt as _;

    use nix::sched::{CloneFlags, unshare};

    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let namespace = std::fs::metadata("/proc/self/ns/pid")?.ino();
    let name = format!("wharfie-{}-{namespace}", boot.trim());
    let rename = move || {
        unshare(CloneFlags::CLONE_NEWUTS)?;
        Ok(nix::unistd::sethostname(&name)?)
    };
    // SAFETY: the closure makes two system calls, and allocates nothing.
    #[allow(unsafe_code)]
    unsafe {
        command.pre_exec(rename);
    }
    Ok(command)
}

/// Fails, because only nodes write to a repository.
#[cfg(not(target_os = "linux"))]
pub(super) fn name(_: Command) -> io::Result<Command> {
    Err(io::ErrorKind::Unsupported.into())
}
