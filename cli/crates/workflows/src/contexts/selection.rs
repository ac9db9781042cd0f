//! Decides where a command goes. The first of these that is set counts:
//!
//! 1. The user's choice for this command: `--context`, `--host`, `WHARFIE_HOST`, `WHARFIE_CONTEXT`.
//! 2. The context that the Compose file names.
//! 3. The current context.
//! 4. The node on this host.
//!
//! A choice that contradicts the user's own Compose file is an error. A fetched file decides
//! nothing: it only keeps the command from going anywhere else by default.

use thiserror::Error;
use wharfie_client::Endpoint;
use wharfie_compose::FileContext;

use super::DEFAULT;

/// Where a command goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Host(Endpoint),
    Context(String),
}

/// Why a command has no target.
#[derive(Debug, Error)]
pub(crate) enum SelectionError {
    #[error("the Compose file is for context `{named}`, but context `{chosen}` was selected")]
    OtherContext { named: String, chosen: String },
    #[error("the Compose file is for context `{named}`, which does not include {host}")]
    OtherHost { named: String, host: String },
    #[error("the fetched Compose file is for context `{named}`, which is not the current context")]
    Fetched { named: String },
}

impl SelectionError {
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::OtherContext { .. } => {
                "Remove --context and WHARFIE_CONTEXT, or change `x-wharfie.context`, for example in an override file."
            }
            Self::OtherHost { .. } => {
                "Remove --host and WHARFIE_HOST, or add the address with `wharfie context create` or `update`."
            }
            Self::Fetched { .. } => "Choose the cluster yourself, with --context or --host.",
        }
    }
}

/// Returns the target. `includes` tells whether an address belongs to the context with a name.
pub(crate) fn select(
    chosen: Option<Target>,
    file: Option<&FileContext>,
    current: Option<&str>,
    includes: impl Fn(&str, &Endpoint) -> bool,
) -> Result<Target, SelectionError> {
    let current = current.unwrap_or(DEFAULT);
    let Some(file) = file else {
        return Ok(chosen.unwrap_or_else(|| Target::Context(current.to_owned())));
    };
    let named = file.name.clone();
    match chosen {
        None if file.is_fetched && named != current => Err(SelectionError::Fetched { named }),
        None => Ok(Target::Context(named)),
        Some(target) if file.is_fetched => Ok(target),
        Some(Target::Context(chosen)) if chosen != named => {
            Err(SelectionError::OtherContext { named, chosen })
        }
        Some(Target::Host(host)) if !includes(&named, &host) => Err(SelectionError::OtherHost {
            named,
            host: host.to_string(),
        }),
        Some(target) => Ok(target),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `-` stands for nothing, and `!` marks a fetched file. `ssh://NAME` belongs to context NAME.
    #[track_caller]
    fn check(chosen: &str, file: &str, current: &str, expected: &str) {
        let chosen = (chosen != "-").then(|| match chosen.parse::<Endpoint>() {
            Ok(host) => Target::Host(host),
            Err(_) => Target::Context(chosen.to_owned()),
        });
        let file = (file != "-").then(|| FileContext {
            name: file.trim_end_matches('!').to_owned(),
            is_fetched: file.ends_with('!'),
        });
        let current = (current != "-").then_some(current);
        let includes = |name: &str, host: &Endpoint| host.to_string() == format!("ssh://{name}");
        let actual = match select(chosen, file.as_ref(), current, includes) {
            Ok(Target::Host(host)) => host.to_string(),
            Ok(Target::Context(name)) => name,
            Err(_) => "error".to_owned(),
        };
        assert_eq!(actual, expected);
    }

    #[test]
    fn a_choice_and_a_file_take_precedence_over_the_current_context() {
        check("-", "-", "-", "default");
        check("-", "-", "test", "test");
        check("prod", "-", "test", "prod");
        check("ssh://prod", "-", "test", "ssh://prod");
        check("-", "prod", "test", "prod");
        check("-", "default", "test", "default");
    }

    #[test]
    fn a_choice_must_agree_with_the_file() {
        check("prod", "prod", "test", "prod");
        check("ssh://prod", "prod", "test", "ssh://prod");
        check("test", "prod", "prod", "error");
        check("ssh://test", "prod", "prod", "error");
    }

    #[test]
    fn a_fetched_file_never_chooses() {
        check("-", "prod!", "test", "error");
        check("-", "prod!", "-", "error");
        check("-", "prod!", "prod", "prod");
        check("test", "prod!", "prod", "test");
    }
}
