//! Enables IP forwarding for containers without turning the host into a router for its other
//! networks.
//!
//! Linux forwards between all interfaces or none. With forwarding enabled for containers, the host
//! would also connect its other networks (LAN, VPN, guests). Our firewall rules therefore drop
//! packets that are forwarded only because of this setting and do not touch our bridges.
//!
//! The kernel treats any nonzero value as "on". The driver writes [`OURS`], while all other
//! programs write 1. This lets the current process and any later one tell whether another program
//! has requested forwarding:
//!
//! ```text
//! 0 ──first network──► OURS ──last network removed──► 0
//!                        └──another program writes 1──► theirs: nothing is blocked, and it stays on
//! ```
//!
//! The drop rules list the interfaces that existed when the rules were written. Interfaces that
//! another program creates while the agent is stopped (such as Docker's bridges) are not blocked.
//!
//! Source: `devinet_sysctl_forward` and `addrconf_sysctl_forward` in Linux; `ip-sysctl.rst`.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use wharfie_sys::if_exists;

use super::address::{Family, is_interface_name};

const OURS: &str = "7";

/// Held while the settings are read and then written. The kernel does not serialize two writes of the
/// global setting, and copies it to the interfaces only if it sees the value change.
static SWITCH_LOCK: Mutex<()> = Mutex::new(());

impl Family {
    fn conf_dir(self) -> PathBuf {
        match self {
            Self::V4 => "/proc/sys/net/ipv4/conf".into(),
            Self::V6 => "/proc/sys/net/ipv6/conf".into(),
        }
    }

    fn switch_path(self, interface: &str) -> PathBuf {
        self.conf_dir().join(interface).join("forwarding")
    }
}

/// Interfaces between which the host forwards only because we enabled forwarding, so the firewall
/// must block that traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ForwardingGuard {
    /// Packets from these interfaces to `host_interfaces` are dropped.
    pub(super) blocked_from: BTreeSet<String>,
    pub(super) blocked_from_ipv6: BTreeSet<String>,
    /// All interfaces except container interfaces.
    pub(super) host_interfaces: BTreeSet<String>,
}

impl ForwardingGuard {
    /// Reads the current settings. `is_own_bridge` recognizes our bridges.
    pub(super) fn detect(is_own_bridge: impl Fn(&str) -> bool) -> Self {
        let mut guard = Self::default();
        // IPv6 forwarding can only be toggled for all interfaces together, so the per-interface
        // settings are meaningless.
        let (four, six) = (is_unclaimed(Family::V4), is_unclaimed(Family::V6));
        if !four && !six {
            return guard;
        }
        for interface in interfaces(Family::V4) {
            // Skip names that would need quoting in rule text.
            let is_plain = is_interface_name(&interface);
            if !is_plain || is_of_containers(&interface) || is_own_bridge(&interface) {
                continue;
            }
            // Another program may have enabled forwarding for just this interface.
            if four && is_ours_or_off(&read(Family::V4, &interface)) {
                guard.blocked_from.insert(interface.clone());
            }
            if six {
                guard.blocked_from_ipv6.insert(interface.clone());
            }
            guard.host_interfaces.insert(interface);
        }
        guard
    }
}

/// Enables forwarding, unless another program already has. IPv6 forwarding is only enabled if a
/// network has IPv6. The rules that isolate the host's other networks must be loaded first.
pub(super) fn switch_on(ipv6: bool) -> io::Result<()> {
    let _switching = SWITCH_LOCK.lock();
    switch_on_one(Family::V4)?;
    switch_on_interfaces();
    if ipv6 {
        switch_on_one(Family::V6)?;
    }
    Ok(())
}

/// Returns the host's own interfaces that do not forward IPv4 packets.
pub(super) fn disabled_interfaces() -> Vec<String> {
    let mut disabled = interfaces(Family::V4);
    disabled.retain(|name| !is_of_containers(name) && read(Family::V4, name) == "0");
    disabled.sort();
    disabled
}

/// For IPv4, the kernel asks only the interface on which a packet arrives. If another program has
/// requested forwarding, the firewall does not guard the host's other networks, so their settings stay.
fn switch_on_interfaces() {
    let all = read(Family::V4, "all");
    let mut names = interfaces(Family::V4);
    names.push("default".to_owned());
    for name in names {
        if (all == OURS || name.starts_with("wh-")) && read(Family::V4, &name) == "0" {
            tracing::warn!(
                interface = name,
                "IP forwarding was disabled; enabling it again"
            );
            write_or_warn(&Family::V4.switch_path(&name), &all);
        }
    }
}

