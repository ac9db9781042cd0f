//! Creates the container's first process and, inside it, sets up the environment for its program.
//!
//! ```text
//! shim ── clone ──► cgroup · namespaces · overlay · mounts · devices · hooks · masks · pivot · limits
//!    ◄── Ready ────────────────────────────────────────────────────────────────────────── gate
//!    ─── go ─────► directory · seccomp · user · capabilities · execve
//!    ◄── connection closed: the program runs (or Failed)
//! ```
//!
//! The child is a copy of the single-threaded shim, so nothing has to be parsed or passed again. It
//! reports an error as a step, a path and an errno.

use std::os::fd::{AsFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, socketpair};
use nix::sys::stat::{Mode, SFlag, fchmod};
use nix::unistd::{Pid, Uid, chdir, fchdir, fchown, pivot_root, seteuid, sethostname, setsid};
use rustix::mount::MountAttrFlags;
use wharfie_archive::root_dir::{self, RootDir};
use wharfie_sys::namespace::in_user_namespace;

use super::cgroup::{Cgroup, CgroupEntry};
use super::confine::Confinement;
use super::kernel::{self, Forked, MountChange};
use super::oci::{
    DEFAULT_TERM_ANNOTATION, GROUP_ADD_ANNOTATION, LinuxNamespaceType, OWN_HOME_ANNOTATION, Spec,
};
use super::overlay::Overlay;
use super::program::Program;
use super::protocol::{self, SetupProgress};
use super::rootfs::{self, SharedBinds};
use super::runtime_error::{ErrorContext, RuntimeError};
use super::user_namespace::{IdMap, OpenNamespace, Remap, UserNamespace};
use super::{hook, init, sysctl};

/// The container's ends of its standard streams.
pub(super) enum Streams {
    Pipes([OwnedFd; 3]),
    /// A terminal with these rows and columns.
    Terminal(Option<(u16, u16)>),
}

/// A new process that has not executed its program yet.
pub(super) struct Spawned {
    pub(super) pid: Pid,
    pub(super) pidfd: OwnedFd,
    /// The connection on which it sends its [`SetupProgress`], and on which the shim opens the gate.
    pub(super) progress: OwnedFd,
}

/// All inputs of the container's first process, prepared before the fork.
pub(super) struct Launch<'a> {
    pub(super) id: &'a str,
    /// The container's directory, with `config.json` and `rootfs`.
    pub(super) bundle: &'a Path,
    pub(super) spec: &'a Spec,
    pub(super) overlay: &'a Overlay,
    pub(super) cgroup: &'a Cgroup,
    pub(super) confinement: &'a Confinement,
    pub(super) program: &'a Program,
    pub(super) init: bool,
}

/// The namespaces to create and to join.
struct Namespaces {
    clone: CloneFlags,
    cgroup: bool,
    join: Vec<OpenNamespace>,
    has_own_uts: bool,
    /// Namespaces that the parent joins for the fork. setns(2) on a PID namespace only affects new
    /// children, and the node connects a container's network as soon as it has the PID.
    inherited: Vec<OpenNamespace>,
    user: Option<UserNamespace>,
}

/// Reads the program from an OCI configuration.
pub(super) fn program_from(spec: &Spec) -> Program {
    let process = &spec.process;
    let groups = spec.annotations.get(GROUP_ADD_ANNOTATION).into_iter();
    Program {
        group_add: (groups.flat_map(|groups| groups.split(':')))
            .map(str::to_owned)
            .collect(),
        has_own_home: spec.annotations.contains_key(OWN_HOME_ANNOTATION),
        has_default_term: spec.annotations.contains_key(DEFAULT_TERM_ANNOTATION),
        args: process.args.clone(),
        env: process.env.clone(),
        cwd: process.cwd.display().to_string(),
    }
}

