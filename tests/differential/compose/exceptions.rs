//! The differences from Docker Compose that are accepted, each under narrow conditions.
//!
//! Most concern a single fact. After some, the two sides are in different states, and the rest of
//! the case cannot be compared.

use super::case::{Files, Invocation};
use super::project::SERVICES;
use super::side::Outcome;
use crate::intended::intended;
use crate::probe::Difference;

/// One command, with its outcome on both sides.
pub(super) struct Scene<'a> {
    /// Every version of the files so far, since a container may be from an earlier one.
    pub(super) files: &'a [Files],
    pub(super) invocation: &'a Invocation,
    pub(super) theirs: &'a Outcome,
    pub(super) ours: &'a Outcome,
}

impl Scene<'_> {
    pub(super) fn accepts(&self, difference: &Difference) -> bool {
        let [theirs, ours] = [&difference.theirs, &difference.ours].map(|it| it.as_deref());
        match difference.name.split_once(": ") {
            Some(("output", path)) if path.starts_with('/') => in_config(path, theirs, ours),
            Some((container, fact)) => {
                in_container(fact, theirs, ours) || self.in_project(container, fact, theirs, ours)
            }
            None => difference.name == "exit code" && self.accepts_exit_code(),
        }
    }

    /// Returns whether an intended difference has led to these, and will affect later commands.
    pub(super) fn has_diverged(&self, differences: &[Difference]) -> bool {
        let command = self.invocation.command();
        if command == "down" && differences.iter().any(is_removed_one_off) {
            return intended("down-one-offs");
        }
        let is_kept_network =
            |it: &Difference| it.name.starts_with("network ") && it.theirs.is_none();
        let last_word = self.invocation.words.last().unwrap();
        if command == "down" && SERVICES.contains(&last_word.as_str()) {
            return differences.iter().all(is_kept_network) && intended("down-service");
        }
        if differences.iter().any(|it| self.is_restarted_sharer(it)) {
            return intended("sharers-restart");
        }
        if self.mentions("volumes_from: ['db:ro']")
            && differences.iter().any(is_only_ours_read_only)
        {
            return intended("volumes-from-read-only");
        }
        if ["run", "scale"].contains(&command) && differences.iter().all(has_kept_files) {
            return intended("anonymous-volumes-kept");
        }
        if self.theirs.ran.code != 1 {
            return false;
        }
        if self.ours.ran.code != 0 && differences.iter().all(|it| it.ours.is_none()) {
            return intended("refused-up");
        }
        // Which containers Docker Compose changes before it fails is a matter of timing.
        if command.ends_with("pause") && self.ours.ran.code == 0 {
            return intended("pause-twice");
        }
        if self.they_said("is missing dependency") {
            return intended("missing-dependency");
        }
        // Docker Compose races to run the hook before a short-lived program exits.
        let has_lost_race = self.they_said("hook exited") || self.they_said("is not running");
        command == "run" && self.mentions("post_start") && has_lost_race
    }

    /// Returns whether only Docker Compose has replaced a container along with the `db` container.
    fn is_restarted_sharer(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let created = |db: &str| self.theirs.facts.0.get(&format!("{db}: created"));
        let db_created = ["shop-db-1", "named0", "renamed0"]
            .into_iter()
            .find_map(created);
        let is_with_db = ours.is_some() && theirs.as_ref() == db_created;
        let shares = self.mentions("service:db") || self.mentions("volumes_from");
        name.ends_with(": created") && is_with_db && shares
    }

    fn accepts_exit_code(&self) -> bool {
        match (
            self.invocation.command(),
            self.theirs.ran.code,
            self.ours.ran.code,
        ) {
            ("pause" | "unpause", 1, 0) => intended("pause-twice"),
            ("run", 1, 125) => intended("run-exit-code"),
            ("start", 0, 1) => self.we_said("no container found") && intended("start-nothing"),
            _ => false,
        }
    }

    fn in_project(
        &self,
        container: &str,
        fact: &str,
        theirs: Option<&str>,
        ours: Option<&str>,
    ) -> bool {
        match (fact, theirs, ours) {
            ("started", Some(_), Some(_))
                if container.contains("job") || container.ends_with("named1") =>
            {
                self.mentions("service_completed_successfully") && intended("migration-once")
            }
            ("cgroup memory/memory.swappiness", _, Some("0")) => {
                self.mentions("mem_swappiness: 0") && intended("zero-values")
            }
            _ => false,
        }
    }

    fn mentions(&self, text: &str) -> bool {
        self.files.iter().any(|files| files.mention(text))
    }

    fn they_said(&self, text: &str) -> bool {
        self.theirs.ran.stderr.contains(text)
    }

    fn we_said(&self, text: &str) -> bool {
        self.ours.ran.stderr.contains(text)
    }
}

