//! The attributes of a service that a scope may set, besides its containers' attributes.

use wharfie_model::scope::GrantKind;
use wharfie_model::service::{Placement, ServiceMode, ServiceSpec, UpdatePolicy};

use super::review::Review;
use super::{container, resources, routes};

pub(super) fn review(review: &mut Review<'_>, spec: &ServiceSpec) {
    let ServiceSpec {
        name,
        container,
        mode,
        container_name,
        depends_on: _,
        restart: _,
        update: _,
        rollback: _,
        policy:
            UpdatePolicy {
                min_healthy: _,
                start_timeout: _,
                progress_deadline: _,
                drain_timeout: _,
                queue_timeout: _,
                max_unavailable: _,
                autoscale: _,
                // It follows a name that the API has admitted.
                follow: _,
                canary: _,
                // The hooks run in the container.
                backup: _,
                prefer_local: _,
                bind_backups,
            },
        endpoint_mode: _,
        routes,
        placement:
            Placement {
                constraints: _,
                spread: _,
                max_replicas_per_node: _,
                platforms: _,
            },
        schedule: _,
        volume_templates,
        labels,
        attach: _,
        content_digest: _,
        pre_start_of: _,
        per_replica: _,
        force_update: _,
        is_from_swarm: _,
        // The leader overwrites these.
        author: _,
        node_limit: _,
    } = spec;
    review.about("service", name).plain_name(name);
    if has_namesake(review, name) {
        review.forbid("a name that gives its containers the names of another stack's");
    }
    match mode {
        ServiceMode::Replicated { .. }
        | ServiceMode::Global
        | ServiceMode::ReplicatedJob { .. }
        | ServiceMode::GlobalJob => {}
        ServiceMode::Standalone { .. } => review.forbid("a standalone container"),
    }
    if let Some(name) = container_name {
        review.container_name(name);
    }
    review.labels(labels);
    review.require_if(!bind_backups.is_empty(), "backup", GrantKind::Backups);
    for (key, template) in volume_templates {
        resources::volume(review, template);
        if *key != template.name {
            review.forbid(format!("the volume key `{key}`"));
        }
    }
    for route in routes {
        routes::review(review, route);
    }
    container::review(review, container);
}

/// Returns whether another stack's service has the same full name: `shop` and `admin-web` are `shop-admin` and `web`.
fn has_namesake(review: &Review<'_>, name: &str) -> bool {
    let own = &review.scope.stack;
    review.state.services.values().any(|other| {
        let stack = other.stack.as_ref().filter(|stack| *stack != own);
        stack.is_some_and(|stack| {
            let is_same = |separator: &char| {
                format!("{stack}{separator}{}", other.spec.name)
                    == format!("{own}{separator}{name}")
            };
            let may_collide = stack.starts_with(own.as_str()) || own.starts_with(stack.as_str());
            may_collide && ['-', '_'].iter().any(is_same)
        })
    })
}
