//! `GET /x/overview/watch?after=`: all nodes and services, initially and after each change, for
//! cluster-wide views.
//!
//! ```text
//! {"revision": 5821, "is_complete": true, "cluster": …, "nodes": [ … ], "services": [ … ]}
//! {"revision": 5823, "services": [{"stack": "shop", "name": "web", …}]}       changes only
//! {"revision": 5823}                                                          heartbeat, every second
//! ```
//!
//! All managers share the same revision numbers. A client that loses its manager passes its last
//! revision to another manager as `after`. That manager responds only once it has caught up, so the
//! client never sees older data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::{RaftStatus, history};
use scheduler::state::State;
use scheduler::status::{self, ServiceStatus};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use wharfie_api_types::x::node::{ManagerStatus, NodeView};
use wharfie_api_types::x::overview::{ClusterSummary, OverviewChange, ServiceView};
use wharfie_cluster::info;
use wharfie_model::container::PublishedPort;
use wharfie_model::http_route::HttpRoute;
use wharfie_model::id::NodeId;
use wharfie_model::service::ServiceMode;
use wharfie_sys::tasks;

use crate::Context;
use crate::endpoint::body::Lines;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::typed::{self, LineSender};

/// Changes within this interval are coalesced into one line.
const COALESCE_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between heartbeats. A client that gets no line for a few intervals knows that it is
/// disconnected.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for this manager to reach the client's revision. After `cluster recover`, it may never
/// reach it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that a client of the stream knows.
#[derive(Clone, Debug, Default, PartialEq)]
struct Overview {
    revision: u64,
    cluster: ClusterSummary,
    nodes: Vec<NodeView>,
    /// Services keyed by stack and name.
    services: BTreeMap<(String, String), ServiceView>,
}

impl Overview {
    fn of(state: &State, raft_status: &RaftStatus, own: &NodeId) -> Self {
        let nodes = info::nodes(state, raft_status, own);
        let is_leader = |node: &&NodeView| node.manager == Some(ManagerStatus::Leader);
        let view = |(stack, name): (String, String), status: ServiceStatus| {
            let service = state.service_named(&stack, &name);
            let mode = service.map(|service| service.spec.mode);
            let routes = service.iter().flat_map(|it| it.spec.routes.iter());
            let ports = service.iter().flat_map(|it| it.spec.container.ports.iter());
            let view = ServiceView {
                stack: stack.clone(),
                is_scalable: matches!(mode, Some(ServiceMode::Replicated { .. })),
                urls: routes.map(HttpRoute::url).collect(),
                ports: ports.map(PublishedPort::key).collect(),
                commit: history::running_commit(state, &stack).map(ToString::to_string),
                status,
            };
            ((stack, name), view)
        };
        let services = status::all(state).into_iter();
        Self {
            revision: state.version,
            cluster: ClusterSummary {
                manager: (state.nodes.get(own))
                    .map_or_else(|| own.to_string(), |node| node.name().to_owned()),
                leader: nodes
                    .iter()
                    .find(is_leader)
                    .map(|node| node.hostname.clone()),
                warning: info::warning(state, raft_status),
            },
            nodes,
            services: services.map(|(key, status)| view(key, status)).collect(),
        }
    }

    /// Returns the changes relative to what the client knows, or `None` if only the revision
    /// differs.
    fn change_since(&self, known: Option<&Self>) -> Option<OverviewChange> {
        let Some(known) = known else {
            return Some(OverviewChange {
                revision: self.revision,
                is_complete: true,
                cluster: Some(self.cluster.clone()),
                nodes: Some(self.nodes.clone()),
                services: self.services.values().cloned().collect(),
                removed: Vec::new(),
            });
        };
        let services = (self.services.iter())
            .filter(|(key, view)| known.services.get(*key) != Some(view))
            .map(|(_, view)| view.clone());
        let removed = (known.services.keys()).filter(|key| !self.services.contains_key(*key));
        let change = OverviewChange {
            revision: self.revision,
            is_complete: false,
            cluster: Some(&self.cluster)
                .filter(|cluster| **cluster != known.cluster)
                .cloned(),
            nodes: Some(&self.nodes)
                .filter(|nodes| **nodes != known.nodes)
                .cloned(),
            services: services.collect(),
            removed: removed.cloned().collect(),
        };
        let only_revision = OverviewChange {
            revision: self.revision,
            ..OverviewChange::default()
        };
        (change != only_revision).then_some(change)
    }
}

