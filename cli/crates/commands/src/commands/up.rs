//! `up`: creates and starts the containers of a stack, and prints their logs unless it is detached.
//!
//! ```text
//! load ─► PUT stack ─► progress ─┬─ -d, --wait: goal reached ─► exit
//!                                └─ attached: logs ─ Ctrl-C ─► stop ─ Ctrl-C ─► kill
//! ```
//!
//! `create` is `up --no-start`, and `scale` is `up --detach --no-recreate --scale`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ValueEnum;
use futures::future::LocalBoxFuture;
use hyper::Method;
use scheduler::control_plane::command::{DeployOptions, Orphans, Recreate, Start};
use scheduler::status::{ServicePhase, StackStatus};
use wharfie_api_types::x::stack::DeployRequest;
use wharfie_client::{ApiError, Client, credentials};
use wharfie_compose::Project;
use wharfie_model::commit::Commit;
use wharfie_model::container::PullPolicy;
use wharfie_model::service::{AnonymousVolumes, DependencyCondition, ServiceMode};
use wharfie_model::stack::Stack;
use wharfie_output as output;

pub(super) use self::copy_data::CopyData;
use super::watcher::Watcher;
use super::{CommandResult, pull};
use crate::build::services::{BuildPolicy, build_for, unbuilt};
use crate::consent::Consent;
use crate::converge;
use crate::converge::{Convergence, Goal, Wait, stack_path};
use crate::deploy;
use crate::deploy::{project_files, review};
use crate::error::CliError;
use crate::operation;
use crate::plan;
use crate::progress::{Intent, Progress, StatusDiff};
use crate::project::{Context, ServiceSelection, Used, dependencies, no_such_service};
use crate::unclean_stops::FailedHook;

mod attached;
mod changed_volumes;
mod copy_data;
mod urls;