impl Launch<'_> {
    pub(super) fn fork(&self, streams: &Streams) -> Result<Spawned, RuntimeError> {
        let namespaces = Namespaces::read(self.spec)?;
        let entry = self.cgroup.entry()?;
        let (ours, theirs) = progress_pair()?;
        let inherited = namespaces
            .inherited
            .iter()
            .map(|(namespace, kind)| (namespace, *kind));
        let forked = fork_in_namespaces(namespaces.clone, &entry, inherited)?;
        match forked {
            Forked::Parent { pid, pidfd } => Ok(Spawned {
                pid,
                pidfd,
                progress: ours,
            }),
            Forked::Child => {
                drop(ours);
                exec_or_report(&theirs, || {
                    self.child(&namespaces, &entry, streams, &theirs)
                })
            }
        }
    }

    /// Runs in the new process. Returns only on failure.
    fn child(
        &self,
        namespaces: &Namespaces,
        entry: &CgroupEntry,
        streams: &Streams,
        progress: &OwnedFd,
    ) -> Result<(), RuntimeError> {
        reset_signals()?;
        entry.enter().context("enter cgroup", "")?;
        namespaces.enter()?;
        setsid().context("create a session", "")?;
        join_new_keyring()?;
        let warnings = self.confinement.apply_limits()?;
        let mut shared_binds = rootfs::detach_from_host(&self.spec.mounts)?;
        let root = self.build_root(namespaces, &mut shared_binds)?;
        hook::create_container(self.spec, self.id, self.bundle)?;
        // Do this after the hooks, which are host programs and must not get the container's
        // profile.
        self.confinement.set_apparmor_on_exec()?;
        let terminal = self.connect(streams, &root, progress)?;
        self.finish_root(&root, namespaces.user.as_ref())?;
        drop(root);
        shared_binds.join_host()?;
        wait_at_gate(progress, warnings)?;
        if let Some(terminal) = terminal {
            kernel::set_controlling_terminal(&terminal)
                .context("set the controlling terminal", "")?;
        }
        if let Some(user) = &namespaces.user {
            user.enter()?;
        }
        exec_program(self.confinement, self.program, self.init)
    }

    fn build_root(
        &self,
        namespaces: &Namespaces,
        shared_binds: &mut SharedBinds,
    ) -> Result<RootDir, RuntimeError> {
        let linux = &self.spec.linux;
        if namespaces.has_own_uts {
            self.set_host_name()?;
        }
        let remap = namespaces.user.as_ref().map(|users| Remap {
            users,
            scratch: self.bundle,
        });
        if let Some(remap) = remap {
            remap.users.ids.act_as_root()?;
        }
        let root = RootDir::new(self.overlay.mount(remap)?);
        let mounts = &self.spec.mounts;
        let cgroups = self.cgroup.v1_mounts();
        for entry in mounts {
            rootfs::mount_entry(&root, entry, cgroups.as_ref(), remap)?;
            shared_binds.record(&root, entry)?;
        }
        rootfs::make_devices(
            &root,
            &linux.devices,
            mounts,
            remap.map(|remap| remap.users.ids),
        )?;
        Ok(root)
    }

    fn set_host_name(&self) -> Result<(), RuntimeError> {
        if let Some(name) = &self.spec.hostname {
            sethostname(name).context("set host name", name)?;
        }
        if let Some(name) = &self.spec.domainname {
            kernel::set_domain_name(name).context("set domain name", name)?;
        }
        Ok(())
    }

    /// Installs the standard streams. Returns the terminal, if the container has one.
    fn connect(
        &self,
        streams: &Streams,
        root: &RootDir,
        progress: &OwnedFd,
    ) -> Result<Option<OwnedFd>, RuntimeError> {
        match streams {
            Streams::Pipes(pipes) => {
                install_streams([&pipes[0], &pipes[1], &pipes[2]], self.confinement)?;
                Ok(None)
            }
            Streams::Terminal(size) => {
                let (master, terminal) = rootfs::open_terminal(root)?;
                send_terminal(&master, *size, progress)?;
                install_streams([&terminal; 3], self.confinement)?;
                Ok(Some(terminal))
            }
        }
    }

    /// Runs the final setup steps, after which no host file is reachable.
    fn finish_root(
        &self,
        root: &RootDir,
        user: Option<&UserNamespace>,
    ) -> Result<(), RuntimeError> {
        let linux = &self.spec.linux;
        let set_sysctls = || sysctl::set_all(&linux.sysctl, self.spec);
        match (set_sysctls(), user) {
            // On newer kernels, only the root of its user namespace may change an IPC namespace.
            (Err(_), Some(user)) => {
                seteuid(Uid::from_raw(user.ids.host_uid(0)))
                    .context("become root of the container", "")?;
                set_sysctls()?;
            }
            (result, _) => result?,
        }
        let directory = Path::new(&self.program.cwd);
        root.make_directory(directory, Mode::from_bits_truncate(0o755))
            .map_err(|errno| working_dir_error(directory, errno))?;
        rootfs::mask(root, &linux.masked_paths)?;
        rootfs::make_read_only(root, &linux.readonly_paths)?;
        if self.spec.root.readonly {
            let change = MountChange {
                set: MountAttrFlags::MOUNT_ATTR_RDONLY,
                ..MountChange::default()
            };
            kernel::change_mount(root, change).context("make read-only", "/")?;
        }
        switch_root(root)
    }
}

fn working_dir_error(directory: &Path, errno: Errno) -> RuntimeError {
    RuntimeError {
        step: super::runtime_error::FailedStep::WorkingDirectory,
        path: directory.display().to_string(),
        errno: errno as i32,
        reason: None,
    }
}

