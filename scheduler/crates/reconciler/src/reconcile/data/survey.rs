//! Surveys what the nodes have at a deployment's host paths, and derives the records from it.
//!
//! A path takes its node from the first of these that applies:
//!
//! 1. the stack's own record;
//! 2. a running container that writes there;
//! 3. another stack's record: files on a host belong to no project name;
//! 4. the record of the same relative path in the project's former directory, if the files have
//!    moved with it;
//! 5. the nodes that have files there, preferring the deploying node.
//!
//! A deployment is rejected if its containers would start empty even though they had data on
//! a node that is not the user's own host, or could start on a copy that the data has left ([`HostPathError`]).

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use wharfie_model::content_template::is_template;
use wharfie_model::copies::{Copies, CopyKind, Location};
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
pub use wharfie_model::survey::{Listing, Survey};
use wharfie_model::task::Task;

use super::host_paths::{
    StackMounts, bind_mounts, copies, current_mounts, data, has_writer, overlaps, possible_mounts,
    recorded, users,
};
use super::{devices, records, stack_directories};
use crate::reconcile::place;
use crate::state::specs::spec_of;
use crate::state::{Draft, State};

/// A deployment would replace data on another node with an empty directory, or with an old copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HostPathError {
    #[error("`{path}` no longer exists on node {node}, which had its data")]
    Missing { path: String, node: String },
    #[error("the data for `{path}` is still in `{former}` on node {node}")]
    LeftBehind {
        path: String,
        former: String,
        node: String,
    },
    #[error(
        "containers could start on the old copy of `{directory}` on node {node}, which the data has left"
    )]
    OldCopy { directory: String, node: String },
}

impl HostPathError {
    /// Returns advice for the user.
    pub fn hint(&self) -> String {
        match self {
            Self::Missing { path, .. } => format!(
                "Restore the files or mount their disk. To start with an empty directory, run `wharfie down` and `wharfie volume discard {path}`."
            ),
            Self::LeftBehind { path, former, node } => format!(
                "Run `wharfie down`, and move the files to {path} on {node}. To start without them, run `wharfie volume discard {former}` instead of moving them."
            ),
            Self::OldCopy { directory, node } => format!(
                "Delete the old copy on {node}. To use it instead, run `wharfie volume adopt {directory} {node}`."
            ),
        }
    }
}

/// Returns the paths to query: the paths that the stack mounts, its devices, the paths that it has written
/// to before, and those with an old copy.
pub fn paths_of(state: &State, stack: &Stack) -> BTreeSet<String> {
    let services = stack.services.values();
    let host_devices = (services.clone()).flat_map(|service| service.container.host_devices());
    let mounts = services.flat_map(|service| possible_mounts(&stack.name, service));
    let own = recorded(state)
        .filter(|(owner, _, copies)| *owner == stack.name || copies.any(CopyKind::is_unused));
    let directory = stack.written_paths.get(&stack_directory::of(&stack.name));
    (mounts.map(|mount| mount.path))
        .chain(directory.cloned())
        .chain(own.map(|(_, path, _)| path.to_owned()))
        .chain(devices::paths(state, stack).map(str::to_owned))
        .chain(host_devices.map(str::to_owned))
        .filter(|path| !is_template(path))
        .collect()
}

/// Returns a path's last known location, as recorded by this stack, by another stack, or under the
/// project's former directory.
pub fn known_location(
    state: &State,
    stack: &Stack,
    path: &str,
    survey: &Survey,
) -> Option<Location> {
    let own = copies(state, &stack.name, path);
    let of_other_stack = || {
        let mut others = recorded(state).filter(|(owner, ..)| *owner != stack.name);
        let (.., copies) = others.find(|(owner, other, copies)| {
            let Some(home) = copies.primary() else {
                return copies.is_lost() && *other == path && survey.holders(path).is_empty();
            };
            let has_it = if *other == path {
                survey.may_have_files(home, path) || !users(state, owner, path).is_empty()
            } else {
                Path::new(path).starts_with(other) && survey.has_files(home, path)
            };
            has_it && meets_constraints(state, stack, path, home)
        })?;
        copies.location()
    };
    let moved = || {
        let (_, home) =
            former_paths(state, stack, path).find(|(_, home)| survey.has_files(home, path))?;
        Some(Location::Node(home.clone()))
    };
    if own.is_some_and(Copies::is_bound) {
        return own?.location();
    }
    of_other_stack().or_else(moved).or_else(|| own?.location())
}

