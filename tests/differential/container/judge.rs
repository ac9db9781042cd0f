//! Decides whether a container that wharfie ran is the same as dockerd's.

use super::generate::Case;
use super::lab::Observed;
use crate::intended::intended;
use crate::mounts;
use crate::probe::{Difference, Facts};

/// dockerd 20.10 predates `CAP_PERFMON` and the capabilities after it.
const CAPABILITIES_OF_DOCKERD: u64 = (1 << 38) - 1;

/// Describes each difference that is not intended.
pub(super) fn faults(case: &Case, theirs: &Observed, ours: &Observed) -> Vec<String> {
    let mut differences = match (theirs, ours) {
        (Ok(theirs), Ok(ours)) => corrected(theirs).differences(ours),
        (Err(_), Err(_)) => return Vec::new(),
        // dockerd 20.10 cannot add all capabilities on a machine that lacks one itself.
        (Err(error), _) if error.contains("unable to apply caps") => return Vec::new(),
        (Ok(_), Err(error)) => return vec![format!("only dockerd runs it: {error}")],
        (Err(error), Ok(_)) => return vec![format!("only dockerd refuses it: {error}")],
    };
    differences.retain(|it| !is_accepted(case, it));
    let names: Vec<String> = differences.iter().map(|it| it.name.clone()).collect();
    // It is enough to report once what the container's program and an `exec` both see.
    let is_repeated = |it: &&Difference| {
        let name = it.name.strip_prefix("exec ");
        name.is_some_and(|name| names.iter().any(|other| other == name))
    };
    let distinct = differences.iter().filter(|it| !is_repeated(it));
    distinct.map(Difference::to_string).collect()
}

/// Debian 12's runc sometimes raises the soft limit for open files of an `exec` to the hard limit.
/// The `exec` should have the container's limits.
fn corrected(dockerd: &Facts) -> Facts {
    let mut facts = dockerd.clone();
    facts.set("exec limit open files", &dockerd.0["limit open files"]);
    facts
}

fn is_accepted(case: &Case, difference: &Difference) -> bool {
    let name = difference.name.trim_start_matches("exec ");
    let [theirs, ours] = [&difference.theirs, &difference.ours].map(|it| it.as_deref());
    let is_on_network = |name| case.has(&format!("--network {name}"));
    let is_bridged_or_alone = !["four", "dual", "host"].into_iter().any(is_on_network);
    match (name, theirs, ours) {
        ("limit open files", _, Some(ours)) if !case.has("--ulimit nofile") => {
            ours.starts_with("1024 ") && intended("container-ulimits")
        }
        ("limit core file size", Some(theirs), Some("0 unlimited"))
            if !case.has("--ulimit core") =>
        {
            theirs.ends_with(" unlimited") && intended("container-ulimits")
        }
        ("resolv.conf nameserver", _, Some("127.0.0.11")) if is_bridged_or_alone => {
            intended("container-resolver")
        }
        ("resolv.conf options", _, Some(ours)) if is_bridged_or_alone => {
            ours.strip_suffix(" ndots:0") == theirs && intended("container-resolver")
        }
        // Each engine has its own bridges.
        _ if name.starts_with("exists /sys/class/net/") => case.has("--network host"),
        _ if name.starts_with("hosts ") && !name.starts_with("hosts extra") => {
            case.has("--network host") && case.has("--add-host") && intended("container-hosts")
        }
        ("hosts extra private", Some(_), None) | ("hosts extra 127.0.0.1", None, Some(_)) => {
            case.has("--add-host extra:host-gateway")
                && (is_on_network("host") || is_on_network("none"))
                && intended("container-host-gateway")
        }
        ("mount /sys/fs/cgroup", Some(_), Some(ours)) if ours.contains("tmpfs") => {
            ours.starts_with("rw") == case.has("--privileged") && intended("container-own-mounts")
        }
        (_, Some(theirs), Some(ours)) if name.starts_with("status Cap") => {
            let [theirs, ours] = [theirs, ours].map(|it| u64::from_str_radix(it, 16).unwrap());
            let has_all = case.has("--privileged") || case.has("--cap-add ALL");
            has_all && ours & CAPABILITIES_OF_DOCKERD == theirs
        }
        _ => mounts::accepts(name, theirs, ours),
    }
}
