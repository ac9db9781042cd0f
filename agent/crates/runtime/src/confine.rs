//! A program's confinement: resource limits, user, capabilities, AppArmor and seccomp.
//!
//! It is read from the OCI configuration before the fork and applied after it, in the only order
//! that works. The container's first process and every exec use the same code, so they cannot
//! diverge.

use std::io;

use nix::errno::Errno;
use nix::sys::prctl::{set_keepcaps, set_no_new_privs};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};
use rustix::thread::{
    CapabilitySet as KernelCapabilities, capability_is_in_bounding_set,
    clear_ambient_capability_set, remove_capability_from_bounding_set,
};
use wharfie_model::container::SeccompProfile;
use wharfie_sys::namespace::in_user_namespace;

use super::apparmor;
use super::capability::CapabilitySet;
use super::kernel;
use super::oci::{Linux, LinuxSeccomp, PosixRlimit, Process};
use super::rlimit;
use super::runtime_error::{ErrorContext, RuntimeError};
use super::seccomp;
use super::user_namespace::IdMap;

/// The confinement of one program.
#[derive(Clone, Debug)]
pub(super) struct Confinement {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) groups: Vec<u32>,
    /// The ID mapping, or `None` in the host's user namespace.
    pub(super) ids: Option<IdMap>,
    umask: u32,
    /// The bounding, permitted and effective set; the inheritable and ambient sets are always empty.
    capabilities: CapabilitySet,
    no_new_privileges: bool,
    apparmor: Option<String>,
    seccomp: Option<seccomp::SeccompFilter>,
    limits: Vec<PosixRlimit>,
    oom_score_adj: Option<i32>,
}

impl Confinement {
    pub(super) fn read(process: &Process, linux: &Linux) -> Result<Self, RuntimeError> {
        // An unsupported label is an error: the container must not run less confined than configured.
        if let Some(label) = &process.selinux_label
            && !label.is_empty()
        {
            let reason = "SELinux is not supported";
            return Err(RuntimeError::new("use label", label, reason));
        }
        let apparmor = process
            .apparmor_profile
            .clone()
            .filter(|profile| !matches!(profile.as_str(), "" | "unconfined"));
        let user = &process.user;
        let seccomp = (linux.seccomp.as_ref())
            .map(seccomp::compile)
            .transpose()
            .map_err(|error| RuntimeError::new("use seccomp profile", "", error.to_string()))?;
        Ok(Self {
            uid: user.uid,
            gid: user.gid,
            groups: user.additional_gids.clone(),
            ids: IdMap::of(linux),
            umask: user.umask.unwrap_or(0o022),
            capabilities: CapabilitySet::from_oci(&process.capabilities.bounding),
            no_new_privileges: process.no_new_privileges,
            apparmor,
            seccomp,
            limits: process.rlimits.clone(),
            oom_score_adj: process.oom_score_adj,
        })
    }

    /// Returns the program's user and group as host IDs.
    pub(super) fn user_on_host(&self) -> (Uid, Gid) {
        let uid = self.ids.map_or(self.uid, |ids| ids.host_uid(self.uid));
        let gid = self.ids.map_or(self.gid, |ids| ids.host_gid(self.gid));
        (Uid::from_raw(uid), Gid::from_raw(gid))
    }

    /// Returns the confinement for a privileged exec. As in Docker, the process gains all capabilities, and keeps the
    /// container's seccomp filter, AppArmor profile and `no-new-privileges`.
    pub(super) fn privileged_exec(&self) -> Self {
        Self {
            capabilities: CapabilitySet::ALL,
            ..self.clone()
        }
    }

    /// Sets the AppArmor profile that takes effect with the next execve(2) of this process or its children.
    ///
    /// Needs the host's `/proc`.
    pub(super) fn set_apparmor_on_exec(&self) -> Result<(), RuntimeError> {
        match &self.apparmor {
            Some(profile) => apparmor::set_on_exec(profile),
            None => Ok(()),
        }
    }

    /// Changes to the AppArmor profile immediately, for an engine process that stays in the
    /// container. If the container has no `/proc`, the process keeps its profile and this returns
    /// `false`.
    pub(super) fn change_apparmor_profile(&self) -> bool {
        self.apparmor
            .as_deref()
            .is_none_or(apparmor::change_profile)
    }

    /// Sets the resource limits. Returns a warning for each limit that could not be set as configured.
    ///
    /// Needs the host's `/proc`.
    pub(super) fn apply_limits(&self) -> Result<Vec<String>, RuntimeError> {
        let mut warnings = Vec::new();
        // The agent may be protected from the OOM killer; its containers must not inherit that.
        let score = self.oom_score_adj.unwrap_or(0);
        if let Err(error) = std::fs::write("/proc/self/oom_score_adj", score.to_string())
            && self.oom_score_adj.is_some()
        {
            warnings.push(format!("oom_score_adj cannot be set to {score}: {error}"));
        }
        for limit in &self.limits {
            let resource = rlimit::resource(&limit.kind).ok_or_else(|| {
                RuntimeError::new("set limit", &limit.kind, "there is no such limit")
            })?;
            match kernel::set_limit(resource, limit.soft, limit.hard) {
                Ok(()) => {}
                // Raising a limit requires CAP_SYS_RESOURCE (or a higher fs.nr_open), so use the
                // highest possible limit.
                Err(Errno::EPERM) => {
                    let hard = kernel::hard_limit(resource).min(limit.hard);
                    kernel::set_limit(resource, limit.soft.min(hard), hard)
                        .context("set limit", &limit.kind)?;
                    warnings.push(format!(
                        "{} cannot be raised to {} on this host; it is set to {hard}",
                        limit.kind, limit.hard
                    ));
                }
                Err(errno) => return Err(errno).context("set limit", &limit.kind),
            }
        }
        Ok(warnings)
    }

