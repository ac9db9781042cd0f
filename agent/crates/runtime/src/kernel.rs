//! System calls that nix does not wrap: clone3, detached mounts, pidfd signals, capabilities.
//!
//! Each function is a safe wrapper of one system call. A detached mount is changed before any process can
//! see it and is then attached to a file descriptor, so that no path is resolved twice.
#![allow(unsafe_code)]

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::unistd::Pid;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The result of a fork: parent or child.
pub(super) enum Forked {
    Parent { pid: Pid, pidfd: OwnedFd },
    Child,
}

/// Forks into new namespaces (`flags`) and, on cgroup v2, directly into a cgroup.
///
/// Must be called while the process has only one thread: the child gets a copy of that thread only.
///
/// Source: clone(2), "clone3()".
pub(super) fn fork_into(flags: u64, cgroup: Option<BorrowedFd<'_>>) -> nix::Result<Forked> {
    // SAFETY: all fields of clone_args are integers, for which zero is valid.
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    let mut pidfd: RawFd = -1;
    args.flags = flags | libc::CLONE_PIDFD as u64;
    args.pidfd = (&raw mut pidfd) as u64;
    // With CLONE_PARENT the exit signal must be 0: the child uses the caller's (clone(2)).
    if flags & libc::CLONE_PARENT as u64 == 0 {
        args.exit_signal = libc::SIGCHLD as u64;
    }
    if let Some(cgroup) = cgroup {
        // CLONE_INTO_CGROUP; the libc constant does not fit into its type.
        args.flags |= 0x2_0000_0000;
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MountChange {
    /// `MOUNT_ATTR_*` to set and to clear.
    pub(super) set: u64,
    pub(super) clear: u64,
    /// `MS_PRIVATE`, `MS_SLAVE`, `MS_SHARED`, `MS_UNBINDABLE`, or 0.
    pub(super) propagation: u64,
    pub(super) scope: MountScope,
}

/// Selects a mount alone, or together with all mounts below it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MountScope {
    #[default]
    Single,
    Recursive,
}

impl MountScope {
    fn flag(self) -> libc::c_uint {
        match self {
            Self::Single => 0,
            Self::Recursive => libc::AT_RECURSIVE as libc::c_uint,
        }
    }
}

/// Clones the mount at `from` as a detached mount.
pub(super) fn clone_mount(from: impl AsFd, scope: MountScope) -> nix::Result<OwnedFd> {
    const OPEN_TREE_CLONE: libc::c_uint = 1;
    let flags =
        OPEN_TREE_CLONE | libc::O_CLOEXEC as libc::c_uint | libc::AT_EMPTY_PATH as libc::c_uint;
    // SAFETY: the path is a constant string; the descriptor is borrowed.
    let fd = unsafe {
        libc::syscall(
            libc::SYS_open_tree,
            from.as_fd().as_raw_fd(),
            c"".as_ptr(),
            flags | scope.flag(),
        )
    };
    let fd = Errno::result(fd)?;
    // SAFETY: open_tree returned a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// Changes a mount, given by a descriptor of its root.
pub(super) fn change_mount(mount: impl AsFd, change: MountChange) -> nix::Result<()> {
    set_mount_attributes(mount.as_fd(), change, 0)
}

/// Shifts the owners in a mount that was never attached by the map of a user namespace.
pub(super) fn idmap_mount(mount: impl AsFd, user_namespace: impl AsFd) -> nix::Result<()> {
    let change = MountChange {
        set: libc::MOUNT_ATTR_IDMAP,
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
        set: change.set,
        clear: change.clear,
        propagation: change.propagation,
        user_namespace: user_namespace as u64,
    };
    // SAFETY: `Attributes` is `struct mount_attr`, version 0, and its size is passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH as libc::c_uint | change.scope.flag(),
            &raw const attributes,
            std::mem::size_of::<Attributes>(),
        )
    };
    Errno::result(result).map(drop)
}

