//! Decides what a deployer with a [`StackScope`] may do to its stack.
//!
//! ```text
//! the stack as it was sent ─► check_stack ─► the command ─► check_outcome ─► committed, or rewound
//! ```
//!
//! The leader runs both checks in the decision that executes the command, so nothing can change in between. The
//! second check sees definitions that were never sent: those that a rollback or a takeover brings back.
//!
//! A service also has the access of those that it shares something with: see [`sharing`].
//!
//! The rule is a list of what is allowed. Every spec is destructured without `..`, so a new attribute does not compile
//! until someone has decided on it. A field that is bound to `_` affects only the stack's own containers. Nothing here
//! relies on the Compose loader, because a client can send any JSON.
//!
//! Images are not judged here. Only a node can ask a registry, so the API resolves them before it sends the command.

mod container;
mod limits;
mod mounts;
pub(crate) mod resources;
mod review;
mod routes;
mod service;
pub mod sharing;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::container::{Resources, Ulimit};
use wharfie_model::deploy_options::DeployOptions;
use wharfie_model::scope::{Grant, StackScope};
use wharfie_model::service::Service;
use wharfie_model::stack::Stack;

use self::review::Review;
use crate::state::{Change, State};

const OTHER_STACK: &str = "stack `";
/// Some decisions compare each service of a stack with each other one.
const MAX_SERVICES: usize = 500;
/// The start order of each service is searched through all of these.
const MAX_DEPENDENCIES: usize = 1000;

/// Everything in a request that is outside its scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub stack: String,
    pub violations: Vec<Violation>,
}

/// One thing that is outside a scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// ``service `web`: `privileged` ``
    pub what: String,
    /// `None` if no grant allows it.
    pub grant: Option<Grant>,
}

/// Checks a stack as a client has sent it.
///
/// # Errors
///
/// Returns all violations.
pub fn check_stack(state: &State, scope: &StackScope, stack: &Stack) -> Result<(), Refusal> {
    let Stack {
        name,
        services,
        networks,
        volumes,
        secrets,
        configs,
        // Only compared as text, and shown without control characters.
        working_dir: _,
        config_files: _,
        written_paths: _,
        built_images: _,
    } = stack;
    let mut review = Review::new(state, scope, stack);
    if *name != scope.stack {
        review.about("stack", name).forbid("another stack");
        return review.finish();
    }
    let deployed = BTreeSet::from_iter(state.stack_services(name).map(|it| &it.spec.name));
    let added = services.keys().filter(|it| !deployed.contains(it)).count();
    if added > 0 && deployed.len() + added > MAX_SERVICES {
        let what = format!("more than {MAX_SERVICES} services");
        review.about("stack", name).forbid(what);
        return review.finish();
    }
    let kept = state.stack_services(name).map(|service| &*service.spec);
    let kept = kept.filter(|spec| !services.contains_key(&spec.name));
    let dependencies = kept
        .chain(services.values())
        .map(|spec| spec.depends_on.len());
    if dependencies.sum::<usize>() > MAX_DEPENDENCIES {
        let what = format!("more than {MAX_DEPENDENCIES} entries in `depends_on`");
        review.about("stack", name).forbid(what);
        return review.finish();
    }
    for (key, spec) in services {
        service::review(&mut review, spec);
        if *key != spec.name {
            review.forbid(format!("the key `{key}`"));
        }
    }
    for spec in networks.values() {
        resources::network(&mut review, spec);
    }
    for spec in volumes.values() {
        resources::volume(review.about("volume", &spec.name), spec);
    }
    for spec in secrets.values() {
        resources::content(&mut review, review::Kind::Secret, spec);
    }
    for spec in configs.values() {
        resources::content(&mut review, review::Kind::Config, spec);
    }
    review.finish()
}

