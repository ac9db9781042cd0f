//! Keeps two servers off one database's files.
//!
//! There is one rule, and every command is held to it: afterward, no two containers that run, or are to run, may serve
//! the same [`Files`]. It does not matter whether an update, a replica, another service or `run` brings the second one.
//!
//! | the two containers | verdict |
//! |---|---|
//! | both start a known server, or both run the same program | refused |
//! | one has the default command of an unknown image | a warning |
//! | one has another command, such as `psql` | allowed |

mod files;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::container::ContainerSpec;
use wharfie_model::database;
use wharfie_model::id::{NodeId, ServiceId};
use wharfie_model::service::{Service, UpdateOrder};
use wharfie_model::task::{DesiredState, TaskState};

use self::files::Files;
use super::CommandError;
use crate::assignment::filled_for_slot;
use crate::reconcile::{fencing, place, restart, slot};
use crate::state::{Change, State};

/// A container that runs, or is to run, with write access to a database's files.
struct Writer<'a> {
    service: &'a Service,
    slot: u32,
    container: Arc<ContainerSpec>,
    is_server: bool,
    /// The nodes that it may run on.
    nodes: BTreeSet<&'a NodeId>,
}

/// Two writers with the same files. They are one and the same if an update starts its successor first.
struct Overlap<'a> {
    files: Files,
    services: [&'a Service; 2],
    cause: Cause,
    is_certain: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    StartFirst,
    Replicas,
    OtherService,
}

/// Checks the changes of a command.
///
/// # Errors
///
/// Fails if they add a second server to a database's files.
pub(super) fn check(before: &State, after: &State, changes: &[Change]) -> Result<(), CommandError> {
    let changed = BTreeSet::from_iter(changes.iter().filter_map(|change| match change {
        Change::SetService(service) => Some(&service.id),
        Change::SetTask(task) => Some(&task.service),
        _ => None,
    }));
    if !changed
        .iter()
        .filter_map(|id| after.service(id))
        .any(|it| has_database(it))
    {
        return Ok(());
    }
    let Some(overlap) = added(before, after).into_iter().find(|it| it.is_certain) else {
        return Ok(());
    };
    let (files, [one, other]) = (&overlap.files, overlap.services);
    let (subject, remedy) = match overlap.cause {
        Cause::StartFirst => (
            format!("with `order: start-first`, the old and the new container of {one}"),
            "Use `order: stop-first` for this service.",
        ),
        Cause::Replicas => (
            format!("the replicas of {one}"),
            "Run one replica, or give each its own volume, such as `name: \"data-{{.Task.Slot}}\"`.",
        ),
        Cause::OtherService => (
            format!("{one} and {other}"),
            "Stop the one that is running, or give each its own volume. If you renamed a service, add `--remove-orphans`.",
        ),
    };
    Err(CommandError::DataProtection {
        problem: format!(
            "{subject} would both write to the database in {files}, which corrupts it"
        ),
        remedy: remedy.into(),
    })
}

/// Returns a warning for each service of the stack that may become a database's second server.
pub(crate) fn warnings(before: &State, after: &State, stack: &str) -> Vec<(String, String)> {
    let warning = |overlap: Overlap<'_>| {
        let [one, other] = overlap.services;
        let is_own =
            |(own, _): &(&Service, _)| own.stack.as_deref() == Some(stack) && !own.is_standalone();
        let (own, other) = [(other, one), (one, other)].into_iter().find(is_own)?;
        let text = format!(
            "it can write to the database in {}, and so can {other}: if both run a server, they corrupt it",
            overlap.files
        );
        Some((own.spec.name.clone(), text))
    };
    added(before, after)
        .into_iter()
        .filter_map(warning)
        .collect()
}

/// Returns the overlaps that only the later state has. An existing one must not prevent the command that ends it.
fn added<'a>(before: &State, after: &'a State) -> Vec<Overlap<'a>> {
    fn key(it: &Overlap<'_>) -> (Files, [ServiceId; 2], bool) {
        (
            it.files.clone(),
            it.services.map(|it| it.id.clone()),
            it.is_certain,
        )
    }
    let mut found = overlaps(after);
    if !found.is_empty() {
        let mut known = BTreeSet::from_iter(overlaps(before).iter().map(key));
        found.retain(|it| known.insert(key(it)));
    }
    found
}

fn overlaps(state: &State) -> Vec<Overlap<'_>> {
    let mut by_files = BTreeMap::<Files, Vec<Writer<'_>>>::new();
    for service in state.services.values().filter(|it| has_database(it)) {
        for (files, writer) in writers(state, service) {
            by_files.entry(files).or_default().push(writer);
        }
    }
    let mut found = Vec::new();
    for (files, writers) in by_files {
        for (index, one) in writers.iter().enumerate() {
            let others = writers.iter().skip(index);
            found.extend(others.filter_map(|other| overlap(&files, one, other)));
        }
    }
    found
}

