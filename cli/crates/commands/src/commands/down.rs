//! `down`: stops a stack's containers and removes them, along with its networks, volumes and
//! images.
//!
//! The wait is bounded. If resources remain some time after the last container should have been
//! removed, the error lists them and explains why.

mod remaining;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::ValueEnum;
use hyper::Method;
use scheduler::control_plane::command::Dependencies;
use scheduler::status::{ResourceStatus, ServiceStatus, StackStatus};
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_api_types::x::stack::DownRequest;
use wharfie_client::{Client, escape};
use wharfie_model::content_template::may_become;
use wharfie_model::quantity::plural;
use wharfie_output as output;

use super::CommandResult;
use crate::consent::Consent;
use crate::converge;
use crate::converge::{Convergence, blocked_removals, overtaken, stack_path};
use crate::deploy;
use crate::deploy::orphans::Orphans;
use crate::docker;
use crate::error::CliError;
use crate::progress::{EventStatus, Intent, Progress, ProgressEvent, StatusDiff};
use crate::project::{Context, OrphanSelection, ProjectNames, ServiceSelection};
use crate::unclean_stops::FailedHook;

/// Time allowed for the removal on top of the containers' stop timeouts.
/// [`REMOVAL_TIMEOUT_VARIABLE`] overrides it, in seconds.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

const REMOVAL_TIMEOUT_VARIABLE: &str = "WHARFIE_DOWN_TIMEOUT";

/// Timeout for a status request to the node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Stop and remove containers, networks
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Remove named volumes that are not external, and anonymous volumes attached to containers
    #[arg(short, long)]
    volumes: bool,
    /// Remove images used by services; `local` removes only images that don't have a custom tag
    #[arg(long, value_enum, value_name = "WHICH")]
    rmi: Option<Images>,
    /// Remove containers for services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Specify a shutdown timeout in seconds
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Don't ask before deleting volumes on a remote cluster
    #[arg(short, long)]
    yes: bool,
    /// Services to remove [default: all, including networks]
    services: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Images {
    // The images of all services
    All,
    // Only images without a custom name, which only a build produces
    Local,
}

/// The progress of a removal, which may take several requests.
struct Report<'a> {
    before: &'a StackStatus,
    status_diff: StatusDiff,
    progress: Progress,
}

impl<'a> Report<'a> {
    fn new(context: &Context, before: &'a StackStatus) -> Self {
        Self {
            before,
            status_diff: StatusDiff::new(before, Intent::Stop),
            progress: context.progress("Running"),
        }
    }
}

