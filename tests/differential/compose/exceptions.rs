//! The differences from Docker Compose that are accepted, each under narrow conditions.
//!
//! Most concern a single fact. After some, the two sides are in different states, and the rest of
//! the case cannot be compared.

use super::case::{Files, Invocation};
use super::included;
use super::observe::{Outcome, is_anonymous};
use super::project::{ENV_FILES, SERVICES};
use crate::intended::intended;
use crate::mounts;
use crate::probe::Difference;

/// One command, with its outcome on both sides.
pub(super) struct Scene<'a> {
    /// Every command so far with its files, since a container may be from an earlier one.
    pub(super) history: &'a [(Files, &'a Invocation)],
    pub(super) invocation: &'a Invocation,
    /// Docker Compose's outcome of the previous command.
    pub(super) earlier: Option<&'a Outcome>,
    /// wharfie's outcome of the previous command.
    pub(super) our_earlier: Option<&'a Outcome>,
    pub(super) theirs: &'a Outcome,
    pub(super) ours: &'a Outcome,
}

impl Scene<'_> {
    pub(super) fn accepts(&self, difference: &Difference) -> bool {
        let [theirs, ours] = [&difference.theirs, &difference.ours].map(|it| it.as_deref());
        match difference.name.split_once(": ") {
            Some(("output", path)) if path.starts_with('/') => self.in_config(path, theirs, ours),
            Some((container, fact)) => {
                in_container(fact, theirs, ours) || self.in_project(container, fact, theirs, ours)
            }
            None if difference.name == "exit code" => self.accepts_exit_code(),
            None => difference.name == "output" && self.accepts_output(theirs, ours),
        }
    }

    /// Returns whether an intended difference has led to these, and will affect later commands.
    pub(super) fn has_diverged(&self, differences: &[Difference]) -> bool {
        // Docker Compose refuses these files whatever the command, so they come first.
        let has_failed = self.theirs.ran.code == 1;
        if has_failed && self.they_said("cannot override services.") && self.they_said(".x-note") {
            return intended("config-extension-types");
        }
        if has_failed && self.they_said("target /scratch already mounted as services.") {
            return intended("config-tmpfs-merge");
        }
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
        if self.we_said("they and the networks are kept") && differences.iter().all(is_kept_network)
        {
            return intended("down-stopped-orphans");
        }
        let is_removed_network =
            |it: &Difference| it.name.starts_with("network ") && it.ours.is_none();
        if command == "down" && differences.iter().all(is_removed_network) {
            return intended("down-unused-networks");
        }
        if differences.iter().any(|it| self.has_lost_tmpfs_mode(it)) {
            return intended("container-tmpfs-mode");
        }
        if differences.iter().any(|it| self.is_restarted_sharer(it)) {
            return intended("sharers-restart");
        }
        if self.mentions("pre_stop") && differences.iter().any(is_left_paused) {
            return ["stop", "rm", "down"].contains(&command) && intended("pre-stop-paused");
        }
        if self.mentions("pre_stop") && self.they_said("unpause the container before exec") {
            return command == "restart" && intended("pre-stop-paused");
        }
        if self.invocation.has("--no-deps")
            && self.invocation.has("--scale")
            && self.we_said("no such service")
        {
            return intended("scale-skipped-dependency");
        }
        let has_run_hook = |it: &Difference| {
            let mentions =
                |files: &Option<String>| files.as_ref().is_some_and(|it| it.contains("stopping"));
            it.name.ends_with(": files /tmp") && mentions(&it.ours) && !mentions(&it.theirs)
        };
        if self.mentions("restart: true")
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
        if self.mentions("volumes_from: ['db:ro']")
            && differences.iter().any(is_only_ours_read_only)
        {
            return intended("volumes-from-read-only");
        }
        if self.has_borrowed_content(differences) {
            return intended("secrets-in-memory");
        }
        if command == "run" && differences.iter().any(|it| self.is_volume_flag(it)) {
            return intended("run-volume-mode");
        }
        if (command == "run" || self.invocation.has("--no-deps"))
            && differences.iter().all(is_missing_resource)
        {
            return intended("unused-resources");
        }
        if command == "run" && differences.iter().all(has_kept_files) {
            return intended("anonymous-volumes-kept");
        }
        if differences.iter().any(|it| self.is_former_named_volume(it)) {
            return intended("anonymous-after-named");
        }
        if differences.iter().any(|it| self.is_formerly_borrowed(it)) {
            return intended("anonymous-after-borrowed");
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
        if self.has_kept_containers(differences) {
            return true;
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
        if self.theirs.ran.code != 1 {
            return false;
        }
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
        if self.they_said("is missing dependency") {
            return intended("missing-dependency");
        }
        command != "run"
            && self.mentions("pre_stop")
            && self.they_said("is not running")
            && intended("pre-stop-not-running")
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

    /// Returns whether only Docker Compose has passed on a secret or config through `volumes_from`.
    fn has_borrowed_content(&self, differences: &[Difference]) -> bool {
        let is_missing = |Difference { name, ours, .. }: &Difference| {
            ours.is_none() && (name.contains("/run/secrets") || name.ends_with("/settings"))
        };
        self.mentions("volumes_from") && differences.iter().all(is_missing)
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
            .any(|(old, new)| old != new);
        theirs.is_some()
            && *ours == Some(self.history.len().to_string())
            && values.map_or(is_edited, |(before, after)| {
                (before == "0") != (after == "0")
            })
            && self.mentions("mem_swappiness: 0")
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

    /// Returns whether a restart has changed the mode of a tmpfs on dockerd, and with it who can
    /// read and write there.
    fn has_lost_tmpfs_mode(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let Some((container, directory)) = name.split_once(": owner ") else {
            return false;
        };
        let mode = match (directory, ours.as_deref()) {
            ("/scratch", Some("0:0 700")) => "mode=700",
            ("/cache", Some("0:0 1770")) => "mode: 0o1770",
            _ => return false,
        };
        let when = |event| fact(self.theirs, &format!("{container}: {event}"));
        theirs.as_deref() == Some("0:0 755")
            && when("started") != when("created")
            && self.mentions(mode)
    }

    /// Returns whether only Docker Compose has given a new container the named volume of its
    /// predecessor, in place of an anonymous one.
    fn is_former_named_volume(&self, difference: &Difference) -> bool {
        let Some((container, directory)) = difference.name.split_once(": files ") else {
            return false;
        };
        let volume = |outcome: &Outcome| {
            outcome
                .volumes
                .get(&(container.into(), directory.into()))
                .cloned()
        };
        volume(self.theirs).is_some_and(|it| !is_anonymous(&it))
            && self.earlier.and_then(volume) == volume(self.theirs)
            && volume(self.ours).is_some_and(|it| is_anonymous(&it))
    }

    /// Returns whether only Docker Compose still shares an anonymous volume between two containers,
    /// after `volumes_from` was removed from the file.
    fn is_formerly_borrowed(&self, difference: &Difference) -> bool {
        let Some((container, directory)) = difference.name.split_once(": files ") else {
            return false;
        };
        let is_shared = |outcome: &Outcome| {
            let own = outcome.volumes.get(&(container.into(), directory.into()));
            let mut all = outcome.volumes.iter();
            own.is_some_and(|own| {
                is_anonymous(own) && all.any(|((other, _), name)| other != container && name == own)
            })
        };
        is_shared(self.theirs) && !is_shared(self.ours) && self.has_lost("volumes_from")
    }

    /// Returns whether only wharfie still has a completed migration whose successor has another name.
    fn is_renamed_migration(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        name.strip_suffix(": state")
            .is_some_and(|it| self.is_of(it, "job"))
            && (theirs.as_deref(), ours.as_deref()) == (None, Some("exited"))
            && self.has_container("job")
            && self.mentions("service_completed_successfully")
    }

    /// Returns whether Docker Compose has ignored the `:ro` of `run -v`.
    fn is_volume_flag(&self, difference: &Difference) -> bool {
        let target = difference.name.split_once(": mount ").map(|it| it.1);
        let flag = target.map(|target| format!(":{target}:ro"));
        let mut words = self.invocation.words.iter();
        is_only_ours_read_only(difference)
            && flag.is_some_and(|flag| words.any(|it| it.ends_with(&flag)))
    }

    /// Returns whether the dependency that wharfie waits for has no container with Docker Compose.
    fn lacks_a_dependency(&self) -> bool {
        let mut services = SERVICES.iter();
        services
            .any(|name| self.we_said(&format!("dependency {name} ")) && !self.has_container(name))
    }

    fn is_running(&self, service: &str) -> bool {
        (self.ours.definitions.keys()).any(|name| {
            self.is_of(name, service)
                && fact(self.ours, &format!("{name}: state")) == Some("running")
        })
    }

    fn has_container(&self, service: &str) -> bool {
        self.theirs.definitions.keys().any(|name| {
            let one_off = fact(
                self.theirs,
                &format!("{name}: label com.docker.compose.oneoff"),
            );
            self.is_of(name, service) && one_off != Some("True")
        })
    }

    fn accepts_output(&self, theirs: Option<&str>, ours: Option<&str>) -> bool {
        let (Some(theirs), Some(ours), "port") = (theirs, ours, self.invocation.command()) else {
            return false;
        };
        if self.are_bindings_of_one_port(theirs, ours) {
            return intended("port-several-bindings");
        }
        let is_unpublished = theirs == "IP:0 invalid" && ours.is_empty();
        (is_unpublished || theirs == ours.replace(['[', ']'], "")) && intended("port-output")
    }

    /// Returns whether two addresses have different host ports, on both of which Docker publishes
    /// the port that `port` asks for.
    fn are_bindings_of_one_port(&self, theirs: &str, ours: &str) -> bool {
        let (Some((_, theirs)), Some((_, ours))) = (theirs.rsplit_once(':'), ours.rsplit_once(':'))
        else {
            return false;
        };
        let [.., service, target] = self.invocation.words.as_slice() else {
            return false;
        };
        let protocol = if self.invocation.words.iter().any(|it| it.ends_with("udp")) {
            "udp"
        } else {
            "tcp"
        };
        let publishes = |container: &str, port: &str| {
            let name = format!("{container}: publishes {port} as {target}/{protocol}");
            fact(self.theirs, &name).is_some()
        };
        let mut containers = self.theirs.definitions.keys();
        theirs != ours
            && containers
                .any(|it| self.is_of(it, service) && publishes(it, theirs) && publishes(it, ours))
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

    fn accepts_exit_code(&self) -> bool {
        match (
            self.invocation.command(),
            self.theirs.ran.code,
            self.ours.ran.code,
        ) {
            ("pause" | "unpause", 1, 0) => intended("pause-twice"),
            ("port", 0, 1) => self.theirs.ran.stdout == "invalid IP:0\n" && intended("port-output"),
            ("run", 1, 125) => intended("run-exit-code"),
            ("start", 0, 1) => self.we_said("no container found") && intended("start-nothing"),
            _ => false,
        }
    }

    fn in_config(&self, path: &str, theirs: Option<&str>, ours: Option<&str>) -> bool {
        if let Some(name) = path.strip_prefix("/services/db/environment/") {
            return self.is_included_variable(name);
        }
        if let Some(name) = path.strip_prefix("/services/tool/labels/") {
            return theirs.is_none() && self.is_skipped_label(name);
        }
        match (theirs, ours) {
            (None, Some(_)) if path.contains("/x-") => intended("config-extensions"),
            (Some("null"), None) if path.ends_with("/exec/command") => {
                intended("config-empty-hook")
            }
            (Some(_), None) if path.ends_with("/label_file") => intended("config-label-file"),
            (None, Some("\"0\"")) if path.ends_with("/mem_swappiness") => intended("zero-values"),
            (Some("{}"), Some("0")) if path.contains("/ulimits/") => intended("zero-values"),
            (Some(source), None) => {
                path.split_once("/build/secrets/")
                    .is_some_and(|(service, _)| {
                        let first = format!("output: {service}/build/secrets/0/source");
                        fact(self.ours, &first) == Some(source)
                            && intended("config-repeated-secret")
                    })
            }
            _ => false,
        }
    }

    /// Returns whether a variable of `db` may come from the env file of the included project.
    fn is_included_variable(&self, name: &str) -> bool {
        let mut history = self.history.iter();
        history.any(|(files, invocation)| included::own_variables(files, invocation).contains(name))
            && intended("include-variables")
    }

    /// Returns whether a label may be from a `label_file` of `tool`, which Docker Compose skips if
    /// only its name enables the service.
    fn is_skipped_label(&self, name: &str) -> bool {
        self.history.iter().any(|(files, invocation)| {
            let mut variables = ENV_FILES.iter().flat_map(|file| files.variables(file));
            invocation.has("tool")
                && !invocation.global_options.contains(&"*")
                && files.mention("label_file")
                && variables.any(|it| it.0 == name)
        }) && intended("label-file-profiles")
    }

    /// Returns whether a container, or the `output` of the command, belongs to the service.
    fn is_of(&self, container: &str, service: &str) -> bool {
        let label = format!("{container}: label com.docker.compose.service");
        let found = fact(self.theirs, &label).or_else(|| fact(self.ours, &label));
        found.map_or(self.invocation.has(service), |found| found == service)
    }

    fn in_project(
        &self,
        container: &str,
        fact: &str,
        theirs: Option<&str>,
        ours: Option<&str>,
    ) -> bool {
        if let Some(name) = fact.strip_prefix("env ") {
            return self.is_of(container, "db") && self.is_included_variable(name);
        }
        if let Some(name) = fact.strip_prefix("label ") {
            return theirs.is_none()
                && self.is_of(container, "tool")
                && self.is_skipped_label(name);
        }
        match (fact, theirs, ours) {
            ("started", Some(_), Some(_)) if self.is_of(container, "job") => {
                self.mentions("service_completed_successfully") && intended("migration-once")
            }
            ("files /tmp", Some(theirs), Some(ours)) => {
                let others = |files| str::split_whitespace(files).filter(|it| !it.contains("-by-"));
                others(theirs).eq(others(ours))
                    && self.has_changed_hooks()
                    && intended("deployed-hooks")
            }
            ("files /host", Some(theirs), Some(ours)) => {
                let only_creates = |(files, it): &(Files, &Invocation)| {
                    (it.command() == "create" || it.has("--no-start")) && files.mention("./host:")
                };
                let others = ours.split_whitespace().filter(|it| *it != "host");
                others.eq(theirs.split_whitespace())
                    && self.history.iter().any(only_creates)
                    && intended("create-bind-source")
            }
            ("predecessor", None, Some("exited")) if self.is_of(container, "job") => {
                self.mentions("service_completed_successfully") && intended("migration-kept")
            }
            ("status CapEff" | "status CapPrm", Some("0000000000000000"), Some(_)) => {
                self.invocation.command() == "exec"
                    && container == "output"
                    && self.invocation.has("0:50")
                    && self.mentions("no-new-privileges")
                    && intended("container-exec-root")
            }
            ("hosts ID private", None, Some(_)) => {
                let stops = ["stop", "kill", "rm", "down"];
                let has_stopped =
                    (self.history.iter()).any(|(_, it)| stops.contains(&it.command()));
                has_stopped && self.mentions("service:db") && intended("stopped-owner-hosts")
            }
            // The resolver belongs to the owner of the network namespace. Docker has none here.
            ("resolver", None, Some("does not answer")) => {
                self.mentions("service:db")
                    && self.mentions("network_mode: none")
                    && !self.is_running("db")
                    && intended("container-resolver")
            }
            ("resolves linked", None, Some(_)) => {
                let created = self::fact(self.theirs, &format!("{container}: created"));
                let skips = |(number, (_, it)): (usize, &(Files, &Invocation))| {
                    it.has("--no-deps") && created == Some(&*number.to_string())
                };
                (1..).zip(self.history).any(skips) && intended("late-links")
            }
            ("resolves worker", None, Some(_)) => {
                let scales = |(_, it): &(Files, &Invocation)| it.has("worker=2");
                (self.mentions("replicas") || self.history.iter().any(scales))
                    && intended("service-names")
            }
            ("cgroup memory/memory.swappiness", _, Some("0")) => {
                self.mentions("mem_swappiness: 0") && intended("zero-values")
            }
            _ => false,
        }
    }

    /// Returns whether the commands so far may have seen different hooks in the files.
    fn has_changed_hooks(&self) -> bool {
        let hooks = |(files, invocation): &(Files, &Invocation)| {
            let text: String = files.render().into_values().collect();
            let is_hook = |line: &&str| line.contains("post_start") || line.contains("pre_stop");
            let lines: String = text.lines().filter(is_hook).collect();
            let options = invocation.global_options.iter().copied();
            (
                lines,
                options
                    .filter(|it| it.contains(".yaml"))
                    .collect::<String>(),
            )
        };
        let mut pairs = self.history.windows(2);
        pairs.any(|pair| hooks(&pair[0]) != hooks(&pair[1]))
    }

    /// Returns how often the files contain the text, for each pair of consecutive commands.
    fn counts(&self, text: &str) -> impl Iterator<Item = (usize, usize)> {
        let count = move |(files, _): &(Files, &Invocation)| -> usize {
            let rendered = files.render().into_values();
            rendered.map(|file| file.matches(text).count()).sum()
        };
        (self.history.windows(2)).map(move |pair| (count(&pair[0]), count(&pair[1])))
    }

    /// Returns whether an edit has removed the text from a file.
    fn has_lost(&self, text: &str) -> bool {
        self.counts(text).any(|(old, new)| new < old)
    }

    fn mentions(&self, text: &str) -> bool {
        self.history.iter().any(|(files, _)| files.mention(text))
    }

    fn they_said(&self, text: &str) -> bool {
        self.theirs.ran.stderr.contains(text)
    }

    fn we_said(&self, text: &str) -> bool {
        self.ours.ran.stderr.contains(text)
    }
}

fn fact<'a>(outcome: &'a Outcome, name: &str) -> Option<&'a str> {
    outcome.facts.0.get(name).map(String::as_str)
}

fn is_removed_one_off(Difference { name, theirs, ours }: &Difference) -> bool {
    let is_one_off = theirs.as_deref() == Some("True");
    name.ends_with(": label com.docker.compose.oneoff") && is_one_off && ours.is_none()
}

/// Returns whether the difference concerns a container that only wharfie shows as exited.
fn is_failed_first_start(Difference { name, theirs, ours }: &Difference) -> bool {
    let values = (theirs.as_deref(), ours.as_deref());
    name.ends_with(": state") && values == (Some("created"), Some("exited"))
        || name.ends_with(": exit code") && matches!(values, (None, Some("125" | "126" | "127")))
}

fn is_left_paused(Difference { name, theirs, ours }: &Difference) -> bool {
    let values = (theirs.as_deref(), ours.as_deref());
    name.ends_with(": state") && matches!(values, (Some("paused"), Some("exited") | None))
}

/// Returns whether only Docker Compose has this network or volume.
fn is_missing_resource(Difference { name, ours, .. }: &Difference) -> bool {
    ours.is_none() && (name.starts_with("network ") || name.starts_with("volume "))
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
        ("limit core file size", Some(theirs), Some("0 unlimited")) => {
            theirs.ends_with(" unlimited") && intended("container-ulimits")
        }
        ("resolv.conf nameserver", Some(_), Some("127.0.0.11")) => intended("container-resolver"),
        ("resolv.conf options", _, Some(ours)) => {
            let own = ours.strip_suffix("ndots:0").map(str::trim);
            own == Some(theirs.unwrap_or_default()) && intended("container-resolver")
        }
        ("mount /sys/fs/cgroup", Some(_), Some(ours)) => {
            ours.starts_with("ro,") && intended("container-own-mounts")
        }
        _ => mounts::accepts(fact, theirs, ours),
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
