//! Runs a container in a user namespace, where its root is an unprivileged user on the host.
//!
//! ```text
//! shim ─ fork ─► helper: new user namespace, and the network, IPC and UTS namespaces that it owns
//! shim ─ writes the maps, opens the namespaces, kills the helper
//! first process: builds the root as the host's root ─► enters the user namespace ─► program
//! ```
//!
//! Files on disk keep the owners that the container sees. ID-mapped mounts shift them for layers
//! and volumes, so that images, copies and backups are the same with and without a user namespace.
//!
//! Source: user_namespaces(7); mount_setattr(2), "ID-mapped mounts".

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::Mode;
use nix::sys::wait::waitpid;
use nix::unistd::{Gid, Pid, Uid, pipe2, read, setfsgid, setfsuid, write};
use rustix::thread::{CapabilitiesSecureBits, set_capabilities_secure_bits};
use wharfie_archive::{IdRange, OwnerMap};

use super::kernel::{self, Forked, MountScope};
use super::oci::{Linux, LinuxIdMapping};
use super::runtime_error::{ErrorContext, RuntimeError};

/// The namespaces in which a container's root needs its capabilities, with their files in `/proc/PID/ns`.
const OWNED: [(CloneFlags, &str); 3] = [
    (CloneFlags::CLONE_NEWNET, "net"),
    (CloneFlags::CLONE_NEWIPC, "ipc"),
    (CloneFlags::CLONE_NEWUTS, "uts"),
];

/// Maps a container's IDs, which start at 0, to host IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdMap {
    users: LinuxIdMapping,
    groups: LinuxIdMapping,
}

impl IdMap {
    /// Returns the mapping, or `None` for a container in the host's user namespace.
    pub(super) fn of(linux: &Linux) -> Option<Self> {
        Some(Self {
            users: *linux.uid_mappings.first()?,
            groups: *linux.gid_mappings.first()?,
        })
    }

    /// The same map, for the owners of files.
    pub(super) fn owners(self) -> OwnerMap {
        let range = |mapping: LinuxIdMapping| IdRange {
            first_on_host: mapping.host_id,
            count: mapping.size,
        };
        OwnerMap {
            users: range(self.users),
            groups: range(self.groups),
        }
    }

    pub(super) fn host_uid(self, uid: u32) -> u32 {
        self.owners().users.to_host(uid)
    }

    pub(super) fn host_gid(self, gid: u32) -> u32 {
        self.owners().groups.to_host(gid)
    }

    /// Makes this thread create files as the container's root from now on. It keeps the
    /// capabilities of the host's root.
    pub(super) fn act_as_root(self) -> Result<(), RuntimeError> {
        set_capabilities_secure_bits(CapabilitiesSecureBits::NO_SETUID_FIXUP)
            .map_err(kernel::errno)
            .context("keep capabilities", "")?;
        setfsgid(Gid::from_raw(self.host_gid(0)));
        setfsuid(Uid::from_raw(self.host_uid(0)));
        Ok(())
    }

    /// Rejects a user or group that is not mapped in the namespace, for which the kernel would only
    /// report "invalid argument".
    pub(super) fn check(self, uid: u32, gid: u32) -> Result<(), RuntimeError> {
        if uid < self.users.size && gid < self.groups.size {
            return Ok(());
        }
        let reason = format!(
            "`userns-remap` has only {} users and {} groups",
            self.users.size, self.groups.size
        );
        Err(RuntimeError::new(
            "become user",
            format!("{uid}:{gid}"),
            reason,
        ))
    }

    /// Translates the `uid=` or `gid=` option of a file system that the host's root mounts.
    pub(super) fn host_option(self, option: &str) -> String {
        let (name, value) = option.split_once('=').unwrap_or_default();
        match (name, value.parse()) {
            ("uid", Ok(uid)) => format!("uid={}", self.host_uid(uid)),
            ("gid", Ok(gid)) => format!("gid={}", self.host_gid(gid)),
            _ => option.to_owned(),
        }
    }
}

/// An open namespace, with its kind.
pub(super) type OpenNamespace = (OwnedFd, CloneFlags);

/// A container's user namespace, and a directory that may be temporarily mounted over.
#[derive(Clone, Copy)]
pub(super) struct Remap<'a> {
    pub(super) users: &'a UserNamespace,
    pub(super) scratch: &'a Path,
}

pub(super) struct UserNamespace {
    namespace: OwnedFd,
    pub(super) ids: IdMap,
}

impl UserNamespace {
    /// Creates the user namespace along with the namespaces that it will own, and removes those
    /// from `private`. A container that joins another container's network also shares its user
    /// namespace. Otherwise it would have no capabilities in that network.
    pub(super) fn create(
        ids: IdMap,
        private: &mut CloneFlags,
        joined: &[OpenNamespace],
    ) -> Result<(Self, Vec<OpenNamespace>), RuntimeError> {
        let network = joined
            .iter()
            .find(|(_, kind)| *kind == CloneFlags::CLONE_NEWNET);
        let shared = network.and_then(|(network, _)| foreign_owner(network));
        let owned: Vec<_> = OWNED
            .into_iter()
            .filter(|(kind, _)| private.contains(*kind))
            .collect();
        let kinds: CloneFlags = owned.iter().map(|(kind, _)| *kind).collect();
        private.remove(kinds);
        let helper = Helper::start(shared.as_ref(), kinds)?;
        if shared.is_none() {
            helper.write_map("uid_map", ids.users)?;
            helper.write_map("gid_map", ids.groups)?;
        }
        let namespace = helper.open("user")?;
        let opened = (owned.into_iter()).map(|(kind, file)| Ok((helper.open(file)?, kind)));
        Ok((
            Self { namespace, ids },
            opened.collect::<Result<_, RuntimeError>>()?,
        ))
    }