/// Returns the non-empty paths that the stack has written to and no longer mounts, each with its
/// node.
pub fn left_behind<'a>(
    state: &'a State,
    stack: &Stack,
    survey: &Survey,
) -> Vec<(&'a str, &'a NodeId)> {
    unmounted(state, stack)
        .filter(|(path, home)| survey.may_have_files(home, path))
        .collect()
}

/// Returns the records of removed stacks that end in this new path's project-relative path. Each
/// comes with the directory that its project would have had: if that directory is gone from the
/// deploying host, this may be the same project under a new name.
pub fn of_removed_stacks<'a>(
    state: &'a State,
    stack: &Stack,
    path: &str,
) -> Vec<(&'a str, &'a NodeId, &'a Path)> {
    let relative = Path::new(path).strip_prefix(&stack.working_dir).ok();
    let is_new = copies(state, &stack.name, path).is_none() && !stack.working_dir.is_empty();
    let Some(relative) = relative.filter(|_| is_new) else {
        return Vec::new();
    };
    let similar = recorded(state).filter_map(|(owner, former, copies)| {
        let home = copies.primary()?;
        let is_removed = owner != stack.name && !state.stacks.contains_key(owner);
        let directory = Path::new(former).ancestors().nth(relative.iter().count())?;
        (is_removed && former != path && Path::new(former).ends_with(relative))
            .then_some((former, home, directory))
    });
    similar.collect()
}

/// Updates a stack's records after a deployment has stored its services.
///
/// # Errors
///
/// Returns [`HostPathError`] if one of the selected services would lose access to its data.
pub fn record(
    draft: &mut Draft<'_>,
    stack: &Stack,
    selected: &BTreeSet<String>,
    survey: Option<&Survey>,
) -> Result<(), HostPathError> {
    let survey = survey.map(|survey| without_outdated(draft.state(), &stack.name, survey));
    let survey = survey.as_ref();
    if let Some(survey) = survey {
        stack_directories::record(draft, stack, survey);
    }
    let mut paths = BTreeSet::new();
    let (mut checked, mut written) = (BTreeSet::new(), BTreeSet::new());
    for service in draft.state().stack_services(&stack.name) {
        let is_global = service.is_on_each_node();
        if selected.contains(&service.spec.name) && !is_global {
            let mounts = current_mounts(&stack.name, &service.spec);
            checked.extend(mounts.into_iter().map(|mount| mount.path));
        }
        for mount in possible_mounts(&stack.name, &service.spec) {
            written.extend((mount.is_writable && !is_global).then(|| mount.path.clone()));
            paths.insert(mount.path);
        }
    }
    let shared = StackMounts::of(draft.state(), &stack.name);
    for path in paths.iter().filter(|path| !is_template(path)) {
        let (state, is_stateful) = (
            draft.state(),
            written.contains(path) || shared.is_stateful(path),
        );
        let location = match survey.filter(|survey| survey.paths.contains(path)) {
            Some(survey) => match check(state, stack, path, is_stateful, survey)
                .map(|()| locate(state, stack, path, is_stateful, survey))
                .and_then(|location| unless_old_copy(state, stack, path, location, survey))
            {
                Ok(location) => location,
                Err(error) if checked.contains(path) => return Err(error),
                // The record stays for the deployment that starts this service.
                Err(_) => continue,
            },
            None => match writer_node(state, &stack.name, path, is_stateful) {
                Some(node) => Some(Location::Node(node)),
                None => continue,
            },
        };
        let data = data(&stack.name, path);
        match (location, survey) {
            (Some(Location::Node(home)), Some(survey)) if survey.is_missing(&home, path) => {
                // The next container creates it.
                let now = draft.now;
                records::change(draft, data, |copies| {
                    if copies.primary() != Some(&home) || copies.is_created() {
                        *copies = Copies::expected_on(&home, now);
                    }
                });
            }
            (location, _) => records::set(draft, data, location),
        }
    }
    if let Some(survey) = survey {
        forget_emptied(draft, stack, survey);
        devices::record(draft, stack, survey);
    }
    Ok(())
}

