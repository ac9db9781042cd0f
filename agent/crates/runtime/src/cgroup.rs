//! The cgroup of one container: limits, statistics, freezing, and killing all of its processes.
//!
//! Hosts mount cgroup v1, v2 or both. The version that has the memory controller is used. v1 has
//! one hierarchy per controller, while v2 has a single unified hierarchy. The path under the mount
//! point is the same in both, so a new agent can find a container's cgroup by its path alone. A
//! rootless node has only a subtree of v2, or no cgroups at all: see [`delegated`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wharfie_sys::namespace::in_user_namespace;
use wharfie_sys::proc::mount_table::{self, MountEntry};

use super::Stats;
use super::oci::LinuxResources;
use super::runtime_error::{ErrorContext, ReadError, RuntimeError};

mod delegated;
pub(super) mod shims;
mod usage;
mod v1;
mod v2;

// The kernel freezes within microseconds, unless a task is in uninterruptible sleep (disk I/O).
const FREEZE_TIMEOUT: Duration = Duration::from_secs(5);
// A cgroup is busy until its last zombie is gone, and on a loaded machine each process needs CPU time to exit.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);

pub use delegated::ignored_limits;
pub use usage::{Usage, UsageBuffer, UsageReader};

/// The cgroup version and mount points of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CgroupLayout {
    /// One hierarchy per controller, e.g. `memory` at `/sys/fs/cgroup/memory`.
    V1(Vec<Hierarchy>),
    V2(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hierarchy {
    /// The controllers as named in the mount options, e.g. `cpu,cpuacct` or `name=systemd`.
    pub(super) controllers: Vec<String>,
    pub(super) mount: PathBuf,
}

impl CgroupLayout {
    /// Detects the mounted version. The result is cached, because it does not change while the host
    /// is up and listing containers needs it for each container.
    pub(super) fn detect() -> Result<Arc<Self>, RuntimeError> {
        Self::detect_all().map(|(layout, _)| Arc::clone(layout))
    }

    /// Detects the layout, and also returns the cgroup v2 mount point if it is mounted. On a hybrid
    /// host, whose controllers are on v1, systemd still tracks processes there.
    fn detect_all() -> Result<&'static (Arc<Self>, Option<PathBuf>), RuntimeError> {
        static DETECTED: OnceLock<(Arc<CgroupLayout>, Option<PathBuf>)> = OnceLock::new();
        if let Some(detected) = DETECTED.get() {
            return Ok(detected);
        }
        // Not the table of this thread, which may have a mount namespace of its own.
        let table = fs::read("/proc/self/mountinfo").context("read", "/proc/self/mountinfo")?;
        let mounts = mount_table::parse(&table);
        let found = if in_user_namespace() {
            Some(delegated::layout(mounts))
        } else {
            Self::from_mounts(mounts)
        };
        let (layout, unified) = found.ok_or_else(|| {
            RuntimeError::new("find", "/sys/fs/cgroup", "cgroups are not mounted")
        })?;
        Ok(DETECTED.get_or_init(|| (Arc::new(layout), unified)))
    }

    /// Finds the cgroup hierarchies among the mounts of the host.
    fn from_mounts(mounts: Vec<MountEntry>) -> Option<(Self, Option<PathBuf>)> {
        let mut hierarchies = Vec::new();
        let mut unified = None;
        for mount in mounts {
            match mount.file_system.as_str() {
                "cgroup" => hierarchies.push(Hierarchy {
                    controllers: mount
                        .super_options
                        .split(',')
                        .filter(|option| {
                            !matches!(*option, "rw" | "ro" | "xattr" | "clone_children")
                        })
                        .filter(|option| !option.starts_with("release_agent"))
                        .map(str::to_owned)
                        .collect(),
                    mount: mount.mount_point,
                }),
                "cgroup2" => unified = unified.or(Some(mount.mount_point)),
                _ => {}
            }
        }
        let has_memory = hierarchies.iter().any(|hierarchy| hierarchy.has("memory"));
        let layout = match &unified {
            _ if has_memory => Self::V1(hierarchies),
            Some(mount) => Self::V2(mount.clone()),
            None => return None,
        };
        Some((layout, unified))
    }
}

