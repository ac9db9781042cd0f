//! Keeps a scope from reaching more than its grants through a service that somebody else has defined.
//!
//! Containers that share a namespace or volumes have each other's access. It does not matter which one names the other,
//! or how many are in between. So whatever is connected to a scope's service must be within that scope's grants.
//!
//! | when | what is compared | |
//! |---|---|---|
//! | a scope changes a service | its grants, with every version that may still run | [`review_changes`] |
//! | anybody changes a service, volume or network | the recorded authors, with the current definitions | [`check_authors`] |
//! | a container is assigned | the recorded authors, with the containers that it really joins, and those that have joined them | [`of_task`] |
//!
//! The last check covers what no command does, such as an automatic rollback, or an old container that is slow to stop. An administrator may start a standalone
//! container that joins anything, for example to debug it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use wharfie_model::container::{ContainerSpec, NamespaceMode, NetworkMode, Sibling};
use wharfie_model::dependency::shared_with;
use wharfie_model::id::{ContainerId, ServiceId};
use wharfie_model::join::Join;
use wharfie_model::service::{RestartCondition, Service, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task::{DesiredState, Task};

use super::review::Review;
use super::{Refusal, container, resources};
use crate::assignment::{joined_containers, spec_of};
use crate::reconcile::slot;
use crate::state::{Change, State};

/// The connections are followed for each container whenever it is assigned.
const MAX_CONNECTIONS: usize = 100;

/// A scope's service would get access beyond the scope's grants.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("service `{service}` was deployed with a token or from a source, whose {refusal}")]
pub struct Exposure {
    pub service: String,
    pub refusal: Refusal,
}

impl Exposure {
    /// Returns advice for the user.
    pub fn hint(&self) -> String {
        let service = &self.service;
        format!(
            "Remove `{service}`, or deploy it along with the rest as an administrator, with `--force-recreate`. \
             Or add the grants to the token or source, and let it deploy again."
        )
    }
}

/// Which definitions of a service count.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Versions {
    /// The current one, of the services that are neither being removed nor standalone.
    Current,
    /// All that run, or can run again without a command.
    All,
}

impl Versions {
    fn of<'a>(self, state: &State, service: &'a Service) -> Vec<&'a ServiceSpec> {
        let is_live = || state.service_tasks(&service.id).any(|it| slot::is_live(it));
        let may_restart = service.spec.restart.condition != RestartCondition::Never;
        match self {
            Self::Current if service.removal.is_some() || service.is_standalone() => Vec::new(),
            Self::Current => vec![&service.spec],
            Self::All if service.is_standalone() && !may_restart && !is_live() => Vec::new(),
            Self::All => (service
                .versions
                .values()
                .chain([&service.spec])
                .map(Arc::as_ref))
            .collect(),
        }
    }
}

/// Reviews everything that is connected to a service whose containers the scope has changed.
pub(super) fn review_changes(review: &mut Review<'_>, before: &State) {
    let (state, scope) = (review.state, review.scope);
    let changed = (state.stack_services(&scope.stack)).filter(|new| is_redefined(before, new));
    for group in groups(state, changed, Versions::All) {
        let connections = group.members.iter().map(|it| shared_with(&it.spec).len());
        if connections.sum::<usize>() > MAX_CONNECTIONS {
            let what = format!(
                "more than {MAX_CONNECTIONS} shared namespaces and `volumes_from` among connected services"
            );
            review.about("service", &group.first.spec.name).forbid(what);
            continue;
        }
        for service in &group.members {
            for spec in Versions::All.of(state, service) {
                review_shared(review, service, spec, &group.first.spec.name);
            }
        }
    }
}

