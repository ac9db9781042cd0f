//! Reports the load of the services that the assignment asks for.
//!
//! While it asks for none, this loop has no timer. Without a session the ingress process keeps its
//! counts, and the next leader gets them.
//!
//! A request for a sleeping service does not wait for the timer: the ingress process announces it.

mod cpu;

use std::future::pending;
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
use wharfie_runtime::Containers;
use wharfie_sys::clock::wall_time;

use self::cpu::CpuMeter;

/// Every request that a bad canary gets until the next report is a failed one.
const INTERVAL: Duration = Duration::from_millis(250);
/// The reporting interval while all measured services are idle.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const INGRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The sources of the reports, and their channel endpoints.
pub struct LoadChannels {
    pub http_ingress: Arc<IngressProcess>,
    pub containers: Arc<Containers>,
    pub assignment_rx: watch::Receiver<Arc<Assignment>>,
    pub manager_link_rx: watch::Receiver<ManagerLink>,
    pub report_tx: mpsc::Sender<SessionReport>,
}

/// Reports until the session has ended for good.
pub async fn run(mut channels: LoadChannels) {
    let (run, mut sequence) = (wall_time().as_nanos(), 0);
    let mut unreported = Duration::ZERO;
    let mut cpu = CpuMeter::default();
    loop {
        let assignments = &mut channels.assignment_rx;
        if assignments.wait_for(|it| is_asked(it)).await.is_err() {
            return;
        }
        pause(&channels).await;
        let link = *channels.manager_link_rx.borrow_and_update();
        let ManagerLink::Connected { session } = link else {
            continue;
        };
        let mut load = measure(&channels, &mut cpu).await;
        if load.services.is_empty() {
            continue;
        }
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
    let mut tasks = assignment.tasks.iter();
    has_measured_route(assignment) || tasks.any(|task| task.reports_cpu_for.is_some())
}

fn has_measured_route(assignment: &Assignment) -> bool {
    let mut routes = assignment.http.routes.iter();
    routes.any(|route| route.measured.is_some())
}

/// Waits until the next measurement is due, or a request waits for a sleeping service.
async fn pause(channels: &LoadChannels) {
    let assignment = channels.assignment_rx.borrow().clone();
    let routes = &assignment.http.routes;
    let may_sleep = (routes.iter()).any(|route| {
        route
            .measured
            .as_ref()
            .is_some_and(|it| it.wake_timeout.is_some())
    });
    let is_awake = (routes.iter()).any(|it| it.measured.is_some() && !it.backends.is_empty());
    let interval = if is_awake { INTERVAL } else { IDLE_INTERVAL };
    // Without a session, nobody would take the report, and the request would be announced again.
    let is_connected = matches!(
        *channels.manager_link_rx.borrow(),
        ManagerLink::Connected { .. }
    );
    let announced = async {
        let ingress = &channels.http_ingress;
        if !(may_sleep && is_connected && ingress.await_waiting_request(interval).await) {
            pending::<()>().await;
        }
    };
    tokio::select! {
        () = sleep(interval) => {}
        () = announced => {}
    }
}

/// Returns the load since the last call. What is unknown is left out.
async fn measure(channels: &LoadChannels, cpu: &mut CpuMeter) -> LoadReport {
    let assignment = channels.assignment_rx.borrow().clone();
    let mut load = LoadReport::default();
    if has_measured_route(&assignment)
        && let Some(counted) = channels.http_ingress.take_load(INGRESS_TIMEOUT).await
    {
        load = counted;
    }
    cpu.measure(&channels.containers, &assignment, &mut load);
    load
}