/// Returns this host's cgroup controllers, or `None` if cgroups are not mounted.
pub fn cgroup_controllers() -> Option<BTreeSet<String>> {
    Some(match &*CgroupLayout::detect().ok()? {
        CgroupLayout::V1(hierarchies) => hierarchies
            .iter()
            .flat_map(|hierarchy| hierarchy.controllers.iter().cloned())
            .collect(),
        CgroupLayout::V2(mount) => {
            let list = fs::read_to_string(mount.join("cgroup.controllers")).unwrap_or_default();
            list.split_ascii_whitespace().map(str::to_owned).collect()
        }
    })
}

impl Hierarchy {
    pub(super) fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|known| known == controller)
    }

    /// Returns the name of the hierarchy's directory in a container's `/sys/fs/cgroup`.
    pub(super) fn name(&self) -> String {
        self.controllers.join(",").replace("name=", "")
    }
}

/// The cgroup of one container; it may not exist yet.
#[derive(Clone, Debug)]
pub(super) struct Cgroup {
    layout: Arc<CgroupLayout>,
    /// Relative path, e.g. `wharfie/4f0c…`.
    path: PathBuf,
}

/// An open handle through which a new process enters the cgroup.
pub(super) enum CgroupEntry {
    /// The `tasks` files; the process writes `0` to each.
    V1(Vec<fs::File>),
    /// The cgroup's directory; clone3(2) creates the process in it (`CLONE_INTO_CGROUP`).
    V2(OwnedFd),
}

impl CgroupEntry {
    pub(super) fn clone_into(&self) -> Option<&OwnedFd> {
        match self {
            Self::V1(_) => None,
            Self::V2(directory) => Some(directory),
        }
    }