    /// Permanently switches the user, drops capabilities, and loads the seccomp filter.
    ///
    /// Without no_new_privs the kernel accepts a filter only from a process with CAP_SYS_ADMIN, so it is
    /// loaded first and must allow the system calls below. With no_new_privs it is loaded last.
    pub(super) fn apply(&self) -> Result<(), RuntimeError> {
        if let Some(ids) = self.ids {
            ids.check(
                self.uid,
                self.groups.iter().copied().fold(self.gid, u32::max),
            )?;
        }
        umask(Mode::from_bits_truncate(self.umask));
        if self.no_new_privileges {
            set_no_new_privs().context("set no_new_privs", "")?;
        } else {
            self.load_filter()?;
        }
        self.drop_bounding()?;
        set_keepcaps(true).context("keep capabilities", "")?;
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        setgroups(&groups).map_err(|errno| identity_error("set groups", "", errno))?;
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        setresgid(gid, gid, gid)
            .map_err(|errno| identity_error("become group", &gid.to_string(), errno))?;
        setresuid(uid, uid, uid)
            .map_err(|errno| identity_error("become user", &uid.to_string(), errno))?;
        set_keepcaps(false).context("keep capabilities", "")?;
        let set = known_capabilities(self.capabilities.bits());
        kernel::set_capabilities(set).context("set capabilities", "")?;
        match clear_ambient_capability_set().map_err(kernel::errno) {
            Ok(()) | Err(Errno::EINVAL) => {}
            Err(errno) => return Err(errno).context("clear ambient capabilities", ""),
        }
        if self.no_new_privileges {
            self.load_filter()?;
        }
        Ok(())
    }

    fn load_filter(&self) -> Result<(), RuntimeError> {
        match &self.seccomp {
            Some(program) => seccomp::load(program.as_bytes()).context("load seccomp filter", ""),
            None => Ok(()),
        }
    }

    fn drop_bounding(&self) -> Result<(), RuntimeError> {
        for number in 0..64 {
            if self.capabilities.bits() & (1 << number) != 0 {
                continue;
            }
            let capability = KernelCapabilities::from_bits_retain(1 << number);
            match remove_capability_from_bounding_set(capability).map_err(kernel::errno) {
                Ok(()) => {}
                // The number is above the last capability of this kernel.
                Err(Errno::EINVAL) => return Ok(()),
                Err(errno) => return Err(errno).context("drop capability", number.to_string()),
            }
        }
        Ok(())
    }
}

/// Confines an engine process like a container process. `id` becomes its user and group, it keeps
/// only `capabilities`, and it gets `no_new_privs` and the default seccomp filter. The caller must
/// be the only thread.
///
/// # Errors
///
/// Fails if the process lacks the privileges for the change, or `id` is not mapped in its user
/// namespace.
pub fn confine_self(id: u32, capabilities: &[&str]) -> io::Result<()> {
    let names: Vec<String> = capabilities.iter().map(|name| (*name).to_owned()).collect();
    let capabilities = CapabilitySet::from_oci(&names);
    let confinement = Confinement {
        uid: id,
        gid: id,
        groups: Vec::new(),
        ids: None,
        umask: 0o022,
        capabilities,
        no_new_privileges: true,
        apparmor: None,
        seccomp: Some(seccomp::compile(&default_profile(capabilities)?).map_err(io::Error::other)?),
        limits: Vec::new(),
        oom_score_adj: None,
    };
    (confinement.apply()).map_err(|error| io::Error::other(error.message()))
}

/// Returns the default seccomp filter of a container without capabilities, as an array of `struct sock_filter`. It also
/// forbids tracing, because the program may share the host's PID namespace.
///
/// # Errors
///
/// Fails if the profile cannot be compiled for this architecture.
pub fn unprivileged_filter() -> io::Result<Vec<u8>> {
    const TRACING: [&str; 3] = ["process_vm_readv", "process_vm_writev", "ptrace"];
    let mut profile = default_profile(CapabilitySet::from_oci(&[]))?;
    for rule in &mut profile.syscalls {
        rule.names.retain(|name| !TRACING.contains(&name.as_str()));
    }
    let filter = seccomp::compile(&profile).map_err(io::Error::other)?;
    Ok(filter.as_bytes().to_vec())
}

fn default_profile(capabilities: CapabilitySet) -> io::Result<LinuxSeccomp> {
    let profile = seccomp::for_container(&SeccompProfile::Default, capabilities);
    (profile.map_err(io::Error::other)?).ok_or_else(|| io::ErrorKind::Unsupported.into())
}

/// Returns the capabilities in `wanted` that are in this process's bounding set. Setting a
/// capability that the kernel does not know would fail.
fn known_capabilities(wanted: u64) -> KernelCapabilities {
    (0..64)
        .filter(|number| wanted & (1 << number) != 0)
        .map(|number| KernelCapabilities::from_bits_retain(1 << number))
        // The kernel returns an error for a capability that it does not know.
        .filter(|capability| capability_is_in_bounding_set(*capability) == Ok(true))
        .collect()
}

fn identity_error(action: &str, id: &str, errno: Errno) -> RuntimeError {
    let reason = match errno {
        Errno::EINVAL if in_user_namespace() => {
            "a rootless node can use only its user's ID ranges in /etc/subuid and /etc/subgid"
        }
        errno => errno.desc(),
    };
    RuntimeError::new(action, id, reason)
}