    /// Enters the namespace, giving up all privileges on the host. The mounts are copied into a
    /// namespace where the kernel locks them, and where a container with `SYS_ADMIN` can add its
    /// own.
    pub(super) fn enter(&self) -> Result<(), RuntimeError> {
        setns(&self.namespace, CloneFlags::CLONE_NEWUSER)
            .context("enter the user namespace", "")?;
        unshare(CloneFlags::CLONE_NEWNS).context("lock the mounts", "")
    }

    /// Shifts the owners of all files in a detached mount. Fails with `EINVAL` if its file system
    /// does not support this.
    pub(super) fn shift(&self, mount: &OwnedFd) -> nix::Result<()> {
        kernel::idmap_mount(mount, &self.namespace)
    }

    /// Returns a detached overlay of directories with shifted owners. overlayfs only accepts
    /// attached mounts, so they are temporarily attached under `scratch`. `mount_overlay` receives
    /// their paths and its own mount point.
    pub(super) fn shifted_overlay(
        &self,
        scratch: &Path,
        directories: &[&Path],
        mount_overlay: impl FnOnce(&[PathBuf], &Path) -> Result<OwnedFd, RuntimeError>,
    ) -> Result<OwnedFd, RuntimeError> {
        let clone = |path: &&Path| {
            let mount =
                kernel::clone_mount(open_path(path)?, MountScope::Single).context("mount", path)?;
            self.shift(&mount).map(|()| mount).map_err(|errno| {
                let reason = format!("{errno}: `userns-remap` needs Linux 5.19, and a data root on ext4, XFS or Btrfs");
                RuntimeError::new("shift the owners of", path, reason)
            })
        };
        let clones: Vec<OwnedFd> = directories.iter().map(clone).collect::<Result<_, _>>()?;
        mount(
            Some("tmpfs"),
            scratch,
            Some("tmpfs"),
            MsFlags::empty(),
            None::<&str>,
        )
        .context("mount on", scratch)?;
        let make = |name: String| {
            let path = scratch.join(name);
            fs::create_dir(&path)
                .context("create", &path)
                .map(|()| path)
        };
        let mut paths = Vec::new();
        for (number, clone) in clones.iter().enumerate() {
            let path = make(number.to_string())?;
            kernel::attach_mount(clone, open_path(&path)?).context("mount on", &path)?;
            paths.push(path);
        }
        let overlay = mount_overlay(&paths, &make("overlay".to_owned())?)?;
        let detached =
            kernel::clone_mount(overlay, MountScope::Single).context("mount", scratch)?;
        umount2(scratch, MntFlags::MNT_DETACH).context("unmount", scratch)?;
        Ok(detached)
    }
}

/// Returns the user namespace that owns a namespace, unless it is our own.
fn foreign_owner(namespace: &OwnedFd) -> Option<OwnedFd> {
    let owner = kernel::owner_of_namespace(namespace).ok()?;
    let own = fs::metadata("/proc/self/ns/user").ok()?.ino();
    (nix::sys::stat::fstat(&owner).ok()?.st_ino != own).then_some(owner)
}

fn open_path(path: &Path) -> Result<OwnedFd, RuntimeError> {
    open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).context("open", path)
}

/// A process that only holds new namespaces, until it is dropped or its parent dies.
struct Helper {
    pid: Pid,
    /// The helper exits when this descriptor is closed.
    release: Option<OwnedFd>,
}

impl Helper {
    /// Starts the helper, and waits until the namespaces exist.
    #[allow(unsafe_code)]
    fn start(user: Option<&OwnedFd>, kinds: CloneFlags) -> Result<Self, RuntimeError> {
        let step = "create a user namespace";
        let (result_rx, result_tx) = pipe2(OFlag::O_CLOEXEC).context(step, "")?;
        let (release_rx, release_tx) = pipe2(OFlag::O_CLOEXEC).context(step, "")?;
        // SAFETY: only a shim creates user namespaces, and a shim never starts a thread.
        let forked = unsafe { kernel::fork_into(CloneFlags::empty(), None) };
        let Forked::Parent { pid, .. } = forked.context(step, "")? else {
            drop(release_tx);
            let entered = match user {
                Some(user) => setns(user, CloneFlags::CLONE_NEWUSER),
                None => unshare(CloneFlags::CLONE_NEWUSER),
            };
            let errno = entered.and_then(|()| unshare(kinds)).err();
            let _ = write(&result_tx, &[errno.map_or(0, |errno| errno as u8)]);
            let _ = read(&release_rx, &mut [0]);
            kernel::exit_now(0)
        };
        drop(result_tx);
        let helper = Self {
            pid,
            release: Some(release_tx),
        };
        let mut errno = [Errno::ESRCH as u8];
        read(&result_rx, &mut errno).context(step, "")?;
        match errno {
            [0] => Ok(helper),
            [errno] => Err(Errno::from_raw(errno.into())).context(step, ""),
        }
    }

    fn write_map(&self, file: &str, range: LinuxIdMapping) -> Result<(), RuntimeError> {
        let path = format!("/proc/{}/{file}", self.pid);
        let line = format!("{} {} {}", range.container_id, range.host_id, range.size);
        fs::write(&path, line).context("write", &path)
    }

    fn open(&self, file: &str) -> Result<OwnedFd, RuntimeError> {
        let path = format!("/proc/{}/ns/{file}", self.pid);
        open(
            path.as_str(),
            OFlag::O_RDONLY | OFlag::O_CLOEXEC,
            Mode::empty(),
        )
        .context("open", &path)
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        drop(self.release.take());
        // The helper is a child of this process.
        let _ = waitpid(self.pid, None);
    }
}
