//! Tells whether the state has changed in a way that is worth a backup.
//!
//! The digest covers everything except the parts named here, which change without a user's
//! command: with restarts, health, load, the clock, or the backups themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use wharfie_model::http_route::HostCertificate;
use wharfie_model::lease::Leases;
use wharfie_model::node::{Node, NodeDescription, NodeStatus};
use wharfie_model::node_health::NodeHealth;
use wharfie_model::rollout::Rollout;
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::source::{Source, SourceStatus};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::Volume;

use super::{SharedMap, State, Table};

impl State {
    /// Returns a digest that changes with everything that users have asked for. It is only
    /// comparable within one process.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be serialized.
    pub fn lasting_digest(&self) -> serde_json::Result<u64> {
        let lasting = Self {
            version: 0,
            at: Timestamp::EPOCH,
            steady_since: Timestamp::EPOCH,
            tasks_created: 0,
            slots: SharedMap::new(),
            tasks: Table::new(),
            task_histories: Table::new(),
            unclean_stops: Arc::default(),
            address_cursors: Arc::default(),
            alerts: Arc::default(),
            operations: Arc::default(),
            answers: Arc::default(),
            // Another repository gets a backup anyway.
            repository: None,
            nodes: edited(&self.nodes, clear_node),
            services: edited(&self.services, clear_service),
            networks: edited(&self.networks, |network| network.leases = Leases::default()),
            volumes: edited(&self.volumes, clear_volume),
            sources: edited(&self.sources, clear_source),
            certificates: edited(&self.certificates, clear_certificate),
            ..self.clone()
        };
        let mut hasher = DefaultHasher::new();
        serde_json::to_vec(&lasting)?.hash(&mut hasher);
        self.container_names().hash(&mut hasher);
        for slot in self.slots.values().flat_map(|slots| slots.values()) {
            for hold in slot.holds.iter().filter(|hold| hold.is_by_user()) {
                (&slot.service, slot.number, hold).hash(&mut hasher);
            }
        }
        // A restore needs to know that a volume has snapshots, but finds the latest one itself.
        for volume in self.volumes.values() {
            volume.backup_status().latest.is_some().hash(&mut hasher);
        }
        Ok(hasher.finish())
    }

    /// Returns the names of the containers that only users add and remove. `rename` changes nothing
    /// else.
    fn container_names(&self) -> BTreeSet<&str> {
        let services = self.services.values();
        let steady =
            services.filter(|service| service.job.is_none() && service.spec.autoscaled().is_none());
        let tasks = steady.flat_map(|service| self.slots(&service.id).values());
        tasks.map(|task| task.name.as_str()).collect()
    }
}

fn edited<K: Ord + Clone, V: Clone>(table: &Table<K, V>, edit: impl Fn(&mut V)) -> Table<K, V> {
    let rows = table.iter().map(|(key, row)| {
        let mut row = (**row).clone();
        edit(&mut row);
        (key.clone(), Arc::new(row))
    });
    rows.collect()
}

fn clear_node(node: &mut Node) {
    // A node describes itself again when it connects, but keeps the name that it was given.
    node.description = NodeDescription {
        hostname: node.description.hostname.clone(),
        ..NodeDescription::default()
    };
    node.status = NodeStatus::Ready;
    node.status_reason.clear();
    node.status_since = Timestamp::EPOCH;
    node.conflict = None;
    node.unreachable_peers.clear();
    node.health = NodeHealth::default();
}

fn clear_service(service: &mut Service) {
    if service.spec.autoscaled().is_some() {
        Arc::make_mut(&mut service.spec).mode = ServiceMode::Replicated { replicas: 0 };
    }
    service.rollout = Rollout {
        phase: service.rollout.phase,
        ..Rollout::default()
    };
    service.versions = BTreeMap::new();
    service.spare_attachments.clear();
    service.restart = None;
    service.rebalance = None;
    if let Some(job) = &mut service.job {
        job.next_at = None;
        job.planned_at = Timestamp::EPOCH;
        job.waiting = None;
        job.skipped = 0;
        job.runs.clear();
    }
    service.scaling_steps.clear();
    service.updated_at = Timestamp::EPOCH;
    service.revision = 0;
}

fn clear_volume(volume: &mut Volume) {
    let mut status = volume.backup_status();
    status.latest = None;
    status.verified = None;
    status.suspect_since = None;
    status.errors.clear();
    volume.backups = Some(status);
    volume.copy = None;

    volume.leases = Leases::default();
}

fn clear_source(source: &mut Source) {
    source.status = SourceStatus {
        requested: 0,
        forced: 0,
        answered: 0,
        fetch_error: None,
        running: None,
        last: None,
        ..source.status.clone()
    };
}

fn clear_certificate(certificate: &mut HostCertificate) {
    certificate.challenge = None;
    certificate.failure = None;
    certificate.dns_records.clear();
}
