//! Reasons why a container has no node, with their messages.

use std::collections::BTreeMap;
use std::fmt;

use wharfie_model::container::Protocol;
use wharfie_model::data::Data;
use wharfie_model::quantity::{Bytes, Cpus};
use wharfie_model::reason::ReasonCode;

use crate::reconcile::data::LostData;

/// The message prefix used when the reason applies to the container, whatever the node.
const NO_NODE: &str = "no node can run it";

/// Reason why a container has no node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unschedulable {
    NoNodes,
    /// One of its volumes is being deleted.
    VolumeBeingRemoved {
        volume: String,
    },
    /// The data of one of its volumes is being copied.
    VolumeBeingCopied {
        volume: String,
    },
    /// After a restore, a worker has not reported its volumes yet.
    NodeAwaited {
        node: String,
    },
    /// A container whose namespaces or volumes it shares has no node yet.
    ContainerAwaited {
        container: String,
    },
    DataLost(LostData),
    Constraint {
        error: String,
    },
    /// Containers whose namespaces or volumes it shares are on different nodes.
    JoinedOnDifferentNodes {
        one: String,
        other: String,
    },
    /// The first reason of each node, with the number of nodes.
    Refused(BTreeMap<IneligibleReason, usize>),
    /// The container is tied to one node, which is not eligible.
    RefusedByOwnNode(IneligibleReason),
    /// The node that the service is [tied](crate::reconcile::ties) to is not eligible.
    RefusedByHost {
        node: String,
        tie: String,
        reason: IneligibleReason,
    },
}

/// Reason why a node is not eligible, in the order of the checks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IneligibleReason {
    Down,
    /// The node's heartbeats are late; it may be about to go down.
    Unresponsive,
    Paused,
    Drained,
    ShuttingDown,
    ConstraintNotMet {
        constraint: String,
    },
    OtherPlatform {
        platform: String,
    },
    /// The service's image does not exist for the node's architecture.
    NoImage {
        architecture: String,
    },
    MissingData {
        data: Data,
    },
    /// A container whose namespace or volumes the task shares is on another node.
    ApartFromContainer {
        container: String,
    },
    /// The service is [tied](crate::reconcile::ties) to another node.
    TiedElsewhere {
        node: String,
    },
    MaxReplicasReached {
        max: u32,
    },
    TooFewCpus(Shortage),
    TooLittleMemory(Shortage),
    /// Generic resources of a kind.
    TooFewResources(String, Shortage),
    /// Another container has the generic resources that this one was granted.
    ResourceTaken {
        resource: String,
    },
    PortTaken {
        port: u16,
        protocol: Protocol,
    },
}

/// A reservation that exceeds the unreserved part of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    pub needed: u64,
    pub free: u64,
}

impl IneligibleReason {
    /// Returns the reason as a statement about one node. [`Display`](fmt::Display) instead writes
    /// the text that follows a node count.
    pub fn explain(&self) -> String {
        match self {
            Self::ConstraintNotMet { constraint } => format!("does not match `{constraint}`"),
            Self::OtherPlatform { platform } => format!("platform is not {platform}"),
            Self::NoImage { architecture } => {
                format!("the image does not exist for {architecture}")
            }
            Self::MissingData { data } => format!("does not have the data of {data}"),
            Self::MaxReplicasReached { max } => format!("at `max_replicas_per_node` ({max})"),
            Self::TooFewCpus(Shortage { needed, free }) => {
                format!("needs {}, {} free", Cpus(*needed), Cpus(*free))
            }
            Self::TooLittleMemory(Shortage { needed, free }) => {
                format!("needs {} of memory, {} free", Bytes(*needed), Bytes(*free))
            }
            Self::TooFewResources(kind, Shortage { needed, free }) => {
                format!("needs {needed} of `{kind}`, {free} free")
            }
            Self::PortTaken { port, protocol } => {
                format!("port {port}/{} is in use", protocol.as_str())
            }
            other => other.to_string(),
        }
    }

    fn shortage_mut(&mut self) -> Option<&mut Shortage> {
        match self {
            Self::TooFewCpus(shortage)
            | Self::TooLittleMemory(shortage)
            | Self::TooFewResources(_, shortage) => Some(shortage),
            _ => None,
        }
    }
}

impl Unschedulable {
    pub(crate) fn code(&self) -> Option<ReasonCode> {
        match self {
            Self::NoNodes | Self::VolumeBeingRemoved { .. } | Self::ContainerAwaited { .. } => None,
            Self::VolumeBeingCopied { .. } => Some(ReasonCode::VolumeBeingCopied),
            Self::NodeAwaited { .. }
            | Self::DataLost(_)
            | Self::Constraint { .. }
            | Self::JoinedOnDifferentNodes { .. }
            | Self::Refused(_)
            | Self::RefusedByHost { .. }
            | Self::RefusedByOwnNode(_) => Some(ReasonCode::Unschedulable),
        }
    }

    /// Counts the reasons of all nodes. Nodes that lack the same resource are counted together,
    /// with the largest amount free on any of them.
    pub(super) fn summarize(reasons: impl Iterator<Item = IneligibleReason>) -> Self {
        let mut groups: BTreeMap<IneligibleReason, (u64, usize)> = BTreeMap::new();
        for mut reason in reasons {
            let shortage = reason.shortage_mut();
            let free = shortage.map_or(0, |shortage| std::mem::take(&mut shortage.free));
            let (most_free, count) = groups.entry(reason).or_default();
            *most_free = free.max(*most_free);
            *count += 1;
        }
        let counted = groups.into_iter().map(|(mut reason, (most_free, count))| {
            if let Some(shortage) = reason.shortage_mut() {
                shortage.free = most_free;
            }
            (reason, count)
        });
        Self::Refused(counted.collect())
    }
}

