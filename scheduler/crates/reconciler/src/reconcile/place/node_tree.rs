//! The eligible nodes, grouped into the branches of the spread preferences and ordered by container
//! count. One tree serves all services with equal requirements.
//!
//! ```text
//! spread over node.labels.zone:      a              b
//!                                    ├ n1   9       ├ n4   7
//!                                    └ n2   4       └ n5   3   containers in total
//! ```
//!
//! While a service is being placed, the nodes with its containers are taken out, and the service
//! orders them itself. All other nodes have none of its containers, so their order is the same for
//! every service. A node that has gained containers since it was inserted moves down when it
//! reaches the top.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::service::{Placement, ServiceSpec};

use super::filter::Filter;
use crate::reconcile::data::Requirement;
use crate::reconcile::place::capacity::{Capacities, NodeCapacity};
use crate::reconcile::place::unschedulable::{IneligibleReason, Unschedulable};

/// A service's requirements for its nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlacementRequirements {
    constraints: Vec<String>,
    platform: Option<String>,
    platforms: Vec<String>,
    image_platforms: Vec<String>,
    pub(super) data: Vec<Requirement>,
    spread: Vec<String>,
}

pub(super) struct NodeTree {
    filter: Filter,
    /// All branches; the first is the root.
    pub(super) branches: Vec<Branch>,
    /// The leaf branch of each node.
    leaves: Vec<usize>,
    suits: Vec<bool>,
}

#[derive(Default)]
pub(super) struct Branch {
    pub(super) parent: Option<usize>,
    /// Child branches, in creation order.
    pub(super) children: Vec<usize>,
    values: BTreeMap<String, usize>,
    /// For a leaf: its nodes by their total number of containers, then by their index.
    free: BinaryHeap<Reverse<(u32, usize)>>,
}

/// A label to spread over. Nodes without the label form their own branch.
enum Preference {
    Label(String),
    EngineLabel(String),
}

impl PlacementRequirements {
    pub(super) fn of(spec: &ServiceSpec, data: &[Requirement]) -> Self {
        // Services with equal requirements share a tree, so no field may be forgotten here.
        let Placement {
            constraints: _,
            spread,
            platforms,
            max_replicas_per_node: _,
        } = spec.placement.clone();
        let variants = spec
            .container
            .pin
            .iter()
            .flat_map(|pin| pin.variants.keys());
        Self {
            image_platforms: variants.cloned().collect(),
            constraints: spec.constraints().map(str::to_owned).collect(),
            platforms,
            platform: spec.container.platform.clone(),
            data: data.to_vec(),
            spread,
        }
    }
}

impl NodeTree {
    /// Builds the tree. Suspects are nodes whose heartbeats are late.
    ///
    /// # Errors
    ///
    /// Returns [`Unschedulable`] for an invalid constraint, or if there is no node.
    pub(super) fn new(
        capacities: &Capacities,
        spec: &ServiceSpec,
        data: &[Requirement],
        suspects: &BTreeSet<NodeId>,
    ) -> Result<Self, Unschedulable> {
        if capacities.nodes.is_empty() {
            return Err(Unschedulable::NoNodes);
        }
        let preferences: Vec<_> = spec
            .placement
            .spread
            .iter()
            .filter_map(|text| Preference::parse(text))
            .collect();
        let mut tree = Self {
            filter: Filter::new(spec, data)?,
            branches: vec![Branch::default()],
            leaves: Vec::with_capacity(capacities.nodes.len()),
            suits: Vec::with_capacity(capacities.nodes.len()),
        };
        for (number, capacity) in capacities.nodes.iter().enumerate() {
            let values = preferences
                .iter()
                .map(|preference| preference.value(&capacity.node));
            let leaf = tree.branch(values);
            let suits = tree.ineligible_reason(capacity, suspects).is_none();
            if suits {
                let entry = Reverse((capacity.containers(), number));
                tree.branches[leaf].free.push(entry);
            }
            tree.leaves.push(leaf);
            tree.suits.push(suits);
        }
        Ok(tree)
    }

    /// Returns the branch with these label values, creating it if necessary.
    fn branch<'a>(&mut self, values: impl Iterator<Item = &'a str>) -> usize {
        let mut branch = 0;
        for value in values {
            branch = match self.branches[branch].values.get(value) {
                Some(known) => *known,
                None => {
                    let new = self.branches.len();
                    self.branches.push(Branch {
                        parent: Some(branch),
                        ..Branch::default()
                    });
                    let parent = &mut self.branches[branch];
                    parent.values.insert(value.to_owned(), new);
                    parent.children.push(new);
                    new
                }
            };
        }
        branch
    }

    /// Returns the reason why a node is not eligible for any service with these requirements.
    pub(super) fn ineligible_reason(
        &self,
        capacity: &NodeCapacity,
        suspects: &BTreeSet<NodeId>,
    ) -> Option<IneligibleReason> {
        let unresponsive = || {
            suspects
                .contains(&capacity.node.id)
                .then_some(IneligibleReason::Unresponsive)
        };
        self.filter
            .ineligible_reason(&capacity.node)
            .or_else(unresponsive)
    }

    pub(super) fn suits(&self, node: usize) -> bool {
        self.suits.get(node).copied().unwrap_or(false)
    }

    /// Returns a node's branches, from its leaf to the root.
    pub(super) fn path(&self, node: usize) -> impl Iterator<Item = usize> {
        let leaf = self.leaves.get(node).copied();
        std::iter::successors(leaf, |branch| self.branches.get(*branch)?.parent)
    }

    /// Returns the node with the fewest containers in a branch, and its container count.
    pub(super) fn first(&mut self, branch: usize, capacities: &Capacities) -> Option<(u32, usize)> {
        let free = &mut self.branches.get_mut(branch)?.free;
        loop {
            let Reverse((containers, node)) = *free.peek()?;
            let now = capacities
                .nodes
                .get(node)
                .map_or(containers, NodeCapacity::containers);
            if now == containers {
                return Some((containers, node));
            }
            free.pop();
            free.push(Reverse((now, node)));
        }
    }

    /// Takes out the node with the fewest containers in a branch.
    pub(super) fn put_aside(&mut self, branch: usize) {
        if let Some(branch) = self.branches.get_mut(branch) {
            branch.free.pop();
        }
    }

    /// Reinserts a node that was taken out.
    pub(super) fn bring_back(&mut self, node: usize, capacities: &Capacities) {
        if let (Some(leaf), Some(capacity)) = (self.leaves.get(node), capacities.nodes.get(node))
            && let Some(branch) = self.branches.get_mut(*leaf)
        {
            branch.free.push(Reverse((capacity.containers(), node)));
        }
    }
}

impl Preference {
    fn parse(text: &str) -> Option<Self> {
        let label = |prefix: &str| text.strip_prefix(prefix).map(str::to_owned);
        label("node.labels.")
            .map(Self::Label)
            .or_else(|| label("engine.labels.").map(Self::EngineLabel))
    }

    fn value<'a>(&self, node: &'a Node) -> &'a str {
        let value = match self {
            Self::Label(name) => node.labels.get(name),
            Self::EngineLabel(name) => node.description.engine_labels.get(name),
        };
        value.map_or("", String::as_str)
    }
}
