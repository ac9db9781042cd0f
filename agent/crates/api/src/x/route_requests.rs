//! `GET /x/ingress/requests`: the requests of each route, added up over all nodes, for `stats`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use scheduler::state::State;
use wharfie_api_types::x::ingress::{IngressRequests, RouteRequests};
use wharfie_ingress::DURATION_BOUNDS;
use wharfie_model::id::NodeId;

use crate::endpoint::body::Json;
use crate::response::ApiResult;
use crate::{Context, proxy};

const INGRESS_TIMEOUT: Duration = Duration::from_secs(2);
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// `GET /x/ingress/requests`
pub(super) async fn of_cluster(context: &Context) -> ApiResult<Json<IngressRequests>> {
    let state = context.state();
    let state = &state;
    let nodes = (state.nodes.values())
        .map(|node| async move { (node.name(), of_node(context, state, &node.id).await) });
    let mut sums: BTreeMap<(String, String, String), RouteRequests> = BTreeMap::new();
    let mut silent_nodes = Vec::new();
    for (name, routes) in join_all(nodes).await {
        silent_nodes.extend(routes.is_none().then(|| name.to_owned()));
        for route in routes.into_iter().flatten() {
            let key = (
                route.route.clone(),
                route.stack.clone(),
                route.service.clone(),
            );
            match sums.get_mut(&key) {
                Some(sum) => add(sum, &route),
                None => drop(sums.insert(key, route)),
            }
        }
    }
    Ok(Json(IngressRequests {
        routes: sums.into_values().collect(),
        duration_bounds: DURATION_BOUNDS.to_vec(),
        silent_nodes,
    }))
}

/// `GET /x/host/requests`
pub(super) async fn of_host(context: &Context) -> ApiResult<Json<Vec<RouteRequests>>> {
    Ok(Json(read(context).await))
}

async fn of_node(context: &Context, state: &State, node: &NodeId) -> Option<Vec<RouteRequests>> {
    if *node == context.node {
        return Some(read(context).await);
    }
    let target = proxy::node_target(context, state, node)?;
    let answer = proxy::get_json(context, &target, "/x/host/requests");
    tokio::time::timeout(NODE_TIMEOUT, answer).await.ok()?.ok()
}

/// A host without an ingress process has no counts.
async fn read(context: &Context) -> Vec<RouteRequests> {
    let counts = context.http_ingress.requests(INGRESS_TIMEOUT).await;
    let routes = counts.into_iter().flatten().map(|counts| RouteRequests {
        requests: counts.by_status.iter().sum(),
        errors: counts.by_status[4],
        by_duration: counts.by_duration.to_vec(),
        route: counts.route,
        stack: counts.stack,
        service: counts.service,
    });
    routes.collect()
}

fn add(sum: &mut RouteRequests, other: &RouteRequests) {
    sum.requests = sum.requests.saturating_add(other.requests);
    sum.errors = sum.errors.saturating_add(other.errors);
    for (sum, count) in sum.by_duration.iter_mut().zip(&other.by_duration) {
        *sum = sum.saturating_add(*count);
    }
}