fn overlap<'a>(files: &Files, one: &Writer<'a>, other: &Writer<'a>) -> Option<Overlap<'a>> {
    let (service, spec) = (one.service, &one.service.spec);
    let is_one_per_node = spec.mode.is_on_each_node() || spec.placement.max_replicas_per_node == 1;
    let cause = if service.id != other.service.id {
        let may_meet = files.is_shared()
            || files.is_volume() && !service.is_on_each_node() && !other.service.is_on_each_node()
            || !one.nodes.is_disjoint(&other.nodes);
        (may_meet && !is_replacing(service, other.service)).then_some(Cause::OtherService)?
    } else if one.slot == other.slot {
        starts_first(service).then_some(Cause::StartFirst)?
    } else {
        let are_apart = files.is_anonymous() || is_one_per_node && !files.is_shared();
        (!are_apart).then_some(Cause::Replicas)?
    };
    let is_same_program = program(&one.container) == program(&other.container)
        && !(one.is_ad_hoc() && other.is_ad_hoc());
    let is_certain = one.is_server && other.is_server || is_same_program;
    (is_certain || one.may_serve() && other.may_serve()).then(|| Overlap {
        files: files.clone(),
        services: [service, other.service],
        cause,
        is_certain,
    })
}

impl Writer<'_> {
    /// Returns whether this is a command such as `run db bash`, which users may well start twice.
    fn is_ad_hoc(&self) -> bool {
        self.service.is_standalone() && !self.may_serve()
    }

    fn may_serve(&self) -> bool {
        self.is_server || self.container.command.is_none() && self.container.entrypoint.is_none()
    }
}

fn program(container: &ContainerSpec) -> impl PartialEq {
    (&container.image, &container.entrypoint, &container.command)
}

/// Returns whether one service is leaving the stack of the other, which then waits for it.
fn is_replacing(one: &Service, other: &Service) -> bool {
    let waits_for = |new: &Service, old: &Service| old.removal.is_some() && !new.is_standalone();
    one.stack.is_some()
        && one.stack == other.stack
        && (waits_for(one, other) || waits_for(other, one))
}

fn starts_first(service: &Service) -> bool {
    let mut configs = service.spec.update.iter().chain(&service.spec.rollback);
    configs.any(|it| it.order == UpdateOrder::StartFirst) && service.spec.container_name.is_none()
}

fn has_database(service: &Service) -> bool {
    let mut specs = service.versions.values().chain([&service.spec]);
    specs.any(|spec| database::usage(&spec.container).is_some())
}

/// Returns the containers that a service is to run, and those that it still runs.
fn writers<'a>(state: &'a State, service: &'a Service) -> Vec<(Files, Writer<'a>)> {
    let wanted = wanted_slots(state, service).into_iter().map(|slot| {
        let last = slot::last(state, service, slot).filter(|it| it.version == service.version);
        (slot, service.version, last.and_then(|it| it.node.as_ref()))
    });
    // A container that is stopped or removed before it has started writes nothing.
    let running = state.service_tasks(&service.id).filter(|it| {
        fencing::may_be_running(it)
            && (it.desired == DesiredState::Running || it.status.state > TaskState::Ready)
    });
    let running = running.map(|it| (it.slot, it.version, it.node.as_ref()));
    let mut slots = BTreeMap::<(Files, u64), BTreeSet<u32>>::new();
    let writer = |(slot, version, node): (u32, u64, Option<&'a NodeId>)| {
        let spec = service.versions.get(&version).unwrap_or(&service.spec);
        let container = filled_for_slot(service.stack.as_deref().unwrap_or_default(), spec, slot);
        let usage = database::usage(&container)?;
        let files = files::of(state, service, &container, &usage.directories)?;
        // Clients and caches have anonymous volumes only because their image declares one.
        if files.is_anonymous() && (usage.is_cache || !usage.is_server) {
            return None;
        }
        // Two replicas on the same files show all that more of them would.
        let seen = slots.entry((files.clone(), version)).or_default();
        if seen.len() == 2 || !seen.insert(slot) {
            return None;
        }
        let eligible = state
            .nodes
            .values()
            .filter(|it| !place::violates_constraints(spec, it));
        let nodes = match node.filter(|_| !service.is_on_each_node()) {
            Some(node) => BTreeSet::from([node]),
            None => eligible.map(|it| &it.id).collect(),
        };
        let is_server = usage.is_server;
        Some((
            files,
            Writer {
                service,
                slot,
                container,
                is_server,
                nodes,
            },
        ))
    };
    wanted.chain(running).filter_map(writer).collect()
}

/// Returns the slots that get a running container without another command.
fn wanted_slots(state: &State, service: &Service) -> BTreeSet<u32> {
    if service.removal.is_some() {
        return BTreeSet::new();
    }
    if service.is_scheduled() {
        let is_stopped = service.job.as_ref().is_some_and(|it| it.is_stopped);
        return BTreeSet::from_iter((!is_stopped).then_some(1));
    }
    let mut slots = slot::active(state, service);
    if let Some((settings, replicas)) = service.spec.autoscaled()
        && !state.has_stopped_slots(&service.id)
    {
        slots.extend(replicas.saturating_add(1)..=settings.max.min(replicas.saturating_add(2)));
    }
    slots.retain(|slot| {
        slot::last(state, service, *slot).is_none_or(|task| {
            task.version != service.version
                || task.desired == DesiredState::Remove
                || !restart::is_final(state, task)
        })
    });
    slots
}
