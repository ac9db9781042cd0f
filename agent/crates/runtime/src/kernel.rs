//! The system calls that nix does not wrap: clone3, detached mounts, pidfds, capabilities.
//!
//! They go through rustix where it has them. Every function here reports nix's `Errno`, like the rest of the runtime.
//!
//! A detached mount is changed before any process can see it and is then attached to a file descriptor, so that no
//! path is resolved twice.
#![allow(unsafe_code)]

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::ptr::NonNull;

use nix::errno::Errno;
use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use nix::unistd::{Pid, dup2_stderr, dup2_stdin, dup2_stdout};
use rustix::mount::{MountAttrFlags, MoveMountFlags, OpenTreeFlags};
use rustix::process::{PidfdFlags, Resource, Rlimit, VirtualMemoryMapAddress};
use rustix::thread::{CapabilitySet, CapabilitySets};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use wharfie_sys::proc::process::ProcessStat;

/// The result of a fork: parent or child.
pub(super) enum Forked {
    Parent { pid: Pid, pidfd: OwnedFd },
    Child,
}

/// Forks into new namespaces (`flags`) and, on cgroup v2, directly into a cgroup.
///
/// Source: clone(2), "clone3()".
///
/// # Safety
///
/// The process must have only one thread: the child gets a copy of the calling thread only. `flags` may contain only
/// namespace flags and `CLONE_PARENT`.
pub(super) unsafe fn fork_into(
    flags: CloneFlags,
    cgroup: Option<BorrowedFd<'_>>,
) -> nix::Result<Forked> {
    // The libc constant does not fit into its type.
    const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;
    // SAFETY: all fields of clone_args are integers, for which zero is valid.
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    let mut pidfd: RawFd = -1;
    args.flags = u64::from((flags.bits() | libc::CLONE_PIDFD).cast_unsigned());
    args.pidfd = (&raw mut pidfd) as u64;
    // With CLONE_PARENT the exit signal must be 0: the child uses the caller's (clone(2)).
    if !flags.contains(CloneFlags::CLONE_PARENT) {
        args.exit_signal = libc::SIGCHLD as u64;
    }
    if let Some(cgroup) = cgroup {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = cgroup.as_raw_fd() as u64;
    }
    // SAFETY: without CLONE_VM and a stack this is fork(2), and the caller has one thread. `args` and
    // `pidfd` outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_clone3,
            &raw mut args,
            std::mem::size_of::<libc::clone_args>(),
        )
    };
    match Errno::result(result)? {
        0 => Ok(Forked::Child),
        pid => Ok(Forked::Parent {
            pid: Pid::from_raw(pid as i32),
            // SAFETY: the kernel has just stored a new descriptor here.
            pidfd: unsafe { OwnedFd::from_raw_fd(pidfd) },
        }),
    }
}

/// Changes to a detached mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MountChange {
    /// The attributes to set. All others stay as they are.
    pub(super) set: MountAttrFlags,
    /// `MS_PRIVATE`, `MS_SLAVE`, `MS_SHARED`, `MS_UNBINDABLE`, or empty.
    pub(super) propagation: MsFlags,
    pub(super) scope: MountScope,
}

impl Default for MountChange {
    fn default() -> Self {
        Self {
            set: MountAttrFlags::empty(),
            propagation: MsFlags::empty(),
            scope: MountScope::Single,
        }
    }
}

/// Selects either a single mount, or a mount and all its submounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MountScope {
    Single,
    Recursive,
}

impl MountScope {
    /// The `AT_*` flags that select these mounts by a descriptor, in open_tree(2) and mount_setattr(2).
    fn flags(self) -> OpenTreeFlags {
        match self {
            Self::Single => OpenTreeFlags::AT_EMPTY_PATH,
            Self::Recursive => OpenTreeFlags::AT_EMPTY_PATH | OpenTreeFlags::AT_RECURSIVE,
        }
    }
}

/// Converts an error of rustix to the error type of nix.
pub(super) fn errno(error: rustix::io::Errno) -> Errno {
    Errno::from_raw(error.raw_os_error())
}

