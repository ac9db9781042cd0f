//! Asks the nodes which sources of a stack's bind mounts they have, before it is deployed.
//!
//! The scheduler decides from the answers where containers may run: see [`host_paths`](scheduler::reconcile::data::host_paths).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use scheduler::content_template::is_template;
use scheduler::model::container::BindCopy;
use scheduler::model::data::Location;
use scheduler::model::id::NodeId;
use scheduler::model::node::NodeState;
use scheduler::model::service::{ServiceMode, ServiceSpec};
use scheduler::model::stack::{BIND_LABEL, ContentSpec, Stack};
use scheduler::reconcile::data::host_paths::{BindMount, Survey, bind_mounts, location};
use scheduler::reconcile::data::unmet_constraints;
use scheduler::state::State;
use tokio::time::timeout;

use crate::api::error::EngineError;
use crate::api::request::ApiRequest;
use crate::api::response::{self, ApiResult};
use crate::api::{Context, proxy};
use crate::system::host_paths::has_files;
use crate::system::tasks;

/// A network file system may hang: its node then counts as not responding.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_PARALLEL_CALLS: usize = 64;

/// Asks all responsive nodes about the host paths of a stack.
pub(super) async fn survey(context: &Context, stack: &Stack) -> Survey {
    let services = stack.services.values();
    let mounts = services.flat_map(|service| bind_mounts(&service.container));
    let mut paths: BTreeSet<String> = mounts.map(|mount| mount.path).collect();
    paths.retain(|path| !is_template(path));
    let nodes: Vec<NodeId> = if paths.is_empty() {
        Vec::new()
    } else {
        let state = context.state();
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
        paths,
        found: answers.into_iter().flatten().collect(),
    }
}

/// The paths that have files on a node.
///
/// # Errors
///
/// Returns [`EngineError`] if the node does not respond.
pub(super) async fn ask(
    context: &Context,
    node: &NodeId,
    paths: &BTreeSet<String>,
) -> Result<BTreeSet<String>, EngineError> {
    let state = context.state();
    let silent = || {
        let name = state
            .nodes
            .get(node)
            .map_or(node.as_str(), |row| row.name());
        EngineError::Unavailable(format!("node {name} does not respond"))
    };
    let answer = async {
        if *node == context.node {
            return with_files(paths.clone()).await;
        }
        let target = proxy::node_target(context, &state, node).ok_or_else(silent)?;
        proxy::post_json(context, &target, "/x/host/paths", paths).await
    };
    let answer = timeout(ANSWER_TIMEOUT, answer).await;
    answer.map_err(|_| silent())?
}

/// `POST /x/host/paths`
pub(super) async fn on_host(mut request: ApiRequest) -> ApiResult {
    response::json(&with_files(request.json().await?).await?)
}

/// Warns about mounts that do not get the files that the user has, or that limit a service to one node.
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
    warnings.collect()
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
            // Its containers run on a node that has the files.
            let stays_with_files = state.nodes.len() <= 1 || written.contains(path);
            *copy != BindCopy::TooLarge && (!stays_with_files || survey.holders(path).is_empty())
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
    match service.container.bind_copies.get(path) {
        Some(BindCopy::TooLarge) if is_lacking => {
            return Some(format!(
                "{path} is larger than 1 MiB, and is not copied to nodes that lack it. Use a volume or an image for these files."
            ));
        }
        Some(BindCopy::Content { .. }) if is_lacking && mount.is_writable => {
            return Some(format!(
                "nodes without {path} get a copy that cannot be written. Mount it with `:ro`, or use a volume for data."
            ));
        }
        Some(_) | None => {}
    }
    if !mount.is_writable || is_global || is_template(path) || state.nodes.len() <= 1 {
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
    let known = location(state, &stack.name, path);
    if let Some(Location::Node(home)) = known
        && *home != survey.origin
        && holders.contains(&survey.origin)
    {
        let home = state.nodes.get(home)?.name();
        return Some(format!(
            "its data in {path} is on node {home}, so the files at that path on this host are not used. `wharfie volume adopt` switches to them."
        ));
    }
    let is_new = !matches!(known, Some(Location::Node(_)));
    let is_replicated =
        matches!(service.mode, ServiceMode::Replicated { replicas } if replicas > 1);
    let is_constrained = !service.placement.constraints.is_empty() && !holders.is_empty();
    (is_new && (is_replicated || is_constrained)).then(|| {
        format!(
            "it can write to {path}, so all its containers run on the one node that keeps these files. Mount the path with `:ro` if they only read it."
        )
    })
}

async fn with_files(mut paths: BTreeSet<String>) -> Result<BTreeSet<String>, EngineError> {
    let found = tasks::spawn_blocking(move || {
        paths.retain(|path| has_files(path));
        paths
    });
    found.await.map_err(|error| EngineError::internal(&error))
}