/// Checks that a command gives the services of scopes nothing beyond their grants.
pub(crate) fn check_authors(
    before: &State,
    after: &State,
    changes: &[Change],
) -> Result<(), Exposure> {
    let mut changed = Vec::new();
    for change in changes {
        if let Change::SetService(new) = change {
            changed.extend(after.service(&new.id).filter(|it| is_redefined(before, it)));
        } else if let Change::SetVolume(new) = change {
            let (name, old) = (&new.spec.name, before.volumes.get(&new.spec.name));
            if !new.spec.is_plain() && old.is_none_or(|old| old.spec.is_plain()) {
                let uses = |it: &ContainerSpec| it.named_volumes().any(|used| used == name);
                check_users(after, uses, |review| resources::used_volume(review, name))?;
            }
        } else if let Change::SetNetwork(new) = change {
            let (spec, old) = (resources::latest_spec(new), before.networks.get(&new.id));
            if old.is_none_or(|old| resources::latest_spec(old) != spec) {
                let name = &spec.name;
                let uses = |it: &ContainerSpec| {
                    it.requested_networks()
                        .iter()
                        .any(|used| used.network == *name)
                };
                check_users(after, uses, |review| resources::used_network(review, name))?;
            }
        }
    }
    if changed.is_empty() || after.services.values().all(|it| it.spec.author.is_none()) {
        return Ok(());
    }
    for group in groups(after, changed.into_iter(), Versions::Current) {
        let members = Vec::from_iter(group.members.iter().map(|it| (*it, &*it.spec)));
        // An administrator can edit a scope's service, which keeps its author.
        check_group(after, &members, |_, _| true)?;
    }
    Ok(())
}

/// Returns why a container must not join these containers.
pub(crate) fn of_task<'a>(
    state: &'a State,
    service: &'a Service,
    spec: &'a ServiceSpec,
    joins: &BTreeMap<Join, ContainerId>,
) -> Option<Exposure> {
    if joins.is_empty() || service.is_standalone() {
        return None;
    }
    let (mut members, mut seen) = (vec![(service, spec)], BTreeSet::new());
    let mut open = Vec::from_iter(joins.values().cloned());
    let mut others = joiners_of_other_authors(state, service, spec);
    while let Some(id) = open.pop() {
        if let Some(task) = state.container(&id)
            && let Some((owner, spec)) = state.service_of(task).zip(spec_of(state, task))
            && seen.insert(id.clone())
        {
            members.push((owner, spec));
            open.extend(joined_containers(state, owner, &spec.container, task).into_values());
            // One that is older than the container and no longer wanted is in the container's predecessor.
            let is_inside = |joiner: &&Task| {
                joiner.desired == DesiredState::Running
                    || joiner.created_at >= task.container_created_at
            };
            let joiners = others.remove(&id).into_iter().flatten().filter(is_inside);
            open.extend(joiners.map(|it| it.container.clone()));
        }
    }
    check_group(state, &members, |own, other| own.author != other.author).err()
}

/// Returns the running containers in a service's stack that have another author, by the containers that they join.
fn joiners_of_other_authors<'a>(
    state: &'a State,
    service: &'a Service,
    own: &ServiceSpec,
) -> BTreeMap<ContainerId, Vec<&'a Task>> {
    let is_foreign =
        |it: &ServiceSpec| it.container.shares_with_others() && it.author != own.author;
    let services = service.stack.iter().flat_map(|it| state.stack_services(it));
    let services = services.filter(|it| {
        !it.is_standalone()
            && it
                .versions
                .values()
                .chain([&it.spec])
                .any(|it| is_foreign(it))
    });
    let mut joiners = BTreeMap::<_, Vec<&Task>>::new();
    for other in services {
        for task in state
            .service_tasks(&other.id)
            .filter(|it| slot::is_live(it))
        {
            if let Some(spec) = spec_of(state, task).filter(|it| is_foreign(it)) {
                for id in joined_containers(state, other, &spec.container, task).into_values() {
                    joiners.entry(id).or_default().push(task);
                }
            }
        }
    }
    joiners
}

/// Checks the definitions of connected containers against the grants of each of their authors.
fn check_group(
    state: &State,
    members: &[(&Service, &ServiceSpec)],
    needs_review: fn(&ServiceSpec, &ServiceSpec) -> bool,
) -> Result<(), Exposure> {
    let (nothing, mut checked) = (Stack::default(), Vec::new());
    for (_, own) in members {
        let Some(author) = own.author.as_ref().filter(|it| !checked.contains(it)) else {
            continue;
        };
        checked.push(author);
        let mut review = Review::new(state, author, &nothing);
        for (service, spec) in members.iter().filter(|(_, it)| needs_review(own, it)) {
            review_shared(&mut review, service, spec, &own.name);
        }
        finish(review, own)?;
    }
    Ok(())
}

