//! The system calls that make a [`Sandbox`].
//!
//! Source: pivot_root(2), "pivot_root(".", ".")"; capabilities(7), "Capabilities and execution of programs by root".
#![allow(unsafe_code)]

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::chroot;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{CWD, FileType, fstat};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::mount::{MountFlags, MoveMountFlags, OpenTreeFlags, move_mount, open_tree};
use rustix::thread::{self, CapabilitySet};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;

use super::{Access, Pids, Privileges, Sandbox};

/// What programs need to start, to resolve names and to verify servers. `/etc` also has secrets, so it is listed in detail.
const SYSTEM: &str = "/bin /lib /lib64 /sbin /usr /etc/alternatives /etc/ca-certificates /etc/crypto-policies /etc/gai.conf \
    /etc/group /etc/host.conf /etc/hosts /etc/ld.so.cache /etc/localtime /etc/nsswitch.conf /etc/passwd /etc/pki/ca-trust \
    /etc/pki/tls/cert.pem /etc/pki/tls/certs /etc/resolv.conf /etc/services /etc/ssh/ssh_config /etc/ssh/ssh_config.d \
    /etc/ssh/ssh_known_hosts /etc/ssl/cert.pem /etc/ssl/certs /etc/ssl/openssl.cnf";
const DEVICES: [&str; 4] = ["/dev/null", "/dev/random", "/dev/urandom", "/dev/zero"];
/// The variables that list directories of programs and certificates.
const SEARCH_PATHS: [&str; 2] = ["PATH", "SSL_CERT_DIR"];
/// The directory for temporary files. If it were `/tmp`, a program could store data below a path of the host that it was not
/// given, and report success.
const SCRATCH: &str = "/.scratch";

static FILTER: OnceLock<fn() -> io::Result<Vec<u8>>> = OnceLock::new();

/// Sets the function that returns the seccomp filter of all sandboxes, as an array of `struct sock_filter`. The profile
/// belongs to the container runtime, which this crate cannot depend on.
pub fn set_seccomp_filter(compile: fn() -> io::Result<Vec<u8>>) {
    FILTER.get_or_init(|| compile);
}

/// A copy of a path's mounts that is not attached yet.
struct Tree {
    path: PathBuf,
    mount: OwnedFd,
    access: Access,
}

pub(super) fn spawn(sandbox: &Sandbox, mut command: Command) -> io::Result<Child> {
    let mut paths = implied_paths(&command);
    paths.extend(sandbox.paths.clone());
    let filter = FILTER.get().map(|compile| compile()).transpose()?;
    let (files, pids) = (sandbox.files.clone(), sandbox.pids);
    command.env("TMPDIR", SCRATCH);
    if command.as_std().get_current_dir().is_none() {
        command.current_dir("/");
    }
    // SAFETY: the closure only makes system calls, and allocates nothing.
    unsafe {
        command.pre_exec(move || finish_in_child(&files, pids, filter.as_deref()));
    }
    let runtime = Handle::current();
    let start = move || {
        (enter(&paths, pids).and_then(|()| limit_capabilities(sandbox.privileges)))
            .map_err(|error| io::Error::other(format!("cannot create its sandbox: {error}")))?;
        let _guard = runtime.enter();
        command.spawn()
    };
    std::thread::scope(|scope| {
        let started = std::thread::Builder::new().spawn_scoped(scope, start)?;
        (started.join()).map_err(|_| io::Error::other("the thread of the sandbox panicked"))?
    })
}

/// Returns the system's paths, and the paths that the command's environment names.
fn implied_paths(command: &Command) -> BTreeMap<PathBuf, Access> {
    let mut variables: BTreeMap<OsString, OsString> = env::vars_os().collect();
    for (name, value) in command.as_std().get_envs() {
        match value {
            Some(value) => variables.insert(name.to_owned(), value.to_owned()),
            None => variables.remove(name),
        };
    }
    let searched = (variables.iter())
        .filter(|(name, _)| SEARCH_PATHS.iter().any(|known| name == known))
        .flat_map(|(_, list)| env::split_paths(list))
        .filter(|directory| directory.parent().is_some());
    let searched: Vec<PathBuf> = searched.collect();
    // The program may be a link to a directory that is not searched.
    let program = (searched.iter()).find_map(|directory| {
        fs::canonicalize(directory.join(command.as_std().get_program())).ok()
    });
    let named = (variables.values().map(PathBuf::from)).filter(|path| path.is_file());
    (SYSTEM.split_whitespace().chain(DEVICES).map(PathBuf::from))
        .chain(searched)
        .chain(program)
        .chain(named)
        .filter(|path| path.is_absolute())
        .map(|path| (path, Access::ReadOnly))
        .collect()
}