impl Args {
    pub(crate) async fn run(mut self, context: &Context) -> CommandResult {
        let names = context.project_names()?;
        let project = names.name.clone();
        let Some(client) = context.existing_node().await? else {
            return Ok(nothing_to_remove(&project));
        };
        if self.volumes {
            let whose = match self.services.as_slice() {
                [] => format!("project {project}"),
                services => format!("{} in project {project}", services.join(", ")),
            };
            let data = format!("the volumes of {whose}");
            Consent::of(self.yes, "--yes").require_for_deleting(context, &data)?;
        }
        let had_orphans = self.remove_orphans
            && !self.services.is_empty()
            && self.take_down_orphans(context, &client, &names).await?;
        let before = converge::status(&client, &project).await?;
        context
            .stops
            .watch_stack(&client, &before, FailedHook::Fails);
        deploy::pending::supersede(&client, &before, &self.services).await?;
        let of_services = self
            .volumes_of_services(context, &client, &names, &before)
            .await?;
        if is_empty(&before, &self, false) && of_services.is_empty() {
            if !warn_of_kept("network", &before.networks) && !had_orphans {
                nothing_to_remove(&project);
            }
            return Ok(ExitCode::SUCCESS);
        }
        names.check(&self.services, |name| {
            before.services.iter().any(|service| service.name == name)
        })?;
        let orphans = OrphanSelection::from_flag(self.remove_orphans);
        if self.services.is_empty() && orphans == OrphanSelection::Exclude {
            warn_of_orphans(&names, &before);
        }
        let is_partial = !self.services.is_empty();
        let deployed = deploy::with_containers_or_schedule(&before);
        match names.select(&self.services, deployed, orphans) {
            Some(services) => self.services = deploy::with_steps(services, &before),
            // An earlier `down` has removed the containers.
            None => {
                let networks = existing(&names.networks, &before.networks);
                let mut volumes = existing_volumes(names.volumes.iter().flatten(), &before);
                volumes.retain(|_| self.volumes);
                if networks.is_empty() && volumes.is_empty() {
                    return Ok(nothing_to_remove(&project));
                }
                if context.global.dry_run {
                    preview_resources(&networks, &volumes);
                    return Ok(ExitCode::SUCCESS);
                }
                let mut progress = context.progress("Running");
                remove_resources(&client, Kind::Network, &networks, &mut progress).await;
                remove_resources(&client, Kind::Volume, &volumes, &mut progress).await;
                return Ok(ExitCode::SUCCESS);
            }
        }
        // While other Compose files of the project still have containers, remove only this file's
        // networks.
        let own_networks = if is_partial || self.services.is_empty() {
            Vec::new()
        } else {
            existing(&names.networks, &before.networks)
        };
        // Keep the volumes of the project's other Compose files, and remove this file's volumes by
        // name.
        let own_volumes = if is_partial {
            Some(of_services)
        } else {
            self.own_volumes(&names, &before)
        };
        if context.global.dry_run {
            self.preview(&before, &own_networks, own_volumes.as_deref());
            return Ok(ExitCode::SUCCESS);
        }
        let services = deploy::existing(&self.services, &before);
        if is_partial && services.is_empty() {
            // An earlier `down` has removed their containers. An empty list would mean the whole project.
            let volumes = own_volumes.as_deref().unwrap_or_default();
            remove_resources(
                &client,
                Kind::Volume,
                volumes,
                &mut context.progress("Running"),
            )
            .await;
            return Ok(ExitCode::SUCCESS);
        }
        if is_partial {
            warn_of_dependents(&before, &services);
        }
        let request = DownRequest {
            services,
            volumes: self.volumes,
            keep_named_volumes: own_volumes.is_some(),
            timeout: self.timeout,
        };
        let path = stack_path(&project, "/down");
        let accepted = deploy::send_request(&client, Method::POST, &path, &request).await?;
        let is_done = |stack: &StackStatus| {
            let mut networks = before.networks.iter();
            let stays =
                |it: &ResourceStatus| is_kept(it) || stack.blocked_removals.contains_key(&it.name);
            let keeps_volumes = request.keep_named_volumes || stack.volumes.iter().all(stays);
            is_empty(stack, &self, keeps_volumes)
                && !networks.any(|network| stack.removing_networks.contains(&network.name))
        };
        let mut report = Report::new(context, &before);
        let after = self
            .wait(context, &client, accepted.revision, &mut report, is_done)
            .await?;
        let mut progress = report.progress;
        warn_of_kept("network", &after.networks);
        if after.has_down_nodes {
            self.warn_of_silent_nodes(&before);
        }
        remove_resources(&client, Kind::Network, &own_networks, &mut progress).await;
        if let Some(volumes) = &own_volumes {
            remove_resources(&client, Kind::Volume, volumes, &mut progress).await;
        }
        if let Some(which) = self.rmi {
            self.remove_images(&client, which, &before, &mut progress)
                .await;
        }
        if self.volumes && own_volumes.is_none() {
            warn_of_kept("volume", &after.volumes);
            blocked_removals::check_volumes(&after)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Warns about the containers that were given up without their node's confirmation.
    fn warn_of_silent_nodes(&self, before: &StackStatus) {
        let nodes: BTreeSet<&String> = (before.services.iter())
            .filter(|service| self.services.is_empty() || self.services.contains(&service.name))
            .flat_map(|service| &service.containers)
            .filter(|container| container.is_stale)
            .filter_map(|container| container.node.as_ref())
            .collect();
        let volumes = if self.volumes {
            ". Their anonymous volumes are kept; run `wharfie volume prune` there"
        } else {
            ""
        };
        for node in nodes {
            output::note(format!(
                "warning: node {node} is not responding, so its containers may keep running until it returns{volumes}"
            ));
        }
    }

    /// Returns the status once the node has carried out the request with this revision.
    async fn wait(
        &self,
        context: &Context,
        client: &Client,
        revision: u64,
        report: &mut Report<'_>,
        is_done: impl Fn(&StackStatus) -> bool,
    ) -> Result<StackStatus, CliError> {
        let before = report.before;
        let project = before.name.as_str();
        let goal = |stack: &StackStatus| {
            if is_done(stack) {
                Convergence::Reached
            } else {
                overtaken::fail_if_started(Convergence::Pending, stack, &self.services)
            }
        };
        let converging = converge::converge(
            client,
            project,
            revision,
            &mut report.status_diff,
            &mut report.progress,
            goal,
        );
        let timeout = context
            .seconds(REMOVAL_TIMEOUT_VARIABLE)
            .unwrap_or(REMOVAL_TIMEOUT);
        let bounded = async {
            tokio::select! {
                done = converging => done.map_err(CliError::from),
                waited = self.sleep_until_overdue(client, before, timeout) => {
                    Err(timeout_error(client, project, waited).await)
                }
            }
        };
        let (convergence, after) = deploy::interruptible(bounded).await?;
        overtaken::check(&convergence, &after, &self.services)?;
        Ok(after)
    }

    /// Removes the orphans for `down --remove-orphans SERVICE`, and returns whether there were any.
    /// `--volumes` and `--rmi` apply only to the named services.
    async fn take_down_orphans(
        &self,
        context: &Context,
        client: &Client,
        names: &ProjectNames,
    ) -> Result<bool, CliError> {
        let before = converge::status(client, &names.name).await?;
        context
            .stops
            .watch_stack(client, &before, FailedHook::Fails);
        names.check(&self.services, |name| {
            before.services.iter().any(|service| service.name == name)
        })?;
        let orphans = Orphans::of(&before, |name| names.is_orphan(name));
        // The `run` containers of the named services are removed along with those services.
        let mut others = before.clone();
        others
            .services
            .retain(|service| !self.services.contains(&service.name));
        let has_orphans =
            !orphans.names().is_empty() || deploy::exited_one_offs(&others).count() > 0;
        if context.global.dry_run {
            preview_orphans(&orphans, &others);
            return Ok(has_orphans);
        }
        deploy::remove_exited_one_offs(client, &others).await?;
        let Some(mut revision) = orphans.stop(client, &names.name, self.timeout).await? else {
            return Ok(has_orphans);
        };
        let scope = Self {
            services: orphans.names(),
            timeout: self.timeout,
            ..Self::default()
        };
        let mut report = Report::new(context, &before);
        if !orphans.in_use.is_empty() {
            // Removing a container before it has stopped would discard `--timeout`.
            let has_stopped = |stack: &StackStatus| {
                converge::stopped(stack, &orphans.in_use) != Convergence::Pending
            };
            scope
                .wait(context, client, revision, &mut report, has_stopped)
                .await?;
            let removed = orphans.remove(client, &names.name).await?;
            revision = removed.unwrap_or(revision);
        }
        let is_done = |stack: &StackStatus| {
            (stack.services.iter())
                .filter(|service| scope.services.contains(&service.name))
                .flat_map(|service| &service.containers)
                .all(|container| container.one_off)
        };
        scope
            .wait(context, client, revision, &mut report, is_done)
            .await?;
        Ok(has_orphans)
    }

    /// Prints what the command would remove. `own_networks` and `own_volumes` are the resources
    /// that it removes by name.
    fn preview(
        &self,
        stack: &StackStatus,
        own_networks: &[String],
        own_volumes: Option<&[String]>,
    ) {
        let is_whole = self.services.is_empty();
        let services = stack.services.iter();
        for service in services.filter(|service| is_whole || self.services.contains(&service.name))
        {
            if service.job.is_some() {
                output::would(format!("remove the schedule of {}", service.name));
            }
            for container in &service.containers {
                deploy::preview_removal(&container.name, self.volumes);
            }
        }
        let of_project = |resources: &[ResourceStatus]| -> Vec<String> {
            let removed = resources
                .iter()
                .filter(|resource| is_whole && !is_kept(resource));
            removed.map(|resource| resource.name.clone()).collect()
        };
        let mut networks = of_project(&stack.networks);
        networks.extend_from_slice(own_networks);
        let mut volumes = own_volumes.map_or_else(|| of_project(&stack.volumes), <[_]>::to_vec);
        volumes.retain(|_| self.volumes);
        preview_resources(&networks, &volumes);
        for image in self.rmi.iter().flat_map(|which| self.images(*which, stack)) {
            output::would(format!("remove image {image}"));
        }
    }

    /// Returns the volumes to remove by name, if other Compose files of the project have volumes or
    /// containers that must be kept. Returns `None` if the node can remove all of the project's
    /// volumes.
    fn own_volumes(&self, project: &ProjectNames, stack: &StackStatus) -> Option<Vec<String>> {
        let own = existing_volumes(project.volumes.as_ref()?, stack);
        let is_divided = own.len() < stack.volumes.len() || !self.services.is_empty();
        (self.volumes && is_divided).then_some(own)
    }

    /// Returns the named volumes that `down -v SERVICE` removes, unless other containers use them.
    async fn volumes_of_services(
        &self,
        context: &Context,
        client: &Client,
        project: &ProjectNames,
        stack: &StackStatus,
    ) -> Result<Vec<String>, CliError> {
        if !self.volumes || self.services.is_empty() {
            return Ok(Vec::new());
        }
        let containers = docker::list_containers(client, &project.name).await?;
        let (own, others): (Vec<_>, Vec<_>) = containers.iter().partition(|container| {
            !container.is_one_off() && self.services.iter().any(|name| name == container.service())
        });
        let names = if project.volumes.is_some() {
            let selection = ServiceSelection::new(&self.services, Dependencies::Ignore);
            context
                .load_names_of(selection)?
                .own_volumes_of(&self.services)
        } else {
            mounted_volumes(&own)
        };
        let mut volumes = existing_volumes(&names, stack);
        if context.global.dry_run {
            let in_use = mounted_volumes(&others);
            volumes.retain(|name| !in_use.contains(name));
        }
        Ok(volumes)
    }

    /// Sleeps until the removal is overdue, and returns how long that took.
    async fn sleep_until_overdue(
        &self,
        client: &Client,
        before: &StackStatus,
        timeout: Duration,
    ) -> Duration {
        tokio::time::sleep(timeout).await;
        let grace = match self.timeout {
            Some(seconds) => match u64::try_from(seconds) {
                Ok(seconds) => Duration::from_secs(seconds),
                // Without a timeout, a container is never killed and may run forever.
                Err(_) => return std::future::pending().await,
            },
            None => longest_stop_timeout(client, before).await,
        };
        tokio::time::sleep(grace).await;
        timeout + grace
    }

    /// Returns the images that `--rmi` removes.
    fn images<'a>(&self, which: Images, before: &'a StackStatus) -> Vec<&'a str> {
        let in_scope = |name: &String| self.services.is_empty() || self.services.contains(name);
        // A service without `image` is built under this name.
        let is_unnamed = |service: &ServiceStatus| {
            let name = format!("{}-{}", before.name, service.name);
            service
                .image
                .strip_suffix(":latest")
                .unwrap_or(&service.image)
                == name
        };
        let mut images: Vec<&str> = before
            .services
            .iter()
            .filter(|service| in_scope(&service.name))
            .filter(|service| which == Images::All || is_unnamed(service))
            .map(|service| service.image.as_str())
            .filter(|image| !image.is_empty())
            .collect();
        images.sort_unstable();
        images.dedup();
        images
    }

