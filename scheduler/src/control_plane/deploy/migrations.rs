//! Reruns completed migrations in a deployment.
//!
//! Docker Compose reruns all of them on every `up`. wharfie skips a migration only if its inputs
//! are known to be unchanged:
//!
//! | input | may differ |
//! |---|---|
//! | host files | on each `up`: the managers do not know their contents. A rollback does not restore older files |
//! | a dependency, direct or transitive | if it has been started since the migration completed, or is about to be: its data may be new |

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::container::MountSource;
use wharfie_model::dependency::{self, DependencyGraph};
use wharfie_model::deployment::DeploymentCause;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{DependencyCondition, Service};
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};

use crate::control_plane::services::is_up;
use crate::reconcile::{data, slot};
use crate::state::{Draft, State};

/// Adds a run for each `selected` migration that is due. The services have their new definitions already.
pub(in crate::control_plane) fn run_due(
    draft: &mut Draft<'_>,
    stack: &str,
    selected: &BTreeSet<String>,
    cause: DeploymentCause,
) {
    let state = draft.state();
    let migrations: Vec<Arc<Service>> = (selected.iter())
        .filter_map(|name| state.service_named(stack, name))
        // Most services are running, which saves the search for their dependents.
        .filter(|service| completed(state, service).next().is_some())
        .filter(|service| !service.is_scheduled() && service.spec.pre_start_of.is_none())
        .filter(|service| slot::is_one_shot(state, service))
        .cloned()
        .collect();
    if migrations.is_empty() {
        return;
    }
    let graph = DependencyGraph::new(state.stack_services(stack).map(|service| &*service.spec));
    let mut due = Vec::new();
    for migration in &migrations {
        let names = graph.with_dependencies([migration.spec.name.as_str()]);
        let inputs = || {
            names
                .iter()
                .filter_map(|name| state.service_named(stack, name))
        };
        let is_run_anyway = |other: &Arc<Service>| {
            cause == DeploymentCause::Up
                && mounts_host_files(other)
                && migrations.iter().any(|known| known.id == other.id)
        };
        let is_due = |task: &&Arc<Task>| {
            let has_changed = |other: &Arc<Service>| {
                other.id != migration.id && starts_after(state, other, selected, task)
            };
            task.version != migration.version
                || inputs().any(|other| is_run_anyway(other) || has_changed(other))
        };
        let tasks = completed(state, migration).filter(is_due);
        due.extend(tasks.map(|task| (migration, task.clone())));
    }
    for (migration, task) in due {
        if is_stranded(draft.state(), migration, &task) {
            slot::dismiss(draft, migration, &task);
        } else if task.version == migration.version {
            slot::run_again(
                draft,
                &task,
                WaitsFor::Dependencies,
                "its inputs may have changed",
            );
        }
    }
}

/// Returns whether this is a migration whose update is paused after an earlier version has completed.
pub(in crate::control_plane) fn has_paused_update(state: &State, service: &Service) -> bool {
    service.rollout.is_paused()
        && completed(state, service).any(|task| slot::is_superseded_migration(state, service, task))
}

/// Keeps a version that is being superseded from starting without its migrations, whose definitions
/// the deployment replaces. `before` is the state before the deployment.
pub(super) fn supersede(draft: &mut Draft<'_>, before: &State, service: &mut Service) {
    let versions = &mut service.rollout.barred_versions;
    versions.retain(|version| service.versions.contains_key(version));
    let Some(old) = (before.service(&service.id)).filter(|old| are_pending(before, old)) else {
        return;
    };
    let tasks = || (before.service_tasks(&old.id)).filter(|task| task.version == old.version);
    for task in tasks().filter(|task| slot::is_held_back(task)) {
        if !(slot::is_owner(before, task) && data::keeps_anonymous_volumes(old, task)) {
            slot::dismiss(draft, old, task);
        }
    }
    if !old.rollout.goes_back() && !tasks().any(|task| slot::has_run(task)) {
        versions.insert(old.version);
        // An update without replicas completes at once, which does not make it a rollback target.
        service.rollout.phase = RolloutPhase::Paused;
    }
}