/// Clones the mount at `from` as a detached mount.
pub(super) fn clone_mount(from: impl AsFd, scope: MountScope) -> nix::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | scope.flags();
    rustix::mount::open_tree(from, c"", flags).map_err(errno)
}

/// Changes a mount, given by a descriptor of its root.
pub(super) fn change_mount(mount: impl AsFd, change: MountChange) -> nix::Result<()> {
    set_mount_attributes(mount.as_fd(), change, 0)
}

/// Applies a user namespace's ID mapping to a mount that has never been attached.
pub(super) fn idmap_mount(mount: impl AsFd, user_namespace: impl AsFd) -> nix::Result<()> {
    let change = MountChange {
        set: MountAttrFlags::MOUNT_ATTR_IDMAP,
        ..MountChange::default()
    };
    set_mount_attributes(mount.as_fd(), change, user_namespace.as_fd().as_raw_fd())
}

/// Opens the user namespace that owns a namespace. Source: ioctl_nsfs(2).
pub(super) fn owner_of_namespace(namespace: impl AsFd) -> nix::Result<OwnedFd> {
    // SAFETY: the request has no argument; the descriptor is borrowed.
    let fd = unsafe { libc::ioctl(namespace.as_fd().as_raw_fd(), libc::NS_GET_USERNS) };
    // SAFETY: the kernel has returned a new descriptor.
    Errno::result(fd).map(|fd| unsafe { OwnedFd::from_raw_fd(fd) })
}

fn set_mount_attributes(
    mount: BorrowedFd<'_>,
    change: MountChange,
    user_namespace: RawFd,
) -> nix::Result<()> {
    #[repr(C)]
    struct Attributes {
        set: u64,
        clear: u64,
        propagation: u64,
        user_namespace: u64,
    }
    let attributes = Attributes {
        set: change.set.bits().into(),
        clear: 0,
        propagation: change.propagation.bits(),
        user_namespace: user_namespace as u64,
    };
    // SAFETY: `Attributes` is `struct mount_attr`, version 0, and its size is passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            change.scope.flags().bits(),
            &raw const attributes,
            std::mem::size_of::<Attributes>(),
        )
    };
    Errno::result(result).map(drop)
}

/// Attaches a detached mount on top of `target`.
pub(super) fn attach_mount(mount: impl AsFd, target: impl AsFd) -> nix::Result<()> {
    move_mount(mount.as_fd(), target.as_fd(), MoveMountFlags::empty())
}

/// Makes a private mount a peer of another mount of the same file system. Needs Linux 5.15.
pub(super) fn join_peer_group(mount: impl AsFd, peer: impl AsFd) -> nix::Result<()> {
    move_mount(
        peer.as_fd(),
        mount.as_fd(),
        MoveMountFlags::MOVE_MOUNT_SET_GROUP,
    )
}

fn move_mount(from: BorrowedFd<'_>, to: BorrowedFd<'_>, flags: MoveMountFlags) -> nix::Result<()> {
    let by_descriptors =
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    rustix::mount::move_mount(from, c"", to, c"", by_descriptors | flags).map_err(errno)
}

/// Opens a process handle, which stays valid even if the PID is reused.
pub(super) fn pidfd_open(pid: Pid) -> nix::Result<OwnedFd> {
    // The kernel returns the same error for a pid that is not positive.
    let pid = rustix::process::Pid::from_raw(pid.as_raw().max(0)).ok_or(Errno::EINVAL)?;
    rustix::process::pidfd_open(pid, PidfdFlags::empty()).map_err(errno)
}

/// Sends a signal by number, also a real-time one; signal 0 only tests if the process is alive.
///
/// The `Signal` type of rustix cannot represent 0, and has no safe constructor for real-time signals.
pub(super) fn pidfd_signal(pidfd: impl AsFd, signal: i32) -> nix::Result<()> {
    // SAFETY: a null siginfo is allowed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_fd().as_raw_fd(),
            signal,
            std::ptr::null::<libc::siginfo_t>(),
            0,
        )
    };
    Errno::result(result).map(drop)
}

