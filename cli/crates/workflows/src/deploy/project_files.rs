//! Makes the paths that a stack mounts from its project available on the nodes.
//!
//! On a node's own host, and with a token, the mounts keep their paths and only get [copies](bind_copy). From another
//! machine, each gets a source that does not depend on that machine:
//!
//! | path | source |
//! |---|---|
//! | small, and no container writes or has written there | a copy in the deployment, for every node |
//! | any other | the [stack directory](stack_directory) on one node, to which [`ProjectFiles`] sends it |
//! | of a global service | a copy, or a directory of each node if there are no files |

mod layout;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use scheduler::reconcile::data::host_paths::overlaps;
use wharfie_api_types::x::stack::DeployRequest;
use wharfie_client::Client;
use wharfie_compose::Project;
use wharfie_model::container::{BindCopy, MountSource};
use wharfie_model::content_template::is_template;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
use wharfie_output as output;
use wharfie_project_files::{Mounts, Scan};
use wharfie_sys::host_paths::has_files;

use self::layout::Layout;
pub use self::transfer::ProjectFiles;
use super::bind_copy::{self, Copies};
use crate::converge::stack_path;
use crate::error::CliError;
use crate::plan;
use crate::project::{Context, ServiceSelection};

/// Returns whether the client sends the project's files to a stack directory.
async fn are_sent(client: &Client, project: &Project) -> Result<bool, CliError> {
    let layout = Layout::new(&project.stack.working_dir, &project.relative_sources);
    let mut mounts = project.stack.services.values().flat_map(bind_sources);
    let has_own = mounts.any(|(path, _)| layout.name(&path).is_some())
        || (project
            .relative_sources
            .iter()
            .chain(&project.stack.written_paths))
        .any(|path| layout.name(path).is_some());
    let is_remote = client.is_remote();
    Ok(is_remote && has_own && !client.has_scope().await?)
}

/// Adds copies to the project's stack, or changes the sources of its mounts. Returns the files that must be sent before it is
/// deployed, if there are any.
pub async fn attach(
    client: Option<&Client>,
    project: &mut Project,
) -> Result<Option<ProjectFiles>, CliError> {
    match client {
        Some(client) if are_sent(client, project).await? => relocate(client, project).await,
        _ => {
            bind_copy::attach(&mut project.stack);
            if let Some(client) = client {
                let directory = Path::new(&project.stack.working_dir);
                bind_copy::warn_about_unsent(client, &project.stack, directory);
            }
            Ok(None)
        }
    }
}

/// Like [`attach`], for a one-off container of a service, which may have further mounts.
pub async fn attach_to_run(
    client: &Client,
    project: &mut Project,
    spec: &mut ServiceSpec,
) -> Result<Option<ProjectFiles>, CliError> {
    let is_remote = client.is_remote();
    if let Some(service) = project
        .stack
        .services
        .get_mut(&spec.name)
        .filter(|_| is_remote)
    {
        service.container = spec.container.clone();
    }
    let files = attach(Some(client), project).await?;
    if let Some(service) = project.stack.services.get(&spec.name) {
        let container = Arc::make_mut(&mut spec.container);
        (container.bind_copies).clone_from(&service.container.bind_copies);
        if is_remote {
            container.mounts.clone_from(&service.container.mounts);
            spec.policy.clone_from(&service.policy);
        }
    }
    Ok(files)
}

/// Changes the sources of the mounts for a remote cluster.
async fn relocate(
    client: &Client,
    project: &mut Project,
) -> Result<Option<ProjectFiles>, CliError> {
    let stack = &mut project.stack;
    let directory = PathBuf::from(&stack.working_dir);
    let layout = Layout::new(&stack.working_dir, &project.relative_sources);
    let used: BTreeSet<String> = client.get(&stack_path(&stack.name, "/used-paths")).await?;
    let mut sources = Sources {
        stack: stack.name.clone(),
        written: written(stack, &layout),
        layout,
        used,
        copies: Copies::default(),
        sent: BTreeMap::new(),
    };
    for service in stack.services.values_mut() {
        sources.replace(service)?;
    }
    sources.add_formerly_written(client, stack).await?;
    let scan = Scan::new(&with_written(sources.sent, &sources.written))?;
    let top = stack_directory::of(&stack.name);
    for service in stack.services.values_mut() {
        for (source, _) in bind_sources(service) {
            let name = source
                .strip_prefix(&top)
                .and_then(|it| it.strip_prefix('/'));
            if let Some(digest) = name.and_then(|it| scan.listing().digests.get(it)).cloned() {
                let copies = &mut Arc::make_mut(&mut service.container).bind_copies;
                copies.insert(source, BindCopy::Sent { digest });
            }
        }
    }
    stack.configs.extend(sources.copies.into_configs());
    let layout = sources.layout;
    let on_node = |path: String| layout.name(&path).map_or(path, |it| format!("{top}/{it}"));
    let written = std::mem::take(&mut stack.written_paths).into_iter();
    stack.written_paths = written.map(on_node).chain([top.clone()]).collect();
    stack.move_to(format!("{top}/{}", layout.name_of_directory()));
    bind_copy::warn_about_unsent(client, stack, &directory);
    Ok((!scan.listing().digests.is_empty()).then(|| ProjectFiles::new(scan, stack, directory)))
}

