//! `build`: builds the images of services, as Docker Compose does.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use wharfie_build_input::set_limit;
use wharfie_compose::ServiceBuild;
use wharfie_model::container::Resources;
use wharfie_output as output;

use super::{CommandResult, push};
use crate::args::ProgressMode;
use crate::build::call::Call;
use crate::build::progress::BuildProgress;
use crate::build::services::{build_services, fetched_request};
use crate::build::{apply_arguments, bake};
use crate::consent::Consent;
use crate::deploy;
use crate::error::CliError;
use crate::project::{Context, ServiceSelection, Used, dependencies};

/// Build or rebuild services
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Set build-time variables for services
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Do not use cache when building the image
    #[arg(long)]
    no_cache: bool,
    /// Always attempt to pull a newer version of the image
    #[arg(long)]
    pull: bool,
    /// Add a provenance attestation
    #[arg(long, value_name = "true|false|mode=max")]
    provenance: Option<String>,
    /// Add an SBOM attestation
    #[arg(long, value_name = "true|false")]
    sbom: Option<String>,
    /// Check build configuration
    #[arg(long)]
    pub(super) check: bool,
    /// Print equivalent bake file
    #[arg(long)]
    pub(super) print: bool,
    /// Set memory limit for the build containers
    #[arg(short, long, value_name = "BYTES")]
    memory: Option<String>,
    /// Push service images
    #[arg(long)]
    push: bool,
    /// Set type of progress output; same as the global option
    #[arg(long, value_enum, hide = true)]
    progress: Option<ProgressMode>,
    /// Suppress the build output
    #[arg(short, long)]
    quiet: bool,
    /// SSH credentials to use when building service images, as `default`, ID=SOCKET or ID=KEY
    #[arg(long, value_name = "SSH")]
    ssh: Vec<String>,
    /// Also build dependencies (transitively)
    #[arg(long)]
    with_dependencies: bool,
    /// Build even if the environment overrides stored variables
    #[arg(short, long)]
    yes: bool,
    /// Accepted for compatibility with Docker Compose: there is only one builder
    #[arg(long, hide = true)]
    builder: Option<String>,
    /// Services to build [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let selection =
            ServiceSelection::new(&self.services, dependencies(!self.with_dependencies));
        let mut project = match self.directory() {
            // This cannot be a service name.
            Some(path) if path.starts_with(['.', '/']) => Err(CliError::new(format!(
                "`build` takes service names, but {path} is a directory"
            ))),
            _ => context.load_to_build(selection),
        }
        .map_err(|error| self.advise(error))?;
        project.builds.append(&mut project.base_builds);
        if project.builds.is_empty() {
            output::note("No services to build");
            return Ok(ExitCode::SUCCESS);
        }
        for build in project.builds.values_mut() {
            self.apply_to(build, &project.environment)?;
        }
        let mut limits = Resources::default();
        if let Some(memory) = &self.memory {
            set_limit(&mut limits, "memory", memory)?;
        }
        if self.print {
            output::line(format!("{:#}", bake::file(&project.builds, self.push)));
            return Ok(ExitCode::SUCCESS);
        }
        if self.check {
            return check(&project.builds, context).await;
        }
        if context.global.dry_run {
            for build in project.builds.values() {
                fetched_request(context, build).await?;
                output::line(format!("would build {}", build.image));
            }
            for image in self.pushed(&project.builds) {
                output::line(format!("would push {image}"));
            }
            return Ok(ExitCode::SUCCESS);
        }
        let consent = Consent::of(self.yes, "--yes");
        deploy::review::check_overrides(context, selection, Used::Builds, consent)?;
        let client = context.node().await?;
        let mode = if self.quiet {
            ProgressMode::Quiet
        } else {
            self.progress.unwrap_or(context.global.progress)
        };
        let progress = BuildProgress::new(mode, context.progress("Building"));
        let building = build_services(context, &client, &project.builds, &limits, &progress);
        let built: BTreeMap<_, _> = deploy::cancellable(building).await?;
        if !self.quiet {
            for (service, _) in built {
                let image = project
                    .builds
                    .get(&service)
                    .map(|build| build.image.as_str());
                output::note(format!(" {}  Built", image.unwrap_or(&service)));
            }
        }
        for image in self.pushed(&project.builds) {
            deploy::cancellable(push::push(&client, image, self.quiet)).await?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Args {
    /// Returns the image names that `--push` pushes.
    fn pushed<'a>(&self, builds: &'a BTreeMap<String, ServiceBuild>) -> Vec<&'a String> {
        let named = builds.values().filter(|build| self.push && build.is_named);
        let names = named.flat_map(|build| std::iter::once(&build.image).chain(&build.tags));
        names.collect()
    }

    /// Applies the options, which take precedence over the Compose file.
    fn apply_to(
        &self,
        build: &mut ServiceBuild,
        environment: &BTreeMap<String, String>,
    ) -> Result<(), CliError> {
        let lookup = |name: &str| environment.get(name).cloned();
        apply_arguments(&mut build.args, &self.build_arg, &lookup)?;
        build.ssh.extend(self.ssh.clone());
        build.no_cache |= self.no_cache;
        build.pull |= self.pull;
        build.provenance = self.provenance.clone().or(build.provenance.take());
        build.sbom = self.sbom.clone().or(build.sbom.take());
        Ok(())
    }

    /// Returns the first argument that is a directory. Docker users are used to typing `build .`.
    fn directory(&self) -> Option<&String> {
        let mut services = self.services.iter();
        services.find(|name| Path::new(name).is_dir())
    }

    fn advise(&self, error: CliError) -> CliError {
        match self.directory() {
            Some(path) => error.hint(format!(
                "To build an image from the Dockerfile in that directory, run `wharfie image build {path}`."
            )),
            None => error,
        }
    }
}

/// Implements `--check`: reports the findings in all services' Dockerfiles.
async fn check(builds: &BTreeMap<String, ServiceBuild>, context: &Context) -> CommandResult {
    let mut code = ExitCode::SUCCESS;
    for build in builds.values() {
        let (request, _fetched) = fetched_request(context, build).await?;
        if Call::CHECK.run(&request, context.color())? != ExitCode::SUCCESS {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}