    /// Enters the cgroup. The new process must call this itself.
    pub(super) fn enter(&self) -> io::Result<()> {
        use std::io::Write;
        match self {
            // Moving only the calling thread avoids a kernel lock that waits for all CPUs.
            Self::V1(tasks) => tasks.iter().try_for_each(|mut file| file.write_all(b"0")),
            Self::V2(_) => Ok(()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FreezerState {
    Frozen,
    Thawed,
}

impl Cgroup {
    /// Returns the cgroup at `path`, the OCI `cgroupsPath`. Whether absolute or relative, it is
    /// interpreted relative to the mount point.
    pub(super) fn at(path: &Path) -> Result<Self, RuntimeError> {
        let relative: PathBuf = path
            .components()
            .filter_map(|part| match part {
                std::path::Component::Normal(name) => Some(name),
                _ => None,
            })
            .collect();
        let dotted = path
            .components()
            .any(|part| part == std::path::Component::ParentDir);
        if relative.as_os_str().is_empty() || dotted {
            return Err(RuntimeError::new(
                "use cgroup",
                path,
                "the path is not below the root",
            ));
        }
        Ok(Self {
            layout: CgroupLayout::detect()?,
            path: relative,
        })
    }

    /// Creates the cgroup with these limits. Returns a warning for each limit that the kernel does not support.
    pub(super) fn create(&self, resources: &LinuxResources) -> Result<Vec<String>, RuntimeError> {
        match &*self.layout {
            CgroupLayout::V1(hierarchies) => v1::create(hierarchies, &self.path, resources),
            CgroupLayout::V2(mount) if in_user_namespace() => {
                v2::create(mount, &self.path, &delegated::possible_limits(resources))
            }
            CgroupLayout::V2(mount) => v2::create(mount, &self.path, resources),
        }
    }

    /// Changes the limits of an existing cgroup. Limits that are not given are left unchanged.
    pub(super) fn update(&self, resources: &LinuxResources) -> Result<(), RuntimeError> {
        self.create(resources).map(drop)
    }

    pub(super) fn entry(&self) -> Result<CgroupEntry, RuntimeError> {
        match &*self.layout {
            CgroupLayout::V1(hierarchies) => v1::entry(hierarchies, &self.path),
            CgroupLayout::V2(mount) => v2::entry(&mount.join(&self.path)),
        }
    }

    /// Returns the entry for an exec, that is, an additional process alongside the container's
    /// first process, `init`.
    ///
    /// On v2 a container may enable controllers for child cgroups, e.g. to run its own engine. Its
    /// own cgroup then cannot hold processes, so the exec joins the cgroup of `init`.
    ///
    /// Source: runc `libcontainer/process_linux.go`, `setnsProcess.start`; runc does it after
    /// EBUSY.
    pub(super) fn exec_entry(&self, init: Pid) -> Result<CgroupEntry, RuntimeError> {
        let CgroupLayout::V2(mount) = &*self.layout else {
            return self.entry();
        };
        // If `init` has exited, the empty string selects the container's own cgroup.
        let init = fs::read_to_string(format!("/proc/{init}/cgroup")).unwrap_or_default();
        v2::entry(&v2::exec_cgroup(mount, &self.path, &init))
    }

    /// Returns the directories to mount in the container on v1, with their names under
    /// `/sys/fs/cgroup`. Returns `None` on v2, where the cgroup namespace restricts the view.
    pub(super) fn v1_mounts(&self) -> Option<Vec<(String, PathBuf)>> {
        match &*self.layout {
            CgroupLayout::V1(hierarchies) => Some(
                hierarchies
                    .iter()
                    .map(|hierarchy| (hierarchy.name(), hierarchy.mount.join(&self.path)))
                    .collect(),
            ),
            CgroupLayout::V2(_) => None,
        }
    }

    /// Returns `false` on a rootless node with no delegated cgroup, where every operation is a
    /// no-op.
    pub(super) fn is_real(&self) -> bool {
        *self.layout != CgroupLayout::V1(Vec::new())
    }

    /// Returns the host PIDs of all processes in the cgroup and its descendants.
    pub(super) fn pids(&self) -> Result<Vec<u32>, ReadError> {
        let directory = match &*self.layout {
            CgroupLayout::V1(hierarchies) => match hierarchies
                .iter()
                .find(|hierarchy| hierarchy.has("freezer"))
                .or(hierarchies.first())
            {
                Some(hierarchy) => hierarchy.mount.join(&self.path),
                None => return Ok(Vec::new()),
            },
            CgroupLayout::V2(mount) => mount.join(&self.path),
        };
        let mut pids = Vec::new();
        for directory in tree(&directory)? {
            let text = match read_text(&directory.join("cgroup.procs")) {
                // The processes of a threaded cgroup are listed in one of its ancestors.
                Err(error) if error.source.raw_os_error() == Some(libc::EOPNOTSUPP) => continue,
                text => text?,
            };
            pids.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()));
        }
        Ok(pids)
    }

    /// Freezes or thaws all processes, and waits until the kernel has done it.
    pub(super) fn freeze(&self, target: FreezerState) -> Result<(), RuntimeError> {
        if !self.is_real() {
            let reason = "a rootless node needs a cgroup for this, which systemd delegates on hosts with cgroup v2";
            return Err(RuntimeError::new("pause", "", reason));
        }
        let begin = Instant::now();
        self.request_freeze(target)?;
        while self.freeze_state()? != Some(target) {
            if begin.elapsed() > FREEZE_TIMEOUT {
                let reason = format!(
                    "no response from the kernel within {} s",
                    FREEZE_TIMEOUT.as_secs()
                );
                return Err(RuntimeError::new("freeze", &self.path, reason));
            }
            std::thread::sleep(Duration::from_millis(1));
            // The agent and the shim may kill concurrently, and the other may have thawed or
            // removed the cgroup.
            self.request_freeze(target)?;
        }
        Ok(())
    }

    fn request_freeze(&self, target: FreezerState) -> Result<(), RuntimeError> {
        match &*self.layout {
            CgroupLayout::V1(hierarchies) => v1::request_freeze(hierarchies, &self.path, target),
            CgroupLayout::V2(mount) => v2::request_freeze(&mount.join(&self.path), target),
        }
    }

    /// Returns the freezer state, or `None` during a transition or if the cgroup does not exist.
    pub(super) fn freeze_state(&self) -> Result<Option<FreezerState>, ReadError> {
        match &*self.layout {
            CgroupLayout::V1(hierarchies) => v1::freeze_state(hierarchies, &self.path),
            CgroupLayout::V2(mount) => v2::freeze_state(&mount.join(&self.path)),
        }
    }

    /// Sends SIGKILL to all processes. Does not wait until they have exited.
    pub(super) fn kill(&self) -> Result<(), ReadError> {
        if let CgroupLayout::V2(mount) = &*self.layout
            && fs::write(mount.join(&self.path).join("cgroup.kill"), "1").is_ok()
        {
            return Ok(());
        }
        if self.pids()?.is_empty() {
            return Ok(());
        }
        // Frozen processes neither fork nor exit, so the list of pids stays valid.
        let frozen = self.freeze(FreezerState::Frozen);
        let killed = self.pids().map(|pids| {
            for pid in pids {
                // Fails only if the process has exited.
                let _ = kill(Pid::from_raw(pid as i32), Signal::SIGKILL);
            }
        });
        if frozen.is_ok() || !matches!(self.freeze_state(), Ok(Some(FreezerState::Thawed))) {
            let _ = self.freeze(FreezerState::Thawed);
        }
        killed
    }

    /// Returns the number of processes killed by the OOM killer.
    pub(super) fn oom_kills(&self) -> Result<u64, ReadError> {
        match &*self.layout {
            CgroupLayout::V1(hierarchies) => v1::oom_kills(hierarchies, &self.path),
            CgroupLayout::V2(mount) => v2::oom_kills(&mount.join(&self.path)),
        }
    }

    pub(super) fn stats(&self) -> Result<Stats, ReadError> {
        match &*self.layout {
            CgroupLayout::V1(hierarchies) => v1::stats(hierarchies, &self.path),
            CgroupLayout::V2(mount) => v2::stats(&mount.join(&self.path)),
        }
    }

    /// Kills all processes and removes the cgroup. Succeeds if it does not exist.
    pub(super) fn remove(&self) -> Result<(), RuntimeError> {
        let begin = Instant::now();
        let mut pause = Duration::from_micros(200);
        loop {
            let failed = self
                .directories()
                .filter_map(|directory| {
                    remove_tree(&directory)
                        .err()
                        .map(|error| (directory, error))
                })
                .last();
            let Some((directory, error)) = failed else {
                return Ok(());
            };
            if begin.elapsed() > REMOVE_TIMEOUT {
                return Err(error).context("remove cgroup", directory);
            }
            self.kill()?;
            std::thread::sleep(pause);
            pause = (pause * 2).min(Duration::from_millis(20));
        }
    }

    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        let mounts: Vec<&PathBuf> = match &*self.layout {
            CgroupLayout::V1(hierarchies) => hierarchies
                .iter()
                .map(|hierarchy| &hierarchy.mount)
                .collect(),
            CgroupLayout::V2(mount) => vec![mount],
        };
        mounts.into_iter().map(|mount| mount.join(&self.path))
    }
}

/// Returns a directory and all its descendant directories, children before parents.
fn tree(directory: &Path) -> Result<Vec<PathBuf>, ReadError> {
    let mut directories = vec![directory.to_owned()];
    let mut next = 0;
    while let Some(parent) = directories.get(next).cloned() {
        next += 1;
        let entries = fs::read_dir(&parent).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for entry in if_present(&parent, entries)?.unwrap_or_default() {
            let path = entry.path();
            if if_present(&path, entry.file_type())?.is_some_and(|kind| kind.is_dir()) {
                directories.push(path);
            }
        }
    }
    directories.reverse();
    Ok(directories)
}

fn remove_tree(directory: &Path) -> io::Result<()> {
    match fs::remove_dir(directory) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(_) => {}
    }
    for directory in tree(directory).map_err(|error| error.source)? {
        match fs::remove_dir(&directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns `None` if a cgroup file does not exist: its controller is not enabled, or the cgroup has been removed.
fn if_present<T>(file: &Path, result: io::Result<T>) -> Result<Option<T>, ReadError> {
    match result {
        Ok(value) => Ok(Some(value)),
        // ENODEV means that the cgroup was removed after the path was resolved.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => Ok(None),
        Err(error) => Err(ReadError::new(file, error)),
    }
}

/// Reads a cgroup file. A file that does not exist is empty.
fn read_text(file: &Path) -> Result<String, ReadError> {
    Ok(if_present(file, fs::read_to_string(file))?.unwrap_or_default())
}

/// Reads a file that holds one number. Returns `None` if it is missing, `max`, or a number that
/// means no limit.
fn number(file: &Path) -> Result<Option<u64>, ReadError> {
    // v1 writes "no limit" as the largest multiple of the page size.
    const NO_LIMIT: u64 = i64::MAX as u64 / 4096 * 4096;
    let value = read_text(file)?.trim().parse().ok();
    Ok(value.filter(|value| *value < NO_LIMIT))
}

/// Parses all `KEY VALUE` lines of a "flat keyed" file (`cgroup-v2.rst`, "Format").
fn flat_keyed(text: &str) -> BTreeMap<String, u64> {
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .filter_map(|(key, value)| Some((key.to_owned(), value.trim().parse().ok()?)))
        .collect()
}

/// Returns the value of one key in a "flat keyed" file, or 0 if it is missing.
fn flat_keyed_value(text: &str, key: &str) -> u64 {
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .find(|(name, _)| *name == key)
        .and_then(|(_, value)| value.trim().parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests;