/// `GET /x/overview/watch`
pub(super) fn watch(
    context: Arc<Context>,
    request: &ApiRequest,
) -> ApiResult<Lines<OverviewChange>> {
    let after = request.params.number("after")?.unwrap_or_default();
    let after = u64::try_from(after).unwrap_or_default();
    let (body_tx, response) = typed::lines();
    tasks::spawn(send_changes(context, after, body_tx));
    Ok(response)
}

async fn send_changes(context: Arc<Context>, after: u64, body_tx: LineSender<OverviewChange>) {
    let mut states = context.watch();
    let mut raft_status = context.manager.raft_status();
    let _ = timeout(
        CATCH_UP_TIMEOUT,
        states.wait_for(|state| state.version >= after),
    )
    .await;
    let mut known: Option<Overview> = None;
    loop {
        let state = states.borrow_and_update().clone();
        let status = raft_status.borrow_and_update().clone();
        let overview = Overview::of(&state, &status, &context.node);
        drop(state);
        if let Some(change) = overview.change_since(known.as_ref())
            && body_tx.send(&change).await.is_err()
        {
            return;
        }
        let revision = overview.revision;
        known = Some(overview);
        if !wait_for_change(&mut states, &mut raft_status, revision, &body_tx).await {
            return;
        }
        sleep(COALESCE_INTERVAL).await;
    }
}

/// Sends heartbeats until something changes. Returns false if the client is gone, or the node shuts down.
async fn wait_for_change(
    states: &mut watch::Receiver<Arc<State>>,
    raft_status: &mut watch::Receiver<Arc<RaftStatus>>,
    revision: u64,
    body_tx: &LineSender<OverviewChange>,
) -> bool {
    let heartbeat = OverviewChange {
        revision,
        ..OverviewChange::default()
    };
    loop {
        tokio::select! {
            changed = states.changed() => return changed.is_ok(),
            Ok(()) = raft_status.changed() => return true,
            () = body_tx.closed() => return false,
            () = sleep(HEARTBEAT_INTERVAL) => {
                if body_tx.send(&heartbeat).await.is_err() {
                    return false;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Builds an overview from shorthand like `web:3 db:1`: services with a container count, and
    /// `x` for one that is down.
    fn overview(revision: u64, leader: &str, services: &str) -> Overview {
        let services = services.split_whitespace().map(|word| {
            let (name, wanted) = word.split_once(':').unwrap();
            let view = json!({
                "stack": "shop", "is_scalable": true, "name": name, "image": "i",
                "wanted": wanted.parse::<u32>().unwrap(), "phase": "settled", "reason": "",
                "depends_on": [], "has_healthcheck": false, "attach": true, "containers": [],
            });
            let key = ("shop".to_owned(), name.to_owned());
            (key, serde_json::from_value(view).unwrap())
        });
        Overview {
            revision,
            cluster: ClusterSummary {
                leader: Some(leader.to_owned()),
                ..ClusterSummary::default()
            },
            nodes: Vec::new(),
            services: services.collect(),
        }
    }

    /// Checks a change rendered as a string: `complete`, the leader, `name:wanted`, `-name`.
    #[track_caller]
    fn check(before: Option<Overview>, now: &Overview, expected: Option<&str>) {
        let change = now.change_since(before.as_ref());
        let text = change.map(|change| {
            let mut words = Vec::new();
            words.extend(change.is_complete.then(|| "complete".to_owned()));
            words.extend(change.cluster.and_then(|cluster| cluster.leader));
            let services = change.services.iter().map(|view| &view.status);
            words.extend(services.map(|status| format!("{}:{}", status.name, status.wanted)));
            words.extend(change.removed.iter().map(|(_, name)| format!("-{name}")));
            words.join(" ")
        });
        assert_eq!(text.as_deref(), expected);
    }

    #[test]
    fn a_line_has_only_what_differs() {
        let first = overview(7, "a", "db:1 web:2");
        check(None, &first, Some("complete a db:1 web:2"));
        let before = || Some(first.clone());
        check(before(), &overview(8, "a", "db:1 web:3"), Some("web:3"));
        check(before(), &overview(8, "b", "db:1 web:2"), Some("b"));
        check(
            before(),
            &overview(8, "a", "new:1 web:2"),
            Some("new:1 -db"),
        );
        check(before(), &overview(8, "a", "db:1 web:2"), None);
    }

    #[test]
    fn a_heartbeat_has_only_the_revision() {
        let heartbeat = OverviewChange {
            revision: 9,
            ..OverviewChange::default()
        };
        assert_eq!(json!(heartbeat), json!({"revision": 9}));
    }
}