impl Namespaces {
    fn read(spec: &Spec) -> Result<Self, RuntimeError> {
        let mut namespaces = Self {
            clone: CloneFlags::empty(),
            cgroup: false,
            join: Vec::new(),
            has_own_uts: false,
            inherited: Vec::new(),
            user: None,
        };
        let ids = IdMap::of(&spec.linux);
        let mut joined = Vec::new();
        for namespace in &spec.linux.namespaces {
            let flag = match namespace.kind {
                LinuxNamespaceType::Mount => CloneFlags::CLONE_NEWNS,
                LinuxNamespaceType::Cgroup => CloneFlags::CLONE_NEWCGROUP,
                LinuxNamespaceType::Uts => CloneFlags::CLONE_NEWUTS,
                LinuxNamespaceType::Ipc => CloneFlags::CLONE_NEWIPC,
                LinuxNamespaceType::Pid => CloneFlags::CLONE_NEWPID,
                LinuxNamespaceType::Network => CloneFlags::CLONE_NEWNET,
                LinuxNamespaceType::User if namespace.path.is_none() && ids.is_some() => continue,
                other @ (LinuxNamespaceType::User | LinuxNamespaceType::Time) => {
                    let reason = format!("{other} namespaces are not supported");
                    return Err(RuntimeError::new("create container", "", reason));
                }
            };
            match &namespace.path {
                // The cgroup namespace is created later, because its root is the process's current
                // cgroup, and the process has not entered the container's cgroup yet.
                None if flag == CloneFlags::CLONE_NEWCGROUP => namespaces.cgroup = true,
                None => namespaces.clone |= flag,
                Some(path) => {
                    let opened = open(path, OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty())
                        .map_err(|errno| RuntimeError::join_namespace(path, errno))?;
                    joined.push((opened, flag));
                }
            }
        }
        if !namespaces.clone.contains(CloneFlags::CLONE_NEWNS) {
            let reason = "the container must have its own mount namespace";
            return Err(RuntimeError::new("create container", "", reason));
        }
        namespaces.has_own_uts = namespaces.clone.contains(CloneFlags::CLONE_NEWUTS);
        if let Some(ids) = ids {
            let (user, owned) = UserNamespace::create(ids, &mut namespaces.clone, &joined)?;
            namespaces.user = Some(user);
            joined.extend(owned);
        }
        (namespaces.inherited, namespaces.join) = (joined.into_iter()).partition(|(_, kind)| {
            kind.intersects(CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWNET)
        });
        Ok(namespaces)
    }

    fn enter(&self) -> Result<(), RuntimeError> {
        if self.cgroup {
            unshare(CloneFlags::CLONE_NEWCGROUP).context("create cgroup namespace", "")?;
        }
        for (namespace, flag) in &self.join {
            setns(namespace, *flag).context("join namespace", "")?;
        }
        Ok(())
    }
}

/// Creates a close-on-exec socket pair that preserves message boundaries.
pub(super) fn progress_pair() -> Result<(OwnedFd, OwnedFd), RuntimeError> {
    socketpair(
        AddressFamily::Unix,
        SockType::SeqPacket,
        None,
        SockFlag::SOCK_CLOEXEC,
    )
    .context("create socket", "")
}

/// Forks a child into existing PID and network namespaces. The shim returns to its own namespaces
/// right after the fork.
#[allow(unsafe_code)]
pub(super) fn fork_in_namespaces<'a>(
    flags: CloneFlags,
    entry: &CgroupEntry,
    namespaces: impl IntoIterator<Item = (&'a OwnedFd, CloneFlags)>,
) -> Result<Forked, RuntimeError> {
    let mut own = Vec::new();
    let join_and_fork = || {
        for (namespace, kind) in namespaces {
            let (path, step) = match kind {
                CloneFlags::CLONE_NEWPID => ("/proc/self/ns/pid", "join pid namespace"),
                _ => ("/proc/self/ns/net", "join namespace"),
            };
            let opened = open(path, OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty());
            own.push((opened.context("open", path)?, kind));
            setns(namespace, kind).context(step, "")?;
        }
        let clone_into = entry.clone_into().map(AsFd::as_fd);
        // SAFETY: only a shim creates the processes of a container, and a shim never starts a thread.
        unsafe { kernel::fork_into(flags, clone_into) }.context("create namespaces", "")
    };
    let forked = join_and_fork();
    if !matches!(forked, Ok(Forked::Child)) {
        for (namespace, kind) in &own {
            match setns(namespace, *kind) {
                // A rootless shim cannot re-enter the host's PID namespace. All of its later
                // children belong to this container anyway.
                Err(Errno::EPERM) if *kind == CloneFlags::CLONE_NEWPID && in_user_namespace() => {}
                result => result.context("return to the shim's namespace", "")?,
            }
        }
    }
    forked
}

