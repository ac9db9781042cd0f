//! Statuses of stacks drawn as text, for tests.
#![allow(clippy::unwrap_used, reason = "a wrong drawing fails its test")]

use scheduler::status::{
    ContainerStatus, ResourceStatus, ServicePhase, ServiceStatus, StackStatus,
};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::task::{DesiredState, Health, HealthStatus, TaskState};
use wharfie_model::time::Timestamp;

/// Creates a stack from a shorthand: `web:running db:starting/waiting`, `-` for an empty one.
///
/// A word is `service:state[.task][!][/phase]` or the name of a network. `!` is a health check that still
/// fails, `+` a successful one; `x` before the state means that the container is being removed.
pub fn parse_stack(shorthand: &str) -> StackStatus {
    let mut stack = StackStatus {
        name: "shop".to_owned(),
        ..StackStatus::default()
    };
    for word in shorthand.split_whitespace().filter(|word| *word != "-") {
        match word.split_once(':') {
            None => stack.networks.push(ResourceStatus {
                users: Vec::new(),
                name: word.trim_start_matches('x').to_owned(),
                removing: word.starts_with('x'),
            }),
            Some((name, rest)) => stack.services.push(service(name, rest)),
        }
    }
    stack
}

fn service(name: &str, shorthand: &str) -> ServiceStatus {
    let (container, phase) = shorthand.split_once('/').unwrap_or((shorthand, "settled"));
    let phase: ServicePhase = serde_json::from_value(phase.into()).unwrap();
    ServiceStatus {
        version: 1,
        name: name.to_owned(),
        image: "img".to_owned(),
        wanted: 1,
        phase,
        reason: if phase == ServicePhase::Settled {
            String::new()
        } else {
            "the reason".to_owned()
        },
        depends_on: if name == "web" {
            vec!["db".to_owned()]
        } else {
            Vec::new()
        },
        dependencies_to_complete: Vec::new(),
        has_healthcheck: container.ends_with(['!', '+']),
        attach: true,
        containers: vec![self::container(name, container)],
        copied_paths: Vec::new(),
        pending_restarts: 0,
        has_withdrawn_containers: false,
        pre_start_of: None,
        has_failed_restart: false,
        can_roll_back: false,
        rollout: None,
        job: None,
        is_autoscaled: false,
        is_asleep: false,
    }
}

fn container(service: &str, shorthand: &str) -> ContainerStatus {
    let health = match shorthand.chars().last() {
        Some('!') => Some((HealthStatus::Starting, 3)),
        Some('+') => Some((HealthStatus::Healthy, 0)),
        _ => None,
    };
    let (is_removed, shorthand) = match shorthand.strip_prefix('x') {
        Some(rest) => (true, rest),
        None => (false, shorthand),
    };
    let (state, task) = shorthand
        .trim_end_matches(['!', '+'])
        .split_once('.')
        .unwrap_or((shorthand.trim_end_matches(['!', '+']), "1"));
    let state: TaskState = serde_json::from_value(state.into()).unwrap();
    ContainerStatus {
        id: ContainerId::new(format!("{service}-{task}")),
        task: TaskId::new(format!("{service}-{task}")),
        name: format!("shop-{service}-1"),
        slot: 1,
        node: (state > TaskState::Pending).then(|| "here".to_owned()),
        state,
        desired: if is_removed {
            DesiredState::Remove
        } else if state == TaskState::Shutdown {
            DesiredState::Shutdown
        } else {
            DesiredState::Running
        },
        at: Timestamp::EPOCH,
        reason: "it broke".to_owned(),
        exit_code: (state == TaskState::Failed).then_some(3),
        health: health.map(|(status, failing_streak)| Health {
            status,
            failing_streak,
            retries: 5,
            last_probe: Some("connection refused".to_owned()),
            is_paused: false,
            healthy_after: None,
            was_healthy: true,
        }),
        current: true,
        one_off: false,
        restarts: 0,
        restarted_after: None,
        next_attempt: None,
        fault: None,
        waits_for_node: None,
        is_stale: false,
        is_suspended: false,
        reason_code: None,
        start_error: None,
        start_error_code: None,
        unhealthy_reason: None,
        warnings: Vec::new(),
    }
}
