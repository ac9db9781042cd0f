//! Recreates volumes whose `driver_opts` have changed. This deletes their data, so it requires
//! `--yes` or a confirmation.
//!
//! Without either, this module does nothing, and the node rejects the deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};

use hyper::Method;
use scheduler::status::StackStatus;
use wharfie_api_types::docker::container::{ContainerSummary, PROJECT_LABEL};
use wharfie_client::{Client, escape, url};
use wharfie_model::stack::Stack;
use wharfie_output as output;

use crate::commands::resource::{Filter, filters_parameter};
use crate::commands::{prune, rm, volume};
use crate::converge;
use crate::error::CliError;
use crate::project::Context;

/// The existing options of each changed volume, by its name.
pub(super) type ChangedVolumes = BTreeMap<String, BTreeMap<String, String>>;

/// Returns the changed volumes, if the user agrees to recreate all of them.
pub(super) async fn confirmed(
    client: &Client,
    stack: &Stack,
    before: &StackStatus,
    yes: bool,
) -> Result<ChangedVolumes, CliError> {
    if before.volumes.is_empty() || !yes && !io::stdin().is_terminal() {
        return Ok(ChangedVolumes::new());
    }
    let mut changed = find(client, stack).await?;
    let agrees = |name: &String| {
        let question = format!(
            "Volume {name} does not match its `driver_opts` in the Compose file. Recreating it deletes its data."
        );
        prune::ask(&question) == Some(true)
    };
    if !yes && !changed.keys().all(agrees) {
        changed.clear();
    }
    Ok(changed)
}

/// Removes the volumes and the containers that use them. The deployment creates both again.
pub(super) async fn remove(
    context: &Context,
    client: &Client,
    stack: &Stack,
    changed: &ChangedVolumes,
) -> Result<(), CliError> {
    let services = users(client, stack, changed).await?;
    if !services.is_empty() {
        let before = converge::status(client, &stack.name).await?;
        rm::Args::forced(services)
            .remove(context, client, &before)
            .await?;
    }
    for name in changed.keys() {
        let path = format!("/volumes/{}", escape(name));
        client.call(Method::DELETE, &path).await?;
        output::note(format!("Volume {name} Removed: its options have changed"));
    }
    Ok(())
}

/// Prints what `--yes` would recreate, and resets those volumes to their existing options so that
/// the rest can be planned.
pub(super) async fn preview(client: &Client, stack: &mut Stack) -> Result<(), CliError> {
    let changed = find(client, stack).await?;
    let services = users(client, stack, &changed).await?;
    for name in changed.keys() {
        output::would(format!("recreate volume {name}, and delete its data"));
    }
    keep_options(stack, &changed);
    for service in services {
        output::would(format!("recreate the containers of service {service}"));
    }
    Ok(())
}

/// Resets the changed volumes to their existing options.
pub(super) fn keep_options(stack: &mut Stack, changed: &ChangedVolumes) {
    for spec in stack.volumes.values_mut() {
        if let Some(options) = changed.get(&spec.name) {
            spec.driver_opts.clone_from(options);
        }
    }
}

/// Finds the project's own volumes whose options differ from the Compose file.
async fn find(client: &Client, stack: &Stack) -> Result<ChangedVolumes, CliError> {
    let mut changed = ChangedVolumes::new();
    for known in volume::fetch(client, &[]).await? {
        let is_own = known.label(PROJECT_LABEL) == Some(&stack.name);
        let options = known.options.unwrap_or_default();
        let mut specs = stack.volumes.values().filter(|spec| !spec.external);
        if is_own && specs.any(|spec| spec.name == known.name && spec.driver_opts != options) {
            changed.insert(known.name, options);
        }
    }
    Ok(changed)
}

/// Returns the services whose containers use the volumes. Fails if the deployment would not
/// recreate one of those containers.
async fn users(
    client: &Client,
    stack: &Stack,
    changed: &ChangedVolumes,
) -> Result<Vec<String>, CliError> {
    let mut services = BTreeSet::new();
    for name in changed.keys() {
        let filters = filters_parameter(&[Filter {
            key: "volume".to_owned(),
            value: name.clone(),
        }]);
        let path = url("/containers/json", &[("all", "1"), ("filters", &filters)]);
        for container in client.get::<Vec<ContainerSummary>>(&path).await? {
            let is_deployed = container.label(PROJECT_LABEL) == stack.name
                && stack.services.contains_key(container.service())
                && !container.is_one_off();
            if !is_deployed {
                return Err(CliError::new(format!(
                    "cannot recreate volume {name}: container {} uses it",
                    container.name()
                ))
                .hint("Remove that container, or include its service in this command."));
            }
            services.insert(container.service().to_owned());
        }
    }
    Ok(services.into_iter().collect())
}