    async fn remove_images(
        &self,
        client: &Client,
        which: Images,
        before: &StackStatus,
        progress: &mut Progress,
    ) {
        for image in self.images(which, before) {
            let path = format!("/images/{image}");
            let removed = client.call(Method::DELETE, &path).await;
            let (text, status, details) = match removed {
                Ok(()) => ("Removed", EventStatus::Done, String::new()),
                Err(error) if error.status() == Some(404) => continue,
                // Another stack uses it.
                Err(error) => ("Kept", EventStatus::Warning, error.to_string()),
            };
            progress.show(ProgressEvent {
                id: format!("Image {image}"),
                text,
                status,
                details,
                bytes: None,
            });
        }
        progress.redraw();
    }
}

/// A kind of resource that is removed by its name.
#[derive(Clone, Copy)]
enum Kind {
    Network,
    Volume,
}

/// Returns the names of the `own` resources that exist.
fn existing<'a>(
    own: impl IntoIterator<Item = &'a String>,
    resources: &[ResourceStatus],
) -> Vec<String> {
    let exists = |name: &&String| resources.iter().any(|resource| resource.name == **name);
    own.into_iter().filter(exists).cloned().collect()
}

/// Returns the stack's volumes that match one of the `declared` names. A templated name matches
/// multiple volumes.
fn existing_volumes<'a>(
    declared: impl IntoIterator<Item = &'a String> + Clone,
    stack: &StackStatus,
) -> Vec<String> {
    let is_declared = |name: &&String| {
        (declared.clone().into_iter()).any(|own| own == *name || may_become(own, name))
    };
    let names = stack.volumes.iter().map(|volume| &volume.name);
    names.filter(is_declared).cloned().collect()
}

