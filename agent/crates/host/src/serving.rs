//! Checks that clients get an answer where they are sent: from the HTTP ingress, and from each serving
//! container behind a domain or a published port.
//!
//! No program sees a probe, because some count a connection without a request as an error, and MySQL
//! then blocks the address. [`containers`] reads their sockets, and [`routes`] follows real requests.
//! The same loop looks for [`second_servers`] on the files of a database.

mod containers;
mod routes;
mod second_servers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use wharfie_cluster::manager::ManagerHandle;
use wharfie_model::id::TaskId;
use wharfie_model::node_health::TaskObstacle;

use self::containers::Readings;
use self::routes::RouteFailures;
use crate::LinuxHost;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const INGRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// See the fields of [`HostProblems`](wharfie_model::node_health::HostProblems).
#[derive(Clone, Debug, Default)]
pub struct ServingProblems {
    pub ingress: Vec<String>,
    pub failing_routes: BTreeSet<String>,
    pub unreachable_tasks: BTreeMap<TaskId, TaskObstacle>,
    pub second_servers: BTreeMap<String, String>,
}

/// Runs for the lifetime of the node.
pub async fn run(
    host: Arc<LinuxHost>,
    manager: ManagerHandle,
    problems_tx: watch::Sender<ServingProblems>,
) {
    let (mut readings, mut failures) = (Readings::default(), RouteFailures::default());
    let mut had_ingress_problems = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        let assignment = host.announced_tx.borrow().clone();
        readings.renew(&host, &assignment, &manager.state()).await;
        let (process, routes) = (&host.drivers.http_ingress, &assignment.http.routes);
        let mut ingress = Vec::new();
        if routes.is_empty() {
            failures = RouteFailures::default();
        } else if let Some(requests) = process.requests(INGRESS_TIMEOUT).await {
            failures.observe(routes::counts(routes, &requests), Instant::now());
            if process.had_problems().await {
                ingress = process.problems().await;
            }
        } else {
            ingress.push("the HTTP ingress is not responding".to_owned());
        }
        // The process may be starting, or handing over to its successor.
        if !std::mem::replace(&mut had_ingress_problems, !ingress.is_empty()) {
            ingress.clear();
        }
        problems_tx.send_replace(ServingProblems {
            ingress,
            failing_routes: failures.lasting(),
            unreachable_tasks: readings.lasting(),
            second_servers: second_servers::find(&host, &assignment).await,
        });
    }
}
