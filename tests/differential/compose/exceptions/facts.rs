//! Intended differences in a single fact, which have no effect on later commands.

use super::{Scene, fact};
use crate::compose::case::{Files, Invocation};
use crate::compose::included;
use crate::compose::project::ENV_FILES;
use crate::intended::intended;
use crate::mounts;
use crate::probe::Difference;

impl Scene<'_> {
    pub(in crate::compose) fn accepts(&self, difference: &Difference) -> bool {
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

    fn accepts_exit_code(&self) -> bool {
        match (
            self.invocation.command(),
            self.theirs.ran.code,
            self.ours.ran.code,
        ) {
            ("pause" | "unpause", 1, 0) => intended("pause-twice"),
            ("port", 0, 1) => self.theirs.ran.stdout == "invalid IP:0\n" && intended("port-output"),
            ("run", 1, 125) => intended("run-exit-code"),
            ("start", 0, 1) if self.we_said("no container found") => intended("start-nothing"),
            _ => self.accepts_exit_code_of_migration(),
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
        if let (Some(name), None) = (fact.strip_prefix("resolves "), theirs)
            && self.is_held_back_name(name)
        {
            return intended("held-back");
        }
        match (fact, theirs, ours) {
            ("started", Some(_), Some(_)) if self.is_of(container, "job") => {
                self.mentions("service_completed_successfully") && intended("migration-once")
            }
            ("files /data" | "files /state", Some(_), None) => {
                self.may_be_held_back(container) && intended("held-back")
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
            ("resolves worker" | "resolves alias", None, Some(_)) => {
                let scales = |(_, it): &(Files, &Invocation)| it.has("worker=2");
                (self.mentions("replicas") || self.history.iter().any(scales))
                    && (fact == "resolves worker" || !self.is_running("worker"))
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

    fn is_running(&self, service: &str) -> bool {
        (self.ours.definitions.keys()).any(|name| {
            self.is_of(name, service)
                && fact(self.ours, &format!("{name}: state")) == Some("running")
        })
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