/// Returns whether a server waits for a migration that has not completed in its current version. One
/// whose container a user has removed may have completed.
fn are_pending(state: &State, service: &Service) -> bool {
    let stack = service.stack.as_deref().unwrap_or_default();
    let is_pending = |migration: &Arc<Service>| {
        let has_completed = |number: u32| {
            state.service_tasks(&migration.id).any(|task| {
                (task.slot, task.version) == (number, migration.version)
                    && task.status.state == TaskState::Complete
            })
        };
        let removed = state.held_slots(&migration.id, &Hold::Removed);
        slot::layout(state, migration)
            .into_keys()
            .any(|number| !has_completed(number) && !removed.contains(&number))
    };
    let ends = DependencyCondition::ServiceCompletedSuccessfully;
    !service.is_job()
        && (service.spec.depends_on.iter())
            .filter(|(_, dependency)| dependency.condition == ends && dependency.required)
            .filter(|(name, _)| !service.rollout.skipped_dependencies.contains(*name))
            .filter_map(|(name, _)| state.service_named(stack, name))
            .any(|migration| !migration.is_scheduled() && is_pending(migration))
}

/// Returns the containers whose latest run has completed.
fn completed<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Arc<Task>> {
    state.service_tasks(&service.id).filter(|task| {
        task.status.state == TaskState::Complete
            && task.desired != DesiredState::Remove
            && slot::is_latest_run(state, task)
    })
}

/// Returns whether a dependency has a run that started after the migration's run ended, or gets one
/// in this deployment.
fn starts_after(
    state: &State,
    dependency: &Service,
    selected: &BTreeSet<String>,
    migration: &Task,
) -> bool {
    if dependency.is_scheduled() {
        return false;
    }
    let tasks = || state.service_tasks(&dependency.id);
    let is_in_place = |task: &Arc<Task>| {
        task.version == dependency.version
            && (is_up(task) || task.status.state == TaskState::Complete)
    };
    let will_start = selected.contains(&dependency.spec.name)
        && !slot::active(state, dependency).is_empty()
        && !tasks().any(is_in_place);
    will_start || tasks().any(|task| task.created_at > migration.status.at)
}

/// Returns whether only its anonymous volumes tie the container to a node that is down or drained,
/// for example because it uses a database image. As with a job, the next run gets new volumes on
/// another node. The old volumes are not deleted.
fn is_stranded(state: &State, migration: &Service, task: &Task) -> bool {
    let shares_with_it = |other: &Arc<Service>| {
        let mut owners = dependency::shared_with(&other.spec).into_iter();
        owners.any(|(_, owner)| owner == migration.spec.name)
    };
    let mut others = state.stack_services(migration.stack.as_deref().unwrap_or_default());
    task.status.anonymous_volumes
        && (state.unavailable_nodes()).any(|node| task.node.as_ref() == Some(node))
        && !others.any(shares_with_it)
}

fn mounts_host_files(service: &Service) -> bool {
    let mut mounts = service.spec.container.mounts.iter();
    mounts.any(|mount| matches!(mount.source, MountSource::Bind { .. }))
}

#[cfg(test)]
mod tests {
    use crate::control_plane::command::{
        Command, Dependents, DeployOptions, Recreate, RunningContainers, Start, Volumes,
    };
    use crate::control_plane::tests::world::{Fate, World, rollback_of, stack};

    const FILE: &str = "db d1 volume data
        migrate m1 needs db:started
        seed s1 needs migrate:completed
        web w1 needs seed:completed";

    /// Returns the services that the second `up` starts, in order.
    fn started(first: &str, between: Option<Command>, second: &str) -> String {
        started_by(first, between, up(second))
    }

    fn up(file: &str) -> Command {
        Command::Deploy {
            stack: stack("shop", file),
            options: DeployOptions::default(),
        }
    }

