//! A stack's [variables](wharfie_model::variables): who changes them, and who must not see their values.

use scheduler::control_plane::command::Command;
use scheduler::state::State;
use wharfie_compose::discover::check_project_name;
use wharfie_model::variables::{Mask, VariableChanges};

use crate::Context;
use crate::endpoint::body::Empty;
use crate::error::bad_request;
use crate::response::ApiResult;

/// `POST /x/stacks/{name}/variables`
pub(super) async fn change(
    context: &Context,
    name: &str,
    changes: VariableChanges,
) -> ApiResult<Empty> {
    check_project_name(name).map_err(|error| bad_request(error.to_string()))?;
    let stack = name.to_owned();
    context
        .command(Command::ChangeVariables { stack, changes })
        .await?;
    Ok(Empty)
}

/// Returns what hides the variables of one stack.
pub(crate) fn mask(state: &State, stack: &str) -> Mask {
    Mask::new(
        state
            .variables
            .get(stack)
            .into_iter()
            .flat_map(|it| it.all()),
    )
}
