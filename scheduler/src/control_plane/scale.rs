//! Scales services without their Compose file. `wharfie scale` deploys the file instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::autoscale::ScalingCause;
use wharfie_model::deployment::DeploymentCause;
use wharfie_model::pre_start;
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::task::StopRequest;

use super::command::Reply;
use super::deploy::{self, autoscale, steps};
use super::error::CommandError;
use super::history::{self, HistoryEntry};
use super::services::{self, RerunScope};
use crate::reconcile::slot;
use crate::state::{Change, Draft};

/// Scales services. Stopped containers start again, as with a deployment.
pub(super) fn scale(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    replicas: u32,
    by: String,
) -> Result<Reply, CommandError> {
    let before = draft.state().clone();
    for service in services::find(draft.state(), stack, names)? {
        let ServiceMode::Replicated { .. } = service.spec.mode else {
            return Err(CommandError::FixedScale {
                service: service.spec.name.clone(),
            });
        };
        let mut scaled = Service::clone(&service);
        if let Some((settings, _)) = service.spec.autoscaled().filter(|(_, it)| *it != replicas) {
            autoscale::check_range(&service.spec.name, &settings, replicas)?;
            let reason = autoscale::SCALED_BY_USER.to_owned();
            scaled.rescale(replicas, ScalingCause::Command, reason, draft.now);
        }
        Arc::make_mut(&mut scaled.spec).mode = ServiceMode::Replicated { replicas };
        deploy::check_scale(draft.state(), &scaled)?;
        scaled.versions.insert(scaled.version, scaled.spec.clone());
        scaled.keep_scale();
        let was_stopped = draft.state().has_stopped_slots(&service.id);
        slot::resume_all(draft, &service.id);
        if was_stopped || scaled != *service {
            scaled.stop = StopRequest::default();
            scaled.mark_updated(draft.now);
            draft.push(Change::SetService(Arc::new(scaled)));
        }
        services::rerun_ended(draft, &service, RerunScope::ExceptOneShots);
        for step in before.stack_services(stack) {
            if step.removal.is_none() && pre_start::is_step_of(&step.spec, &service.spec.name) {
                services::update(draft, step, |step| {
                    let mode = pre_start::mode(&step.spec, ServiceMode::Replicated { replicas });
                    Arc::make_mut(&mut step.spec).mode = mode;
                    step.versions.insert(step.version, step.spec.clone());
                });
                if !steps::is_on_hold(&before, step) {
                    slot::resume_all(draft, &step.id);
                }
                if !service.rollout.is_paused() {
                    services::rerun_ended(draft, step, RerunScope::ExceptOneShots);
                }
            }
        }
    }
    let entry = HistoryEntry {
        snapshots: BTreeMap::new(),
        by,
        requested_at: draft.now,
        cause: DeploymentCause::Up,
        // Scaling keeps the version.
        commit: (history::deployments(&before, stack).last()).and_then(|it| it.commit.clone()),
        build_log: String::new(),
        selected: services::with_steps(&before, stack, names),
        changed: Vec::new(),
    };
    history::record(draft, &before, stack, None, entry);
    Ok(Reply::Done)
}
