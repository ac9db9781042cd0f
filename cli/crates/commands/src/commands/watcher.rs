//! Copies changed files into containers, as configured by `develop.watch` in the Compose file.
//!
//! ```text
//! watched paths ──scan, twice a second──► changes ──► sync │ restart │ sync+restart │ sync+exec
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | [`pattern`] | decides which files are watched (pure) |
//! | [`tree`] | scans a path and finds the changes since the last scan |
//! | [`copy`] | applies changes to a container |
//!
//! Paths are polled rather than watched with inotify(7). Polling works on every file system, misses
//! no change, and has no limit on the number of directories.

mod copy;
mod pattern;
mod tree;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use hyper::Method;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::image::ImageSummary;
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_client::Client;
use wharfie_compose::{Steps, WatchAction, WatchTrigger};
use wharfie_model::quantity::plural;
use wharfie_output as output;

use self::pattern::Patterns;
use self::tree::{Changes, FileTree};
use super::CommandResult;
use crate::converge;
use crate::converge::Goal;
use crate::deploy::ServiceAction;
use crate::docker;
use crate::error::CliError;
use crate::progress::Intent;
use crate::project::{Context, OrphanSelection, ServiceSelection, Warnings};

/// Short enough to feel immediate, long enough for an editor to finish writing.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// Builds and deploys one service. The last argument suppresses the output of the build.
pub(super) type Redeploy = for<'a> fn(&'a Context, &str, bool) -> LocalBoxFuture<'a, CommandResult>;

/// Watches all paths of a project's `develop.watch` entries.
pub(super) struct Watcher {
    project: String,
    client: Client,
    watches: Vec<PathWatch>,
    redeploy: Redeploy,
    /// Whether to suppress output about copied files.
    pub(super) quiet: bool,
    /// Whether to remove the images that rebuilds leave dangling.
    pub(super) prunes: bool,
    /// Each service's image from before its last rebuild. It is kept until the next rebuild, for
    /// `rollback`.
    previous_images: RefCell<BTreeMap<String, String>>,
}

/// One entry of `develop.watch` of one service.
struct PathWatch {
    service: String,
    rule: WatchTrigger,
    patterns: Patterns,
    /// The result of the last scan.
    tree: FileTree,
    /// Whether the initial copy of all files is still pending. It requires a container.
    needs_initial_sync: bool,
}

impl Watcher {
    /// Reads the `develop.watch` entries of the services, and scans their paths.
    ///
    /// # Errors
    ///
    /// Fails if no service has such an entry.
    pub(super) async fn new(
        context: &Context,
        services: &[String],
        redeploy: Redeploy,
    ) -> Result<Self, CliError> {
        let selection = ServiceSelection::with_dependencies(services);
        let project = context.load(selection, Steps::default(), Warnings::Shown)?;
        let mut watches = Vec::new();
        for (service, rules) in project.watch_triggers() {
            if !services.is_empty() && !services.contains(&service) {
                continue;
            }
            let spec = project.stack.services.get(&service);
            if spec.is_some_and(|it| it.autoscaled().is_some())
                && rules.iter().any(|rule| rule.action.syncs_files())
            {
                output::note(format!(
                    "warning: service \"{service}\" is autoscaled: a replica that starts or wakes up later lacks the synced files; use `action: rebuild`, or remove `autoscale`"
                ));
            }
            for rule in rules {
                watches.push(PathWatch::new(service.clone(), rule)?);
            }
        }
        if watches.is_empty() {
            return Err(CliError::new("no service is configured for watch").hint(
                "For example, add `develop: {watch: [{path: ./src, action: sync, target: /app}]}` to a service.",
            ));
        }
        Ok(Self {
            project: project.name,
            client: context.client().await?,
            watches,
            redeploy,
            quiet: false,
            prunes: true,
            previous_images: RefCell::default(),
        })
    }

    /// Scans and applies changes until the caller drops the future.
    pub(super) async fn run(&mut self, context: &Context) -> CommandResult {
        self.print("Watch enabled");
        loop {
            for index in 0..self.watches.len() {
                // A failure is reported and watching continues: the next change may succeed.
                if let Err(failure) = self.poll(context, index).await {
                    failure.report(context.error_color());
                }
            }
            tokio::time::sleep(SCAN_INTERVAL).await;
        }
    }

    /// Scans one path and applies its changes.
    async fn poll(&mut self, context: &Context, index: usize) -> Result<(), CliError> {
        let Some(watch) = self.watches.get_mut(index) else {
            return Ok(());
        };
        let mut changes = watch.scan();
        if watch.needs_initial_sync {
            let service = watch.service.clone();
            // `up --watch` starts watching before any containers exist.
            if self.containers(&service).await?.is_empty() {
                return Ok(());
            }
            let watch = &mut self.watches[index];
            watch.needs_initial_sync = false;
            changes = watch.tree.all_files();
        }
        if changes.is_empty() {
            return Ok(());
        }
        self.apply(context, &self.watches[index], &changes).await
    }