/// Runs a child's setup. Reports its error or panic to the shim, and exits.
pub(super) fn exec_or_report(
    progress: &OwnedFd,
    work: impl FnOnce() -> Result<(), RuntimeError>,
) -> ! {
    let error = match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(())) => kernel::exit_now(0),
        Ok(Err(error)) => error,
        Err(_) => RuntimeError::new("set up the container", "", "the engine panicked"),
    };
    let code = error.exit_code();
    if let Ok(bytes) = protocol::encode(&SetupProgress::Failed(error)) {
        let _ = protocol::send(progress, &bytes, &[], MsgFlags::empty());
    }
    kernel::exit_now(code)
}

/// Undoes the signal settings of the shim: it blocks SIGCHLD, and the Rust runtime ignores SIGPIPE.
pub(super) fn reset_signals() -> Result<(), RuntimeError> {
    kernel::reset_signal_handlers();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)
        .context("unblock signals", "")
}

/// Removes access to the session keys of the user who started the engine, because no namespace
/// isolates keyrings.
///
/// The new keyring is anonymous, so that no other container can join it.
pub(super) fn join_new_keyring() -> Result<(), RuntimeError> {
    match kernel::join_new_keyring() {
        // The kernel has no keyrings, or a seccomp filter on the engine denies them to its children as well.
        Ok(()) | Err(Errno::ENOSYS | Errno::EPERM) => Ok(()),
        Err(errno) => Err(errno).context("create a session keyring", ""),
    }
}

/// Sends the engine's end of a terminal to the shim.
pub(super) fn send_terminal(
    master: &OwnedFd,
    size: Option<(u16, u16)>,
    progress: &OwnedFd,
) -> Result<(), RuntimeError> {
    if let Some((rows, columns)) = size {
        kernel::set_terminal_size(master, rows, columns).context("resize the terminal", "")?;
    }
    let message = protocol::encode(&SetupProgress::Terminal).context("send terminal", "")?;
    protocol::send(progress, &message, &[master.as_fd()], MsgFlags::empty())
        .context("send terminal", "")
}

/// Installs the standard streams, and makes the user their owner, so that it may open `/dev/stdout`.
///
/// Pipes get mode 0666: a program that starts as root and switches to another user can still open them to
/// write its log. Other processes cannot reach them, because only their holders see them in `/proc`.
pub(super) fn install_streams(
    streams: [&OwnedFd; 3],
    confinement: &Confinement,
) -> Result<(), RuntimeError> {
    let (uid, gid) = confinement.user_on_host();
    kernel::set_standard_streams(streams).context("install stream", "")?;
    for stream in streams {
        if root_dir::kind(stream) == Ok(SFlag::S_IFIFO) {
            fchmod(stream, Mode::from_bits_truncate(0o666))
                .context("set the mode of a stream", "")?;
        }
        let is_null = nix::sys::stat::fstat(stream)
            .is_ok_and(|stat| stat.st_rdev == nix::sys::stat::makedev(1, 3));
        if !is_null && !uid.is_root() {
            // May fail for a file on a read-only mount of the host, which then keeps its owner.
            let _ = fchown(stream, Some(uid), Some(gid));
        }
    }
    Ok(())
}

fn wait_at_gate(progress: &OwnedFd, warnings: Vec<String>) -> Result<(), RuntimeError> {
    let ready =
        protocol::encode(&SetupProgress::Ready { warnings }).context("report to the shim", "")?;
    protocol::send(progress, &ready, &[], MsgFlags::empty()).context("report to the shim", "")?;
    let mut go = [0; 1];
    match nix::unistd::read(progress, &mut go).context("wait for the start signal", "")? {
        // The shim has exited, so no process would record the exit code.
        0 => kernel::exit_now(125),
        _ => Ok(()),
    }
}

/// Runs the final steps for every program, whether it is the first process or an exec.
pub(super) fn exec_program(
    confinement: &Confinement,
    program: &Program,
    init: bool,
) -> Result<(), RuntimeError> {
    // Try as root first, then as the user, because root may be denied access to a user's directory
    // on NFS.
    let entered = program.enter_working_dir();
    confinement.apply()?;
    if entered.is_err() {
        program.enter_working_dir()?;
    }
    let path = program.find()?;
    Err(if init {
        init::run(confinement, program, &path)
    } else {
        program.execute(&path)
    })
}

/// Makes the container's root the root of the mount namespace, and unmounts the old one.
fn switch_root(root: &RootDir) -> Result<(), RuntimeError> {
    fchdir(root).context("enter", "the new root")?;
    // The old root is stacked on the new one and then unmounted: pivot_root(2), "pivot_root(".", ".")".
    pivot_root(".", ".").context("switch root", "")?;
    umount2(".", MntFlags::MNT_DETACH).context("unmount the old root", "")?;
    chdir("/").context("enter", "/")
}
