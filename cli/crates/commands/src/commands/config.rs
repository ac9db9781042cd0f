//! `config`: prints the resolved Compose file, or a part of it. Does not require a node, except to
//! resolve digests.

mod digest;

pub(super) use digest::pinned as pinned_images;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::{Map, Value};
use wharfie_compose::{Canonical, Mapping, Project, Purpose, Resources, Steps, Tree};
use wharfie_model::commit::COMMIT_VARIABLE;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::Table;

use super::CommandResult;
use crate::error::CliError;
use crate::project::{Context, ServiceSelection, Warnings, no_such_service};

/// Parse, resolve and render the Compose file in canonical format
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Format the output; with `json`, problems are reported as JSON on standard error [default: yaml, or a table for --variables]
    #[arg(long, value_enum)]
    format: Option<ConfigFormat>,
    /// Only validate the configuration, don't print anything
    #[arg(short, long)]
    quiet: bool,
    /// Save to file [default: standard output]
    #[arg(short, long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Print the service names, one per line
    #[arg(long, group = "part")]
    services: bool,
    /// Print the volume names, one per line
    #[arg(long, group = "part")]
    volumes: bool,
    /// Print the network names, one per line
    #[arg(long, group = "part")]
    networks: bool,
    /// Print the image names, one per line
    #[arg(long, group = "part")]
    images: bool,
    /// Print the model names, one per line
    #[arg(long, group = "part")]
    models: bool,
    /// Print the service config hashes, one per line; `*` for all services
    #[arg(long, group = "part", value_name = "SERVICE,…")]
    hash: Option<String>,
    /// Print the profile names, one per line
    #[arg(long, group = "part")]
    profiles: bool,
    /// Print environment used for interpolation
    #[arg(long, group = "part")]
    environment: bool,
    /// Print model variables and default values
    #[arg(long, group = "part")]
    variables: bool,
    /// Don't interpolate environment variables
    #[arg(long)]
    no_interpolate: bool,
    /// Don't normalize compose model
    #[arg(long)]
    no_normalize: bool,
    /// Don't resolve file paths
    #[arg(long)]
    no_path_resolution: bool,
    /// Don't check model consistency
    #[arg(long)]
    no_consistency: bool,
    /// Don't resolve service env files
    #[arg(long)]
    no_env_resolution: bool,
    /// Include all resources, even those not used by services
    #[arg(long)]
    all_resources: bool,
    /// Pin image tags to digests
    #[arg(long)]
    resolve_image_digests: bool,
    /// Produce an override file with image digests
    #[arg(long, group = "part")]
    lock_image_digests: bool,
    /// Services to print [default: all]
    names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ConfigFormat {
    Yaml,
    Json,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let warnings = match self.format {
            None | Some(ConfigFormat::Yaml) => Warnings::Shown,
            Some(ConfigFormat::Json) => Warnings::Json,
        };
        let project = context.load(self.selection(), self.steps(), warnings)?;
        let mut canonical = project.canonical();
        if self.resolve_image_digests || self.lock_image_digests {
            let pinned = digest::pinned(&context.client().await?, &canonical).await?;
            let image = |name: &str| pinned.get(name).map_or(name, String::as_str).to_owned();
            canonical = canonical.with_images(&image);
        }
        if self.lock_image_digests {
            canonical = canonical.only_images();
        }
        if self.quiet {
            return Ok(ExitCode::SUCCESS);
        }
        let text = match self.part(&project, &canonical)? {
            Some(part) => part,
            None => self.whole(&canonical)?,
        };
        // Dropping a project of a thousand services takes longer than printing it, and the process
        // is about to exit.
        std::mem::forget(canonical);
        std::mem::forget(project);
        match &self.output {
            Some(path) => {
                context.unless_dry_run(format!("write {}", path.display()))?;
                std::fs::write(path, text)
                    .with_context(|| format!("cannot write {}", path.display()))?;
            }
            None => output::result(text),
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the services to load. As in Docker Compose, name lists are complete regardless of
    /// which services are given.
    fn selection(&self) -> ServiceSelection<'_> {
        let lists_all =
            self.services || self.volumes || self.networks || self.models || self.profiles;
        if lists_all || self.hash.is_some() {
            ServiceSelection::ALL
        } else {
            ServiceSelection::with_dependencies(&self.names)
        }
    }

    fn steps(&self) -> Steps {
        Steps {
            interpolate: !(self.no_interpolate || self.variables),
            resolve_paths: !self.no_path_resolution,
            resolve_environment: !self.no_env_resolution,
            normalize: !self.no_normalize,
            check_consistency: !self.no_consistency,
            purpose: Purpose::Show,
            resources: if self.all_resources {
                Resources::All
            } else {
                Resources::Used
            },
            ..Steps::default()
        }
    }

    fn whole(&self, canonical: &Canonical<'_>) -> Result<String, CliError> {
        match self.format {
            None | Some(ConfigFormat::Yaml) => Ok(canonical.to_yaml()),
            Some(ConfigFormat::Json) => {
                let json = serde_json::to_string_pretty(&canonical.json())?;
                Ok(format!("{json}\n"))
            }
        }
    }

    /// Returns the selected part, or `None` for the whole file.
    fn part(
        &self,
        project: &Project,
        canonical: &Canonical<'_>,
    ) -> Result<Option<String>, CliError> {
        let text = if self.services {
            lines(keys(canonical, "services"))
        } else if self.volumes {
            lines(keys(canonical, "volumes"))
        } else if self.networks {
            lines(keys(canonical, "networks"))
        } else if self.models {
            lines(values(canonical, "models", "model"))
        } else if self.profiles {
            lines(project.profiles.iter().cloned())
        } else if self.images {
            lines(self.images(project))
        } else if self.environment {
            // The commit is looked up only for some projects, and Docker Compose does not list it.
            let variables = (project.environment.iter()).filter(|(key, _)| *key != COMMIT_VARIABLE);
            lines(variables.map(|(key, value)| format!("{key}={value}")))
        } else if self.variables {
            match self.format {
                None => variables(project),
                Some(ConfigFormat::Yaml) => project.variables_as_yaml(),
                Some(ConfigFormat::Json) => variables_json(project)?,
            }
        } else if let Some(names) = &self.hash {
            hashes(project, names)?
        } else {
            return Ok(None);
        };
        Ok(Some(text))
    }

    fn images(&self, project: &Project) -> BTreeSet<String> {
        project
            .stack
            .services
            .iter()
            .filter(|(name, _)| self.names.is_empty() || self.names.contains(name))
            .map(|(_, service)| service.container.image.clone())
            .filter(|image| !image.is_empty())
            .collect()
    }
}

