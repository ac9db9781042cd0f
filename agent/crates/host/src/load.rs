//! Reports the load of the services that the assignment asks for.
//!
//! While it asks for none, this loop has no timer. Without a session the ingress process keeps its
//! counts, and the next leader gets them.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use wharfie_ingress::IngressProcess;
use wharfie_model::assignment::Assignment;
use wharfie_model::load::{LoadReport, ServiceLoad};
use wharfie_model::task_report::Report;
use wharfie_node::{ManagerLink, SessionReport};
use wharfie_sys::clock::wall_time;

/// Every request that a bad canary gets until the next report is a failed one.
const INTERVAL: Duration = Duration::from_millis(250);
/// The reporting interval while all measured services are idle.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const INGRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The sources of the reports, and their channel endpoints.
pub struct LoadChannels {
    pub http_ingress: Arc<IngressProcess>,
    pub assignment_rx: watch::Receiver<Arc<Assignment>>,
    pub manager_link_rx: watch::Receiver<ManagerLink>,
    pub report_tx: mpsc::Sender<SessionReport>,
}

/// Reports until the session has ended for good.
pub async fn run(mut channels: LoadChannels) {
    let (run, mut sequence) = (wall_time().as_nanos(), 0);
    let mut unreported = Duration::ZERO;
    loop {
        let assignments = &mut channels.assignment_rx;
        if assignments.wait_for(|it| is_asked(it)).await.is_err() {
            return;
        }
        sleep(INTERVAL).await;
        let link = *channels.manager_link_rx.borrow_and_update();
        let ManagerLink::Connected { session } = link else {
            continue;
        };
        let Some(mut load) = measure(&channels).await else {
            continue;
        };
        unreported += load.interval;
        if unreported < IDLE_INTERVAL && load.services.values().all(ServiceLoad::is_idle) {
            continue;
        }
        sequence += 1;
        (load.run, load.sequence, load.interval) = (run, sequence, mem::take(&mut unreported));
        let report = Report {
            load: Some(load),
            ..Report::default()
        };
        let report = SessionReport { session, report };
        if channels.report_tx.send(report).await.is_err() {
            return;
        }
    }
}

fn is_asked(assignment: &Assignment) -> bool {
    let mut routes = assignment.http.routes.iter();
    routes.any(|route| route.measured.is_some())
}

/// Returns the load since the last call, or `None` if it is unknown.
async fn measure(channels: &LoadChannels) -> Option<LoadReport> {
    channels.http_ingress.take_load(INGRESS_TIMEOUT).await
}