/// Returns the files that a saved plan needs. The plan has only their digests.
///
/// # Errors
///
/// Returns [`CliError`] if the project no longer has these files, or if the plan is outdated.
pub async fn of_plan(
    context: &Context,
    client: &Client,
    request: &DeployRequest,
) -> Result<Option<ProjectFiles>, CliError> {
    let sent = |stack: &Stack| {
        let copies = (stack.services.values()).flat_map(|it| it.container.bind_copies.clone());
        BTreeMap::from_iter(copies.filter(|(_, copy)| matches!(copy, BindCopy::Sent { .. })))
    };
    let (planned, options) = (sent(&request.stack), &request.options);
    if planned.is_empty() {
        return Ok(None);
    }
    let selection = ServiceSelection::new(&options.services, options.dependencies);
    let project = context.load_to_build(selection);
    let mut project = project.map_err(|it| it.context("the plan needs the project's files"))?;
    let files = relocate(client, &mut project).await?;
    // No file changes for a deployment that the node would refuse.
    let base = plan::ask(client, request).await?.plan.base;
    if sent(&project.stack) != planned || options.planned_base != Some(base) {
        return Err(CliError::new(
            "the stack or its mounted files have changed since the plan was made",
        )
        .hint("Make a new plan with `wharfie plan --out FILE`."));
    }
    Ok(files)
}

/// Returns the digests that these sources of a deployed stack would have now, without those that cannot be read.
pub(crate) fn digests(project: &Project, sources: &BTreeSet<&String>) -> BTreeMap<String, String> {
    let stack = &project.stack;
    let layout = Layout::new(&stack.working_dir, &project.relative_sources);
    let on_node = |name: &str| format!("{}/{name}", stack_directory::of(&stack.name));
    let (mut digests, mut sent) = (BTreeMap::new(), BTreeMap::new());
    for (path, _) in stack.services.values().flat_map(bind_sources) {
        let Some(name) = layout.name(&path) else {
            continue;
        };
        let copy = layout.copy_source(&path);
        if sources.contains(&copy) {
            digests.extend(bind_copy::digest(&path).map(|digest| (copy, digest)));
        }
        if sources.contains(&on_node(&name)) {
            sent.insert(name, path.into());
        }
    }
    if let Ok(scan) = Scan::new(&with_written(sent, &written(stack, &layout))) {
        let found = scan.listing().digests.iter();
        digests.extend(found.map(|(name, digest)| (on_node(name), digest.clone())));
    }
    digests
}

/// Chooses the sources of the mounts. All names are relative to the stack directory.
struct Sources {
    stack: String,
    layout: Layout,
    written: BTreeMap<String, PathBuf>,
    /// The names that containers have used on the node. Their files may exist nowhere else.
    used: BTreeSet<String>,
    copies: Copies,
    sent: BTreeMap<String, PathBuf>,
}

impl Sources {
    fn replace(&mut self, service: &mut ServiceSpec) -> Result<(), CliError> {
        for (path, is_writable) in bind_sources(service) {
            let Some(name) = self.layout.name(&path) else {
                continue;
            };
            let (source, copy) = if service.mode.is_on_each_node() {
                self.of_global(&service.name, &path, &name, is_writable)?
            } else {
                self.of_replicated(&path, name)?
            };
            if is_template(&path) {
                output::note(format!(
                    "warning: {}: {path} has a template, so no files are sent for it",
                    service.name
                ));
            }
            if let Some(policy) = service.policy.bind_backups.remove(&path) {
                service.policy.bind_backups.insert(source.clone(), policy);
            }
            let container = Arc::make_mut(&mut service.container);
            let is_shared = |target: &String| container.shared_binds.contains(target);
            for mount in container
                .mounts
                .iter_mut()
                .filter(|it| !is_shared(&it.target))
            {
                if let MountSource::Bind { path: own, .. } = &mut mount.source
                    && *own == path
                {
                    own.clone_from(&source);
                }
            }
            container.bind_copies.extend(copy.map(|it| (source, it)));
        }
        Ok(())
    }

