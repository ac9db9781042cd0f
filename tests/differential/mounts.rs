//! The differences between the mounts of the two engines, whichever client created the container.

use crate::intended::intended;

/// Returns whether a fact of the probe is about a mount, and differs as intended.
pub(crate) fn accepts(fact: &str, theirs: Option<&str>, ours: Option<&str>) -> bool {
    let Some(target) = fact.strip_prefix("mount ") else {
        return false;
    };
    match (target, theirs, ours) {
        ("/usr/sbin/docker-init", Some(_), None) => intended("container-init"),
        ("/proc/interrupts", None, Some(_)) => intended("container-own-mounts"),
        ("/proc/acpi" | "/proc/scsi" | "/sys/firmware", Some(_), Some(ours)) => {
            ours.starts_with("ro,") && intended("container-own-mounts")
        }
        // runc sets the mode of a tmpfs after mounting it. Other facts compare the result.
        (_, Some(theirs), Some(ours)) => {
            let options = ours.split(',').filter(|it| !it.starts_with("mode="));
            options.eq(theirs.split(','))
        }
        _ => false,
    }
}