/// Records the scope as the author of a stack's services, and limits their nodes, whatever the client has sent.
pub fn claim(state: &State, scope: &StackScope, stack: &mut Stack, options: &mut DeployOptions) {
    let author = Arc::new(scope.clone());
    for spec in stack.services.values_mut() {
        spec.author = Some(author.clone());
    }
    options.node_limit = limits::of_stack(state, scope);
}

/// Checks the limits of a build's steps, like a container's limits.
///
/// # Errors
///
/// Returns all violations.
pub fn check_build_limits<'a>(
    scope: &StackScope,
    resources: &Resources,
    ulimits: impl IntoIterator<Item = (&'a String, &'a Ulimit)>,
) -> Result<(), Refusal> {
    let (state, stack) = (State::default(), Stack::default());
    let mut review = Review::new(&state, scope, &stack);
    container::limits(review.about("build of", &scope.stack), resources, ulimits);
    review.finish()
}

/// Checks the definitions that a command has changed. What an administrator has deployed may stay as it is.
pub(crate) fn check_outcome(
    before: &State,
    after: &State,
    changes: &[Change],
    scope: &StackScope,
) -> Result<(), Refusal> {
    let nothing = Stack::default();
    // Ownership is judged by the earlier state, because a deployment adopts what has no owner.
    let mut review = Review::new(before, scope, &nothing);
    for change in changes {
        if let Change::SetNetwork(new) = change {
            let spec = resources::latest_spec(new);
            let old = before.networks.get(&new.id);
            if old.is_none_or(|old| resources::latest_spec(old) != spec) {
                resources::network(&mut review, spec);
            }
        } else if let Change::SetVolume(new) = change {
            let old = before.volumes.get(&new.spec.name);
            if old.is_none_or(|old| old.spec != new.spec || old.stack != new.stack) {
                resources::volume(review.about("volume", &new.spec.name), &new.spec);
            }
        }
    }
    review.finish()?;
    let mut review = Review::new(after, scope, &nothing);
    let is_changed = |new: &&Arc<Service>| {
        let old = before.service(&new.id);
        old.is_none_or(|old| old.spec != new.spec || old.removal.is_some() && new.removal.is_none())
    };
    for changed in after.stack_services(&scope.stack).filter(is_changed) {
        service::review(&mut review, &changed.spec);
    }
    sharing::review_changes(&mut review, before);
    limits::review(&mut review, before);
    review.finish()
}

impl Refusal {
    /// Creates a refusal of one thing.
    pub fn of(scope: &StackScope, what: impl Into<String>, grant: Option<Grant>) -> Self {
        let (what, grant) = (what.into(), grant.filter(Grant::is_valid));
        Self {
            stack: scope.stack.clone(),
            violations: vec![Violation { what, grant }],
        }
    }

    /// Creates the refusal of a request about another stack, whose name usually comes from a job's directory.
    pub fn of_other_stack(scope: &StackScope, name: &str) -> Self {
        Self::of(scope, format!("{OTHER_STACK}{name}`"), None)
    }

    /// Returns advice for the user.
    pub fn hint(&self) -> String {
        if let [Violation { what, .. }] = self.violations.as_slice()
            && what.starts_with(OTHER_STACK)
            && what.ends_with('`')
        {
            return format!("Name the project with `-p {}`.", self.stack);
        }
        let grants = self.violations.iter().filter_map(|it| it.grant.as_ref());
        let flags: BTreeSet<String> = grants.map(|grant| format!("--allow {grant}")).collect();
        if flags.is_empty() {
            return "No grant allows this. Do without it, or ask an administrator to run the command.".to_owned();
        }
        let flags = Vec::from_iter(flags).join(" ");
        format!("Remove it, or ask an administrator for `{flags}`.")
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stack = &self.stack;
        write!(f, "access is limited to stack `{stack}`, and excludes")?;
        match self.violations.as_slice() {
            [only] => write!(f, " {}", only.what),
            all => {
                f.write_str(":")?;
                all.iter().try_for_each(|it| write!(f, "\n  {}", it.what))
            }
        }
    }
}

impl std::error::Error for Refusal {}

#[cfg(test)]
mod tests;
