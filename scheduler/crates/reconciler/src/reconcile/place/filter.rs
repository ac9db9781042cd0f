//! Filters nodes by the requirements of a service, independent of their other containers.

use std::sync::Arc;

use wharfie_model::container::ContainerSpec;
use wharfie_model::image::ImagePin;
use wharfie_model::node::{Availability, Node, NodeState};
use wharfie_model::node_limit::NodeLimit;
use wharfie_model::service::ServiceSpec;

use super::constraint::{Constraint, canonical_architecture};
use crate::reconcile::data::Requirement;
use crate::reconcile::place::unschedulable::{IneligibleReason, Unschedulable};

pub(super) struct Filter {
    constraints: Vec<Constraint>,
    limit: Option<NodeLimit>,
    /// Has the platform that the service asks for, and the platforms of its image.
    container: Arc<ContainerSpec>,
    /// Allowed platforms; matching any one is enough.
    platforms: Vec<String>,
    data: Vec<Requirement>,
}

impl Filter {
    /// Reads the requirements of a service.
    ///
    /// # Errors
    ///
    /// Returns [`Unschedulable::Constraint`] for an invalid constraint.
    pub(super) fn new(spec: &ServiceSpec, data: &[Requirement]) -> Result<Self, Unschedulable> {
        let parsed = spec.own_constraints().map(|text| {
            Constraint::parse(text).map_err(|error| Unschedulable::Constraint {
                error: error.to_string(),
            })
        });
        Ok(Self {
            constraints: parsed.collect::<Result<_, _>>()?,
            limit: spec.node_limit.clone(),
            container: spec.container.clone(),
            platforms: spec.placement.platforms.clone(),
            data: data.to_vec(),
        })
    }

    /// Returns the first reason why a node is not eligible.
    pub(super) fn ineligible_reason(&self, node: &Node) -> Option<IneligibleReason> {
        unavailable(node).or_else(|| self.unsuitable(node))
    }

    /// Returns the first reason why a node is not eligible, ignoring its status and availability.
    pub(super) fn unsuitable(&self, node: &Node) -> Option<IneligibleReason> {
        if let Some(constraint) = self
            .constraints
            .iter()
            .find(|constraint| !constraint.matches(node))
        {
            let constraint = constraint.to_string();
            return Some(IneligibleReason::ConstraintNotMet { constraint });
        }
        if let Some(limit) = self.limit.as_ref().filter(|limit| !limit.allows(node)) {
            let constraint = limit.to_string();
            return Some(IneligibleReason::ConstraintNotMet { constraint });
        }
        if let Some(platform) = self
            .container
            .platform
            .as_deref()
            .filter(|platform| !has_platform(node, platform))
        {
            let platform = platform.to_owned();
            return Some(IneligibleReason::OtherPlatform { platform });
        }
        let mut platforms = self.platforms.iter();
        if !self.platforms.is_empty() && !platforms.any(|platform| has_platform(node, platform)) {
            let platform = self.platforms.join(" or ");
            return Some(IneligibleReason::OtherPlatform { platform });
        }
        let architecture = canonical_architecture(&node.description.architecture);
        let is_missing = |image: &ImagePin| !image.runs_on(architecture);
        if !architecture.is_empty() && self.container.pin.as_ref().is_some_and(is_missing) {
            let architecture = architecture.to_owned();
            return Some(IneligibleReason::NoImage { architecture });
        }
        let mut needed = self.data.iter();
        let missing = needed.find(|needed| !needed.nodes.contains(&node.id))?;
        let data = missing.data.clone();
        Some(IneligibleReason::MissingData { data })
    }
}

/// Returns the status or availability that excludes new containers.
fn unavailable(node: &Node) -> Option<IneligibleReason> {
    match node.state() {
        NodeState::Down => return Some(IneligibleReason::Down),
        NodeState::Unknown => return Some(IneligibleReason::Unresponsive),
        NodeState::Ready if node.health.is_shutting_down() => {
            return Some(IneligibleReason::ShuttingDown);
        }
        NodeState::Ready => {}
    }
    match node.availability {
        Availability::Drain => Some(IneligibleReason::Drained),
        Availability::Pause => Some(IneligibleReason::Paused),
        Availability::Active => None,
    }
}

/// Returns whether a node matches `os[/arch[/variant]]`. A node without a known platform matches.
fn has_platform(node: &Node, platform: &str) -> bool {
    let mut parts = platform.split('/');
    let (os, architecture) = (parts.next().unwrap_or(""), parts.next().unwrap_or(""));
    let matches = |wanted: &str, actual: &str| {
        wanted.is_empty()
            || actual.is_empty()
            || canonical_architecture(wanted).eq_ignore_ascii_case(canonical_architecture(actual))
    };
    matches(os, &node.description.os) && matches(architecture, &node.description.architecture)
}
