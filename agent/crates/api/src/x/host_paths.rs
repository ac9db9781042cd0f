//! Asks the nodes which of a stack's bind mount sources they have, before the stack is deployed.
//!
//! The scheduler uses the responses to decide where containers may run. See
//! [`survey`](scheduler::reconcile::data::survey).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use http::StatusCode;
use scheduler::reconcile::data::host_paths::{BindMount, bind_mounts, home};
use scheduler::reconcile::data::survey::{
    Listing, Survey, known_location, left_behind, of_removed_stacks, paths_of,
};
use scheduler::reconcile::data::unmet_constraints;
use scheduler::state::State;
use tokio::time::timeout;
use wharfie_api_types::header::REMOTE_HEADER;
use wharfie_model::container::BindCopy;
use wharfie_model::content::{BIND_LABEL, ContentSpec};
use wharfie_model::content_template::is_template;
use wharfie_model::copies::Location;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeState;
use wharfie_model::service::{ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
use wharfie_sys::host_paths::contents;
use wharfie_sys::tasks;

use crate::caller::USER_HEADER;
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::typed::JsonRequest;
use crate::{Context, proxy};

/// Timeout for a node's response. A network file system may hang, in which case its node counts as
/// unresponsive.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const MAX_PARALLEL_CALLS: usize = 64;

/// Returns whether a request comes from another machine than this node.
pub(super) fn is_from_afar(request: &ApiRequest) -> bool {
    // The gateway adds the user.
    [REMOTE_HEADER, USER_HEADER]
        .iter()
        .any(|name| request.header(name).is_some())
}

/// Asks all responsive nodes about the host paths of a stack.
pub(super) async fn survey(context: &Context, stack: &Stack, is_remote: bool) -> Survey {
    let survey = survey_of(context, paths_of(&context.state(), stack)).await;
    Survey {
        is_remote,
        ..survey
    }
}

/// Asks all responsive nodes about these paths.
pub(super) async fn survey_of(context: &Context, paths: BTreeSet<String>) -> Survey {
    let state = context.state();
    let nodes: Vec<NodeId> = if paths.is_empty() {
        Vec::new()
    } else {
        let nodes = state.nodes.values();
        let responsive =
            nodes.filter(|node| node.id == context.node || node.state() == NodeState::Ready);
        responsive.map(|node| node.id.clone()).collect()
    };
    let asked = &paths;
    let answers = futures::stream::iter(nodes).map(|node| async move {
        let found = ask(context, &node, asked).await.ok()?;
        Some((node, found))
    });
    let answers: Vec<_> = answers.buffer_unordered(MAX_PARALLEL_CALLS).collect().await;
    Survey {
        origin: context.node.clone(),
        is_remote: false,
        revision: state.version,
        paths,
        found: answers.into_iter().flatten().collect(),
    }
}

/// Returns what a node has at these paths.
///
/// # Errors
///
/// Returns [`EngineError`] if the node does not respond.
pub(super) async fn ask(
    context: &Context,
    node: &NodeId,
    paths: &BTreeSet<String>,
) -> Result<Listing, EngineError> {
    let state = context.state();
    let silent = || {
        let name = state
            .nodes
            .get(node)
            .map_or(node.as_str(), |row| row.name());
        EngineError::Unavailable(format!("node {name} is not responding"))
    };
    let answer = async {
        if *node == context.node {
            return list(paths.clone()).await;
        }
        let target = proxy::node_target(context, &state, node).ok_or_else(silent)?;
        proxy::post_json(context, &target, "/x/host/paths", paths).await
    };
    let answer = timeout(ANSWER_TIMEOUT, answer).await;
    answer.map_err(|_| silent())?
}

/// `POST /x/host/paths`
pub(super) async fn on_host(mut request: JsonRequest<Vec<String>>) -> ApiResult<Json<Listing>> {
    let paths = BTreeSet::from_iter(request.json().await?);
    Ok(Json(list(paths).await?))
}

/// Warns about mounts that will not see the user's files, or that restrict a service to one node.
pub(super) fn warnings(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    survey: &Survey,
) -> Vec<String> {
    let services = (stack.services.iter()).filter(|(name, _)| selected.contains(*name));
    let warnings = services.flat_map(|(name, service)| {
        let of_mounts = bind_mounts(&service.container).filter_map(move |mount| {
            let warning = warning(state, stack, service, &mount, survey)?;
            Some(format!("{name}: {warning}"))
        });
        of_mounts.chain(unmet_constraints(state, &stack.name, service))
    });
    let mut warnings: Vec<String> = warnings.collect();
    warnings.extend(renamed_paths(state, stack, selected, survey));
    warnings
}

/// Rejects project files that no node has and that cannot be sent, because containers would see an
/// empty directory.
pub(super) fn check_available(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    survey: &Survey,
) -> Result<(), EngineError> {
    let services = (stack.services.iter()).filter(|(name, _)| selected.contains(*name));
    for (name, service) in services {
        for mount in bind_mounts(&service.container) {
            let path = &mount.path;
            if let Some(inner) = uncopied_below(stack, &mount)
                && survey.holders(path).is_empty()
            {
                // The node would create both directories, and from then on prefer its own files.
                return Err(EngineError::Hinted {
                    status: StatusCode::BAD_REQUEST,
                    message: format!(
                        "service {name} mounts {path}, which exists on no node and cannot be sent as a copy, because the mount {inner} inside it is a directory of the node"
                    ),
                    hint: Some(format!(
                        "Put the other files in an image, or use a volume instead of {inner}. A mount point inside a copy must exist on your machine."
                    )),
                });
            }
            // Containers wait for an unresponsive node that had the files.
            let is_expected = match &known_location(state, stack, path, survey) {
                Some(Location::Node(home)) => survey.may_have_files(home, path),
                Some(Location::AnyOf(nodes)) => {
                    nodes.iter().any(|node| survey.may_have_files(node, path))
                }
                Some(Location::Lost(_)) => true,
                None => false,
            };
            if service.container.bind_copies.get(path) == Some(&BindCopy::TooLarge)
                && survey.holders(path).is_empty()
                && !is_expected
            {
                return Err(EngineError::Hinted {
                    status: StatusCode::BAD_REQUEST,
                    message: format!(
                        "service {name} mounts {path}, which exists on no node and is too large to send with the deployment (1 MiB per path, 8 MiB in total)"
                    ),
                    hint: Some(
                        "Copy the files to the same path on a node, or put them in an image or a volume.".to_owned(),
                    ),
                });
            }
        }
    }
    Ok(())
}

/// Returns a node that would silently mount its own path instead of the copy from a remote user. A
/// node compares the two only if no container writes there.
fn hides_copy<'a>(stack: &Stack, mount: &BindMount, survey: &'a Survey) -> Option<&'a NodeId> {
    let is_written = mount.is_writable || uncopied_below(stack, mount).is_some();
    let mut listings = survey.found.iter();
    let (node, _) = listings.find(|(_, listing)| listing.contains_key(&mount.path))?;
    (survey.is_remote && mount.has_copy && is_written).then_some(node)
}

