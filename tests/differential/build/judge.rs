//! Decides whether two observations of an image agree.

use serde_json::Value;

use crate::intended::intended;
use crate::probe::{Difference, Facts};

/// The fields of an image's configuration that a Dockerfile sets.
const CONFIG: [&str; 12] = [
    "Cmd",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "Healthcheck",
    "Labels",
    "OnBuild",
    "Shell",
    "StopSignal",
    "User",
    "Volumes",
    "WorkingDir",
];

const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";

/// Generated times are before this one. A later time comes from the clock.
const CLOCK_SECONDS: i64 = 1_500_000_000;

pub(super) struct Image {
    /// The files that a container sees, such as `/t/a mode`, and the configuration.
    facts: Facts,
    /// The files that the last step saw before it ended, if it was a `RUN`.
    seen_by_step: Option<Facts>,
}

/// The promise that a comparison checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// An image has the files that its last step left.
    Step,
    /// A build with the cache equals one without it.
    Cache,
    /// An image is the same after `save` and `load` on another node.
    Transfer,
    /// An image is the same after `save` and `load` into dockerd.
    Export,
    /// An image equals the one that dockerd builds.
    Dockerd,
}

impl Image {
    /// Parses one or two outputs of `files describe`. Returns `None` if the first is incomplete.
    pub(super) fn parse(output: &str, config: &Value) -> Option<Self> {
        let (files, seen) = output.split_once("described\n")?;
        let mut facts = parse_files(files);
        for field in CONFIG {
            let value = config[field].to_string();
            if !["null", "[]", "{}", "\"\""].contains(&value.as_str()) {
                facts.set(format!("config {field}"), value);
            }
        }
        let seen_by_step = (!seen.is_empty()).then(|| parse_files(seen));
        Some(Self {
            facts,
            seen_by_step,
        })
    }

    /// Compares the files below `/t` with what the last step saw. Elsewhere, it had mounts.
    pub(super) fn differences_from_step(&self) -> Vec<Difference> {
        let Some(seen) = &self.seen_by_step else {
            return Vec::new();
        };
        let is_socket = |name: &str| {
            let kind = seen.0.get(&format!("{} type", split(name).0));
            kind.is_some_and(|kind| kind == "socket")
        };
        let mut expected = seen.clone();
        (expected.0).retain(|name, _| !(is_socket(name) && intended("build-sockets")));
        let mut differences = expected.differences(&self.facts);
        differences.retain(|it| is_generated(&it.name));
        differences
    }

    pub(super) fn differences(&self, ours: &Self, check: Check) -> Vec<Difference> {
        let mut differences = self.facts.differences(&ours.facts);
        differences.retain(|it| !self.accepts(it, check));
        differences
    }

    fn accepts(&self, difference: &Difference, check: Check) -> bool {
        let Difference { name, theirs, ours } = difference;
        let (path, property) = split(name);
        let kind = self.facts.0.get(&format!("{path} type"));
        let is_directory = kind.is_some_and(|kind| kind == "directory");
        match (property, check) {
            // The engine touches `/etc` when it creates a container.
            ("time", _) if !is_generated(name) => true,
            // As in BuildKit, the times of copied files are not part of the cache key.
            ("time", Check::Cache) => true,
            // dockerd sets the time again for each hard link, whose entry has only whole seconds.
            ("time", Check::Dockerd | Check::Export) if seconds(theirs) == seconds(ours) => true,
            // dockerd drops an attribute with an empty value when it loads an image.
            ("user.x", Check::Export) => theirs.as_deref() == Some("") && ours.is_none(),
            // dockerd sets a default ACL before it unpacks the directory's files, which inherit it.
            (ACCESS_ACL | DEFAULT_ACL, Check::Export) => {
                // A hard link shares the ACL that the file has inherited under its first name.
                let first_name = self.facts.0.get(&format!("{path} link"));
                theirs.is_none() && self.is_below_default_acl(first_name.map_or(path, |it| it))
            }
            ("time", Check::Dockerd) if is_directory && seconds(theirs) == Some(CLOCK_SECONDS) => {
                intended("build-directory-time")
            }
            _ => false,
        }
    }

    fn is_below_default_acl(&self, path: &str) -> bool {
        let mut directories = path.match_indices('/').map(|(end, _)| &path[..end]);
        directories.any(|it| self.facts.0.contains_key(&format!("{it} {DEFAULT_ACL}")))
    }
}

/// Returns the whole seconds of a time. All readings of the clock count as the same time.
fn seconds(time: &Option<String>) -> Option<i64> {
    let (seconds, _) = time.as_ref()?.split_once('.')?;
    Some(seconds.parse::<i64>().unwrap().min(CLOCK_SECONDS))
}

fn is_generated(name: &str) -> bool {
    name.starts_with("/t/") || name.starts_with("/t ")
}

/// Splits the name of a fact into a path and a property.
fn split(name: &str) -> (&str, &str) {
    name.rsplit_once(' ').unwrap()
}

fn parse_files(text: &str) -> Facts {
    let facts = text.lines().filter_map(|line| line.split_once(':'));
    let owned = facts.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Facts(owned.collect())
}