/// Returns `NAME HASH` for each service in a comma-separated list.
fn hashes(project: &Project, list: &str) -> Result<String, CliError> {
    let hashes = project.config_hashes();
    let names: Vec<String> = match list {
        "*" => hashes.keys().cloned().collect(),
        names => names.split(',').map(str::to_owned).collect(),
    };
    let mut text = String::new();
    for name in names {
        let Some(hash) = hashes.get(&name) else {
            return Err(no_such_service(&name, hashes.keys()));
        };
        text.push_str(&format!("{name} {hash}\n"));
    }
    Ok(text)
}

/// Returns the values of a key across all entries of a section, sorted and deduplicated.
fn values(canonical: &Canonical<'_>, section: &str, key: &str) -> BTreeSet<String> {
    let entries = canonical
        .section(section)
        .into_iter()
        .flat_map(Mapping::iter);
    let texts = entries.filter_map(|(_, entry)| match entry {
        Tree::Map(entry) => match entry.get(key)? {
            Tree::Text(text) => Some(text.clone().into_owned()),
            _ => None,
        },
        _ => None,
    });
    texts.collect()
}

/// Returns the keys of a section in output order.
fn keys(canonical: &Canonical<'_>, section: &str) -> Vec<String> {
    let entries = canonical
        .section(section)
        .into_iter()
        .flat_map(Mapping::iter);
    entries.map(|(key, _)| key.to_owned()).collect()
}

fn lines(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().map(|item| item + "\n").collect()
}

/// The fields of a variable that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VariableFields<'a> {
    name: &'a str,
    default_value: &'a str,
    presence_value: &'a str,
    required: bool,
}

/// Returns the variables as JSON objects indexed by name, with the same keys as Docker Compose.
fn variables_json(project: &Project) -> Result<String, CliError> {
    let variables = project.variables.iter().map(|variable| {
        let object = sorted_json::to_value(&VariableFields {
            name: &variable.name,
            default_value: variable.default.as_deref().unwrap_or_default(),
            presence_value: variable.alternate.as_deref().unwrap_or_default(),
            required: variable.required,
        });
        (variable.name.clone(), object)
    });
    let variables: Map<String, Value> = variables.collect();
    Ok(serde_json::to_string_pretty(&variables)? + "\n")
}

fn variables(project: &Project) -> String {
    let mut table = Table::new(
        20,
        &["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"],
    );
    for variable in &project.variables {
        table.row(vec![
            variable.name.clone(),
            variable.required.to_string(),
            variable.default.clone().unwrap_or_default(),
            variable.alternate.clone().unwrap_or_default(),
        ]);
    }
    table.render()
}
