//! A container's mounts: Docker's seven default mounts, the files in `/etc`, and the user's mounts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use wharfie_model::notation::tmpfs::setting_of;

use super::command::{check_no_nul, normalize_path};
use super::{Namespace, ResolvedMount, ResolvedSource, SpecError, SpecInput};
use crate::oci::Mount;

/// The type of an entry that is a symlink rather than a mount. See [`ResolvedSource::Link`].
pub(crate) const LINK: &str = "symlink";

/// Docker's default for `--shm-size`.
const DEFAULT_SHM_BYTES: u64 = 64 << 20;

/// Files in `/proc` that a bind mount may cover, for lxcfs.
///
/// Source: runc `checkProcMount`, without its `/proc/net/dev`. That path resolves to the process's
/// own directory, where runc itself rejects it.
pub(crate) const BINDABLE_PROC_FILES: [&str; 10] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/uptime",
];

/// Returns all mounts, parents before their children.
pub(super) fn mounts(input: &SpecInput<'_>) -> Result<Vec<Mount>, SpecError> {
    let mut own = Vec::new();
    let mut targets = BTreeSet::new();
    for mount in &input.mounts {
        let target = target(mount)?;
        if !targets.insert(target.clone()) {
            return Err(SpecError::TargetTwice {
                target: mount.target.clone(),
            });
        }
        own.push(user_mount(mount, target)?);
    }
    let covered = |mount: &Mount| {
        let target = &mount.destination;
        let hidden = |above: &str| target.starts_with(above) && targets.contains(Path::new(above));
        targets.contains(target) || hidden("/dev") || hidden("/sys")
    };
    let mut all = system_mounts(input);
    all.retain(|mount| !covered(mount));
    // A volume on /etc must not hide the mounts for /etc/hosts and the like.
    let etc = etc_mounts(input).into_iter();
    own.splice(0..0, etc.filter(|mount| !covered(mount)));
    own.sort_by_key(|mount| mount.destination.components().count());
    all.extend(own);
    Ok(all)
}

/// Returns the root's propagation, which is the most permissive mode that any bind mount needs.
pub(super) fn rootfs_propagation(mounts: &[ResolvedMount]) -> Option<String> {
    let needs = |suffix: &str| {
        mounts.iter().any(|mount| match &mount.source {
            ResolvedSource::Host {
                propagation: Some(propagation),
                ..
            } => propagation.ends_with(suffix),
            ResolvedSource::Host { .. }
            | ResolvedSource::Link(_)
            | ResolvedSource::Layers(_)
            | ResolvedSource::Overlay { .. }
            | ResolvedSource::Tmpfs { .. } => false,
        })
    };
    let propagation = if needs("shared") {
        "rshared"
    } else if needs("slave") {
        "rslave"
    } else {
        return None;
    };
    Some(propagation.to_owned())
}

/// Source: moby `daemon/pkg/oci/defaults.go`.
fn system_mounts(input: &SpecInput<'_>) -> Vec<Mount> {
    let container = input.container;
    // A privileged container may change kernel settings in /sys, even if its root is read-only.
    let sys = if container.privileged { "rw" } else { "ro" };
    let plain = ["nosuid", "noexec", "nodev"];
    let dev = ["nosuid", "strictatime", "mode=755", "size=65536k"];
    let pts = [
        "nosuid",
        "noexec",
        "newinstance",
        "ptmxmode=0666",
        "mode=0620",
        "gid=5",
    ];
    vec![
        mount("/proc", "proc", "proc", plain),
        mount("/dev", "tmpfs", "tmpfs", dev),
        mount("/dev/pts", "devpts", "devpts", pts),
        mount("/sys", "sysfs", "sysfs", ["nosuid", "noexec", "nodev", sys]),
        mount(
            "/sys/fs/cgroup",
            "cgroup",
            "cgroup",
            [sys, "nosuid", "noexec", "nodev"],
        ),
        mount("/dev/mqueue", "mqueue", "mqueue", plain),
        shm(input),
    ]
}

fn shm(input: &SpecInput<'_>) -> Mount {
    let host = match (&input.namespaces.shm, &input.namespaces.ipc) {
        (Some(path), _) => Some(path.as_path()),
        (None, Namespace::Host) => Some(Path::new("/dev/shm")),
        (None, Namespace::Private | Namespace::Join(_)) => None,
    };
    if let Some(path) = host {
        return mount("/dev/shm", "bind", path, ["bind", "rprivate"]);
    }
    let size = format!(
        "size={}",
        // To tmpfs, 0 means no limit. To Docker, it means the default.
        (input.container.shm_size.filter(|bytes| *bytes > 0)).unwrap_or(DEFAULT_SHM_BYTES)
    );
    mount(
        "/dev/shm",
        "tmpfs",
        "shm",
        ["nosuid", "noexec", "nodev", "mode=1777", &size],
    )
}

fn etc_mounts(input: &SpecInput<'_>) -> Vec<Mount> {
    let access = if input.container.read_only {
        "ro"
    } else {
        "rw"
    };
    [
        ("/etc/resolv.conf", &input.etc.resolv_conf),
        ("/etc/hostname", &input.etc.hostname),
        ("/etc/hosts", &input.etc.hosts),
    ]
    .into_iter()
    .filter_map(|(target, source)| {
        Some(mount(
            target,
            "bind",
            source.as_ref()?,
            ["rbind", "rprivate", access],
        ))
    })
    .collect()
}

