//! The devices that a container may use, and the kernel filters that enforce this.
//!
//! ```text
//! rules, the last match wins         cgroup v1                    cgroup v2
//! deny  a *:* rwm            ──►     devices.deny  ← a       or   one eBPF program
//! allow c 1:3 rwm                    devices.allow ← c 1:3 rwm    on the container's cgroup
//! ```
//!
//! Leaving a node out of `/dev` offers no protection, because a container with the `MKNOD`
//! capability can create any node. On both cgroup versions, only the filter controls access.

mod filter;
mod host;

pub use filter::{attach as attach_v2, load as load_v2, program as v2_program};
pub use host::{GrantedDevice, disk_number, host_devices, is_required, resolve};

use std::path::PathBuf;
use std::{fmt, io};

use super::oci::{DeviceKind, LinuxDeviceCgroup};

/// One rule of a device filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceRule {
    pub access: DeviceAccess,
    pub kind: DeviceKind,
    /// `None` matches any number.
    pub major: Option<u32>,
    pub minor: Option<u32>,
    pub permissions: Permissions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceAccess {
    Allow,
    Deny,
}

/// A set of the permissions read, write and mknod.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Permissions(u8);

/// The reason why a device or a rule is invalid.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("`{text}` is not a device rule such as `c 1:3 mr`")]
    Syntax { text: String },
    #[error("`{text}` is not a set of device permissions: use `r`, `w` and `m`, each at most once")]
    Permissions { text: String },
    #[error("{path} is not a device")]
    NotADevice { path: PathBuf },
    #[error("{path} is not a block device")]
    NotADisk { path: PathBuf },
    #[error("cannot read device {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} holds more than {limit} devices")]
    TooMany { path: PathBuf, limit: usize },
}

impl Permissions {
    pub const MKNOD: Self = Self(1);
    pub const READ: Self = Self(2);
    pub(crate) const WRITE: Self = Self(4);
    pub const ALL: Self = Self(7);

    /// Parses a set of `r`, `w` and `m`, each at most once.
    pub fn parse(text: &str) -> Result<Self, DeviceError> {
        let mut set = 0;
        for letter in text.bytes() {
            let bit = match letter {
                b'r' => Self::READ.0,
                b'w' => Self::WRITE.0,
                b'm' => Self::MKNOD.0,
                _ => 0,
            };
            if bit == 0 || set & bit != 0 {
                return Err(DeviceError::Permissions {
                    text: text.to_owned(),
                });
            }
            set |= bit;
        }
        match set {
            0 => Err(DeviceError::Permissions {
                text: text.to_owned(),
            }),
            set => Ok(Self(set)),
        }
    }

    /// Returns the `BPF_DEVCG_ACC_*` bits.
    pub fn bits(self) -> u8 {
        self.0
    }
}

impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (bit, letter) in [(Self::READ, "r"), (Self::WRITE, "w"), (Self::MKNOD, "m")] {
            if self.0 & bit.0 != 0 {
                f.write_str(letter)?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl DeviceRule {
    /// Allows or denies everything.
    pub const fn all(access: DeviceAccess) -> Self {
        Self {
            access,
            kind: DeviceKind::All,
            major: None,
            minor: None,
            permissions: Permissions::ALL,
        }
    }

    /// Parses Docker's syntax, e.g. `c 1:3 mr` or `a *:* rwm`, as an allow rule.
    ///
    /// # Errors
    ///
    /// Returns [`DeviceError::Syntax`] for any other syntax or a number wider than 20 bits, and
    /// [`DeviceError::Permissions`] for letters other than `r`, `w` and `m`.
    ///
    /// Source: `docker run --device-cgroup-rule`; kernel `cgroup-v1/devices.rst`.
    pub fn parse(text: &str) -> Result<Self, DeviceError> {
        let invalid = || DeviceError::Syntax {
            text: text.to_owned(),
        };
        let words: Vec<&str> = text.split_whitespace().collect();
        let [kind, numbers, permissions] = words.as_slice() else {
            return Err(invalid());
        };
        let kind = match *kind {
            "a" => DeviceKind::All,
            "b" => DeviceKind::Block,
            "c" => DeviceKind::Char,
            _ => return Err(invalid()),
        };
        let (major, minor) = numbers.split_once(':').ok_or_else(invalid)?;
        Ok(Self {
            access: DeviceAccess::Allow,
            kind,
            major: parse_number(major).ok_or_else(invalid)?,
            minor: parse_number(minor).ok_or_else(invalid)?,
            permissions: Permissions::parse(permissions)?,
        })
    }

    /// Converts a rule from its form in an OCI configuration.
    ///
    /// # Errors
    ///
    /// Returns [`DeviceError::Permissions`] for letters other than `r`, `w` and `m`.
    pub(crate) fn from_oci(rule: &LinuxDeviceCgroup) -> Result<Self, DeviceError> {
        Ok(Self {
            access: if rule.allow {
                DeviceAccess::Allow
            } else {
                DeviceAccess::Deny
            },
            kind: rule.kind,
            major: rule.major,
            minor: rule.minor,
            permissions: match &rule.access {
                Some(access) => Permissions::parse(access)?,
                None => Permissions::ALL,
            },
        })
    }

    pub(crate) fn to_oci(self) -> LinuxDeviceCgroup {
        LinuxDeviceCgroup {
            allow: self.access == DeviceAccess::Allow,
            kind: self.kind,
            major: self.major,
            minor: self.minor,
            access: Some(self.permissions.to_string()),
        }
    }

    /// Returns the line to write to cgroup v1's `devices.allow` or `devices.deny`. `access` selects
    /// the file.
    pub(crate) fn v1_line(&self) -> String {
        let number = |number: Option<u32>| number.map_or_else(|| "*".to_owned(), |n| n.to_string());
        let kind = match self.kind {
            // The kernel ignores the numbers and permissions after `a`.
            DeviceKind::All => return "a".to_owned(),
            DeviceKind::Block => 'b',
            DeviceKind::Char => 'c',
        };
        format!(
            "{kind} {}:{} {}",
            number(self.major),
            number(self.minor),
            self.permissions
        )
    }
}

/// Returns the default rules for every container, which allow only harmless character devices.
///
/// Creating a node for any device is allowed, because unpacking packages needs it. Opening the node
/// is not.
///
/// Source: moby `daemon/pkg/oci/defaults.go` and runc's `AllowedDevices`.
pub(crate) fn default_rules() -> Vec<DeviceRule> {
    let char_device = |major, minor, permissions| DeviceRule {
        access: DeviceAccess::Allow,
        kind: DeviceKind::Char,
        major,
        minor,
        permissions,
    };
    let open = |major, minor| char_device(Some(major), minor, Permissions::ALL);
    vec![
        DeviceRule::all(DeviceAccess::Deny),
        char_device(None, None, Permissions::MKNOD),
        DeviceRule {
            kind: DeviceKind::Block,
            ..char_device(None, None, Permissions::MKNOD)
        },
        open(1, Some(3)), // null
        open(1, Some(5)), // zero
        open(1, Some(7)), // full
        open(1, Some(8)), // random
        open(1, Some(9)), // urandom
        open(5, Some(0)), // tty
        open(5, Some(1)), // console
        open(5, Some(2)), // ptmx
        open(136, None),  // pts/*
    ]
}

/// Parses `*` (any) or a decimal number that fits in a device number's 20 bits.
fn parse_number(text: &str) -> Option<Option<u32>> {
    if text == "*" {
        return Some(None);
    }
    let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let number = text
        .parse::<u32>()
        .ok()
        .filter(|number| digits && *number < 1 << 20)?;
    Some(Some(number))
}

#[cfg(test)]
mod tests;