    fn started_by(first: &str, between: Option<Command>, last: Command) -> String {
        let mut world = World::new();
        world.fate("m1", Fate::Exit(0));
        world.fate("s1", Fate::Exit(0));
        world.fate("broken", Fate::Exit(1));
        world.up(first).unwrap();
        world.finish_update();
        if let Some(command) = between {
            world.command(command).unwrap();
            world.finish_update();
        }
        world.take_trace();
        world.command(last).unwrap();
        world.finish_update();
        let trace = world.take_trace();
        let steps = trace.split([',', '|']).map(str::trim);
        let names = steps.filter_map(|step| step.strip_prefix("start shop-")?.strip_suffix("-1"));
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_migration_with_the_same_inputs_does_not_run_again() {
        assert_eq!(started(FILE, None, FILE), "");
        assert_eq!(started(FILE, None, &FILE.replace("w1", "w2")), "web");
    }

    #[test]
    fn a_migration_runs_again_for_a_database_that_may_be_empty() {
        let renamed = FILE.replace("volume data", "volume other");
        assert_eq!(started(FILE, None, &renamed), "db migrate seed");
        let stop = Command::StopServices {
            stack: "shop".into(),
            services: vec!["db".into()],
            grace_seconds: None,
        };
        assert_eq!(started(FILE, Some(stop), FILE), "db migrate seed");
    }

    #[test]
    fn a_migration_runs_again_for_a_database_that_an_earlier_command_has_replaced() {
        let renamed = FILE.replace("volume data", "volume other");
        let only_db = Command::Deploy {
            stack: stack("shop", &renamed),
            options: DeployOptions {
                services: vec!["db".into()],
                ..DeployOptions::default()
            },
        };
        assert_eq!(started(FILE, Some(only_db), &renamed), "migrate seed");
        let with_broken_migration = up(&renamed.replace("m1", "broken"));
        assert_eq!(
            started(FILE, Some(with_broken_migration), &renamed),
            "migrate seed"
        );
    }

    #[test]
    fn a_rollback_runs_a_migration_again_for_a_database_that_may_be_empty() {
        let renamed = FILE.replace("volume data", "volume other");
        let after =
            |file: &str, services| started_by(FILE, Some(up(file)), rollback_of(services, None));
        assert_eq!(after(&renamed, &[]), "db migrate seed");
        // `seed` has been waiting for a migration of the new database.
        assert_eq!(
            after(&renamed.replace("m1", "broken"), &["migrate"]),
            "migrate seed"
        );
        assert_eq!(after(&FILE.replace("m1", "broken"), &["migrate"]), "seed");
        assert_eq!(after(&FILE.replace("w1", "w2"), &[]), "web");
    }

    #[test]
    fn a_rollback_does_not_run_a_migration_for_its_files() {
        let file = FILE.replace("m1", "m1 reads /sql");
        let update = up(&file.replace("w1", "w2"));
        assert_eq!(
            started_by(&file, Some(update), rollback_of(&[], None)),
            "web"
        );
    }

    /// Matches Docker Compose 5.5.1.
    #[test]
    fn a_migration_with_host_files_runs_before_each_update() {
        let file = FILE.replace("m1", "m1 reads /sql");
        assert_eq!(started(&file, None, &file), "migrate seed");
        let updated = file.replace("w1", "w2");
        assert_eq!(started(&file, None, &updated), "migrate seed web");
    }

    const V1: &str = "migrate m1\nweb w1 needs migrate:completed";
    const V2: &str = "migrate m2\nweb w2 needs migrate:completed";

    fn start(services: &[&str]) -> Command {
        Command::StartServices {
            stack: "shop".into(),
            services: services.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    fn restart() -> Command {
        Command::RestartServices {
            stack: "shop".into(),
            services: Vec::new(),
            grace_seconds: None,
            dependents: Dependents::Restart,
        }
    }

    fn stop() -> Command {
        Command::StopServices {
            stack: "shop".into(),
            services: Vec::new(),
            grace_seconds: None,
        }
    }

    fn up_v2(change: impl FnOnce(&mut DeployOptions)) -> Command {
        let mut options = DeployOptions::default();
        change(&mut options);
        let stack = stack("shop", V2);
        Command::Deploy { stack, options }
    }

    /// Returns the images of the containers that the command starts, sorted.
    fn images_started(world: &mut World, command: Command) -> String {
        world.wait(std::time::Duration::from_secs(1));
        let since = world.now;
        world.command(command).unwrap();
        world.finish_update();
        let state = world.plane.state();
        let mut images: Vec<&str> = (state.tasks.values())
            .filter(|task| task.status.started_at >= Some(since))
            .map(|task| &state.service_of(task).unwrap().versions[&task.version])
            .map(|spec| spec.container.image.as_str())
            .collect();
        images.sort_unstable();
        images.join(" ")
    }

    /// Returns a stack in which `m1` has completed, after commands in which `m2` fails.
    fn after_failure(commands: Vec<Command>) -> World {
        let mut world = World::new();
        world.fate("m1", Fate::Exit(0));
        world.fate("m2", Fate::Exit(1));
        for command in [up(V1)].into_iter().chain(commands) {
            images_started(&mut world, command);
        }
        world.fate("m2", Fate::Exit(0));
        world
    }

    #[test]
    fn start_and_restart_retry_the_migration_that_failed_in_an_update() {
        let create = || up_v2(|options| options.start = Start::Later);
        let no_recreate = up_v2(|options| options.recreate = Recreate::Never);
        for (before, command, expected) in [
            (vec![up(V2)], start(&[]), "m2"),
            (vec![up(V2)], start(&["migrate"]), "m2"),
            (vec![up(V2)], no_recreate, "m2"),
            (vec![up(V2)], restart(), "m2 w1"),
            (vec![up(V2), start(&[]), restart()], start(&[]), "m2"),
            (vec![up(V2), stop()], start(&[]), "m2 w1"),
            (vec![up(V2), stop()], restart(), "m2 w1"),
            (vec![create(), start(&[])], start(&[]), "m2 w2"),
            (vec![create(), start(&["web"])], start(&["web"]), "m2 w2"),
        ] {
            let case = format!("{command:?} after {} commands", before.len());
            let mut world = after_failure(before);
            assert_eq!(images_started(&mut world, command), expected, "{case}");
            let migration = world.plane.state().service_named("shop", "migrate");
            assert!(migration.unwrap().rollout.has_succeeded(), "{case}");
            assert!(!images_started(&mut world, up(V2)).contains('m'), "{case}");
        }
    }

    /// Tries every pair of commands after `up` and after `create`. None of them skips dependencies.
    #[test]
    fn no_commands_start_a_new_version_before_its_migration_has_succeeded() {
        let with = |start, recreate, replicas: Option<u32>| {
            up_v2(|options| {
                (options.start, options.recreate) = (start, recreate);
                options.scale.extend(replicas.map(|n| ("web".into(), n)));
            })
        };
        let remove = |service: &str| Command::RemoveStopped {
            stack: "shop".into(),
            services: vec![service.into()],
            running: RunningContainers::Stop,
            volumes: Volumes::Keep,
        };
        let create = |replicas| with(Start::Later, Recreate::default(), replicas);
        let commands = [
            ("up", up(V2)),
            ("create", create(None)),
            ("create --scale web=2", create(Some(2))),
            ("scale web=2", with(Start::Now, Recreate::Never, Some(2))),
            ("scale web=0", with(Start::Now, Recreate::Never, Some(0))),
            ("start", start(&[])),
            ("start web", start(&["web"])),
            ("restart", restart()),
            ("stop", stop()),
            ("rm -s web", remove("web")),
            ("rm -s migrate", remove("migrate")),
        ];
        for first in &commands[..2] {
            for second in &commands {
                for third in &commands {
                    let mut world = after_failure(Vec::new());
                    world.fate("m2", Fate::Exit(1));
                    for (_, command) in [first, second, third] {
                        let images = images_started(&mut world, command.clone());
                        assert!(
                            !images.contains("w2"),
                            "{}; {}; {}",
                            first.0,
                            second.0,
                            third.0
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn starting_an_old_dependent_does_not_retry_the_migration() {
        let mut world = after_failure(vec![up(V2), stop()]);
        assert_eq!(images_started(&mut world, start(&["web"])), "w1");

        // A dependency without containers has nothing to start for the first time.
        let file = |base: &str| format!("{base} needs idle:started\nidle i1");
        let mut world = World::new();
        world.fate("m1", Fate::Exit(0));
        world.fate("m2", Fate::Exit(1));
        let without_idle = |base: &str| {
            let mut options = DeployOptions::default();
            options.scale.insert("idle".into(), 0);
            let stack = stack("shop", &file(base));
            Command::Deploy { stack, options }
        };
        for command in [without_idle(V1), without_idle(V2), stop()] {
            images_started(&mut world, command);
        }
        assert!(!images_started(&mut world, start(&["web"])).contains('m'));
    }

    #[test]
    fn only_the_first_start_of_a_dependent_retries_the_migration() {
        for (other, is_retried) in [
            ("other o1", false),
            ("other o1 needs migrate:completed", true),
            ("other o1 needs web:started", true),
        ] {
            let create = Command::Deploy {
                stack: stack("shop", &format!("{V2}\n{other}")),
                options: DeployOptions {
                    services: vec!["other".into()],
                    start: Start::Later,
                    ..DeployOptions::default()
                },
            };
            let mut world = after_failure(vec![up(V2), stop(), create]);
            let images = images_started(&mut world, start(&["web", "other"]));
            assert_eq!(images.contains("m2"), is_retried, "{other}: {images}");
        }
    }

    #[test]
    fn a_failed_retry_keeps_the_completed_migration_and_starts_the_old_dependent() {
        let mut world = after_failure(vec![up(V2), stop()]);
        world.fate("m2", Fate::Exit(1));
        for command in [start(&[]), restart()] {
            let before = world.now;
            assert_eq!(images_started(&mut world, command), "m2 w1");
            // The failure belongs to this command.
            let migration = world.plane.state().service_named("shop", "migrate");
            let rollout = &migration.unwrap().rollout;
            assert!(rollout.is_paused() && rollout.started_at > before);
        }
        assert_eq!(images_started(&mut world, rollback_of(&[], None)), "");
    }

    #[test]
    fn no_version_of_a_migration_starts_after_a_failed_update_of_its_database() {
        let file = V1.replace("m1", "m1 needs db:started") + "\ndb d1";
        for command in [start(&[]), restart()] {
            let mut world = World::new();
            world.fate("migrate", Fate::Exit(0));
            world.fate("d2", Fate::Reject);
            for before in [up(&file), up(&file.replace('1', "2")), stop()] {
                images_started(&mut world, before);
            }
            assert_eq!(images_started(&mut world, command), "d1 w1");
        }
    }

    #[test]
    fn scale_does_not_retry_the_migration_that_failed_in_an_update() {
        let mut world = after_failure(vec![up(V2)]);
        let scale = up_v2(|options| {
            options.recreate = Recreate::Never;
            options.services = vec!["web".into()];
            options.scale.insert("web".into(), 2);
        });
        assert!(!images_started(&mut world, scale).contains('m'));
    }

    #[test]
    fn only_a_command_on_its_container_runs_a_replaced_migration() {
        for (is_stopped, command, expected) in [
            (false, start(&[]), "m2"),
            (false, restart(), "m2 w1"),
            (true, start(&[]), "m2 w1"),
            (true, restart(), "m2 w1"),
        ] {
            let mut world = after_failure(vec![up(V2)]);
            let old = crate::reconcile::slot::named(world.plane.state(), "shop-migrate-1");
            let container = old.unwrap().container.clone();
            let start_old = Command::StartContainer { container };
            assert_eq!(images_started(&mut world, start_old), "m1");
            if is_stopped {
                images_started(&mut world, stop());
            }
            assert_eq!(images_started(&mut world, command), expected);
        }
    }
}
