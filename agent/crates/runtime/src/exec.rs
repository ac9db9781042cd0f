//! Starts additional programs in a running container, with the same confinement as its first
//! process.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::sched::{CloneFlags, setns};
use nix::unistd::{Pid, setsid};
use wharfie_archive::root_dir::RootDir;
use wharfie_sys::namespace::in_user_namespace;

use super::ExecRequest;
use super::cgroup::Cgroup;
use super::confine::Confinement;
use super::kernel::{self, Forked};
use super::program::Program;
use super::runtime::{self, Spawned, Streams};
use super::runtime_error::{ErrorContext, RuntimeError};
use super::user::{self, UserFiles};

// Read limit for account files, which come from the image and may be arbitrarily large.
const MAX_ACCOUNT_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// The parts of a running container that an exec needs.
pub(super) struct RunningContainer<'a> {
    /// The container's first process, as a host PID and as a pidfd.
    pub(super) init: Pid,
    pub(super) pidfd: &'a OwnedFd,
    pub(super) cgroup: &'a Cgroup,
    pub(super) confinement: &'a Confinement,
    /// The container's own program, whose environment and working directory an exec inherits.
    pub(super) program: &'a Program,
}

impl RunningContainer<'_> {
    /// Starts a program. It runs once [`Spawned::progress`] is closed without an error message.
    pub(super) fn fork(
        &self,
        request: &ExecRequest,
        streams: &Streams,
    ) -> Result<Spawned, RuntimeError> {
        let entry = self.cgroup.exec_entry(self.init)?;
        let (ours, theirs) = runtime::progress_pair()?;
        let pid_namespace =
            (!is_shared(self.init, "pid")).then_some((self.pidfd, CloneFlags::CLONE_NEWPID));
        match runtime::fork_in_namespaces(CloneFlags::empty(), &entry, pid_namespace)? {
            Forked::Parent { pid, pidfd } => Ok(Spawned {
                pid,
                pidfd,
                progress: ours,
            }),
            Forked::Child => {
                drop(ours);
                runtime::exec_or_report(&theirs, || {
                    runtime::reset_signals()?;
                    entry.enter().context("enter cgroup", "")?;
                    self.child(request, streams, &theirs)
                })
            }
        }
    }

    fn child(
        &self,
        request: &ExecRequest,
        streams: &Streams,
        progress: &OwnedFd,
    ) -> Result<(), RuntimeError> {
        let mut confinement = if request.privileged {
            self.confinement.privileged_exec()
        } else {
            self.confinement.clone()
        };
        // Needs the host's `/proc`, so this comes before joining the mount namespace. Its warnings were
        // already reported when the container was created.
        confinement.apply_limits()?;
        confinement.set_apparmor_on_exec()?;
        let namespaces = other_namespaces(self.init);
        setns(self.pidfd, namespaces).context("join the container", "")?;
        setsid().context("create a session", "")?;
        runtime::join_new_keyring()?;
        let root = RootDir::open_host(Path::new("/")).context("open", "/")?;
        let program = self.program(request, &root, &mut confinement)?;
        match streams {
            Streams::Pipes(pipes) => {
                runtime::install_streams([&pipes[0], &pipes[1], &pipes[2]], &confinement)?;
            }
            Streams::Terminal(size) => {
                let ptmx = Path::new("/dev/pts/ptmx");
                let master = root
                    .open(ptmx, OFlag::O_RDWR | OFlag::O_NOCTTY)
                    .context("open", ptmx)?;
                let terminal = kernel::terminal_peer(&master).context("open terminal", ptmx)?;
                runtime::send_terminal(&master, *size, progress)?;
                runtime::install_streams([&terminal; 3], &confinement)?;
                kernel::set_controlling_terminal(&terminal)
                    .context("set the controlling terminal", "")?;
            }
        }
        drop(root);
        if confinement.ids.is_some() {
            setns(self.pidfd, CloneFlags::CLONE_NEWUSER).context("enter the user namespace", "")?;
        }
        runtime::exec_program(&confinement, &program, false)
    }

    /// Builds the program's arguments and environment, and sets the user in `confinement`.
    fn program(
        &self,
        request: &ExecRequest,
        root: &RootDir,
        confinement: &mut Confinement,
    ) -> Result<Program, RuntimeError> {
        let mut env = self.program.env.clone();
        if request.tty {
            set_default(&mut env, "TERM", "xterm");
        } else if self.program.has_default_term {
            env.retain(|line| !line.starts_with("TERM="));
        }
        if let Some(name) = &request.user {
            let files = UserFiles {
                passwd: read_account_file(root, Path::new("/etc/passwd")),
                group: read_account_file(root, Path::new("/etc/group")),
            };
            let user = user::resolve(name, &self.program.group_add, &files)
                .map_err(|error| RuntimeError::new("use user", name, error.to_string()))?;
            if !self.program.has_own_home {
                set(&mut env, &format!("HOME={}", user.home));
            }
            (confinement.uid, confinement.gid) = (user.uid, user.gid);
            confinement.groups = user.all_gids();
        }
        for entry in &request.env {
            set(&mut env, entry);
        }
        Ok(Program {
            has_own_home: self.program.has_own_home,
            has_default_term: self.program.has_default_term,
            group_add: self.program.group_add.clone(),
            args: request.args.clone(),
            env,
            cwd: request
                .working_dir
                .clone()
                .unwrap_or_else(|| self.program.cwd.clone()),
        })
    }
}

/// Returns the contents of a file, or nothing if it is missing or not a regular file.
fn read_account_file(root: &RootDir, path: &Path) -> Vec<u8> {
    // Without O_NONBLOCK, opening a FIFO would block.
    let Ok(fd) = root.open(path, OFlag::O_RDONLY | OFlag::O_NONBLOCK) else {
        return Vec::new();
    };
    let file = File::from(fd);
    let mut bytes = Vec::new();
    match file.metadata() {
        Ok(metadata) if metadata.is_file() => {
            let _ = file.take(MAX_ACCOUNT_FILE_BYTES).read_to_end(&mut bytes);
            bytes
        }
        _ => bytes,
    }
}

/// Sets `KEY=VALUE`, replacing any earlier value. A bare `KEY` removes the variable.
fn set(env: &mut Vec<String>, entry: &str) {
    let key = entry.split('=').next().unwrap_or(entry);
    env.retain(|old| old.split('=').next() != Some(key));
    if entry.contains('=') {
        env.push(entry.to_owned());
    }
}

fn set_default(env: &mut Vec<String>, key: &str, value: &str) {
    if !env.iter().any(|old| old.split('=').next() == Some(key)) {
        env.push(format!("{key}={value}"));
    }
}

/// Returns whether a rootless container shares this namespace with this process. It may be the
/// host's namespace, which cannot be joined.
fn is_shared(init: Pid, name: &str) -> bool {
    let of = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/{name}")).ok();
    in_user_namespace() && of(&init.to_string()).is_some_and(|theirs| Some(theirs) == of("self"))
}

/// Returns the namespaces that an exec joins after the fork.
fn other_namespaces(init: Pid) -> CloneFlags {
    let shareable = [
        ("ipc", CloneFlags::CLONE_NEWIPC),
        ("uts", CloneFlags::CLONE_NEWUTS),
        ("net", CloneFlags::CLONE_NEWNET),
        ("cgroup", CloneFlags::CLONE_NEWCGROUP),
    ];
    let others = shareable
        .into_iter()
        .filter(|(name, _)| !is_shared(init, name));
    others.fold(CloneFlags::CLONE_NEWNS, |all, (_, flag)| all | flag)
}
