//! The nodes and the amounts to which a scope is limited.
//!
//! A quota counts the limits of the stack's containers at their largest scale. It leaves out the extra containers of an update.

use std::sync::Arc;

use wharfie_model::container::Resources;
use wharfie_model::node_limit::NodeLimit;
use wharfie_model::scope::{GrantKind, StackScope};
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};

use super::review::Review;
use crate::reconcile::{home, place};
use crate::state::State;

/// The kernel's default, in microseconds.
const CPU_PERIOD: u64 = 100_000;

/// Returns the limit that a scope's deployment gives its stack. A stack that has run without one may have its data on a manager,
/// so only a grant limits it later.
pub(super) fn of_stack(state: &State, scope: &StackScope) -> Option<NodeLimit> {
    let limit = scope.node_limit();
    let known = state.stacks.get(&scope.stack);
    let is_unlimited = known.is_some_and(|stack| stack.node_limit.is_none());
    let is_due = limit != NodeLimit::workers() || !is_unlimited;
    (is_due && limit.applies_to(state.nodes.values().map(Arc::as_ref))).then_some(limit)
}

/// Reviews the state after a command. What an administrator has deployed may stay as it is.
pub(super) fn review(review: &mut Review<'_>, before: &State) {
    let (after, scope) = (review.state, review.scope);
    let is_changed =
        |new: &&Arc<Service>| (before.service(&new.id)).is_none_or(|old| old.spec != new.spec);
    let changed = Vec::from_iter(services(after, scope).filter(is_changed));
    for service in &changed {
        nodes(review.about("service", &service.spec.name), service);
    }
    for quota in [MEMORY, CPUS, REPLICAS] {
        let Some(granted) = scope.quota(quota.kind) else {
            continue;
        };
        for service in &changed {
            if (quota.of_container)(&service.spec.container.resources).is_none() {
                let what = format!("containers without a limit for {}", quota.subject);
                review.about("service", &service.spec.name).forbid(what);
            }
        }
        let used = quota.used(after, scope);
        if used > granted.max(quota.used(before, scope)) {
            let (used, granted) = ((quota.text)(used), (quota.text)(granted));
            let what = format!("{used} of {}, with a quota of {granted}", quota.subject);
            let grant = quota.kind.of(used);
            review.about("stack", &scope.stack).add(what, Some(grant));
        }
    }
}

fn nodes(review: &mut Review<'_>, service: &Service) {
    let state = review.state;
    let limit = home::node_limit(state, &review.scope.stack);
    if limit.is_some() && service.spec.node_limit.as_ref() != limit {
        review.forbid("an earlier version that may run on other nodes");
    } else if let Some(node) = place::only_beyond_limit(state, service) {
        let name = node.name();
        let what =
            format!("node {name}, and no allowed node has its data and meets its constraints");
        review.add(what, Some(GrantKind::Node.of(name)));
    }
}

struct Quota {
    kind: GrantKind,
    subject: &'static str,
    /// `None` if the container can take any amount.
    of_container: fn(&Resources) -> Option<u64>,
    /// Writes an amount as in a grant.
    text: fn(u64) -> String,
}

const MEMORY: Quota = Quota {
    kind: GrantKind::Memory,
    subject: "memory",
    of_container: |resources| resources.memory_limit.filter(|bytes| *bytes > 0),
    text: |bytes| format!("{}m", bytes.div_ceil(1 << 20)),
};

const CPUS: Quota = Quota {
    kind: GrantKind::Cpus,
    subject: "CPUs",
    of_container: cpu_millis,
    text: |millis| (millis as f64 / 1000.0).to_string(),
};

const REPLICAS: Quota = Quota {
    kind: GrantKind::Replicas,
    subject: "replicas",
    of_container: |_| Some(1),
    text: |count| count.to_string(),
};

impl Quota {
    fn used(&self, state: &State, scope: &StackScope) -> u64 {
        let amounts = services(state, scope).map(|service| {
            let amount = (self.of_container)(&service.spec.container.resources);
            (amount.unwrap_or(0)).saturating_mul(most_containers(state, &service.spec))
        });
        amounts.fold(0, u64::saturating_add)
    }
}

/// Returns the larger of `cpus` and `cpu_quota`, since either may be the one that the kernel gets.
fn cpu_millis(resources: &Resources) -> Option<u64> {
    let period = resources.cpu_period.filter(|it| *it > 0);
    let of_quota = match resources.cpu_quota.filter(|it| *it != 0) {
        Some(quota) => {
            let micros = u64::try_from(quota).ok()?;
            Some((micros.saturating_mul(1000)).div_ceil(period.unwrap_or(CPU_PERIOD)))
        }
        None => None,
    };
    of_quota.max(resources.cpu_limit_millis.filter(|it| *it > 0))
}

fn most_containers(state: &State, spec: &ServiceSpec) -> u64 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => {
            let most = spec.autoscaled().map_or(0, |(settings, _)| settings.max);
            replicas.max(most).into()
        }
        ServiceMode::ReplicatedJob {
            completions,
            concurrent: 0,
        } => completions.into(),
        ServiceMode::ReplicatedJob {
            completions,
            concurrent,
        } => completions.min(concurrent).into(),
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let nodes = state.nodes.values();
            nodes
                .filter(|node| !place::violates_constraints(spec, node))
                .count() as u64
        }
        ServiceMode::Standalone { .. } => 1,
    }
}

fn services<'a>(state: &'a State, scope: &'a StackScope) -> impl Iterator<Item = &'a Arc<Service>> {
    (state.stack_services(&scope.stack)).filter(|service| service.removal.is_none())
}