/// Reviews a volume or a network for each service of a scope that uses it.
fn check_users(
    state: &State,
    uses: impl Fn(&ContainerSpec) -> bool,
    review_it: impl Fn(&mut Review<'_>),
) -> Result<(), Exposure> {
    let nothing = Stack::default();
    for spec in (state.services.values()).flat_map(|it| Versions::Current.of(state, it)) {
        if let Some(author) = spec.author.as_ref().filter(|_| uses(&spec.container)) {
            let mut review = Review::new(state, author, &nothing);
            review_it(review.about("service", &spec.name));
            finish(review, spec)?;
        }
    }
    Ok(())
}

fn finish(review: Review<'_>, spec: &ServiceSpec) -> Result<(), Exposure> {
    let service = spec.name.clone();
    review
        .finish()
        .map_err(|refusal| Exposure { service, refusal })
}

fn review_shared(review: &mut Review<'_>, service: &Service, spec: &ServiceSpec, with: &str) {
    if service.stack.as_ref() == Some(&review.scope.stack) {
        let what = format!("service `{}`", spec.name);
        container::review(review.about_shared(&what, with), &spec.container);
    } else {
        // Its definition is not for the scope to read.
        let review = review.about_shared(&service.to_string(), with);
        review.forbid("a container outside the stack");
    }
}

/// Returns whether two definitions run the same programs. The hooks of a backup change without new containers.
pub(crate) fn runs_the_same(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.policy.backup == other.policy.backup
        && one.container.recreate_spec() == other.container.recreate_spec()
}

/// Returns whether a service gets containers that it did not have before.
fn is_redefined(before: &State, new: &Service) -> bool {
    before.service(&new.id).is_none_or(|old| {
        let (was, is) = (&old.spec, &new.spec);
        old.removal.is_some() && new.removal.is_none()
            || !Arc::ptr_eq(was, is)
                && (old.version != new.version
                    || was.author != is.author
                    || !runs_the_same(was, is))
    })
}

/// Services that are connected, directly or through others.
struct Group<'a> {
    /// The service that the search began with.
    first: &'a Service,
    members: Vec<&'a Service>,
}

/// Returns the groups of those services that share anything.
fn groups<'a>(
    state: &'a State,
    services: impl Iterator<Item = &'a Arc<Service>>,
    versions: Versions,
) -> Vec<Group<'a>> {
    let mut neighbors = neighbors(state, versions);
    let mut groups = Vec::new();
    for first in services {
        let (mut members, mut open) = (Vec::new(), vec![first.as_ref()]);
        while let Some(service) = open.pop() {
            if let Some(others) = neighbors.remove(&service.id) {
                members.push(service);
                open.extend(others);
            }
        }
        if !members.is_empty() {
            groups.push(Group { first, members });
        }
    }
    groups
}

/// Returns for each service those that it names, and those that name it.
fn neighbors(state: &State, versions: Versions) -> BTreeMap<&ServiceId, Vec<&Service>> {
    let mut neighbors = BTreeMap::<_, Vec<&Service>>::new();
    for service in state.services.values() {
        for spec in versions.of(state, service) {
            let named = shared_with(spec).into_iter();
            let named =
                named.filter_map(|(_, name)| state.service_named(service.stack.as_ref()?, name));
            let owners = joined_names(&spec.container).flat_map(|name| {
                (state.services.values()).filter(move |it| may_have_name(it, name))
            });
            for other in named.chain(owners) {
                if !versions.of(state, other).is_empty() {
                    neighbors.entry(&service.id).or_default().push(other);
                    neighbors.entry(&other.id).or_default().push(service);
                }
            }
        }
    }
    neighbors
}

/// Returns the names after `container:`.
fn joined_names(container: &ContainerSpec) -> impl Iterator<Item = &String> {
    let network = match &container.network {
        NetworkMode::Container(name) => Some(name),
        _ => None,
    };
    let namespaces = [&container.pid, &container.ipc].map(|mode| match mode {
        NamespaceMode::Container(name) => Some(name),
        _ => None,
    });
    let volumes = container
        .volumes_from
        .iter()
        .map(|from| match &from.container {
            Sibling::Container(name) => Some(name),
            Sibling::Service(_) => None,
        });
    namespaces
        .into_iter()
        .chain([network])
        .chain(volumes)
        .flatten()
}

/// Returns whether a container of the service has this name, or would have it with enough replicas.
fn may_have_name(service: &Service, name: &str) -> bool {
    let slot = name.rsplit('-').next().and_then(|slot| slot.parse().ok());
    service.container_name(slot.unwrap_or(1)) == name.trim_start_matches('/')
}