/// Drops the responses about paths whose data has been created, moved or lost since the nodes were asked. A deployment
/// may wait long for its images, and an earlier one goes on meanwhile.
fn without_outdated(state: &State, stack: &str, survey: &Survey) -> Survey {
    let mut survey = survey.clone();
    for record in state.data.values() {
        if let Data::HostPath { stack: owner, path } = &record.data
            && owner == stack
            && record.revision > survey.revision
            && record.copies.is_bound()
        {
            survey.forget(path);
        }
    }
    survey
}

/// Checks the paths of a one-off container of a service.
///
/// # Errors
///
/// Returns [`HostPathError`] if it would not see the service's data.
pub fn check_one_off(
    state: &State,
    stack: &Stack,
    spec: &ServiceSpec,
    survey: &Survey,
) -> Result<(), HostPathError> {
    for mount in current_mounts(&stack.name, spec) {
        match check(state, stack, &mount.path, true, survey) {
            // `stack` may lack the service that still mounts that path.
            Err(HostPathError::LeftBehind { former, .. })
                if Path::new(&former).starts_with(&stack.working_dir) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Checks the paths in a stack's directory before a client sends files there, which would hide that the data is gone or
/// elsewhere.
///
/// # Errors
///
/// Returns [`HostPathError`] if a service would not see its data.
pub fn check_before_upload(
    state: &State,
    stack: &Stack,
    survey: &Survey,
) -> Result<(), HostPathError> {
    let mounts = (stack.services.values()).flat_map(|spec| current_mounts(&stack.name, spec));
    std::iter::once(stack_directory::of(&stack.name))
        .chain(mounts.map(|mount| mount.path))
        .filter(|path| stack_directory::contains(&stack.name, path))
        .try_for_each(|path| check(state, stack, &path, true, survey))
}

/// Checks a path. Users can see the files on their own host, and may reset them as with Docker
/// Compose. That is not true of other nodes.
fn check(
    state: &State,
    stack: &Stack,
    path: &str,
    is_stateful: bool,
    survey: &Survey,
) -> Result<(), HostPathError> {
    let other_node = |home: &NodeId| {
        let node = state
            .nodes
            .get(home)
            .filter(|_| !survey.is_users_host(home))?;
        Some(node.name().to_owned())
    };
    let (own, path_name) = (copies(state, &stack.name, path), path.to_owned());
    if let Some(home) = own.filter(|own| own.is_created()).and_then(Copies::primary)
        && is_stateful
        && survey.is_missing(home, path)
        && let Some(node) = other_node(home)
    {
        let path = path_name;
        return Err(HostPathError::Missing { path, node });
    }
    let known = known_location(state, stack, path, survey);
    if !is_stateful || matches!(known, Some(Location::Node(_) | Location::Lost(_))) {
        return Ok(());
    }
    let left = former_paths(state, stack, path)
        .filter(|(former, home)| survey.may_have_files(home, former))
        .find_map(|(former, home)| Some((former.to_owned(), other_node(home)?)));
    left.map_or(Ok(()), |(former, node)| {
        let path = path_name;
        Err(HostPathError::LeftBehind { path, former, node })
    })
}

/// Refuses a location that includes a node which data at, around or below this path has left, in any stack, and which still
/// has files there.
fn unless_old_copy(
    state: &State,
    stack: &Stack,
    path: &str,
    location: Option<Location>,
    survey: &Survey,
) -> Result<Option<Location>, HostPathError> {
    let is_possible = |node: &NodeId| match &location {
        Some(Location::Node(home)) => home == node,
        Some(Location::AnyOf(nodes)) => nodes.contains(node),
        Some(Location::Lost(_)) => false,
        None => true,
    };
    let is_allowed = |node: &Node| {
        let mut specs = stack.services.values();
        specs
            .any(|spec| mounts(&stack.name, spec, path) && !place::violates_constraints(spec, node))
    };
    let mut overlapping = recorded(state).filter(|(_, other, _)| overlaps(other, path));
    let old_copy = overlapping.find_map(|(_, directory, copies)| {
        // The containers see the inner one of the two.
        let seen = std::cmp::max_by_key(path, directory, |path| path.len());
        let former = copies.nodes(CopyKind::is_unused);
        let mut holders =
            former.filter(|node| is_possible(node) && survey.may_have_files(node, seen));
        let node = holders.find_map(|id| state.nodes.get(id).filter(|node| is_allowed(node)))?;
        Some(HostPathError::OldCopy {
            directory: directory.to_owned(),
            node: node.name().to_owned(),
        })
    });
    old_copy.map_or(Ok(location), Err)
}

/// Returns the location of a path after a deployment.
fn locate(
    state: &State,
    stack: &Stack,
    path: &str,
    is_stateful: bool,
    survey: &Survey,
) -> Option<Location> {
    if let Some(node) = writer_node(state, &stack.name, path, is_stateful) {
        return Some(Location::Node(node));
    }
    let known = known_location(state, stack, path, survey);
    let (origin, mut holders) = (&survey.origin, survey.holders(path));
    let is_kept = match &known {
        // The first files may appear at any moment. Readers prefer the files of the deploying host.
        Some(Location::Node(home))
            if !survey.may_have_files(home, path)
                && (is_stateful || !holders.contains(origin))
                && has_writer(state, &stack.name, path) =>
        {
            true
        }
        Some(Location::Node(home)) if is_stateful => {
            // An empty directory may be the mount point of a disk that will come back.
            let has_no_rival = || {
                !survey.is_users_host(home)
                    && holders.is_empty()
                    && !survey.is_missing(home, path)
                    && meets_constraints(state, stack, path, home)
            };
            let mut owners = recorded(state).filter(|(_, other, _)| *other == path);
            survey.may_have_files(home, path)
                || owners.any(|(owner, ..)| !users(state, owner, path).is_empty())
                || !users(state, &stack.name, path).is_empty()
                || has_no_rival()
        }
        // Read-only mounts still need what was written on another node. Files of the deploying host can be copied instead.
        Some(Location::Node(home)) => {
            let is_only_source = || holders.len() == 1 && !is_copied(stack, path);
            survey.may_have_files(home, path) && (!survey.is_users_host(home) || is_only_source())
        }
        Some(Location::Lost(_)) => is_stateful || holders.is_empty(),
        Some(Location::AnyOf(_)) | None => false,
    };
    if is_kept {
        return known;
    }
    if let Some(Location::AnyOf(nodes)) = &known {
        let is_silent =
            |node: &&NodeId| !survey.found.contains_key(*node) && state.nodes.contains_key(*node);
        holders.extend(nodes.iter().filter(is_silent).cloned());
    }
    if is_stateful && holders.contains(origin) && suits_users(state, &stack.name, path, origin) {
        return Some(Location::Node(origin.clone()));
    }
    (!holders.is_empty()).then_some(Location::AnyOf(holders))
}

/// Returns whether the deployment includes a copy of a path for nodes that lack it.
fn is_copied(stack: &Stack, path: &str) -> bool {
    (stack.services.values())
        .flat_map(|service| bind_mounts(&service.container))
        .any(|mount| mount.path == path && mount.has_copy)
}

/// Drops the records of paths that the stack no longer mounts, and that have no files on their node.
fn forget_emptied(draft: &mut Draft<'_>, stack: &Stack, survey: &Survey) {
    let state = draft.state();
    let emptied: Vec<Data> = unmounted(state, stack)
        .filter(|(path, home)| !survey.may_have_files(home, path))
        .filter(|(path, ..)| users(state, &stack.name, path).is_empty())
        .filter(|(path, ..)| !has_writer(state, &stack.name, path))
        .map(|(path, _)| data(&stack.name, path))
        .collect();
    for data in emptied {
        records::set(draft, data, None);
    }
}

/// Returns the paths that the stack has written to, and of which its new definition mounts no part.
fn unmounted<'a>(state: &'a State, stack: &Stack) -> impl Iterator<Item = (&'a str, &'a NodeId)> {
    recorded(state).filter_map(move |(owner, path, copies)| {
        let home = copies.primary()?;
        let is_mounted = || {
            let services = stack.services.values();
            let mut mounts = services.flat_map(|service| bind_mounts(&service.container));
            // A template stands for paths that the definition does not spell out.
            mounts.any(|mount| match mount.path.split_once("{{") {
                Some((start, _)) => path.starts_with(start),
                None => overlaps(&mount.path, path),
            })
        };
        (owner == stack.name && !is_mounted()).then_some((path, home))
    })
}

/// Returns the unmounted paths that end in this path's project-relative path, which suggests that
/// the project has moved.
fn former_paths<'a>(
    state: &'a State,
    stack: &Stack,
    path: &str,
) -> impl Iterator<Item = (&'a str, &'a NodeId)> {
    let relative = Path::new(path).strip_prefix(&stack.working_dir).ok();
    let beside_project = || {
        let (_, name) = stack_directory::split(path)?;
        Some(Path::new(name.split_once('/')?.1))
    };
    let relative = (relative.filter(|_| !stack.working_dir.is_empty())).or_else(beside_project);
    unmounted(state, stack).filter(move |(former, ..)| {
        relative.is_some_and(|relative| Path::new(former).ends_with(relative))
    })
}

/// Returns the node of a container that writes to a path whose record has no node, such as a
/// container that Docker Compose created.
fn writer_node(state: &State, stack: &str, path: &str, is_stateful: bool) -> Option<NodeId> {
    if !is_stateful || copies(state, stack, path).is_some_and(Copies::is_bound) {
        return None;
    }
    let writes = |task: &Task| {
        let spec = spec_of(state, task).into_iter();
        let mut mounts = spec.flat_map(|spec| bind_mounts(&spec.container));
        mounts.any(|mount| mount.is_writable && mount.path == path)
    };
    let mut users = users(state, stack, path).into_iter();
    users.find(|task| writes(task))?.node.clone()
}

/// Returns whether the node can run all services that mount the path.
fn suits_users(state: &State, stack: &str, path: &str, node: &NodeId) -> bool {
    let specs = state.stack_services(stack).map(|service| &*service.spec);
    let mut specs = specs.filter(|spec| mounts(stack, spec, path));
    let node = state.nodes.get(node);
    node.is_some_and(|node| specs.all(|spec| place::suits(spec, node)))
}

/// Returns whether no service that mounts the path excludes the node. The node may be down or
/// drained.
fn meets_constraints(state: &State, stack: &Stack, path: &str, node: &NodeId) -> bool {
    let mut specs = stack
        .services
        .values()
        .filter(|spec| mounts(&stack.name, spec, path));
    let node = state.nodes.get(node);
    node.is_some_and(|node| !specs.any(|spec| place::violates_constraints(spec, node)))
}

fn mounts(stack: &str, spec: &ServiceSpec, path: &str) -> bool {
    let mut mounts = possible_mounts(stack, spec).into_iter();
    !spec.mode.is_on_each_node() && mounts.any(|mount| overlaps(&mount.path, path))
}