fn mounted_volumes(containers: &[&ContainerSummary]) -> BTreeSet<String> {
    let mounts = containers.iter().flat_map(|container| &container.mounts);
    let volumes = mounts.filter(|mount| mount.kind == "volume");
    volumes.map(|mount| mount.name.clone()).collect()
}

/// Prints what `--remove-orphans` would remove from the stack.
fn preview_orphans(orphans: &Orphans, stack: &StackStatus) {
    for service in &stack.services {
        let verb = if orphans.unused.contains(&service.name) {
            "remove"
        } else if orphans.in_use.contains(&service.name) {
            "stop"
        } else {
            continue;
        };
        if service.job.is_some() {
            output::would(format!("{verb} the schedule of {}", service.name));
        }
        for container in service.containers.iter().filter(|it| !it.one_off) {
            deploy::preview_removal(&container.name, false);
        }
    }
    for container in deploy::exited_one_offs(stack) {
        deploy::preview_removal(&container.name, false);
    }
}

fn preview_resources(networks: &[String], volumes: &[String]) {
    for network in networks {
        output::would(format!("remove network {network}"));
    }
    for volume in volumes {
        output::would(format!("remove volume {volume}"));
    }
}

async fn remove_resources(client: &Client, kind: Kind, names: &[String], progress: &mut Progress) {
    let (title, collection) = match kind {
        Kind::Network => ("Network", "networks"),
        Kind::Volume => ("Volume", "volumes"),
    };
    for name in names {
        let path = format!("/{collection}/{}", escape(name));
        let (text, status, details) = match client.call(Method::DELETE, &path).await {
            Ok(()) => ("Removed", EventStatus::Done, String::new()),
            Err(error) if error.status() == Some(404) => continue,
            Err(error) => ("Kept", EventStatus::Warning, error.to_string()),
        };
        progress.show(ProgressEvent {
            id: format!("{title} {name}"),
            text,
            status,
            details,
            bytes: None,
        });
    }
    progress.redraw();
}