fn user_mount(resolved: &ResolvedMount, target: PathBuf) -> Result<Mount, SpecError> {
    let read_only = resolved.read_only;
    match &resolved.source {
        ResolvedSource::Host {
            path,
            recursive,
            writable_below,
            propagation,
        } => {
            let propagation = match propagation.as_deref() {
                None | Some("") => "rprivate",
                Some(
                    known @ ("private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave"),
                ) => known,
                Some(other) => {
                    return Err(SpecError::Propagation {
                        propagation: other.to_owned(),
                    });
                }
            };
            let mut options = vec![if *recursive { "rbind" } else { "bind" }, propagation];
            if !read_only {
                options.push("rw");
            } else if *recursive && !writable_below {
                // Without `rro`, its submounts would stay writable.
                options.extend(["ro", "rro"]);
            } else {
                options.push("ro");
            }
            Ok(mount(target, "bind", path, options))
        }
        ResolvedSource::Link(to) => Ok(mount(target, LINK, to, [])),
        ResolvedSource::Overlay {
            layers,
            upper,
            work,
        } => {
            let too_many = || SpecError::TooManyLayers {
                target: resolved.target.clone(),
            };
            let lower = lower_directories(layers).ok_or_else(too_many)?;
            let upper = format!("upperdir={}", escaped(upper).ok_or_else(too_many)?);
            let work = format!("workdir={}", escaped(work).ok_or_else(too_many)?);
            let access = if read_only { "ro" } else { "rw" };
            let options = [
                access,
                "nosuid",
                "nodev",
                "index=off",
                &lower,
                &upper,
                &work,
            ];
            Ok(mount(target, "overlay", "overlay", options))
        }
        ResolvedSource::Layers(layers) => {
            let lower = lower_directories(layers).ok_or_else(|| SpecError::TooManyLayers {
                target: resolved.target.clone(),
            })?;
            Ok(mount(
                target,
                "overlay",
                "overlay",
                ["ro", "nosuid", "nodev", &lower],
            ))
        }
        ResolvedSource::Tmpfs {
            size,
            mode,
            uid,
            gid,
            options,
        } => {
            let mut all = TmpfsOptions::new();
            let numbers = [
                size.map(|size| format!("size={size}")),
                mode.map(|mode| format!("mode={mode:o}")),
                uid.map(|uid| format!("uid={uid}")),
                gid.map(|gid| format!("gid={gid}")),
            ];
            for option in options.iter().cloned().chain(numbers.into_iter().flatten()) {
                all.set(&option)?;
            }
            if read_only {
                all.set("ro")?;
            }
            Ok(mount(
                target,
                "tmpfs",
                "tmpfs",
                all.0.iter().map(String::as_str),
            ))
        }
    }
}

/// Returns the overlayfs option that lists the layers, or `None` if it would be too long.
///
/// Source: kernel `filesystems/overlayfs.rst`, and mount(2): all options must fit in one page.
fn lower_directories(layers: &[PathBuf]) -> Option<String> {
    const PAGE: usize = 4096;
    let layers: Option<Vec<String>> = layers.iter().map(|layer| escaped(layer)).collect();
    let option = format!("lowerdir={}", layers?.join(":"));
    (option.len() < PAGE - "nosuid,nodev,ro,".len()).then_some(option)
}

/// Escapes a path for mount options. A backslash makes the kernel take the next character
/// literally.
fn escaped(path: &Path) -> Option<String> {
    let text = path.to_str()?.replace('\\', "\\\\");
    Some(text.replace(':', "\\:").replace(',', "\\,"))
}

/// The options of a tmpfs. A later option replaces an earlier one of the same kind.
struct TmpfsOptions(Vec<String>);

impl TmpfsOptions {
    fn new() -> Self {
        Self(["nosuid", "nodev", "noexec"].map(str::to_owned).to_vec())
    }

    fn set(&mut self, option: &str) -> Result<(), SpecError> {
        let setting = setting_of(option).ok_or_else(|| SpecError::TmpfsOption {
            option: option.to_owned(),
        })?;
        self.0.retain(|known| setting_of(known) != Some(setting));
        self.0.push(option.to_owned());
        Ok(())
    }
}

/// Checks and normalizes the target of a mount.
///
/// The rules are the same as Docker's. A fake `/proc` could deceive the runtime when it writes
/// there (CVE-2019-16884), so only a real procfs can be mounted there, which is checked at mount
/// time. `/sys` and `/dev` may be the host's.
fn target(mount: &ResolvedMount) -> Result<PathBuf, SpecError> {
    check_no_nul("a mount target", [&mount.target])?;
    if !mount.target.starts_with('/') {
        return Err(SpecError::TargetRelative {
            target: mount.target.clone(),
        });
    }
    let clean = normalize_path(&mount.target);
    let is_bind = matches!(mount.source, ResolvedSource::Host { .. });
    let is_bindable = BINDABLE_PROC_FILES
        .iter()
        .any(|path| clean == Path::new(path));
    let reason = if clean == Path::new("/") {
        "it would hide the whole image"
    } else if clean.starts_with("/proc")
        && !(is_bind && (is_bindable || clean == Path::new("/proc")))
    {
        "the kernel's /proc cannot be mounted over"
    } else if clean == Path::new("/dev") && !is_bind {
        "only a host directory that holds devices, such as /dev, can be mounted there"
    } else {
        return Ok(clean);
    };
    Err(SpecError::TargetForbidden {
        target: mount.target.clone(),
        reason,
    })
}

fn mount<'a>(
    target: impl Into<PathBuf>,
    kind: &str,
    source: impl AsRef<Path>,
    options: impl IntoIterator<Item = &'a str>,
) -> Mount {
    Mount {
        destination: target.into(),
        kind: Some(kind.to_owned()),
        source: Some(source.as_ref().to_owned()),
        options: options.into_iter().map(str::to_owned).collect(),
    }
}
