//! Checks at startup which features this host lacks, and suggests a remedy for each.
//!
//! ```text
//! probe (the machine) ──► HostCapabilities ──► missing_required (pure) ──► refuse to start
//!                                      └─────► missing_optional (pure) ──► start with a warning
//! ```
//!
//! Kernel modules are loaded on first use, so a feature that the kernel does not list is probed by
//! trying it: a bridge and a pair of interfaces in a temporary network namespace, or an overlay
//! without layers.

use std::collections::BTreeSet;
use std::fs;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use wharfie_sys::host_network;

/// The oldest kernel with all the features that the engine needs. `openat2` was added in 5.6, and
/// `mount_setattr`, which makes mounts read-only in one step, in 5.12.
const MIN_KERNEL: (u32, u32) = (5, 12);

/// The cgroup controllers, each with the limits that need it.
const CONTROLLERS: [(&str, &str); 4] = [
    ("memory", "memory limits"),
    ("cpu", "CPU limits"),
    ("pids", "limits on the number of processes"),
    ("cpuset", "CPU pinning"),
];

/// The features of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostCapabilities {
    /// Major and minor version, or `None` if the kernel's release string has a different format.
    pub kernel: Option<(u32, u32)>,
    pub nft: bool,
    pub overlay: bool,
    pub bridge: bool,
    pub veth: bool,
    /// The cgroup controllers; `None` if no cgroups are mounted.
    pub controllers: Option<BTreeSet<String>>,
    pub is_rootless: bool,
}

/// A missing feature, and a sentence that explains how to get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingFeature {
    pub feature: String,
    pub remedy: &'static str,
}

impl HostCapabilities {
    /// Examines this machine. Takes a few milliseconds, and needs root to see everything.
    pub fn probe() -> Self {
        Self {
            kernel: kernel_version(),
            nft: wharfie_network::has_nft(),
            overlay: has_overlay(),
            bridge: wharfie_network::supports_interface(wharfie_network::InterfaceKind::Bridge),
            veth: wharfie_network::supports_interface(wharfie_network::InterfaceKind::Veth),
            controllers: wharfie_runtime::cgroup_controllers(),
            is_rootless: host_network::is_rootless(),
        }
    }
}

/// Returns the missing features without which no container can run.
pub fn missing_required(host: &HostCapabilities) -> Vec<MissingFeature> {
    let mut missing = Vec::new();
    if let Some((major, minor)) = host.kernel.filter(|kernel| *kernel < MIN_KERNEL) {
        let (min_major, min_minor) = MIN_KERNEL;
        missing.push(MissingFeature {
            feature: format!(
                "Linux {min_major}.{min_minor} or later: this is {major}.{minor}, without `mount_setattr`"
            ),
            remedy: "Boot a newer kernel; Debian 12 has 6.1.",
        });
    }
    let required = [
        (
            host.nft,
            "the program `nft`",
            "Install the package `nftables`.",
        ),
        (
            host.overlay,
            "overlayfs in the kernel",
            "Load the module with `modprobe overlay`, or boot a kernel with CONFIG_OVERLAY_FS.",
        ),
        (
            host.bridge,
            "bridges in the kernel",
            "Load the module with `modprobe bridge`, or boot a kernel with CONFIG_BRIDGE.",
        ),
        (
            host.veth,
            "veth pairs in the kernel",
            "Load the module with `modprobe veth`, or boot a kernel with CONFIG_VETH.",
        ),
        (
            host.controllers.is_some(),
            "control groups",
            "Mount them: `mount -t cgroup2 cgroup2 /sys/fs/cgroup`.",
        ),
    ];
    for (is_present, feature, remedy) in required {
        if !is_present {
            let feature = feature.to_owned();
            missing.push(MissingFeature { feature, remedy });
        }
    }
    missing
}

/// Returns the missing features without which containers still run, but ignore some of their
/// limits.
pub fn missing_optional(host: &HostCapabilities) -> Vec<MissingFeature> {
    let Some(controllers) = &host.controllers else {
        return Vec::new();
    };
    let remedy = if host.is_rootless {
        "systemd delegates it on cgroup v2: see docs/how-to/rootless.md."
    } else {
        "Remove the controller from the `cgroup_disable=` boot parameter, or boot with `cgroup_enable=memory` if it is disabled by default."
    };
    CONTROLLERS
        .iter()
        .filter(|(name, _)| !controllers.contains(*name))
        .map(|(name, limit)| MissingFeature {
            feature: format!("the cgroup controller `{name}`, for {limit}"),
            remedy,
        })
        .collect()
}

/// Returns the error message, with one line per feature and per remedy.
pub fn describe(missing: &[MissingFeature]) -> String {
    let mut text = "this host does not meet the requirements of a node".to_owned();
    for MissingFeature { feature, remedy } in missing {
        text += &format!("\n  {feature}\n    {remedy}");
    }
    text
}

fn kernel_version() -> Option<(u32, u32)> {
    parse_release(nix::sys::utsname::uname().ok()?.release().to_str()?)
}

/// Parses a kernel release: `6.1.0-56-cloud-amd64` → (6, 1).
fn parse_release(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Returns whether the kernel lists overlayfs, or recognizes it when a mount requests it.
fn has_overlay() -> bool {
    let listed = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    if listed.lines().any(|line| line.ends_with("\toverlay")) {
        return true;
    }
    // Every kernel rejects a mount without layers. ENODEV means that it does not know overlayfs.
    let mounted = mount(
        Some("overlay"),
        "/",
        Some("overlay"),
        MsFlags::empty(),
        None::<&str>,
    );
    mounted != Err(Errno::ENODEV)
}

#[cfg(test)]
mod tests;
