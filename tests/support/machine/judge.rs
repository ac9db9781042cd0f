//! Decides which changes of a machine are damage. Pure.

use std::collections::BTreeSet;
use std::fmt;

use super::{Facts, Part};

/// A change of a sysctl that wharfie may make.
struct Documented {
    /// The end of the sysctl's path.
    suffix: &'static str,
    /// The old and new values.
    transitions: &'static [(&'static str, &'static str)],
    reason: &'static str,
}

/// Everything that wharfie may change, apart from its own directories, interfaces and firewall
/// tables.
///
/// Source: docs/explanation/networking.md, "Firewalls and other software".
const DOCUMENTED: &[Documented] = &[
    Documented {
        suffix: "net/ipv4/ip_forward",
        transitions: &[("0", "7"), ("7", "0")],
        reason: "containers need forwarding, and 7 marks the setting as wharfie's own",
    },
    Documented {
        suffix: "/forwarding",
        transitions: &[("0", "7"), ("7", "0")],
        reason: "the same setting for IPv6, and the kernel's copy of it for each interface",
    },
    Documented {
        suffix: "net/ipv4/conf/all/accept_redirects",
        transitions: &[("1", "0")],
        reason: "the kernel turns it off when forwarding is turned on",
    },
    Documented {
        suffix: "/accept_ra",
        transitions: &[("1", "2")],
        reason: "a host that forwards IPv6 would otherwise lose its default route",
    },
];

/// A fact that differs. `None` means that it does not exist.
pub(super) struct Change<'a> {
    pub(super) name: &'a str,
    pub(super) before: Option<&'a str>,
    pub(super) after: Option<&'a str>,
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name;
        match (self.before, self.after) {
            (Some(before), Some(after)) => write!(f, "{name} was `{before}` and is `{after}`"),
            (None, Some(after)) => write!(f, "{name} is new: `{after}`"),
            (_, None) => write!(f, "{name} is gone"),
        }
    }
}

pub(super) fn changes<'a>(before: &'a Facts, after: &'a Facts) -> Vec<Change<'a>> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let all = names.into_iter().map(|name| Change {
        name,
        before: before.get(name).map(String::as_str),
        after: after.get(name).map(String::as_str),
    });
    all.filter(|change| change.before != change.after).collect()
}

pub(super) fn is_damage(part: Part, change: &Change<'_>) -> bool {
    if part != Part::Sysctls {
        return true;
    }
    // Sysctls come and go with interfaces and kernel modules.
    let Some(transition) = change.before.zip(change.after) else {
        return false;
    };
    !DOCUMENTED.iter().any(|documented| {
        change.name.ends_with(documented.suffix) && documented.transitions.contains(&transition)
    })
}

/// Returns the parts that a command line may change because it uses an administrator's tool.
pub(super) fn administered_by(line: &str) -> Vec<Part> {
    let words = || line.split(|c: char| c.is_whitespace() || ";&|()'\"".contains(c));
    let uses = |tools: &[&str]| words().any(|word| tools.contains(&word));
    let sets_sysctls = uses(&["sysctl", "hostname"]) || line.contains("/proc/sys/");
    let parts = [
        (Part::Mounts, uses(&["mount", "umount"])),
        (Part::Sysctls, sets_sysctls),
        (Part::Firewall, line.contains("flush ruleset")),
    ];
    let used = parts.into_iter().filter(|(_, is_used)| *is_used);
    used.map(|(part, _)| part).collect()
}

/// Applies the test's own changes to what is expected. Earlier damage to other facts still shows.
pub(super) fn adopt(part: Part, expected: &mut Facts, before: &Facts, after: &Facts) {
    for change in changes(before, after) {
        match change.after {
            Some(value) => expected.insert(change.name.to_owned(), value.to_owned()),
            None => expected.remove(change.name),
        };
    }
    if part == Part::Sysctls {
        // The settings of a cable that was plugged in after the boot are watched from now on.
        for (name, value) in after {
            (expected.entry(name.clone())).or_insert_with(|| value.clone());
        }
    }
}
