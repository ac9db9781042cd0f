//! Identifies the state that a plan was made for, so that the leader can refuse a plan that is out of date.

use std::collections::BTreeMap;

use wharfie_model::content::FORMER_MARK;
use wharfie_model::sha256::Sha256;

use crate::state::State;

/// Returns the digest of what a deployment to this stack starts from: its definitions, and which services are stopped.
pub fn base(state: &State, stack: &str) -> String {
    let mut digest = Sha256::new();
    for service in state.stack_services(stack) {
        // After `--force-recreate`, two versions differ even if the definition is the same.
        let spec = service.spec.before_autoscaling();
        let is_stopped = service.job.as_ref().is_some_and(|job| job.is_stopped)
            || !service.is_scheduled() && state.has_stopped_slots(&service.id);
        let row = (spec, service.version, service.removal.is_some(), is_stopped);
        digest.update(serde_json::to_vec(&row).unwrap_or_default());
    }
    for (name, row) in resources(state, stack) {
        digest.update(format!("{name:?} {row}"));
    }
    let bytes = digest.finalize();
    bytes
        .iter()
        .take(16)
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Returns the definitions of a stack's networks, volumes, secrets and configs, by kind and name.
pub(super) fn resources(state: &State, stack: &str) -> BTreeMap<(&'static str, String), String> {
    let is_own = |owner: &Option<String>| owner.as_deref() == Some(stack);
    let networks = state
        .networks
        .values()
        .filter(|row| is_own(&row.stack) && !row.removing)
        .map(|row| {
            (
                ("network", row.spec.name.clone()),
                format!("{:?}", row.spec),
            )
        });
    let volumes = state
        .volumes
        .values()
        .filter(|row| is_own(&row.stack) && !row.removing)
        .map(|row| (("volume", row.spec.name.clone()), format!("{:?}", row.spec)));
    let contents = [("secret", &state.secrets), ("config", &state.configs)]
        .into_iter()
        .flat_map(|(kind, rows)| rows.values().map(move |row| (kind, row)))
        .filter(|(_, row)| is_own(&row.stack) && !row.spec.name.contains(FORMER_MARK))
        .map(|(kind, row)| {
            let digest = Sha256::digest(row.spec.content.as_deref().unwrap_or_default());
            ((kind, row.spec.name.clone()), format!("{digest:?}"))
        });
    networks.chain(volumes).chain(contents).collect()
}
