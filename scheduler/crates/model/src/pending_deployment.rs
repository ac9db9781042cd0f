//! A deployment that the leader has accepted, but not applied: its images and snapshots come first.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::deploy_options::{Base, DeployOptions};
use super::scope::StackScope;
use super::stack::Stack;

/// All that a leader needs to go on with a deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingDeployment {
    pub definition: Stack,
    pub options: DeployOptions,
    pub base: Base,
    /// `None` for an administrator.
    pub scope: Option<StackScope>,
}

impl PendingDeployment {
    /// Returns the services that it deploys.
    pub fn selected(&self) -> BTreeSet<String> {
        let options = &self.options;
        options
            .dependencies
            .select(&self.definition, &options.services)
    }

    /// Returns whether both deploy a service, and want it to be different.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let (own, others) = (&self.options, &other.options);
        let differs = |name: &String| {
            self.definition.services.get(name) != other.definition.services.get(name)
                || own.pins.get(name) != others.pins.get(name)
                || own.scale.get(name) != others.scale.get(name)
                || own.start != others.start
        };
        self.selected().intersection(&other.selected()).any(differs)
    }
}

/// What the user is told about a deployment that has been applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedDeployment {
    /// The first revision of the state that contains it.
    pub revision: u64,
    /// Services of the stack that are not in the file.
    pub orphans: Vec<String>,
    /// Replaced networks, with the difference in their definition.
    pub replaced_networks: BTreeMap<String, String>,
    /// Services whose old containers stop first although the user did not ask for it, with the reason.
    pub stop_first: BTreeMap<String, String>,
    /// The volumes that got a snapshot.
    pub snapshots: Vec<String>,
    /// The pulls that have failed, and were tolerated.
    pub warnings: Vec<String>,
}
