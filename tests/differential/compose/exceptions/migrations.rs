//! Intended differences after a migration has failed.

use super::{Scene, fact};
use crate::compose::project::SERVICES;
use crate::intended::intended;
use crate::probe::Difference;

impl Scene<'_> {
    pub(super) fn has_handled_migration_differently(&self, differences: &[Difference]) -> bool {
        if !self.has_failing_migration() {
            return false;
        }
        let holds_port = |service: &&str| {
            self.we_said(&format!("already published by service `{service}`"))
                && self.is_held_back_name(service)
        };
        if differences.iter().any(|it| self.is_held_back(it)) || SERVICES.iter().any(holds_port) {
            return intended("held-back");
        }
        if !self.they_said("didn't complete successfully") || self.ours.ran.code == 0 {
            return false;
        }
        let is_new_volume = |it: &Difference| it.name.contains("volume") && it.ours > it.theirs;
        if self.invocation.command() == "run" && differences.iter().all(is_new_volume) {
            return intended("run-creates-first");
        }
        if self.we_said("update failed") && differences.iter().any(|it| self.is_left_as_it_was(it))
        {
            return intended("migration-keeps-serving");
        }
        differences.iter().any(|it| self.has_started_regardless(it))
            && intended("migration-others-start")
    }

    pub(super) fn accepts_exit_code_of_migration(&self) -> bool {
        if !self.has_failing_migration() {
            return false;
        }
        let command = self.invocation.command();
        match (self.theirs.ran.code, self.ours.ran.code) {
            (0, 1) if command == "create" || self.invocation.has("--no-start") => {
                (self.we_said("waiting for it") || self.we_said("failed: dependency "))
                    && intended("held-back")
            }
            (0, 1) => self.we_said("exited with code 3") && intended("migration-exit-code"),
            (1, 0) if command == "start" => {
                let is_dependent = |it: &&str| self.requires_job(it) && self.has_container(it);
                self.they_said("didn't complete successfully")
                    && !SERVICES.iter().any(is_dependent)
                    && intended("migration-exit-code")
            }
            _ => false,
        }
    }

    /// Returns whether a service name or an alias may belong to a held-back container.
    pub(super) fn is_held_back_name(&self, name: &str) -> bool {
        (self.ours.definitions.keys())
            .any(|it| (name == "alias" || self.is_of(it, name)) && self.may_be_held_back(it))
    }

    pub(super) fn may_be_held_back(&self, container: &str) -> bool {
        self.has_failing_migration()
            && fact(self.ours, &format!("{container}: state")) == Some("created")
    }

    fn is_held_back(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        self.our_earlier.and_then(|it| fact(it, name)) == Some("created")
            && match (
                self.invocation.command(),
                theirs.as_deref(),
                ours.as_deref(),
            ) {
                ("stop" | "kill", Some("created"), None) => true,
                (_, Some("created"), None) => self.they_said("Found orphan containers"),
                ("rm", None, Some("created")) => self.we_said("is waiting to start"),
                ("restart", Some("running"), Some("created")) => self.ours.ran.code == 1,
                _ => false,
            }
    }

    /// Returns whether wharfie has kept a container that Docker Compose has replaced.
    fn is_left_as_it_was(&self, Difference { name, ours, .. }: &Difference) -> bool {
        name.ends_with(": created")
            && ours.is_some()
            && ours.as_deref() == self.our_earlier.and_then(|it| fact(it, name))
    }

    /// Returns whether only wharfie has started a container that does not require the migration.
    fn has_started_regardless(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let Some(container) = name.strip_suffix(": state") else {
            return false;
        };
        matches!(theirs.as_deref(), Some("created" | "exited"))
            && ours.as_deref() == Some("running")
            && (SERVICES.iter()).any(|it| self.is_of(container, it) && !self.requires_job(it))
    }

    /// Returns whether a chain of required dependencies leads from the service to `job`.
    fn requires_job(&self, service: &str) -> bool {
        let (files, _) = self.history.last().unwrap();
        (files.dependencies(service))
            .filter(|(_, options)| !options.contains("required: false"))
            .any(|(name, _)| name == "job" || self.requires_job(name))
    }

    fn has_failing_migration(&self) -> bool {
        self.mentions("program exit 3") && self.mentions("service_completed_successfully")
    }
}