/// Returns the source of a mount that has no copy, and is inside a mount that has one.
fn uncopied_below(stack: &Stack, outer: &BindMount) -> Option<String> {
    let mut mounts = (stack.services.values()).flat_map(|service| bind_mounts(&service.container));
    let inner = mounts.find(|inner| {
        outer.has_copy
            && !inner.has_copy
            && inner.path != outer.path
            && Path::new(&inner.path).starts_with(&outer.path)
    });
    Some(inner?.path)
}

/// Warns if a new path starts empty while the stack abandons the files at another path.
fn renamed_paths(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    survey: &Survey,
) -> Vec<String> {
    let services = (stack.services.iter()).filter(|(name, _)| selected.contains(*name));
    let mut mounts = services.flat_map(|(_, service)| bind_mounts(&service.container));
    let Some(new) = mounts.find(|mount| {
        mount.is_writable
            && !is_template(&mount.path)
            && home(state, &stack.name, &mount.path).is_none()
    }) else {
        return Vec::new();
    };
    let warning = |(former, home): (&str, &NodeId)| {
        let (new, node) = (&new.path, state.nodes.get(home)?.name());
        (!survey.has_files(home, new)).then(|| {
            format!("{new} is new, and no service mounts {former} anymore. The old files remain on node {node}.")
        })
    };
    let left = left_behind(state, stack, survey).into_iter();
    left.filter_map(warning).collect()
}

/// Removes the copies of host paths that no container will use.
pub(super) fn drop_needless_copies(state: &State, stack: &mut Stack, survey: &Survey) {
    let mut needed = BTreeSet::new();
    for service in stack.services.values_mut() {
        if service.container.bind_copies.is_empty() {
            continue;
        }
        let written: BTreeSet<String> = bind_mounts(&service.container)
            .filter(|mount| mount.is_writable && !service.mode.is_on_each_node())
            .map(|mount| mount.path)
            .collect();
        let container = Arc::make_mut(&mut service.container);
        container.bind_copies.retain(|path, copy| {
            // Containers that use the path run on a node that has the files.
            let is_only_host = state.nodes.len() <= 1 && !survey.is_remote;
            let stays_with_files = is_only_host || written.contains(path);
            match copy {
                BindCopy::Content { .. } => !stays_with_files || survey.holders(path).is_empty(),
                BindCopy::Sent { .. } => true,
                BindCopy::TooLarge => false,
            }
        });
        needed.extend(container.config_names().cloned());
    }
    let is_copy = |config: &ContentSpec| config.labels.contains_key(BIND_LABEL);
    (stack.configs).retain(|_, config| !is_copy(config) || needed.contains(&config.name));
}

