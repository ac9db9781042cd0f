//! Keeps a volume for each bind mount with `backup`, so that schedules, snapshots and warnings need no second
//! kind of data. The volume follows the directory's node, and never decides where a container runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::backup::BackupPolicy;
use wharfie_model::id::NodeId;
use wharfie_model::service::{PROJECT_LABEL, Service};
use wharfie_model::sha256::Sha256;
use wharfie_model::task::{DesiredState, Task};
use wharfie_model::volume::{Volume, VolumeSpec};

use super::host_paths;
use crate::state::specs::spec_of;
use crate::state::{Change, Draft, State};

const INFIX: &str = ".bind-";

pub(crate) fn pass(draft: &mut Draft<'_>) {
    let state = draft.state();
    if state.repository.is_none() {
        return;
    }
    let (mut wanted, mut changed) = (wanted(draft), Vec::new());
    for known in state.volumes.values() {
        match wanted.remove(&known.spec.name) {
            _ if !known.spec.is_for_bind || known.removing => {}
            Some(it) if it.node() == known.node() && it.spec == known.spec => {}
            Some(it) if it.node() == known.node() => changed.push(Volume {
                spec: it.spec,
                ..Volume::clone(known)
            }),
            // The directory and the snapshots are kept.
            Some(_) | None => changed.push(Volume {
                removing: true,
                ..Volume::clone(known)
            }),
        }
    }
    for volume in changed.into_iter().chain(wanted.into_values()) {
        draft.push(Change::SetVolume(Arc::new(volume)));
    }
}

fn wanted(draft: &Draft<'_>) -> BTreeMap<String, Volume> {
    let (state, mut volumes) = (draft.state(), BTreeMap::new());
    for service in state
        .services
        .values()
        .filter(|it| it.removal.is_none() && !it.is_standalone())
    {
        let Some(stack) = &service.stack else {
            continue;
        };
        for (path, policy, node) in directories(state, service, stack) {
            let mut spec = spec(stack, path, *policy);
            while state
                .volumes
                .get(&spec.name)
                .is_some_and(|it| !it.spec.is_for_bind)
            {
                spec.name.push('_');
            }
            let mut volume = Volume::new(spec, Some(stack.clone()), draft.now);
            volume.copies.place(node, draft.now);
            volumes.insert(volume.spec.name.clone(), volume);
        }
    }
    volumes
}

/// Returns the directories of the containers that an update has not replaced, and then the current ones.
fn directories<'a>(
    state: &'a State,
    service: &'a Service,
    stack: &str,
) -> Vec<(&'a String, &'a BackupPolicy, &'a NodeId)> {
    let mut found = Vec::new();
    for (version, spec) in service
        .versions
        .iter()
        .filter(|(version, _)| **version != service.version)
    {
        for (path, policy) in &spec.policy.bind_backups {
            let kept = state
                .service_tasks(&service.id)
                .filter(|it| it.version == *version && it.desired != DesiredState::Remove);
            found.extend(
                kept.filter_map(|it| Some((path, policy, &state.nodes.get(it.node.as_ref()?)?.id))),
            );
        }
    }
    for (path, policy) in &service.spec.policy.bind_backups {
        // The directory may be missing until a container has started, which would fail the snapshots of its other volumes too.
        let has_started = || {
            state
                .service_tasks(&service.id)
                .any(|it| it.version == service.version && it.status.started_at.is_some())
        };
        if let Some(node) = host_paths::home(state, stack, path)
            && (state.volumes.contains_key(&name(stack, path)) || has_started())
        {
            found.push((path, policy, node));
        }
    }
    found
}

fn spec(stack: &str, path: &str, policy: BackupPolicy) -> VolumeSpec {
    let options = [("type", "none"), ("o", "bind"), ("device", path)];
    VolumeSpec {
        name: name(stack, path),
        driver: "local".into(),
        driver_opts: options
            .map(|(key, value)| (key.into(), value.into()))
            .into(),
        backup: Some(Box::new(policy)),
        is_for_bind: true,
        // A worker learns the stack from this, and pauses its containers.
        labels: [(PROJECT_LABEL.into(), stack.into())].into(),
        ..VolumeSpec::default()
    }
}

/// Returns a name such as `shop_uploads.bind-3f9a01c2` for `/srv/uploads`.
fn name(stack: &str, path: &str) -> String {
    let last = path
        .rsplit('/')
        .find(|it| !it.is_empty())
        .unwrap_or_default();
    let last = last.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    let [a, b, c, d, ..] = Sha256::digest(path);
    format!(
        "{stack}_{last:.32}{INFIX}{:08x}",
        u32::from_be_bytes([a, b, c, d])
    )
}

/// Returns whether this has the form of such a volume's name. Its snapshots outlive the volume.
pub fn is_name(volume: &str) -> bool {
    let digest = volume
        .rsplit_once(INFIX)
        .map(|(_, digest)| digest.trim_end_matches('_'));
    digest.is_some_and(|it| it.len() == 8 && it.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Returns whether the volume stands for one of the service's bind mounts.
pub(crate) fn is_of(state: &State, service: &Service, volume: &str) -> bool {
    let volume = state
        .volumes
        .get(volume)
        .filter(|it| it.stack == service.stack);
    volume
        .and_then(|it| it.spec.bind_source())
        .is_some_and(|path| service.spec.policy.bind_backups.contains_key(path))
}

/// Returns whether a container of the same stack can write to the directory that a volume stands for.
pub fn writes(state: &State, task: &Task, volume: &str) -> bool {
    let Some((volume, source)) = state
        .volumes
        .get(volume)
        .and_then(|it| Some((it, it.spec.bind_source()?)))
    else {
        return false;
    };
    let mut mounts = spec_of(state, task)
        .into_iter()
        .flat_map(|it| host_paths::bind_mounts(&it.container));
    !volume.removing
        && (task.node.is_none() || task.node.as_ref() == volume.node())
        && state
            .service_of(task)
            .is_some_and(|it| it.stack == volume.stack)
        && mounts.any(|it| it.is_writable && host_paths::overlaps(&it.path, source))
}