fn is_removed_one_off(Difference { name, theirs, ours }: &Difference) -> bool {
    let is_one_off = theirs.as_deref() == Some("True");
    name.ends_with(": label com.docker.compose.oneoff") && is_one_off && ours.is_none()
}

fn is_only_ours_read_only(Difference { name, theirs, ours }: &Difference) -> bool {
    name.contains(": mount /") && theirs.as_deref() == Some("rw") && ours.as_deref() == Some("ro")
}

/// Returns whether a directory has all the files that it has with Docker Compose, and more.
fn has_kept_files(Difference { name, theirs, ours }: &Difference) -> bool {
    let (Some(theirs), Some(ours)) = (theirs, ours) else {
        return false;
    };
    let mut files = theirs.split_whitespace();
    let is_in_service = name.contains(": files /") && !name.starts_with("output");
    is_in_service && files.all(|file| ours.contains(file))
}

fn in_config(path: &str, theirs: Option<&str>, ours: Option<&str>) -> bool {
    match (theirs, ours) {
        (None, Some(_)) if path.contains("/x-") => intended("config-extensions"),
        (Some("null"), None) if path.ends_with("/exec/command") => intended("config-empty-hook"),
        (Some(_), None) if path.ends_with("/label_file") => intended("config-label-file"),
        (None, Some("\"0\"")) if path.ends_with("/mem_swappiness") => intended("zero-values"),
        (Some("{}"), Some("0")) if path.contains("/ulimits/") => intended("zero-values"),
        _ => false,
    }
}

/// Accepts what differs between the engines, whichever client created the container.
fn in_container(fact: &str, theirs: Option<&str>, ours: Option<&str>) -> bool {
    let is_content = fact.starts_with("mount /run/secrets/") || fact.ends_with("/settings");
    match (fact, theirs, ours) {
        (_, None, Some(_)) if fact.starts_with("label com.docker.s") => intended("swarm-labels"),
        (_, Some("ro"), Some(ours)) if is_content => {
            ours.starts_with("ro,") && intended("secrets-in-memory")
        }
        // Now and then, Go's runtime in runc 1.1 raises the soft limit that the file has set.
        ("limit open files", Some("900 900"), Some("500 900")) => true,
        ("limit open files", Some(theirs), Some(ours)) => {
            is_inherited(theirs) && ours.starts_with("1024 ") && intended("container-ulimits")
        }
        ("limit core file size", Some(theirs), Some("0 0")) => {
            theirs.ends_with(" unlimited") && intended("container-ulimits")
        }
        ("resolv.conf nameserver", Some(_), Some("127.0.0.11")) => intended("container-resolver"),
        ("resolv.conf options", _, Some(ours)) => {
            let own = ours.strip_suffix("ndots:0").map(str::trim);
            own == Some(theirs.unwrap_or_default()) && intended("container-resolver")
        }
        ("mount /usr/sbin/docker-init", Some(_), None) => intended("container-init"),
        ("mount /proc/interrupts", None, Some(_)) => intended("container-own-mounts"),
        (
            "mount /proc/acpi"
            | "mount /proc/scsi"
            | "mount /sys/firmware"
            | "mount /sys/fs/cgroup",
            Some(_),
            Some(ours),
        ) => ours.starts_with("ro,") && intended("container-own-mounts"),
        // runc sets the mode of a tmpfs after mounting it. The `owner` facts compare the result.
        (_, Some(theirs), Some(ours)) if fact.starts_with("mount ") => {
            let options = ours.split(',').filter(|it| !it.starts_with("mode="));
            options.eq(theirs.split(','))
        }
        _ => false,
    }
}

/// Returns whether a limit for open files is higher than any that a generated file sets.
fn is_inherited(limits: &str) -> bool {
    let hard = limits
        .rsplit(' ')
        .next()
        .and_then(|it| it.parse::<u64>().ok());
    hard.is_some_and(|hard| hard > 2000)
}