fn warning(
    state: &State,
    stack: &Stack,
    service: &ServiceSpec,
    mount: &BindMount,
    survey: &Survey,
) -> Option<String> {
    let path = &mount.path;
    let holders = survey.holders(path);
    let is_global = service.mode.is_on_each_node();
    let is_lacking = holders.is_empty() || is_global && holders.len() < state.nodes.len();
    let was_copied = || {
        let deployed = state.service_named(&stack.name, &service.name);
        deployed.is_some_and(|deployed| deployed.spec.container.bind_copies.contains_key(path))
    };
    if let Some(node) = hides_copy(stack, mount, survey).and_then(|node| state.nodes.get(node)) {
        let name = node.name();
        return Some(format!(
            "node {name} has its own {path}, so the files on your machine are not used there."
        ));
    }
    match service.container.bind_copies.get(path) {
        Some(BindCopy::TooLarge) if is_lacking => {
            return Some(format!(
                "{path} is larger than 1 MiB, and is not copied to nodes that lack it. Use a volume or an image for these files."
            ));
        }
        Some(BindCopy::TooLarge) if was_copied() => {
            return Some(format!(
                "{path} is now too large to be copied (1 MiB per path, 8 MiB in total). Its containers now run only on the nodes that have it."
            ));
        }
        Some(BindCopy::Content { .. }) if is_lacking && mount.is_writable => {
            return Some(format!(
                "nodes without {path} get a read-only copy. Mount it with `:ro`, or use a volume for data."
            ));
        }
        Some(_) | None => {}
    }
    if !mount.is_writable || is_global || is_template(path) {
        return None;
    }
    let mut renamed = of_removed_stacks(state, stack, path).into_iter();
    if let Some((former, home, _)) = renamed.find(|(_, home, directory)| {
        !survey.is_users_host(home) && !holders.contains(*home) && !directory.exists()
    }) {
        let home = state.nodes.get(home)?.name();
        return Some(format!(
            "{path} is new. If this project was renamed, its data is still in {former} on node {home}: run `wharfie down`, move the files to the new path there, and run `wharfie volume adopt {path} {home}`."
        ));
    }
    if state.nodes.len() <= 1 {
        return None;
    }
    let is_constrained_apart = |other: &&ServiceSpec| {
        let (own, others) = (&service.placement.constraints, &other.placement.constraints);
        let mut mounts = bind_mounts(&other.container);
        !own.is_empty()
            && !others.is_empty()
            && own != others
            && !other.mode.is_on_each_node()
            && mounts.any(|mount| mount.path == *path)
    };
    if let Some(other) = stack.services.values().find(is_constrained_apart) {
        return Some(format!(
            "it shares {path} with `{}`, so both must run on the same node. For separate files on each node, give each service its own path.",
            other.name
        ));
    }
    let known = known_location(state, stack, path, survey);
    // The record of a stack directory decides, and other nodes have only old copies.
    let is_sent = stack_directory::contains(&stack.name, path);
    if let Some(Location::Node(home)) = &known
        && !is_sent
        && *home != survey.origin
        && holders.contains(&survey.origin)
    {
        let home = state.nodes.get(home)?.name();
        return Some(format!(
            "its data in {path} is on node {home}, so the files at that path on this host are not used. `wharfie volume adopt` switches to them."
        ));
    }
    let is_new = !matches!(known, Some(Location::Node(_)));
    if known.is_none()
        && !is_sent
        && holders.contains(&survey.origin)
        && let Some(other) = holders.iter().find(|node| **node != survey.origin)
    {
        let other = state.nodes.get(other)?.name();
        return Some(format!(
            "node {other} has files in {path} too. Only the files of one node are used, preferably this host's. If {other} has the data, run `wharfie down` and `wharfie volume adopt {path} {other}`."
        ));
    }
    let is_replicated =
        matches!(service.mode, ServiceMode::Replicated { replicas } if replicas > 1);
    let is_constrained = !service.placement.constraints.is_empty() && !holders.is_empty();
    (is_new && (is_replicated || is_constrained)).then(|| {
        format!(
            "it can write to {path}, so all its containers run on the one node that keeps these files. Mount the path with `:ro` if they only read it."
        )
    })
}

async fn list(paths: BTreeSet<String>) -> Result<Listing, EngineError> {
    let found = tasks::spawn_blocking(move || {
        let entry = |path: String| contents(&path).map(|contents| (path, contents));
        paths.into_iter().filter_map(entry).collect()
    });
    found.await.map_err(|error| EngineError::internal(&error))
}