/// Gives the calling thread a root directory with only these paths.
fn enter(paths: &BTreeMap<PathBuf, Access>, pids: Pids) -> io::Result<()> {
    const NONE: Option<&str> = None;
    let new_tmpfs = |path: &str| {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some("mode=755"))
    };
    // Looking a path up mounts it, if it is mounted on demand.
    let paths: Vec<_> = (paths.iter())
        .filter(|(path, _)| path.join("").exists() || path.exists())
        .collect();
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC)?;
    if pids == Pids::Own {
        unshare(CloneFlags::CLONE_NEWPID)?;
    }
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    let trees = paths.into_iter().map(|(path, access)| copy(path, *access));
    let trees = trees.collect::<io::Result<Vec<Tree>>>()?;
    // In a user namespace, a new procfs needs one that is already mounted.
    let host_proc = copy(Path::new("/proc"), Access::ReadWrite)?;

    // Every host has this directory. Detaching the old root releases the mounts of containers.
    new_tmpfs("/dev")?;
    env::set_current_dir("/dev")?;
    nix::unistd::pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    env::set_current_dir("/")?;
    attach(&host_proc)?;
    let root = File::open("/")?;
    // The kernel lets no process in a chroot create a user namespace.
    fs::create_dir("/root")?;
    chroot("/root")?;
    env::set_current_dir("/")?;

    for directory in ["/dev", "/proc", SCRATCH] {
        fs::create_dir(directory)?;
    }
    new_tmpfs(SCRATCH)?;
    trees.iter().try_for_each(attach)?;
    restrict(&root, libc::MOUNT_ATTR_RDONLY, 0)
}

fn copy(path: &Path, access: Access) -> io::Result<Tree> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE;
    let mount = open_tree(CWD, path, flags).map_err(|error| about(path, &error.into()))?;
    let mut attributes = libc::MOUNT_ATTR_NOSUID;
    if access == Access::ReadOnly {
        attributes |= libc::MOUNT_ATTR_RDONLY;
    }
    if !DEVICES.iter().any(|device| path == Path::new(device)) {
        attributes |= libc::MOUNT_ATTR_NODEV;
    }
    restrict(&mount, attributes, libc::AT_RECURSIVE).map_err(|error| about(path, &error))?;
    let path = path.to_owned();
    Ok(Tree {
        path,
        mount,
        access,
    })
}

/// Mounts a tree at its path. Its parents must come first.
fn attach(tree: &Tree) -> io::Result<()> {
    let Tree { path, mount, .. } = tree;
    let attach = || {
        if path.symlink_metadata().is_ok() {
            // A parent has brought it along.
            if tree.access == Access::ReadOnly {
                return Ok(());
            }
        } else if is_directory(mount)? {
            fs::create_dir_all(path)?;
        } else {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            File::create(path)?;
        }
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
        Ok(move_mount(mount, c"", CWD, path, flags)?)
    };
    attach().map_err(|error| about(path, &error))
}

/// Sets attributes of a mount, and with `AT_RECURSIVE` of the mounts below it. Source: mount_setattr(2).
fn restrict(mount: impl AsFd, attributes: u64, flags: libc::c_int) -> io::Result<()> {
    let change = libc::mount_attr {
        attr_set: attributes,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };
    // SAFETY: the descriptor is borrowed, and the structure's size is passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_fd().as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | flags,
            &raw const change,
            size_of::<libc::mount_attr>(),
        )
    };
    Errno::result(result)?;
    Ok(())
}

/// Limits the capabilities of the programs that the calling thread starts. The thread keeps its own.
fn limit_capabilities(privileges: Privileges) -> io::Result<()> {
    let kept = match privileges {
        Privileges::None => CapabilitySet::empty(),
        // Without `CAP_SYS_ADMIN`, the `trusted.` attributes are silently hidden (xattr(7)). The seccomp filter blocks the
        // system calls that this capability would allow.
        Privileges::AnyFile => {
            CapabilitySet::CHOWN
                | CapabilitySet::DAC_OVERRIDE
                | CapabilitySet::FOWNER
                | CapabilitySet::FSETID
                | CapabilitySet::MKNOD
                | CapabilitySet::SETFCAP
                | CapabilitySet::SYS_ADMIN
        }
    };
    let all = (0..64).map(|number| CapabilitySet::from_bits_retain(1 << number));
    for capability in all.filter(|capability| !kept.contains(*capability)) {
        match thread::remove_capability_from_bounding_set(capability) {
            // This kernel has no such capability.
            Ok(()) | Err(rustix::io::Errno::INVAL) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let mut own = thread::capabilities(None)?;
    own.inheritable = CapabilitySet::empty();
    thread::set_capabilities(None, own)?;
    Ok(thread::set_no_new_privs(true)?)
}

/// Mounts `/proc`, which only a process in its namespace can do, and then loads the filter, which forbids mounts. Runs between fork(2) and execve(2).
fn finish_in_child(files: &[Arc<File>], pids: Pids, filter: Option<&[u8]>) -> io::Result<()> {
    for number in 0..3 {
        // SAFETY: the standard streams stay open until the program runs.
        let stream = unsafe { BorrowedFd::borrow_raw(number) };
        if is_directory(stream)? {
            return Err(Errno::EISDIR.into());
        }
    }
    for file in files {
        fcntl_setfd(file, FdFlags::empty())?;
    }
    // Root can change kernel settings in a complete procfs, even without capabilities.
    let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    if pids == Pids::Own {
        rustix::mount::mount(c"proc", c"/proc", c"proc", flags, Some(c"subset=pid"))?;
    }
    let Some(filter) = filter else {
        return Ok(());
    };
    let program = libc::sock_fprog {
        len: u16::try_from(filter.len() / size_of::<libc::sock_filter>())
            .map_err(|_| Errno::E2BIG)?,
        filter: filter.as_ptr().cast_mut().cast(),
    };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the kernel only copies `len` instructions, which the slice has.
    Errno::result(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) })?;
    Ok(())
}

fn is_directory(file: impl AsFd) -> io::Result<bool> {
    Ok(FileType::from_raw_mode(fstat(file)?.st_mode) == FileType::Directory)
}

fn about(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}
