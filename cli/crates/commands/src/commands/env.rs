//! `env`: manages the variables that the cluster keeps for a stack.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Subcommand;
use hyper::Method;
use wharfie_compose::dotenv::{self, Format};
use wharfie_compose_files::disk::read_text;
use wharfie_model::cluster::Secret;
use wharfie_model::quantity::plural;
use wharfie_model::variables::{self, VariableChanges, VariableError};
use wharfie_output as output;

use super::CommandResult;
use crate::consent::Consent;
use crate::converge::stack_path;
use crate::error::CliError;
use crate::project::Context;

/// Keep a project's variables in the cluster, for everybody who deploys it
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Store variables; the next deployment uses them
    Set {
        /// Without a value, the variable is taken from your environment
        #[arg(required = true, value_name = "KEY[=VALUE]")]
        variables: Vec<String>,
    },
    /// Store the variables of an env file
    Import {
        /// Don't ask before replacing stored values
        #[arg(short, long)]
        yes: bool,
        /// File to read, `-` for STDIN
        file: PathBuf,
    },
    /// List the names of the stored variables
    #[command(alias = "list")]
    Ls,
    /// Remove one or more variables
    Rm {
        #[arg(required = true, value_name = "KEY")]
        names: Vec<String>,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let stack = context.name_despite_errors()?;
        let stored = async || {
            Ok::<_, CliError>(match context.existing_node().await? {
                Some(client) => Context::preflight_of(&client, &stack).await?.variables,
                None => BTreeMap::new(),
            })
        };
        let to_set = |(name, value)| (name, Some(value));
        let changes: VariableChanges = match self.action {
            Action::Ls => {
                stored().await?.keys().for_each(output::line);
                return Ok(ExitCode::SUCCESS);
            }
            Action::Rm { names } => names.into_iter().map(|name| (name, None)).collect(),
            Action::Set { variables } => parse(&variables)?.into_iter().map(to_set).collect(),
            Action::Import { yes, file } => {
                let (imported, stored) = (read(&file)?, stored().await?);
                let differing = imported
                    .iter()
                    .filter(|(name, value)| stored.get(*name).is_some_and(|known| known != *value));
                let differing = Vec::from_iter(differing.map(|(name, _)| name.as_str())).join(", ");
                if !differing.is_empty() {
                    let risk = format!("this replaces the stored value of {differing}");
                    let consent = Consent::of(yes || context.global.dry_run, "--yes");
                    consent.require(context, &risk, "")?;
                }
                imported.into_iter().map(to_set).collect()
            }
        };
        let (client, path) = (context.node().await?, stack_path(&stack, "/variables"));
        client.send(Method::POST, &path, &changes).await?;
        output::note(format!(
            "Changed {} of project {stack}. Nothing is deployed until the next `up` or `source sync`.",
            plural(changes.len(), "variable")
        ));
        Ok(ExitCode::SUCCESS)
    }
}

/// Parses `KEY=VALUE`, or takes the value of `KEY` from the environment.
pub(super) fn parse(texts: &[String]) -> Result<BTreeMap<String, Secret>, CliError> {
    let variable = |text: &String| {
        if let Some((name, value)) = text.split_once('=') {
            return Ok((name.to_owned(), Secret::new(value)));
        }
        let value = std::env::var(text).ok().with_context(|| {
            format!("the variable {text} is not in your environment: write {text}=VALUE")
        })?;
        Ok((text.clone(), Secret::new(value)))
    };
    texts.iter().map(variable).collect()
}

/// Reads the variables of an env file that a stack can have.
pub(super) fn read(file: &Path) -> Result<BTreeMap<String, Secret>, CliError> {
    let text = if file == Path::new("-") {
        read_text(io::stdin())
    } else {
        File::open(file).and_then(read_text)
    };
    let text = text.with_context(|| format!("cannot read {}", file.display()))?;
    // The file's own values come first: they are the ones that will be stored.
    let of_shell = |name: &str| std::env::var(name).ok();
    let parsed = dotenv::parse_after(&of_shell, &text, Format::Compose, &|_| None);
    let mut all = BTreeMap::new();
    for (name, value) in parsed.with_context(|| file.display().to_string())? {
        let Some(value) = value else {
            output::note(format!("warning: skipping {name}, which has no value"));
            continue;
        };
        match variables::check(&name, &value) {
            Err(error @ VariableError::Reserved(_)) => output::note(format!("warning: {error}")),
            checked => {
                checked?;
                all.insert(name, Secret::new(value));
            }
        }
    }
    Ok(all)
}