/// Create and start containers
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Detached mode: Run containers in the background
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Wait for services to be running|healthy. Implies detached mode
    #[arg(long)]
    pub(super) wait: bool,
    /// Maximum duration in seconds to wait for the project to be running|healthy
    #[arg(long, value_name = "SECONDS")]
    pub(super) wait_timeout: Option<u64>,
    /// Scale SERVICE to NUM instances. Overrides the scale setting in the Compose file; may be repeated
    #[arg(long, value_name = "SERVICE=NUM", value_parser = parse_scale)]
    pub(super) scale: Vec<(String, u32)>,
    /// Recreate containers even if their configuration and image haven't changed
    #[arg(long, conflicts_with = "no_recreate")]
    pub(super) force_recreate: bool,
    /// If containers already exist, don't recreate them
    #[arg(long)]
    pub(super) no_recreate: bool,
    /// Don't start linked services
    #[arg(long)]
    pub(super) no_deps: bool,
    /// Don't start the services after creating them
    #[arg(long, conflicts_with = "wait")]
    pub(super) no_start: bool,
    /// Remove containers for services not defined in the Compose file
    #[arg(
        long,
        env = "COMPOSE_REMOVE_ORPHANS",
        hide_env = true,
        value_parser = clap::builder::FalseyValueParser::new()
    )]
    pub(super) remove_orphans: bool,
    /// Use this timeout in seconds for container shutdown
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    pub(super) timeout: Option<i64>,
    /// Pull image before running [default: each service's policy]
    #[arg(long, value_enum)]
    pub(super) pull: Option<Pull>,
    /// Pull without printing progress information
    #[arg(long)]
    pub(super) quiet_pull: bool,
    /// Recreate anonymous volumes instead of retrieving data from the previous containers
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    pub(super) renew_anon_volumes: bool,
    /// Stop all containers if any container stops
    #[arg(long, conflicts_with = "detach")]
    pub(super) abort_on_container_exit: bool,
    /// Stop all containers if any container exits with a failure
    #[arg(long, conflicts_with_all = ["detach", "abort_on_container_exit"])]
    pub(super) abort_on_container_failure: bool,
    /// Return the exit code of the selected service container. Implies --abort-on-container-exit
    #[arg(long, value_name = "SERVICE", conflicts_with = "detach")]
    pub(super) exit_code_from: Option<String>,
    /// Restrict attaching to the specified services
    #[arg(long, value_name = "SERVICE", conflicts_with = "detach")]
    pub(super) attach: Vec<String>,
    /// Do not attach (stream logs) to the specified services
    #[arg(long, value_name = "SERVICE", conflicts_with = "detach")]
    pub(super) no_attach: Vec<String>,
    /// Produce monochrome output
    #[arg(long)]
    pub(super) no_color: bool,
    /// Don't print prefix in logs
    #[arg(long)]
    pub(super) no_log_prefix: bool,
    /// Show timestamps
    #[arg(long)]
    pub(super) timestamps: bool,
    /// Automatically attach to log output of dependent services
    #[arg(long, conflicts_with = "attach")]
    pub(super) attach_dependencies: bool,
    /// Recreate dependent containers
    #[arg(long, conflicts_with = "no_recreate")]
    pub(super) always_recreate_deps: bool,
    /// Build images before starting containers
    #[arg(long)]
    pub(super) build: bool,
    /// Don't build images, even if the pull policy is `build`
    #[arg(long, conflicts_with = "build")]
    pub(super) no_build: bool,
    /// Suppress the build output
    #[arg(long)]
    pub(super) quiet_build: bool,
    /// Accepted for compatibility with Docker Compose: there is no menu
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) menu: Option<bool>,
    /// Watch source files and refresh containers when they are updated
    #[arg(short, long, conflicts_with_all = ["detach", "wait", "no_start"])]
    pub(super) watch: bool,
    /// Apply a plan saved by `plan --out`, if the stack has not changed since
    #[arg(long, value_name = "FILE", conflicts_with_all = ["services", "scale", "force_recreate", "no_recreate", "no_deps", "pull", "renew_anon_volumes", "always_recreate_deps", "build", "watch"])]
    pub(super) plan_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) copy_data: CopyData,
    /// Assume "yes" as answer to all prompts: delete the data of volumes whose options have changed, deploy an older commit, override stored variables, and imply --copy-data
    #[arg(short, long = "yes")]
    pub(super) yes: bool,
    /// Whether a watcher repeats the deployment, which the user has already been told about.
    #[arg(skip)]
    pub(super) is_repeated: bool,
    /// Services to start [default: all]
    pub(super) services: Vec<String>,
}

/// The value of `--pull`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Pull {
    Always,
    Missing,
    Never,
    // The policy of each service
    Policy,
}

impl Pull {
    pub(super) fn policy(self) -> Option<PullPolicy> {
        match self {
            Self::Always => Some(PullPolicy::Always),
            Self::Missing => Some(PullPolicy::Missing),
            Self::Never => Some(PullPolicy::Never),
            Self::Policy => None,
        }
    }
}

/// Parses `web=3`.
pub(super) fn parse_scale(text: &str) -> Result<(String, u32), String> {
    let parsed = text.split_once('=').and_then(|(service, count)| {
        Some((service.to_owned(), count.parse().ok()?)).filter(|(service, _)| !service.is_empty())
    });
    parsed.ok_or_else(|| "expected SERVICE=NUM".to_owned())
}

/// Builds the image of a watched service, and replaces its containers. `up --watch` contains a
/// watcher, so the future is boxed to break the recursion.
pub(super) fn redeploy<'a>(
    context: &'a Context,
    service: &str,
    quiet_build: bool,
) -> LocalBoxFuture<'a, CommandResult> {
    let up = Args {
        detach: true,
        build: true,
        no_deps: true,
        quiet_build,
        is_repeated: true,
        services: vec![service.to_owned()],
        ..Args::default()
    };
    Box::pin(async move {
        let code = up.run(context).await?;
        context.stops.print().await?;
        Ok(code)
    })
}