/// Attaches a detached mount on top of `target`.
pub(super) fn attach_mount(mount: impl AsFd, target: impl AsFd) -> nix::Result<()> {
    move_mount(mount.as_fd(), target.as_fd(), 0)
}

/// Makes a private mount a peer of another mount of the same file system. Needs Linux 5.15.
pub(super) fn join_peer_group(mount: impl AsFd, peer: impl AsFd) -> nix::Result<()> {
    const SET_GROUP: libc::c_uint = 0x100;
    move_mount(peer.as_fd(), mount.as_fd(), SET_GROUP)
}

fn move_mount(from: BorrowedFd<'_>, to: BorrowedFd<'_>, flags: libc::c_uint) -> nix::Result<()> {
    const F_EMPTY_PATH: libc::c_uint = 0x4;
    const T_EMPTY_PATH: libc::c_uint = 0x40;
    // SAFETY: both paths are constant strings; the descriptors are borrowed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            from.as_raw_fd(),
            c"".as_ptr(),
            to.as_raw_fd(),
            c"".as_ptr(),
            F_EMPTY_PATH | T_EMPTY_PATH | flags,
        )
    };
    Errno::result(result).map(drop)
}

/// Opens a process handle, which stays valid when the pid is reused.
pub(super) fn pidfd_open(pid: Pid) -> nix::Result<OwnedFd> {
    // SAFETY: takes and returns integers.
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid.as_raw(), 0) };
    let fd = Errno::result(fd)?;
    // SAFETY: pidfd_open returned a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// Sends a signal by number, also a real-time one; signal 0 only tests if the process is alive.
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

/// Joins several namespaces of one process at once.
///
/// Like nix's `setns`, but with more than one flag for a pidfd.
pub(super) fn join_namespaces(pidfd: impl AsFd, flags: libc::c_int) -> nix::Result<()> {
    // SAFETY: takes integers.
    let result = unsafe { libc::setns(pidfd.as_fd().as_raw_fd(), flags) };
    Errno::result(result).map(drop)
}

/// Sets the effective and permitted capabilities, and clears the inheritable ones.
pub(super) fn set_capabilities(effective: u64, permitted: u64) -> nix::Result<()> {
    #[repr(C)]
    struct Header {
        version: u32,
        pid: libc::c_int,
    }
    #[repr(C)]
    #[derive(Clone, Copy)]
    struct Half {
        effective: u32,
        permitted: u32,
        inheritable: u32,
    }
    const VERSION_3: u32 = 0x2008_0522;
    let mut header = Header {
        version: VERSION_3,
        pid: 0,
    };
    let half = |shift: u32| Half {
        effective: (effective >> shift) as u32,
        permitted: (permitted >> shift) as u32,
        inheritable: 0,
    };
    let halves = [half(0), half(32)];
    // SAFETY: version 3 reads one header and two halves; both live until it returns.
    let result = unsafe { libc::syscall(libc::SYS_capset, &raw mut header, halves.as_ptr()) };
    Errno::result(result).map(drop)
}

/// Calls prctl(2) with up to two numbers.
pub(super) fn prctl(option: libc::c_int, first: u64, second: u64) -> nix::Result<()> {
    // SAFETY: only used with options whose arguments are numbers.
    let result = unsafe { libc::prctl(option, first, second, 0_u64, 0_u64) };
    Errno::result(result).map(drop)
}

