//! Intended differences after a command that has failed with Docker Compose.

use super::Scene;
use crate::intended::intended;
use crate::probe::Difference;

impl Scene<'_> {
    pub(super) fn has_failed_differently(&self, differences: &[Difference]) -> bool {
        if self.theirs.ran.code != 1 {
            return false;
        }
        if self.they_said("cannot override services.") && self.they_said(".x-note") {
            return intended("config-extension-types");
        }
        if self.they_said("target /scratch already mounted as services.") {
            return intended("config-tmpfs-merge");
        }
        let command = self.invocation.command();
        let has_less = differences.iter().all(|it| it.ours.is_none());
        if self.ours.ran.code != 0 && (has_less || self.we_changed_nothing()) {
            return intended("refused-up");
        }
        // Which containers Docker Compose changes before it fails is a matter of timing.
        if command.ends_with("pause") && self.ours.ran.code == 0 {
            return intended("pause-twice");
        }
        if self.they_said("cannot start a paused container") {
            let only_creates = command == "create" || self.invocation.has("--no-start");
            return only_creates && intended("create-paused") || self.we_said(" is paused");
        }
        if self.ours.ran.code == 1 && differences.iter().all(is_failed_first_start) {
            return intended("failed-first-start");
        }
        if self.they_said("get: no such volume") && self.mentions("type: tmpfs") {
            return self.mentions("volumes_from") && intended("volumes-from-tmpfs");
        }
        // Docker has kept the ID of the replaced container whose network another one shares.
        if self.they_said("No such container: ") && self.mentions("service:db") {
            return self.ours.ran.code == 0 && intended("sharers-restart");
        }
        if self.they_said("is missing dependency") {
            return intended("missing-dependency");
        }
        command != "run"
            && self.mentions("pre_stop")
            && self.they_said("is not running")
            && intended("pre-stop-not-running")
    }

    /// Returns whether wharfie has the same containers as before, in the same states.
    fn we_changed_nothing(&self) -> bool {
        let is_life_cycle = |(name, _): &(&String, &String)| {
            let mut endings = [": created", ": started", ": state"].into_iter();
            endings.any(|ending| name.ends_with(ending))
        };
        let before = self.our_earlier.into_iter().flat_map(|it| &it.facts.0);
        (before.filter(is_life_cycle)).eq(self.ours.facts.0.iter().filter(is_life_cycle))
    }
}

/// Returns whether the difference concerns a container that only wharfie shows as exited.
fn is_failed_first_start(Difference { name, theirs, ours }: &Difference) -> bool {
    let values = (theirs.as_deref(), ours.as_deref());
    name.ends_with(": state") && values == (Some("created"), Some("exited"))
        || name.ends_with(": exit code") && matches!(values, (None, Some("125" | "126" | "127")))
}