/// Sets the effective and permitted capabilities, and clears the inheritable ones.
pub(super) fn set_capabilities(capabilities: CapabilitySet) -> nix::Result<()> {
    let sets = CapabilitySets {
        effective: capabilities,
        permitted: capabilities,
        inheritable: CapabilitySet::empty(),
    };
    rustix::thread::set_capabilities(None, sets).map_err(errno)
}

/// Replaces the arguments of this process, which ps(1) shows; each ends with a zero byte. What does not fit into the room of
/// the old ones is cut.
///
/// Source: proc(5), `arg_start` and `arg_end` in `/proc/PID/stat`; prctl(2), `PR_SET_MM_ARG_END`.
///
/// # Safety
///
/// The process must have only one thread: another thread could be reading the arguments.
pub(super) unsafe fn show_arguments(arguments: &[u8]) {
    let Ok(Range { start, end }) = ProcessStat::of_self().map(|stat| stat.arguments) else {
        return;
    };
    if start == 0 || end <= start {
        return;
    }
    // SAFETY: the kernel has written the arguments there, in memory of this process that stays mapped and writable, and nothing
    // reads them in the meantime: the process has one thread.
    let room = unsafe { std::slice::from_raw_parts_mut(start as *mut u8, end - start) };
    room.fill(0);
    let mut length = 0;
    for (to, from) in room.iter_mut().zip(arguments) {
        *to = *from;
        length += 1;
    }
    let new_end = NonNull::new((start + length) as *mut libc::c_void);
    // Without this permission, ps(1) shows spaces after them.
    // SAFETY: the new end lies within the memory of the old arguments.
    let _ = unsafe {
        rustix::process::set_virtual_memory_map_address(VirtualMemoryMapAddress::ArgEnd, new_end)
    };
}

/// Registers a descriptor with tokio, so that tasks can wait for it.
pub(super) fn async_fd(fd: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `OwnedFd` keeps its number open and unchanged until it is dropped, and `AsyncFd` owns it.
    unsafe { AsyncFd::register_with_interest(fd, interest) }.map_err(io::Error::from)
}

/// Returns freed memory to the system. A shim is long-lived and allocates most of its memory at
/// startup.
pub(super) fn release_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: takes a number; touches only memory that is free.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Closes all descriptors from `first` on.
///
/// # Safety
///
/// If a value owns one of these descriptors, the caller must never use or drop that value again.
pub(super) unsafe fn close_from(first: RawFd) -> nix::Result<()> {
    // SAFETY: the caller guarantees that nothing uses these descriptors again.
    unsafe { close_range(first, 0) }
}

/// Marks all descriptors from `first` on to be closed by the next execve.
pub(super) fn close_on_exec_from(first: RawFd) -> nix::Result<()> {
    // SAFETY: with this flag, every descriptor stays open for as long as this program runs.
    unsafe { close_range(first, libc::CLOSE_RANGE_CLOEXEC) }
}

/// Far more than a shim has open. `RLIMIT_NOFILE` is no bound: it is the container's by then, and may be a billion.
const MAX_DESCRIPTORS: RawFd = 1 << 16;

