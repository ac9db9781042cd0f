//! Chooses the completed migrations that a deployment runs again.
//!
//! Docker Compose runs all of them with each `up`. That is left out only for a migration whose inputs are known to be the same:
//!
//! | input | may differ |
//! |---|---|
//! | files of the host | always: the managers do not know what is in them |
//! | a dependency, direct or not | if it is created, replaced or started: its data may be new |

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::control_plane::services::is_up;
use crate::dependency::DependencyGraph;
use crate::model::container::MountSource;
use crate::model::service::Service;
use crate::reconcile::slot;
use crate::state::State;

/// The names of the `selected` migrations that are due. `changed` has the services that are created or replaced.
pub(super) fn due(
    state: &State,
    stack: &str,
    selected: &BTreeSet<String>,
    changed: &BTreeSet<String>,
) -> BTreeSet<String> {
    let unchanged =
        (selected.difference(changed)).filter_map(|name| state.service_named(stack, name));
    let (migrations, others): (Vec<_>, Vec<_>) = unchanged.partition(|service| {
        // Most services run, and need no search for their dependents.
        !runs(state, service) && slot::is_one_shot(state, service)
    });
    if migrations.is_empty() {
        return BTreeSet::new();
    }
    let starts = |service: &&Arc<Service>| {
        !runs(state, service) && !service.is_job() && !slot::active(state, service).is_empty()
    };
    let with_files = migrations
        .iter()
        .copied()
        .filter(|service| mounts_host_files(service));
    let differing: BTreeSet<&String> = (others.into_iter().filter(starts).chain(with_files))
        .map(|service| &service.spec.name)
        .chain(changed)
        .collect();
    let graph = DependencyGraph::new(state.stack_services(stack).map(|service| &*service.spec));
    let names = migrations.iter().map(|service| &service.spec.name);
    names
        .filter(|name| {
            let inputs = graph.with_dependencies([name.as_str()]);
            inputs.iter().any(|input| differing.contains(input))
        })
        .cloned()
        .collect()
}

fn runs(state: &State, service: &Service) -> bool {
    state.service_tasks(&service.id).any(|task| is_up(task))
}

fn mounts_host_files(service: &Service) -> bool {
    let mut mounts = service.spec.container.mounts.iter();
    mounts.any(|mount| matches!(mount.source, MountSource::Bind { .. }))
}

#[cfg(test)]
mod tests {
    use crate::control_plane::command::Command;
    use crate::control_plane::tests::world::{Fate, World};

    const FILE: &str = "db d1 volume data
        migrate m1 needs db:started
        seed s1 needs migrate:completed
        web w1 needs seed:completed";

    /// The services that start with the second `up`, in their order.
    fn started(first: &str, between: Option<Command>, second: &str) -> String {
        let mut world = World::new();
        world.fate("migrate", Fate::Exit(0));
        world.fate("seed", Fate::Exit(0));
        world.up(first).unwrap();
        world.finish_update();
        if let Some(command) = between {
            world.command(command).unwrap();
            world.settle();
        }
        world.take_trace();
        world.up(second).unwrap();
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

    /// As with Docker Compose 5.5.1.
    #[test]
    fn a_migration_with_files_of_the_host_runs_before_each_update() {
        let file = FILE.replace("m1", "m1 reads /sql");
        assert_eq!(started(&file, None, &file), "migrate seed");
        let updated = file.replace("w1", "w2");
        assert_eq!(started(&file, None, &updated), "migrate seed web");
    }
}