impl From<LostData> for Unschedulable {
    fn from(lost: LostData) -> Self {
        Self::DataLost(lost)
    }
}

impl fmt::Display for IneligibleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down => f.write_str("down"),
            Self::Unresponsive => f.write_str("unresponsive"),
            Self::Paused => f.write_str("paused"),
            Self::Drained => f.write_str("drained"),
            Self::ShuttingDown => f.write_str("shutting down"),
            Self::ConstraintNotMet { constraint } => write!(f, "not matching `{constraint}`"),
            Self::OtherPlatform { platform } => write!(f, "not on platform {platform}"),
            Self::NoImage { architecture } => {
                write!(f, "on {architecture}, for which the image does not exist")
            }
            Self::MissingData { data } => write!(f, "missing the data of {data}"),
            Self::ApartFromContainer { container } => {
                write!(
                    f,
                    "not running container {container}, whose namespace or volumes it shares"
                )
            }
            Self::TiedElsewhere { node } => write!(f, "not {node}, to which the service is tied"),
            Self::MaxReplicasReached { max } => {
                write!(f, "already at `max_replicas_per_node` ({max})")
            }
            Self::TooFewCpus(_) => write!(f, "with insufficient CPU ({})", self.explain()),
            Self::TooLittleMemory(Shortage { needed, free }) => {
                let (needed, free) = (Bytes(*needed), Bytes(*free));
                write!(f, "with insufficient memory (needs {needed}, {free} free)")
            }
            Self::TooFewResources(kind, Shortage { needed, free }) => {
                write!(
                    f,
                    "with insufficient `{kind}` (needs {needed}, {free} free)"
                )
            }
            Self::ResourceTaken { resource } => write!(f, "with its `{resource}` in use"),
            Self::PortTaken { port, protocol } => {
                write!(f, "with port {port}/{} in use", protocol.as_str())
            }
        }
    }
}

impl fmt::Display for Unschedulable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNodes => f.write_str("no node has joined yet"),
            Self::VolumeBeingRemoved { volume } => {
                write!(f, "waiting until volume {volume} has been deleted")
            }
            Self::ContainerAwaited { container } => {
                write!(f, "waiting until container {container} has a node")
            }
            Self::VolumeBeingCopied { volume } => {
                write!(f, "waiting until volume {volume} has been copied")
            }
            Self::NodeAwaited { node } => write!(
                f,
                "{NO_NODE} yet: node {node} may have newer data than the restored backup; start that node, or remove it with `wharfie node rm --force {node}`. {}",
                REJOIN_HINT
            ),
            Self::DataLost(LostData { data, node }) => {
                let name = data.name();
                write!(f, "the data of {data} was lost on node {node}: ")?;
                match data {
                    Data::Volume { .. } => {
                        write!(
                            f,
                            "restore it with `wharfie volume restore {name} FILE` or `--at latest`, run `wharfie volume adopt {name} NODE` if a node has its files, or "
                        )?;
                    }
                    Data::HostPath { .. } => write!(
                        f,
                        "put the files on a node and run `wharfie volume adopt {name} NODE`, or "
                    )?,
                    // Only the containers of a service can adopt them.
                    Data::AnonymousVolumes { service: None, .. } => {}
                    Data::AnonymousVolumes { .. } => write!(
                        f,
                        "run `wharfie volume adopt {name} NODE` if that host has joined again, or "
                    )?,
                }
                write!(f, "start without it with `wharfie volume discard {name}`")
            }
            Self::Constraint { error } => write!(f, "{NO_NODE}: {error}"),
            Self::JoinedOnDifferentNodes { one, other } => write!(
                f,
                "{NO_NODE}: it shares namespaces or volumes with {one} and {other}, which are on different nodes"
            ),
            Self::Refused(reasons) => {
                let nodes: usize = reasons.values().sum();
                write!(f, "0/{nodes} nodes available: ")?;
                for (number, (reason, count)) in by_count(reasons).into_iter().enumerate() {
                    let comma = if number == 0 { "" } else { ", " };
                    write!(f, "{comma}{count} {reason}")?;
                }
                Ok(())
            }
            Self::RefusedByOwnNode(reason) => {
                write!(f, "its node cannot run it: {}", reason.explain())
            }
            Self::RefusedByHost { node, tie, reason } => write!(
                f,
                "it needs node {node}, because {tie}, but that node cannot run it: {}; to allow other nodes, add a placement constraint",
                reason.explain()
            ),
        }
    }
}

/// Returns the reasons, most frequent first.
fn by_count(reasons: &BTreeMap<IneligibleReason, usize>) -> Vec<(&IneligibleReason, usize)> {
    let mut all: Vec<_> = reasons
        .iter()
        .map(|(reason, count)| (reason, *count))
        .collect();
    all.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    all
}

/// What to do about a worker that refuses the restored manager, because that manager was demoted or
/// removed after the backup, or the CA was rotated.
pub const REJOIN_HINT: &str = "If the node is running but does not connect, it may not trust the restored manager: run `wharfie leave --force` there, join it again, and keep its data with `wharfie volume adopt`";