/// Calls close_range(2) directly, because glibc has no wrapper before 2.34. A seccomp profile that is older than
/// this system call refuses it, so each descriptor is then handled by itself.
///
/// # Safety
///
/// As [`close_from`], unless `flags` keep the descriptors open.
unsafe fn close_range(first: RawFd, flags: libc::c_uint) -> nix::Result<()> {
    // SAFETY: the call takes no pointers, and the caller answers for the descriptors.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, flags) };
    if result == 0 {
        return Ok(());
    }
    for number in first..MAX_DESCRIPTORS {
        // SAFETY: as above.
        let result = unsafe {
            match flags {
                0 => libc::close(number),
                _ => libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC),
            }
        };
        match Errno::result(result) {
            Ok(_) | Err(Errno::EBADF) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// Unlocks a new pseudoterminal and opens its other end without using a path.
pub(super) fn terminal_peer(master: impl AsFd) -> nix::Result<OwnedFd> {
    let master = master.as_fd().as_raw_fd();
    let unlocked: libc::c_int = 0;
    // SAFETY: TIOCSPTLCK reads an int.
    Errno::result(unsafe { libc::ioctl(master, libc::TIOCSPTLCK, &raw const unlocked) })?;
    // SAFETY: TIOCGPTPEER takes open flags and returns a descriptor.
    let fd = Errno::result(unsafe {
        libc::ioctl(
            master,
            libc::TIOCGPTPEER,
            libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC,
        )
    })?;
    // SAFETY: the ioctl returned a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

pub(super) fn set_terminal_size(terminal: impl AsFd, rows: u16, columns: u16) -> nix::Result<()> {
    let size = libc::winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: TIOCSWINSZ reads a winsize.
    let result = unsafe {
        libc::ioctl(
            terminal.as_fd().as_raw_fd(),
            libc::TIOCSWINSZ,
            &raw const size,
        )
    };
    Errno::result(result).map(drop)
}

/// Makes the terminal the controlling terminal of the calling session leader.
pub(super) fn set_controlling_terminal(terminal: impl AsFd) -> nix::Result<()> {
    // SAFETY: TIOCSCTTY takes a number.
    let result = unsafe { libc::ioctl(terminal.as_fd().as_raw_fd(), libc::TIOCSCTTY, 0) };
    Errno::result(result).map(drop)
}

/// Sets a resource limit of this process; `u64::MAX` is unlimited.
pub(super) fn set_limit(resource: Resource, soft: u64, hard: u64) -> nix::Result<()> {
    let limit = Rlimit {
        current: Some(soft),
        maximum: Some(hard),
    };
    rustix::process::setrlimit(resource, limit).map_err(errno)
}

/// Returns a hard resource limit of this process; `u64::MAX` is unlimited.
pub(super) fn hard_limit(resource: Resource) -> u64 {
    rustix::process::getrlimit(resource)
        .maximum
        .unwrap_or(u64::MAX)
}

/// Sets the NIS domain name of the UTS namespace.
pub(super) fn set_domain_name(name: &str) -> nix::Result<()> {
    rustix::system::setdomainname(name.as_bytes()).map_err(errno)
}

/// Replaces standard input, output and error. The new descriptors survive execve.
pub(super) fn set_standard_streams([stdin, stdout, stderr]: [&OwnedFd; 3]) -> nix::Result<()> {
    dup2_stdin(stdin)?;
    dup2_stdout(stdout)?;
    dup2_stderr(stderr)
}

/// Exits a forked child without running the exit handlers of its parent.
pub(super) fn exit_now(code: i32) -> ! {
    // SAFETY: never returns.
    unsafe { libc::_exit(code) }
}

/// Resets all signal handlers to their defaults, because execve(2) keeps ignored signals ignored.
///
/// The Rust runtime ignores SIGPIPE. glibc's posix_spawn(3) starts its child with signals 32 and 33
/// ignored. glibc uses those signals internally, and its signal(3) refuses to reset them.
pub(super) fn reset_signal_handlers() {
    // Handler (SIG_DFL is 0), flags, restorer and mask, in the kernel's layout.
    const DEFAULT: [u64; 4] = [0; 4];
    for signal in 1..=64_i32 {
        // SAFETY: the structure is valid, has the size that the kernel reads, and outlives the call;
        // for SIGKILL and SIGSTOP the call fails without an effect.
        unsafe {
            libc::syscall(
                libc::SYS_rt_sigaction,
                signal,
                DEFAULT.as_ptr(),
                std::ptr::null_mut::<u64>(),
                8_usize,
            )
        };
    }
}

/// Joins a new anonymous session keyring.
///
/// Source: keyctl_join_session_keyring(3).
pub(super) fn join_new_keyring() -> nix::Result<()> {
    const KEYCTL_JOIN_SESSION_KEYRING: libc::c_long = 1;
    let anonymous = std::ptr::null::<libc::c_char>();
    // SAFETY: with a null name the kernel reads no memory of this process.
    let joined = unsafe { libc::syscall(libc::SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, anonymous) };
    Errno::result(joined).map(drop)
}