/// Returns the longest stop timeout of the stack's containers. A container that is already gone
/// counts as zero.
async fn longest_stop_timeout(client: &Client, stack: &StackStatus) -> Duration {
    let mut longest = 0;
    for container in stack
        .services
        .iter()
        .flat_map(|service| &service.containers)
    {
        let path = format!("/containers/{}/json", container.id);
        let inspected = tokio::time::timeout(
            STATUS_TIMEOUT,
            client.get_optional::<ContainerInspect>(&path),
        )
        .await;
        if let Ok(Ok(Some(inspected))) = inspected {
            let seconds = inspected.config.stop_timeout.unwrap_or(10);
            longest = longest.max(seconds.max(0).unsigned_abs());
        }
    }
    Duration::from_secs(longest)
}

/// Returns the error for a removal that timed out, listing the remaining resources and the node's
/// errors.
async fn timeout_error(client: &Client, project: &str, waited: Duration) -> CliError {
    let seconds = waited.as_secs();
    let status = tokio::time::timeout(STATUS_TIMEOUT, converge::status(client, project)).await;
    let remaining = match status {
        Ok(Ok(stack)) => remaining::describe(&stack),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the node is not responding".to_owned(),
    };
    CliError::new(format!(
        "project \"{project}\" was not removed within {}: {remaining}",
        plural(seconds, "second")
    ))
    .hint("The node keeps trying. Check its log, or run `wharfie down` again to keep waiting.")
}

