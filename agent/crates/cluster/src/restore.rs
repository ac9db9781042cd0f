//! Restores a backup's state on an empty host, which replaces the node that made the backup.
//!
//! ```text
//! DATA/restored/{node-id, manager/, cluster/} and the volumes ─► scheduled ─► restart: they replace their counterparts in DATA
//! ```
//!
//! The host takes over the lost node's ID, so that surviving workers accept it as their manager and
//! its containers and volumes are where the state says they are. It has its own key, so managers
//! reject the lost node from then on. No token from the backup is valid; see [`revoke_tokens`].
//! Until the transition is scheduled, none of this takes effect, and the next startup deletes the
//! staged files.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::sync::Arc;

use scheduler::control_plane::restore::{NewHost, restore};
use scheduler::reconcile::data::loss;
use scheduler::reconcile::data::standalone;
use scheduler::state::State;
use wharfie_api_types::x::cluster::InitRequest;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::quantity::plural;
use wharfie_sys::clock::wall_time;
use wharfie_sys::{durable, host_paths};
use wharfie_volume::StagedVolume;

use super::advertise::{self, AddressOptions};
use super::identity::{self, Store};
use super::manager::{self, ManagerHandle};
use super::transition::{RESTORED, Transition};
use super::{ClusterError, Membership};

/// A backup that was read completely.
pub struct ClusterBackup {
    /// The manager that made it.
    pub node: NodeId,
    pub state: State,
    pub volumes: Vec<(String, StagedVolume)>,
}

impl Membership {
    /// Refuses a host that has anything that a restore would replace.
    pub fn ensure_empty(&self, state: &State) -> Result<(), ClusterError> {
        self.ensure_standalone()?;
        let containers = state.services.values();
        let containers = containers.filter(|service| service.is_standalone()).count();
        let counts = [
            ("stack", state.stacks.len()),
            ("source", state.sources.len()),
            (
                "variable",
                state.variables.values().map(|it| it.values.len()).sum(),
            ),
            ("container", containers),
            ("volume", state.volumes.len()),
            ("plugin", state.plugins.len()),
            ("secret", state.secrets.len()),
            ("config", state.configs.len()),
        ];
        let found: Vec<String> = counts
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(|(kind, count)| plural(count, kind))
            .collect();
        if found.is_empty() {
            return Ok(());
        }
        let found = found.join(", ");
        Err(ClusterError::NotEmpty { found })
    }

    /// Restores this host from a backup. The process restarts afterward. Returns the data that no
    /// node has.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] on failure, in which case the host is unchanged.
    pub async fn restore(
        &self,
        manager: &ManagerHandle,
        backup: ClusterBackup,
        request: &InitRequest,
    ) -> Result<Vec<Data>, ClusterError> {
        let _change = self.change_lock.lock().await;
        self.ensure_empty(&manager.state())?;
        let (root, now) = (&self.config.data_root, wall_time());
        let staged = root.join(RESTORED);
        let failed = |source: io::Error| ClusterError::Io {
            action: "write",
            path: staged.clone(),
            source,
        };
        // Remove leftovers from an earlier attempt.
        let removed = fs::remove_dir_all(&staged);
        if let Err(error) = removed
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(failed(error));
        }
        // Create the directory even without an identity, because it replaces the host's own.
        fs::create_dir_all(staged.join("cluster")).map_err(failed)?;
        let records = backup.state.data.values();
        let services = backup.state.services.values();
        let data = (records.map(|record| record.data.clone()))
            .chain(services.flat_map(|service| standalone::paths(service)));
        let paths = data.filter_map(|data| match data {
            Data::HostPath { path, .. } => Some(path),
            Data::Volume { .. } | Data::AnonymousVolumes { .. } => None,
        });
        let volumes = backup.state.volumes.values();
        let devices = volumes.filter_map(|volume| Some(volume.spec.host_device()?.to_owned()));
        let paths = paths.chain(devices);
        let mut host = NewHost {
            hostname: self.description.hostname.clone(),
            paths: paths.filter(|path| host_paths::has_files(path)).collect(),
            ..NewHost::default()
        };
        if let Some(cluster) = &backup.state.cluster {
            let options =
                AddressOptions::parse(request.listen.as_deref(), request.advertise.as_deref())?;
            let addresses = options.resolve(&advertise::candidate_addresses())?;
            let key = identity::new_key()?;
            let identity =
                self.sign_certificate_for(&backup.node, cluster, &key, addresses, (0, 0))?;
            Store::new(&staged, &self.key)?.save(&identity.credentials)?;
            host.address = Some(addresses.1);
            host.public_key = identity.certificate.public_key;
        }
        let volumes: BTreeSet<String> = (backup.volumes.iter())
            .map(|(name, _)| name.clone())
            .collect();
        let mut state = restore(backup.state, &backup.node, host, &volumes, now)?;
        revoke_tokens(&mut state);
        pause_sources(&mut state);
        manager::write_first_snapshot(&staged.join("manager"), &backup.node, &self.key, &state)?;
        durable::replace(&staged.join("node-id"), backup.node.as_str().as_bytes())
            .map_err(failed)?;
        for (name, volume) in backup.volumes {
            volume.keep_for_restart(&name, now).await?;
        }
        Transition::Restored.schedule(root)?;
        self.restart.cancel();
        Ok(loss::lost(&state))
    }
}

/// Pauses the Git sources. Newer commits may not fit the restored data, and a source may have been removed since the backup.
fn pause_sources(state: &mut State) {
    for source in state.sources.clone().values() {
        let paused = scheduler::control_plane::sources::paused(source, source.generation);
        state.sources.insert(source.name.clone(), Arc::new(paused));
    }
}

/// Replaces the join tokens, and removes the API tokens with their sessions. A backup cannot tell which of them were revoked
/// after it was made.
fn revoke_tokens(state: &mut State) {
    state.ui_access = Arc::default();
    if let Some(cluster) = &mut state.cluster {
        let cluster = Arc::make_mut(cluster);
        cluster.worker_token = identity::new_secret();
        cluster.manager_token = identity::new_secret();
    }
}
