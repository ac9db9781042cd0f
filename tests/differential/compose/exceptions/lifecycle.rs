//! Intended differences in which containers a command starts or stops, and in their hooks.

use super::{Scene, fact};
use crate::compose::project::SERVICES;
use crate::intended::intended;
use crate::probe::Difference;

impl Scene<'_> {
    pub(super) fn has_started_or_stopped_differently(&self, differences: &[Difference]) -> bool {
        let command = self.invocation.command();
        let last_word = self.invocation.words.last().unwrap();
        if self.mentions("pre_stop") && differences.iter().any(is_left_paused) {
            return ["stop", "rm", "down"].contains(&command) && intended("pre-stop-paused");
        }
        if self.mentions("pre_stop") && self.they_said("unpause the container before exec") {
            return command == "restart" && intended("pre-stop-paused");
        }
        let has_run_hook = |it: &Difference| {
            let mentions =
                |files: &Option<String>| files.as_ref().is_some_and(|it| it.contains("stopping"));
            it.name.ends_with(": files /tmp") && mentions(&it.ours) && !mentions(&it.theirs)
        };
        // `links` and shared namespaces imply `restart: true`.
        let restarts = ["restart: true", "links", "service:db"];
        if restarts.iter().any(|it| self.mentions(it))
            && self.they_said(" Stopped")
            && self.they_said(" Recreated")
            && differences.iter().all(has_run_hook)
        {
            return intended("pre-stop-dependent");
        }
        if self.has_restarted_sharer_too_early(differences) {
            return intended("restart-sharers-in-order");
        }
        let only_we_started = self.only_we_started(differences);
        if command.ends_with("start")
            && SERVICES.contains(&last_word.as_str())
            && !self.invocation.has("--no-deps")
            && self.has_lost_a_dependency()
            && only_we_started.iter().any(|it| !self.is_of(it, last_word))
        {
            return intended("deployed-dependencies");
        }
        if command == "start"
            && self.mentions("replicas: 0")
            && only_we_started.iter().any(|it| self.is_of(it, "worker"))
        {
            return intended("start-zero-replicas");
        }
        if command == "restart" && differences.iter().any(|it| self.is_stopped_dependent(it)) {
            return intended("stopped-dependents");
        }
        if command.ends_with("start") && self.we_said("starts as soon as its dependencies") {
            return self.lacks_a_dependency() && intended("missing-dependency");
        }
        let is_left_created = |it: &Difference| it.ours.as_deref() == Some("created");
        if command == "restart"
            && self.we_said("failed: dependency ")
            && self.we_said(" is stopped")
            && differences.iter().any(is_left_created)
        {
            return intended("restart-created");
        }
        if command == "start" && self.we_said("has no container to start") {
            let named = self.invocation.words.last().unwrap();
            return !self.has_container(named) && intended("start-nothing");
        }
        if differences.iter().any(|it| self.is_started_by_create(it)) {
            return intended("create-paused");
        }
        false
    }

    /// Returns whether Docker Compose has restarted a container before the one whose network it
    /// shares, so that it has failed or has no network.
    fn has_restarted_sharer_too_early(&self, differences: &[Difference]) -> bool {
        let is_cut_off = |it: &Difference| it.name.contains(": resolves ") && it.theirs.is_none();
        self.invocation.command() == "restart"
            && self.mentions("service:db")
            && self.ours.ran.code == 0
            && (self.they_said("cannot join network of a non running")
                || self.they_said("/ns/net: no such file")
                || self.invocation.has("--no-deps") && differences.iter().all(is_cut_off))
    }

    /// Returns the containers that only wharfie has started or restarted with this command.
    fn only_we_started<'a>(&self, differences: &'a [Difference]) -> Vec<&'a str> {
        let now = Some(self.history.len().to_string());
        let started = differences.iter().filter(|it| it.ours == now);
        (started.filter_map(|it| it.name.strip_suffix(": started"))).collect()
    }

    /// Returns whether an edit has removed a dependency from the files.
    fn has_lost_a_dependency(&self) -> bool {
        let signs = ["{condition: ", "links", "volumes_from", "service:db"];
        signs.iter().any(|sign| self.has_lost(sign))
    }

    /// Returns whether only Docker Compose has started a stopped container that `restart SERVICE`
    /// does not name, because it has a dependency with `restart: true`.
    fn is_stopped_dependent(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let Some(container) = name.strip_suffix(": state") else {
            return false;
        };
        let is_named = |service: &str| self.invocation.words.iter().any(|word| word == service);
        let is_dependent = |service: &&str| {
            self.is_of(container, service)
                && !is_named(service)
                && (self.history.last())
                    .is_some_and(|(files, _)| files.has_restarting_dependency(service))
        };
        theirs.as_deref() == Some("running")
            && ours.as_deref() == self.our_earlier.and_then(|it| fact(it, name))
            && SERVICES.iter().any(|service| is_named(service))
            && SERVICES.iter().any(is_dependent)
    }

    /// Returns whether only Docker Compose has started a paused container, after both sides stopped
    /// it for a replaced dependency.
    fn is_started_by_create(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let Some(container) = name.strip_suffix(": state") else {
            return false;
        };
        (self.invocation.command() == "create" || self.invocation.has("--no-start"))
            && self.earlier.and_then(|it| fact(it, name)) == Some("paused")
            && (theirs.as_deref(), ours.as_deref()) == (Some("running"), Some("exited"))
            && self.they_said(&format!("Container {container} Stopped"))
    }

    /// Returns whether the dependency that wharfie waits for has no container with Docker Compose.
    fn lacks_a_dependency(&self) -> bool {
        let mut services = SERVICES.iter();
        services
            .any(|name| self.we_said(&format!("dependency {name} ")) && !self.has_container(name))
    }
}

fn is_left_paused(Difference { name, theirs, ours }: &Difference) -> bool {
    let values = (theirs.as_deref(), ours.as_deref());
    name.ends_with(": state") && matches!(values, (Some("paused"), Some("exited") | None))
}