/// A deployment that has not been sent to the node.
struct PreparedDeployment {
    client: Client,
    request: DeployRequest,
    pull_progress: Progress,
    scope: Vec<String>,
    to_complete: BTreeSet<String>,
    /// Services that a dependent waits on to complete.
    dependencies_to_complete: BTreeSet<String>,
    before: StackStatus,
}

impl PreparedDeployment {
    /// Returns a request that cancels the deployment, as long as the leader has not applied it.
    fn cancellation(&self) -> impl Future<Output = Result<Vec<String>, ApiError>> + use<> {
        let (client, scope) = (self.client.clone(), self.scope.clone());
        let stack = self.request.stack.name.clone();
        async move { deploy::pending::cancel(&client, &stack, &scope).await }
    }

    async fn send(self) -> Result<Deployment, CliError> {
        let path = stack_path(&self.request.stack.name, "");
        let request = self.client.send_json(Method::PUT, &path, &self.request);
        let accepted = deploy::prefetch::with_progress(
            &self.client,
            &self.request.stack.name,
            &images(&self.request.stack),
            self.pull_progress,
            request,
        )
        .await
        .map_err(operation::explain)?;
        deploy::print_remarks(&accepted);
        Ok(Deployment {
            client: self.client,
            stack: self.request.stack,
            scope: self.scope,
            to_complete: self.to_complete,
            dependencies_to_complete: self.dependencies_to_complete,
            revision: accepted.revision,
            before: self.before,
        })
    }
}

/// A deployment that the node has accepted.
struct Deployment {
    client: Client,
    stack: Stack,
    /// The services that the command waits for: the named ones and their dependencies.
    scope: Vec<String>,
    /// The services in `scope` that run to completion.
    to_complete: BTreeSet<String>,
    /// Services that a dependent waits on to complete.
    dependencies_to_complete: BTreeSet<String>,
    revision: u64,
    /// The status before the deployment.
    before: StackStatus,
}

impl Deployment {
    /// Returns the services in `scope` that should have containers, except for services that exit
    /// on their own.
    fn wanted_services(&self, status: &StackStatus) -> BTreeSet<String> {
        let mut wanted = converge::overtaken::wanted(status, &self.scope);
        wanted.retain(|name| self.scope.contains(name) && !self.to_complete.contains(name));
        wanted
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        if context.global.dry_run {
            return self.show_plan(context).await;
        }
        if !self.is_attached() {
            let prepared = self.prepare(context).await?;
            let cancellation = prepared.cancellation();
            let Some(sent) = operation::until_interrupted(prepared.send()).await else {
                return Err(operation::cancel_with(cancellation).await);
            };
            return self.wait_until_reached(context, &sent?).await;
        }
        if !self.watch {
            return attached::run(&self, context).await;
        }
        let mut watcher = Watcher::new(context, &self.services, redeploy).await?;
        tokio::select! {
            result = attached::run(&self, context) => result,
            result = watcher.run(context) => result,
        }
    }

