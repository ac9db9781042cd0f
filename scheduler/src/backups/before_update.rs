//! Decides which [local snapshots](wharfie_model::backup::LocalSnapshot) an update needs, which are kept, and which of them
//! `rollback --with-data` returns to.
//!
//! Any new container in the stack counts as an update: a migration changes a database without mounting
//! its volume.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::deployment::{Deployment, DeploymentCause};
use wharfie_model::stack::Stack;
use wharfie_model::task::Task;
use wharfie_model::volume::Volume;

pub use crate::backups::displaced::kept;
use crate::control_plane::command::{Command, DeployOptions, Reply};
use crate::control_plane::{CommandError, execute, history};
use crate::reconcile::{own_volumes, volume_copies};
use crate::state::draft::IdGenerator;
use crate::state::{Change, Draft, State};

/// What a rollback with data returns to.
pub struct RollbackTarget {
    pub deployment: u64,
    /// The first update after that deployment. It has the snapshots.
    pub undone: Arc<Deployment>,
}

/// Returns the volumes that need a snapshot before this deployment.
///
/// # Errors
///
/// Fails if the stack has such volumes, and the deployment would be refused.
pub fn due(
    state: &State,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<Vec<String>, CommandError> {
    let templates = stack
        .services
        .values()
        .flat_map(|it| it.volume_templates.values());
    let is_declared = stack
        .volumes
        .values()
        .chain(templates)
        .any(|it| it.snapshot_before_update);
    let name = &stack.name;
    if history::deployments(state, name).next().is_none()
        || !is_declared && volumes(state, name).next().is_none()
    {
        return Ok(Vec::new());
    }
    let (after, _) = preview(
        state,
        Command::Deploy {
            stack: stack.clone(),
            options: options.clone(),
        },
    )?;
    Ok(due_between(state, &after, name))
}

/// Like [`due`], given the states before and right after the deployment.
pub(crate) fn due_between(before: &State, after: &State, stack: &str) -> Vec<String> {
    let is_update = history::deployments(before, stack)
        .last()
        .is_some_and(|last| {
            history::deployments(after, stack)
                .any(|it| it.number > last.number && !it.changed.is_empty())
        });
    let due = volumes(after, stack).filter(|it| is_update && it.copies.is_created());
    due.map(|it| it.spec.name.clone()).collect()
}

/// Returns the volumes that have a snapshot from right before the stack's last deployment.
pub(crate) fn taken(state: &State, stack: &str) -> Vec<String> {
    if volumes(state, stack).next().is_none() {
        return Vec::new();
    }
    let last = history::deployments(state, stack).last();
    last.iter()
        .flat_map(|it| it.snapshots.keys().cloned())
        .collect()
}

/// Finds the target of `rollback --with-data [--to N]`.
///
/// # Errors
///
/// Fails if the rollback would be refused, or if a volume lacks its snapshot.
pub fn rollback_target(
    state: &State,
    stack: &str,
    to: Option<u64>,
) -> Result<RollbackTarget, CommandError> {
    let refusal = |problem: String| CommandError::DataProtection {
        problem,
        remedy: alternatives(state, stack),
    };
    if volumes(state, stack).next().is_none() {
        return Err(refusal(format!(
            "no volume of project {stack} has `snapshot: before-update`"
        )));
    }
    let command = Command::RollBack {
        stack: stack.to_owned(),
        services: Vec::new(),
        to,
        by: String::new(),
    };
    let (after, deployment) = match preview(state, command) {
        Ok((after, Reply::RolledBack { deployment, .. })) => (after, deployment),
        Ok(_) | Err(CommandError::UnknownDeployment { number: None, .. }) => {
            let last = history::deployments(state, stack).last();
            let problem = match last.map(|it| it.cause) {
                Some(DeploymentCause::RollBack(_)) => {
                    "the last update has already been rolled back, so `--to` must say whose data to restore"
                }
                Some(DeploymentCause::Up) | None => "there is no earlier completed deployment",
            };
            return Err(refusal(problem.into()));
        }
        Err(error) => return Err(error),
    };
    let undone = history::deployments(state, stack)
        .find(|it| it.number > deployment && !it.changed.is_empty());
    let undone = undone.filter(|it| !it.snapshots.is_empty()).cloned();
    let undone = undone.ok_or_else(|| {
        refusal(format!(
            "no snapshot has the data of deployment {deployment}"
        ))
    })?;
    check_complete(&after, &undone)?;
    check_stoppable(state, stack)?;
    Ok(RollbackTarget { deployment, undone })
}

/// Checks that the earlier version would find no data that a later one has written. `after` is the state after the rollback.
fn check_complete(after: &State, undone: &Deployment) -> Result<(), CommandError> {
    let refuse = |problem, remedy| Err(CommandError::DataProtection { problem, remedy });
    let mut mounted = BTreeSet::new();
    for service in after
        .stack_services(&undone.stack)
        .filter(|it| it.removal.is_none())
    {
        for name in service.spec.container.named_volumes() {
            mounted.insert(name.to_owned());
            mounted.extend(own_volumes::instances(after, service, name));
        }
    }
    let mut names = volumes(after, &undone.stack)
        .filter(|it| it.node().is_some())
        .map(|it| &it.spec.name);
    if let Some(name) =
        names.find(|it| mounted.contains(*it) && !undone.snapshots.contains_key(*it))
    {
        let remedy = "If it belongs to a replica that was added since, scale the service down first. A volume that moves loses its snapshots.";
        return refuse(
            format!(
                "volume {name} has no snapshot from before deployment {}",
                undone.number
            ),
            remedy.into(),
        );
    }
    for (name, snapshot) in &undone.snapshots {
        if after.volumes.get(name).and_then(|it| it.node()) != Some(&snapshot.node) {
            let remedy = "If it has backups, use `wharfie volume restore --at TIME`.";
            return refuse(
                format!("volume {name} has left the node that had its snapshot"),
                remedy.into(),
            );
        }
    }
    Ok(())
}

/// Leaves the services of a stack no way back to the versions whose data has been discarded.
pub(crate) fn retire_undone_versions(draft: &mut Draft<'_>, stack: &str) {
    let changing = draft
        .state()
        .stack_services(stack)
        .filter(|it| !it.rollout.is_finished());
    for mut service in Vec::from_iter(changing.cloned()) {
        let row = Arc::make_mut(&mut service);
        row.rollout.previous = None;
        let undone = row
            .versions
            .keys()
            .filter(|version| **version != row.version);
        row.rollout.barred_versions.extend(undone);
        draft.push(Change::SetService(service));
    }
}

fn alternatives(state: &State, stack: &str) -> String {
    let with_snapshots = history::deployments(state, stack).filter(|it| !it.snapshots.is_empty());
    match Vec::from_iter(with_snapshots.map(|it| format!("`--to {}`", it.number.saturating_sub(1)))).join(", ") {
        none if none.is_empty() => "Roll back without `--with-data`. If the volumes have backups, use `wharfie volume restore --at TIME`.".into(),
        targets => format!("There are snapshots for {targets}."),
    }
}

/// Finds what would otherwise fail only after the stack has been stopped.
fn check_stoppable(state: &State, stack: &str) -> Result<(), CommandError> {
    let is_outside = |task: &Task| {
        state
            .service_of(task)
            .is_some_and(|it| it.is_standalone() || it.stack.as_deref() != Some(stack))
    };
    let mut users = volumes(state, stack).flat_map(|it| volume_copies::users(state, &it.spec.name));
    users
        .find(|it| is_outside(it) && volume_copies::must_finish(state, it))
        .map_or(Ok(()), |task| {
            Err(CommandError::DataProtection {
                problem: format!("container {} is using the data", task.name),
                remedy: "Wait for it to exit, or stop it.".into(),
            })
        })
}

/// Warns about volumes that have data, but no deployment to return to.
pub fn warnings(state: &State, stack: &str) -> Vec<String> {
    let unprotected = volumes(state, stack)
        .filter(|it| it.copies.is_created() && history::deployments(state, stack).next().is_none());
    unprotected
        .map(|it| {
            format!(
                "volume {} gets no snapshot, because there is nothing to roll back to after `down`",
                it.spec.name
            )
        })
        .collect()
}

fn volumes<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Arc<Volume>> {
    let all = state.volumes.values();
    all.filter(move |it| {
        it.spec.snapshot_before_update && !it.removing && it.stack.as_deref() == Some(stack)
    })
}

fn preview(state: &State, command: Command) -> Result<(State, Reply), CommandError> {
    let mut ids = IdGenerator::new([0; 32]);
    let mut draft = Draft::new(state, &mut ids, state.at);
    let reply = execute(&mut draft, command)?;
    Ok((draft.into_parts().1, reply))
}
