//! Executes a command for a deployer that is limited to one stack. [`crate::scope`] has the rules.

use wharfie_model::scope::StackScope;

use super::command::{Command, Reply};
use super::dispatch;
use super::error::CommandError;
use crate::scope::{self, Refusal};
use crate::state::Draft;

/// After an error, the draft may have changes, which the caller discards.
pub(super) fn execute(
    draft: &mut Draft<'_>,
    scope: &StackScope,
    mut command: Command,
) -> Result<Reply, CommandError> {
    match &command {
        _ if scope.check().is_err() => return Err(Refusal::of(scope, "this name", None).into()),
        Command::Deploy { stack, .. } => scope::check_stack(draft.state(), scope, stack)?,
        Command::RollBack { stack, .. }
        | Command::PauseRollout { stack, .. }
        | Command::ResumeRollout { stack, .. }
        | Command::PromoteRollout { stack, .. }
        | Command::AbortRollout { stack, .. }
        | Command::CancelDeployments { stack, .. }
            if *stack == scope.stack => {}
        _ => return Err(Refusal::of(scope, "this command", None).into()),
    }
    if let Command::Deploy { stack, options } = &mut command {
        scope::claim(draft.state(), scope, stack, options);
    }
    let (before, first) = (draft.state().clone(), draft.len());
    let reply = dispatch(draft, command)?;
    let changes = draft.changes().get(first..).unwrap_or_default();
    scope::check_outcome(&before, draft.state(), changes, scope)?;
    Ok(reply)
}
