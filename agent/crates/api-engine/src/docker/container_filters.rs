//! The filters of `docker ps`. `tests/differential/filters.rs` compares them with dockerd.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use scheduler::assignment::project_label;
use wharfie_model::container::NetworkMode;
use wharfie_model::service::PROJECT_LABEL;

use super::inspect::{self, View};
use super::lookup::{self, ContainerRef};
use super::network_ids::predefined_id;
use super::phase::{Phase, known_health, shown_exit_code};
use crate::Context;
use crate::error::EngineError;
use crate::filters::Filters;
use crate::request::ApiRequest;

const FILTERS: [&str; 15] = [
    "ancestor", "before", "exited", "expose", "health", "id", "is-task", "label", "label!", "name",
    "network", "publish", "since", "status", "volume",
];

/// Parses the filters, and rejects values that could never match.
pub(super) fn read(context: &Context, request: &ApiRequest) -> Result<Filters, EngineError> {
    let filters = Filters::read(&request.params, &FILTERS)?;
    filters.check_values("status", &Phase::NAMES)?;
    filters.check_values("health", &["starting", "healthy", "unhealthy", "none"])?;
    filters.check_values("is-task", &Filters::BOOLEANS)?;
    filters.check("exited", |code| code.parse::<i32>().is_ok())?;
    for key in ["publish", "expose"] {
        filters.check(key, |text| port_range(text).is_some())?;
    }
    for other in filters
        .values("before")
        .iter()
        .chain(filters.values("since"))
    {
        lookup::container(&context.state(), other)?;
    }
    Ok(filters)
}

/// Returns whether the container belongs to another project than the filters ask for. Unlike [`matches()`], this needs
/// no details from the container's host.
pub(super) fn excludes_project(filters: &Filters, container: &ContainerRef) -> bool {
    // A container without the label may have it from its image.
    let Some(own) = project_label(&container.service, container.spec()) else {
        return false;
    };
    let mut pairs = (filters.values("label").iter()).filter_map(|filter| filter.split_once('='));
    pairs.any(|(key, project)| key == PROJECT_LABEL && project != own)
}

/// Applies all filters except `name`.
pub(super) fn matches(context: &Context, filters: &Filters, view: &View<'_>) -> bool {
    let View {
        state,
        container,
        phase,
        ..
    } = *view;
    let spec = &container.definition;
    let task = &container.task;
    let exit_code = container
        .last_ended_run(state)
        .map_or(0, |run| shown_exit_code(run));
    let health = known_health(state, task).unwrap_or("none");
    let is_on_network = |filter: &str| {
        let is = |name: &str| filter == name || filter == predefined_id(name);
        spec.network == NetworkMode::Host && is("host")
            || spec.network == NetworkMode::None && is("none")
            || task
                .attachments
                .iter()
                .filter_map(|attachment| state.networks.get(&attachment.network))
                .any(|network| network.spec.name == filter || network.id.as_str() == filter)
    };
    let has_volume = |filter: &str| {
        inspect::mount_rows(view).iter().any(|mount| {
            let source = if mount.name.is_empty() {
                &mount.source
            } else {
                &mount.name
            };
            mount.destination == filter || source == filter
        }) || task.status.borrowed().any(|name| name == filter)
    };
    let has_image = |filter: &str| {
        spec.image == filter
            || view.details.image.as_ref().is_some_and(|image| {
                let named = context.images.resolve(filter);
                named.is_ok_and(|named| named.id.to_string() == image.id)
            })
    };
    let compare_age = |key: &str, expected: Ordering| {
        filters.any(key, |other| {
            lookup::container(state, other).is_ok_and(|other| {
                let created_at = task.container_created_at;
                created_at.cmp(&other.task.container_created_at) == expected
            })
        })
    };
    filters.match_labels(&view.labels)
        && filters.any("id", |filter| container.id.as_str().starts_with(filter))
        && filters.any("status", |filter| phase.listed(state, task) == filter)
        && filters.any("exited", |filter| {
            phase == Phase::Exited && filter == exit_code.to_string()
        })
        && filters.any("health", |filter| health == filter)
        && filters.any("network", is_on_network)
        && filters.any("volume", has_volume)
        && filters.any("ancestor", has_image)
        && has_port(filters, view)
        && filters.any("is-task", |filter| matches!(filter, "false" | "0"))
        && compare_age("before", Ordering::Less)
        && compare_age("since", Ordering::Greater)
}

/// Matches `publish` against the host ports of a running container, and `expose` against its own.
/// Unlike with other filters, one of the two is enough.
fn has_port(filters: &Filters, view: &View<'_>) -> bool {
    if !filters.has("publish") && !filters.has("expose") {
        return true;
    }
    inspect::summary(view).ports.iter().any(|port| {
        let includes = |key: &str, number: u16| {
            let mut ranges = filters
                .values(key)
                .iter()
                .filter_map(|text| port_range(text));
            ranges.any(|(range, protocol)| range.contains(&number) && protocol == port.protocol)
        };
        includes("publish", port.public_port) || includes("expose", port.private_port)
    })
}

/// Parses `PORT[-PORT][/PROTOCOL]`.
fn port_range(text: &str) -> Option<(RangeInclusive<u16>, &str)> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let range = first.parse().ok()?..=last.parse().ok()?;
    (!range.is_empty()).then_some((range, protocol))
}
