//! Reports the removals that wait for a node that is down. No command waits with them, because the
//! node may never return.

use scheduler::status::{ContainerStatus, StackStatus};

use crate::error::CliError;

/// Fails if one of these containers is blocked.
pub fn check_containers(
    stack: &StackStatus,
    containers: &[&ContainerStatus],
) -> Result<(), CliError> {
    check(
        stack,
        "container",
        containers
            .iter()
            .map(|it| (it.id.as_str(), it.name.as_str())),
    )
}

/// Fails if one of the stack's volumes is blocked.
pub fn check_volumes(stack: &StackStatus) -> Result<(), CliError> {
    check(
        stack,
        "volume",
        stack
            .volumes
            .iter()
            .map(|it| (it.name.as_str(), it.name.as_str())),
    )
}

/// `objects` are pairs of a key in [`StackStatus::blocked_removals`] and a name.
fn check<'a>(
    stack: &StackStatus,
    kind: &str,
    objects: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), CliError> {
    let lines: Vec<String> = objects
        .filter_map(|(key, name)| Some((name, stack.blocked_removals.get(key)?)))
        .map(|(name, node)| format!("{kind} {name} is on node {node}, which is down"))
        .collect();
    if lines.is_empty() {
        return Ok(());
    }
    Err(CliError::new(lines.join("\n")).hint(
        "The node finishes the removal when it returns. If it is gone for good, run `wharfie node rm --force NODE`.",
    ))
}