    fn of_replicated(&mut self, path: &str, name: String) -> Result<Source, CliError> {
        if !self.is_data(&name)
            && let Some(copied) = self.copy(path)?
        {
            return Ok(copied);
        }
        let source = format!("{}/{name}", stack_directory::of(&self.stack));
        self.sent.insert(name, path.into());
        Ok((source, None))
    }

    fn of_global(
        &mut self,
        service: &str,
        path: &str,
        name: &str,
        is_writable: bool,
    ) -> Result<Source, CliError> {
        if self.is_data(name) {
            output::note(format!(
                "warning: {service}: a global service does not see what other services write to {path}"
            ));
        }
        if !has_files(path) {
            let directory = stack_directory::of_global_services(&self.stack);
            return Ok((format!("{directory}/{name}"), None));
        }
        if is_writable {
            output::note(format!(
                "warning: {service}: a global service gets a read-only copy of {path}. Mount it with `:ro`, or use a volume for data."
            ));
        }
        self.copy(path)?.ok_or_else(|| {
            CliError::new(format!(
                "global service {service} mounts {path}, which is too large to copy to every node (1 MiB per path, 8 MiB in total)"
            ))
            .hint("Put the files in its image.")
        })
    }

    /// A path holds data once any service could write to it, even if these files mount it read-only. The files of this machine
    /// would otherwise replace that data.
    async fn add_formerly_written(
        &mut self,
        client: &Client,
        stack: &Stack,
    ) -> Result<(), CliError> {
        let is_written = |name: &String| {
            self.written
                .keys()
                .any(|it| Path::new(name).starts_with(it))
        };
        if self.sent.keys().all(is_written) {
            return Ok(());
        }
        let nothing = ProjectFiles::new(Scan::default(), stack, PathBuf::new());
        for former in nothing.compare(client).await?.comparison.written {
            for (name, path) in &self.sent {
                if Path::new(name).starts_with(&former) {
                    self.written.insert(name.clone(), path.clone());
                } else if let Ok(below) = Path::new(&former).strip_prefix(name) {
                    self.written.insert(former.clone(), path.join(below));
                }
            }
        }
        Ok(())
    }

    fn is_data(&self, name: &str) -> bool {
        (self.written.keys().chain(&self.used)).any(|other| overlaps(other, name))
    }

    /// Returns `None` if the path is missing or too large.
    fn copy(&mut self, path: &str) -> Result<Option<Source>, CliError> {
        let source = self.layout.copy_source(path);
        match self.copies.add(&self.stack, path, &source) {
            Ok(BindCopy::TooLarge) => Ok(None),
            Ok(copy) => Ok(Some((source, Some(copy)))),
            Err(_) if Path::new(path).try_exists().is_ok_and(|exists| !exists) => Ok(None),
            Err(error) => Err(CliError::new(format!("cannot read {path}: {error}"))),
        }
    }
}

/// The source of a mount on the nodes, with its copy.
type Source = (String, Option<BindCopy>);

/// Returns the sources of a service's bind mounts that are not on shared storage, each with whether it is writable.
fn bind_sources(service: &ServiceSpec) -> BTreeMap<String, bool> {
    let mut sources = BTreeMap::new();
    for mount in &service.container.mounts {
        if let MountSource::Bind { path, .. } = &mount.source
            && !service.container.is_shared_bind(mount)
        {
            *sources.entry(path.clone()).or_default() |= !mount.read_only;
        }
    }
    sources
}

/// Returns the project's paths to which any of its services can write, whether or not it is selected.
fn written(stack: &Stack, layout: &Layout) -> BTreeMap<String, PathBuf> {
    let services = stack.services.values();
    let mounts = (services.filter(|it| !it.mode.is_on_each_node())).flat_map(bind_sources);
    let paths = mounts.filter_map(|(path, is_writable)| is_writable.then_some(path));
    (paths.chain(stack.written_paths.iter().cloned()))
        .filter_map(|path| Some((layout.name(&path)?, path.into())))
        .collect()
}

/// Adds the written paths around and inside the mounted ones, because they decide the roles of the files.
fn with_written(mut paths: BTreeMap<String, PathBuf>, all: &BTreeMap<String, PathBuf>) -> Mounts {
    let mut written = BTreeSet::new();
    // A directory sorts before its contents, and so brings in the written paths inside it.
    for (name, path) in all {
        if paths.keys().any(|mounted| overlaps(mounted, name)) {
            paths.insert(name.clone(), path.clone());
            written.insert(name.clone());
        }
    }
    Mounts { paths, written }
}