    /// Prints the plan of `up --dry-run`.
    pub(super) async fn show_plan(&self, context: &Context) -> CommandResult {
        let (client, request) = self.planned_request(context, Consent::Given).await?;
        let answer = plan::preview(client.as_ref(), &request).await?;
        plan::print_before_builds(&answer.plan, &plan::awaiting_builds(&request));
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the request for a plan, without building or pulling anything or starting a node.
    pub(super) async fn planned_request(
        &self,
        context: &Context,
        consent: Consent,
    ) -> Result<(Option<Client>, DeployRequest), CliError> {
        if let Some(file) = &self.plan_file {
            return Ok((context.existing_node().await?, plan::read(context, file)?));
        }
        let selection = ServiceSelection::new(&self.services, dependencies(self.no_deps));
        let mut project = context.load_for_up(selection)?;
        self.check_service_names(context, &project.stack)?;
        let client = context.existing_node().await?;
        let commit = review::check(context, &project, selection, consent)?;
        if let Some(client) = client.as_ref().filter(|_| self.yes) {
            changed_volumes::preview(client, &mut project.stack).await?;
        }
        let policy = BuildPolicy::of_flags(self.build, self.no_build);
        let unbuilt = unbuilt(context, client.as_ref(), &project, policy).await?;
        for service in &unbuilt {
            output::note(format!(
                "{service}: its image will be built first, and may change as a result. `wharfie plan --build` builds it and shows the outcome."
            ));
        }
        let files = project_files::attach(client.as_ref(), &mut project).await?;
        if let Some((client, files)) = client.as_ref().zip(files) {
            files.preview(client).await?;
        }
        // A plan always describes `up -d`.
        let options = DeployOptions {
            rerun: Vec::new(),
            commit,
            ..self.options(context, &project)
        };
        let request = DeployRequest {
            unbuilt,
            ..self.request(project.stack, options)
        };
        Ok((client, request))
    }

    /// Builds the images that `up --build` would. Returns their services.
    pub(super) async fn build_images(
        &self,
        context: &Context,
        consent: Consent,
    ) -> Result<Vec<String>, CliError> {
        let selection = ServiceSelection::new(&self.services, dependencies(self.no_deps));
        let project = context.load_for_up(selection)?;
        review::check_overrides(context, selection, Used::Builds, consent)?;
        build_for(
            context,
            &context.node().await?,
            &project,
            BuildPolicy::of_flags(true, false),
            self.quiet_build,
        )
        .await
        .map(|builds| builds.services)
    }

    /// Loads a previously planned deployment.
    async fn planned(
        &self,
        context: &Context,
        file: &Path,
    ) -> Result<PreparedDeployment, CliError> {
        let mut request = plan::read(context, file)?;
        let images = images(&request.stack);
        request.registry_auth = credentials::for_images(images.iter().map(String::as_str));
        request.options.start = self.start();
        request.options.grace_seconds = self.timeout;
        let client = context.node().await?;
        if let Some(files) = project_files::of_plan(context, &client, &request).await? {
            files.send(&client, |data| self.copies_data(data)).await?;
        }
        let options = &request.options;
        let scope = options
            .dependencies
            .select(&request.stack, &options.services);
        let before = converge::status(&client, &request.stack.name).await?;
        context
            .stops
            .watch_stack(&client, &before, FailedHook::Warns);
        let completed = completed_dependencies(&request.stack);
        Ok(PreparedDeployment {
            pull_progress: self.pull_progress(context),
            client,
            to_complete: services_to_complete(&request.stack, &completed, &scope),
            dependencies_to_complete: completed.intersection(&scope).cloned().collect(),
            request,
            scope: scope.into_iter().collect(),
            before,
        })
    }

    /// Runs all steps that precede the request. Only the request changes the stack.
    async fn prepare(&self, context: &Context) -> Result<PreparedDeployment, CliError> {
        if let Some(file) = &self.plan_file {
            return self.planned(context, file).await;
        }
        let selection = ServiceSelection::new(&self.services, dependencies(self.no_deps));
        let mut project = context.load_for_up(selection)?;
        self.check_service_names(context, &project.stack)?;
        let client = context.node().await?;
        let policy = BuildPolicy::of_flags(self.build, self.no_build);
        let commit = self.review(context, &project, selection)?;
        let builds = build_for(context, &client, &project, policy, self.quiet_build).await?;
        let built = builds.services;
        let files = project_files::attach(Some(&client), &mut project).await?;
        let options = DeployOptions {
            commit,
            build_log: builds.log,
            ..self.options(context, &project)
        };
        let scope: Vec<String> = options
            .dependencies
            .select(&project.stack, &self.services)
            .into_iter()
            .collect();
        let containers = scope
            .iter()
            .filter(|name| !built.contains(name))
            .filter_map(|name| project.stack.services.get(name))
            .map(|service| service.container.as_ref());
        let policy = self.pull.and_then(Pull::policy);
        if context.parallel() != usize::MAX {
            pull::pull_ahead(
                context,
                &client,
                containers.clone(),
                policy,
                self.quiet_pull,
            )
            .await?;
        }
        if let Some(files) = files {
            files.send(&client, |data| self.copies_data(data)).await?;
        }
        let mut before = converge::status(&client, &project.name).await?;
        context
            .stops
            .watch_stack(&client, &before, FailedHook::Warns);
        let changed =
            changed_volumes::confirmed(&client, &project.stack, &before, self.yes).await?;
        if !changed.is_empty() {
            // Do not delete data for a deployment that the node would reject anyway.
            let mut stack = project.stack.clone();
            changed_volumes::keep_options(&mut stack, &changed);
            let request = DeployRequest {
                built: built.clone(),
                ..self.request(stack, options.clone())
            };
            plan::ask(&client, &request).await?;
            // Nor for one whose new images cannot be pulled.
            let is_deployed = |image: &str| {
                (before.services.iter())
                    .any(|it| it.image == image && it.phase == ServicePhase::Settled)
            };
            let new = containers.filter(|container| !is_deployed(&container.image));
            pull::pull_ahead(context, &client, new, policy, self.quiet_pull).await?;
            changed_volumes::remove(context, &client, &project.stack, &changed).await?;
            before = converge::status(&client, &project.name).await?;
        }
        // Only the stack has the `pre_start` steps, and only the project has unselected dependents.
        let completed = &project.run_to_completion | &completed_dependencies(&project.stack);
        Ok(PreparedDeployment {
            pull_progress: self.pull_progress(context),
            client,
            to_complete: services_to_complete(
                &project.stack,
                &completed,
                &scope.iter().cloned().collect(),
            ),
            dependencies_to_complete: (completed.iter())
                .filter(|name| scope.contains(name))
                .cloned()
                .collect(),
            request: DeployRequest {
                built,
                built_inputs: builds.inputs,
                ..self.request(project.stack, options)
            },
            scope,
            before,
        })
    }

    /// Says what the deployment does to a shared stack, and asks where that may be a mistake. Returns its commit.
    fn review(
        &self,
        context: &Context,
        project: &Project,
        selection: ServiceSelection<'_>,
    ) -> Result<Option<Commit>, CliError> {
        let consent = Consent::of(self.yes || self.is_repeated, "--yes");
        if !self.is_repeated && !self.is_scale() {
            review::print_exposure(context, &project.stack)?;
        }
        if self.renew_anon_volumes {
            consent.require_for_deleting(context, "the anonymous volumes of the services")?;
        }
        review::check(context, project, selection, consent)
    }

    /// Checks that there is a service to start, and the services that are named in options.
    fn check_service_names(&self, context: &Context, stack: &Stack) -> Result<(), CliError> {
        if stack.services.is_empty() && !self.no_start && !context.global.all_resources {
            let hint =
                "If all services have profiles, enable one with --profile or COMPOSE_PROFILES.";
            return Err(CliError::new("no service selected").hint(hint));
        }
        let unknown = self
            .scale
            .iter()
            .map(|(service, _)| service)
            .chain(&self.attach)
            .chain(&self.no_attach)
            .chain(&self.exit_code_from)
            .find(|name| !stack.services.contains_key(*name));
        match unknown {
            Some(unknown) => Err(no_such_service(unknown, stack.services.keys())),
            None => Ok(()),
        }
    }

    fn copies_data(&self, data: &str) -> Result<bool, CliError> {
        self.copy_data.or_yes(self.yes).decide(data)
    }

    fn request(&self, stack: Stack, options: DeployOptions) -> DeployRequest {
        let images = images(&stack);
        DeployRequest {
            registry_auth: credentials::for_images(images.iter().map(String::as_str)),
            stack,
            options,
            pull: self.pull.and_then(Pull::policy),
            ..DeployRequest::default()
        }
    }

    fn options(&self, context: &Context, project: &Project) -> DeployOptions {
        DeployOptions {
            services: self.services.clone(),
            rerun: self.rerun(),
            dependencies: dependencies(self.no_deps),
            recreate: if self.force_recreate || self.renew_anon_volumes {
                Recreate::Always
            } else if self.no_recreate {
                Recreate::Never
            } else {
                Recreate::IfChanged
            },
            recreate_dependencies: if self.always_recreate_deps {
                Recreate::Always
            } else {
                Recreate::IfChanged
            },
            scale: self.scale.iter().cloned().collect(),
            orphans: if self.remove_orphans {
                Orphans::Remove
            } else {
                Orphans::Keep
            },
            all_resources: context.global.all_resources,
            disabled: project.excluded_services.iter().cloned().collect(),
            start: self.start(),
            anonymous_volumes: if self.renew_anon_volumes {
                AnonymousVolumes::Renew
            } else {
                AnonymousVolumes::TakeOver
            },
            grace_seconds: self.timeout,
            ..DeployOptions::default()
        }
    }

    /// Returns the services to run again. Migrations and jobs run once per version, unless an
    /// attached `up` names them.
    fn rerun(&self) -> Vec<String> {
        let named = self.services.iter().chain(&self.exit_code_from);
        named.filter(|_| self.is_attached()).cloned().collect()
    }

    fn pull_progress(&self, context: &Context) -> Progress {
        if self.quiet_pull {
            Progress::Quiet
        } else {
            context.progress("Pulling")
        }
    }

    fn is_attached(&self) -> bool {
        !(self.detach || self.wait || self.no_start)
    }

    fn start(&self) -> Start {
        if self.no_start {
            Start::Later
        } else {
            Start::Now
        }
    }

    /// Reports the services that the command waits for, and orphans only if it removes them.
    fn status_diff(&self, deployment: &Deployment, intent: Intent) -> StatusDiff {
        let mut status_diff = StatusDiff::new(&deployment.before, intent);
        if !self.remove_orphans || !self.services.is_empty() {
            status_diff = status_diff.only(&deployment.scope);
        }
        if self.quiet_pull {
            status_diff.hide_pulls();
        }
        status_diff
    }

    /// Returns whether the command is `scale`, or an `up` that does the same.
    fn is_scale(&self) -> bool {
        self.no_recreate
            && !self.wait
            && !self.services.is_empty()
            && self.services.iter().all(|name| self.is_scaled(name))
    }

    fn is_scaled(&self, service: &str) -> bool {
        self.scale.iter().any(|(scaled, _)| scaled == service)
    }

    /// Returns the migrations that the command does not retry: all for `create`, and those that it
    /// does not name for `scale`.
    fn unretried_migrations(&self, deployment: &Deployment) -> BTreeSet<String> {
        (deployment.dependencies_to_complete.iter())
            .filter(|name| self.no_start || self.is_scale() && !self.is_scaled(name))
            .cloned()
            .collect()
    }

    async fn wait_until_reached(
        &self,
        context: &Context,
        deployment: &Deployment,
    ) -> CommandResult {
        let (goal, intent, title) = if self.no_start {
            (Goal::Created, Intent::Up, "Creating")
        } else if self.wait {
            (Goal::Healthy, Intent::UpAndWait, "Running")
        } else {
            (Goal::Started, Intent::Up, "Running")
        };
        let mut status_diff = self.status_diff(deployment, intent);
        if goal != Goal::Created {
            status_diff.await_migrations(deployment.dependencies_to_complete.clone());
        }
        let mut progress = context.progress(title);
        let exited: BTreeSet<_> = deploy::exited_one_offs(&deployment.before)
            .map(|container| &container.task)
            .collect();
        let wanted = converge::overtaken::WantedServices::default();
        // With migrations and jobs, which may stop but not disappear.
        let deployed = converge::overtaken::WantedServices::default();
        let accepted = converge::AcceptedDeployment {
            revision: deployment.revision,
            scope: &deployment.scope,
        };
        let migrations = converge::UnretriedMigrations {
            names: self.unretried_migrations(deployment),
            before: &deployment.before,
            scope: &deployment.scope,
            goal,
        };
        let has_reached = |stack: &StackStatus| {
            wanted.observe(deployment.wanted_services(stack));
            deployed.observe(converge::overtaken::wanted(stack, &deployment.scope));
            let ignored = migrations.ignored(stack);
            let mut scope = deployment.scope.clone();
            scope.retain(|name| !ignored.contains(name));
            // An empty scope would stand for all services.
            let convergence = if scope.is_empty() && !ignored.is_empty() {
                Convergence::Reached
            } else {
                converge::reached(stack, &scope, goal)
            };
            let has_orphans = converge::has_leaving_services(stack)
                || deploy::exited_one_offs(stack).any(|container| exited.contains(&container.task));
            let is_pending = self.remove_orphans && has_orphans
                || self.wait && !converge::have_completed(stack, &deployment.to_complete)
                || goal == Goal::Healthy && accepted.is_undecided(stack);
            match convergence {
                Convergence::Reached if is_pending => Convergence::Pending,
                // As in Docker Compose, this also applies to dependents that are already running.
                Convergence::Reached if goal == Goal::Started => {
                    converge::completed(stack, &(&deployment.dependencies_to_complete - &ignored))
                }
                convergence => convergence,
            }
        };
        let wait = Wait {
            client: &deployment.client,
            before: &deployment.before,
            revision: deployment.revision,
            scope: &deployment.scope,
            starts: goal != Goal::Created,
            confirms: goal == Goal::Healthy,
            timeout: self.wait_timeout.filter(|_| self.wait),
        };
        let limited = wait.run(&mut status_diff, &mut progress, |stack| {
            accepted.unless_superseded(stack, || has_reached(stack))
        });
        let (convergence, status): (Convergence, StackStatus) =
            deploy::interruptible(limited).await?;
        deploy::print_new_warnings(&deployment.before, &status);
        accepted.check_not_superseded(&status)?;
        wanted.check(&convergence, &deployment.wanted_services(&status), "up")?;
        if convergence == Convergence::Reached {
            converge::overtaken::check_not_removed(&deployed.into_names(), &status)?;
            // Without `--wait`, the command is done once the containers have started, as in Docker Compose.
            if goal == Goal::Healthy {
                accepted.check_not_failed(&status)?;
            }
            for name in migrations.ignored(&status) {
                let warning = converge::UnretriedMigrations::warning(&name);
                output::note(format!("warning: {warning}"));
            }
        }
        let code = deploy::finish(&deployment.client, &convergence, &status).await?;
        if !self.no_start && !self.is_scale() {
            deploy::print_required_nodes(&status);
            urls::print(context, &deployment.stack, &deployment.scope);
        }
        Ok(code)
    }
}

/// Returns the services that a dependent requires to complete.
fn completed_dependencies(stack: &Stack) -> BTreeSet<String> {
    let ends = DependencyCondition::ServiceCompletedSuccessfully;
    let services = stack.services.values();
    services
        .flat_map(|service| &service.depends_on)
        .filter(|(_, dependency)| dependency.condition == ends && dependency.required)
        .map(|(name, _)| name.clone())
        .collect()
}

fn images(stack: &Stack) -> Vec<String> {
    let services = stack.services.values();
    services
        .map(|service| service.container.image.clone())
        .collect()
}

/// Returns the services that run to completion: jobs, and services whose success a dependent waits
/// for. For `--wait`, it is not enough that they are running.
fn services_to_complete(
    stack: &Stack,
    completed: &BTreeSet<String>,
    scope: &BTreeSet<String>,
) -> BTreeSet<String> {
    let is_job = |name: &String| {
        stack.services.get(name).is_some_and(|service| {
            let is_job = matches!(
                service.mode,
                ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob
            );
            is_job && service.schedule.is_none()
        })
    };
    scope
        .iter()
        .filter(|name| completed.contains(*name) || is_job(name))
        .cloned()
        .collect()
}