/// Warns about services that are not in the Compose files, and are therefore kept along with the
/// networks.
fn warn_of_orphans(project: &ProjectNames, stack: &StackStatus) {
    let orphans: Vec<&str> = deploy::with_containers_or_schedule(stack)
        .filter(|name| project.is_orphan(name))
        .collect();
    if !orphans.is_empty() {
        output::note(format!(
            "warning: found orphan containers ({}) for project \"{}\"; they and the networks are kept: \
             remove them with `--remove-orphans`",
            orphans.join(", "),
            project.name
        ));
    }
}

/// Warns about the services that keep running without a dependency. Docker Compose 5.5.1 removes
/// them if `-p` is given without `-f`.
fn warn_of_dependents(stack: &StackStatus, removed: &[String]) {
    let dependents: Vec<&str> = (stack.services.iter())
        .filter(|service| {
            (service.wanted > 0 || service.is_asleep)
                && converge::is_dependent(stack, &service.name, removed)
        })
        .map(|service| service.name.as_str())
        .collect();
    if !dependents.is_empty() {
        output::note(format!(
            "warning: dependent services ({}) are kept: name them to remove them as well",
            dependents.join(", ")
        ));
    }
}

fn nothing_to_remove(project: &str) -> ExitCode {
    output::note(format!(
        "warning: no resource found to remove for project \"{project}\""
    ));
    ExitCode::SUCCESS
}

/// Returns whether the removed stack's network or volume is still in use by others.
fn is_kept(resource: &ResourceStatus) -> bool {
    !resource.users.is_empty()
}

/// Warns about the networks or volumes that are kept, and returns whether there are any.
fn warn_of_kept(kind: &str, resources: &[ResourceStatus]) -> bool {
    let kept = resources.iter().filter(|resource| is_kept(resource));
    for resource in kept.clone() {
        let users = resource.users.join(", ");
        output::note(format!(
            "warning: {kind} {} was not removed: it is still in use by {users}",
            resource.name
        ));
    }
    kept.count() > 0
}

/// Returns whether nothing is left to remove.
fn is_empty(stack: &StackStatus, args: &Args, keeps_volumes: bool) -> bool {
    let in_scope = |name: &String| args.services.is_empty() || args.services.contains(name);
    let containers = stack
        .services
        .iter()
        .filter(|service| in_scope(&service.name))
        .flat_map(|service| &service.containers);
    let leaves_networks = !args.services.is_empty();
    containers.count() == 0
        && (leaves_networks || stack.networks.iter().all(is_kept))
        && (leaves_networks || keeps_volumes || !args.volumes || stack.volumes.is_empty())
}
