//! Linux capability sets: capability names and numbers, and the container defaults.
//!
//! A set has one bit per capability, numbered as in the kernel, so that it can be passed to
//! capset(2) unchanged.

use std::fmt;

/// Names by number. Source: `include/uapi/linux/capability.h`, Linux 6.18.
const NAMES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

/// The capabilities of a container unless its spec says otherwise: Docker's fourteen.
///
/// Dropping `NET_RAW`, `MKNOD` and `AUDIT_WRITE` as well was considered: images whose `ping` has file
/// capabilities (Debian, Fedora) fail to execute it at all without `NET_RAW`, package managers
/// unpack device nodes, and `sshd` and `cron` write audit records. Other layers limit the harm that these
/// three can do to the host: the device filter denies opening nodes made with `mknod`, and spoofed
/// frames stay within the bridge's own segment.
const DEFAULT: [&str; 14] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FSETID",
    "FOWNER",
    "MKNOD",
    "NET_RAW",
    "SETGID",
    "SETUID",
    "SETFCAP",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "SYS_CHROOT",
    "KILL",
    "AUDIT_WRITE",
];

/// A set of capabilities; bit n is capability n.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct CapabilitySet(u64);

/// A name that is not a capability.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown capability `{name}`{}", did_you_mean(.suggestion))]
pub struct UnknownCapability {
    pub name: String,
    pub suggestion: Option<&'static str>,
}

fn did_you_mean(suggestion: &Option<&'static str>) -> String {
    suggestion.map_or_else(String::new, |name| format!(", did you mean `{name}`?"))
}

impl CapabilitySet {
    pub const EMPTY: Self = Self(0);
    /// Every capability in [`NAMES`].
    pub const ALL: Self = Self((1 << NAMES.len()) - 1);

    /// Returns the capabilities that a container has unless its spec says otherwise.
    pub fn container_default() -> Self {
        Self(
            DEFAULT
                .iter()
                .filter_map(|name| number(name))
                .fold(0, |set, n| set | 1 << n),
        )
    }

    /// Applies `cap_add` and `cap_drop` to the default set, in Docker's order.
    ///
    /// Names may be in any case, with or without `CAP_`. `ALL` in `add` adds all capabilities except
    /// those dropped by name; otherwise a capability that is both added and dropped by name is added.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownCapability`], with the nearest known name.
    ///
    /// Source: moby `daemon/pkg/oci/caps`, `TweakCapabilities`.
    pub fn tweaked(add: &[String], drop: &[String]) -> Result<Self, UnknownCapability> {
        let (add, drop) = (CapabilityNames::parse(add)?, CapabilityNames::parse(drop)?);
        let set = if add.all {
            Self::ALL.0 & !drop.set
        } else if drop.all {
            add.set
        } else {
            (Self::container_default().0 & !drop.set) | add.set
        };
        Ok(Self(set))
    }

    /// Returns this process's permitted capabilities, which a container cannot exceed.
    ///
    /// # Errors
    ///
    /// Fails if `/proc/self/status` cannot be read.
    pub fn of_this_process() -> std::io::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        let missing = || std::io::Error::other("/proc/self/status does not list capabilities");
        Self::from_status(&status).ok_or_else(missing)
    }

    /// Parses the permitted set from the contents of `/proc/PID/status`. Returns `None` if the line
    /// is missing.
    pub fn from_status(status: &str) -> Option<Self> {
        let bits = status
            .lines()
            .find_map(|line| line.strip_prefix("CapPrm:"))?;
        u64::from_str_radix(bits.trim(), 16)
            .ok()
            .map(|bits| Self(bits & Self::ALL.0))
    }

    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns whether the set contains the capability `name` (uppercase, without `CAP_`).
    pub fn has(self, name: &str) -> bool {
        number(name).is_some_and(|n| self.0 & (1 << n) != 0)
    }

    /// Returns the bits, as in capset(2) and `/proc/PID/status`.
    pub fn bits(self) -> u64 {
        self.0
    }

    /// Returns the names without `CAP_`, in numeric order.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        (0..NAMES.len())
            .filter(move |n| self.0 & (1 << n) != 0)
            .map(|n| NAMES[n])
    }

    /// Converts the set to its OCI configuration form: names with `CAP_`.
    pub(crate) fn to_oci(self) -> Vec<String> {
        self.names().map(|name| format!("CAP_{name}")).collect()
    }

    /// Converts a set from its OCI configuration form.
    pub(crate) fn from_oci(names: &[String]) -> Self {
        Self(
            names
                .iter()
                .filter_map(|name| number(name.strip_prefix("CAP_")?))
                .fold(0, |set, n| set | 1 << n),
        )
    }
}

impl fmt::Debug for CapabilitySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

/// The parsed value of `cap_add` or `cap_drop`.
struct CapabilityNames {
    all: bool,
    set: u64,
}

impl CapabilityNames {
    fn parse(names: &[String]) -> Result<Self, UnknownCapability> {
        let mut parsed = Self { all: false, set: 0 };
        for name in names {
            let upper = name.trim().to_ascii_uppercase();
            let bare = upper.strip_prefix("CAP_").unwrap_or(&upper);
            match (bare, number(bare)) {
                ("ALL", _) => parsed.all = true,
                (_, Some(n)) => parsed.set |= 1 << n,
                (_, None) => {
                    return Err(UnknownCapability {
                        name: name.clone(),
                        suggestion: nearest(bare),
                    });
                }
            }
        }
        Ok(parsed)
    }
}

fn number(name: &str) -> Option<usize> {
    NAMES.iter().position(|known| *known == name)
}

/// Returns the known name that shares the most letter pairs with `name`, if at least half are
/// shared.
fn nearest(name: &str) -> Option<&'static str> {
    let pairs = |text: &str| -> Vec<[u8; 2]> {
        text.as_bytes()
            .windows(2)
            .map(|pair| [pair[0], pair[1]])
            .collect()
    };
    let name_pairs = pairs(name);
    NAMES
        .iter()
        .map(|known| {
            let known_pairs = pairs(known);
            let shared = name_pairs
                .iter()
                .filter(|pair| known_pairs.contains(pair))
                .count();
            (shared * 2, name_pairs.len() + known_pairs.len(), *known)
        })
        .filter(|(shared, total, _)| *shared * 2 >= *total)
        // Compare the ratios in thousandths.
        .max_by_key(|(shared, total, _)| shared * 1000 / (*total).max(1))
        .map(|(_, _, known)| known)
}

#[cfg(test)]
mod tests;
