//! Creates and removes web UI tokens.

use std::sync::Arc;

use wharfie_model::cluster::Secret;
use wharfie_model::operation::Outcome;
use wharfie_model::ui_access::UiToken;

use super::command::Reply;
use super::error::CommandError;
use crate::state::{Change, Draft};

/// The object kind used in error messages.
const KIND: &str = "token";

/// Creates a token. `session_key` is used if no key exists yet.
pub(super) fn create_token(
    draft: &mut Draft<'_>,
    name: String,
    token: UiToken,
    session_key: Secret,
) -> Result<Reply, CommandError> {
    let mut access = (*draft.state().ui_access).clone();
    if access.tokens.contains_key(&name) {
        let kind = KIND.into();
        return Err(CommandError::ContentExists { kind, name });
    }
    if access.session_key == Secret::default() {
        access.session_key = session_key;
    }
    access.tokens.insert(name, token);
    draft.push(Change::SetUiAccess(Arc::new(access)));
    Ok(Reply::Done)
}

pub(super) fn end_sessions(draft: &mut Draft<'_>, name: &str) -> Reply {
    let access = draft.state().ui_access.without_sessions_of(name);
    draft.push(Change::SetUiAccess(Arc::new(access)));
    Reply::Done
}

pub(super) fn remove_token(draft: &mut Draft<'_>, name: String) -> Result<Reply, CommandError> {
    let mut access = (*draft.state().ui_access).clone();
    let Some(token) = access.tokens.remove(&name) else {
        let kind = KIND.into();
        return Err(CommandError::UnknownContent { kind, name });
    };
    // Its requests are aborted, but a deployment outlives its request.
    if let Some(scope) = &token.scope {
        super::operation::deploy::end_pending(draft, &scope.stack, &Outcome::Canceled, |request| {
            request.scope.as_ref() == Some(scope)
        });
    }
    draft.push(Change::SetUiAccess(Arc::new(access)));
    Ok(Reply::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::command::Command;
    use crate::control_plane::tests::world::World;

    #[test]
    fn the_first_token_sets_the_key_and_token_names_are_unique() {
        let mut world = World::new();
        let create = |name: &str, key: &str| Command::CreateUiToken {
            name: name.to_owned(),
            digest: format!("digest of {name}"),
            is_read_only: false,
            scope: None,
            lifetime: None,
            session_key: Secret::new(key),
        };
        world.command(create("ann", "first")).unwrap();
        world.command(create("bob", "second")).unwrap();
        let taken = world.command(create("ann", "third")).unwrap_err();
        assert_eq!(taken.to_string(), "token `ann` already exists");
        let access = world.plane.state().ui_access.clone();
        assert_eq!(access.session_key, Secret::new("first"));
        assert_eq!(access.tokens["bob"].digest, "digest of bob");

        let remove = || Command::RemoveUiToken { name: "ann".into() };
        world.command(remove()).unwrap();
        let gone = world.command(remove()).unwrap_err();
        assert_eq!(gone.to_string(), "there is no token `ann`");
        let access = world.plane.state().ui_access.clone();
        assert_eq!(access.tokens.keys().collect::<Vec<_>>(), ["bob"]);
        assert_eq!(access.session_key, Secret::new("first"));
    }
}
