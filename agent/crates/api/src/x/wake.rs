//! Wakes the sleeping services that a deployment replaces.
//!
//! Their update then has a previous version to compare with, which also answers the requests meanwhile.

use std::time::Duration;

use scheduler::control_plane::command::{Command, DeployOptions, Start};
use scheduler::plan;
use scheduler::reconcile::slot;
use scheduler::state::State;
use tokio::time::timeout;
use wharfie_model::stack::Stack;
use wharfie_model::task::DesiredState;

use crate::Context;
use crate::docker::lifecycle::wait_for_state;
use crate::error::EngineError;

/// The previous version may be broken, and the deployment its repair.
const WAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns when each of those services serves or has failed, or after [`WAKE_TIMEOUT`].
pub(super) async fn before_update(
    context: &Context,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<(), EngineError> {
    let services = replaced_while_asleep(&context.state(), stack, options);
    if services.is_empty() {
        return Ok(());
    }
    let command = Command::WakeServices {
        stack: stack.name.clone(),
        services: services.clone(),
    };
    let revision = context.command(command).await?.revision;
    let has_woken = |state: &State, name: &String| {
        let service = state.service_named(&stack.name, name);
        service.filter(|it| !it.is_asleep()).is_none_or(|service| {
            (state.service_tasks(&service.id))
                .filter(|task| task.desired == DesiredState::Running)
                .any(|task| slot::is_serving(task) || task.status.state.is_terminal())
        })
    };
    let woken = wait_for_state(context, |state| {
        let is_done = services.iter().all(|name| has_woken(state, name));
        (state.version >= revision && is_done).then_some(())
    });
    timeout(WAKE_TIMEOUT, woken).await.unwrap_or(Ok(()))
}

fn replaced_while_asleep(state: &State, stack: &Stack, options: &DeployOptions) -> Vec<String> {
    let asleep = (state.stack_services(&stack.name)).filter(|service| service.is_asleep());
    let mut names = Vec::from_iter(asleep.map(|service| service.spec.name.clone()));
    if names.is_empty() || options.start != Start::Now {
        return Vec::new();
    }
    let replaced = plan::replaced_services(state, stack.clone(), options.clone());
    names.retain(|name| replaced.contains(name));
    names
}