/// Replaces the arguments of this process, which ps(1) shows; each ends with a zero byte. What does not fit into the room of
/// the old ones is cut.
///
/// Source: proc(5), `arg_start` and `arg_end` in `/proc/PID/stat`; prctl(2), `PR_SET_MM_ARG_END`.
pub(super) fn show_arguments(arguments: &[u8]) {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The second field is the name, which may hold spaces.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let mut bounds = fields.split_whitespace().skip(45);
    let mut next = || bounds.next().and_then(|text| text.parse::<usize>().ok());
    let (Some(start), Some(end)) = (next(), next()) else {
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
    // Without this permission, ps(1) shows spaces after them.
    let _ = prctl(
        libc::PR_SET_MM,
        libc::PR_SET_MM_ARG_END as u64,
        (start + length) as u64,
    );
}

/// Registers a descriptor with tokio, so that tasks can wait for it.
pub(super) fn async_fd(fd: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `OwnedFd` keeps its number open and unchanged until it is dropped, and `AsyncFd` owns it.
    unsafe { AsyncFd::register_with_interest(fd, interest) }.map_err(io::Error::from)
}

/// Returns freed memory to the system: a shim lives long and allocates most of its memory at the start.
pub(super) fn release_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: takes a number; touches only memory that is free.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Closes all descriptors from `first` on, now or at the next execve.
pub(super) fn close_range(first: RawFd, when: Close) -> nix::Result<()> {
    let flags = match when {
        Close::Now => 0,
        Close::OnExec => libc::CLOSE_RANGE_CLOEXEC as libc::c_int,
    };
    // SAFETY: with `Now` the caller owns no descriptor from `first` on, or exits right after.
    let result = unsafe { libc::close_range(first as libc::c_uint, libc::c_uint::MAX, flags) };
    Errno::result(result).map(drop)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Close {
    Now,
    OnExec,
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
pub(super) fn set_limit(resource: u32, soft: u64, hard: u64) -> nix::Result<()> {
    let limit = libc::rlimit64 {
        rlim_cur: soft,
        rlim_max: hard,
    };
    // SAFETY: reads one rlimit64, writes nothing.
    let result = unsafe { libc::prlimit64(0, resource, &raw const limit, std::ptr::null_mut()) };
    Errno::result(result).map(drop)
}

pub(super) fn hard_limit(resource: u32) -> nix::Result<u64> {
    let mut limit = libc::rlimit64 {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: writes one rlimit64.
    let result = unsafe { libc::prlimit64(0, resource, std::ptr::null(), &raw mut limit) };
    Errno::result(result)?;
    Ok(limit.rlim_max)
}

/// Sets the NIS domain name of the UTS namespace.
pub(super) fn set_domain_name(name: &str) -> nix::Result<()> {
    // SAFETY: the length passed is the length of the text.
    let result = unsafe { libc::setdomainname(name.as_ptr().cast(), name.len()) };
    Errno::result(result).map(drop)
}

/// Duplicates a descriptor to the number `to`, where it survives execve.
pub(super) fn dup_to(from: impl AsFd, to: RawFd) -> nix::Result<()> {
    // SAFETY: `to` is 0, 1 or 2, and no `OwnedFd` in this process owns these.
    let result = unsafe { libc::dup2(from.as_fd().as_raw_fd(), to) };
    Errno::result(result).map(drop)
}

/// Exits a forked child without running the exit handlers of its parent.
pub(super) fn exit_now(code: i32) -> ! {
    // SAFETY: never returns.
    unsafe { libc::_exit(code) }
}

/// Calls execve(2), and returns only on failure. Both lists must end with a null pointer.
pub(super) fn execve(
    path: &CStr,
    args: &[*const libc::c_char],
    env: &[*const libc::c_char],
) -> Errno {
    debug_assert!(
        args.last().is_some_and(|p| p.is_null()) && env.last().is_some_and(|p| p.is_null())
    );
    // SAFETY: both lists end with a null and point to strings that the caller keeps alive.
    unsafe { libc::execve(path.as_ptr(), args.as_ptr(), env.as_ptr()) };
    Errno::last()
}

/// Resets all signal handlers to their defaults: execve(2) keeps ignored signals ignored.
///
/// The Rust runtime ignores SIGPIPE. glibc's posix_spawn(3) starts its child with signals 32 and 33 ignored, which
/// glibc uses itself, and its signal(3) refuses to reset them.
pub(super) fn reset_signal_handlers() {
    // Handler (SIG_DFL is 0), flags, restorer and mask, as the kernel takes them.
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
