//! `plugin`: manages Docker's volume plugins, with the commands of `docker plugin`.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use serde_json::json;
use wharfie_api_types::docker::plugin::PluginInspect;
use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_client::{Client, escape, url};
use wharfie_model::plugin::Privilege;
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};

use super::resource::{Filter, filtered, inspect_all, remove_all};
use super::{CommandResult, prune};
use crate::error::CliError;
use crate::project::Context;

/// Manage volume plugins on all nodes
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Install(InstallArgs),
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more plugins
    Inspect {
        /// Format output as `json`, or with a template
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        /// Names or IDs
        #[arg(required = true)]
        plugins: Vec<String>,
    },
    /// Enable a plugin
    Enable {
        /// Name or ID
        plugin: String,
    },
    /// Disable a plugin
    Disable {
        /// Disable it even if it has volumes
        #[arg(short, long)]
        force: bool,
        /// Name or ID
        plugin: String,
    },
    /// Change the settings of a disabled plugin
    Set {
        /// Name or ID
        plugin: String,
        /// Variables, mounts, devices or arguments
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Upgrade a disabled plugin, and keep its settings
    Upgrade {
        #[command(flatten)]
        grant: GrantArgs,
        /// Name or ID
        plugin: String,
        /// Name in the registry [default: the one that it was installed from]
        remote: Option<String>,
    },
    /// Remove one or more plugins
    #[command(alias = "remove")]
    Rm {
        /// Remove them even if they are enabled or have volumes
        #[arg(short, long)]
        force: bool,
        /// Names or IDs
        #[arg(required = true)]
        plugins: Vec<String>,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Install(args) => args.run(&context.node().await?).await?,
            Command::Ls(args) => args.run(context).await?,
            Command::Inspect { format, plugins } => {
                return inspect_all(&context.client().await?, &plugins, format.as_ref(), |it| {
                    path(it, "/json")
                })
                .await;
            }
            Command::Enable { plugin } => {
                context
                    .client()
                    .await?
                    .call(Method::POST, &path(&plugin, "/enable"))
                    .await?;
                output::line(plugin);
            }
            Command::Disable { force, plugin } => {
                context
                    .client()
                    .await?
                    .call(
                        Method::POST,
                        &path(&plugin, &format!("/disable?force={force}")),
                    )
                    .await?;
                output::line(plugin);
            }
            Command::Set { plugin, settings } => {
                context
                    .client()
                    .await?
                    .send(Method::POST, &path(&plugin, "/set"), &settings)
                    .await?
            }
            Command::Upgrade {
                grant,
                plugin,
                remote,
            } => {
                let client = context.client().await?;
                let known: PluginInspect = client.get(&path(&plugin, "/json")).await?;
                let remote = remote.unwrap_or(known.plugin_reference);
                grant
                    .pull(
                        &client,
                        &remote,
                        &url(&path(&plugin, "/upgrade"), &[("remote", &remote)]),
                    )
                    .await?;
                output::line(format!("Upgraded plugin {plugin} to {remote}"));
            }
            Command::Rm { force, plugins } => {
                return remove_all(&context.client().await?, &plugins, |it| {
                    path(it, &format!("?force={force}"))
                })
                .await;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Install a plugin on all nodes, including those that join later
#[derive(Debug, clap::Args)]
struct InstallArgs {
    /// Local name for the plugin
    #[arg(long)]
    alias: Option<String>,
    /// Do not enable the plugin
    #[arg(long)]
    disable: bool,
    #[command(flatten)]
    grant: GrantArgs,
    /// Name in the registry
    plugin: String,
    /// Variables, mounts, devices or arguments
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl InstallArgs {
    async fn run(self, client: &Client) -> Result<(), CliError> {
        let name = self.alias.as_ref().unwrap_or(&self.plugin);
        let name = name.split_once('@').map_or(name.as_str(), |(name, _)| name);
        self.grant
            .pull(
                client,
                &self.plugin,
                &url("/plugins/pull", &[("remote", &self.plugin), ("name", name)]),
            )
            .await?;
        let mut result = client
            .send(Method::POST, &path(name, "/set"), &self.settings)
            .await;
        if result.is_ok() && !self.disable {
            result = client.call(Method::POST, &path(name, "/enable")).await;
        }
        if result.is_err()
            && let Err(error) = client.call(Method::DELETE, &path(name, "?force=1")).await
        {
            output::note(format!("warning: cannot remove the plugin again: {error}"));
        }
        result?;
        output::line(format!("Installed plugin {}", self.plugin));
        Ok(())
    }
}

#[derive(Debug, clap::Args)]
struct GrantArgs {
    /// Grant all permissions that the plugin requests
    #[arg(long)]
    grant_all_permissions: bool,
}

impl GrantArgs {
    /// Asks for the plugin's privileges, and posts them to `path`.
    async fn pull(&self, client: &Client, remote: &str, path: &str) -> Result<(), CliError> {
        let privileges: Vec<Privilege> = client
            .with_login(
                remote,
                &url("/plugins/privileges", &[("remote", remote)]),
                None::<&()>,
            )
            .await?;
        let lines = Vec::from_iter(
            privileges
                .iter()
                .map(|it| format!(" - {}: [{}]", it.name, it.value.join(" "))),
        );
        let question = format!(
            "Plugin \"{remote}\" is requesting the following privileges:\n{}",
            lines.join("\n")
        );
        if !self.grant_all_permissions
            && !lines.is_empty()
            && !client.is_dry_run()
            && prune::ask(&question) != Some(true)
        {
            return Err(CliError::new(format!(
                "permission denied while installing plugin {remote}"
            ))
            .hint("Add --grant-all-permissions to install it without prompting."));
        }
        let message: ProgressMessage = client.with_login(remote, path, Some(&privileges)).await?;
        output::line(message.status);
        Ok(())
    }
}

/// List plugins, and the nodes on which they fail
#[derive(Debug, clap::Args)]
struct ListArgs {
    /// Filter by `enabled` or `capability`
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<Filter>,
    /// Format output as `table`, `json`, or with a template such as `{{.Name}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Do not truncate IDs
    #[arg(long)]
    no_trunc: bool,
    /// Only display plugin IDs
    #[arg(short, long)]
    quiet: bool,
}

impl ListArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let plugins: Vec<PluginInspect> = match context.existing_node().await? {
            Some(client) => client.get(&filtered("/plugins", &self.filter)).await?,
            None => Vec::new(),
        };
        let id = |it: &PluginInspect| {
            if self.no_trunc {
                it.id.clone()
            } else {
                format!("{:.12}", it.id)
            }
        };
        if self.quiet {
            plugins.iter().map(id).for_each(output::line);
            return Ok(());
        }
        let row = |it| json!({"ID": id(it), "Name": it.name, "Description": it.config.description, "Enabled": it.enabled, "PluginReference": it.plugin_reference});
        output::result(self.format.list(
            &[],
            &["ID", "Name", "Description", "Enabled"],
            plugins.iter().map(row).collect(),
        )?);
        for plugin in &plugins {
            for (node, error) in &plugin.errors {
                output::note(format!(
                    "warning: plugin {} fails on node {node}: {error}",
                    plugin.name
                ));
            }
        }
        Ok(())
    }
}

fn path(plugin: &str, rest: &str) -> String {
    format!(
        "/plugins/{}{rest}",
        Vec::from_iter(plugin.split('/').map(escape)).join("/")
    )
}