fn switch_on_one(family: Family) -> io::Result<()> {
    if read(family, "all") != "0" {
        return Ok(());
    }
    tracing::info!(?family, "enabling IP forwarding for containers");
    if family == Family::V6 {
        keep_router_advertisements();
    }
    write_all(family, OURS)
}

/// Disables forwarding, unless another program or another node on this machine needs it.
pub(super) fn switch_off() -> io::Result<()> {
    let _switching = SWITCH_LOCK.lock();
    if interfaces(Family::V4)
        .iter()
        .any(|name| name.starts_with("wh-"))
    {
        return Ok(());
    }
    for family in [Family::V4, Family::V6] {
        if read(family, "all") == OURS {
            tracing::info!(
                ?family,
                "disabling IP forwarding: the last network was removed, and no other program has requested forwarding"
            );
            keeping_redirect_policy(family, || write_all(family, "0"))?;
        }
    }
    Ok(())
}

/// Runs `disable`, and restores `accept_redirects`. The kernel sets it when IPv4 forwarding is
/// disabled, even on a host whose administrator had cleared it.
fn keeping_redirect_policy(
    family: Family,
    disable: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let path = family.conf_dir().join("all/accept_redirects");
    let policy = fs::read(&path)?;
    disable()?;
    fs::write(path, policy)
}

/// Returns whether no other program has requested forwarding.
fn is_unclaimed(family: Family) -> bool {
    is_ours_or_off(&read(family, "all"))
}

fn is_ours_or_off(value: &str) -> bool {
    [OURS, "0"].contains(&value)
}

/// Reads the setting. Returns an empty string if it does not exist, as on a kernel without IPv6 or
/// for a deleted interface.
fn read(family: Family, interface: &str) -> String {
    let text = fs::read_to_string(family.switch_path(interface)).unwrap_or_default();
    text.trim().to_owned()
}

/// Writes the global setting. The kernel propagates the value to every interface, so interfaces
/// that another program had enabled individually are re-enabled.
fn write_all(family: Family, value: &str) -> io::Result<()> {
    let mut enabled_by_others = interfaces(family);
    enabled_by_others.retain(|interface| !is_ours_or_off(&read(family, interface)));
    fs::write(family.switch_path("all"), value)?;
    for interface in enabled_by_others {
        // The interface may have been deleted in the meantime.
        write_or_warn(&family.switch_path(&interface), "1");
    }
    Ok(())
}

/// Writes a setting of an interface, and logs a failure unless the interface is gone.
fn write_or_warn(switch: &Path, value: &str) {
    if let Err(error) = if_exists::found(fs::write(switch, value)) {
        tracing::warn!(path = %switch.display(), %error, "cannot write a setting of an interface");
    }
}

fn interfaces(family: Family) -> Vec<String> {
    let entries = if_exists::entries_or_warn(family.conf_dir()).into_iter();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names
        .filter(|name| !["all", "default", "lo"].contains(&name.as_str()))
        .collect()
}

/// Returns whether the interface belongs to any wharfie node on this machine (see
/// [`super::address`]), or to another engine's containers or virtual machines. Those engines'
/// bridges persist while the engine is stopped, and must work when it comes back, whether or not an
/// agent is running.
pub(super) fn is_of_containers(interface: &str) -> bool {
    const PREFIXES: [&str; 11] = [
        "wh-", "whv", "whx", "docker", "podman", "cni", "virbr", "vnet", "lxcbr", "lxdbr",
        "incusbr",
    ];
    // Docker names the bridge of a user-defined network `br-` followed by a prefix of the network's
    // ID.
    let id = interface.strip_prefix("br-").unwrap_or_default();
    let is_docker = id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_docker || PREFIXES.iter().any(|prefix| interface.starts_with(prefix))
}

/// Keeps the host accepting router advertisements. A forwarding host ignores them unless
/// `accept_ra` is 2, and would lose its own default route.
fn keep_router_advertisements() {
    for entry in if_exists::entries_or_warn(Family::V6.conf_dir()) {
        let switch = entry.path().join("accept_ra");
        // An interface may disappear at any time. New interfaces inherit `default`.
        if fs::read_to_string(&switch).is_ok_and(|value| value.trim() == "1") {
            write_or_warn(&switch, "2");
        }
    }
}
