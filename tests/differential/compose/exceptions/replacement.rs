//! Intended differences in which containers a command replaces or adds.

use super::{Scene, fact};
use crate::compose::project::SERVICES;
use crate::intended::intended;
use crate::probe::Difference;

impl Scene<'_> {
    pub(super) fn has_replaced_differently(&self, differences: &[Difference]) -> bool {
        if differences.iter().any(|it| self.is_restarted_sharer(it)) {
            return intended("sharers-restart");
        }
        if self.invocation.has("--no-recreate")
            && differences.iter().all(|it| it.name.ends_with(": restart"))
        {
            return intended("no-recreate-policy");
        }
        if differences.iter().any(|it| self.is_renamed_migration(it)) {
            return intended("migration-kept");
        }
        if differences.iter().any(|it| self.has_applied_zero(it)) {
            return intended("zero-values");
        }
        if self.invocation.has("--no-deps")
            && self.invocation.has("--scale")
            && self.we_said("no such service")
        {
            return intended("scale-skipped-dependency");
        }
        self.has_kept_containers(differences)
    }

    /// Returns whether wharfie has intentionally kept a container, or the definition of a service.
    fn has_kept_containers(&self, differences: &[Difference]) -> bool {
        let has = |word: &str| self.invocation.has(word);
        let now = self.history.len().to_string();
        let before = |name: &str| self.earlier?.definitions.get(name);
        let after = |name: &str| self.theirs.definitions.get(name);
        let only_theirs_replaced = differences.iter().filter_map(|it| {
            let is_kept = it.theirs.as_ref() == Some(&now) && it.ours.is_some();
            it.name.strip_suffix(": created").filter(|_| is_kept)
        });
        let replaced: Vec<&str> = only_theirs_replaced.collect();
        // A named service does not count as a dependency, and without names none does.
        let named = || SERVICES.into_iter().filter(|service| has(service));
        let forces_dependencies = has("--always-recreate-deps")
            && named().next().is_some()
            && (replaced.iter()).any(|it| !named().any(|service| self.is_of(it, service)));
        let is_forced = has("--force-recreate") || forces_dependencies || has("-V");
        if !replaced.is_empty() && !is_forced && replaced.iter().all(|it| before(it) == after(it)) {
            return intended("unchanged-container");
        }
        // A container whose `container_name` has changed is replaced under another name.
        let is_new = |name: &String| before(name).is_none();
        let is_renamed = (self.theirs.definitions.keys()).any(|name| {
            is_new(name) && !self.is_of(name, "worker") && !self.ours.definitions.contains_key(name)
        });
        if has("scale") && (is_renamed || !replaced.is_empty()) {
            return intended("scale-only");
        }
        // The service was deployed earlier, but has no containers.
        let returns = |it: &Difference| {
            let container = it.name.split_once(": ").map(|it| it.0);
            container.is_some_and(|name| before(name).is_none() && after(name).is_some())
        };
        let has_removed = (self.history.iter())
            .any(|(_, it)| ["rm", "down"].contains(&it.command()) || it.has("worker=0"));
        let was_empty = has_removed || self.mentions("replicas: 0");
        if has("scale") && was_empty && differences.iter().all(returns) {
            return intended("scale-only");
        }
        let is_added = before("shop-worker-1").is_some() && before("shop-worker-2").is_none();
        has("--no-recreate")
            && is_added
            && after("shop-worker-1") != after("shop-worker-2")
            && (differences.iter())
                .all(|it| it.name.starts_with("shop-worker-2: ") || it.name.contains(": files /"))
            && intended("scale-only")
    }

    /// Returns whether only wharfie has replaced a container, to set or unset `mem_swappiness: 0`.
    fn has_applied_zero(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let Some(container) = name.strip_suffix(": created") else {
            return false;
        };
        let setting = format!("{container}: cgroup memory/memory.swappiness");
        let before = self.our_earlier.and_then(|it| fact(it, &setting));
        let values = before.zip(fact(self.ours, &setting));
        // Only a running container shows its value.
        let is_edited = self
            .counts("mem_swappiness: 0")
            .any(|(old, new)| old != new)
            || (self.history.iter())
                .any(|(_, it)| it.global_options != self.invocation.global_options);
        theirs.is_some()
            && *ours == Some(self.history.len().to_string())
            && values.map_or(is_edited, |(before, after)| {
                (before == "0") != (after == "0")
            })
            && self.mentions("mem_swappiness: 0")
    }

    /// Returns whether only wharfie still has a completed migration whose successor has another name.
    fn is_renamed_migration(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        name.strip_suffix(": state")
            .is_some_and(|it| self.is_of(it, "job"))
            && (theirs.as_deref(), ours.as_deref()) == (None, Some("exited"))
            && self.has_container("job")
            && self.mentions("service_completed_successfully")
    }

    /// Returns whether only Docker Compose has replaced a container along with the `db` container, or
    /// only wharfie has restarted one along with it.
    fn is_restarted_sharer(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let of_db = |event: &str| {
            let mut names = ["shop-db-1", "named0", "renamed0"].into_iter();
            names.find_map(|db| self.theirs.facts.0.get(&format!("{db}: {event}")))
        };
        let is_with_db = match name.rsplit_once(": ") {
            Some((_, "created")) => theirs.as_ref() == of_db("created"),
            Some((_, "started")) => ours.as_ref() == of_db("started"),
            _ => false,
        };
        let shares = self.mentions("service:db") || self.mentions("volumes_from");
        theirs.is_some() && ours.is_some() && is_with_db && shares
    }
}
