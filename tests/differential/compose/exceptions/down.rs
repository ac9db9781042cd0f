//! Intended differences in what `down` removes.

use super::Scene;
use crate::compose::project::SERVICES;
use crate::intended::intended;
use crate::probe::Difference;

impl Scene<'_> {
    pub(super) fn has_removed_differently(&self, differences: &[Difference]) -> bool {
        if self.invocation.command() != "down" {
            return false;
        }
        if differences.iter().any(is_removed_one_off) {
            return intended("down-one-offs");
        }
        let is_kept_network =
            |it: &Difference| it.name.starts_with("network ") && it.theirs.is_none();
        let last_word = self.invocation.words.last().unwrap();
        if SERVICES.contains(&last_word.as_str()) {
            return differences.iter().all(is_kept_network) && intended("down-service");
        }
        // `tool` is behind a profile, so `down` leaves its container alone.
        let keeps_tool =
            self.we_said(" Kept ") && super::fact(self.theirs, "shop-tool-1: created").is_some();
        if (keeps_tool || self.we_said("they and the networks are kept"))
            && differences.iter().all(is_kept_network)
        {
            return intended("down-stopped-orphans");
        }
        let is_removed_network =
            |it: &Difference| it.name.starts_with("network ") && it.ours.is_none();
        if differences.iter().all(is_removed_network) {
            return intended("down-unused-networks");
        }
        false
    }
}

fn is_removed_one_off(Difference { name, theirs, ours }: &Difference) -> bool {
    let is_one_off = theirs.as_deref() == Some("True");
    name.ends_with(": label com.docker.compose.oneoff") && is_one_off && ours.is_none()
}