    async fn apply(
        &self,
        context: &Context,
        watch: &PathWatch,
        changes: &Changes,
    ) -> Result<(), CliError> {
        let (service, count) = (&watch.service, changes.len());
        let target = watch.rule.target.as_deref().unwrap_or("/");
        if watch.rule.action.syncs_files() {
            self.print(&format!(
                "Syncing service \"{service}\" after detecting {}",
                plural(count, "change")
            ));
            let containers = self.containers(service).await?;
            if containers.is_empty() {
                output::note(format!(
                    "warning: service \"{service}\" has no running container: the changes were not synced"
                ));
            }
            for container in containers {
                copy::apply_changes(
                    &self.client,
                    &container,
                    &watch.rule.path,
                    &watch.patterns,
                    changes,
                    target,
                )
                .await?;
            }
        }
        match watch.rule.action {
            WatchAction::Sync => Ok(()),
            WatchAction::Rebuild => {
                self.print(&format!(
                    "Rebuilding service \"{service}\" after changes were detected"
                ));
                self.rebuild(context, service).await
            }
            WatchAction::Restart | WatchAction::SyncRestart => self.restart(context, service).await,
            WatchAction::SyncExec => {
                let Some(hook) = &watch.rule.exec else {
                    return Ok(());
                };
                for container in self.containers(service).await? {
                    copy::run_hook(&self.client, &container, hook).await?;
                }
                Ok(())
            }
        }
    }

    async fn containers(&self, service: &str) -> Result<Vec<ContainerSummary>, CliError> {
        let mut containers = docker::list_containers(&self.client, &self.project).await?;
        containers.retain(|container| {
            container.service() == service && container.is_running() && !container.is_one_off()
        });
        Ok(containers)
    }

    /// Builds the image, and replaces the service's containers.
    async fn rebuild(&self, context: &Context, service: &str) -> Result<(), CliError> {
        let running = (self.redeploy)(context, service, self.quiet);
        let replaced = self.containers(service).await?.pop();
        running.await?;
        let Some(replaced) = replaced.filter(|_| self.prunes) else {
            return Ok(());
        };
        let image = replaced.image_id;
        let older = (self.previous_images.borrow_mut()).insert(service.to_owned(), image.clone());
        match older.filter(|older| *older != image) {
            Some(older) => self.remove_if_dangling(&older).await,
            None => Ok(()),
        }
    }

    async fn remove_if_dangling(&self, id: &str) -> Result<(), CliError> {
        let images: Vec<ImageSummary> = self.client.get("/images/json").await?;
        if !(images.iter()).any(|image| image.id == id && image.repo_tags.is_empty()) {
            return Ok(());
        }
        match self
            .client
            .call(Method::DELETE, &format!("/images/{id}"))
            .await
        {
            // A container is using the image.
            Err(error) if error.status() == Some(409) => Ok(()),
            removed => Ok(removed?),
        }
    }

    async fn restart(&self, context: &Context, service: &str) -> Result<(), CliError> {
        let action = ServiceAction {
            verb: "restart",
            title: "Restarting",
            intent: Intent::Restart,
            request: ServicesRequest {
                services: vec![service.to_owned()],
                no_deps: true,
                ..ServicesRequest::default()
            },
            orphans: OrphanSelection::Exclude,
            timeout: None,
        };
        let goal = |stack: &scheduler::status::StackStatus, services: &[String]| {
            converge::reached(stack, services, Goal::Started)
        };
        action.run(context, goal).await.map(drop)
    }

    fn print(&self, text: &str) {
        if !self.quiet {
            output::note(text);
        }
    }
}

impl PathWatch {
    fn new(service: String, mut rule: WatchTrigger) -> Result<Self, CliError> {
        let patterns = Patterns::of(&rule)?;
        // A scan does not follow symbolic links. A path that does not exist yet may be created
        // later.
        if let Ok(resolved) = rule.path.canonicalize() {
            rule.path = resolved;
        }
        let tree = FileTree::scan(&rule.path, &patterns);
        Ok(Self {
            needs_initial_sync: rule.initial_sync && rule.action.syncs_files(),
            service,
            rule,
            patterns,
            tree,
        })
    }

    /// Scans the path and returns the changes since the last scan.
    fn scan(&mut self) -> Changes {
        let mut tree = FileTree::scan(&self.rule.path, &self.patterns);
        for (name, error) in tree.keep_unreadable(&self.tree) {
            let path = self.rule.path.join(name);
            output::note(format!("warning: cannot read {}: {error}", path.display()));
        }
        let changes = self.tree.changes_to(&tree);
        self.tree = tree;
        changes
    }
}
