//! Measures this node and its containers, for Prometheus, `stats --since` and views.
//!
//! ```text
//! cgroups, /proc ─► sampler ─┬─ latest sample ─► exporter ─┬─► `GET /metrics` on the API's sockets
//!                            │    state, raft, DNS, … ─┘   └─► `metrics-addr`
//!                            └─► history, on disk ─► `GET /x/history`
//! ```
//!
//! A scrape does not measure any container or walk any directory. It returns the latest sample,
//! which was taken just before.
//!
//! | module | content |
//! |---|---|
//! | [`sampler`], [`schedule`] | samples all containers periodically; the sampling schedule (pure) |
//! | [`sample`] | the result of one measurement |
//! | [`host_usage`] | resource usage of this host and of the node's process |
//! | [`volume_sizes`] | measures volume sizes at a low rate |
//! | [`exporter`], [`page`] | collects the metrics, and renders them (pure); start here to add a metric |
//! | [`exposition`] | the Prometheus text formats (pure) |
//! | [`server`] | serves the metrics on a TCP port |
//! | [`history`] | the last 24 hours |

mod exporter;
mod exposition;
pub mod history;
pub mod host_health;
mod host_usage;
mod page;
mod sample;
mod sampler;
mod schedule;
mod server;
mod volume_sizes;

use std::path::Path;
use std::sync::Arc;

use wharfie_cluster::manager::ManagerHandle;
use wharfie_compose::settings::MetricsSettings;
use wharfie_model::id::NodeId;

use crate::Drivers;

pub use self::exporter::Exporter;
pub use self::exposition::TextFormat;
use self::history::History;
use self::sampler::Sampler;
use self::volume_sizes::VolumeSizes;

/// The components that take measurements and the components that the API exposes.
pub struct Monitoring {
    pub exporter: Arc<Exporter>,
    pub history: Arc<History>,
    sampler: Arc<Sampler>,
    volume_sizes: Arc<VolumeSizes>,
}

impl Monitoring {
    /// Creates the components. Nothing is measured until [`Self::run`] is called.
    pub fn new(node: NodeId, manager: ManagerHandle, drivers: &Drivers, data_root: &Path) -> Self {
        let history = Arc::new(History::new(&data_root.join("history")));
        let sampler = Arc::new(Sampler::new(
            node.clone(),
            manager.clone(),
            drivers,
            history.clone(),
        ));
        let volume_sizes = Arc::new(VolumeSizes::new(drivers.volumes.clone()));
        let exporter = Arc::new(Exporter {
            node,
            manager,
            images: drivers.images.clone(),
            dns: drivers.dns.clone(),
            http_ingress: drivers.http_ingress.clone(),
            sampler: sampler.clone(),
            volume_sizes: volume_sizes.clone(),
            data_root: data_root.to_owned(),
            started_at: wharfie_sys::clock::wall_time(),
        });
        Self {
            exporter,
            history,
            sampler,
            volume_sizes,
        }
    }

    /// Runs the monitoring. Never returns.
    pub async fn run(self, settings: MetricsSettings) {
        tokio::join!(
            self.sampler.run(),
            self.volume_sizes.run(),
            server::run(self.exporter, settings),
        );
    }
}
