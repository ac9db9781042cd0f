//! `context`: manages the names of the clusters that commands can go to, like `docker context`.

mod options;
mod view;

use std::process::ExitCode;

use clap::Subcommand;
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};

use self::options::Options;
use super::CommandResult;
use crate::contexts::selection::Target;
use crate::contexts::{ContextStore, DEFAULT, Definition, check_name};
use crate::error::CliError;
use crate::project::Context;

/// Manage contexts, which name the clusters that you work with
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a context
    Create {
        #[command(flatten)]
        options: Options,
        /// Create the context from a named context
        #[arg(long, value_name = "CONTEXT", conflicts_with_all = ["hosts", "docker"])]
        from: Option<String>,
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// Update a context
    Update {
        #[command(flatten)]
        options: Options,
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// Rename a context
    Rename {
        #[arg(value_name = "CONTEXT")]
        name: String,
        new_name: String,
    },
    /// List contexts, including Docker's
    #[command(alias = "list")]
    Ls {
        /// Only show context names
        #[arg(short, long)]
        quiet: bool,
        /// Format output as `table`, `json`, or with a template such as `{{.Name}}`
        #[arg(long, default_value = "table")]
        format: RowFormat,
    },
    /// Set the current context
    Use {
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// Print the name of the current context
    Show,
    /// Display detailed information on one or more contexts
    Inspect {
        /// Format output with a template such as `{{.Endpoints.docker.Host}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        /// Contexts to display [default: the current context]
        #[arg(value_name = "CONTEXT")]
        names: Vec<String>,
    },
    /// Remove one or more contexts
    #[command(alias = "remove")]
    Rm {
        /// Force the removal of a context in use
        #[arg(short, long)]
        force: bool,
        #[arg(required = true, value_name = "CONTEXT")]
        names: Vec<String>,
    },
}

impl Args {
    pub(crate) fn run(self, context: &Context) -> CommandResult {
        let mut store = ContextStore::open(context)?;
        let selected = || {
            context
                .context_name()
                .map(|name| name.unwrap_or_else(|| DEFAULT.to_owned()))
        };
        match self.command {
            Command::Create {
                options,
                from,
                name,
            } => {
                check_name(&name)?;
                if store.own(&name).is_some() {
                    return Err(CliError::new(format!("context `{name}` already exists"))
                        .hint("Change it with `wharfie context update`."));
                }
                let base = match from {
                    Some(from) => copy(context, &store, &from)?,
                    None => Definition::default(),
                };
                let definition = options.apply(base)?;
                context.unless_dry_run(format!("create context {name}"))?;
                store.define(&name, definition)?;
                output::line(&name);
                output::note(format!("Successfully created context \"{name}\""));
            }
            Command::Update { options, name } => {
                let definition = options.apply(own(&store, &name)?)?;
                context.unless_dry_run(format!("update context {name}"))?;
                store.define(&name, definition)?;
                output::line(&name);
                output::note(format!("Successfully updated context \"{name}\""));
            }
            Command::Rename { name, new_name } => {
                own(&store, &name)?;
                check_name(&new_name)?;
                if store.own(&new_name).is_some() {
                    return Err(CliError::new(format!(
                        "context `{new_name}` already exists"
                    )));
                }
                context.unless_dry_run(format!("rename context {name} to {new_name}"))?;
                store.rename(&name, &new_name)?;
                output::line(&new_name);
            }
            Command::Ls { quiet, format } => {
                view::list(context, &store, &selected()?, quiet, &format)?
            }
            Command::Use { name } => make_current(context, &mut store, &name)?,
            Command::Show => output::line(selected()?),
            Command::Inspect { format, mut names } => {
                if names.is_empty() {
                    names.push(selected()?);
                }
                return view::inspect(context, &store, &names, format.as_ref());
            }
            Command::Rm { force, names } => remove(context, &mut store, &names, force)?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns the definition for `--from`.
fn copy(context: &Context, store: &ContextStore, name: &str) -> Result<Definition, CliError> {
    let entry = view::entry(context, store, name)?;
    match entry.defect {
        Some(defect) => Err(CliError::new(format!(
            "cannot copy context `{name}`: {defect}"
        ))),
        None => Ok(entry.definition),
    }
}

/// Returns a context that wharfie may change.
fn own(store: &ContextStore, name: &str) -> Result<Definition, CliError> {
    check_name(name)?;
    let entry = store.get(name)?;
    if entry.is_of_docker {
        return Err(CliError::new(format!("context `{name}` belongs to Docker"))
            .hint("Change or remove it with `docker context`."));
    }
    Ok(entry.definition)
}

fn make_current(context: &Context, store: &mut ContextStore, name: &str) -> Result<(), CliError> {
    view::entry(context, store, name)?;
    context.unless_dry_run(format!("make {name} the current context"))?;
    store.make_current(name)?;
    output::line(name);
    output::note(format!("Current context is now \"{name}\""));
    let variable = match context.chosen_target() {
        Some(Target::Host(_)) => "WHARFIE_HOST",
        Some(Target::Context(other)) if other != name => "WHARFIE_CONTEXT",
        Some(Target::Context(_)) | None => return Ok(()),
    };
    if context.as_ref().contains_key(variable) {
        output::note(format!(
            "warning: {variable} overrides the current context; unset it to use `{name}`"
        ));
    }
    Ok(())
}

/// Removes all of the contexts, or none.
fn remove(
    context: &Context,
    store: &mut ContextStore,
    names: &[String],
    force: bool,
) -> Result<(), CliError> {
    for name in names {
        // As in Docker, `--force` accepts a context that does not exist.
        if !force || name == DEFAULT || store.get(name).is_ok() {
            own(store, name)?;
        }
        if !force && store.current() == Some(name.as_str()) {
            return Err(CliError::new(format!("context `{name}` is in use"))
                .hint("Switch to another one with `wharfie context use`, or add --force."));
        }
    }
    context.unless_dry_run(format!("remove context {}", names.join(", ")))?;
    for name in names {
        store.remove(name)?;
        output::line(name);
    }
    Ok(())
}
